"""A run that could destroy the data of running servers is refused, unless the user consents."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from harness import Client, Spec, db, pipeline
from harness.campaigns.matrix import Matrix, MatrixState, read_state
from harness.cli.commands import run_command
from harness.cli.matrix_names import named_tests
from harness.errors import DataAtRisk, UsageError
from harness.history.results import Results
from harness.nemesis.network import Reset
from harness.plugins.applications.background.database import Database
from harness.results import Run
from harness.running.building.assembly import assemble
from harness.running.context import RunContext
from harness.running.execution.memory_watch import reserve_bytes
from harness.running.execution.starting import prepare, start
from harness.workloads.set import Set
from tests.support import external_servers
from tests.support.exploration import soak
from tests.support.external_servers import Servers, addresses, send_command

COMMAND = "begin=true;heal=true;probe=true"
OWN_FAULT = {"nemesis": "own", "fault_commands": {"own": COMMAND}}
SAVES = ("--save", "3600 1")
FILL = "for i = 1, 1000 do redis.call('SET', 'user:' .. i, string.rep('x', 1000), 'EX', 999) end"
READS = {"info", "config|get", "scan", "dbsize", "role", "ping", "hello", "client|setname"}


@pytest.fixture
def servers(tmp_path: Path, redis_server: Path) -> Iterator[Servers]:
    started = Servers(tmp_path, redis_server)
    yield started
    started.close()


def serve(servers: Servers, *options: str) -> int:
    port = servers.ports.take()
    servers.start(port, *options)
    return port


def begin(ports: list[int], folder: Path, **fields) -> Run:
    """Execute the phases that precede the clients."""
    run = Run(folder / f"run{len(list(folder.glob('run*')))}")
    pipeline.execute(Spec(addresses=addresses(ports), **fields), run, phases=(start, prepare))
    return run


def leave_free(port: int, count: int, policy: str = "allkeys-lru") -> None:
    limit = send_command(port, "INFO", "memory")["used_memory"] + count
    send_command(port, "CONFIG", "SET", "maxmemory", limit)
    send_command(port, "CONFIG", "SET", "maxmemory-policy", policy)


def is_intact(port: int) -> bool:
    """Return whether a server has evicted no key and rejected no write."""
    has_rejected = "errorstat_OOM" in send_command(port, "INFO", "errorstats")
    return not has_rejected and send_command(port, "INFO", "stats")["evicted_keys"] == 0


# --- faults


@pytest.mark.real
def test_a_refused_run_only_reads(servers, tmp_path) -> None:
    primary = serve(servers, *SAVES, "--repl-diskless-sync-delay", "0")
    replica = serve(servers, "--replicaof", "127.0.0.1", str(primary))
    send_command(primary, "SET", "a", 1)
    servers.wait(lambda at: send_command(at, "GET", "a"), replica, "not synchronized")
    send_command(primary, "CONFIG", "RESETSTAT")
    with pytest.raises(DataAtRisk, match=r"1 existing key \(own can stop a server.*--disposable"):
        begin([primary, replica], tmp_path, workload="lock", **OWN_FAULT)
    sent = {name.removeprefix("cmdstat_") for name in send_command(primary, "INFO", "commandstats")}
    assert sent - READS - {"config|resetstat", "replconf", "client|setinfo"} == set()


@pytest.mark.real
@pytest.mark.parametrize(
    ("commands", "is_refused"),
    [
        ([], False),
        (["SET harness:20270101T000000.000000Z:left 1"], False),
        (["SET harness:mine 1"], True),
        (["SET a 1", "MOVE a 5"], True),
        (["ACL SETUSER default -scan"], False),
        (["SET a 1", "ACL SETUSER default -scan"], True),
        (["SET a 1", "MOVE a 5", "ACL SETUSER default -info"], True),
    ],
)
def test_only_a_server_that_is_known_to_be_empty_needs_no_consent(
    servers, tmp_path, commands: list[str], is_refused: bool
) -> None:
    port = serve(servers)
    for command in commands:
        send_command(port, *command.split())
    if is_refused:
        with pytest.raises(DataAtRisk):
            begin([port], tmp_path, **OWN_FAULT)
    record = begin([port], tmp_path, disposable=is_refused, **OWN_FAULT).read_record()
    assert (record.deployment.at_risk is not None) == is_refused
    assert not record.spec.disposable
    assert "disposable" not in record.command


@pytest.mark.real
def test_a_node_that_does_not_reply_may_hold_data(servers, tmp_path) -> None:
    with pytest.raises(DataAtRisk, match="erase existing data"):
        begin([serve(servers, *SAVES), servers.ports.take()], tmp_path, **OWN_FAULT)


@pytest.mark.real
def test_a_failover_needs_replicas_that_have_the_data(servers, tmp_path) -> None:
    primary, other = serve(servers, "--repl-diskless-sync-delay", "0"), serve(servers)
    send_command(primary, "SET", "a", 1)
    send_command(other, "CONFIG", "SET", "masterauth", "wrong")
    send_command(other, "REPLICAOF", "127.0.0.1", primary)
    with pytest.raises(DataAtRisk, match=r"in a failover \(n2: not synchronized with n1"):
        begin([primary, other], tmp_path, nemesis="server-failover")
    begin([primary, other], tmp_path, nemesis="slow")
    send_command(other, "CONFIG", "SET", "masterauth", "")
    servers.wait(lambda at: send_command(at, "GET", "a"), other, "not synchronized")
    begin([primary, other], tmp_path, nemesis="server-failover")


@pytest.mark.real
def test_a_requested_failover_needs_consent(servers, tmp_path) -> None:
    port = serve(servers, *SAVES)
    send_command(port, "SET", "a", 1)
    with pytest.raises(DataAtRisk, match="lets the provider restart"):
        begin([port], tmp_path, nemesis="own", fault_commands={"own": "request=true"})


@pytest.mark.real
def test_data_survives_a_restart_that_forgets_an_enabled_aof(servers, tmp_path) -> None:
    port = serve(servers)
    send_command(port, "SET", "a", 1)
    send_command(port, "CONFIG", "SET", "appendonly", "yes")
    begin([port], tmp_path, disposable=True, **OWN_FAULT)
    assert send_command(port, "INFO", "persistence")["rdb_saves"] == 1


@pytest.mark.real
def test_the_arguments_of_a_fault_decide_its_risk(servers, tmp_path) -> None:
    port = serve(servers, *SAVES)
    send_command(port, "SET", "a", 1)
    begin([port], tmp_path, nemesis="config-set")
    plan = tmp_path / "plan.json"
    fault = {"fault": "config-set", "arguments": {"setting": "maxmemory"}}
    plan.write_text(json.dumps([{"at_s": 1, "until_s": 2, **fault}]))
    for fields in ({"nemesis": "config-set:setting=maxmemory"}, {"plan": str(plan)}):
        with pytest.raises(DataAtRisk, match="config-set can evict keys"):
            begin([port], tmp_path, **fields)


@pytest.mark.real
def test_another_database_needs_consent_for_faults_that_stop_it(servers, tmp_path) -> None:
    ports, target = [serve(servers)], f"{__name__}:Opaque"
    begin(ports, tmp_path, target=target, nemesis="slow")
    with pytest.raises(DataAtRisk, match="erase existing data"):
        begin(ports, tmp_path, target=target, **OWN_FAULT)
    begin(ports, tmp_path, target=target, disposable=True, **OWN_FAULT)


class Unused(Client):
    """The client of a run that ends before its clients start."""


class Opaque(db.Database):
    """A database without probes."""

    clients = {"register": Unused}


@pytest.mark.real
@pytest.mark.parametrize(
    ("fields", "risk"),
    [
        ({"nemesis": f"{__name__}:OwnReset"}, "OwnReset does not declare"),
        ({"workload": f"{__name__}:OwnSet"}, "OwnSet does not declare"),
    ],
)
def test_a_class_of_the_user_needs_consent(servers, tmp_path, fields, risk) -> None:
    port = serve(servers)
    begin([port], tmp_path, **fields)
    send_command(port, "SET", "a", 1)
    with pytest.raises(DataAtRisk, match=f"{risk}.*destroys_data"):
        begin([port], tmp_path, **fields)
    begin([port], tmp_path, disposable=True, **fields)


class OwnReset(Reset):
    """A user's fault, which might do anything."""


