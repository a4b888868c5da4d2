"""`terminate` lets a server shut down, kills it after the grace period, and is not a crash."""

import asyncio
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import redis

from harness.environments.processes import ProcessManager
from harness.environments.protocol import Exit, ProcessSpec
from harness.environments.ssh import scripts
from harness.nemesis import catalogue
from harness.plugins.applications.background.database import Database
from harness.results import Run
from harness.running.building.assembly import assemble
from harness.running.context import RunContext
from harness.running.execution.record import data_loss_warning
from harness.spec import Spec
from tests.support.conditions import wait_until

# A server whose child records a SIGTERM. The argument is the handler.
SERVER = """
import os, signal, sys, time
if os.fork() == 0:
    signal.signal(signal.SIGTERM, lambda *_: open("child signalled", "w"))
    time.sleep(60)
    os._exit(0)
signal.signal(signal.SIGTERM, eval(sys.argv[1]))
open("ready", "w")
time.sleep(60)
"""
HANDLERS = [
    ("lambda *_: os._exit(0)", 0, True),
    ("signal.SIG_DFL", -15, True),
    ("lambda *_: os._exit(3)", 3, False),
    ("lambda *_: os.kill(os.getpid(), signal.SIGKILL)", -9, False),
]


@pytest.mark.real
@pytest.mark.parametrize(("handler", "code", "expected"), HANDLERS)
def test_only_a_successful_shutdown_is_expected(
    handler: str, code: int, expected: bool, tmp_path: Path
) -> None:
    exits: list[Exit] = []
    manager, data = ProcessManager(tmp_path, exits, lambda: 0), tmp_path / "data" / "n1"

    async def main() -> None:
        argv = [sys.executable, "-IS", "-c", SERVER, handler]
        await manager.start(ProcessSpec(name="n1", node="n1", argv=argv))
        try:
            await asyncio.to_thread(wait_until, (data / "ready").exists)
            manager.terminate("n1")
            await asyncio.to_thread(wait_until, lambda: manager.state("n1") == "dead")
        finally:
            await manager.kill("n1")

    asyncio.run(main())
    assert [(each.code, each.expected) for each in exits] == [(code, expected)]
    assert not (data / "child signalled").exists()


@pytest.mark.real
@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_the_script_for_hosts_signals_only_the_server(tmp_path: Path) -> None:
    def sh(script: str) -> str:
        return subprocess.run(
            ["sh"], input=script, text=True, capture_output=True, check=True
        ).stdout

    (tmp_path / "beat").touch()
    folder, data = str(tmp_path), tmp_path / "data" / "n1"
    sh(
        scripts.start(
            folder, "n1", [sys.executable, "-IS", "-c", SERVER, "signal.SIG_DFL"], {}, {}, 1
        )
    )
    wait_until((data / "ready").exists)
    sh(scripts.terminate(folder, "n1") + scripts.await_exit(folder, "n1"))
    assert sh(scripts.print_states(folder, ["n1"])).split()[1:4] == ["dead", "1", "143"]
    assert not (data / "child signalled").exists()


@pytest.mark.parametrize(
    ("nemesis", "options", "excused"),
    [
        ("terminate", {}, True),
        ("terminate", {"appendonly": "yes"}, False),
        ("terminate", {"save": "3600 1"}, False),
        ("terminate", {"save": "3600 1", "shutdown-on-sigterm": "nosave"}, True),
        ("terminate,kill", {"appendonly": "yes"}, True),
    ],
)
def test_settings_explain_a_loss_only_if_the_shutdown_saves_nothing(
    nemesis: str, options: dict[str, str], excused: bool, tmp_path: Path
) -> None:
    parts = assemble(Spec(target="redis", nemesis=nemesis, options=options), tmp_path)
    assert (data_loss_warning(RunContext(parts, Run(tmp_path))) is not None) == excused


@pytest.mark.parametrize("name", ["terminate", "new-address", "endpoint-move"])
def test_simulated_plans_and_hunts_cannot_choose_the_fault(name: str, tmp_path: Path) -> None:
    parts = assemble(Spec(target="memorydb", environment="simulated"), tmp_path)
    assert catalogue.fault(name).available(parts.target, parts.env) is not None


@pytest.mark.real
def test_a_snapshot_is_saved_unless_the_grace_period_expires(tmp_path: Path) -> None:
    spec = Spec(target="redis", nodes=1, options={"save": "3600 1000"})
    with Database(spec, tmp_path) as database:

        def send(*command: Any) -> Any:
            with redis.Redis(*database.address("n1")) as client:
                return client.execute_command(*command)

        send("SET", "order", "paid")
        with database.fault("terminate", victim="n1") as fault, pytest.raises(ConnectionError):
            socket.create_connection(database.address("n1")).close()
        assert fault["effect"] == {"node": "n1", "exit_code": 0, "graceful": True}
        assert send("GETSET", "order", "shipped") == b"paid"

        send("CONFIG", "SET", "rdb-key-save-delay", 50_000_000)  # the snapshot takes 50 s
        with database.fault("terminate", victim="n1", grace_ms=300) as fault:
            assert fault["killed_after_ms"] >= 300
        assert fault["effect"] == {"node": "n1", "exit_code": -9, "graceful": False}
        assert send("GET", "order") == b"paid"
