"""Checks a history for linearizability and builds the verdict.

Every operation must appear to take effect at one instant between its invocation and its completion
(Herlihy & Wing 1990). Failed operations did not happen. Operations of unknown outcome may take
effect at any time after their invocation, or never.

Independent keys are checked separately, in rounds of growing budget, so that a key that is
expensive to decide does not hide an easily found violation on another key.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final, overload

from msgspec.structs import replace

from harness.checkers.budget import DETAILED_FINDINGS, MAX_DETAILED_FINDINGS, BudgetExceeded
from harness.checkers.linearizability.deciders import (
    decide,
    decide_keys,
    needs_search,
    simplest_equivalent_model,
)
from harness.checkers.linearizability.declared import (
    UNCONFIRMED_REASON,
    model_for_counterexample,
    suggestion,
)
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.key_entries import KeyEntries
from harness.checkers.linearizability.outcome import (
    Budget,
    KeyOutcome,
    default_budget,
    hardness,
    hardness_text,
    with_indices_mapped,
)
from harness.checkers.linearizability.problem import (
    ColumnarOperationsByKey,
    OperationsByKey,
    Problem,
)
from harness.checkers.ranking import Ranking
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN, Columns, columns_of, freeze
from harness.history.operations import History, Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.models.base import (
    INCONSISTENT,
    Model,
)
from harness.models.transactions import Transactions
from harness.native import _core
from harness.wording.names import key_label
from harness.wording.sentences import format_count

if TYPE_CHECKING:
    from harness.checkers.linearizability.witness import RankedWitness
    from harness.checkers.witness import Witness

__all__ = [
    "OPEN",
    "Budget",
    "Entry",
    "KeyOutcome",
    "Linearizable",
    "check",
    "check_columns",
    "decide_by_key",
    "decide_columns",
    "decide_entries",
    "unknown_unless_write_observed",
]

# the limits that can leave a key undecided
BUDGETS: Final = ("configurations", "memory", "time")
# Shrinking a key takes longer than deciding it. At least this many invalid keys are shrunk to
# counterexamples, and further keys until the work on all keys reaches MAX_SHRINKING_WORK.
MIN_SHRUNK_KEYS: Final = 8
MAX_SHRINKING_WORK: Final = 500_000  # in the units of `shrink_to_core`
# The work of the first attempt on one of several keys. Most keys need far less.
QUICK_WORK: Final = 50_000
# The work of diagnosing and describing a counterexample, in the same units.
WORK_PER_KEY: Final = 1_000
WORK_PER_OPERATION: Final = 10
WORK_PER_TRANSACTION: Final = 100
MAX_DESCRIBED_KEYS: Final = 3  # undecided keys that the verdict's evidence describes in detail
NO_COUNTEREXAMPLE_REASON: Final = "no counterexample could be extracted"

# Given a key and a frozen value, returns the operations that may involve them and that the columns
# omit, such as failed writes, in order of invocation.
OmittedSearch = Callable[[Hashable, Hashable], Iterable[Pair]]


def decide_entries(
    entries: Sequence[Entry], model: Model, budget: Budget, *, zones: bool = True
) -> KeyOutcome:
    """Decide whether the operations of one key are linearizable.

    Args:
        zones: False disables the specialized algorithms, and so forces the general search.
    """
    model = simplest_equivalent_model(model, {e.f for e in entries})
    return decide_keys([entries], model, budget, zones=zones, orders=True)[0]


def decide_by_key(
    by_key: dict[Hashable, list[Entry]], model: Model, budget: Budget
) -> dict[Hashable, KeyOutcome]:
    """Decide for each key whether its operations are linearizable.

    Every key gets a small search budget first, and the keys that remain undecided share the rest.
    Once a key is found invalid, the remaining keys stay undecided.
    """
    model = simplest_equivalent_model(model, {e.f for entries in by_key.values() for e in entries})
    outcomes = decide_keys(list(by_key.values()), model, budget, zones=True, orders=False)
    return dict(zip(by_key, outcomes, strict=True))


def decide_columns(
    columns: Columns, model: Model, budget: Budget, *, zones: bool = True, orders: bool = False
) -> tuple[int, list[KeyOutcome]]:
    """Decide whether each key is linearizable, for a history stored as parallel arrays.

    Returns (number of operations, outcome of each key).

    The number excludes operations that the native search dropped because they constrain nothing. An
    outcome refers to operations (in `order`, `core` and `stuck`) by their index in the arrays.

    Args:
        zones: False disables the specialized algorithms, and so forces the general search.
        orders: Include a linearization for each valid key that the search decided.
    """
    keys, operations, outcomes = _decide_all_keys(columns, model, budget, zones, orders)
    return operations, [
        with_indices_mapped(o, keys.rows[k].__getitem__) if o.has_operation_indices else o
        for k, o in enumerate(outcomes)
    ]


def _decide_with_model_per_key(
    columns: Columns, models: Sequence[Model], budget: Budget
) -> tuple[OperationsByKey, int, list[KeyOutcome]]:
    """Like `_decide_all_keys`, but with a separate model for each key."""
    _reject_unsupported(columns, models[0])
    keys = ColumnarOperationsByKey(columns)
    outcomes = [
        decide(Problem(OperationsByKey([keys.of(k)]), m, budget))[0] for k, m in enumerate(models)
    ]
    return keys, len(columns), outcomes


def _decide_all_keys(
    columns: Columns, model: Model, budget: Budget, zones: bool = True, orders: bool = False
) -> tuple[OperationsByKey, int, list[KeyOutcome]]:
    """Return (the keys, the number of operations, one outcome per key), see `decide_columns`."""
    _reject_unsupported(columns, model)
    model = simplest_equivalent_model(model, columns.names)
    keys = ColumnarOperationsByKey(columns)
    outcomes = decide(Problem(keys, model, budget, zones, orders))
    return keys, keys.operations if needs_search(model) else len(columns), outcomes


def _reject_unsupported(columns: Columns, model: Model) -> None:
    """Step the model once per operation name, so that it rejects unsupported operations early."""
    for f in range(len(columns.names)):
        row = columns.f.index(f)
        model.step(model.init(), columns.names[f], columns.value(row), columns.ret[row] != OPEN)


class Linearizable:
    """Checks that operations on independent keys are linearizable on the primary.

    Replies from nodes that reported the replica role are excluded: other checks cover them.
    """

    def __init__(
        self,
        model: Model,
        *,
        of_reads: bool = False,
        budget: Budget | None = None,
        by_name: bool = False,
        operations: Callable[[Recorded], Sequence[Pair]] | None = None,
    ) -> None:
        """Configure the check.

        Args:
            model: The sequential specification of one key.
            of_reads: Prefer counterexamples in which reads contradict each other.
            budget: The limits of the search, or None for the default.
            by_name: Include reads addressed to a named node, if it was the run's only primary.
            operations: Selects the operations to check. The default is all on the primary.
        """
        self._model = model
        self._budget = budget
        self._of_reads = of_reads
        self._by_name = by_name
        self._operations = operations

    def check(self, recorded: Recorded, /) -> Verdict:
        if self._by_name:
            columns = columns_of(recorded.at_the_only_primary, independent=True)
        elif self._operations is not None:
            columns = columns_of(self._operations(recorded), independent=True)
        else:
            columns = recorded.columns(independent=True, primary=True)
        verdict = check_columns(
            columns,
            self._model,
            lambda: recorded.by_index,
            self._budget,
            of_reads=self._of_reads,
            recorded=recorded,
        )
        return unknown_unless_write_observed(verdict, columns, self._model)


def unknown_unless_write_observed(
    verdict: Verdict, columns: Columns, model: Model, *, besides: str | None = None
) -> Verdict:
    """Downgrade a valid verdict to unknown if no operation observed the effect of a write.

    If every result is also legal in the initial state, the run could not have shown a violation.

    Args:
        besides: The name of a synthetic operation to ignore, which no client issued.
    """
    model = simplest_equivalent_model(model, columns.names)
    initial = model.init()
    if verdict.valid is not True or any(
        columns.ret[row] != OPEN
        and columns.names[columns.f[row]] != besides
        and model.step(initial, columns.names[columns.f[row]], columns.value(row), True)
        is INCONSISTENT
        for row in range(len(columns))
    ):
        return verdict
    why = (
        "no operation observed the effect of a write, so the run could not have detected a "
        "violation"
    )
    return Verdict(
        valid=UNKNOWN, why=why, evidence=verdict.evidence, reasons=(Reason.NO_WRITE_SEEN,)
    )


def check(
    history: History,
    model: Model,
    *,
    independent: bool | None = None,
    budget: Budget | None = None,
    witnesses: int = 3,
    of_reads: bool = False,
    observe_differed: bool = False,
) -> Verdict:
    """Check a history for linearizability.

    Args:
        history: The history to check.
        model: The sequential specification.
        independent: Values are [key, value], and each key is checked separately. By default,
            this holds if the history was read from a file with keys.
        budget: The limits of the search. The default grows with the history.
        witnesses: The maximum number of counterexamples, at most one per key.
        of_reads: Prefer counterexamples in which reads contradict each other.
        observe_differed: A `cas` that failed without an error observed that the value differed from
            the expected one.

    Raises:
        ValueError: The model does not support an operation, or the history has no real-time order.
    """
    if not getattr(history, "timed", True):  # callers may pass a plain list
        raise ValueError("linearizability needs a real-time order, which the history's file lacks")
    if independent is None:
        independent = getattr(history, "keyed", False)
    recorded = Recorded(history)
    columns = recorded.columns(independent=independent, observe_differed=observe_differed)
    return check_columns(
        columns,
        model,
        lambda: recorded.by_index,
        budget,
        witnesses,
        of_reads=of_reads,
        recorded=recorded,
    )


def check_columns(
    columns: Columns,
    model: Model,
    pairs: Callable[[], Mapping[int, Pair]],
    budget: Budget | None = None,
    witnesses: int = 3,
    *,
    of_reads: bool = False,
    models: Sequence[Model] = (),
    recorded: Recorded | None = None,
    ranking: Ranking | None = None,
    omitted: OmittedSearch | None = None,
) -> Verdict:
    """Check a history in columnar form for linearizability. See `check` for other arguments.

    Args:
        pairs: Returns the operations by invocation index. Called only for counterexamples.
        models: One model per key, if the keys have different initial values.
        recorded: The whole history, whose failovers show whether a missing value is stale or lost.
        ranking: Orders the counterexamples. By default, it counts the faults of `recorded`.
        omitted: Finds failed writes. Without it, a diagnosis may have to decode all of `pairs`.
    """
    model = simplest_equivalent_model(model, columns.names)
    budget = budget or default_budget(len(columns))
    models = [simplest_equivalent_model(each, columns.names) for each in models]
    keys, operations, outcomes = (
        _decide_with_model_per_key(columns, models, budget)
        if models
        else _decide_all_keys(columns, model, budget)
    )
    evidence = _summary_evidence(columns, operations, outcomes)
    # One invalid key decides the verdict, even if other keys are undecided.
    invalid = {k: o for k, o in enumerate(outcomes) if o.valid is False}
    if invalid:
        witnesses *= DETAILED_FINDINGS.get() // MAX_DETAILED_FINDINGS  # 1 unless a hunt raised it
        try:
            models = models or [model] * len(_key_names(columns))
            shrinker = _KeyShrinker(
                keys, columns.keys, models, pairs(), recorded, of_reads, omitted
            )
            found = shrinker.clearest(invalid, _ranking_or_default(ranking, recorded), witnesses)
        except _core.Unusual:
            raise  # the file must be read again with the full parser, not the fast C++ reader
        except (Exception, BudgetExceeded) as e:
            return _verdict_without_counterexample(columns, min(invalid), e, evidence)
        evidence["witnesses"] = [w.as_json() for w in found[:witnesses]]
        return Verdict(valid=False, why=found[0].sentence, evidence=evidence)
    if evidence["undecided_keys"]:
        return _undecided_verdict(columns, model, keys, outcomes, evidence)
    return _verdict_of_valid_keys(columns, operations, evidence)


def _key_names(columns: Columns) -> Sequence[Hashable]:
    """Return the name of each key. A history without keys is checked as the single key None."""
    return columns.keys or [None]


def _summary_evidence(
    columns: Columns, operations: int, outcomes: Sequence[KeyOutcome]
) -> dict[str, Any]:
    """Return the evidence that every verdict has: what was checked, and by which algorithms."""
    names = _key_names(columns)
    checked = [o for o in outcomes if o.how != "nothing to check"]
    return {
        "operations": operations,
        "keys": len(checked),
        "invalid_keys": sum(o.valid is False for o in outcomes),
        "undecided_keys": [str(names[k]) for k, o in enumerate(outcomes) if o.valid is None],
        "configurations": sum(o.configurations for o in outcomes),
        "decided_by": sorted({o.how for o in checked}),
    }


def _ranking_or_default(ranking: Ranking | None, recorded: Recorded | None) -> Ranking:
    """Return the caller's ranking, or else a ranking by the faults of `recorded`, if it is set."""
    if ranking is not None:
        return ranking
    return Ranking() if recorded is None else Ranking.of(recorded)


