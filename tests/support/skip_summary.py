"""A pytest plugin that summarizes the skipped tests and the packages that they need.

Each skip reason names the missing tool and the remedy, for example "no redis-7.0 on PATH or in a
wheel: apt install …".
"""

from __future__ import annotations

from collections import Counter

import pytest


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reasons = Counter(_skip_reason(report) for report in terminalreporter.stats.get("skipped", ()))
    if not reasons:
        return
    terminalreporter.section("left out", "-")
    for reason, count in reasons.most_common():
        terminalreporter.write_line(f"{count} test{'s' * (count > 1)}: {reason}")


def _skip_reason(report: pytest.TestReport) -> str:
    """Return the message of `pytest.skip`, which the report stores after the file and line."""
    text = report.longrepr[2] if isinstance(report.longrepr, tuple) else str(report.longrepr)
    return text.removeprefix("Skipped: ")
