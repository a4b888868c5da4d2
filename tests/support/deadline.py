"""Ends the process of a test that goes on after its time-out.

pytest-timeout raises an exception in the test, once. A simulation takes that for an error of the
task that it hits, and goes on, and native code does not see it at all: then pytest would never end.
So some time later the stacks are printed and the process exits. pytest-xdist reports the test as
failed. The Makefile lets it start no other process, which would try the same test again.

pytest's own `faulthandler_exit_on_timeout` has one limit for all tests, whatever their marks say.
"""

from __future__ import annotations

import faulthandler
import os
from collections.abc import Iterator

import pytest
from pytest_timeout import Settings

GRACE = 1.25  # A multiple of the timeout. The extra time lets a timed-out test stop its processes.
STDERR = pytest.StashKey[int]()


def pytest_configure(config: pytest.Config) -> None:
    config.stash[STDERR] = stderr = os.dup(2)  # during a test it is captured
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
