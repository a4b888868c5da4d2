"""Parallel executors: threads on this machine, or the workers of a Dask scheduler.

A simulated run replaces the clocks and sockets of its whole process, and a run may crash that
process. A job's thread therefore starts the run in a child process, with `isolated` or
`run_process`, and waits. Each child has its own session, so the terminal's Ctrl-C reaches it
exactly once, forwarded by this process. Files are transferred as archives, so workers need no
shared disk.

The child processes of `isolated` run this module as their main program.
"""

from __future__ import annotations

import contextlib
import gc
import importlib
import io
import os
import pickle
import re
import signal
import subprocess
import sys
import tempfile
import threading
import zipfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import BrokenExecutor, CancelledError, Future, ThreadPoolExecutor
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from queue import SimpleQueue
from typing import Any, TypeVar

from harness.campaigns.engine import Executor
from harness.campaigns.load import AdaptiveJobs
from harness.errors import Unreachable, UsageError
from harness.inputs.search_path import python_command, with_users_path
from harness.inputs.user_errors import describe_exception

T = TypeVar("T")
CONNECT_TIMEOUT_S = 10
EXIT_TIMEOUT_S = 10  # for an idle worker process
SCHEDULER_LOST = "lost the connection to the Dask scheduler; continue with --resume"
MAX_ATTEMPTS = 3  # attempts of a call whose worker process dies
# A worker is then replaced, which frees the caches of models and any leak in a user's target.
MAX_CALLS_PER_WORKER = 100
_SCHEDULER_ADDRESS = re.compile(r"(tcp|tls)://.+:\d+")

_idle_workers: list[_Worker] = []
_interrupt_callbacks: set[Callable[[], None]] = set()  # one per child process that has a job


@contextlib.contextmanager
def workers(
    at_once: int | None = None, scheduler: str | None = None, *, adaptive: bool = False
) -> Iterator[Executor]:
    """Yield an executor. Jobs that are in flight at the end of the block are interrupted.

    Args:
        at_once: The maximum number of parallel jobs. By default, one per CPU or Dask thread.
        scheduler: The address of a Dask scheduler; None for this machine.
        adaptive: Whether the default on this machine follows the measured load instead.

    Raises `HarnessError`.
    """
    if scheduler is not None:
        with _connect_to_scheduler(scheduler) as client:
            yield _dask_executor(client, at_once)
        return
    capacity = at_once or os.cpu_count() or 1
    jobs = AdaptiveJobs() if adaptive and at_once is None else None
    pool = ThreadPoolExecutor(capacity if jobs is None else jobs.maximum)
    try:
        if jobs is None:
            yield Executor(pool.submit, lambda: capacity)
        else:
            yield Executor(pool.submit, lambda: jobs.count, record_usage=jobs.record)
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
        for interrupt in [*_interrupt_callbacks]:
            interrupt()
        pool.shutdown()
        while _idle_workers:
            _idle_workers.pop().close()


# --- Dask


def _connect_to_scheduler(address: str) -> Any:
    """Return a client of a Dask scheduler."""
    if not _SCHEDULER_ADDRESS.fullmatch(address):
        raise UsageError(f"--scheduler {address}: expected an address such as tcp://host:8786")
    try:
        dask = importlib.import_module("distributed")
    except ImportError as e:
        raise UsageError(
            "--scheduler requires Dask; install it with `pip install distributed`"
        ) from e
    try:
        return dask.Client(address, timeout=CONNECT_TIMEOUT_S, set_as_default=False)
    except (OSError, ValueError) as e:  # a TimeoutError is an OSError
        raise Unreachable(
            f"--scheduler {address}: cannot connect to a Dask scheduler at this address"
        ) from e


def _dask_executor(client: Any, at_once: int | None) -> Executor:
    # Without `pure=False`, Dask would merge identical calls and reuse their result.
    executor = client.get_executor(pure=False)

    def submit(call: Callable[[], Any]) -> Future[Any]:
        future: Future[Any] = Future()
        try:
            future = executor.submit(call)
        except Exception:  # the client has closed: fail like the jobs that were in flight
            future.set_exception(CancelledError(SCHEDULER_LOST))
        return future

    def capacity() -> int:
        try:
            # Without workers, the scheduler queues one job for the first worker that joins.
            threads: int = max(1, sum(client.nthreads().values()))
        except OSError as e:
            raise Unreachable(SCHEDULER_LOST) from e
        return threads if at_once is None else min(threads, at_once)

    return Executor(submit, capacity, is_remote=True)


# --- files


