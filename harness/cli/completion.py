"""Shell completion for the names of targets, workloads, faults and other plug-ins.

To enable it in bash: `eval "$(_HARNESS_COMPLETE=bash_source harness)"`.
"""

from collections.abc import Callable, Iterable

import click

from harness.registry import names

Complete = Callable[[click.Context, click.Parameter, str], list[str]]


def name_completer(group: str, *others: str) -> Complete:
    """Return a shell completer for the names in an entry point group, plus `others`."""
    return lambda context, option, typed: _names_with_prefix(typed, [*names(group), *others])


def name_list_completer(group: str, *others: str) -> Complete:
    """Return a shell completer for the last name in a comma-separated list."""

    def complete(context: click.Context, option: click.Parameter, typed: str) -> list[str]:
        before, comma, last = typed.rpartition(",")
        return [
            f"{before}{comma}{name}" for name in _names_with_prefix(last, [*names(group), *others])
        ]

    return complete


def _names_with_prefix(typed: str, known: Iterable[str]) -> list[str]:
    return [name for name in known if name.startswith(typed)]