def _verdict_without_counterexample(
    columns: Columns, key_index: int, error: BaseException, evidence: dict[str, Any]
) -> Verdict:
    """Return an invalid verdict: a failure to explain a proven violation must not hide it."""
    where = f"key {key_label(columns.keys[key_index])}: " if columns.keys else ""
    why = f"{where}not linearizable; {_why_no_counterexample(error)}"
    reasons = () if isinstance(error, BudgetExceeded) else (Reason.NO_COUNTEREXAMPLE,)
    return Verdict(valid=False, why=why, evidence=evidence, reasons=reasons)


def _undecided_verdict(
    columns: Columns,
    model: Model,
    keys: OperationsByKey,
    outcomes: Sequence[KeyOutcome],
    evidence: dict[str, Any],
) -> Verdict:
    """Return an unknown verdict that shows what made the first undecided keys hard to decide."""
    names = _key_names(columns)
    undecided = [k for k, o in enumerate(outcomes) if o.valid is None]
    hard = {
        str(names[k]): hardness(columns, keys.rows[k], outcomes[k])
        for k in undecided[:MAX_DESCRIBED_KEYS]
    }
    first_key = names[undecided[0]]
    why = _why_undecided(columns, model, outcomes, first_key, hard[str(first_key)])
    is_spent = any(outcomes[k].how in (*BUDGETS, UNCONFIRMED_REASON) for k in undecided)
    reason = Reason.BUDGET if is_spent else Reason.INSUFFICIENT_EVIDENCE
    return Verdict(valid=UNKNOWN, why=why, evidence={**evidence, "hard": hard}, reasons=(reason,))


