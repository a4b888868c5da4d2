"""`harness hunt`: look for violations of a target, and group what was found."""

from __future__ import annotations

import contextlib
import copy
import os
import secrets
import shlex
from pathlib import Path
from typing import Any, Final

import click
import msgspec
from click.core import ParameterSource

from harness.cli.parameters import SCHEDULER, Command, Time
from harness.cli.run import command as run_options
from harness.cli.run import given_spec, read_application, read_faults, read_login
from harness.cli.text import RESULTS, LiveLine, shown
from harness.errors import HarnessError, Interrupted, UsageError
from harness.history.sentences import counted
from harness.hunt.draws import NOWHERE, Draws
from harness.hunt.engine import FILE, Asked, Found, Hunt, begun
from harness.hunt.executors import Workers, workers
from harness.hunt.groups import CRASHED, Group
from harness.hunt.one import PASSWORD
from harness.hunt.page import PAGE, write_page
from harness.printing import Styled, echo
from harness.registry import load
from harness.results import plan_run
from harness.running.assembly import assemble
from harness.spec import Spec, parse_concurrency

USUAL_S = 600.0
# Options of `harness run` that a hunt has itself, or that say what is made of a single run.
OWN = frozenset(
    {"seed", "test_count", "repeat", "repeat_s", "trace", "results_dir", "expect", "form", "junit",
     "summary", "baseline", "allow_unknown"}
)  # fmt: skip
RESUMING = frozenset({"resume", "runs", "for_s", "at_once", "scheduler", "results_dir"})
SIMULATED: Final = "simulated"


@click.command(name="hunt", cls=Command)
@click.option("--runs", type=click.IntRange(min=1), help="How many runs to make.")
@click.option(
    "--for",
    "for_s",
    type=Time(least=0.1),
    help="How long to hunt: CPU time of simulated runs, else time.  [default: 10min, if --runs is "
    "not given]",
)
@click.option("--until-invalid", is_flag=True, help="End with the first failure.")
@click.option("--no-shrink", is_flag=True, help="Keep the first run of each group as it is.")
@click.option("--seed", type=int, help="Seed of the hunt.  [default: random]")
@click.option(
    "--at-once",
    type=click.IntRange(min=1),
    help="How many runs at a time.  [default: one for each processor; 1 for servers that already "
    "run]",
)
@SCHEDULER
@click.option(
    "--resume",
    is_flag=False,
    flag_value="",
    metavar="[FOLDER]",
    help="Go on with a hunt: the newest one, or that in a folder. Another budget may be given.",
)
@RESULTS
def command(
    runs: int | None,
    for_s: float | None,
    until_invalid: bool,
    no_shrink: bool,
    at_once: int | None,
    scheduler: str | None,
    resume: str | None,
    results_dir: Path,
    **given: Any,
) -> int:
    """Hunt violations of a target, with all that you do not fix drawn, and group them.

    The options from --target on are those of `harness run`, and fix something for all runs. The
    exit code is 0 if nothing was found, 1 if something was, and 2 if no run could be judged.
    """
    budget: dict[str, Any] = {} if runs is for_s is None else {"runs": runs, "for_s": for_s}
    if resume is not None:
        folder, found = _unfinished(resume, results_dir)
        found.asked = msgspec.structs.replace(found.asked, **budget)
    else:
        folder = plan_run(results_dir, "hunt").path
        asked = _asked(**given)
        found = Found(
            asked=msgspec.structs.replace(
                asked, until_invalid=until_invalid, shrinks=not no_shrink,
                **budget or {"for_s": USUAL_S},
            )
        )  # fmt: skip
    spec = found.asked.spec
    if at_once is None and (spec.addresses is not None or spec.place.given()):
        at_once = 1  # all runs use the same servers
    with workers(at_once, scheduler) as who:
        found = _hunt(found, folder, who)
    _print(found, folder)
    return found.exit_code


def _hunt(found: Found, folder: Path, who: Workers) -> Found:
    asked = found.asked
    draws = Draws(asked.spec.target, asked.spec.seed, asked.given)
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with LiveLine() as line:
            found = Hunt(found, folder, draws, _Told(line)).go(who)
        write_page(found, folder)
        return found
    except OSError as e:
        raise UsageError(f"can't write to {folder}: {e.strerror}; give another --results") from e
    except KeyboardInterrupt as e:
        with contextlib.suppress(HarnessError, OSError):  # the hunt may have written nothing yet
            write_page(begun(folder), folder)
        again = f"harness hunt --resume {shlex.quote(shown(folder))}"
        raise Interrupted(f"interrupted; go on with: {again}") from e


