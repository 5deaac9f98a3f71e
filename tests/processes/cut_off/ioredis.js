// ioredis: its only seed is cut off, and the same client goes on at the majority.

const { once } = require("node:events");
const Redis = require("ioredis");

async function main(seed) {
  const client = new Redis.Cluster([`redis://${seed}`]);
  await client.set("ioredis", "before");
  console.log("running");
  await once(process.stdin.resume(), "end");
  // The client asks any node that it knows. Here that is often the one that is cut off.
  for (let round = 0; round < 10; round++) {
    await new Promise((resolve) => client.refreshSlotsCache(resolve));
  }
  await client.set("ioredis", "after");
  client.disconnect();
}

main(process.argv[2]);
