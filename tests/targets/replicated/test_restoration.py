"""Attached servers return to their original roles without data loss, and advice suits them."""

import asyncio
import contextlib
import json
import os
import random
import signal
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from harness import Spec, pipeline
from harness.environments.external import ExternalEnvironment
from harness.errors import EnvironmentFailed, UsageError
from harness.redis.faults.admin_commands import ServerFailover
from harness.report.advice import next_step
from harness.results import Run
from harness.running.execution.starting import prepare, start
from targets.replicated.restoration import OriginalRoles
from targets.replicated.sentinel_status import MAX_PEER_SILENCE_MS
from tests.environments.conftest import harness
from tests.environments.plans import sequential_fault_options
from tests.support import outside_writer
from tests.support.conditions import wait_until
from tests.support.exploration import soak, soak_except
from tests.support.external_servers import Servers, addresses, cluster, send_command, sentinels

pytestmark = pytest.mark.real


@pytest.fixture
def ports(tmp_path: Path, redis_server: Path, request) -> Iterator[list[int]]:
    """Yield a primary and two replicas, which follow it by a name that it does not announce."""
    with contextlib.closing(Servers(tmp_path, redis_server)) as servers:
        primary, *replicas = ports = [servers.ports.take() for _ in range(3)]
        options = ("--repl-diskless-sync", "no", "--repl-ping-replica-period", "1")
        options += getattr(request, "param", ())
        servers.start(primary, *options)
        servers.wait(lambda port: send_command(port, "SET", "existing", 1), primary, "no reply")
        for port in replicas:
            servers.start(port, *options, "--replicaof", "localhost", str(primary))
            servers.wait(lambda port: "connected" in send_command(port, "ROLE"), port, "no link")
        yield ports


@pytest.fixture
def interruptible() -> Iterator[None]:
    """Let SIGINT interrupt the test, even in a shell's background job, which ignores it."""
    inherited = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, inherited)


def links(ports: list[int]) -> list[list | None]:
    roles = (send_command(port, "ROLE") for port in ports)
    return [role[1:3] if role[0] == "slave" else None for role in roles]


def add_to_environments(monkeypatch, **methods) -> None:
    """Add methods to instances, because `isinstance` caches the protocols that a class has."""
    original = ExternalEnvironment.__init__

    def init(env, *args, **kwargs):
        original(env, *args, **kwargs)
        vars(env).update({name: partial(method, env) for name, method in methods.items()})

    monkeypatch.setattr(ExternalEnvironment, "__init__", init)


def attach(ports: list[int], folder: Path, *phases, nemesis="server-failover", **fields) -> Run:
    spec = Spec(environment="external", addresses=addresses(ports), nemesis=nemesis, **fields)
    pipeline.execute(spec, run := Run(folder / "run"), phases=(start, prepare, *phases))
    return run


async def fail_over(run, to: str = "n2") -> None:
    await ServerFailover().inject(run.parts.system, {"to": to})
    await run.target.settle(30)


async def promote(run, to: str = "n2") -> None:
    await run.target.promote(to)
    await run.target.repoint(run.env.nodes)
    await run.target.settle(30)


def test_the_hand_back_loses_nothing_and_is_not_a_tested_failover(ports, tmp_path) -> None:
    before, options = links(ports), sequential_fault_options(tmp_path, "server-failover")
    argv = [sys.executable, "-P", outside_writer.__file__, *addresses(ports).split(",")]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        result = harness(tmp_path, "--nodes", addresses(ports), *options)
        writes = json.loads(writer.communicate()[0])
    assert result.code == 0, result.out + result.err
    assert len(result.results["tested"]["failovers"]) == 1
    assert any(writes["acknowledged"][1:])
    assert writes["lost"] == 0
    assert links(ports) == before
    assert result.results["deployment"]["changes"] == []


@pytest.mark.parametrize("seed", soak_except(range(3), 2))
def test_any_sequence_of_promotions_is_undone(ports, tmp_path, seed) -> None:
    rng, before = random.Random(seed), links(ports)

    async def shuffle(run) -> None:
        for _ in range(seed + 1):
            primary = run.target.topology().primaries[0]
            _, port, _ = rng.choice((await run.target.ask(primary, "ROLE"))[2])
            await rng.choice((fail_over, promote))(run, f"n{ports.index(int(port)) + 1}")

    assert attach(ports, tmp_path, shuffle).read_record().deployment.repair is None
    assert links(ports) == before


