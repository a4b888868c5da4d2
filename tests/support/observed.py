"""A pytest plugin (`-p tests.support.observed`) that records test outcomes and coverage.

It appends each test's outcome and duration, as one line of JSON, to the file that
`HARNESS_OUTCOMES` names. It also sets the coverage.py context to the ID of the running test.
"""

import json
import os
from collections.abc import Iterator

import coverage
import pytest


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    if measuring := coverage.Coverage.current():
        measuring.switch_context(item.nodeid)
    return (yield)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.when == "call" or report.failed:
        _append_outcome(report.nodeid, report.outcome, report.duration)


def pytest_collectreport(report: pytest.CollectReport) -> None:
    """Record a test file that cannot be imported as one failure."""
    if report.failed:
        _append_outcome(report.nodeid, report.outcome, 0)


def _append_outcome(*fields: object) -> None:
    # The xdist controller receives the reports of all workers, so only it writes them.
    if "PYTEST_XDIST_WORKER" not in os.environ:
        with open(os.environ["HARNESS_OUTCOMES"], "a") as file:
            file.write(json.dumps(fields) + "\n")


def pytest_sessionfinish() -> None:
    """Save the coverage data now, because xdist workers do not exit like ordinary processes."""
    if measuring := coverage.Coverage.current():
        measuring.save()
