"""Facts that show the order of a few transactions, and the fewest that contradict a level.

Each fact can be looked up in the history: who read what, who wrote it, who had ended before whom. A
cycle of them is a contradiction, and is what users are told; see `sentences`.

The order of two writes to a register is mostly no such fact. But who read the first of them read
what the second replaced, if the writer of the first precedes the second: `Fact.because` has the
facts that say so.
"""

from __future__ import annotations

import heapq
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import count
from typing import Any, Final, NamedTuple

from harness.checkers.isolation.graph import KEYTIME, PROCESS, REALTIME, RW, WR, WW
from harness.checkers.isolation.levels import Level
from harness.checkers.isolation.observed import INITIAL, Observed, Read

# What a fact costs: few are better than many. Of as many, those without stale reads are the worst
# anomaly, and those of data contradict more levels than those with the order of sessions or time.
COSTS: Final = {WW: 1000, WR: 1001, RW: 1010, PROCESS: 1100, KEYTIME: 1200, REALTIME: 1300}
FACTS_MAX: Final = 30  # transactions of which all should be compared
NAMES: Final = ("G0", "G1c", "G-single", "G-nonadjacent", "G2-item")
ORDERS: Final = {PROCESS: "-process", KEYTIME: "-realtime", REALTIME: "-realtime"}


class Fact(NamedTuple):
    """Why one transaction precedes another. `kind`: WR: the first wrote `value` to `key`, and the
    second read it; WW: the first appended `value` to a list, and the second `later` behind it; RW:
    the first read `value`, and not `later`, which the second wrote; PROCESS, REALTIME: it had ended
    before; KEYTIME: and both used `key`.

    `because`: why `later` is the later one, if no read shows it. It is the way from the writer of
    `value` to that of `later`; or to a transaction that read `later`, and then that."""

    before: int
    after: int
    kind: int
    key: Hashable = None
    value: Any = None
    later: Any = None
    because: tuple[Fact, ...] = ()

    def all(self) -> Iterator[Fact]:
        """Yield this fact, and all that it follows from."""
        yield self
        for fact in self.because:
            yield from fact.all()

    @property
    def reader(self) -> int | None:
        """Who read `later`, although the first precedes it, too: so `later` is the later one."""
        last = self.because[-1] if self.kind == WW and self.because else None
        return last.after if last and last.before == self.after else None

    @property
    def cost(self) -> int:
        return sum(COSTS[fact.kind] for fact in self.all())


Path = tuple[Fact, ...]


