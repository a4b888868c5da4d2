"""Check of a history file against a model, an isolation level or a model of consistency:
`harness check --model`."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from harness.checkers import consistency, convergence, initial_values, named
from harness.checkers.budget import Meter, Spent, limited
from harness.checkers.consistency import Consistency, operations
from harness.checkers.consistency.checker import RepeatedSessions
from harness.checkers.isolation import LEVELS
from harness.checkers.isolation.checker import STRICT, Levels
from harness.checkers.isolation.observed import (
    ROWS,
    STEPS,
    Repeated,
    Transaction,
    told,
    transaction,
)
from harness.checkers.isolation.repeats import RepeatedLevels, made_unique
from harness.checkers.isolation.table import Table
from harness.checkers.linearizability.checker import check_columns
from harness.checkers.linearizability.outcome import Budget, budget_of
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.checkers.witness import has_unwritten_value, witnesses
from harness.errors import HistoryError, UsageError
from harness.formats import columns_file, format_of
from harness.formats.scanned import Events, Scanned, scan
from harness.formats.text import head
from harness.history.columns import Columns, freeze, split
from harness.history.compressed import content
from harness.history.operations import History, Pair
from harness.history.recorded import Recorded
from harness.models import Model
from harness.models.initial import PerKey

UNBOUNDED: Final = 1 << 60  # configurations
# What models raise for operations that they don't know.
UNFIT: Final = (ValueError, TypeError, LookupError, AttributeError, OverflowError)
KEPT_FROM: Final = 100_000  # operations from which columns are cached; others need no cache
HINT_OPERATIONS: Final = 5_000  # searched for reads of initial values, to choose a hint


@dataclass(frozen=True, kw_only=True)
class Reading:
    """How a file is read and checked. `model`: the name of a model, of an isolation level or of a
    model of consistency. `independent`: whether values are [key, value]; None: detected from the
    values. `observe_differed`: a cas that failed without an error observed another value.
    `initial`: the first value of each object, None for that of the model. `seconds`, `memory_mb`:
    the budget; None: the default. `initial_per_key`: the first values of some keys, which override
    `initial`."""

    model: str
    independent: bool | None = None
    format_name: str | None = None
    nil_is_a_value: bool = False
    observe_differed: bool = False
    initial: Any = None
    initial_per_key: Mapping[Any, Any] | None = None
    seconds: float | None = None
    memory_mb: int | None = None


@dataclass(frozen=True)
class Checked:
    """A history that was checked, its verdict, and the warnings of the reader. `operations`: their
    number, None if the history could not be read within the budget. `subject`: the file."""

    recorded: Recorded
    verdict: Verdict
    warnings: Sequence[str]
    operations: int | None = None
    subject: Subject | None = None


# A value [group, steps], in JSON or EDN. It must be known before the file is read.
_GROUPED: Final = re.compile(
    r"""(?:"value"\s*:|:value)\s*\[\s*[\w":-]+[,\s]+\[\s*\[\s*[":]"""
    r"""(?:r|w|append|delete|select)["\s]"""
)


class Subject:
    """The history in a file, which is read on demand. `ours`: it is of a run of the harness."""

    def __init__(self, path: Path, how: Reading) -> None:
        self.file = path / "history.jsonl" if path.is_dir() else path
        self.form = format_of(self.file, how.format_name)
        grouped = how.independent is None and _GROUPED.search(head(self.file))
        self.how = dataclasses.replace(how, independent=True) if grouped else how
        self.ours = (self.file.parent / "test.json").exists()
        self.warnings: list[str] = []
        self._was_read = False
        self.recorded = Recorded(self._history)

    def _history(self) -> History:
        how = self.how.nil_is_a_value, bool(self.how.independent)
        history, self.warnings = self.form.read(self.file, *how)
        self._was_read = True
        return history

    def operations(self, verdict: Verdict) -> int | None:
        """Return the number of operations; that of the verdict if the history need not be read."""
        if self._was_read or self.__dict__.get("scanned") is not None:
            return len(self.pairs)
        return verdict.evidence.get("operations")

    @cached_property
    def scanned(self) -> Scanned | None:
        """The operations, if the file has a usual history that is scanned."""
        how, dialect = self.how, self.form.dialect
        if self._was_read or dialect is None or how.observe_differed:
            return None
        drops_nil = not dialect.own and not how.nil_is_a_value
        return scan(self.file, dialect, drops_nil=drops_nil, keyed=bool(how.independent))

    @property
    def pairs(self) -> Sequence[Pair]:
        """The operations of clients, in the order of their invocations."""
        return self.recorded.pairs if self.scanned is None else self.scanned

    @property
    def final_reads(self) -> frozenset[int]:
        """The invocation indices of the operations that the file marks as final."""
        return frozenset()

    @property
    def bytes(self) -> int | None:
        """The memory that the check may take."""
        return None if self.how.memory_mb is None else self.how.memory_mb << 20

    @cached_property
    def initial(self) -> Any:
        """The first value of every object, or a `PerKey`."""
        default, listed = freeze(self.how.initial), self.how.initial_per_key
        return PerKey(listed, default) if listed else default

    def transactions(self, limit: int | None = None) -> list[Transaction]:
        """Return the first operations as transactions. Raises ValueError for malformed steps."""
        if self.of_steps:
            return operations.transactions(self.pairs[:limit], keyed=self.keyed)
        return [transaction(p, grouped=bool(self.how.independent)) for p in self.pairs[:limit]]

    @cached_property
    def of_transactions(self) -> bool:
        """Whether the operations are lists of steps."""
        grouped = bool(self.how.independent)
        if self.scanned is not None:
            named = any(f.startswith("txn") for f in self.names)
            return named or self.scanned.has_transactions(grouped=grouped)
        return any(
            p.invoke.f.startswith("txn") or _is_steps(p.value, grouped) for p in self.recorded.pairs
        )

    @cached_property
    def has_rows(self) -> bool:
        """Whether transactions delete keys or select them."""
        if not self.of_transactions:
            return False
        if self.scanned is not None and self.file.is_file():
            # Searching the text is much faster than decoding every operation. A JSON escape could
            # spell either word.
            text = content(self.file)
            if not any(word.encode() in text for word in (*ROWS, "\\u")):
                return False
        grouped = bool(self.how.independent)
        values = (p.value[1] if grouped else p.value for p in self.pairs if p.value)
        return any(step[0] in ROWS for steps in values for step in steps or ())

    @property
    def of_steps(self) -> bool:
        """Whether each operation is one step of a transaction, or a compare-and-set."""
        return not self.of_transactions and all(
            f in PLAIN or f.startswith("cas") for f in self.names
        )

    @cached_property
    def names(self) -> Collection[str]:
        """The kinds of operations."""
        if self.scanned is not None:
            return self.scanned.names
        return dict.fromkeys(p.invoke.f for p in self.recorded.pairs)

    @cached_property
    def keyed(self) -> bool:
        """Whether values are [key, value]: as given, else detected. Raises `UsageError` where that
        is ambiguous."""
        given, keyed_format = self.how.independent, self.form.keyed
        bare = any(not f.startswith(("cas", "txn")) for f in self.names)  # not pairs by itself
        if given is None and self._may_be_keyed and (self.ours or bare or keyed_format):
            if not self.ours and not keyed_format:
                raise UsageError(
                    f"{self.file}: every value is a pair: add --independent if the pairs are "
                    "[key, value], else --no-independent"
                )
            return True
        return bool(given)

    @property
    def _may_be_keyed(self) -> bool:
        if self.scanned is not None:
            return bool(self.scanned) and self.scanned.is_keyed
        pairs = self.recorded.pairs
        return bool(pairs) and all(_may_be_keyed(p.invoke.value) for p in pairs)


PLAIN: Final = frozenset({"read", "write", "append"})


def _is_steps(value: Any, grouped: bool) -> bool:
    steps = value[1] if grouped and _may_be_keyed(value) else value
    return (
        isinstance(steps, list)
        and bool(steps)
        and all(
            isinstance(step, list) and bool(step) and step[0] in (*STEPS, *ROWS) for step in steps
        )
    )


def _may_be_keyed(value: object) -> bool:
    return isinstance(value, list) and len(value) == 2 and not isinstance(value[0], list)


def check_file(path: Path, how: Reading) -> Checked:
    """Check a history file, or the history in a run's folder. Raises `UsageError`."""
    return judged(Subject(path, how), _verdict)


def judged(subject: Subject, judge: Callable[[Subject], Verdict]) -> Checked:
    """Return what `judge` says of a file. Raises `UsageError`."""
    how, file = subject.how, subject.file
    recorded, count = subject.recorded, None
    try:
        unused = _unused_keys(subject)
        verdict = judge(subject)
        subject.warnings = [*subject.warnings, *unused]
        count = subject.operations(verdict)
    except (Spent, MemoryError) as e:
        spent = f"budget of {e} spent" if isinstance(e, Spent) else "too little memory"
        verdict = Verdict(valid=UNKNOWN, why=f"not decided: {spent}")
        recorded = Recorded(History())  # it is not read again for a report
    except HistoryError as e:
        raise UsageError(str(e)) from e
    except RecursionError:
        raise UsageError(f"{file}: a value is nested too deeply") from None
    except UNFIT as e:
        why = misfit(subject, how.model) or e
        raise UsageError(f"{file}: not valid for model {how.model}: {why}") from e
    return Checked(recorded, verdict, subject.warnings, count, subject)


def _verdict(subject: Subject) -> Verdict:
    model = subject.how.model
    with limited(subject.how.seconds, subject.bytes) as meter:
        verdict = check_model(subject, model, meter)
    verdict.why += initial_hint(subject, model, verdict)
    return verdict


def _unused_keys(subject: Subject) -> list[str]:
    """Return warnings about keys that have an initial value but no operation. Raises `UsageError`
    if the history has no keys."""
    if not isinstance(subject.initial, PerKey):
        return []
    if subject.of_transactions:
        keys = [key for t in subject.transactions() for _, key, _ in t.steps]
    elif subject.keyed:
        keys = [freeze(split(p.invoke, p.value)[0]) for p in subject.pairs if p.value is not None]
    else:
        raise UsageError(
            f"{subject.file}: --initial-per-key: the history has no keys; pass --initial, or "
            "--independent if its values are [key, value]"
        )
    return initial_values.unused_keys_warnings(subject.initial, keys)


def initial_hint(subject: Subject, model: str, verdict: Verdict) -> str:
    """Return a clause about initial values if a value was read that nobody wrote, else nothing."""
    if not has_unwritten_value(verdict.evidence) or subject.has_rows or model in convergence.MODELS:
        return ""
    if not is_weak(model) and not named.takes_initial(model):
        return ""
    first: Sequence[Transaction] = ()
    with suppress(*UNFIT):  # the operations of most sequential models are not transactions
        first = subject.transactions(HINT_OPERATIONS)
    return initial_values.hint(subject.initial, verdict.evidence, first)


def is_weak(model: str) -> bool:
    """Return whether a name is that of an isolation level or a model of consistency."""
    return model in LEVELS or model in consistency.MODELS or model in convergence.MODELS


def check_model(subject: Subject, model: str, meter: Meter) -> Verdict:
    """Return the verdict on one model. Raises `UsageError`, and UNFIT for operations that it does
    not have."""
    timeless = [*(name for name, level in LEVELS.items() if not level.timed), *consistency.MODELS]
    if not subject.form.timed and model not in timeless:
        raise UsageError(
            f"{subject.file}: the format has no real-time order, which a table has by its columns "
            f"start and end, and Jepsen's by invocations: --model must be one of "
            f"{', '.join(dict.fromkeys(timeless))}"
        )
    if model in convergence.MODELS:
        pairs = subject.recorded.primary_pairs if subject.ours else subject.pairs
        return convergence.check(pairs, model, final_reads=subject.final_reads,
                                 keyed=subject.keyed, initial=subject.initial)  # fmt: skip
    if not is_weak(model):
        return _linearizable(subject, model, meter)
    try:
        return _weak(subject, model)
    except Repeated as e:
        return _with_repeats(subject, model, meter, str(e))


def _weak(subject: Subject, model: str, repeated: str = "") -> Verdict:
    """Return the verdict on an isolation level or a model of consistency. `causal` and others are
    names of both: of levels for transactions, of models for single operations. `repeated`: names a
    value that is written more than once, if there is one."""
    timed, initial = subject.form.timed, subject.initial
    if subject.of_transactions:
        level = consistency.checker.LEVELS.get(model, model)
        if level in LEVELS:
            found = levels_of(subject, repeated).verdict(level)
            if model in consistency.MODELS:
                found.why += f"; judged as the isolation level {level}, as these are transactions"
            return found
    if model in consistency.MODELS:
        recorded, keyed = subject.recorded, subject.keyed
        claim = Consistency(model, keyed=keyed, initial=initial)
        if not repeated:
            return claim.check(recorded)
        return claim.verdict(
            RepeatedSessions(recorded.pairs, keyed=keyed, initial=initial, why=repeated)
        )
    if not subject.of_steps:
        return levels_of(subject, repeated).verdict(model)  # which says what is wrong
    if repeated:
        unique = operations.unique_transactions(subject.pairs, keyed=subject.keyed, initial=initial)
        found = RepeatedLevels(unique, initial, timed=timed, why=repeated).verdict(model)
    else:
        found = Levels(subject.transactions(), initial, timed=timed).verdict(model)
    found.why += "; each operation was taken as a transaction"
    return found


def levels_of(subject: Subject, repeated: str = "") -> Levels:
    """Return the judge of the transactions of a history. `repeated`: see `_weak`. Raises ValueError
    as `Levels` does."""
    grouped, timed = bool(subject.how.independent), subject.form.timed
    if repeated:
        unique = made_unique(subject.transactions(), subject.initial)
        return RepeatedLevels(unique, subject.initial, timed=timed, why=repeated)
    core = None
    if subject.scanned is not None and not isinstance(subject.initial, PerKey):
        core = subject.scanned.transactions(
            grouped=grouped, timed=timed, initial=subject.how.initial
        )
    pairs = subject.recorded.pairs if core is None else subject.pairs
    return Levels(pairs, subject.initial, grouped=grouped, timed=timed, core=core)


def _with_repeats(subject: Subject, model: str, meter: Meter, why: str) -> Verdict:
    """Return the verdict on a history in which values repeat. `why`: what repeats."""
    stronger = _by_stronger(subject, meter) if subject.form.timed else None
    if stronger is not None and stronger.valid is True:
        return replace(stronger, why=f"{stronger.why}, so they satisfy {model}")
    found = _weak(subject, model, why)
    if found.valid == UNKNOWN and model == STRICT and stronger and stronger.valid is False:
        return stronger  # this level is linearizability
    return found


def _by_stronger(subject: Subject, meter: Meter) -> Verdict | None:
    """Return whether a history is linearizable, which implies all weaker models and needs no unique
    values. None: no sequential model fits, or half of the remaining time was not enough."""
    stronger = "transactions"
    if not subject.of_transactions:
        stronger = "list" if "append" in subject.names else "cas-register"
    left = meter.seconds_left()
    try:
        with limited(None if left is None else left / 2, subject.bytes) as half:
            if subject.has_rows:
                return _searched(subject, Table(subject.initial), half)
            return _linearizable(subject, stronger, half)
    except (Spent, *UNFIT):
        return None


def _linearizable(subject: Subject, model: str, meter: Meter) -> Verdict:
    made = named.model(model, subject.initial, [*LEVELS, *consistency.MODELS, *convergence.MODELS])
    return _searched(subject, made, meter, model)


def _searched(subject: Subject, model: Model, meter: Meter, name: str = "") -> Verdict:
    """`name`: of the model, to create one for each key that has an initial value of its own."""
    columns, pairs = columns_of_file(subject)
    budget = _budget(subject.how, len(columns), meter)
    keys = columns.keys if isinstance(subject.initial, PerKey) else ()
    models = [named.model(name, subject.initial, key=key) for key in keys]
    return check_columns(columns, model, pairs, budget, models=models)


def columns_of_file(subject: Subject) -> tuple[Columns, Callable[[], Mapping[int, Pair]]]:
    """Return the columns of a history, and what returns its pairs by the index of their
    invocation."""
    how, recorded, scanned = subject.how, subject.recorded, subject.scanned
    if isinstance(scanned, Events):
        found = scanned.columns(keyed=subject.keyed, primary=subject.ours)
        if found is not None:
            return found, lambda: scanned.by_index
    options = [subject.form.about, subject.ours, how.independent, how.nil_is_a_value,
               how.observe_differed]  # fmt: skip
    columns = columns_file.load(subject.file, options)
    if columns is None:
        columns = recorded.columns(
            independent=subject.keyed, primary=subject.ours, observe_differed=how.observe_differed
        )
        if len(columns) >= KEPT_FROM and not subject.warnings:
            columns_file.save(subject.file, options, columns)
    return columns, lambda: recorded.by_index


def _budget(how: Reading, operations: int, meter: Meter) -> Budget:
    budget = replace(budget_of(operations), meter=meter)
    if how.seconds is not None:  # a limit on time replaces that on configurations
        budget = replace(budget, configurations=UNBOUNDED)
    if how.memory_mb is not None:
        budget = replace(budget, bytes=how.memory_mb << 20)
    return budget


def misfit(subject: Subject, model: str, most: int | None = None) -> str:
    """Return the first operation that a model can't take, and why; nothing if it takes each alone.
    `most`: how many to try, None for all."""
    if is_weak(model):
        return ""  # their errors name the operation
    try:
        made = named.model(model, subject.initial)
    except UNFIT as e:
        return f"--initial {told(freeze(subject.how.initial))} is not a state of the model: {e}"
    keyed = subject.keyed
    for pair in subject.pairs[:most]:
        if pair.type == "fail" or (keyed and pair.value is None):
            continue
        if keyed and not _may_be_keyed(pair.value):
            return ""
        own = freeze(pair.value[1] if keyed else pair.value)
        try:
            made.step(made.init(), pair.invoke.f, own, pair.type == "ok")
        except UNFIT as e:
            why = f"it lacks {e}" if isinstance(e, KeyError) else str(e)
            return f"operation {pair.invoke.index}, {pair.invoke.f} {told(own)}: {why}"
    return ""


def explanation_lines(verdict: Verdict) -> list[str]:
    """Return lines that describe the first witness of a verdict, if it has one."""
    witness = next(iter(witnesses(verdict.evidence)), None)
    if witness is None:
        return []
    prefixes = [f"longest linearizable prefix: {order.words}" for order in witness.orders]
    fewer = [] if witness.minimal else ["fewer operations may suffice"]
    return [*witness.words, *fewer, *prefixes]
