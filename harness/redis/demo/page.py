"""Renders the HTML page of the demo, which shows all runs with two panels side by side."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final
from urllib.parse import quote

from harness.redis.demo import drawing
from harness.redis.demo.outcome import DemoOutcome, panels_of
from harness.report.template import rendered
from harness.results.runs import write_whole
from harness.verdicts import VERDICT_NAMES

TEMPLATE: Final = Path(__file__).with_name("page.html.j2")


def write_page(path: Path, outcomes: Sequence[DemoOutcome]) -> None:
    """Write the demo's HTML page. Raises `HistoryError`.

    The links are relative, so the results directory can be moved or published.
    """
    panels = panels_of(outcomes)
    failover, replicas = (
        list(zip(pair, drawing.side_by_side(pair), strict=True))
        for pair in (panels[:2], panels[2:])
    )

    def link(outcome: DemoOutcome) -> str:
        return quote(os.path.relpath(outcome.run.report, path.parent.resolve()))

    page = rendered(
        TEMPLATE,
        outcomes=outcomes,
        failover=failover,
        replicas=replicas,
        link=link,
        words=VERDICT_NAMES,
        drawing_style=drawing.style(),
        as_expected=all(each.as_expected for each in panels),
    )
    write_whole(path, page)
