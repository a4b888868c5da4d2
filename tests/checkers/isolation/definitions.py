"""A brute-force oracle for isolation levels, which tries every order of a few transactions."""

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import combinations, permutations
from typing import Any

from harness.history import History, Op

Step = tuple[str, str, Any]
READ, WRITE, APPEND = "r", "w", "append"


@dataclass
class Txn:
    """A generated transaction.

    Attributes:
        kind: The outcome: `ok`, `info` or `fail`.
        began: The position of the invocation in the history.
        ended: The position of the completion.
        final: The last value that the transaction wrote to each register.
        appends: The elements that the transaction appended to each list.
    """

    process: int
    kind: str
    steps: list[Step]
    began: int = 0
    ended: int = 0
    final: dict[str, Any] = field(default_factory=dict)
    appends: dict[str, tuple[Any, ...]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for what, key, value in self.steps:
            if what == WRITE:
                self.final[key] = value
            elif what == APPEND:
                self.appends[key] = (*self.appends.get(key, ()), value)

    def written(self) -> set[str]:
        return {*self.final, *self.appends}

    def used(self) -> set[str]:
        """Return the keys that the transaction wrote, or is known to have read."""
        return self.written() | {key for _, key, _ in self.steps if self.kind == "ok"}


def history(transactions: Sequence[Txn]) -> History:
    """Return the history of some transactions, in the order of their events."""
    events = [(t.began, "invoke", t) for t in transactions]
    events += [(t.ended, t.kind, t) for t in transactions]
    built_history = History()
    for _, kind, t in sorted(events, key=lambda event: event[0]):
        at, steps = len(built_history), [list(step) for step in t.steps]
        built_history.append(Op(at, at, kind, t.process, "txn", steps))
    return built_history


def sequential_history(*txns: list[list[Any]], kinds: dict[int, str] | None = None) -> History:
    """Return a history of consecutive transactions, each given as [process, *steps].

    Args:
        kinds: The completion type by position, for transactions that do not end with "ok".
    """
    ops = []
    for i, (process, *steps) in enumerate(txns):
        for kind in ("invoke", (kinds or {}).get(i, "ok")):
            ops.append(Op(len(ops), len(ops), kind, process, "txn", steps))
    return History(ops)


def generate_transactions(rng: random.Random) -> list[Txn]:
    """Generate a few transactions on registers and lists, some of which read old versions."""
    generated: list[Txn] = []
    lists: dict[str, list[tuple[Any, ...]]] = {"l": [()], "m": [()]}
    registers: dict[str, list[Any]] = {"x": [None], "y": [None]}
    process = {i: i for i in range(3)}
    free = dict.fromkeys(process, 0)
    stale_probability = rng.random()
    keys = rng.sample("xylm", rng.randint(1, 3))
    for n in range(rng.randint(2, 4)):
        worker = rng.randrange(3)
        began = max(free[worker], 100 * n - rng.choice((0, 0, 150, 250)))
        ended = began + rng.randint(10, 300)
        steps, appended = _generate_steps(rng, n, registers, lists, keys, stale_probability)
        kind = rng.choices(("ok", "info", "fail"), (8, 1, 1))[0]
        t = Txn(process[worker], kind, steps, 1000 * began + n, 1000 * ended + n + 500)
        free[worker] = ended + 1
        if kind == "info" and rng.random() < 0.5:
            process[worker] += 3
        generated.append(t)
        if kind == "ok" or rng.random() < 0.3:
            for key, value in t.final.items():
                registers[key].append(value)
            for key, contents in appended.items():
                lists[key].append(contents)
    return generated


def _generate_steps(
    rng: random.Random,
    n: int,
    registers: dict[str, Any],
    lists: dict[str, Any],
    keys: Sequence[str],
    stale_probability: float,
) -> tuple[list[Step], dict[str, tuple[Any, ...]]]:
    steps: list[Step] = []
    seen: dict[str, Any] = {}
    wrote: dict[str, tuple[Any, ...]] = {}
    for i in range(rng.randint(1, 3)):
        key = rng.choice(keys)
        versions = (registers if key in registers else lists)[key]
        if key not in seen:
            seen[key] = rng.choice(versions) if rng.random() < stale_probability else versions[-1]
        if rng.random() < 0.5:
            value = 10 * n + i
            steps.append((WRITE if key in registers else APPEND, key, value))
            seen[key] = value if key in registers else (*seen[key], value)
            if key in lists:
                wrote[key] = seen[key]
        else:
            value = seen[key]
            steps.append((READ, key, list(value) if key in lists else value))
    return steps, wrote


# --- Definitions of the isolation levels


def holds(level: str, transactions: Sequence[Txn]) -> bool:
    """Return whether the transactions satisfy an isolation level.

    Every subset of the transactions with an unknown outcome is tried as having committed.
    """
    committed = [t for t in transactions if t.kind == "ok"]
    indeterminate = [t for t in transactions if t.kind == "info"]
    return any(
        _level_holds_for_committed(level, sorted([*committed, *some], key=lambda t: t.began))
        for count in range(len(indeterminate) + 1)
        for some in combinations(indeterminate, count)
    )


def _level_holds_for_committed(level: str, txns: Sequence[Txn]) -> bool:
    if level.startswith("strong-session") and "committed" not in level:
        before = _session_order(txns)
    elif level.startswith("str"):
        before = {
            (i, j)
            for i, a in enumerate(txns)
            for j, b in enumerate(txns)
            if a.kind == "ok" and a.ended < b.began
        }
    else:
        before = set()
    if level.endswith("snapshot-isolation"):
        return any(
            _is_snapshot_execution(order, txns, before) for order in _begins_and_commits(len(txns))
        )
    if level == "strong-partition-serializable":
        return any(
            _is_serial(order, txns) and _respects_real_time_per_key(order, txns)
            for order in _total_orders(len(txns), set())
        )
    if level.endswith("serializable"):
        return any(_is_serial(order, txns) for order in _total_orders(len(txns), before))
    sessions = (
        set() if level in ("read-committed", "monotonic-atomic-view") else _session_order(txns)
    )
    return any(
        _satisfies_axioms(level, order, txns, sessions)
        for order in _total_orders(len(txns), sessions)
    )


def _session_order(txns: Sequence[Txn]) -> set[tuple[int, int]]:
    return {
        (i, j)
        for i, a in enumerate(txns)
        for j, b in enumerate(txns)
        if i < j and a.process == b.process and a.kind == "ok"
    }


def _total_orders(count: int, before: set[tuple[int, int]]) -> Iterator[tuple[int, ...]]:
    for order in permutations(range(count)):
        position = {t: i for i, t in enumerate(order)}
        if all(position[a] < position[b] for a, b in before):
            yield order


def _begins_and_commits(count: int) -> Iterator[list[tuple[int, bool]]]:
    """Yield every interleaving of begins and commits, as (transaction, is_commit) events."""

    def extend(order: list[tuple[int, bool]]) -> Iterator[list[tuple[int, bool]]]:
        if len(order) == 2 * count:
            yield order
            return
        begun = {t for t, commits in order if not commits}
        ended = {t for t, commits in order if commits}
        for t in range(count):
            if t not in begun:
                yield from extend([*order, (t, False)])
            elif t not in ended:
                yield from extend([*order, (t, True)])

    return extend([])


State = dict[str, Any]


def _reads_match_state(t: Txn, state: State) -> bool:
    """Return whether a transaction's reads match `state` plus its own earlier writes.

    The reads of a transaction with an unknown outcome always match.
    """
    own = dict(state)
    for what, key, value in t.steps:
        if what == WRITE:
            own[key] = value
        elif what == APPEND:
            own[key] = (*own.get(key, ()), value)
        elif t.kind == "ok":
            seen = tuple(value) if isinstance(value, list) else value
            if seen != own.get(key, () if isinstance(value, list) else None):
                return False
    return True


def _apply(t: Txn, state: State) -> None:
    state.update(t.final)
    for key, added in t.appends.items():
        state[key] = (*state.get(key, ()), *added)


def _is_serial(order: Sequence[int], txns: Sequence[Txn]) -> bool:
    state: State = {}
    for i in order:
        if not _reads_match_state(txns[i], state):
            return False
        _apply(txns[i], state)
    return True


def _respects_real_time_per_key(order: Sequence[int], txns: Sequence[Txn]) -> bool:
    """Return whether a serial order respects real time among transactions that share a key.

    Two transactions may be swapped only if both just read the same version of that key.
    """
    for i, b in enumerate(order):
        for j, a in enumerate(order[i + 1 :], i + 1):
            if txns[a].kind != "ok" or txns[a].ended > txns[b].began:
                continue
            for key in txns[a].used() & txns[b].used():
                if any(key in txns[t].written() for t in order[i : j + 1]):
                    return False
    return True


def _is_snapshot_execution(
    order: Sequence[tuple[int, bool]], txns: Sequence[Txn], before: set[tuple[int, int]]
) -> bool:
    position = {event: i for i, event in enumerate(order)}
    if any(position[a, True] > position[b, False] for a, b in before):
        return False
    # Snapshot isolation forbids concurrent transactions that write the same key.
    for a, b in combinations(range(len(txns)), 2):
        apart = position[a, True] < position[b, False] or position[b, True] < position[a, False]
        if not apart and txns[a].written() & txns[b].written():
            return False
    state: State = {}
    for i, commits in order:
        if commits:
            _apply(txns[i], state)
        elif not _reads_match_state(txns[i], state):
            return False
    return True


def _satisfies_axioms(
    level: str, order: Sequence[int], txns: Sequence[Txn], sessions: set[tuple[int, int]]
) -> bool:
    """Return whether a commit order satisfies the axioms of a weak isolation level.

    The axioms are those of Biswas and Enea (On the Complexity of Checking Transactional
    Consistency, OOPSLA 2019). Transaction -1 stands for the writer of the initial state.
    """
    position = {-1: -1, **{t: i for i, t in enumerate(order)}}
    # For each list, its versions and their writers.
    contents: dict[str, list[tuple[tuple[Any, ...], int]]] = {}
    for i in order:
        for key, added in txns[i].appends.items():
            versions = contents.setdefault(key, [((), -1)])
            versions.append(((*versions[-1][0], *added), i))
    # For each transaction, its reads as (key, writer, all transactions that the read observed).
    reads: dict[int, list[tuple[str, int, set[int]]]] = {}
    for i, t in enumerate(txns):
        found = _find_read_sources(t, i, txns, contents, level)
        if found is None:
            return False
        reads[i] = found
    direct = sessions | {(w, i) for i, each in reads.items() for _, _, seen in each for w in seen}
    if any(position[a] >= position[b] for a, b in direct):
        return False
    for i, each in reads.items():
        for at, (key, writer, _) in enumerate(each):
            if level == "read-committed":  # Adya's PL-2: whatever was committed may be read
                continue
            if level in ("monotonic-atomic-view", "strong-session-read-committed"):
                visible = {w for _, _, seen in each[:at] for w in seen}
            elif level == "read-atomic":
                visible = {a for a, b in direct if b == i}
            else:
                visible, more = set(), {i}
                while more:
                    more = {a for a, b in direct if b in more} - visible
                    visible |= more
            for other in visible - {writer, -1}:
                if key in txns[other].written() and position[other] > position[writer]:
                    return False
    return True


def _find_read_sources(
    t: Txn, number: int, txns: Sequence[Txn], contents: dict[str, Any], level: str
) -> list[tuple[str, int, set[int]]] | None:
    """Return (key, writer, observed transactions) for each read of other transactions' data.

    Return None if no committed version explains one of the reads.
    """
    found: list[tuple[str, int, set[int]]] = []
    own: dict[str, tuple[Any, ...]] = {}
    first: dict[str, Any] = {}
    for what, key, value in t.steps if t.kind == "ok" else ():
        if what != READ:
            own[key] = (value,) if what == WRITE else (*own.get(key, ()), value)
            continue
        if isinstance(value, list):
            mine = own.get(key, ())
            if mine and tuple(value[-len(mine) :]) != mine:
                return None
            before = tuple(value[: len(value) - len(mine)])
            versions = contents.get(key, [((), -1)])
            at = next((i for i, (c, w) in enumerate(versions) if c == before and w != number), None)
            if at is None:
                return None
            writer, seen = versions[at][1], {w for _, w in versions[: at + 1]}
        elif key in own:
            if value != own[key][0]:
                return None
            continue
        else:
            before = value
            written = [i for i, other in enumerate(txns) if other.final.get(key) == value]
            if value is not None and (not written or written == [number]):
                return None
            writer = -1 if value is None else written[0]
            seen = {writer}
        if first.setdefault(key, before) != before and level in ("read-atomic", "causal"):
            return None
        found.append((key, writer, seen))
    return found
