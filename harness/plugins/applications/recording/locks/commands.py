"""Translates commands other than scripts into their effects on locks."""

from collections.abc import Sequence
from typing import Final

from harness.plugins.applications.recording.locks.effects import (
    FOREVER,
    Attempt,
    Change,
    Effect,
    Flush,
    Outcome,
)
from harness.redis.command_table import COMMANDS
from harness.redis.resp import Command

OK: Final = b"+OK\r\n"
ZERO: Final = b":0\r\n"
NULLS: Final = (b"$-1\r\n", b"*-1\r\n", b"_\r\n")
MS: Final = 1_000_000
SECOND: Final = 1000 * MS
_UNITS: Final = {
    **dict.fromkeys((b"EX", b"EXPIRE", b"SETEX"), SECOND),
    **dict.fromkeys((b"PX", b"PEXPIRE", b"PSETEX"), MS),
}
_FLUSHES: Final = frozenset(b"FLUSHALL FLUSHDB SWAPDB".split())
# The commands that replace or remove keys of any type, with the positions of those keys.
_REPLACING: Final = {
    **dict.fromkeys(
        b"GETSET MOVE RESTORE SDIFFSTORE SINTERSTORE SUNIONSTORE ZDIFFSTORE ZINTERSTORE "
        b"ZUNIONSTORE ZRANGESTORE GEOSEARCHSTORE".split(),
        slice(1, 2),
    ),
    **dict.fromkeys((b"RENAME", b"RENAMENX"), slice(1, 3)),
    b"BITOP": slice(2, 3),
    b"MSET": slice(1, None, 2),
}
# The commands whose effect on the lifetime of a key is not interpreted.
_UNINTERPRETED: Final = frozenset(
    b"COPY EXPIREAT GEORADIUS GEORADIUSBYMEMBER MIGRATE MSETEX PEXPIREAT SORT".split()
)
_DELETING: Final = frozenset(b"DEL UNLINK GETDEL DELEX DELIFEQ".split())
_EXPIRING: Final = frozenset(b"EXPIRE PEXPIRE GETEX PERSIST".split())
_SETTING: Final = frozenset(b"SET SETNX SETEX PSETEX".split())
# The known commands that can neither acquire a lock nor end its lease.
IRRELEVANT: Final = frozenset(name.partition("|")[0].encode() for name in COMMANDS).difference(
    _FLUSHES, _REPLACING, _UNINTERPRETED, _DELETING, _EXPIRING, _SETTING
)


def outcome_of(reply: bytes | None) -> Outcome:
    if reply is None:
        return "maybe"
    return "refused" if reply[0] in b"-!" else "done"


def duration(amount: bytes, unit: int) -> int:
    """Return a TTL in ns; 0 if `amount` is not a positive number."""
    return min(int(amount) * unit, FOREVER) if amount.isdigit() and len(amount) < 20 else 0


def effects_of(name: bytes, words: Command, reply: bytes | None) -> Sequence[Effect]:
    """Return the effects of a command that is not `IRRELEVANT`. `reply` is None if unknown."""
    outcome = outcome_of(reply)
    if name in _FLUSHES:
        return () if outcome == "refused" else [Flush(name != b"FLUSHDB")]
    if len(words) < 2:
        return ()
    if name in _SETTING:
        return _set(name, words, reply) if len(words) > 2 else ()
    if name in _DELETING:
        return _delete(name, words, "refused" if reply == ZERO else outcome)
    if outcome == "refused":
        return ()
    if name in _EXPIRING:
        if reply == ZERO and len(words) == 3:  # a holder learns that it has lost the lock
            return [Change(words[1], "refused")]
        return () if reply == ZERO or reply in NULLS else _expire(name, words, outcome)
    if name in _REPLACING:
        return [Change(key, outcome, overwrites=True) for key in words[_REPLACING[name]]]
    if name == b"COPY" and len(words) > 5:  # with both DB and REPLACE
        return [Flush(True)]
    return [Change(key, "maybe") for key in words[1:]]


def _ttl_option(options: Sequence[bytes]) -> int:
    """Return the TTL that upper-case options set; 0 if it is not relative to the present."""
    for index, option in enumerate(options[:-1]):
        if option in (b"EX", b"PX"):
            return duration(options[index + 1], _UNITS[option])
    return FOREVER if {b"EXAT", b"PXAT", b"KEEPTTL"}.isdisjoint(options) else 0


def _set(name: bytes, words: Command, reply: bytes | None) -> Sequence[Effect]:
    key, value, outcome = words[1], words[2], outcome_of(reply)
    needs_key = False
    if name == b"SETNX":
        return [Attempt(key, value, FOREVER, "done" if reply == b":1\r\n" else "refused")]
    if name == b"SET":
        options = [each.upper() for each in words[3:]]
        ttl = _ttl_option(options)
        if b"NX" in options:
            if reply in NULLS if b"GET" in options else reply == OK:
                return [Attempt(key, value, ttl, "done" if ttl else "maybe")]
            return [Attempt(key, value, ttl, "refused")]
        needs_key = b"XX" in options
        if reply in NULLS and b"GET" not in options:  # a holder learns that it has lost the lock
            return [Change(key, "refused", 0, (value,))] if needs_key else ()
        if b"GET" in options and len(options) > 3:  # the reply does not show if a condition held
            outcome = "maybe" if outcome == "done" else outcome
    else:
        value, ttl = words[-1], duration(words[2], _UNITS[name])
    if outcome == "refused":
        return ()
    return [Change(key, outcome, ttl, (value,), overwrites=True, needs_key=needs_key)]


def _delete(name: bytes, words: Command, outcome: Outcome) -> Sequence[Effect]:
    if name == b"DELIFEQ" or (name == b"DELEX" and words[-2].upper() == b"IFEQ"):
        return [Change(words[1], outcome, 0, words[-1:], is_release=True, is_conditional=True)]
    keys = words[1:2] if name == b"DELEX" else words[1:]
    return [Change(key, outcome, is_release=True) for key in keys]


def _expire(name: bytes, words: Command, outcome: Outcome) -> Sequence[Effect]:
    if name == b"PERSIST":
        return [Change(words[1], outcome, FOREVER)]
    if len(words) < 3:
        return ()
    if name == b"GETEX":
        ttl = _ttl_option([each.upper() for each in words[2:]])
        return [Change(words[1], outcome if ttl else "maybe", ttl)]
    # Inside a script, nothing shows whether a condition such as GT held.
    is_certain = len(words) == 3
    return [Change(words[1], outcome if is_certain else "maybe", duration(words[2], _UNITS[name]))]