class Facts:
    """What some transactions show of their order."""

    def __init__(self, observed: Observed, nodes: Iterable[int]) -> None:
        """`nodes`: indices of transactions. The facts are as many as their pairs."""
        self._observed = observed
        self._nodes = sorted({*nodes} - {INITIAL})
        self._found: dict[tuple[int, int, int], Fact] = {}  # by transactions and kind
        self._step: dict[tuple[int, int, int], int] = {}  # which read of a transaction shows it
        self._open: list[tuple[int, Fact, int]] = []  # those to which `because` is missing
        self._written: dict[Hashable, dict[int, list[Any]]] = {}  # by key and writer
        # The keys that each transaction used, with the version if it only read them.
        self._used: dict[int, dict[Hashable, tuple[Any] | None]] = {i: {} for i in self._nodes}
        for node in self._nodes:
            for what, key, value in observed.transactions[node].steps:
                if what != "r":
                    self._written.setdefault(key, {}).setdefault(node, []).append(value)
                    self._used[node][key] = None
        self._read()
        self._append()
        self._order()

    def contradiction(self, level: Level) -> Path:
        """Return a cycle of few facts that a level forbids; nothing if none was found."""
        if level.weak:
            return self._fractured(level)
        facts = [fact for fact in self._found.values() if fact.kind & level.kinds]
        graph = _Graph(facts, snapshots=level.snapshots)
        known: set[tuple[int, int, int]] = set()
        while True:
            followed = [fact for _, fact in self._followed(graph)] if level.kinds & RW else []
            followed += self._replaced(graph) if level.kinds & RW else []
            if level.snapshots:
                followed += self._conflicts(graph)
            new = [fact for fact in followed if fact[:3] not in known]
            graph.add(new)
            cycle = graph.cycle()
            if cycle or not new:
                return cycle
            known |= {fact[:3] for fact in new}

    def between(self, before: int, after: int) -> Iterator[Fact]:
        """Yield why one transaction precedes another, by what these two did."""
        yield from (fact for fact in self._found.values() if fact[:2] == (before, after))
        seen = {read.writer: read for read in self._observed.reads if read.reader == after}
        for _, fact, source in self._open:
            if fact[:2] == (before, after) and (read := seen.get(source)):
                yield fact._replace(because=(Fact(source, after, WR, read.key, read.value),))

    # --- what reads, appends, sessions and time show

    def _read(self) -> None:
        inside = {*self._nodes}
        for step, read in enumerate(self._observed.reads):
            if read.reader not in inside:
                continue
            self._used[read.reader].setdefault(read.key, (read.value,))
            writers = self._written.get(read.key, {})
            versions = self._observed.versions.get(read.key)
            if versions is not None and versions.is_list:
                self._read_list(step, read, writers)
                continue
            value = self._observed.returned(read)
            for writer, values in writers.items():
                if writer == read.writer:
                    self._note(step, Fact(writer, read.reader, WR, read.key, value))
                    continue
                fact = Fact(read.reader, writer, RW, read.key, value, values[-1])
                if read.writer == INITIAL:
                    self._note(step, fact)
                elif writer != read.reader:
                    self._open.append((step, fact, read.writer))

    def _read_list(self, step: int, read: Read, writers: dict[int, list[Any]]) -> None:
        place = self._observed.versions[read.key].place
        if read.value is not None and read.value not in place:
            return
        last = place.get(read.value, -1)
        for writer, values in writers.items():
            for value in values:
                if place.get(value, len(place)) > last:
                    missing = Fact(read.reader, writer, RW, read.key, read.value, value)
                    self._note(step, missing)
                    break
                self._note(step, Fact(writer, read.reader, WR, read.key, value))

    def _note(self, step: int, fact: Fact) -> None:
        """Keep a fact that a read shows: the first that sees a writer, the last that does not."""
        if fact.before == fact.after:
            return
        its = fact.before, fact.after, fact.kind
        if its not in self._found or fact.kind == RW:
            self._found[its] = fact
            self._step[its] = step

    def _append(self) -> None:
        for key, writers in self._written.items():
            versions = self._observed.versions.get(key)
            if versions is None or not versions.is_list:
                continue
            place, behind = versions.place, len(versions.place)
            for one, values in writers.items():
                first = min(values, key=lambda value: place.get(value, behind))
                for other, others in writers.items():
                    last = max(others, key=lambda value: place.get(value, behind))
                    if one != other and place.get(first, behind) < place.get(last, behind):
                        fact = Fact(one, other, WW, key, first, last)
                        self._found.setdefault((one, other, WW), fact)

    def _order(self) -> None:
        its = self._observed.transactions
        for one in self._nodes:
            if (ended := its[one].ended) is None:
                continue
            for other in self._nodes:
                if ended < its[other].began:
                    self._found[one, other, REALTIME] = Fact(one, other, REALTIME)
                    if (key := self._common(one, other)) is not None:
                        self._found[one, other, KEYTIME] = Fact(one, other, KEYTIME, key)
                    if its[one].process == its[other].process:
                        self._found[one, other, PROCESS] = Fact(one, other, PROCESS)

    def _common(self, one: int, other: int) -> Hashable:
        """Return a key that two transactions used, unless both only read the same version."""
        for key, value in self._used[one].items():
            if key in self._used[other] and (value is None or self._used[other][key] != value):
                return key
        return None

    def _followed(self, graph: _Graph) -> Iterator[tuple[int, Fact]]:
        """Yield the facts that follow from others, each with the read that shows it."""
        ways: dict[int, dict[int, Path]] = {}
        for step, fact, source in self._open:
            if source not in ways:
                ways[source] = graph.ways(source)
            if way := ways[source].get(fact.after):
                yield step, fact._replace(because=way)

    def _replaced(self, graph: _Graph) -> Iterator[Fact]:
        """Yield that a write precedes the one that was read, if it precedes the reader."""
        ways: dict[int, dict[int, Path]] = {}
        for _, fact, source in self._open:
            if fact.after not in ways:
                ways[fact.after] = graph.ways(fact.after, to_begin=True)
            if way := ways[fact.after].get(fact.before):
                yield _earlier(fact, source, way)

    def _conflicts(self, graph: _Graph) -> Iterator[Fact]:
        """Yield which of two transactions that wrote a key has ended before the other, as snapshot
        isolation wants of one of them: the one that did not see the other."""
        for key, writers in self._written.items():
            for one in writers if len(writers) > 1 else ():
                ways = graph.ways(one, begun=True)
                for other in writers:
                    if (way := ways.get(other)) and one != other:
                        value, later = writers[one][-1], writers[other][-1]
                        yield Fact(one, other, WW, key, value, later, way)

    # --- levels by axioms

    def _fractured(self, level: Level) -> Path:
        """Return a cycle of what must be ordered, or a read that misses what was visible to it."""
        known = [fact for fact in self._found.values() if fact.kind & level.kinds]
        graph = _Graph(known)
        seen = _Graph([fact for fact in known if fact.kind != WW])
        found = [graph.cycle()]
        stale = [(self._step[its], fact) for its, fact in self._found.items() if its[2] == RW]
        for step, fact in [*stale, *self._followed(graph)]:
            if way := self._visible(level.name, step, fact, seen):
                found.append((fact, *way))
        graph.add(
            _earlier(fact, source, way)
            for step, fact, source in self._open
            if (way := self._visible(level.name, step, fact, seen))
        )
        found.append(graph.cycle())
        return min(filter(None, found), key=_cost, default=())

    def _visible(self, level: str, step: int, stale: Fact, seen: _Graph) -> Path:
        """Return why a write that a read misses was visible to it; nothing if it was not."""
        writer, reader = stale.after, stale.before
        if level == "causal":
            return seen.ways(writer).get(reader, ())
        its = writer, reader, WR
        if its in self._found and (level == "read-atomic" or self._step[its] < step):
            return (self._found[its],)
        own = self._found.get((writer, reader, PROCESS))
        return (own,) if own and level == "read-atomic" else ()


