"""Tests that `Daemon` reports servers that exit or hang during startup."""

import sys
import time
from pathlib import Path

import pytest

from harness.environments.ports import PortReservations
from tests.conftest import require_server_binary
from tests.support.daemon import Daemon, redis_process


def test_server_exit_is_reported_immediately_with_its_output() -> None:
    """The failure must come long before the timeout of the wait."""
    script = "print('starting', flush=True); raise SystemExit('no such option')"
    daemon = Daemon([sys.executable, "-c", script])
    begun = time.monotonic()
    try:
        with pytest.raises(AssertionError, match=r"has ended with 1: starting\nno such option$"):
            daemon.until(lambda: False, "it does not answer", timeout_s=250)
        assert time.monotonic() - begun < 60
    finally:
        daemon.stop()


def test_unresponsive_server_is_reported_with_its_last_output_line() -> None:
    daemon = Daemon(["sh", "-c", "echo waiting for a lock; exec sleep 60"])
    try:
        daemon.until(lambda: daemon.recent_output() != "(no output)", "it says nothing")
        with pytest.raises(AssertionError, match="no port after 0 s: waiting for a lock"):
            daemon.until(lambda: False, "no port", timeout_s=0)
    finally:
        daemon.stop()


@pytest.mark.real
def test_redis_startup_failure_names_the_unknown_option(tmp_path: Path) -> None:
    """Redis 6.2 exits on an option of 7.0, which would otherwise make each test time out."""
    binary = require_server_binary("redis-7.0", "valkey-9.1")
    ports = PortReservations()
    with pytest.raises(AssertionError, match=r"(?s)ended with 1: .*no-such-option"):
        redis_process(binary, tmp_path, ports.take(), "--no-such-option", "yes")
    ports.close()
