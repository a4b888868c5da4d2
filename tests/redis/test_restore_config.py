"""The clean-up after a killed run restores a setting only on the server that the fault changed."""

import contextlib

import pytest

from harness import Spec, pipeline
from harness.environments.guard import run_cleanup_commands
from harness.redis.faults.admin_commands import _restore_command
from harness.results import Run
from harness.running.execution.starting import start
from tests.support.external_servers import Servers, send_command

pytestmark = pytest.mark.real
SETTING = "min-replicas-to-write"


def test_another_server_at_the_same_address_is_unchanged(tmp_path, redis_server) -> None:
    commands, address = [], tmp_path / "s"

    async def register(run) -> None:
        commands.append(await _restore_command(run.parts.system, "n1", SETTING, "0"))

    with contextlib.closing(Servers(tmp_path, redis_server)) as servers:

        def occupy_address() -> int:
            servers.start(port := servers.ports.take(), "--unixsocket", str(address))
            servers.wait(lambda at: send_command(at, "PING"), port, "no reply")
            return port

        tested = occupy_address()
        spec = Spec(environment="external", addresses=str(address), nemesis="none")
        pipeline.execute(spec, Run(tmp_path / "run"), phases=(start, register))
        send_command(tested, "CONFIG", "SET", SETTING, 100)
        assert run_cleanup_commands(commands, 1) == []
        assert send_command(tested, "SET", "writable", 1)

        other = occupy_address()
        assert run_cleanup_commands(commands, 1) == []
        send_command(other, "CONFIG", "SET", SETTING, 7)
        assert "restarted or replaced" in run_cleanup_commands(commands, 1)[0]
        assert send_command(other, "CONFIG", "GET", SETTING) == {SETTING: "7"}
