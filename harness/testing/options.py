"""Builds a command line from named options, as pytest markers pass them.

An option has its command-line name (`time_limit`, `env`, `command`) or its field name
(`time_limit_s`, `environment`, `program`). Strings are parsed as on the command line:
`time_limit="30s"`, `nodes="redis://:password@db1"`.
"""

from collections.abc import Mapping
from typing import Any

from harness.errors import UsageError
from harness.inputs.option_values import entry_text, nemesis_text
from harness.spec import (
    FLAGS,
    PAIR_TABLES,
)

# The options whose value is a table. The name of the field is the plural.
TABLES = (*PAIR_TABLES, "fault_command")


def arguments_from_options(options: Mapping[str, Any]) -> list[str]:
    """Return the arguments of `harness run`. Raises `UsageError`.

    `True` becomes a flag, and `False` and None are omitted. A list repeats the option, and a list
    inside it supplies several arguments to one option.
    """
    args: list[str] = []
    for name, value in normalize_options(options).items():
        flag = _flag(name, value)
        for each in value if isinstance(value, list | tuple) else [value]:
            if each is not None and each is not False:
                values = each if isinstance(each, list | tuple) else [each]
                args += [flag] if each is True else [flag, *map(str, values)]
    return args


def _flag(name: str, value: Any) -> str:
    # With a single value, `fault_commands` is the flag that names a file.
    is_table = name[:-1] in TABLES and isinstance(value, Mapping | list | tuple)
    return "--" + (name[:-1] if is_table else FLAGS.get(name, name)).replace("_", "-")


def normalize_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the lists of faults and the tables of a test file to their command-line values."""
    found = {name.replace("-", "_"): value for name, value in options.items()}
    tables = found.pop("faults", {})
    if not isinstance(tables, Mapping) or not all(isinstance(t, Mapping) for t in tables.values()):
        raise UsageError('select faults with nemesis=["slow"]; faults={"slow": {…}} has parameters')
    if (faults := found.get("nemesis", list(tables) or None)) not in (None, False):
        is_list = isinstance(faults, list | tuple)
        found["nemesis"] = nemesis_text(faults if is_list else [faults], tables)
    for name, value in found.items():
        if name.removesuffix("s") in TABLES and isinstance(value, Mapping):
            flag = _flag(name, value)
            pairs = [(str(key), entry_text(flag, str(key), each)) for key, each in value.items()]
            found[name] = pairs if flag == "--fault-command" else list(map("=".join, pairs))
    return found
