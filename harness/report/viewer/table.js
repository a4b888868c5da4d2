// The virtualized table of operations: only visible rows are in the DOM, so a million rows scroll
// smoothly.

const MAX_HEIGHT_PX = 8e6; // browsers render nothing beyond about 17 million pixels
const MAX_COMPLETIONS = 50; // autocomplete suggestions
const MAX_CELL_CHARS = 400; // longer text is truncated in a table cell
const TABLE_COLUMNS = ["at", "took", "client", "kind", "key", "what", "outcome", "node"];
/** @type {Record<string, string>} the headings that differ from the names of their columns */
const HEADINGS = { at: "start", took: "latency", kind: "type", what: "operation" };

views.set("table", async (place, shown) => {
  const all = await shown.operations();
  const table = new OperationsTable(all, shown.document.logs);
  const filters = new Filters(all, shown.document.table.commands, table);
  place.append(filters.place, filters.count, table.grid);
  window.addEventListener("range", (event) => {
    filters.range = /** @type {CustomEvent} */ (event).detail;
    if (filters.follows.checked) filters.select();
  });
  const section = place.parentElement ?? place;
  window.addEventListener("jump", async (event) => {
    const { index, time } = /** @type {CustomEvent} */ (event).detail;
    const row = index === undefined ? -1 : rowOf(all, index);
    if (index !== undefined && row < 0) return;
    await null; // lets the timeline move first, since its range can be a filter
    await filters.selecting;
    if (row >= 0 && !table.has(row)) await filters.clear();
    table.select(row >= 0 ? row : table.rowNear(time));
    table.store({ asSubject: true });
    jumpTo(section, table.grid);
  });
  window.addEventListener("pick", (event) => {
    if (table.emitting) return;
    const { index, time } = /** @type {CustomEvent} */ (event).detail;
    table.select(index === undefined ? -1 : rowOf(all, index));
    if (time >= 0) table.scrollTo(table.positionOf(table.rowNear(time)));
    table.store({ continuous: true });
  });
  window.addEventListener("grown", () => filters.select(true));
  await followFragment(async (state) => {
    table.restore(state);
    await filters.restore(state);
    table.select(table.selected);
  });
  addSubject([...Object.keys(filters.fields), "op", "open"], () => jumpTo(section, table.grid));
});

/** The filter controls above the table. */
class Filters {
  /**
   * @param {Operations} all
   * @param {data.Operations["commands"]} commands
   * @param {OperationsTable} table
   */
  constructor(all, commands, table) {
    this.all = all;
    this.commands = commands;
    this.table = table;
    this.ended = new AbortController();
    this.asked = "";
    this.range = { from: 0, to: Number.POSITIVE_INFINITY };
    this.client = element("input", { autocomplete: "off", size: 6 });
    this.key = element("input", { autocomplete: "off", size: 10 });
    this.kind = choice(all.names.f.toSorted());
    this.outcome = choice([...OUTCOME_NAMES, NOT_OK]);
    this.node = choice(all.names.node.toSorted());
    this.text = element("input", { type: "search", placeholder: "values, commands or errors" });
    this.slowest = element("input", { type: "checkbox" });
    this.follows = element("input", { type: "checkbox", disabled: !all.timed });
    this.count = element("p", { role: "status", class: "table-count" });
    this.place = element(
      "div",
      { class: "table-filters", role: "search", "aria-label": "operations" },
      completed("client", this.client, all.names.process),
      completed("key", this.key, all.names.key),
      element("label", {}, "type", this.kind),
      element("label", {}, "outcome", this.outcome),
      element("label", {}, "node", this.node),
      element("label", { class: "table-text" }, "search", this.text),
      element("label", { class: "table-check" }, this.slowest, "slowest first"),
      element("label", { class: "table-check" }, this.follows, "only the timeline's range"),
    );
    /** The controls, by the names of their parameters in the URL. */
    this.fields = {
      ...{ client: this.client, key: this.key, type: this.kind, outcome: this.outcome },
      ...{ node: this.node, search: this.text, slowest: this.slowest, follow: this.follows },
    };
    this.selecting = Promise.resolve();
    for (const event of ["input", "change"])
      this.place.addEventListener(event, () => {
        this.store();
        this.select();
      });
  }

  /** @param {URLSearchParams} state */
  restore(state) {
    for (const [name, field] of Object.entries(this.fields)) setField(field, state.get(name));
    return this.select();
  }

