"""`harness list`: prints the available targets, workloads, faults, models and checks."""

import contextlib
import gc
import shutil
import sys
import tempfile
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path

import click

from harness.checkers import convergent_models
from harness.checkers.isolation import LEVELS
from harness.checkers.model_names import CONSISTENCY_MODELS, LOG_MODEL
from harness.cli.completion import name_completer
from harness.cli.help import Row, format_two_columns
from harness.cli.output.fault_details import describe_fault
from harness.cli.parameters import Command
from harness.db import TARGETS, Database, TargetOptions, features_of
from harness.environments.protocol import (
    ENVIRONMENTS,
    CanStart,
    Environment,
)
from harness.environments.unopened import unopened_environment
from harness.errors import HarnessError, UsageError
from harness.history.files import gc_disabled
from harness.hunting import bugs_of
from harness.inputs.deployment_options import DECLARED_OPTIONS
from harness.manual import with_installed_pages
from harness.nemesis import catalogue
from harness.nemesis.protocol import Fault
from harness.nemesis.refusal import Deployment
from harness.printing import Styled, echo
from harness.registry import did_you_mean, load, usable_names
from harness.spec import Spec
from harness.violations.checks import CHECKS, ROLE_HEADINGS

EXAMPLE_NODE_COUNT = 5  # enough for every fault
Deployments = tuple[dict[str, list[Deployment]], dict[str, str]]
UNAVAILABLE = "not available on this machine"
# The lists are printed in this order, which begins with what a first run needs.
KINDS = ("targets", "workloads", "faults", "environments", "checks", "models", "bugs")
KINDS_OF_TARGET = ("targets", "workloads", "faults", "environments", "bugs")


def _complete_name(context: click.Context, option: click.Parameter, typed: str) -> list[str]:
    if context.params.get("kind") == "checks":
        return [name for name in CHECKS if name.startswith(typed)]
    return name_completer("harness.faults")(context, option, typed)


@click.command(
    name="list",
    cls=Command,
    examples={
        "List the faults that a target supports": "harness list faults --target memorydb",
        "Show when a check applies, and what it rests on": "harness list checks stalled",
        "Show where each target can run": "harness list targets --verbose",
    },
)
@click.argument("kind", type=click.Choice(KINDS), required=False, metavar="[KIND]")
@click.argument("name", required=False, metavar="[NAME]", shell_complete=_complete_name)
@click.option(
    "--target",
    metavar="NAME",
    shell_complete=name_completer("harness.targets"),
    help="List only the workloads, faults, environments and bugs of this target.",
)
@click.option(
    "-v",
    "--verbose",
    is_flag=True,
    help="Also show where each target and fault is available.  [default: on without KIND]",
)
@gc_disabled()  # listing imports every plug-in, which creates many objects but little garbage
def command(kind: str | None, name: str | None, target: str | None, verbose: bool) -> int:
    """List the available targets, workloads, faults, models and checks.

    KIND is targets, workloads, faults, environments, checks, models or bugs. Without KIND,
    everything is listed; if that output is piped, each entry stays on one line. NAME selects one
    fault or check to describe in full.
    """
    width = shutil.get_terminal_size().columns - 1
    if target is not None and (name is not None or kind not in (None, *KINDS_OF_TARGET)):
        raise UsageError(f"--target filters only the lists of {', '.join(KINDS_OF_TARGET)}")
    if name is not None:
        if kind == "faults":
            _print_fault(catalogue.fault(name), width)
        elif kind == "checks":
            _print_check(name, width)
        else:
            raise UsageError(
                f"only faults and checks can be described by name: run `harness list {kind}`"
            )
        return 0
    wraps = kind is not None or sys.stdout.isatty()
    says_where = kind is None or (verbose and kind in ("targets", "faults"))
    found = find_deployments(target) if says_where or target is not None else ({}, {})
    for each in (kind,) if kind else KINDS if target is None else KINDS_OF_TARGET:
        supported = None if target is None else _supported_names(each, target, found)
        for title, all_rows in sections(each, found if says_where else None):
            rows = [row for row in all_rows if supported is None or row[0] in supported]
            if each == "faults" and not says_where:
                rows = _group_partitions(rows)
            echo(Styled(title if rows else f"{title}: none", bold=True))
            whole = (f"  {term:18} {text}".rstrip() for term, text in rows)
            for line in format_two_columns(rows, width) if wraps else whole:
                echo(line)
    gc.freeze()  # otherwise the first collection afterwards would scan every imported module
    return 0


