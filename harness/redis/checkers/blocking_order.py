"""Checks that clients blocked on the same queue are served first come, first served.

The arrival of a command at the server is not observable. So the order of two blocked clients is
certain only if the server listed one as blocked before the other arrived. A blocking pop may return
nothing only if the queue stayed empty until its timeout.

Example: the server lists pop A as blocked, and then pop B is invoked. Element 1 is pushed and
acknowledged, and then element 2. If B returns 1 and A returns 2, B has overtaken A.
"""

from bisect import bisect_left
from collections.abc import Hashable, Iterator, Sequence
from itertools import product
from typing import Any, NamedTuple

from harness.account.faults import Faults
from harness.checkers.datatypes.expiry import ClockErrors, deadline_of
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN
from harness.history.faults import Tag
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.values.keyed_values import elements_of, key_of, number_of, optional_number_of
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

WAITER_OVERTAKEN = TYPES["waiter-overtaken"]
WAITER_NOT_WOKEN = TYPES["waiter-not-woken"]
NEXT_ELEMENT_MISSED = TYPES["next-element-missed"]
NEXT_ELEMENT_OLD = TYPES["next-element-old"]


class BlockedSample(NamedTuple):
    """A node's reply to the operation `waiting`, which lists its blocked clients.

    Attributes:
        call: The history index of the query's invocation.
        ret: The history index of its completion.
        node: The node that replied.
        blocked: The invocation indices of the blocked pops.
    """

    call: int
    ret: int
    node: str | None
    blocked: frozenset[int]


def blocked_samples(recorded: Recorded) -> list[BlockedSample]:
    """Return the usable polls of the nodes' blocked clients (the operation `waiting`), in order.

    Replies during a write pause are dropped. A paused server also lists clients whose command it
    has not started, each under the name of its previous pop.
    """
    # Redis and Valkey also pause all writes during a planned failover or a slot migration.
    tags: list[Tag] = ["holds-writes"] if recorded.fenced else ["holds-writes", "hands-over"]
    pauses = Faults.of(recorded).tagged(*tags).possible_periods()
    completion_index = {
        p.invoke.index: p.done.index
        for p in recorded.pairs
        if p.done is not None and p.type != "info"
    }
    return [
        BlockedSample(
            p.invoke.index,
            p.done.index,
            p.done.node,
            frozenset(
                pop for pop in elements_of(p) if completion_index.get(pop, OPEN) > p.invoke.index
            ),
        )
        for p in recorded.primary_pairs
        if p.invoke.f == "waiting"
        and p.type == "ok"
        and p.done is not None
        and not any(p.invoke.time <= end and p.done.time >= begin for begin, end in pauses)
    ]


def pop_end_indices(recorded: Recorded) -> dict[int, int]:
    """Return the history index by which each blocked pop had ended at the server.

    A pop has ended once a node that listed it no longer does, even if its client got no reply.
    """
    end_indices: dict[int, int] = {}
    # By node: each pop that it listed as blocked, and when it last did.
    listed_by_node: dict[str | None, dict[int, int]] = {}
    for sample in blocked_samples(recorded):
        last_listed = listed_by_node.setdefault(sample.node, {})
        for pop in [
            pop
            for pop, ret in last_listed.items()
            if ret < sample.call and pop not in sample.blocked
        ]:
            end_indices[pop] = sample.ret
            del last_listed[pop]
        last_listed.update({pop: sample.ret for pop in sample.blocked if pop not in end_indices})
    return end_indices


def elements_outnumber_pops(entered: Sequence[int], ends: Sequence[int]) -> bool:
    """Return whether there are too few pops to account for the given elements.

    Each pop takes at most one element, and only if it ended after the element was pushed.

    Args:
        entered: The history indices of the pushes.
        ends: The history indices at which the pops ended.
    """
    # Match the latest push with the latest pop, and so on. If this fails, every matching fails.
    ends = sorted(ends, reverse=True)
    latest = sorted(entered, reverse=True)
    return len(latest) > len(ends) or any(
        end < call for call, end in zip(latest, ends, strict=False)
    )


