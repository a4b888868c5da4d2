// Interprets what a reader types into the operation filters. The filters accept the words of the
// whole page, so that a line of a picture or a step, such as `client 14 at n3: GET k0 → nil`, finds
// its operation.

// Mirrors CONNECTION_NUMBER_MODULUS in harness/wording/names.py.
const CONNECTION_MODULUS = 1_000_000;
const CLIENT_NOUNS = ["client", "clients", "process", "connection"];
const KEY_NOUNS = ["key", "keys"];
const CONNECTIVES = ["at", "and", "or", "→", "->"];
/** The table's word for each word that pictures or the history use instead. */
const SYNONYMS = new Map([
  ["nil", "nothing"],
  ["null", "nothing"],
  ["ok", "succeeded"],
  ["fail", "failed"],
  ["info", "unknown"],
]);

/** @typedef {[Numbers, Uint8Array]} ColumnTest a column, and a mask of its accepted numbers */

/**
 * Splits typed text into words, without the punctuation around them.
 * @param {string} text
 */
function wordsOf(text) {
  return text
    .split(/[\s,;]+/)
    .map((word) => word.replace(/^["[(]+|["\]):]+$/g, ""))
    .filter((word) => word && !CONNECTIVES.includes(word));
}

/**
 * Returns a mask of the names that equal one of `wanted`. A name may hold several keys, one per line.
 * @param {string[]} names
 * @param {string[]} wanted
 * @param {TimeSlicer} slices
 */
function equalNames(names, wanted, slices) {
  const lines = wanted.map((each) => `\n${each}\n`);
  return marked(names, slices, (name) => lines.some((line) => `\n${name}\n`.includes(line)));
}

/**
 * Returns a mask of the names that contain `text`, in any case.
 * @param {string[]} names
 * @param {string} text
 * @param {TimeSlicer} slices
 */
function containingNames(names, text, slices) {
  const part = text.toLowerCase();
  return marked(names, slices, (name) => name.toLowerCase().includes(part));
}

/**
 * Selects the operations of the clients that a text names, such as `8`, `client 8` or `8, 9`.
 * @param {Operations} all
 * @param {string} text
 * @param {TimeSlicer} slices
 * @returns {Promise<ColumnTest>}
 */
async function clientTest({ names, process }, text, slices) {
  const words = wordsOf(text);
  const lowered = words.map((word) => word.toLowerCase());
  const wanted = words.filter((_, i) => !CLIENT_NOUNS.includes(lowered[i]));
  if (lowered.includes("connection")) {
    const isWanted = (/** @type {string} */ name) =>
      wanted.includes(String(Number(name) % CONNECTION_MODULUS));
    return [process, await marked(names.process, slices, isWanted)];
  }
  const equal = await equalNames(names.process, [text, ...wanted], slices);
  if (equal.includes(1) || words.length > 1) return [process, equal];
  return [process, await containingNames(names.process, wanted[0] ?? "", slices)];
}

/**
 * Selects the operations on the keys that have exactly these names: in the table, in a command,
 * where key 0 is `k0`, or on the server, whose names the logs use.
 * @param {Operations} all
 * @param {string[]} wanted
 * @param {TimeSlicer} slices
 * @returns {Promise<ColumnTest>}
 */
async function exactKeyTest({ names, key, stored }, wanted, slices) {
  const mask = new Uint8Array(names.key.length);
  for (const name of wanted) {
    let equal = await equalNames(names.key, [name], slices);
    if (!equal.includes(1) && /^k\d/.test(name))
      equal = await equalNames(names.key, [name.slice(1)], slices);
    for (let i = 0; i < mask.length; i++) mask[i] |= equal[i];
  }
  return mask.includes(1) ? [key, mask] : [stored, await equalNames(names.stored, wanted, slices)];
}

/**
 * Selects the operations on the keys that a text names, such as `0`, `k0`, `key 0` or `0, q7`.
 * Unless the text is the name of a key, a part of a name suffices.
 * @param {Operations} all
 * @param {string} text
 * @param {TimeSlicer} slices
 * @returns {Promise<ColumnTest>}
 */