def along(observed: Observed, cycle: Sequence[int], level: Level) -> Path:
    """Return why each transaction of a cycle of any length precedes the next one; nothing if that
    takes others, or does not contradict the level."""
    reads: dict[int, list[Read]] = {}
    for read in observed.reads:
        reads.setdefault(read.reader, []).append(read)
    kinds = level.kinds | (RW if level.name == "causal" else 0)
    # What was missed comes last, as not every cycle with that contradicts a level.
    preferred = (WR, PROCESS, WW, RW) if level.weak else (WW, WR, PROCESS, KEYTIME, REALTIME, RW)
    found: list[Fact] = []
    for pair in zip(cycle, [*cycle[1:], cycle[0]], strict=True):
        its = replace(observed, reads=[read for t in pair for read in reads.get(t, ())])
        facts = [fact for fact in Facts(its, pair).between(*pair) if fact.kind & kinds]
        if not facts:
            return ()
        found.append(min(facts, key=lambda fact: preferred.index(fact.kind)))
    missed = [i for i, fact in enumerate(found) if fact.kind == RW]
    if level.weak and missed and (len(missed) > 1 or any(fact.kind == WW for fact in found)):
        return ()
    if level.snapshots and any(found[i - 1].kind == RW for i in missed):
        return ()
    return tuple(found)


