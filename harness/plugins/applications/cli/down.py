"""`harness down`: stops the background database and checks the recorded commands."""

from pathlib import Path

import click

from harness.cli.gate_options import GATE_OPTION
from harness.cli.output.results import Outputs, output_options
from harness.cli.output.text import LiveLine
from harness.cli.parameters import OUTPUT_GROUPS, Command
from harness.errors import HarnessError
from harness.inputs.unknown_names import UnknownName
from harness.plugins.applications.background.launcher import stop_background_database
from harness.plugins.applications.background.state_file import find_database
from harness.plugins.applications.cli.background import NAME_OPTION
from harness.printing import echo
from harness.results import find_run
from harness.violations.checks import CHECKS


@click.command(
    name="down",
    cls=Command,
    groups={
        "Common options": "--name --junit --json",
        **OUTPUT_GROUPS,
    },
    examples={
        "Stop the database and print the verdict": "harness down",
        "Stop a named database and write the verdict for CI": (
            "harness down --name shop --junit harness.xml"
        ),
    },
)
@NAME_OPTION
@GATE_OPTION
@output_options
def command(name: str | None, gate: tuple[str, ...], outputs: Outputs) -> int:
    """Stop the background database and check the recorded commands.

    The database is the one that `harness up` started. The exit code is 0 if the recorded history is
    valid, 1 if it is invalid, and 2 if the verdict is unknown. After `harness up
    --application-must-pass`, the findings of the client-side checks also count.
    """
    # With --allow-unknown, a misspelt id would pass. A recording has only built-in checks.
    for check in gate:
        if check not in CHECKS:
            raise UnknownName("check", check, CHECKS)
    database = find_database(name)
    run_index = outputs.announce_runs(database.name)
    try:
        with LiveLine(quiet=outputs.form != "text") as line:
            line(f"stopping {database.name} and checking the recorded commands")
            state = stop_background_database(database)
    except HarnessError as e:
        _print_bug("".join(getattr(e, "__notes__", ())))
        raise
    run = find_run(Path(state.run))
    if gate:
        from harness import pipeline  # too slow to import for `harness down --help`

        results = pipeline.explained_for(pipeline.load_checked_run(run), gate)
    else:
        results = run.read_results()
    code = outputs.add(run_index, results, run).code
    _print_bug(state.traceback)
    return code


def _print_bug(traceback: str) -> None:
    if traceback:
        for line in traceback.splitlines():
            echo(line, err=True)
        echo("this is a bug in the harness itself; please report it", err=True)
