"""`harness list`: the registered classes, with a line about each."""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import click

from harness.checkers import convergence
from harness.checkers.consistency import MODELS
from harness.checkers.isolation import LEVELS
from harness.cli.parameters import Command
from harness.environments.protocol import CanStart, Environment, EnvironmentOptions
from harness.errors import HarnessError, UsageError
from harness.nemesis import catalogue
from harness.nemesis.protocol import Fault
from harness.place import DECLARED, example
from harness.printing import Styled, echo
from harness.registry import load, names
from harness.targets import Target, TargetOptions, bugs_of

# Enough nodes for every fault; addresses that nothing is sent to.
NODES = 5
ADDRESSES = ",".join(f"localhost:{port}" for port in range(1, NODES + 1))
Located = tuple[Target, Environment]


@click.command(name="list", cls=Command)
def command() -> int:
    """List targets, environments, workloads, faults, models, isolation levels."""
    for line in listing():
        echo(line)
    return 0


def listing() -> Iterator[str | Styled]:
    """Yield a line for each registered class, and group titles."""
    found, missing = places()
    yield Styled("targets (--target), each with its environments", bold=True)
    for name in names("harness.targets"):
        environments = ", ".join(env.name for _, env in found.get(name, ()))
        text = environments or f"not here: {missing[name]}"
        yield f"  {name:18} {about('targets', name)} ({text})"
    yield Styled("bugs (--bug) of targets of ours", bold=True)
    for name in names("harness.targets"):
        for bug, text in bugs_of(name).items():
            yield f"  {bug:30} {name}: {first_sentence(text)}"
    for group, option in (("environments", "--env"), ("workloads", "--workload"),
                          ("models", "check --model")):  # fmt: skip
        yield Styled(f"{group} ({option})", bold=True)
        for name in names(f"harness.{group}"):
            options = ", ".join(options_of(name)) if group == "environments" else ""
            yield f"  {name:18} {about(group, name)}{options and f' ({options})'}"
    yield Styled("isolation levels (check --model)", bold=True)
    for name, level in LEVELS.items():
        yield f"  {name:33} {first_sentence(level.promises)}"
    yield Styled("models of consistency (check --model)", bold=True)
    for name in MODELS:
        yield f"  {name}"
    yield Styled("eventually consistent sets and counters (check --model)", bold=True)
    for name, model in convergence.MODELS.items():
        yield f"  {name:18} {model.about}"
    yield Styled("faults (--nemesis), each with its targets and environments", bold=True)
    for fault in catalogue.every():
        where = in_words(available(fault, found))
        yield f"  {fault.name:18} {first_sentence(type(fault).__doc__)} ({where or 'not here'})"


def about(group: str, name: str) -> str:
    """Return the first sentence about a registered class."""
    found = load(f"harness.{group}", name)
    of_module = group in ("workloads", "environments")
    return first_sentence(sys.modules[found.__module__].__doc__ if of_module else found.__doc__)


def options_of(environment: str) -> dict[str, str]:
    """Return the options of a registered environment, as one types them, each with its help."""
    declared = {o.flag: o.help for o in DECLARED if environment in o.environments}
    own: Mapping[str, str] = getattr(load("harness.environments", environment), "options", {})
    return declared | {f"--env-option {name}": text for name, text in own.items()}


def first_sentence(text: str | None) -> str:
    return " ".join((text or "").split()).split(". ")[0].rstrip(".")


def places() -> tuple[dict[str, list[Located]], dict[str, str]]:
    """Return each target with the environments that it can run in, and why others can't run
    here. Nothing is started."""
    found: dict[str, list[Located]] = {}
    missing: dict[str, str] = {}
    with tempfile.TemporaryDirectory() as folder:
        for target in names("harness.targets"):
            for environment in names("harness.environments"):
                try:
                    env = _environment(environment, Path(folder) / target)
                    made = _target(target, env)
                except HarnessError as e:
                    missing[target] = str(e)
                else:
                    found.setdefault(target, []).append((made, env))
    return found, missing


def _target(name: str, env: Environment) -> Target:
    """Return a target that is never started, with several shards if it can have them."""
    kind = load("harness.targets", name)
    if "shards" in kind.settings and isinstance(env, CanStart):
        made: Target = kind(env, TargetOptions(options={"shards": "3"}))
    else:
        made = kind(env, TargetOptions())
    return made


def _environment(name: str, folder: Path) -> Environment:
    """Return an environment that is never opened. Raises `UsageError` if it needs more than
    addresses, and the examples of its options."""
    kind = load("harness.environments", name)
    refused: UsageError | None = None
    for addresses in (None, ADDRESSES):
        options = EnvironmentOptions(
            nodes=NODES, run_dir=folder, only_listed=True, addresses=addresses, place=example(name)
        )
        try:
            made: Environment = kind(options)
        except UsageError as e:
            refused = refused or e
        else:
            return made
    assert refused is not None
    raise refused


def available(fault: Fault, found: Mapping[str, Sequence[Located]]) -> dict[str, list[Located]]:
    """Return the targets and environments that a fault is available for."""
    able = {
        name: [(t, e) for t, e in where if fault.available(t, e) is None]
        for name, where in found.items()
    }
    return {name: where for name, where in able.items() if where}


def in_words(found: Mapping[str, Sequence[Located]]) -> str:
    """Return targets with their environments: `redis, valkey: local`."""
    by_environments: dict[str, list[str]] = {}
    for name, where in found.items():
        environments = ", ".join(env.name for _, env in where)
        by_environments.setdefault(environments, []).append(name)
    return "; ".join(f"{', '.join(targets)}: {e}" for e, targets in by_environments.items())
