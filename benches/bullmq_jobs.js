// The BullMQ load of rivals.sh and transactions.sh. Each client adds a job at the first port, and waits until a worker
// at any port has completed it. Prints the jobs a second, their median and p99 in milliseconds, and the number of all
// jobs. Fails unless each job is done once.
//
//   node benches/bullmq_jobs.js PORT[,PORT...] QUEUE CLIENTS MILLISECONDS

const assert = require("node:assert");
// @ts-ignore: the linters also run where only `.ci/install --libraries` would bring this module.
const { Queue, Worker } = require("bullmq");

// The clients share this many producers and workers, each with connections of its own.
const PROCESSES_MAX = 8;

const name = process.argv[3];
const [clients, milliseconds] = process.argv.slice(4).map(Number);
const connections = process.argv[2].split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const processes = Math.min(clients, PROCESSES_MAX);

/** @type {number[]} How often each job has run. */
const runs = [];
/** @type {((value: unknown) => void)[]} Wakes the client of each job. */
const wakers = [];

/** @param {unknown} error */
function fail(error) {
  console.error(error);
  process.exit(1);
}

/** @param {number} at */
function startWorker(at) {
  const connection = connections[at % connections.length];
  /** @typedef {{data: {number: number}}} Job */
  const work = async (/** @type {Job} */ job) => void runs[job.data.number]++;
  const worker = new Worker(name, work, { connection, concurrency: Math.ceil(clients / processes) });
  worker.on("completed", (/** @type {Job} */ job) => wakers[job.data.number](undefined));
  worker.on("error", fail);
  return worker.waitUntilReady();
}

/**
 * Runs one job after the other, at least one, and returns their times.
 * @param {{add: (name: string, data: object) => Promise<unknown>}} queue
 * @param {number} end
 */
async function client(queue, end) {
  const times = [];
  do {
    const [began, number] = [performance.now(), runs.push(0) - 1];
    const completed = new Promise((resolve) => (wakers[number] = resolve));
    await Promise.all([queue.add("job", { number }), completed]);
    times.push(performance.now() - began);
  } while (performance.now() < end);
  return times;
}

async function main() {
  const queues = Array.from({ length: processes }, () => new Queue(name, { connection: connections[0] }));
  await Promise.all(queues.map((_, at) => startWorker(at)));
  const load = (/** @type {number} */ end) =>
    Promise.all(Array.from({ length: clients }, (_, at) => client(queues[at % processes], end)));
  // The first call of a connection carries the text of its script.
  await load(0);

  const began = performance.now();
  const times = (await load(began + milliseconds)).flat().sort((a, b) => a - b);
  const seconds = (performance.now() - began) / 1000;

  assert.deepStrictEqual(new Set(runs), new Set([1]), "a job has not run exactly once");
  const counts = await queues[0].getJobCounts("completed", "active", "waiting", "failed");
  assert.deepStrictEqual(
    [counts.completed, counts.active, counts.waiting, counts.failed],
    [runs.length, 0, 0, 0],
  );
  console.log(times.length / seconds, times[times.length >> 1], times[Math.floor(times.length * 0.99)], runs.length);
}

main().then(() => process.exit(), fail);
