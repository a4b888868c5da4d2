"""A script as a model follows it: it notes where a server may have gone another way.

What a script does depends on the replies that it gets. So it is followed as long as these are the
same on every server, whatever else its text could do. The text alone would not tell: it may call a
command by a variable, or have a branch that is left to chance, but is taken once a day.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final

from targets.engine.execution import Call
from targets.engine.model_changes import unnoticed
from targets.engine.model_choices import id_at, is_chosen
from targets.engine.model_replies import COUNTING
from targets.engine.protocol import Context
from targets.engine.resp import Command, Error
from targets.engine.state import State
from targets.engine.syntax import UNORDERED
from targets.engine.table import CommandSpec, find

_TIMED: Final = frozenset({"TIME", *(name for name in COUNTING if not name.startswith("H"))})
_CHANCE: Final = frozenset({*COUNTING, "INFO", "LASTSAVE", "SPOP"})
_LISTINGS: Final = frozenset({"KEYS", "SCAN"})
_SETS: Final = frozenset({"SDIFF", "SINTER", "SMEMBERS", "SUNION"})
_IN_ORDER: Final = frozenset({"APPEND", "LPUSH", "LPUSHX", "RPUSH", "RPUSHX"})
_ANY: Final = frozenset({"FLUSHALL", "FLUSHDB", "RANDOMKEY"})  # these may concern any key
_ALL: Final = (b"COUNT", b"%d" % (1 << 30))
# A command whose reply is dropped, as the call is a statement of its own.
_USING: Final = b"and elseif if in local not or return until while"  # what may come before it
_STATEMENT: Final = re.compile(
    rb"(?:^|[\w)\]}'\";])%b\s*(?:;\s*)?\b(?:redis\.call|rcall)\s*\(\s*['\"](\w+)['\"]"
    % b"".join(b"(?<!%b)" % word for word in _USING.split())
)
_QUOTED: Final = re.compile(rb"['\"](\w+)['\"]")
_COMMENT: Final = re.compile(rb"--(\[\[.*?\]\]|[^\n]*)", re.DOTALL)
_RANDOM: Final = re.compile(rb"math\s*\.\s*random\b")


class Script(Call):
    """The execution of a script. `chance`: whether it used what a server may choose; `timed`:
    whether it asked for the time, or for that which a key has left; `listed`: whether it asked
    which keys there are; `stamped`: the
    streams that it has given ids of the server's clock, or cut where the server likes; `needed`:
    the keys on whose values its way depended; `changed`: those of `writes` that changed for who
    watches them. `note` is told each key before it is used."""

    __slots__ = (
        "_fields", "_ids", "_members", "_note", "_unheeded", "chance", "changed", "listed",
        "needed", "stamped", "timed",
    )  # fmt: skip

    def __init__(
        self,
        state: State,
        table: Mapping[bytes, CommandSpec[Any]],
        context: Context,
        text: bytes,
        note: Callable[[bytes], None],
    ) -> None:
        super().__init__(state, table, context)
        self._note = note
        self._unheeded = unheeded(text)
        self.chance = _RANDOM.search(text) is not None
        self.timed = self.listed = False
        self.stamped: set[bytes] = set()
        self.needed: set[bytes] = set()
        self.changed: set[bytes] = set()
        self._ids: set[bytes] = set()
        self._members: set[bytes] = set()  # of sets, which come in any order
        self._fields: set[bytes] = set()  # and what hashes have told in any order

    def run(self, command: Command) -> Any:
        entry = find(self.table, command) if self.in_script else None
        if entry is None or not entry.fits(command):
            return super().run(command)
        name = entry.name
        if any(its in word for its in self._ids for word in command):
            self.chance = True
        keys: Sequence[bytes] = ()
        with suppress(Error):
            keys = entry.keys_of(command)
        if name == "SCAN":  # a server tells the keys in parts that it chooses: here all are one
            command = (command[0], b"0", *command[2:], *_ALL)
        for key in list(self.state.values) if name in _ANY else keys:
            self._note(key)
        same = unnoticed(name, keys, self.state)
        writes, self.writes = self.writes, {}
        reply = super().run(command)
        self.changed.update(key for key in self.writes if key not in same)
        writes.update(self.writes)
        self.writes = writes
        if name == "RANDOMKEY":  # the script may change the key that it got
            writes.update(dict.fromkeys(self.state.values))
        if name == "XTRIM" or (name == "XADD" and command[id_at(command)] == b"*"):
            self.stamped.add(command[1])
            if isinstance(reply, bytes):
                self._ids.add(reply)
            return reply
        if name not in self._unheeded:
            self.needed.update(keys)
        if name in _TIMED:
            self.timed = True
        elif name in _LISTINGS:
            self.listed = True
            if isinstance(reply, list):
                self._members.update(reply[1] if name == "SCAN" else reply)
        elif name in _CHANCE or is_chosen(name, [word.decode("latin-1") for word in command]):
            self.chance = True
        elif name in UNORDERED and isinstance(reply, list) and len(reply) > 1:
            (self._members if name in _SETS else self._fields).update(reply)
        elif name in _IN_ORDER and not self._members.isdisjoint(command[2:]):
            self.chance = True
        return reply

    def excuses(self, expected: Any, seen: Any) -> bool:
        """Return whether a server may give another reply than the expected one, as it was free in
        something. What the script did is unknown then."""
        if self._members:
            return True
        texts = _texts(expected)
        if any(its.decode("latin-1") in text for its in self._ids for text in texts):
            return True
        others = [text for text in _texts(seen) if text not in texts]
        return (
            bool(others) and {text.encode("latin-1", "replace") for text in others} <= self._fields
        )

    def reorders(self, expected: Any, seen: Any) -> bool:
        """Return whether a reply has what was expected, and only the fields of hashes in another
        order: in a list, or joined to a text."""
        if not self._fields:
            return False
        one, other = "".join(_texts(expected)), "".join(_texts(seen))
        return len(one) == len(other) and sorted(one) == sorted(other)


class FirstCommand(Call):
    """The execution of a script until its first command, which nothing in the data has decided.
    `is_write`: whether that may write; None if there was none."""

    __slots__ = ("is_write",)

    def __init__(
        self, state: State, table: Mapping[bytes, CommandSpec[Any]], context: Context
    ) -> None:
        super().__init__(state, table, context)
        self.is_write: bool | None = None

    def run(self, command: Command) -> Any:
        if not self.in_script:
            return super().run(command)
        if self.is_write is None:
            entry = find(self.table, command)
            self.is_write = entry is not None and entry.write
        return Error("ERR only the first command counts")


@lru_cache(1000)
def unheeded(text: bytes) -> frozenset[str]:
    """Return the commands to whose replies a script pays no heed, whatever their keys hold."""
    bare = _COMMENT.sub(b"", text)
    dropped = Counter(name.upper() for name in _STATEMENT.findall(bare))
    named = Counter(name.upper() for name in _QUOTED.findall(bare))
    return frozenset(name.decode() for name, count in dropped.items() if count == named[name])


def _texts(reply: Any) -> list[str]:
    """Return all that a reply has, as texts."""
    if isinstance(reply, tuple):
        return [text for each in reply for text in _texts(each)]
    return [str(reply)]
