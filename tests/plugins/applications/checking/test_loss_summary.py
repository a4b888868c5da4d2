"""Tests the summary that groups an application's lost writes by primary and key pattern."""

import pytest

from harness.checkers.durability.loss_groups import describe_groups
from harness.history.events import (
    FaultBegan,
    FaultEnded,
    NodeRole,
    Primaries,
    RolesSeen,
    operations,
)
from harness.history.operations import History, Op, Pair
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.loss_effects import LostWrite
from harness.plugins.applications.checking.loss_summary import (
    MAX_KEYS,
    key_name_pattern,
    losses_by_term,
)
from harness.plugins.applications.checking.operations import AppOperation, by_database
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.wording.sentences import format_count
from tests.support.polled_nodes import PolledNodes
from tests.support.replicated_runs import NODES, recorded_on_shards
from tests.support.short_runs import event, fault, primaries

SECOND_NS = 1_000_000_000


def describe(term) -> str:
    """Join the parts of a term that the report's table shows."""
    faults = " and ".join(dict.fromkeys(name for name, *_ in term.faults))
    during = f", {term.during} {faults}" if faults else ""
    effects = describe_groups(term.alike, len(term.alike), term.others)
    return f"{effects}: {format_count(term.writes, 'write')} {term.acknowledged}{during}{term.then}"


@pytest.mark.parametrize(
    ("key", "name"),
    [
        ("order:17", "order:*"),
        ("order:17:items", "order:*:items"),
        ("stock", "stock"),
        ("session:0b9c1e2a-77d1-4c1b-9f00-1a2b3c4d5e6f", "session:*"),
        ("{u7}.cart", "{*}.cart"),
        ("rq:job:9f-x", "rq:job:*-x"),
        ("session:0zy34WZJfTx9yw9YZuYZ_OwLwOzpLI", "session:*"),
    ],
)
def test_key_name_patterns_replace_parts_with_digits_by_a_wildcard(key: str, name: str) -> None:
    assert key_name_pattern(key) == name


def acknowledged_write(at_s: float, node: str, key: str, value: str = "paid") -> Pair:
    recorded_value = [0, [["SET", key, value], "OK", 0, 1]]
    index, at = int(at_s * 1000), int(at_s * SECOND_NS)
    done = Op(index, at + 1, "ok", 1, "write", recorded_value, node=node)
    return Pair(Op(index, at, "invoke", 1, "write", recorded_value), done)


def history_with_roles(
    roles: list[tuple[float, str, str | None]], *events: tuple[float, object]
) -> Recorded:
    """Return a history of role changes (seconds, node, role) and events (seconds, event)."""
    changes = [
        NodeRole(since=int(at * SECOND_NS), node=node, role=role, history=f"{node}{at}")
        for at, node, role in roles
    ]
    history = History()
    for at, what in [*events, (99.0, RolesSeen(changes=changes))]:
        for op in operations(what, None, len(history), int(at * SECOND_NS)):  # type: ignore[arg-type]
            history.append(op)
    return Recorded(history)


def as_lost_writes(*pairs: tuple[Pair, Pair]) -> list[LostWrite]:
    """Build a `LostWrite` from each pair of a write and the operation that reveals its loss."""

    def to_app_operation(pair: Pair) -> AppOperation:
        return by_database([pair], RecordedCommands())["0"][0]

    return [LostWrite(to_app_operation(write), to_app_operation(shown)) for write, shown in pairs]


def test_lost_writes_are_reported_with_the_next_primary_and_the_fault() -> None:
    run = history_with_roles(
        [
            (0, "n1", "primary"),
            (0, "n2", "replica"),
            (4, "n2", "primary"),
            (6.8, "n1", "replica"),
            (8, "n1", "primary"),
            (12, "n2", None),
            (13, "n2", "primary"),
        ],
        (2, FaultBegan(fault="partition", number=0, did={"kind": "primary"})),
        (6, FaultEnded(fault="partition", number=0, effective=True)),
        (7, FaultBegan(fault="kill", number=1, did={"node": "n2"})),
    )
    last = acknowledged_write(30, "n1", "x")
    found = losses_by_term(
        run,
        as_lost_writes(
            (acknowledged_write(5, "n1", "order:2"), last),
            (acknowledged_write(3, "n1", "order:1"), last),
            (acknowledged_write(3.5, "n1", "stock"), last),
            (acknowledged_write(3.6, "n1", "stock"), last),
            (acknowledged_write(6.5, "n2", "order:3"), last),
        ),
    )
    assert [describe(each) for each in found] == [
        "2 order:* keys lost writes, the key stock lost a write: 4 writes acknowledged by n1 from "
        "3.000 s to 5.000 s, during partition; n2 was promoted at 4.000 s",
        "the key order:3 lost a write: 1 write acknowledged by n2 at 6.500 s, during kill; "
        "n1 was promoted at 8.000 s",
    ]
    assert [(kind.keys, kind.writes, kind.first) for kind in found[0].alike] == [
        (["order:1", "order:2"], 2, "SET order:1 paid"),
        (["stock"], 2, "SET stock paid"),
    ]


