"""The schema of comparison.json, which holds the pooled table of a matrix."""

from pathlib import Path
from typing import Final

import msgspec

from harness.report.pooled.conditions import conditions_of
from harness.report.pooled.statistics import Count, Spread
from harness.report.pooled.table import Ranking, Row, Table
from harness.results import write_json

FILE_NAME: Final = "comparison.json"
FORMAT: Final = 1


class StoredRun(msgspec.Struct, frozen=True, kw_only=True):
    seed: int
    verdict: str
    path: str


class StoredRow(msgspec.Struct, frozen=True, kw_only=True):
    """A variant under one scenario; see `Row`.

    Attributes:
        not_tested: The number of runs without the hazard, by reason.
        needs_repair: The number of runs in which a node could not restart.
    """

    name: str
    test: str
    simulated: bool
    runs: list[StoredRun]
    figures: dict[str, Count | Spread]
    not_tested: dict[str, int]
    needs_repair: int
    loss_chance_below: float | None
    design_allows_loss: bool


class StoredRanking(msgspec.Struct, frozen=True, kw_only=True):
    """A `Ranking`, with the names of its rows."""

    tiers: list[list[str]]
    exceptions: list[tuple[str, str]]
    unranked: list[str]


class StoredScenario(msgspec.Struct, frozen=True, kw_only=True):
    title: str
    rows: list[StoredRow]
    rankings: dict[str, StoredRanking]


class StoredTable(msgspec.Struct, frozen=True, kw_only=True):
    format: int = FORMAT
    scenarios: list[StoredScenario]
    conditions: list[str]


def write_comparison(folder: Path, table: Table) -> None:
    """Write the file into a matrix's folder. Raises `HistoryError`."""
    scenarios = [
        StoredScenario(
            title=each.title,
            rows=[*map(_row, each.rows)],
            rankings={ranking.figure.id: _ranking(ranking) for ranking in table.rankings(each)},
        )
        for each in table.scenarios
    ]
    write_json(
        folder / FILE_NAME, StoredTable(scenarios=scenarios, conditions=conditions_of(table))
    )


def _row(row: Row) -> StoredRow:
    runs = [each.run for each in row.samples]
    return StoredRow(
        name=row.name,
        test=runs[0].test,
        simulated=row.is_simulated,
        runs=[StoredRun(seed=run.seed, verdict=run.verdict, path=run.path) for run in runs],
        figures=row.figures,
        not_tested=dict(row.missing_hazards),
        needs_repair=row.runs_needing_repair,
        loss_chance_below=row.loss_chance_below,
        design_allows_loss=row.design_allows_unseen_loss,
    )


def _ranking(ranking: Ranking) -> StoredRanking:
    return StoredRanking(
        tiers=[[row.name for row in tier] for tier in ranking.tiers],
        exceptions=[(low.name, high.name) for low, high in ranking.exceptions],
        unranked=[row.name for row in ranking.unranked],
    )
