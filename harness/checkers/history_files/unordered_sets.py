"""The reading of a history file in which a set, such as EDN's #{9 2}, gives no order.

Readers turn a set into a list. If a list, queue or log is valid with that order, some order of the
elements fits. A violation, however, must remain without the results that were sets. The readers do
not record which lists were sets, so the file's text is searched for them after a violation.
"""

import re
from collections.abc import Callable, Collection, Hashable, Iterator, Sequence
from contextlib import suppress
from itertools import filterfalse
from pathlib import Path
from typing import Any, Final

from harness.checkers.history_files.sufficient_data import without_key
from harness.formats import Format, edn, scalars, tables
from harness.formats.completions import is_transaction
from harness.formats.field_names import READS
from harness.formats.layout import AlternativeMapping, Assumption, assuming
from harness.formats.lazy_history import map_or_read
from harness.formats.text import read_text
from harness.history.columns import freeze
from harness.history.operations import NEMESIS, Pair

READING: Final = AlternativeMapping(
    assuming(Assumption.SETS_ARE_UNORDERED),
    "a result is a set, which does not show the order of its elements; record it as a list, or "
    "check a model without order, such as set (with --operation append=add) or unordered-queue",
    is_likely=True,
    affects_valid=False,
)
_ORDERED_UPDATES: Final = frozenset({"append", "enqueue", "push", "send", "poll"})
_STRING: Final = r'"(?:[^"\\]|\\.)*+"'
_BRACES: Final = rf'\{{(?:{_STRING}|[^{{}}"]|NESTED)*+\}}'
_SET: Final = re.compile(
    "#" + _BRACES.replace("NESTED", _BRACES.replace("NESTED", _BRACES.replace("|NESTED", "")))
)
_DRAINED_SET: Final = re.compile(rb"^(?=.*drain).*#\{", re.MULTILINE)

Files = Sequence[tuple[Path, Format]]


def has_doubt(
    files: Files, pairs: Callable[[], Sequence[Pair]], names: Collection[str], *, keyed: bool
) -> bool:
    """Return whether a set stands where a model may expect an order."""
    if not any(f.lower() in _ORDERED_UPDATES or f.startswith("txn") for f in names):
        return False
    files = [each for each in files if _may_have_sets(*each)]
    removes = "dequeue" in names or "pop" in names
    if removes and any(_DRAINED_SET.search(map_or_read(path)[0]) for path, _ in files):
        return True  # `HistoryBuilder` has the other reading of a drain
    sets = _sets_in(files)
    return bool(sets) and any(_results(pairs(), sets, keyed))


def remove_results(files: Files, pairs: Sequence[Pair], *, keyed: bool) -> None:
    """Make the results that were sets unknown, in place."""
    sets = _sets_in([each for each in files if _may_have_sets(*each)])
    for pair, steps in [*_results(pairs, sets, keyed)]:
        if not steps:
            pair.outcome.type, pair.outcome.value = "info", pair.invoke.value
        for op in (pair.invoke, pair.outcome) if steps else ():
            old = without_key(op.value, keyed=keyed)
            new = [step for at, step in enumerate(old) if at not in steps]
            op.value = new if old is op.value else [op.value[0], new]


def _may_have_sets(path: Path, form: Format) -> bool:
    start = b"{" if form.suffix == ".csv" else b"#{"
    return form.suffix not in (".json", ".jsonl") and map_or_read(path)[0].find(start) >= 0


def _sets_in(files: Files) -> set[Hashable]:
    """Return the sets of several elements, as the readers convert them."""
    found = []
    for path, form in files:
        if form.suffix == ".csv":
            records = tables.table_source(path).records
            cells = {cell.strip() for record in records for cell in record.values()}
            found += [tables.parse_cell(cell) for cell in cells if cell.startswith("{")]
            text = "\n".join(cells)
        else:
            text = "\n".join(filterfalse(_is_nemesis_event, read_text(path).split("\n")))
        for each in {*_SET.findall(text)}:
            with suppress(ValueError):
                found.append(scalars.to_value(edn.read_first(each, scalars.parse_decimal)[0]))
    return {freeze(each) for each in found if type(each) is list and len(each) > 1}


def _is_nemesis_event(line: str) -> bool:
    """A partition has sets of nodes, which are no reason to decode every operation."""
    return NEMESIS in line and ":ok" not in line


def _results(
    pairs: Sequence[Pair], sets: set[Hashable], keyed: bool
) -> Iterator[tuple[Pair, list[int]]]:
    """Yield each operation that returned a set, with the positions of such steps, if it has any."""
    values = [(pair, without_key(pair.value, keyed=keyed)) for pair in pairs]
    steps = (step for _, value in values if is_transaction(value) for step in value)
    lists = {freeze(step[1]) for step in steps if step[0] == "append"}
    is_ordered = any(pair.invoke.f.lower() in _ORDERED_UPDATES for pair, _ in values)
    polls = []
    for pair, value in values:
        if pair.type != "ok":
            continue
        if is_transaction(value):
            if found := [
                at
                for at, step in enumerate(value)
                if step[0] in READS and freeze(step[1]) in lists and freeze(step[-1]) in sets
            ]:
                yield pair, found
        elif pair.invoke.f in ("poll", "txn"):
            polls.append(pair)
        elif is_ordered and pair.invoke.f.lower() in READS:
            # Unless the user says so, it is not yet known whether values are [key, value].
            last = value[-1] if type(value) is list and len(value) == 2 else None
            if freeze(value) in sets or (pair.invoke.value is not None and freeze(last) in sets):
                yield pair, []
    # Without one poll, the next would seem to skip records.
    if any(_contains(pair.value, sets) for pair in polls):
        yield from ((pair, []) for pair in polls)


def _contains(value: Any, sets: set[Hashable]) -> bool:
    if type(value) is dict:
        return any(_contains(each, sets) for each in value.values())
    return type(value) is list and (
        freeze(value) in sets or any(_contains(each, sets) for each in value)
    )
