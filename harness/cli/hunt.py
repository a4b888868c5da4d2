"""`harness hunt`: fuzz a target and group the failures."""

import contextlib
import copy
import os
import secrets
import shlex
from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import Any

import click
import msgspec
from click.core import ParameterSource

from harness.campaigns.engine import Executor
from harness.campaigns.hunt.campaign import STATE, Hunt, HuntOptions, HuntState
from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.hunt.page import write_page
from harness.campaigns.hunt.space import SIMULATED, can_simulate, choosable_workloads
from harness.campaigns.journal import writing_to
from harness.campaigns.outcome import PASSWORD_ENV_VAR
from harness.campaigns.workers import workers
from harness.cli.arguments import Argument
from harness.cli.file_options import CommandWithTestFile
from harness.cli.output.hunts import HuntProgress, print_hunt
from harness.cli.output.text import RESULTS, LiveLine
from harness.cli.parameters import SCHEDULER_OPTION, RenamedOption, Time
from harness.cli.resumed_secrets import export_secrets, exported_logins
from harness.cli.run import GROUPS as RUN_GROUPS
from harness.cli.run import command as run_options
from harness.cli.run import read_faults, read_login, read_workload, unresolved_spec
from harness.db import TARGETS
from harness.environments.protocol import ENVIRONMENTS
from harness.errors import DataAtRisk, HarnessError, UsageError
from harness.hunting import hunt_config_of
from harness.inputs.stored_secrets import SecretHider, exporting, require_variables
from harness.judging.baseline import read_baseline
from harness.nemesis import catalogue
from harness.nemesis.protocol import Fault
from harness.printing import echo
from harness.registry import load, names
from harness.results import plan_run
from harness.running.building.assembly import attaches
from harness.running.building.plan import read_whole_plan
from harness.running.execution.consent import starts_users_command
from harness.running.execution.survey import confirm_risk_to_data, find_unsupported
from harness.running.resolution.resolving import named_faults
from harness.spec import ALL, Spec, parse_concurrency

DEFAULT_BUDGET_S = 600.0
# Options of `harness run` that `harness hunt` redefines, or that control the output of a single
# run.
EXCLUDED_RUN_OPTIONS = frozenset(
    {"seed", "test_count", "repeat", "repeat_s", "trace", "results_dir", "expect", "form", "junit",
     "summary", "baseline", "allow_unknown", "until_invalid", "gate", "hold_s", "variant"}
)  # fmt: skip
ALLOWED_WITH_RESUME = frozenset(
    {"resume", "runs", "for_s", "at_once", "scheduler", "results_dir", "verbose", "disposable"}
)
# Defaults to show in --help for the `harness run` options that `harness hunt` does not randomize.
HELP_DEFAULTS = {
    "target": "redis",
    "environment": "simulated for a Python model, otherwise as in `harness run`",
}


@click.command(
    name="hunt",
    cls=CommandWithTestFile,
    groups={
        "Common options": "--target --for --runs --until-invalid --workload --nemesis --resume",
        "Fuzzing": "--seed --no-shrink --jobs --scheduler --baseline",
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
    help="Start no run after this much time. For simulated runs this is CPU time, otherwise "
    "wall-clock time.  [default: 10min; unlimited with --runs]",
)
@click.option(
    "--until-invalid", is_flag=True, help="Stop at the first failure that is not accepted."
)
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
    "--jobs",
    "--at-once",
    "at_once",
    cls=RenamedOption,
    type=click.IntRange(min=1),
    metavar="N",
    help="Number of runs in parallel.  [default: one per CPU in a simulation, otherwise by "
    "measured CPU use; 1 for existing servers or with --port]",
)
@click.option(
    "--baseline",
    type=click.Path(path_type=Path),
    help="TOML file of accepted bugs, which do not affect the exit code, such as the "
    "baseline.toml of an earlier hunt. Entries with `claim` apply only to an application.",
)
@SCHEDULER_OPTION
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
    baseline: Path | None,
    scheduler: str | None,
    resume: str | None,
    results_dir: Path,
    disposable: bool,
    **params: Any,
) -> int:
    """Fuzz a target with random workloads, faults and settings.

    A hunt executes many runs and groups their failures by the kind of violation. It minimizes the
    first failure of each group and writes a regression test. An option that `harness run`
    also has, such as --workload, applies to every run; the workload, faults and settings that you
    omit are chosen at random. FILE is a test file, as for `harness run`.

    The exit code is 1 if a violation was found that --baseline does not accept. Otherwise it is 0,
    or 2 if most runs were inconclusive. An application that exits with an error counts as a
    violation.
    """
    budget: dict[str, Any] = {} if runs is for_s is None else {"runs": runs, "for_s": for_s}
    if resume is not None:
        folder = STATE.find(resume, results_dir).resolve()
        state = STATE.read(folder)
        state.asked = msgspec.structs.replace(state.asked, **budget)
        export_secrets(_options_beside_resume(), shlex.split(state.asked.spec.command()))
        try:
            require_variables(state.asked.password_variables)
            state.asked.spec.with_secrets()
        except UsageError as e:
            raise UsageError(f"--resume {folder}: {e}, or pass its option again") from e
    else:
        folder = plan_run(results_dir, "hunt").path
        hunt_options = _hunt_options(**params)
        state = HuntState(
            asked=msgspec.structs.replace(
                hunt_options,
                until_invalid=until_invalid,
                shrinks=not no_shrink,
                baseline=[] if baseline is None else read_baseline(baseline),
                baseline_path=str(baseline or ""),
                **budget or {"for_s": DEFAULT_BUDGET_S},
            )
        )
    # The generator refines this for real servers, whose limits depend on their version.
    if state.asked.simulated and (code := hunt_config_of(state.asked.spec.target).unsimulated):
        state.asked = msgspec.structs.replace(state.asked, unsimulated=code.name)
    state.asked = _with_exported_secrets(state.asked)
    state = _run_hunt(state, folder, at_once, scheduler, disposable)
    print_hunt(state, folder)
    return state.exit_code


