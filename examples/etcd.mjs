// A client for etcd's JSON gateway. It needs Node.js 26 or newer, and no packages.
import { createInterface } from "node:readline";

let settings; // the value of the latest `open` request

async function post(method, body) {
  const response = await fetch(`http://${settings.host}:${settings.port}/v3/kv/${method}`, {
    method: "POST",
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(settings.timeout_ms),
  });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

// The gateway takes and returns keys and values in base64.
const numbers = ({ kvs = [] }) => kvs.map(({ value }) => Number(atob(value)));
const put = (key, value) => ({ key: btoa(key), value: btoa(value), prev_kv: true });

async function range(key, end = "") {
  const serializable = settings.options.reads === "serializable";
  return numbers(await post("range", { key: btoa(key), range_end: btoa(end), serializable }));
}

// Each function takes a key and the operation's argument, and returns its result.
const workloads = {
  register: {
    read: async (key) => (await range(key))[0] ?? null,
    write: (key, value) => post("put", put(key, value)).then(() => value),
    async cas(key, [old, value]) {
      const { succeeded, responses } = await post("txn", {
        compare: [{ key: btoa(key), target: "VALUE", value: btoa(old) }],
        success: [{ request_put: put(key, value) }],
        failure: [{ request_range: { key: btoa(key) } }],
      });
      return [old, value, succeeded ? old : (numbers(responses[0].response_range)[0] ?? null)];
    },
  },
  set: {
    add: async (key, n) => [n, !(await post("put", put(`${key}/${n}`, n))).prev_kv],
    contains: async (key, n) => [n, (await range(`${key}/${n}`)).length > 0],
    read: async (key) => (await range(`${key}/`, `${key}/~`)).sort((a, b) => a - b),
  },
};

async function perform({ f, value }) {
  if (f === "open") {
    settings = value;
    return { type: "ok" };
  }
  const [key, argument] = value;
  const result = await workloads[settings.workload][f](settings.prefix + key, argument);
  return { type: "ok", value: [key, result] };
}

for await (const line of createInterface({ input: process.stdin })) {
  const request = JSON.parse(line);
  // An error without a type is indeterminate, unless it matches `not-executed` in etcd.toml.
  const reply = await perform(request).catch((e) => ({ error: String(e.cause ?? e) }));
  console.log(JSON.stringify({ id: request.id, ...reply }));
}
