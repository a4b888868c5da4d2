"""A child process receives one interrupt when its lifeline ends."""

import os
import subprocess
import sys

import pytest

from harness.lifeline import DESCRIPTOR_VARIABLE, Lifeline, group_killed_at_exit

pytestmark = pytest.mark.system
INTERRUPTED = 7
CHILD = """
import os, signal, sys, time
from harness.lifeline import interrupt_at_eof

def wait_for_interrupt():
    print(flush=True)
    # Python handles a signal that arrives just before a sleep only after that sleep.
    for _ in range(600):
        time.sleep(0.1)

class SlowFinalizer:
    def __del__(self):
        wait_for_interrupt()

signal.signal(signal.SIGINT, signal.SIG_IGN)  # as in a shell's background job
try:
    interrupt_at_eof()
    {before}
    wait_for_interrupt()
except KeyboardInterrupt:
    print("healing", file=sys.stderr)
    sys.exit({code})
"""


def start_child(lifeline: Lifeline, before: str = "") -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-c", CHILD.format(before=before, code=INTERRUPTED)],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=lifeline.environment(os.environ),
        pass_fds=[lifeline.descriptor],
    )


def test_interrupt_before_the_start_is_not_lost() -> None:
    with Lifeline() as lifeline:
        lifeline.interrupt()
        with start_child(lifeline) as child:
            assert child.wait() == INTERRUPTED


def test_child_finishes_although_its_stderr_is_broken() -> None:
    with Lifeline() as lifeline, start_child(lifeline) as child:
        child.stdout.readline()
        child.stderr.close()
        lifeline.interrupt()
        assert child.wait() == INTERRUPTED


def test_interrupt_that_a_finalizer_discards_is_repeated() -> None:
    with Lifeline() as lifeline, start_child(lifeline, "SlowFinalizer()") as child:
        child.stdout.readline()
        lifeline.interrupt()
        assert child.wait() == INTERRUPTED


def test_grandchildren_inherit_neither_the_pipe_nor_its_variable() -> None:
    with Lifeline() as lifeline:
        script = f"test -e /dev/fd/{lifeline.descriptor}; echo $? ${DESCRIPTOR_VARIABLE}"
        with start_child(lifeline, f"os.system({script!r})") as child:
            line = child.stdout.readline()
            child.stdout.readline()  # the child ignores SIGINT until `os.system` has returned
            lifeline.interrupt()
            assert child.wait() == INTERRUPTED
    assert line == "1\n"


def test_group_survives_the_normal_end_of_the_block() -> None:
    with (
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, start_new_session=True) as process,
        group_killed_at_exit(process.pid),
    ):
        pass
    assert process.returncode == 0