def _earlier(missed: Fact, source: int, way: Path) -> Fact:
    """Return that the write that a read missed precedes that of `source`, which it returned. `way`:
    from the first one to the reader."""
    reader, writer, _, key, value, later, _ = missed
    seen = Fact(source, reader, WR, key, value)
    return Fact(writer, source, WW, key, later, value, (*way, seen))


def _cost(facts: Iterable[Fact]) -> int:
    return sum(fact.cost for fact in facts)


class _Graph:
    """Facts as edges. `snapshots`: between moments: a transaction begins before it commits; who
    misses a write begins before that commits, and all else begins after what precedes it has
    committed. So no cycle has two facts in a row of which each is a write that was missed."""

    def __init__(self, facts: Iterable[Fact], *, snapshots: bool = False) -> None:
        self._snapshots = snapshots
        self._edges: dict[int, list[tuple[int, Fact]]] = {}
        self.add(facts)

    def add(self, facts: Iterable[Fact]) -> None:
        for fact in facts:
            before, after = 2 * fact.before, 2 * fact.after
            if self._snapshots and fact.kind == RW:
                after += 1
            elif self._snapshots:
                before += 1
            self._edges.setdefault(before, []).append((after, fact))

    def ways(self, start: int, *, begun: bool = False, to_begin: bool = False) -> dict[int, Path]:
        """Return the cheapest way from the commit of a transaction to that of each other one.
        `begun`, `to_begin`: from, or to, where it begins."""
        committed = int(self._snapshots)
        ways = self._ways(2 * start + (0 if begun else committed))
        end = 0 if to_begin else committed
        return {node // 2: way for node, (_, way) in ways.items() if node % 2 == end}

    def cycle(self) -> Path:
        """Return the cheapest cycle, or nothing."""
        best: Path = ()
        cost = 0
        for start in self._edges:
            for node, (so_far, way) in self._ways(start).items():
                for after, fact in self._edges.get(node, ()):
                    closed = after in (start, start - start % 2)  # it begins before it commits
                    if closed and (not best or so_far + fact.cost < cost):
                        best, cost = (*way, fact), so_far + fact.cost
        return best

    def _ways(self, start: int) -> dict[int, tuple[int, Path]]:
        """Return the cheapest way to each moment, with its cost."""
        found: dict[int, tuple[int, Path]] = {}
        number = count()  # so that facts are not compared
        todo: list[tuple[int, int, int, Path]] = [(0, next(number), start, ())]
        while todo:
            cost, _, node, way = heapq.heappop(todo)
            if node in found:
                continue
            found[node] = cost, way
            if self._snapshots and node % 2 == 0:
                heapq.heappush(todo, (cost, next(number), node + 1, way))
            for after, fact in self._edges.get(node, ()):
                if after not in found:
                    heapq.heappush(todo, (cost + fact.cost, next(number), after, (*way, fact)))
        return found


def name_of(facts: Sequence[Fact], *, snapshots: bool) -> str:
    """Return the name of a cycle, after Adya 1999 and Kingsbury & Alvaro 2020 (Elle). The facts
    that imply the order of versions count as its edges, too.
    `snapshots`: it contradicts snapshot isolation, so that it has no adjacent rw edges."""
    kinds = [fact.kind for fact in facts]
    because = [each.kind for fact in facts for first in fact.because for each in first.all()]
    every = {*kinds, *because}
    suffix = next((name for order, name in reversed(ORDERS.items()) if order in every), "")
    if RW not in kinds and not because:
        return ("G1c" if WR in kinds else "G0") + suffix
    adjacent = any(a == b == RW for a, b in zip(kinds, [*kinds[1:], kinds[0]], strict=True))
    if not snapshots and (adjacent or RW in because):
        return "G2-item" + suffix
    return ("G-single" if kinds.count(RW) <= 1 else "G-nonadjacent") + suffix
