// Keeps the state of the page in the URL fragment, so that a view can be reloaded and shared.
//
// The fragment has the form `#faults&from=1.5&to=2&key=8`: optionally the id of an element, then
// the parameters of all views on the page. A view ignores values that it cannot use.

let viewState = new URLSearchParams();
/** @type {((state: URLSearchParams) => void)[]} */
const stateReaders = [];

/** Returns the element that the fragment names, if any, and the parameters after it. */
function parsedFragment() {
  const fragment = location.hash.slice(1);
  const state = new URLSearchParams(fragment);
  const [first = ""] = state.keys();
  const anchor = /^[^&]*=/.test(fragment) ? null : document.getElementById(first);
  for (const [name, value] of [...state]) if (!value) state.delete(name);
  return { anchor, state };
}

/** Expands the counterexample that the fragment names, if it is collapsed. */
function expandLinkedViolation() {
  parsedFragment().anchor?.querySelector(":scope > details.violation")?.setAttribute("open", "");
}

/** Loads the view state from the URL fragment, and updates the views when the fragment changes. */
function watchFragment() {
  viewState = parsedFragment().state;
  expandLinkedViolation();
  window.addEventListener("hashchange", () => {
    expandLinkedViolation();
    const { anchor, state } = parsedFragment();
    if (anchor && !String(state)) {
      // A link to a section replaces the whole fragment, and must not reset the view.
      writeFragment(anchor.id);
      return;
    }
    viewState = state;
    for (const read of stateReaders) read(new URLSearchParams(state));
  });
}

/**
 * Writes the view state to the URL fragment, without adding an entry to the browser's history.
 * @param {string} [anchor] the id of an element
 */
function writeFragment(anchor = "") {
  const fragment = [encodeURIComponent(anchor), String(viewState)].filter(Boolean).join("&");
  history.replaceState(null, "", `#${fragment}`);
}

/**
 * Stores parameters in the fragment; an empty value removes its parameter.
 * @param {Record<string, string>} values
 */
function remember(values) {
  const changed = Object.entries(values).filter(
    ([name, value]) => value !== (viewState.get(name) ?? ""),
  );
  for (const [name, value] of changed) {
    viewState.delete(name); // re-append it: `revealShared` expects the latest change last
    if (value) viewState.append(name, value);
  }
  if (changed.length) writeFragment();
}

/**
 * Calls `read` with the fragment's parameters now, and again whenever navigation changes them.
 * @param {(state: URLSearchParams) => void} read
 */
function followFragment(read) {
  stateReaders.push(read);
  read(new URLSearchParams(viewState));
}

/**
 * Scrolls to the subject of a shared link, once a view has been drawn. That is the element that the
 * link names, or else this view if one of its parameters was changed last.
 * @param {HTMLElement} place the view's element
 * @param {string[]} names the view's parameters
 */
function revealShared(place, names) {
  const { anchor, state } = parsedFragment();
  const latest = [...state.keys()].at(-1);
  if (latest) (anchor ?? (names.includes(latest) ? place : null))?.scrollIntoView();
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
