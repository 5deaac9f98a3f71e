// As rounds.py: keeps step with `mod.rs`. The arguments of a program are nodes.

const assert = require("node:assert");
const { once } = require("node:events");
const Redis = require("ioredis");

const LAST_ROUNDS = 5;
const PAUSE_MAX_MS = 5000;

// Calls `round` with a client of each node and the number of the round. `connect` makes a client from a URL.
module.exports = async (round, connect = (url) => new Redis(url)) => {
  const clients = [];
  for (const node of process.argv.slice(2)) clients.push(await connect(`redis://${node}`));
  await round(clients, 0);
  console.log("running");
  await once(process.stdin, "data");
  for (let number = 1, left = LAST_ROUNDS; left > 0; number++) {
    const began = performance.now();
    await round(clients, number);
    assert(performance.now() - began < PAUSE_MAX_MS, `round ${number} took too long`);
    await new Promise((resolve) => setTimeout(resolve, 5));
    if (process.stdin.readableEnded) left--;
  }
  clients.forEach((client) => client.disconnect());
};