def _verdict_of_valid_keys(columns: Columns, operations: int, evidence: dict[str, Any]) -> Verdict:
    """Return a valid verdict, or unknown if no operation completed, which proves nothing."""
    if all(ret == OPEN for ret in columns.ret):
        why = "no operation completed successfully, so there is nothing to check"
        return Verdict(
            valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.TOO_FEW_OPERATIONS,)
        )
    checked = f"{format_count(operations, 'operation')} on {format_count(evidence['keys'], 'key')}"
    why = f"{checked} {'is' if operations == 1 else 'are'} linearizable"
    return Verdict(valid=True, why=why, evidence=evidence)


def _why_undecided(
    columns: Columns,
    model: Model,
    outcomes: Sequence[KeyOutcome],
    key: Hashable,
    statistics: dict[str, Any],
) -> str:
    """Explain an unknown verdict. `key` is the first undecided key, with its `statistics`."""
    how = [o.how for o in outcomes if o.valid is None]
    reasons = [
        f"the checker exceeded its {h} budget" if h in BUDGETS else h for h in sorted({*how})
    ]
    return (
        f"linearizability was not decided for {len(how)} of "
        f"{format_count(len(outcomes), 'key')}: {', '.join(reasons)}; "
        f"{f'key {key_label(key)}: ' if columns.keys else ''}"
        f"{hardness_text(statistics)}{suggestion(model, columns)}"
    )


