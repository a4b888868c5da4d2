"""`harness shrink`: find the smallest part of a simulated run that shows its violation."""

from __future__ import annotations

from pathlib import Path

import click

from harness.cli.parameters import SYSTEM_OPTIONS, Command
from harness.cli.text import RESULTS, LiveLine, print_verdict
from harness.history.sentences import counted
from harness.hunt.shrink import Small, shrink
from harness.printing import echo
from harness.results import find_run, plan_run
from harness.violations import type_of


@click.command(
    name="shrink",
    cls=Command,
    refused=dict.fromkeys(
        SYSTEM_OPTIONS,
        "`harness shrink` takes the system from a stored run, which must be simulated: pass the "
        "folder of a `harness run --env simulated`, such as results/latest",
    ),
)
@click.argument("run", type=click.Path(path_type=Path))
@RESULTS
def command(run: Path, results_dir: Path) -> int:
    """Leave out all that a simulated RUN does not need to be invalid.

    These are operations, faults, clients, nodes, settings and time. What remains is written as
    a run of its own, with its report. The exit code is 0 if it is invalid, as it should be.
    """
    found = find_run(run)
    folder = plan_run(results_dir, f"{found.read_record().spec.directory_name}-shrunk")
    with LiveLine() as line:
        done = shrink(found, folder, line)
    kind = "" if done.kind == done.claim else f": {type_of(done.kind, done.id).many}"
    echo(f"{done.trials} trials in which the claim {done.claim} had to fail{kind}")
    echo(f"  before  {_described(done.before)}")
    echo(f"  after   {_described(done.after)}")
    print_verdict(done.results, folder, folder.read_record())
    return 0 if done.results.valid is False else 1


def _described(small: Small) -> str:
    faults = ", ".join(f.fault for f in small.faults) or "no fault"
    counts = [(small.operations, "operation"), (small.concurrency, "client"), (small.nodes, "node")]
    told = ", ".join(counted(count, what) for count, what in counts if count)
    options = "".join(f", {name}={value}" for name, value in small.options.items())
    return f"{told}, {small.time_limit_s:g} s, {faults}{options}"
