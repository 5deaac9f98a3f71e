// BullMQ: a worker does each job once, and its result comes by the queue's stream of events.

const assert = require("node:assert");
const { Queue, QueueEvents, Worker } = require("bullmq");

const done = [];
let queue, events;

require("./rounds")(async (clients, number) => {
  if (number === 0) {
    const [first, second] = clients.map(({ options: { host, port, username, password, db } }) => ({
      connection: { host, port, username, password, db },
    }));
    [queue, events] = [new Queue("squares", first), new QueueEvents("squares", { ...first, lastEventId: "0" })];
    new Worker("squares", async ({ data }) => (done.push(data.number), data.number ** 2), second);
  }
  const job = await queue.add("square", { number });
  assert.strictEqual(await job.waitUntilFinished(events, 30000), number ** 2);
  assert.deepStrictEqual(done, [...Array(number + 1).keys()]);
}).then(() => process.exit());
