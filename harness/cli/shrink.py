"""`harness shrink`: find the smallest part of a simulated run that shows its violation."""

from __future__ import annotations

from pathlib import Path

import click

from harness.campaigns.shrinking.shrink import Small, shrink
from harness.cli import screen
from harness.cli.parameters import SYSTEM_OPTIONS, Command
from harness.cli.run_output import print_verdict
from harness.cli.text import RESULTS, LiveLine
from harness.history.sentences import counted
from harness.printing import echo
from harness.results import find_run, plan_run
from harness.violations import type_of


@click.command(
    name="shrink",
    cls=Command,
    refused=dict.fromkeys(
        SYSTEM_OPTIONS,
        "`harness shrink` reads the target from a stored simulated run: pass the run folder of a "
        "`harness run --env simulated`, such as results/latest",
    ),
    examples={
        "Minimize the most recent run": "harness shrink results/latest",
        "Write the minimized run to another folder": (
            "harness shrink results/latest --results minimized"
        ),
    },
)
@click.argument("run", type=click.Path(path_type=Path))
@screen.VERBOSE
@RESULTS
def command(run: Path, results_dir: Path) -> int:
    """Minimize a failing simulated run.

    RUN is the folder of an invalid run made with --env simulated. The command removes operations,
    faults, clients, nodes and settings, and shortens the run, as long as the same check still
    fails. The result is saved as a new run with its own report. The exit code is 0 if the minimized
    run is still invalid, otherwise 1.
    """
    found = find_run(run)
    folder = plan_run(results_dir, f"{found.read_record().spec.directory_name}-shrunk")
    with LiveLine() as line:
        line("reading the run")
        done = shrink(found, folder, line)
    kind = "" if done.kind == done.claim else f": {type_of(done.kind, done.id).many}"
    screen.echo_prose(
        f"minimized in {counted(done.trials, 'attempt')}; the check {done.claim} still fails{kind}"
    )
    sizes = {"before": _described(done.before), "after": _described(done.after)}
    for label, size in sizes.items():
        if screen.is_terminal():
            screen.show(screen.paragraph(label, size))
        else:
            echo(f"  {label:8}{size}")
    remark = f"Minimized from {counted(done.before.operations, 'operation')} to {sizes['after']}."
    print_verdict(done.results, folder, folder.read_record(), remarks=[remark])
    return 0 if done.results.valid is False else 1


def _described(small: Small) -> str:
    faults = ", ".join(f.fault for f in small.faults) or "no fault"
    counts = [(small.operations, "operation"), (small.concurrency, "client"), (small.nodes, "node")]
    told = ", ".join(counted(count, what) for count, what in counts if count)
    options = "".join(f", {name}={value}" for name, value in small.options.items())
    return f"{told}, {small.time_limit_s:g} s, {faults}{options}"
