"""A history generator and a brute-force oracle for transactions with deletes and range selects.

As in the oracle for plain transactions, a strong level holds if some execution of a multi-version
store produces the history, and a weak level holds if some commit order satisfies its axioms. A read
that finds nothing may have seen any version without a value. In a store with snapshots, deleting an
absent key is not a write.
"""

import random
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import count, product
from typing import Any

from harness.history import Op
from tests.checkers.isolation import brute_force_levels
from tests.checkers.isolation.brute_force_levels import (
    AXIOMS,
    SERIAL,
    SNAPSHOTS,
    Txn,
    _can_run_next,
    _precedes,
)

State = dict[str | int, tuple[Any, int]]  # the value of each key, and which transaction wrote it


def transactions(history: Iterable[Op]) -> list[Txn]:
    """Return the transactions of a history without those that were aborted."""
    return brute_force_levels.transactions(history, list)


def holds(txns: Sequence[Txn], level: str) -> bool:
    """Return whether the transactions satisfy an isolation level."""
    # Repeatable read allows phantoms, so only the rows that a select returned count as reads.
    if level == "repeatable-read":
        if not holds(txns, "monotonic-atomic-view"):
            return False
        txns = [
            t._replace(steps=[s for step in t.steps for s in _as_item_steps(step)]) for t in txns
        ]
    if level in AXIOMS:
        return _has_commit_order(txns, level, {})
    return _has_mvcc_execution(txns, (SERIAL | SNAPSHOTS)[level], level in SERIAL)


def _as_item_steps(step: Sequence[Any]) -> Iterator[Sequence[Any]]:
    """Yield a micro-operation unchanged, or a select as one read for each row that it returned."""
    if step[0] != "select":
        yield step
    for key, value in step[2] if step[0] == "select" else ():
        yield "r", key, value


def within(value: Any, bounds: Sequence[int | None] | None) -> bool:
    low, high = bounds or (None, None)
    return value is not None and (low is None or low <= value) and (high is None or value <= high)


def _select_rows(state: Mapping[Any, Any], where: Mapping[str, Any]) -> list[list[Any]]:
    return [
        [k, v]
        for k, v in sorted(state.items())
        if within(k, where.get("keys")) and within(v, where.get("values"))
    ]


def _reads_match_snapshot(txn: Txn, snapshot: State) -> bool:
    """Return whether a transaction's reads match a snapshot plus its own earlier writes."""
    now = {key: value for key, (value, _) in snapshot.items()}
    for f, key, value in txn.steps:
        if f == "select":
            if txn.known and _select_rows(now, key) != sorted(value):
                return False
        elif f != "r":
            now[key] = value
        elif txn.known and now.get(key) != value:
            return False
    return True


def _writes(txn: Txn) -> dict[Any, Any]:
    return {key: value for f, key, value in txn.steps if f not in ("r", "select")}


def _has_mvcc_execution(txns: Sequence[Txn], order: str | None, serial: bool) -> bool:
    """Return whether a multi-version store could have executed the transactions."""
    states: list[Any] = [(frozenset(), frozenset(), frozenset())]
    tried = set()
    while states:
        state = done, running, data = states.pop()
        if all(i in done for i, t in enumerate(txns) if t.known):
            return True
        if state in tried:
            continue
        tried.add(state)
        now = dict(data)
        for i, snapshot in running:
            before = dict(snapshot)
            writes = {
                k: (v, i)
                for k, v in _writes(txns[i]).items()
                if v is not None or before.get(k, (None,))[0] is not None
            }
            # First committer wins: no written key may have changed since the snapshot.
            if all(now.get(key) == before.get(key) for key in writes):
                committed = frozenset((now | writes).items())
                states.append((done | {i}, running - {(i, snapshot)}, committed))
        if running and serial:
            continue
        finished = [txns[i] for i in done]
        for i, t in enumerate(txns):
            begun = i in done or any(i == other for other, _ in running)
            if (
                not begun
                and _can_run_next(t, txns, finished, order)
                and _reads_match_snapshot(t, now)
            ):
                states.append((done, running | {(i, data)}, data))
    return False


def _has_commit_order(txns: Sequence[Txn], level: str, placed: Mapping[int, set[int]]) -> bool:
    """Return whether `placed` can be extended to a commit order that satisfies the axioms.

    `placed` maps each transaction that is already ordered to the transactions that it sees.
    """
    if all(i in placed for i, t in enumerate(txns) if t.known):
        return True
    before = [txns[i] for i in placed]
    return any(
        _has_commit_order(txns, level, {**placed, i: sees})
        for i, t in enumerate(txns)
        if i not in placed and _can_run_next(t, txns, before, AXIOMS[level])
        for sees in _possible_visible_sets(txns, i, level, placed)
    )


