"""Methods of earlier releases that users' targets and custom run phases call still work."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from harness import Run, Spec, pipeline
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.inputs.credentials import Credentials
from harness.registry import load
from harness.running.healing import heal
from harness.running.phases import after


@pytest.mark.skipif(sys.platform != "linux", reason="announced addresses require Linux")
@pytest.mark.real
def test_a_target_can_announce_its_cluster_bus_address(tmp_path: Path) -> None:
    assert load("harness.environments", "local") is LocalEnvironment
    env = LocalEnvironment(EnvironmentOptions(run_dir=tmp_path, nodes=2, seed=1))
    env.announce(bus=True)

    async def main() -> None:
        await env.open()
        try:
            port, address = env.bus_address("n1")
            assert port not in (env.control_address("n1")[1], address[1])
            assert address == env.address("n1", seen_from="n2", port="bus")
        finally:
            await env.close()

    env.run(main())


def test_credentials_return_the_arguments_of_redis_py() -> None:
    assert Credentials(tls_ca="ca.pem").of_redis_py()["ssl_ca_certs"] == "ca.pem"


@pytest.mark.system
def test_a_phase_queries_the_primary(tmp_path: Path) -> None:
    replies = []

    async def send_echo(connection) -> None:
        replies.append(await connection.call("ECHO", "hello"))

    async def phase(run) -> None:
        await run.ask_primary(await run.with_primary(run.target.topology().shards[0]), send_echo)

    spec = Spec(target="redis-model", environment="simulated", time_limit_s=1, rate=20, seed=1)
    pipeline.execute(spec, Run(tmp_path / "run"), phases=after(heal, phase))
    assert replies == ["hello"]
