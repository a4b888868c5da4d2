"""Finds the value that a read of a counterexample lacks, and whether it is stale or lost."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any, Final, NamedTuple

from harness.checkers.accesses import INSERTS, OVERWRITES, REMOVALS, Access, element_of
from harness.checkers.linearizability.actions import shown_value
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.key_history import KeyHistory, end, start
from harness.history.columns import OPEN, freeze
from harness.models.bank import TRANSFERS

MAX_READS_TRIED: Final = 20  # of a counterexample, which is large if shrinking ran out of budget


class Missing(NamedTuple):
    """`first` had written, read or removed a value before `wrong` began, which does not show that.

    Attributes:
        known: What `first` did, with the value that is missing.
        seen: What `wrong` returned instead.
        returned_by: An operation that was invoked after `wrong`, and shows the value.
        may_be_lost: No such operation shows the value or might show it.
        is_lost: Besides, the last reply about the key is a read with the same fault, which no other
            operation explains. For a register that must be a later read than `wrong`, because the
            next write hides whether a single read was only stale.
    """

    first: Entry
    wrong: Entry
    known: Access
    seen: Access
    returned_by: Entry | None = None
    may_be_lost: bool = False
    is_lost: bool = False


def missing_value(
    history: KeyHistory, core: Sequence[Entry], prefer: Sequence[Any] = ()
) -> Missing | None:
    """Return the value that a read of a counterexample lacks, if there is one. `prefer`: the
    (part, value) to choose if several are missing."""
    done = sorted((e for e in core if end(e) != OPEN), key=start, reverse=True)
    reads = (e for e in done if any(each.read for each in history.accesses(e)))
    for wrong in islice(reads, MAX_READS_TRIED):
        earlier = sorted((e for e in done if end(e) < start(wrong)), key=end, reverse=True)
        found = [
            each
            for seen in history.accesses(wrong)
            if seen.read and (each := _lacking(history, core, wrong, seen, earlier))
        ]
        if found:
            preferred = (m for m in found if (m.known.part, m.known.value) in prefer)
            return _with_later_replies(history, next(preferred, found[0]))
    return None


def _lacking(
    history: KeyHistory, core: Sequence[Entry], wrong: Entry, seen: Access, earlier: Sequence[Entry]
) -> Missing | None:
    """`earlier`: the operations that ended before `wrong` began, the last one first."""
    is_list = seen.collection and not history.is_text
    present = frozenset(map(freeze, seen.value)) if is_list else seen.value
    for first in earlier:
        for known in reversed([*history.accesses(first)]):
            if known.part != seen.part:
                continue
            if not seen.collection:
                is_older = _is_older(history, core, seen, known, first)
                return Missing(first, wrong, known, seen) if is_older else None
            values = known.value if known.read and is_list else [known.value]
            for value in reversed(values) if known.collection else ():
                if (freeze(value) in present) == known.removed:
                    found = Missing(first, wrong, known._replace(value=value), seen)
                    before = (e for e in core if start(e) < end(wrong))
                    if not any(_may_undo(history, e, found) for e in before):
                        return found
    return None


def _may_undo(history: KeyHistory, e: Entry, found: Missing) -> bool:
    """Return whether an operation may have undone what `first` did to an element."""
    known = found.known
    if start(e) == start(found.first) or end(e) < start(found.first):
        return False
    if known.removed:
        return (known.part, freeze(known.value)) in history.writes(e)
    if e.f not in REMOVALS:
        return e.f in OVERWRITES
    value = shown_value(e)
    if end(e) == OPEN:
        return value is None or element_of(value) == known.value
    return bool(element_of(value) == known.value) and _result(value) is not False


def _is_older(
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
        if all(any(end(e) < start(other) for other in writers) for e in newer):
            return False  # the earlier read is the one with the older value
    if all(end(e) < start(first) for e in writers):
        return True
    # The only write of a value has taken effect once the value was read, even if it is pending.
    was_read = any(seen in history.accesses(e) for e in core if end(e) < start(first))
    return was_read and len(writers) == 1 and seen.value is not None


def _with_later_replies(history: KeyHistory, found: Missing) -> Missing:
    known, wrong = found.known, found.wrong
    # A removal shows by the absence of the element, so any read may show it.
    candidates = (
        (history.with_pair(e) for e in history.entries if e.call > wrong.call)
        if known.removed
        else history.mentioning(known.value, wrong, wrong.call)
    )
    may_be_lost = True
    for e in (each for each in candidates if end(each) != OPEN):
        shows = _shows(history, e, known)
        if shows:
            return found._replace(returned_by=e)
        may_be_lost = may_be_lost and shows is not None
    return found._replace(may_be_lost=may_be_lost, is_lost=may_be_lost and _lasts(history, found))


def _shows(history: KeyHistory, e: Entry, known: Access) -> bool | None:
    """Return whether a reply shows the effect of an access; None if it is not understood."""
    value = shown_value(e)
    found = [each for each in history.accesses(e) if each.part == known.part]
    for each in found:
        if each.read and each.collection and known.collection:
            return (known.value in each.value) != known.removed
        if each.read:
            return bool(each.value == known.value)
    if e.f in REMOVALS or e.f in ("contains", "any"):
        is_present = _result(value) is not False
    elif e.f == "add" and isinstance(_result(value), bool):
        is_present = not _result(value)
    else:
        return False if found or known.part is not None or e.f in TRANSFERS else None
    return bool(element_of(value) == known.value) and is_present != known.removed


def _lasts(history: KeyHistory, found: Missing) -> bool:
    """Return whether the fault of the wrong read lasts to the end of the history."""
    last = next(
        _replies_from_the_end(history, found), found.seen if found.known.collection else None
    )
    if last is None or not last.read:
        return False
    if not found.known.collection:
        again = history.writers(last.part, last.value, found.wrong)
        return bool(last.value == found.seen.value) and all(
            end(e) < start(found.wrong) for e in again
        )
    undoing = OVERWRITES | (INSERTS if found.known.removed else REMOVALS)
    later = (history.with_pair(e) for e in history.entries if e.f in undoing)
    return not any(_may_undo(history, e, found) for e in later)


def _replies_from_the_end(history: KeyHistory, found: Missing) -> Iterator[Access]:
    """Yield the accesses after the wrong read whose replies depend on the state of its object."""
    for entry in reversed(history.entries):
        if entry.call <= found.wrong.call:
            return
        if entry.known and end(e := history.with_pair(entry)) != OPEN:
            has_length = e.f in INSERTS and type(_result(shown_value(e))) is int
            for each in history.accesses(e):
                if each.part == found.seen.part and (each.read or has_length):
                    yield each


def _result(value: Any) -> Any:
    """Return the result of an operation on one element, whose value is [element, result]."""
    return value[1] if isinstance(value, list) and len(value) == 2 else None