async function keyTest(all, text, slices) {
  const whole = await exactKeyTest(all, [text], slices); // a key's name may contain spaces
  if (whole[1].includes(1)) return whole;
  const wanted = wordsOf(text).filter((word) => !KEY_NOUNS.includes(word.toLowerCase()));
  const listed = await exactKeyTest(all, wanted, slices);
  if (listed[1].includes(1)) return listed;
  const shown = await containingNames(all.names.key, text, slices);
  if (shown.includes(1)) return [all.key, shown];
  return [all.stored, await containingNames(all.names.stored, text, slices)];
}

/**
 * Separates the clients and keys that a search names with a noun, as in `client 8` or `key 0`.
 * @param {Operations} all
 * @param {string} text
 * @param {TimeSlicer} slices
 * @returns {Promise<{tests: ColumnTest[], words: string[]}>} `words` are the remaining words
 */
async function parsedSearch(all, text, slices) {
  const typedWords = wordsOf(text);
  if (!typedWords.length && text.trim()) typedWords.push(text.trim()); // such as `at`, or `[`
  const tests = [];
  const words = [];
  for (let i = 0; i < typedWords.length; i++) {
    const [noun, name] = [typedWords[i].toLowerCase(), typedWords[i + 1]];
    let test;
    if (name && CLIENT_NOUNS.includes(noun))
      test = await clientTest(all, `${noun} ${name}`, slices);
    if (name && KEY_NOUNS.includes(noun)) test = await exactKeyTest(all, [name], slices);
    // In an error such as `connection reset`, the noun is an ordinary word.
    if (test && (test[1].includes(1) || /^\d+$/.test(name))) {
      tests.push(test);
      i++;
    } else words.push(typedWords[i]);
  }
  return { tests, words };
}

/**
 * Returns a pattern for a text. A number at either end must match in full: 7 does not match 17.
 * @param {string} text
 * @param {boolean} [isWholeWord] whether letters must match in full too
 */
function patternOf(text, isWholeWord = false) {
  const escaped = text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
  const before = isWholeWord ? "(?<!\\w)" : /^\d/.test(text) ? "(?<!\\d)" : "";
  const after = isWholeWord ? "(?!\\w)" : /\d$/.test(text) ? "(?!\\d)" : "";
  return new RegExp(before + escaped + after, "i");
}

/**
 * Returns the form of an operation. Mirrors `form_of` in harness/report/command_words.py.
 * @param {Operations} all
 * @param {number} row
 * @param {string} json the operation's value
 */
function formOf(all, row, json) {
  let steps = [];
  try {
    if (json.startsWith("[[")) steps = JSON.parse(json);
  } catch {
    // A value that is not valid JSON, such as NaN, has no steps that a workload wrote.
  }
  const kinds = new Set();
  for (const step of steps) if (Array.isArray(step) && step.length === 3) kinds.add(`${step[0]}`);
  return [all.outcome[row], all.names.f[all.f[row]], ...[...kinds].sort()].join(" ");
}

/**
 * Returns the remark that follows the count of rows if a search names a command, or "". Commands are
 * known for each form of operation, and some operations of a form may have used another command.
 * @param {data.Operations["commands"]} commands
 * @param {string} text
 */
function commandCaveat(commands, text) {
  const known = Object.values(commands).flat();
  const named = wordsOf(text.toUpperCase()).filter((word) => known.includes(word));
  return named.length ? `, of the kinds of operation that can send ${named.join(" and ")}` : "";
}

/**
 * Returns a test of whether an operation has a word in any column, or sent it as a command.
 * @param {Operations} all
 * @param {data.Operations["commands"]} commands
 * @param {string} word
 * @param {TimeSlicer} slices
 * @returns {Promise<(row: number, json: string) => boolean>}
 */
