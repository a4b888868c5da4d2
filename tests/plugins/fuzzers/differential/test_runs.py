"""Complete differential runs. Lua's `set_repl` and DEBUG make a correct server misbehave."""

import asyncio
import random
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness import pipeline
from harness.cli.output.check_results import print_checks
from harness.errors import UsageError
from harness.history.record import PlannedFault
from harness.plugins.fuzzers.differential import scratch_rounds, triage, trials
from harness.plugins.fuzzers.differential.actions import (
    LOCAL_WRITE,
    Action,
    action,
    commands_of,
    name_of,
)
from harness.plugins.fuzzers.differential.checker import CHECKS
from harness.plugins.fuzzers.differential.connection import Pipeline
from harness.plugins.fuzzers.differential.generation import Grammar
from harness.plugins.fuzzers.differential.rounds import RoundPlan, Source
from harness.redis.probes.state_reader import StateReader
from harness.results import plan_run
from harness.running.building.assembly import assemble
from harness.spec import Spec
from tests.conftest import require_server_binary
from tests.support.environments.custom_targets import describe
from tests.support.exploration import soak
from tests.support.fault_plans import plan_file


def checks_of(folder: Path, server: Path | None, **fields) -> dict:
    spec = Spec(workload="differential", binary=server and str(server), seed=1, **fields)
    run = plan_run(folder, spec.directory_name)
    pipeline.execute(spec, run)
    return pipeline.judge(run).results.claims


def plant(monkeypatch: pytest.MonkeyPatch, defect: Action, *, scratch: bool = True) -> None:
    """Replace all batches by fixed commands, with a defect on the scratch servers or the nodes."""

    def batch(plan: RoundPlan, now_ms: int) -> list[Action]:
        plan.left = 0
        noise = [action(f"RPUSH h:list {n}") for n in range(4)]
        is_planted = plan._scratch == scratch and not plan._source.avoided
        return [*noise, *[defect] * is_planted, *noise]

    monkeypatch.setattr(RoundPlan, "batch", batch)
    monkeypatch.setattr(triage, "TRIALS", 2)
    for limit in "session.FINAL_SHRINK_S", "session.FINAL_TIMEOUT_S", "triage.SHRINK_S":
        monkeypatch.setattr(
            f"harness.plugins.fuzzers.differential.{limit}", 200
        )  # for a busy machine


def propagated_only_to(destination: str) -> Action:
    script = f"redis.set_repl(redis.REPL_{destination}) redis.call('SET','h:k','v')"
    return Action(((b"EVAL", script.encode(), b"0"),))


@pytest.mark.parametrize("target", ["memorydb", "redis-model"])
@pytest.mark.parametrize("environment", ["simulated", "local"])
def test_python_servers_are_refused(tmp_path: Path, target: str, environment: str) -> None:
    with pytest.raises(UsageError, match="needs a real"):
        assemble(Spec(workload="differential", target=target, environment=environment), tmp_path)


def test_a_described_database_is_refused_with_an_alternative(tmp_path: Path) -> None:
    description = describe(tmp_path, 'protocol = "redis"\nstart = "true {port}"')
    spec = Spec(workload="differential", target="custom-redis", database=description)
    with pytest.raises(UsageError, match=r"not support a table \[database\].*--command"):
        assemble(spec, tmp_path)


@pytest.mark.parametrize("focus", ["replies", "signals"])
@pytest.mark.parametrize("is_omitted", [False, True])
def test_a_focused_run_makes_every_comparison_first(focus: str, is_omitted: bool) -> None:
    source = Source(Grammar(), ["redis 7.0.15"], 1, focus=focus)
    rounds = scratch_rounds.ScratchRounds(
        Mock(omitted=[focus] * is_omitted), source, random.Random(0), b"h:"
    )
    expected = [
        *scratch_rounds.SCHEDULE,
        *(scratch_rounds.SCHEDULE if is_omitted else [(focus,)] * 20),
    ]
    assert [next(rounds._schedule) for _ in expected] == expected


