"""A pytest plugin that terminates the process if a test keeps running after its timeout.

pytest-timeout raises one exception in the test. A simulation treats that exception as an error of
the current task and continues, and native code never sees it, so pytest would hang. After a grace
period, this plugin prints all stacks and exits the process. pytest-xdist then reports the test as
failed. The Makefile forbids xdist to start a replacement worker, which would retry the same test.

pytest's own `faulthandler_exit_on_timeout` has one limit for all tests and ignores timeout marks.
"""

import faulthandler
import os
from collections.abc import Iterator

import pytest
from pytest_timeout import Settings

GRACE = 1.25  # A multiple of the timeout. The extra time lets a timed-out test stop its processes.
STDERR = pytest.StashKey[int]()


def pytest_configure(config: pytest.Config) -> None:
    config.stash[STDERR] = stderr = os.dup(2)  # pytest captures descriptor 2 during a test
    config.add_cleanup(lambda: os.close(stderr))


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: Settings) -> Iterator[None]:
    stderr = item.config.stash[STDERR]
    faulthandler.dump_traceback_later(GRACE * settings.timeout, exit=True, file=stderr)
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_timeout_cancel_timer() -> Iterator[None]:
    faulthandler.cancel_dump_traceback_later()
    return (yield)
