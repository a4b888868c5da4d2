"""Lifelines: pipes that keep a child process from outliving its parent.

Only the parent holds the writing end, and never writes. The child's end therefore reaches EOF when
the parent closes the pipe or exits for any reason, including SIGKILL. Unlike a signal, EOF is not
lost while the child starts, and it occurs only once. Unlike PR_SET_PDEATHSIG, it works on macOS.

The pytest plugin loads this file by its path, so it imports only the standard library.
"""

from __future__ import annotations

import contextlib
import io
import os
import queue
import select
import signal
import subprocess
import sys
import threading
import weakref
from collections.abc import Iterator, Mapping
from typing import IO, TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

DESCRIPTOR_VARIABLE: Final = "_HARNESS_LIFELINE"
REPEAT_DELAY_S: Final = 0.05  # before a discarded interrupt is sent again
_KILL_GROUP_AT_EOF: Final = 'read -r line; kill -s KILL -- "-$1"'

_withheld_pipes: weakref.WeakSet[IO[Any]] = weakref.WeakSet()


# --- in the parent


class Lifeline:
    """The parent's handle to the pipe of one child that calls `interrupt_at_eof`.

    Start the child with `pass_fds=[lifeline.descriptor]` and `env=lifeline.environment(…)`.

    Attributes:
        descriptor: The reading end.
    """

    def __init__(self) -> None:
        self.descriptor, writing_end = os.pipe()
        self._reader = io.FileIO(self.descriptor, "r")
        self._writer = io.FileIO(writing_end, "w")
        withhold_from_forks(self._writer)

    def __enter__(self) -> Lifeline:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def environment(self, variables: Mapping[str, str]) -> dict[str, str]:
        """Return `variables` together with the variable that names the pipe to the child."""
        return {**variables, DESCRIPTOR_VARIABLE: str(self.descriptor)}

    def interrupt(self) -> None:
        """Interrupt the child, even if it has not started yet. Further calls have no effect."""
        self._writer.close()

    @property
    def is_interrupted(self) -> bool:
        return self._writer.closed

    def close(self) -> None:
        self._writer.close()
        self._reader.close()


def withhold_from_forks(pipe: IO[Any]) -> None:
    """Keep forked copies of this process, such as a user's `multiprocessing` workers, from holding
    a pipe open after this process has exited.
    """
    _withheld_pipes.add(pipe)


def _release_withheld_pipes() -> None:
    # The descriptors are redirected instead of closed, because file objects still refer to them.
    for pipe in _withheld_pipes:
        if not pipe.closed:
            _redirect_to_devnull(pipe.fileno())


def _redirect_to_devnull(descriptor: int) -> None:
    devnull = os.open(os.devnull, os.O_WRONLY)
    os.dup2(devnull, descriptor, inheritable=False)
    os.close(devnull)


os.register_at_fork(after_in_child=_release_withheld_pipes)


@contextlib.contextmanager
def group_killed_at_exit(group: int) -> Iterator[None]:
    """Kill a process group if this process exits during the block.

    This is for programs that cannot watch a lifeline themselves: a shell watches it for them.
    """
    with (
        Lifeline() as lifeline,
        subprocess.Popen(
            ["/bin/sh", "-c", _KILL_GROUP_AT_EOF, "harness-lifeline", str(group)],
            stdin=lifeline.descriptor,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # so that it survives a signal to this process's group
        ) as watcher,
    ):
        try:
            yield
        finally:
            watcher.kill()


# --- in the child


def interrupt_at_eof() -> None:
    """Send this process one SIGINT when its lifeline ends. Does nothing without a lifeline."""
    # The programs that this process starts inherit neither the variable nor the pipe.
    number = os.environ.pop(DESCRIPTOR_VARIABLE, None)
    if number is None:
        return
    descriptor = int(number)
    os.set_inheritable(descriptor, False)
    # The parent may have ignored SIGINT, and a child process inherits that setting.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # The parent may have been the reader of stderr, and a failed message must not abort healing.
    sys.stderr = io.TextIOWrapper(
        _LossyFile(2, "w", closefd=False),
        encoding=sys.getfilesystemencoding(),
        errors="backslashreplace",
        line_buffering=True,
    )
    threading.Thread(target=_watch, args=(descriptor,), name="lifeline", daemon=True).start()


class _LossyFile(io.FileIO):
    """A file that discards the output that it cannot write."""

    def write(self, data: ReadableBuffer, /) -> int:
        try:
            return super().write(data)
        except OSError:
            return memoryview(data).nbytes


def _watch(descriptor: int) -> None:
    """Wait for EOF, and interrupt the main thread.

    Python discards a `KeyboardInterrupt` that is raised in a finalizer. No user is there to press
    Ctrl-C again, so the signal is repeated in that case.
    """
    os.read(descriptor, 1)
    discarded = queue.SimpleQueue[None]()  # a simulation forbids waiting for a semaphore
    report_unraisable = sys.unraisablehook

    def on_unraisable(unraisable: sys.UnraisableHookArgs) -> None:
        if unraisable.exc_type is KeyboardInterrupt:
            discarded.put(None)
        else:
            report_unraisable(unraisable)

    sys.unraisablehook = on_unraisable
    main = threading.main_thread().ident
    assert main is not None
    while True:
        signal.pthread_kill(main, signal.SIGINT)  # not os.kill: a simulation may replace os.getpid
        discarded.get()
        # Let the hook return first, because an exception in the hook would be discarded too.
        select.select([], [], [], REPEAT_DELAY_S)  # a simulation forbids `time.sleep`
