"""Tests runs on servers that lack commands, or whose commands --without excludes."""

import asyncio
import importlib.util
import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from redis.exceptions import ResponseError

from harness import Spec, pipeline
from harness.errors import HarnessError, UsageError
from harness.history import Op
from harness.history.record import Plan
from harness.inputs.credentials import Credentials
from harness.redis.client import RedisConnection, transaction
from harness.redis.client.support import PING_ECHO, NotSent
from harness.redis.probes.commands import HARMLESS_ARGUMENTS, CommandProbe
from harness.redis.requirements import names_in
from harness.results import Run
from harness.running.execution.starting import quote_logged_error
from harness.running.execution.survey import find_unsupported
from harness.topology import Shard, Topology
from tests.conftest import require_server_binary, skip_unless_available
from tests.environments import whole_plan
from tests.environments.plans import lossy_failover, plan_options
from tests.support.exploration import random_for, seeds, soak, soak_except
from tests.support.external_servers import addresses, send_command
from tests.support.live_redis import redis_server
from tests.support.partial_server import CLOSE, UNKNOWN, partial_server
from tests.support.runs.warm import run_warm
from tests.support.scripted_runs import fault, simulate
from tests.support.workers import redis_worker

EXAMPLES = Path(__file__).parents[2] / "examples"
WORKLOADS = (
    "register", "set", "counter", "bank", "lock", "queue", "stream", "sessions", "replica-reads",
    "rw-register", "list-append", "wait", "ttl", "keyspace", "messages", "commands", "dialogues",
    "log",
)  # fmt: skip


def simulated(target: str = "redis-model", **options: Any) -> Spec:
    return Spec(target=target, environment="simulated", **options)


# --- excluded commands


