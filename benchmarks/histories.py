"""Generates histories with known verdicts, as NumPy columns, for the checker benchmarks.

A linearizable store is simulated: each operation takes effect at one instant within its interval.
The families of histories are those of published benchmarks and of Porcupine's own.
"""

from collections import deque
from dataclasses import dataclass, field
from heapq import heappop, heappush
from typing import Any

import numpy as np

READ, WRITE, CAS = 0, 1, 2
NEVER_COMPLETED = (1 << 63) - 1
NO_VALUE = -1


@dataclass
class RegisterHistory:
    """A register history as arrays, with one row per operation in invocation order.

    Attributes:
        call: The zero-based index of the invocation event.
        ret: The index of the completion event, or `NEVER_COMPLETED` if the outcome is unknown.
        a: The value written, read or compared. `NO_VALUE` is the initial value.
        b: The value that a compare-and-set writes.
        swapped: Whether the compare-and-set succeeded.
    """

    process: np.ndarray
    call: np.ndarray
    ret: np.ndarray
    key: np.ndarray
    f: np.ndarray
    a: np.ndarray
    b: np.ndarray
    swapped: np.ndarray
    valid: bool = True
    about: dict[str, object] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.call)


def generate_register_history(
    n: int,
    clients: int,
    *,
    keys: int = 1,
    values: int | None = None,
    writes: float = 0.5,
    swaps: float = 0.0,
    unknown: float = 0.0,
    think: float = 0.0,
    stale_at: float | None = None,
    phantom_at: float | None = None,
    seed: int = 1,
) -> RegisterHistory:
    """Generate a history of `n` register operations.

    Args:
        values: The number of distinct values, or None to make every written value unique.
        writes: The fraction of operations that are writes.
        swaps: The fraction of operations that are compare-and-sets.
        unknown: The fraction of writing operations with an unknown outcome. Half of them take
            effect, some late, and their client continues as a new process.
        think: The mean pause between a client's operations; 0 keeps clients always busy.
        stale_at: After this fraction of the reads, one read returns a value that was overwritten
            before the read was invoked.
        phantom_at: After this fraction of the reads, one read returns a value never written.
    """
    rng = np.random.default_rng(seed)
    per_client = n // clients + 1
    shape = (clients, per_client)
    f: Any = np.full(shape, READ, np.int8)
    sample = rng.random(shape)
    f[sample < writes + swaps] = CAS
    f[sample < writes] = WRITE
    duration = rng.exponential(1.0, shape) + 0.05
    is_unknown = (f != READ) & (rng.random(shape) < unknown)
    pause = rng.exponential(think, shape) if think else 1e-6 * (0.1 + rng.random(shape))
    step = np.where(is_unknown, 5.0, duration) + pause
    call: Any = np.cumsum(step, axis=1) - step + rng.random((clients, 1))
    ret = call + duration
    effect = call + duration * rng.random(shape)
    lag = rng.exponential(1.0, shape) * np.where(rng.random(shape) < 0.1, 50, 1)
    effect = np.where(is_unknown, np.where(rng.random(shape) < 0.5, call + lag, np.inf), effect)
    ret = np.where(is_unknown, np.inf, ret)
    process = (
        np.arange(clients)[:, None] + clients * np.cumsum(is_unknown, axis=1) - clients * is_unknown
    )
    order = np.argsort(call, axis=None, kind="stable")[:n]
    f, call, ret, effect, process, is_unknown = (
        x.reshape(-1)[order] for x in (f, call, ret, effect, process, is_unknown)
    )
    key = rng.integers(keys, size=n, dtype=np.int32) if keys > 1 else np.zeros(n, np.int32)
    a, b = np.full(n, NO_VALUE, np.int64), np.full(n, NO_VALUE, np.int64)
    if values is None:
        a = np.where(f == WRITE, np.arange(n), a)
        b = np.where(f == CAS, np.arange(n), b)
    else:
        a = np.where(f != READ, rng.integers(values, size=n), a)
        b = np.where(f == CAS, rng.integers(values, size=n), b)
    swapped = np.zeros(n, bool)
    if swaps:
        _apply_in_effect_order(
            np.argsort(effect, kind="stable"), effect, f, key, a, b, swapped, values is None, rng
        )
    else:
        _fill_read_results(effect, f, key, a)
    call, ret = _times_to_event_indices(call, ret)
    history = RegisterHistory(process, call, ret, key, f, a, b, swapped)
    if stale_at is not None:
        _make_one_read_stale(history, stale_at)
    if phantom_at is not None:
        reads = np.flatnonzero((f == READ) & (ret != NEVER_COMPLETED))
        a[reads[int(len(reads) * phantom_at)]] = n + 1
        history.valid = False
    keep = (f != READ) | (ret != NEVER_COMPLETED)
    assert keep.all()
    return history


