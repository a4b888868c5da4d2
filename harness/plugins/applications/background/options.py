"""Builds the `Spec` of a background database from named options; see `harness.testing.options`."""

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
from harness.inputs.quantities import (
    parse_byte_size,
    parse_duration_s,
    parse_quantity,
    parse_whole_number,
)
from harness.registry import did_you_mean
from harness.spec import (
    FLAGS,
    Spec,
    default_server_port,
    parse_concurrency,
    parse_options,
)
from harness.testing.options import TABLES, normalize_options

ENVIRONMENT_OPTIONS: Mapping[str, Option] = {option.name: option for option in DECLARED_OPTIONS}
FIELD_BY_OPTION_NAME: Mapping[str, str] = {
    **{name: name for name in (*Spec.__struct_fields__, *ENVIRONMENT_OPTIONS, "password")},
    **{flag.replace("-", "_"): field for field, flag in FLAGS.items()},
    **{each.flag.strip("-").replace("-", "_"): name for name, each in ENVIRONMENT_OPTIONS.items()},
    **{name: f"{name}s" for name in TABLES},
}


def spec_from_options(options: Mapping[str, Any]) -> tuple[Spec, str | None]:
    """Return the spec and, separately, the password. Raises `UsageError`."""
    fields: dict[str, Any] = {}
    for name, value in normalize_options(options).items():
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
