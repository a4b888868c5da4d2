"""The guarantees of sessions (Terry et al. 1994). A session is a process.

Each guarantee says which writes a read must see: `read-your-writes` those of its process before it;
`monotonic-reads` those that earlier reads of its process saw; `monotonic-writes`, with each write
that it sees, those of the writer's process before that one; `writes-follow-reads`, with each write
that it sees, those that the writer's process had seen before.

A list shows what a read saw: all the appends in it. A register shows the latest of the writes that
it saw, so the others must be earlier. All writes have one order, and the last two guarantees order
those of a process after what it did before.

So a guarantee is broken by a read of a list that lacks an append, which is told first as it is easy
to see, or by a cycle in the order of writes. That order is never guessed: a guarantee holds if
there may be one. The edges of a process go through points (see `isolation.graph`), as one from each
write to each later one would be quadratic.

What a process had seen before each append is a set with a bit for each write. Vector clocks would
take less memory, but who saw a write of a process need not have seen its earlier ones, unless other
guarantees hold, too. Beyond `APPENDS_MAX` writes `writes-follow-reads` is undecided.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from copy import copy
from functools import cached_property
from itertools import pairwise
from typing import Any, Final, NamedTuple

from harness.checkers.isolation.graph import IMPLIED, WW, Edge, Graph
from harness.checkers.isolation.observed import INITIAL, Observed, Read, in_words
from harness.history.names import client_name

APPENDS_MAX: Final = 30_000  # for writes-follow-reads: each needs a bit for each

Place = tuple[Hashable, Hashable]  # a process and a key


class Broken(NamedTuple):
    """What contradicts a guarantee. `operations`: indices of those that show it."""

    why: str
    operations: Sequence[int]


class Undecided(Exception):
    """The history is too long to tell."""


class Seen(NamedTuple):
    """A read of a list. `appends`: the operations whose elements it returned, in their order."""

    reader: int
    key: Hashable
    appends: Mapping[int, None]


class Operations:
    """What operations read and wrote, and the order of writes: as far as reads show it, and as a
    guarantee implies it."""

    def __init__(self, observed: Observed) -> None:
        self.all = observed.transactions
        self.implied = False  # whether a guarantee has ordered writes
        self.graph = Graph(len(observed.transactions))
        self.writes: dict[int, dict[Hashable, None]] = {}  # the keys that each operation writes
        for key, its in observed.versions.items():
            for writer in its.writers():
                self.writes.setdefault(writer, {})[key] = None
        for before, _, after in observed.overwrote:
            self.graph.add(before, after, WW)
        self.registers: dict[int, list[Read]] = defaultdict(list)  # read by each operation
        self.lists: dict[int, Seen] = {}
        appended = {
            (key, value): i
            for i, t in enumerate(self.all)
            for what, key, value in t.steps
            if what == "append"
        }
        known: dict[tuple[Hashable, Any], Mapping[int, None]] = {}
        for read in observed.reads:
            versions = observed.versions.get(read.key)
            if versions is None or not versions.is_list:
                self.registers[read.reader].append(read)
                continue
            contents = self.returned(read) or ()
            if (read.key, contents) not in known:
                appends = [appended[read.key, element] for element in contents]
                known[read.key, contents] = dict.fromkeys(appends)
                for before, after in pairwise(appends):
                    self.graph.add(before, after, WW)
            self.lists[read.reader] = Seen(read.reader, read.key, known[read.key, contents])

    def fresh(self) -> Operations:
        """Return the same operations, with an order of writes that can be added to."""
        other = copy(self)
        other.graph = self.graph.copy()
        return other

    def returned(self, read: Read | Seen) -> Any:
        """Return what a read returned."""
        its = self.all[read.reader]
        steps = its.recorded or its.steps
        return next(value for what, key, value in steps if (what, key) == ("r", read.key))

    def precede(self, before: int, after: int) -> None:
        """Note that writes are earlier than another one. `before`: one of them, or a point behind
        them."""
        if before != INITIAL:
            self.implied = True
            self.graph.add(before, after, IMPLIED)

    def collect(self, past: list[int], writer: int) -> None:
        """Add a write to a past, a list of points, each behind all writes so far."""
        if writer != INITIAL:
            point = self.graph.point()
            self.precede(writer, point)
            if past:
                self.precede(past[-1], point)
            past.append(point)

    def cycle(self) -> Sequence[Edge] | None:
        """Return a cycle in the order of writes, or None."""
        for writer in self.writes:  # what is earlier than the initial state is in a cycle
            self.graph.add(INITIAL, writer, WW)
        return self.graph.cycle(WW | IMPLIED)

    @cached_property
    def shown_cycle(self) -> Sequence[Edge] | None:
        """A cycle in the order of writes that reads show."""
        return self.graph.cycle(WW)

    # --- in words

    def wrote(self, writer: int) -> str:
        """Return `appended 3 to x`."""
        what, key, value = next(s for s in reversed(self.all[writer].steps) if s[0] != "r")
        return f"{'appended' if what == 'append' else 'wrote'} {in_words(value)} to {key}"

    def read(self, read: Read | Seen) -> str:
        """Return `read 3 from x`."""
        return f"read {in_words(self.returned(read))} from {read.key}"

    def who(self, operation: int) -> str:
        """Return `client 3`."""
        return client_name(self.all[operation].process)

    def lacks(self, seen: Seen, append: int, although: str, *others: int) -> Broken:
        """Return that a read of a list lacks an append that it must show."""
        element = self.all[append].steps[-1][2]
        why = f"{self.who(seen.reader)} {self.read(seen)}, without {in_words(element)}, {although}"
        return Broken(why, sorted({seen.reader, append, *others}))


# Each of these returns a contradiction in what reads of lists show, and adds to the order of writes
# what the guarantee implies. An operation of unknown outcome may take effect later: it follows what
# its process did before, and precedes nothing.


def _read_your_writes(ops: Operations) -> Broken | None:
    own: dict[Place, dict[int, int]] = defaultdict(dict)  # the writes, numbered
    pasts: dict[Place, list[int]] = defaultdict(list)
    for i, t in enumerate(ops.all):
        if (seen := ops.lists.get(i)) is not None:
            mine = own[t.process, seen.key]
            if not mine.keys() <= seen.appends.keys():
                lost = next(append for append in mine if append not in seen.appends)
                return ops.lacks(seen, lost, "which it had appended before")
        for read in ops.registers.get(i, ()):
            mine, past = own[t.process, read.key], pasts[t.process, read.key]
            at = mine.get(read.writer, len(mine))  # its own write is after the others
            if at:
                ops.precede(past[at - 1], read.writer)
            for later in list(mine)[at + 1 :] if at + 1 < len(mine) else ():
                ops.precede(later, read.writer)
        for key in ops.writes.get(i, ()) if t.ended is not None else ():
            own[t.process, key][i] = len(own[t.process, key])
            ops.collect(pasts[t.process, key], i)
    return None


def _monotonic_reads(ops: Operations) -> Broken | None:
    last: dict[Place, Seen] = {}
    for i, seen in sorted(ops.lists.items()):
        place = ops.all[i].process, seen.key
        before = last.get(place)
        if before is not None and not before.appends.keys() <= seen.appends.keys():
            lost = next(append for append in before.appends if append not in seen.appends)
            return ops.lacks(seen, lost, f"after it had {ops.read(before)}", before.reader)
        last[place] = seen
    for first, then in _reads_in_turn(ops):
        ops.precede(first.writer, then.writer)
    return None


def _reads_in_turn(ops: Operations) -> Iterator[tuple[Read, Read]]:
    """Yield reads of a register that follow each other in a process and saw different writes."""
    last: dict[Place, Read] = {}
    for i, reads in sorted(ops.registers.items()):
        for read in reads:
            place = ops.all[i].process, read.key
            before = last.get(place)
            if before is not None and before.writer != read.writer:
                yield before, read
            if ops.all[i].ended is not None:
                last[place] = read


def _monotonic_writes(ops: Operations) -> Broken | None:
    last: dict[Hashable, int] = {}
    before: dict[int, int] = {}  # the append of the same process to the same list before each
    appends: dict[Place, int] = {}
    for i, t in enumerate(ops.all):
        if i in ops.writes:
            ops.precede(last.get(t.process, INITIAL), i)
            for key in ops.writes[i]:
                if (t.process, key) in appends:
                    before[i] = appends[t.process, key]
                if t.ended is not None:
                    appends[t.process, key] = i
            if t.ended is not None:
                last[t.process] = i
    for seen in {id(seen.appends): seen for seen in ops.lists.values()}.values():
        for append in seen.appends:
            if before.get(append, append) not in seen.appends:
                although = f"which {ops.who(append)} had appended before it {ops.wrote(append)}"
                return ops.lacks(seen, before[append], although, append)
    return None


def _writes_follow_reads(ops: Operations) -> Broken | None:
    pasts: dict[Hashable, list[int]] = defaultdict(list)
    for i, t in enumerate(ops.all):
        past = pasts[t.process]
        if i in ops.writes and past:
            ops.precede(past[-1], i)
        for read in ops.registers.get(i, ()) if t.ended is not None else ():
            ops.collect(past, read.writer)
        if i in ops.lists:
            for append in list(ops.lists[i].appends)[-1:]:
                ops.collect(past, append)  # the others are earlier
    return _lacks_what_was_read(ops) if ops.lists else None


def _lacks_what_was_read(ops: Operations) -> Broken | None:
    """Return a read of a list that lacks what the writer of an element had seen. Sets of writes are
    numbers, with a bit for each."""
    if len(ops.writes) > APPENDS_MAX:
        raise Undecided(
            f"the history has more than {APPENDS_MAX:,} writes, which is the limit for this check"
        )
    had_seen = dict.fromkeys(ops.writes, 0)  # by the process of each write, before it
    changed = True
    while changed:  # what a write saw may be written by an operation that was invoked later
        changed = False
        by_process: dict[Hashable, int] = defaultdict(int)
        shown: dict[int, int] = {}  # by lists as they were read
        for i, t in enumerate(ops.all):
            if i in had_seen and had_seen[i] != by_process[t.process]:
                had_seen[i] = by_process[t.process]
                changed = True
            for read in ops.registers.get(i, ()) if t.ended is not None else ():
                if read.writer != INITIAL:
                    by_process[t.process] |= 1 << read.writer | had_seen[read.writer]
            if i in ops.lists:
                appends = ops.lists[i].appends
                if id(appends) not in shown:
                    shown[id(appends)] = _all_of(appends, had_seen)
                by_process[t.process] |= shown[id(appends)]
    of_key: dict[Hashable, int] = defaultdict(int)
    for writer, keys in ops.writes.items():
        for key in keys:
            of_key[key] |= 1 << writer
    for seen in {id(seen.appends): seen for seen in ops.lists.values()}.values():
        there = sum(1 << append for append in seen.appends)
        if not _all_of(seen.appends, had_seen) & of_key[seen.key] & ~there:
            continue
        for append in seen.appends:
            if missing := had_seen[append] & of_key[seen.key] & ~there:
                lost = missing.bit_length() - 1
                saw = "had seen" if _has_seen(ops, append, lost) else "had seen the effects of"
                although = f"which {ops.who(append)} {saw} before it {ops.wrote(append)}"
                return ops.lacks(seen, lost, although, append)
    return None


def _has_seen(ops: Operations, operation: int, write: int) -> bool:
    """Return whether the process of an operation had read a write itself before."""
    process = ops.all[operation].process
    earlier = [i for i in range(operation) if ops.all[i].process == process]
    return any(
        (i in ops.lists and write in ops.lists[i].appends)
        or any(read.writer == write for read in ops.registers.get(i, ()))
        for i in earlier
    )


def _all_of(appends: Iterable[int], had_seen: Mapping[int, int]) -> int:
    """Return the set of some appends, and of what their processes had seen before."""
    found = 0
    for append in appends:
        found |= 1 << append | had_seen[append]
    return found


GUARANTEES: Final[Mapping[str, Callable[[Operations], Broken | None]]] = {
    "read-your-writes": _read_your_writes,
    "monotonic-reads": _monotonic_reads,
    "monotonic-writes": _monotonic_writes,
    "writes-follow-reads": _writes_follow_reads,
}


def contradiction(operations: Operations, guarantee: str) -> Broken | None:
    """Return what contradicts one of GUARANTEES, or None if it holds. Raises `Undecided`."""
    ops = operations.fresh()
    broken = GUARANTEES[guarantee](ops)
    if broken is not None:
        return broken
    cycle = ops.cycle() if ops.implied else operations.shown_cycle
    return None if cycle is None else _told(ops, guarantee, cycle)


def _told(ops: Operations, guarantee: str, cycle: Sequence[Edge]) -> Broken:
    """Describe a cycle in the order of writes."""
    clauses: list[str] = []
    shown: dict[int, None] = {}
    for before, after, kind in cycle:
        if kind == IMPLIED:
            clause, operations = _implied(ops, guarantee, before, after)
            clauses.append(clause)
            shown |= dict.fromkeys(operations)
        elif INITIAL not in (before, after):
            clauses.append(f"reads show that {ops.who(before)} {ops.wrote(before)} before "
                           f"{ops.who(after)} {ops.wrote(after)}")  # fmt: skip
            shown |= dict.fromkeys((before, after))
    return Broken("; ".join(clauses), sorted(shown))


def _implied(ops: Operations, guarantee: str, before: int, after: int) -> tuple[str, list[int]]:
    """Return why a guarantee orders two writes, and the operations that show it."""
    if guarantee == "monotonic-reads":
        for first, then in _reads_in_turn(ops):
            if (first.writer, then.writer) == (before, after):
                why = f"{ops.who(then.reader)} {ops.read(then)} after it had {ops.read(first)}"
                return why, [first.reader, then.reader]
    reads = [read for its in ops.registers.values() for read in its]
    if guarantee == "read-your-writes":
        for read in reads:
            mine = ops.all[read.reader].process == ops.all[before].process
            if mine and read.writer == after and read.reader > before:
                why = f"{ops.who(before)} {ops.read(read)} after it {ops.wrote(before)}"
                return why, [before, read.reader]
    if guarantee == "writes-follow-reads":
        every: list[Read | Seen] = [*reads, *ops.lists.values()]
        for one in every:
            mine = ops.all[one.reader].process == ops.all[after].process
            saw = before in one.appends if isinstance(one, Seen) else one.writer == before
            if mine and saw and one.reader < after:
                why = f"{ops.who(after)} {ops.wrote(after)} after it had {ops.read(one)}"
                return why, [one.reader, after]
    return f"{ops.who(after)} {ops.wrote(after)} after it {ops.wrote(before)}", [before, after]
