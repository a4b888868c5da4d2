"""Finds the value that makes a read in a counterexample incorrect.

A missing value is either stale or lost. An extra value is either a duplicate, or a value that no
successful write produced.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice, takewhile
from typing import Any, Final, NamedTuple

from harness.checkers.accesses import INSERTS, OVERWRITES, READS, REMOVALS, Access, element_of
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.key_history import (
    KeyHistory,
    as_text,
    completion_index,
    invocation_index,
)
from harness.checkers.linearizability.operation_text import shown_value
from harness.checkers.linearizability.prefixes import Prefix
from harness.history import Pair
from harness.history.columns import OPEN, freeze
from harness.history.values.keyed_values import payload_of
from harness.models.bank import TRANSFERS
from harness.models.base import StringModel

# reads inspected per counterexample, which can be large if shrinking ran out of budget
MAX_READS_TRIED: Final = 20


class MissingValue(NamedTuple):
    """A read that fails to show an earlier write, read or removal of a value.

    Attributes:
        first: The operation that completed before `wrong` was invoked.
        wrong: The incorrect read.
        known: The access by `first`, with the value that is missing.
        seen: The access by `wrong`, with the value that it returned instead.
        may_be_lost: No later operation shows the value or might show it, and no overwrite explains
            its absence.
        is_lost: `may_be_lost` holds, and the last reply about the key is a read with the same
            error, which no other operation explains. For a register, that must be a later read than
            `wrong`, because the next write hides whether a single read was only stale.
    """

    first: Entry
    wrong: Entry
    known: Access
    seen: Access
    may_be_lost: bool = False
    is_lost: bool = False


def find_missing_value(
    history: KeyHistory, core: Sequence[Entry], prefer: Sequence[Any] = ()
) -> MissingValue | None:
    """Return a value that a read in the counterexample `core` is missing, or None.

    Args:
        prefer: The (key within a transaction, value) pairs to choose first if several values are
            missing.
    """
    done = sorted(
        (e for e in core if completion_index(e) != OPEN), key=invocation_index, reverse=True
    )
    reads = (e for e in done if any(each.read for each in history.accesses(e)))
    for wrong in islice(reads, MAX_READS_TRIED):
        earlier = sorted(
            (e for e in done if completion_index(e) < invocation_index(wrong)),
            key=completion_index,
            reverse=True,
        )
        found = [
            each
            for seen in history.accesses(wrong)
            if seen.read and (each := _find_missing_effect(history, core, wrong, seen, earlier))
        ]
        if found:
            preferred = (m for m in found if (m.known.part, m.known.value) in prefer)
            return _with_later_replies(history, next(preferred, found[0]))
    return None


def find_overwritten_value(
    history: KeyHistory, core: Sequence[Entry], prefixes: Sequence[Prefix]
) -> MissingValue | None:
    """Find a stale read of a register whose writes overlap, so that real time does not order them.

    The read is stale if the other operations have a legal order in which its value was overwritten
    before it began.
    """
    for prefix in prefixes if history.is_register else ():
        ordered = {e.call for e in prefix.order}
        left = [e for e in core if e.call not in ordered and completion_index(e) != OPEN]
        seen = next(history.accesses(left[0]), None) if len(left) == 1 else None
        if seen is None or not seen.read:
            continue
        states = [(e, each) for e in prefix.order for each in history.accesses(e)]
        began = invocation_index(left[0])
        while states and completion_index(states[-1][0]) > began:
            states.pop()
        values = [each.value for _, each in states]
        if seen.value in values and values[-1] not in (seen.value, None):
            first, known = states[-1]
            return _with_later_replies(history, MissingValue(first, left[0], known, seen))
    return None


def _find_missing_effect(
    history: KeyHistory, core: Sequence[Entry], wrong: Entry, seen: Access, earlier: Sequence[Entry]
) -> MissingValue | None:
    """Return the earlier write, read or removal that the read `wrong` contradicts.

    `seen` is the result of that read. `earlier` has the operations that completed before `wrong`
    was invoked, the latest first.
    """
    is_list = seen.collection and not history.is_text
    present = frozenset(map(freeze, seen.value)) if is_list else seen.value
    for first in earlier:
        for known in reversed([*history.accesses(first)]):
            if known.part != seen.part:
                continue
            if not seen.collection:
                is_older = _is_older_value(history, core, seen, known, first)
                return MissingValue(first, wrong, known, seen) if is_older else None
            values = known.value if known.read and is_list else [known.value]
            for value in reversed(values) if known.collection else ():
                if (freeze(value) in present) == known.removed:
                    found = MissingValue(first, wrong, known._replace(value=value), seen)
                    before = (e for e in core if invocation_index(e) < completion_index(wrong))
                    if not any(_may_undo(history, e, found) for e in before):
                        return found
    return None


def _may_undo(history: KeyHistory, e: Entry, found: MissingValue) -> bool:
    """Return whether `e` may have undone the insertion or removal that `found.first` made."""
    known = found.known
    if invocation_index(e) == invocation_index(found.first) or completion_index(
        e
    ) < invocation_index(found.first):
        return False
    if known.removed:
        return (known.part, freeze(known.value)) in history.writes(e)
    if e.f not in REMOVALS:
        return e.f in OVERWRITES
    value = shown_value(e)
    if completion_index(e) == OPEN:
        return value is None or element_of(value) == known.value
    return bool(element_of(value) == known.value) and _element_operation_result(value) is not False


def _is_older_value(
    history: KeyHistory, core: Sequence[Entry], seen: Access, known: Access, first: Entry
) -> bool:
    """Return whether a register had the value `seen` only before it had the value `known`."""
    if known.value == seen.value or known.value is None:
        return False
    if seen.value is None and known.collection:  # transactions read None from an empty list
        return not known.read
    if known.collection or not (history.is_register or seen.part is not None):
        return False
    writers = [e for e in core if (seen.part, freeze(seen.value)) in history.writes(e)]
    if known.read:
        newer = [e for e in core if (known.part, freeze(known.value)) in history.writes(e)]
        if all(
            any(completion_index(e) < invocation_index(other) for other in writers) for e in newer
        ):
            return False  # the earlier read, not this read, returned the older value
    if all(completion_index(e) < invocation_index(first) for e in writers):
        return True
    # A value's only write has taken effect once the value is read, even if the write is in flight.
    was_read = any(
        seen in history.accesses(e) for e in core if completion_index(e) < invocation_index(first)
    )
    return was_read and len(writers) == 1 and seen.value is not None


def _with_later_replies(history: KeyHistory, found: MissingValue) -> MissingValue:
    """Use the replies after the incorrect read to decide whether the value is stale or lost."""
    known, wrong = found.known, found.wrong
    # A removal is visible as the absence of the element, so any read may show it.
    candidates = (
        (history.with_pair(e) for e in history.entries if e.call > wrong.call)
        if known.removed
        else history.operations_involving(known.value, wrong, wrong.call)
    )
    may_be_lost = True
    for e in (each for each in candidates if completion_index(each) != OPEN):
        shows = _reply_shows_effect(history, e, known)
        if shows:
            return found
        may_be_lost = may_be_lost and shows is not None
    may_be_lost = may_be_lost and (known.collection or not _may_be_overwritten(history, found))
    return found._replace(
        may_be_lost=may_be_lost, is_lost=may_be_lost and _is_still_missing_at_end(history, found)
    )


def _may_be_overwritten(history: KeyHistory, found: MissingValue) -> bool:
    """Return whether a register's missing value may have been replaced by an ordinary write.

    A stale read then explains the counterexample, and nothing need be lost. That is the case if the
    incorrect read or a later read returned a value that may have replaced the missing one in time.
    """
    known, wrong = found.known, found.wrong
    earliest = next(_writes_of_missing_value(history, found), None)
    if earliest is None:
        return False
    values = _values_read_from_wrong_read_on(history, found)
    for other in history.possible_writers(values, wrong, since=earliest):
        if invocation_index(other) >= completion_index(wrong):
            break
        if completion_index(other) < invocation_index(earliest):
            continue
        for part, value in history.writes(other):
            if part != known.part or value not in values:
                continue
            is_in_time = value == values[0] or completion_index(other) < invocation_index(wrong)
            if is_in_time and _may_follow_missing_value(history, found, other, value, earliest):
                return True
    return False


def _writes_of_missing_value(history: KeyHistory, found: MissingValue) -> Iterator[Entry]:
    """Yield the operations that may have written the missing value, in order of invocation."""
    known, first = found.known, found.first
    writes = history.writers(known.part, known.value, found.wrong) if known.read else [first]
    return takewhile(lambda e: invocation_index(e) < completion_index(first), writes)


def _values_read_from_wrong_read_on(history: KeyHistory, found: MissingValue) -> list[Hashable]:
    """Return the value of the incorrect read, and the first other values of later reads."""
    values = [freeze(found.seen.value)]
    for e in history.replies_after(found.wrong):
        for each in reversed([*history.accesses(e)]):
            if each.read and each.part == found.seen.part and freeze(each.value) not in values:
                values.append(freeze(each.value))
        if len(values) >= MAX_READS_TRIED:
            break
    return values[:MAX_READS_TRIED]


def _may_follow_missing_value(
    history: KeyHistory, found: MissingValue, other: Entry, value: Hashable, earliest: Entry
) -> bool:
    """Return whether the write `other` of `value` may have taken effect after the missing value.

    Args:
        earliest: The first of `_writes_of_missing_value`.
    """
    read = found.seen._replace(value=value)
    # A compare-and-set follows the write of the value that it expected. Of the remaining writes of
    # the missing value, the first is the easiest to follow.
    writes = chain([earliest], _writes_of_missing_value(history, found))
    write = next((e for e in writes if read not in history.accesses(e)), None)
    if write is None or completion_index(other) < invocation_index(write):
        return False
    # A value's only write has taken effect once the value is read, even if it is in flight.
    began = invocation_index(write)
    involved = history.operations_involving(value, found.wrong)
    was_read = any(
        completion_index(e) < began and read in history.accesses(e)
        for e in takewhile(lambda e: invocation_index(e) < began, involved)
    )
    return not was_read or _only_writer(history, found.known.part, value, found.wrong) is None


def _only_writer(history: KeyHistory, part: Any, value: Any, reader: Entry) -> Entry | None:
    """Return the operation that wrote a value, or None unless it was written exactly once."""
    writers = [*islice(history.writers(part, value, reader), 2)]
    return writers[0] if len(writers) == 1 else None


def _reply_shows_effect(history: KeyHistory, e: Entry, known: Access) -> bool | None:
    """Return whether the reply to `e` reflects the earlier write, read or removal `known`.

    Returns None if the reply is not understood, and so might show the effect.
    """
    value = shown_value(e)
    found = [each for each in history.accesses(e) if each.part == known.part]
    for each in found:
        if each.read and each.collection and known.collection:
            return (known.value in each.value) != known.removed
        if each.read:
            return bool(each.value == known.value)
    if e.f in REMOVALS or e.f in ("contains", "any"):
        is_present = _element_operation_result(value) is not False
    elif e.f == "add" and isinstance(_element_operation_result(value), bool):
        is_present = not _element_operation_result(value)
    else:
        return False if found or known.part is not None or e.f in TRANSFERS else None
    return bool(element_of(value) == known.value) and is_present != known.removed


def _is_still_missing_at_end(history: KeyHistory, found: MissingValue) -> bool:
    """Return whether the error of the wrong read persists to the end of the history."""
    last = next(
        _later_accesses_in_reverse(history, found), found.seen if found.known.collection else None
    )
    if last is None or not last.read:
        return False
    if not found.known.collection:
        again = history.writers(last.part, last.value, found.wrong, since=found.wrong)
        return bool(last.value == found.seen.value) and all(
            completion_index(e) < invocation_index(found.wrong) for e in again
        )
    undoing = OVERWRITES | (INSERTS if found.known.removed else REMOVALS)
    later = (history.with_pair(e) for e in history.entries if e.f in undoing)
    return not any(_may_undo(history, e, found) for e in later)


def _later_accesses_in_reverse(history: KeyHistory, found: MissingValue) -> Iterator[Access]:
    """Yield, latest first, what operations after the incorrect read reveal of the object.

    These are its reads, and the insertions that returned a length.
    """
    for e in history.last_replies_after(found.wrong):
        has_length = e.f in INSERTS and type(_element_operation_result(shown_value(e))) is int
        for each in history.accesses(e):
            if each.part == found.seen.part and (each.read or has_length):
                yield each


def _element_operation_result(value: Any) -> Any:
    """Return the result of an operation on one element, whose value is [element, result]."""
    return value[1] if isinstance(value, list) and len(value) == 2 else None


MAX_DUPLICATES_TRIED: Final = 20  # each candidate duplicate costs one pass over the history


class DuplicateValue(NamedTuple):
    """The read `wrong` returned a value `times` times, although only `first` inserted it."""

    first: Entry
    wrong: Entry
    part: Any
    value: Any
    times: int


class UnwrittenValue(NamedTuple):
    """A value that a read returned although every write of it had failed or not yet begun.

    Attributes:
        value: The value.
        is_element: Whether the value is only one element of the read's result.
        write: A failed write of the value, or else the first write after the read, if any.
    """

    value: Any
    is_element: bool
    write: Pair | None


def find_duplicate_value(history: KeyHistory, core: Sequence[Entry]) -> DuplicateValue | None:
    """Return an element that a read returned several times although it was inserted once."""
    repeated = (
        (wrong, seen.part, value, times)
        for wrong in reversed(core)
        for seen in (history.accesses(wrong) if completion_index(wrong) != OPEN else ())
        if seen.read and seen.collection
        for value, times in Counter(map(freeze, _split_into_elements(history, seen.value))).items()
        if times > 1
    )
    for wrong, part, value, times in islice(repeated, MAX_DUPLICATES_TRIED):
        writer = _only_writer(history, part, value, wrong)
        if writer is not None and (not history.is_text or writer.f in INSERTS):
            return DuplicateValue(writer, wrong, part, value, times)
    return None


def find_unwritten_value(
    history: KeyHistory, core: Sequence[Entry], read: Entry
) -> UnwrittenValue | None:
    """Return a value that `read` returned and that no write explains, or None.

    The counterexample `core` supplies the suspects. Shrinking may have dropped their writes, so
    each suspect is then looked up among all attempted writes of the key.
    """
    seen = next(history.accesses(read), None)
    if seen is None or not _is_successful_read_of_key(read, seen):
        return None
    returned = _values_needing_a_write(history, read, seen)
    suspects = _unexplained_by_core(history, core, read, returned)
    if not suspects:
        return None
    if isinstance(history.initial, str):
        return _find_unwritten_substring(history, read, seen)
    if len(suspects) == 1:  # a search for one value may avoid decoding the whole history
        return _unwritten(suspects[0], seen, read, history.attempted_writes(suspects[0], read))
    return _first_unwritten(suspects, seen, read, _attempts_by_value(history, read))


def _is_successful_read_of_key(read: Entry, seen: Access) -> bool:
    """Return whether `read` returned the whole key's value, and not a part as in a transaction."""
    return read.f in READS and seen.part is None and completion_index(read) != OPEN


