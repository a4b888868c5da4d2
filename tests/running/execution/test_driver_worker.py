"""A driver program's mistakes never become definite outcomes, and never outlast one operation."""

import asyncio
import json
import os
import shlex
import signal
import sys
from types import SimpleNamespace

import pytest

from harness import Database, Op, TargetOptions, UsageError
from harness.history.operations import DRIVER_FAILED, DRIVER_TIMED_OUT
from harness.running.execution import driver_worker
from harness.running.execution.driver_worker import DriverProcess, DriverWorker
from harness.running.execution.worker import WorkerOptions
from harness.workloads.register import Register
from tests.conftest import ROOT
from tests.support.exploration import random_for

pytestmark = pytest.mark.real
# What the program does after it has applied a write, and the outcome and error to record.
BEHAVIOURS = [
    ({}, "ok", ""),
    ({"print": "a library's warning"}, "ok", ""),
    ({"print": '{"level":"warn","error":"slow"}'}, "ok", ""),
    ({"print": '{"type":"ok"}'}, "info", "not a reply to a pending call"),
    ({"reply": {"type": "fail"}}, "fail", ""),
    ({"reply": {"type": "info", "error": "no leader"}}, "info", "no leader"),
    ({"reply": {"error": "no leader"}}, "fail", "no leader"),
    ({"reply": {"error": "connection reset"}}, "info", "connection reset"),
    ({"exit": 3}, "info", "driver failure: the driver program exited with code 3"),
    ({"print": "{garbage"}, "info", "driver failure: the driver program printed '{garbage'"),
    ({"print": '{"a":' * 5000}, "info", "driver failure: the driver program printed"),
    ({"print": "x" * 2_000_000}, "info", "longer than 64 KiB"),
    ({"reply": {"id": 0, "type": "ok"}}, "info", "not a reply to a pending call"),
    ({"reply": {"type": "okay"}}, "info", 'must reply with a "type"'),
    ({"reply": {"value": [0, 1]}}, "info", 'must reply with a "type"'),
    ({"reply": {"type": "ok", "error": "x"}}, "info", 'the type ok and an "error"'),
    ({"reply": {"type": "ok"}}, "info", "driver failure: the driver program completed write"),
    ({"sleep": 2.6}, "info", "timeout: the driver program did not reply within 2 s"),
    ({"print": "done", "sleep": 600}, "info", "printed 'done', which is not a JSON object"),
]


class WithoutServers(Database):
    def is_definite(self, message):
        return message == "no leader"


def worker_for(folder, *arguments):
    env = SimpleNamespace(nodes=("n1",), address=lambda node, seen_from: ("unused", 0))
    options = WorkerOptions(host="c1", timeout_s=2, keys_of=lambda op: ["k"], leaderless=True)
    command = shlex.join([sys.executable, "-S", *map(str, arguments)])
    process = DriverProcess(command, folder, env, None)
    return DriverWorker(lambda: process, WithoutServers(env, TargetOptions()), Register(), options)


def test_each_behaviour_affects_only_its_own_operation(nothing_left):
    register = nothing_left / "register"
    worker = worker_for(nothing_left, ROOT / "tests/drivers/file_register.py", register)

    async def main():
        shuffled = random_for("behaviours").sample(BEHAVIOURS, len(BEHAVIOURS))
        try:
            for value, (behaviour, outcome, error) in enumerate(shuffled):
                register.with_suffix(".json").write_text(json.dumps(behaviour))
                write = await worker.invoke(Op(0, 0, "invoke", 0, "write", [0, value]))
                assert (write.type, write.value) == (outcome, [0, value])
                assert error in (write.error or "")
                read = await worker.invoke(Op(0, 0, "invoke", 0, "read", [0, None]))
                assert (read.type, read.value) == ("ok", [0, value]), (write.error, read.error)
        finally:
            await worker.close()

    asyncio.run(main())


def test_an_exit_after_a_timeout_is_reported_once(nothing_left, monkeypatch):
    monkeypatch.setattr(driver_worker, "LATE_REPLY_S", 60)
    register = nothing_left / "register"
    register.with_suffix(".json").write_text(json.dumps({"sleep": 600}))
    worker = worker_for(nothing_left, ROOT / "tests/drivers/file_register.py", register)

    async def main():
        try:
            write = await worker.invoke(Op(0, 0, "invoke", 0, "write", [0, 1]))
            assert write.error.startswith(DRIVER_TIMED_OUT)
            os.killpg(worker._process._running[0].pid, signal.SIGKILL)
            return [await worker.invoke(Op(0, 0, "invoke", 0, "read", [0, None])) for _ in range(2)]
        finally:
            await worker.close()

    first, second = asyncio.run(main())
    assert (first.type, second.type) == ("fail", "ok")
    assert first.error.startswith(f"connect: {DRIVER_FAILED}")


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("import missing_library", "(?s)exited with code 1.*No module named 'missing_library'"),
        ("input(); input()", "did not reply within 2 s.*flush"),
    ],
)
def test_a_program_that_never_replies_is_a_usage_error(nothing_left, monkeypatch, code, message):
    monkeypatch.setattr(driver_worker, "START_TIMEOUT_S", 0)
    with pytest.raises(UsageError, match=message):
        asyncio.run(worker_for(nothing_left, "-c", code).connect())