  store() {
    const values = Object.entries(this.fields).map(([name, field]) => [
      name,
      "checked" in field && field.type === "checkbox" ? (field.checked ? "1" : "") : field.value,
    ]);
    remember(Object.fromEntries(values));
  }

  /**
   * Applies the filters, aborting any search that is still running.
   * @param {boolean} [grown] whether there are more operations than before
   */
  select(grown = false) {
    const wanted = this.wanted();
    this.table.followsRange = wanted.range !== null;
    if (JSON.stringify(wanted) !== this.asked || grown) this.selecting = this.apply(wanted, grown);
    this.asked = JSON.stringify(wanted);
    return this.selecting;
  }

  /**
   * @param {Filter} wanted
   * @param {boolean} grown
   */
  async apply(wanted, grown) {
    this.ended.abort();
    this.ended = new AbortController();
    const { signal } = this.ended;
    this.table.grid.setAttribute("aria-busy", "true");
    try {
      const rows = await selected(this.all, this.commands, wanted, signal);
      signal.throwIfAborted(); // a search that never yielded has not noticed a newer one
      if (grown && !wanted.slowest) this.table.grow(rows);
      else this.table.show(rows, !wanted.slowest);
      this.count.textContent =
        counted(this.table.count, this.all.count) + commandCaveat(this.commands, wanted.text);
      this.table.grid.setAttribute("aria-busy", "false");
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }

  /** @returns {Filter} */
  wanted() {
    return {
      client: this.client.value.trim(),
      key: this.key.value.trim(),
      kind: this.kind.value,
      outcome: this.outcome.value,
      node: this.node.value,
      text: this.text.value,
      slowest: this.slowest.checked,
      range: this.follows.checked ? this.range : null,
    };
  }

  clear() {
    for (const each of [this.client, this.key, this.kind, this.outcome, this.node, this.text])
      each.value = "";
    this.follows.checked = false;
    this.store();
    return this.select();
  }
}

/**
 * Returns a drop-down list of the names, with "all" as its first option.
 * @param {string[]} names
 */
function choice(names) {
  const options = names
    .filter(Boolean)
    .map((each) => element("option", { value: each }, asShown(each)));
  return element("select", {}, element("option", { value: "" }, "all"), ...options);
}

/**
 * Returns a labelled input that autocompletes from `names`, each of which may have several lines.
 * There may be a million names, so the search stops after one time slice.
 * @param {string} name
 * @param {HTMLInputElement} input
 * @param {string[]} names
 */
function completed(name, input, names) {
  const list = element("datalist", { id: `table-${name}` });
  input.setAttribute("list", list.id);
  const complete = () => {
    const text = input.value.trim().toLowerCase();
    const until = performance.now() + SLICE_MS;
    const found = new Set();
    for (const each of names) {
      if (each.toLowerCase().includes(text))
        for (const line of each.split("\n")) if (line.toLowerCase().includes(text)) found.add(line);
      if (found.size >= MAX_COMPLETIONS || performance.now() > until) break;
    }
    const sorted = [...found].sort(new Intl.Collator("en", { numeric: true }).compare);
    list.replaceChildren(...sorted.map((each) => element("option", { value: each })));
  };
  input.addEventListener("focus", complete);
  input.addEventListener("input", complete);
  return element("label", {}, name, input, list);
}

/**
 * Formats the number of matching rows: `12 of 3,400 rows`. The rows include failed operations and
 * the harness's final reads, so their number differs from the run's count of operations.
 * @param {number} some
 * @param {number} count
 */
function counted(some, count) {
  const of = `${count.toLocaleString("en")} row${count === 1 ? "" : "s"}`;
  return some === count ? of : `${some.toLocaleString("en")} of ${of}`;
}

/** The scrolling table: renders the visible rows, and the details of one expanded operation. */
class OperationsTable {
  /**
   * @param {Operations} all
   * @param {data.Logs} logs
   */
  constructor(all, logs) {
    this.all = all;
    this.logs = logs;
    /** @type {Uint32Array | null} the rows that match the filter, or null for all rows */
    this.rows = null;
    this.sorted = true; // whether the rows are in time order
    this.count = 0;
    this.followsRange = false; // whether the timeline's range is a filter
    // The selection belongs to operations, so it outlasts a filter that hides them.
    this.selected = -1; // the row of the selected operation, or -1
    this.opened = -1; // the row whose details are expanded, or -1
    this.active = 0; // the position of the keyboard's cursor among the filtered rows
    this.open = -1; // the position of `opened` among the filtered rows, or -1
    this.offset = 0; // the scroll position if the table had its full height
    this.scrolled = 0; // the browser's actual scroll position
    this.due = 0;
    this.emitting = false;
    const names = TABLE_COLUMNS.map((name) =>
      element("div", { role: "columnheader", class: name }, HEADINGS[name] ?? name),
    );
    this.head = element("div", { role: "row", "aria-rowindex": 1, class: "table-row" }, ...names);
    this.detailsCell = element("div", { role: "gridcell" });
    this.details = element(
      "div",
      { role: "row", class: "table-details", hidden: true },
      this.detailsCell,
    );
    this.body = element("div", { role: "rowgroup", class: "table-body" });
    this.sight = element("div", { class: "table-sight" }, this.head, this.body, this.details);
    this.length = element("div", {}, this.sight);
    this.grid = element(
      "div",
      { role: "treegrid", tabindex: 0, class: "table-grid", "aria-label": "operations" },
      this.length,
    );
    this.grid.addEventListener("scroll", () => this.refresh(), { passive: true });
    this.grid.addEventListener("keydown", (event) => this.press(event));
    this.body.addEventListener("click", (event) => {
      const row = /** @type {Element} */ (event.target).closest("[role=row]");
      if (row instanceof HTMLElement) this.choose(Number(row.dataset.at));
    });
    const resized = new ResizeObserver(() => this.refresh());
    resized.observe(this.grid);
    resized.observe(this.details);
  }

