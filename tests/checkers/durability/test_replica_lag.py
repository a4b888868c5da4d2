"""A failover could lose every write from the time during which the promoted replica was behind."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.history import History
from harness.history.events import (
    EventPayload,
    FaultBegan,
    FaultEnded,
    LagSeen,
    Primaries,
    operations,
)
from harness.history.record import Plan, PlannedFault, ResolvedSpec
from harness.history.recorded import Recorded
from harness.results import Run
from harness.spec import Spec
from tests.support.histories.scope import compute_scope, read, write
from tests.support.history_builders import MS, overlapping

TimedEvent = tuple[int, EventPayload]  # (time in ms, event)


def count_writes_at_risk(
    *events: TimedEvent, later: Sequence[tuple[int, str]] = ((10_000, "n2"),)
) -> list[int]:
    """Return, for each failover, how many writes it could have lost, given additional events.

    n1 acknowledges one write per second from 0.5 s to 9.5 s. The servers have no persistence.

    Args:
        later: The primaries after n1, each as (start time in ms, node).
    """
    run = overlapping(
        [*(write("k", at, at + 1) for at in range(500, 10_000, 1000)), read("k", 20_000)]
    )
    changes = [(ms * MS, "s1", node) for ms, node in [(0, "n1"), *later]]
    ops = list(run.history)
    for ms, event in [*events, (21_000, Primaries(changes=changes))]:
        ops += operations(event, None, len(ops), ms * MS)
    record = replace(run.record, volatile="no AOF", asked=ResolvedSpec(harms={"kill": ["memory"]}))
    return [each.at_risk for each in compute_scope(Recorded(History(ops), record)).failovers]


def lag_event(samples: dict[int, int | None]) -> TimedEvent:
    """Return an event with the lag samples of n2, by time in ms. n3 never lags."""
    behind = {"n2": [*samples.values()], "n3": [0] * len(samples)}
    return 21_000, LagSeen(times=[ms * MS for ms in samples], behind=behind)


def fault(kind: str, start: int, end: int, did: Any, **effect: Any) -> list[TimedEvent]:
    return [
        (start, FaultBegan(fault=kind, number=start, did=did)),
        (end, FaultEnded(fault=kind, number=start, effective=True, effect=effect)),
    ]


@pytest.mark.parametrize(
    ("samples", "expected"),
    [
        ({0: 0}, 1),
        ({0: 0, 4000: 30, 7000: 90, 10_100: None}, 7),
        ({0: 0, 4000: None}, 7),  # the replica is paused, so its lag is unknown
        ({0: 0, 2000: 30, 3000: 0, 7000: 30}, 4),
        ({0: 0, 2000: 30, 8000: 0}, 1),
        ({0: 0, 4000: 30, 10_100: 0}, 7),  # zero lag after the promotion proves nothing
        ({3000: 30}, 10),
    ],
)
def test_sampled_lag_determines_the_writes_at_risk(
    samples: dict[int, int | None], expected: int
) -> None:
    assert count_writes_at_risk(lag_event(samples)) == [expected]


def test_a_replica_that_restarted_empty_lacks_everything_until_it_catches_up() -> None:
    kill = fault("kill", 7000, 8000, {"node": "n2"})
    assert count_writes_at_risk(*kill, lag_event({0: 0, 7100: None})) == [10]
    assert count_writes_at_risk(*kill, lag_event({0: 0, 7100: None, 9000: 0})) == [1]
    assert count_writes_at_risk(
        *fault("pause", 7000, 8000, {"node": "n2"}), lag_event({0: 0, 7100: None})
    ) == [4]


def test_a_replica_that_missed_two_primaries_lacks_the_writes_of_both() -> None:
    assert count_writes_at_risk(
        lag_event({0: 0, 4000: 30}), later=[(10_000, "n3"), (15_000, "n2")]
    ) == [1, 7]


@pytest.mark.parametrize(
    ("faults", "expected"),
    [
        (fault("pause", 4000, 11_000, {"node": "n2"}), 7),
        (fault("pause", 4000, 11_000, {"node": "n3"}), 1),
        (fault("pause", 4000, 6000, {"node": "n2"}), 1),
        (fault("slow", 2000, 6000, {"node": "n2"}) + fault("pause", 5000, 9900, {"node": "n2"}), 9),
        (fault("partition", 4000, 11_000, {}, by_link={"n1>n2": 9}), 7),
        (fault("partition", 4000, 11_000, {"cut": ["n2"]}, by_link={"n1>n3": 9}), 1),
    ],
)
def test_without_lag_samples_the_faults_determine_the_writes_at_risk(
    faults: list[TimedEvent], expected: int
) -> None:
    assert count_writes_at_risk(*faults) == [expected]


@pytest.mark.system
@pytest.mark.parametrize(
    ("kind", "arguments"),
    [("partition-one", {}), ("pause", {"victim": "n2"}), ("kill", {"victim": "n2"})],
)
def test_every_lost_write_was_at_risk(tmp_path: Path, kind: str, arguments: Any) -> None:
    spec = Spec(
        target="redis-model",
        environment="simulated",
        workload="set",
        nodes=2,
        rate=50,
        time_limit_s=8,
        beyond_tolerance=True,
        seed=1,
    )
    faults = (
        PlannedFault(at_s=2, fault=kind, arguments=arguments, until_s=6),
        PlannedFault(at_s=4, fault="partition-one", arguments={}, until_s=7),
        PlannedFault(at_s=6.2, fault="failover", arguments={}, until_s=7),
    )
    pipeline.execute(spec, Run(tmp_path / "run"), plan=Plan(faults=faults))
    results = pipeline.judge(Run(tmp_path / "run")).results
    lost = sum(each["writes"] for each in results.claims["loss"].evidence["losses"])
    (failover,) = results.tested.failovers
    assert 50 < lost <= failover.at_risk
