"""Finds an example order for a small valid history, to show why it is valid.

The checkers usually decide that an order exists without constructing one. This search constructs it
for histories that are small enough to read. If it gives up, the verdict still stands.
"""

from collections.abc import Hashable, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

from harness.checkers import consistency, convergence
from harness.checkers.consistency import operations
from harness.checkers.history_files import named_models
from harness.checkers.history_files.check import HistoryUnderCheck, is_weak
from harness.checkers.history_files.named_models import MODEL_ERRORS
from harness.checkers.history_files.result import FileCheckResult
from harness.checkers.isolation import LEVELS
from harness.checkers.isolation.analysis import Transaction, parse_transaction
from harness.checkers.isolation.graph import PROCESS, REALTIME
from harness.checkers.isolation.levels import implied_levels
from harness.checkers.isolation.table_model import Table
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.prefixes import state_text
from harness.checkers.linearizability.problem import ColumnarOperationsByKey
from harness.checkers.model_names import LOG_MODELS
from harness.checkers.witness import Order, Witness
from harness.errors import UsageError
from harness.models.base import INCONSISTENT, Model
from harness.models.transactions import Transactions

MAX_OPERATIONS: Final = 60  # per key, or in total for a history of transactions
MAX_KEYS: Final = 8
MAX_CONFIGURATIONS: Final = 20_000  # search states that one search may visit
BEGINS, COMMITS, READS = "begins", "commits", ("r", "read", "select")
SESSION_SERIALIZABLE: Final = "strong-session-serializable"
# The kinds of order to search for. Each entry is (the isolation level that such an order proves,
# the constraint that the order preserves, whether each transaction is split into a snapshot read
# and a commit).
CANDIDATE_ORDERS: Final = (
    ("strict-serializable", REALTIME, False),
    (SESSION_SERIALIZABLE, PROCESS, False),
    ("serializable", 0, False),
    ("strong-snapshot-isolation", REALTIME, True),
    ("strong-session-snapshot-isolation", PROCESS, True),
    ("snapshot-isolation", 0, True),
)
ORDER_DESCRIPTIONS: Final = {
    REALTIME: "each operation takes effect between its invocation and its completion",
    PROCESS: "it preserves each client's order, but not real-time order",
    0: "it preserves neither real-time order nor each client's order",
}


class SearchOp(NamedTuple):
    """An operation in the search for an example order.

    Attributes:
        known: Whether the outcome is known. An operation of unknown outcome may be omitted from the
            order, and no other operation has to follow it.
        call: The position of the invocation in the history.
        ret: The position of the completion in the history.
        part: 1 for the commit of a transaction that was split for snapshot isolation, otherwise 0.
    """

    f: str
    value: Hashable
    known: bool
    call: int
    ret: float
    process: Hashable = None
    part: int = 0


def orders(checked: FileCheckResult) -> list[Witness]:
    """Return an example order for each key of a valid history, or one for all its transactions.

    The result is empty if there are too many operations, or too many orders to try.
    """
    subject, verdict = checked.subject, checked.verdict
    if subject is None or verdict.valid is not True:
        return []
    model = subject.how.model
    model = next(iter(verdict.evidence.get("holds", ())), model) if model == "all" else model
    if model in convergence.MODELS:  # convergence models are not defined by an order
        return []
    if model in LOG_MODELS:  # the positions already are the order
        return []
    try:
        return (
            _transaction_order(subject, model)
            if is_weak(model)
            else _linearizations_by_key(subject, model)
        )
    except (UsageError, *MODEL_ERRORS):  # the history was checked with another model
        return []


def _linearizations_by_key(subject: HistoryUnderCheck, name: str) -> list[Witness]:
    """Return a linearization of each key."""
    columns, _ = subject.columns()
    if len(columns) > MAX_OPERATIONS * MAX_KEYS:
        return []
    keys = ColumnarOperationsByKey(columns)
    found = []
    for key, entries in zip(columns.keys or [None], keys.entries, strict=True):
        ops = [_search_op_from_entry(e) for e in entries]
        model = named_models.model(name, subject.initial, key=key)
        witness = None if len(keys) > MAX_KEYS else _find_order(ops, model, REALTIME, key)
        found += [] if witness is None else [witness]
    return found


