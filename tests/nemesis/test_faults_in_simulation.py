"""Tests disk, clock, compound and resharding faults in simulated runs."""

from pathlib import Path

import pytest

from harness import pipeline
from harness.environments.processes import ProcessManager
from harness.environments.protocol import TAIL_BYTES, damaged_bit, newest_segment
from harness.history.record import Plan, PlannedFault
from harness.history.schema.reasons import Reason
from harness.judging.checked_run import CheckedRun
from harness.nemesis.files import BIT_POSITIONS
from harness.results import Run
from harness.simulation.disk import SimulatedDisk
from harness.spec import Spec
from targets.memorydb_py.log import store
from targets.memorydb_py.log.storage import segments
from tests.support.exploration import seeds, soak, soak_except
from tests.support.scripted_runs import fault, operation, simulate
from tests.support.verdicts import violation_ids

SHORT_LEASE = {"lease-ms": "200", "backoff-ms": "350"}


# These faults have an effect only on a process with traffic, so they target the primary. All other
# fault arguments are generated at random.
FIXED_ARGUMENTS = {"throttle": {"victim": "primary"}, "half-open": {"victim": "primary"}}
# An operation every 20 ms: the clients take turns, and every seventh operation is a read.
OPERATIONS = [
    operation(n / 50, n % 10, *(("read", [0, None]) if n % 7 == 6 else ("add", [0, n])))
    for n in range(190)
]


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(
    "nemesis",
    [
        soak("damage"),
        "damage-behind",
        soak("damage-snapshot"),
        "upgrade",
        soak("pause-and-kill"),
        soak("split-and-kill"),
        soak("slow-disk,power-all"),
        "cut-and-kill",
        soak("partition-turn"),
        "wipe-behind",
        "failing-sync,power-all",
        "full-disk",
        soak("stalled-disk"),
        soak("unreadable-disk"),
        soak("throttle"),
        "half-open",
    ],
)
def test_reference_database_tolerates_effective_faults(
    tmp_path: Path, nemesis: str, seed: int
) -> None:
    """The plan leaves two seconds for recovery. After `power-all` that takes about 1.5 s: nodes
    start before the host of the object store, and TCP retransmits their SYN after a second."""
    faults = [
        fault(name, 0.8 + 0.4 * n, 1.8, **FIXED_ARGUMENTS.get(name, {}))
        for n, name in enumerate(nemesis.split(","))
    ]
    checked = simulate(
        tmp_path,
        *faults,
        operations=OPERATIONS,
        workload="set",
        time_limit_s=3.8,
        seed=seed,
        options={"snapshots": "20", **SHORT_LEASE},
    )
    assert checked.results.valid is True, checked.results.why
    added = [p.invoke.time for p in checked.recorded.pairs if (p.invoke.f, p.type) == ("add", "ok")]
    for _, (began, healed) in zip(faults, checked.recorded.events.faults(), strict=True):
        assert healed.what.effective
        assert min(added) < began.time < healed.time < max(added)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_stale_read_under_clock_freeze_gives_unknown_verdict(tmp_path: Path, seed: int) -> None:
    """Client 2 stays connected to the frozen primary, which serves its read after it resumes."""
    script = [
        operation(0.1, 2, "read", [0, None]),
        operation(1.5, 0, "write", [0, 100]),
        operation(1.7, 2, "read", [0, None]),
    ]
    freeze = fault("clock-freeze", 0.5, 2.0, victim="primary", ms=1300, corrected=False)
    results = simulate(
        tmp_path,
        freeze,
        operations=script,
        time_limit_s=2.2,
        timeout_s=1,
        keys=0,
        options=SHORT_LEASE,
        seed=seed,
    ).results
    assert results.valid == "unknown"
    assert results.claims["promised"].reasons == (Reason.NO_GUARANTEE,)
    assert results.why.startswith("promised: the target guarantees nothing under clock-freeze")
    assert results.claims["linearizable"].valid is False