@pytest.mark.system
@pytest.mark.parametrize(
    "workload", soak_except(WORKLOADS, "register", "replica-reads", "queue", "wait")
)
def test_workload_is_refused_or_valid_without_any_of_its_commands(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, workload: str
) -> None:
    """The commands are taken from the traffic, so that an undeclared command fails this test."""
    attempted: set[str] = set()
    send = RedisConnection.send

    async def recording_send(self: RedisConnection, *commands: Any) -> None:
        if self.is_definite is not None:  # not one of the target's own connections
            attempted.update(c[0].decode() if type(c[0]) is bytes else c[0] for c in commands)
        await send(self, *commands)

    monkeypatch.setattr(RedisConnection, "send", recording_send)
    options: dict[str, Any] = {"workload": workload, "time_limit_s": 1.5, "rate": 200}
    options["answers_as"] = "redis-7.0"  # so that INFO and COMMAND are optional
    declared = simulate(tmp_path / "all", **options).workload.required_commands
    # Without READONLY, the replicas of this target serve no reads.
    optional = sorted(attempted - {"READONLY", *names_in(declared)})
    rng = random_for(workload)
    for seed in seeds(1):
        without = tuple(rng.sample(optional, min(len(optional) // (1 + seed % 3), 30)))
        # With ROLE, replicas are compared, which is unknown without a read of each type or of TTLs.
        if workload in ("commands", "dialogues") or {"PTTL", "PEXPIRETIME"} <= {*without}:
            without += ("ROLE",)
        attempted.clear()
        if workload == "bank" and "EVAL" in without and {"WATCH", "UNWATCH", "MGET"} & {*without}:
            with pytest.raises(UsageError, match="needs EVAL"):
                simulate(tmp_path / str(seed), without=without, **options)
            continue
        checked = simulate(tmp_path / str(seed), without=without, seed=seed, **options)
        # The handshake and `StateReader` try these commands, and continue if they are withheld.
        assert attempted & {*without} <= {"PING", "PEXPIRETIME", "HPEXPIRETIME"}
        assert checked.results.valid is True, (without, checked.results.why)
        assert checked.record.target.missing.keys() == {*without}


@pytest.mark.system
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"without": ("wacth",)}, "WACTH: .* did you mean WATCH"),
        ({"without": ("WATCH XADD",)}, "as in WATCH,XADD"),
        ({"without": ("SET",)}, "--workload register needs SET, which --without excludes"),
        ({"without": ("ROLE",)}, "several nodes needs ROLE"),
        ({"without": ("REPLICAOF",), "nemesis": "failover"}, "fault failover needs REPLICAOF"),
        ({"answers_as": "7.0"}, "like redis-7.0"),
        ({"answers_as": "redis-4.0"}, "oldest modelled version"),
    ],
)
def test_refusals(tmp_path: Path, options: dict[str, Any], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        pipeline.execute(simulated(**options), Run(tmp_path / "run"))


@pytest.mark.system
def test_nemesis_all_leaves_out_impossible_faults(tmp_path: Path) -> None:
    run = Run(tmp_path / "run")
    spec = simulated(nemesis="all", without=("REPLICAOF",), rate=5, time_limit_s=5)
    pipeline.execute(spec, run, plan=Plan(faults=(fault("failover", 1, 2), fault("pause", 3, 4))))
    record = run.read_record()
    assert record.target.missing == {"REPLICAOF": ["the fault failover"]}
    assert record.faults == ["pause"]
    assert b'"failover"' not in run.history.read_bytes()


def test_survey_names_what_excluded_commands_rule_out() -> None:
    found = find_unsupported(
        simulated(without=("EVAL,REPLICAOF",)), WORKLOADS, ["kill", "failover"]
    )
    assert ([*found.workloads], [*found.faults]) == (["lock"], ["failover"])


@pytest.mark.parametrize(
    ("message", "suffix"),
    [
        ("n2 exited: usage: mydb", "; n2 logged: error: no such flag"),
        ("n2 exited: error: no such flag", ""),
        ("n1 is not ready", ""),
        ("no node is the leader", ""),
    ],
)
def test_failed_start_quotes_the_logged_error(message: str, suffix: str) -> None:
    logs = {"n1": "WARNING cannot tune\n", "n2": "error: no such flag\nusage: mydb\n", "n3": None}
    assert quote_logged_error(message, logs) == suffix


# --- real servers


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with redis_server(tmp_path_factory.mktemp("redis")) as port:
        yield port


def connection_to(port: int) -> RedisConnection:
    return RedisConnection(("127.0.0.1", port), Credentials(), 5)


def find_missing(port: int, *names: str) -> set[str]:
    return asyncio.run(CommandProbe(lambda: connection_to(port), "absent").find_missing(names))


def attached(port: int, **options: Any) -> Spec:
    return Spec(
        environment="external",
        addresses=addresses([port]),
        nodes=1,
        rate=200,
        time_limit_s=2,
        timeout_s=5,
        **options,
    )


@pytest.mark.real
def test_probes_are_well_formed_and_change_nothing(port: int) -> None:
    def state() -> tuple[Any, ...]:
        changes = send_command(port, "INFO")["rdb_changes_since_last_save"]
        return changes, send_command(port, "CONFIG", "GET", "*"), send_command(port, "ROLE")

    before = state()
    send_command(port, "CONFIG", "RESETSTAT")
    assert find_missing(port, *HARMLESS_ARGUMENTS, "RPUSH", "FLUSHALL", "NOPE") == {"NOPE"}
    assert state() == before
    calls = send_command(port, "INFO", "commandstats")
    assert "cmdstat_flushall" not in calls
    assert [name for name, each in calls.items() if each["rejected_calls"]] == ["cmdstat_debug"]


@pytest.mark.real
@pytest.mark.parametrize("rejection", [CLOSE, UNKNOWN, b"-ERR not supported by this module\r\n"])
def test_probe_finds_exactly_the_rejected_commands(port: int, rejection: bytes) -> None:
    names = sorted(HARMLESS_ARGUMENTS.keys() - {"GET", "PING", PING_ECHO})
    lacking = set(random_for(f"lacking {rejection!r}").sample(names, 15))
    with partial_server(port, lambda c: rejection if c[0] in lacking else None) as proxy:
        assert find_missing(proxy, *names) == lacking


@pytest.mark.real
@pytest.mark.parametrize(
    "replies", [[CLOSE], [CLOSE] * 9, [b"-LOADING\r\n"] * 9, [b"-NOLEADER\r\n"] * 9]
)
def test_an_outage_is_no_missing_command(port: int, replies: list[bytes]) -> None:
    remaining = iter(replies)
    with partial_server(port, lambda _: next(remaining, None)) as proxy:
        assert find_missing(proxy, "WATCH", "EVAL", "RPUSH") == set()


@pytest.mark.real
@pytest.mark.parametrize(
    ("reply", "is_missing"),
    [
        (b"-ERR what?\r\n", True),
        (b"-NOPE\r\n", True),
        (b"+OK\r\n", True),
        (b"-NOPERM no\r\n", False),
        (b"-TIMEOUT\r\n", False),
        (b"-OOM full\r\n", False),
    ],
)
def test_probe_needs_no_particular_wording(port: int, reply: bytes, is_missing: bool) -> None:
    names = ("PING", "INFO", "WATCH", "EVAL")
    with partial_server(port, lambda c: None if c[0] in ("GET", "DEL") else reply) as proxy:
        assert find_missing(proxy, "DEL", *names) == ({*names} if is_missing else set())


@pytest.mark.real
def test_probe_names_the_command_that_stops_the_server(port: int) -> None:
    received: set[str] = set()

    def crash(command: list[str]) -> bytes | None:
        received.add(command[0])
        return CLOSE if "WATCH" in received else None

    with (
        partial_server(port, crash) as proxy,
        pytest.raises(UsageError, match="stopped replying after WATCH; pass --without WATCH"),
    ):
        find_missing(proxy, "PING", "WATCH", "EVAL")


@pytest.mark.real
@pytest.mark.parametrize("refused", ["WATCH", "MULTI"])
def test_nothing_follows_a_refused_start_of_a_transaction(port: int, refused: str) -> None:
    async def send(proxy: int) -> None:
        connection = connection_to(proxy)
        connection.awaits_multi = True
        await connection.open()
        with pytest.raises(ResponseError, match="NOLEADER"):
            await connection.calls(("WATCH", "body"), ("MULTI",), ("SET", "body", 1), ("EXEC",))
        assert not connection.is_open

    with partial_server(port, lambda c: b"-NOLEADER\r\n" if c[0] == refused else None) as proxy:
        asyncio.run(send(proxy))
    assert send_command(port, "GET", "body") is None


@pytest.mark.real
def test_excluded_commands_never_reach_a_running_server(tmp_path: Path, port: int) -> None:
    """Without INFO the version is unknown, which must not rule out the workload `commands`."""
    received: list[list[str]] = []
    run = Run(tmp_path / "without-info")
    with partial_server(port, received.append) as proxy:
        pipeline.execute(attached(proxy, workload="commands", without=("INFO,PING message",)), run)
        for target in ("cluster", "sentinel"):
            with pytest.raises(UsageError, match="needs INFO"):
                pipeline.execute(
                    attached(proxy, target=target, without=("INFO",)), Run(tmp_path / target)
                )
    assert {tuple(c) for c in received if c[0] in ("INFO", "PING")} == {("PING",)}
    assert run.read_record().target.version == "unknown version"


@pytest.mark.real
def test_dialogues_run_without_a_leader(tmp_path: Path, port: int) -> None:
    file = tmp_path / "test.toml"
    file.write_text(f'nodes = "127.0.0.1:{port}"\n[database]\nprotocol = "redis"\n')
    # These commands can trigger Redis's bug `overwrite-wakes-nobody`, which makes a run invalid.
    overwriting = (
        "GEORADIUS,GEORADIUSBYMEMBER,GEOSEARCHSTORE,SORT,ZDIFFSTORE,ZINTERSTORE,ZRANGESTORE,"
        "ZUNIONSTORE"
    )
    options = ["--workload", "dialogues", "--time-limit", "3", "--results", tmp_path]
    options += ["--without", overwriting]
    done = run_warm([sys.executable, "-m", "harness", "run", file, *options])
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.real
def test_server_failover_needs_failover(tmp_path: Path) -> None:
    spec = Spec(nodes=2, nemesis="server-failover", without=("FAILOVER",))
    with pytest.raises(UsageError, match="server-failover needs FAILOVER"):
        pipeline.execute(spec, Run(tmp_path / "run"))


@pytest.mark.real
def test_a_transaction_is_never_sent_in_part(port: int) -> None:
    async def send() -> None:
        connection = connection_to(port)
        connection.missing = frozenset({"MULTI"})
        await connection.open()
        with pytest.raises(NotSent):
            await transaction(connection, ("SET", "partial", 1))
        assert await connection.call("GET", "partial") is None
        await connection.close()

    asyncio.run(send())


@pytest.mark.real
@pytest.mark.parametrize(
    ("reply", "outcome"),
    [
        (b"-ERR no leader\r\n", "fail"),
        (b"-TIMEOUT no quorum\r\n", "info"),
        (b"*2\r\n+OK\r\n-ERR no leader\r\n", "info"),
    ],
)
def test_database_declares_definite_errors(port: int, reply: bytes, outcome: str) -> None:
    async def apply(connection: RedisConnection, op: Op) -> Op:
        await transaction(connection, ("SET", "a", 1), ("SET", "b", 1))
        return op.completed("ok")

    async def invoke(proxy: int) -> Op:
        database = SimpleNamespace(
            topology=lambda: Topology((Shard(nodes=("n1",), primary="n1"),)),
            open_to=lambda *_, **__: connection_to(proxy),
            is_definite=lambda message: message == "ERR no leader",
            missing_commands=frozenset({"ROLE"}),
            role_query=(),
            may_refuse_multi=False,
            guide=None,
        )
        worker = redis_worker(database, apply, timeout_s=10)
        done = await worker.invoke(Op(0, 0, "invoke", 0, "write", 1))
        await worker.close()
        return done

    with partial_server(port, lambda c: reply if c[0] == "EXEC" else None) as proxy:
        assert asyncio.run(invoke(proxy)).type == outcome


@pytest.mark.real
@pytest.mark.parametrize("rejection", [CLOSE, soak(UNKNOWN)])
def test_get_and_set_are_enough(tmp_path: Path, port: int, rejection: bytes) -> None:
    run = Run(tmp_path / tmp_path.name)  # the name is part of the keys, which stay without DEL
    with partial_server(port, lambda c: None if c[0] in ("GET", "SET") else rejection) as proxy:
        results = pipeline.run(attached(proxy), run)
        with pytest.raises(UsageError, match="needs SMEMBERS, which the server does not support"):
            pipeline.run(attached(proxy, workload="set"), Run(tmp_path / "set"))
        found = find_unsupported(attached(proxy), WORKLOADS, ["reset", "config-set"])
    assert results.valid is True, results.why
    assert results.claims["demoted"].valid == "unknown"
    (warning,) = run.read_record().omissions
    assert "EVAL, INFO" in warning
    assert "compare-and-set by script" in warning
    assert warning in results.warnings
    assert not any("after the last fault" in each for each in results.warnings)
    assert warning in (run.path / "report.html").read_text()
    assert pipeline.judge(run).results == results
    # INCRBY, which `counter` needs, has no harmless call.
    assert {*WORKLOADS} - {*found.workloads} == {"register", "ttl", "counter"}
    assert [*found.faults] == ["config-set"]


@pytest.mark.real
def test_keys_are_deleted_without_unlink(tmp_path: Path, port: int) -> None:
    replies = {"PING": b"+PONG\r\n", "UNLINK": CLOSE}
    run = Run(tmp_path / "deleted")
    with partial_server(port, lambda c: replies.get(c[0])) as proxy:
        results = pipeline.run(attached(proxy, workload="set"), run)
    assert results.valid is True, results.why
    assert [*run.read_record().target.missing] == [PING_ECHO, "UNLINK"]
    assert send_command(port, "KEYS", "harness:deleted:*") == []


@pytest.mark.real
def test_answers_as_makes_commands_a_compatibility_test(tmp_path: Path, port: int) -> None:
    replies = {"INFO": b"+redis_version:4.0.0\r\n", "COMMAND": UNKNOWN, "PTTL": b"-ERR no\r\n"}
    # PTTL passes its probe, and fails on the workload's keys.
    with partial_server(port, lambda c: None if "absent" in c[-1] else replies.get(c[0])) as proxy:

        def run(name: str, **options: Any) -> pipeline.Results:
            return pipeline.run(
                attached(proxy, workload="commands", **options), Run(tmp_path / name)
            )

        with pytest.raises(UsageError, match="--answers-as"):
            run("refused")
        different = run("different", answers_as="redis-7.0")
        excluded = run("excluded", answers_as="redis-7.0", without=("PTTL",))
    assert different.valid is not True
    assert "PTTL" in different.why
    assert excluded.valid is True, excluded.why


@pytest.mark.real
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--rename-command ROLE ''", "needs ROLE, which the server does not support"),
        ("--rename-command REPLICAOF ''", "n2 rejected REPLICAOF: unknown command"),
        ("--requirepass secret", "n1.*password"),
    ],
)
def test_failed_start_shows_the_reason(tmp_path: Path, arguments: str, message: str) -> None:
    program = f"{require_server_binary('redis-7.0')} --bind {{host}} --port {{port}} {arguments}"
    with pytest.raises(HarnessError, match=message):
        pipeline.execute(Spec(program=program, nodes=2), Run(tmp_path / "run"))