class BlockedClientOrder:
    """Checks the order in which blocked clients are served.

    It uses the times of `push` and `pop`, and the replies to `waiting`, which list the pops that
    are blocked at a node. It requires that:

    - Of two pops blocked on one queue, the first to arrive is served first.
    - No pop times out while an element is available.
    - `next`, which returns the elements added while it was blocked, misses none and returns no
      older element.
    """

    def __init__(self, timeout_ms: int) -> None:
        """Create the checker.

        Args:
            timeout_ms: The timeout of blocking pops, or 0 if pops do not block.
        """
        self._timeout_ms = timeout_ms

    def check(self, recorded: Recorded, /) -> Verdict:
        if not self._timeout_ms:
            return Verdict(
                valid=UNKNOWN,
                judged=False,
                why="the run had no blocking pops, so there was nothing to check",
            )
        findings, clocks = Findings(recorded), ClockErrors(recorded)
        samples = blocked_samples(recorded)
        # A server may reply to a blocking pop at once, without blocking.
        if not any(sample.blocked for sample in samples):
            return Verdict(
                valid=UNKNOWN,
                judged=False,
                why=(
                    "no node reported a blocked client, so the order in which blocked clients are "
                    "served could not be checked"
                ),
            )
        by_key: dict[Hashable, list[Pair]] = {}
        for p in recorded.primary_pairs:
            if p.invoke.f in ("push", "pop", "read", "next") and p.type == "ok":
                by_key.setdefault(key_of(p.invoke), []).append(p)
        compared = waited = nexts = 0
        for key, pairs in by_key.items():
            queue = _QueueHistory(key, pairs, findings, clocks, self._timeout_ms)
            compared += queue.check_order(samples)
            waited += queue.check_wakeups()
            nexts += queue.check_next(samples, fenced=recorded.fenced)
        evidence: dict[str, Any] = {"compared": compared, "waited": waited, "next": nexts}
        if findings:
            return findings.verdict(evidence)
        if not compared:
            why = (
                "no two clients were observed to block in a known order, so it was not tested "
                "whether the client that blocks first is served first"
            )
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        why = (
            f"in {format_count(compared, 'pair')} of blocked clients, the client that "
            "blocked first was "
            "served first"
        )
        return Verdict(valid=True, why=why, evidence=evidence)