MIGRATION_ARGUMENTS = {"slot": 0, "count": 4000, "to": 0, "aimed": True}
MEMBERSHIP_ARGUMENTS = {**MIGRATION_ARGUMENTS, "replica": "replica 1 of s1"}
SHARD_CHANGES = {
    "move-slots": [fault("move-slots", 0.5, 1.5, **MIGRATION_ARGUMENTS)],
    "move-and-kill": [
        fault("move-and-kill", 0.5, 1.0, whose="source", after_ms=5, **MIGRATION_ARGUMENTS),
        fault("move-and-kill", 2.0, 2.5, whose="target", after_ms=5, **MIGRATION_ARGUMENTS),
    ],
    "membership": [
        fault("membership", 0.4, 0.8, founds=False, **MEMBERSHIP_ARGUMENTS),
        fault("membership", 1.6, 2.4, founds=True, **MEMBERSHIP_ARGUMENTS),
    ],
    "membership,move-slots": [
        fault("membership", 0.4, 1.6, founds=True, **MEMBERSHIP_ARGUMENTS),
        fault("move-slots", 1.0, 2.0, **MIGRATION_ARGUMENTS | {"slot": 16000}),
    ],
}


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("name", soak_except(SHARD_CHANGES, "move-and-kill", "membership"))
def test_resharding_under_load_is_valid(tmp_path: Path, name: str, seed: int) -> None:
    faults = SHARD_CHANGES[name]
    options = {"snapshots": "60", "shards": "2", **SHORT_LEASE}
    checked = simulate(
        tmp_path, *faults, nodes=4, time_limit_s=3, rate=100, keys=50, seed=seed, options=options
    )
    assert checked.results.valid is True, checked.results.why
    assert "agree on slot ownership" in checked.results.claims["slots"].why
    for planned, (began, ended) in zip(faults, checked.recorded.events.faults(), strict=True):
        assert began.what.did, began.what.skipped
        assert ("founded" in began.what.did) is planned.arguments.get("founds", False)
        assert ended is not None
        assert ended.error is None