def pack(folder: Path) -> bytes:
    """Return an archive of the files in a folder, without symbolic links."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
        for path in sorted(folder.rglob("*")):
            if path.is_file() and not path.is_symlink():
                archive.write(path, path.relative_to(folder))
    return buffer.getvalue()


def unpack(files: bytes, folder: Path) -> None:
    """Extract an archive from `pack` into a folder."""
    folder.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(io.BytesIO(files)) as archive:
        archive.extractall(folder)


def collect_files(function: Callable[..., T], *args: Any) -> tuple[T, bytes]:
    """Call `function(*args, folder)` with a temporary folder. Return the result and an archive of
    the folder."""
    with tempfile.TemporaryDirectory(prefix="harness-job-") as name:
        folder = Path(name).resolve()
        return function(*args, folder), pack(folder)


# --- child processes


@contextlib.contextmanager
def _register_interrupt(interrupt: Callable[[], None]) -> Iterator[None]:
    """Register a callback that `workers` uses to interrupt a child process during the block."""
    _interrupt_callbacks.add(interrupt)
    try:
        yield
    finally:
        _interrupt_callbacks.discard(interrupt)


def run_process(
    argv: Sequence[str], env: Mapping[str, str], on_stderr: Callable[[str], None] | None = None
) -> tuple[int, str, str]:
    """Run a command once, and return its exit code, stdout and stderr.

    `on_stderr` receives each line of stderr as soon as it is written.
    """
    lines = []
    with tempfile.TemporaryFile("w+") as stdout:  # a pipe could fill up while stderr is read
        process = subprocess.Popen(
            argv, stdout=stdout, stderr=subprocess.PIPE, text=True, start_new_session=True, env=env
        )
        with _register_interrupt(lambda: process.send_signal(signal.SIGINT)), process:
            for line in process.stderr or ():
                lines.append(line)
                if on_stderr is not None:
                    on_stderr(line)
        stdout.seek(0)
        return process.returncode, stdout.read(), "".join(lines)


def isolated(function: Callable[..., T], *args: Any) -> T:
    """Call a function in a reusable worker process, and retry if that process dies.

    The function, its arguments and its result must be picklable. Raises the same exceptions as
    `_Worker.call`.
    """
    for _ in range(MAX_ATTEMPTS - 1):
        with contextlib.suppress(BrokenExecutor):
            return _call_worker(function, *args)
    return _call_worker(function, *args)


def _call_worker(function: Callable[..., T], *args: Any) -> T:
    try:
        worker = _idle_workers.pop()
    except IndexError:
        worker = _Worker()
    try:
        with _register_interrupt(worker.interrupt):
            return worker.call(function, *args)
    finally:
        if worker.is_alive() and worker.calls < MAX_CALLS_PER_WORKER:
            _idle_workers.append(worker)
        else:
            worker.close()


class _Worker:
    """A child process that runs `_serve_calls` and executes one call at a time."""

    def __init__(self) -> None:
        self.calls = 0
        self._interrupted = False
        self._pipe, child_end = Pipe()
        with child_end:
            self._process = subprocess.Popen(
                python_command(__name__, str(child_end.fileno())), pass_fds=[child_end.fileno()],
                stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, start_new_session=True,
                env=with_users_path(),
            )  # fmt: skip

    def call(self, function: Callable[..., T], *args: Any) -> T:
        """Call a function in the child process, and return its result or raise its exception.

        Raises:
            BrokenExecutor: The process died.
            CancelledError: The process was interrupted.
        """
        self.calls += 1
        try:
            self._pipe.send((function, args))
            succeeded, value = self._pipe.recv()
        except (EOFError, OSError) as e:
            self.close()
            if self._interrupted:
                raise CancelledError from e
            code = self._process.returncode
            how = signal.Signals(-code).name if code < 0 else f"exit code {code}"
            raise BrokenExecutor(f"the worker process exited unexpectedly: {how}") from e
        if not succeeded:
            raise value
        result: T = value
        return result

    def is_alive(self) -> bool:
        return self._process.poll() is None

    def interrupt(self) -> None:
        self._interrupted = True
        self._process.send_signal(signal.SIGINT)

    def close(self) -> None:
        """Close the pipe, which stops the process, and wait for its exit."""
        self._pipe.close()
        try:
            self._process.wait(EXIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:  # a user's code may have left a thread running
            self._process.kill()
            self._process.wait()


def _serve_calls(descriptor: str) -> None:
    """Execute the calls that arrive on a pipe; the main function of a worker process.

    If the parent exits for any reason, the current call is interrupted as by Ctrl-C, so that it
    stops the servers that it has started.
    """
    # The parent may have ignored SIGINT, and a child process inherits that setting.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    pipe: Connection[Any, Any] = Connection(int(descriptor))
    calls: SimpleQueue[bytes] = SimpleQueue()
    threading.Thread(target=_receive_calls, args=(pipe, calls), daemon=True).start()
    with contextlib.suppress(KeyboardInterrupt, BrokenPipeError):
        while call := calls.get():
            reply = _execute_pickled_call(call)
            # A run leaves reference cycles in the oldest generation, which is rarely collected.
            # Collect before replying, because a finalizer would swallow the parent's next SIGINT.
            gc.collect()
            pipe.send_bytes(reply)


def _receive_calls(pipe: Connection[Any, Any], calls: SimpleQueue[bytes]) -> None:
    """Queue calls for the main thread, and interrupt that thread when the pipe closes."""
    with contextlib.suppress(EOFError, OSError):
        while True:
            calls.put(pipe.recv_bytes())
    main = threading.main_thread().ident
    assert main is not None
    signal.pthread_kill(main, signal.SIGINT)  # not os.kill: a simulation may replace os.getpid
    calls.put(b"")  # stops the main thread even if the interrupt is swallowed


def _execute_pickled_call(call: bytes) -> bytes:
    """Execute a pickled call. Return (True, result) or (False, exception), pickled."""
    try:
        function, args = pickle.loads(call)
        return pickle.dumps((True, function(*args)))
    except Exception as e:
        try:
            pickle.loads(reply := pickle.dumps((False, e)))  # some exceptions cannot be unpickled
        except Exception:
            reply = pickle.dumps((False, RuntimeError(describe_exception(e))))
        return reply


if __name__ == "__main__":
    _serve_calls(*sys.argv[1:])
