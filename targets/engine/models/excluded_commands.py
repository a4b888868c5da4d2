"""Commands that the model excludes because they have no single correct reply.

Their replies depend on the server's machine, on randomness or on the patch release.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from harness.redis.command_table import SCRIPTS
from harness.redis.known_bugs import FIELD_EXPIRY_COMMANDS, GEO_SEARCH_OF_ABSENT_KEY
from harness.redis.version import Version
from targets.engine.introspection.syntax import RANDOM
from targets.engine.models.replies import TTL_REPLY_UNITS_MS, uppercase_args
from targets.engine.version import VALKEY_9_0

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
    {"*", "~", "BY", "GET", "GT", "LT", "DB", "BYLEX", "TIME", "IDLE", "ANY", "BYPOLYGON",
     "IDMP", "IDMPAUTO", "IFNE"}
)  # fmt: skip
# The model's version has no patch level, so a bug of a first release excludes the whole series.
_BUGS: Final = (FIELD_EXPIRY_COMMANDS, GEO_SEARCH_OF_ABSENT_KEY)


def is_excluded_command(name: str, version: Version) -> bool:
    """Return whether the model excludes every form of a command in this server version."""
    return (
        name in _EXCLUDED_COMMANDS
        # the engine returns Valkey's error messages, not Redis's
        or (name == "MSETEX" and version.kind == "redis")
        or any(name in bug.commands and bug.affects(version) for bug in _BUGS)
    )


def depends_on_release(name: str, words: Sequence[Any], fits: bool, version: Version) -> bool:
    """Return whether some patch release of a version replies differently from the model.

    `fits` is whether the command has a valid number of arguments.
    """
    if version.number < (7, 0):
        if name in ("LPOP", "RPOP"):
            # with a count of 0, some releases do not look up the key
            return list(words[2:]) == ["0"]
        # Redis 6.2 looks up the key and the group before it checks the number of arguments.
        return name.startswith(("XGROUP", "XINFO")) and not fits
    if name == "SET" and version.since((8, 4)):
        # the engine returns Valkey's error messages, not Redis's
        return "IFEQ" in uppercase_args(words[3:])
    if version == VALKEY_9_0 and name in ("HEXPIRE", "HPEXPIRE", "HEXPIREAT", "HPEXPIREAT"):
        # 9.0.0 ignores the condition if the expiry time is in the past; 9.0.3 does not.
        return bool({"NX", "XX"} & uppercase_args(words[3:]))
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
    if "BLOCK" in words and (name == "XREADGROUP" or "$" in words):
        return True  # the command does not take effect at a single instant
    if name == "BITFIELD" and "FAIL" in given:
        return True  # If every write fails, only the primary pads the string (redis 15599).
    if name == "SET" or name.startswith("BITFIELD"):
        given -= {"GET"}
    return bool(_EXCLUDED_OPTIONS & given)


def _stores_result(name: str, words: Sequence[Any]) -> bool:
    return name == "GEOSEARCHSTORE" or "STORE" in words or "STOREDIST" in words
