// Filters and sorts up to a million operations without blocking the page.

const BLOCK_ROWS = 4096; // rows whose values are searched at once
const NOT_OK = "failed or unknown";
const MAX_UINT32 = 2 ** 32 - 1;

/**
 * The table's filter; "" matches anything. `client`, `key` and `text` are typed by the reader; see
 * search.js. `outcome` is one of `OUTCOME_NAMES`, or `NOT_OK`. `range` selects the operations that
 * were in flight in that time range.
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
 * @param {data.Operations["commands"]} commands
 * @param {Filter} wanted
 * @param {AbortSignal} ended
 */
async function selected(all, commands, wanted, ended) {
  const slices = new TimeSlicer(ended);
  const { names } = all;
  const { tests, words } = await parsedSearch(all, wanted.text, slices);
  if (wanted.client) tests.push(await clientTest(all, wanted.client, slices));
  if (wanted.key) tests.push(await keyTest(all, wanted.key, slices));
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
  if (!tests.length && !range && !words.length && !slowest) return null;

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
  const found = await rowsWithWords(all, commands, rows.slice(0, count), words, slices);
  return slowest ? sortByLatency(all, found, slices) : found;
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