def _transaction_order(subject: HistoryUnderCheck, level: str) -> list[Witness]:
    """Return one order of all transactions that satisfies the level, if one is found.

    Single operations count as transactions. A history may satisfy a weak level even though no such
    order exists.
    """
    pairs = [p for p in subject.pairs if p.type != "fail"]
    if len(pairs) > MAX_OPERATIONS:
        return []
    if subject.has_transactions:
        grouped = bool(subject.how.independent)
        transactions = [parse_transaction(pair, grouped=grouped) for pair in pairs]
    else:
        transactions = operations.transactions(pairs, keyed=subject.keyed)
    model: Model = Table(subject.initial) if subject.has_rows else Transactions(subject.initial)
    ops = [_search_op_from_transaction(each) for each in transactions]
    # For a consistency model that is not an isolation level, require session order.
    required = consistency.checker.LEVELS.get(level, level)
    required = required if required in LEVELS else SESSION_SERIALIZABLE
    for proved_level, preserved, snapshots in CANDIDATE_ORDERS:
        if required in implied_levels(proved_level) and (
            subject.form.timed or preserved != REALTIME
        ):
            parts = _split_transactions(ops) if snapshots else ops
            found = _find_order(parts, SnapshotIsolation(model) if snapshots else model, preserved)
            if found is not None:
                return [found]
    return []


def _search_op_from_entry(e: Entry) -> SearchOp:
    return SearchOp(e.f, e.value, e.known, e.call, e.ret)


def _search_op_from_transaction(txn: Transaction) -> SearchOp:
    ret = float("inf") if txn.ended is None else txn.ended
    return SearchOp("txn", txn.steps, txn.known, txn.began, ret, txn.process)


def _find_order(
    ops: Sequence[SearchOp], model: Model, preserved: int, key: Hashable = None
) -> Witness | None:
    """Return an order of the operations that the model accepts, or None if none is found.

    Args:
        preserved: The constraint that the order must respect: REALTIME, PROCESS or 0 for none.
    """
    if not ops or len(ops) > MAX_OPERATIONS:
        return None
    predecessors = [
        sum(1 << j for j, other in enumerate(ops) if _precedes(other, one, preserved))
        for one in ops
    ]
    needed = sum(1 << i for i, one in enumerate(ops) if one.known)

    order_search = _OrderSearch(ops, model)
    preferred = sorted(range(len(ops)), key=lambda i: (not ops[i].known, ops[i].ret, ops[i].call))
    found = order_search.search(needed, predecessors, preferred)
    if not found:
        return None
    # Drop the operations of unknown outcome that the order does not need.
    for i in [i for i in found if not ops[i].known]:
        fewer = [j for j in found if j != i]
        found = fewer if order_search.states(fewer) else found
    states = order_search.states(found)
    texts = [
        state_text(model, state).removeprefix(f"{operations.DEFAULT_KEY}: ") for state in states
    ]
    ordered = [ops[i] for i in found]
    order = Order(
        order=[one.call for one in ordered], leaves=texts[-1], next=[], words="", states=texts
    )
    how = f"explains all replies: {ORDER_DESCRIPTIONS[_preserved_order(ordered)]}"
    if isinstance(model, SnapshotIsolation):
        how = (
            "explains all replies, if each transaction reads from a snapshot and commits its "
            "writes later"
        )
    where = "O" if key is None else f"key {key}: o"
    return Witness(
        operations=list(dict.fromkeys(one.call for one in ops)),
        orders=[order],
        key=key,
        sentence=f"{where}ne order of the operations {how}",
    )


def _preserved_order(order: Sequence[SearchOp]) -> int:
    """Return the strongest constraint that an order preserves: REALTIME, PROCESS or 0."""

    def violates(preserved: int) -> bool:
        return any(_precedes(later, one, preserved) for one, later in combinations(order, 2))

    return next((preserved for preserved in (REALTIME, PROCESS) if not violates(preserved)), 0)


