"""Reads are classified by the writes in flight on their key, as a direct count does."""

import random

import pytest

from harness.account.read_contention import ReadContention
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.history.table import depends_only_on_key
from tests.support.exploration import seeds
from tests.support.scripted_runs import simulate


@depends_only_on_key
def keys_of(op: Op) -> list[str]:
    return [str(op.value[0])]


@pytest.mark.parametrize("seed", seeds(20))
def test_reads_are_classified_at_their_invocation(seed):
    rng, ops, pending, expected = random.Random(seed), [], [], {True: [], False: []}
    left = rng.choice([0, 1, 80, 80, 80])
    while left or pending:
        at = len(ops)
        if pending and (not left or rng.random() < len(pending) / 8):
            op, outcome = pending.pop(rng.randrange(len(pending)))
            ops.append(Op(at, at // 3, outcome, op.process, op.f, op.value))
            continue
        op = Op(at, at // 3, "invoke", at, rng.choice(["read", "write"]), [rng.randrange(3), 1])
        outcome = rng.choice(["ok", "ok", "fail", "info"])
        if (op.f, outcome) == ("read", "ok"):
            written = [each.value for each, end in pending if each.f == "write" and end != "fail"]
            expected[op.value in written].append(at)
        ops.append(op)
        pending.append((op, outcome))
        left -= 1
    found = ReadContention.of(Recorded(History(ops)), {"read"}, keys_of)
    assert sorted(found.write_in_flight.column("call")) == expected[True]
    assert sorted(found.no_write_in_flight.column("call")) == expected[False]


@pytest.mark.parametrize(("forms", "calls"), [(["EXEC", None], [2]), (["EXEC", "MGET"], [0, 2])])
def test_variants_are_measured_only_without_plain_reads(forms, calls):
    ops = []
    for how in forms:
        for type in ("invoke", "ok"):
            ops.append(Op(len(ops), len(ops), type, 0, "read", [0, 1], how=how))
    found = ReadContention.of(Recorded(History(ops)), {"read"}, keys_of)
    assert list(found.no_write_in_flight.column("call")) == calls


@pytest.mark.system
def test_memorydb_delays_only_reads_of_a_key_that_is_being_written(tmp_path):
    checked = simulate(tmp_path, workload="replica-reads", rate=4000, time_limit_s=0.6, seed=1)
    evidence = checked.results.claims["performance"].evidence
    latency = evidence["primary_read_latency_ms"]
    assert min(evidence["primary_reads"].values()) >= 30
    assert latency["write_in_flight"]["p50"] > latency["no_write_in_flight"]["p50"]
    labels = {each.label for each in checked.results.measurements}
    assert {"Read latency", "Idle-key reads", "Busy-key reads"} <= labels
