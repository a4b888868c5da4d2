"""Every fault and workload has a risk to existing data, and the harmless ones leave it intact."""

import shlex
import subprocess
import sys
from unittest.mock import Mock

import pytest

from harness import Spec, pipeline
from harness.environments.pods import ManagesPods
from harness.errors import UsageError
from harness.nemesis import catalogue
from harness.nemesis.network import Reset
from harness.nemesis.process import Kill
from harness.registry import names
from harness.results import Run
from harness.running import phases
from harness.running.building.assembly import assemble
from harness.running.execution.risks import UNDECLARED, risk_of_fault, risk_of_workload
from harness.running.execution.starting import start
from tests.environments.conftest import run_in, run_in_process
from tests.environments.plans import sequential_plan
from tests.support.environments.deployments import case

STOPS, DAMAGES = (
    "can stop a server, which may restart without its data",
    "can damage the data files",
)
RISKY_FAULTS = {
    STOPS: "buggify chase cut-and-kill delete-pod evict kill new-address pause-and-kill restart "
    "rolling-restart shutdown split-and-kill terminate upgrade",
    DAMAGES: "damage damage-behind damage-snapshot failing-sync full-disk power power-all "
    "unreadable-disk wipe wipe-behind",
    "can make keys expire early": "clock-drift clock-freeze clock-jump",
    "moves keys between shards": "membership move-and-kill move-slots",
    "can interrupt a replica that has discarded its data": "cut-replication",
    "discards the earlier revisions of all keys": "compact",
    "erases the data of removed members": "cut-and-remove",
    "interrupts a server in the middle of a rare step": "ambush",
    "makes a replica discard its data": "move-replica",
    "makes replicas discard their data": "resync",
    "replaces the append-only file": "rewrite",
}
# The harmless faults, by the servers on which a test runs them.
HARMLESS_FAULTS = {
    "redis": "partition partition-one partition-primary partition-halves partition-minority "
    "partition-ring partition-bridge partition-one-way partition-client partition-turn slow "
    "throttle half-open reset pause slow-disk stalled-disk client-pause debug-sleep config-set "
    "server-failover failover",
    "cluster": "partition-replicas partition-primaries partition-bus takeover",
    "memorydb": "partition-log partition-acks partition-az partition-azs pause-lease",
    "containers": "lossy garble disconnect",
    "application": "command endpoint-move",
    "etcd": "defragment",  # in tests/targets/test_etcd.py
}
RISKY_WORKLOADS = {
    "blocking": "sends FLUSHALL, SWAPDB and CLIENT PAUSE",
    "differential": "sends FLUSHALL, CONFIG and DEBUG",
}
HARMLESS_WORKLOADS = (
    "register wait replica-reads set counter keyspace messages rw-register list-append bank "
    "sessions queue stream log lock ttl commands dialogues"
)
# Keys of several types and slots. Some resemble the keys of runs.
EXISTING = (
    "SET customer 1",
    "SET harness:mine 2",
    "SET session 3 PXAT 4102444800000",
    "HSET cart item 4",
    "RPUSH jobs 5 6",
    "ZADD ranks 7 a",
)
EXISTING_KEYS = [command.split()[1] for command in EXISTING]


def test_every_fault_has_the_listed_risk() -> None:
    listed = {name: risk for risk, text in RISKY_FAULTS.items() for name in text.split()}
    listed |= dict.fromkeys(" ".join(HARMLESS_FAULTS.values()).split())
    assert {fault.name: risk_of_fault(fault, {}) for fault in catalogue.all_faults()} == listed


@pytest.mark.real
def test_every_workload_has_the_listed_risk(tmp_path, redis_server) -> None:
    def risk(name: str, target: str = "redis") -> str | None:
        application = "true" if name == "application" else None
        spec = Spec(target=target, workload=name, application=application)
        return risk_of_workload(assemble(spec, tmp_path).workload)

    listed = RISKY_WORKLOADS | dict.fromkeys(["application", *HARMLESS_WORKLOADS.split()])
    assert {name: risk(name) for name in names("harness.workloads")} == listed
    assert risk("dialogues", "memorydb") == "sends FLUSHALL"


def test_only_the_author_of_a_fault_can_declare_it_harmless() -> None:
    class Changed(Reset):
        pass

    class Declared(Changed):
        def destroys_data(self, arguments):
            return None

    class Derived(Declared):
        pass

    class Stops(Kill):
        destroys_data = Declared.destroys_data

    class Tagged(Declared):
        tags = frozenset({"kills"})

    risks = [risk_of_fault(kind(), {}) for kind in (Changed, Declared, Derived, Stops, Tagged)]
    assert risks == [UNDECLARED, None, None, STOPS, STOPS]


