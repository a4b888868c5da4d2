"""Checks the four session guarantees of Terry et al. 1994. Each process is a session.

Each guarantee defines the writes that a read must see:

- `read-your-writes`: the earlier writes of its process.
- `monotonic-reads`: the writes that earlier reads of its process saw.
- `monotonic-writes`: for each write that it sees, the earlier writes of that write's process.
- `writes-follow-reads`: for each write that it sees, the writes that its process had seen.

A read of a list shows every append that it saw. A read of a register shows only the latest write,
so the other writes that it must see have to be earlier. All writes have one global order, and the
last two guarantees also order the writes of a process after its earlier operations.

So a violation is either a read of a list that lacks an append, which is reported first because it
is easier to see, or a cycle in the write order. For example, if a client reads 1, 2 and 1 from a
register, `monotonic-reads` orders the write of 1 both before and after the write of 2.

The write order is never guessed: a guarantee holds if any order is possible. The edges of a process
go through auxiliary nodes (see `isolation.graph`), because an edge from each write to each later
write would be quadratic.

The writes that a process had seen before each append are stored as a bit set. Vector clocks would
be smaller, but seeing one write of a process implies seeing its earlier writes only if other
guarantees hold too. So `writes-follow-reads` on lists is undecided beyond `MAX_WRITES` writes.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from copy import copy
from functools import cached_property
from itertools import pairwise
from typing import Any, Final, NamedTuple

from harness.checkers.isolation.analysis import INITIAL, AnalyzedHistory, Read, value_or_nothing
from harness.checkers.isolation.graph import IMPLIED, WW, Edge, Graph
from harness.wording.names import client_name

MAX_WRITES: Final = 30_000  # the limit for `writes-follow-reads`, whose memory use is quadratic

SessionKey = tuple[Hashable, Hashable]  # a process and a key


class SessionViolation(NamedTuple):
    """A violation of a consistency model, with the indices of the operations that show it."""

    why: str
    operations: Sequence[int]


class Undecided(Exception):
    """The history is too long to check."""


class ListRead(NamedTuple):
    """A read of a list. `appends` are the operations whose elements it returned, in order."""

    reader: int
    key: Hashable
    appends: Mapping[int, None]


class Operations:
    """The reads and writes of each operation, and a graph of the write order.

    The graph starts with the order that reads reveal. A guarantee then adds the order it implies.
    """

    def __init__(self, observed: AnalyzedHistory) -> None:
        self.all = observed.transactions
        self.implied = False  # whether a guarantee has added edges
        self.graph = Graph(len(observed.transactions))
        self.writes: dict[int, dict[Hashable, None]] = {}  # the keys that each operation writes
        for key, key_versions in observed.versions.items():
            for writer in key_versions.writers():
                self.writes.setdefault(writer, {})[key] = None
        for before, _, after in observed.overwrote:
            self.graph.add(before, after, WW)
        self.registers: dict[int, list[Read]] = defaultdict(list)  # register reads, by operation
        self.lists: dict[int, ListRead] = {}
        appended = {
            (key, value): i
            for i, t in enumerate(self.all)
            for kind, key, value in t.steps
            if kind == "append"
        }
        known: dict[tuple[Hashable, Any], Mapping[int, None]] = {}
        for read in observed.reads:
            versions = observed.versions.get(read.key)
            if versions is None or not versions.is_list:
                self.registers[read.reader].append(read)
                continue
            contents = self.read_result(read) or ()
            if (read.key, contents) not in known:
                appends = [appended[read.key, element] for element in contents]
                known[read.key, contents] = dict.fromkeys(appends)
                for before, after in pairwise(appends):
                    self.graph.add(before, after, WW)
            self.lists[read.reader] = ListRead(read.reader, read.key, known[read.key, contents])

    def copy_for_extension(self) -> Operations:
        """Return a copy whose graph can be extended without affecting this one."""
        other = copy(self)
        other.graph = self.graph.copy()
        return other

    def read_result(self, read: Read | ListRead) -> Any:
        """Return the value that a read returned in the history."""
        txn = self.all[read.reader]
        steps = txn.recorded or txn.steps
        return next(value for kind, key, value in steps if (kind, key) == ("r", read.key))

    def add_implied_edge(self, before: int, after: int) -> None:
        """Add an edge that a guarantee implies to the write order.

        `before` is a write, or a graph node that stands for several writes and follows them all.
        """
        if before != INITIAL:
            self.implied = True
            self.graph.add(before, after, IMPLIED)

    def add_write_to_past(self, past: list[int], writer: int) -> None:
        """Add a write to `past`, the writes that later writes must follow.

        `past` is a list of extra graph nodes, each of which follows all the writes added up to it.
        One edge from such a node thus replaces an edge from each write.
        """
        if writer != INITIAL:
            node = self.graph.add_auxiliary_node()
            self.add_implied_edge(writer, node)
            if past:
                self.add_implied_edge(past[-1], node)
            past.append(node)

    def cycle(self) -> Sequence[Edge] | None:
        """Return a cycle in the order of writes, or None."""
        # With an edge from the initial state to every write, a write that is ordered before the
        # initial state forms a cycle.
        for writer in self.writes:
            self.graph.add(INITIAL, writer, WW)
        return self.graph.cycle(WW | IMPLIED)

    @cached_property
    def shown_cycle(self) -> Sequence[Edge] | None:
        """A cycle in the write order that the reads reveal even if no guarantee is assumed."""
        return self.graph.cycle(WW)

    # --- phrases for explanations

    def wrote(self, writer: int) -> str:
        """Describe a write, such as `appended 3 to x`."""
        kind, key, value = next(s for s in reversed(self.all[writer].steps) if s[0] != "r")
        verb = "appended" if kind == "append" else "wrote"
        return f"{verb} {value_or_nothing(value)} to {key}"

    def read(self, read: Read | ListRead) -> str:
        """Describe a read, such as `read 3 from x`."""
        return f"read {value_or_nothing(self.read_result(read))} from {read.key}"

    def who(self, operation: int) -> str:
        """Return the name of an operation's client, such as `client 3`."""
        return client_name(self.all[operation].process)

    def lacks(self, seen: ListRead, append: int, although: str, *others: int) -> SessionViolation:
        """Return the violation in which a read of a list lacks an append that it must contain.

        Args:
            although: A clause that says why the read must contain the append.
            others: Further operations to show in the counterexample.
        """
        element = self.all[append].steps[-1][2]
        why = (
            f"{self.who(seen.reader)} {self.read(seen)}, "
            f"without {value_or_nothing(element)}, {although}"
        )
        return SessionViolation(why, sorted({seen.reader, append, *others}))