def test_a_reversed_chain_is_restored(ports, tmp_path) -> None:
    send_command(ports[2], "REPLICAOF", "localhost", ports[1])
    before = links(ports)
    steps = lambda run: run.target.settle(30), fail_over, lambda run: fail_over(run, "n3")
    attach(ports, tmp_path, *steps)
    assert links(ports) == before


@pytest.mark.usefixtures("interruptible")
@pytest.mark.parametrize("error", [EnvironmentFailed, KeyboardInterrupt])
def test_a_failover_in_flight_is_undone_when_the_run_aborts(ports, tmp_path, error) -> None:
    async def abort(run) -> None:
        await ServerFailover._request_failover(run.parts.system, "n1", "n2")
        if error is KeyboardInterrupt:
            signal.raise_signal(signal.SIGINT)
            await asyncio.sleep(60)
        raise error

    before = links(ports)
    with pytest.raises(error):
        attach(ports, tmp_path, abort)
    assert "cmdstat_failover" in send_command(ports[1], "INFO", "commandstats")
    assert links(ports) == before


def test_key_deletion_follows_a_failover_in_flight(ports, tmp_path) -> None:
    async def delete(run) -> None:
        await ServerFailover._request_failover(run.parts.system, "n1", "n2")
        await run.probes.delete_keys(["own"], "own")

    send_command(ports[0], "SET", "own", 1)
    attach(ports, tmp_path, delete)
    assert not send_command(ports[0], "EXISTS", "own")


@pytest.mark.usefixtures("interruptible")
def test_a_second_interrupt_does_not_abandon_the_hand_back(ports, tmp_path, monkeypatch):
    async def interrupt(_) -> None:
        asyncio.get_running_loop().call_soon(signal.raise_signal, signal.SIGINT)
        await asyncio.sleep(60)

    before, steps, advance = links(ports), [interrupt], OriginalRoles._advance
    monkeypatch.setattr(OriginalRoles, "_advance", lambda self: (steps or [advance]).pop()(self))
    with pytest.raises(KeyboardInterrupt):
        attach(ports, tmp_path, fail_over, interrupt)
    assert links(ports) == before


@pytest.mark.parametrize("denied", [soak(None), "failover"])
def test_down_restores_the_roles_or_ends_with_the_repair(ports, tmp_path, denied) -> None:
    before, name = links(ports), ("--name", f"roles-{ports[0]}")
    assert harness(tmp_path, *name, "--nodes", addresses(ports), command="up").code == 0
    try:
        result = harness(tmp_path, *name, "server-failover", "to=n2", command="fault")
        assert links(ports)[1] is None, result.err
        if denied:
            send_command(ports[1], "ACL", "SETUSER", "default", f"-{denied}")
    finally:
        result = harness(tmp_path, *name, command="down")
    if denied:
        text, _, script = result.out.partition("\nrepair ")[2].partition("\n")
        assert "n2 does not permit FAILOVER" in text
        assert "discard" not in text
        assert links(ports)[1] is None
        send_command(ports[1], "ACL", "SETUSER", "default", "+@all")
        subprocess.run(["sh", "-ec", script], check=True, timeout=60)
    assert links(ports) == before


@pytest.mark.parametrize("ports", [("--rename-command", "FAILOVER", "")], indirect=True)
@pytest.mark.parametrize("step", [promote, lambda run: run.target.promote("n2")])
def test_a_step_that_may_lose_writes_is_left_to_the_user(ports, tmp_path, step, capfd) -> None:
    before = links(ports)
    record = attach(ports, tmp_path, step).read_record()
    repair = record.deployment.repair
    assert "failover" not in record.follow_ups
    assert links(ports)[1] is None
    assert "stop all writers" in repair.text
    assert capfd.readouterr().err.endswith(f"{repair.commands[-1]}\n")
    subprocess.run(["sh", "-ec", "\n".join(repair.commands)], check=True, timeout=60)
    assert links(ports) == before


def test_a_primary_that_another_party_chose_remains(ports, tmp_path) -> None:
    async def intervene(run) -> None:
        send_command(ports[2], "REPLICAOF", "NO", "ONE")
        send_command(ports[1], "REPLICAOF", "127.0.0.1", ports[2])

    assert attach(ports, tmp_path, fail_over, intervene).read_record().deployment.repair is None
    assert links(ports)[2] is None


