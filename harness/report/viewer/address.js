// Keeps the state of the page in the URL fragment, so that a view can be reloaded and shared.
//
// The fragment has the form `#faults&from=1.5&to=2&key=8`: optionally the id of an element, then
// the parameters of all views on the page. A view ignores values that it cannot use. The subject of
// an address is that element, or else the view whose parameter is last.

// Delay before a continuous change is written, because browsers rate-limit changes to the URL.
const SETTLE_MS = 150;

let viewState = new URLSearchParams();
/** @type {((state: URLSearchParams) => unknown)[]} */
const stateReaders = [];
/** @type {Map<string, () => void>} for each parameter, the function that jumps to its view */
const subjects = new Map();
/** @type {Map<number, Element | null>} where the focus was when each history entry was left */
const focusByEntry = new Map();
let currentEntry = 0; // identifies the entry of the browser's history, as its `history.state`
let pendingWrite = 0;

/** Returns the element that a fragment names, if any, and the parameters after it. */
function parsedFragment(hash = location.hash) {
  const fragment = hash.slice(1);
  const state = new URLSearchParams(fragment);
  const [first = ""] = state.keys();
  const anchor = /^[^&]*=/.test(fragment) ? null : document.getElementById(first);
  for (const [name, value] of [...state]) if (!value) state.delete(name);
  return { anchor, state };
}

/** Loads the view state from the URL fragment, and updates the views after every navigation. */
function watchFragment() {
  viewState = parsedFragment().state;
  identifyEntry();
  window.addEventListener("popstate", async () => {
    cancelPendingWrite();
    focusByEntry.set(currentEntry, document.activeElement);
    identifyEntry();
    const focused = focusByEntry.get(currentEntry);
    viewState = parsedFragment().state;
    await Promise.all(stateReaders.map((read) => read(new URLSearchParams(viewState))));
    // After Back or Forward, the browser restores the scroll position, but not the focus.
    if (focused instanceof HTMLElement || focused instanceof SVGElement)
      focused.focus({ preventScroll: true });
    else jumpToSubject();
  });
}

/** Gives the current history entry an identifier, unless it has one from an earlier visit. */
function identifyEntry() {
  currentEntry = history.state ?? Math.random();
  history.replaceState(currentEntry, "");
}

/** Begins a history entry for a jump, so that Back returns to the view before the jump. */
function addHistoryEntry() {
  if (pendingWrite) writeFragment();
  focusByEntry.set(currentEntry, document.activeElement);
  history.pushState(null, "");
  identifyEntry();
}

function cancelPendingWrite() {
  clearTimeout(pendingWrite);
  pendingWrite = 0;
}

/**
 * Writes the view state to the URL fragment, without adding an entry to the browser's history.
 * @param {string} [anchor] the id of an element
 */
function writeFragment(anchor = "") {
  cancelPendingWrite();
  const fragment = [encodeURIComponent(anchor), String(viewState)].filter(Boolean).join("&");
  history.replaceState(currentEntry, "", `#${fragment}`);
}

/**
 * Stores parameters in the fragment; an empty value removes its parameter.
 * @param {Record<string, string>} values
 * @param {object} [options]
 * @param {boolean} [options.continuous] whether more changes may follow at once, as in a zoom
 * @param {boolean} [options.asSubject] whether to move the parameters last even if they are unchanged
 */
function remember(values, { continuous = false, asSubject = false } = {}) {
  const changed = Object.entries(values).filter(
    ([name, value]) => asSubject || value !== (viewState.get(name) ?? ""),
  );
  if (!changed.length) return;
  for (const [name, value] of changed) {
    viewState.delete(name); // re-append it, because the latest change is the subject
    if (value) viewState.append(name, value);
  }
  cancelPendingWrite();
  if (continuous) pendingWrite = setTimeout(writeFragment, SETTLE_MS);
  else writeFragment();
}

/**
 * Calls `read` with the fragment's parameters now, and again whenever navigation changes them.
 * @param {(state: URLSearchParams) => unknown} read may return a promise
 */
function followFragment(read) {
  stateReaders.push(read);
  return read(new URLSearchParams(viewState));
}

/**
 * Registers a view that has just been drawn as the subject of its parameters. Drawing has moved
 * everything below the view, so this also repeats the jump to the subject of the address.
 * @param {string[]} names the view's parameters
 * @param {() => void} jumpToView
 */
function addSubject(names, jumpToView) {
  for (const name of names) subjects.set(name, jumpToView);
  jumpToSubject();
}

function jumpToSubject() {
  const { anchor, state } = parsedFragment();
  if (anchor) jumpTo(anchor);
  else subjects.get([...state.keys()].at(-1) ?? "")?.();
}

/**
 * Sets a form control to a parameter's value. An unknown value clears a drop-down list.
 * @param {HTMLInputElement | HTMLSelectElement} field
 * @param {string | null} value
 */
function setField(field, value) {
  if (field instanceof HTMLInputElement && field.type === "checkbox")
    field.checked = value === "1" && !field.disabled;
  else field.value = value ?? "";
  if (field instanceof HTMLSelectElement && field.selectedIndex < 0) field.value = "";
}
