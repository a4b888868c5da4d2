"""A pytest plugin that summarizes the skipped tests and, in CI, fails those without an excuse.

Each skip reason names the missing tool and the remedy, for example "no redis-7.0 on PATH or in a
wheel: apt install …". CI accepts no expected failure, because it verifies no feature either.
"""

import os
from collections import Counter

import pytest

OVERLOADED = "the machine was too busy to check a deadline"
# Parts of the reasons that CI accepts. `.ci/run` can install nothing that removes one of them.
ALLOWED_IN_CI = (
    OVERLOADED,
    # Kernels differ.
    "a private Kubernetes needs cgroup v1",
    "this kernel refuses io_uring",
    "the kernel does not report dirty pages",
    "the file system records no creation times",
    # These files are not in the repository.
    "no public histories",
    "no larger samples",
)


@pytest.hookimpl(wrapper=True, tryfirst=True)  # sees the report after pytest has applied xfail
def pytest_runtest_makereport():
    return _fail_unless_allowed((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return _fail_unless_allowed((yield))


def _fail_unless_allowed(report):
    may_fail = hasattr(report, "wasxfail")  # also if it passed, because the mark is not strict
    if (report.skipped or may_fail) and os.environ.get("CI"):
        reason = _skip_reason(report)
        if may_fail or not any(allowed in reason for allowed in ALLOWED_IN_CI):
            vars(report).pop("wasxfail", None)  # pytest would not count the failure
            report.outcome = "failed"
            report.longrepr = (
                f"CI must not skip this test: {reason}\nInstall what it needs in .ci/run, or add "
                "the reason to ALLOWED_IN_CI in tests/support/skip_summary.py."
            )
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reasons = Counter(_skip_reason(report) for report in terminalreporter.stats.get("skipped", ()))
    if not reasons:
        return
    terminalreporter.section("left out", "-")
    for reason, count in reasons.most_common():
        terminalreporter.write_line(f"{count} test{'s' * (count > 1)}: {reason}")


def _skip_reason(report: pytest.TestReport) -> str:
    """Return the message of `pytest.skip`, which the report stores after the file and line."""
    if hasattr(report, "wasxfail"):
        return f"expected to fail: {report.wasxfail}"
    text = report.longrepr[2] if isinstance(report.longrepr, tuple) else str(report.longrepr)
    return text.removeprefix("Skipped: ")
