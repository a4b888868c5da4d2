// Unpacks and describes the operations that harness/report/operation_columns.py packs into columns.

const BASE64_CHUNK = 1 << 20; // characters decoded at once; a larger chunk would block the page
const SLICE_MS = 15; // long tasks yield to the browser after this time
const decoder = new TextDecoder();
const OUTCOME_NAMES = ["succeeded", "failed", "unknown"];

/**
 * The operations as columns, in invocation order. `call` and `end` are µs since the clients
 * started, or history indices; `end` is Infinity without a completion. `value` holds JSON lines,
 * and `lines` their byte offsets. `process`, `f`, `key`, `stored`, `node` and `error` are indices
 * into `names`.
 * @typedef {object} Operations
 * @property {number} count
 * @property {boolean} timed
 * @property {Record<string, string[]>} names
 * @property {Float64Array} call
 * @property {Float64Array} end
 * @property {Uint32Array} index
 * @property {Uint8Array} outcome
 * @property {Numbers} process
 * @property {Numbers} f
 * @property {Numbers} key
 * @property {Numbers} stored
 * @property {Numbers} node
 * @property {Numbers} error
 * @property {LongText} value
 * @property {Uint32Array} lines
 */
/** @typedef {Uint8Array | Uint16Array | Uint32Array | Float64Array} Numbers */

/** UTF-8 text that is decoded on demand, since decoding all of it would block the page. */
class LongText {
  /** @param {Uint8Array<ArrayBuffer>} bytes in UTF-8 */
  constructor(bytes) {
    this.bytes = bytes;
  }

  /**
   * Decodes the text between the byte offsets `from` and `to`.
   * @param {number} from
   * @param {number} to
   */
  slice(from, to) {
    return decoder.decode(this.bytes.subarray(from, to));
  }
}

/** Lets the browser render and handle input before a long task continues. */
function yieldToBrowser() {
  return new Promise((go) => setTimeout(go));
}

/** Splits a long task into time slices. Newer work can abort it. */
class TimeSlicer {
  /** @param {AbortSignal} [ended] */
  constructor(ended) {
    this.ended = ended;
    this.began = performance.now();
  }

  /** Yields if the current slice is used up, so it is cheap to call. Throws if aborted. */
  async pause() {
    if (performance.now() - this.began < SLICE_MS) return;
    await yieldToBrowser();
    this.ended?.throwIfAborted();
    this.began = performance.now();
  }
}

/**
 * Decodes base64 and inflates the result.
 * @param {string} packed
 * @returns {Promise<Uint8Array<ArrayBuffer>>}
 */
async function unpacked(packed) {
  const bytes = new Uint8Array(Math.floor((packed.length * 3) / 4));
  const slices = new TimeSlicer();
  let size = 0;
  for (let at = 0; at < packed.length; at += BASE64_CHUNK) {
    const part = atob(packed.slice(at, at + BASE64_CHUNK));
    for (let i = 0; i < part.length; i++) bytes[size++] = part.charCodeAt(i);
    await slices.pause();
  }
  const stream = new Blob([bytes.subarray(0, size)]).stream();
  const whole = new Response(stream.pipeThrough(new DecompressionStream("deflate")));
  return new Uint8Array(await whole.arrayBuffer());
}

/**
 * Views a column's bytes as `count` numbers. The element type follows from the column's size.
 * @param {Uint8Array<ArrayBuffer>} bytes
 * @param {number} count
 * @returns {Numbers}
 */
function numbers(bytes, count) {
  const width = count ? bytes.length / count : 1;
  if (width === 1) return bytes;
  if (width === 2) return new Uint16Array(bytes.buffer);
  return width === 4 ? new Uint32Array(bytes.buffer) : new Float64Array(bytes.buffer);
}

/**
 * Decompresses all columns, and undoes the delta encoding of times and history indices.
 * @param {data.Operations} packed
 * @returns {Promise<Operations>}
 */
