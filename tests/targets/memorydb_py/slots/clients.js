// Usage: node clients.js LIBRARY HOST PORT SECONDS
//
// Runs cluster clients while the calling test migrates slots. Each worker increments its own keys
// and reads them back. Prints the number of operations and the errors as JSON.
const [library, host, port, seconds] = process.argv.slice(2);

async function connect() {
  if (library === "ioredis") {
    const { Cluster } = require("ioredis");
    return new Cluster([{ host, port: Number(port) }]);
  }
  const { createCluster } = require("redis");
  const client = createCluster({ rootNodes: [{ url: `redis://${host}:${port}` }] });
  client.on("error", () => {}); // ignore connection errors: the client reconnects
  await client.connect();
  return client;
}

async function work(client, number, until, results) {
  const counts = new Map();
  for (let i = 0; Date.now() < until; i++) {
    const key = `{${number}-${i % 50}}${library}`;
    try {
      const count = Number(await client.incr(key));
      const read = Number(await client.get(key));
      const expected = (counts.get(key) ?? 0) + 1;
      if (count !== expected || read !== expected) {
        results.errors.push(`${key}: ${count}, ${read} instead of ${expected}`);
      }
      counts.set(key, count);
      results.operations += 2;
    } catch (error) {
      results.errors.push(String(error));
    }
  }
}

async function main() {
  const client = await connect();
  const until = Date.now() + 1000 * Number(seconds);
  const results = { operations: 0, errors: [] };
  await Promise.all([...Array(10).keys()].map((n) => work(client, n, until, results)));
  console.log(
    JSON.stringify({ operations: results.operations, errors: results.errors.slice(0, 20) }),
  );
  process.exit(0);
}

main();
