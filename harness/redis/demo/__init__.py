"""The demo: a lost write on Redis, a blocked read on MemoryDB, and a stale MemoryDB replica.

Each is an ordinary run whose workload is a fixed script. The modules are:

- `scenarios` has the scripts, and `script` their base class, which records a history and a
  `transcript`.
- `outcome` lists the runs, and joins each transcript with the checkers' verdicts.
- `terminal`, `page` and `drawing` present the outcomes as text, HTML and SVG.
"""

import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import Final

from harness.errors import UsageError
from harness.redis.binaries import find_server
from harness.redis.demo.outcome import DEMO_RUNS, DemoOutcome, DemoRun, execute_demo_run, panels_of
from harness.redis.demo.page import write_page
from harness.redis.demo.terminal import print_run, print_summary
from harness.redis.demo.transcript import Transcript
from harness.results import plan_run
from harness.running.execution.progress import Notify
from harness.verdicts import FAILED, PASSED

__all__ = ["DEMO_RUNS", "PAGE", "DemoRun", "run"]

PAGE: Final = "demo.html"


def run(
    results_dir: Path,
    binary: str | None,
    progress: Callable[[], contextlib.AbstractContextManager[Notify]] = lambda: (
        contextlib.nullcontext(lambda text: None)
    ),
) -> int:
    """Execute all demo runs and write the page; return 0 if each ended as expected, else 1.

    If no Redis is installed, or a server fails, the other runs still execute and the page shows
    which run is missing. The error is raised after that.

    Args:
        progress: Opens the progress line of a run.
    """
    outcomes = []
    for demo_run in DEMO_RUNS:
        with progress() as notify:
            outcomes.append(_execute_run_if_installed(demo_run, results_dir, binary, notify))
        print_run(outcomes[-1])
    write_page(results_dir / PAGE, outcomes)
    print_summary(outcomes, results_dir / PAGE)
    for outcome in outcomes:
        if outcome.error is not None:
            raise outcome.error
    return PASSED if all(panel.as_expected for panel in panels_of(outcomes)) else FAILED


def _execute_run_if_installed(
    demo_run: DemoRun, results_dir: Path, binary: str | None, notify: Notify
) -> DemoOutcome:
    folder = plan_run(results_dir, demo_run.name)
    # an invalid --binary is not caught, so it ends the demo at once
    if demo_run.target == "redis" and binary is None:
        try:
            find_server("redis")
        except UsageError as e:
            return DemoOutcome(demo_run, folder, Transcript(), error=e)
    return execute_demo_run(demo_run, demo_run.spec(binary), folder, notify)
