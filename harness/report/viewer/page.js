// What all parts of a page share: the document that it shows, and how parts speak to each other.
//
// A page is HTML that says everything in words without this script. Elements with `data-view` name the
// part that brings them to life: `views` has a function for each. Parts do not know each other. They
// send events to the window: `jump` to an operation (`detail.index`, of its invocation) or to a moment
// (`detail.time`, in the unit of `Operations.call`), and `range` when other times are shown. While a run
// goes on, `grown` tells them every second that `shown` has more: they ask it again, and draw.

/**
 * What the page shows, the same object for all parts. `operations`: unpacked when the first part asks
 * for them.
 * @typedef {object} Shown
 * @property {data.Document} document
 * @property {() => Promise<Operations>} operations
 */
/** @typedef {(place: HTMLElement, shown: Shown) => void | Promise<void>} View */

/** @type {Map<string, View>} */
const views = new Map();

/**
 * Makes an element. Texts are text, whatever they contain.
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {Record<string, string | number | boolean>} [attributes]
 * @param {...(Node | string)} inside
 * @returns {HTMLElementTagNameMap[K]}
 */
function element(tag, attributes = {}, ...inside) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes))
    if (value !== false) made.setAttribute(name, value === true ? "" : String(value));
  made.append(...inside);
  return made;
}

/**
 * @param {"jump" | "range"} name
 * @param {{index?: number, time?: number, from?: number, to?: number}} detail
 */
function tell(name, detail) {
  window.dispatchEvent(new CustomEvent(name, { detail }));
}

/** Light or dark as the system has it, until the reader chooses. */
function chooseTheme() {
  const root = document.documentElement;
  const dark = matchMedia("(prefers-color-scheme: dark)").matches;
  const now = root.dataset.theme ?? (dark ? "dark" : "light");
  root.dataset.theme = now === "dark" ? "light" : "dark";
  window.dispatchEvent(new Event("theme"));
}

/**
 * Lets what is too wide for its place be scrolled by keyboard, too, as long as it is.
 * @param {ParentNode} within
 */
function scrollByKeyboard(within) {
  const sized = new ResizeObserver((changed) => {
    for (const { target } of changed) {
      const wide = target.scrollWidth > target.clientWidth;
      for (const [name, value] of Object.entries({ tabindex: "0", role: "group" }))
        if (wide) target.setAttribute(name, value);
        else target.removeAttribute(name);
    }
  });
  for (const place of within.querySelectorAll(
    ".card:not([tabindex]), .card > div:not([tabindex]), .scrolls",
  ))
    sized.observe(place);
}

/**
 * Brings to life what is within a place.
 * @param {ParentNode} within
 * @param {Shown} shown
 */
function enliven(within, shown) {
  for (const place of within.querySelectorAll("[data-view]"))
    if (place instanceof HTMLElement) views.get(place.dataset.view ?? "")?.(place, shown);
  addCopyButtons(within);
  scrollByKeyboard(within);
}

async function start() {
  const place = document.querySelector("template")?.content;
  const parts = /** @type {Text[]} */ ([...(place?.childNodes ?? [])]);
  // To read the page, to parse its document, and to draw it are long tasks each if that is large.
  const large = parts.reduce((sum, part) => sum + part.length, 0) > PART;
  if (large) await breathe();
  const text = place?.textContent;
  const shown = /** @type {data.Document} */ (text ? JSON.parse(text) : {});
  if (large) await breathe();
  /** @type {Promise<Operations> | undefined} */
  let unpacking;
  const operations = () => {
    unpacking ??= unpackedOperations(shown.table);
    return unpacking;
  };
  const all = { document: shown, operations };
  const theme = element("button", { type: "button", class: "theme" }, "light / dark");
  theme.addEventListener("click", chooseTheme);
  document.querySelector("main")?.prepend(theme);
  watchFragment();
  enliven(document, all);
}
