"""The order that explains a small history, for readers of a valid verdict.

Checkers decide whether there is one, mostly without making it. This search makes it, for histories
that a reader can follow; where it finds none in time, the verdict stands without.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

from harness.checkers import consistency, convergence
from harness.checkers.consistency import operations
from harness.checkers.history_files import named_models
from harness.checkers.history_files.check import Checked, Subject, is_weak
from harness.checkers.history_files.named_models import UNFIT
from harness.checkers.isolation import LEVELS
from harness.checkers.isolation.graph import PROCESS, REALTIME
from harness.checkers.isolation.levels import implied
from harness.checkers.isolation.observed import Transaction, transaction
from harness.checkers.isolation.table import Table
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.prefixes import state_text
from harness.checkers.linearizability.problem import ColumnKeys
from harness.checkers.witness import Order, Witness
from harness.errors import UsageError
from harness.models.base import INCONSISTENT, Model
from harness.models.transactions import Transactions

OPERATIONS_MAX: Final = 60  # of a key, or transactions
KEYS_MAX: Final = 8
TRIES_MAX: Final = 20_000  # configurations of one search
BEGINS, COMMITS, READS = "begins", "commits", ("r", "read", "select")
SESSIONS: Final = "strong-session-serializable"
# The level that an order shows, what it keeps, and whether transactions read before they write.
SHOWN: Final = (
    ("strict-serializable", REALTIME, False),
    (SESSIONS, PROCESS, False),
    ("serializable", 0, False),
    ("strong-snapshot-isolation", REALTIME, True),
    ("strong-session-snapshot-isolation", PROCESS, True),
    ("snapshot-isolation", 0, True),
)
KEPT: Final = {
    REALTIME: "each operation takes effect between its invocation and its completion",
    PROCESS: "it preserves each client's order, but not real-time order",
    0: "it preserves neither real-time order nor each client's order",
}


class Taken(NamedTuple):
    """An operation, as the search has it: it is `known` what it returned. One of unknown outcome
    need not happen, and nothing has to come after it. `part`: of a transaction that reads first,
    and writes later."""

    f: str
    value: Hashable
    known: bool
    call: int
    ret: float
    process: Hashable = None
    part: int = 0


def orders(checked: Checked) -> list[Witness]:
    """Return the order for each key of a valid history, or that of all transactions; nothing where
    there are too many operations, or too many orders to try."""
    subject, verdict = checked.subject, checked.verdict
    if subject is None or verdict.valid is not True:
        return []
    model = subject.how.model
    model = next(iter(verdict.evidence.get("holds", ())), model) if model == "all" else model
    if model in convergence.MODELS:  # they hold without an order
        return []
    try:
        return _of_transactions(subject, model) if is_weak(model) else _of_keys(subject, model)
    except (UsageError, *UNFIT):  # what is judged by another model
        return []


def _of_keys(subject: Subject, name: str) -> list[Witness]:
    """Return a linearization of each key."""
    columns, _ = subject.columns()
    if len(columns) > OPERATIONS_MAX * KEYS_MAX:
        return []
    keys = ColumnKeys(columns)
    found = []
    for key, entries in zip(columns.keys or [None], keys.entries, strict=True):
        its = [_taken(e) for e in entries]
        model = named_models.model(name, subject.initial, key=key)
        witness = None if len(keys) > KEYS_MAX else _found(its, model, REALTIME, key)
        found += [] if witness is None else [witness]
    return found


def _of_transactions(subject: Subject, level: str) -> list[Witness]:
    """Return one order of all transactions, or of operations as such, that keeps what the level
    asks for. Weak levels hold without one."""
    pairs = [p for p in subject.pairs if p.type != "fail"]
    if len(pairs) > OPERATIONS_MAX:
        return []
    if subject.of_transactions:
        grouped = bool(subject.how.independent)
        done = [transaction(pair, grouped=grouped) for pair in pairs]
    else:
        done = operations.transactions(pairs, keyed=subject.keyed)
    model: Model = Table(subject.initial) if subject.has_rows else Transactions(subject.initial)
    its = [_taken_from(each) for each in done]
    # Other models than levels are about single operations, and the order of each client.
    asked = consistency.checker.LEVELS.get(level, level)
    asked = asked if asked in LEVELS else SESSIONS
    for shown, kept, snapshots in SHOWN:
        if asked in implied(shown) and (subject.form.timed or kept != REALTIME):
            parts = _parted(its) if snapshots else its
            found = _found(parts, Snapshots(model) if snapshots else model, kept)
            if found is not None:
                return [found]
    return []


def _taken(e: Entry) -> Taken:
    return Taken(e.f, e.value, e.known, e.call, e.ret)


def _taken_from(its: Transaction) -> Taken:
    ret = float("inf") if its.ended is None else its.ended
    return Taken("txn", its.steps, its.known, its.began, ret, its.process)


def _found(its: Sequence[Taken], model: Model, kept: int, key: Hashable = None) -> Witness | None:
    """Return an order in which the model allows all operations. `kept`: REALTIME, PROCESS or 0, the
    order that it must keep."""
    if not its or len(its) > OPERATIONS_MAX:
        return None
    before = [sum(1 << j for j, other in enumerate(its) if _precedes(other, one, kept))
              for one in its]  # fmt: skip
    needed = sum(1 << i for i, one in enumerate(its) if one.known)

    run = _Run(its, model)
    preferred = sorted(range(len(its)), key=lambda i: (not its[i].known, its[i].ret, its[i].call))
    found = run.searched(needed, before, preferred)
    if not found:
        return None
    for i in [i for i in found if not its[i].known]:  # it may have come without need
        fewer = [j for j in found if j != i]
        found = fewer if run.states(fewer) else found
    states = run.states(found)
    texts = [state_text(model, state).removeprefix(f"{operations.ONLY}: ") for state in states]
    taken = [its[i] for i in found]
    order = Order(order=[one.call for one in taken], leaves=texts[-1], next=[], words="",
                  states=texts)  # fmt: skip
    how = f"explains all replies: {KEPT[_keeps(taken)]}"
    if isinstance(model, Snapshots):
        how = (
            "explains all replies, if each transaction reads from a snapshot and commits its "
            "writes later"
        )
    where = "O" if key is None else f"key {key}: o"
    return Witness(
        operations=list(dict.fromkeys(one.call for one in its)), orders=[order], key=key,
        sentence=f"{where}ne order of the operations {how}",
    )  # fmt: skip


def _keeps(order: Sequence[Taken]) -> int:
    """Return the strongest order that one of operations keeps."""

    def turned(kept: int) -> bool:
        return any(_precedes(later, one, kept) for one, later in combinations(order, 2))

    return next((kept for kept in (REALTIME, PROCESS) if not turned(kept)), 0)


def _precedes(one: Taken, other: Taken, kept: int) -> bool:
    """Return whether an operation must come before another one."""
    if one.call == other.call:
        return one.part < other.part
    if not one.known or one.ret > other.call:
        return False
    return kept == REALTIME or (kept == PROCESS and one.process == other.process)


class Snapshots:
    """A model of snapshot isolation: a transaction reads at one moment, and writes at a later one
    if nobody has written the same keys meanwhile. The state has who is between the two."""

    def __init__(self, model: Model) -> None:
        self._model = model

    def init(self) -> Any:
        return self._model.init(), frozenset()

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        rows, between = state
        own, steps = value
        keys = frozenset(key for what, key, _ in steps if what not in READS)
        if f == BEGINS:
            after = self._model.step(rows, f, steps, known)
            return INCONSISTENT if after is INCONSISTENT else (rows, between | {(own, keys)})
        others = between - {(own, keys)}
        if any(keys & other for _, other in others):
            return INCONSISTENT
        after = self._model.step(rows, f, steps, known and f != COMMITS)
        return INCONSISTENT if after is INCONSISTENT else (after, others)

    def told(self, state: Any) -> str:
        return state_text(self._model, state[0])


def _parted(its: Sequence[Taken]) -> list[Taken]:
    """Return transactions as `Snapshots` takes them: those that read and write as two parts."""
    found = []
    for one in its:
        steps: Any = one.value
        whole = one._replace(value=(one.call, steps))
        if len({what in READS for what, _, _ in steps}) == 1:
            found.append(whole)
        else:
            found += [whole._replace(f=BEGINS), whole._replace(f=COMMITS, part=1)]
    return found


class _Run:
    """Executes operations on a model."""

    def __init__(self, its: Sequence[Taken], model: Model) -> None:
        self._its, self._model = its, model

    def _step(self, state: Any, i: int) -> Any:
        return self._model.step(state, self._its[i].f, self._its[i].value, self._its[i].known)

    def states(self, order: Sequence[int]) -> list[Any]:
        """Return the state after each operation; none if one of them is not legal."""
        states = [self._model.init()]
        for i in order:
            states.append(self._step(states[-1], i))
            if states[-1] is INCONSISTENT:
                return []
        return states[1:]

    def searched(
        self, needed: int, before: Sequence[int], preferred: Sequence[int]
    ) -> list[int] | None:
        """Return an order of all that is `needed`; None if there is none, or after too many tries.
        `before`: what must precede each. `preferred`: which to try first."""
        stack: list[tuple[int, Any, tuple[Any, ...]]] = [(0, self._model.init(), ())]
        seen: set[tuple[int, Hashable]] = set()
        while stack and len(seen) < TRIES_MAX:
            done, state, order = stack.pop()
            if done & needed == needed:
                return _listed(order)
            if (done, state) in seen:
                continue
            seen.add((done, state))
            following = []
            for i in preferred:
                if done >> i & 1 or before[i] & ~done:
                    continue
                after = self._step(state, i)
                each = (done | 1 << i, after, (order, i))
                if after is not INCONSISTENT and after != state:
                    following.append(each)
                elif after == state and needed >> i & 1:  # it hinders nothing: it may come at once
                    following = [each]
                    break
            stack += reversed(following)
        return None


def _listed(order: tuple[Any, ...]) -> list[int]:
    found = []
    while order:
        order, last = order
        found.append(last)
    return found[::-1]
