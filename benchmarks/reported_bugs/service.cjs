// Shared parts of the JavaScript programs. The programs never exit with an error, so that only
// the harness's findings can fail a run. Their logs show whether the bug occurred.

const counts = {};
let lastError = "";

/** Count an event. The counts are logged and reset every second. */
function count(event) {
  counts[event] = (counts[event] ?? 0) + 1;
}

/** Count an error, and keep its message for the log. */
function countError(error) {
  count("errors");
  lastError = error.message;
}

/** Make a call at regular intervals, as independent requests to a service would. */
function serve(event, call, intervalMs = 100) {
  let number = 0;
  setInterval(() => call(++number).then(() => count(event), countError), intervalMs);
  setInterval(() => {
    console.log(JSON.stringify(counts), lastError);
    for (const each in counts) counts[each] = 0;
    lastError = "";
  }, 1000);
}

/** Return the addresses in an environment variable of the form `host:port,…`. */
function addresses(variable) {
  return process.env[variable].split(",").map((each) => {
    const [host, port] = each.split(":");
    return { host, port: Number(port) };
  });
}

module.exports = { addresses, count, countError, serve };
