"""A problem of the harness itself neither changes a verdict's exit code nor looks like one."""

import asyncio
import os
import subprocess
import sys

import pytest

from harness.history import LINE_BYTES_MAX, read_history
from harness.history.events import Doubt
from harness.history.recorder import Recorder
from tests.support.exploration import soak


@pytest.mark.slow
@pytest.mark.parametrize("redirection", ["", "2>/dev/full", "2>&-"])
@pytest.mark.parametrize(("read", "code"), [("1", 0), soak("2", 1), ("1,1,1,1,1", 254)])
def test_an_unwritable_standard_error_changes_no_exit_code(tmp_path, redirection, read, code):
    rows = f"client,op,value,start_ms,end_ms\na,write,1,0,5\nb,read,{read},7,9\nb,read,1,10,12\n"
    (tmp_path / "history.csv").write_text(rows)
    reader, writer = os.pipe()
    os.close(reader)
    command = f'"$0" -m harness check --model register history.csv >/dev/null {redirection}'
    done = subprocess.run(
        ["sh", "-c", command, sys.executable], cwd=tmp_path, stderr=writer, check=False
    )
    os.close(writer)
    assert done.returncode == code


def test_an_event_of_any_size_is_recorded(tmp_path):
    async def record():
        recorder = Recorder(tmp_path / "history.jsonl")
        recorder.note(Doubt(what="x" * 3 * LINE_BYTES_MAX), 0)
        recorder.close()

    asyncio.run(record())
    history, _ = read_history(tmp_path / "history.jsonl")
    assert "x" * 3 * LINE_BYTES_MAX in repr([op.value for op in history])
