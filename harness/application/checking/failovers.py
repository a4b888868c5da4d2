"""Finds how much of a primary's data the next one had, for all keys at once.

The next primary of an asynchronous replication has what the former one did until some moment, and
nothing of what that did later. So one moment explains all losses of a failover, and it is found
once, not for each key: what the former primary did is taken back, the last operation first, until
the answers of the next one follow. Whatever one primary answered is replayed in its own order, also
while another one answers already.

This explains a history, and proves nothing: that no order explains it without losses must be shown
of one key (`search`).
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Container, Iterable, Mapping, Sequence
from itertools import chain, pairwise
from typing import Any, Final, NamedTuple

import msgspec

from harness.application.checking.effects import KeyLoss, Lost, effective, overwrites, visible
from harness.application.checking.execution import Span, changes, executed, tried
from harness.application.checking.model import Keyspace, ServerModel
from harness.application.checking.operations import Done
from harness.application.checking.replay import Replay
from harness.checkers.claims.promotions import SEEN_LATE_NS
from harness.history.columns import OPEN

EXISTENCE_READS: Final = frozenset({"EXISTS", "TYPE"})
ROUNDS: Final = 40  # replays after a failover, each from an earlier moment
NEAR: Final = 64  # operations that are taken back from where a fault began
SOON_NS: Final = 50_000_000  # after the beginning of a fault
EXACT: Final = 50_000  # operations that are executed to find one moment,
MOST: Final = 100_000  # and all moments
WINDOW: Final = 128  # operations before a cut whose order a search may change
SEARCHES_PER_PLACE: Final = 24
MAX_SEARCHED: Final = 30_000  # operations that the searches of a shard execute
SCRIPT: Final = 20  # operations that take as long as a script
Changes = Sequence[tuple[int, str, str | None]]  # since when, in ns, a shard has had which primary


Groups = Mapping[bytes, tuple[set[bytes], list[Done]]]


class Term(NamedTuple):
    """What a primary did, in order of invocation. `until`: when the next one was seen, in ns."""

    operations: list[Done]
    until: int


class _Use(NamedTuple):
    """An operation of a new primary on a key, with the key's lifetime just before it."""

    ret: int
    op: Done
    lifetime: int


class Explained(msgspec.Struct):
    """`lost`: writes, and `stale`: reads of a node that had been replaced. `left`: the operations
    that remain, of which `doubts` have no explanation."""

    lost: list[Lost] = []
    stale: list[Done] = []
    left: list[Done] = []
    doubts: list[Done] = []


class _Trial(Replay):
    """A replay that can be taken back. It looks for a moment, to which a doubt about other keys
    would lead back too far, so these stay apart."""

    def __init__(
        self, model: ServerModel, keyspace: Keyspace, former: Container[int], *, searches: bool
    ) -> None:
        """`former`: the operations, by call, that only former primaries may have executed."""
        super().__init__(model, keyspace, searches=searches, may_come=self._may_come, apart=True)
        self._former = former
        self._touched: set[bytes] = set()  # by the present one
        self._order: list[Done] = []
        self._kept: dict[bytes, Any] = {}
        self._watched = dict(keyspace.watches), set(keyspace.broken)

    def _answered(self, op: Done) -> None:
        super()._answered(op)
        if not op.is_read:
            self._touched |= op.keys

    def _may_come(self, op: Done) -> bool:
        """What a former primary has done was there before: it may only be seen late."""
        return op.call not in self._former or self._touched.isdisjoint(op.keys)

    def _left(self, spans: Sequence[Span]) -> None:
        for span in spans:
            self._order += span.done
            self._kept = {**span.kept, **self._kept}

    def take_back(self) -> list[Done]:
        """Let the keys hold what they held before; return what was executed, in order."""
        self._left(self._now.spans)
        keyspace = self._now.keyspace
        keyspace.put_back(self._kept)
        keyspace.watches, keyspace.broken = self._watched
        return self._order


