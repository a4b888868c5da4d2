"""Where the runs of a hunt happen: on this machine, or on the workers of a Dask scheduler.

A simulated run replaces the clocks and the sockets of its whole process, and a run may end that. So
`alone` makes each call in a process that has nothing else to do. Any `concurrent.futures.Executor`
can call it: threads of this process, or workers elsewhere.
"""

from __future__ import annotations

import contextlib
import importlib
import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import (
    FIRST_COMPLETED,
    BrokenExecutor,
    CancelledError,
    Executor,
    Future,
    ThreadPoolExecutor,
    wait,
)
from dataclasses import dataclass
from itertools import islice
from multiprocessing import Pipe
from typing import Any, TypeVar

from harness.errors import Unreachable, UsageError
from harness.inputs.search_path import python_command, with_users_path

T = TypeVar("T")
Task = TypeVar("Task")
ANSWER_S = 10  # in which a scheduler has to answer
GONE = "lost the connection to the Dask scheduler; continue with --resume"
TRIES = 3  # of a call whose process ends
_ADDRESS = re.compile(r"(tcp|tls)://.+:\d+")


@dataclass(frozen=True)
class Workers:
    """Who runs. `count`: returns how many runs they make at a time, which may change."""

    executor: Executor
    count: Callable[[], int]


class _Child:
    """A process that makes calls, see `harness.campaigns.child`."""

    def __init__(self) -> None:
        self._interrupted = False
        self._line, theirs = Pipe()
        with theirs:
            # A session of its own: the terminal's Ctrl-C reaches it through this process, once.
            self._process = subprocess.Popen(
                python_command("harness.campaigns.child", str(theirs.fileno())),
                pass_fds=[theirs.fileno()], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                start_new_session=True, env=with_users_path(),
            )  # fmt: skip

    def call(self, work: Callable[..., T], *args: Any) -> T:
        """Return what a function returns there. Raises what it raises, `BrokenExecutor` if the
        process ends by itself, and `CancelledError` if it was interrupted."""
        try:
            self._line.send((work, args))
            returned, what = self._line.recv()
        except (EOFError, OSError) as e:
            self.end()
            if self._interrupted:
                raise CancelledError from e
            code = self._process.returncode
            how = signal.Signals(-code).name if code < 0 else f"exit code {code}"
            raise BrokenExecutor(f"the worker process exited unexpectedly: {how}") from e
        if not returned:
            raise what
        made: T = what
        return made

    @property
    def ended(self) -> bool:
        return self._process.poll() is not None

    def interrupt(self) -> None:
        self._interrupted = True
        self._process.send_signal(signal.SIGINT)

    def end(self) -> None:
        """Wait until it has ended, which it does when the line is closed."""
        self._line.close()
        self._process.wait()


_idle: list[_Child] = []
_busy: set[_Child] = set()


def alone(work: Callable[..., T], *args: Any) -> T:
    """Call a function in a process in which nothing else happens, and which is used again. The
    function, its arguments and its result must be picklable. If the process ends, another one is
    tried. Raises as `_Child.call`."""
    for _ in range(TRIES - 1):
        with contextlib.suppress(BrokenExecutor):
            return _once(work, *args)
    return _once(work, *args)


def _once(work: Callable[..., T], *args: Any) -> T:
    try:
        child = _idle.pop()
    except IndexError:
        child = _Child()
    _busy.add(child)
    try:
        return child.call(work, *args)
    finally:
        _busy.discard(child)
        if not child.ended:
            _idle.append(child)


@contextlib.contextmanager
def workers(at_once: int | None = None, scheduler: str | None = None) -> Iterator[Workers]:
    """Yield who runs: `at_once` processes here, by default one for each processor; or the workers
    of a Dask scheduler, at most `at_once` of them. What still runs at the end of the block is
    stopped. Raises `HarnessError`."""
    if scheduler is not None:
        with _of_dask(scheduler) as client:
            yield Workers(client.get_executor(pure=False), lambda: _threads(client, at_once))
        return
    count = at_once or os.cpu_count() or 1
    pool = ThreadPoolExecutor(count)
    try:
        yield Workers(pool, lambda: count)
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
        for child in [*_busy]:
            child.interrupt()
        pool.shutdown()
        while _idle:
            _idle.pop().end()


def each(
    workers: Workers, work: Callable[[Task], T], tasks: Iterable[Task]
) -> Iterator[tuple[Task, T]]:
    """Yield tasks with what `work` returned for them, as they end. Raises what it raises."""
    left, running = iter(tasks), dict[Future[T], Task]()
    while True:
        for task in islice(left, max(0, workers.count() - len(running))):
            running[workers.executor.submit(alone, work, task)] = task
        if not running:
            return
        for future in wait(running, return_when=FIRST_COMPLETED).done:
            yield running.pop(future), future.result()


def _threads(client: Any, most: int | None) -> int:
    """Return how many calls the workers make at a time. While there are none the scheduler keeps
    one for the first that comes."""
    try:
        found = max(1, sum(client.nthreads().values()))
    except OSError as e:
        raise Unreachable(GONE) from e
    return found if most is None else min(found, most)


@contextlib.contextmanager
def _of_dask(address: str) -> Iterator[Any]:
    """Yield a client of a Dask scheduler."""
    if not _ADDRESS.fullmatch(address):
        raise UsageError(f"--scheduler {address}: expected an address such as tcp://host:8786")
    try:
        dask = importlib.import_module("distributed")
    except ImportError as e:
        raise UsageError(
            "--scheduler requires Dask; install it with `pip install distributed`"
        ) from e
    try:
        client = dask.Client(address, timeout=ANSWER_S, set_as_default=False)
    except (OSError, ValueError) as e:  # a TimeoutError is an OSError
        raise Unreachable(
            f"--scheduler {address}: cannot connect to a Dask scheduler at this address"
        ) from e
    with client:
        yield client
