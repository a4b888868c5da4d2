// Formats the text that describes times, operations and periods on the timeline.

const MAX_LABEL_CHARS = 200; // limits the label in an operation's description

/**
 * Formats a time in µs with enough digits to resolve `step`: `1.204 s`, or `1204.25 ms`.
 * @param {number} time
 * @param {number} step
 */
function moment(time, step) {
  const digits = -Math.floor(Math.log10(step) + 0.001);
  if (step < 1000) return `${(time / 1e3).toFixed(Math.max(0, Math.min(3, 3 + digits)))} ms`;
  return `${(time / 1e6).toFixed(Math.max(0, 6 + digits))} s`;
}

/**
 * Formats a duration in µs: `0.35 ms`.
 * @param {number} time
 */
function formatDuration(time) {
  const [size, unit] = time < 1e3 ? [1, "µs"] : time < 1e6 ? [1e3, "ms"] : [1e6, "s"];
  return `${Number((time / size).toPrecision(3))} ${unit}`;
}

/**
 * Formats a replication lag: `83 kB`, `25 entries`.
 * @param {number} count
 * @param {string} unit
 */
function amount(count, unit) {
  const power = unit === "bytes" ? Math.min(3, Math.floor(Math.log10(Math.max(1, count)) / 3)) : 0;
  const digits = count / 1000 ** power < 10 && power ? 1 : 0;
  return `${(count / 1000 ** power).toFixed(digits)} ${power ? ["", "kB", "MB", "GB"][power] : unit}`;
}

/**
 * @param {Operations} all
 * @param {number} row
 */
function describeOperation(all, row) {
  const { names, end, call } = all;
  const [key, node] = [names.key[all.key[row]].replaceAll("\n", " "), names.node[all.node[row]]];
  const error = names.error[all.error[row]];
  const who = `${key && `key ${key}, `}client ${names.process[all.process[row]]}`;
  const outcome = `${OUTCOME_NAMES[all.outcome[row]]}${node && ` at ${node}`}`;
  const completed = Number.isFinite(end[row]);
  const after = completed ? `after ${formatDuration(end[row] - call[row])}` : "with no reply";
  const took = `${outcome} ${after}${error && `: ${error}`}`;
  const words = describeValue(all, row).words.slice(0, MAX_LABEL_CHARS);
  return asShown(`${moment(completed ? end[row] : call[row], 1000)}: ${words}, ${who}, ${took}`);
}

/**
 * Describes a node's replication lag at a time; empty if it is unknown.
 * @param {data.Lane} lane
 * @param {number} time
 */
function describeLag({ name, lag }, time) {
  const count = lag?.behind[lowerBound(lag.times, time + 1) - 1] ?? null;
  return lag && count !== null
    ? `${moment(time, 1000)}: ${name} is ${count ? amount(count, lag.unit) : "not"} behind`
    : "";
}

/** @param {data.Period} period */
function describePeriod({ begin, end, sentence }) {
  const until = end > begin ? ` to ${moment(end, 1000)}` : "";
  return `${moment(begin, 1000)}${until}: ${sentence}`;
}

/**
 * Describes the periods that include a time. `step` sets the time's precision.
 * @param {data.Lane[]} lanes
 * @param {number} time
 * @param {number} step
 */
function describeTime(lanes, time, step) {
  const stood = lanes
    .flatMap((lane) => lane.periods)
    .filter(({ begin, end }) => begin <= time && time < end);
  const what = stood.map(({ sentence }) => sentence).join("; ");
  return `${moment(time, step)}: ${what || "no faults or other events"}`;
}

/**
 * Describes the throughput around a time, by outcome.
 * @param {Histograms & {bin: number}} found
 * @param {number} time
 */
function describeRates({ begin, bin, bins }, time) {
  const at = Math.floor((time - begin) / bin);
  const parts = bins.map((counts, outcome) => {
    const rate = ((counts[at] ?? 0) * 1e6) / bin;
    return `${Number(rate.toPrecision(3)).toLocaleString("en")} ${OUTCOME_NAMES[outcome]}`;
  });
  return `${moment(time, bin)}: ${parts.join(", ")} per second`;
}
