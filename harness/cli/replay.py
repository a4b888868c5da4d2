"""`harness replay`: repeats a simulated run and compares the replay with the original."""

from pathlib import Path

import click

from harness.campaigns.replay import Replay, replay
from harness.campaigns.stored_inputs import refusing_imports_from
from harness.cli.output import screen
from harness.cli.output.text import LiveLine
from harness.cli.parameters import Command
from harness.history.record import Hashes
from harness.printing import Styled, echo
from harness.results import find_run
from harness.wording.sentences import join_with_and


@click.command(
    name="replay",
    cls=Command,
    examples={
        "Replay the most recent run": "harness replay results/latest",
        "Replay the most recent run of one test": (
            "harness replay results/memorydb-register-all/latest"
        ),
    },
)
@click.argument("run", type=click.Path(path_type=Path))
@click.option(
    "--binary",
    metavar="PATH",
    help="Replay with this server, to see whether it has the failure too.  [default: the original "
    "server, also if it has moved to a folder on PATH, unless it is inside RUN]",
)
def command(run: Path, binary: str | None = None) -> int:
    """Repeat a simulated run and verify that it is identical.

    RUN is the folder of a run made with --env simulated. The output says whether its failure
    occurred again, and shows the first difference between the two runs. The exit code is 0 if they
    are identical, otherwise 1. A run names the programs to start, so replay only runs that you
    trust.
    """
    original = find_run(run)
    with refusing_imports_from(original), LiveLine() as line:
        line("replaying the run")
        done = replay(original, binary)
    servers = done.servers
    verdict, colour = ("identical", "green") if done.identical else ("different", "red")
    if screen.is_terminal():
        _print_differences(done)
        where = [f"the {each.what} at line {each.line}" for each in done.differences]
        reason = (
            f"The replay differs from the original run in {join_with_and(where) or 'its hashes'}."
        )
        reason = f"The replay matches: {_format_hashes(done.first)}" if done.identical else reason
        subject = ", ".join(filter(None, [str(run), servers]))
        outcome = done.outcome and f"{done.outcome[0].upper()}{done.outcome[1:]}."
        screen.show(screen.closing_block(verdict, subject, outcome, reason, colour=colour))
    else:
        hashes = _format_hashes(done.first) * done.identical
        details = "; ".join(filter(None, [done.outcome, hashes, servers]))
        echo(Styled(verdict, colour, bold=True), details and f"  {details}")
        _print_differences(done)
    return int(not done.identical)


def _print_differences(done: Replay) -> None:
    for note in done.notes:
        screen.echo_prose(f"note: {note}")
    if done.identical:
        return
    echo(f"  original  {_format_hashes(done.first)}")
    echo(f"  replay    {_format_hashes(done.second)}")
    for difference in done.differences:
        echo(f"first difference in the {difference.what}, line {difference.line}:")
        for line in difference.before:
            echo(f"    {line}")
        echo(Styled(f"  - {difference.first or '(end of file)'}", "red"))
        echo(Styled(f"  + {difference.second or '(end of file)'}", "green"))


def _format_hashes(hashes: Hashes) -> str:
    return f"history {hashes.history}, trace {hashes.trace} ({hashes.events} events)"
