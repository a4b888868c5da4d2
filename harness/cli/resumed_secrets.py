"""Takes the secrets of a resumed matrix or hunt from the options that first supplied them."""

from __future__ import annotations

import os
from collections.abc import Iterable

import click

from harness.campaigns.matrix import PASSWORD_VARIABLES
from harness.cli.arguments import Argument
from harness.inputs.stored_secrets import SecretHider, exporting


def exported_logins() -> list[str]:
    """Return the variables that supply a login password, and must do so again after --resume."""
    return [variable for variable in PASSWORD_VARIABLES.values() if os.environ.get(variable)]


def export_secrets(arguments: Iterable[Argument]) -> list[Argument]:
    """Put the secrets of options into the environment until the command ends.

    Returns the options that contain no secret.
    """
    hider, logins, others = SecretHider(), {}, []
    for each in arguments:
        words = [each.flag, *each.values]
        if each.flag in PASSWORD_VARIABLES:
            logins[PASSWORD_VARIABLES[each.flag]] = each.value
        elif hider.arguments(words) == words:
            others.append(each)
    click.get_current_context().with_resource(exporting(hider.secrets | logins))
    return others
