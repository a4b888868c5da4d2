"""Reads the initial values that the user passed, and compares them with a history."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from harness.checkers.accesses import Access, accesses
from harness.errors import HistoryError, UsageError
from harness.history.columns import freeze, split_key_value
from harness.history.compressed import read_decompressed
from harness.history.operations import Pair
from harness.inputs.files import MAX_DATA_BYTES, limit_json_items
from harness.models.initial import PerKey, initial_of, key_name

if TYPE_CHECKING:
    from harness.checkers.history_files.loading import HistoryUnderCheck

MAX_LISTED_KEYS: Final = 5  # keys that a warning names
MAX_EARLY_READS: Final = 50  # reads of each key that are searched for its initial value


def read_per_key(argument: str) -> dict[str, Any]:
    """Parse the argument of --initial-per-key: a JSON object, or the path of a file with one.

    Raises `UsageError`.
    """
    is_inline = argument.lstrip().startswith("{")
    try:
        text: str | bytes = argument
        if not is_inline:
            text = limit_json_items(read_decompressed(Path(argument), MAX_DATA_BYTES), argument)
        return msgspec.json.decode(text, type=dict[str, Any])
    except OSError as e:
        raise UsageError(f"--initial-per-key: cannot read {argument}: {e.strerror}") from e
    except (HistoryError, msgspec.DecodeError, UnicodeError, RecursionError) as e:
        raise UsageError(
            f'--initial-per-key: expected a JSON object such as {{"x": 10}}, or a file that '
            f"contains one: {e}"
        ) from e


def unused_keys_warnings(initial: PerKey, keys: Iterable[Hashable]) -> list[str]:
    """Return a warning if --initial-per-key lists keys that are not among the history's `keys`."""
    used = dict.fromkeys(map(key_name, keys))
    unused = [name for name in initial.values if name not in used]
    if not unused:
        return []
    return [
        f"--initial-per-key lists keys that are not in the history: {_format_key_list(unused)}; "
        f"the history has {_format_key_list([*used]) or 'no keys'}"
    ]


def _format_key_list(names: Sequence[str]) -> str:
    more = f" and {len(names) - MAX_LISTED_KEYS} more" if len(names) > MAX_LISTED_KEYS else ""
    return ", ".join(names[:MAX_LISTED_KEYS]) + more


def apparent_initial_values(
    subject: HistoryUnderCheck, pairs: Sequence[Pair]
) -> dict[str | None, Any]:
    """Guess initial values from each key's first read that no earlier write explains.

    The result is by `key_name`, or has the key None if the history has no keys.
    """
    writes: dict[str | None, list[tuple[Pair, Access]]] = defaultdict(list)
    first_written: dict[tuple[str | None, Hashable], int] = {}  # by a register's key and value
    reads, failed, overwritten = [], set(), set()
    for pair in pairs:
        for key, access in _accesses_by_key(subject, pair):
            if access.read and pair.type == "ok":
                # A client that has overwritten a key no longer reads its initial value, unless
                # that is a default such as 0, to which a faulty database may fall back.
                if not access.value or (pair.invoke.process, key) not in overwritten:
                    reads.append((pair.outcome.index, key, access.value))
            # A read of an aborted transaction's value is an anomaly of its own, whereas failed
            # single operations often repeat a few values.
            elif not access.read and (pair.type != "fail" or subject.has_transactions):
                writes[key].append((pair, access))
                if not access.collection:
                    first_written.setdefault((key, freeze(access.value)), pair.invoke.index)
                    if pair.type == "ok":
                        overwritten.add((pair.invoke.process, key))
            elif not access.read:
                failed.add((key, freeze(access.value)))
    found: dict[str | None, Any] = {}
    tried, timed = Counter[str | None](), subject.form.timed
    for end, key, value in reads:
        tried[key] += 1
        if key in found or tried[key] > MAX_EARLY_READS:
            continue
        # One write explains nearly every read, which then needs no pass over the key's writes.
        written_at = first_written.get((key, freeze(value)))
        if written_at is None or (timed and written_at >= end):
            earlier = [each for p, each in writes[key] if p.invoke.index < end or not timed]
            rest = _unwritten_part(value, earlier)
            # The failed write explains its value better, unless that is a default such as 0.
            is_dirty = bool(rest) and (key, freeze(value)) in failed
            if not is_dirty and freeze(rest) not in (None, (), initial_of(subject.initial, key)):
                found[key] = rest
    return found


def _unwritten_part(value: Any, writes: Sequence[Access]) -> Any:
    """Return what writes leave unexplained of a register, counter or collection, or None."""
    written = {freeze(each.value) for each in writes}
    if not any(each.collection for each in writes):
        return None if freeze(value) in written else value
    if isinstance(value, list):
        return [each for each in value if freeze(each) not in written]
    if all(type(each) is int for each in (value, *written)):
        # A sum that is too low suggests lost increments, and not a negative initial value.
        return max(0, value - sum(each.value for each in writes)) or None
    return None


def _accesses_by_key(subject: HistoryUnderCheck, pair: Pair) -> Iterator[tuple[str | None, Access]]:
    keyed = subject.how.independent if subject.has_transactions else subject.keyed
    key, value = (
        split_key_value(pair.invoke, pair.value) if keyed and pair.value else (None, pair.value)
    )
    for access in accesses(pair.invoke.f, value, opaque=not subject.has_transactions):
        names = [key_name(freeze(each)) for each in (key, access.part) if each is not None]
        yield "/".join(names) if names else None, access
