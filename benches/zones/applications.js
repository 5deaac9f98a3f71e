// One process of an application, for `benches/rivals.sh --zones`. Prints its requests or jobs a second, and fails at
// the first error. So that several processes begin together, each prints a line and then awaits one on standard input.
//
//   node benches/zones/applications.js HOST PORT SECONDS web SCRIPT
//   node benches/zones/applications.js HOST PORT SECONDS queue NAME

const assert = require("node:assert");
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
// @ts-ignore: the linters also run where only `.ci/install --libraries` would bring this module.
const { Queue, Worker } = require("bullmq");
const { Redis } = require("ioredis");

const [host, port, seconds, kind, argument] = process.argv.slice(2);
const connection = { host, port: Number(port) };

const [REQUESTS_AT_ONCE, USERS, PAUSE_MAX_MS] = [100, 10_000, 10];
const [JOBS_IN_QUEUE, JOBS_AT_ONCE] = [60, 20];

// Node.js compiles the hot code meanwhile.
const WARM_UP_MS = 2000;

let completed = 0;

/** @param {unknown} error */
function fail(error) {
  console.error(error);
  process.exit(1);
}

/** All requests share one connection. Each passes a rate limiter, reads its session, and stores it again. */
async function serveWeb() {
  const redis = new Redis(connection).on("error", fail);
  const limiter = String(await redis.script("LOAD", argument));
  const serve = async () => {
    for (;;) {
      // Without a pause, the requests would fall into step and reach the server sorted by command.
      await sleep(Math.random() * PAUSE_MAX_MS);
      const user = Math.floor(Math.random() * USERS), session = `session:${user}`;
      await redis.evalsha(limiter, 1, `limit:${user}`);
      await redis.get(session);
      const replies = await redis.multi().set(session, "data").expire(session, 60).exec();
      assert(replies?.every(([error]) => !error), "a transaction has failed");
      completed++;
    }
  };
  await Promise.all(Array.from({ length: REQUESTS_AT_ONCE }, serve));
}

/** Each completed job adds the next one. */
async function workOnQueue() {
  const queue = new Queue(argument, { connection }).on("error", fail);
  const add = () => queue.add("job", { completed }, { removeOnComplete: true }).catch(fail);
  const worker = new Worker(argument, async () => 1, { connection, concurrency: JOBS_AT_ONCE });
  worker.on("error", fail).on("failed", fail).on("completed", () => {
    completed++;
    add();
  });
  await Promise.all(Array.from({ length: JOBS_IN_QUEUE }, add));
}

async function main() {
  console.log("ready");
  await once(process.stdin, "data");
  (kind === "web" ? serveWeb : workOnQueue)().catch(fail);
  await sleep(WARM_UP_MS);
  const [began, before] = [performance.now(), completed];
  await sleep(1000 * Number(seconds));
  assert(completed > before, "nothing was completed in the measured time: raise --seconds");
  console.log((1000 * (completed - before)) / (performance.now() - began));
}

main().then(() => process.exit(), fail);
