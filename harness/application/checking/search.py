"""Decides what a replay left in doubt, and which acknowledged writes were lost.

A history is linearizable only if that of each key is (Herlihy & Wing 1990). So a search decides the
history of the keys in doubt alone, with others only where a command binds them together. Where no
order explains a reply, the database may have gone back: the state at some moment before, and the
operations since, explain it. The writes after that moment are the lost ones. That is shown, and not
guessed from a failover nearby: without just these writes there is an order.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.application.checking.effects import KeyLoss, Lost, effective, visible
from harness.application.checking.execution import executed
from harness.application.checking.model import ServerModel
from harness.application.checking.operations import Done
from harness.application.checking.pipelines import decide
from harness.application.checking.rollback import Explains, GoneBack
from harness.checkers.linearizability.outcome import Budget, Outcome
from harness.history.columns import OPEN

BUDGET: Final = Budget(configurations=200_000, bytes=1 << 28)
FEW: Final = 200  # operations on the keys of a doubt that is judged beside losses
UNANSWERED: Final = 3  # of which all choices are tried
OF_SCRIPTS: Final = Budget(configurations=20_000, bytes=1 << 28)
SHORT: Final = Budget(configurations=5_000, bytes=1 << 26)
CUT: Final = 64  # operations that are searched together at least
LEFT_OUT: Final = 64  # writes of which a single one may be lost,
TRIED: Final = 20_000  # fewer where each takes a search through many operations
MOST: Final = 400_000  # configurations of all searches: about a minute
TERMS: Final = 4
NEXT: Final = 8  # operations after a listing that show whether it was right about a key
LISTINGS: Final = frozenset({"KEYS", "RANDOMKEY", "SCAN"})
REFUTED: Final = 20  # groups of keys of which one must show that something is lost
LAST: Final = (1, 2, 3, 4, 6, 8, 16, 32)  # operations that may have come after a restart
Since = Callable[[Sequence[Done], Done], Iterator[list[Done]]]


class Found(msgspec.Struct):
    """`lost`: acknowledged writes. `wrong`: replies that no loss explains, either. `stale`: reads
    that a node answered after it had been replaced. `undecided`: the keys of searches that gave
    up."""

    lost: list[Lost] = []
    wrong: list[Done] = []
    stale: list[Done] = []
    undecided: list[frozenset[bytes]] = []
    searched: int = 0

    @property
    def count(self) -> int:
        return len(self.lost) + len(self.wrong) + len(self.stale) + len(self.undecided)


def components(
    operations: Sequence[Done], doubtful: Iterable[bytes], model: ServerModel
) -> Iterator[tuple[frozenset[bytes], list[Done]]]:
    """Yield the keys in doubt, each with those that commands bind to it, and what was done to them,
    in order of invocation."""
    above: dict[bytes, bytes] = {}

    def first(key: bytes) -> bytes:
        while (over := above.setdefault(key, key)) != key:
            above[key] = key = above[over]
        return key

    for op in operations:
        if len(op.keys) > 1 and not op.whole:
            named = model.bound(op.f, op.value, known=op.known)
            for its in [tuple(op.keys)] if op.is_scripted else named:
                for key in its[1:]:
                    above[first(key)] = first(its[0])
    wanted = {first(key) for key in doubtful}
    members: dict[bytes, set[bytes]] = {one: {one} for one in wanted}
    for key in list(above):
        if first(key) in wanted:
            members[first(key)].add(key)
    done_to: dict[bytes, list[Done]] = {one: [] for one in wanted}
    for op in operations:
        for one in wanted if op.whole else wanted.intersection(map(first, op.keys)):
            done_to[one].append(op)
    for one, keys in members.items():
        yield frozenset(keys), [*_within(done_to[one], frozenset(keys), model)]


def _within(
    operations: Iterable[Done], keys: frozenset[bytes], model: ServerModel
) -> Iterator[Done]:
    for op in operations:
        if op.whole or (op.keys and op.keys <= keys):
            yield op
        elif not op.keys.isdisjoint(keys):
            some = model.within(op.f, op.value, keys, known=op.known)
            if some:
                yield replace(op, f=some[0], value=some[1], keys=op.keys & keys)


class Search:
    """Decides histories of keys. `found`: what is wrong with them."""

    def __init__(self, model: ServerModel) -> None:
        self.found = Found()
        self._model = model
        self._doubts: frozenset[int] = frozenset()  # by call

    def judge(
        self, operations: Sequence[Done], doubts: Sequence[Done], unknown: Collection[bytes]
    ) -> None:
        """Judge the operations on a database, given in order of invocation. `doubts`: those that a
        replay could not explain; `unknown`: keys that may have had a value before."""
        self._doubts = frozenset(op.call for op in doubts)
        group_of: dict[bytes, frozenset[bytes]] = {}
        wrong: set[frozenset[bytes]] = set()
        for keys, some in components(operations, {k for d in doubts for k in d.keys}, self._model):
            group_of |= dict.fromkeys(keys, keys)
            if not self._is_right(keys, some, unknown):
                wrong.add(keys)
        joined: set[frozenset[bytes]] = set()
        for doubt in doubts:  # of keys that are right alone, but perhaps not together
            groups = {group_of[key] for key in doubt.keys}
            together = frozenset().union(*groups)
            if len(groups) > 1 and not groups & wrong and together not in joined:
                joined.add(together)
                self._is_right(together, [*_within(operations, together, self._model)], unknown)

    def judge_some(
        self, operations: Sequence[Done], doubts: Sequence[Done], unknown: Collection[bytes]
    ) -> None:
        """Judge what failovers have left in doubt, where that is soon done. A reply that seems
        wrong is undecided, as more may be lost than was found."""
        few, known = [], len(self.found.wrong)
        wanted = {key for doubt in doubts for key in doubt.keys}
        on: dict[bytes, list[int]] = {key: [] for key in wanted}
        for place, op in enumerate(operations):
            for key in wanted.intersection(op.keys):
                on[key].append(place)
        for doubt in doubts:
            if len({place for key in doubt.keys for place in on[key][: FEW + 1]}) <= FEW:
                few.append(doubt)
            else:
                self.found.undecided.append(doubt.keys)
        self.judge(operations, few, unknown)
        self.found.undecided += [op.keys for op in self.found.wrong[known:]]
        del self.found.wrong[known:]

    def refutes(
        self, operations: Sequence[Done], doubts: Sequence[Done], unknown: Collection[bytes]
    ) -> bool | None:
        """Return whether no order explains some doubt, of one key at least; None if that is not
        known. The fewest operations are tried first."""
        groups = components(operations, {k for d in doubts for k in d.keys}, self._model)
        found: bool | None = False
        for keys, some in sorted(groups, key=lambda group: len(group[1]))[:REFUTED]:
            first = min(op.ret for op in doubts if not keys.isdisjoint(op.keys))
            state = self._begins(keys, unknown)
            valid = self._has_order(some, state, first)
            if valid is True:  # what came later may contradict it
                valid = self._has_order(some, state, OPEN - 1)
            if valid is False:
                return True
            found = None if valid is None else found
        return found

    def _has_order(self, operations: Sequence[Done], state: Any, until: int) -> bool | None:
        """Return whether some order explains the replies until a position."""
        valid: bool | None = False
        for some in _with_unanswered([op for op in operations if op.call < until]):
            valid = _Piece(self._model, self.found, state, some, 0).decided(until)
            if valid is not False:
                break
        return valid

    def _begins(self, keys: frozenset[bytes], unknown: Collection[bytes]) -> Any:
        """Return the state in which some keys begin."""
        keyspace = self._model.keyspace(keys.intersection(unknown))
        return self._model.state_of({key: keyspace.copy(key) for key in keys}, ((), ()))

    def _is_right(
        self, keys: frozenset[bytes], operations: Sequence[Done], unknown: Collection[bytes]
    ) -> bool:
        before = self.found.count
        self._judge(keys, operations, self._begins(keys, unknown))
        return self.found.count == before

    def _judge(self, keys: frozenset[bytes], operations: Sequence[Done], state: Any) -> None:
        for some, begins in self._pieces(keys, operations, state):
            explained = min((op.ret for op in some if op.call in self._doubts), default=0) - 1
            if not _Piece(self._model, self.found, begins, some, explained).judge():
                self.found.undecided.append(keys)
                return

    def _pieces(
        self, keys: frozenset[bytes], operations: Sequence[Done], state: Any
    ) -> Iterator[tuple[list[Done], Any]]:
        """Yield parts of a history that can be judged alone, with the states in which they begin: a
        part ends where a single operation fixes all keys, whatever they held."""
        unknown: list[Done] = []
        piece: list[Done] = []
        last = -1  # the latest return so far
        for i, op in enumerate(operations):
            piece.append(op)
            if not op.known:
                unknown.append(op)
                continue
            alone = last < op.call and (i + 1 == len(operations) or operations[i + 1].call > op.ret)
            last = max(last, op.ret)
            if len(piece) > CUT + len(unknown) and alone:
                fixed = self._model.fixed(op.f, op.value, keys)
                if fixed is not None:
                    yield piece, state
                    piece, state = [*unknown], fixed
        yield piece, state


class _Loss(NamedTuple):
    """`left`: the operations that were not before it; `known`: how many writes were lost before.
    `nodes`: the former primaries."""

    gone: GoneBack
    left: list[Done]
    known: int
    nodes: set[str]


class _Piece:
    """Judges a history from a state on. Where a reply can't be explained, it looks for what was
    lost, and goes on without it."""

    def __init__(
        self,
        model: ServerModel,
        found: Found,
        state: Any,
        operations: list[Done],
        explained: int,
    ) -> None:
        """`explained`: the position until which some order explains all replies."""
        self._model = model
        self._found = found
        self._state = state
        self._operations = operations
        self._explained = explained
        self._replaced: set[str] = set()  # nodes
        self._loss: _Loss | None = None  # the last one

    def judge(self) -> bool:
        """Return whether it could be decided."""
        while True:
            outcome = self._decided(self._state, self._operations, BUDGET)
            if outcome.valid is not False:
                return outcome.valid is True
            at = self._refuted()
            if at is None:
                return False
            if _node(at) in self._replaced:
                self._operations.remove(at)
                if at.is_read:
                    self._found.stale.append(at)
                else:
                    self._found.lost.append(Lost(at, at))
            elif self._is_only_listed(at):
                self._operations.remove(at)
                self._found.wrong.append(at)
            elif not (
                self._came_back(at)
                or self._went_further_back(at)
                or self._went_back(at, _terms)
                or self._left_out(at)
                or self._went_back(at, _since_restarts)
            ):
                self._found.wrong.append(at)
                return True

    def _is_only_listed(self, at: Done) -> bool:
        """Return whether a listing alone is wrong about a key, as what came next contradicts it."""
        if at.value[0][0] != "EXISTS" or at.pair.value[1][0][0] not in LISTINGS:
            return False
        later = sorted(
            op.ret
            for op in self._operations
            if op.known and op.call > at.ret and not op.keys.isdisjoint(at.keys)
        )
        others = [op for op in self._operations if op is not at]
        until = later[min(len(later), NEXT) - 1] if later else 0
        return bool(later) and self._decided(self._state, others, SHORT, until).valid is True

    def decided(self, until: int) -> bool | None:
        """Return whether an order explains all replies until a position."""
        scripted = any(op.is_scripted for op in self._operations)
        budget = OF_SCRIPTS if scripted else BUDGET
        return self._decided(self._state, self._operations, budget, until).valid

    def _decided(
        self, state: Any, operations: Iterable[Done], budget: Budget, until: int = OPEN - 1
    ) -> Outcome:
        """Decide what happened until a position."""
        left = min(budget.configurations, MOST - self._found.searched)
        if left <= 0:
            return Outcome(None, "configurations")
        _, outcome = decide(
            self._model,
            state,
            (op for op in operations if op.call < until),
            until,
            replace(budget, configurations=left),
        )
        self._found.searched += outcome.configurations
        return outcome

    def _refuted(self) -> Done | None:
        """Return the first operation whose reply no order explains; None if that takes too long."""
        ended = sorted((op for op in self._operations if op.known), key=lambda op: op.ret)
        low = bisect_right(ended, self._explained, key=lambda op: op.ret)
        high, ahead = len(ended) - 1, 1  # the whole is refuted
        while low < high:
            middle = min((low + high) // 2, low + ahead - 1)
            valid = self._decided(self._state, self._operations, BUDGET, ended[middle].ret).valid
            if valid is None:
                return None
            low, high = (low, middle) if valid is False else (middle + 1, high)
            ahead *= 2
        self._explained = ended[high].ret - 1
        return ended[high]

    # --- what was lost

    def _went_back(self, at: Done, since: Since) -> bool:
        """Explain a reply by an earlier state, and by what the same primary did."""
        ended = [op for op in self._operations if op.known and op.ret <= at.ret]
        unknown = [op for op in self._operations if not op.known and op.call < at.ret]
        under_way = [op for op in self._operations if op.known and op.call < at.ret < op.ret]
        for new in since(ended, at):
            later = set(map(id, new))
            old = [op for op in ended if id(op) not in later]
            nodes = {_node(op) for op in new}
            new += [op for op in under_way if _node(op) in nodes]
            before = [*old, *unknown, *(op for op in under_way if _node(op) not in nodes)]
            order = self._decided(self._state, before, BUDGET, at.ret)
            if order.valid is not True:
                continue
            by_call = sorted(before, key=lambda op: op.call)
            done = [by_call[i] for i in order.order if not by_call[i].is_read]
            gone = GoneBack(self._model, done, self._state)
            explained = gone.explains(new, unknown, at.ret, self._explains(at))
            if explained and any(map(_writes, gone.lost)):
                begins = min(op.ret for op in new)
                self._replaced |= {_node(op) for op in old if op.ret > begins}
                gone_by = set(map(id, old))
                left = [op for op in self._operations if id(op) not in gone_by]
                before_it = {_node(op) for op in old}
                self._loss = _Loss(gone, left, len(self._found.lost), before_it - nodes)
                self._go_on(at if id(at) in later else min(new, key=lambda op: op.ret))
                return True
        return False

    def _went_further_back(self, at: Done) -> bool:
        """Explain a reply by more that was lost together with what was found before."""
        if self._loss is None:
            return False
        new = [op for op in self._operations if op.known and op.call < at.ret]
        unknown = [op for op in self._loss.left if not op.known and op.call < at.ret]
        found = self._loss.gone.explains(new, unknown, at.ret, self._explains(at))
        if found:
            self._go_on(at)
        return found

    def _came_back(self, at: Done) -> bool:
        """Explain a reply by a former primary that is the primary again, with all that it had: then
        the writes in between are lost, and not its own."""
        if self._loss is None or _node(at) not in self._loss.nodes:
            return False
        gone, _, known, _ = self._loss
        new = [op for op in self._operations if op.known and _node(op) == _node(at)]
        if not self._explains(at)(gone.last, [op for op in new if op.call < at.ret]):
            return False
        between = [op for op in self._operations if op.known and _node(op) != _node(at)]
        lost = [Lost(op, at) for op in between if _writes(op)]
        if not lost:
            return False
        self._found.lost[known:] = lost
        self._state, self._operations, self._loss = gone.last, new, None
        return True

    def _explains(self, at: Done) -> Explains:
        """Return a function that tells whether operations can go on from a state until a reply."""
        return lambda state, some: self._decided(state, some, SHORT, at.ret).valid is True

    def _go_on(self, at: Done) -> None:
        """Go on from the state to which the database went back, as an operation shows."""
        assert self._loss is not None
        gone, left, known, _ = self._loss
        shown = {each.write.call: each.shown for each in self._found.lost[known:]}
        self._found.lost[known:] = [
            Lost(op, reader, losses)
            for op, all_losses in self._effective(gone.lost)
            if (losses := visible(all_losses, reader := shown.get(op.call, at)))
        ]
        if len(self._found.lost) == known:  # what others had seen is gone, though nobody had heard
            self._found.wrong.append(at)
        self._state = gone.state
        stayed = set(map(id, gone.stayed))
        self._operations = [op for op in left if id(op) not in stayed]

    def _effective(self, lost: Sequence[Done]) -> list[tuple[Done, dict[bytes, KeyLoss]]]:
        """Return the acknowledged writes, given in order, that still had an effect in the end."""
        assert self._loss is not None
        keyspace = self._model.keyspace()
        self._model.load(keyspace, self._loss.gone.state, ())
        return effective(self._model, keyspace, lambda op: executed(keyspace, op), lost)

    def _left_out(self, at: Done) -> bool:
        """Explain a reply by a single write that was acknowledged, and never happened."""
        ended = [op for op in self._operations if op.known and op.ret <= at.ret and _writes(op)]
        ended.sort(key=lambda op: -op.ret)
        for op in ended[: min(LEFT_OUT, 1 + TRIED // len(ended))] if ended else ():
            others = [each for each in self._operations if each is not op]
            if op is not at and self._decided(self._state, others, SHORT, at.ret).valid is True:
                self._found.lost.append(Lost(op, at))
                self._operations = others
                return True
        return False


def _with_unanswered(operations: Sequence[Done]) -> Iterator[list[Done]]:
    """Yield operations with each choice of those without an answer that only a former primary can
    have executed: either before the next one had answered, or never. With an open end they would
    multiply what a search must try."""
    others: list[Done] = []
    ended: list[Done] = []
    known = [op for op in operations if op.known and not op.whole]
    for op in operations:
        later = (o.ret for o in known if o.call > op.call and _node(o) != _node(op))
        end = OPEN if op.known else min(later, default=OPEN)
        if end < OPEN and len(ended) < UNANSWERED:
            ended.append(replace(op, ret=end))
        else:
            others.append(op)
    for count in range(len(ended) + 1):
        for some in combinations(ended, count):
            yield sorted([*others, *some], key=lambda op: op.call)


def _writes(op: Done) -> bool:
    return not op.is_read and op.value[0][0] != "WATCH"


def _node(op: Done) -> str:
    return (op.pair.done.node if op.pair.done is not None else None) or ""


def _terms(ended: Sequence[Done], at: Done) -> Iterator[list[Done]]:
    """Yield the operations that may have come after the loss that an operation shows: those of a
    node, its own before others, since it had answered after another one."""
    by_return = sorted(ended, key=lambda op: op.ret)
    begins = [i for i in range(1, len(ended)) if _node(by_return[i]) != _node(by_return[i - 1])]
    for first in sorted(begins[-TERMS:], key=lambda i: _node(by_return[i]) != _node(at)):
        node = _node(by_return[first])
        yield [op for op in by_return[first:] if _node(op) == node]


def _since_restarts(ended: Sequence[Done], at: Done) -> Iterator[list[Done]]:
    """Yield the same for a node that has lost writes of its own: the last operations."""
    by_return = sorted(ended, key=lambda op: op.ret)
    for count in LAST:
        if count < len(by_return):
            yield by_return[-count:]