# Each of the following checks returns a violation that reads of lists show directly, or else adds
# the edges that its guarantee implies to the write order. An operation of unknown outcome may take
# effect late, so it follows the earlier operations of its process but precedes none.


def _check_read_your_writes(ops: Operations) -> SessionViolation | None:
    # By process and key: the sequence number of each of the process's writes.
    own: dict[SessionKey, dict[int, int]] = defaultdict(dict)
    pasts: dict[SessionKey, list[int]] = defaultdict(list)
    for i, t in enumerate(ops.all):
        if (seen := ops.lists.get(i)) is not None:
            own_writes = own[t.process, seen.key]
            if not own_writes.keys() <= seen.appends.keys():
                lost = next(append for append in own_writes if append not in seen.appends)
                return ops.lacks(seen, lost, "which it had appended before")
        for read in ops.registers.get(i, ()):
            own_writes, past = own[t.process, read.key], pasts[t.process, read.key]
            # If the process reads its own write, only its earlier writes must precede that write.
            at = own_writes.get(read.writer, len(own_writes))
            if at:
                ops.add_implied_edge(past[at - 1], read.writer)
            for later in list(own_writes)[at + 1 :] if at + 1 < len(own_writes) else ():
                ops.add_implied_edge(later, read.writer)
        for key in ops.writes.get(i, ()) if t.ended is not None else ():
            own[t.process, key][i] = len(own[t.process, key])
            ops.add_write_to_past(pasts[t.process, key], i)
    return None


