"""Lists the histories that a file may have been if the last cell of its last row was longer."""

from collections.abc import Iterator, Sequence
from itertools import count, islice
from typing import Any, Final

from msgspec.structs import replace

from harness.checkers.history_files.cut_writes import (
    INSERTIONS,
    MAX_WRITES,
    is_register,
    uses_real_time,
)
from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.history_files.result import FileCheckResult
from harness.formats.cut_values import ANY, agrees
from harness.formats.field_names import READS
from harness.formats.last_lines import LastLine, Truncation
from harness.history.operations import Pair

_COUNTERS: Final = ("counter", "pn-counter", "g-counter")
_LATE_TIME: Final = 1 << 62  # also after the start of a cut row in another file


def longer_variants(
    line: LastLine, whole: FileCheckResult, shorter: FileCheckResult
) -> Iterator[HistoryUnderCheck] | None:
    """Return the variants that cover every longer cell; None if they cannot be listed.

    Args:
        whole: The result with the line.
        shorter: The result without the line.
    """
    subject, pairs = whole.subject, whole.recorded.pairs
    if subject is None or not line.cell or line.ends_inside_json:
        return None
    if not (positions := _extra_positions(pairs, shorter.recorded.pairs)):
        return None
    changes: list[tuple[int, Pair]] = []
    for at in positions:
        if line.role in ("end", "duration"):
            found = _with_latest_end(subject, pairs, at)
        elif line.role in ("value", "result") and line.truncation is Truncation.UNLIKELY:
            found = _with_longer_values(subject, pairs, at, line)
        else:
            return None
        if found is None or len(changes) + len(found) > MAX_WRITES:
            return None
        changes += [(at, pair) for pair in found]
    return (subject.variant([*pairs[:at], pair, *pairs[at + 1 :]]) for at, pair in changes)


def scalars(value: Any) -> Iterator[Any]:
    if isinstance(value, list):
        for part in value:
            yield from scalars(part)
    else:
        yield value


def _extra_positions(whole: Sequence[Pair], others: Sequence[Pair]) -> range:
    """Return the possible positions of the one operation that `others` lacks."""
    if len(whole) != len(others) + 1:
        return range(0)

    # Times count from the first start, so they do not identify the operations.
    def same(a: Pair, b: Pair) -> bool:
        return (a.invoke.process, a.invoke.f, a.value) == (b.invoke.process, b.invoke.f, b.value)

    size = len(others)
    before = next((at for at in range(size) if not same(whole[at], others[at])), size)
    after = next((at for at in range(size) if not same(whole[~at], others[~at])), size)
    positions = range(size - after, before + 1)
    # Among equal operations of a process, the start distinguishes all but the very first one.
    if len(positions) > 1 and all(
        a.invoke.time == b.invoke.time for a, b in zip(whole, others, strict=False)
    ):
        return positions[-1:]
    return positions


def _with_latest_end(
    subject: HistoryUnderCheck, pairs: Sequence[Pair], at: int
) -> list[Pair] | None:
    invoke, done = pairs[at].invoke, pairs[at].done
    if done is None:
        return []
    process = invoke.process
    if any(pair.invoke.process == process for pair in pairs[at + 1 :]):
        if not uses_real_time(subject.how.model):
            return None  # the overlap would split the session
        process = "last row"
    ops = [op for pair in pairs for op in (pair.invoke, pair.done) if op]
    index, time = max(op.index for op in ops) + 1, max(_LATE_TIME, *(op.time + 1 for op in ops))
    done = replace(done, process=process, index=index, time=time)
    return [Pair(replace(invoke, process=process), done)]


def _with_longer_values(
    subject: HistoryUnderCheck, pairs: Sequence[Pair], at: int, line: LastLine
) -> list[Pair] | None:
    if subject.has_transactions:
        return None

    def without_key(value: Any) -> Any:
        return value[-1] if subject.keyed and type(value) is list and len(value) == 2 else value

    pair, model = pairs[at], subject.how.model
    own, has_argument = without_key(pair.value), without_key(pair.invoke.value) is not None
    if pair.done is None or str(own) != line.cell or (has_argument and line.role == "result"):
        return None
    initial = [subject.how.initial, *(subject.how.initial_per_key or {}).values()]
    if model in _COUNTERS:
        # A read is limited by the amounts alone, and an amount also by the reads.
        terms = [without_key(p.value) for p in pairs if has_argument or p.invoke.f not in READS]
        numbers = [each for each in scalars([initial, terms]) if each is not None]
        if not all(type(each) is int for each in (own, *numbers)):
            return None
        values: list[Any] = [*islice(_longer_integers(own, sum(map(abs, numbers))), MAX_WRITES + 1)]
    elif (is_register(subject) or model in INSERTIONS) and pair.invoke.f != "size":
        seen = dict.fromkeys(
            each
            for each in scalars([initial, [without_key(p.value) for p in pairs]])
            if not isinstance(each, dict) and each != own and agrees(line.cell + ANY, each)
        )
        values = [*seen, line.cell + ANY]  # the last one stands for any value that occurs nowhere
    else:
        return None
    keyed = [[pair.value[0], each] if subject.keyed else each for each in values]
    return [
        Pair(
            replace(pair.invoke, value=v) if has_argument else pair.invoke,
            replace(pair.done, value=v),
        )
        for v in keyed
    ]


def _longer_integers(prefix: int, limit: int) -> Iterator[int]:
    """Yield the integers that extend `prefix`, up to the first whose magnitude exceeds `limit`."""
    for digits in count(1) if prefix else ():
        for magnitude in range(abs(prefix) * 10**digits, (abs(prefix) + 1) * 10**digits):
            yield magnitude if prefix > 0 else -magnitude
            if magnitude > limit:
                return
