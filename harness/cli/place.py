"""The options that environments declare, as those of a command."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

from harness.inputs.env_options import Option
from harness.inputs.placement import DECLARED


def place_options(help_of: Callable[[Option], str]) -> Callable[[Any], Any]:
    """Return a decorator that gives a command the options that environments declare, each with its
    help there; those without any are left out."""

    def decorated(command: Any) -> Any:
        for option in reversed(DECLARED):  # as decorators are applied
            if help_of(option):
                command = click.option(
                    option.flag,
                    option.name,
                    is_flag=option.kind == "switch",
                    multiple=option.several,
                    metavar=option.metavar,
                    help=help_of(option),
                )(command)
        return command

    return decorated