def _check_monotonic_reads(ops: Operations) -> SessionViolation | None:
    last: dict[SessionKey, ListRead] = {}
    for i, seen in sorted(ops.lists.items()):
        session_key = ops.all[i].process, seen.key
        before = last.get(session_key)
        if before is not None and not before.appends.keys() <= seen.appends.keys():
            lost = next(append for append in before.appends if append not in seen.appends)
            return ops.lacks(seen, lost, f"after it had {ops.read(before)}", before.reader)
        last[session_key] = seen
    for first, then in _successive_reads(ops):
        ops.add_implied_edge(first.writer, then.writer)
    return None


def _successive_reads(ops: Operations) -> Iterator[tuple[Read, Read]]:
    """Yield successive reads of a register by one process that saw different writes."""
    last: dict[SessionKey, Read] = {}
    for i, reads in sorted(ops.registers.items()):
        for read in reads:
            session_key = ops.all[i].process, read.key
            before = last.get(session_key)
            if before is not None and before.writer != read.writer:
                yield before, read
            if ops.all[i].ended is not None:
                last[session_key] = read


def _check_monotonic_writes(ops: Operations) -> SessionViolation | None:
    last: dict[Hashable, int] = {}
    before: dict[int, int] = {}  # each append's predecessor, by the same process to the same list
    appends: dict[SessionKey, int] = {}
    for i, t in enumerate(ops.all):
        if i in ops.writes:
            ops.add_implied_edge(last.get(t.process, INITIAL), i)
            for key in ops.writes[i]:
                if (t.process, key) in appends:
                    before[i] = appends[t.process, key]
                if t.ended is not None:
                    appends[t.process, key] = i
            if t.ended is not None:
                last[t.process] = i
    # Reads that returned the same list share one `appends` object, so check each list once.
    for seen in {id(seen.appends): seen for seen in ops.lists.values()}.values():
        for append in seen.appends:
            if before.get(append, append) not in seen.appends:
                although = f"which {ops.who(append)} had appended before it {ops.wrote(append)}"
                return ops.lacks(seen, before[append], although, append)
    return None


def _check_writes_follow_reads(ops: Operations) -> SessionViolation | None:
    pasts: dict[Hashable, list[int]] = defaultdict(list)
    for i, t in enumerate(ops.all):
        past = pasts[t.process]
        if i in ops.writes and past:
            ops.add_implied_edge(past[-1], i)
        for read in ops.registers.get(i, ()) if t.ended is not None else ():
            ops.add_write_to_past(past, read.writer)
        if i in ops.lists:
            for append in list(ops.lists[i].appends)[-1:]:
                # Only the last append is needed, because the list's other appends precede it.
                ops.add_write_to_past(past, append)
    return _find_missing_dependency(ops) if ops.lists else None


def _find_missing_dependency(ops: Operations) -> SessionViolation | None:
    """Find a read of a list that contains an append, but not an append that its writer had seen.

    Sets of writes are integers with one bit per write.
    """
    if len(ops.writes) > MAX_WRITES:
        raise Undecided(
            f"the history has more than {MAX_WRITES:,} writes, which is the limit for this check"
        )
    # By write: the writes that its process had seen before it.
    had_seen = dict.fromkeys(ops.writes, 0)
    changed = True
    # Iterate to a fixed point, since a process may have seen a write that was invoked later.
    while changed:
        changed = False
        by_process: dict[Hashable, int] = defaultdict(int)
        seen_by_list: dict[int, int] = {}  # caches `_with_dependencies`, by list identity
        for i, t in enumerate(ops.all):
            if i in had_seen and had_seen[i] != by_process[t.process]:
                had_seen[i] = by_process[t.process]
                changed = True
            for read in ops.registers.get(i, ()) if t.ended is not None else ():
                if read.writer != INITIAL:
                    by_process[t.process] |= 1 << read.writer | had_seen[read.writer]
            if i in ops.lists:
                appends = ops.lists[i].appends
                if id(appends) not in seen_by_list:
                    seen_by_list[id(appends)] = _with_dependencies(appends, had_seen)
                by_process[t.process] |= seen_by_list[id(appends)]
    writes_by_key: dict[Hashable, int] = defaultdict(int)
    for writer, keys in ops.writes.items():
        for key in keys:
            writes_by_key[key] |= 1 << writer
    for seen in {id(seen.appends): seen for seen in ops.lists.values()}.values():
        present = sum(1 << append for append in seen.appends)
        if not _with_dependencies(seen.appends, had_seen) & writes_by_key[seen.key] & ~present:
            continue
        for append in seen.appends:
            if missing := had_seen[append] & writes_by_key[seen.key] & ~present:
                lost = missing.bit_length() - 1
                saw = "had seen" if _has_seen(ops, append, lost) else "had seen the effects of"
                although = f"which {ops.who(append)} {saw} before it {ops.wrote(append)}"
                return ops.lacks(seen, lost, although, append)
    return None


