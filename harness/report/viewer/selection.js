// Which operations a reader asks for, out of a million, without a pause of the page.

const BLOCK = 4096; // rows whose values are searched at once
const NOT_OK = "failed or unknown";
const WIDEST = 2 ** 32 - 1;

/**
 * What a reader asks for; "" is anything. `key`: a part of it suffices where none has that name, and so
 * with `client`. `outcome`: one or several of `OUTCOMES_IN_WORDS`. `text`: in a value or
 * an error. `range`: what was under way then.
 * @typedef {object} Wanted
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
 * Returns the rows that a reader asks for, or null for all in their order.
 * @param {Operations} all
 * @param {Wanted} wanted
 * @param {AbortSignal} ended
 */
async function selected(all, wanted, ended) {
  const slices = new Slices(ended);
  const { names } = all;
  /** @type {[Numbers, Uint8Array][]} */
  const tests = [];
  if (wanted.client) tests.push([all.process, await fitting(names.process, wanted.client, slices)]);
  if (wanted.key) {
    const keys = await fitting(names.key, wanted.key, slices);
    if (keys.includes(1)) tests.push([all.key, keys]);
    else tests.push([all.stored, await fitting(names.stored, wanted.key, slices)]); // as in the logs
  }
  /** @type {[Numbers, string[], string][]} */
  const chosen = [
    [all.f, names.f, wanted.kind],
    [all.node, names.node, wanted.node],
    [all.outcome, OUTCOMES_IN_WORDS, wanted.outcome],
  ];
  for (const [column, texts, text] of chosen)
    if (text) {
      const accepted = text === NOT_OK ? OUTCOMES_IN_WORDS.slice(1) : [text];
      tests.push([column, await marked(texts, slices, (name) => accepted.includes(name))]);
    }
  const { range, slowest } = wanted;
  const text = wanted.text.trim();
  if (!tests.length && !range && !text && !slowest) return null;

  const rows = new Uint32Array(all.count);
  const last = range ? firstFrom(all.call, range.to) : all.count;
  let count = 0;
  for (let row = 0; row < last; row++) {
    if (row % BLOCK === 0) await slices.pause();
    if (range && all.end[row] < range.from) continue;
    let fits = true;
    for (const [column, allowed] of tests) fits &&= allowed[column[row]] === 1;
    if (fits) rows[count++] = row;
  }
  if (text) count = await keepContaining(all, rows.subarray(0, count), text, slices);
  return slowest ? bySlowness(all, rows.slice(0, count), slices) : rows.slice(0, count);
}

/**
 * @param {string[]} names
 * @param {Slices} slices
 * @param {(name: string) => boolean} test
 */
async function marked(names, slices, test) {
  const found = new Uint8Array(names.length);
  for (let i = 0; i < names.length; i++) {
    if (i % BLOCK === 0) await slices.pause();
    if (test(names[i])) found[i] = 1;
  }
  return found;
}

/**
 * Marks the names that are a text or, if none is, those that contain it. A name may be of several
 * keys, one a line.
 * @param {string[]} names
 * @param {string} text
 * @param {Slices} slices
 */
async function fitting(names, text, slices) {
  const part = text.toLowerCase();
  const whole = await marked(names, slices, (name) => `\n${name}\n`.includes(`\n${text}\n`));
  if (whole.includes(1)) return whole;
  return marked(names, slices, (name) => name.toLowerCase().includes(part));
}

/**
 * Moves the rows whose value or error contains a text to the front, and returns their number. A
 * number is found where it is whole: 7, but not 17.
 * @param {Operations} all
 * @param {Uint32Array} rows
 * @param {string} text
 * @param {Slices} slices
 */
async function keepContaining(all, rows, text, slices) {
  const part = text.toLowerCase();
  const json = JSON.stringify(part).slice(1, -1);
  const number = /^\d+$/.test(text) ? new RegExp(`(?<!\\d)${text}(?!\\d)`) : null;
  const inError = await marked(all.names.error, slices, (name) =>
    name.toLowerCase().includes(part),
  );
  const asWords = /[^\w.-]/.test(text); // as in `read 7`, which no JSON contains
  let count = 0;
  let block = -1;
  /** @type {string[]} */
  let lines = [];
  for (const row of rows) {
    if (Math.floor(row / BLOCK) !== block) {
      await slices.pause();
      block = Math.floor(row / BLOCK);
      const to = Math.min(all.count, (block + 1) * BLOCK);
      const values = all.value.slice(all.lines[block * BLOCK], all.lines[to]).toLowerCase();
      lines = values.includes(json) ? values.split("\n") : [];
    }
    const line = lines[row % BLOCK] ?? "";
    if (
      (number ? number.test(line) : line.includes(json)) ||
      inError[all.error[row]] ||
      (asWords && toldOf(all, row).words.toLowerCase().includes(part))
    )
      rows[count++] = row;
    if (asWords && row % 256 === 0) await slices.pause();
  }
  return count;
}

/**
 * Returns rows with the slowest first. Sorted by digits, as a sort of a million would hold up the page.
 * @param {Operations} all
 * @param {Uint32Array<ArrayBuffer>} rows
 * @param {Slices} slices
 */
async function bySlowness(all, rows, slices) {
  const count = rows.length;
  let keys = new Uint32Array(count);
  let sorted = rows;
  for (let i = 0; i < count; i++) {
    if (i % BLOCK === 0) await slices.pause();
    keys[i] = WIDEST - Math.min(WIDEST, all.end[rows[i]] - all.call[rows[i]]);
  }
  for (const shift of [0, 11, 22]) {
    const place = new Uint32Array(2049);
    for (let i = 0; i < count; i++) place[((keys[i] >>> shift) & 2047) + 1]++;
    for (let i = 0; i < 2048; i++) place[i + 1] += place[i];
    const nextKeys = new Uint32Array(count);
    const next = new Uint32Array(count);
    for (let i = 0; i < count; i++) {
      if (i % BLOCK === 0) await slices.pause();
      const to = place[(keys[i] >>> shift) & 2047]++;
      nextKeys[to] = keys[i];
      next[to] = sorted[i];
    }
    [keys, sorted] = [nextKeys, next];
  }
  return sorted;
}
