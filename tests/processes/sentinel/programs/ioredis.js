// ioredis, which listens to `+switch-master` with `failoverDetector`.

const Redis = require("ioredis");
const { sentinels, sentinelPassword, report, run, listWorker } = require("./modes");

const options = { name: "mymaster", password: "secret", db: 3, failoverDetector: true };
const master = new Redis({ sentinels, sentinelPassword, ...options }).on("error", report);

run(
  (queue, number) => master.lpush(queue, number),
  listWorker(
    (queue) => master.brpoplpush(queue, queue, 0),
    (queue, number) => master.lrem(queue, 0, number),
  ),
);