def _asked(*, seed: int | None, concurrency: str, **given: Any) -> Asked:
    """Return what the options of `harness run` fix. Raises `UsageError`."""
    given["repeat_s"] = None
    password = read_login(given)
    if password is not None:
        os.environ[PASSWORD] = password  # for the processes of the runs
    read_faults(given)
    read_application(given)
    spec = given_spec(secrets.randbelow(2**31) if seed is None else seed, **given)
    changes: dict[str, Any] = {"concurrency": parse_concurrency(concurrency, spec.node_count)}
    if given["environment"] is None and spec.environment == "local" and _can_simulate(spec):
        changes["environment"] = SIMULATED
    spec = msgspec.structs.replace(spec, **changes)
    simulated: bool = load("harness.environments", spec.environment).simulated
    return Asked(spec=spec, fixed=_fixed(spec), simulated=simulated)


def _can_simulate(spec: Spec) -> bool:
    """Return whether a hunt can run in the simulator. Targets do not declare that: a target that
    needs real processes refuses the simulated environment when it is constructed."""
    if spec.is_recorded or spec.fault_commands:  # the user's programs need real servers
        return False
    if not hasattr(load("harness.targets", spec.target), "hunting"):
        return False
    probe = Spec(
        target=spec.target, environment=SIMULATED, nodes=spec.nodes, binary=spec.binary,
        program=spec.program, options=spec.options,
    )  # fmt: skip
    try:
        assemble(probe, NOWHERE)
    except UsageError:
        return False
    return True


def _fixed(spec: Spec) -> list[str]:
    """Return the fields of a specification that the command line gives, even if with their usual
    values, and those that follow from these."""
    usual, context = Spec(), click.get_current_context()
    return [
        name
        for name in Spec.__struct_fields__
        if name not in ("target", "seed")
        and (
            name == "environment"
            or getattr(spec, name) != getattr(usual, name)
            or context.get_parameter_source(name) not in (ParameterSource.DEFAULT, None)
        )
    ]


def _unfinished(given: str, results: Path) -> tuple[Path, Found]:
    """Return a hunt to go on with, and its folder. Raises `UsageError`."""
    context = click.get_current_context()
    for option in context.command.params:
        typed = context.get_parameter_source(str(option.name)) is ParameterSource.COMMANDLINE
        if typed and option.name not in RESUMING:
            raise UsageError(f"--resume goes on as it began: leave out {option.opts[0]}")
    hunts = sorted((results / "hunt").glob(f"*/{FILE}"))
    if not given and not hunts:
        raise UsageError(f"--resume: no hunt has begun in {results / 'hunt'}")
    folder = (Path(given) if given else hunts[-1].parent).resolve()
    return folder, begun(folder)


class _Told:
    """Prints a line for each group, and the progress."""

    def __init__(self, line: LiveLine) -> None:
        self._line = line

    def goes_on(self, found: Found, shrinking: int) -> None:
        smaller = f"; shrinking {shrinking}" if shrinking else ""
        self._line(f"{_counted(found)}{smaller}")

    def grouped(self, group: Group, report: Path) -> None:
        self._line("")
        if group.shrunk:
            echo(f"smaller  {shown(report)}")
        else:
            echo(Styled("found", "red", bold=True), f"    {group.what}: {group.headline}")


def _counted(found: Found) -> str:
    verdicts = ", ".join(f"{count} {word}" for word, count in found.verdicts.items() if count)
    runs = "1 run" if found.runs == 1 else f"{found.runs} runs"
    return f"{runs} in {found.spent_s:.0f} s: {verdicts or 'none has ended'}"


def _print(found: Found, folder: Path) -> None:
    """Print a table of the groups."""
    rows = [("runs", "what is violated", "first again by")]
    rows += [(str(group.times), group.what, group.command) for group in found.groups]
    widths = [max(len(row[column]) for row in rows) for column in (0, 1)]
    if found.groups:
        echo()
    for times, what, again in rows if found.groups else ():
        echo(f"{times.rjust(widths[0])}  {what.ljust(widths[1])}  {again}")
    echo()
    echo(_counted(found))
    if found.crashed:
        runs = counted(found.crashed, "run")
        echo(f"crashed     a process ended by itself in {runs}: {shown(folder / CRASHED)}")
    if found.error:
        echo(f"last error  {found.error}")
    echo(f"all of it   {shown(folder / PAGE)}")


def _drawn_otherwise(option: click.Parameter) -> click.Parameter:
    """Return an option of `harness run` for a hunt, which has no usual value for it."""
    option = copy.copy(option)
    if isinstance(option, click.Option):
        option.show_default = False
        option.help = (option.help or "").partition("  [default")[0]
    return option


command.params += [_drawn_otherwise(p) for p in run_options.params if p.name not in OWN]
