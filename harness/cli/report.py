"""`harness report`: regenerates the HTML report of a run."""

import shlex
import webbrowser
from pathlib import Path

import click

from harness import pipeline
from harness.cli.output.text import LiveLine
from harness.cli.parameters import Command
from harness.errors import UsageError
from harness.printing import display_path, echo
from harness.results import find_run

RESULTS = Path("results")


@click.command(
    name="report",
    cls=Command,
    examples={
        "Open the report of the most recent run": "harness report --open",
        "Regenerate the most recent report of one test": (
            "harness report results/redis-set-kill/latest"
        ),
    },
)
@click.argument("run", type=click.Path(path_type=Path), required=False)
@click.option("--open", "opens", is_flag=True, help="Open the report in a web browser.")
def command(run: Path | None, opens: bool) -> int:
    """Regenerate the HTML report of a run from its history.

    RUN is a run folder. The history is checked again, so this also works for a run that was killed
    before it wrote a report. The stored results of a long run are reused if neither the run nor the
    harness has changed since its last check.

    The default is the latest run or matrix in ./results. The page of a matrix is not regenerated.
    """
    run = run or _latest()
    if (run / "index.html").is_file() and not (run / "test.json").exists():
        _show(run / "index.html", opens)
        return 0
    if (run / "matrix.json").is_file():
        raise UsageError(
            "the matrix has not finished, so it has no page: pass a run folder or, if the matrix "
            f"was interrupted, run `harness matrix --resume {shlex.quote(str(run))}`"
        )
    with LiveLine() as line:
        checked_run = pipeline.load_or_recheck_run(find_run(run), line)
        for warning in checked_run.results.warnings:
            line(f"warning: {warning}\n")
        line("writing the report")
        pipeline.report(checked_run)
    _show(checked_run.run.report, opens)
    if checked_run.error is not None:
        raise checked_run.error
    return 0


def _latest() -> Path:
    files = [*RESULTS.glob("latest/test.json"), *RESULTS.glob("matrix/*/matrix.json")]
    if not files:
        raise UsageError(f"./{RESULTS} has no latest run: pass a run folder, or use `harness run`")
    # Each folder is named after the time at which it was created.
    return max((file.parent for file in files), key=lambda folder: folder.resolve().name)


def _show(page: Path, opens: bool) -> None:
    echo(display_path(page))
    if opens and not webbrowser.open(page.resolve().as_uri()):
        echo("warning: found no web browser; set BROWSER, or use `harness serve`", err=True)
