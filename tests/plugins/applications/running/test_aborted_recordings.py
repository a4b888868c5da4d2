"""An aborted run leaves neither private values nor a part of its recording in the history."""

import asyncio
import contextlib
import sys

import pytest

from harness import pipeline
from harness.errors import EnvironmentFailed
from harness.history.events import Doubt
from harness.history.files import read_history
from harness.history.operations import Op
from harness.history.recorder import Recorder
from harness.plugins.applications.running import traffic
from harness.results import plan_run
from harness.spec import Spec
from tests.conftest import require_server_binary


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_recording_is_written_completely_or_not_at_all(tmp_path, is_interrupted):
    def operations():
        for process in range(2000):  # more than the writer buffers
            yield Op(index=0, time=2, process=process, type="invoke", f="write", value=1)
        if is_interrupted:
            raise KeyboardInterrupt

    async def record():
        with contextlib.closing(Recorder(tmp_path / "history")) as recorder:
            recorder.note(Doubt(what="written"), 0)
            recorder.hold()
            recorder.note(Doubt(what="held"), 1)
            with contextlib.suppress(KeyboardInterrupt), recorder.undone_if_interrupted():
                recorder.release(operations())

    asyncio.run(record())
    history, _ = read_history(tmp_path / "history")
    assert [op.index for op in history] == [*range(4 if is_interrupted else 2004)]


@pytest.mark.real
@pytest.mark.parametrize("keep_values", [False, True])
def test_long_values_are_removed_after_a_failed_execution(tmp_path, monkeypatch, keep_values):
    require_server_binary("redis-7.0", "valkey-9.1")

    async def fail(run):
        raise EnvironmentFailed("cannot heal")

    monkeypatch.setattr(traffic, "heal", fail)
    program = tmp_path / "app.py"
    program.write_text(
        "import os, redis; redis.from_url(os.environ['REDIS_URL']).append('k', 'secret' * 50)"
    )
    spec = Spec(
        target="redis",
        nodes=1,
        application=f"{sys.executable} {program}",
        time_limit_s=60,
        keep_values=keep_values,
    )
    folder = plan_run(tmp_path / "results", "failed")
    with pytest.raises(EnvironmentFailed, match="cannot heal"):
        pipeline.run(spec, folder)
    history = folder.history.read_text()
    assert "APPEND" in history
    assert ("secret" * 50 in history) == keep_values
