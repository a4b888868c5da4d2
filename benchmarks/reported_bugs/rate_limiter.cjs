// Counts requests in the store that express-rate-limit uses.
const Redis = require("ioredis");
const { default: RedisStore } = require("rate-limit-redis");
const { countError, serve } = require("./service.cjs");

const client = new Redis(process.env.REDIS_URL).on("error", countError);
const store = new RedisStore({ sendCommand: (...command) => client.call(...command) });
store.init({ windowMs: 60_000 });
serve("counted", (number) => store.increment(`user${number % 5}`));