class OwnSet(Set):
    """A user's workload, which might send any command."""


@pytest.mark.parametrize("workload", ["differential", "blocking"])
def test_consent_does_not_admit_flushall_on_running_servers(tmp_path, workload) -> None:
    with pytest.raises(UsageError, match=r"FLUSHALL.*only on servers that the harness starts"):
        assemble(Spec(addresses="127.0.0.1:1", workload=workload, disposable=True), tmp_path)


# --- commands


@pytest.mark.real
@pytest.mark.parametrize("command", ["run", "hunt --runs 1", soak("matrix")])
def test_a_command_injects_no_fault_without_consent(
    servers, tmp_path, monkeypatch, capsys, command
):
    monkeypatch.chdir(tmp_path)
    port = serve(servers)
    send_command(port, "SET", "a", 1)
    Path("test.toml").write_text(
        f'nodes = "{addresses([port])}"\nworkload = "set"\ntime-limit = 1\nplan = "plan.json"\n'
        '[fault-command.own]\nbegin = "touch began on"\nheal = "rm on"\nprobe = "test -e on"\n'
    )
    Path("plan.json").write_text('[{"at_s": 0, "until_s": 0.1, "fault": "own"}]')
    arguments = [*command.split(), "test.toml"]
    assert run_command(arguments) == 254
    assert "own can stop a server" in capsys.readouterr().err
    assert not Path("began").exists()
    assert run_command([*arguments, "--disposable"]) != 254
    assert Path("began").exists()
    stored = "".join(path.read_text() for path in Path("results").rglob("*.json*"))
    assert '"--disposable"' not in stored
    assert '"disposable":true' not in stored.replace(" ", "")