  /**
   * Replaces the displayed rows. The cursor stays at the selection, or near its old time.
   * @param {Uint32Array | null} rows
   * @param {boolean} sorted whether the rows are in time order
   */
  show(rows, sorted) {
    const before = this.count ? this.rowAt(this.active) : 0;
    this.rows = rows;
    this.sorted = sorted;
    this.count = rows ? rows.length : this.all.count;
    this.grid.setAttribute("aria-rowcount", String(this.count + 1));
    this.expand(this.opened);
    if (!sorted) this.scrollTo(0);
    else this.scrollTo(this.positionOf(this.has(this.selected) ? this.selected : before));
  }

  /** @param {URLSearchParams} state */
  restore(state) {
    this.selected = rowNamed(this.all, state.get("op") ?? state.get("open"));
    this.expand(rowNamed(this.all, state.get("open")));
  }

  /**
   * Stores the selected and the expanded operation in the URL.
   * @param {Parameters<typeof remember>[1]} [options]
   */
  store(options) {
    /** @param {number} row */
    const index = (row) => (row < 0 ? "" : String(this.all.index[row]));
    remember({ op: index(this.selected), open: index(this.opened) }, options);
  }

  /**
   * Adds rows without changing the scroll position.
   * @param {Uint32Array | null} rows
   */
  grow(rows) {
    this.rows = rows;
    this.count = rows ? rows.length : this.all.count;
    this.grid.setAttribute("aria-rowcount", String(this.count + 1));
    this.expand(this.opened);
  }

  /** @param {number} position */
  rowAt(position) {
    return this.rows ? this.rows[position] : position;
  }

  /**
   * Returns a row's position among the filtered rows. If the row is filtered out, returns the next
   * row's position when sorted by time, and -1 otherwise.
   * @param {number} row
   */
  positionOf(row) {
    if (!this.rows) return row;
    return this.sorted ? lowerBound(this.rows, row) : this.rows.indexOf(row);
  }

  /** @param {number} row */
  has(row) {
    return row >= 0 && this.count > 0 && this.rowAt(this.positionOf(row)) === row;
  }

  /**
   * Returns the first listed row that starts at `time` or later, else the last one, or -1.
   * @param {number} time
   */
  rowNear(time) {
    const rows = this.sorted ? this.rows : this.rows?.toSorted();
    const row = lowerBound(this.all.call, time);
    const position = Math.min(this.count - 1, rows ? lowerBound(rows, row) : row);
    return rows?.[position] ?? position;
  }

  /**
   * Selects an operation, or none for -1, and scrolls to its row if that is listed.
   * @param {number} row
   */
  select(row) {
    this.selected = row;
    if (this.has(row)) this.scrollTo(this.positionOf(row));
    else this.refresh();
  }

  // --- layout: open details push the following rows down

  /** Sets the table's height and returns its metrics. Above MAX_HEIGHT_PX, scrolling is scaled. */
  measured() {
    const row = Number.parseFloat(getComputedStyle(this.grid).getPropertyValue("--table-row"));
    const extra = this.open < 0 ? 0 : this.details.offsetHeight;
    const whole = this.count * row + extra;
    const head = this.head.offsetHeight;
    this.length.style.height = `${Math.min(whole, MAX_HEIGHT_PX) + head}px`;
    const high = this.grid.clientHeight - head;
    this.sight.style.height = `${high + head}px`;
    const faster = whole > MAX_HEIGHT_PX ? (whole - high) / (MAX_HEIGHT_PX - high) : 1;
    return { row, extra, high, head, faster };
  }