def _precedes(one: SearchOp, other: SearchOp, preserved: int) -> bool:
    """Return whether `one` must come before `other` under the constraint `preserved`."""
    if one.call == other.call:
        return one.part < other.part
    if not one.known or one.ret > other.call:
        return False
    return preserved == REALTIME or (preserved == PROCESS and one.process == other.process)


class SnapshotIsolation:
    """Wraps a sequential model to give it snapshot isolation.

    A transaction reads when it begins and writes when it commits, and two transactions in progress
    must not write the same key. The state includes the transactions in progress.
    """

    def __init__(self, model: Model) -> None:
        self._model = model

    def init(self) -> Any:
        return self._model.init(), frozenset()

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        rows, in_progress = state
        transaction_id, steps = value
        keys = frozenset(key for kind, key, _ in steps if kind not in READS)
        if f == BEGINS:
            after = self._model.step(rows, f, steps, known)
            return (
                INCONSISTENT
                if after is INCONSISTENT
                else (rows, in_progress | {(transaction_id, keys)})
            )
        others = in_progress - {(transaction_id, keys)}
        if any(keys & other for _, other in others):
            return INCONSISTENT
        # The reads of a split transaction were checked when it began, so its commit ignores them.
        after = self._model.step(rows, f, steps, known and f != COMMITS)
        return INCONSISTENT if after is INCONSISTENT else (after, others)

    def told(self, state: Any) -> str:
        return state_text(self._model, state[0])


def _split_transactions(ops: Sequence[SearchOp]) -> list[SearchOp]:
    """Split each transaction that both reads and writes into a begin and a commit."""
    found = []
    for one in ops:
        steps: Any = one.value
        whole = one._replace(value=(one.call, steps))
        if len({kind in READS for kind, _, _ in steps}) == 1:
            found.append(whole)
        else:
            found += [whole._replace(f=BEGINS), whole._replace(f=COMMITS, part=1)]
    return found


class _OrderSearch:
    """Replays operations on a model, and searches for a legal order."""

    def __init__(self, ops: Sequence[SearchOp], model: Model) -> None:
        self._ops, self._model = ops, model

    def _apply_operation(self, state: Any, i: int) -> Any:
        return self._model.step(state, self._ops[i].f, self._ops[i].value, self._ops[i].known)

    def states(self, order: Sequence[int]) -> list[Any]:
        """Return the state after each operation, or an empty list if the order is illegal."""
        states = [self._model.init()]
        for i in order:
            states.append(self._apply_operation(states[-1], i))
            if states[-1] is INCONSISTENT:
                return []
        return states[1:]

    def search(
        self, needed: int, before: Sequence[int], preferred: Sequence[int]
    ) -> list[int] | None:
        """Search depth-first for a legal order of the operations. Return None if none is found.

        Args:
            needed: The bit set of the operations that the order must include.
            before: For each operation, the bit set of the operations that must precede it.
            preferred: The indices of the operations, in the order in which to try them.
        """
        stack: list[tuple[int, Any, tuple[Any, ...]]] = [(0, self._model.init(), ())]
        seen: set[tuple[int, Hashable]] = set()
        while stack and len(seen) < MAX_CONFIGURATIONS:
            done, state, order = stack.pop()
            if done & needed == needed:
                return _linked_order_to_list(order)
            if (done, state) in seen:
                continue
            seen.add((done, state))
            following = []
            for i in preferred:
                if done >> i & 1 or before[i] & ~done:
                    continue
                after = self._apply_operation(state, i)
                each = (done | 1 << i, after, (order, i))
                if after is not INCONSISTENT and after != state:
                    following.append(each)
                # A required operation that leaves the state unchanged is taken without branching.
                elif after == state and needed >> i & 1:
                    following = [each]
                    break
            stack += reversed(following)
        return None


def _linked_order_to_list(order: tuple[Any, ...]) -> list[int]:
    """Convert an order from nested (prefix, last index) pairs to a list of indices."""
    found = []
    while order:
        order, last = order
        found.append(last)
    return found[::-1]