def _has_seen(ops: Operations, operation: int, write: int) -> bool:
    """Return whether an operation's process had read `write` directly before that operation."""
    process = ops.all[operation].process
    earlier = [i for i in range(operation) if ops.all[i].process == process]
    return any(
        (i in ops.lists and write in ops.lists[i].appends)
        or any(read.writer == write for read in ops.registers.get(i, ()))
        for i in earlier
    )


def _with_dependencies(appends: Iterable[int], had_seen: Mapping[int, int]) -> int:
    """Return the bit set of some appends and of everything that their processes had seen."""
    found = 0
    for append in appends:
        found |= 1 << append | had_seen[append]
    return found


GUARANTEES: Final[Mapping[str, Callable[[Operations], SessionViolation | None]]] = {
    "read-your-writes": _check_read_your_writes,
    "monotonic-reads": _check_monotonic_reads,
    "monotonic-writes": _check_monotonic_writes,
    "writes-follow-reads": _check_writes_follow_reads,
}


def contradiction(operations: Operations, guarantee: str) -> SessionViolation | None:
    """Return a violation of one of `GUARANTEES`, or None if it holds. Raises `Undecided`."""
    ops = operations.copy_for_extension()
    violation = GUARANTEES[guarantee](ops)
    if violation is not None:
        return violation
    cycle = ops.cycle() if ops.implied else operations.shown_cycle
    return None if cycle is None else _explain_cycle(ops, guarantee, cycle)


def _explain_cycle(ops: Operations, guarantee: str, cycle: Sequence[Edge]) -> SessionViolation:
    """Describe a cycle in the order of writes."""
    clauses: list[str] = []
    shown: dict[int, None] = {}
    for before, after, kind in cycle:
        if kind == IMPLIED:
            clause, operations = _explain_implied_edge(ops, guarantee, before, after)
            clauses.append(clause)
            shown |= dict.fromkeys(operations)
        elif INITIAL not in (before, after):
            clauses.append(
                f"reads show that {ops.who(before)} {ops.wrote(before)} before "
                f"{ops.who(after)} {ops.wrote(after)}"
            )
            shown |= dict.fromkeys((before, after))
    return SessionViolation("; ".join(clauses), sorted(shown))


def _explain_implied_edge(
    ops: Operations, guarantee: str, before: int, after: int
) -> tuple[str, list[int]]:
    """Return why a guarantee orders two writes, and the operations that show it."""
    if guarantee == "monotonic-reads":
        for first, then in _successive_reads(ops):
            if (first.writer, then.writer) == (before, after):
                why = f"{ops.who(then.reader)} {ops.read(then)} after it had {ops.read(first)}"
                return why, [first.reader, then.reader]
    reads = [read for operation_reads in ops.registers.values() for read in operation_reads]
    if guarantee == "read-your-writes":
        for read in reads:
            same_process = ops.all[read.reader].process == ops.all[before].process
            if same_process and read.writer == after and read.reader > before:
                why = f"{ops.who(before)} {ops.read(read)} after it {ops.wrote(before)}"
                return why, [before, read.reader]
    if guarantee == "writes-follow-reads":
        every: list[Read | ListRead] = [*reads, *ops.lists.values()]
        for one in every:
            same_process = ops.all[one.reader].process == ops.all[after].process
            saw = before in one.appends if isinstance(one, ListRead) else one.writer == before
            if same_process and saw and one.reader < after:
                why = f"{ops.who(after)} {ops.wrote(after)} after it had {ops.read(one)}"
                return why, [one.reader, after]
    return f"{ops.who(after)} {ops.wrote(after)} after it {ops.wrote(before)}", [before, after]
