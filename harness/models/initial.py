"""Initial values that differ between keys: `harness check --initial-per-key`."""

from collections.abc import Hashable, Mapping
from functools import cached_property
from typing import Any

from harness.history.columns import freeze
from harness.history.values.strict_bool import with_strict_bools


class PerKey:
    """Initial values that differ by key. Accepted wherever a single initial value is.

    Attributes:
        values: The listed values, by `key_name`.
        default: The initial value of the keys that are not listed.
    """

    def __init__(self, values: Mapping[Any, Any], default: Hashable = None) -> None:
        self.values = {
            key_name(key): freeze(with_strict_bools(value)) for key, value in values.items()
        }
        self.default = default

    def __str__(self) -> str:
        # Printed in place of a single initial value, in the message "keys that begin with …".
        return "a value"

    def of_group(self, group: Hashable) -> PerKey:
        """Return the initial values of one independent set of keys that transactions use.

        The keys of such a group are listed as `GROUP/KEY`.
        """
        return PerKey(self._groups.get(key_name(group), {}), self.default)

    @cached_property
    def _groups(self) -> dict[str, dict[str, Hashable]]:
        groups: dict[str, dict[str, Hashable]] = {}
        for name, value in self.values.items():
            group, _, key = name.partition("/")
            # Store the value under both names: the model looks up `KEY`, and counterexamples
            # `GROUP/KEY`.
            groups.setdefault(group, {}).update({key: value, name: value})
        return groups


def initial_of(initial: Any, key: Hashable) -> Any:
    """Return the initial value of a key. `initial` is a `PerKey`, or one value for all keys."""
    if isinstance(initial, PerKey):
        return initial.values.get(key_name(key), initial.default)
    return initial


def key_name(key: Hashable) -> str:
    """Return a key as a JSON object key, so that the number 1 and the string "1" are equal."""
    name = str(int(key) if isinstance(key, float) and key.is_integer() else key)
    # In `GROUP/KEY`, the isolation checker quotes the strings that look like numbers.
    return name.replace('"', "") if "/" in name else name