def _why_no_counterexample(error: BaseException) -> str:
    """Explain why an invalid verdict has no counterexample. The verdict itself still stands."""
    import logging

    if isinstance(error, BudgetExceeded):
        return f"the checker exceeded its {error} budget before it could extract a counterexample"
    # for example, a model error on a value of the wrong type
    logging.getLogger(__name__).debug("extracting a counterexample failed", exc_info=error)
    return NO_COUNTEREXAMPLE_REASON


def _shows_loss(found: Iterable[RankedWitness], ranking: Ranking) -> bool:
    """Return whether a counterexample shows lost data, the greatest harm that operations show."""
    from harness.violations import RANKS

    return any(each.priority(ranking).rank <= RANKS.index("lost") for each in found)


@dataclass
class _KeyShrinker:
    """Shrinks the invalid keys of a history to counterexamples. See `check_columns`.

    Attributes:
        names: The name of each key. Empty if the history has no keys.
        work: The work so far, in the units of `shrink_to_core`.
    """

    keys: OperationsByKey
    names: Sequence[Hashable]
    models: Sequence[Model]
    by_call: Mapping[int, Pair]
    recorded: Recorded | None
    of_reads: bool
    omitted: OmittedSearch | None
    work: int = 0

    def clearest(
        self, outcomes: Mapping[int, KeyOutcome], ranking: Ranking, count: int
    ) -> list[Witness]:
        """Return counterexamples in the order of `ranking`, from at least `count` invalid keys.

        A key that is expensive to shrink is postponed. It gets the full work only if
        counterexamples are lacking, or if it may show more harm than the others.
        """
        from harness.checkers.linearizability.candidates import most_promising_first

        if len(outcomes) == 1:  # nothing to rank, so the faults need not be read
            return [self._counterexample(k, outcome).witness for k, outcome in outcomes.items()]
        found: dict[int, RankedWitness] = {}
        postponed: list[int] = []
        try:
            order = most_promising_first(self.keys, outcomes, self.by_call, ranking)
            for tried, k in enumerate(order):
                if tried >= max(MIN_SHRUNK_KEYS, count) and self.work >= MAX_SHRINKING_WORK:
                    break
                if (quick := self._counterexample(k, outcomes[k], is_quick=True)) is None:
                    postponed.append(k)
                else:
                    found[k] = quick
            # The keys of a history are alike: if all the work did not minimize one, it would
            # probably be wasted on the others.
            is_futile = False
            for k in postponed[: max(MIN_SHRUNK_KEYS, count)]:
                if len(found) >= count and (is_futile or _shows_loss(found.values(), ranking)):
                    break
                found[k] = self._counterexample(k, outcomes[k])
                is_futile |= not found[k].witness.minimal
        except BudgetExceeded:
            if not found:
                raise
        ranked = sorted(found, key=lambda k: (found[k].priority(ranking), k))
        return [found[k].witness for k in ranked]

    @overload
    def _counterexample(self, k: int, outcome: KeyOutcome) -> RankedWitness: ...
    @overload
    def _counterexample(
        self, k: int, outcome: KeyOutcome, *, is_quick: bool
    ) -> RankedWitness | None: ...
    def _counterexample(
        self, k: int, outcome: KeyOutcome, *, is_quick: bool = False
    ) -> RankedWitness | None:
        """Return a key's counterexample; None if `is_quick` and QUICK_WORK does not minimize it."""
        from harness.checkers.linearizability.key_history import KeyHistory
        from harness.checkers.linearizability.shrink import MAX_WORK, shrink_to_core
        from harness.checkers.linearizability.witness import witness_of, witness_of_transactions

        entries = KeyEntries.of(self.keys.of(k))
        key = self.names[k] if self.names else None
        model = model_for_counterexample(self.models[k], entries)
        omitted = None if self.omitted is None else partial(self.omitted, key)
        history = KeyHistory(
            entries, self.by_call, model, lambda: self._attempts_by_key[key], omitted
        )
        self.work += WORK_PER_KEY + WORK_PER_OPERATION * len(entries)
        # The isolation checker already minimizes a violation that the dependency graph decided.
        if outcome.how == "dependencies":
            assert isinstance(model, Transactions)
            self.work += WORK_PER_TRANSACTION * len(entries)
            transactions = [history.with_pair(e) for e in entries]
            return witness_of_transactions(transactions, model, key, history, self.recorded)
        work = QUICK_WORK if is_quick else MAX_WORK
        core = shrink_to_core(entries, model, outcome, of_reads=self.of_reads, work=work)
        self.work += core.work
        if is_quick and not core.minimal and not outcome.counted:  # a count is never shrunk
            return None
        core = replace(core, entries=[history.with_pair(e) for e in core.entries])
        return witness_of(core, model, key, history, self.recorded)

    @cached_property
    def _attempts_by_key(self) -> Mapping[Hashable, list[Pair]]:
        """All operations by key. The value of a failed operation may lack its key."""
        if not self.names:
            return {None: list(self.by_call.values())}
        by_key: defaultdict[Hashable, list[Pair]] = defaultdict(list)
        for pair in self.by_call.values():
            if isinstance(pair.value, list | tuple):
                by_key[freeze(pair.value[0])].append(pair)
        return by_key