class _Course:
    """What the primaries of a shard did, one operation after the other, with what each changed."""

    def __init__(self, keyspace: Keyspace) -> None:
        self.keyspace = keyspace
        self.done: list[Done] = []
        self._before: list[tuple[dict[bytes, Any], dict[str, frozenset[bytes]], set[str]]] = []

    def go_on(self, op: Done) -> bool:
        """Execute an operation; return whether its reply is right. If not, its keys may hold
        anything then."""
        keyspace = self.keyspace
        watches, broken = dict(keyspace.watches), set(keyspace.broken)
        near = keyspace.near(op.keys, *op.value[2:])
        changed = keyspace.keys if op.whole else op.keys if changes(keyspace, op) else ()
        before = {key: keyspace.copy(key) for key in changed}
        keyspace.written.clear()
        right = (tried if near else executed)(keyspace, op)
        if not right:
            before = before or {key: keyspace.copy(key) for key in op.keys}
            keyspace.forget(op.keys)
        self.done.append(op)
        self._before.append(({**keyspace.used, **before}, watches, broken))
        return right

    def go_back(self) -> Done:
        before, self.keyspace.watches, self.keyspace.broken = self._before.pop()
        self.keyspace.put_back(before)
        return self.done.pop()


class Failovers:
    """Explains the operations on a database by what each primary had from the one before."""

    def __init__(self, model: ServerModel, changes: Changes, faults: Sequence[int]) -> None:
        """`faults`: when some began, in ns."""
        self._model = model
        self._changes = changes
        self._faults = faults

    def occurred(self, operations: Sequence[Done]) -> bool:
        """Return whether some shard's operations were answered in more than one term."""
        return any(len(terms) > 1 for terms in terms_of(operations, self._changes))

    def explain(self, operations: Sequence[Done], unknown: Iterable[bytes]) -> Explained:
        """Explain operations, given in order of invocation. `unknown`: keys that may have had a
        value before."""
        found = Explained()
        gone: set[int] = set()
        for terms in terms_of(operations, self._changes):
            shard = _Shard(self._model, _Course(self._model.keyspace(unknown)), self._faults)
            for term in terms:
                shard.take(term)
            found.lost += shard.lost
            found.stale += shard.stale
            found.doubts += shard.doubts
            gone.update(map(id, shard.gone))
        found.left = [op for op in operations if id(op) not in gone]
        return found