def _possible_visible_sets(
    txns: Sequence[Txn], number: int, level: str, placed: Mapping[int, set[int]]
) -> Iterator[set[int]]:
    """Yield each set of transactions that transaction `number` may see if it commits next."""
    txn = txns[number]
    versions: dict[Any, list[tuple[Any, int]]] = {}
    for other in placed:
        for key, value in _writes(txns[other]).items():
            versions.setdefault(key, []).append((value, other))
    # For each read, the versions that it may have seen, as (writer, writers of newer versions).
    reads: list[list[tuple[set[int], set[int]]]] = []
    steps = []
    for step, key, fits in _external_reads(txn, {key for t in txns for key in _writes(t)}):
        steps.append(step)
        key_versions = [(None, -1), *versions.get(key, ())]
        reads.append(
            [
                ({key_versions[i][1]} - {-1}, {other for _, other in key_versions[i + 1 :]})
                for i in range(len(key_versions))
                if fits(key_versions[i][0])
            ]
        )
    if not _reads_own_writes(txn):
        return
    known = {i for i in placed if _precedes(txns[i], txn, AXIOMS[level])}
    for choice in product(*reads):
        sees = known.union(*(sources for sources, _ in choice))
        if level == "causal":
            sees = sees.union(*(placed[other] for other in sees))
        whole = level in ("read-atomic", "causal")
        if level == "read-committed" or all(
            (sees if whole else _observed_writers(choice[: steps.index(step)])).isdisjoint(newer)
            for step, (_, newer) in zip(steps, choice, strict=True)
        ):
            yield sees


def _observed_writers(choice: Iterable[tuple[set[int], set[int]]]) -> set[int]:
    return set[int]().union(*(sources for sources, _ in choice))


def _external_reads(txn: Txn, keys: Iterable[Any]) -> Iterator[tuple[int, Any, Any]]:
    """Yield (index, key, predicate) for each key that a transaction read before writing it.

    The index is that of the micro-operation; a select reads all of its keys at one index. The
    predicate accepts the values that the key may have had.
    """
    own: set[Any] = set()
    for step, (f, key, value) in enumerate(txn.steps if txn.known else ()):
        if f == "select":
            rows = dict(value)
            for each in sorted({*keys, *rows}):
                if each in rows and each not in own:
                    yield step, each, lambda v, seen=rows[each]: v == seen
                elif within(each, key.get("keys")) and each not in own:
                    yield step, each, lambda v, where=key: not within(v, where.get("values"))
        elif f != "r":
            own.add(key)
        elif key not in own:
            yield step, key, lambda v, seen=value: v == seen


def _reads_own_writes(txn: Txn) -> bool:
    own: dict[Any, Any] = {}
    for f, key, value in txn.steps if txn.known else ():
        if f == "select":
            rows = dict(value)
            if any(
                rows.get(k)
                != (v if within(k, key.get("keys")) and within(v, key.get("values")) else None)
                for k, v in own.items()
            ):
                return False
        elif f != "r":
            own[key] = value
        elif key in own and own[key] != value:
            return False
    return True


def generate(rng: random.Random, *, selects: bool) -> list[Op]:
    """Generate a few transactions with deletes, on a store that may read from any past state."""
    states: list[dict[Any, Any]] = [{}]
    values = count(1)
    clients, stale_probability = rng.randint(1, 4), rng.choice((0.0, 0.3, 0.8, 1.0))
    running: dict[int, tuple[int, list[list[Any]]]] = {}
    left, events = rng.randint(2, 5), list[tuple[str, int, Any]]()
    keys = range(rng.choice((1, 2, 2, 3)))
    process = dict(enumerate(range(clients)))
    while left or running:
        client = rng.randrange(clients)
        if client not in running:
            if left:
                left -= 1
                steps = [
                    _random_step(rng, keys, values, selects=selects)
                    for _ in range(rng.randint(1, 3))
                ]
                events.append(("invoke", process[client], [list(s) for s in steps]))
                running[client] = len(states) - 1, steps
            continue
        begun, steps = running.pop(client)
        snapshot = dict(states[begun] if rng.random() < 0.5 else states[-1])
        written = {}
        for step in steps:
            seen = (rng.choice(states) if rng.random() < stale_probability else snapshot) | written
            if step[0] == "select":
                step[2] = _select_rows(seen, step[1])
            elif step[0] == "r":
                step[2] = seen.get(step[1])
            else:
                written[step[1]] = step[2]
        kind = rng.choices(("ok", "info", "fail"), (10, 1, 1))[0]
        events.append((kind, process[client], steps))
        if kind == "ok" or (kind == "info" and rng.random() < 0.6):
            states.append(states[-1] | written)
        if kind == "info":
            process[client] += 10
    return [Op(i, i, kind, who, "txn", steps) for i, (kind, who, steps) in enumerate(events)]


def _random_step(
    rng: random.Random, keys: range, values: Iterator[int], *, selects: bool
) -> list[Any]:
    key, chance = rng.choice(keys), rng.random()
    if chance < 0.3:
        return ["w", key, next(values)]
    if chance < 0.5:
        return rng.choice((["delete", key, None], ["w", key, None]))
    if chance < 0.75 or not selects:
        return ["r", key, None]
    low = rng.choice((None, None, 1, 3))
    where = {"keys": [rng.choice((None, 0, 1)), None], "values": [low, rng.choice((None, 4))]}
    return ["select", {name: bounds for name, bounds in where.items() if rng.random() < 0.7}, None]


def has_evidence(ops: list[Op]) -> bool:
    """Return whether a history writes a value and completes a read, as a checked file must."""
    steps = [step for op in ops if op.type == "ok" for step in op.value]
    writes = any(what == "w" and value is not None for what, _, value in steps)
    return writes and any(what in ("r", "select") for what, _, _ in steps)
