"""Puts the results of targets side by side, for runs with the same workload and faults."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from harness.errors import HarnessError
from harness.history.record import Results, RunRecord
from harness.history.results import PrincipalResult
from harness.history.sentences import join_with_and
from harness.results import Run
from harness.results.listing import VERDICTS, Entry
from harness.violations import type_of


class Column(NamedTuple):
    """One target of a comparison.

    Attributes:
        run: The first of the target's runs with the worst verdict.
        verdict: That verdict and, with several seeds, its frequency.
        results: The results of `run`, by label.
        anchors: For each failed result, by label, the id of its evidence in the report of `run`.
    """

    run: Entry
    verdict: str
    results: Mapping[str, PrincipalResult]
    anchors: Mapping[str, str]

    def text(self, label: str) -> str:
        return self.results[label].text if label in self.results else "not measured"


class Comparison(NamedTuple):
    """A table with a column for each target. `remarks` say where their conditions differ."""

    title: str
    columns: Sequence[Column]
    remarks: Sequence[str]

    @property
    def labels(self) -> list[str]:
        return list(dict.fromkeys(label for column in self.columns for label in column.results))


def comparisons(
    found: Sequence[Entry], folder: Path, targets: Sequence[str] = ()
) -> list[Comparison]:
    """Compare the runs in `folder` that differ in their target. `targets` orders the columns."""
    order = [*targets, *sorted(run.target for run in found)]
    groups: dict[str, dict[str, list[Entry]]] = {}
    for run in sorted(found, key=lambda run: (order.index(run.target), run.seed)):
        faults = "without faults" if run.nemesis == "none" else f"under {run.nemesis}"
        groups.setdefault(f"{run.workload} {faults}", {}).setdefault(run.target, []).append(run)
    tables = (
        _compare(name, runs, folder) for name, runs in sorted(groups.items()) if len(runs) > 1
    )
    return [table for table in tables if table.labels]


def _compare(title: str, by_target: Mapping[str, Sequence[Entry]], folder: Path) -> Comparison:
    columns, records = [], {}
    for target, runs in by_target.items():
        # A run that did not start must not hide the results of the other seeds.
        checked = [each for each in runs if each.verdict != "error"] or runs
        run = min(checked, key=lambda each: VERDICTS.index(each.verdict))
        verdict: str = run.verdict
        if len(runs) > 1:
            count = sum(each.verdict == run.verdict for each in runs)
            verdict += f" in {count} of {len(runs)} runs; seed {run.seed} is shown"
        rows, anchors = {}, {}
        with contextlib.suppress(HarnessError):
            stored = Run(folder / run.path)
            results = stored.read_results()
            rows = {each.label: each for each in _rows(results)}
            anchors = {label: at for label, row in rows.items() if (at := _anchor(row, results))}
            records[target] = stored.read_record()
        columns.append(Column(run, verdict, rows, anchors))
    remarks = [*_failover_timeouts(records), *dict.fromkeys(fairness_remarks(records))]
    return Comparison(title, columns, remarks)


def _failover_timeouts(records: Mapping[str, RunRecord]) -> Iterator[str]:
    """Yield a remark on the declared failover timeouts, which largely decide the availability."""
    timeouts = [
        f"{each.asked.failover_timeout_ms / 1000:g} s on {name}"
        for name, each in records.items()
        if each.faults and each.asked and each.asked.failover_timeout_ms
    ]
    if timeouts:
        yield f"The failover timeout is {join_with_and(timeouts)}."


def _anchor(row: PrincipalResult, results: Results) -> str | None:
    """Return the id of a failed result's counterexample or, without one, of its check."""
    failed = [name for name in row.checks if results.claims[name].valid is False]
    if not failed or results.valid is not False:
        return None
    found = [each for each in results.violations if each.claim in failed]
    # Without --max-loss, `loss` only counts the lost writes that other checks report.
    if "loss" in failed:
        found += [each for each in results.violations if type_of(each.kind, each.id).rank == "lost"]
    return f"violation-{found[0].claim}-{found[0].id}" if found else f"check-{failed[0]}"


def _rows(results: Results) -> Iterator[PrincipalResult]:
    if (application := results.application) is not None:
        yield PrincipalResult(label=application.subject.capitalize(), text=application.result)
    yield from results.principal
    yield from results.measurements
    if results.tested and results.tested.failovers is not None and not results.tested.leaderless:
        yield PrincipalResult(label="Failovers", text=str(len(results.tested.failovers)))


def fairness_remarks(records: Mapping[str, RunRecord]) -> Iterator[str]:
    """Yield the ways in which the same options meant different conditions for the targets."""
    declared = {name: each.asked for name, each in records.items() if each.asked and each.faults}
    by_method: dict[str, list[str]] = {}
    for name, asked in declared.items():
        if asked.manual_failover and "failover" in records[name].faults:
            by_method.setdefault(asked.manual_failover, []).append(name)
    if len(by_method) > 1:
        methods = (f"{method} on {join_with_and(names)}" for method, names in by_method.items())
        yield (
            f"The faults are not equal: failover is {', but '.join(methods)}. To compare unplanned "
            "failovers, run targets that fail over automatically under partition-primary,kill."
        )
    automatic = [name for name, asked in declared.items() if asked.fails_over]
    if automatic and (others := [name for name in declared if name not in automatic]):
        yield (
            f"Automatic failover is promised by {join_with_and(automatic)}, but not by "
            f"{join_with_and(others)}."
        )
    for name, record in records.items():
        if record.volatile is not None:
            yield f"With the persistence settings of {name}, a killed node can also lose writes."
        if record.spec.bug is not None:
            yield f"{name} ran with the deliberate bug {record.spec.bug}."
        if record.target.stand_in:
            yield f"{record.target.stand_in}."
