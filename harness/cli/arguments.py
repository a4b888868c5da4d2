"""Splits a command line into options, so that they can be compared and recombined."""

import importlib
import itertools
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

import click

from harness.cli.parameters import Command
from harness.registry import load, names


class Argument(NamedTuple):
    """One occurrence of an option. For any other word, `flag` is the word and `option` is None."""

    flag: str
    values: tuple[str, ...] = ()
    option: click.Option | None = None

    @property
    def key(self) -> str:
        """The setting's name in a test file, such as `rate` or `option.appendonly`."""
        key = self.flag.removeprefix("--")
        return f"{key}.{self.values[0].partition('=')[0]}" if takes_names(self.option) else key

    @property
    def value(self) -> str:
        """The value of the setting `key`; `true` for a switch."""
        text = "=".join(self.values) if self.values else "true"
        return text.partition("=")[2] if takes_names(self.option) else text

    @property
    def accumulates(self) -> bool:
        """Whether a run uses every occurrence of this setting, instead of only the last."""
        if self.flag == "--nodes":
            return not self.value.isdecimal()
        return self.option is None or (self.option.multiple and not takes_names(self.option))


def split_arguments(
    words: Iterable[str], options: Mapping[str, click.Option]
) -> Iterator[Argument]:
    """Yield the options in a command line that click has already accepted."""
    remaining = iter(words)
    for word in remaining:
        flag, equals, value = word.partition("=")
        option = options.get(flag)
        if option is None:
            yield Argument(word)
        else:
            source = itertools.chain([value] if equals else [], remaining)
            count = 0 if option.is_flag else option.nargs
            yield Argument(flag, tuple(itertools.islice(source, count)), option)


def join_arguments(arguments: Iterable[Argument]) -> list[str]:
    """Return a command line. An option with one value has the form `--flag=value`."""
    return [
        word
        for flag, values, _ in arguments
        for word in ([f"{flag}={values[0]}"] if len(values) == 1 else [flag, *values])
    ]


def takes_names(option: click.Option | None) -> bool:
    return option is not None and (option.metavar or "").startswith(("NAME=", "NAME "))


def options_of(command: str) -> dict[str, click.Option]:
    """Return a command's options by flag."""
    options = (each for each in load_command(command).params if isinstance(each, click.Option))
    return {flag: option for option in options for flag in option.opts}


def load_command(name: str) -> Command:
    """Load a command by name. The commands import this module, so it cannot import them."""
    is_registered = name in names("harness.commands")
    command: Command = (
        load("harness.commands", name)
        if is_registered
        else importlib.import_module(f"harness.cli.{name}").command
    )
    return command
