"""The order of blocked clients: each type of violation, next to similar valid histories."""

from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history import History
from harness.history.events import FaultBegan, operations
from harness.history.recorded import Recorded
from harness.redis.checkers import blocking_order as claim
from harness.redis.checkers.blocking_order import (
    BlockedClientOrder,
    elements_outnumber_pops,
    pop_end_indices,
)
from tests.support.history_builders import Row, overlapping

BLOCK_TIMEOUT_MS = 200


def pop(value: int | None, call: int, ret: int, type: str = "ok", **more: Any) -> Row:
    return Row("pop", type, [0, None], [0, value], call, ret, **more)


def push(value: int, call: int, ret: int, **more: Any) -> Row:
    return Row("push", "ok", [0, value], [0, [value, 1]], call, ret, **more)


def build_run(*rows: Row, blocked_by_poll: dict[int, list[int]], node: str = "n1") -> Recorded:
    """Return a run with the given operations and with polls of the blocked clients.

    Args:
        blocked_by_poll: Maps the time of each poll, in ms, to the indices of the blocked rows.
        node: The node that is polled.
    """
    polls = [
        Row("waiting", "ok", [0, None], [0, []], at, at + 1, node=node) for at in blocked_by_poll
    ]
    run = overlapping([*rows, *polls])
    ops = list(run.history)
    invoke_indices = {op.process: op.index for op in ops if op.type == "invoke"}
    for op in ops:
        if op.type == "invoke":
            op.node = None  # every operation is addressed to the primary
        elif op.f == "waiting":
            waiting = list(blocked_by_poll.values())[int(op.process) - len(rows)]
            op.value = [0, [invoke_indices[row] for row in waiting]]
    return Recorded(History(ops), run.record)


def check_blocking_order(
    *rows: Row, blocked_by_poll: dict[int, list[int]], node: str = "n1"
) -> Verdict:
    return BlockedClientOrder(BLOCK_TIMEOUT_MS).check(
        build_run(*rows, blocked_by_poll=blocked_by_poll, node=node)
    )


def violation_counts(verdict: Verdict) -> dict[str, int]:
    return verdict.evidence.get("violations", {})


FIRST, SECOND = pop(1, 0, 61), pop(2, 20, 81)
PUSHES = push(1, 60, 62), push(2, 80, 82)


def test_the_first_blocked_client_is_served_first() -> None:
    verdict = check_blocking_order(FIRST, SECOND, *PUSHES, blocked_by_poll={10: [0]})
    assert (verdict.valid, verdict.evidence["compared"]) == (True, 1)


@pytest.mark.parametrize("second", [20, 5])
def test_a_later_client_must_not_be_served_first(second: int) -> None:
    """Both pops block, and the later one is served first.

    It is invoked after the first poll of the blocked clients, or is listed only in the second poll.
    """
    rows = pop(2, 0, 81), pop(1, second, 61), *PUSHES
    verdict = check_blocking_order(*rows, blocked_by_poll={10: [0], 30: [0, 1]})
    assert violation_counts(verdict) == {claim.WAITER_OVERTAKEN: 1}
    assert "client 1 received 1 at n1 at 0.061 s, although client 0 had been blocked" in verdict.why


@pytest.mark.parametrize(
    ("rows", "blocked_by_poll", "node"),
    [
        ((pop(2, 0, 81), pop(1, 20, 61)), {}, "n1"),
        ((pop(2, 0, 81), pop(1, 5, 61)), {10: [0]}, "n1"),
        ((pop(2, 0, 81), pop(1, 20, 61)), {10: [0]}, "n2"),
        ((pop(2, 0, 81, "info"), pop(1, 20, 61)), {10: [0]}, "n1"),
    ],
    ids=["no poll", "concurrent pops", "at another node", "a pop has no reply"],
)
def test_an_uncertain_order_is_not_a_violation(rows: Any, blocked_by_poll: Any, node: str) -> None:
    verdict = check_blocking_order(*rows, *PUSHES, blocked_by_poll=blocked_by_poll, node=node)
    assert (verdict.valid, verdict.judged) == (UNKNOWN, False)


def test_concurrently_pushed_elements_may_go_to_either_client() -> None:
    verdict = check_blocking_order(
        pop(2, 0, 81), pop(1, 20, 81), push(1, 60, 82), push(2, 60, 82), blocked_by_poll={10: [0]}
    )
    assert verdict.valid is True


@pytest.mark.parametrize(("ret", "found"), [(100, {claim.WAITER_OVERTAKEN: 1}), (230, {})])
def test_an_empty_pop_was_overtaken_if_it_had_not_timed_out(ret: int, found: Any) -> None:
    rows = pop(None, 0, 240), pop(1, 20, ret), push(1, ret - 10, ret + 1)
    assert violation_counts(check_blocking_order(*rows, blocked_by_poll={10: [0]})) == found