def _values_needing_a_write(history: KeyHistory, read: Entry, seen: Access) -> list[Any]:
    """Return the values in a read's result that can only have come from a write."""
    if seen.collection and not history.is_text:  # consider only the elements that shrinking kept
        in_core = frozenset(read.value if isinstance(read.value, tuple) else ())
        return [each for each in seen.value if freeze(each) in in_core]
    if history.is_register or history.is_text:
        return [seen.value]
    return []  # other models return computed values, such as sums and tokens


def _unexplained_by_core(
    history: KeyHistory, core: Sequence[Entry], read: Entry, values: Iterable[Any]
) -> list[Any]:
    """Return the values that are neither initial nor written in `core` before `read` completed."""
    earlier = (e for e in core if invocation_index(e) < completion_index(read))
    written = {value for e in earlier for _, value in history.writes(e)}
    return [v for v in values if freeze(v) not in written and not _is_initial(history, v)]


def _attempts_by_value(history: KeyHistory, read: Entry) -> dict[Hashable, list[Pair]]:
    """Return all attempted writes of the key that `read` reads, by their frozen value."""
    attempts: dict[Hashable, list[Pair]] = {}
    for pair in history.attempts():
        for value in history.written_values(pair, read):
            attempts.setdefault(value, []).append(pair)
    return attempts


