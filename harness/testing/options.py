"""Builds a `Spec` or a command line from named options, as pytest markers pass them.

An option has its command-line name (`time_limit`, `env`, `command`) or its field name
(`time_limit_s`, `environment`, `program`). Strings are parsed as on the command line:
`time_limit="30s"`, `nodes="redis://:password@db1"`.
"""

import os
from collections.abc import Mapping
from typing import Any

import msgspec

from harness.errors import UsageError
from harness.inputs.addresses import parse_server_addresses
from harness.inputs.credentials import merge_credentials
from harness.inputs.deployment_options import DECLARED_OPTIONS
from harness.inputs.description_file import read_description
from harness.inputs.env_options import Option
from harness.inputs.option_values import entry_text, nemesis_text
from harness.inputs.quantities import (
    parse_byte_size,
    parse_duration_s,
    parse_quantity,
    parse_whole_number,
)
from harness.registry import did_you_mean
from harness.spec import (
    FLAGS,
    PAIR_TABLES,
    Spec,
    default_server_port,
    parse_concurrency,
    parse_options,
)

ENVIRONMENT_OPTIONS: Mapping[str, Option] = {option.name: option for option in DECLARED_OPTIONS}
# The options whose value is a table. The name of the field is the plural.
TABLES = (*PAIR_TABLES, "fault_command")
FIELD_BY_OPTION_NAME: Mapping[str, str] = {
    **{name: name for name in (*Spec.__struct_fields__, *ENVIRONMENT_OPTIONS, "password")},
    **{flag.replace("-", "_"): field for field, flag in FLAGS.items()},
    **{each.flag.strip("-").replace("-", "_"): name for name, each in ENVIRONMENT_OPTIONS.items()},
    **{name: f"{name}s" for name in TABLES},
}


def spec_from_options(options: Mapping[str, Any]) -> tuple[Spec, str | None]:
    """Return the spec and, separately, the password. Raises `UsageError`."""
    fields: dict[str, Any] = {}
    for name, value in _normalized(options).items():
        if name not in FIELD_BY_OPTION_NAME:
            raise UsageError(f"unknown argument {name}{did_you_mean(name, FIELD_BY_OPTION_NAME)}")
        if FIELD_BY_OPTION_NAME[name] in fields:
            raise UsageError(
                f"the option {name} is set twice, under two different names; remove one of them"
            )
        fields[FIELD_BY_OPTION_NAME[name]] = _convert_option(
            FIELD_BY_OPTION_NAME[name], value, name
        )
    fields.setdefault("is_time_limit_given", "time_limit_s" in fields)
    password = _extract_password(fields)
    place = {name: fields.pop(name) for name in ENVIRONMENT_OPTIONS if name in fields}
    if place:
        fields["place"] = place
    workers = fields.get("concurrency")
    # A concurrency given as text may depend on the number of nodes. Use a placeholder until the
    # spec is built, and parse the text then.
    if isinstance(workers, str):
        fields["concurrency"] = 10
    try:
        spec = msgspec.convert(fields, Spec, strict=False)
    except msgspec.ValidationError as e:
        raise UsageError(str(e)) from e
    if isinstance(workers, str):
        workers = parse_concurrency(workers, spec.node_count)
        spec = msgspec.structs.replace(spec, concurrency=workers)
    return spec, password


def arguments_from_options(options: Mapping[str, Any]) -> list[str]:
    """Return the arguments of `harness run`. Raises `UsageError`.

    `True` becomes a flag, and `False` and None are omitted. A list repeats the option, and a list
    inside it supplies several arguments to one option.
    """
    args: list[str] = []
    for name, value in _normalized(options).items():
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


def _normalized(options: Mapping[str, Any]) -> dict[str, Any]:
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


def _convert_option(field: str, value: Any, name: str) -> Any:
    """Convert an option's value to the type of its field."""
    several = isinstance(value, list | tuple)
    if field == "database" and isinstance(value, str | os.PathLike):
        return read_description(os.fspath(value))
    if isinstance(value, str) and field.endswith("_s"):
        return parse_duration_s(value, name)
    if isinstance(value, str) and field == "rate":
        return parse_quantity(value, name)
    if isinstance(value, str) and field == "value_size":
        return parse_byte_size(value, name)
    if isinstance(value, str) and field == "keys":
        return parse_whole_number(value, name)
    if isinstance(value, str) and field in ("fail_on", "may_lose", "must_keep", "without", "gate"):
        return (value,)
    if field == "fault_commands":
        return dict(value) if several and all(len(each) == 2 for each in value) else value
    if field[:-1] in TABLES and (several or isinstance(value, str)):
        return parse_options(tuple(value) if several else (value,), name)
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    if (
        field in ENVIRONMENT_OPTIONS
        and ENVIRONMENT_OPTIONS[field].several
        and isinstance(value, str)
    ):
        return (value,)
    names = field in ENVIRONMENT_OPTIONS and ENVIRONMENT_OPTIONS[field].kind == "names"
    if (names or field in ("nodes", "addresses")) and several:
        return " ".join(map(str, value))
    return value


def _extract_password(fields: dict[str, Any]) -> str | None:
    """Remove the password from the fields and their addresses, and return it."""
    password: str | None = fields.pop("password", None)
    for name in ("nodes", "addresses"):
        text = fields.get(name)
        if isinstance(text, str) and not text.strip().isdecimal():
            found = parse_server_addresses(
                text, name, port=default_server_port(fields.get("target", "redis"))
            )
            login = merge_credentials(
                found, fields.get("username"), password, tls=fields.get("tls", False)
            )
            fields |= {name: found.text, "username": login.username, "tls": login.tls}
            password = login.password
    return password
