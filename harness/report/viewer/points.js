// All operations as points by time and latency, and counted: a million of them in some milliseconds.

const ENOUGH = 5; // answers that have a median
const SPARSE = 3000; // answers in sight: if there are less, each is drawn larger
const JOINED = 12; // bins at most whose latencies are told together
const COUNTED = 50_000; // operations between two looks whether the page must breathe
const MARK = 3; // pixels that the mark of an operation without an answer reaches to each side

/**
 * What stays the same while one zooms. `levels`: the logarithm of how many µs each operation took,
 * from `low` to `high`; `latest`: the last end so far, by which the operations in sight are found.
 * @typedef {object} Points
 * @property {Operations} all
 * @property {Float32Array} levels
 * @property {Float64Array} latest
 * @property {number} low
 * @property {number} high
 * @property {number} end
 */
/**
 * The times that are shown, on so many pixels. `bin`: µs that are counted together.
 * @typedef {object} Sight
 * @property {number} from
 * @property {number} to
 * @property {number} wide
 * @property {number} high
 * @property {number} bin
 */
/**
 * Counts of what is in sight. `bins`: completions by outcome, from `begin` on; `levels`: of answers,
 * by bin and pixel of height; `points`, `marks`: how many answers and which other outcome a pixel has.
 * @typedef {object} Counted
 * @property {number} begin
 * @property {Uint32Array[]} bins
 * @property {Uint32Array} levels
 * @property {Uint8Array} points
 * @property {Uint8Array} marks
 */

/**
 * @param {Operations} all
 * @returns {Promise<Points>}
 */
async function pointsOf(all) {
  const slices = new Slices();
  const levels = new Float32Array(all.count);
  const latest = new Float64Array(all.count);
  let [end, low, high] = [0, 9, 0];
  for (let row = 0; row < all.count; row++) {
    const took = all.end[row] - all.call[row];
    if (took < Number.POSITIVE_INFINITY) {
      const level = Math.log10(Math.max(1, took));
      levels[row] = level;
      if (level < low) low = level;
      if (level > high) high = level;
      if (all.end[row] > end) end = all.end[row];
    }
    latest[row] = end;
    if (row % 10000 === 9999) await slices.pause();
  }
  return { all, levels, latest, low: Math.min(low, high) - 0.1, high: high + 0.1, end };
}

/**
 * @param {Points} points
 * @param {Sight} sight
 * @param {Slices} slices
 * @returns {Promise<Counted>}
 */
async function countsOf(points, sight, slices) {
  const { from, to, wide, high, bin } = sight;
  const begin = Math.floor(from / bin) * bin;
  const count = Math.ceil((to - begin) / bin);
  const found = {
    begin,
    bins: OUTCOMES_IN_WORDS.map(() => new Uint32Array(count)),
    levels: new Uint32Array(count * high),
    points: new Uint8Array(wide * high),
    marks: new Uint8Array(wide * high),
  };
  const last = firstFrom(points.all.call, begin + count * bin);
  for (let row = firstFrom(points.latest, begin); row < last; row += COUNTED) {
    countInto(found, points, sight, row, Math.min(last, row + COUNTED));
    if (points.all.count > COUNTED) await slices.pause();
  }
  return found;
}

/**
 * Adds the operations of some rows to the counts.
 * @param {Counted} found
 * @param {Points} points
 * @param {Sight} sight
 * @param {number} first
 * @param {number} last the row behind them
 */
function countInto(found, { all, levels, low, high }, sight, first, last) {
  const { begin, bins, levels: heights, points: answers, marks } = found;
  const { from, to, wide, bin } = sight;
  const count = bins[0].length;
  const until = begin + count * bin;
  const right = wide / (to - from);
  const down = (sight.high - 1) / (high - low);
  for (let row = first; row < last; row++) {
    const end = all.end[row];
    if (end < begin || end >= until) continue;
    const outcome = all.outcome[row];
    const at = Math.min(count - 1, Math.floor((end - begin) / bin));
    const y = Math.floor((high - levels[row]) * down);
    bins[outcome][at]++;
    if (outcome === 0) heights[at * sight.high + y]++;
    if (end < from || end >= to) continue;
    const pixel = y * wide + Math.floor((end - from) * right);
    if (outcome) marks[pixel] = outcome;
    else if (answers[pixel] < 255) answers[pixel]++;
  }
}

/**
 * Returns times, each with the height above which a share of the answers around it took longer, or
 * with -1 if there were none. So many bins are taken together that this share is an answer or more;
 * nothing is told if that takes too many.
 * @param {Counted} found
 * @param {Sight} sight
 * @param {number} share
 * @returns {[number, number][]}
 */