def _find_unwritten_substring(
    history: KeyHistory, read: Entry, seen: Access
) -> UnwrittenValue | None:
    """Like `find_unwritten_value`, for a string, which may be composed of several writes."""
    attempts = _attempts_by_value(history, read)
    count, pieces = _count_concatenations(as_text(seen.value), _possible_pieces(history, read))
    if count > 1:  # with several ways to split the string, no single write can be blamed
        return None
    # A string that cannot be split into writes is suspect as a whole.
    suspects = [each for each in pieces if each != history.initial] if count == 1 else [seen.value]
    by_text = {as_text(value): pairs for value, pairs in attempts.items()}
    return _first_unwritten(suspects, seen, read, by_text)


def _possible_pieces(history: KeyHistory, read: Entry) -> list[str]:
    """Return the strings of which a read's result may be composed; none if no client appends.

    Failed writes are included, because a faulty server may have applied them.
    """
    failed = (pair for pair in history.attempts() if pair.type == "fail")
    tried = [as_text(payload_of(p.invoke) if read.keyed else p.invoke.value) for p in failed]
    if not any(pair.invoke.f in INSERTS for pair in history.attempts()):
        return []
    return [*_written_strings(history), *tried]


def _first_unwritten(
    values: Iterable[Any], seen: Access, read: Entry, attempts: Mapping[Any, Sequence[Pair]]
) -> UnwrittenValue | None:
    """Return the first of `values` that none of its `attempts` can have written before `read`."""
    found = (_unwritten(value, seen, read, attempts.get(freeze(value), [])) for value in values)
    return next(filter(None, found), None)


