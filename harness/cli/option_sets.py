"""Options that plug-ins add to `harness run`, and thereby to `hunt`, `matrix` and test files.

Each entry point in the group `harness.run_options` is a subclass of `OptionSet`. Every run imports
its module, which should therefore import little.
"""

import functools
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

from harness.registry import Group, load, names


class OptionSet:
    """Options that set fields of `Spec`. A key is a flag without its dashes.

    Attributes:
        options: The decorators that `click.option` returns.
        examples: Further examples for `harness run --help`, by their description.
        starter: Lines for the test file of `harness init`, which follow its workload.
        replaces: For an option on the command line, by parameter name: the flags of the settings in
            a test file that it replaces.
        requirements: The keys that can fail a run that would pass without them.
        often_misplaced: The keys that are a mistake in the table of server settings.
    """

    options: Sequence[Callable[[Any], Any]] = ()
    examples: Mapping[str, str] = {}
    starter = ""
    replaces: Mapping[str, Sequence[str]] = {}
    requirements: Sequence[str] = ()
    often_misplaced: Sequence[str] = ()

    def read(self, given: dict[str, Any]) -> bool:
        """Parse these options in a command's parameters, in place. Raises `UsageError`.

        Returns whether the options have chosen the workload and its clients.
        """
        return False

    def unused_settings(
        self, command: str, flags: Collection[str], typed: Collection[str]
    ) -> Mapping[str, str]:
        """Return the flags that a command skips in a test file, each with a reason to print, or "".

        Args:
            flags: The settings of the file.
            typed: The names of the parameters on the command line.
        """
        return {}

    def may_be_secret(self, key: str, value: str) -> bool:
        """Return whether a value must not be published, even if it does not look like a secret."""
        return False


RUN_OPTIONS = Group[type[OptionSet]]("harness.run_options")


@functools.cache
def option_sets() -> Sequence[OptionSet]:
    return [load(RUN_OPTIONS, name)() for name in names(RUN_OPTIONS)]


def added_options[F](command: F) -> F:
    """Decorate a command with the options of all sets."""
    for option in reversed([option for each in option_sets() for option in each.options]):
        command = option(command)
    return command
