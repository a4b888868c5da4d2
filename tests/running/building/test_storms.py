"""Fault storms (`--storm`), and faults that consist of several steps.

In a storm, faults start and heal independently, instead of in cycles of injection, healing and
rest.
"""

import asyncio
from itertools import pairwise
from pathlib import Path

import pytest

from harness import pipeline
from harness.errors import UsageError
from harness.history.record import PlannedFault
from harness.judging.checked_run import CheckedRun
from harness.nemesis.compound import PartitionTurn
from harness.points import collect_marks
from harness.results import plan_run
from harness.running.building.assembly import assemble
from harness.spec import Spec
from harness.wording.sentences import describe_fault_action
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.node.lease import NS_PER_MS, Lease
from targets.memorydb_py.thresholds import DEFAULTS
from tests.support.exploration import seeds, soak
from tests.support.fault_plans import plan_file

SIMULATED = {"target": "memorydb", "environment": "simulated"}
KINDS = ("kill", "pause", "partition-log")  # without --storm, kill and pause are never combined


def run_and_check(folder: Path, **spec_fields) -> CheckedRun:
    spec = Spec(**SIMULATED | {"workload": "counter", "rate": 50} | spec_fields)
    run = plan_run(folder, spec.directory_name)
    pipeline.execute(spec, run)
    return pipeline.judge(run)


@pytest.mark.parametrize("seed", range(3))
def test_different_fault_kinds_overlap_but_no_kind_overlaps_itself(
    tmp_path: Path, seed: int
) -> None:
    spec = Spec(**SIMULATED, nemesis=",".join(KINDS), storm=True, interval_s=1, seed=seed)
    faults = assemble(spec, tmp_path).plan.faults
    assert all(0 < each.at_s < each.until_s <= spec.time_limit_s for each in faults)
    for kind in KINDS:
        same_kind = [each for each in faults if each.fault == kind]
        assert all(a.until_s < b.at_s for a, b in pairwise(same_kind))
    within = {(a.fault, b.fault) for a in faults for b in faults if a.at_s < b.at_s < a.until_s}
    assert len(within) >= 5
    steps = sorted({time for each in faults for time in (each.at_s, each.until_s)})
    waits = [b - a for a, b in pairwise(steps)]
    assert min(waits) < 0.02
    assert 1 < max(waits) <= 2
    assert "--storm" in spec.command()


@pytest.mark.parametrize("given", [{"nemesis": "all"}, {"nemesis": "kill", "rest_s": 1.0}], ids=str)
def test_a_storm_has_no_cycles_to_draw_or_to_rest_between(given: dict) -> None:
    with pytest.raises(UsageError, match="--storm"):
        Spec(storm=True, **given)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("nemesis", ["wipe-behind,power-all", soak("wipe,partition-az,kill")])
def test_wiped_az_is_readmitted_during_a_storm(tmp_path: Path, nemesis: str, seed: int) -> None:
    with collect_marks() as reached:
        run = run_and_check(
            tmp_path,
            nemesis=nemesis,
            storm=True,
            interval_s=1.5,
            time_limit_s=15,
            rate=20,
            seed=seed,
        )
    assert "a wiped AZ was readmitted" in reached
    ends = [ended for _, ended in run.recorded.events.faults() if ended is not None]
    assert len(ends) > 5
    assert [each.error for each in ends if each.error] == []


