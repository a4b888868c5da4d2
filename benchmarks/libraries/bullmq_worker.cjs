// A BullMQ producer and a concurrent worker, with the ledger that job_ledger.py describes.
const { fork } = require("node:child_process");
const { once } = require("node:events");
const { appendFileSync, statSync } = require("node:fs");
const { Queue, Worker } = require("bullmq");
const { connect, countError, produce, sleep } = require("./ledger.cjs");

const { BACKLOG = 0, WORKERS = 1, SECONDS } = process.env;
const CONCURRENCY = 4;
const JOB_MS = Number(BACKLOG) ? 100 * CONCURRENCY * WORKERS : 0;
const IDLE_MS = 2000;

function log(event, job, payload = "") {
  appendFileSync("ledger.jsonl", `${JSON.stringify([event, job, payload])}\n`);
}

async function run(job) {
  log("fetched", job.id, job.id);
  log("ran", job.id);
  if (JOB_MS) await sleep(JOB_MS);
}

function startWorker() {
  const options = { connection: connect(), concurrency: CONCURRENCY, runRetryDelay: 500 };
  return new Worker("{jobs}", run, options).on("error", countError);
}

/** Add jobs with BullMQ's own ids, which are as short as the other numbers in its replies. */
async function addBacklog() {
  const queue = new Queue("{jobs}", { connection: connect() });
  for (let number = 0; number < BACKLOG; number++) {
    const { id } = await queue.add("send", { number });
    log("queued", id, id);
    log("added", id);
  }
  process.exit(0);
}

async function superviseBacklog() {
  const workers = Array.from({ length: WORKERS }, () => fork(__filename, ["worker"]));
  await Promise.all([once(fork(__filename, ["producer"]), "exit"), sleep(1000 * SECONDS)]);
  do {
    await sleep(IDLE_MS);
  } while (Date.now() - statSync("ledger.jsonl").mtimeMs < IDLE_MS);
  for (const worker of workers) worker.kill();
}

async function main() {
  const queue = new Queue("{jobs}", { connection: connect() }).on("error", countError);
  const worker = startWorker();
  await produce(6, async (id) => {
    log("queued", id, id);
    await queue.add("send", { id }, { jobId: id, removeOnComplete: 50 });
    log("added", id);
  });
  await sleep(IDLE_MS);
  await Promise.race([worker.close().catch(countError), sleep(3000)]);
  process.exit(0);
}

const roles = { worker: startWorker, producer: addBacklog };
(roles[process.argv[2]] ?? (Number(BACKLOG) ? superviseBacklog : main))();
