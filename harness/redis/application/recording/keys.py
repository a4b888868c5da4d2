"""The keys of a recording, and which of them were used together.

Keys that a command, a transaction or a script has used together are one group, as only their common
state explains the replies. Groups are found by union-find, which takes next to no time a command.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from harness.redis.application.recording.values import word_of

NAMED: Final = 80  # characters of a key in the name of its group
Group = str | tuple[int, str]


class Keys:
    """Keys by number. A key of another database is another key."""

    def __init__(self) -> None:
        self.names: list[tuple[int, bytes]] = []  # database and key
        self._numbers: dict[int, dict[bytes, int]] = {}
        self._above: list[int] = []  # in its group; the first one is its own

    def number(self, database: int, key: bytes) -> int:
        """Return the number of a key, which gets one if it has none."""
        of_database = self._numbers.setdefault(database, {})
        found = of_database.get(key)
        if found is None:
            found = of_database[key] = len(self.names)
            self.names.append((database, key))
            self._above.append(found)
        return found

    def known(self, database: int, key: bytes) -> int | None:
        """Return the number of a key, None if it has none."""
        return self._numbers.get(database, {}).get(key)

    def word(self, key: int) -> Any:
        """Return a key as a word of a history."""
        return word_of(self.names[key][1])

    def first(self, key: int) -> int:
        """Return the key that stands for the group of a key."""
        above = self._above
        while above[key] != key:
            above[key] = key = above[above[key]]
        return key

    def join(self, keys: Sequence[int]) -> None:
        """Make the groups of some keys one."""
        one = self.first(keys[0])
        for each in keys[1:]:
            other = self.first(each)
            one, other = min(one, other), max(one, other)
            self._above[other] = one

    def named_groups(self) -> dict[int, Group]:
        """Return a name for each group, by the key that stands for it: the first that was used.
        Those of another database than 0 are (its number, name)."""
        found: dict[int, Group] = {}
        taken: set[tuple[int, str]] = set()
        for key, (database, content) in enumerate(self.names):
            if self._above[key] == key:
                name = text = shown(content)
                while (database, name) in taken:  # a long key may begin like another one
                    name = f"{text} ({len(taken)})"
                taken.add((database, name))
                found[key] = (database, name) if database else name
        return found


def shown(key: bytes) -> str:
    """Return a key as people read it."""
    text = key.decode("utf-8", "backslashreplace")
    return text if len(text) <= NAMED else f"{text[:NAMED]}…"