@pytest.mark.real
def test_a_fixture_refuses_only_the_faults_that_endanger_the_data(servers, tmp_path) -> None:
    port = serve(servers)
    send_command(port, "SET", "a", 1)
    spec = Spec(addresses=addresses([port]), fault_commands={"own": COMMAND})
    with pytest.raises(DataAtRisk), Database(spec, tmp_path / "own"):
        pass
    with Database(Spec(addresses=addresses([port])), tmp_path / "built-in") as database:
        refused = pytest.raises(UsageError, match=r"refused the fault config-set.*--disposable")
        with refused, database.fault("config-set", setting="maxmemory"):
            pass
        with database.fault("config-set", setting="appendfsync"):
            pass
    assert send_command(port, "INFO", "memory")["maxmemory"] == 0


def test_consent_is_neither_stored_nor_named_in_a_matrix(tmp_path) -> None:
    tests = named_tests(
        [Matrix(options=("--rate=1", "--disposable")), Matrix(options=("--rate=2",))]
    )
    assert [test.options[-1] for test in tests] == ["--variant=rate=1", "--variant=rate=2"]
    MatrixState.new(tests).write(tmp_path)
    assert "--disposable" in tests[0].options
    assert "--disposable" not in read_state(tmp_path).matrices[0].options


# --- memory


def test_the_reserve_grows_with_the_load() -> None:
    usual = reserve_bytes(Spec())
    assert 1_000_000 < usual < 5_000_000
    for heavier in ({"value_size": 10**6}, {"concurrency": 100}, {"rate": 0}):
        assert reserve_bytes(Spec(**heavier)) > 2 * usual


