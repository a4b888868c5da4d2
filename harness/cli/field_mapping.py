"""The options that map the fields, operations and outcomes of a history file."""

from collections.abc import Callable, Sequence
from typing import Any, Final

import click

from harness.formats.field_names import IGNORE, ROLES
from harness.formats.fields import parse_role, role_display_name
from harness.formats.layout import USER_CHOICES, Assumption, FieldOptions

_ROLES: Final = ", ".join(map(role_display_name, (*ROLES, IGNORE)))
_OUTCOMES: Final = ("ok", "fail", "info", "invoke")


def _parse_mappings(
    context: click.Context, option: click.Parameter, values: Sequence[str]
) -> tuple[tuple[str, str], ...]:
    pairs = []
    for text in values:
        name, _, meaning = (part.strip() for part in text.rpartition("="))
        if not name or not meaning:
            raise click.BadParameter(f"expected {option.metavar}, not {text!r}")
        if option.name == "fields" and not parse_role(meaning) and not parse_role(name):
            raise click.BadParameter(f"{meaning!r} is not a role: use one of {_ROLES}")
        if option.name == "outcomes" and meaning not in _OUTCOMES:
            raise click.BadParameter(f"{meaning!r} is not one of {', '.join(_OUTCOMES)}")
        pairs.append((name, meaning))
    return tuple(pairs)


def _parse_assumptions(
    context: click.Context, option: click.Parameter, values: Sequence[str]
) -> tuple[Assumption, ...]:
    for choices in USER_CHOICES:
        if len({*choices} & {*values}) > 1:
            raise click.BadParameter(f"pass only one of {' and '.join(choices)}")
    return tuple(map(Assumption, values))


def mapping_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add --field, --operation, --outcome and --assume; `field_options` collects them."""
    command = click.option(
        "--assume",
        "assumed",
        type=click.Choice([each.value for choices in USER_CHOICES for each in choices]),
        metavar="READING",
        multiple=True,
        callback=_parse_assumptions,
        help="Choose a reading where the file allows two, as an unknown verdict suggests: "
        "line-order or time-order, invoked-value or completed-value, numeric-strings or "
        "exact-types, and nil-is-unknown. Can be repeated.  [default: check both readings]",
    )(command)
    for flag, name, metavar, about in (
        (
            "--outcome",
            "outcomes",
            "WORD=OUTCOME",
            "Map a status, error or event type to ok, fail, info or invoke, such as 200=ok.",
        ),
        (
            "--operation",
            "operations",
            "WORD=OPERATION",
            "Map an operation name in the file to an operation of the model, such as fetch=read.",
        ),
        (
            "--field",
            "fields",
            "NAME=ROLE",
            "Assign a role to a column or field of the file, such as account=key. "
            f"Roles: {_ROLES}.",
        ),
    ):
        add = click.option(
            flag,
            name,
            metavar=metavar,
            multiple=True,
            callback=_parse_mappings,
            help=f"{about} Can be repeated.",
        )
        command = add(command)
    return command


def field_options(given: dict[str, Any]) -> FieldOptions:
    """Pop the options of `mapping_options` from a command's parameters, and return them."""
    return FieldOptions(
        given.pop("fields"), given.pop("operations"), given.pop("outcomes"), given.pop("assumed")
    )