@pytest.mark.real
def test_an_excuse_without_a_version_is_unknown(tmp_path, redis_server, monkeypatch) -> None:
    read = "XREADGROUP GROUP g c STREAMS h:x "
    lines = "XADD h:x * f v", "XGROUP CREATE h:x g 0 MKSTREAM", read + ">", read + "0"
    plant(monkeypatch, action(*lines), scratch=False)
    monkeypatch.setattr(StateReader, "version", lambda _: asyncio.sleep(0, ""))
    check = checks_of(tmp_path, redis_server, nodes=2, time_limit_s=0.5)["replication"]
    assert (check.valid, check.judged) == ("unknown", True)
    assert "version is unknown" in check.why


@pytest.mark.real
def test_the_headline_counts_commands(tmp_path, redis_server) -> None:
    spec = Spec(workload="differential", binary=str(redis_server), seed=1, nodes=1, time_limit_s=1)
    pipeline.execute(spec, run := plan_run(tmp_path, spec.directory_name))
    results = pipeline.judge(run).results
    assert f"in {results.claims['execution'].evidence['commands']:,} commands" in results.headline


@pytest.mark.real
@pytest.mark.parametrize(
    ("destination", "scratch", "check", "comparison"),
    [
        ("AOF", False, "replication", "replica"),
        soak("REPLICA", True, "persistence", "aof"),
        ("REPLICA", False, "persistence", "aof"),
    ],
)
def test_an_unpropagated_write_is_shrunk_and_then_avoided(
    tmp_path, redis_server, monkeypatch, capsys, destination, scratch, check, comparison
) -> None:
    plant(monkeypatch, propagated_only_to(destination), scratch=scratch)
    nodes, options = 1 if scratch else 2, {"appendonly": "yes"}
    checks = checks_of(tmp_path, redis_server, nodes=nodes, time_limit_s=1, options=options)
    assert [name for name, each in checks.items() if each.judged and each.valid is False] == [check]
    (finding,) = checks[check].evidence["findings"]
    assert finding["cause"] == f"{comparison}: key existence after EVAL"
    (line,) = [each for each in finding["reproduction"] if not each.startswith(("#", "DEBUG"))]
    assert checks[check].evidence["avoided_after_a_mismatch"] == "EVAL"
    print_checks(checks)
    assert line in capsys.readouterr().out


@pytest.mark.real
@pytest.mark.parametrize(
    ("line", "id"),
    [
        pytest.param("debug populate 1 h:k", "replica-mismatch", marks=pytest.mark.soak),
        ("debug assert", "command-crashed-server"),
    ],
)
def test_a_defective_command_is_isolated(tmp_path, redis_server, monkeypatch, line, id) -> None:
    plant(monkeypatch, action(line))  # in lower case, DEBUG counts as a generated command
    checks = checks_of(tmp_path, redis_server, nodes=1, time_limit_s=0.5)
    (finding,) = [f for name in CHECKS for f in checks[name].evidence.get("findings", ())]
    (command,) = finding["reproduction"]
    assert finding["id"] == id
    assert line.startswith(command)


@pytest.mark.real
def test_a_change_without_signals_is_found(tmp_path, redis_server, monkeypatch) -> None:
    plant(monkeypatch, action("CONFIG SET notify-keyspace-events Kg"))
    checks = checks_of(tmp_path, redis_server, nodes=1, time_limit_s=0.5)
    (finding,) = checks["execution"].evidence["findings"]
    assert finding["cause"] == "signals: keyspace notification after RPUSH"


@pytest.mark.real
@pytest.mark.parametrize(
    ("nemesis", "seconds"),
    [("none", 1), pytest.param("cut-replication,failover,restart", 20, marks=pytest.mark.soak)],
)
def test_generated_rounds_are_valid(tmp_path, redis_server, nemesis: str, seconds: int) -> None:
    checks = checks_of(tmp_path, redis_server, nodes=2, nemesis=nemesis, time_limit_s=seconds)
    assert {name: checks[name].why for name in CHECKS if checks[name].valid is not True} == {}
    assert checks["replication"].evidence["comparisons_by_node"]
    assert set(checks["persistence"].evidence["comparisons"]) == set(CHECKS["persistence"])