INSERT, REMOVE = 0, 1


@dataclass
class ContainerHistory:
    """A queue, stack or heap history as arrays, with one row per operation in invocation order.

    Attributes:
        value: The value inserted or removed; `NO_VALUE` if the container was empty.
        goes_next: Which value a removal returns: first, last or least.
    """

    process: np.ndarray
    call: np.ndarray
    ret: np.ndarray
    kind: np.ndarray
    value: np.ndarray
    goes_next: str
    valid: bool = True

    def __len__(self) -> int:
        return len(self.call)


def generate_container_history(
    n: int, clients: int, goes_next: str, *, swapped_at: float | None = None, seed: int = 1
) -> ContainerHistory:
    """Generate `n` operations by busy clients: half insertions of unique values, half removals.

    Args:
        goes_next: Which value a removal returns: first, last or least.
        swapped_at: Makes the history invalid after this fraction of the removals, by swapping the
            results of two removals whose values were in the container together.
    """
    rng = np.random.default_rng(seed)
    per_client = n // clients + 1
    duration = rng.exponential(1.0, (clients, per_client)) + 0.05
    step = duration + 1e-6 * (0.1 + rng.random((clients, per_client)))
    starts = np.cumsum(step, axis=1) - step + rng.random((clients, 1))
    times = starts, starts + duration, starts + duration * rng.random((clients, per_client))
    order = np.argsort(starts, axis=None, kind="stable")[:n]
    call, ret, effect = (x.reshape(-1)[order] for x in times)
    kind = (rng.random(n) < 0.5).astype(np.int32)
    value = np.where(kind == INSERT, rng.permutation(n), NO_VALUE)
    values, kinds = value.tolist(), kind.tolist()
    contents: Any = deque() if goes_next == "first" else []
    for i in map(int, np.argsort(effect, kind="stable")):
        if kinds[i] == INSERT:
            heappush(contents, values[i]) if goes_next == "least" else contents.append(values[i])
        elif contents:
            values[i] = (
                heappop(contents)
                if goes_next == "least"
                else contents.popleft()
                if goes_next == "first"
                else contents.pop()
            )
    call, ret = _times_to_event_indices(call, ret)
    history = ContainerHistory(
        order // per_client, call, ret, kind, np.array(values, np.int64), goes_next
    )
    if swapped_at is not None:
        for row, result in swapped_results(history, swapped_at).items():
            history.value[row], history.valid = result, False
    return history


def _removals(history: ContainerHistory) -> tuple[np.ndarray, np.ndarray]:
    """Return the rows of the removals that returned a value, and the rows of those insertions."""
    inserts = np.flatnonzero(history.kind == INSERT)
    row_by_value = np.zeros(len(history), np.int64)
    row_by_value[history.value[inserts]] = inserts
    taken = np.flatnonzero((history.kind == REMOVE) & (history.value != NO_VALUE))
    return taken, row_by_value[history.value[taken]]


def settled_removal(history: ContainerHistory, at: float) -> int:
    """Return the first removal, after the fraction `at`, whose value was certainly inside."""
    taken, inserted = _removals(history)
    settled = taken[history.ret[inserted] < history.call[taken]]
    return int(settled[int(len(settled) * at)])


