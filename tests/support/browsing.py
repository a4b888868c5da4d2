"""Opens pages in a browser, and collects their requests, console errors and accessibility
violations.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from selenium.webdriver import ActionChains, Chrome, Keys
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import WebDriverWait

from tests.conftest import ROOT, skip_unless_available

AXE = ROOT / "node_modules" / "axe-core" / "axe.min.js"
HEIGHT = 900
WIDE, NARROW = 1280, 420
SEVERE_IMPACTS = ("serious", "critical")
# Wait for two frames, because components measure their sizes during the first.
WAIT_FOR_LAYOUT_SCRIPT = """
const [done] = arguments;
requestAnimationFrame(() => requestAnimationFrame(() => setTimeout(done)));
setTimeout(done, 1000);
"""
AXE_AUDIT_SCRIPT = """
const [rules, done] = arguments;
const options = {resultTypes: ["violations"], ...(rules.length && {runOnly: rules})};
const describe = node => `${node.target}: ${node.html.slice(0, 200)}: ${node.failureSummary}`;
axe.run(document, options).then(
  ({violations}) =>
    done(violations.map(({impact, id, nodes}) => [impact, id, nodes.slice(0, 3).map(describe)])),
  failed => done([["critical", String(failed), []]]));
"""


class Page:
    """A page in a browser that tests share."""

    def __init__(self, browser: Chrome) -> None:
        self.browser = browser

    def open(self, address: Path | str, *, width: int = WIDE, dark: bool = False) -> None:
        """Open a file or a URL in a window of this width, with a light or dark system theme."""
        self.emulate_display(width=width, dark=dark)
        # Reading a log clears it, which discards the entries of the previous page.
        self.browser.get_log("performance")
        self.browser.get_log("browser")
        self.browser.get(address.as_uri() if isinstance(address, Path) else address)
        self.settle()

    def emulate_display(self, *, width: int = WIDE, dark: bool = False, media: str = "") -> None:
        """Set the window width, the system theme and the CSS media type, such as `print`."""
        theme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.send_devtools_command("Emulation.setEmulatedMedia", media=media, features=[theme])
        self.send_devtools_command(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=HEIGHT,
            deviceScaleFactor=1,
            mobile=False,
        )
        self.settle()

    def reset_browser(self) -> None:
        """Undo the display emulation and open a blank page, so that the next test starts clean."""
        self.send_devtools_command("Emulation.setEmulatedMedia", media="", features=[])
        self.send_devtools_command("Emulation.clearDeviceMetricsOverride")
        self.browser.get("about:blank")

    def send_devtools_command(self, command: str, **arguments: Any) -> dict[str, Any]:
        """Send a Chrome DevTools Protocol command, and return its result."""
        result: dict[str, Any] = self.browser.execute_cdp_cmd(command, arguments)
        return result

    def run(self, script: str, *arguments: Any) -> Any:
        """Run JavaScript through WebDriver, which the page's content security policy cannot
        block."""
        return self.browser.execute_script(script, *arguments)

    def settle(self) -> None:
        """Wait until the page has been laid out and painted."""
        self.browser.execute_async_script(WAIT_FOR_LAYOUT_SCRIPT)

    def until(self, script: str, *arguments: Any) -> Any:
        """Poll a script until its result is truthy, and return that result."""
        return WebDriverWait(self.browser, 20, 0.05).until(lambda _: self.run(script, *arguments))

    def value(self, expression: str) -> Any:
        return self.run(f"return {expression}")

    def wait_for_change(self, expression: str, before: Any) -> Any:
        """Wait until a JavaScript expression differs from `before`, and return its new value."""
        return self.until(f"const now = {expression}; return now !== arguments[0] && now", before)

    def click(self, selector: str) -> None:
        """Scroll the first element that matches a CSS selector to the center, and click it."""
        found = self.browser.find_element(By.CSS_SELECTOR, selector)
        self.run("arguments[0].scrollIntoView({block: 'center'})", found)
        found.click()

    def press(self, *keys: str) -> None:
        """Press keys in sequence, as a keyboard user does."""
        ActionChains(self.browser).send_keys(*keys).perform()

    @contextmanager
    def without_scripts(self) -> Iterator[None]:
        """Disable JavaScript in all pages for the duration of the block."""
        self.send_devtools_command("Emulation.setScriptExecutionDisabled", value=True)
        try:
            yield
        finally:
            self.send_devtools_command("Emulation.setScriptExecutionDisabled", value=False)

    def expand_details(self) -> None:
        """Expand every `<details>` element."""
        self.run("for (const each of document.querySelectorAll('details')) each.open = true")
        self.settle()

    def console_messages(self) -> list[str]:
        """Return what the browser has written into its console since the page was opened."""
        return [entry["message"] for entry in self.browser.get_log("browser")]

    def requests(self) -> list[str]:
        """Return the URLs that the page has requested since it was opened, including its own."""
        events = [json.loads(entry["message"]) for entry in self.browser.get_log("performance")]
        urls = [
            event["message"]["params"]["request"]["url"]
            for event in events
            if event["message"]["method"] == "Network.requestWillBeSent"
        ]
        return [url for url in urls if not url.startswith("data:")]

    def accessibility_violations(self, *rules: str) -> list[Any]:
        """Return the accessibility violations that axe-core finds, optionally only for `rules`."""
        skip_unless_available(AXE.exists(), "no axe-core: make node_modules/installed")
        if not self.run("return Boolean(window.axe)"):
            self.run(AXE.read_text(encoding="utf-8"))
        found = self.browser.execute_async_script(AXE_AUDIT_SCRIPT, list(rules))
        return [each for each in found if each[0] in SEVERE_IMPACTS]


__all__ = ["NARROW", "WIDE", "Keys", "Page"]
