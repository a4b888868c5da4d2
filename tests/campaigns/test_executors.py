"""Calls in processes of their own: what returns, what raises, and what dies."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import BrokenExecutor, CancelledError
from pathlib import Path

import pytest

from harness.campaigns.workers import Workers, alone, each, workers
from harness.cli.commands import run_command
from harness.errors import UsageError


@pytest.fixture
def two() -> Iterator[Workers]:
    with workers(2) as made:
        yield made


def test_a_process_makes_one_call_after_the_other(two: Workers) -> None:
    first = two.executor.submit(alone, os.getpid).result()
    assert first != os.getpid()
    assert two.executor.submit(alone, os.getpid).result() == first
    assert two.count() == 2


def test_errors_come_back(two: Workers) -> None:
    with pytest.raises(ValueError, match="invalid literal"):
        two.executor.submit(alone, int, "x").result()
    assert two.executor.submit(alone, int, "7").result() == 7


def die_once(mark: str) -> str:
    """Kill this process, unless an earlier one has left a mark."""
    try:
        os.mkdir(mark)
    except FileExistsError:
        return "done"
    signal.raise_signal(signal.SIGKILL)
    return "survived"


def test_a_call_whose_process_dies_is_made_again(two: Workers, tmp_path: Path) -> None:
    assert two.executor.submit(alone, die_once, str(tmp_path / "mark")).result() == "done"


def test_each_task_comes_back_with_its_result(two: Workers) -> None:
    assert dict(each(two, int, ["3", "1", "2"])) == {"3": 3, "1": 1, "2": 2}


def test_a_process_that_dies_takes_only_its_own_call_with_it(two: Workers) -> None:
    sleeping = two.executor.submit(alone, time.sleep, 0.5)
    dying = two.executor.submit(alone, signal.raise_signal, signal.SIGKILL)
    with pytest.raises(BrokenExecutor, match="process exited unexpectedly: SIGKILL"):
        dying.result()
    assert sleeping.result() is None
    assert two.executor.submit(alone, int, "7").result() == 7


def sleep_forever(started: Path) -> None:
    started.touch()
    threading.Event().wait()


def test_what_runs_at_the_end_is_stopped(tmp_path: Path) -> None:
    threads = set(threading.enumerate())
    with workers(1) as made:
        future = made.executor.submit(alone, sleep_forever, tmp_path / "started")
        while not (tmp_path / "started").exists():
            assert not future.done()
            time.sleep(0.01)
    with pytest.raises(CancelledError):
        future.result()
    assert set(threading.enumerate()) <= threads


def test_a_process_ends_with_the_one_that_has_started_it() -> None:
    """However that ends, and whatever it does."""
    call = "import os, time; os.write(2, b'%d\\n' % os.getpid()); time.sleep(60)"
    text = (
        "from harness.campaigns.workers import alone, workers\n"
        "with workers(1) as made:\n"
        f"    made.executor.submit(alone, exec, {call!r}).result()\n"
    )
    started = subprocess.Popen([sys.executable, "-c", text], stderr=subprocess.PIPE, text=True)
    with started:
        assert started.stderr is not None
        child = int(started.stderr.readline())
        started.kill()
    deadline = time.monotonic() + 20
    while Path(f"/proc/{child}").exists() and not is_zombie(child):
        assert time.monotonic() < deadline
        time.sleep(0.05)


def is_zombie(process: int) -> bool:
    """Return whether a process has ended, and nobody has asked how."""
    with contextlib.suppress(FileNotFoundError):
        return ") Z " in Path(f"/proc/{process}/stat").read_text()
    return True


@pytest.mark.parametrize(
    ("address", "said"),
    [
        ("", "expected an address"),
        ("localhost", "expected an address"),
        ("tcp://a:1", "Dask; install it with `pip install"),
    ],
)
def test_a_scheduler_needs_an_address_and_dask(
    address: str, said: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "distributed", None)  # as if it were not installed
    with pytest.raises(UsageError, match=said), workers(scheduler=address):
        pass
    assert run_command(["hunt", "--target", "memorydb", "--scheduler", address]) == 254
    err = capsys.readouterr().err
    assert said in err
    assert err.count("\n") == 1