def test_a_primary_that_an_operator_has_labelled_remains(ports, tmp_path, monkeypatch) -> None:
    def pod_labels(env, node: str) -> dict[str, str]:
        return {"role": send_command(env.control_address(node)[1], "ROLE")[0]}

    add_to_environments(monkeypatch, pod_labels=pod_labels, exec_prefix=lambda *_: [])
    assert attach(ports, tmp_path, fail_over).read_record().deployment.repair is None
    assert links(ports)[1] is None


def suggests_failover(ports: list[int], folder: Path, **fields) -> bool:
    follow_ups = attach(ports, folder, nemesis="none", **fields).read_record().follow_ups
    return "failover" in follow_ups.get("failover", {}).get("nemesis", "")


def test_advice_needs_the_commands_of_the_failover_and_of_the_hand_back(ports, tmp_path) -> None:
    assert suggests_failover(ports, tmp_path)
    for command in ("failover", "replicaof", "client", "multi"):
        send_command(ports[2], "ACL", "SETUSER", "default", "+@all", f"-{command}")
        assert not suggests_failover(ports, tmp_path / command)
    send_command(ports[2], "ACL", "SETUSER", "default", "+@all")
    send_command(ports[2], "CONFIG", "SET", "masterauth", "unknown-to-the-primary")
    assert not suggests_failover(ports, tmp_path / "login")


@pytest.mark.parametrize(("target", "deploy"), [("cluster", cluster), ("sentinel", sentinels)])
def test_advice_omits_a_forbidden_election(tmp_path, redis_server, target, deploy) -> None:
    with deploy(tmp_path, redis_server) as ports:
        assert suggests_failover(ports, tmp_path, target=target)
        send_command(ports[0], "ACL", "SETUSER", "default", f"-{target}|failover")
        assert not suggests_failover(ports, tmp_path / "denied", target=target)


def test_a_forbidden_fault_is_not_suggested_for_longer(ports, tmp_path) -> None:
    send_command(ports[0], "ACL", "SETUSER", "default", "-failover")
    spec = Spec(
        environment="external",
        addresses=addresses(ports),
        nemesis="server-failover",
        workload="set",
        time_limit_s=1,
        rate=100,
    )
    results = pipeline.run(spec, run := Run(tmp_path / "run"))
    assert "permit server-failover" in next_step(run.read_record(), results).text


def test_kill_is_not_suggested_even_for_persistent_servers(ports, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("harness.running.building.follow_ups.validate_variant", lambda *_: None)
    for port in ports:
        send_command(port, "CONFIG", "SET", "save", "3600 1")
    suggested = attach(ports, tmp_path, nemesis="none").read_record().follow_ups
    assert suggested
    assert "crash" not in suggested


def test_partial_nodes_cause_a_warning_before_the_first_fault(ports, tmp_path) -> None:
    send_command(ports[2], "CONFIG", "SET", "requirepass", "unknown")
    spec, said = Spec(environment="external", addresses=addresses(ports[:1]), nemesis="reset"), []
    pipeline.execute(spec, Run(tmp_path / "run"), phases=(start, prepare), say=said.append)
    assert f"not cover every replica: 127.0.0.1:{ports[2]}, a replica of n1" in "".join(said)


def test_only_a_live_missed_sentinel_stops_the_run(tmp_path, redis_server, monkeypatch) -> None:
    def has_silent_peer(port: int) -> bool:
        return any(
            min(int(each["last-ok-ping-reply"]), int(each["last-hello-message"]))
            > MAX_PEER_SILENCE_MS
            for each in send_command(port, "SENTINEL", "SENTINELS", "own")
        )

    # With these methods, the environment counts as a selection of containers.
    add_to_environments(
        monkeypatch,
        disconnect=lambda *_: None,
        reconnect=lambda *_: None,
        connected=lambda *_: None,
    )
    with sentinels(tmp_path, redis_server) as (*selected, missed):
        for port in selected:
            send_command(port, "SENTINEL", "SET", "own", "down-after-milliseconds", 60_000)
        pid = send_command(missed, "INFO", "server")["process_id"]
        send_command(missed, "ACL", "SETUSER", "default", "-sentinel|myid")
        with pytest.raises(UsageError, match=r"before the first fault.* 1 Sentinel"):
            attach(selected, tmp_path / "live", target="sentinel")
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: all(map(has_silent_peer, selected)))
        attach(selected, tmp_path / "dead", target="sentinel")
