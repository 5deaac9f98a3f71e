// Socket.IO's adapter for streams: two servers, each at its own node. One broadcasts to a client of the other.
// Events between the servers themselves would not do: the adapter sends them by PUBLISH.

const assert = require("node:assert");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { createAdapter } = require("@socket.io/redis-streams-adapter");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");

const heard = [];
let servers, wake;

require("./rounds")(async (clients, number) => {
  if (number === 0) {
    servers = clients.map((client) => new Server(createServer(), { adapter: createAdapter(client) }));
    const listener = servers[1].httpServer.listen(0, "127.0.0.1");
    await once(listener, "listening");
    const socket = io(`ws://127.0.0.1:${listener.address().port}`, { transports: ["websocket"] });
    socket.on("number", (it) => wake(it === "hello" || heard.push(it)));
    // The adapter hears only what comes after it has begun to read.
    const hello = setInterval(() => servers[0].emit("number", "hello"), 20);
    await new Promise((resolve) => (wake = resolve));
    clearInterval(hello);
  }
  servers[0].emit("number", number);
  while (heard.length <= number) await new Promise((resolve) => (wake = resolve));
  assert.deepStrictEqual(heard, [...Array(number + 1).keys()]);
}).then(() => process.exit());
