"""Commands that the model excludes because they have no single correct reply.

Their replies depend on the server's machine, on randomness or on a known bug.
"""

from collections.abc import Sequence
from functools import cache
from typing import Any, Final

from harness.redis.command_table import SCRIPTS
from harness.redis.known_bugs import KNOWN_BUGS, KnownBug
from harness.redis.version import Version
from targets.engine.introspection.syntax import RANDOM
from targets.engine.models.replies import TTL_REPLY_UNITS_MS, uppercase_args

RANDOM_MEMBER_COMMANDS: Final = ("SPOP", "SRANDMEMBER")
# Commands whose replies depend on the server, on chance, or on an unspecified order.
_EXCLUDED_COMMANDS: Final = frozenset(RANDOM) - {
    "XADD",
    "XTRIM",
    *RANDOM_MEMBER_COMMANDS,
    *TTL_REPLY_UNITS_MS,
} | {
    "XINFO|STREAM",
    "MEMORY|USAGE",
    *SCRIPTS,
    "SPUBLISH",
    "RESTORE",
    "XPENDING",
    "ZLEXCOUNT",
    "ZRANGEBYLEX",
    "ZREVRANGEBYLEX",
    "ZREMRANGEBYLEX",
    "DELEX",
    "INCREX",
    "XNACK",  # the engine executes these commands, but may return a different one of several errors
}
_EXCLUDED_OPTIONS: Final = frozenset(
    {
        "*",
        "~",
        "BY",
        "GET",
        "GT",
        "LT",
        "DB",
        "BYLEX",
        "TIME",
        "IDLE",
        "ANY",
        "BYPOLYGON",
        "IDMP",
        "IDMPAUTO",
        "IFNE",
    }
)


def avoided_bugs(version: Version) -> list[KnownBug]:
    """Return the known bugs of a server version whose triggers are never generated.

    A bug that only makes copies differ in some aspects does not affect the model's replies.
    """
    return [
        bug
        for bug in KNOWN_BUGS
        if bug.commands and bug.affects(version) and ("model" in bug.comparisons or not bug.aspects)
    ]


@cache
def _avoided_in(name: str, version: Version) -> list[KnownBug]:
    return [bug for bug in avoided_bugs(version) if name.partition("|")[0] in bug.commands]


def is_excluded_command(name: str, version: Version) -> bool:
    """Return whether the model excludes every form of a command in this server version."""
    return (
        name in _EXCLUDED_COMMANDS
        # the engine returns Valkey's error messages, not Redis's
        or (name == "MSETEX" and version.kind == "redis")
        or any(bug.trigger is None for bug in _avoided_in(name, version))
    )


def depends_on_release(name: str, words: Sequence[Any], fits: bool, version: Version) -> bool:
    """Return whether a command may trigger a known bug, or an error that the model lacks.

    `fits` is whether the command has a valid number of arguments.
    """
    for bug in _avoided_in(name, version):
        if bug.is_triggered_by(tuple(str(word).upper() for word in words)):
            return True
    if version.number < (7, 0):
        # Redis 6.2 looks up the key and the group before it checks the number of arguments.
        return name.startswith(("XGROUP", "XINFO")) and not fits
    if name == "SET" and version.since((8, 4)):
        # the engine returns Valkey's error messages, not Redis's
        return "IFEQ" in uppercase_args(words[3:])
    return False


def has_several_outcomes(name: str, words: Sequence[Any]) -> bool:
    """Return whether a command's arguments allow more than one correct reply or effect."""
    given = uppercase_args(words[1:])
    if name.startswith("SORT") and "ALPHA" in words and {"LIMIT", "STORE"} & uppercase_args(words):
        return True  # the order may depend on the server's locale
    if name.startswith("GEO") and "COUNT" in words and _stores_result(name, words):
        return True  # the server breaks ties in distance arbitrarily
    if name.startswith("GEO") and "inf" in words:
        return True
    if "BLOCK" in words and (name == "XREADGROUP" or "$" in words or "+" in words):
        return True  # the command does not take effect at a single instant
    if "BLOCK" in words and "STREAMS" in words:
        streams = words[words.index("STREAMS") + 1 :]
        if any(streams.count(key) > 1 for key in streams[: len(streams) // 2]):
            return True  # the reply for a repeated stream depends on whether the client blocked
    if name == "ZADD":  # only expiry times are too uncertain to compare
        given -= {"GT", "LT"}
    if name == "SET" or name.startswith("BITFIELD"):
        given -= {"GET"}
    return bool(_EXCLUDED_OPTIONS & given)


def _stores_result(name: str, words: Sequence[Any]) -> bool:
    return name == "GEOSEARCHSTORE" or "STORE" in words or "STOREDIST" in words
