// ioredis: a consumer waits at one node for what a producer adds at another.

const assert = require("node:assert");

require("./rounds")(async ([producer, consumer], number) => {
  if (number === 0) await consumer.xgroup("CREATE", "js-stream", "workers", "$", "MKSTREAM");
  const waiting = consumer.xreadgroup("GROUP", "workers", "one", "BLOCK", 30000, "STREAMS", "js-stream", ">");
  const added = await producer.xadd("js-stream", "MAXLEN", "~", 100, "*", "number", number);
  assert.deepStrictEqual(await waiting, [["js-stream", [[added, ["number", `${number}`]]]]]);
  assert.strictEqual(await producer.xack("js-stream", "workers", added), 1);
});
