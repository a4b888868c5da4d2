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

from harness.campaigns.hunt.campaign import FILE, Asked, Found, Hunt, begun
from harness.campaigns.hunt.generator import NOWHERE, Draws
from harness.campaigns.hunt.page import write_page
from harness.campaigns.outcome import PASSWORD
from harness.campaigns.workers import Workers, workers
from harness.cli.hunt_output import HuntProgress, print_hunt
from harness.cli.parameters import SCHEDULER, Command, Time
from harness.cli.run import GROUPS as RUN_GROUPS
from harness.cli.run import command as run_options
from harness.cli.run import given_spec, read_application, read_faults, read_login
from harness.cli.text import RESULTS, LiveLine
from harness.errors import HarnessError, Interrupted, UsageError
from harness.printing import shown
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
RESUMING = frozenset({"resume", "runs", "for_s", "at_once", "scheduler", "results_dir", "verbose"})
SIMULATED: Final = "simulated"
# Defaults for the help, of the options of `harness run` that a hunt never chooses at random.
DEFAULTS = {
    "target": "redis",
    "environment": "simulated if possible, otherwise as in `harness run`",
}


@click.command(
    name="hunt",
    cls=Command,
    groups={
        "Common options": "--target --for --runs --until-invalid --workload --nemesis --resume",
        "Fuzzing": "--seed --no-shrink --at-once --scheduler",
        "Each run": "--time-limit --nodes --application",
        **{title: flags for title, flags in RUN_GROUPS.items() if title != "Common options"},
    },
    examples={
        "Fuzz the reference MemoryDB in the simulator": "harness hunt --target memorydb --for 5min",
        "Stop as soon as a deliberate bug is found": (
            "harness hunt --target memorydb --bug reply-before-commit --until-invalid"
        ),
        "Continue the latest hunt after an interruption": "harness hunt --resume",
    },
)
@click.option("--runs", type=click.IntRange(min=1), metavar="N", help="Stop after N runs.")
@click.option(
    "--for",
    "for_s",
    type=Time(least=0.1),
    help="Stop after this much time. For simulated runs this is CPU time, otherwise wall-clock "
    "time.  [default: 10min; unlimited with --runs]",
)
@click.option("--until-invalid", is_flag=True, help="Stop at the first failure.")
@click.option(
    "--no-shrink", is_flag=True, help="Do not minimize the first failing run of each group."
)
@click.option(
    "--seed",
    type=int,
    metavar="N",
    help="Seed from which all runs are generated.  [default: random]",
)
@click.option(
    "--at-once",
    type=click.IntRange(min=1),
    metavar="N",
    help="Number of runs in parallel.  [default: one per CPU; 1 for existing servers]",
)
@SCHEDULER
@click.option(
    "--resume",
    is_flag=False,
    flag_value="",
    metavar="[FOLDER]",
    help="Continue the latest hunt, or the hunt in FOLDER. You can pass a new --for or --runs.",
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
    """Fuzz a target with random workloads, faults and settings.

    A hunt executes many runs and groups their failures by the kind of violation. It minimizes the
    first simulated failure of each group and writes a regression test. An option that `harness run`
    also has, such as --workload, applies to every run; the workload, faults and settings that you
    omit are chosen at random.

    The exit code is 0 if no violation was found, 1 if one was found, and 2 if every run was
    inconclusive.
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
    print_hunt(found, folder)
    return found.exit_code


def _hunt(found: Found, folder: Path, who: Workers) -> Found:
    asked = found.asked
    draws = Draws(asked.spec.target, asked.spec.seed, asked.given)
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with LiveLine() as line:
            found = Hunt(found, folder, draws, HuntProgress(line, folder)).go(who)
            line("writing the report")
            write_page(found, folder)
        return found
    except OSError as e:
        raise UsageError(f"cannot write to {folder}: {e.strerror}; pass another --results") from e
    except KeyboardInterrupt as e:
        with contextlib.suppress(HarnessError, OSError):  # the hunt may have written nothing yet
            found = begun(folder)
            write_page(found, folder, interrupted=True)
            print_hunt(found, folder, interrupted=True)
        again = f"harness hunt --resume {shlex.quote(shown(folder))}"
        raise Interrupted(f"interrupted; to continue, run: {again}") from e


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
            raise UsageError(f"--resume reuses the original options: remove {option.opts[0]}")
    hunts = sorted((results / "hunt").glob(f"*/{FILE}"))
    if not given and not hunts:
        raise UsageError(f"--resume: no hunt found in {results / 'hunt'}")
    folder = (Path(given) if given else hunts[-1].parent).resolve()
    return folder, begun(folder)


def _drawn_otherwise(option: click.Parameter) -> click.Parameter:
    """Return an option of `harness run` for a hunt, which has no usual value for it."""
    option = copy.copy(option)
    if isinstance(option, click.Option):
        option.show_default = False
        option.help = (option.help or "").partition("  [default")[0]
        if option.name in DEFAULTS:
            option.help += f"  [default: {DEFAULTS[option.name]}]"
    return option


command.params += [_drawn_otherwise(p) for p in run_options.params if p.name not in OWN]