@pytest.mark.real
def test_a_disconnected_replica_is_compared_once_healed(tmp_path, redis_server, monkeypatch):
    plant(monkeypatch, action("INCR h:k"), scratch=False)
    monkeypatch.setattr("harness.plugins.fuzzers.differential.session.SCHEDULE", ())
    plan = plan_file(tmp_path, PlannedFault(at_s=0.4, fault="cut-replication", until_s=0.8))
    faults = {"plan": plan, "time_limit_s": 2, "overtime_s": 60}
    check = checks_of(tmp_path, redis_server, nodes=2, **faults)["replication"]
    assert (check.valid, list(check.evidence["comparisons_by_node"])) == (True, ["n2"])


@pytest.mark.real
def test_any_command_of_the_server_can_be_excluded(tmp_path, redis_server, monkeypatch) -> None:
    sent: set[str] = set()
    send = Pipeline.send

    async def recording_send(self: Pipeline, *commands) -> None:
        encoded = [tuple(a if type(a) is bytes else str(a).encode() for a in c) for c in commands]
        sent.update(map(name_of, [*encoded, *commands_of([Action(tuple(encoded))])]))
        await send(self, *commands)

    monkeypatch.setattr(Pipeline, "send", recording_send)
    # Only the server's list has the first three. The comparisons themselves use the others.
    without = ("PFDEBUG", "BGREWRITEAOF", "FUNCTION LOAD", "WATCH", "EXEC", "SELECT")
    checks = checks_of(tmp_path, redis_server, nodes=2, time_limit_s=1, without=without)
    assert "FUNCTION FLUSH" in sent
    assert sent.isdisjoint(without)
    assert checks["replication"].valid is checks["persistence"].valid is True
    assert "does not send WATCH" in checks["execution"].evidence["not_checked"]["signals"]


@pytest.mark.real
def test_a_misspelled_exclusion_is_refused(tmp_path, redis_server) -> None:
    with pytest.raises(UsageError, match="did you mean BGREWRITEAOF"):
        checks_of(tmp_path, redis_server, nodes=1, without=("BGREWRITEOAF",))


@pytest.mark.real
def test_keys_in_foreign_slots_survive_until_the_slots_are_checked(tmp_path, monkeypatch) -> None:
    """Valkey 9.1.2 never redirects MSETEX; see docs/findings/valkey-msetex.md."""
    plant(monkeypatch, action("MSETEX 3 h:{0} v h:{1} v h:{2} v"), scratch=False)
    server = require_server_binary("valkey-9.1")
    checks = checks_of(tmp_path, server, target="cluster", time_limit_s=2)
    assert [name for name, each in checks.items() if each.judged and each.valid is False] == [
        "slots"
    ]
    assert checks["slots"].evidence["cause"] == "keys in foreign slots"
    assert "MOVED" in checks["replication"].why


@pytest.mark.real
@pytest.mark.parametrize("expires", [True, False])
def test_a_writable_replica_must_expire_its_keys(tmp_path, redis_server, monkeypatch, expires):
    def batch(plan: RoundPlan, now_ms: int) -> list[Action]:
        plan.left = 0
        switch = action(f"DEBUG SET-ACTIVE-EXPIRE {expires:d}", where="replica")
        return [switch, LOCAL_WRITE] if plan._scratch else []

    monkeypatch.setattr(RoundPlan, "batch", batch)
    if not expires:
        monkeypatch.setattr(trials, "EXPIRY_POLLS", 1)
    check = checks_of(tmp_path, redis_server, nodes=1, time_limit_s=0.5)["replication"]
    assert check.valid is expires
    assert expires or "after a write to the replica" in check.why


@pytest.mark.real
@pytest.mark.parametrize("is_changed", [soak(False), True])
def test_a_second_binary_is_compared(tmp_path, redis_server, monkeypatch, is_changed) -> None:
    plant(monkeypatch, action("SET h:k v"))
    differences = {
        "commands that only one binary has": ["GETBIT h:k"],
        "WATCH after INCRBY": ["SET h:k 0", "INCRBY h:k 0"],
        "notification lpush, rpush after LPUSH": ["LPUSH h:one a"],
        "value after LPUSH": ["LPUSH h:two a b"],
    }
    varying = "SADD h:s a b", "SMEMBERS h:s", "SPOP h:s", "XADD h:x * f v", "PSETEX h:t 90000 v"
    commands = [action(line) for lines in (varying, *differences.values()) for line in lines]
    renamed = "INCRBY X1", "GETBIT INCRBY", "LPUSH X2", "RPUSH LPUSH"
    option = " ".join(f"--rename-command {each}" for each in renamed) * is_changed
    monkeypatch.setattr(scratch_rounds, "reply_round", lambda *_: commands)
    peer = tmp_path / "peer"
    peer.write_text(f'#!/bin/sh\nexec {redis_server} "$@" {option}\n')
    peer.chmod(0o755)
    options = {"compare-with": str(peer)}
    checks = checks_of(tmp_path, redis_server, nodes=1, time_limit_s=0.5, workload_options=options)
    assert checks["semantics"].valid is (not option)
    scripts = [each["reproduction"] for each in checks["semantics"].evidence.get("findings", ())]
    assert sorted(scripts) == sorted(differences.values()) * is_changed


