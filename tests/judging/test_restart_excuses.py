"""Persistence settings explain a loss only if a restarted node held the data and then served."""

import pytest

from harness.history.events import Crashed
from harness.history.record import DiscoveredServers
from harness.topology import Shard
from tests.support.judged_runs import INVALID
from tests.support.replicated_runs import change, decided, read, replicated_run

FSYNC = {"remedies": ["sync"], "suggested_options": {"sync": {"appendfsync": "always"}}}
VOLATILE = {"volatile": "without persistence"}
TO_N2 = ((0, "n1"), (15_000, "n2"))
BACK_TO_N1 = (*TO_N2, (18_000, "n1"))
SHARDS = DiscoveredServers(
    shards=[Shard(nodes=["n1", "n2"], primary="n1"), Shard(name="s2", nodes=["n3"], primary="n3")]
)
CUT = {"n1": ["n2"], "n2": ["n1"]}


def is_by_settings(faults, primaries=((0, "n1"),), *, seen_at=None, record=VOLATILE, **spec):
    """Lose an element that n1 acknowledged at 9 s, and that the last primary lacks from 20 s on."""
    run = replicated_run(primaries=primaries, **spec)
    change(run, **record)
    run.operation(9000, "add", [1, 100])
    if seen_at is not None:
        read(run, seen_at, "n1", 1, [100])
    for at in (20_000, 61_500):
        read(run, at, primaries[-1][1], 1, [])
    for kind, began, healed, did in faults:
        run.fault(kind, began, healed, **did)
    results = run.judge()
    assert decided(results)[0] == INVALID  # the explanation changes no exit code
    return results.by_settings


def kill(node, began=10_000, healed=11_000):
    return "kill", began, healed, {"node": node}


def partition(began, healed):
    return "partition", began, healed, {"grudge": CUT}


@pytest.mark.parametrize(
    ("faults", "options", "expected"),
    [
        ([kill("n1")], {}, True),
        ([], {}, False),
        ([("pause", 10_000, 11_000, {"node": "n1"})], {}, False),
        ([("kill", 10_000, 11_000, {})], {}, True),  # the node is unknown
        ([kill("n2")], {}, False),
        ([kill("n1", 8000, 8500)], {}, False),
        ([kill("n1", 21_000, 22_000)], {}, False),
        ([kill("n1")], {"seen_at": 9500}, True),
        ([kill("n1")], {"seen_at": 12_000}, False),
        ([kill("n2")], {"primaries": TO_N2}, True),
        ([kill("n2", 8000, 8500)], {"primaries": TO_N2}, False),
        ([kill("n3")], {"primaries": TO_N2}, False),
        ([partition(8000, 16_000), kill("n2")], {"primaries": TO_N2}, False),
        ([partition(8000, 10_500), kill("n2")], {"primaries": TO_N2}, False),
        # Without replication ids, the restart remains a candidate beside the failover.
        ([partition(8000, 16_000), kill("n1")], {"primaries": BACK_TO_N1}, True),
        ([kill("n1")], {"primaries": BACK_TO_N1}, True),
        ([kill("n3")], {"record": {**VOLATILE, "found": SHARDS}}, False),
        ([partition(8000, 9500), kill("n2")], {"primaries": TO_N2}, True),
        ([partition(9500, 16_000), kill("n2")], {"primaries": TO_N2}, True),
    ],
)
def test_which_restart_explains_a_loss(faults, options, expected):
    assert is_by_settings(faults, **options) is expected


@pytest.mark.parametrize(
    ("record", "write_concern", "expected"),
    [
        ({}, "none", False),
        (VOLATILE, "waitaof=1,0", True),
        (FSYNC, "none", True),
        (FSYNC, "wait=1", True),
        (FSYNC, "waitaof=1,0", False),
        ({**FSYNC, "suggested_options": {"sync": {"save": "1 1"}}}, "none", False),
    ],
)
def test_the_settings_must_allow_the_loss(record, write_concern, expected):
    assert is_by_settings([kill("n1")], record=record, write_concern=write_concern) is expected


def test_the_settings_do_not_explain_a_crash():
    run = replicated_run()
    change(run, **VOLATILE)
    run.fault("kill", 10_000, 11_000, node="n1")
    run.event(61_900, Crashed(process="n1", kind="signal", cause="SIGSEGV"))
    results = run.judge()
    assert (decided(results), results.by_settings) == ((INVALID, "crashes"), False)
