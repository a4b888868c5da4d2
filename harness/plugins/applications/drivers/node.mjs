// A driver that sends commands through ioredis or node-redis, constructed as in the library's
// documentation, or with its client-side cache:
//
//     node harness/plugins/applications/drivers/node.mjs ioredis
//
// See docs/reference/driver-protocol.md. The library is loaded from the working directory.
import { createRequire } from "node:module";
import { join } from "node:path";
import { createInterface } from "node:readline";

const env = process.env;
const tls = env.REDIS_URL?.startsWith("rediss:");
const packages = { ioredis: "ioredis", "node-redis": "redis" };

function load(name) {
  try {
    return createRequire(join(process.cwd(), "driver.js"))(name);
  } catch (error) {
    if (error.code !== "MODULE_NOT_FOUND") throw error;
    console.error(
      `the package ${name} is not installed in this folder; run \`npm install ${name}\``,
    );
    process.exit(1);
  }
}

function addresses(variable) {
  if (!env[variable]) return null;
  return env[variable].split(",").map((each) => {
    const at = each.lastIndexOf(":");
    return { host: each.slice(0, at), port: Number(each.slice(at + 1)) };
  });
}

// Reports how the client was constructed, apart from credentials and TLS.
function report(client) {
  console.log(JSON.stringify({ client }));
}

// Each entry connects with one library, and returns a function that sends a command, given the
// command's key and its arguments.
const drivers = {
  ioredis({ Redis, Cluster }) {
    const login = { username: env.REDIS_USERNAME, password: env.REDIS_PASSWORD };
    if (tls) login.tls = {};
    const nodes = addresses("REDIS_CLUSTER_NODES");
    const sentinels = addresses("REDIS_SENTINELS");
    let client;
    if (nodes) {
      report("new Cluster(nodes)");
      client = new Cluster(nodes, { redisOptions: login });
    } else if (sentinels) {
      report("new Redis({ sentinels, name })");
      client = new Redis({
        sentinels,
        name: env.REDIS_SENTINEL_MASTER,
        ...login,
        sentinelTLS: login.tls,
        enableTLSForSentinelMode: tls,
      });
    } else {
      report("new Redis(url)");
      client = new Redis(env.REDIS_URL);
    }
    client.on("error", (error) => console.error(String(error)));
    return (_key, words) => client.call(...words);
  },

  async "node-redis"({ createClient, createCluster, createSentinel }, cached) {
    const cache = cached ? { RESP: 3, clientSideCache: { ttl: 0, maxEntries: 0 } } : {};
    const login = { username: env.REDIS_USERNAME, password: env.REDIS_PASSWORD };
    if (tls) login.socket = { tls };
    const nodes = addresses("REDIS_CLUSTER_NODES");
    const sentinels = addresses("REDIS_SENTINELS");
    let client;
    let call;
    const shown = cached ? ", RESP: 3, clientSideCache" : "";
    if (nodes) {
      const rootNodes = nodes.map((socket) => ({ socket }));
      report(`createCluster({ rootNodes${shown} })`);
      client = createCluster({ rootNodes, defaults: login, ...cache });
      call = (key, words) => client.sendCommand(key, false, words);
    } else if (sentinels) {
      report(`createSentinel({ name, sentinelRootNodes${shown} })`);
      client = createSentinel({
        name: env.REDIS_SENTINEL_MASTER,
        sentinelRootNodes: sentinels,
        nodeClientOptions: login,
        sentinelClientOptions: { socket: login.socket },
        ...cache,
      });
      call = (_key, words) => client.sendCommand(false, words);
    } else {
      report(`createClient({ url${shown} })`);
      client = createClient({ url: env.REDIS_URL, ...cache });
      call = (_key, words) => client.sendCommand(words);
    }
    client.on("error", (error) => console.error(String(error)));
    await client.connect();
    // The cache serves only commands that are called as methods, such as get(), not sendCommand().
    return (key, words) => (cached && words[0] === "GET" ? client.get(key) : call(key, words));
  },
};

if (!env.REDIS_URL) {
  console.error("REDIS_URL is not set");
  process.exit(1);
}
const name = process.argv[2];
const call = await drivers[name](load(packages[name]));
let caching; // a second client, with client-side caching if the library supports it
const lines = createInterface({ input: process.stdin });
lines.on("line", async (line) => {
  const { id, key, command, cached } = JSON.parse(line);
  let told;
  try {
    if (cached) caching ??= drivers[name](load(packages[name]), true);
    told = { value: await (cached ? await caching : call)(key, command) };
  } catch (error) {
    told = { error: String(error) };
  }
  console.log(JSON.stringify({ id, ...told }));
});
lines.on("close", () => process.exit(0));
