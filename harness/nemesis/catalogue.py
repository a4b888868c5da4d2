"""The registered faults (by entry point), and those that a run asks for."""

from __future__ import annotations

from collections.abc import Mapping

from harness.errors import UsageError
from harness.nemesis.protocol import Fault
from harness.nemesis.selection import in_order
from harness.nemesis.user_command import UserCommand
from harness.registry import load, names, usable_names
from harness.spec import ALL, NONE

GROUP = "harness.faults"
NO_COMMANDS: Mapping[str, str] = {}


def fault(name: str, commands: Mapping[str, str] = NO_COMMANDS) -> Fault:
    """Return a new fault, which is called as it is asked for: by its name or as `module:Class`.
    `commands`: those of the user, by name. Raises `UsageError`."""
    if name in commands:
        if name in names(GROUP):
            raise UsageError(
                f"--fault-command {name}: a fault with this name already exists; choose another "
                "name"
            )
        return UserCommand(name, commands[name])
    kind = load(GROUP, name)
    try:
        made: Fault = kind()
    except TypeError as e:
        raise UsageError(f"cannot create the fault {name!r}: {e}") from e
    if made.name != name:
        made.name = name  # so that the names in plans and histories can be loaded again
    return made


def every() -> list[Fault]:
    """Return all registered faults, by layer and name, except those of a built-in plug-in whose
    client library is not installed."""
    return in_order([fault(name) for name in usable_names(GROUP)])


def named(text: str, commands: Mapping[str, str] = NO_COMMANDS) -> list[Fault]:
    """Return the faults of `--nemesis`: comma-separated names, `none`, or `all`. Raises
    `UsageError` for an unknown name."""
    if text == NONE:
        return []
    if text == ALL:
        return every()
    by_name: dict[str, Fault] = {}
    for name in text.split(","):
        if name in (ALL, NONE):
            raise UsageError(f"--nemesis {text}: {name!r} cannot be combined with other faults")
        found = fault(name, commands)
        by_name[found.name] = found
    return list(by_name.values())
