// A BullMQ producer and worker.
const { Queue, Worker } = require("bullmq");
const { count, countError, serve } = require("./service.cjs");

const connection = { host: process.env.REDIS_HOST, port: Number(process.env.REDIS_PORT) };
const queue = new Queue("mail", { connection }).on("error", countError);
// The bug needs an outage longer than drainDelay. The default of 5 s would only lengthen the run.
new Worker("mail", async () => count("done"), { connection, drainDelay: 1 }).on(
  "error",
  countError,
);
serve("added", (number) => queue.add("send", { number }));
