"""Calls in worker processes: results, exceptions and crashes."""

import contextlib
import gc
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import BrokenExecutor, CancelledError
from functools import partial
from pathlib import Path

import pytest

from harness.campaigns.engine import Executor, Job, execute
from harness.campaigns.workers import isolated, run_process, workers
from harness.cli.commands import run_command
from harness.errors import UsageError


@pytest.fixture
def two() -> Iterator[Executor]:
    with workers(2) as executor:
        yield executor


@pytest.mark.system
def test_worker_process_is_reused_for_consecutive_calls(two: Executor) -> None:
    first = two.submit(partial(isolated, os.getpid)).result()
    assert first != os.getpid()
    assert two.submit(partial(isolated, os.getpid)).result() == first
    assert two.capacity() == 2


@pytest.mark.system
def test_exception_in_a_worker_reaches_the_caller(two: Executor) -> None:
    with pytest.raises(ValueError, match="invalid literal"):
        two.submit(partial(isolated, int, "x")).result()
    assert two.submit(partial(isolated, int, "7")).result() == 7


class RunState:
    """Stands for the objects of a run, which refer to each other."""


def leave_garbage() -> int:
    """Leave a cycle in the oldest generation, as a simulation does. Count the earlier cycles."""
    earlier = sum(type(each) is RunState for each in gc.get_objects())
    state = RunState()
    vars(state)["itself"] = state
    gc.freeze()
    gc.unfreeze()
    return earlier


@pytest.mark.system
def test_worker_retains_no_garbage_of_earlier_calls(two: Executor) -> None:
    assert [isolated(leave_garbage) for _ in range(3)] == [0, 0, 0]


@pytest.mark.system
def test_worker_is_replaced_so_that_caches_and_leaks_are_bounded(
    two: Executor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.campaigns.workers.MAX_CALLS_PER_WORKER", 2)
    first, second, third = (isolated(os.getpid) for _ in range(3))
    assert first == second != third
    with pytest.raises(ProcessLookupError):
        os.kill(first, 0)


def die_once(mark: str) -> str:
    """Kill this process on the first call. The directory `mark` records that call."""
    try:
        os.mkdir(mark)
    except FileExistsError:
        return "done"
    signal.raise_signal(signal.SIGKILL)
    return "survived"


@pytest.mark.system
def test_call_is_retried_if_its_process_dies(two: Executor, tmp_path: Path) -> None:
    assert two.submit(partial(isolated, die_once, str(tmp_path / "mark"))).result() == "done"


@pytest.mark.system
def test_each_job_is_returned_with_its_result(two: Executor) -> None:
    jobs = (Job(text, partial(isolated, int, text)) for text in "312")
    assert {key: future.result() for key, future in execute(jobs, two)} == {"3": 3, "1": 1, "2": 2}


@pytest.mark.system
def test_crashed_worker_fails_only_its_own_call(two: Executor) -> None:
    sleeping = two.submit(partial(isolated, time.sleep, 0.5))
    dying = two.submit(partial(isolated, signal.raise_signal, signal.SIGKILL))
    with pytest.raises(BrokenExecutor, match="process exited unexpectedly: SIGKILL"):
        dying.result()
    assert sleeping.result() is None
    assert two.submit(partial(isolated, int, "7")).result() == 7


def sleep_forever(started: Path) -> None:
    started.touch()
    threading.Event().wait()


@pytest.mark.system
def test_running_calls_are_stopped_at_shutdown(tmp_path: Path) -> None:
    threads = set(threading.enumerate())
    with workers(1) as executor:
        future = executor.submit(partial(isolated, sleep_forever, tmp_path / "started"))
        while not (tmp_path / "started").exists():
            assert not future.done()
            time.sleep(0.01)
    with pytest.raises(CancelledError):
        future.result()
    assert set(threading.enumerate()) <= threads


def test_a_command_in_flight_at_the_end_receives_sigint(tmp_path: Path) -> None:
    started = tmp_path / "started"
    program = (
        "from harness.lifeline import interrupt_at_eof; interrupt_at_eof();"
        "import signal, sys, time; signal.signal(signal.SIGINT, lambda *_: sys.exit(7));"
        f"time.sleep(0.1); open({str(started)!r}, 'w'); time.sleep(60)"
    )
    with workers(1) as executor:
        future = executor.submit(partial(run_process, [sys.executable, "-c", program], os.environ))
        while not started.exists():
            assert not future.done()
            time.sleep(0.01)
    assert future.result() == (7, "", "")


def test_worker_exits_with_its_parent() -> None:
    """The worker must exit even if it is busy and its parent is killed with SIGKILL."""
    call = "import os, time; os.write(2, b'%d\\n' % os.getpid()); time.sleep(60)"
    text = (
        "from harness.campaigns.workers import isolated, workers\n"
        "from functools import partial\n"
        "with workers(1) as made:\n"
        f"    made.submit(partial(isolated, exec, {call!r})).result()\n"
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
    """Return whether a process has exited but has not been reaped."""
    with contextlib.suppress(FileNotFoundError):
        return ") Z " in Path(f"/proc/{process}/stat").read_text()
    return True


@pytest.mark.parametrize(
    ("address", "expected_error"),
    [
        ("", "expected an address"),
        ("localhost", "expected an address"),
        ("tcp://a:1", "Dask; install it with `pip install"),
    ],
)
def test_a_scheduler_needs_an_address_and_dask(
    address: str,
    expected_error: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setitem(sys.modules, "distributed", None)  # as if it were not installed
    with pytest.raises(UsageError, match=expected_error), workers(scheduler=address):
        pass
    assert run_command(["hunt", "--target", "memorydb", "--scheduler", address]) == 254
    err = capsys.readouterr().err
    assert expected_error in err
    assert err.count("\n") == 1


class SlowFinalizer:
    def __del__(self) -> None:
        time.sleep(0.3)  # Python discards a KeyboardInterrupt that is raised here


def leave_finalizer() -> None:
    garbage = SlowFinalizer()
    vars(garbage)["itself"] = garbage


def leave_thread() -> None:
    threading.Thread(target=threading.Event().wait).start()


@pytest.mark.system
@pytest.mark.parametrize(("call", "timeout_s"), [(leave_finalizer, None), (leave_thread, 0.1)])
def test_leftovers_of_a_call_do_not_block_the_replacement_of_its_worker(
    call: Callable[[], None],
    timeout_s: float | None,
    two: Executor,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("harness.campaigns.workers.MAX_CALLS_PER_WORKER", 2)
    monkeypatch.setattr("harness.campaigns.workers.EXIT_TIMEOUT_S", timeout_s)
    pid = isolated(os.getpid)
    isolated(call)
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)
