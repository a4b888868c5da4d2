"""A range of latencies gives each directed link a constant latency of its own."""

import random

import pytest

from harness.environments.simulated_machines import _parse_latency_ns
from harness.errors import UsageError
from harness.simulation.link import OPERATOR, Delays, Link, _with_own_latency
from harness.simulation.trace import Trace

RANGE = Delays(low_ns=1000, high_ns=1500, spread_ns=1_000_000)


def test_links_differ_within_the_range_and_keep_the_jitter() -> None:
    links = [_with_own_latency(RANGE, random.Random(seed)) for seed in range(100)]
    latencies = [each.low_ns for each in links]
    assert 1000 <= min(latencies) < 10_000 < 500_000 < max(latencies) <= 1_001_000
    assert {each.high_ns - each.low_ns for each in links} == {500}


@pytest.mark.parametrize(
    ("source", "delays", "chooses"),
    [("n2", RANGE, True), (OPERATOR, RANGE, False), ("n2", Delays(), False)],
)
def test_only_a_range_between_hosts_consumes_randomness(source, delays, chooses) -> None:
    link = Link(source, "n1", delays, random.Random(1), Trace().text)
    assert (link.rng.getstate() != random.Random(1).getstate()) == chooses


def test_the_option_is_a_delay_or_a_range() -> None:
    assert _parse_latency_ns("2ms") == (2_000_000, 0)
    assert _parse_latency_ns("100us..2ms") == (100_000, 1_900_000)
    for text in "2ms..1ms", "1ms..", "..", "1ms..2ms..3ms":
        with pytest.raises(UsageError, match="latency"):
            _parse_latency_ns(text)