@pytest.mark.real
@pytest.mark.parametrize(
    ("policy", "harm"),
    [
        ("allkeys-lru", "evict some of 1,000"),
        soak("volatile-ttl", "evict"),
        ("noeviction", "reject"),
    ],
)
def test_a_workload_is_refused_on_a_nearly_full_server(servers, tmp_path, policy, harm) -> None:
    port = serve(servers)
    send_command(port, "EVAL", FILL, 0)
    leave_free(port, 150_000, policy)
    with pytest.raises(DataAtRisk, match=f"may make n1 {harm}.*raise maxmemory"):
        begin([port], tmp_path)
    sent = send_command(port, "INFO", "commandstats").keys()
    assert not sent & {"cmdstat_role", "cmdstat_scan", "cmdstat_config|get"}  # each takes 25 kB
    assert is_intact(port)
    with pytest.raises(DataAtRisk, match="even the harness's queries"):
        begin([port], tmp_path, application="true")
    with pytest.raises(DataAtRisk), Database(Spec(addresses=addresses([port])), tmp_path / "own"):
        pass
    assert is_intact(port)
    begin([port], tmp_path, disposable=True)
    send_command(port, "FLUSHALL")
    leave_free(port, 200_000, policy)
    begin([port], tmp_path)


@pytest.mark.real
def test_the_keys_that_are_written_in_batches_must_fit_at_the_start(servers, tmp_path) -> None:
    port = serve(servers)
    send_command(port, "SET", "a", 1)
    leave_free(port, 20_000_000)
    begin([port], tmp_path, keys=10_000, value_size=100)
    with pytest.raises(DataAtRisk, match="--keys"):
        begin([port], tmp_path, keys=100_000, value_size=100)


@pytest.mark.real
def test_a_limit_with_an_unknown_usage_is_refused(servers, tmp_path) -> None:
    port = serve(servers, "--maxmemory", "1gb")
    send_command(port, "ACL", "SETUSER", "default", "-info")
    with pytest.raises(DataAtRisk, match="does not report its usage"):
        begin([port], tmp_path)
    send_command(port, "CONFIG", "SET", "maxmemory", 0)
    begin([port], tmp_path)


def run_on(ports: list[int], folder: Path, **fields) -> Results:
    return pipeline.run(Spec(addresses=addresses(ports), **fields), Run(folder / "run"))


@pytest.mark.real
@pytest.mark.parametrize("processes", [None, soak(2)])
def test_a_workload_stops_before_it_fills_the_server(servers, tmp_path, processes) -> None:
    port = serve(servers)
    send_command(port, "EVAL", FILL, 0)
    fields = {"workload": "set", "value_size": 20_000, "client_processes": processes}
    leave_free(port, reserve_bytes(Spec(**fields)) + 1_000_000)
    results = run_on([port], tmp_path, time_limit_s=60, **fields)
    assert results.valid == "unknown"
    assert "the workload may make n1 evict" in results.why
    assert is_intact(port)
    assert send_command(port, "DBSIZE") == 1000


@pytest.mark.real
def test_a_workload_that_fits_is_not_stopped(servers, tmp_path) -> None:
    port = serve(servers)
    send_command(port, "EVAL", FILL, 0)
    leave_free(port, 10_000_000)
    assert run_on([port], tmp_path, time_limit_s=0.5, overtime_s=60).valid is True
    assert is_intact(port)


@pytest.mark.real
def test_the_memory_of_every_shard_is_watched(tmp_path, redis_server) -> None:
    with external_servers.cluster(tmp_path, redis_server) as ports:
        with redis.RedisCluster("127.0.0.1", ports[0]) as client:
            client.set("a", 1)
            last = max(node.port for node in client.get_primaries())
        leave_free(last, 10_000_000)

        async def lose_memory(run: RunContext) -> None:
            await asyncio.to_thread(leave_free, last, 1_000_000)
            await asyncio.sleep(60)

        spec, run = Spec(target="cluster", addresses=addresses(ports)), Run(tmp_path / "run")
        results = pipeline.run(spec, run, phases=(start, prepare, lose_memory))
    assert "of its memory limit is free" in results.why
