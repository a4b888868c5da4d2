"""Numbers the keys of a recording, and groups the keys that were used together.

Keys that one command, transaction or script used form a group, because only their combined state
explains the replies. Union-find builds the groups in nearly constant time per command.
"""

from collections.abc import Sequence
from typing import Any, Final

from harness.inputs.known_secrets import conceal
from harness.plugins.applications.recording.values import to_history_arg

MAX_GROUP_NAME_CHARS: Final = 80  # maximum characters of a key in the name of its group
Group = str | tuple[int, str]


class KeyRegistry:
    """Assigns a number to each (database, key) pair, and tracks the key groups."""

    def __init__(self) -> None:
        self.names: list[tuple[int, bytes]] = []  # The (database, key) pair for each key number.
        self._numbers: dict[int, dict[bytes, int]] = {}
        self._parents: list[int] = []  # union-find parent of each key; a root is its own parent

    def number(self, database: int, key: bytes) -> int:
        """Return the number of a key, assigning one if the key is new."""
        numbers_by_key = self._numbers.setdefault(database, {})
        number = numbers_by_key.get(key)
        if number is None:
            number = numbers_by_key[key] = len(self.names)
            self.names.append((database, key))
            self._parents.append(number)
        return number

    def numbers(self, database: int, keys: Sequence[bytes]) -> tuple[int, ...]:
        """Return the distinct numbers of several keys, assigning a number to each new key."""
        if len(keys) == 1:
            return (self.number(database, keys[0]),)
        return tuple(dict.fromkeys([self.number(database, key) for key in keys]))

    def in_database(self, database: int, keys: Sequence[int]) -> tuple[int, ...]:
        """Return the key numbers that belong to a database."""
        return tuple([key for key in keys if self.names[key][0] == database])

    def known(self, database: int, key: bytes) -> int | None:
        """Return the number of a key without assigning one; None if the key has not been used."""
        return self._numbers.get(database, {}).get(key)

    def as_argument(self, key: int) -> Any:
        """Return a key in the form in which histories store arguments."""
        return to_history_arg(self.names[key][1])

    def first(self, key: int) -> int:
        """Return the representative of a key's group (the union-find root)."""
        parents = self._parents
        while parents[key] != key:
            # Path halving: point the key at its grandparent, which keeps the trees shallow.
            parents[key] = key = parents[parents[key]]
        return key

    def join(self, keys: Sequence[int]) -> None:
        """Merge the groups of the given keys."""
        root = self.first(keys[0])
        for key in keys[1:]:
            other_root = self.first(key)
            root, other_root = min(root, other_root), max(root, other_root)
            self._parents[other_root] = root

    def named_groups(self) -> dict[int, Group]:
        """Return a name for each group of keys that were used together, by its union-find root.

        A group is named after the first key that was used. Outside database 0, the name is a pair
        (database, name).
        """
        group_names: dict[int, Group] = {}
        used_names: set[tuple[int, str]] = set()
        for key, (database, content) in enumerate(self.names):
            if self._parents[key] == key:
                name = text = display_key(content)
                while (database, name) in used_names:  # truncated keys may collide
                    name = f"{text} ({len(used_names)})"
                used_names.add((database, name))
                group_names[key] = (database, name) if database else name
        return group_names


def display_key(key: bytes) -> str:
    """Return a key as text for display, truncated if it is long."""
    text = key.decode("utf-8", "backslashreplace")
    if len(text) > MAX_GROUP_NAME_CHARS:
        text = conceal(text)  # a part of a secret may not be recognized later
    return text if len(text) <= MAX_GROUP_NAME_CHARS else f"{text[:MAX_GROUP_NAME_CHARS]}…"
