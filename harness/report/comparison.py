"""Puts the results of targets or variants side by side, for the same workload and faults."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from statistics import mode
from typing import Final, NamedTuple

from harness.checkers.health.available_time import fault_share_suffix
from harness.checkers.health.crashes import has_failed_restart
from harness.checkers.health.longest_outage import LONGEST_OUTAGE
from harness.errors import HarnessError
from harness.history.fault_table import facts_of
from harness.history.record import RunRecord
from harness.history.results import PrincipalResult, Results, Scope, Verdict
from harness.history.schema.reasons import Reason
from harness.judging.principal import LOSS_WINDOW, loss_window
from harness.judging.untested_configuration import missing_hazard
from harness.report.run_labels import label_of, label_with_verdict, tone_of
from harness.report.variant_versions import Subject, variants_with_versions
from harness.results import Run
from harness.results.listing import VERDICTS, Entry
from harness.verdicts import UNKNOWN
from harness.violations import type_of
from harness.wording.sentences import format_whole_percent, join_with_and
from harness.wording.simulation import describe_assumed_times

MAX_VARIANTS_SIDE_BY_SIDE: Final = 3  # more do not fit into 100 columns
NOT_MEASURED: Final = "not measured"
NEEDS_REPAIR: Final = "needs repair"
REPAIRED_MARK: Final = " (repaired)"
CONFIRMED_MARK: Final = "*"
CONFIRMED_REMARK: Final = (
    f"{CONFIRMED_MARK} Counts only the writes that WAIT or WAITAOF confirmed. An unconfirmed write "
    "counts as unavailable; clients may read it, and it may be lost."
)


class Column(NamedTuple):
    """One target or variant of a comparison.

    Attributes:
        run: The worst run; see `_severity`.
        frequency: With several seeds, the number of runs with that outcome, such as `2 of 5`.
        results: The results of `run`, by label.
        anchors: For each failed result, by label, the id of its evidence in the report of `run`.
        checks: The checks of `run`, by id.
        tested: What `run` exercised.
    """

    name: str
    run: Entry
    frequency: str = ""
    results: Mapping[str, PrincipalResult] = {}
    anchors: Mapping[str, str] = {}
    checks: Mapping[str, Verdict] = {}
    record: RunRecord | None = None
    tested: Scope | None = None

    @property
    def has_write_concern(self) -> bool:
        return self.record is not None and self.record.spec.write_concern != "none"

    @property
    def lost_writes(self) -> int:
        """The number of acknowledged writes that are missing, including evicted ones."""
        check = self.checks.get("loss")
        return self.run.lost or (check.evidence.get("lost", 0) if check and self.was_evicted else 0)

    @property
    def needs_repair(self) -> bool:
        """Whether a node could not start again. Its files may still hold every write."""
        return "crashes" in self.checks and has_failed_restart(self.checks["crashes"])

    @property
    def is_lossless(self) -> bool:
        check = self.checks.get("loss")
        has_no_loss = check is not None and check.valid is True and not self.lost_writes
        return has_no_loss and not self.missing_hazard

    @property
    def missing_hazard(self) -> str:
        """Why a run without a loss shows nothing about its scenario; "" if it does."""
        if self.lost_writes or self.needs_repair or not self.record or not self.tested:
            return ""
        return missing_hazard(self.checks.get("loss"), self.tested, self.record)

    @property
    def was_evicted(self) -> bool:
        return "loss" in self.checks and Reason.EVICTION in self.checks["loss"].reasons

    @property
    def quoted_name(self) -> str:
        return f'"{self.name}"' if " " in self.name else self.name

    @property
    def subtitle(self) -> str:
        """The server's version or, if the name states that, the stored label that it replaced."""
        if self.run.variant not in self.name:
            return self.run.variant
        return self.run.simulation or ("" if self.run.version in self.name else self.run.version)

    @property
    def verdict(self) -> str:
        seeds = f" in {self.frequency} runs; seed {self.run.seed} is shown"
        label = label_with_verdict(self.run) + REPAIRED_MARK * self.run.is_repaired
        return label + (seeds if self.frequency else "")

    def text(self, label: str) -> str:
        if (found := self.results.get(label)) is None:
            check = {LOSS_WINDOW: "loss", LONGEST_OUTAGE: "availability"}.get(label)
            return "-" if check in self.checks else NOT_MEASURED
        if label == LONGEST_OUTAGE:  # the run's report has the explanation
            return found.brief
        counts_writes = not {"loss", "availability"}.isdisjoint(found.checks)
        if self.has_write_concern and counts_writes:
            is_share = "availability" in found.checks
            suffix = fault_share_suffix(self.checks["availability"].evidence) if is_share else ""
            return found.text.removesuffix(suffix) + CONFIRMED_MARK + suffix
        return found.text

    def anchor_of(self, check: str) -> str:
        """Return the id of the evidence for a failed check, or else of the check itself."""
        found = (at for label, at in self.anchors.items() if check in self.results[label].checks)
        return next(found, f"check-{check}" if check in self.checks else "")