def test_a_promotion_that_retained_the_writes_is_not_blamed_for_a_later_restart() -> None:
    polls = PolledNodes(NODES).promote(4_000, "n3", following="n1", fork=3_900).new_id(9_100, "n3")
    steps = [
        primaries((0, "n1"), (4_000, "n3")),
        fault("kill", 9_000, 9_100, node="n3"),
        event(60_000, polls.event()),
    ]
    lost = as_lost_writes((acknowledged_write(2, "n1", "a"), acknowledged_write(20, "n3", "a")))
    (term,) = losses_by_term(recorded_on_shards(steps), lost)
    assert describe(term).endswith("at 2.000 s, during kill; n3 restarted at 9.100 s")


def test_the_writes_of_a_stale_primary_are_blamed_on_the_fault_that_replaced_it() -> None:
    run = history_with_roles(
        [(0, "n1", "primary"), (0, "n2", "replica"), (4, "n2", "primary")],
        (2, FaultBegan(fault="partition", number=0)),
        (6, FaultEnded(fault="partition", number=0, effective=True)),
        (7, FaultBegan(fault="pause", number=1)),
    )
    (term,) = losses_by_term(
        run, as_lost_writes((acknowledged_write(8, "n1", "a"), acknowledged_write(20, "n2", "a")))
    )
    assert describe(term).endswith("at 8.000 s, after partition; n2 was promoted at 4.000 s")


def test_a_primary_that_restarted_empty_is_its_own_successor() -> None:
    run = history_with_roles(
        [(0, "n1", "primary"), (4, "n1", None), (5, "n1", "primary"), (9, "n2", "primary")]
    )
    (term,) = losses_by_term(
        run, as_lost_writes((acknowledged_write(3, "n1", "a"), acknowledged_write(20, "n2", "a")))
    )
    assert describe(term).endswith("; n1 was primary again at 5.000 s")
    (term,) = losses_by_term(
        run, as_lost_writes((acknowledged_write(3, "n1", "a"), acknowledged_write(4.9, "n1", "a")))
    )
    assert term.next == ("n1", 5)  # n1 replied to a client before the harness polled its role
    (term,) = losses_by_term(
        run, as_lost_writes((acknowledged_write(3, "n1", "a"), acknowledged_write(3.9, "n1", "a")))
    )
    assert term.next is None  # the loss was observed before the restart


def test_a_primary_without_a_role_report_is_inferred_from_client_routing() -> None:
    """A node's role may not have been polled, or the node may not know that it was replaced."""
    routed: list[tuple[int, str, str | None]] = [
        (0, "s1", "n1"),
        (5 * SECOND_NS, "s1", "n2"),
        (6 * SECOND_NS, "s1", None),
        (7 * SECOND_NS, "s1", "n3"),
        (9 * SECOND_NS, "s1", "n1"),
        (10 * SECOND_NS, "s1", None),
        (11 * SECOND_NS, "s1", "n1"),
    ]
    run = history_with_roles(
        [(0, "n1", "primary"), (6.5, "n3", "primary")], (99, Primaries(changes=routed))
    )
    successors = [
        term.next
        for at, node in ((3, "n1"), (5.5, "n2"), (8, "n3"), (9.5, "n1"))
        for term in losses_by_term(
            run,
            as_lost_writes((acknowledged_write(at, node, "a"), acknowledged_write(20, "n1", "a"))),
        )
    ]
    assert successors == [("n2", 5), ("n3", 7), ("n1", 9), None]


def test_all_lost_keys_are_counted_but_only_some_are_listed() -> None:
    shown = acknowledged_write(90, "n1", "x")
    many = [
        (acknowledged_write(1 + i / 1000, "n1", f"order:{i}"), shown) for i in range(MAX_KEYS + 5)
    ]
    (term,) = losses_by_term(history_with_roles([(0, "n1", "primary")]), as_lost_writes(*many))
    (kind,) = term.alike
    assert (kind.count, len(kind.keys), kind.keys[0]) == (MAX_KEYS + 5, MAX_KEYS, "order:0")
