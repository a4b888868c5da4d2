"""The fields of a report's data that only programs for earlier releases read."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec

from harness.account.faults import Faults
from harness.checkers.finding_table import TableBuilder
from harness.checkers.findings import Finding
from harness.checkers.witness import witnesses
from harness.history.events import FaultBegan, FaultEnded
from harness.history.operations import Pair
from harness.history.record import Results
from harness.history.recorded import Recorded
from harness.report.data import Document
from harness.report.drawings.bars import label
from harness.report.timeline_lanes import Axis

ROLES: Final = {
    "primary": "primary",
    "claims": "says that it is the primary",
    "restart": "begins another replication history",
}


class ViolationRow(msgspec.Struct, kw_only=True):
    """A violation: the check that found it (`claim`), its explanation, and its operations."""

    claim: str
    finding: Finding
    operations: list[dict[str, Any]]


class Mark(msgspec.Struct, kw_only=True):
    """A labelled time, in nanoseconds, at which a fault began or a partition was healed."""

    label: str
    time: int


class Span(msgspec.Struct, kw_only=True):
    """A period in which a node was the primary, reported itself as such, or had a fault.

    `role` describes the node's state, or names the fault.
    """

    node: str
    start_s: float
    end_s: float
    role: str


class ExtendedDocument(Document, kw_only=True):
    """A report's data with the additional fields of earlier releases.

    Attributes:
        sentence: The run's result in one sentence.
        violations: The violations that the checks listed individually.
        more_violations: The number of violations that were counted but not listed.
        witnesses: The counterexamples of all checks.
        marks: The times at which faults began and partitions ended.
        roles: The periods in which a node was the primary, or the victim of a fault.
    """

    sentence: str
    violations: list[ViolationRow]
    more_violations: int
    witnesses: list[dict[str, Any]]
    marks: list[Mark]
    roles: list[Span]

    def embedded(self) -> Document:
        return msgspec.structs.replace(
            super().embedded(), violations=[], witnesses=[], marks=[], roles=[]
        )


def extended(shown: Document, results: Results, recorded: Recorded) -> ExtendedDocument:
    return ExtendedDocument(
        **msgspec.structs.asdict(shown),
        sentence=shown.headline,
        violations=violations(results, recorded),
        more_violations=sum(
            sum(claim.evidence["violations"].values()) - len(claim.evidence["findings"])
            for claim in results.claims.values()
            if "findings" in claim.evidence
        ),
        witnesses=contradictions(results, recorded),
        marks=marks(recorded),
        roles=roles(recorded, shown.axis, shown.nodes),
    )


def violations(results: Results, recorded: Recorded) -> list[ViolationRow]:
    """Return the violations that the checks listed, starting with the first of each kind."""
    rows = [
        ViolationRow(claim=name, finding=finding, operations=list(_operations(finding, recorded)))
        for name, claim in results.claims.items()
        for finding in msgspec.convert(claim.evidence.get("findings", ()), list[Finding])
    ]
    first = {(row.claim, row.finding.kind): row for row in reversed(rows)}
    leading = [row for row in rows if first[row.claim, row.finding.kind] is row]
    return [*leading, *(row for row in rows if first[row.claim, row.finding.kind] is not row)]


def _operations(finding: Finding, recorded: Recorded) -> Iterator[dict[str, Any]]:
    operation_rows = [row for row in finding.rows if row.index is not None]
    for row in operation_rows:
        pair = recorded.by_index[row.index or 0]
        yield {**_shown(pair), "stuck": row is operation_rows[-1], "label": row.what}


def _shown(pair: Pair) -> dict[str, Any]:
    invoke, done = pair.invoke, pair.done
    return {
        "process": invoke.process,
        "f": invoke.f,
        "value": pair.value,
        "call": invoke.time,
        "ret": done.time if done is not None and pair.type == "ok" else None,
        "index": invoke.index,
        "outcome": pair.type,
        "error": None if done is None else done.error,
        "node": invoke.node if done is None else done.node,
    }


def contradictions(results: Results, recorded: Recorded) -> list[dict[str, Any]]:
    """Return the counterexamples of all checks as JSON data.

    Each includes the name of its check, and table rows that show its operations with the faults
    that were active.
    """
    surroundings = TableBuilder(recorded)
    return [
        {
            **witness.as_json(),
            "claim": name,
            "rows": surroundings.rows(
                [(recorded.by_index[each["index"]], label(each)) for each in witness.shown]
            ),
        }
        for name, claim in results.claims.items()
        for witness in witnesses(claim.evidence)
    ]


def marks(recorded: Recorded) -> list[Mark]:
    """Return the times at which faults began and partitions were healed, with labels."""
    found = []
    faults = (event for pair in recorded.events.faults() for event in pair if event is not None)
    for event in sorted(faults, key=lambda each: each.index):
        what = event.what
        if event.ended is None:
            continue
        if isinstance(what, FaultBegan) and what.skipped is None:
            begun = f"{what.fault} begins"
            promoted = f"{what.did.get('new') or 'no node'} promoted"
            said = promoted if "new" in what.did else begun
            found.append(Mark(label=said, time=event.ended))
        elif isinstance(what, FaultEnded) and what.fault.startswith("partition"):
            found.append(Mark(label=f"{what.fault} ends", time=event.ended))
    return found


def roles(recorded: Recorded, shown: Axis, nodes: Sequence[str]) -> list[Span]:
    """Return the periods in which nodes were the primary, reported so, or had a fault."""
    spans = [
        Span(node=lane.name, start_s=its.begin / 1e6, end_s=its.end / 1e6, role=ROLES[its.kind])
        for lane in shown.lanes
        for its in lane.periods
        if its.kind in ROLES
    ]
    for each in Faults.of(recorded).injected():
        end = recorded.ended_at if each.healed is None else each.healed
        for value in each.details.values():
            acted = value if isinstance(value, list) else [value]
            spans += [
                Span(node=node, start_s=each.began / 1e9, end_s=end / 1e9, role=each.fault)
                for node in nodes
                if node in acted
            ]
    return spans