async function wordTest(all, commands, word, slices) {
  const { names } = all;
  const isNumber = /^-?\d+$/.test(word);
  const synonym = SYNONYMS.get(word.toLowerCase());
  const tableWord = synonym ?? word.toLowerCase();
  const forms = new Set(
    Object.keys(commands).filter((form) => commands[form].includes(word.toUpperCase())),
  );
  /** @type {ColumnTest[]} */
  const columns = [];
  /** @type {[Numbers, string[]][]} */
  const named = [
    [all.f, names.f],
    [all.node, names.node],
    [all.outcome, OUTCOME_NAMES],
  ];
  // A bare number is a value. A client or a key needs its noun.
  if (!isNumber) {
    for (const [column, texts] of named)
      columns.push([column, await marked(texts, slices, (its) => its.toLowerCase() === tableWord)]);
    columns.push(await exactKeyTest(all, [word], slices));
  }
  // A word with a known meaning is no part of another word: `SET` must not find `reset`.
  const isKnown = Boolean(synonym || forms.size) || columns.some(([, mask]) => mask.includes(1));
  const pattern = patternOf(word, isKnown);
  const inJson = patternOf(JSON.stringify(word).slice(1, -1), isKnown);
  const inLabel = patternOf(tableWord, isKnown);
  columns.push([all.error, await marked(names.error, slices, (error) => pattern.test(error))]);
  /** @type {(row: number, json: string) => boolean} */
  const isInValue =
    tableWord === "nothing"
      ? // A label omits the later steps of a transaction. Without a reply, null is no result.
        (row, json) => all.outcome[row] === 0 && json.startsWith("[[") && /,null\][,\]]/.test(json)
      : (_, json) => inJson.test(json);
  return (row, json) =>
    columns.some(([column, mask]) => mask[column[row]] === 1) ||
    isInValue(row, json) ||
    (forms.size > 0 && forms.has(formOf(all, row, json))) ||
    (!isNumber && inLabel.test(describeValue(all, row).words));
}

/**
 * Returns the rows that have all the words. If the words are a phrase of some operations' labels or
 * errors, returns only those, so that `cas 1 to 2` does not find `cas 2 to 1`.
 * @param {Operations} all
 * @param {data.Operations["commands"]} commands
 * @param {Uint32Array<ArrayBuffer>} rows
 * @param {string[]} words
 * @param {TimeSlicer} slices
 */
async function rowsWithWords(all, commands, rows, words, slices) {
  if (words.length > 1) {
    const phrase = patternOf(words.join(" "), true);
    /** @param {string} text */
    const hasPhrase = (text) => phrase.test(wordsOf(text).join(" "));
    const inError = await marked(all.names.error, slices, hasPhrase);
    /** @param {number} row */
    const test = (row) => inError[all.error[row]] === 1 || hasPhrase(describeValue(all, row).words);
    const found = await rowsWhere(all, rows, test, slices);
    if (found.length) return found;
  }
  let found = rows;
  for (const word of words)
    found = await rowsWhere(all, found, await wordTest(all, commands, word, slices), slices);
  return found;
}

/**
 * Returns the rows that pass a test, which also receives the JSON of the row's value.
 * @param {Operations} all
 * @param {Uint32Array<ArrayBuffer>} rows in ascending order
 * @param {(row: number, json: string) => boolean} test
 * @param {TimeSlicer} slices
 */
async function rowsWhere(all, rows, test, slices) {
  const found = new Uint32Array(rows.length);
  let count = 0;
  let block = -1;
  /** @type {string[]} */
  let lines = [];
  for (const row of rows) {
    if (Math.floor(row / BLOCK_ROWS) !== block) {
      await slices.pause();
      block = Math.floor(row / BLOCK_ROWS);
      const to = Math.min(all.count, (block + 1) * BLOCK_ROWS);
      lines = all.value.slice(all.lines[block * BLOCK_ROWS], all.lines[to]).split("\n");
    }
    if (test(row, lines[row % BLOCK_ROWS])) found[count++] = row;
    if (row % 256 === 0) await slices.pause();
  }
  return found.slice(0, count);
}
