// Stores orders through one address. The argument `reconnectOnError` turns on that setting.
const Redis = require("ioredis");
const { countError, serve } = require("./service.cjs");

const options = process.argv.includes("reconnectOnError")
  ? { reconnectOnError: (error) => error.message.startsWith("READONLY") }
  : {};
const client = new Redis(process.env.REDIS_URL, options).on("error", countError);
serve("stored", (number) => client.set(`order:${number}`, "paid"));
