"""Writes the pooled table as comparison.json."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from harness.report.pooled.conditions import conditions_of
from harness.report.pooled.table import Ranking, Row, Table
from harness.results import write_json

FILE_NAME: Final = "comparison.json"
FORMAT: Final = 1


def write_comparison(folder: Path, table: Table) -> None:
    """Write the file into a matrix's folder. Raises `HistoryError`."""
    scenarios = [
        {
            "title": each.title,
            "rows": [*map(_row, each.rows)],
            "rankings": {ranking.figure.id: _ranking(ranking) for ranking in each.rankings},
        }
        for each in table.scenarios
    ]
    content = {"format": FORMAT, "scenarios": scenarios, "conditions": conditions_of(table)}
    write_json(folder / FILE_NAME, content)


def _row(row: Row) -> dict[str, Any]:
    runs = [each.run for each in row.samples]
    return {
        "name": row.name,
        "test": runs[0].test,
        "simulated": row.is_simulated,
        "runs": [{"seed": run.seed, "verdict": run.verdict, "path": run.path} for run in runs],
        "figures": row.figures,
        "not_tested": row.missing_hazards,
        "needs_repair": row.runs_needing_repair,
        "loss_chance_below": row.loss_chance_below,
        "design_allows_loss": row.design_allows_unseen_loss,
    }


def _ranking(ranking: Ranking) -> dict[str, Any]:
    return {
        "tiers": [[row.name for row in tier] for tier in ranking.tiers],
        "exceptions": [[low.name, high.name] for low, high in ranking.exceptions],
        "unranked": [row.name for row in ranking.unranked],
    }
