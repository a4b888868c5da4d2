// Keeps the state of the page in the URL fragment, so that a view can be reloaded and shared.
//
// The fragment has the form `#faults&from=1.5&to=2&key=8`: optionally the id of an element, then the
// parameters of all parts. A part ignores values that it cannot use.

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

function watchFragment() {
  viewState = parsedFragment().state;
  window.addEventListener("hashchange", () => {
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

/** @param {string} [anchor] the id of an element */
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
    viewState.delete(name); // the latest change comes last, see `revealShared`
    if (value) viewState.append(name, value);
  }
  if (changed.length) writeFragment();
}

/**
 * Calls `read` with the parameters now, and again whenever the user navigates to other ones.
 * @param {(state: URLSearchParams) => void} read
 */
function followFragment(read) {
  stateReaders.push(read);
  read(new URLSearchParams(viewState));
}

/**
 * Scrolls to what a shared link is about, once a part has been drawn: to the element that the link
 * names, or else to this part if the latest change was made there.
 * @param {HTMLElement} place
 * @param {string[]} names the parameters of the part
 */
function revealShared(place, names) {
  const { anchor, state } = parsedFragment();
  const latest = [...state.keys()].at(-1);
  if (latest) (anchor ?? (names.includes(latest) ? place : null))?.scrollIntoView();
}

/**
 * Sets a control to the value of a parameter. A value that a list does not offer selects nothing.
 * @param {HTMLInputElement | HTMLSelectElement} field
 * @param {string | null} value
 */
function setField(field, value) {
  if (field instanceof HTMLInputElement && field.type === "checkbox")
    field.checked = value === "1" && !field.disabled;
  else field.value = value ?? "";
  if (field instanceof HTMLSelectElement && field.selectedIndex < 0) field.value = "";
}
