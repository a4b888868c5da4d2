// Polls `harness serve` to update the page of a run in progress, and the list of runs.

/**
 * An update from the server; see `LiveUpdate` in harness/serve/live.py.
 * @typedef {object} LiveUpdate
 * @property {boolean} judged
 * @property {boolean} live
 * @property {string} sentence
 * @property {data.Operations} table
 * @property {data.Axis} axis
 * @property {string} happened
 */

// polling interval
const FOLLOW_MS = 1000;
const MAX_REPLY_GAP_US = 500_000; // must match MAX_REPLY_GAP_NS in harness/report/timeline_lanes.py

/** @param {number} ms */
function pause(ms) {
  return new Promise((go) => setTimeout(go, ms));
}

views.set("live", async (place, shown) => {
  const run = location.pathname.replace(/^\/runs\//, "/live/").replace(/\/[^/]*$/, "");
  for (let live = true; live;) {
    await pause(FOLLOW_MS);
    if (document.hidden) continue;
    const all = await shown.operations();
    // Fetch again from the first operation in flight, because it may have completed since.
    const kept = firstOpen(all);
    const since = kept < all.count ? all.index[kept] : (all.index[kept - 1] ?? -1) + 1;
    /** @type {LiveUpdate} */
    let news;
    try {
      news = await (await fetch(`${run}?since=${since}`)).json();
    } catch {
      place.textContent = "harness serve is not responding";
      continue;
    }
    if (news.judged) location.reload();
    place.textContent = news.sentence;
    const happened = new DOMParser().parseFromString(news.happened, "text/html");
    document.getElementById("happened")?.replaceChildren(...happened.body.childNodes);
    Object.assign(all, joined(all, kept, await unpackedOperations(news.table)));
    shown.document.axis = {
      ...news.axis,
      lanes: withRoles(shown.document.axis.lanes, news.axis.lanes),
    };
    window.dispatchEvent(new Event("grown"));
    live = news.live;
  }
});

/**
 * Adds the earlier primary periods to the lanes of an update, which covers only new operations.
 * @param {data.Lane[]} before
 * @param {data.Lane[]} news
 */
function withRoles(before, news) {
  const lanes = [...news];
  for (const lane of before) {
    const known = lane.periods.filter(({ kind }) => kind === "primary");
    const last = known.pop();
    if (last === undefined) continue;
    const at = lanes.findIndex(({ name }) => name === lane.name);
    const [next, ...later] = at < 0 ? [] : lanes[at].periods;
    const goesOn = next?.kind === "primary" && next.begin <= last.end + MAX_REPLY_GAP_US;
    const latest = goesOn ? { ...last, end: Math.max(last.end, next.end) } : last;
    const rest = goesOn || next === undefined ? later : [next, ...later];
    const whole = {
      ...lane,
      lag: lanes[at]?.lag ?? lane.lag,
      periods: [...known, latest, ...rest],
    };
    lanes.splice(at < 0 ? lanes.length : at, 1, whole);
  }
  return lanes;
}

/**
 * Returns the row of the first operation in flight, or the row count if there is none.
 * @param {Operations} all
 */
function firstOpen(all) {
  const row = all.end.indexOf(Number.POSITIVE_INFINITY);
  return row < 0 ? all.count : row;
}

/**
 * Returns the first `kept` operations of `all`, followed by the operations of `more`.
 * @param {Operations} all
 * @param {number} kept
 * @param {Operations} more
 * @returns {Operations}
 */
function joined(all, kept, more) {
  const count = kept + more.count;
  /** @type {Record<string, string[]>} */
  const names = {};
  /** @param {"process" | "f" | "key" | "stored" | "node" | "error"} column */
  const numbered = (column) => {
    const known = [...all.names[column]];
    const numbers = new Map(known.map((name, number) => [name, number]));
    const renumbered = more.names[column].map((name) => {
      const number = numbers.get(name) ?? known.length;
      if (number === known.length) known.push(name);
      return number;
    });
    names[column] = known;
    const rows = new Uint32Array(count);
    rows.set(all[column].subarray(0, kept));
    rows.set(
      Array.from(more[column], (number) => renumbered[number]),
      kept,
    );
    return rows;
  };
  /**
   * @template {Float64Array | Uint32Array | Uint8Array} T
   * @param {T} rows
   * @param {T} first
   * @param {T} others
   */
  const both = (rows, first, others) => {
    rows.set(first.subarray(0, kept));
    rows.set(others, kept);
    return rows;
  };
  const size = all.lines[kept];
  const value = new Uint8Array(size + more.value.bytes.length);
  value.set(all.value.bytes.subarray(0, size));
  value.set(more.value.bytes, size);
  return {
    ...{ count, timed: all.timed, names, value: new LongText(value) },
    call: both(new Float64Array(count), all.call, more.call),
    end: both(new Float64Array(count), all.end, more.end),
    index: both(new Uint32Array(count), all.index, more.index),
    outcome: both(new Uint8Array(count), all.outcome, more.outcome),
    lines: both(
      new Uint32Array(count + 1),
      all.lines,
      more.lines.map((at) => at + size),
    ),
    ...{ process: numbered("process"), f: numbered("f"), key: numbered("key") },
    ...{ stored: numbered("stored"), node: numbered("node"), error: numbered("error") },
  };
}

/** Refreshes the list of runs, preserving expanded rows and selected checkboxes. */
views.set("runs", async (place) => {
  if (!(place instanceof HTMLTableElement)) return;
  for (let live = true; live;) {
    await pause(2 * FOLLOW_MS);
    if (document.hidden) continue;
    const answer = await fetch(location.href).catch(() => undefined);
    if (!answer?.ok) continue;
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    const table = page.querySelector("table");
    if (!table) return;
    const bodies = [...table.tBodies].map((body) => {
      const old = document.getElementById(body.id);
      return old && old.textContent === body.textContent ? old : body;
    });
    for (const body of bodies) if (!body.isConnected) keepChoices(body);
    if (bodies.some((body, i) => body !== place.tBodies[i]) || bodies.length < place.tBodies.length)
      place.replaceChildren(...[place.tHead ?? ""], ...bodies);
    live = table.hasAttribute("data-view");
  }
});

/**
 * Copies the checkbox and expansion state from the displayed entry to its replacement.
 * @param {HTMLElement} body the replacement
 */
function keepChoices(body) {
  const old = document.getElementById(body.id);
  if (!old) return;
  for (const box of body.querySelectorAll("input"))
    box.checked = [...old.querySelectorAll("input")].some(
      (o) => o.value === box.value && o.checked,
    );
  const fold = body.querySelector("details");
  if (fold) fold.open = old.querySelector("details")?.open ?? false;
}
