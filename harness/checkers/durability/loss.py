"""How much was lost, in seconds: acknowledged writes that the final reads lack."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import Final, Protocol

import msgspec

from harness.checkers.durability.log_audit import Traced
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.history.events import Primaries
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.violations import TYPES

RESTARTS: Final = frozenset({"kill", "restart", "power", "power-all"})  # of all nodes they name
LATE_NS: Final = 100_000_000  # by so much a history may name a new primary too late


class Loss(msgspec.Struct, kw_only=True):
    """Writes that a node acknowledged in one of its terms as the primary, or after it, and that are
    gone. `seconds`: from the acknowledgement of the oldest to the first one that the successor
    gave, or to that of the newest, if it came later; without a successor it may be longer. A node
    that restarts, and keeps what it acknowledges then, is its own successor: how long it was off
    is no loss, so the time ends with the newest."""

    writes: int
    node: str | None
    successor: str | None
    seconds: float


class Accumulating(Traced, Protocol):
    """A workload whose elements stay where they were inserted. The first of the effects of an
    insertion is in every later read of its key."""

    def keys_of(self, op: Op, /) -> Sequence[str]: ...


class LossInSeconds:
    """Measures which acknowledged insertions the final read of their key lacks, and for how long
    they were acknowledged until the next primary wrote. `most_s`: it must not be longer."""

    def __init__(self, workload: Accumulating, most_s: float | None = None) -> None:
        self._workload = workload
        self._most_s = most_s

    def check(self, recorded: Recorded, /) -> Verdict:
        judged = self._most_s is not None
        kept, keys = self._read_at_the_end(recorded)
        if not keys:
            return Verdict(
                valid=UNKNOWN,
                judged=judged,
                why="the run has no final reads, so data loss could not be measured",
            )
        inserted = {
            p.invoke.index: effects[0]
            for p in recorded.primary_pairs
            if p.type == "ok" and p.done and (effects := self._workload.effects(p.done))
        }
        writes = [recorded.by_index[i] for i, effect in inserted.items() if effect[1] in keys]
        writes.sort(key=_acknowledged)
        stayed = [inserted[p.invoke.index] in kept for p in writes]
        if all(stayed):
            why = f"none of {counted(len(writes), 'acknowledged write')} is lost"
            return Verdict(valid=bool(writes) or UNKNOWN, judged=judged, why=why)
        findings = Findings(recorded)
        terms = _Terms(recorded, writes, stayed)
        losses = [
            _noted(lost, successor, findings, back=terms.came_back(lost[-1]))
            for lost, successor in terms.losses()
        ]
        worst = max(losses, key=lambda loss: loss.seconds)
        span = (
            f"up to {worst.seconds:.3f} s" if worst.successor else f"{worst.seconds:.3f} s or more"
        )
        lost = f"{stayed.count(False):,} of {len(writes):,} acknowledged writes are lost"
        why = (
            f"{lost}, in a window of {span} between the first lost write and the next primary's "
            "first write"
        )
        if worst.successor == worst.node:
            cause = f"{worst.node} lost them when it restarted"
            if not terms.was_restarted(worst.node):  # as after a fault of the user's
                cause = f"{worst.node} lost them without a known restart"
            why = (
                f"{lost}, in a window of {span} between the first and the last lost write; {cause}"
            )
        valid: Valid = False
        if self._most_s is not None:
            if worst.seconds > self._most_s or not self._most_s:
                why += f"; --max-loss allows {self._most_s:g} s"
            elif all(loss.successor for loss in losses):
                valid = True
            else:
                valid = UNKNOWN
                why += (
                    "; no other primary acknowledged a write afterwards, so the length of the loss "
                    "window is unknown and cannot be compared with --max-loss"
                )
        evidence = {
            "lost": stayed.count(False),
            "acknowledged": len(writes),
            "losses": msgspec.to_builtins(losses),
            **findings.evidence(),
        }
        return Verdict(valid=valid, judged=judged, why=why, evidence=evidence)

    def _read_at_the_end(self, recorded: Recorded) -> tuple[set[tuple[str, ...]], set[str]]:
        """Return the effects that the final reads at the primary show, and their keys."""
        start = recorded.final_index
        kept: set[tuple[str, ...]] = set()
        keys: set[str] = set()
        for p in recorded.primary_pairs if start is not None else ():
            if p.invoke.index >= (start or 0) and p.invoke.f == "read" and p.type == "ok":
                assert p.done is not None
                kept.update(self._workload.shown(p.done))
                keys.update(self._workload.keys_of(p.done))
        return kept, keys


def _acknowledged(pair: Pair) -> int:
    assert pair.done is not None
    return pair.done.time


def _node(pair: Pair) -> str | None:
    assert pair.done is not None
    return pair.done.node


class _Terms:
    """Who was the primary when, and who took over. `writes`: by time; `stayed`: which are there."""

    def __init__(self, recorded: Recorded, writes: Sequence[Pair], stayed: Sequence[bool]) -> None:
        self._lost = [p for p, there in zip(writes, stayed, strict=True) if not there]
        self._by_node: dict[str | None, list[Pair]] = {}
        self._stayed: dict[str | None, list[Pair]] = {}
        for p, there in zip(writes, stayed, strict=True):
            self._by_node.setdefault(_node(p), []).append(p)
            if there:
                self._stayed.setdefault(_node(p), []).append(p)
        self._restarts: dict[str | None, list[int]] = {}  # when faults had ended a node
        for began, _ in recorded.events.faults():
            if began.ended is not None and began.what.fault in RESTARTS:
                for node in began.what.did.get("nodes") or [began.what.did.get("node")]:
                    self._restarts.setdefault(node, []).append(began.ended)
        self._terms: dict[str, list[tuple[int, str]]] = {}  # by shard: since when, which node
        for event in recorded.events.of(Primaries):
            for since, shard, node in event.what.changes:
                if node is not None:
                    self._terms.setdefault(shard, []).append((since, node))

    def losses(self) -> Iterator[tuple[list[Pair], Pair | None]]:
        """Yield the lost writes of each term, by time, with the first write of the successor."""
        found: dict[tuple[object, ...], tuple[list[Pair], Pair | None]] = {}
        for p in self._lost:
            shard, term = self._term(p)
            successor = self._successor(p, shard, term)
            first = None if successor is None else successor.invoke.index
            own = self.came_back(p) if successor is None else _node(successor) == _node(p)
            life = bisect_left(self._restarts.get(_node(p), []), _acknowledged(p)) if own else 0
            found.setdefault((shard, term, first, life), ([], successor))[0].append(p)
        yield from found.values()

    def was_restarted(self, node: str | None) -> bool:
        return node in self._restarts

    def came_back(self, p: Pair) -> bool:
        """Return whether the node of a write was ended after it, and never replaced."""
        shard, term = self._term(p)
        ended = self._restarts.get(_node(p), [0])[-1] > _acknowledged(p)
        return ended and not self._terms.get(shard, [])[term + 1 :]

    def _term(self, p: Pair) -> tuple[str, int]:
        """Return the shard and the number of the last term that a write's node had by then."""
        latest = [
            (since, shard, i)
            for shard, terms in self._terms.items()
            for i, (since, node) in enumerate(terms)
            if node == _node(p) and since <= _acknowledged(p) + LATE_NS
        ]
        return max(latest)[1:] if latest else ("", -1)

    def _successor(self, p: Pair, shard: str, term: int) -> Pair | None:
        terms = self._terms.get(shard, [])
        later = terms[term + 1 :]
        own = self._stayed.get(_node(p), [])
        at = bisect_right(own, _acknowledged(p), key=_acknowledged)
        for kept in (own[i] for i in range(at, len(own))):
            if later and _acknowledged(kept) > later[0][0]:
                break
            if kept.invoke.time > _acknowledged(p):
                return kept
        for since, node in later:
            its = self._by_node.get(node, [])
            at = bisect_left(its, since - LATE_NS, key=_acknowledged)
            if at < len(its):
                return its[at]
        return None


def _noted(lost: Sequence[Pair], successor: Pair | None, findings: Findings, *, back: bool) -> Loss:
    """Return one loss, and note it with its oldest and newest write. `back`: see `came_back`."""
    oldest, newest = lost[0], lost[-1]
    begin, end = _acknowledged(oldest), _acknowledged(newest)
    involved = {id(newest): (newest, "the last lost write")}
    involved[id(oldest)] = oldest, "the first lost write"
    until = end
    if successor is not None:
        first = _acknowledged(successor)
        until = end if _node(successor) == _node(oldest) else max(end, first)
        involved[id(successor)] = successor, "the next primary's first write"
    findings.report(
        TYPES["loss-window"], involved.values(), lost=lost, writes=len(lost), oldest=oldest,
        newest=newest, successor=successor,
    )  # fmt: skip
    return Loss(
        writes=len(lost),
        node=_node(oldest),
        successor=_node(successor) if successor else _node(oldest) if back else None,
        seconds=(until - begin) / 1e9,
    )
