"""The figures by which systems are compared describe the shard that a fault hit."""

import pytest
from msgspec.structs import replace

from harness.history.events import SlotsSeen
from harness.judging.untested_configuration import IDLE_SHARDS, missing_hazard
from harness.running.resolution.resolving import complete_record, workload_of
from harness.topology import slot_of
from harness.wording.observations import describe_observations
from tests.support.short_runs import ShortRun, call, event, fault, final, primaries, table

OWNERS = event(61_500, SlotsSeen(owners={"n1": "0-8191=s1 8192-16383=s2"}, moving=[], after_ms=0))
_WORKLOAD = workload_of(complete_record(ShortRun("set", []).record))
SLOTS = [slot_of(f"{_WORKLOAD.options.prefix}s{key}") for key in range(10)]
S1, S2 = (next(k for k, slot in enumerate(SLOTS) if (slot > 8191) == high) for high in (0, 1))
TWO_SHARDS = primaries((0, "n1"), (0, "n2", "s2"))


def adds(key, since, until, outcome="kept"):
    """One add every 100 ms, whose element is its time."""
    return [(at, key, outcome) for at in range(since, until, 100)]


def sharded(writes, *more, unread=()):
    steps = [
        call(at, "add", at, key=key, type="fail", error="CLUSTERDOWN")
        if outcome == "failed"
        else call(at, "add", at, key=key)
        for at, key, outcome in writes
    ]
    for key in {S1, S2}.difference(unread):
        steps.append(
            final(sorted(at for at, k, how in writes if (k, how) == (key, "kept")), key=key)
        )
    return ShortRun("set", [*steps, OWNERS, TWO_SHARDS, *more])


@table(
    "writes, seconds, is_open, is_exact",
    {
        "no failure": (adds(S1, 0, 1000) + adds(S2, 1000, 9000), 0, False, True),
        "a healthy shard does not hide lost writes": (
            adds(S2, 0, 6000)
            + adds(S1, 0, 1000)
            + adds(S1, 1000, 4000, "lost")
            + adds(S1, 4000, 6000),
            3,
            False,
            True,
        ),
        "lost and failed writes add up": (
            adds(S1, 0, 1000)
            + adds(S1, 1000, 3000, "lost")
            + adds(S1, 3000, 4000, "failed")
            + adds(S1, 4000, 6000),
            3,
            False,
            True,
        ),
        "the workload leaves the shard": (
            adds(S1, 0, 1000) + adds(S1, 1000, 3000, "lost") + adds(S2, 3000, 9000),
            2,
            False,
            False,
        ),
        "the workload soon returns": (
            adds(S1, 0, 1000)
            + adds(S1, 1000, 3000, "failed")
            + adds(S2, 3000, 3800)
            + adds(S1, 3800, 6000),
            2,
            False,
            False,
        ),
        "the workload arrives during an outage": (
            adds(S1, 0, 1000)
            + adds(S2, 1000, 5000)
            + adds(S1, 5000, 6000, "failed")
            + adds(S1, 6000, 7000),
            1,
            False,
            True,
        ),
        "the shard never recovers": (
            adds(S2, 0, 6000) + adds(S1, 0, 1000) + adds(S1, 1000, 5900, "failed"),
            5,
            True,
            True,
        ),
    },
)
def test_the_time_without_a_kept_write(writes, seconds, is_open, is_exact):
    evidence = sharded(writes).judge().claims["availability"].evidence
    assert evidence["without_kept_write_s"] == pytest.approx(seconds, abs=0.11)
    assert evidence["without_kept_write_is_open"] is is_open
    assert evidence["without_kept_write_is_exact"] is is_exact


