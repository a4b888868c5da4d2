"""A model of a queue together with its held elements: processing lists or pending entries."""

from collections.abc import Collection, Hashable, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.queues import narrow_to_chains
from harness.models.base import INCONSISTENT, Model, Operation
from harness.models.list_queue import ListQueue, parse_push

QUEUE_OPERATIONS: Final = ("push", "pop", "read")
FOLLOW_UPS: Final = ("ack", "claim", "look")  # operations on one held element


class _Held(NamedTuple):
    element: int
    holder: str
    deliveries: int


class _State(NamedTuple):
    queue: tuple[int, ...] = ()
    held: tuple[_Held, ...] = ()  # in delivery order


class HoldingQueue:
    """A `ListQueue` whose pops may leave their element with a holder.

    The value of `pop` is (element, holder or None), and that of `ack` is (element, whether it was
    held). `claim`, `look` and `kept` have their recorded values; see `PendingEntries`. The model
    tracks the holders of the `watched` elements only, and accepts any reply about other holders.
    """

    recurs = True
    cost = 2

    def __init__(self, watched: Collection[int]) -> None:
        self.watched = frozenset(watched)
        self._queue = ListQueue()

    def init(self) -> _State:
        return _State()

    def step(self, state: _State, f: str, value: Any, known: bool) -> Any:
        queue, held = state
        if f == "kept":
            listed = [(v, who) for who, each in sorted(value) for v in each if v in self.watched]
            actual = [(h.element, h.holder) for h in sorted(held, key=lambda h: h.holder)]
            return state if listed == actual else INCONSISTENT
        if f in FOLLOW_UPS:
            return _follow_up(state, f, value, known) if value[0] in self.watched else state
        if f == "pop":
            value, holder = value
            if queue and holder is not None and queue[0] in self.watched:
                held = (*held, _Held(queue[0], holder, 1))
        after = self._queue.step(queue, f, value, known)
        return after if after is INCONSISTENT else _State(after, held)

    def reads(self, f: str, value: Any) -> bool:
        return f in ("read", "look", "kept")

    def constrained(self, operations: Sequence[Operation]) -> Model:
        return _PruningModel(self, operations)


def _follow_up(state: _State, f: str, value: Any, known: bool) -> Any:
    found = next((h for h in state.held if h.element == value[0]), None)
    if f == "look":
        return state if value == (found or (value[0], None, None)) else INCONSISTENT
    if known and bool(value[-1]) != (found is not None):
        return INCONSISTENT
    if found is None:
        return state
    i = state.held.index(found)
    claimed = [_Held(found.element, value[1], found.deliveries + 1)] if f == "claim" else []
    return _State(state.queue, (*state.held[:i], *claimed, *state.held[i + 1 :]))


def queue_entries(operations: Sequence[Operation]) -> list[Entry]:
    """Return the pushes, pops and reads of a `HoldingQueue` as operations of a `ListQueue`."""
    return [
        Entry(e.f, e.value[0] if e.f == "pop" else e.value, e.known, e.call, e.ret)
        for e in operations
        if e.f in QUEUE_OPERATIONS
    ]


def held_sequences(operations: Sequence[Operation]) -> list[tuple[int, ...]]:
    """Return the elements of each holder in each `kept`, which are in the order of their pushes."""
    return [elements for e in operations if e.f == "kept" for _, elements in e.value]


class _PruningModel:
    """A `HoldingQueue` that rejects the push orders which the history rules out.

    A state is (that of the `HoldingQueue`, that of the pruning `ListQueue`).
    """

    recurs = True
    cost = 2

    def __init__(self, model: HoldingQueue, operations: Sequence[Operation]) -> None:
        self._model = model
        self.reads = model.reads
        sequences = [[v for v in each if v in model.watched] for each in held_sequences(operations)]
        acked = {e.value[0] for e in operations if e.f == "ack"}
        self._predecessors = {
            b: a for each in sequences for a, b in pairwise(each) if a not in acked
        }
        # `ListQueue` assumes that unobserved pushes are interchangeable, and that pops after the
        # final read are irrelevant. Neither holds for a watched element.
        queued = {v for e in operations if e.f == "read" for v in e.value}
        observed = queued | model.watched
        entries = [
            replace(e, known=True) if e.f == "push" and e.value in observed else e
            for e in queue_entries(operations)
            if e.f != "read" or queued.isdisjoint(model.watched)
        ]
        self._queue = ListQueue().constrained(narrow_to_chains(entries, sequences) or entries)

    @property
    def bytes_kept(self) -> int:
        return getattr(self._queue, "bytes_kept", 0)

    def init(self) -> tuple[_State, Hashable]:
        return self._model.init(), self._queue.init()

    def step(self, state: tuple[_State, Hashable], f: str, value: Any, known: bool) -> Any:
        joint, pruning = state
        if f in QUEUE_OPERATIONS:
            pruning = self._queue.step(pruning, f, value[0] if f == "pop" else value, known)
        if pruning is INCONSISTENT or (f == "push" and self._is_premature(joint, value)):
            return INCONSISTENT
        after = self._model.step(joint, f, value, known)
        return after if after is INCONSISTENT else (after, pruning)

    def _is_premature(self, state: _State, push: Any) -> bool:
        """Return whether a push would overtake the element that its holder lists before it."""
        before = self._predecessors.get(parse_push(push)[0])
        return before not in (None, *state.queue, *(h.element for h in state.held))