class Comparison(NamedTuple):
    """The targets or variants under one scenario.

    Attributes:
        remarks: Where the columns' conditions differ.
        tests_configuration: The scenario has a name, and its variants change a user's file, as in
            the test of `harness init --config`. Such a table is shown even with a single variant.
    """

    title: str
    columns: Sequence[Column]
    remarks: Sequence[str]
    tests_configuration: bool = False

    @property
    def labels(self) -> list[str]:
        """The labels of all results. A label that some columns lack follows its predecessor."""
        labels: list[str] = []
        for column in self.columns:
            position = 0
            for label in column.results:
                if label not in labels:
                    labels.insert(position, label)
                position = labels.index(label) + 1
        return labels

    @property
    def has_variant_rows(self) -> bool:
        """Whether each variant gets a row instead of a column; see `variant_tables`."""
        has_variants = any(column.run.variant for column in self.columns)
        has_many = len(self.columns) > MAX_VARIANTS_SIDE_BY_SIDE
        return has_variants and (has_many or self.tests_configuration)


def subject_names(
    found: Sequence[Entry], variants: Mapping[Subject, str] | None = None
) -> dict[Subject, str]:
    """Name each (target, variant): by the variant alone, if no scenario repeats that name.

    `variants` is the result of `variants_with_versions`, by default for `found`.
    """
    variants = variants or variants_with_versions(found)
    short = {(r.target, r.variant): variants[r.target, r.variant] or r.target for r in found}
    cells = {(run.workload, run.nemesis, run.target, run.variant) for run in found}
    if len({(*cell[:2], short[cell[2:]]) for cell in cells}) == len(cells):
        return short
    return {subject: f"{subject[0]} {variants[subject]}".strip() for subject in short}


def comparisons(
    found: Sequence[Entry], folder: Path, order: Sequence[str] = (), titles: Mapping[str, str] = {}
) -> list[Comparison]:
    """Compare the runs in `folder` that differ in their target or variant.

    Args:
        order: Names of tests, which order the tables and their columns.
        titles: The user's names of scenarios, by nemesis.
    """
    order, groups = (
        [*order, *sorted(run.test for run in found)],
        dict[tuple[str, str], list[Entry]](),
    )
    for run in sorted(found, key=lambda run: (order.index(run.test), run.seed)):
        groups.setdefault((run.workload, run.nemesis), []).append(run)

    def title(workload: str, nemesis: str) -> str:
        if name := titles.get(nemesis):
            return name if all(run.workload == workload for run in found) else f"{workload}: {name}"
        return f"{workload} without faults" if nemesis == "none" else f"{workload} under {nemesis}"

    # A variant has one name in all tables, even in those where its run did not start.
    variants = variants_with_versions(found)
    tables = []
    for (workload, nemesis), runs in groups.items():
        names = subject_names(runs, variants)
        is_named = nemesis in titles and all(run.variant for run in runs)
        if is_named or len(names) > 1:
            heading = title(workload, nemesis)
            tables.append(_compare(heading, runs, names, folder, is_named=is_named))
    return [
        each for each in tables if each.labels and (each.columns[1:] or each.tests_configuration)
    ]


