"""The workload `register` samples replicas: broken replicas fail a run, and lag does not."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.checkers.replication.sampled_reads import SampledValues, sampled_reads
from harness.formats.exports import to_exported_events
from harness.history.event_types.replica_samples import ReplicasSampled
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.judging.checked_run import CheckedRun
from harness.redis.bindings.register import RedisRegister
from harness.report.staleness import staleness_plot
from harness.workloads.base import WorkloadOptions
from harness.workloads.register import Register
from targets.memorydb_py.node.execution import Execution
from tests.support.scripted_runs import NODES, fault, operation, partition, simulate

pytestmark = pytest.mark.system

CHECKS = {"node-values", "converged", "staleness"}
# The primary executes writes that it can never commit, and a replica is elected.
ISOLATED_PRIMARY = fault("partition-primary", 1, 3)
# Returns a replica's reply to GET, given the values that any primary has executed for the key.
FaultyRead = Callable[[list[bytes]], bytes | None]


class OwnRegister(Register):
    """A user's subclass."""


def run_job(folder: Path, **fields: Any) -> CheckedRun:
    defaults = {"workload": "register", "seed": 1, "time_limit_s": 4, "rate": 200}
    return simulate(folder, ISOLATED_PRIMARY, **defaults | fields)


def break_replica_reads(patch: pytest.MonkeyPatch, read: FaultyRead) -> None:
    """Break only the replies to GET, so that the replicas' data still matches the primary's."""
    execute = Execution.execute
    executed: dict[bytes, list[bytes]] = {}

    def faulty(self: Execution, session: Any, command: Any, spec: Any) -> None:
        if command[0] == b"GET" and not self._admission.serving and session.readonly:
            session.reply(read(executed.get(command[1], [])), 0)
            return
        if command[0] == b"SET" and self._admission.serving and session.queued is None:
            executed.setdefault(command[1], []).append(command[2])
        execute(self, session, command, spec)

    patch.setattr(Execution, "execute", faulty)


def failed_checks(run: CheckedRun) -> set[str]:
    return {name for name, c in run.results.claims.items() if c.judged and c.valid is False}


def test_correct_replicas_are_valid_and_measured(tmp_path: Path) -> None:
    run = run_job(tmp_path)
    results = run.results
    assert results.valid is True, results.why
    assert {name for name in CHECKS if results.claims[name].valid is True} == CHECKS
    assert {name for name in CHECKS if results.claims[name].judged} == {"node-values", "converged"}
    texts = {each.label: each.text for each in results.principal}
    assert texts["Reads and writes"] == "linearizable on the primary"
    assert "stale" in texts["Replica reads"]
    assert "converged within" in texts["Replica reads"]
    assert staleness_plot(results, run.recorded) is not None
    exported = to_exported_events(run.recorded.history, keyed=True)
    assert not any(each.f == ReplicasSampled.NAME or each.op.role == "replica" for each in exported)


def test_a_replica_that_never_converges(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    break_replica_reads(monkeypatch, lambda values: None)
    run = run_job(tmp_path)
    assert "converged" in failed_checks(run)
    assert "nil on n" in run.results.claims["converged"].why
    pipeline.report(run)


@pytest.mark.parametrize("value", [b"987654321", b"not a number"])
def test_a_replica_that_invents_a_value(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, value: bytes
) -> None:
    break_replica_reads(monkeypatch, lambda values: value)
    run = run_job(tmp_path)
    assert "node-values" in failed_checks(run)
    assert run.results.claims["linearizable"].valid is True
    pipeline.report(run)


def test_a_replica_that_shows_an_uncommitted_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The second write is the last until the faults are healed, and its primary is isolated.
    writes = [operation(at_s, 0, "write", [0, n]) for n, at_s in enumerate((0.5, 1.05, 3.8), 1)]
    break_replica_reads(monkeypatch, lambda values: values[-1] if values else None)
    run = run_job(tmp_path, operations=writes)
    assert failed_checks(run) == {"log-audit"}
    assert set(run.results.claims["log-audit"].evidence["violations_by_id"]) == {
        "replica-uncommitted-read"
    }
    pipeline.report(run)


def test_a_lagging_replica_is_measured(tmp_path: Path) -> None:
    cut_off = partition("one", 1, 3, "n2", ("n1", "n3"))
    fields = {"workload": "register", "seed": 1, "time_limit_s": 4, "rate": 200}
    results = simulate(tmp_path, cut_off, target="redis-model", **fields).results
    assert results.valid is True, results.why
    # The target promises nothing about lag, but no target may invent a value.
    assert {name for name in CHECKS if results.claims[name].judged} == {"node-values"}
    lag = results.claims["staleness"].evidence
    assert 1500 < lag["n2"]["lag_ms"]["max"] < 3000
    assert lag["n3"]["lag_ms"]["max"] < 100


def test_the_reader_changes_no_choice_of_the_clients(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def first_operations(run: CheckedRun) -> list[tuple[Any, ...]]:
        return [(p.invoke.process, p.invoke.f, p.invoke.value) for p in run.recorded.pairs[:150]]

    sampled = run_job(tmp_path / "with")
    monkeypatch.setattr(RedisRegister, "replica_read", lambda self: None)
    assert first_operations(run_job(tmp_path / "without")) == first_operations(sampled)


@pytest.mark.parametrize("fields", [{"nodes": 1}, {"workload": f"{__name__}:OwnRegister"}])
def test_no_reads_without_replicas_or_in_a_subclass(tmp_path: Path, fields: dict[str, Any]) -> None:
    run = simulate(tmp_path, **{"workload": "register", "time_limit_s": 1, "rate": 200} | fields)
    assert not sampled_reads(run.recorded)
    assert CHECKS.isdisjoint(run.results.claims)


@pytest.mark.parametrize("owned", [True, False])
def test_attached_servers_are_not_sampled(owned: bool) -> None:
    workload = RedisRegister(WorkloadOptions(nodes=NODES, concurrency=1, owned=owned))
    workload.on_send(Op(0, 0, "invoke", 0, "write", [0, 1]))
    assert (workload.replica_read() is not None) == owned


def test_an_invented_value_is_invalid_even_without_a_promise(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    break_replica_reads(monkeypatch, lambda values: b"987654321")
    run = run_job(tmp_path).run
    record = run.read_record()
    promises = [each for each in record.asked.promises if not each.startswith("replica-")]
    run.write_record(replace(record, asked=replace(record.asked, promises=promises)))
    results = pipeline.judge(run).results
    assert results.valid is results.claims["node-values"].valid is False
    assert results.claims["converged"].judged is False


def test_a_replica_is_not_blamed_for_the_primarys_wrong_error(tmp_path: Path) -> None:
    run = run_job(tmp_path)
    shown = {(read.key, read.value) for read in sampled_reads(run.recorded)}
    history = [
        replace(op, type="fail", error="wrong")
        if (op.f, op.type) == ("write", "ok") and tuple(op.value) in shown
        else op
        for op in run.recorded.history
    ]
    assert history != list(run.recorded.history)
    assert SampledValues().check(Recorded(History(history), run.record)).valid is True
