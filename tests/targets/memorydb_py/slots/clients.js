// Usage: node clients.js LIBRARY HOST PORT
//
// Runs cluster clients while the calling test migrates slots. Each worker increments its own keys
// and reads them back until stdin closes. Prints the number of operations and the errors as JSON.
const [library, host, port] = process.argv.slice(2);
const KEYS = 50; // of each worker, which uses each key at least twice
let stopped = false;
process.stdin.resume().on("end", () => {
  stopped = true;
});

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

async function work(client, number, results) {
  const counts = new Map();
  for (let i = 0; !stopped || i < 2 * KEYS; i++) {
    const key = `{${number}-${i % KEYS}}${library}`;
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
  await client.get("ready");
  console.log("connected");
  const results = { operations: 0, errors: [] };
  await Promise.all([...Array(10).keys()].map((n) => work(client, n, results)));
  console.log(
    JSON.stringify({ operations: results.operations, errors: results.errors.slice(0, 20) }),
  );
  process.exit(0);
}

main();