  /**
   * Moves the cursor to a row and scrolls that row into view.
   * @param {number} position
   */
  scrollTo(position) {
    this.active = Math.max(0, Math.min(this.count - 1, position));
    const { row, extra, high, faster } = this.measured();
    const top = this.active * row + (this.open >= 0 && this.active > this.open ? extra : 0);
    const bottom = top + row + (this.active === this.open ? Math.min(extra, high - row) : 0);
    this.offset = Math.max(0, Math.min(top, Math.max(this.offset, bottom - high)));
    this.grid.scrollTop = this.offset / faster;
    this.scrolled = this.grid.scrollTop;
    this.refresh();
  }

  refresh() {
    this.due ||= requestAnimationFrame(() => {
      this.due = 0;
      this.draw();
    });
  }

  draw() {
    const { row, extra, high, head, faster } = this.measured();
    if (this.grid.scrollTop !== this.scrolled) {
      this.scrolled = this.grid.scrollTop;
      this.offset = this.scrolled * faster;
    }
    const below = (this.open + 1) * row; // the y offset of the expanded details
    const hidden = this.open < 0 ? 0 : Math.max(0, Math.min(extra, this.offset - below));
    const first = Math.floor((this.offset - hidden) / row);
    const shown = Math.max(0, Math.min(this.count - first, Math.ceil(high / row) + 1));
    while (this.body.children.length > shown) this.body.lastElementChild?.remove();
    while (this.body.children.length < shown) this.body.append(emptyRow());
    for (let i = 0; i < shown; i++) {
      const position = first + i;
      const top = position * row + (this.open >= 0 && position > this.open ? extra : 0);
      const line = /** @type {HTMLElement} */ (this.body.children[i]);
      line.style.transform = `translateY(${top - this.offset}px)`;
      this.fill(line, position);
    }
    this.details.style.transform = `translateY(${head + below - this.offset}px)`;
    const seen = this.open >= 0 && below + extra > this.offset && below < this.offset + high;
    this.details.style.visibility = seen ? "visible" : "hidden";
    this.grid.setAttribute("aria-activedescendant", `table-row-${this.active}`);
  }

  /**
   * Updates a recycled row element to show the operation at `position`.
   * @param {HTMLElement} line
   * @param {number} position
   */
  fill(line, position) {
    const row = this.rowAt(position);
    line.id = `table-row-${position}`;
    line.dataset.at = String(position);
    line.setAttribute("aria-rowindex", String(position + 2));
    line.setAttribute("aria-selected", String(row === this.selected));
    line.setAttribute("aria-expanded", String(position === this.open));
    const texts = cellsOf(this.all, row);
    for (let i = 0; i < texts.length; i++) {
      const cell = line.children[i];
      if (cell.textContent !== texts[i]) cell.textContent = texts[i];
    }
    line.dataset.outcome = OUTCOME_NAMES[this.all.outcome[row]];
  }

  // --- user input

  /** @param {KeyboardEvent} event */
  press(event) {
    if (event.target !== this.grid || event.ctrlKey || event.metaKey || event.altKey) return;
    const page = Math.max(1, this.body.children.length - 3);
    const to = {
      ArrowDown: this.active + 1,
      ArrowUp: this.active - 1,
      PageDown: this.active + page,
      PageUp: this.active - page,
      Home: 0,
      End: this.count - 1,
    }[event.key];
    // An arrow key first selects the row at the cursor, so that it skips no row.
    const stays = event.key.startsWith("Arrow") && this.rowAt(this.active) !== this.selected;
    if (to !== undefined) this.moveTo(stays ? this.active : to);
    else if (event.key === "Enter" || event.key === " ") this.choose(this.active);
    else if (event.key === "Escape") {
      this.expand(-1);
      this.store();
    } else return;
    event.preventDefault();
  }

  /**
   * Selects the row at a position, for a key that may be held down.
   * @param {number} position
   */
  moveTo(position) {
    if (!this.count) return;
    this.scrollTo(position);
    this.selected = this.rowAt(this.active);
    this.announce(false);
    this.store({ continuous: true, asSubject: true });
  }

