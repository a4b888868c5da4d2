// The core of the viewer: loads the document and starts the views.
//
// A page is complete HTML without this script. An element's `data-view` names the function in
// `views` that makes it interactive. Views communicate only through events on the window:
//
// `jump`: go to the table's row of an operation (`detail.index`, of its invocation) or of a time
// (`detail.time`, in the unit of `Operations.call`).
//
// `pick`: the reader selected an operation or a time in one view. The other views mark it, but the
// page does not scroll. With `detail.centre`, the timeline also moves there.
//
// `range`: the visible time range changed.
//
// `grown`: a run in progress has new data in `shown`; sent every second.

/**
 * The page's data, shared by all views. `operations` are unpacked on first use.
 * @typedef {object} Shown
 * @property {data.Document} document
 * @property {() => Promise<Operations>} operations
 */
/** @typedef {(place: HTMLElement, shown: Shown) => void | Promise<void>} View */

/** @type {Map<string, View>} */
const views = new Map();
const THEME_KEY = "harness-theme"; // where the reader's choice of a theme is stored

/**
 * Creates an element. Strings become text nodes, and are never parsed as HTML.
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
 * Returns the URL of a file of the run, whose folder need not be that of the page.
 * @param {string} path relative to the run's folder
 */
function runFileUrl(path) {
  const folder = document.getElementById("run")?.dataset.files ?? "";
  return folder + path.split("/").map(encodeURIComponent).join("/");
}

/**
 * @param {"jump" | "pick" | "range"} name
 * @param {{index?: number, time?: number, centre?: boolean, from?: number, to?: number}} detail
 */
function emit(name, detail) {
  window.dispatchEvent(new CustomEvent(name, { detail }));
}

/** Toggles between the light and the dark theme, starting from the system's preference. */
function toggleTheme() {
  const root = document.documentElement;
  const dark = matchMedia("(prefers-color-scheme: dark)").matches;
  const now = root.dataset.theme ?? (dark ? "dark" : "light");
  root.dataset.theme = now === "dark" ? "light" : "dark";
  window.dispatchEvent(new Event("theme"));
  // A reader who returns to the system's theme follows the system again on later pages.
  if ((root.dataset.theme === "dark") === dark) storage()?.removeItem(THEME_KEY);
  else storage()?.setItem(THEME_KEY, root.dataset.theme);
}

/** Returns the browser's storage, or null where it is forbidden, as in a sandboxed CI artifact. */
function storage() {
  try {
    return window.localStorage;
  } catch {
    return null;
  }
}

/**
 * Makes containers focusable while they overflow, so that the keyboard can scroll them.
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
 * Starts the views within an element.
 * @param {ParentNode} within
 * @param {Shown} shown
 */
function startViews(within, shown) {
  for (const place of within.querySelectorAll("[data-view]"))
    if (place instanceof HTMLElement) views.get(place.dataset.view ?? "")?.(place, shown);
  addCopyButtons(within);
  scrollByKeyboard(within);
}

/** The entry point: parses the embedded document, adds the theme button and starts the views. */
async function start() {
  const chosenTheme = storage()?.getItem(THEME_KEY);
  if (chosenTheme) document.documentElement.dataset.theme = chosenTheme;
  const place = document.querySelector("template")?.content;
  const parts = /** @type {Text[]} */ ([...(place?.childNodes ?? [])]);
  // For a large page, loading, parsing and drawing are each long tasks, so yield between them.
  const large = parts.reduce((sum, part) => sum + part.length, 0) > BASE64_CHUNK;
  if (large) await yieldToBrowser();
  const text = place?.textContent;
  const shown = /** @type {data.Document} */ (text ? JSON.parse(text) : {});
  if (large) await yieldToBrowser();
  /** @type {Promise<Operations> | undefined} */
  let unpacking;
  const operations = () => {
    unpacking ??= unpackedOperations(shown.table);
    return unpacking;
  };
  const all = { document: shown, operations };
  const theme = element("button", { type: "button", class: "theme" }, "light / dark");
  theme.addEventListener("click", toggleTheme);
  document.querySelector("main")?.prepend(theme);
  watchFragment();
  watchLinks();
  startViews(document, all);
  jumpToSubject();
}
