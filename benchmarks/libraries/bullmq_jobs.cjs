// A BullMQ producer and worker, at 100 jobs per second. Completed jobs stay in the database.
const { Queue, Worker } = require("bullmq");
const { connect, countError, finish, produce, sleep } = require("./ledger.cjs");

async function main() {
  const client = connect();
  const options = { connection: client, prefix: "{bull}" };
  const queue = new Queue("mail", options).on("error", countError);
  const workerOptions = { ...options, connection: connect(), concurrency: 4, runRetryDelay: 500 };
  const worker = new Worker("mail", async (job) => job.id, workerOptions).on("error", countError);
  const ids = await produce(100, (id) => queue.add("send", { id }, { jobId: id }));
  await Promise.race([worker.close().catch(countError), sleep(3000)]);
  await finish(ids.length, async () => {
    const exists = await Promise.all(ids.map((id) => client.hexists(queue.toKey(id), "data")));
    return ids.filter((_, index) => !exists[index]);
  });
}

main();