def _compare(
    title: str,
    found: Sequence[Entry],
    names: Mapping[Subject, str],
    folder: Path,
    *,
    is_named: bool,
) -> Comparison:
    by_name: dict[str, list[Entry]] = {}
    for run in found:
        by_name.setdefault(names[run.target, run.variant], []).append(run)
    columns: list[Column] = []
    all_runs: list[Column] = []
    for name, runs in by_name.items():
        # A run that did not start must not hide the results of the other seeds.
        checked = [each for each in runs if each.verdict != "error"] or runs
        candidates = [_read_column(name, run, folder) for run in checked]
        column = max(candidates, key=_severity)
        count = sum(label_of(each) == label_of(column.run) for each in runs)
        columns.append(column._replace(frequency=f"{count} of {len(runs)}" if runs[1:] else ""))
        all_runs += candidates
    records = {each.quoted_name: each.record for each in columns if each.record}
    remarks = [CONFIRMED_REMARK] if any(each.has_write_concern for each in columns) else []
    tests_configuration = is_named and any(each.spec.config for each in records.values())
    remarks += _failover_timeouts(records)
    remarks += dict.fromkeys(fairness_remarks(records, is_concluded=tests_configuration))
    remarks += dict.fromkeys(filter(None, map(describe_assumed_times, records.values())))
    if any(each.run.variant for each in columns):  # only variants are meant to share a schedule
        remarks += _unequal_schedules(all_runs)
    compared = Comparison(title, columns, remarks, tests_configuration)
    if compared.has_variant_rows:  # a row has no room for the whole result on availability
        return compared._replace(remarks=[*remarks, *_fault_shares(columns)])
    return compared


def _fault_shares(columns: Sequence[Column]) -> Iterator[str]:
    """Yield a remark on how much of the runs the faults filled."""
    shares = sorted(each.run.fault_share for each in columns if each.run.fault_share is not None)
    if shares:
        ends = dict.fromkeys(map(format_whole_percent, (shares[0], shares[-1])))
        yield f"Faults filled {' to '.join(ends)} of each run."


def _read_column(name: str, run: Entry, folder: Path) -> Column:
    stored = Run(folder / run.path)
    try:
        results, record = stored.read_results(), stored.read_record()
    except HarnessError:
        return Column(name, run)
    rows = {each.label: each for each in _rows(results)}
    anchors = {label: at for label, row in rows.items() if (at := _anchor(row, results))}
    return Column(
        name,
        run,
        results=rows,
        anchors=anchors,
        checks=results.claims,
        record=record,
        tested=results.tested,
    )


def _severity(column: Column) -> tuple[int, ...]:
    """Rank the seeds of a test. Even a valid run can fail checks that it did not require.

    A seed that met the scenario's hazard says more than a seed that did not.
    """
    shown = [column.checks[id].valid for id in ("loss", "linearizable") if id in column.checks]
    ranks = -VERDICTS.index(tone_of(column.run)), -VERDICTS.index(column.run.verdict)
    return (
        *ranks,
        column.needs_repair,
        column.run.lost or 0,
        shown.count(False),
        shown.count(UNKNOWN),
        not column.missing_hazard,
    )


def _unequal_schedules(runs: Sequence[Column]) -> Iterator[str]:
    """Yield a remark on the variants whose faults had other times than most with the same seed."""
    by_seed: dict[int, dict[str, object]] = {}
    for each in runs:
        if each.record and (faults := [*each.record.plan, *each.record.overtime_faults]):
            times = [(fault.fault, fault.at_s, fault.until_s) for fault in faults]
            length_s = each.record.extended_to_s or each.record.spec.time_limit_s
            by_seed.setdefault(each.run.seed, {})[each.quoted_name] = (length_s, *times)
    names = set()
    for schedules in by_seed.values():
        usual = mode(schedules.values())
        names |= {name for name, schedule in schedules.items() if schedule != usual}
    if names:
        yield f"The fault schedule or the run's length differs on {join_with_and(sorted(names))}."