async function unpackedOperations(packed) {
  const { count, timed, names, columns } = packed;
  /** @type {Record<string, Numbers>} */
  const found = {};
  for (const name of Object.keys(columns))
    if (name !== "value") found[name] = numbers(await unpacked(columns[name]), count);
  const value = new LongText(await unpacked(columns.value));
  const call = new Float64Array(count);
  const end = new Float64Array(count);
  const index = new Uint32Array(count);
  const lines = new Uint32Array(count + 1);
  const slices = new TimeSlicer();
  let time = 0;
  let position = 0;
  let line = 0;
  for (let row = 0; row < count; row++) {
    time += found.call[row];
    position += found.index[row];
    call[row] = time;
    end[row] = found.took[row] === 0 ? Number.POSITIVE_INFINITY : time + found.took[row] - 1;
    index[row] = position;
    lines[row] = line;
    line = value.bytes.indexOf(10, line) + 1;
    if (row % 10000 === 9999) await slices.pause();
  }
  lines[count] = value.bytes.length;
  const { outcome, process, f, key, stored, node, error } = found;
  return {
    ...{ count, timed, names, call, end, index, lines, value },
    ...{ outcome: /** @type {Uint8Array} */ (outcome), process, f, key, stored, node, error },
  };
}

/**
 * Returns the row of the operation invoked at a history index, or -1.
 * @param {Operations} all
 * @param {number} index
 */
function rowOf(all, index) {
  const row = lowerBound(all.index, index);
  return all.index[row] === index ? row : -1;
}

/**
 * Returns the row of the operation that a parameter of the URL names by its history index, or -1.
 * @param {Operations} all
 * @param {string | null} parameter
 */
function rowNamed(all, parameter) {
  return parameter === null ? -1 : rowOf(all, Number(parameter));
}

/**
 * Binary search: returns the first position whose value is at least `least`.
 * @param {ArrayLike<number>} sorted
 * @param {number} least
 */
function lowerBound(sorted, least) {
  let low = 0;
  let high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle] < least) low = middle + 1;
    else high = middle;
  }
  return low;
}

// --- describing operations

// Invisible and bidirectional control characters, as in harness/printing.py.
const INVISIBLE = /[\p{Cc}\p{Cs}\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufffe\uffff]/gu;
// EXACT detects numbers that JavaScript would round or reformat, which are then parsed as strings.
// NUMBERS matches every number, and also matches strings so that digits inside them are skipped.
const EXACT = /\d{16}|\.0\b|\d[eE]/;
const NUMBERS = /("(?:[^"\\]|\\.)*")|-?\d[\d.eE+-]*/g;
const MAX_ITEMS = 4; // list items or transaction steps that are shown
// Begins a number that is kept as a string, so that it loses no digits.
const NUMBER_TAG = "\ufdd0";
// Matches a string that needs no quotes. Mirrors `format_value` in harness/wording/sentences.py.
const PLAIN_WORD = /^(?!(?:nil|null|none|nothing|true|false|inf|nan)$)[a-z][\p{L}\p{N}_:./-]*$/iu;
const STEP_NAMES = /** @type {Record<string, string>} */ ({ r: "read", w: "write" });

/**
 * Escapes invisible characters, including line breaks.
 * @param {string} text
 */
function asShown(text) {
  return text.replace(INVISIBLE, (found) => {
    const code = found.charCodeAt(0);
    return code < 256
      ? `\\x${code.toString(16).padStart(2, "0")}`
      : `\\u${code.toString(16).padStart(4, "0")}`;
  });
}

/**
 * Returns an operation's value in three forms: `text` is its JSON, `words` is its label as in the
 * drawings, and `cut` is its full size in bytes if it was truncated, otherwise 0.
 * @param {Operations} all
 * @param {number} row
 * @returns {{text: string, words: string, cut: number}}
 */
function describeValue(all, row) {
  const text = all.value.slice(all.lines[row], all.lines[row + 1] - 1);
  if (text.startsWith("…")) {
    const { words, begins, bytes } = JSON.parse(text.slice(1));
    return { text: begins, words, cut: bytes };
  }
  const f = all.names.f[all.f[row]];
  try {
    const exact = EXACT.test(text);
    const value = JSON.parse(
      exact ? text.replace(NUMBERS, (each, is) => is ?? `"${NUMBER_TAG}${each}"`) : text,
    );
    const words = operationLabel(f, value, all.outcome[row] === 0).replaceAll(NUMBER_TAG, "");
    return { text, words, cut: 0 };
  } catch {
    return { text, words: `${f} ${text}`, cut: 0 }; // not valid JSON, such as NaN
  }
}

/**
 * Returns an operation's label. Mirrors `operation_label_lines` in harness/report/drawings/bars.py.
 * @param {string} f
 * @param {any} value
 * @param {boolean} answered
 */