def test_storm_accepts_unhashable_faults(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A user-defined fault that is a dataclass is unhashable by default."""
    monkeypatch.setattr("harness.nemesis.process.Kill.__hash__", None)
    assert assemble(Spec(**SIMULATED, nemesis="kill,pause", storm=True), tmp_path).plan.faults


@pytest.mark.system
def test_storm_does_not_wait_long_for_a_primary_while_its_faults_prevent_an_election(
    tmp_path: Path,
) -> None:
    plan = tmp_path / "plan.json"
    plan.write_text(
        '[{"at_s": 0.1, "fault": "power-all", "until_s": 1.0},'
        '{"at_s": 0.5, "fault": "partition-log", "until_s": 1.0}]'
    )

    def healed_s(**spec_fields) -> float:
        run = run_and_check(tmp_path, plan=str(plan), time_limit_s=4, interval_s=0.2, **spec_fields)
        return run.recorded.events.faults()[0][1].time / 1e9

    assert healed_s(storm=True) < 1.1
    assert healed_s() > 3


def turn_at_the_next_renewal(monkeypatch: pytest.MonkeyPatch) -> None:
    """Delay each `partition-turn` fault until the primary starts to renew its lease.

    The fault blocks traffic to the primary, and then traffic from the primary instead.
    """
    start, inject = Lease._start_renewal, PartitionTurn.inject
    waiting: list[asyncio.Event] = []

    def start_and_notify(lease: Lease, now: int) -> None:
        start(lease, now)
        while waiting:
            waiting.pop().set()

    async def inject_at_renewal(*arguments):
        waiting.append(renewing := asyncio.Event())
        await renewing.wait()
        return await inject(*arguments)

    monkeypatch.setattr(Lease, "_start_renewal", start_and_notify)
    monkeypatch.setattr(PartitionTurn, "inject", inject_at_renewal)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_reversing_partition_exposes_a_lease_timed_from_the_reply(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """The injected bug extends the lease by the delay of the last renewal reply.

    The partition begins when a renewal is sent, and blocks traffic to the primary for `deaf_ms`. It
    then reverses its direction, before the next renewal, which is due after 150 ms. The last reply
    is therefore at least `deaf_ms` late, and the lease outlasts the replicas' wait before a
    takeover, with any jitter.
    """
    deaf_ms, lease_ms, backoff_ms = 140, 600, 620
    planned = PlannedFault(
        at_s=0.3,
        fault="partition-turn",
        until_s=1.8,
        arguments={"victim": "primary", "deaf_ms": deaf_ms},
    )
    options = {"lease-ms": str(lease_ms), "backoff-ms": str(backoff_ms), "drift-percent": "0"}
    spec_fields = {
        "plan": plan_file(tmp_path, planned),
        "time_limit_s": 1.8,
        "seed": seed,
        "options": options,
        "rate": 200,
    }
    turn_at_the_next_renewal(monkeypatch)
    correct = run_and_check(tmp_path, **spec_fields)
    assert correct.results.valid is True, correct.results.why
    began, _ = correct.recorded.events.faults()[0]
    assert "after the other direction was blocked for" in str(
        describe_fault_action("partition-turn", began.what.did)
    )

    extend, delays_ns = Lease._send_renewal, []

    async def extend_from_reply_time(lease: Lease, sent_ns: int) -> None:
        await extend(lease, sent_ns)
        delays_ns.append((lease._host.lease_ns() - sent_ns) * bool(lease.until))
        lease.until += delays_ns[-1]

    monkeypatch.setattr(Lease, "_send_renewal", extend_from_reply_time)
    buggy = run_and_check(tmp_path, **spec_fields)
    assert (
        max(delays_ns)
        >= deaf_ms * NS_PER_MS
        > (backoff_ms - lease_ms + DEFAULTS.backoff_jitter_ms) * NS_PER_MS
    )
    assert buggy.results.claims["one-primary"].valid is False


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_wiped_az_that_votes_immediately_causes_data_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    wipe = PlannedFault(
        at_s=0.3, fault="wipe-behind", until_s=2, arguments={"number": 2, "behind_ms": 450}
    )
    spec_fields = {
        "plan": plan_file(tmp_path, wipe),
        "time_limit_s": 3,
        "seed": seed,
        "options": {"lease-ms": "200", "backoff-ms": "350", "snapshots": "60"},
    }
    assert run_and_check(tmp_path, **spec_fields).results.valid is True
    make = Store._create_empty
    monkeypatch.setattr(Store, "_create_empty", lambda store, create: make(store, True))
    assert run_and_check(tmp_path, **spec_fields).results.valid is False