def _failover_timeouts(records: Mapping[str, RunRecord]) -> Iterator[str]:
    """Yield a remark on the declared failover timeouts, which largely decide the availability."""
    timeouts = {
        name: f"{each.asked.failover_timeout_ms / 1000:g} s"
        for name, each in records.items()
        if each.faults and each.asked and each.asked.failover_timeout_ms
    }
    if not timeouts:
        return
    usual, count = Counter(timeouts.values()).most_common(1)[0]
    is_shared = count > 2 and len(timeouts) == len(records)
    parts = [f"{t} on {name}" for name, t in timeouts.items() if t != usual or not is_shared]
    if is_shared:
        parts.append(f"{usual} on the others" if parts else usual)
    yield f"The failover timeout is {join_with_and(parts)}."


def _anchor(row: PrincipalResult, results: Results) -> str | None:
    """Return the id of a failed result's counterexample or, without one, of its check."""
    failed = [name for name in row.checks if results.claims[name].valid is False]
    if not failed or (results.valid is not False and set(failed).isdisjoint(results.gate)):
        return None
    found = [each for each in results.violations if each.claim in failed]
    # Without --max-loss, `loss` only counts the lost writes that other checks report.
    if "loss" in failed:
        found += [each for each in results.violations if type_of(each.kind, each.id).rank == "lost"]
    return f"violation-{found[0].claim}-{found[0].id}" if found else f"check-{failed[0]}"


def _rows(results: Results) -> Iterator[PrincipalResult]:
    if (application := results.application) is not None:
        yield PrincipalResult(label=application.subject.capitalize(), text=application.result)
    for row in (*results.principal, *results.measurements):
        yield row
        if "loss" in row.checks and (window := loss_window(results.claims["loss"])):
            yield window
    if results.tested and results.tested.failovers is not None and not results.tested.leaderless:
        seen, probed = len(results.tested.failovers), results.tested.unverified_failovers
        text = f"{probed} (unverified)" if probed > seen else str(seen)
        yield PrincipalResult(label="Failovers", text=text)


def fairness_remarks(
    records: Mapping[str, RunRecord], *, is_concluded: bool = False
) -> Iterator[str]:
    """Yield the ways in which the same options meant different conditions for the targets.

    With `is_concluded`, the table's conclusion states what the persistence settings allow.
    """
    declared = {name: each.asked for name, each in records.items() if each.asked and each.faults}
    by_method: dict[str, list[str]] = {}
    for name, asked in declared.items():
        built_in = {facts_of(kind, records[name]).built_in for kind in records[name].faults}
        if asked.manual_failover and "failover" in built_in:
            by_method.setdefault(asked.manual_failover, []).append(name)
    if len(by_method) > 1:
        methods = (f"{method} on {join_with_and(names)}" for method, names in by_method.items())
        yield (
            f"The faults are not equal: failover is {', but '.join(methods)}. To compare unplanned "
            "failovers, run targets that fail over automatically under partition-primary,kill."
        )
    automatic = [name for name, asked in declared.items() if asked.fails_over]
    # A simulated Python model may fail over too, although no check requires it.
    real = [name for name in declared if not records[name].environment.runs_models]
    if automatic and (others := [name for name in real if name not in automatic]):
        yield (
            f"Automatic failover is promised by {join_with_and(automatic)}, but not by "
            f"{join_with_and(others)}."
        )
    volatile = [name for name, record in records.items() if record.volatile is not None]
    if volatile and not is_concluded:
        yield (
            f"With the persistence settings of {join_with_and(volatile)}, a killed node can also "
            "lose writes."
        )
    randomized = [name for name, record in records.items() if record.spec.world is not None]
    if randomized and len(randomized) < len(records):
        yield (
            "With --nemesis all, the seed also chooses the bandwidth, the share of slow segments "
            f"and the mix of operations, but only for {join_with_and(randomized)}."
        )
    for name, record in records.items():
        if record.spec.bug is not None:
            yield f"{name} ran with the deliberate bug {record.spec.bug}."
        if record.target.stand_in:
            yield f"{record.target.stand_in}."
