// Takes a hand-written lock in a loop, and appends `pid since until` to the file in argv[2].
// argv[3] selects the release: `script`, `get-del` or `del`.
const { randomUUID } = require("node:crypto");
const { appendFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

const LEASE_S = 5;
const RELEASE = `if redis.call("get", KEYS[1]) == ARGV[1] then
  return redis.call("del", KEYS[1]) else return 0 end`;
const [ledger, style] = process.argv.slice(2);
const now = () => Number(process.hrtime.bigint()) / 1e9;

function connect() {
  const { REDIS_URL, REDIS_SENTINELS, REDIS_SENTINEL_MASTER: name } = process.env;
  const timeouts = { commandTimeout: 1000, connectTimeout: 1000, socketTimeout: 1000 };
  const options = { ...timeouts, autoResendUnfulfilledCommands: false, enableOfflineQueue: false };
  if (!REDIS_SENTINELS) return new Redis(REDIS_URL, options);
  const sentinels = REDIS_SENTINELS.split(",")
    .map((each) => each.split(":"))
    .map(([host, port]) => ({ host, port: Number(port) }));
  const discovery = { sentinels, name, sentinelCommandTimeout: 500, failoverDetector: true };
  return new Redis({ ...options, ...discovery });
}

async function release(client, token) {
  if (style === "script") await client.eval(RELEASE, 1, "account", token);
  else if (style === "del" || (await client.get("account")) === token) await client.del("account");
}

async function main() {
  const client = connect().on("error", () => {});
  for (;;) {
    const [token, asked] = [randomUUID(), now()];
    try {
      if (await client.set("account", token, "EX", LEASE_S, "NX")) {
        const since = now();
        await sleep(300);
        appendFileSync(ledger, `${process.pid} ${since} ${Math.min(now(), asked + LEASE_S)}\n`);
        await release(client, token);
      }
    } catch (error) {
      if (/^(READONLY|MOVED)/.test(error.message)) client.disconnect(true);
    }
    await sleep(200);
  }
}

main();
