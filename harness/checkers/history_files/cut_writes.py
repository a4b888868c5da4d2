"""Finds out whether the writes in cut last rows could explain a violation.

Where few writes agree with a row, each is added to the history in turn. Otherwise the operations
that could have observed the write become indeterminate, which excuses at least as much.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property, partial
from operator import attrgetter
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.checkers.convergence.checker import VIOLATIONS_IN_ANY_READ
from harness.checkers.history_files import synonyms
from harness.checkers.history_files.loading import HistoryUnderCheck, is_pair
from harness.checkers.history_files.named_models import declarations
from harness.checkers.history_files.result import FileCheckResult
from harness.checkers.isolation import LEVELS
from harness.checkers.model_names import CONSISTENCY_MODELS, CONVERGENT_MODELS, LOG_MODELS
from harness.checkers.witness import witnesses
from harness.errors import UsageError
from harness.formats.cut_rows import CutRow
from harness.formats.cut_values import ANY, agrees, is_cut
from harness.formats.field_names import READS, STEPS
from harness.history.columns import freeze
from harness.history.operations import Op, Pair

Check = Callable[[HistoryUnderCheck], FileCheckResult]

MAX_WRITES: Final = 24  # to try for one row; each costs a full check
MAX_CHECKS: Final = 200  # for all rows together; beyond that the violation counts as unproven
_QUERIES: Final = READS | {"contains", "score", "size", "any", "select"}
_OVERWRITES: Final = frozenset({"write", "w", "put", "set", "cas"}) | synonyms.DELETES
_REGISTER_OPERATIONS: Final = frozenset({"read", "write", "cas", "get", "put"})
_RETURNS_ELEMENT: Final = frozenset({"dequeue", "pop", "any"})  # an element may be a list
# The models whose reads return the very elements that these operations insert.
INSERTIONS: Final = {
    **dict.fromkeys(("set", "g-set", "set-full"), "add"),
    **dict.fromkeys(("fifo-queue", "unordered-queue"), "enqueue"),
    "list": "append",
    "stack": "push",
}


class _Write(NamedTuple):
    f: str
    value: Any


def could_explain(result: FileCheckResult, rows: Sequence[CutRow], run: Check) -> bool:
    """Return whether an invalid history may be valid with one write for each of `rows`."""
    pending, checks = [(result, tuple(rows))], 0
    while pending:
        invalid, left = pending.pop()
        for at, row in enumerate(left):
            for variant in _Completions(invalid, row).variants():
                checks += 1
                try:
                    found = run(variant)
                except UsageError:
                    return True  # the model rejects such a write, which proves nothing
                if found.verdict.valid is not False or checks >= MAX_CHECKS:
                    return True
                pending.append((found, left[:at] + left[at + 1 :]))
    return False


def uses_real_time(model: str) -> bool:
    return model not in CONSISTENCY_MODELS and (model not in LEVELS or LEVELS[model].timed)


def is_register(subject: HistoryUnderCheck) -> bool:
    """Return whether each read of the history should return the argument of a single write."""
    is_known = ":" not in subject.how.model and not subject.has_transactions
    return is_known and _REGISTER_OPERATIONS.issuperset(subject.names)


class _Completions:
    """The histories that an invalid history may have been before one row was cut."""

    def __init__(self, result: FileCheckResult, row: CutRow) -> None:
        assert result.subject is not None
        self._subject = subject = result.subject
        self._model, self._pairs = subject.how.model, subject.recorded.pairs
        self._keyed = not subject.has_transactions and subject.keyed
        if self._keyed and not subject.layout.keyed:  # the argument is [key, value]
            key, value = [*row.argument, ANY][:2] if type(row.argument) is list else (ANY, ANY)
            is_flat = type(row.argument) is list and len(row.argument) > 2
            row = row._replace(key=key, argument=ANY if is_flat else value)
        self._deleted: Any = None  # the value that a delete writes
        if subject.layout.keyed and not self._keyed and not subject.has_transactions:
            # With --no-independent, the key field is a part of the value.
            row, self._deleted = row._replace(argument=[row.key, row.argument]), [row.key, None]
        self._row = row
        self._violations = result.verdict.evidence.get("violations_by_id", ())
        self._start = row.start if uses_real_time(self._model) else None
        witness = next(iter(witnesses(result.verdict.evidence)), None)
        shown = set(witness.operations if witness else ())
        self._suspects = [p for p in self._pairs if p.invoke.index in shown] or self._pairs
        if row.unfinished:
            self._pairs = _with_unfinished(self._pairs, row.unfinished)

    def variants(self) -> Iterator[HistoryUnderCheck]:
        yield from self._without_final_read()
        if not self._row.may_be_observed:
            return
        if self._row.unfinished:
            yield self._subject.variant(self._pairs)
        names = self._possible_names()
        if not names:
            return
        if self._subject.has_transactions:
            yield from self._variants(self._transactions(names), self._may_see_transaction)
            return
        for key in self._suspect_keys():
            yield from self._variants(
                self._writes(names, key), partial(self._may_see_write, key=key)
            )

    def _suspect_keys(self) -> list[Any]:
        keys = _distinct(self._split(pair.value)[0] for pair in self._suspects)
        return [key for key in keys if not self._keyed or agrees(self._row.key, key)]

    def _without_final_read(self) -> Iterator[HistoryUnderCheck]:
        """Omit a key on which a stale read may count as final, in place of the cut read."""
        row, subject = self._row, self._subject
        if self._model not in CONVERGENT_MODELS or subject.final_reads or not row.may_succeed:
            return
        if not VIOLATIONS_IN_ANY_READ.isdisjoint(self._violations):
            return
        if not any(agrees(row.f, f) for f in READS):
            return
        pending = [
            self._split(p.value)[0] for p in self._pairs if p.type == "info" and p.invoke.f in READS
        ]
        for key in self._suspect_keys():
            if not row.is_event or key in pending or None in pending:
                yield subject.variant([p for p in self._pairs if self._split(p.value)[0] != key])

    def _variants(
        self, writes: Sequence[_Write] | None, may_observe: Callable[[Pair], bool]
    ) -> Iterator[HistoryUnderCheck]:
        if writes is not None and len(writes) <= MAX_WRITES:
            yield from map(self._with_write, writes)
        else:
            yield self._subject.variant(
                [_indeterminate(p) if p.type == "ok" and may_observe(p) else p for p in self._pairs]
            )

    def _possible_names(self) -> set[str]:
        """Return the operations that agree with the row and may change something."""
        f, subject = self._row.f, self._subject
        if not is_cut(f):
            return {f} if f.lower() not in _QUERIES else set()
        known = {*subject.names, *(name for each in declarations(self._model) for name in each)}
        if self._model in INSERTIONS:
            known.add(INSERTIONS[self._model])
            if "enqueue" in known:
                known.add("drain")  # the reader expands it, so the history has no such name
        elif self._row.is_step:
            known = set(STEPS)
        elif is_register(subject) or subject.has_single_steps or self._model == "text":
            known |= _OVERWRITES
        if ":" in self._model:
            known.add(f)  # a user's model may have any operation
        return {name for name in known - _QUERIES if agrees(f, name.lower())}

    def _split(self, value: Any) -> tuple[Any, Any]:
        if not self._keyed:
            return None, value
        return (value[0], value[1]) if type(value) is list and len(value) == 2 else (None, None)

    def _ends_late(self, pair: Pair, start: int | None) -> bool:
        return start is None or pair.type == "info" or pair.done is None or pair.done.time >= start

    def _may_see_write(self, pair: Pair, key: Any) -> bool:
        return self._split(pair.value)[0] == key and self._ends_late(pair, self._start)

    # --- single operations

    def _writes(self, names: set[str], key: Any) -> list[_Write] | None:
        """Return the writes on a key that are worth trying; None if they cannot be listed."""
        row, subject = self._row, self._subject
        if is_register(subject) and {name.lower() for name in names} <= _OVERWRITES:
            f = "put" if self._model == "text" or "get" in subject.names else "write"
            if row.f == "cas" and not is_cut(row.argument):
                writes = [_Write("cas", row.argument)]
            else:
                writes = [_Write(f, value) for value in self._register_values(names, key)]
        else:
            writes = []
            for f in sorted(names):
                if (arguments := self._arguments(f, key)) is None:
                    return None
                writes += [_Write(f, value) for value in arguments]
        return [_Write(f, [key, value] if self._keyed else value) for f, value in writes]

    def _arguments(self, f: str, key: Any) -> list[Any] | None:
        """Return the arguments of `f` that are worth trying; None if they cannot be listed."""
        argument, is_collection = self._row.argument, self._model in INSERTIONS
        if self._model in LOG_MODELS or (is_cut(self._row.f) and not is_collection):
            return None
        if not is_cut(argument) and argument is not None and f in self._subject.names:
            return [argument]
        if is_collection and f in ("dequeue", "pop"):
            return [None]
        if not is_collection or argument is None:
            return None
        if f == "remove" and type(argument) is not list:
            return [each for each in self._inserted(key) if agrees(argument, each)]
        return self._elements(key) if f == INSERTIONS[self._model] else None

    def _inserted(self, key: Any) -> list[Any]:
        f = INSERTIONS[self._model]
        values = (self._split(p.invoke.value) for p in self._pairs if p.invoke.f == f)
        return _distinct(value for each, value in values if each == key)

    def _register_values(self, names: set[str], key: Any) -> list[Any]:
        """Return the values that agree with the row, and that a read or a `cas` may have needed."""
        pattern, lower = self._row.argument, {name.lower() for name in names}
        patterns = [self._deleted] if lower & synonyms.DELETES else []
        if may_write := lower - synonyms.DELETES - {"cas"}:
            patterns.append(pattern)
        # In a history without a `cas`, only a row's name or a list can show that it is one.
        suggests_cas = not may_write or type(pattern) is list or "cas" in self._subject.names
        if "cas" in lower and suggests_cas:
            is_whole = type(pattern) is list and len(pattern) == 2
            patterns.append(pattern[1] if is_whole else ANY if is_cut(pattern) else pattern)
        seen: list[Any] = [ANY] if self._subject.how.observe_differed else []  # any other value
        for pair in self._suspects:
            if pair.invoke.f in READS and self._may_see_write(pair, key):
                seen.append(self._split(pair.value)[1])
        shown = {pair.invoke.index for pair in self._suspects}
        for pair in self._pairs:  # a counterexample omits a `cas` that could not have succeeded
            is_relevant = pair.type == "info" or pair.invoke.index in shown
            if pair.invoke.f == "cas" and is_relevant and self._may_see_write(pair, key):
                seen += self._split(pair.value)[1][:1]
        return _distinct(v for v in seen if v == ANY or any(agrees(p, v) for p in patterns))

    def _elements(self, key: Any) -> list[Any]:
        """Return the elements that agree with the row and were returned, and one that was not."""
        f = INSERTIONS[self._model]
        # The result of another insertion may also show that the element was present.
        observers = (p for p in self._pairs if p.invoke.f != f or p.value != p.invoke.value)
        values: list[Any] = []
        for pair in (p for p in observers if self._may_see_write(p, key)):
            value = self._split(pair.value)[1]
            is_element = type(value) is not list or pair.invoke.f in _RETURNS_ELEMENT
            values += [value] if is_element else value
        possible = (v for v in values if v is not None)
        return [*_distinct(v for v in possible if agrees(self._row.argument, v)), ANY]

    # --- transactions

    def _transactions(self, names: set[str]) -> list[_Write] | None:
        """Return the transactions that are worth trying; None if they cannot be listed."""
        row = self._row
        if self._model in LOG_MODELS or self._subject.how.independent or self._subject.has_rows:
            return None
        if not row.is_step:
            if is_cut(row.argument) or type(row.argument) is not list:
                return None
            if not all(type(step) is list and len(step) == 3 for step in row.argument):
                return None
            return [_Write("txn", [step for step in row.argument if step[0] != "r"])]
        kinds, steps = {STEPS.get(name.lower()) for name in names}, []
        for key, value in (read for pair in self._suspects for read in _reads(pair)):
            if agrees(row.key, key):
                elements = value if type(value) is list and "append" in kinds else []
                steps += [["append", key, v] for v in elements if agrees(row.argument, v)]
                is_written = "w" in kinds and not self._has_only_appends
                if (is_written and agrees(row.argument, value)) or (
                    "delete" in kinds and value is None and self._subject.form.source
                ):
                    steps.append(["w", key, value])
        return [_Write("txn", [step]) for step in _distinct(steps)]

    @cached_property
    def _written(self) -> set[Any]:
        steps = (step for p in self._pairs if p.type != "fail" for step in _steps(p))
        return {freeze(step[1:]) for step in steps if step[0] in ("w", "append")}

    @cached_property
    def _has_only_appends(self) -> bool:
        return {step[0] for pair in self._pairs for step in _steps(pair)} - {"r"} == {"append"}

    def _may_see_transaction(self, pair: Pair) -> bool:
        has_unwritten = any(
            freeze([key, each]) not in self._written
            for key, value in _reads(pair)
            for each in (value if self._has_only_appends and type(value) is list else [value])
            if each is not None
        )
        if has_unwritten:
            return self._ends_late(pair, self._start)
        # A read shows every append that it has seen, but a write may repeat an older value.
        return not self._has_only_appends and self._ends_late(pair, self._row.start)

    # --- changing the history

    def _with_write(self, write: _Write) -> HistoryUnderCheck:
        """Return the history with a write of a new process, at the widest possible interval."""
        ops = sorted(
            (op for p in self._pairs for op in (p.invoke, p.done) if op), key=attrgetter("index")
        )
        start, process = self._start, f"cut row {len(ops)}"
        begin = 0 if start is None else sum(op.time < start for op in ops)
        time = ops[min(begin, len(ops) - 1)].time
        added = [(begin, Op(-1, time, "invoke", process, *write))]
        end = self._row.end
        if end is not None and start is not None and is_register(self._subject):
            at = max(begin, sum(op.time <= end for op in ops))
            added.append(
                (at, Op(-1, max(time, ops[at - 1].time * bool(at)), "ok", process, *write))
            )
        for at, op in reversed(added):
            ops.insert(at, op)
        final = {at for at, op in enumerate(ops) if op.index in self._subject.final_reads}
        # `variant` pairs the events again.
        variant = self._subject.variant([Pair(replace(op, index=at)) for at, op in enumerate(ops)])
        variant.final_reads = frozenset(final)
        return variant


def _distinct(values: Iterable[Any]) -> list[Any]:
    return list({freeze(value): value for value in values}.values())


def _steps(pair: Pair) -> list[list[Any]]:
    steps = pair.value[1] if is_pair(pair.value) else pair.value
    if type(steps) is not list:
        return []
    return [step for step in steps if type(step) is list and len(step) == 3]


def _reads(pair: Pair) -> Iterator[tuple[Any, Any]]:
    return ((key, value) for f, key, value in _steps(pair) if f == "r" and pair.type == "ok")


def _indeterminate(pair: Pair) -> Pair:
    assert pair.done is not None
    return Pair(pair.invoke, replace(pair.done, type="info", value=pair.invoke.value))


def _with_unfinished(pairs: Sequence[Pair], processes: frozenset[str]) -> list[Pair]:
    """Make the last transaction of some processes indeterminate."""
    last = {pair.invoke.process: pair for pair in pairs}
    # The reader may have added the label of a file, or the number of a further connection.
    unfinished = {
        id(pair)
        for process, pair in last.items()
        if {str(process), *re.split("[:/]", str(process))} & processes or "None" in processes
    }
    return [_indeterminate(p) if id(p) in unfinished and p.type == "ok" else p for p in pairs]
