// Filters and sorts up to a million operations without blocking the page.

const BLOCK_ROWS = 4096; // rows whose values are searched at once
const NOT_OK = "failed or unknown";
const MAX_UINT32 = 2 ** 32 - 1;

/**
 * The table's filter; "" matches anything. `key` and `client` match substrings if there is no exact
 * match. `outcome` is one of `OUTCOME_NAMES`, or `NOT_OK`. `text` is searched in values and errors.
 * `range` selects the operations that were in flight in that time range.
 * @typedef {object} Filter
 * @property {string} client
 * @property {string} key
 * @property {string} kind
 * @property {string} outcome
 * @property {string} node
 * @property {string} text
 * @property {boolean} slowest
 * @property {{from: number, to: number} | null} range
 */

/**
 * Returns the rows that match the filter, or null for all rows in their original order.
 * @param {Operations} all
 * @param {Filter} wanted
 * @param {AbortSignal} ended
 */
async function selected(all, wanted, ended) {
  const slices = new TimeSlicer(ended);
  const { names } = all;
  /** @type {[Numbers, Uint8Array][]} */
  const tests = [];
  if (wanted.client)
    tests.push([all.process, await matchingNames(names.process, wanted.client, slices)]);
  if (wanted.key) {
    const keys = await matchingNames(names.key, wanted.key, slices);
    // If no displayed key matches, try the keys' names on the server, which the logs use.
    if (keys.includes(1)) tests.push([all.key, keys]);
    else tests.push([all.stored, await matchingNames(names.stored, wanted.key, slices)]);
  }
  /** @type {[Numbers, string[], string][]} */
  const chosen = [
    [all.f, names.f, wanted.kind],
    [all.node, names.node, wanted.node],
    [all.outcome, OUTCOME_NAMES, wanted.outcome],
  ];
  for (const [column, texts, text] of chosen)
    if (text) {
      const accepted = text === NOT_OK ? OUTCOME_NAMES.slice(1) : [text];
      tests.push([column, await marked(texts, slices, (name) => accepted.includes(name))]);
    }
  const { range, slowest } = wanted;
  const text = wanted.text.trim();
  if (!tests.length && !range && !text && !slowest) return null;

  const rows = new Uint32Array(all.count);
  const last = range ? lowerBound(all.call, range.to) : all.count;
  let count = 0;
  for (let row = 0; row < last; row++) {
    if (row % BLOCK_ROWS === 0) await slices.pause();
    if (range && all.end[row] < range.from) continue;
    let fits = true;
    for (const [column, allowed] of tests) fits &&= allowed[column[row]] === 1;
    if (fits) rows[count++] = row;
  }
  if (text) count = await keepContaining(all, rows.subarray(0, count), text, slices);
  return slowest ? sortByLatency(all, rows.slice(0, count), slices) : rows.slice(0, count);
}

/**
 * Returns a mask that has 1 for each name that passes `test`.
 * @param {string[]} names
 * @param {TimeSlicer} slices
 * @param {(name: string) => boolean} test
 */
async function marked(names, slices, test) {
  const found = new Uint8Array(names.length);
  for (let i = 0; i < names.length; i++) {
    if (i % BLOCK_ROWS === 0) await slices.pause();
    if (test(names[i])) found[i] = 1;
  }
  return found;
}

/**
 * Returns a mask of the names that equal `text` or, if there are none, that contain it. A name may
 * hold several keys, one per line.
 * @param {string[]} names
 * @param {string} text
 * @param {TimeSlicer} slices
 */
async function matchingNames(names, text, slices) {
  const part = text.toLowerCase();
  const whole = await marked(names, slices, (name) => `\n${name}\n`.includes(`\n${text}\n`));
  if (whole.includes(1)) return whole;
  return marked(names, slices, (name) => name.toLowerCase().includes(part));
}

/**
 * Moves the rows whose value or error contains `text` to the front, and returns their count. A
 * number must match in full: 7 does not match 17.
 * @param {Operations} all
 * @param {Uint32Array} rows
 * @param {string} text
 * @param {TimeSlicer} slices
 */
async function keepContaining(all, rows, text, slices) {
  const part = text.toLowerCase();
  const json = JSON.stringify(part).slice(1, -1);
  const number = /^\d+$/.test(text) ? new RegExp(`(?<!\\d)${text}(?!\\d)`) : null;
  const inError = await marked(all.names.error, slices, (name) =>
    name.toLowerCase().includes(part),
  );
  // A phrase such as `read 7` occurs only in an operation's label, not in its JSON value.
  const asWords = /[^\w.-]/.test(text);
  let count = 0;
  let block = -1;
  /** @type {string[]} */
  let lines = [];
  for (const row of rows) {
    if (Math.floor(row / BLOCK_ROWS) !== block) {
      await slices.pause();
      block = Math.floor(row / BLOCK_ROWS);
      const to = Math.min(all.count, (block + 1) * BLOCK_ROWS);
      const values = all.value.slice(all.lines[block * BLOCK_ROWS], all.lines[to]).toLowerCase();
      lines = values.includes(json) ? values.split("\n") : [];
    }
    const line = lines[row % BLOCK_ROWS] ?? "";
    if (
      (number ? number.test(line) : line.includes(json)) ||
      inError[all.error[row]] ||
      (asWords && describeValue(all, row).words.toLowerCase().includes(part))
    )
      rows[count++] = row;
    if (asWords && row % 256 === 0) await slices.pause();
  }
  return count;
}

/**
 * Sorts rows by latency, slowest first. This radix sort can yield, whereas the built-in sort would
 * block the page.
 * @param {Operations} all
 * @param {Uint32Array<ArrayBuffer>} rows
 * @param {TimeSlicer} slices
 */
async function sortByLatency(all, rows, slices) {
  const count = rows.length;
  let keys = new Uint32Array(count);
  let sorted = rows;
  for (let i = 0; i < count; i++) {
    if (i % BLOCK_ROWS === 0) await slices.pause();
    keys[i] = MAX_UINT32 - Math.min(MAX_UINT32, all.end[rows[i]] - all.call[rows[i]]);
  }
  // Three stable counting-sort passes of 11 bits each cover the 32-bit keys.
  for (const shift of [0, 11, 22]) {
    const place = new Uint32Array(2049);
    for (let i = 0; i < count; i++) place[((keys[i] >>> shift) & 2047) + 1]++;
    for (let i = 0; i < 2048; i++) place[i + 1] += place[i];
    const nextKeys = new Uint32Array(count);
    const next = new Uint32Array(count);
    for (let i = 0; i < count; i++) {
      if (i % BLOCK_ROWS === 0) await slices.pause();
      const to = place[(keys[i] >>> shift) & 2047]++;
      nextKeys[to] = keys[i];
      next[to] = sorted[i];
    }
    [keys, sorted] = [nextKeys, next];
  }
  return sorted;
}