def _supported_names(kind: str, target: str, located: Deployments) -> Collection[str]:
    """Return the entries of a list that a target supports in some environment."""
    if kind in ("targets", "bugs"):
        return [target] if kind == "targets" else bugs_of(target)
    found, missing = located
    if target not in found:
        raise UsageError(f"target {target} is {UNAVAILABLE}: {missing[target]}")
    if kind == "environments":
        return [env.name for _, env in found[target]]
    if kind == "faults":
        return [each.name for each in catalogue.all_faults() if deployments_supporting(each, found)]
    return set(_supported_workloads(target, found[target]))


def _supported_workloads(target: str, deployments: Sequence[Deployment]) -> Iterator[str]:
    from harness.running.resolution import resolving, rules  # slow to import

    for name, protocol in resolving.protocols_of(target, usable_names("harness.workloads")).items():
        spec = Spec(target=target, workload=name)
        for database, env in deployments:
            with contextlib.suppress(UsageError):
                workload = resolving.make_workload(
                    spec,
                    env.nodes,
                    database.describe(),
                    promises=database.features.promises,
                    owned=isinstance(env, CanStart),
                    protocol=protocol,
                )
                rules.check_workload(spec, workload, database)
                yield name


def _group_partitions(rows: Sequence[Row]) -> list[Row]:
    """Replace the rows of the faults `partition-KIND` by one row that names the kinds."""
    prefix = "partition-"
    kinds = ", ".join(name.removeprefix(prefix) for name, _ in rows if name.startswith(prefix))
    group = f"{prefix}KIND", f"Partition in one shape, which --verbose describes: {kinds}"
    return list(dict.fromkeys(group if row[0].startswith(prefix) else row for row in rows))


def _print_fault(fault: Fault, width: int) -> None:
    """Print a fault's description, with an example for a target that supports the fault."""
    supported = deployments_supporting(fault, find_deployments()[0])
    pairs = [(target, env.name) for target, where in supported.items() for _, env in where]
    # Prefer what runs everywhere, without an installed server or root.
    everywhere = [("memorydb", "local"), ("memorydb", "simulated"), ("redis", "local")]
    options = []
    if pairs:
        target, environment = next((each for each in everywhere if each in pairs), pairs[0])
        options = ["--target", target, *(["--env", environment] if environment != "local" else [])]
    options += getattr(fault, "example_options", ())
    for line in describe_fault(fault, format_deployments(supported) or UNAVAILABLE, options, width):
        plain = click.unstyle(line)
        echo(plain if plain == line else Styled(plain, bold=True))


def _print_check(name: str, width: int) -> None:
    if name not in CHECKS:
        raise UsageError(
            f"{name!r} is not a built-in check{did_you_mean(name, CHECKS)}; "
            "run `harness list checks`"
        )
    check = CHECKS[name]
    echo(Styled(f"{check.title} [{name}]", bold=True))
    for line in format_two_columns([("Question", check.question), *check.facts().items()], width):
        echo(line)
    echo(with_installed_pages(f"See docs/reference/checks.md#{name}"))


def sections(kind: str, located: Deployments | None) -> Iterator[tuple[str, list[Row]]]:
    """Yield (title, rows) for each section that `harness list KIND` prints.

    Args:
        located: The result of `find_deployments`. If passed, the rows of targets and faults state
            where each is available.
    """
    if kind == "targets":
        rows = [(name, plugin_summary(kind, name)) for name in usable_names("harness.targets")]
        if located is not None:
            rows = [
                (name, f"{text} ({_describe_environments(name, *located)})") for name, text in rows
            ]
        yield "targets (--target)" + (", with their environments" if located else ""), rows
    elif kind == "bugs":
        rows = [
            (bug, f"{name}: {first_sentence(text)}")
            for name in usable_names("harness.targets")
            for bug, text in bugs_of(name).items()
        ]
        yield "deliberate bugs of the built-in targets (--bug)", rows
    elif kind == "environments":
        rows = []
        for name in usable_names("harness.environments"):
            options = ", ".join(environment_option_help(name))
            rows.append((name, plugin_summary(kind, name) + (options and f" ({options})")))
        yield "environments (--env)", rows
    elif kind == "workloads":
        rows = [(name, plugin_summary(kind, name)) for name in usable_names("harness.workloads")]
        yield "workloads (--workload)", rows
    elif kind == "models":
        yield from _model_sections()
    elif kind == "checks":
        for role, heading in ROLE_HEADINGS.items():
            rows = [
                (name, f"{check.question} ({check.basis or 'never fails'})")
                for name, check in sorted(CHECKS.items())
                if check.role == role
            ]
            yield f"{heading} (--gate)", rows
    else:
        rows = []
        for fault in sorted(catalogue.all_faults(), key=lambda each: each.name):
            text = first_sentence(type(fault).__doc__)
            if located is not None:
                supported = format_deployments(deployments_supporting(fault, located[0]))
                text += f" ({supported or UNAVAILABLE})"
            rows.append((fault.name, text))
        where = ", with the targets and environments that support them" if located else ""
        yield f"faults (--nemesis){where}", rows


