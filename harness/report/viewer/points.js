// Bins and paints the latency scatter plot, fast enough for a million operations.

const MIN_SAMPLES = 5; // successful operations needed for a median
const SPARSE = 3000; // if fewer points are visible, they are drawn larger
const MAX_MERGED_BINS = 12; // limits the bins that are merged to get enough samples for a quantile
const BATCH_SIZE = 50_000; // operations that are processed before the browser may get a turn
const MARKER_PX = 3; // radius of the marker for a failed or unknown operation

/**
 * The scatter plot's data that does not depend on the zoom. `levels` is log10 of each latency in
 * µs, between `low` and `high`. `latest` is the running maximum of the end times, which allows a
 * binary search for the visible operations.
 * @typedef {object} Points
 * @property {Operations} all
 * @property {Float32Array} levels
 * @property {Float64Array} latest
 * @property {number} low
 * @property {number} high
 * @property {number} end
 */
/**
 * The visible time range and its size in pixels. `bin` is the width of a bin in µs.
 * @typedef {object} Viewport
 * @property {number} from
 * @property {number} to
 * @property {number} wide
 * @property {number} high
 * @property {number} bin
 */
/**
 * Histograms of the visible range. `bins` counts completions by outcome and time bin, from the time
 * `begin` on. `levels` counts successes by bin and pixel row. For each pixel, `points` counts the
 * successes, and `marks` holds the outcome of a failed or indeterminate operation.
 * @typedef {object} Histograms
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
  const slices = new TimeSlicer();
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
 * Computes the histograms of the operations that completed in the viewport's time range.
 * @param {Points} points
 * @param {Viewport} sight
 * @param {TimeSlicer} slices
 * @returns {Promise<Histograms>}
 */
async function countsOf(points, sight, slices) {
  const { from, to, wide, high, bin } = sight;
  const begin = Math.floor(from / bin) * bin;
  const count = Math.ceil((to - begin) / bin);
  const found = {
    begin,
    bins: OUTCOME_NAMES.map(() => new Uint32Array(count)),
    levels: new Uint32Array(count * high),
    points: new Uint8Array(wide * high),
    marks: new Uint8Array(wide * high),
  };
  const last = lowerBound(points.all.call, begin + count * bin);
  for (let row = lowerBound(points.latest, begin); row < last; row += BATCH_SIZE) {
    countInto(found, points, sight, row, Math.min(last, row + BATCH_SIZE));
    if (points.all.count > BATCH_SIZE) await slices.pause();
  }
  return found;
}

/**
 * Adds the operations in the rows from `first` to `last` to the histograms.
 * @param {Histograms} found
 * @param {Points} points
 * @param {Viewport} sight
 * @param {number} first
 * @param {number} last exclusive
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
 * Returns the line of a latency quantile as [time, y] points. At each point, `share` of the
 * successful operations were slower; y is -1 if none succeeded. Bins are merged until that share is
 * at least one operation. The line is empty if that takes too many bins.
 * @param {Histograms} found
 * @param {Viewport} sight
 * @param {number} share
 * @returns {[number, number][]}
 */
function quantile({ begin, bins, levels }, { high, bin }, share) {
  const busy = bins[0].filter(Boolean);
  const mean = busy.reduce((sum, count) => sum + count, 0) / busy.length;
  const joined = Math.ceil(Math.max(MIN_SAMPLES, 1 / share) / mean);
  /** @type {[number, number][]} */
  const line = [];
  if (!(joined <= MAX_MERGED_BINS)) return line;
  for (let at = -(Math.round(begin / bin) % joined); at < bins[0].length; at += joined) {
    const from = Math.max(0, at);
    const to = Math.min(bins[0].length, at + joined);
    let [answers, middle] = [0, 0]; // `middle` becomes the weighted mean of the bins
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
 * Paints successes as dots that darken with density, failures as triangles, and unknown outcomes as
 * diamonds.
 * @param {CanvasRenderingContext2D} context
 * @param {Histograms} found
 * @param {Viewport} sight
 * @param {string[]} colours by outcome, as `rgb(1, 2, 3)`; an empty string hides the outcome
 * @param {number} ratio device pixels per CSS pixel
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
  const reach = Math.round(MARKER_PX * ratio);
  for (const outcome of [1, 2]) {
    const ink = (inks[outcome] | (255 << 24)) >>> 0;
    for (let at = 0; colours[outcome] && at < pixels.length; at++)
      if (found.marks[at] === outcome) stamp(pixels, at, wide, reach, outcome === 1, ink);
  }
  context.putImageData(image, 0, 0);
}

/**
 * Paints a triangle or a diamond, centred on the pixel with index `at`.
 * @param {Uint32Array} pixels
 * @param {number} at
 * @param {number} wide the width of the image in pixels
 * @param {number} reach the radius of the marker in pixels
 * @param {boolean} triangle true for a triangle, false for a diamond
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
 * Returns the row of the next or previous operation by completion time, or -1.
 * @param {Points} points
 * @param {number} time
 * @param {number} known the row of the current operation, or -1
 * @param {number} step 1 or -1
 */
function neighbour({ all, latest }, time, known, step) {
  /** @type {(row: number, end: number, other: number) => boolean} */
  const follows = (row, end, other) => (all.end[row] - end || row - other) * step > 0;
  let found = -1;
  const last = step > 0 ? all.count : lowerBound(all.call, time + 1);
  for (let i = step > 0 ? lowerBound(latest, time) : last - 1; i >= 0 && i < last; i += step) {
    const best = found < 0 ? Number.NaN : all.end[found];
    if (step > 0 ? all.call[i] > best : latest[i] < best) break;
    if (!Number.isFinite(all.end[i]) || !follows(i, time, known)) continue;
    if (found < 0 || !follows(i, best, found)) found = i;
  }
  return found;
}
