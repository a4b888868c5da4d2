"""A brute-force oracle for isolation levels, for histories of a few transactions.

The oracle shares no code with the checker, which searches for dependency cycles. It decides a
strong level by trying every execution of a multi-version store, and a weak level by testing the
axioms of Biswas & Enea (2019) on every commit order.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from harness.history import Op

# The order that each level must respect: none, process order, real-time order per key, or real-time
# order.
SERIAL = {
    "serializable": None,
    "repeatable-read": None,  # same as serializable, since there are no predicate reads
    "strong-session-serializable": "process",
    "strong-partition-serializable": "key",
    "strict-serializable": "time",
}
SNAPSHOTS = {
    "snapshot-isolation": None,
    "strong-session-snapshot-isolation": "process",
    "strong-snapshot-isolation": "time",
}
AXIOMS = {
    "read-committed": None,  # Adya's PL-2, which has none of Biswas and Enea's axioms
    "monotonic-atomic-view": None,
    "strong-session-read-committed": "process",
    "read-atomic": "process",
    "causal": "process",
}
LEVELS = (*AXIOMS, *SNAPSHOTS, *SERIAL)

Step = tuple[str, str, Any]


class Txn(NamedTuple):
    """A transaction that committed or may have committed.

    If the outcome is unknown, `end` is infinite and the reads are ignored. In `steps`, None stands
    for both an empty list and an unwritten register.
    """

    process: int | str
    begin: int
    end: float
    steps: Sequence[Step]

    @property
    def known(self) -> bool:
        """Whether the transaction is known to have committed."""
        return self.end < math.inf

    def versions(self) -> dict[str, Any]:
        """Return, for each key used, the version that the transaction wrote or else read."""
        read = {key: value for f, key, value in self.steps if f == "r" and self.known}
        return read | {key: ("by", self.begin) for f, key, _ in self.steps if f != "r"}


def _freeze_steps(steps: Any) -> Any:
    return tuple((f, k, (tuple(v) or None) if v.__class__ is list else v) for f, k, v in steps)


def transactions(history: Iterable[Op], read: Callable[[Any], Any] = _freeze_steps) -> list[Txn]:
    """Return the transactions of a history, except for the aborted ones.

    Args:
        read: Converts the value of an operation to the steps of a transaction.
    """
    found: dict[int, Txn] = {}
    begun: dict[int | str, int] = {}
    for op in history:
        if op.type == "invoke":
            begun[op.process] = op.index
        begin = begun[op.process]
        if op.type == "fail":
            del found[begin]
            continue
        end = op.index if op.type == "ok" else math.inf
        found[begin] = Txn(op.process, begin, end, read(op.value))
    return list(found.values())


def holds(txns: Sequence[Txn], level: str) -> bool:
    """Whether the transactions satisfy the isolation level."""
    if level in AXIOMS:
        return _has_commit_order(txns, level, {})
    return _has_execution(txns, (SERIAL | SNAPSHOTS)[level], level in SERIAL)


def _precedes(a: Txn, b: Txn, order: str | None) -> bool:
    """Whether `order` (None, "process", "key" or "time") requires `a` to come before `b`."""
    if order is None or a.end > b.begin:
        return False
    if order == "key":
        others = b.versions()
        return any(others.get(key, own) != own for key, own in a.versions().items())
    return order == "time" or a.process == b.process


def _can_run_next(txn: Txn, txns: Sequence[Txn], done: Iterable[Txn], order: str | None) -> bool:
    """Whether `txn` is not yet in `done`, while all of its predecessors are."""
    return txn not in done and all(t in done for t in txns if _precedes(t, txn, order))


def _written_values(steps: Iterable[Step], data: Mapping[str, Any]) -> dict[str, Any]:
    """Return each written key's value after a transaction's `steps` are applied to `data`."""
    own: dict[str, Any] = {}
    for f, key, value in steps:
        if f == "w":
            own[key] = value
        elif f == "append":
            own[key] = (*(own.get(key, data.get(key)) or ()), value)
    return own


def _has_execution(txns: Sequence[Txn], order: str | None, serial: bool) -> bool:
    """Whether a multi-version store could have executed the transactions.

    A transaction begins after its predecessors in `order` have committed, and reads from a snapshot
    of the committed data. It commits unless a key that it writes has changed since the snapshot.

    Args:
        serial: Allow only one transaction to run at a time.
    """
    states = [(frozenset[Txn](), frozenset[Any](), frozenset[Any]())]
    tried = set()
    while states:
        state = done, running, data = states.pop()
        if all(txn in done for txn in txns if txn.known):
            return True
        if state in tried:
            continue
        tried.add(state)
        now = dict(data)
        for txn, snapshot, writes in running:
            if all(now.get(key) == dict(snapshot).get(key) for key, _ in writes):
                committed = frozenset((now | dict(writes)).items())
                states.append((done | {txn}, running - {(txn, snapshot, writes)}, committed))
        if running and serial:
            continue
        for txn in txns:
            if (
                _can_run_next(txn, txns, done, order)
                and all(txn != other for other, _, _ in running)
                and _reads_match_snapshot(txn, now)
            ):
                begun = (txn, data, frozenset(_written_values(txn.steps, now).items()))
                states.append((done, running | {begun}, data))
    return False


def _reads_match_snapshot(txn: Txn, snapshot: Mapping[str, Any]) -> bool:
    """Whether the snapshot and the transaction's own writes explain all of its reads."""
    return not txn.known or all(
        value == {**snapshot, **_written_values(txn.steps[:i], snapshot)}.get(key)
        for i, (f, key, value) in enumerate(txn.steps)
        if f == "r"
    )


