// A BullMQ producer and a concurrent worker, with the ledger that job_ledger.py describes.
const { appendFileSync } = require("node:fs");
const { Queue, Worker } = require("bullmq");
const { connect, countError, produce, sleep } = require("./ledger.cjs");

function log(event, job, payload = "") {
  appendFileSync("ledger.jsonl", `${JSON.stringify([event, job, payload])}\n`);
}

async function run(job) {
  log("fetched", job.id, job.id);
  log("ran", job.id);
}

async function main() {
  const queue = new Queue("{jobs}", { connection: connect() }).on("error", countError);
  const options = { connection: connect(), concurrency: 4, runRetryDelay: 500 };
  const worker = new Worker("{jobs}", run, options).on("error", countError);
  await produce(6, async (id) => {
    log("queued", id, id);
    await queue.add("send", { id }, { jobId: id, removeOnComplete: 50 });
    log("added", id);
  });
  await sleep(2000);
  await Promise.race([worker.close().catch(countError), sleep(3000)]);
  process.exit(0);
}

main();