@pytest.mark.parametrize(("victim", "seconds"), [("n1", 2.1), ("n2", 0)])
def test_proven_downtime_counts_although_no_write_was_attempted(victim, seconds):
    writes = [call(at, "add", at) for at in (*range(0, 1000, 100), *range(3000, 4000, 100))]
    kept = final([*range(0, 1000, 100), *range(3000, 4000, 100)])
    steps = [*writes, kept, primaries((0, "n1")), fault("kill", 1100, 2900, node=victim)]
    evidence = ShortRun("set", steps).judge().claims["availability"].evidence
    assert evidence["without_kept_write_s"] == pytest.approx(seconds, abs=0.01)


def test_a_key_without_a_final_read_may_hide_lost_writes():
    results = sharded(adds(S1, 0, 1000) + adds(S2, 1000, 2000), unread=[S2]).judge()
    assert results.claims["availability"].evidence["without_kept_write_is_exact"] is False


def isolation_of(node, since=3000, until=4000):
    others = [each for each in ("n1", "n2", "n3", "n4") if each != node]
    grudge = {node: others} | {each: [node] for each in others}
    return fault("partition", since, until, grudge=grudge)


@table(
    "faults, missed",
    {
        "an idle primary": ([isolation_of("n1")], ["s1"]),
        "a busy primary": ([isolation_of("n2")], []),
        "a replica": ([isolation_of("n3")], []),
        "one hit is enough": ([isolation_of("n1"), isolation_of("n2", 4500, 4800)], []),
        "a crash just after the last write": ([fault("kill", 1200, 2000, node="n1")], []),
        "a crash long after it": ([fault("kill", 3000, 4000, node="n1")], ["s1"]),
    },
)
def test_faults_on_idle_primaries_are_reported(faults, missed):
    run = sharded(adds(S1, 0, 1000) + adds(S2, 1000, 5000), *faults)
    results = run.judge()
    assert results.tested.missed_shards == missed
    assert (IDLE_SHARDS in results.untested) is bool(missed)
    why = missing_hazard(results.claims["loss"], results.tested, run.record)
    assert (why == IDLE_SHARDS) is bool(missed)


def served(node, since, until, role="primary"):
    return [
        call(at, "read", None, [], served_by=node, role=role) for at in range(since, until, 100)
    ]


@table(
    "steps, seconds",
    {
        "a stale primary": ([*served("n1", 0, 5050), *served("n2", 2050, 7000)], 2.949),
        "a primary that was down until long after the failover": (
            [
                *served("n1", 0, 1000),
                fault("kill", 1100, 5000, node="n1"),
                *served("n2", 2050, 7000),
                *served("n1", 5500, 6050),
            ],
            0.499,
        ),
        "a clean failover": ([*served("n1", 0, 2000), *served("n2", 2050, 7000)], None),
        "a demoted primary": ([*served("n1", 0, 5000, "replica"), *served("n2", 2050, 7000)], None),
        "an unused successor": (served("n1", 0, 7000), None),
        "a return that is seen late": (
            [*served("n1", 0, 2000), *served("n2", 2050, 7000), *served("n1", 7000, 9000)],
            None,
        ),
    },
)
def test_only_replies_prove_two_primaries(steps, seconds):
    routes = primaries((0, "n1"), (2000, "n2"), (8000, "n1"))
    assert ShortRun("set", [*steps, routes]).judge().tested.two_primaries_s == seconds


def test_a_migration_counts_only_the_writes_to_its_slots():
    move = {"first": 0, "last": 8191, "source": "s1", "target": "s2", "effect": {"moves": 5}}
    writes = adds(S2, 0, 3000) + adds(S1, 0, 1500) + adds(S1, 1500, 1700, "lost")
    run = sharded(writes + adds(S1, 1700, 3000, "failed"), fault("move-slots", 950, 1950, **move))
    run.record = replace(
        run.record, asked=replace(run.record.asked, harms={"move-slots": ["slots"]})
    )
    assert [*describe_observations(run.judge().tested)] == [
        "slot migration: 5 moves of 8,192 slots; 2 of 7 writes lost; slowest write 1 ms; "
        "3 writes did not succeed"
    ]
