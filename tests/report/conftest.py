"""Fixtures with every kind of page, for the browser tests."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import uvicorn
from selenium.webdriver import Chrome

from harness.cli import run_command
from harness.redis.bench.page import render
from harness.report.overview import write_overview
from harness.report.pooled.table import pool_matrix
from harness.results.listing import entries
from harness.serve.app import application
from tests.support.browsing import Page
from tests.support.redis_plugin.bench_results import sample_results as benchmarks
from tests.support.runs.hunts import write_hunt

# Maps each workload to 1 if it runs with faults, which make it invalid, and to 0 otherwise.
RUNS = {"register": 1, "rw-register": 1, "set": 0}
FAULTS = ["--nemesis", "partition,failover", "--interval", "0.3"]  # several failovers in a run


@pytest.fixture(scope="module")
def page(browser: Chrome) -> Iterator[Page]:
    browser_page = Page(browser)
    yield browser_page
    browser_page.reset_browser()


@pytest.fixture(scope="session")
def results(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A results folder with some simulated runs and their pages."""
    folder = tmp_path_factory.mktemp("results")
    for workload, fails in RUNS.items():
        arguments = [
            "run",
            "--env",
            "simulated",
            "--target",
            "redis-model",
            "--workload",
            workload,
            "--time-limit",
            "2",
            "--seed",
            "1",
            "--results",
            str(folder),
        ]
        assert run_command([*arguments, *FAULTS * fails]) == fails
    histories = [str(path) for path in folder.glob("*/2*/history.jsonl")]
    run_command(["check", "--model", "all", "--report", str(folder / "check.html"), *histories])
    write_overview(folder / "index.html", pool_matrix(entries(folder), folder), title="3 runs")
    (folder / "bench.html").write_text(render(benchmarks()))
    write_hunt(folder / "hunt")
    return folder


@contextmanager
def serving(folder: Path) -> Iterator[str]:
    """Serve the runs in a folder as `harness serve` does; return the address."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        app = application(folder, ["127.0.0.1"])
        server = uvicorn.Server(uvicorn.Config(app, log_level="warning"))
        thread = threading.Thread(target=server.run, kwargs={"sockets": [listener]})
        thread.start()
        try:
            yield f"http://127.0.0.1:{listener.getsockname()[1]}/"
        finally:
            server.should_exit = True
            thread.join()


@pytest.fixture(scope="session")
def served(results: Path) -> Iterator[str]:
    """The address at which the runs of `results` are served."""
    with serving(results) as address:
        yield address
