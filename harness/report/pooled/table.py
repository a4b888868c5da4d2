"""Pools the runs of each variant under each scenario, and ranks the variants."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import permutations
from pathlib import Path
from typing import NamedTuple

from harness.history.record import RunRecord
from harness.history.schema.config_findings import ConfigFinding
from harness.report.pooled.figures import (
    LOCAL_WRITES,
    OUTAGE,
    WRITABLE,
    WRITE_P50,
    Figure,
    figures_of,
)
from harness.report.pooled.sample import Sample, read_sample
from harness.report.pooled.statistics import (
    FALSE_RANKING_RATE,
    MIN_RUNS_TO_RANK,
    Count,
    Spread,
    is_below,
    tiers,
    zero_bound,
)
from harness.report.run_labels import tone_of
from harness.report.variant_versions import subject_names, variants_with_versions
from harness.results.listing import VERDICTS, Entry


@dataclass(frozen=True, eq=False)
class Row:
    """The runs of one target or variant under one scenario."""

    name: str
    samples: Sequence[Sample]

    @cached_property
    def figures(self) -> dict[str, Count | Spread]:
        """The figures that any of the runs measured, by id."""
        pooled = {each.id: each.pooled(self.samples) for each in figures_of(self.samples)}
        return {id: value for id, value in pooled.items() if value is not None}

    def spread(self, figure: Figure) -> Spread | None:
        found = self.figures.get(figure.id)
        return found if isinstance(found, Spread) else None

    @property
    def quoted_name(self) -> str:
        return f'"{self.name}"' if " " in self.name else self.name

    @property
    def example(self) -> Entry:
        """The run to open first: the first with the worst outcome, among those with a report."""
        runs = [each.run for each in self.samples if each.results] or [self.samples[0].run]
        return min(runs, key=lambda run: VERDICTS.index(tone_of(run)))

    @property
    def records(self) -> list[RunRecord]:
        return [each.record for each in self.samples if each.record]

    @property
    def record(self) -> RunRecord | None:
        """The record of the first run that has one. The others differ in their seed."""
        return next(iter(self.records), None)

    @property
    def is_simulated(self) -> bool:
        return any(each.environment.simulated for each in self.records)

    @property
    def has_write_concern(self) -> bool:
        return any(each.spec.write_concern != "none" for each in self.records)

    @property
    def findings(self) -> list[ConfigFinding]:
        return [*dict.fromkeys(found for each in self.samples for found in each.run.findings)]

    @property
    def is_repaired(self) -> bool:
        return any(each.run.is_repaired for each in self.samples)

    @property
    def runs_with_loss(self) -> int:
        return sum(bool(each.lost_writes) for each in self.samples)

    @property
    def runs_needing_repair(self) -> int:
        return sum(each.needs_repair for each in self.samples)

    @property
    def lossless_runs(self) -> int:
        return sum(each.is_lossless for each in self.samples)

    @property
    def was_evicted(self) -> bool:
        return any(each.was_evicted for each in self.samples)

    @property
    def missing_hazards(self) -> Counter[str]:
        """The number of runs that did not test the scenario, by reason."""
        return Counter(filter(None, (each.missing_hazard for each in self.samples)))

    @property
    def missing_hazard(self) -> str:
        """Why no run with a verdict tested the scenario; "" if one did."""
        reasons = self.missing_hazards
        is_untested = reasons and reasons.total() == len(self.records)
        return reasons.most_common(1)[0][0] if is_untested else ""

    @property
    def loss_chance_below(self) -> float | None:
        """With runs that met the hazard, and no loss: the bound on the chance of a loss per run."""
        runs = self.lossless_runs
        return zero_bound(runs) if runs and not self.runs_with_loss else None

    @cached_property
    def design_allows_unseen_loss(self) -> bool:
        lossless = (each for each in self.samples if each.is_lossless)
        return not self.runs_with_loss and any(each.design_allows_loss for each in lossless)

    @property
    def kept_writes(self) -> bool:
        """Whether the runs are evidence that the variant restarts with every acknowledged write."""
        tested = [each for each in self.samples if each.results and not each.missing_hazard]
        is_lossless = all(each.is_lossless and each.run.verdict != "unknown" for each in tested)
        return bool(tested) and is_lossless and not self.runs_needing_repair

    @property
    def writable_share(self) -> float | None:
        spread = self.spread(WRITABLE)
        return None if spread is None else spread.median / 100


class Ranking(NamedTuple):
    """The order of a scenario's variants by one figure.

    Attributes:
        tiers: Groups of rows, the lowest first; see `statistics.tiers`.
        exceptions: The (lower, higher) rows that differ although they share a group.
        unranked: The rows with too few runs that measured the figure exactly.
    """

    figure: Figure
    tiers: Sequence[Sequence[Row]]
    exceptions: Sequence[tuple[Row, Row]]
    unranked: Sequence[Row]


@dataclass(frozen=True, eq=False)
class Scenario:
    """The targets or variants under one workload and nemesis.

    Attributes:
        tests_configuration: The scenario has a name, and its variants change a user's file, as in
            the test of `harness init --config`.
    """

    title: str
    rows: Sequence[Row]
    tests_configuration: bool = False

    @cached_property
    def rankable(self) -> dict[Figure, dict[str, Spread]]:
        """For each ranked figure, its spread in the rows that measured it often enough."""
        has_faults = any(record.faults for row in self.rows for record in row.records)
        # With zones, a run's overall median mostly shows from which zone more writes succeeded.
        has_zones = any(row.spread(LOCAL_WRITES) for row in self.rows)
        ranked = [*[OUTAGE] * has_faults, LOCAL_WRITES if has_zones else WRITE_P50]
        return {
            figure: {
                row.name: spread
                for row in self.rows
                if (spread := row.spread(figure)) and spread.runs >= MIN_RUNS_TO_RANK
            }
            for figure in ranked
        }

    def rank(self, figure: Figure, level: float) -> Ranking | None:
        """Rank the rows by a figure; None unless two rows qualify. See `is_below` for `level`."""
        rows, spreads = {row.name: row for row in self.rows}, self.rankable[figure]
        readings = {name: figure.readings(rows[name].samples) for name in spreads}
        below = {
            (low, high)
            for low, high in permutations(spreads, 2)
            if is_below(readings[low], readings[high], level)
        }
        # A variant with many lower bounds can only be shown to be last.
        exact = [name for name, each in spreads.items() if each.upper_quartile_at_most is not None]
        spreads = {
            name: spread
            for name, spread in spreads.items()
            if name in exact or (exact and all((each, name) in below for each in exact))
        }
        if len(spreads) < 2:
            return None
        groups = tiers(spreads, below)
        exceptions = [
            (rows[low], rows[high])
            for group in groups
            for low, high in permutations(group, 2)
            if (low, high) in below
        ]
        unranked = [row for row in self.rows if row.name not in spreads]
        return Ranking(figure, [[rows[n] for n in group] for group in groups], exceptions, unranked)


class Table(NamedTuple):
    """All scenarios of a comparison."""

    scenarios: Sequence[Scenario]

    @property
    def rows(self) -> list[Row]:
        return [row for scenario in self.scenarios for row in scenario.rows]

    @property
    def is_simulated(self) -> bool:
        """Whether every run that started was simulated."""
        return {row.is_simulated for row in self.rows if row.record} == {True}

    @property
    def samples(self) -> Iterator[Sample]:
        return (sample for row in self.rows for sample in row.samples)

    def rankings(self, scenario: Scenario) -> list[Ranking]:
        """Return a scenario's ranking for each figure that two rows measured often enough."""
        # Chance can rank any pair, either way, in any figure and scenario. They share one budget.
        sizes = (len(spreads) for each in self.scenarios for spreads in each.rankable.values())
        level = FALSE_RANKING_RATE / max(1, sum(size * (size - 1) for size in sizes))
        return [each for figure in scenario.rankable if (each := scenario.rank(figure, level))]


