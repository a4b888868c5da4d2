// rate-limiter-flexible, at 300 requests per second. No counter expires or reaches its limit.
const { RateLimiterRedis } = require("rate-limiter-flexible");
const { connect, finish, produce } = require("./ledger.cjs");

const USERS = 50;

async function main() {
  const client = connect();
  const limiter = new RateLimiterRedis({ storeClient: client, points: 1e9, duration: 86_400 });
  const returnedCounts = Array.from({ length: USERS }, () => new Set());
  const ids = await produce(300, async (_, number) => {
    const user = number % USERS;
    returnedCounts[user].add((await limiter.consume(`user${user}`)).consumedPoints);
  });
  // An increment was lost if its count was returned again, or exceeds the final count. The sum of
  // the final counts would understate the loss, because it includes unacknowledged increments.
  await finish(ids.length, async () => {
    let kept = 0;
    for (const [user, counts] of returnedCounts.entries()) {
      const finalCount = Number(await client.get(limiter.getKey(`user${user}`)));
      kept += [...counts].filter((count) => count <= finalCount).length;
    }
    return ids.length - kept;
  });
}

main();