  /**
   * Marks the selected operation in the other views.
   * @param {boolean} centre whether the timeline moves to the operation
   */
  announce(centre) {
    this.emitting = true;
    emit("pick", { index: this.all.index[this.selected], centre });
    this.emitting = false;
  }

  /**
   * Shows the details of an operation below its row, if that is listed; -1 collapses them.
   * @param {number} row
   */
  expand(row) {
    if (row !== this.opened)
      this.detailsCell.replaceChildren(
        ...(row < 0 ? [] : [detailsOf(this.all, row), ...this.logged(row)]),
      );
    this.opened = row;
    this.open = this.has(row) ? this.positionOf(row) : -1;
    this.details.hidden = this.open < 0;
    this.refresh();
  }

  /**
   * Returns an element that loads the log lines around an operation when it is expanded.
   * @param {number} row
   */
  logged(row) {
    if (!this.all.timed || !this.logs.files.length) return [];
    const summary = element("summary", {}, "Log lines around this time");
    const details = element("details", {}, summary);
    const open = async () => {
      details.append(...(await logsAround(this.logs, this.all.call[row])));
      this.scrollTo(this.open);
    };
    details.addEventListener("toggle", open, { once: true });
    return [details];
  }

  /**
   * Selects an operation, and expands or collapses its details.
   * @param {number} position
   */
  choose(position) {
    if (position >= this.count) return;
    const row = this.rowAt(position);
    this.expand(row === this.opened ? -1 : row);
    this.select(row);
    // If the timeline's range is a filter, moving it would replace the rows under the pointer.
    this.announce(row === this.opened && !this.followsRange);
    this.store({ asSubject: true });
  }
}

function emptyRow() {
  const cells = TABLE_COLUMNS.map((name) => element("div", { role: "gridcell", class: name }));
  return element("div", { role: "row", class: "table-row" }, ...cells);
}

/**
 * Formats a time as seconds, or as a history index if the history has no timestamps.
 * @param {Operations} all
 * @param {number} time
 */
function at(all, time) {
  return all.timed ? `${(time / 1e6).toFixed(3)} s` : `event ${time}`;
}

/**
 * Formats the latency of an operation.
 * @param {Operations} all
 * @param {number} row
 */
function tookOf(all, row) {
  const took = all.end[row] - all.call[row];
  if (!Number.isFinite(took)) return "no reply";
  return all.timed ? `${(took / 1000).toFixed(took < 1000 ? 2 : 1)} ms` : `${took} events`;
}

/**
 * Returns the text of an operation's table cells, in the order of `TABLE_COLUMNS`.
 * @param {Operations} all
 * @param {number} row
 */
function cellsOf(all, row) {
  const { names } = all;
  const error = names.error[all.error[row]];
  const ending = OUTCOME_NAMES[all.outcome[row]] + (error && `: ${error}`);
  const texts = [
    ...[at(all, all.call[row]), tookOf(all, row), names.process[all.process[row]]],
    ...[names.f[all.f[row]], names.key[all.key[row]].replaceAll("\n", " ")],
    ...[describeValue(all, row).words, ending, names.node[all.node[row]]],
  ];
  return texts.map((text) => asShown(text.slice(0, MAX_CELL_CHARS)));
}

/**
 * Returns the details panel of an operation.
 * @param {Operations} all
 * @param {number} row
 */
function detailsOf(all, row) {
  const { text, cut } = describeValue(all, row);
  const [began, took, client, kind, keys, , outcome, node] = cellsOf(all, row);
  const ended = Number.isFinite(all.end[row]) ? ` to ${at(all, all.end[row])}` : "";
  const index = all.index[row];
  const line = `${runFileUrl("history.jsonl")}#:~:text=%22index%22%3A${index}%2C`;
  const source = element("a", { href: line }, `line ${index + 1} of history.jsonl`);
  const known = [
    ["value", element("code", {}, asShown(text), cut ? "…" : "")],
    ["", cut ? `truncated; the whole value has ${cut.toLocaleString("en")} bytes` : ""],
    ["operation", `${kind} by client ${client}${node && ` at ${node}`}`],
    ["key", keys],
    ["key on the server", asShown(all.names.stored[all.stored[row]].replaceAll("\n", " "))],
    ["time", `${began}${ended}: ${took}`],
    ["outcome", outcome],
    ["source", element("span", {}, source, " in the run's folder")],
  ];
  const shown = known.filter(([, what]) => what);
  const list = shown.flatMap(([name, what]) => [element("dt", {}, name), element("dd", {}, what)]);
  return element("dl", {}, ...list);
}