class _QueueHistory:
    """Checks the successful operations of one queue for overtaking and missed wake-ups."""

    def __init__(
        self,
        key: Hashable,
        pairs: list[Pair],
        findings: Findings,
        clocks: ClockErrors,
        timeout_ms: int,
    ) -> None:
        self._key, self._findings, self._clocks, self._timeout_ms = (
            key,
            findings,
            clocks,
            timeout_ms,
        )
        self._pops = [p for p in pairs if p.invoke.f == "pop"]
        self._nexts = [p for p in pairs if p.invoke.f == "next"]
        self._pushes: dict[int | None, Pair] = {
            number_of(p.invoke): p for p in pairs if p.invoke.f == "push"
        }
        # For each element, the history index until which it was certainly queued.
        self._queued_until: dict[int | None, int] = {}
        for p in pairs:
            if p.invoke.f == "read":
                self._queued_until |= dict.fromkeys(elements_of(p), p.invoke.index)
        self._queued_until |= {optional_number_of(p): p.invoke.index for p in reversed(self._pops)}

    # --- order of service

    def check_order(self, samples: Sequence[BlockedSample]) -> int:
        """Report pops that overtook an earlier pop. Return the number of pairs compared."""
        passed_over: set[int] = set()
        compared = set()
        for earlier, later in self._ordered_pairs(samples):
            pair = earlier.invoke.index, later.invoke.index
            if pair in compared:
                continue
            compared.add(pair)
            if earlier.invoke.index not in passed_over and self._has_overtaken(later, earlier):
                passed_over.add(earlier.invoke.index)
                got = optional_number_of(earlier)
                what = "nothing" if got is None else str(got)
                self._findings.report(
                    WAITER_OVERTAKEN,
                    [
                        (earlier, f"pop {what}"),
                        (later, f"pop {number_of(later)}"),
                        *self._push_report_rows(later),
                        *self._push_report_rows(earlier),
                    ],
                    key=self._key,
                    value=number_of(later),
                    first=earlier,
                    wrong=later,
                )
        return len(compared)

    def _ordered_pairs(self, samples: Sequence[BlockedSample]) -> Iterator[tuple[Pair, Pair]]:
        """Yield each blocked pop with each pop that arrived after it and received an element."""
        by_node: dict[str | None, list[Pair]] = {}
        for p in self._pops:
            assert p.done is not None
            by_node.setdefault(p.done.node, []).append(p)
        last_listed_at = {
            (sample.node, pop): sample.call for sample in samples for pop in sample.blocked
        }
        for sample in samples:
            pops = by_node.get(sample.node, [])
            blocked_pops = [p for p in pops if p.invoke.index in sample.blocked]
            if not blocked_pops:
                continue
            last_completion = max(p.done.index for p in blocked_pops if p.done is not None)
            later_pops = [
                p
                for p in pops
                if optional_number_of(p) is not None
                and p.invoke.index < last_completion
                and p.invoke.index not in sample.blocked
                # The pop was invoked after this poll of the blocked clients, or first listed in a
                # later poll.
                and max(p.invoke.index, last_listed_at.get((sample.node, p.invoke.index), 0))
                > sample.ret
            ]
            yield from product(blocked_pops, later_pops)

    def _has_overtaken(self, later: Pair, earlier: Pair) -> bool:
        """Return whether a pop certainly took its element while an earlier one waited."""
        assert later.done is not None
        assert earlier.done is not None
        element = optional_number_of(earlier)
        if element is None:
            until = min(self._earliest_timeout(earlier), earlier.done.time)
            return later.done.time < until
        earlier_push, later_push = self._pushes.get(element), self._pushes.get(number_of(later))
        if earlier_push is None:
            return False
        # The earlier pop's element was pushed only after the later pop had returned.
        if earlier_push.invoke.index > later.done.index:
            return True
        # Otherwise the later pop overtook if it received the older of the two elements.
        return (
            later_push is not None
            and later_push.done is not None
            and (later_push.done.index < earlier_push.invoke.index)
        )

    def _earliest_timeout(self, pop: Pair) -> int:
        """Return the earliest time at which a pop can have timed out."""
        return deadline_of(pop, self._timeout_ms, self._clocks).earliest

    # --- missed wake-ups

    def check_wakeups(self) -> int:
        """Report pops that timed out although an element arrived in time and stayed queued.

        Elements that were queued before the pop began are covered by the check `queue`. Returns the
        number of empty pops.
        """
        pushes = sorted(
            (p.done.index, element, p) for element, p in self._pushes.items() if p.done is not None
        )
        empty = [p for p in self._pops if optional_number_of(p) is None]
        for pop in empty:
            assert pop.done is not None
            earliest_timeout = self._earliest_timeout(pop)
            for _, element, push in pushes[bisect_left(pushes, (pop.invoke.index,)) :]:
                assert push.done is not None
                if push.done.time >= earliest_timeout or push.done.index > pop.done.index:
                    break
                stayed = pop.done.index < self._queued_until.get(element, -1) < OPEN
                if stayed and push.done.node == pop.done.node:
                    self._report(WAITER_NOT_WOKEN, pop, "pop nothing", push)
                    break
        return len(empty)

    # --- reads that wait for new elements (`next`)

    def check_next(self, samples: Sequence[BlockedSample], *, fenced: bool) -> int:
        """Report `next` operations that missed a new element or returned an old element.

        A `next` blocks until elements are added, and returns them. It is known to be blocked only
        from a reply to `waiting` that lists it.

        Args:
            fenced: Whether the operation is never served by a replica, which receives old elements
                late.

        Returns:
            The number of operations that were certainly blocked when an element arrived.
        """
        compared = 0
        pushes = sorted(
            (p for p in self._pushes.values() if p.done is not None),
            key=lambda p: p.done.index if p.done else OPEN,
        )
        for read in self._nexts:
            assert read.done is not None
            seen = [self._pushes[v] for v in elements_of(read) if v in self._pushes]
            for push in seen:
                assert push.done is not None
                is_comparable = fenced or push.done.node == read.done.node
                if is_comparable and push.done.index < read.invoke.index:
                    self._report(NEXT_ELEMENT_OLD, read, f"read {elements_of(read)}", push)
            blocked_since = min(
                (
                    sample.ret
                    for sample in samples
                    if sample.node == read.done.node and read.invoke.index in sample.blocked
                ),
                default=OPEN,
            )
            waited_until = min(self._earliest_timeout(read), read.done.time)
            first_push = next(
                (
                    p
                    for p in pushes
                    if p.done is not None
                    and p.done.time < waited_until
                    and p.done.node == read.done.node
                    and p.invoke.index > blocked_since
                ),
                None,
            )
            if first_push is None or first_push.done is None:
                continue
            compared += 1
            if not elements_of(read) or (seen and seen[0].invoke.index > first_push.done.index):
                self._report(NEXT_ELEMENT_MISSED, read, f"read {elements_of(read)}", first_push)
        return compared

    def _report(self, type: ViolationType, waiter: Pair, description: str, push: Pair) -> None:
        element = number_of(push.invoke)
        rows = [(push, f"push {element}"), (waiter, description)]
        self._findings.report(type, rows, key=self._key, value=element, first=push, wrong=waiter)

    def _push_report_rows(self, pop: Pair) -> list[tuple[Pair, str]]:
        push = self._pushes.get(optional_number_of(pop))
        return [] if push is None else [(push, f"push {optional_number_of(pop)}")]
