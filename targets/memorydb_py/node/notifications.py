"""Keyspace notifications as messages, by the letters of `notify-keyspace-events`.

Each node makes its own, for its subscribers: a primary when a write is committed, a replica when it
applies it. So nobody hears of a write that a failover loses.
"""

from __future__ import annotations

from collections.abc import Iterable

from targets.engine.protocol import Event, Message

ALL = "g$lshzxetd"  # what `A` stands for
LETTERS = ALL + "nKEm"


def normalized(letters: str) -> str:
    """Return the letters as Redis tells them; raises ValueError for an unknown one."""
    given = letters.replace("A", ALL)
    if not set(given) <= set(LETTERS):
        raise ValueError("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")
    return "".join(letter for letter in LETTERS if letter in given).replace(ALL, "A")


def messages_of(events: Iterable[Event], letters: str) -> list[Message]:
    wanted, found = letters.replace("A", ALL), []
    for kind, name, key in events:
        if kind in wanted and "K" in wanted:
            found.append(Message(False, b"__keyspace@0__:" + key, name))
        if kind in wanted and "E" in wanted:
            found.append(Message(False, b"__keyevent@0__:" + name, key))
    return found
