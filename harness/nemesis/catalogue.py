"""Loads faults by name, from their entry points or from --fault-command."""

from collections.abc import Mapping

from harness.errors import UsageError
from harness.history.fault_table import SHADOWABLE
from harness.inputs.fault_parameters import is_failover_request
from harness.nemesis.protocol import Fault
from harness.nemesis.requested_failover import RequestedFailover
from harness.nemesis.selection import in_order
from harness.nemesis.user_command import UserCommand
from harness.registry import Group, load, names, usable_names
from harness.spec import ALL, NONE

GROUP = Group[type[Fault]]("harness.faults")
NO_COMMANDS: Mapping[str, str] = {}

# Actions of the fault `command`, which users may take for faults of their own.
COMMAND_ACTIONS = ("delay", "drop-request", "drop-reply", "error")


def fault(name: str, commands: Mapping[str, str] = NO_COMMANDS) -> Fault:
    """Create the fault with a registered name or `module:Class`. Raises `UsageError`.

    `commands` holds the values of --fault-command, by name.
    """
    if name in commands:
        if name in names(GROUP) and name not in SHADOWABLE:
            raise UsageError(
                f"--fault-command {name}: a fault with this name already exists; choose another "
                "name"
            )
        if is_failover_request(commands[name]):
            return RequestedFailover(name, commands[name])
        return UserCommand(name, commands[name])
    if name not in names(GROUP) and (action := name.replace("_", "-")) in COMMAND_ACTIONS:
        raise UsageError(
            f"unknown fault {name!r} (did you mean `command action={action}`? In --nemesis, write "
            f"command:action={action})"
        )
    kind = load(GROUP, name)
    try:
        instance = kind()
    except TypeError as e:
        raise UsageError(f"cannot create the fault {name!r}: {e}") from e
    if instance.name != name:
        instance.name = name  # so that the names in plans and histories can be loaded again
    return instance


def all_faults() -> list[Fault]:
    """Return all registered faults, sorted by their start order (`Layer`) and name.

    Faults of a built-in plug-in are omitted if its client library is not installed.
    """
    return in_order([fault(name) for name in usable_names(GROUP)])


def parse_nemesis_option(text: str, commands: Mapping[str, str] = NO_COMMANDS) -> list[Fault]:
    """Return the faults of `--nemesis`: comma-separated names, `none`, or `all`. Raises
    `UsageError` for an unknown name."""
    if text == NONE:
        return []
    if text == ALL:
        return [each for each in all_faults() if each.name not in commands]
    by_name: dict[str, Fault] = {}
    for name in text.split(","):
        if name in (ALL, NONE):
            raise UsageError(f"--nemesis {text}: {name!r} cannot be combined with other faults")
        found = fault(name, commands)
        by_name[found.name] = found
    return list(by_name.values())
