"""Helpers for tests in real time: polling for a condition, and reserving a closed port."""

import asyncio
import re
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

TIMEOUT_S = 60.0  # only a failing test waits this long
# Matches the progress lines that a run prints to stderr every 10 s. On a busy machine they can
# appear in any phase. Also matches the line that names the destination.
PROGRESS = re.compile(
    r"(starting|connecting|healing:|reading|comparing|checking|judging|writing) "
    r"|destination: |running |.* ops/s "
)


def wait_until(condition: Callable[[], object], interval_s: float = 0.02) -> None:
    """Poll until a condition is true; fail the test after `TIMEOUT_S`."""
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"the condition was still false after {TIMEOUT_S} s"
        time.sleep(interval_s)


async def wait_until_async(condition: Callable[[], object], interval_s: float = 0.01) -> None:
    """Like `wait_until`, for a condition that needs the event loop to keep running."""
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"the condition was still false after {TIMEOUT_S} s"
        await asyncio.sleep(interval_s)


def read_history_bytes(results: Path) -> bytes:
    """Return what the runs in a results folder have written to their histories so far."""
    return b"".join(path.read_bytes() for path in results.glob("[!.]*/2*/history.jsonl"))


@contextmanager
def closed_port() -> Iterator[int]:
    """Yield a loopback port that refuses connections, and that no other process can bind."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound.getsockname()[1]
