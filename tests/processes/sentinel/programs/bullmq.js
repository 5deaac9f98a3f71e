// BullMQ. A job whose delivery is lost with a node returns after `stalledInterval`.

const { Queue, Worker } = require("bullmq");
const { sentinels, sentinelPassword, note, report, run } = require("./modes");

const connection = { sentinels, sentinelPassword, name: "mymaster", password: "secret", db: 5 };
const stalls = { lockDuration: 5000, stalledInterval: 2000, maxStalledCount: 10 };
let queue;

run(
  (name, number) => (queue ??= new Queue(name, { connection }).on("error", report)).add("note", number),
  (name) => new Worker(name, async ({ data }) => note(data), { connection, ...stalls }).on("error", report),
);
