// Jumps within a page: brings a target into view below the sticky menu, and gives it the focus.
//
// A link such as `<a href="#faults">`, in HTML or in SVG, needs no code of its own: `followLink`
// handles every click that no view has handled.

const MENU_GAP_PX = 8; // space between the sticky menu and a target

/**
 * Expands what hides a target, scrolls the target to the top, and moves the keyboard focus.
 * @param {HTMLElement} target
 * @param {HTMLElement} [focused] the part of the target that gets the focus. It stays in view even
 *   if the whole target does not fit on the screen.
 */
function jumpTo(target, focused = target) {
  // An entry of a table and a counterexample keep their content in a collapsed element.
  const content = target.matches("tbody, tr") ? "details" : ":scope > details.violation";
  let fold = target.querySelector(content) ?? target.closest("details");
  for (; fold; fold = fold.parentElement?.closest("details") ?? null) fold.setAttribute("open", "");
  measureMenu();
  target.scrollIntoView();
  if (focused !== target) focused.scrollIntoView({ block: "nearest" });
  if (focused.tabIndex < 0 && !focused.hasAttribute("tabindex")) {
    focused.tabIndex = -1;
    focused.addEventListener("blur", () => focused.removeAttribute("tabindex"), { once: true });
  }
  focused.focus({ preventScroll: true });
}

/** Publishes the height of the sticky menu, which wraps on a narrow screen, to the style sheet. */
function measureMenu() {
  const heights = [...document.querySelectorAll("nav")]
    .filter((menu) => getComputedStyle(menu).position === "sticky")
    .map((menu) => menu.offsetHeight);
  const height = Math.max(0, ...heights);
  const { style } = document.documentElement;
  style.setProperty("--menu-height", `${height}px`);
  style.scrollPaddingTop = `${height + MENU_GAP_PX}px`;
}

/**
 * Handles a click on a link to an element of this page. The browser would replace the whole
 * fragment, and so reset the filters and the zoom.
 * @param {MouseEvent} event
 */
function followLink(event) {
  if (event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey) return;
  const link = event.target instanceof Element ? event.target.closest("a[href^='#']") : null;
  const { anchor, state } = parsedFragment(link?.getAttribute("href") ?? "");
  if (!anchor || String(state)) return;
  event.preventDefault();
  addHistoryEntry();
  writeFragment(anchor.id);
  jumpTo(anchor);
}

/**
 * Jumps to a row of the table of operations; see the event `jump` in page.js.
 * @param {{index?: number, time?: number}} operation
 */
function jumpToOperation(operation) {
  if (document.getElementById("operations")) addHistoryEntry();
  emit("jump", operation);
}

function watchLinks() {
  document.addEventListener("click", followLink);
  const resized = new ResizeObserver(measureMenu);
  for (const menu of document.querySelectorAll("nav")) resized.observe(menu);
}