def _has_commit_order(txns: Sequence[Txn], level: str, placed: Mapping[Txn, set[Txn]]) -> bool:
    """Whether some commit order that extends `placed` satisfies the axioms of the level.

    Args:
        placed: The commit order so far. Maps each transaction to the transactions visible to it.
    """
    if all(txn in placed for txn in txns if txn.known):
        return True
    for txn in txns:
        if _can_run_next(txn, txns, placed, AXIOMS[level]):
            sees = _visible_transactions(txn, level, placed)
            if sees is not None and _has_commit_order(txns, level, {**placed, txn: sees}):
                return True
    return False


def _visible_transactions(txn: Txn, level: str, placed: Mapping[Txn, set[Txn]]) -> set[Txn] | None:
    """Return the transactions visible to `txn` if it commits next, or None if it cannot.

    The axioms require that no read returns an older version than a visible transaction wrote. The
    visible transactions are the writers that `txn` read from and its predecessors in its process.
    For causal, visibility is transitive. For strong-session-read-committed and
    monotonic-atomic-view (which ignores processes), a read is constrained only by the writers that
    earlier reads of `txn` read from.
    """
    versions: dict[str, list[Any]] = defaultdict(lambda: [None])
    writers: dict[str, list[Txn]] = defaultdict(list)
    for other in placed:
        latest = {key: values[-1] for key, values in versions.items()}
        for key, value in _written_values(other.steps, latest).items():
            versions[key].append(value)
            writers[key].append(other)
    # For each read: the writers that it read from, and the writers of newer versions.
    reads: list[tuple[list[Txn], list[Txn]]] = []
    for i, (f, key, value) in enumerate(txn.steps if txn.known else ()):
        if f != "r":
            continue
        own = [step for step in txn.steps[:i] if step[:2] in (("w", key), ("append", key))]
        views = [_written_values(own, {key: old}).get(key, old) for old in versions[key]]
        if value not in views:
            return None
        if not own or own[0][0] == "append":  # otherwise the read returns only its own write
            version = views.index(value)
            sources = writers[key][:version]  # a list reveals all of its appenders
            reads.append(
                (sources if isinstance(value, tuple) else sources[-1:], writers[key][version:])
            )
    sees = {other for other in placed if _precedes(other, txn, AXIOMS[level])}
    sees.update(*(sources for sources, _ in reads))
    if level == "causal":
        sees.update(*[placed[other] for other in sees])
    earlier: set[Txn] = set()
    for sources, newer in reads if level != "read-committed" else ():
        if not (sees if level in ("read-atomic", "causal") else earlier).isdisjoint(newer):
            return None
        earlier.update(sources)
    return sees
