"""Determines which keys and databases an operation may have affected, beyond those that it names.

This analysis needs the complete recording. An argument of an unknown command may be a key that is
first used later, and the set of databases and the sources of all scripts are known only at the end.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from harness.plugins.applications.history.script_events import LIBRARIES_DATABASE
from harness.plugins.applications.recording.collector import OperationCollector
from harness.plugins.applications.recording.keys import KeyRegistry
from harness.plugins.applications.recording.records import (
    ANY,
    DatabaseWideOp,
    RecordedOperation,
    pseudo_key_numbers,
)
from harness.plugins.applications.recording.scripts import FLUSHALL, ScriptRegistry
from harness.redis.command_table import WRITING_SCRIPTS
from harness.redis.history.recorded_commands import commands_in
from harness.topology import slot_of


def resolve_scopes(collected: OperationCollector) -> None:
    """Resolve the keys of unknown commands, and find the scripts that cannot be replayed.

    This modifies the collector's `operations` and `sweeps`.
    """
    _resolve_unknown_commands(collected)
    collected.scripts.find_libraries()
    _resolve_database_wide_ops(collected)


def _resolve_unknown_commands(collected: OperationCollector) -> None:
    """Count an argument of an unknown command as a key if another command used it as a key."""
    keys, keys_by_slot = collected.keys, None
    for operation, args in collected.unknown_command_ops:
        if operation.writes and (slot := _flushed_slot(operation)) is not None:
            if keys_by_slot is None:
                keys_by_slot = _keys_by_slot(keys)
            # Replace the operation with a copy for each key of the slot, in every database.
            operation.keys = ()
            collected.operations += [replace(operation, keys=(key,)) for key in keys_by_slot[slot]]
            continue
        extra_keys = {keys.known(*each) for each in args} - {None, *operation.keys}
        all_keys = [*operation.keys, *sorted(key for key in extra_keys if key is not None)]
        database = keys.names[all_keys[0]][0] if all_keys else 0
        operation.keys = tuple(key for key in all_keys if keys.names[key][0] == database)
    collected.unknown_command_ops.clear()


def _flushed_slot(operation: RecordedOperation) -> int | None:
    """Return the slot of a CLUSTER FLUSHSLOT; None for other operations."""
    match [str(arg).upper() for arg in operation.words[:3]]:
        case ["CLUSTER", "FLUSHSLOT", slot] if slot.isdecimal():
            return int(slot)
    return None


def _keys_by_slot(keys: KeyRegistry) -> defaultdict[int, list[int]]:
    by_slot, pseudo_keys = defaultdict(list), pseudo_key_numbers(keys)
    for key, (_, name) in enumerate(keys.names):
        if key not in pseudo_keys:
            by_slot[slot_of(name)].append(key)
    return by_slot


def _resolve_database_wide_ops(collected: OperationCollector) -> None:
    """Add to `sweeps` the operations that may have written any key of some databases."""
    keys, sweeps = collected.keys, collected.sweeps
    wildcard_keys = {number for number, (_, name) in enumerate(keys.names) if name == ANY}
    databases = frozenset(database for database, _ in keys.names) - {LIBRARIES_DATABASE}
    # The set of databases is known only now that the recording is complete.
    for sweep in sweeps:
        sweep.databases = databases if sweep.databases is None else sweep.databases
    for operation in collected.operations:
        if operation.type == "fail" and not operation.writes:
            continue
        cross_db_commands = (
            _cross_database_commands(operation, collected.scripts)
            if operation.f not in ("read", "write")
            else set()
        )
        if not cross_db_commands <= {FLUSHALL}:
            operation.f = "other"
        if operation.f == "other" and (
            cross_db_commands - {None}
            or (operation.writes and not wildcard_keys.isdisjoint(operation.keys))
        ):
            sweeps.append(DatabaseWideOp(operation, databases))
        elif None in cross_db_commands:
            sweeps.append(DatabaseWideOp(operation, frozenset({keys.names[operation.keys[0]][0]})))
        elif cross_db_commands == {FLUSHALL}:
            # The script's FLUSHALL has an unknown effect only on the other databases; the model
            # can execute the script in its own database.
            other_databases = databases - {keys.names[operation.keys[0]][0]}
            sweeps.append(DatabaseWideOp(replace(operation, f="other"), other_databases))


def _untraced_script_calls(
    operation: RecordedOperation, registry: ScriptRegistry
) -> list[Sequence[Any]]:
    """Return an operation's script calls that may have written, unobserved by MONITOR."""
    return [
        command
        for command in commands_in(operation.words)
        if command[0] in WRITING_SCRIPTS and len(command) > 1 and not registry.is_traced(command)
    ]


def _cross_database_commands(
    operation: RecordedOperation, registry: ScriptRegistry
) -> set[str | None]:
    """Return the commands with which an operation's scripts may use other databases.

    This covers only the scripts that MONITOR did not observe. The set contains None if the
    source of a script was not recorded.
    """
    cross_db_commands: set[str | None] = set()
    for command in _untraced_script_calls(operation, registry):
        script_commands = registry.cross_database_commands(command)
        cross_db_commands |= {None} if script_commands is None else script_commands
    return cross_db_commands


def databases_with_unnamed_keys(collected: OperationCollector) -> list[int]:
    """Return the databases that may contain keys whose names were not recorded.

    SWAPDB can create such keys, and so can scripts that MONITOR did not observe.
    """
    databases = {
        collected.keys.names[operation.keys[0]][0]
        for operation in collected.operations
        if operation.writes and _untraced_script_calls(operation, collected.scripts)
    }
    swaps = (sweep for sweep in collected.sweeps if sweep.done.words[0] == "SWAPDB")
    return sorted(databases.union(*(sweep.databases or () for sweep in swaps)))
