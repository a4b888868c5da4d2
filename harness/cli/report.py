"""`harness report`: regenerates the HTML report of a run."""

from __future__ import annotations

from pathlib import Path

import click

from harness import pipeline
from harness.cli.output.text import LiveLine
from harness.cli.parameters import Command
from harness.printing import display_path, echo
from harness.results import find_run


@click.command(
    name="report",
    cls=Command,
    examples={
        "Regenerate the report of the most recent run": "harness report results/latest",
        "Regenerate the most recent report of one test": (
            "harness report results/redis-set-kill/latest"
        ),
    },
)
@click.argument("run", type=click.Path(path_type=Path))
def command(run: Path) -> int:
    """Regenerate the HTML report of a run from its history.

    RUN is a run folder. The history is checked again, so this also works for a run that was killed
    before it wrote a report. The stored results of a long run are reused if neither the run nor the
    harness has changed since its last check.
    """
    with LiveLine() as line:
        checked_run = pipeline.load_or_recheck_run(find_run(run), line)
        for warning in checked_run.results.warnings:
            line(f"warning: {warning}\n")
        line("writing the report")
        pipeline.report(checked_run)
    echo(display_path(checked_run.run.report))
    if checked_run.error is not None:
        raise checked_run.error
    return 0
