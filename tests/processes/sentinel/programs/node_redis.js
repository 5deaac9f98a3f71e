// node-redis, which asks for the master again after `+slave` and `+sdown`.

const { createSentinel } = require("redis");
const { sentinels, sentinelPassword, report, run, listWorker } = require("./modes");

const master = createSentinel({
  name: "mymaster",
  sentinelRootNodes: sentinels,
  sentinelClientOptions: { password: sentinelPassword },
  nodeClientOptions: { password: "secret", database: 4 },
}).on("error", report);

master.connect().then(() =>
  run(
    (queue, number) => master.lPush(queue, number),
    listWorker(
      (queue) => master.brPopLPush(queue, queue, 0),
      (queue, number) => master.lRem(queue, 0, number),
    ),
  ),
);