def _unwritten(
    value: Any, seen: Access, read: Entry, attempts: Iterable[Pair]
) -> UnwrittenValue | None:
    """Return the value if all `attempts` to write it failed or began after `read`, else None.

    The attempts must be in order of invocation.
    """
    first = None
    for pair in attempts:
        first = first or pair
        if pair.invoke.index >= completion_index(read):
            break
        if pair.type != "fail":
            return None
    return UnwrittenValue(value, as_text(value) != as_text(seen.value), first)


def _is_initial(history: KeyHistory, value: Any) -> bool:
    initial = history.initial
    if isinstance(initial, tuple | frozenset) and not history.is_register:
        return freeze(value) in initial
    if isinstance(history.model, StringModel):
        return value is None or as_text(value) == as_text(initial)
    return freeze(value) in (None, initial)


def _split_into_elements(history: KeyHistory, value: Any) -> Sequence[Any]:
    """Return the elements of a list, or the written pieces of a string if they are unambiguous."""
    if not history.is_text:
        return list(value)
    count, pieces = _count_concatenations(value, _written_strings(history))
    return pieces if count == 1 else []


def _written_strings(history: KeyHistory) -> list[str]:
    return [history.initial, *(as_text(e.value) for e in history.entries if e.f not in READS)]


def _count_concatenations(text: str, strings: Iterable[str]) -> tuple[int, list[str]]:
    """Count the ways to build `text` from `strings`. Return (count, capped at 2; one such way)."""
    usable = set(strings) - {""}
    lengths = sorted({len(each) for each in usable})
    # both indexed by the length of a prefix
    ways, last = [1] + [0] * len(text), [0] * (len(text) + 1)
    for begin in (i for i in range(len(text)) if ways[i]):
        for stop in (begin + n for n in lengths if begin + n <= len(text)):
            if text[begin:stop] in usable:
                ways[stop], last[stop] = min(2, ways[stop] + ways[begin]), begin
    pieces, stop = [], len(text) if ways[-1] else 0
    while stop:
        pieces.append(text[last[stop] : stop])
        stop = last[stop]
    return ways[-1], pieces[::-1]
