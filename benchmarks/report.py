"""Measure the cost of writing a large run's HTML report and of using it in a browser.

    python benchmarks/report.py [--operations 10000,100000,1000000] [--no-browser] [FOLDER …]

Without folders, runs are generated with 50 clients, 100 registers and 0.1 % failed operations. Each
run is checked and reported in a new process. The `judge` and `write` columns are CPU seconds, and
`memory` is the growth of peak memory in MB while writing.

Headless Chromium then opens the page and performs user actions. `drawn` is the seconds until
rendering completes, and `busy` is the main thread's CPU time until then. The other columns show the
longest blocking task of each action in CPU ms. Load from other processes affects only `drawn`.
"""

import argparse
import heapq
import json
import multiprocessing
import random
import shutil
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec
from selenium import webdriver
from selenium.webdriver import Chrome

from harness import pipeline
from harness.history.files import HistoryWriter
from harness.history.operations import Op
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.results import Run
from harness.spec import Spec

CLIENTS, KEYS = 50, 100
GAP_NS, TAKES_NS = 60_000, (100_000, 3_000_000)

# A script that records when the page has finished rendering.
RENDER_TIME_SCRIPT = """
    const look = () => {
      const grid = document.querySelector(".table-grid");
      if (grid?.getAttribute("aria-busy") === "false" && document.readyState === "complete")
        requestAnimationFrame(() => setTimeout(() => { window.drawn = performance.now(); }));
      else setTimeout(look, 10);
    };
    look();"""
ACTION_HELPERS_SCRIPT = """
    const done = arguments[0];
    const frame = () => new Promise((go) => requestAnimationFrame(() => setTimeout(go)));
    const idle = async () => {
      do await frame();
      while (document.querySelector(".table-grid").getAttribute("aria-busy") === "true");
    };
    const ask = (name, value) => {
      const label = [...document.querySelectorAll(".table-filters label")]
        .find((each) => each.textContent.startsWith(name));
      const control = label.querySelector("input, select");
      if (control.type === "checkbox") control.checked = value; else control.value = value;
      control.dispatchEvent(new Event("input", { bubbles: true }));
    };"""
USER_ACTIONS = {
    "open": "while (!window.drawn) await frame();",
    "scroll": """
        const grid = document.querySelector(".table-grid");
        for (let i = 0; i < 100; i++) {
          grid.scrollTop += i % 2 ? 100 : grid.scrollHeight / 60; await frame();
        }""",
    "filter": "ask('type', 'read'); await idle(); ask('key', '7'); await idle();",
    "search": """
        for (const text of ["1", "12", "123"]) { ask("value or error", text); await frame(); }
        await idle(); ask("value or error", "read 12"); await idle();""",
    "sort": "ask('type', ''); ask('key', ''); ask('value or error', ''); ask('slowest', true);",
    "zoom": """
        const plot = document.querySelector("[data-view=axis] [tabindex='0']");
        for (const key of "++++++----++++") {
          plot?.dispatchEvent(new KeyboardEvent("keydown", { key, bubbles: true })); await frame();
        }""",
}


def generate_history(count: int) -> Iterator[Op]:
    """Yield a register history in which each operation takes effect at its completion."""
    rng = random.Random(count)
    free, state = list(range(CLIENTS)), dict.fromkeys(range(KEYS))
    open_: list[tuple[int, int, str, list[Any]]] = []
    time_ns, index = 0, 0
    for number in range(count + CLIENTS):
        while open_ and (number >= count or not free or open_[0][0] < time_ns):
            ends, process, f, value = heapq.heappop(open_)
            time_ns = max(time_ns, ends)
            failed = rng.randrange(1000) == 0
            if not failed and f == "write":
                state[value[0]] = value[1]
            elif not failed:
                value = [value[0], state[value[0]]]
            error = "connection refused" if failed else None
            yield Op(index, time_ns, "fail" if failed else "ok", process, f, value, error, "n1")
            free.append(process)
            index += 1
        if number < count:
            time_ns += rng.randrange(GAP_NS)
            process, key = free.pop(), rng.randrange(KEYS)
            f, value = ("write", [key, number]) if rng.random() < 0.3 else ("read", [key, None])
            yield Op(index, time_ns, "invoke", process, f, value)
            heapq.heappush(open_, (time_ns + rng.randrange(*TAKES_NS), process, f, value))
            index += 1