function operationLabel(f, value, answered) {
  const list = Array.isArray(value) ? value : [];
  if (list.length && list.every((step) => Array.isArray(step) && step.length === 3)) {
    const parts = list
      .filter(([what]) => answered || (what !== "r" && what !== "read"))
      .map(([what, key, each]) => `${STEP_NAMES[what] ?? what} ${key}: ${brief(each)}`);
    if (!parts.length) return "read-only";
    const more = parts.length - MAX_ITEMS;
    return (more <= 1 ? parts : [...parts.slice(0, MAX_ITEMS), `and ${more} more steps`]).join(
      ", ",
    );
  }
  const [first, second, third] = list;
  if (f === "watched" && first?.[0] === "WATCH") return watchedLabel(first, answered && second);
  if ((list.length === 2 || list.length === 4) && isCommand(first))
    return typed(first) + (answered ? `: ${brief(second)}` : "");
  if (f === "listen" && answered && value?.constructor === Object)
    return (
      Object.entries(value)
        .map(([name, each]) => `${name} received ${brief(each?.heard ?? null)}`)
        .join(", ") || f
    );
  if (typeof value?.amount !== "undefined") {
    const which = value.number === undefined ? "" : ` ${value.number}:`;
    return `transfer${which} ${value.amount} from ${value.from} to ${value.to}`;
  }
  if (f.startsWith("cas") && (list.length === 2 || list.length === 3))
    return `cas ${brief(first)} to ${brief(second)}${list.length === 3 && third !== first ? `, saw ${brief(third)}` : ""}`;
  if ((f === "append" || f === "add") && list.length === 2 && answered)
    return `${f} ${brief(first)}${second === null || second === true ? "" : `, got ${brief(second)}`}`;
  if (answered && list.length === 2 && f in RESULT_FORMATS)
    return `${f} ${RESULT_FORMATS[f](first, second)}`;
  return value === null && !answered ? f : `${f} ${brief(value)}`;
}

/**
 * Returns the label of a WATCH transaction.
 * @param {any[]} asked "WATCH", the key, the command before MULTI, and the queued command
 * @param {any} replies the replies to both commands, if they arrived
 */
function watchedLabel([, key, first, inside], replies) {
  const [before, after] = replies
    ? [`: ${brief(replies[0])}`, `: ${replies[1] === null ? "aborted" : brief(replies[1])}`]
    : ["", ""];
  return `WATCH ${key}, ${typed(first)}${before}, EXEC of ${typed(inside)}${after}`;
}

/**
 * Formatters for operations whose value is an [argument, result] pair.
 * @type {Record<string, (asked: any, came: any) => string>}
 */
const RESULT_FORMATS = {
  acquire: (owner, token) =>
    `by owner ${owner}: ${token === null ? "refused" : `granted, token ${brief(token)}`}`,
  release: (owner, done) => `by owner ${owner}: ${done ? "done" : "refused"}`,
  push: (each, length) => `${brief(each)}: length ${brief(length)}`,
  contains: (each, is) => `${brief(each)}: ${brief(is)}`,
};

/** @param {string} text */
function isUpper(text) {
  return text === text.toUpperCase() && text !== text.toLowerCase();
}

/** @param {any} value */
function isCommand(value) {
  /** @param {any} word */
  const isNested = (word) => Array.isArray(word) && typeof word[0] === "string";
  /** @param {any} word */
  const fits = (word) => typeof word === "string" || (isNested(word) && isUpper(value[0]));
  return isNested(value) && value.every(fits);
}

/**
 * Formats a command. Mirrors `command_text` in harness/checkers/linearizability/operation_text.py.
 * @param {any[]} words
 * @returns {string}
 */
function typed(words) {
  const parts = words.map((word) => {
    if (!Array.isArray(word)) return String(word);
    if (word.length === 2 && typeof word[1] === "number") return `(${word[1]} bytes)`;
    return word.length === 1 ? String(word[0]) : `[${typed(word)}]`;
  });
  return parts.join(" ");
}

/**
 * Formats a value for a label. A long list is summarized by its length and its last item.
 * @param {any} value
 * @returns {string}
 */
function brief(value) {
  if (value === null || (Array.isArray(value) && !value.length)) return "nothing";
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (Array.isArray(value))
    return value.length > MAX_ITEMS
      ? `${value.length} values, last ${brief(value[value.length - 1])}`
      : value.map(brief).join(" ");
  if (typeof value === "string" && !value.startsWith(NUMBER_TAG) && !PLAIN_WORD.test(value))
    return JSON.stringify(value);
  if (typeof value !== "object") return String(value);
  return Object.entries(value)
    .map(([key, each]) => `${key}: ${brief(each)}`)
    .join(", ");
}
