"""The `[faults.NAME]` and `[fault-command.NAME]` tables of a test file."""

from typing import Any, Final

from harness.errors import UsageError
from harness.inputs.fault_parameters import (
    FaultParameters,
    parameter_text,
    parse_nemesis,
)
from harness.inputs.option_values import entry_text
from harness.inputs.toml_file import KeyPath, TomlFile
from harness.nemesis.argument_errors import check_argument
from harness.registry import did_you_mean, load

FAULTS: Final = "faults"
COMMAND_PARTS: Final = ("begin", "heal", "probe", "request")


def read_fault_parameters(file: TomlFile) -> FaultParameters:
    """Return the `[faults.NAME]` tables as text. Raises `UsageError`, with the line of the key.

    Whether a value suits the target, such as the name of a node, is checked when a run is planned.
    """
    from harness.nemesis import catalogue
    from harness.running.building.fault_arguments import parameter_types, parse_arguments

    tables = file.content.get(FAULTS, {})
    if not isinstance(tables, dict) or not all(isinstance(t, dict) for t in tables.values()):
        raise file.error(
            (FAULTS,),
            'select faults with nemesis = ["kill", "slow"], and put the parameters of a fault in '
            "a table such as [faults.slow]",
        )
    parameters: FaultParameters = {}
    for name, table in tables.items():
        path: KeyPath = (FAULTS, name)
        commands = _own_command(file, name)
        try:
            fault = catalogue.fault(_name_in_nemesis(file, name), commands)
            texts = parameters[fault.name] = {}
            types = parameter_types(fault)
            for key, value in table.items():
                path, parameter = (FAULTS, name, key), key.replace("-", "_")
                if parameter not in types:
                    raise UsageError(
                        f"unknown parameter {key!r}{did_you_mean(key, types)}; see `harness list "
                        f"faults {fault.name}`"
                    )
                texts[parameter] = parameter_text(value)
                parsed = parse_arguments(name, fault, texts)[parameter]
                check_argument(parameter, parsed, types[parameter])
        except UsageError as e:
            raise file.error(path, str(e)) from e
    return parameters


def _own_command(file: TomlFile, name: str) -> dict[str, str]:
    """Return the file's `[fault-command.NAME]` by its name, or nothing if it has no such table."""
    tables = file.content.get("fault-command")
    if not isinstance(tables, dict) or name not in tables:
        return {}
    return {name: fault_command_text(file, ("fault-command", name), tables[name])}


def _name_in_nemesis(file: TomlFile, name: str) -> str:
    """Return the `module:Class` in the file's `nemesis` whose class has this `name`, or `name`."""
    from harness.nemesis import catalogue

    value = file.content.get("nemesis", [])
    texts = value if isinstance(value, list) else [value]
    for selected in parse_nemesis(",".join(map(str, texts)))[0].split(","):
        if ":" in selected and getattr(load(catalogue.GROUP, selected), "name", None) == name:
            return selected
    return name


def fault_command_text(file: TomlFile, path: KeyPath, table: Any) -> str:
    """Return a `[fault-command.NAME]` table in the syntax of --fault-command.

    Raises `UsageError`.
    """
    from harness.nemesis.user_command import parse_command

    if not isinstance(table, dict) or not all(isinstance(v, str) for v in table.values()):
        raise file.error(
            path, "expected a table with the strings begin, heal and probe, or request"
        )
    for key in table:
        if key not in COMMAND_PARTS:
            raise file.error((*path, key), f"unknown key {key!r}{did_you_mean(key, COMMAND_PARTS)}")
    if {"begin", "request"} <= table.keys():
        raise file.error((*path, "request"), "request replaces begin and heal; remove them")
    text = entry_text("--fault-command", path[-1], table)
    try:
        parsed = parse_command(path[-1], text)
    except UsageError as e:
        raise file.error(path, str(e)) from e
    if parsed != {part: command.strip() for part, command in table.items()}:
        raise file.error(path, "a command must not contain ;begin=, ;heal= or ;probe=")
    return text