# --- the example files


@pytest.mark.real
@pytest.mark.parametrize(
    ("name", "victim"),
    [
        ("kvrocks", None),
        soak("fakeredis", None),
        ("twemproxy", None),
        soak("kvrocks", "primary"),
        ("fakeredis", "n1"),
        soak("twemproxy", "redis1"),
    ],
)
def test_example_is_valid_until_it_loses_data(
    tmp_path: Path, name: str, victim: str | None
) -> None:
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin"
    if name == "kvrocks":
        skip_unless_available(shutil.which(name), "micromamba install -c conda-forge kvrocks")
    elif name == "fakeredis":
        skip_unless_available(importlib.util.find_spec(name), "pip install fakeredis")
    elif name == "twemproxy":
        skip_unless_available(shutil.which("nutcracker", path=path), "apt install nutcracker")
    options: tuple[str, ...] = ("--time-limit", "2", "--overtime", "60", "--seed", "1")
    if victim == "primary":
        options = lossy_failover(tmp_path)
    elif victim:
        kill = {"at_s": 1.5, "until_s": 1.7, "fault": "kill", "arguments": {"victim": victim}}
        options = plan_options(tmp_path, [kill], 2)
    file = EXAMPLES / f"{name}.toml"
    done = run_warm(
        [sys.executable, whole_plan.__file__, "run", file, "--results", tmp_path, *options],
        env={**os.environ, "PATH": path},
    )
    assert done.returncode == (1 if victim else 0), done.stdout + done.stderr
    if victim:
        assert "lost write" in done.stdout
        assert Run(tmp_path / "latest").read_results().claims["recovers"].valid is True
    assert len(file.read_text().splitlines()) <= 40
