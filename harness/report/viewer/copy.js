// Adds a copy button to every `pre` and every `.command` of a page.

const COPIED_MS = 2000; // how long the button shows the result

/** @param {ParentNode} within */
function addCopyButtons(within) {
  for (const text of within.querySelectorAll("pre, .command")) {
    const button = element("button", { type: "button", "aria-live": "polite" }, "Copy");
    const box = element(text.tagName === "CODE" ? "span" : "div", { class: "copy" });
    text.replaceWith(box);
    box.append(text, button);
    button.addEventListener("click", async () => {
      button.textContent = (await copyText(text)) ? "Copied" : "Press Ctrl+C";
      await pause(COPIED_MS);
      button.textContent = "Copy";
    });
  }
}

/**
 * Copies an element's text to the clipboard. Returns false on failure, leaving the text selected.
 * @param {Element} text
 */
async function copyText(text) {
  try {
    await navigator.clipboard.writeText(text.textContent);
    return true;
  } catch {
    // Browsers withhold the clipboard API from plain HTTP and from sandboxed frames, as in CI.
    getSelection()?.selectAllChildren(text);
    return document.execCommand("copy");
  }
}
