"""The entry point of `python -m harness` and of the `harness` command.

The command-line modules are imported inside `main`, so that Ctrl-C during the import is handled.
"""

import contextlib
import gc
import os
import signal
import sys
from types import FrameType

# The threshold of the youngest GC generation. With Python's default of 700, a run would repeatedly
# scan the modules that it imports later, and its history.
GC_THRESHOLD_OBJECTS = 20_000


def _raise_sigint(number: int, frame: FrameType | None) -> None:
    signal.raise_signal(signal.SIGINT)


def _resume_collection() -> None:
    """Enable garbage collection, but exempt the imported modules, which are never freed."""
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD_OBJECTS)
    gc.enable()


def main() -> None:
    """Run the command line and exit with its exit code.

    SIGTERM and SIGHUP count as Ctrl-C unless they are ignored. The first signal stops the servers
    before the history is checked, and a second signal skips the checks. A run that a matrix or
    pytest has started also treats the exit of its parent as Ctrl-C.
    """
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_DFL:
            signal.signal(number, _raise_sigint)
    # A shell starts background jobs with SIGINT ignored, but stopping a run relies on that signal.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if sys.stderr is None:  # after `2>&-`, the next file to be opened would receive its output
        sys.stderr = os.fdopen(os.open(os.devnull, os.O_WRONLY), "w")
        os.set_inheritable(sys.stderr.fileno(), True)
    gc.disable()  # imports create many objects, but almost no garbage
    try:
        from harness.inputs.search_path import move_user_paths_last

        move_user_paths_last()
        from harness.inputs.lazy_imports import import_lazily, may_import_lazily

        if may_import_lazily(sys.argv[1:]):
            import_lazily()
        from harness.lifeline import interrupt_at_eof

        interrupt_at_eof()
        from harness.cli import run_command

        code = run_command(sys.argv[1:], after_imports=_resume_collection)
    except KeyboardInterrupt:
        from harness.verdicts import INTERRUPTED

        with contextlib.suppress(OSError):
            os.write(sys.stderr.fileno(), b"harness: interrupted\n")
        code = INTERRUPTED
    gc.freeze()  # Python collects garbage several times at exit, which only delays the exit
    sys.exit(code)


if __name__ == "__main__":
    main()
