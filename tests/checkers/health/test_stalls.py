"""A deadline that was missed while the harness was starved is unknown."""

import pytest

from harness.checkers.health.performance import Performance
from harness.checkers.health.recovery import Recovers
from harness.checkers.health.stalls import Stalls
from harness.checkers.verdict import UNKNOWN
from harness.generators import seconds
from harness.history.event_types.observations import ServiceExamined
from harness.history.events import Healed
from harness.history.schema.reasons import Reason
from tests.support.exploration import amount, random_for
from tests.support.timelines import stalls, timeline


def test_stalled_time_matches_a_count_of_seconds():
    rng = random_for("stalls")
    for _ in range(amount(200)):
        ends = sorted(rng.sample(range(30), 2 * rng.randrange(6)))
        intervals = list(zip(ends[::2], ends[1::2], strict=True))
        since, until = sorted(rng.choices(range(30), k=2))
        expected = sum(a <= t < b for a, b in intervals for t in range(since, until))
        found = Stalls(timeline((30, stalls(*intervals)))).within(seconds(since), seconds(until))
        assert found == seconds(expected)


@pytest.mark.parametrize(
    ("stall", "valid"), [((11, 19), UNKNOWN), ((11, 11.1), False), ((1, 9), False)]
)
def test_only_a_long_stall_during_the_wait_excuses_a_deadline(stall, valid):
    refused = ServiceExamined(service="writes", since=seconds(10), problems=["n1 is read-only"])
    recorded = timeline((20, refused), (20, stalls(stall)), requests=[(10, 20, "n1", None)])
    for checker in (Recovers(10), Performance(max_p99_s=3)):
        verdict = checker.check(recorded)
        assert verdict.valid == valid
        assert verdict.reasons == ((Reason.OVERLOAD,) if valid == UNKNOWN else ())
        assert ("overloaded" in verdict.why) == (valid == UNKNOWN)


def test_overload_counts_only_the_time_in_which_clients_ran():
    assert "4.0 of 10.0 s" in Stalls(timeline((10, Healed()), (20, stalls((1, 5))))).overload()
    assert Stalls(timeline((10, Healed()), (20, stalls((9, 19))))).overload() is None
