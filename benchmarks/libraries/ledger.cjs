// Shared parts of the programs. Each calls a library at a fixed rate, audits the database, and
// writes the number of acknowledged and missing items to the JSON file $LEDGER.
const { writeFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

const { REDIS_URL, LEDGER, SECONDS = 30, RATE_FACTOR = 1 } = process.env;
const { REDIS_SENTINELS, REDIS_SENTINEL_MASTER } = process.env;
const LAST_REPLY_TIMEOUT_MS = 15_000;
const errors = {};

function countError(error) {
  const message = String(error.message).slice(0, 80);
  errors[message] = (errors[message] ?? 0) + 1;
}

/** Return a client that reconnects after a failover and resends its unanswered commands. */
function connect() {
  const sentinels = REDIS_SENTINELS?.split(",").map((address) => {
    const [host, port] = address.split(":");
    return { host, port };
  });
  return new Redis(REDIS_URL, {
    sentinels,
    name: REDIS_SENTINEL_MASTER,
    maxRetriesPerRequest: null,
    retryStrategy: () => 100,
    reconnectOnError: (error) => /READONLY|MOVED|CLUSTERDOWN/.test(error.message),
  }).on("error", countError);
}

/** Call `send` with a new id `rate` times per second; return the ids of the successful calls. */
async function produce(rate, send) {
  const acknowledged = [];
  const calls = [];
  const start = performance.now();
  for (let number = 0; number < SECONDS * rate * RATE_FACTOR; number++) {
    const waitMs = start + (1000 * number) / (rate * RATE_FACTOR) - performance.now();
    if (waitMs > 0) await sleep(waitMs);
    const id = `item-${String(number).padStart(7, "0")}`;
    calls.push(send(id, number).then(() => acknowledged.push(id), countError));
  }
  await Promise.race([Promise.all(calls), sleep(LAST_REPLY_TIMEOUT_MS)]);
  return [...acknowledged];
}

/** Write the ledger and exit. `audit` returns the ids of the missing items, or their number. */
async function finish(acknowledged, audit) {
  setTimeout(() => process.exit(1), 30_000); // The database did not recover.
  for (;;) {
    try {
      const missing = await audit();
      const result = Array.isArray(missing)
        ? { missing_count: missing.length, missing }
        : { missing_count: missing };
      writeFileSync(LEDGER, JSON.stringify({ acknowledged, ...result, errors }));
      process.exit(0);
    } catch (error) {
      countError(error);
      await sleep(200);
    }
  }
}

module.exports = { connect, countError, finish, produce, sleep };
