"""A pytest plugin that records each test's CPU time, including its children, and lists the largest.

CPU time limits the duration of CI. pytest's `--durations` cannot show it: a test of real servers
mostly waits, and its children do most of its work. A shared fixture counts for the test during
which it works. A process that outlives its parent is not counted.
"""

import contextlib
import os
import resource
from collections import Counter

import pytest

PROPERTY = "cpu_s"  # in junit.xml
LISTED_FUNCTIONS = 15
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
CPU_AT_START = pytest.StashKey[float]()


def cpu_seconds():
    """Return the CPU time of this process and of its descendants, whether they still run or not."""
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages) + _running_descendants_seconds()


def _running_descendants_seconds():
    """Return what `getrusage` omits: the time of children that nobody has waited for yet."""
    ticks, descendants = 0, _children("self")
    for pid in descendants:
        with contextlib.suppress(OSError), open(f"/proc/{pid}/stat", "rb") as file:
            # The fields after the program's name; see proc(5).
            fields = file.read().rpartition(b")")[2].split()
            ticks += sum(map(int, fields[11:15]))  # utime, stime, cutime and cstime
        descendants += _children(pid)
    return ticks / TICKS_PER_SECOND


def _children(pid):
    """Return the pids of a process's children; none if it has exited, or except on Linux."""
    threads, found = [], []
    with contextlib.suppress(OSError):
        threads = os.listdir(f"/proc/{pid}/task")
    for thread in threads:
        with (
            contextlib.suppress(OSError),
            open(f"/proc/{pid}/task/{thread}/children", "rb") as file,
        ):
            found += map(int, file.read().split())
    return found


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item):
    item.stash[CPU_AT_START] = cpu_seconds()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    if call.when == "teardown":
        # The sum falls if a test orphans a process that an earlier test started.
        used = max(cpu_seconds() - item.stash[CPU_AT_START], 0)
        item.user_properties.append((PROPERTY, round(used, 3)))
    return (yield)


def pytest_terminal_summary(terminalreporter, config):
    """List the costliest functions of a stage. Only the stages write a junit.xml."""
    if not config.getoption("xmlpath", None):
        return
    seconds, cases = Counter(), Counter()
    for reports in terminalreporter.stats.values():
        for report in reports:
            if getattr(report, "when", None) == "teardown":
                function = report.nodeid.partition("[")[0].partition("@")[0]
                seconds[function] += dict(report.user_properties).get(PROPERTY, 0)
                cases[function] += 1
    terminalreporter.section(f"{seconds.total():.0f} s of CPU time; the costliest functions")
    for function, used in seconds.most_common(LISTED_FUNCTIONS):
        count = f" ({cases[function]} cases)" if cases[function] > 1 else ""
        terminalreporter.write_line(f"{used:6.1f} s  {function}{count}")