def pool_row(name: str, runs: Sequence[Entry], folder: Path) -> Row:
    """Pool runs that `entries(folder)` returned."""
    return Row(name, [read_sample(run, folder) for run in runs])


def pool_matrix(
    found: Sequence[Entry], folder: Path, order: Sequence[str] = (), titles: Mapping[str, str] = {}
) -> Table:
    """Pool the runs in `folder`, with a scenario for each workload and nemesis.

    Args:
        order: Names of tests, which order the scenarios and their rows.
        titles: The user's names of scenarios, by nemesis.
    """
    order = [*dict.fromkeys([*order, *sorted(run.test for run in found)])]
    groups: dict[tuple[str, str], list[Entry]] = {}
    for run in sorted(found, key=lambda run: (order.index(run.test), run.seed)):
        groups.setdefault((run.workload, run.nemesis), []).append(run)

    def title(workload: str, nemesis: str) -> str:
        if name := titles.get(nemesis):
            return name if all(run.workload == workload for run in found) else f"{workload}: {name}"
        return f"{workload} without faults" if nemesis == "none" else f"{workload} under {nemesis}"

    # A variant has one name in all scenarios, even in those where its runs did not start.
    variants = variants_with_versions(found)
    scenarios = []
    for (workload, nemesis), runs in groups.items():
        names = subject_names(runs, variants)
        by_name: dict[str, list[Entry]] = {}
        for run in runs:
            by_name.setdefault(names[run.target, run.variant], []).append(run)
        rows = [pool_row(name, own, folder) for name, own in by_name.items()]
        is_named = nemesis in titles and all(run.variant for run in runs)
        has_file = any(record.spec.config for row in rows for record in row.records)
        scenarios.append(Scenario(title(workload, nemesis), rows, is_named and has_file))
    return Table(scenarios)
