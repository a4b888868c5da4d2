// A BullMQ producer and worker.
const { Queue, Worker } = require("bullmq");
const { count, countError, serve } = require("./service.cjs");

const connection = { host: process.env.REDIS_HOST, port: Number(process.env.REDIS_PORT) };
// The producer fails during an outage, instead of sending a backlog of jobs afterwards.
const queue = new Queue("mail", { connection: { ...connection, enableOfflineQueue: false } });
queue.on("error", countError);
// The bug needs an outage longer than drainDelay. The default of 5 s would only lengthen the run.
new Worker("mail", async () => count("done"), { connection, drainDelay: 1 }).on(
  "error",
  countError,
);
// The bug also needs an idle worker, so jobs are rare.
serve("added", (number) => queue.add("send", { number }), 700);
