"""What the commands about databases in the background share."""

from __future__ import annotations

import click

NAME = click.option(
    "--name",
    default=None,
    metavar="NAME",
    help="Name of the background database.  [default: the name of the current folder]",
)