class _Shard:
    """The primaries of a shard. `gone`: what the next ones did not have."""

    def __init__(self, model: ServerModel, course: _Course, faults: Sequence[int]) -> None:
        self.lost: list[Lost] = []
        self.stale: list[Done] = []
        self.doubts: list[Done] = []
        self.gone: list[Done] = []
        self._model = model
        self._course = course
        self._faults = faults
        self._open: list[Done] = []  # of unknown outcome
        self._former: set[int] = set()  # those of former primaries, by call
        self._unseen: list[tuple[Done, dict[bytes, KeyLoss]]] = []  # lost, but not yet shown
        self._hopeless: set[tuple[bool, int]] = set()  # doubts that nothing explains, by call
        self._executed = 0  # operations, to find what was lost
        self._searched = 0  # operations, in searches around cuts
        self._reordered = 0  # how often such a search succeeded
        self._terms: list[tuple[int, int]] = []  # where each begins in the course, and its end

    def take(self, term: Term) -> None:
        """Go on with the next primary."""
        known = [op for op in term.operations if op.known]
        self._former.update(op.call for op in self._open)
        self._open += [op for op in term.operations if not op.known]
        before = len(self.gone)
        self._forget_later(min((op.ret for op in known), default=OPEN))
        searches = False
        for _ in range(ROUNDS):
            trial = _Trial(self._model, self._course.keyspace, self._former, searches=searches)
            some = sorted([*known, *self._left_open()], key=lambda op: op.call)
            trial.run(some)
            order = _in_real_time(trial.take_back())
            if not trial.doubts:
                break
            more = [*some, *trial.asked]
            went_back = (
                self._went_back(more, trial.doubts, whole=True)
                or self._went_back(more, trial.doubts, whole=False)
                or self._lost_all(more)
            )
            if searches and not went_back:
                break
            searches = not went_back
        self.doubts += trial.doubts
        self._terms.append((len(self._course.done), term.until))
        self._look(self.gone[before:], order)
        touched = set[bytes]().union(*(op.keys for op in order if not op.is_read))
        self._open = [
            op for op in self._open if op.call not in self._former or touched.isdisjoint(op.keys)
        ]

    def _forget_later(self, end: int) -> None:
        """Take back what was asked for after a position, when the next primary had answered."""
        done = self._course.done
        first = next((i for i, op in enumerate(done) if op.call > end), len(done))
        while len(done) > first:
            self.gone.append(self._course.go_back())

    def _left_open(self) -> list[Done]:
        done = set(map(id, self._course.done))
        return [op for op in self._open if id(op) not in done]

    def _went_back(self, some: Sequence[Done], doubts: Sequence[Done], *, whole: bool) -> bool:
        """Take back what makes doubts; return whether anything was. Mostly the last failover has
        lost it, but one before may have, of which nobody had seen all. `whole`: all that came later
        must follow, and not only what came until a doubt: else two failovers have lost something
        that one has shown."""
        course, before, reordered = self._course, len(self.gone), self._reordered
        groups = _groups(some)
        first: dict[int, Done] = {}  # of each group of keys, as it may explain the others
        for op in doubts:
            if op.keys and (whole, op.call) not in self._hopeless:
                first.setdefault(id(groups[next(iter(op.keys))]), op)
        doubts = list(first.values())
        kept: list[tuple[int, list[Done]]] = []  # the terms of later primaries
        while doubts and self._terms:
            groups = _groups([*chain.from_iterable(its for _, its in kept), *some])
            (start, until), left = self._terms.pop(), []
            places = self._places(start, until)
            known = len(self.gone)
            cut: dict[int, bool] = {}  # by group: later terms may bind what was apart
            for doubt in doubts:
                keys, its = groups[next(iter(doubt.keys))]
                if id(its) in cut:
                    left += [] if cut[id(its)] else [doubt]
                    continue
                group = id(its)
                end = OPEN - 1 if whole else doubt.ret
                its = [op for op in its if op.call < end]
                taken = len(self.gone)
                cut[group] = (
                    self._cut(places, keys, its, end)
                    or (not kept and self._put_back(known, keys, its, end))
                    or (whole and self._cut_with_search(self._places(start, until), keys, its))
                )
                if not cut[group]:
                    left.append(doubt)
                if len(self.gone) != taken:
                    places = self._places(start, until)
            doubts = left
            its = [course.go_back() for _ in range(len(course.done) - start)]
            kept.insert(0, (until, its[::-1]))
        for until, its in kept:
            self._terms.append((len(course.done), until))
            for op in its:
                course.go_on(op)
        self._hopeless.update((whole, op.call) for op in doubts)
        return len(self.gone) > before or self._reordered > reordered

    def _lost_all(self, some: Sequence[Done]) -> bool:
        """Take back everything, if only a server without data explains what came later."""
        taken = [self._course.go_back() for _ in range(len(self._course.done))]
        if taken and self._follow(some, OPEN - 1):
            self.gone += taken
            self._terms = [(0, until) for _, until in self._terms]
            return True
        for op in reversed(taken):
            self._course.go_on(op)
        return False

    def _retain_concurrent(self, undone: list[Done], keys: set[bytes]) -> list[Done]:
        """Execute again the undone operations that may have preceded the first lost one.

        The replay orders concurrent operations on different keys arbitrarily, so the writes that a
        replica received need not be a prefix of its order. An operation must be lost only if it
        follows a lost one in real time, on its connection or on one of its keys.

        Args:
            undone: The operations that were just undone, the last one first.
            keys: The keys whose replies show the loss.

        Returns:
            The operations that remain lost, the last one first.
        """
        lost, lost_keys = list[Done](), set(keys)
        first_reply, connections = OPEN, set[int]()
        for op in reversed(undone):
            follows = op.call > first_reply or op.connection in connections or op.whole
            if lost and not follows and lost_keys.isdisjoint(op.keys):
                self._course.go_on(op)
                continue
            lost.append(op)
            lost_keys |= op.keys
            connections.add(op.connection)
            first_reply = -1 if op.whole else min(first_reply, op.ret)
        return lost[::-1]

    def _cut(
        self, places: Iterable[tuple[int, int, int]], keys: set[bytes], its: Sequence[Done],
        until: int,
    ) -> bool:  # fmt: skip
        """Take back operations until others can follow; if none can, take none."""
        if self._executed > MOST:
            return False
        if self._follow(its, until, searches=True):
            return True
        course, taken = self._course, list[Done]()
        for start, place, tries in places:
            if self._executed > MOST:
                break
            while len(course.done) > place:
                taken.append(course.go_back())
            limit = min(self._executed + EXACT, MOST)
            for _ in range(tries):
                if self._executed > limit:
                    break
                if self._follow(its, until):
                    self.gone += self._retain_concurrent(taken, keys)
                    return True
                if len(course.done) == start:
                    break
                while len(course.done) > start:
                    taken.append(course.go_back())
                    if taken[-1].whole or not keys.isdisjoint(taken[-1].keys):
                        break
            self._executed += len(taken)
            while taken:
                course.go_on(taken.pop())
        return False

    def _cut_with_search(
        self, places: Iterable[tuple[int, int, int]], keys: set[bytes], later: Sequence[Done]
    ) -> bool:
        """Like `_cut`, but also search for another order of the operations around each cut.

        The old primary's replies may allow several orders of concurrent writes, of which only the
        new primary's replies show the real one.
        """
        course, undone = self._course, list[Done]()
        for start, place, _ in places:
            if self._searched > MAX_SEARCHED:
                break
            while len(course.done) > place:
                undone.append(course.go_back())
            for _ in range(SEARCHES_PER_PLACE):
                if self._searched > MAX_SEARCHED:
                    break
                if self._reorder(max(0, len(course.done) - WINDOW), later):
                    self.gone += self._retain_concurrent(undone, keys)
                    return True
                if len(course.done) == start:
                    break
                while len(course.done) > start:
                    undone.append(course.go_back())
                    if undone[-1].whole or not keys.isdisjoint(undone[-1].keys):
                        break
            self._searched += len(undone)
            while undone:
                course.go_on(undone.pop())
        return False

    def _reorder(self, start: int, later: Sequence[Done]) -> bool:
        """Reorder the course from an index on so that later operations can follow, if possible."""
        course = self._course
        window = [course.go_back() for _ in range(len(course.done) - start)][::-1]
        members = set(window)
        trial = _Trial(self._model, course.keyspace, (), searches=True)
        trial.run(sorted({*window, *later}, key=lambda op: op.call), OPEN - 1)
        order = trial.take_back()
        self._searched += len(order) + SCRIPT * sum(op.f == "script" for op in order)
        self._reordered += not trial.doubts
        for op in window if trial.doubts else _in_real_time([op for op in order if op in members]):
            course.go_on(op)
        return not trial.doubts

    def _put_back(self, known: int, keys: set[bytes], its: Sequence[Done], until: int) -> bool:
        """Execute again what was taken back, until others can follow: for the keys of a doubt, any
        moment before they were written would do, and an early one was tried first. If none can
        follow, change nothing. `known`: how much was gone before."""
        course, back = self._course, list[Done]()
        while len(self.gone) > known:
            back.append(self.gone.pop())
            course.go_on(back[-1])
            touches = back[-1].whole or not keys.isdisjoint(back[-1].keys)
            if touches and self._follow(its, until):
                return True
        while back:
            course.go_back()
            self.gone.append(back.pop())
        return False

    def _places(self, start: int, until: int) -> list[tuple[int, int, int]]:
        """Return (the first operation of a primary, a place from which to go back, how far): those
        where a fault may have cut it off, the last one first, and then the end."""
        done = self._course.done
        times = [_time(op) for op in done[start:]]
        faults = [fault for fault in self._faults if min(times, default=until) < fault < until]
        places = [start + sum(t < fault + SOON_NS for t in times) for fault in reversed(faults)]
        return [*((start, place, NEAR) for place in places), (start, len(done), len(done))]

    def _follow(self, its: Sequence[Done], until: int, *, searches: bool = False) -> bool:
        trial = _Trial(self._model, self._course.keyspace, self._former, searches=searches)
        trial.run(its, until)
        order = trial.take_back()
        scripts = sum(op.f == "script" for op in order)
        self._executed += len(order) + SCRIPT * scripts
        return not trial.doubts

    # --- what is said of it

    def _look(self, gone: Sequence[Done], order: Sequence[Done]) -> None:
        """Execute the operations of a primary, and find the earlier losses that they show."""
        course = self._course
        self._unseen += effective(self._model, course.keyspace, course.go_on, reversed(gone))
        for _ in gone:
            course.go_back()
        late = _late(order, [op for op in gone if op.known and op.f == "read" and op.is_read])
        later: dict[bytes, list[_Use]] = {key: [] for _, losses in self._unseen for key in losses}
        for place, op in enumerate(order):
            for key in later if op.whole else op.keys:
                if key in later and op.known:
                    later[key].append(_Use(op.ret, op, course.keyspace.lifetime(key)))
            course.go_on(op)
            self.stale += [
                read for read in late.get(place, ()) if not executed(course.keyspace, read)
            ]
        for uses in later.values():
            uses.sort(key=_reply_index)
        unseen, self._unseen = self._unseen, []
        for write, losses in unseen:
            self._find_reader(write, losses, later)

    def _find_reader(
        self, write: Done, losses: Mapping[bytes, KeyLoss], later: Mapping[bytes, list[_Use]]
    ) -> None:
        """Report a lost write if the new primary used one of its keys before the key expired or was
        overwritten. `later`: the uses of each key, in the order of their replies."""
        readers, remaining = [], {}
        for key, loss in losses.items():
            op, remaining[key] = self._next_use(write, key, loss, later[key])
            if op is None:
                continue
            if remaining[key].effect_at(op.value[3]) is None or overwrites(self._model, op, key):
                del remaining[key]
            else:
                readers.append(op)
        if readers:
            first = min(readers, key=_reply_index)
            self.lost.append(Lost(write, first, visible(remaining, first)))
        elif remaining:
            self._unseen.append((write, remaining))

    def _next_use(
        self, write: Done, key: bytes, loss: KeyLoss, uses: Sequence[_Use]
    ) -> tuple[Done | None, KeyLoss]:
        """Return the first operation that overwrites a key or should have seen a write to it, and
        the loss at that moment. A stale primary may acknowledge the write long after the new
        primary first used the key."""
        for i in range(bisect_right(uses, write.call, key=_reply_index), len(uses)):
            op, now = uses[i].op, loss._replace(actual_until=uses[i].lifetime)
            exists = now.effect_at(op.value[3]) in ("reverted", "ttl-reverted")
            if exists and op.value[0][0] in EXISTENCE_READS:
                continue
            if op.call > write.ret or overwrites(self._model, op, key):
                return op, now
        return None, loss