def _with_exported_secrets(asked: HuntOptions) -> HuntOptions:
    """Move the secrets of the options to the environment, so that no file of the hunt has them."""
    hider = SecretHider()
    spec = asked.spec.with_secrets().without_secrets(hider)
    click.get_current_context().with_resource(exporting(hider.secrets))
    return msgspec.structs.replace(asked, spec=spec)


def _run_hunt(
    state: HuntState, folder: Path, at_once: int | None, scheduler: str | None, disposable: bool
) -> HuntState:
    """Confirm any risk to existing data, start the workers, and hunt."""
    spec = state.asked.spec
    environment = load(ENVIRONMENTS, spec.environment)
    is_users = not state.asked.simulated and starts_users_command(spec, load(TARGETS, spec.target))
    # Remote workers start their servers at their own destinations.
    is_inspected = scheduler is None and (is_users or hasattr(environment, "destination"))
    try:
        if attaches(environment) or is_inspected:
            disposable = confirm_risk_to_data(
                msgspec.structs.replace(spec, disposable=disposable),
                os.environ.get(PASSWORD_ENV_VAR),
                partial(_possible_faults, state.asked),
                any_workload="workload" not in state.asked.fixed and not spec.is_recorded,
            )
    except HarnessError as e:
        # The user's servers may start only with the hunt's options. Each run then decides anew.
        if isinstance(e, DataAtRisk) or attaches(environment) or not is_users:
            raise
    if at_once is None and (spec.addresses is not None or spec.place.given() or spec.first_port):
        at_once = 1  # all runs use the same servers or ports
    with workers(at_once, scheduler, adaptive=not state.asked.simulated) as executor:
        return _hunt_with_workers(state, folder, executor, disposable)


def _possible_faults(asked: HuntOptions) -> list[Fault]:
    """Return the faults that the runs of a hunt may inject."""
    spec = asked.spec.with_secrets()
    if spec.plan is not None:
        kinds = [each.fault for each in read_whole_plan(Path(spec.plan)).faults]
    elif "nemesis" in asked.fixed and spec.nemesis != ALL:
        return named_faults(spec)
    elif spec.addresses is not None:  # a hunt then chooses only faults on the links of clients
        return []
    else:
        choices = SpecGenerator(spec.target, spec.seed, asked.fixed_values).choices()
        kinds = [each.removeprefix("fault=") for each in choices if each.startswith("fault=")]
    return [catalogue.fault(kind, spec.fault_commands) for kind in dict.fromkeys(kinds)]


def _hunt_with_workers(
    state: HuntState, folder: Path, executor: Executor, disposable: bool
) -> HuntState:
    spec = state.asked.spec
    if not state.runs:  # a resumed hunt must generate the same runs as before
        unsupported = _survey(state.asked, disposable)
        state.asked = msgspec.structs.replace(state.asked, unsupported=unsupported)
    generator = SpecGenerator(
        spec.target, spec.seed, state.asked.fixed_values, state.asked.unsupported
    )
    state.asked = msgspec.structs.replace(state.asked, unsimulated=generator.unsimulated)
    for reason in state.asked.unsupported.values():
        echo(f"harness: not tested: {reason}", err=True)
    try:
        with writing_to(folder), LiveLine() as line:
            hunt = Hunt(state, folder, generator, HuntProgress(line, folder), disposable=disposable)
            state = hunt.run(executor)
            line("writing the report")
            write_page(state, folder)
        return state
    except KeyboardInterrupt as e:
        # fuzzing may have stopped before it wrote any file
        with contextlib.suppress(HarnessError, OSError):
            state = STATE.read(folder)
            write_page(state, folder, interrupted=True)
            print_hunt(state, folder, interrupted=True)
        raise STATE.interrupted(folder) from e