@pytest.mark.real
def test_the_second_binary_gets_the_users_settings(tmp_path, redis_server, monkeypatch) -> None:
    plant(monkeypatch, action("SET h:k v"))
    lines = "SET h:k v", "OBJECT FREQ h:k", "SETBIT h:bits 9000000 1", "MOVE h:k 12"
    commands = [*map(action, lines)]
    monkeypatch.setattr(scratch_rounds, "reply_round", lambda *_: commands)
    (config := tmp_path / "redis.conf").write_text("proto-max-bulk-len 1mb\nrequirepass secret\n")
    check = checks_of(
        tmp_path,
        redis_server,
        nodes=1,
        time_limit_s=0.5,
        config=str(config),
        options={"maxmemory-policy": "allkeys-lfu", "databases": "10"},
        workload_options={"compare-with": str(redis_server)},
    )["semantics"]
    assert check.valid is True, check.why
    assert "refused_settings" not in check.evidence


@pytest.mark.real
@pytest.mark.parametrize("accepts", [True, False])
def test_the_second_binary_gets_the_arguments_of_command(
    tmp_path, redis_server, monkeypatch, accepts
) -> None:
    plant(monkeypatch, action("SET h:k v"))
    commands = [action("SET h:k v"), action("MOVE h:k 12")]
    monkeypatch.setattr(scratch_rounds, "reply_round", lambda *_: commands)
    refusal = "" if accepts else 'case "$*" in *--databases*) exit 1;; esac'
    (peer := tmp_path / "peer").write_text(f'#!/bin/sh\n{refusal}\nexec {redis_server} "$@"\n')
    peer.chmod(0o755)
    check = checks_of(
        tmp_path,
        None,
        program=f"{redis_server} --bind {{host}} --port {{port}} --dir {{dir}} --databases 10",
        nodes=1,
        time_limit_s=0.5,
        workload_options={"compare-with": str(peer)},
    )["semantics"]
    assert check.valid == (accepts or "unknown"), check.why
    assert check.evidence.get("refused_settings") == (None if accepts else ["databases"])


@pytest.mark.real
@pytest.mark.parametrize(
    ("victim", "ms", "is_valid"),
    [("n2", 3500, True), pytest.param("n1", 8000, False, marks=pytest.mark.soak)],
)
def test_only_a_silent_primary_is_an_outage(
    tmp_path, redis_server, monkeypatch, victim, ms, is_valid
) -> None:
    plant(monkeypatch, action("SET h:k v"))
    sleep = {"victim": victim, "ms": ms}
    plan = plan_file(
        tmp_path, PlannedFault(at_s=0.5, fault="debug-sleep", until_s=4, arguments=sleep)
    )
    limits = {"max_unavailable_s": 1.5, "timeout_s": 1, "time_limit_s": 4.5}
    check = checks_of(tmp_path, redis_server, plan=str(plan), **limits)["availability"]
    assert check.valid is is_valid, check.why


@pytest.mark.real
def test_a_second_binary_that_does_not_start_is_a_usage_error(tmp_path, redis_server) -> None:
    (peer := tmp_path / "peer").write_text("#!/bin/sh\necho unknown option\nexit 1\n")
    peer.chmod(0o755)
    options = {"compare-with": str(peer)}
    with pytest.raises(UsageError, match=r"must be a Redis-compatible server.*unknown option"):
        checks_of(tmp_path, redis_server, nodes=1, time_limit_s=0.5, workload_options=options)