def _reply_index(op: Done | _Use) -> int:
    return op.ret


def _in_real_time(order: Sequence[Done]) -> list[Done]:
    """Return an equivalent order that respects real time across keys, too.

    A replay that reorders the operations on some keys moves them behind those on other keys. Here
    each operation gets the latest position that its reply and its successors on its keys allow.
    """
    next_on: dict[bytes, int] = {}
    positions: dict[Done, int] = {}
    earliest = next_flush = OPEN
    for op in reversed(order):
        successors = [earliest] if op.whole else [next_on.get(key, OPEN) for key in op.keys]
        positions[op] = position = min(op.ret, next_flush, *successors)
        next_on.update(dict.fromkeys(op.keys, position))
        earliest = min(earliest, position)
        next_flush = position if op.whole else next_flush
    return sorted(order, key=positions.__getitem__)


def _late(order: Sequence[Done], reads: Sequence[Done]) -> Mapping[int, Sequence[Done]]:
    """Return the reads of a former primary that came after a write by the next one, by the place of
    that. Those beside another write may be right."""
    writes: dict[bytes, list[int]] = {}
    for place, op in enumerate(order if reads else ()):
        if not op.is_read:
            for key in op.keys:
                writes.setdefault(key, []).append(place)
    found: dict[int, list[Done]] = {}
    for read in reads:
        places = sorted(place for key in read.keys for place in writes.get(key, ()))
        before = [place for place in places if order[place].ret < read.call]
        if before and not any(
            order[place].call < read.ret and order[place].ret > read.call for place in places
        ):
            found.setdefault(max(before), []).append(read)
    return found


