"""A valid headline names what the run did not test, and only what is certain."""

from typing import Any

import pytest
from msgspec.structs import replace

import harness
from harness.cli.commands import run_command
from harness.history.operations import History
from harness.history.record import DiscoveredServers
from harness.history.recorded import Recorded
from harness.history.results import (
    FailoverRecord,
    FaultCoverage,
    NodeCoverage,
    Results,
    Scope,
    Verdict,
)
from harness.judging.headline import MAX_HEADLINE_CHARS, with_headlines
from harness.judging.limits import Limit, limits
from harness.topology import Shard
from tests.support.history_builders import make_run_record

EFFECTIVE = FaultCoverage(injected=2, effective=2)
SAFE_FAILOVER = FailoverRecord(shard="s1", old="n1", new="n2", at_s=1, at_risk=0)


def valid_results(claims: dict[str, Verdict] | None = None, **scope: Any) -> Results:
    fields = {"faults": {"kill": EFFECTIVE}, "failovers": [], **scope}
    tested = Scope(operations={"read": 1_000_000}, nodes=NodeCoverage(), **fields)
    return Results(valid=True, why="", expect="valid", claims=claims or {}, tested=tested)


@pytest.mark.parametrize(
    ("scope", "spec", "expected"),
    [
        ({}, {}, [Limit.NO_FAILOVER]),
        ({"faults": {}}, {}, [Limit.NO_FAULT_OR_FAILOVER]),
        ({"faults": {}}, {"nodes": 1}, [Limit.NO_FAULT]),
        ({"faults": {}, "failovers": [SAFE_FAILOVER]}, {}, [Limit.NO_FAULT]),
        ({"faults": {"kill": FaultCoverage(injected=1)}}, {}, [Limit.NO_EFFECT_OR_FAILOVER]),
        ({"faults": {"partition": EFFECTIVE}}, {}, [Limit.NO_FAILOVER, Limit.NO_CRASH]),
        ({"faults": {"slow": EFFECTIVE}}, {"nodes": 1, "fault_commands": {"slow": "begin=x"}}, []),
        ({}, {"nodes": 1}, []),
        ({"leaderless": True}, {}, []),
        ({"failovers": None}, {}, []),
        ({}, {"nodes": "db1:1,db2:1"}, [Limit.NO_OBSERVED_FAILOVER]),
        ({"unverified_failovers": 1}, {"nodes": "db1:1"}, [Limit.UNVERIFIED_FAILOVER]),
        ({"failovers": [SAFE_FAILOVER]}, {}, [Limit.NO_WRITE_AT_RISK]),
        ({"failovers": [SAFE_FAILOVER, replace(SAFE_FAILOVER, at_risk=1)]}, {}, []),
    ],
)
def test_limits(scope: dict[str, Any], spec: dict[str, Any], expected: list[Limit]) -> None:
    assert limits(valid_results(**scope), make_run_record(**spec)) == expected


def test_shards_without_replicas_cannot_fail_over() -> None:
    shards = [Shard(nodes=(node,), primary=node) for node in ("n1", "n2", "n3")]
    record = replace(make_run_record(), found=DiscoveredServers(shards=shards))
    assert limits(valid_results(), record) == []


def test_a_tolerated_loss_shows_that_writes_were_at_risk() -> None:
    claims = {"kept-writes": Verdict(valid=True, why="", evidence={"tolerated": 1})}
    assert limits(valid_results(claims, failovers=[SAFE_FAILOVER]), make_run_record()) == []


@pytest.mark.parametrize("size", range(0, 240, 20))
def test_a_long_headline_keeps_its_limit(size: int) -> None:
    claims = {
        "kept-writes": Verdict(valid=True, why="", evidence={"lost_unconfirmed": 10**6}),
        "consistency": Verdict(valid=True, why="", evidence={"level": "a " * (size // 2)}),
        "acknowledged": Verdict(valid=True, why=""),
        "linearizable": Verdict(valid=False, judged=False, why="a stale read"),
    }
    results = valid_results(claims, faults={"kill": EFFECTIVE, "x" * size: EFFECTIVE})
    results = with_headlines(results, Recorded(History(), make_run_record()))
    assert results.untested == ["no failover occurred"]
    assert results.headline.startswith("1,000,000 unconfirmed writes were lost")
    assert results.headline.endswith("; no failover occurred")
    assert "not linearizable" in results.headline
    assert len(results.headline) < MAX_HEADLINE_CHARS


@pytest.mark.system
@pytest.mark.parametrize(
    ("options", "count"),
    [
        ("--target redis-model --nemesis partition --runs 2", 1),
        ("--target redis-model --nemesis partition --json", 0),
        ("--target redis-model --nemesis partition,failover", 0),
        ("--target redis-model --nemesis none", 0),
        ("--target redis-model --nemesis kill --nodes 1", 0),
        ("--target memorydb --nemesis partition", 0),
    ],
)
def test_faults_that_cannot_cause_a_failover_are_announced_once(options, count, tmp_path, capsys):
    common = "--env simulated --time-limit 5 --rate 20 --seed 1"
    run_command(["run", *options.split(), *common.split(), "--results", str(tmp_path)])
    stderr = " ".join(capsys.readouterr().err.split())
    assert stderr.count("cannot cause a failover") == count
    assert not count or "--nemesis partition,failover" in stderr


@pytest.mark.system
def test_a_run_of_the_library_names_its_limit_and_counts_its_faults(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    spec = harness.Spec(
        target="redis-model", env="simulated", nemesis="partition", time_limit="10s", rate=60
    )
    progress: list[str] = []
    results = harness.run(spec, say=progress.append)
    assert results.headline.endswith("; no failover occurred")
    assert harness.find_run(tmp_path / "results/latest").read_results().untested == results.untested
    last = [line for line in progress if "so far" in line][-1]
    assert f" {results.tested.faults['partition'].injected} faults so far" in last
