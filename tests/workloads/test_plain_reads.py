"""Workloads send plain reads, so they detect defects that spare the commands in MULTI."""

from collections import Counter

import pytest

from tests.extensions.faulty_servers import FaultyRedisModel
from tests.support.exploration import soak
from tests.support.scripted_runs import simulate

pytestmark = pytest.mark.system


def run(folder, server, workload):
    target = f"tests.extensions.faulty_servers:{server}"
    return simulate(folder, target=target, workload=workload, rate=200, time_limit_s=2, seed=1)


@pytest.mark.parametrize("workload", ["replica-reads", "list-append", soak("rw-register")])
@pytest.mark.parametrize(
    ("server", "valid"), [("FaultyRedisModel", True), ("TargetCachesPlainReads", False)]
)
def test_a_cache_of_plain_reads_is_not_linearizable(tmp_path, workload, server, valid):
    results = run(tmp_path, server, workload).results
    assert (results.valid, results.claims["linearizable"].valid) == (valid, valid), results.why


def test_replicas_whose_plain_reads_stay_stale_have_not_converged(tmp_path):
    claims = run(tmp_path, "TargetCachesPlainReplicaReads", "replica-reads").results.claims
    assert (claims["linearizable"].valid, claims["converged"].valid) == (True, False)
    assert all(node["stale"] > node["reads"] / 2 for node in claims["staleness"].evidence.values())


@pytest.mark.parametrize(
    ("server", "promises", "valid"),
    [
        ("FaultyRedisModel", {"replica-convergence"}, True),
        ("TargetCachesPlainReplicaReads", {"replica-convergence"}, False),
        ("TargetCachesPlainReplicaReads", set(), False),
    ],
)
def test_register_requires_promised_convergence(tmp_path, monkeypatch, server, promises, valid):
    monkeypatch.setattr(FaultyRedisModel, "promises", frozenset(promises))
    converged = run(tmp_path, server, "register").results.claims["converged"]
    assert (converged.valid, converged.judged) == (valid, bool(promises)), converged.why


def test_every_node_receives_both_forms_and_latency_is_measured_on_plain_reads(tmp_path):
    checked = run(tmp_path, "FaultyRedisModel", "replica-reads")
    recorded = checked.recorded
    forms = Counter(
        (p.invoke.node, p.invoke.how)
        for p in recorded.pairs
        if p.invoke.f == "read" and p.invoke.index < recorded.final_index
    )
    for node in (None, "n1", "n2", "n3"):
        assert forms[node, None] > forms[node, "EXEC"] > 0
    measured = checked.results.claims["performance"].evidence["primary_reads"]
    assert sum(measured.values()) == forms[None, None]