def write_run_folder(folder: Path, count: int) -> None:
    """Write the folder of a run with `count` operations."""
    folder.mkdir()
    record = RunRecord(
        spec=Spec(target="redis", workload="register", nemesis="none"),
        command="",
        started="",
        target=TargetInfo(target="redis", version="7"),
        environment=EnvironmentInfo(environment="local"),
    )
    (folder / "test.json").write_bytes(msgspec.json.encode(record))
    writer = HistoryWriter(folder / "history.jsonl")
    for op in generate_history(count):
        writer.append(op)
    writer.close()


def peak_memory_mb() -> float:
    status = Path("/proc/self/status").read_text(encoding="ascii")
    return int(status.partition("VmHWM:")[2].split()[0]) / 1024


def measure_report_writing(folder: Path) -> dict[str, float]:
    """Check a run and write its report; return the CPU times, memory growth and file size."""
    began = time.process_time()
    checked = pipeline.judge(Run(folder))
    checked_at, before = time.process_time(), peak_memory_mb()
    pipeline.report(checked)
    return {
        "operations": len(checked.recorded.table),
        "judge": checked_at - began,
        "write": time.process_time() - checked_at,
        "memory": peak_memory_mb() - before,
        "MB": (folder / "report.html").stat().st_size / 1e6,
    }


def measure_in_browser(page: Path) -> dict[str, float]:
    """Open a report in Chromium and perform the user actions; return their timings."""
    options = webdriver.ChromeOptions()
    options.binary_location = str(shutil.which("chromium"))
    for argument in (
        "headless=new",
        "no-sandbox",
        "disable-gpu",
        "disable-dev-shm-usage",
        "disable-background-networking",
        "window-size=1280,900",
    ):
        options.add_argument(f"--{argument}")
    options.set_capability("goog:loggingPrefs", {"performance": "ALL"})
    traced = {"traceCategories": "toplevel,blink.user_timing", "enableNetwork": False}
    options.add_experimental_option("perfLoggingPrefs", traced)
    browser = Chrome(options, webdriver.ChromeService(str(shutil.which("chromedriver"))))
    try:
        browser.set_script_timeout(120)
        browser.execute_cdp_cmd(
            "Page.addScriptToEvaluateOnNewDocument", {"source": RENDER_TIME_SCRIPT}
        )
        browser.get(page.as_uri())
        for name, action in USER_ACTIONS.items():
            done = f"await idle(); performance.mark('{name}'); done();"
            browser.execute_async_script(
                f"{ACTION_HELPERS_SCRIPT} (async () => {{ {action} {done} }})()"
            )
        drawn = browser.execute_script("return window.drawn") / 1000
        return {"drawn": drawn, **longest_browser_tasks(read_performance_trace(browser))}
    finally:
        browser.quit()


def read_performance_trace(browser: Chrome) -> list[dict[str, Any]]:
    """Return the browser's performance trace events."""
    found: list[dict[str, Any]] = []
    for _ in range(2):  # the first call may come before the trace has been written
        for entry in browser.get_log("performance"):  # type: ignore[no-untyped-call]
            message = json.loads(entry["message"])["message"]
            if message["method"] == "Tracing.dataCollected":
                found.append(message["params"])
    return found


def longest_browser_tasks(events: Sequence[dict[str, Any]]) -> dict[str, float]:
    """Return the main thread's CPU time for loading, and its longest task per user action."""
    marks = {e["name"]: e for e in events if e["name"] in USER_ACTIONS}
    page = marks["open"]["pid"], marks["open"]["tid"]
    tasks = [e for e in events if (e["pid"], e["tid"]) == page and "RunTask" in e["name"]]
    found, since = {}, 0
    for name in USER_ACTIONS:
        took = [e.get("tdur", 0) / 1000 for e in tasks if since <= e["ts"] < marks[name]["ts"]]
        if name == "open":
            found["busy"] = sum(took) / 1000
        found[name], since = max(took), marks[name]["ts"]
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folders", nargs="*", type=Path)
    parser.add_argument("--operations", default="10000,100000,1000000")
    parser.add_argument("--browser", action=argparse.BooleanOptionalAction, default=True)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as root:
        folders = list(args.folders)
        for count in [] if folders else map(int, args.operations.split(",")):
            folders.append(Path(root) / str(count))
            write_run_folder(folders[-1], count)
        head = ""
        for folder in folders:
            with multiprocessing.get_context("spawn").Pool(1) as fresh:
                row = fresh.apply(measure_report_writing, (folder,))
            if args.browser:
                row |= measure_in_browser((folder / "report.html").absolute())
            if not head:
                head = "".join(f"{name:>11}" for name in row)
                print(head, flush=True)
            print(
                "".join(f"{value:>11,.{0 if value >= 100 else 2}f}" for value in row.values()),
                flush=True,
            )


if __name__ == "__main__":
    main()
