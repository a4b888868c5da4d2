"""Parallel executors: threads on this machine, or the workers of a Dask scheduler.

A simulated run replaces the clocks and sockets of its whole process, and a run may crash that
process. A job's thread therefore starts the run in a child process, with `isolated` or
`run_process`, and waits. Each child has its own session, so the terminal's Ctrl-C misses it. It is
interrupted exactly once, through its `Lifeline`: when its job is cancelled, or when this process
exits for any reason. Files are transferred as archives, so workers need no shared disk.

The child processes of `isolated` run this module as their main program.
"""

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
from contextvars import ContextVar
from functools import partial
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import Any

from harness.campaigns.engine import Executor
from harness.campaigns.load import AdaptiveJobs
from harness.errors import Unreachable, UsageError
from harness.inputs.search_path import python_command, with_users_path
from harness.inputs.user_errors import describe_exception
from harness.lifeline import Lifeline, interrupt_at_eof

CONNECT_TIMEOUT_S = 10
EXIT_TIMEOUT_S = 10  # for an idle worker process
DASK_POLL_S = 0.1  # between checks that a job on a Dask worker still has a client
DASK_IDLE_S = 2.0  # how long a worker process on a Dask worker may wait for another job
SCHEDULER_LOST = "lost the connection to the Dask scheduler; continue with --resume"
MAX_ATTEMPTS = 3  # attempts of a call whose worker process dies
# A worker is then replaced, which frees the caches of models and any leak in a user's target.
MAX_CALLS_PER_WORKER = 100
_SCHEDULER_ADDRESS = re.compile(r"(tcp|tls)://.+:\d+")

_idle_workers: list[_Worker] = []
_current_scope: ContextVar[_CancelScope] = ContextVar("cancel_scope")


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
    scope = _CancelScope()

    def submit(call: Callable[[], Any]) -> Future[Any]:
        return pool.submit(scope.run, call)

    try:
        if jobs is None:
            yield Executor(submit, lambda: capacity)
        else:
            yield Executor(submit, lambda: jobs.count, record_usage=jobs.record)
    finally:
        scope.cancel()
        pool.shutdown(cancel_futures=True)
        _close_idle_workers()