def _groups(operations: Iterable[Done]) -> Groups:
    """Return by key the keys that operations have used with it, and these operations."""
    groups: dict[bytes, tuple[set[bytes], list[Done]]] = {}
    for op in operations:
        its = {id(groups[key]): groups[key] for key in op.keys if key in groups}
        keys, done = max(its.values(), key=lambda each: len(each[0]), default=(set(), []))
        one = next((each for each in its.values() if each[0] is keys), (keys, done))
        for other in its.values():
            if other is not one:
                keys |= other[0]
                done += other[1]
        keys |= op.keys
        done.append(op)
        for key in keys if len(its) > 1 else op.keys:
            groups[key] = one
    for _, done in {id(each): each for each in groups.values()}.values():
        done.sort(key=lambda op: op.call)
    return groups


# --- who was the primary when


def terms_of(operations: Sequence[Done], changes: Changes) -> list[list[Term]]:
    """Return for each shard the terms of its primaries, in order."""
    times: dict[str, list[int]] = {}
    for op in operations:
        if op.known:
            times.setdefault(_node(op), []).append(_time(op))
    for its in times.values():
        its.sort()
    told = {node for _, _, node in changes}
    shard = changes[0][1] if changes else ""
    others = [(its[0], shard, node) for node, its in times.items() if node not in told]
    changes = sorted([*changes, *others], key=lambda change: change[0])
    begins: dict[str | None, list[tuple[int, int]]] = {}
    last: dict[str, int] = {}  # by shard
    terms = [Term([], OPEN) for _ in changes]
    for number, (since, its_shard, node) in enumerate(changes):
        begin = -1
        if node in begins:
            begin = _begin(times.get(node or "", ()), changes[last[its_shard]][0], since)
        if its_shard in last:
            terms[last[its_shard]] = Term([], since)
        last[its_shard] = number
        begins.setdefault(node, []).append((begin, number))
    for op in operations:
        its_begins = begins.get(_node(op), [(-1, 0)])
        at = bisect_right(its_begins, (_time(op), len(changes))) - 1
        terms[its_begins[max(0, at)][1]].operations.append(op)
    return [
        [term for term, change in zip(terms, changes, strict=True)
         if change[1] == name and term.operations]
        for name in last
    ]  # fmt: skip


def _begin(times: Sequence[int], after: int, until: int) -> int:
    """Return when a node that was a primary before began to answer as one again: after its longest
    silence since another one was."""
    end = until + SEEN_LATE_NS
    some = [after, *times[bisect_right(times, after) : bisect_right(times, end)], end]
    return max(pairwise(some), key=lambda pair: pair[1] - pair[0])[1]


def _node(op: Done) -> str:
    return (op.pair.done.node if op.pair.done is not None else None) or ""


def _time(op: Done) -> int:
    return op.pair.invoke.time if op.pair.done is None else op.pair.done.time
