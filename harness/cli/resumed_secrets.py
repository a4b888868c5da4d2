"""Takes the secrets of a resumed matrix or hunt from the options that first supplied them."""

import os
from collections.abc import Iterable, Sequence

import click

from harness.campaigns.matrix import PASSWORD_VARIABLES
from harness.cli.arguments import Argument, options_of, split_arguments
from harness.errors import UsageError
from harness.inputs.addresses import parse_server_addresses
from harness.inputs.credentials import PASSWORD_VARIABLE
from harness.inputs.stored_secrets import exporting, secrets_by_template


def exported_logins() -> list[str]:
    """Return the variables that supply a login password, and must do so again after --resume."""
    return [variable for variable in PASSWORD_VARIABLES.values() if os.environ.get(variable)]


def export_secrets(given: Iterable[Argument], stored: Sequence[str]) -> None:
    """Put the secrets of options into the environment until the command ends.

    Raises `UsageError` for an option that supplies no secret of the `stored` command line.
    """
    templates = list(dict.fromkeys(split_arguments(stored, options_of("run"))))
    secrets: dict[str, str] = {}
    for each in dict.fromkeys(given):
        matches = [found for found in _possible_secrets(each, templates) if found]
        if not matches:
            raise UsageError(
                "--resume reuses the original options, and takes only those with a secret again: "
                f"remove {each.flag}"
            )
        # Options that differ only in their secrets are matched in their original order.
        secrets |= next((m for m in matches if m.keys() - secrets.keys()), matches[0])
    click.get_current_context().with_resource(exporting(secrets))


def _possible_secrets(given: Argument, templates: Iterable[Argument]) -> list[dict[str, str]]:
    """Return the secrets that an option would supply for each stored option, by variable."""
    text = " ".join(given.values)
    if given.flag in PASSWORD_VARIABLES:
        return [{PASSWORD_VARIABLES[given.flag]: text}]
    if given.flag == "--nodes" and "://" in text:
        password = parse_server_addresses(text).password
        return [{PASSWORD_VARIABLE: password}] if password else []
    same_flag = (each for each in templates if each.flag == given.flag)
    return [secrets_by_template(" ".join(each.values), text) for each in same_flag]