class _CancelScope:
    """Interrupts the child processes of a set of jobs, including those that start later."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._is_cancelled = False
        self._lifelines: set[Lifeline] = set()

    def run[T](self, call: Callable[[], T]) -> T:
        """Execute a job in this scope."""
        token = _current_scope.set(self)
        try:
            return call()
        finally:
            _current_scope.reset(token)

    def cancel(self) -> None:
        with self._lock:
            self._is_cancelled = True
            for lifeline in self._lifelines:
                lifeline.interrupt()

    @contextlib.contextmanager
    def including(self, lifeline: Lifeline) -> Iterator[None]:
        """Include a child process during the block. Raises `CancelledError` after `cancel`."""
        with self._lock:
            if self._is_cancelled:
                raise CancelledError
            self._lifelines.add(lifeline)
        try:
            yield
        finally:
            with self._lock:
                self._lifelines.remove(lifeline)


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
            future = executor.submit(_run_on_dask_worker, call)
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


def _run_on_dask_worker[T](call: Callable[[], T]) -> T:
    """Execute a job, and interrupt it if the command that submitted it exits.

    The scheduler cancels the tasks of a client that has disconnected. A Dask worker cannot stop a
    thread, so it only changes the task's state.
    """
    worker = importlib.import_module("distributed").get_worker()
    task = worker.state.tasks[worker.get_current_task()]
    scope, finished = _CancelScope(), threading.Event()

    def watch_task() -> None:
        while not finished.wait(DASK_POLL_S):
            if task.state == "cancelled":
                scope.cancel()

    threading.Thread(target=watch_task, daemon=True).start()
    try:
        return scope.run(call)
    finally:
        finished.set()
        # A Dask worker outlives the command, and is not notified of the command's last job.
        _start_timer(DASK_IDLE_S, _close_idle_workers)


def _start_timer(delay_s: float, function: Callable[[], object]) -> None:
    """Call a function after a delay, unless this process exits first."""
    timer = threading.Timer(delay_s, function)
    timer.daemon = True
    timer.start()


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


def collect_files[T](function: Callable[..., T], *args: Any) -> tuple[T, bytes]:
    """Call `function(*args, folder)` with a temporary folder. Return the result and an archive of
    the folder."""
    with tempfile.TemporaryDirectory(prefix="harness-job-") as name:
        folder = Path(name).resolve()
        return function(*args, folder), pack(folder)


# --- child processes


def _cancellable(lifeline: Lifeline) -> contextlib.AbstractContextManager[None]:
    """Interrupt a child process if the current job is cancelled during the block."""
    return _current_scope.get(_CancelScope()).including(lifeline)


def run_process(
    argv: Sequence[str], env: Mapping[str, str], on_stderr: Callable[[str], None] | None = None
) -> tuple[int, str, str]:
    """Run a command once, and return its exit code, stdout and stderr.

    The command must call `interrupt_at_eof`, as `harness` does. `on_stderr` receives each line of
    stderr as soon as it is written.
    """
    lines = []
    with (
        tempfile.TemporaryFile("w+") as stdout,  # a pipe could fill up while stderr is read
        Lifeline() as lifeline,
        _cancellable(lifeline),
    ):
        with subprocess.Popen(
            argv,
            stdout=stdout,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
            env=lifeline.environment(env),
            pass_fds=[lifeline.descriptor],
        ) as process:
            for line in process.stderr or ():
                lines.append(line)
                if on_stderr is not None:
                    on_stderr(line)
        stdout.seek(0)
        return process.returncode, stdout.read(), "".join(lines)


def isolated[T](function: Callable[..., T], *args: Any) -> T:
    """Call a function in a reusable worker process, and retry if that process dies.

    The function, its arguments and its result must be picklable. Raises the same exceptions as
    `_Worker.call`.
    """
    for _ in range(MAX_ATTEMPTS - 1):
        with contextlib.suppress(BrokenExecutor):
            return _call_worker(function, *args)
    return _call_worker(function, *args)


def _call_worker[T](function: Callable[..., T], *args: Any) -> T:
    try:
        worker = _idle_workers.pop()
    except IndexError:
        worker = _Worker()
    try:
        with _cancellable(worker.lifeline):
            return worker.call(function, *args)
    finally:
        if worker.is_reusable():
            _idle_workers.append(worker)
        else:
            worker.close()


def _close_idle_workers() -> None:
    with contextlib.suppress(IndexError):  # another thread may take the last worker
        while True:
            _idle_workers.pop().close()


class _Worker:
    """A child process that runs `_serve_calls` and executes one call at a time."""

    def __init__(self) -> None:
        self.calls = 0
        self.lifeline = Lifeline()
        self._pipe, child_end = Pipe()
        with child_end:
            self._process = subprocess.Popen(
                python_command(__name__, str(child_end.fileno())),
                pass_fds=[child_end.fileno(), self.lifeline.descriptor],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                start_new_session=True,
                env=self.lifeline.environment(with_users_path()),
            )

    def call[T](self, function: Callable[..., T], *args: Any) -> T:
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
            was_interrupted = self.lifeline.is_interrupted
            self.close()
            if was_interrupted:
                raise CancelledError from e
            code = self._process.returncode
            how = signal.Signals(-code).name if code < 0 else f"exit code {code}"
            raise BrokenExecutor(f"the worker process exited unexpectedly: {how}") from e
        if not succeeded:
            raise value
        result: T = value
        return result

    def is_reusable(self) -> bool:
        return (
            self._process.poll() is None
            and not self.lifeline.is_interrupted
            and self.calls < MAX_CALLS_PER_WORKER
        )

    def close(self) -> None:
        """Close the pipe, which stops the process, and wait for its exit."""
        self._pipe.close()
        try:
            self._process.wait(EXIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:  # a user's code may have left a thread running
            self._process.kill()
            self._process.wait()
        self.lifeline.close()


def _serve_calls(descriptor: str) -> None:
    """Execute the calls that arrive on a pipe; the main function of a worker process.

    If the parent exits for any reason, the current call is interrupted as by Ctrl-C, so that it
    stops the servers that it has started.
    """
    pipe: Connection[Any, Any] = Connection(int(descriptor))
    # When the parent exits, the pipe and the lifeline end in either order.
    with contextlib.suppress(KeyboardInterrupt):
        interrupt_at_eof()
        with contextlib.suppress(EOFError, OSError):
            while True:
                reply = _execute_pickled_call(pipe.recv_bytes())
                # A run leaves reference cycles in the oldest generation, which is rarely collected.
                gc.collect()
                pipe.send_bytes(reply)
        signal.signal(signal.SIGINT, signal.SIG_IGN)
    # A user's code may have left a thread running, and the parent may not be there to kill this
    # process.
    _start_timer(EXIT_TIMEOUT_S, partial(os._exit, 1))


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