@pytest.mark.system
def test_unreported_corruption_is_a_violation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    load = store.Store._load

    async def load_ignoring_damage(self: store.Store) -> bool:
        try:
            return await load(self)
        except store.DamagedData:
            return False

    async def fail_recovery(host, file, broken, later):
        raise broken

    monkeypatch.setattr(store.Store, "_load", load_ignoring_damage)
    monkeypatch.setattr(store, "recover_segment", fail_recovery)
    flip = fault("damage", 0.5, 1.0, number=1, place=BIT_POSITIONS // 2)
    claim = simulate(tmp_path, flip, time_limit_s=1.2, rate=100, keys=0).results.claims["damage"]
    assert claim.valid is False
    assert violation_ids(claim) == {"undetected-corruption"}
    assert "did not detect" in claim.why


@pytest.mark.system
def test_damage_to_a_trimmed_segment_is_not_a_violation(tmp_path, monkeypatch):
    async def skip_removal(self, names):
        """Keep the log's segment files, as if the process were killed before removing them."""

    def oldest_segment(disk):
        name = min(n for n in disk.names() if "segment" in n and "damaged" not in n)
        return name, disk.size(name)

    monkeypatch.setattr(segments.Segments, "delete_obsolete", skip_removal)
    monkeypatch.setattr(SimulatedDisk, "largest", oldest_segment)
    spec = Spec(
        target="memorydb",
        environment="simulated",
        time_limit_s=6,
        rate=100,
        seed=1,
        options={"snapshots": "60"},
    )
    late = PlannedFault(at_s=4, fault="damage", arguments={"number": 1, "place": 5}, until_s=5)
    pipeline.execute(spec, Run(tmp_path / "run"), plan=Plan(faults=(late,)))
    checked = pipeline.judge(Run(tmp_path / "run"))
    assert checked.results.claims["damage"].valid is True
    ((_, healed),) = checked.recorded.events.faults()
    assert not healed.what.effective


@pytest.mark.system
@pytest.mark.parametrize("place", [0, BIT_POSITIONS - 1])
def test_damage_to_the_last_records_is_detected(tmp_path: Path, place: int) -> None:
    spec = Spec(target="memorydb", environment="simulated", time_limit_s=3, rate=100, keys=0)
    arguments = {"number": 1, "place": place, "last": True}
    flip = PlannedFault(at_s=1, fault="damage", arguments=arguments, until_s=2)
    pipeline.execute(spec, Run(tmp_path / "run"), plan=Plan(faults=(flip,)))
    checked = pipeline.judge(Run(tmp_path / "run"))
    assert checked.results.valid is True, checked.results.why
    ((_, healed),) = checked.recorded.events.faults()
    assert healed.what.effective
    assert healed.what.effect["noticed"]


def test_negative_damage_position_selects_the_newest_segment_tail() -> None:
    names = ["s1-meta", "s1-segment-0-9", "s1-segment-0-10", "s2-segment-0-11"]
    assert newest_segment("s1-segment-0-9", names) == "s1-segment-0-10"
    assert damaged_bit(1000, -1) == (1000 - TAIL_BYTES, 1)
    assert damaged_bit(1 << 30, -1 / BIT_POSITIONS) == ((1 << 30) - 1, 128)
    assert damaged_bit(10, -1) == (0, 1)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_an_az_that_forgets_damaged_records_loses_a_write(tmp_path: Path, seed: int) -> None:
    """The fault hits each log replica (AZ) in turn, so it does not matter which one leads."""
    faults = [
        fault("damage-behind", 2 * n - 1.6, 2 * n - 0.4, number=n, behind_ms=200, place=0)
        for n in (1, 2, 3)
    ]
    results = simulate(
        tmp_path,
        *faults,
        workload="counter",
        rate=100,
        time_limit_s=6,
        seed=seed,
        options=SHORT_LEASE,
        bug="damaged-records-forgotten",
    ).results
    assert results.bug_hits
    assert results.valid is False


@pytest.mark.system
@pytest.mark.parametrize("bug", ["partial-record-kept", None])
@pytest.mark.parametrize("seed", seeds(1))
def test_a_partial_record_that_stays_in_the_log_is_corruption(tmp_path, seed, bug):
    faults = fault("full-disk", 0.5, 1.0, victim="az1"), fault("restart", 1.5, 1.6, victim="az1")
    load = {"workload": "set", "value_size": 2000, "rate": 40, "time_limit_s": 2}
    results = simulate(tmp_path, *faults, seed=seed, bug=bug, **load).results
    assert results.tested.faults["full-disk"].effective
    assert results.claims["damage"].valid is (bug is None)


def test_real_processes_are_damaged_in_their_newest_segment(tmp_path: Path) -> None:
    folder = tmp_path / "data" / "az1"
    folder.mkdir(parents=True)
    for name, size in (("s1-segment-0-1", 900), ("s1-segment-0-7", 300), ("s1-segment-0-9", 0)):
        (folder / name).write_bytes(bytes(size))
    assert (
        ProcessManager(tmp_path, [], lambda: 0).damage("az1", -1 / BIT_POSITIONS)
        == "s1-segment-0-7"
    )
    assert (folder / "s1-segment-0-7").read_bytes() == bytes(299) + b"\x80"


def run_fault_plan(
    folder: Path, *faults: tuple[float, str, dict, float], rate: float = 500
) -> CheckedRun:
    """Run and check a single simulated node under faults given as (start, name, arguments, end)."""
    spec = Spec(
        target="redis-model",
        environment="simulated",
        workload="set",
        time_limit_s=6,
        nodes=1,
        seed=1,
        rate=rate,
    )
    plan = [
        PlannedFault(at_s=a, fault=f, arguments=arguments, until_s=b)
        for a, f, arguments, b in faults
    ]
    pipeline.execute(spec, Run(folder), plan=Plan(faults=tuple(plan)))
    return pipeline.judge(Run(folder))


@pytest.mark.system
def test_healing_a_delay_does_not_remove_a_throttle_on_the_same_links(tmp_path: Path) -> None:
    throttle = (0.5, "throttle", {"victim": "n1", "kb_per_s": 1}, 6.0)
    slow = (1.0, "slow", {"victim": "n1", "delay_ms": 1}, 1.2)
    alone, both = (
        run_fault_plan(tmp_path / "a", throttle),
        run_fault_plan(tmp_path / "b", throttle, slow),
    )
    assert len(both.recorded.pairs) < 1.3 * len(alone.recorded.pairs) < 2000


@pytest.mark.system
def test_clock_freeze_is_skipped_while_the_clock_drifts(tmp_path: Path) -> None:
    drift = (0.5, "clock-drift", {"victim": "n1", "ppm": 1000}, 3.0)
    freezes = [(at, "clock-freeze", {"victim": "n1", "ms": 500}, at + 1) for at in (1.0, 4.0)]
    faults = run_fault_plan(tmp_path / "run", drift, *freezes, rate=20).recorded.events.faults()
    assert [began.happened for began, _ in faults] == [True, False, True]


@pytest.mark.system
def test_a_pause_may_delay_the_exit_on_a_disk_error_beyond_the_healing(tmp_path: Path) -> None:
    """The first fault restarts az1, which is then paused between a failed sync and its exit."""
    checked = simulate(
        tmp_path,
        fault("failing-sync", 0.3, 0.6, victim="az1"),
        fault("failing-sync", 0.65, 1.5, victim="az1"),
        fault("pause", 0.7, 2.0, victim="az1", busy_seed=66581095),
        workload="set",
        rate=50,
        time_limit_s=3,
        seed=1,
    )
    _, disk, pause = checked.recorded.faults
    assert (disk.effect["failed_calls"], disk.effect["gave_up"]) == (1, False)
    assert pause.confirmed
    assert checked.results.valid is True, checked.results.why