def _describe_environments(
    target: str, found: Mapping[str, list[Deployment]], missing: Mapping[str, str]
) -> str:
    environments = ", ".join(env.name for _, env in found.get(target, ()))
    return environments or f"{UNAVAILABLE}: {missing.get(target)}"


def _model_sections() -> Iterator[tuple[str, list[Row]]]:
    kinds = {
        "data types": [
            (name, plugin_summary("models", name)) for name in usable_names("harness.models")
        ],
        "isolation levels": [(n, first_sentence(level.promises)) for n, level in LEVELS.items()],
        "consistency models": [(name, "") for name in CONSISTENCY_MODELS],
        "eventually consistent sets, counters and queues": [
            (name, model.about) for name, model in convergent_models.MODELS.items()
        ],
        "ordered logs": [
            (LOG_MODEL, "Appends and polls, also of Jepsen's workload kafka"),
            ("kafka", "The same as log"),
        ],
    }
    for title, rows in kinds.items():
        yield f"{title} (check --model)", rows


def plugin_summary(group: str, name: str) -> str:
    """Return the first sentence of a plug-in's docstring.

    Workloads and environments are described by their module's docstring, others by their class's.
    """
    found = load(f"harness.{group}", name)
    of_module = group in ("workloads", "environments")
    return first_sentence(sys.modules[found.__module__].__doc__ if of_module else found.__doc__)


def environment_option_help(environment: str) -> dict[str, str]:
    """Return the help text of each option of a registered environment, by flag."""
    declared = {o.flag: o.help for o in DECLARED_OPTIONS if environment in o.environments}
    own: Mapping[str, str] = getattr(load(ENVIRONMENTS, environment), "options", {})
    return declared | {f"--env-option {name}": text for name, text in own.items()}


def first_sentence(text: str | None) -> str:
    return " ".join((text or "").split()).split(". ")[0].rstrip(".")


def find_deployments(only: str | None = None) -> Deployments:
    """Return (the environments that each target can run in, why other targets are unavailable).

    Nothing is started. `only` selects one target; an unknown name raises `UsageError`.
    """
    if only is not None:
        load(TARGETS, only)
    found: dict[str, list[Deployment]] = {}
    missing: dict[str, str] = {}
    with tempfile.TemporaryDirectory() as folder:
        for target in usable_names("harness.targets") if only is None else [only]:
            for environment in usable_names("harness.environments"):
                try:
                    env = unopened_environment(
                        environment,
                        Path(folder) / target,
                        nodes=EXAMPLE_NODE_COUNT,
                        runs_binary=features_of(load(TARGETS, target)).runs_binary,
                    )
                    instance = _unstarted_target(target, env)
                except HarnessError as e:
                    missing[target] = str(e)
                else:
                    found.setdefault(target, []).append((instance, env))
    return found, missing


def _unstarted_target(name: str, env: Environment) -> Database:
    """Construct a target without starting it, with three shards if the target supports shards."""
    plugin_class = load(TARGETS, name)
    if "shards" in plugin_class.settings and isinstance(env, CanStart):
        instance: Database = plugin_class(env, TargetOptions(options={"shards": "3"}))
    else:
        instance = plugin_class(env, TargetOptions())
    return instance


def deployments_supporting(
    fault: Fault, found: Mapping[str, Sequence[Deployment]]
) -> dict[str, list[Deployment]]:
    """Return the targets and environments that a fault is available for."""
    supported = {
        name: [(t, e) for t, e in where if fault.available(t, e) is None]
        for name, where in found.items()
    }
    return {name: where for name, where in supported.items() if where}


def format_deployments(found: Mapping[str, Sequence[Deployment]]) -> str:
    """Format targets with their environments, such as `redis, valkey: local`."""
    by_environments: dict[str, list[str]] = {}
    for name, where in found.items():
        environments = ", ".join(env.name for _, env in where)
        by_environments.setdefault(environments, []).append(name)
    return "; ".join(f"{', '.join(targets)}: {e}" for e, targets in by_environments.items())
