"""Validates the variants of a matrix before the first run, and gives them one fault schedule."""

from collections.abc import Sequence
from statistics import median_high
from typing import Final, NamedTuple

import click
from msgspec.structs import asdict, replace

from harness.campaigns.hunt.space import DRY_RUN_FOLDER
from harness.campaigns.matrix import Cell, Matrix
from harness.cli import run
from harness.errors import UsageError
from harness.inputs.deployment_options import Place
from harness.running.building.assembly import assemble
from harness.running.resolution.resolving import follows_limits, resolve
from harness.running.untestable import refuse_untestable
from harness.spec import Spec

# Building the parts of a run in any other environment may contact its machines.
OFFLINE_ENVIRONMENTS: Final = ("local", "simulated")
SCHEDULE_FLAGS: Final = ("--hold", "--interval", "--plan", "--storm")
LENGTH_FLAGS: Final = ("--time-limit=", "--for=", "--rest=")


class _Schedule(NamedTuple):
    """A test's default of --hold, if it has one, and the durations of its planned faults.

    Attributes:
        follows_limits: The limits set the durations, and only survivable faults may last long.
    """

    hold_s: float
    durations_s: tuple[float, ...] = ()
    follows_limits: bool = False


def with_common_schedule(tests: Sequence[Matrix], *, is_remote: bool) -> list[Matrix]:
    """Return the tests, with the longest fault duration as --hold where their defaults differ.

    Tests that set their own schedule keep it. Raises `UsageError` for a test that cannot run.
    """
    groups: dict[tuple[str, ...], dict[int, _Schedule]] = {}
    for index, test in enumerate(tests):
        cell = next(test.cells())
        try:
            schedule = _schedule(cell, is_remote=is_remote)
        except UsageError as e:
            where = f"the variant {cell.variant!r} of {cell.target}" if cell.variant else cell.name
            raise UsageError(f"{where}: {e}") from e
        has_flag = any(each.partition("=")[0] in SCHEDULE_FLAGS for each in cell.options)
        if not has_flag and not schedule.follows_limits:
            length = sorted(each for each in cell.options if each.startswith(LENGTH_FLAGS))
            groups.setdefault((cell.workload, cell.nemesis, *length), {})[index] = schedule
    result = list(tests)
    for group in groups.values():
        hold_s = max(each.hold_s or median_high(each.durations_s or [0]) for each in group.values())
        for index in group if hold_s and len(set(group.values())) > 1 else ():
            result[index] = replace(
                tests[index], options=(*tests[index].options, f"--hold={hold_s:g}")
            )
    return result


def _schedule(cell: Cell, *, is_remote: bool) -> _Schedule:
    """Plan a run as `harness run` does, without starting anything. Raises `UsageError`."""
    group = click.get_current_context().parent
    with run.command.make_context("run", cell.arguments, parent=group) as context:
        given = dict(context.params)
        password = run.read_login(given)
        run.read_faults(given)
        run.read_workload(given)
        run.read_durations(given)
    fields = {*Spec.__struct_fields__, *Place.__struct_fields__}
    spec = run.make_spec(**{name: given[name] for name in given.keys() & fields})
    schedule = _Schedule(spec.hold_s or 0, follows_limits=follows_limits(asdict(spec)))
    if is_remote:  # only the workers need the servers and programs
        return schedule
    if spec.environment not in OFFLINE_ENVIRONMENTS:
        resolve(spec, password)
        return schedule
    parts = assemble(spec, DRY_RUN_FOLDER, password=password)
    refuse_untestable(parts)
    faults = parts.plan.faults
    return schedule._replace(durations_s=tuple(each.until_s - each.at_s for each in faults))
