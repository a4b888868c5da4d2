// Sortable tables of runs and files. A table with an id can also be searched and filtered, and
// keeps those settings in the URL.
//
// An entry is a row, or a `tbody` whose later rows are its expandable details. On a heading,
// `data-choose` offers the column's values as a filter. On a cell, `data-by` overrides the sort key
// and `data-text` the searched text. Details may be wrapped in `noscript` and parsed only when
// opened, since building them for a thousand files takes seconds.

/** @typedef {{place: HTMLElement, cells: HTMLTableCellElement[], text: string}} ListEntry */

views.set("list", (place, shown) => {
  if (!(place instanceof HTMLTableElement) || !place.tHead) return;
  place.addEventListener("toggle", ({ target }) => unpack(target, shown), true);
  const list = new List(place, [...place.tHead.rows[0].cells]);
  if (!place.id) return;
  followFragment((state) => list.read(state));
});

/**
 * Builds an entry's details from their `noscript` text, when the entry is first expanded.
 * @param {EventTarget | null} fold the `details` element that was toggled
 * @param {Shown} shown
 */
function unpack(fold, shown) {
  const packed = fold instanceof Element && fold.closest("tbody")?.querySelector("noscript");
  if (!packed) return;
  const part = element("div");
  const { body } = new DOMParser().parseFromString(packed.textContent ?? "", "text/html");
  part.append(...body.childNodes);
  packed.replaceWith(part);
  startViews(part, shown);
}

/** Adds sorting, searching and filtering to a table. */
class List {
  /**
   * @param {HTMLTableElement} table
   * @param {HTMLTableCellElement[]} headings
   */
  constructor(table, headings) {
    this.table = table;
    this.headings = headings;
    this.entries = entriesOf(table);
    /** @type {Map<string, HTMLInputElement | HTMLSelectElement>} */
    this.chosen = new Map();
    this.sorted = "";
    this.count = element("output", { class: "soft" });
    for (const heading of headings) if (heading.textContent?.trim()) this.makeSortable(heading);
    if (table.id) table.before(this.controls());
  }

  /** @param {HTMLTableCellElement} heading */
  makeSortable(heading) {
    const button = element("button", { type: "button", class: "list-sort" });
    button.append(...heading.childNodes);
    heading.append(button);
    button.addEventListener("click", () => {
      const name = button.textContent ?? "";
      const up = !heading.classList.contains("num");
      const now = heading.ariaSort;
      const next = now ? now !== "ascending" : up;
      this.sort(next ? name : `-${name}`);
      this.write();
    });
  }

  /** Returns the bar with the search field, the column filters and the number of matches. */
  controls() {
    const search = element("input", {
      type: "search",
      placeholder: "search",
      "aria-label": "search",
    });
    this.chosen.set("search", search);
    const bar = element("div", { class: "list-controls", role: "search" }, search);
    this.headings.forEach((heading, column) => {
      const name = heading.dataset.choose;
      if (!name) return;
      const choice = element("select", { "aria-label": name }, new Option(`any ${name}`, ""));
      /** @type {Map<string, number>} */
      const counts = new Map();
      for (const { cells } of this.entries) {
        const value = textOf(cells[column]);
        if (value) counts.set(value, (counts.get(value) ?? 0) + 1);
      }
      for (const [value, count] of [...counts].sort())
        choice.append(new Option(`${value} (${count})`, value));
      this.chosen.set(name, choice);
      if (counts.size > 1) bar.append(choice);
    });
    bar.append(this.count);
    const choose = () => {
      this.filter();
      this.write();
    };
    search.addEventListener("input", choose);
    bar.addEventListener("change", choose);
    return bar;
  }

  /** Shows the entries that contain all search terms and match the selected filters. */
  filter() {
    const words = (this.chosen.get("search")?.value ?? "").toLowerCase().split(/\s+/);
    /** @type {[number, string][]} */
    const values = this.headings.flatMap((heading, column) => {
      const value = this.chosen.get(heading.dataset.choose ?? "")?.value;
      return value ? [/** @type {[number, string]} */ ([column, value])] : [];
    });
    let shown = 0;
    for (const { place, cells, text } of this.entries) {
      const fits =
        words.every((word) => text.includes(word)) &&
        values.every(([column, value]) => textOf(cells[column]) === value);
      place.hidden = !fits;
      if (fits) shown++;
    }
    const all = this.entries.length;
    this.count.value = shown === all ? `${all}` : `${shown} of ${all}`;
  }

  /**
   * Sorts by the named column, descending if it has a leading minus. Empty cells come last.
   * @param {string} by
   */
  sort(by) {
    const down = by.startsWith("-");
    const column = this.headings.findIndex((each) => each.textContent === by.slice(down ? 1 : 0));
    if (column < 0) return;
    this.sorted = by;
    this.headings.forEach((heading, i) => {
      heading.ariaSort = i !== column ? null : down ? "descending" : "ascending";
    });
    const keyed = this.entries.map((entry) => {
      const text = entry.cells[column]?.dataset.by ?? textOf(entry.cells[column]);
      return { entry, text, number: text ? Number(text) : Number.NaN };
    });
    keyed.sort((a, b) => {
      if (!a.text || !b.text) return Number(!a.text) - Number(!b.text);
      const order = a.number - b.number || a.text.localeCompare(b.text);
      return down ? -order : order;
    });
    for (const { entry } of keyed) entry.place.parentElement?.append(entry.place);
  }

  /**
   * Applies the search, the filters and the sort order from the URL.
   * @param {URLSearchParams} address
   */
  read(address) {
    for (const [name, field] of this.chosen) setField(field, address.get(name));
    this.sort(address.get("sort") ?? "");
    this.filter();
  }

  /** Stores the search, the filters and the sort order in the URL. */
  write() {
    const chosen = [...this.chosen].map(([name, field]) => [name, field.value]);
    remember({ ...Object.fromEntries(chosen), sort: this.sorted });
  }
}

/**
 * @param {HTMLTableElement} table
 * @returns {ListEntry[]}
 */
function entriesOf(table) {
  const bodies = [...table.tBodies];
  const places = bodies.length > 1 ? bodies : [...(bodies[0]?.rows ?? [])];
  return places.map((place) => {
    const row = place instanceof HTMLTableRowElement ? place : place.rows[0];
    const cells = [...row.cells];
    return { place, cells, text: cells.map(textOf).join(" ").toLowerCase() };
  });
}

/** @param {HTMLElement | undefined} cell */
function textOf(cell) {
  return cell?.dataset.text ?? cell?.textContent?.trim() ?? "";
}
