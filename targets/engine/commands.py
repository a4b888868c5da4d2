"""The command table of the Python engine, for each server version that it emulates."""

from dataclasses import replace
from functools import lru_cache
from typing import Final

from harness.redis.version import Version, VersionNumber
from targets.engine.datatypes import (
    bits,
    field_expiry,
    geo,
    hashes,
    hyperloglog,
    keys,
    lists,
    newer_strings,
    objects,
    publishing,
    scanning,
    sets,
    sortedset_algebra,
    sortedsets,
    sorting,
    stream_groups,
    stream_info,
    stream_reads,
    stream_references,
    streams,
    strings,
)
from targets.engine.execution import Commands
from targets.engine.lua import eval_commands
from targets.engine.serialization import dump_restore
from targets.engine.table import merged
from targets.engine.version import REFERENCE

_MODULES = (
    bits,
    dump_restore,
    geo,
    hashes,
    hyperloglog,
    keys,
    lists,
    objects,
    publishing,
    scanning,
    eval_commands,
    sets,
    sortedset_algebra,
    sortedsets,
    sorting,
    stream_groups,
    stream_info,
    stream_reads,
    streams,
    strings,
)
_POST_7_0_MODULES = (field_expiry, newer_strings, stream_references)

COMMANDS: Final[Commands] = merged(module.COMMANDS for module in _MODULES)
_POST_7_0_COMMANDS: Final[Commands] = merged(module.COMMANDS for module in _POST_7_0_MODULES)

# For each command that Redis 7.0 lacks, `SINCE` has the first (Redis, Valkey) versions that support
# it. None means that no version does.
_FIELD_EXPIRY_SINCE: Final = ((7, 4), (9, 0))
SINCE: Final[dict[str, tuple[VersionNumber | None, VersionNumber | None]]] = {
    "HEXPIRE": _FIELD_EXPIRY_SINCE,
    "HPEXPIRE": _FIELD_EXPIRY_SINCE,
    "HEXPIREAT": _FIELD_EXPIRY_SINCE,
    "HPEXPIREAT": _FIELD_EXPIRY_SINCE,
    "HTTL": _FIELD_EXPIRY_SINCE,
    "HPTTL": _FIELD_EXPIRY_SINCE,
    "HEXPIRETIME": _FIELD_EXPIRY_SINCE,
    "HPEXPIRETIME": _FIELD_EXPIRY_SINCE,
    "HPERSIST": _FIELD_EXPIRY_SINCE,
    "HGETEX": ((8, 0), (9, 0)),
    "HSETEX": ((8, 0), (9, 0)),
    "HGETDEL": ((8, 0), (9, 1)),
    "XDELEX": ((8, 2), None),
    "XACKDEL": ((8, 2), None),
    "DELIFEQ": (None, (9, 0)),
    "MSETEX": ((8, 4), (9, 1)),
    "DELEX": ((8, 4), None),
    "INCREX": ((8, 8), None),
    "XNACK": ((8, 8), None),
}
# Commands that Redis 6.2 lacks, and commands that take no options in 6.2.
_NOT_IN_6_2: Final = (
    "BLMPOP",
    "BZMPOP",
    "EVALSHA_RO",
    "EVAL_RO",
    "EXPIRETIME",
    "PEXPIRETIME",
    "LCS",
    "LMPOP",
    "SINTERCARD",
    "SORT_RO",
    "SPUBLISH",
    "ZINTERCARD",
    "ZMPOP",
)
_ARITY_3_IN_6_2: Final = ("EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT", "XSETID")
_WITH_SCORE: Final = ("ZRANK", "ZREVRANK")  # accept WITHSCORE since 7.2


@lru_cache
def commands_of(version: Version) -> Commands:
    """Return the command table of a server version."""
    if version == REFERENCE:
        return COMMANDS
    table: Commands = Commands(COMMANDS)
    for name, since in SINCE.items():
        if version.since(*since):
            table[name.encode()] = _POST_7_0_COMMANDS[name.encode()]
    if not version.since((7, 0), (0, 0)):
        for name in _NOT_IN_6_2:
            table.pop(name.encode(), None)
        for name in _ARITY_3_IN_6_2:
            table[name.encode()] = replace(table[name.encode()], arity=3)
    if version.since((7, 2), (7, 2)):
        for name in _WITH_SCORE:
            table[name.encode()] = replace(table[name.encode()], arity=-3)
        for name_, spec in table.items():
            # Since 7.2, scripts may call blocking commands, which then do not block.
            if "blocking" in spec.flags:
                table[name_] = replace(spec, noscript=False)
    return table