def _hunt_options(*, seed: int | None, concurrency: str, **params: Any) -> HuntOptions:
    """Build the options of `harness hunt` from the flags that it shares with `harness run`.

    Raises `UsageError` for invalid flags.
    """
    params["repeat_s"] = None
    password = read_login(params)
    if password is not None:
        os.environ[PASSWORD_ENV_VAR] = password  # inherited by the worker processes
    read_faults(params)
    chooses_workload = not params["workload"]
    read_workload(params)
    spec = unresolved_spec(secrets.randbelow(2**31) if seed is None else seed, **params)
    for name in spec.requested_failovers:
        raise UsageError(
            f"--fault-command {name}: a hunt would exhaust the provider's quota of failovers; use "
            "`harness run --runs N`"
        )
    changes: dict[str, Any] = {"concurrency": parse_concurrency(concurrency, spec.node_count)}
    hunting = hunt_config_of(spec.target)
    may_choose = params["environment"] is None and spec.environment == "local"
    if may_choose and not hunting.needs_real_processes(spec.bug) and can_simulate(spec):
        changes["environment"] = SIMULATED
    spec = msgspec.structs.replace(spec, **changes)
    simulated: bool = load(ENVIRONMENTS, spec.environment).simulated
    fixed = _fixed_fields(spec)
    if chooses_workload and not spec.is_recorded:  # a target's own default must not limit the hunt
        fixed = [name for name in fixed if name != "workload"]
    return HuntOptions(
        spec=spec, fixed=fixed, simulated=simulated, password_variables=exported_logins()
    )


def _survey(asked: HuntOptions, disposable: bool) -> dict[str, str]:
    """Return `HuntOptions.unsupported`. Raises `HarnessError` for a user's unusable server."""
    spec = msgspec.structs.replace(asked.spec, disposable=disposable)
    if spec.program or spec.database or spec.addresses or spec.without:
        return _unsupported_choices(spec, asked.fixed)
    has_no_choice = {"workload", "nemesis"} <= {*asked.fixed} and spec.nemesis != ALL
    if asked.simulated or has_no_choice:
        return {}
    # A built-in target may start only on remote workers, or only with the hunt's own options.
    # Its runs then report what the server refuses.
    with contextlib.suppress(HarnessError):
        return _unsupported_choices(spec, asked.fixed)
    return {}


def _unsupported_choices(spec: Spec, fixed: Collection[str]) -> dict[str, str]:
    """Probe the server, and return the reason for each choice that it cannot run.

    The user's own choices are not listed, so that the first run rejects them with the reason.
    """
    listed = spec.database.workloads if spec.database else ()
    workloads = listed or choosable_workloads()
    found = find_unsupported(
        spec,
        () if "workload" in fixed else workloads,
        ()
        if "nemesis" in fixed and (spec.plan or spec.nemesis != ALL)
        else names("harness.faults"),
        os.environ.get(PASSWORD_ENV_VAR),
    )
    return {
        **{f"workload={name}": reason for name, reason in found.workloads.items()},
        **{f"fault={name}": reason for name, reason in found.faults.items()},
    }


def _fixed_fields(spec: Spec) -> list[str]:
    """Return the names of the run settings (fields of `Spec`) that fuzzing must not randomize.

    These are the fields that the command line implies or sets, even to their default values.
    """
    defaults, context = Spec(), click.get_current_context()
    return [
        name
        for name in Spec.__struct_fields__
        if name not in ("target", "seed", "disposable")
        and (
            name == "environment"
            or getattr(spec, name) != getattr(defaults, name)
            or context.get_parameter_source(name) not in (ParameterSource.DEFAULT, None)
        )
    ]


def _options_beside_resume() -> list[Argument]:
    """Return the options of the runs that the user has passed together with --resume."""
    context, arguments = click.get_current_context(), []
    for option in context.command.params:
        typed = context.get_parameter_source(str(option.name)) is ParameterSource.COMMANDLINE
        # The callback of --sentinel-password has already exported its value.
        if typed and option.name not in (*ALLOWED_WITH_RESUME, "sentinel_password"):
            given = context.params.get(str(option.name))
            for value in given if option.multiple and given else [given]:
                values = value if isinstance(value, tuple) else (str(value),)
                arguments.append(Argument(option.opts[0], values))
    return arguments


def _without_default(option: click.Parameter) -> click.Parameter:
    """Return a copy of a `harness run` option whose help omits the default.

    `harness hunt` randomizes the value, so the default of `harness run` does not apply.
    """
    option = copy.copy(option)
    if isinstance(option, click.Option):
        option.show_default = False
        option.help = (option.help or "").partition("  [default")[0]
        if option.name in HELP_DEFAULTS:
            option.help += f"  [default: {HELP_DEFAULTS[option.name]}]"
    return option


command.params += [
    _without_default(p) for p in run_options.params if p.name not in EXCLUDED_RUN_OPTIONS
]
