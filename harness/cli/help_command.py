"""`harness help`: prints the same text as --help."""

import click

from harness.cli.parameters import Command


def _complete_command(context: click.Context, option: click.Parameter, typed: str) -> list[str]:
    group = context.find_root().command
    assert isinstance(group, click.Group)
    return [name for name in group.list_commands(context) if name.startswith(typed)]


@click.command(
    name="help",
    cls=Command,
    examples={"Describe all commands": "harness help", "Describe one command": "harness help run"},
)
@click.argument("name", required=False, metavar="[COMMAND]", shell_complete=_complete_command)
def command(name: str | None) -> int:
    """Show the full help of the harness or of a command."""
    root = click.get_current_context().find_root()
    words = ["--help"] if name is None else [name, "--help"]
    return int(root.command.main(words, prog_name=root.info_name, standalone_mode=False))
