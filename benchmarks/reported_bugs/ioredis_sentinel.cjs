// Stores sessions through Sentinel. The argument `failoverDetector` turns on that setting.
const Redis = require("ioredis");
const { addresses, countError, serve } = require("./service.cjs");

const client = new Redis({
  sentinels: addresses("REDIS_SENTINELS"),
  name: process.env.REDIS_SENTINEL_MASTER,
  failoverDetector: process.argv.includes("failoverDetector"),
}).on("error", countError);
serve("stored", (number) => client.set(`session:${number}`, "open"));
