// node-redis: its only seed is cut off. It asks for the slots only after MOVED or a lost
// connection, so the program connects again, and the seed sends it to the majority.

const assert = require("node:assert");
const { once } = require("node:events");
const { createCluster } = require("redis");

async function main(seed) {
  const connect = () => createCluster({ rootNodes: [{ url: `redis://${seed}` }] }).connect();
  const first = await connect();
  await first.set("node-redis", "before");
  console.log("running");
  await once(process.stdin.resume(), "end");
  await assert.rejects(first.set("node-redis", "lost"), /CLUSTERDOWN/);
  first.destroy();
  const second = await connect();
  await second.set("node-redis", "after");
  second.destroy();
}

main(process.argv[2]);
