// Socket.IO's adapter for streams: two servers, each at its own node, send events to each other.

const assert = require("node:assert");
const { createAdapter } = require("@socket.io/redis-streams-adapter");
const { Server } = require("socket.io");

const heard = [];
let servers, wake;

require("./rounds")(async (clients, number) => {
  if (number === 0) {
    servers = clients.map((client) => new Server({ adapter: createAdapter(client) }));
    servers[1].on("number", (it) => wake(it === "hello" || heard.push(it)));
    // The adapter hears only what comes after it has begun to read.
    const hello = setInterval(() => servers[0].serverSideEmit("number", "hello"), 20);
    await new Promise((resolve) => (wake = resolve));
    clearInterval(hello);
  }
  servers[0].serverSideEmit("number", number);
  while (heard.length <= number) await new Promise((resolve) => (wake = resolve));
  assert.deepStrictEqual(heard, [...Array(number + 1).keys()]);
}).then(() => process.exit());
