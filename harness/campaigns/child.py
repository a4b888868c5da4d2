"""A process that makes one call after the other for another one, which `harness.campaigns.workers`
starts.

When the other one has ended, however it did, this one stops what it does as at Ctrl-C: servers that
a run has started end with it.
"""

from __future__ import annotations

import contextlib
import pickle
import signal
import sys
import threading
from multiprocessing.connection import Connection
from queue import SimpleQueue
from typing import Any

from harness.inputs.code import said


def _read(line: Connection[Any, Any], calls: SimpleQueue[bytes]) -> None:
    """Pass calls on to the main thread, and interrupt it when there will be no more."""
    with contextlib.suppress(EOFError, OSError):
        while True:
            calls.put(line.recv_bytes())
    main = threading.main_thread().ident
    assert main is not None
    signal.pthread_kill(main, signal.SIGINT)  # a simulation may have another idea of our number


def _answered(call: bytes) -> bytes:
    """Return, pickled, whether a call returned, and what; else what it raised."""
    try:
        work, args = pickle.loads(call)
        return pickle.dumps((True, work(*args)))
    except Exception as e:
        try:
            pickle.loads(raised := pickle.dumps((False, e)))  # some can be written, but not read
        except Exception:
            raised = pickle.dumps((False, RuntimeError(said(e))))
        return raised


def _main(descriptor: str) -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)  # it may have been ignored
    line: Connection[Any, Any] = Connection(int(descriptor))
    calls: SimpleQueue[bytes] = SimpleQueue()
    threading.Thread(target=_read, args=(line, calls), daemon=True).start()
    with contextlib.suppress(KeyboardInterrupt, BrokenPipeError):
        while True:
            line.send_bytes(_answered(calls.get()))


if __name__ == "__main__":
    _main(*sys.argv[1:])
