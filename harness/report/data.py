"""The content of a report as one JSON document: `document` computes it, `page` renders it.

Whatever a report says is decided here, as data that tests can compare; the template only lays it
out. All of it comes from the files of the run, so that a run can be reported again, also by a later
release and on another machine.

Times count from the start of the clients: in seconds where a name ends in `_s`, else nanoseconds.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from harness.checkers.durability.loss_groups import Term
from harness.checkers.health.performance import series
from harness.checkers.replication.sessions import SourceResult
from harness.history.names import key_names
from harness.history.operations import Op
from harness.history.record import Results, RunRecord, Scope, Verdict
from harness.history.recorded import Recorded
from harness.judging.headline import with_headlines
from harness.judging.impact import summarize_impact
from harness.judging.violation_time import violation_interval
from harness.registry import compat
from harness.report import happened
from harness.report.advice import Advice, advice
from harness.report.axis import Axis, axis
from harness.report.evidence import Table, evidence_rows, evidence_tables
from harness.report.explained import Alike, explained
from harness.report.happened import EventRow, FaultRow
from harness.report.logs import Logs, logs
from harness.report.operations import Operations, operations
from harness.report.scope import lines
from harness.report.timeline import Timeline, timeline
from harness.verdicts import WORDS


class ClaimRow(msgspec.Struct, kw_only=True):
    """A claim: its verdict as a word, the reason, and its evidence as (name, text). `tables`: the
    parts of the evidence that the page shows as tables, by name."""

    name: str
    verdict: str
    judged: bool
    why: str
    evidence: list[tuple[str, str]]
    tables: dict[str, Table] = {}


class Document(msgspec.Struct, kw_only=True):
    """All that the report of a run shows.

    `record`: test.json. `headline`: the result in a sentence. `extent`: how much is wrong, in
    sentences. `tested_lines`: what was `tested`, in words. `table`: all operations; `logs`: of
    processes. `operations`: their number; `counts`: by kind and outcome. `series`: latency and rate
    over time, see `performance.series`. `explained`: the violations by kind, the worst first.
    `terms`: the lost writes of an application. `ladder`: the models of consistency that held at
    each. `next`: what to do now.
    """

    record: RunRecord
    verdict: str
    headline: str
    timeline: Timeline
    extent: list[str]
    why: str
    expect: str
    warnings: list[str]
    claims: list[ClaimRow]
    explained: list[Alike]
    tested: Scope | None
    tested_lines: list[str]
    table: Operations
    logs: Logs
    operations: int
    counts: dict[str, dict[str, int]]
    series: dict[str, Any]
    axis: Axis
    faults: list[FaultRow]
    events: list[EventRow]
    nodes: list[str]
    terms: list[Term]
    ladder: list[SourceResult]
    next: list[Advice]

    def embedded(self) -> Document:
        """Return the copy for the page, without the parts that the viewer does not use."""
        return msgspec.structs.replace(self, series={})


def document(
    record: RunRecord,
    results: Results,
    recorded: Recorded,
    keys_of: Callable[[Op], Sequence[str]] = lambda op: (),
    folder: Path | None = None,
) -> Document:
    """Return the document of a judged run. `keys_of`: returns the keys that an operation uses.
    `folder`: that of the run, if its logs are to be shown."""
    if results.headline is None:  # judged by an earlier release
        results = with_headlines(results, recorded)
    terms = lost_writes(results)
    nodes = _nodes(record, recorded)
    lanes = axis(recorded, nodes, results)
    when = violation_interval(results, recorded)
    told = explained(results, recorded, None if when is None else when.loss)
    shown = Document(
        record=record,
        verdict=WORDS[results.valid],
        headline=results.headline or results.why,
        timeline=timeline(recorded, when),
        extent=summarize_impact(results),
        why=results.why,
        expect=results.expect,
        warnings=_warnings(record, results),
        claims=[_claim_row(name, claim) for name, claim in results.claims.items()],
        explained=told,
        tested=results.tested,
        tested_lines=lines(results.tested, results) if results.tested else [],
        table=operations(
            recorded.pairs,
            timed=True,
            keys_of=keys_of,
            prefix=record.prefix,
            # Sentences about an application's commands name keys as the server does.
            names_of=None if record.spec.is_recorded else key_names,
        ),
        logs=logs(folder, record, recorded, told),
        operations=len(recorded.pairs),
        counts=results.claims["coverage"].evidence.get("operations", {}),
        series=series(recorded.pairs),
        axis=lanes,
        faults=happened.faults(recorded),
        events=happened.events(recorded),
        nodes=nodes,
        terms=terms,
        ladder=[
            msgspec.convert(place, SourceResult)
            for claim in results.claims.values()
            for place in claim.evidence.get("ladder", ())
        ],
        next=advice(record, results),
    )
    extended: Document = compat().extend_document(shown, results, recorded)
    return extended


def _claim_row(name: str, claim: Verdict) -> ClaimRow:
    return ClaimRow(
        name=name,
        verdict=WORDS[claim.valid],
        judged=claim.judged,
        why=claim.why,
        evidence=evidence_rows(claim.evidence),
        tables=evidence_tables(claim.evidence),
    )


def _warnings(record: RunRecord, results: Results) -> list[str]:
    """Return warnings without the one with which the advice begins."""
    told = record.volatile if results.by_settings else None
    return [each for each in results.warnings if each != told]


def lost_writes(results: Results) -> list[Term]:
    """Return the lost writes of an application, as its claim tells them."""
    return [
        msgspec.convert(each, Term)
        for claim in results.claims.values()
        for each in claim.evidence.get("terms", ())
    ]


def _nodes(record: RunRecord, recorded: Recorded) -> list[str]:
    if record.nodes:
        return record.nodes
    return sorted({p.done.node for p in recorded.pairs if p.done is not None and p.done.node})