def test_a_stalled_server_in_a_pod_may_be_restarted() -> None:
    pods = Mock(spec=ManagesPods)
    assert "liveness probe" in risk_of_fault(catalogue.fault("client-pause", {}), {}, pods)
    assert risk_of_fault(catalogue.fault("partition", {}), {}, pods) is None


def injected(result) -> set[str]:
    assert result.results, result.out + result.err
    return {
        name for name, counts in result.results["tested"]["faults"].items() if counts["injected"]
    }


@pytest.mark.real
@pytest.mark.parametrize(
    ("target", "options"),
    [("redis", ("--nodes", "5")), ("cluster", ("--nodes", "6")), ("memorydb", ())],
)
def test_harmless_faults_leave_the_keys_unchanged(
    tmp_path, monkeypatch, redis_server, target, options
) -> None:
    dumps = []

    async def send(run, key: str, *command: str):
        replies = []

        async def call(connection) -> None:
            replies.append(await connection.call(*command))

        await run.probes.ask_primary(run.target.topology().of_keys([key]), call)
        return replies[0]

    async def fill(run) -> None:
        for key, command in zip(EXISTING_KEYS, EXISTING, strict=True):
            await send(run, key, *command.split())
        for shard in run.target.topology().shards:
            assert await run.probes.why_unreplicated(shard) is None

    async def dump(run) -> None:
        dumps.append([await send(run, key, "DUMP", key) for key in EXISTING_KEYS])

    monkeypatch.setattr(phases, "PHASES", (start, fill, dump, *phases.PHASES[1:], dump))
    faults = HARMLESS_FAULTS[target].split()
    plan = sequential_plan(tmp_path, *faults, length_s=0.1)
    result = run_in_process(
        tmp_path, "--target", target, *options, "--workload", "set", *plan, "--rate", "30"
    )
    assert injected(result) == set(faults)
    before, after = dumps
    assert all(before)
    assert after == before


def contents(client) -> list:
    return [(client.dump(key), client.pexpiretime(key)) for key in EXISTING_KEYS]


@pytest.fixture
def filled(servers):
    """The servers, with existing keys on every node."""
    for command in EXISTING:
        servers.clients[0].execute_command(command)
    assert servers.clients[0].wait(2, 60_000) == 2
    return servers


@pytest.mark.real
def test_harmless_workloads_leave_the_keys_unchanged(tmp_path, filled) -> None:
    before = contents(filled.clients[0])
    for name in HARMLESS_WORKLOADS.split():
        spec = Spec(addresses=filled.nodes, workload=name, time_limit_s=0.3)
        until_healed = phases.PHASES[: phases.PHASES.index(phases.heal) + 1]
        if name == "keyspace":
            with pytest.raises(UsageError, match="requires an empty database"):
                pipeline.execute(spec, Run(tmp_path / name))
        else:
            pipeline.execute(spec, run := Run(tmp_path / name), phases=until_healed)
            assert '"ok"' in run.history.read_text(), name
        assert contents(filled.clients[0]) == before, name


@pytest.mark.real
def test_harmless_faults_of_applications_leave_the_keys_unchanged(tmp_path, filled) -> None:
    before, faults = contents(filled.clients[0]), HARMLESS_FAULTS["application"].split()
    program = (
        "import contextlib, os, redis, time\n"
        "while True:\n"
        "    with contextlib.suppress(redis.RedisError):\n"
        "        redis.Redis.from_url(os.environ['REDIS_URL']).incr('own')\n"
        "    time.sleep(0.05)"
    )
    application = shlex.join([sys.executable, "-c", program])
    plan = sequential_plan(tmp_path, *faults, length_s=0.1)[:2]
    options = "--nodes", filled.nodes, "--application", application, "--for", "2s", *plan
    assert injected(run_in_process(tmp_path, *options)) == set(faults)
    assert [contents(client) for client in filled.clients] == [before] * 3


@pytest.mark.parametrize("environment", [case("docker-attached")])
def test_harmless_faults_of_containers_leave_the_keys_unchanged(deployment, engine, tmp_path):
    def send(commands: list[str]) -> bytes:
        settings = engine.client().containers.get("attached-a-1").attrs["NetworkSettings"]
        host = settings["Networks"]["attached_default"]["IPAddress"]
        argv = [*engine.prefix, "redis-cli", "-h", host, "-p", "6379", "--no-raw"]
        return subprocess.check_output(argv, input="\n".join(commands).encode())

    send([*EXISTING, "WAIT 2 60000"])
    dump = [f"DUMP {key}" for key in EXISTING_KEYS]
    before, faults = send(dump), HARMLESS_FAULTS["containers"].split()
    plan = sequential_plan(tmp_path, *faults, length_s=0.1)
    assert injected(run_in(deployment, tmp_path, "--workload", "set", *plan)) == set(faults)
    assert b"nil" not in before
    assert send(dump) == before
