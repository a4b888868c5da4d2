// Steps through the explanation of a violation, and highlights the writers and readers of a value.
//
// The drawings and steps are static HTML. Both identify an operation by the history index of its
// invocation: `data-op` in drawings, `data-ops` on steps. Values are numbered per explanation.
// An arrow lists in `data-edge` the `data-step` of each step that cites it.

const OTHERS_PER_PAGE = 500; // violations that are listed at once

views.set("witness", (place) => {
  const walk = new Stepper(place);
  place.addEventListener("keydown", (event) => walk.key(event));
  for (const event of ["pointerover", "focusin"])
    place.addEventListener(event, ({ target }) => light(place, valueAt(target)));
  for (const event of ["pointerleave", "focusout"])
    place.addEventListener(event, () => light(place, undefined));
  place.addEventListener("click", jump);
  const seen = new Set();
  for (const value of place.querySelectorAll(".steps [data-value]")) {
    if (!seen.has(value.getAttribute("data-value"))) value.setAttribute("tabindex", "0");
    seen.add(value.getAttribute("data-value"));
  }
});

/** Lists the remaining violations of a type, each as a link to one of its operations. */
views.set("others", (place, shown) => {
  const deltas = shown.document.explained[Number(place.dataset.of)].others;
  const list = element("ol", { class: "others" });
  const more = element("button", { type: "button" });
  let position = 0;
  let listed = 0;
  const showMore = async () => {
    const all = await shown.operations();
    for (const difference of deltas.slice(listed, listed + OTHERS_PER_PAGE)) {
      position += difference;
      const row = rowOf(all, position);
      const link = element("a", { href: "#operations", "data-op": position });
      const when = all.timed ? `${(all.call[row] / 1e6).toFixed(3)} s ` : "";
      const node = all.names.node[all.node[row]];
      link.append(`${when}client ${asShown(all.names.process[all.process[row]])}`);
      link.append(node && ` at ${asShown(node)}`);
      list.append(element("li", {}, link, `: ${asShown(describeValue(all, row).words)}`));
    }
    listed = Math.min(deltas.length, listed + OTHERS_PER_PAGE);
    more.hidden = listed === deltas.length;
    more.textContent = `${deltas.length - listed} more`;
  };
  more.addEventListener("click", showMore);
  place.addEventListener("click", jump);
  place.closest("details")?.addEventListener("toggle", showMore, { once: true });
  place.append(list, more);
});

/**
 * Handles a click on a link to an operation by showing that operation in the table.
 * @param {Event} event
 */
function jump(event) {
  const link = event.target instanceof Element && event.target.closest("a[data-op]");
  // The report of a checked file has a static table instead, whose rows are ordinary targets.
  if (!link || parsedFragment(link.getAttribute("href") ?? "").anchor?.closest("tr")) return;
  event.preventDefault();
  jumpToOperation({ index: Number(link.getAttribute("data-op")) });
}

/** Steps through one violation. `at` is the current step, or -1 for none. */
class Stepper {
  /** @param {HTMLElement} place */
  constructor(place) {
    this.place = place;
    this.at = -1;
    /** @type {HTMLElement[]} */
    this.steps = [...place.querySelectorAll(".walked > li")].filter(
      (e) => e instanceof HTMLElement,
    );
    this.back = element("button", { type: "button", "aria-label": "previous step" }, "←");
    this.next = element("button", { type: "button", "aria-label": "next step" }, "→");
    this.said = element("p", { role: "status" });
    this.back.addEventListener("click", () => this.show(this.at - 1));
    this.next.addEventListener("click", () => this.show(this.at + 1));
    if (this.steps.length > 1)
      place
        .querySelector(".walked")
        ?.before(element("div", { class: "walk" }, this.back, this.next, this.said));
    this.show(-1);
  }

  /** @param {KeyboardEvent} event */
  key(event) {
    const to = { ArrowRight: this.at + 1, ArrowLeft: this.at - 1, Escape: -1 }[event.key];
    if (to === undefined || event.altKey || event.ctrlKey || event.metaKey) return;
    if (event.key === "Escape" && this.at < 0) return;
    event.preventDefault();
    this.show(to);
  }

  /** @param {number} to */
  show(to) {
    const count = this.steps.length;
    this.at = Math.max(-1, Math.min(to, count - 1));
    this.place.classList.toggle("walking", this.at >= 0);
    // Use `aria-disabled` rather than `disabled`: a disabled button would lose the focus, and the
    // arrow keys would stop working.
    this.back.setAttribute("aria-disabled", String(this.at < 0));
    this.next.setAttribute("aria-disabled", String(this.at === count - 1));
    const step = this.steps[this.at];
    this.said.textContent = step
      ? `${this.at + 1} of ${count}: ${stepText(step)}`
      : `${count} steps: use the arrow keys`;
    const done = operationsOf(this.steps.slice(0, Math.max(0, this.at)));
    const now = operationsOf(step ? [step] : []);
    for (const [i, each] of this.steps.entries()) {
      each.classList.toggle("now", i === this.at);
      if (i === this.at) each.setAttribute("aria-current", "step");
      else each.removeAttribute("aria-current");
    }
    for (const each of this.place.querySelectorAll(".picture [data-op]")) {
      const op = each.getAttribute("data-op") ?? "";
      each.classList.toggle("now", now.has(op));
      each.classList.toggle("later", this.at >= 0 && !now.has(op) && !done.has(op));
    }
    for (const each of this.place.querySelectorAll("[data-edge]")) {
      const citedBy = (each.getAttribute("data-edge") ?? "").split(" ");
      each.classList.toggle("now", citedBy.includes(step?.dataset.step ?? ""));
    }
  }
}

/** @param {HTMLElement} step */
function stepText(step) {
  return step.textContent.replace(/\s+/g, " ").trim();
}

/** @param {HTMLElement[]} steps */
function operationsOf(steps) {
  return new Set(steps.flatMap((step) => (step.dataset.ops ?? "").split(" ")));
}

/**
 * Returns the number of the value under the pointer, as a string. An operation with exactly one
 * value stands for that value.
 * @param {EventTarget | null} target
 */
function valueAt(target) {
  if (!(target instanceof Element)) return undefined;
  const value = target.closest("[data-value]")?.getAttribute("data-value");
  const values = target.closest("[data-values]")?.getAttribute("data-values")?.split(" ");
  return value ?? (values?.length === 1 && values[0] ? values[0] : undefined);
}

/**
 * Highlights a value and the operations that read or wrote it. `undefined` removes the highlight.
 * @param {HTMLElement} place
 * @param {string | undefined} value
 */
function light(place, value) {
  for (const each of place.querySelectorAll("[data-value]"))
    each.classList.toggle("lit", each.getAttribute("data-value") === value);
  for (const each of place.querySelectorAll("[data-values]"))
    each.classList.toggle(
      "lit",
      value !== undefined && (each.getAttribute("data-values") ?? "").split(" ").includes(value),
    );
}
