"""`harness shrink`: minimize a failing run."""

from pathlib import Path
from typing import Final

import click

from harness.campaigns.shrinking.shrink import REAL_BUDGET_S, RunSize, ShrinkResult, shrink
from harness.campaigns.stored_inputs import refusing_imports_from
from harness.cli.output import screen
from harness.cli.output.conclusion import print_closing_line
from harness.cli.output.rows import Row, print_rows
from harness.cli.output.text import RESULTS, LiveLine
from harness.cli.output.verdict import print_story, print_verdict
from harness.cli.parameters import SYSTEM_OPTIONS, Command, Time
from harness.cli.verifying_replay import verify_minimized
from harness.errors import Interrupted
from harness.history.results import Design
from harness.printing import display_path, echo
from harness.results import Run, find_run, plan_run
from harness.spec import Spec
from harness.verdicts import FAILED, PASSED
from harness.violations import type_of
from harness.violations.checks import CHECKS
from harness.wording.sentences import format_count

DESIGN_SENTENCES: Final = {
    Design.ALLOWED: "The target's design allows this failure: it is expected, and no bug.",
    Design.BUG: "Nothing in the target's design allows this failure.",
    Design.UNDECIDED: "It is undecided whether the target's design allows this failure.",
}


@click.command(
    name="shrink",
    cls=Command,
    refused=dict.fromkeys(
        (each for each in SYSTEM_OPTIONS if each != "--binary"),
        "`harness shrink` reads the target from a stored run: pass the run folder of a "
        "`harness run`, such as results/latest",
    ),
    examples={
        "Minimize the most recent run": "harness shrink results/latest",
        "Write the minimized run to another folder": (
            "harness shrink results/latest --results minimized"
        ),
    },
)
@click.argument("run", type=click.Path(path_type=Path))
@click.option(
    "--for",
    "for_s",
    type=Time(least=0.1),
    help="Wall-clock time for the trials of a run on real servers.  [default: 5min]",
)
@click.option(
    "--binary",
    metavar="PATH",
    help="Minimize with this server.  [default: the original server, unless it is inside RUN]",
)
@screen.VERBOSE_OPTION
@RESULTS
def command(run: Path, for_s: float | None, results_dir: Path, binary: str | None = None) -> int:
    """Minimize a failing run.

    RUN is the folder of a run that is invalid or has failed its gate. The command removes
    operations, faults and clients (in a simulation also nodes and settings), and shortens the run,
    as long as the same check still fails. On real servers it repeats each attempt, and reports how
    often the result reproduces. The result is saved as a new run, with a regression test and a page
    for readers without the harness; Ctrl-C saves the smallest run so far. The exit code is 0 if
    that run reproduces the failure, otherwise 1. A run names the programs to start, so minimize
    only runs that you trust.
    """
    original = find_run(run)
    with refusing_imports_from(original), LiveLine() as line:
        folder = plan_run(results_dir, f"{original.read_record().spec.directory_name}-shrunk")
        line("reading the run")
        done = shrink(
            original,
            folder,
            line,
            budget_s=for_s or REAL_BUDGET_S,
            saves_when_interrupted=True,
            binary=binary,
        )
    _print_result(done, folder)
    if done.is_interrupted:
        raise Interrupted(f"interrupted; the smallest run so far is {display_path(folder.path)}")
    verify_minimized(folder, binary)
    reproduces = done.is_reproduced and (done.rate is None or done.rate.failures > 0)
    if not screen.is_verbose() and done.is_reproduced:  # `print_verdict` has its own next step
        print_rows([Row((f"{'next':8}",), _next_step(done.design, reproduces=reproduces))])
    code = PASSED if reproduces else FAILED
    result = "reproduces" if reproduces else "did not reproduce"
    print_closing_line(code, f"the saved run {result} the failure of {done.claim}")
    return code


def _next_step(design: Design, *, reproduces: bool) -> str:
    if not reproduces:
        return "The failure is rare. Minimize the original run again with a longer --for."
    if design is Design.ALLOWED:
        return "Open the report, whose next steps show how to avoid or accept this failure."
    return "Send reproduction.md to the server's maintainers, and add the test to your test suite."


def _print_result(done: ShrinkResult, folder: Run) -> None:
    kind = "" if done.kind == done.claim else f": {type_of(done.kind, done.id).many}"
    attempts = format_count(done.trials, "attempt")
    summary = f"minimized in {attempts}; the check {done.claim} still fails{kind}"
    if not done.is_reproduced:
        summary = f"the failure of {done.claim} did not recur in the run saved after {attempts}"
    elif done.after == done.before:
        summary = f"found no smaller failing run in {attempts}"
    screen.echo_prose(f"{summary}; {done.rate}" if done.rate else summary)
    sizes = {"before": _describe_run_size(done.before), "after": _describe_run_size(done.after)}
    if done.removed:
        sizes["removed"] = ", ".join(done.removed)
    for label, size in sizes.items():
        if screen.is_terminal():
            screen.show(screen.paragraph(label, size))
        else:
            echo(f"  {label:8}{size}")
    record = folder.read_record()
    design = design_sentence(done.design, done.claim, record.spec) if done.is_reproduced else ""
    if screen.is_verbose() or not done.is_reproduced:
        print_verdict(done.results, folder, record, design=design)
    else:
        print_story(
            done.results, folder, record, check=done.claim, headline=done.headline, design=design
        )


def design_sentence(design: Design, check: str, spec: Spec) -> str:
    """Say whether the design allows a failure. A limit is the user's, and not the target's."""
    limits = CHECKS[check].limits_set_in(spec) if check in CHECKS else []
    if design is not Design.BUG or not limits:
        return DESIGN_SENTENCES[design]
    options = " or ".join(each.option for each in limits)
    return f"The run exceeded the limit of {options}, which alone shows no bug in the target."


def _describe_run_size(size: RunSize) -> str:
    faults = ", ".join(f.fault for f in size.faults) or "no fault"
    counts = [(size.operations, "operation"), (size.concurrency, "client"), (size.nodes, "node")]
    amounts = ", ".join(format_count(count, what) for count, what in counts if count)
    options = "".join(f", {name}={value}" for name, value in size.options.items())
    return f"{amounts}, {size.time_limit_s:g} s, {faults}{options}"
