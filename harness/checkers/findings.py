"""Collects the violations that a checker finds, each as a record with a table of its operations."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import pairwise
from typing import Any

import msgspec

from harness.checkers.budget import DETAILED_FINDINGS
from harness.checkers.finding_table import Row, TableBuilder
from harness.checkers.ranking import Priority, Ranking
from harness.checkers.verdict import Verdict
from harness.history.columns import freeze
from harness.history.evidence import conforming
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.verdicts import Basis
from harness.violations import ViolationType, format_violation_count, type_of
from harness.violations.harm import FailedComparison
from harness.violations.wording import (
    answered_by,
    at_node,
    ended,
    node_of,
    process_of,
    render,
    seconds,
    subject,
)
from harness.wording.names import key_label
from harness.wording.sentences import format_value

__all__ = [
    "Finding",
    "Findings",
    "Row",
    "answered_by",
    "at_node",
    "ended",
    "findings_of",
    "format_violation_count",
    "keys_of",
    "nodes_of",
    "process_of",
    "seconds",
    "violation_count",
]

MAX_CANDIDATES = 1_000  # violations held in memory before the less clear ones are discarded


class Finding(msgspec.Struct, kw_only=True):
    """One violation that a checker found, with its explanation.

    Attributes:
        id: The type of the violation; see `harness.violations`.
        kind: That type in words. Several types can share a text.
        cause: Distinguishes violations of one type that have different causes, such as crashes.
        keys: The affected keys.
        nodes: The affected nodes or processes.
        time_ns: When the violation was observed, if no operation shows it.
        value: The affected value.
        first: The operation that the violation starts with, by the index of its invocation.
        wrong: The operation whose reply is wrong.
        heading: The start of the run's one-line verdict, if the type defines a heading.
        summary: The rest of that line.
        reproduction: A minimized counterexample, as lines for the database's command-line client.
        basis: What the violation rests on; None leaves that to its type or its check.
        difference: The summary of a failed comparison. Such findings are all stored in detail.
    """

    id: str = ""
    kind: str
    sentence: str
    rows: list[Row]
    cause: str = ""
    keys: list[Any] = []
    nodes: list[str] = []
    time_ns: int | None = None
    value: Any = None
    first: int | None = None
    wrong: int | None = None
    heading: str = ""
    summary: str = ""
    reproduction: list[str] = []
    basis: Basis | None = None
    difference: FailedComparison | None = None


class _Candidate(msgspec.Struct, kw_only=True):
    """A reported violation that may be stored in detail.

    Attributes:
        operation: The invocation index that represents the violation if it is only counted.
        is_comparison: It is a failed comparison, which is always stored.
        describe: Builds the table and the texts, which costs far more than ranking.
        finding: The result of `describe`, once it has been called.
    """

    type: ViolationType
    cause: str = ""
    priority: Priority
    operation: int | None
    is_comparison: bool = False
    describe: Callable[[], Finding]
    finding: Finding | None = None


def findings_of(verdict: Verdict) -> list[Finding]:
    """Return the violations that a check stored in detail."""
    return conforming(verdict.evidence, "findings", list[Finding]) or []


def violation_count(failed: Verdict) -> int:
    """Return the number of violations that a failed check counted or lists, and at least 1."""
    # A user's evidence may have any shape.
    counts, witnesses = failed.evidence.get("violations_by_id"), failed.evidence.get("witnesses")
    if isinstance(counts, dict):
        return max(1, sum(count for count in counts.values() if isinstance(count, int)))
    return max(1, len(witnesses)) if isinstance(witnesses, list) else 1


class Findings:
    """The violations found by one check. The most harmful and clearest are stored in detail."""

    def __init__(self, recorded: Recorded, without: Collection[str] = ()) -> None:
        """Start an empty collection that ignores the kinds of violation listed in `without`."""
        self._ignored_kinds = without
        self.ignored = Counter[str]()  # the violations of these kinds
        self._table = TableBuilder(recorded)
        self._ranking = Ranking.of(recorded)
        self._types: dict[str, ViolationType] = {}  # by type id
        # By type id, the number of violations, and one operation index for each violation that is
        # not stored in `detailed`.
        self._counts: Counter[str] = Counter()
        self._undetailed_indices: dict[str, list[int]] = {}
        self._candidates: list[_Candidate] = []
        self._added_since_selection = 0
        self._lost_write_indices: set[int] = set()  # invocation indices of lost writes

    def __bool__(self) -> bool:
        return self._counts.total() > 0

    @property
    def detailed(self) -> list[Finding]:
        """The violations to store, in the order of `harness.checkers.ranking`."""
        self._select()
        for each in self._candidates:
            each.finding = each.finding or each.describe()
        return [each.finding for each in self._candidates if each.finding is not None]

    @property
    def counts(self) -> Counter[str]:
        """The number of violations by `Finding.kind`."""
        found = Counter[str]()
        for id, count in self._counts.items():
            found[self._types[id].kind] += count
        return found

    def count(self, type: ViolationType, number: int) -> None:
        """Count violations of which no details were recorded."""
        if number:
            self._types[type.id] = type
            self._counts[type.id] += number

    def report(
        self,
        type: ViolationType,
        involved: Iterable[tuple[Pair, str]] = (),
        *,
        key: Any = None,
        keys: Sequence[Any] | None = None,
        nodes: Sequence[str] = (),
        time: int | None = None,
        value: Any = None,
        first: Pair | None = None,
        wrong: Pair | None = None,
        cause: str = "",
        reproduction: Sequence[str] = (),
        failed_comparison: FailedComparison | None = None,
        lost: Iterable[Pair] = (),
        more: Iterable[Row] = (),
        severity: float = 0,
        **fields: Any,
    ) -> None:
        """Add a violation. The keyword arguments fill the message templates of its type.

        The templates are filled only if the violation is stored, so do not modify the arguments
        afterwards.

        Args:
            type: The type of violation, as defined in table.toml of `harness.violations`.
            involved: The operations of the counterexample, each with a description. Any other
                operation that the templates receive is added to them.
            key: The key that the violation's message starts with.
            keys: The affected keys, if they are neither `key` nor those of the operations.
            nodes: Affected nodes in addition to those of the operations.
            failed_comparison: `Finding.difference`; templates have a field with that name.
            lost: The acknowledged writes that were lost.
            more: Extra rows for the table of operations in the report, for events within an
                operation.
            severity: The check's own measure of harm; see `Ranking.priority`.

        See `Finding` for the other arguments.
        """
        described, extra_rows = list(involved), list(more)

        def describe() -> Finding:
            cited = _unlisted([first, wrong, *fields.values()], described, extra_rows)
            finding = self._finding(type, [*described, *cited], extra_rows)
            if keys is not None or key is not None:
                finding.keys = [key] if keys is None else list(keys)
            finding.nodes = list(dict.fromkeys([*nodes, *finding.nodes]))
            finding.cause, finding.time_ns, finding.value = cause, time, value
            finding.reproduction, finding.difference = list(reproduction), failed_comparison
            finding.first = None if first is None else first.invoke.index
            finding.wrong = None if wrong is None else wrong.invoke.index
            noun = fields.get("noun", type.noun)
            all_fields = fields | {
                "key": key,
                "on": subject(noun, finding.keys),
                "nodes": finding.nodes,
                "time": time,
                "value": value,
                "first": first,
                "wrong": wrong,
                "cause": cause,
            }
            prefix = "" if key is None else f"{noun} {key_label(key)}: "
            finding.sentence = prefix + render(type.sentence, all_fields)
            finding.heading = render(type.heading, all_fields)
            finding.summary = render(type.summary, all_fields)
            return finding

        pairs = [pair for pair, _ in described]
        extent = self._ranking.extent(pairs, time)
        priority = self._ranking.priority(
            type, extent, value=value, difference=failed_comparison, severity=severity
        )
        self._add_candidate(
            type,
            priority,
            describe,
            pairs,
            lost,
            cause,
            is_comparison=failed_comparison is not None,
        )

    def add(
        self,
        kind: str,
        sentence: str,
        involved: Iterable[tuple[Pair, str]],
        lost: Iterable[Pair] = (),
        more: Iterable[Row] = (),
    ) -> None:
        """Add a violation with a ready-made sentence, for user-defined checkers. See `report`."""
        type = kind if isinstance(kind, ViolationType) else type_of(kind)
        described, extra_rows = list(involved), list(more)
        pairs = [pair for pair, _ in described]
        priority = self._ranking.priority(type, self._ranking.extent(pairs))
        self._add_candidate(
            type,
            priority,
            lambda: self._finding(type, described, extra_rows, sentence),
            pairs,
            lost,
        )

    def _finding(
        self,
        type: ViolationType,
        involved: Sequence[tuple[Pair, str]],
        more: Sequence[Row],
        sentence: str = "",
    ) -> Finding:
        pairs = [pair for pair, _ in involved]
        return Finding(
            id=type.id,
            kind=type.kind,
            sentence=sentence,
            rows=sorted([*self._table.rows(involved), *more], key=lambda row: row.begin_s),
            keys=keys_of(pairs),
            nodes=nodes_of(pairs),
        )

    def _add_candidate(
        self,
        type: ViolationType,
        priority: Priority,
        describe: Callable[[], Finding],
        pairs: Sequence[Pair],
        lost: Iterable[Pair],
        cause: str = "",
        *,
        is_comparison: bool = False,
    ) -> None:
        """Count a violation, and hold it until it is known whether to store it in detail."""
        if type.kind in self._ignored_kinds:
            self.ignored[type.kind] += 1
            return
        self.count(type, 1)
        lost_indices = [pair.invoke.index for pair in lost]
        self._lost_write_indices.update(lost_indices)
        indices = lost_indices or [pair.invoke.index for pair in pairs]
        self._candidates.append(
            _Candidate(
                type=type,
                cause=cause,
                priority=priority,
                operation=indices[-1] if indices else None,
                is_comparison=is_comparison,
                describe=describe,
            )
        )
        self._added_since_selection += 1
        if self._added_since_selection >= MAX_CANDIDATES:
            self._select()

    def _select(self) -> None:
        """Sort the candidates, and discard those that will not be stored in detail.

        The clearest violation of each type and cause is stored, so that a frequent bug does not
        hide a rare bug.
        """
        selected: list[_Candidate] = []
        types: set[str] = set()
        causes = {""}
        for each in sorted(self._candidates, key=lambda each: each.priority):
            limit = DETAILED_FINDINGS.get() * (1 if each.cause in causes else 2)
            if len(selected) < limit or each.type.id not in types or each.is_comparison:
                selected.append(each)
                types.add(each.type.id)
                causes.add(each.cause)
            else:
                others = self._undetailed_indices.setdefault(each.type.id, [])
                if each.operation is not None:
                    others.append(each.operation)
        self._candidates, self._added_since_selection = selected, 0

    def summary(self) -> list[str]:
        """Return the number of violations of each type, as text."""
        by_text: dict[str, tuple[ViolationType, int]] = {}  # several types may share their wording
        for id, count in self._counts.items():
            type = self._types[id]
            by_text[type.many] = type, count + by_text.get(type.many, (type, 0))[1]
        return [type.counted(count) for type, count in by_text.values()]

    def verdict(self, evidence: dict[str, Any], context: str = "") -> Verdict:
        """Return an invalid verdict for these findings. `context` is a prefix for its reason."""
        why = f"{context}{'; '.join(self.summary())}: {self.detailed[0].sentence}"
        return Verdict(valid=False, why=why, evidence={**evidence, **self.evidence()})

    def evidence(self) -> dict[str, Any]:
        """Return the findings in the format of results.json.

        `violations` counts by kind, and `violations_by_id` by id. `lost_writes` lists the
        invocation indices of all lost writes, delta-encoded. `others` and `others_by_id` list, in
        the same encoding, one operation for each violation that is not in `findings`.
        """
        evidence: dict[str, Any] = {
            "violations": dict(self.counts),
            "violations_by_id": dict(self._counts),
            "findings": [msgspec.to_builtins(finding) for finding in self.detailed],
        }
        if self._lost_write_indices:
            evidence["lost_writes"] = _delta_encode(self._lost_write_indices)
        if self._undetailed_indices:
            by_id = {id: self._undetailed_indices.get(id, []) for id in self._counts}
            by_kind: dict[str, list[int]] = {}
            for id, positions in by_id.items():
                by_kind.setdefault(self._types[id].kind, []).extend(positions)
            evidence["others"] = {kind: _delta_encode(indices) for kind, indices in by_kind.items()}
            evidence["others_by_id"] = {id: _delta_encode(indices) for id, indices in by_id.items()}
        return evidence


def _unlisted(
    fields: Iterable[Any], involved: Iterable[tuple[Pair, str]], more: Iterable[Row]
) -> list[tuple[Pair, str]]:
    """Describe the operations among a template's fields that a counterexample does not list."""
    listed = {pair.invoke.index for pair, _ in involved} | {row.index for row in more}
    cited = {each.invoke.index: each for each in fields if isinstance(each, Pair)}
    return [
        (pair, f"{pair.invoke.f} {format_value(pair.value)}")
        for index, pair in cited.items()
        if index not in listed
    ]


def keys_of(pairs: Iterable[Pair]) -> list[Any]:
    """Return the distinct keys of the operations whose values are [key, value]."""
    values = (pair.invoke.value for pair in pairs)
    keys = (value[0] for value in values if isinstance(value, list) and len(value) == 2)
    return list(dict.fromkeys(freeze(key) for key in keys if not isinstance(key, list | dict)))


def nodes_of(pairs: Iterable[Pair]) -> list[str]:
    """Return the distinct nodes that replied to the operations."""
    return list(dict.fromkeys(filter(None, map(node_of, pairs))))


def _delta_encode(positions: Iterable[int]) -> list[int]:
    return [b - a for a, b in pairwise([0, *sorted(positions)])]