function quantile({ begin, bins, levels }, { high, bin }, share) {
  const busy = bins[0].filter(Boolean);
  const mean = busy.reduce((sum, count) => sum + count, 0) / busy.length;
  const joined = Math.ceil(Math.max(ENOUGH, 1 / share) / mean);
  /** @type {[number, number][]} */
  const line = [];
  if (!(joined <= JOINED)) return line;
  for (let at = -(Math.round(begin / bin) % joined); at < bins[0].length; at += joined) {
    const from = Math.max(0, at);
    const to = Math.min(bins[0].length, at + joined);
    let [answers, middle] = [0, 0]; // of the times at which there were answers
    for (let each = from; each < to; each++) {
      answers += bins[0][each];
      middle += bins[0][each] * (each + 0.5);
    }
    let left = answers * share;
    let y = left ? 0 : -1;
    for (; left > 0; y++) for (let each = from; each < to; each++) left -= levels[each * high + y];
    line.push([begin + (middle / (answers || 1)) * bin, y]);
  }
  return line;
}

/**
 * Draws answers as dots, the darker the more there are, failures as triangles, others as diamonds.
 * @param {CanvasRenderingContext2D} context
 * @param {Counted} found
 * @param {Sight} sight
 * @param {string[]} colours by outcome, as `rgb(1, 2, 3)`; empty: not shown
 * @param {number} ratio of pixels to those of the page
 */
function paint(context, found, { wide, high }, colours, ratio) {
  const image = context.createImageData(wide, high);
  const pixels = new Uint32Array(image.data.buffer);
  const inks = colours.map((colour) => {
    const [red, green, blue] = colour.match(/[\d.]+/g)?.map(Number) ?? [0, 0, 0];
    return ((blue << 16) | (green << 8) | red) >>> 0;
  });
  const sparse = found.bins[0].reduce((sum, count) => sum + count, 0) < SPARSE;
  const dot = Math.round((sparse ? 3 : 1.5) * ratio);
  const least = sparse ? 200 : 110;
  for (let at = 0; colours[0] && at < pixels.length; at++) {
    const count = found.points[at];
    if (!count) continue;
    const ink = (inks[0] | (Math.min(255, least + 45 * count) << 24)) >>> 0;
    for (let y = 0; y < dot; y++)
      for (let x = 0; x < dot; x++) {
        const near = at + y * wide + x;
        if (pixels[near] < ink) pixels[near] = ink;
      }
  }
  const reach = Math.round(MARK * ratio);
  for (const outcome of [1, 2]) {
    const ink = (inks[outcome] | (255 << 24)) >>> 0;
    for (let at = 0; colours[outcome] && at < pixels.length; at++)
      if (found.marks[at] === outcome) stamp(pixels, at, wide, reach, outcome === 1, ink);
  }
  context.putImageData(image, 0, 0);
}

/**
 * @param {Uint32Array} pixels
 * @param {number} at
 * @param {number} wide
 * @param {number} reach
 * @param {boolean} triangle or a diamond
 * @param {number} ink
 */
function stamp(pixels, at, wide, reach, triangle, ink) {
  const middle = at % wide;
  for (let y = -reach; y <= reach; y++) {
    const half = triangle ? (y + reach) >> 1 : reach - Math.abs(y);
    const left = Math.max(-half, -middle);
    const right = Math.min(half, wide - 1 - middle);
    for (let x = left; x <= right; x++) pixels[at + y * wide + x] = ink;
  }
}

/**
 * Returns the operation that ended next after one, or after a time, or last before it; -1: none.
 * @param {Points} points
 * @param {number} time
 * @param {number} known the row of the one, or -1
 * @param {number} step 1 or -1
 */
function neighbour({ all, latest }, time, known, step) {
  /** @type {(row: number, end: number, other: number) => boolean} */
  const follows = (row, end, other) => (all.end[row] - end || row - other) * step > 0;
  let found = -1;
  const last = step > 0 ? all.count : firstFrom(all.call, time + 1);
  for (let i = step > 0 ? firstFrom(latest, time) : last - 1; i >= 0 && i < last; i += step) {
    const best = found < 0 ? Number.NaN : all.end[found];
    if (step > 0 ? all.call[i] > best : latest[i] < best) break;
    if (!Number.isFinite(all.end[i]) || !follows(i, time, known)) continue;
    if (found < 0 || !follows(i, best, found)) found = i;
  }
  return found;
}
