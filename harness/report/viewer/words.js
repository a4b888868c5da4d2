// Tells in words what the time axis shows.

const WORDS = 200; // characters of an operation

/**
 * Tells a time in µs such that it differs from those a `step` away: `1.204 s`, or `1204.25 ms`.
 * @param {number} time
 * @param {number} step
 */
function moment(time, step) {
  const digits = -Math.floor(Math.log10(step) + 0.001);
  if (step < 1000) return `${(time / 1e3).toFixed(Math.max(0, Math.min(3, 3 + digits)))} ms`;
  return `${(time / 1e6).toFixed(Math.max(0, 6 + digits))} s`;
}

/**
 * Tells how many µs something took: `0.35 ms`.
 * @param {number} time
 */
function lasting(time) {
  const [size, unit] = time < 1e3 ? [1, "µs"] : time < 1e6 ? [1e3, "ms"] : [1e6, "s"];
  return `${Number((time / size).toPrecision(3))} ${unit}`;
}

/**
 * Tells how far a replica is behind: `83 kB`, `25 entries`.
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
function operationTold(all, row) {
  const { names, end, call } = all;
  const [key, node] = [names.key[all.key[row]].replaceAll("\n", " "), names.node[all.node[row]]];
  const error = names.error[all.error[row]];
  const who = `${key && `key ${key}, `}client ${names.process[all.process[row]]}`;
  const outcome = `${OUTCOMES_IN_WORDS[all.outcome[row]]}${node && ` at ${node}`}`;
  const took = `${outcome} after ${lasting(end[row] - call[row])}${error && `: ${error}`}`;
  const words = toldOf(all, row).words.slice(0, WORDS);
  return asShown(`${moment(end[row], 1000)}: ${words}, ${who}, ${took}`);
}

/**
 * Tells how far a node was behind at a time; nothing if that is not known.
 * @param {data.Lane} lane
 * @param {number} time
 */
function behindAt({ name, lag }, time) {
  const count = lag?.behind[firstFrom(lag.times, time + 1) - 1] ?? null;
  return lag && count !== null
    ? `${moment(time, 1000)}: ${name} is ${count ? amount(count, lag.unit) : "not"} behind`
    : "";
}

/** @param {data.Period} period */
function periodTold({ begin, end, sentence }) {
  const until = end > begin ? ` to ${moment(end, 1000)}` : "";
  return `${moment(begin, 1000)}${until}: ${sentence}`;
}

/**
 * Tells what was the case at a time, which differs from those a `step` away.
 * @param {data.Lane[]} lanes
 * @param {number} time
 * @param {number} step
 */
function standing(lanes, time, step) {
  const stood = lanes
    .flatMap((lane) => lane.periods)
    .filter(({ begin, end }) => begin <= time && time < end);
  const what = stood.map(({ sentence }) => sentence).join("; ");
  return `${moment(time, step)}: ${what || "no faults or other events"}`;
}

/**
 * Tells how many operations ended a second, around a time.
 * @param {Counted & {bin: number}} found
 * @param {number} time
 */
function ratesTold({ begin, bin, bins }, time) {
  const at = Math.floor((time - begin) / bin);
  const told = bins.map((counts, outcome) => {
    const rate = ((counts[at] ?? 0) * 1e6) / bin;
    return `${Number(rate.toPrecision(3)).toLocaleString("en")} ${OUTCOMES_IN_WORDS[outcome]}`;
  });
  return `${moment(time, bin)}: ${told.join(", ")} per second`;
}
