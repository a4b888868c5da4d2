"""What a server may choose: replies and effects that do not follow from the data alone."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from targets.engine.model_replies import COUNTING, capitals
from targets.engine.resp import Command, Error
from targets.engine.state import State
from targets.engine.streams import add_options
from targets.engine.syntax import RANDOM
from targets.engine.values import SortedSet
from targets.engine.version import Version

# Commands whose replies, or effects, depend on the server, on chance, or on the time.
_CHOSEN: Final = frozenset(RANDOM) - {"SPOP", "XADD", *COUNTING} | {
    "XINFO|STREAM", "MEMORY|USAGE", "RESTORE", "ZLEXCOUNT", "ZRANGEBYLEX", "ZREVRANGEBYLEX",
    "ZREMRANGEBYLEX", "KEYS", "DBSIZE", "HEXPIRE", "HPEXPIRE", "HEXPIREAT", "HPEXPIREAT",
    "HPERSIST", "HSETEX", "HGETEX",
}  # fmt: skip
# The same with one of these words.
_CHOSEN_WITH: Final[Mapping[str, frozenset[str]]] = {
    "SORT": frozenset({"BY", "GET", "ALPHA"}),
    "SORT_RO": frozenset({"BY", "GET", "ALPHA"}),
    "XADD": frozenset({"~"}),
    "XREAD": frozenset({"$"}),
    "ZRANGE": frozenset({"BYLEX"}),
    "ZRANGESTORE": frozenset({"BYLEX"}),
    "COPY": frozenset({"DB"}),
    "BITFIELD": frozenset({"FAIL"}),
    **dict.fromkeys(("EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT"), frozenset({"GT", "LT"})),
    **dict.fromkeys(
        ("GEOSEARCH", "GEOSEARCHSTORE", "GEORADIUS", "GEORADIUS_RO", "GEORADIUSBYMEMBER",
         "GEORADIUSBYMEMBER_RO"), frozenset({"COUNT", "BYPOLYGON"}),
    ),
}  # fmt: skip


_BY_LEX: Final = frozenset(
    {"ZLEXCOUNT", "ZRANGE", "ZRANGEBYLEX", "ZRANGESTORE", "ZREMRANGEBYLEX", "ZREVRANGEBYLEX"}
)
MAY_BE_CHOSEN: Final = frozenset({*_CHOSEN, *_CHOSEN_WITH})
# Commands that write only the first key that they name, and those that write only the second.
_WRITING_FIRST: Final = frozenset(
    {"BITOP", "GEOSEARCHSTORE", "SDIFFSTORE", "SINTERSTORE", "SUNIONSTORE", "ZDIFFSTORE",
     "ZINTERSTORE", "ZRANGESTORE", "ZUNIONSTORE"}
)  # fmt: skip
_WRITING_SECOND: Final = frozenset({"COPY", "GEORADIUS", "GEORADIUSBYMEMBER", "SORT"})
# Errors with the code ERR that the stored data cause. All others reject the arguments.
_OF_DATA: Final = (
    "ERR no such key", "ERR index out of range", "ERR hash value is not", "ERR increment",
    "ERR resulting score", "ERR could not decode requested", "ERR One or more scores",
    "ERR The ID specified in X", "ERR The XGROUP subcommand requires", "ERR The entries_added",
    "ERR The stream has exhausted",
)  # fmt: skip
_ARITHMETIC: Final = frozenset({"DECR", "DECRBY", "INCR", "INCRBY", "INCRBYFLOAT"})
_ALL_OPTIONS: Final = State(version=Version("redis", (99, 0)))


def is_chosen(name: str, words: Any) -> bool:
    """Return whether a server may choose what a command returns, or does, for some data.
    `Keyspace` follows most of these commands all the same, with the help of their replies."""
    if name in _CHOSEN:
        return True
    odd = _CHOSEN_WITH.get(name)
    return odd is not None and not odd.isdisjoint(capitals(words[2:]))


def is_determined(name: str, words: Any, keys: Sequence[bytes], state: State) -> bool:
    """Return whether the data in a state determine a command's reply and effect."""
    if name == "RESTORE" or not is_chosen(name, words):
        return True
    if name in _BY_LEX:  # the order is defined if all scores are equal
        value = state.values.get(keys[-1])
        return not isinstance(value, SortedSet) or value.order[0][0] == value.order[-1][0]
    # With STORE, ALPHA compares bytes and ignores the locale.
    return name == "SORT" and len(keys) == 2 and not {"BY", "GET"} & capitals(words[2:])


def destinations(name: str, keys: Sequence[bytes]) -> Sequence[bytes]:
    """Return the keys that a write command may change, of those that it names."""
    if name in _WRITING_FIRST:
        return keys[:1]
    return keys[1:] if name in _WRITING_SECOND else keys


def rejects_arguments(name: str, reply: Any) -> bool:
    """Return whether the engine has rejected a command's arguments, which a server with more
    options may accept."""
    if not isinstance(reply, Error) or reply.code != "ERR":
        return False
    return name not in _ARITHMETIC and not str(reply).startswith(_OF_DATA)


def id_at(command: Command) -> int:
    """Return the index of the id in XADD; the last index if the options are not understood."""
    try:
        return min(add_options(_ALL_OPTIONS, command, adding=True).at, len(command) - 1)
    except Error:
        return len(command) - 1