def swapped_results(history: ContainerHistory, at: float) -> dict[int, int]:
    """Return new results, by row, for two removals after the fraction `at` of all removals.

    Their values were in the container together, so the swap is a violation. Raises ValueError if
    there are no such removals.
    """
    call, ret, value = history.call, history.ret, history.value
    taken, inserted = _removals(history)
    window = 100 * (int(history.process.max()) + 1)
    for i in range(int(len(taken) * at), len(taken)):
        a, recent = taken[i], slice(max(0, i - window), i)
        others, insertions = taken[recent], inserted[recent]
        since = ret[inserted[i]]  # from this time on, the value is certainly in the container
        above = (call[insertions] > since) & (ret[insertions] < call[others])
        below = ret[insertions] < call[inserted[i]]
        precede = above if history.goes_next == "last" else below
        others = others[(call[others] > since) & (ret[others] < call[a]) & precede]
        if len(others) and (history.goes_next != "least" or value[others[-1]] < value[a]):
            return {int(a): int(value[others[-1]]), int(others[-1]): int(value[a])}
    raise ValueError("no results could be swapped")


def _fill_read_results(effect: np.ndarray, f: np.ndarray, key: np.ndarray, a: np.ndarray) -> None:
    """Fill in the results of reads in a history that has only reads and writes."""
    order = np.lexsort((effect, key))
    order = order[np.isfinite(effect[order])]
    place = np.arange(len(order))
    first = np.r_[True, key[order][1:] != key[order][:-1]]
    begin = np.maximum.accumulate(np.where(first, place, 0))
    last = np.maximum.accumulate(np.where(f[order] == WRITE, place, -1))
    seen = np.where(last >= begin, a[order[np.maximum(last, 0)]], NO_VALUE)
    reads = f[order] == READ
    a[order[reads]] = seen[reads]


def _apply_in_effect_order(
    order: np.ndarray,
    effect: np.ndarray,
    f: np.ndarray,
    key: np.ndarray,
    a: np.ndarray,
    b: np.ndarray,
    swapped: np.ndarray,
    unique: bool,
    rng: np.random.Generator,
) -> None:
    """Apply the operations in `order`, filling in read results and compare-and-set outcomes.

    With unique values, 60 % of the compare-and-sets expect the value before the current one, and so
    mostly fail.
    """
    state: dict[int, int] = {}
    previous: dict[int, int] = {}
    stale = rng.random(len(order)) < 0.6
    kinds, keys_of, compared, new = f.tolist(), key.tolist(), a.tolist(), b.tolist()
    never = ~np.isfinite(effect)
    never_applied = never.tolist()
    for i in order.tolist():
        k = keys_of[i]
        current = state.get(k, NO_VALUE)
        if kinds[i] == READ:
            compared[i] = current
            continue
        if kinds[i] == CAS:
            if unique:
                compared[i] = previous.get(k, NO_VALUE) if stale[i] else current
            if never_applied[i] or compared[i] != current:
                continue
            swapped[i] = True
        elif never_applied[i]:
            continue
        previous[k] = current
        state[k] = new[i] if kinds[i] == CAS else compared[i]
    a[:] = compared


def _times_to_event_indices(call: np.ndarray, ret: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Replace invocation and completion times by their ranks among all events."""
    n = len(call)
    times = np.concatenate([call, ret])
    order = np.argsort(times, kind="stable")
    rank = np.empty(2 * n, np.int64)
    rank[order] = np.arange(2 * n)
    return rank[:n].copy(), np.where(np.isfinite(ret), rank[n:], NEVER_COMPLETED)


def _make_one_read_stale(history: RegisterHistory, at: float) -> None:
    """Make one read return an overwritten value, after the fraction `at` of all reads."""
    reads = np.flatnonzero((history.f == READ) & (history.ret != NEVER_COMPLETED))
    for i in reads[int(len(reads) * at) :]:
        writes = (
            (history.key[:i] == history.key[i])
            & (history.f[:i] == WRITE)
            & (history.ret[:i] < history.call[i])
        )
        done = np.flatnonzero(writes)
        if len(done) < 4:
            continue
        last = done[np.argmax(history.call[done])]
        earlier = done[history.ret[done] < history.call[last]]
        if len(earlier):
            history.a[i] = history.a[earlier[np.argmax(history.ret[earlier])]]
            history.valid = False
            return
    raise ValueError("no read could be made stale")