@pytest.mark.parametrize(
    ("row", "node", "found"),
    [
        (push(1, 50, 60), "n1", {claim.WAITER_NOT_WOKEN: 1}),
        (push(1, 50, 210), "n1", {}),
        (push(1, 50, 60, node="n2"), "n2", {}),
    ],
    ids=["in time", "too late", "at another primary"],
)
def test_a_blocked_pop_must_receive_an_available_element(row: Row, node: str, found: Any) -> None:
    later = pop(1, 250, 260, node=node)
    assert (
        violation_counts(
            check_blocking_order(pop(None, 0, 220), row, later, blocked_by_poll={10: [0]})
        )
        == found
    )


def test_a_server_that_never_blocks_is_not_a_violation() -> None:
    """This holds even if the empty reply arrives late, after an element was pushed."""
    for ret in (1, 70):
        rows = pop(None, 0, ret), push(1, 50, 60), pop(1, 250, 260)
        assert not violation_counts(check_blocking_order(*rows, blocked_by_poll={10: []}))


def test_a_pop_need_not_wake_for_an_element_that_another_client_took() -> None:
    rows = pop(None, 0, 220), push(1, 50, 60), pop(1, 40, 61)
    assert claim.WAITER_NOT_WOKEN not in violation_counts(
        check_blocking_order(*rows, blocked_by_poll={10: [0]})
    )


def read_next(elements: list[int], call: int, ret: int) -> Row:
    """Return a blocking stream read that waits for new entries and receives `elements`."""
    return Row("next", "ok", [0, None], [0, elements], call, ret)


@pytest.mark.parametrize(
    ("read", "found"),
    [
        (read_next([1], 0, 62), {}),
        (read_next([2], 0, 82), {claim.NEXT_ELEMENT_MISSED: 1}),
        (read_next([], 0, 220), {claim.NEXT_ELEMENT_MISSED: 1}),
        (read_next([1], 65, 66), {claim.NEXT_ELEMENT_OLD: 1}),
    ],
    ids=["the next one", "a later one", "none", "an old one"],
)
def test_a_blocked_read_gets_the_next_element(read: Row, found: Any) -> None:
    assert violation_counts(check_blocking_order(read, *PUSHES, blocked_by_poll={10: [0]})) == found


def test_an_element_is_missed_only_if_the_read_was_certainly_blocked() -> None:
    assert not violation_counts(
        check_blocking_order(read_next([2], 0, 82), *PUSHES, blocked_by_poll={})
    )


def test_a_replica_may_get_an_element_after_a_client_began_to_wait_there() -> None:
    late = read_next([1], 65, 66)._replace(node="n2")
    run = build_run(late, pop(1, 0, 61), PUSHES[0], blocked_by_poll={10: [1]})
    assert not violation_counts(BlockedClientOrder(BLOCK_TIMEOUT_MS).check(run))
    fenced = Recorded(run.history, run.record, fenced=True)
    assert violation_counts(BlockedClientOrder(BLOCK_TIMEOUT_MS).check(fenced)) == {
        claim.NEXT_ELEMENT_OLD: 1
    }


def test_a_completed_pop_is_not_blocked_whatever_its_client_name() -> None:
    """A client's name identifies its last pop, even while the server delays its next command."""
    rows = pop(2, 0, 81), pop(1, 1, 8), push(1, 3, 4), push(2, 80, 82)
    assert not violation_counts(check_blocking_order(*rows, blocked_by_poll={10: [0], 30: [0, 1]}))


def test_an_indeterminate_pop_ends_when_the_node_no_longer_lists_it_as_blocked() -> None:
    abandoned = pop(None, 0, 100, "info")
    found = pop_end_indices(build_run(abandoned, blocked_by_poll={10: [0], 120: []}))
    assert list(found) == [0]
    # A pop that was never listed as blocked may not have reached the node yet.
    assert not pop_end_indices(build_run(abandoned, blocked_by_poll={120: []}))


@pytest.mark.parametrize("fault", ["client-pause", "server-failover"])
def test_clients_listed_during_a_write_pause_do_not_count(fault: str) -> None:
    run = build_run(pop(2, 0, 81), pop(1, 20, 61), *PUSHES, blocked_by_poll={10: [0]})
    began = operations(FaultBegan(fault=fault), None, 0, 0)
    ops = [replace(op, index=i) for i, op in enumerate([*began, *run.history])]
    for op in ops:
        if op.f == "waiting" and op.type == "ok":
            op.value = [0, [index + 2 for index in op.value[1]]]
    paused = Recorded(History(ops), run.record)
    assert not violation_counts(BlockedClientOrder(BLOCK_TIMEOUT_MS).check(paused))


def test_each_pop_accounts_for_one_element_pushed_before_the_pop_ended() -> None:
    assert not elements_outnumber_pops([5, 1], [9, 6])
    assert elements_outnumber_pops([5, 1], [9])
    assert elements_outnumber_pops([7, 1], [6, 6])
    assert not elements_outnumber_pops([], [])
