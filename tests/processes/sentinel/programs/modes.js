// The two modes of a program, which `clients.rs` describes.

const { appendFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");

const sentinels = process.env.PORTS.split(" ").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const sentinelPassword = process.env.SENTINEL_PASSWORD || undefined;
const note = (number) => appendFileSync(process.env.DONE, `${number}\n`);
const report = (error) => console.error(String(error));

async function run(add, work) {
  if (process.argv[2] === "work") return work(process.argv[3]);
  for await (const line of createInterface({ input: process.stdin })) {
    try {
      await add(...line.split(" "));
      console.log("ok");
    } catch (error) {
      report(error);
      console.log("failed");
    }
  }
  process.exit();
}

// A worker for a list, in which a job stays until it is done.
const listWorker = (peek, remove) => async (queue) => {
  for (;;) {
    try {
      const number = await peek(queue);
      note(number);
      await remove(queue, number);
    } catch (error) {
      report(error);
      await sleep(100);
    }
  }
};

module.exports = { sentinels, sentinelPassword, note, report, run, listWorker };
