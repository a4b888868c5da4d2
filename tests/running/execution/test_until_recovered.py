"""Clients outlast the time limit until the faults have healed and writes succeed again."""

import random
from types import SimpleNamespace

import pytest

from harness.campaigns.replay import replay
from harness.generators import NANOS
from harness.history.events import FinalBegan
from harness.history.operations import Op
from harness.running.execution.until_recovered import ABANDONED_NS, ABANDONED_OPS, OpenOutages
from tests.support.exploration import seeds
from tests.support.scripted_runs import fault, simulate
from tests.support.stub_workloads import stub_workload

SHORT = {"workload": "set", "time_limit_s": 2.0, "rate": 60, "timeout_s": 0.3}


def writes_of(checked):
    return [p for p in checked.recorded.pairs if p.invoke.f == "add"]


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1, 15))
@pytest.mark.parametrize("overtime_s", [0, 5])
def test_an_outage_at_the_time_limit_is_observed_to_its_end(tmp_path, seed, overtime_s):
    rng = random.Random(seed)
    kill = fault("kill", rng.uniform(1.6, 1.8), rng.choice([1.95, 2]), victim="primary")
    checked = simulate(tmp_path, kill, seed=seed, overtime_s=overtime_s, **SHORT)
    last, recorded = writes_of(checked)[-1], checked.recorded
    assert last.type == "ok"
    assert recorded.healed_at < last.done.time <= recorded.clients_stopped_at < 6 * NANOS
    planned_s = pytest.approx(checked.record.extended_to_s or 2, abs=0.01)
    assert checked.results.claims["performance"].evidence["seconds"] == planned_s
    assert checked.results.claims["recovers"].valid is True
    assert replay(checked.run).identical


@pytest.mark.system
def test_a_run_that_has_recovered_stops_at_its_time_limit(tmp_path):
    checked = simulate(tmp_path, fault("pause", 0.2, 0.3, victim="n2"), seed=1, **SHORT)
    assert writes_of(checked)[-1].invoke.time < 2 * NANOS
    assert checked.recorded.clients_stopped_at == checked.recorded.healed_at


@pytest.mark.system
def test_clients_and_recovers_share_one_deadline(tmp_path):
    kill, slow = fault("kill", 1.5, 2, victim="primary"), {"backoff-ms": "8000"}
    checked = simulate(tmp_path, kill, seed=1, max_recovery_s=2, options=slow, **SHORT)
    deadline = checked.recorded.healed_at + 2 * NANOS
    (final,) = checked.recorded.events.of(FinalBegan)
    assert deadline - NANOS / 2 < writes_of(checked)[-1].invoke.time < deadline
    assert final.time < deadline + NANOS
    assert checked.results.claims["recovers"].valid is False


def test_routine_failures_begin_no_outage_and_no_ops_end_none():
    workload = stub_workload(reads=(), primary_part=lambda p: p, wrote=lambda op: op.value)
    outages = OpenOutages(workload, lambda: None)

    def is_open_after(type, **fields):
        outages.update(op := Op(0, 0, "invoke", 0, "push", None))
        outages.update(op.completed(type, **fields))
        return outages.any_at(0)

    assert not is_open_after("fail", error="EXECABORT", how="EXECABORT")
    assert is_open_after("fail", error="EXECABORT", how="EXEC")
    assert is_open_after("ok", value=False)
    assert not is_open_after("ok", value=True)
    assert [is_open_after("fail", error="WATCH abort") for _ in range(10)] == [False] * 9 + [True]


@pytest.mark.parametrize("wrote", [set(), lambda op: op.value[1]])
def test_a_success_counts_if_a_users_workload_cannot_tell_whether_it_wrote(wrote):
    workload = stub_workload(reads=(), primary_part=lambda p: p, wrote=wrote)
    outages = OpenOutages(workload, lambda: None)
    outages.update(op := Op(0, 0, "invoke", 0, "touch", None))
    outages.update(op.completed("ok"))
    assert outages.has_written


def test_only_a_newer_write_to_the_same_shard_ends_an_outage():
    workload = stub_workload(reads={"read"}, keys_of=lambda op: op.value, primary_part=lambda p: p)
    topology = SimpleNamespace(shards="ab", of_keys=lambda keys: SimpleNamespace(name=keys[0]))
    outages = OpenOutages(workload, lambda: topology)

    def record(process, f, shard, *types):
        for each in types:
            outages.update(Op(0, 0, each, process, f, [shard]))

    record(0, "read", "a", "invoke", "fail")
    record(1, "write", "a", "invoke")
    assert not outages.any_at(0)
    assert outages.any_at(NANOS), "the write hangs"
    record(0, "write", "a", "invoke", "fail")
    record(1, "write", "a", "ok")
    record(0, "read", "a", "invoke", "ok")
    assert outages.any_at(ABANDONED_NS)
    for _ in range(ABANDONED_OPS):
        record(0, "write", "b", "invoke", "ok")
    assert outages.any_at(0)
    assert not outages.any_at(ABANDONED_NS), "the workload has left the shard"
    record(0, "write", "a", "invoke", "ok")
    assert not outages.any_at(0)
