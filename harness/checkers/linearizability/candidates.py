"""Estimates which invalid keys have the clearest counterexamples, without shrinking any key.

The harm and the extent of a counterexample are known only after shrinking, which takes far longer
than deciding a key. The estimate looks at a few operations of each key. It sets the order in which
keys are shrunk, so it matters only if there are too many keys to shrink them all.
"""

from collections import Counter, deque
from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from harness.checkers.accesses import INSERTS, READS
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import KeyOutcome
from harness.checkers.linearizability.problem import OperationsByKey
from harness.checkers.ranking import Extent, Ranking
from harness.history.columns import OPEN
from harness.history.operations import Pair

MAX_SCANNED_OPS: Final = 32  # near the place where a key was refuted; also the writes to remember


class _Symptoms(NamedTuple):
    """Cheap facts about an invalid key. Keys that share them tend to show the same violation.

    Attributes:
        algorithm: The algorithm or rule that refuted the key.
        operation: The name of the operation with the incorrect reply.
        follows_fault: A fault was injected during the estimated counterexample.
        is_last: No later operation on the key was invoked.
        is_repeated: The key's last operation has the value of the incorrect reply.
        is_repaired: The key's last operation shows the contradicted write.
    """

    algorithm: str
    operation: str
    follows_fault: bool
    is_last: bool
    is_repeated: bool
    is_repaired: bool


def most_promising_first(
    keys: OperationsByKey,
    outcomes: Mapping[int, KeyOutcome],
    by_call: Mapping[int, Pair],
    ranking: Ranking,
) -> list[int]:
    """Return the numbers of the invalid keys in the order in which to shrink them.

    Keys with different symptoms take turns, each group with its smallest extent first. Thousands of
    short stale reads therefore do not hide one lost write with a longer span.
    """
    estimates = {k: _estimate(keys.of(k), each, by_call, ranking) for k, each in outcomes.items()}
    by_extent = sorted(outcomes, key=lambda k: estimates[k][0])
    turns: dict[int, int] = {}
    taken: Counter[_Symptoms] = Counter()
    for k in by_extent:
        _, symptoms = estimates[k]
        turns[k] = taken[symptoms]
        taken[symptoms] += 1
    return sorted(by_extent, key=turns.__getitem__)


def _estimate(
    entries: Sequence[Entry], outcome: KeyOutcome, by_call: Mapping[int, Pair], ranking: Ranking
) -> tuple[Extent, _Symptoms]:
    write, wrong = _suspects(entries, outcome)
    last = entries[-1]
    calls = {write.call, wrong.call}
    extent = ranking.extent([by_call[call] for call in calls])
    symptoms = _Symptoms(
        algorithm=outcome.how,
        operation=wrong.f,
        follows_fault=extent.faults > 0,
        is_last=wrong.call == last.call,
        is_repeated=last.value == wrong.value,
        is_repaired=_shows(_as_set(last.value), write),
    )
    return extent, symptoms


def _suspects(entries: Sequence[Entry], outcome: KeyOutcome) -> tuple[Entry, Entry]:
    """Guess the first operation of a key's counterexample, and its incorrect reply.

    The algorithms locate a violation by a few operations, by one operation, or not at all.
    """
    if outcome.core:
        indices = [_first_of_equal_reads(entries, index) for index in sorted(outcome.core)]
        located = [entries[index] for index in indices]
        _, wrong = _first_missed_write(located) or (None, located[-1])
        return located[0], wrong
    if outcome.stuck >= 0:
        nearby = entries[max(0, outcome.stuck - MAX_SCANNED_OPS) : outcome.stuck + MAX_SCANNED_OPS]
        previous = entries[max(0, outcome.stuck - 1)]
        return _first_missed_write(nearby) or (previous, entries[outcome.stuck])
    return _first_missed_write(entries) or (entries[0], entries[-1])


def _first_of_equal_reads(entries: Sequence[Entry], index: int) -> int:
    """Return the start of the series of equal reads that ends at `index`, which shrinking shows."""
    read, earliest = entries[index], max(0, index - MAX_SCANNED_OPS)
    while read.f in READS and index > earliest:
        previous = entries[index - 1]
        if (previous.f, previous.value) != (read.f, read.value):
            break
        index -= 1
    return index


def _first_missed_write(entries: Iterable[Entry]) -> tuple[Entry, Entry] | None:
    """Return (write, read) for the first read that seems to miss a recent acknowledged write."""
    writes: deque[Entry] = deque(maxlen=MAX_SCANNED_OPS)
    for e in entries:
        if e.ret == OPEN:
            continue
        if e.f not in READS:
            writes.append(e)
            continue
        reply = _as_set(e.value)
        acknowledged = [write for write in writes if write.ret < e.call]
        missed = [write for write in acknowledged if not _shows(reply, write)]
        if missed and missed[-1].f not in INSERTS and reply is not None:
            # In a register, a write hides its predecessors, and may be hidden by a concurrent one.
            sources = [write for write in acknowledged if _shows(reply, write)]
            missed = [write for write in missed if sources and sources[-1].ret < write.call]
        if missed:
            return missed[-1], e
    return None


def _as_set(reply: Hashable) -> Hashable:
    return frozenset(reply) if isinstance(reply, tuple) else reply


def _shows(reply: Hashable, write: Entry) -> bool:
    """Return whether a reply has the value of a write, alone or in a collection."""
    written = write.value
    if isinstance(written, tuple) and len(written) > 1:
        # A compare-and-set is (expected, new), and an insertion may be (element, result).
        written = written[1] if write.f.startswith("cas") else written[0]
    if isinstance(reply, frozenset):
        return written in reply
    if isinstance(reply, str) and isinstance(written, str) and write.f in INSERTS:
        return written in reply
    return reply == written
