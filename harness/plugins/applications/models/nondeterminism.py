"""Identifies and checks commands whose reply or effect does not follow from the data alone."""

from collections.abc import Callable, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final

from harness.redis.resp import BadSyntax, ConflictingOptions, Error
from targets.engine.execution import Call
from targets.engine.history_encoding import argument_bytes
from targets.engine.introspection.syntax import RANDOM
from targets.engine.models.base import UNUSED_RNG
from targets.engine.models.protocol import Keyspace, SentCommand
from targets.engine.models.replies import (
    GEO_SEARCH_COMMANDS,
    TTL_REPLY_UNITS_MS,
    equal_in_any_order,
    is_error,
    is_shortened,
    uppercase_args,
)
from targets.engine.protocol import Context
from targets.engine.state import State
from targets.engine.values import Set, SortedSet

# Commands whose replies, or effects, depend on the server, on chance, or on the time.
_NONDETERMINISTIC: Final = frozenset(RANDOM) - {"SPOP", "XADD", *TTL_REPLY_UNITS_MS} | {
    "XINFO|STREAM", "MEMORY|USAGE", "RESTORE", "ZLEXCOUNT", "ZRANGEBYLEX", "ZREVRANGEBYLEX",
    "ZREMRANGEBYLEX", "KEYS", "DBSIZE", "HEXPIRE", "HPEXPIRE", "HEXPIREAT", "HPEXPIREAT",
    "HPERSIST", "HSETEX", "HGETEX",
}  # fmt: skip
# Commands that are nondeterministic only with one of the listed options.
_NONDETERMINISTIC_OPTIONS: Final[Mapping[str, frozenset[str]]] = {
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
        (
            "GEOSEARCH",
            "GEOSEARCHSTORE",
            "GEORADIUS",
            "GEORADIUS_RO",
            "GEORADIUSBYMEMBER",
            "GEORADIUSBYMEMBER_RO",
        ),
        frozenset({"COUNT", "BYPOLYGON"}),
    ),
}


_BY_LEX: Final = frozenset(
    {"ZLEXCOUNT", "ZRANGE", "ZRANGEBYLEX", "ZRANGESTORE", "ZREMRANGEBYLEX", "ZREVRANGEBYLEX"}
)
# Commands that write only the first key that they name, and those that write only the second.
_WRITING_FIRST: Final = frozenset(
    {
        "BITOP",
        "GEOSEARCHSTORE",
        "SDIFFSTORE",
        "SINTERSTORE",
        "SUNIONSTORE",
        "ZDIFFSTORE",
        "ZINTERSTORE",
        "ZRANGESTORE",
        "ZUNIONSTORE",
    }
)
_WRITING_SECOND: Final = frozenset({"COPY", "GEORADIUS", "GEORADIUSBYMEMBER", "SORT"})
# Writes that name several keys but move no data between them.
_INDEPENDENT: Final = frozenset(
    {
        "BLMPOP",
        "BLPOP",
        "BRPOP",
        "BZMPOP",
        "BZPOPMAX",
        "BZPOPMIN",
        "DEL",
        "LMPOP",
        "MSET",
        "MSETEX",
        "MSETNX",
        "UNLINK",
        "XREADGROUP",
        "ZMPOP",
    }
)
# Errors with the code ERR that the stored data cause. Any other ERR rejects the arguments.
_DATA_ERRORS: Final = (
    "ERR no such key",
    "ERR index out of range",
    "ERR hash value is not",
    "ERR increment",
    "ERR resulting score",
    "ERR could not decode requested",
    "ERR One or more scores",
    "ERR The ID specified in X",
    "ERR The XGROUP subcommand requires",
    "ERR The entries_added",
    "ERR The stream has exhausted",
    "ERR asked quantization",
    "ERR not supported for this module",
)
# Errors for a value that no version accepts, as opposed to an option that a newer one may have.
_INVALID_VALUE_ERRORS: Final = (
    "ERR count should be greater", "ERR COUNT must be > 0", "ERR numkeys should be greater",
    "ERR INCR option supports", "ERR STORE option in GEORADIUS", "ERR min or max", "ERR BITOP ",
    "ERR source and destination objects", "ERR invalid expire time", "ERR The bit argument",
    "ERR value is out of range", "ERR offset is out of range", "ERR bit offset is not",
    "ERR size must be positive", "ERR ENX flag requires", "ERR LBOUND can't be greater",
    "ERR asked M value", "ERR syntax error, LIMIT", "ERR GT, LT, and/or NX", "ERR exactly one of",
)  # fmt: skip
_ARITHMETIC: Final = frozenset({"DECR", "DECRBY", "INCR", "INCRBY", "INCRBYFLOAT"})


def _may_be_nondeterministic(name: str, words: Any) -> bool:
    """Return whether a server may choose a command's reply or effect, for some data.

    `Keyspace` still checks most such commands, by taking the server's choice from the reply.
    """
    if name in _NONDETERMINISTIC:
        return True
    options = _NONDETERMINISTIC_OPTIONS.get(name)
    return options is not None and not options.isdisjoint(uppercase_args(words[2:]))


def is_determined(name: str, words: Any, keys: Sequence[bytes], state: State) -> bool:
    """Return whether the data in a state determine a command's reply and effect."""
    if name == "RESTORE" or not _may_be_nondeterministic(name, words):
        return True
    if name in _BY_LEX:  # the order is defined if all scores are equal
        value = state.values.get(keys[-1])
        bounds = map(argument_bytes, words[len(keys) + 1 : len(keys) + 3])
        is_refused = not all(arg in (b"-", b"+") or arg[:1] in (b"[", b"(") for arg in bounds)
        if is_refused or not isinstance(value, SortedSet):
            return True
        return bool(value.order[0][0] == value.order[-1][0])
    # With STORE, ALPHA compares bytes and ignores the locale, and BY nosort sorts a set.
    return name == "SORT" and len(keys) == 2 and not reads_other_keys(words)


def reads_other_keys(words: Any) -> bool:
    """Return whether a SORT has a BY or GET pattern that refers to other keys."""
    return any(
        str(option).upper() in ("BY", "GET") and "*" in str(pattern)
        for option, pattern in pairwise(words[2:])
    )


def destination_keys_of(name: str, keys: Sequence[bytes]) -> Sequence[bytes]:
    """Return those of a write command's keys that it may change."""
    if name in _WRITING_FIRST:
        return keys[:1]
    return keys[1:] if name in _WRITING_SECOND else keys


def source_keys_of(name: str, keys: Sequence[bytes], words: Any) -> Sequence[bytes]:
    """Return the keys whose data a write command may store in another key that it names."""
    if len(keys) < 2 or name in _INDEPENDENT:
        return ()
    replaced = replaced_key(name, keys, words)
    return [key for key in keys if key != replaced]


def replaced_key(name: str, keys: Sequence[bytes], words: Any) -> bytes | None:
    """Return the key that a command replaces with a result that depends only on its other keys."""
    if name == "COPY" and uppercase_args(words[3:]) != {"REPLACE"}:
        return None
    if name == "SORT" and reads_other_keys(words):
        return None
    written = keys[1:] if name == "RENAME" else destination_keys_of(name, keys)
    is_replaced = len(written) == 1 < len(keys) and keys.count(written[0]) == 1
    return written[0] if is_replaced else None


def rejects_arguments(name: str, reply: Any, *, known: bool) -> bool:
    """Return whether the engine rejected arguments that a server with more options may accept.

    Args:
        reply: The engine's reply.
        known: Whether the server's reply was recorded. Without a recorded reply, arguments that no
            version accepts are taken to have failed, and the result is False.
    """
    if not isinstance(reply, Error) or reply.code != "ERR":
        return False
    is_never_valid = isinstance(reply, ConflictingOptions) or str(reply).startswith(
        _INVALID_VALUE_ERRORS
    )
    if not known and (is_never_valid or _is_increx_value_error(name, reply)):
        return False
    return name not in _ARITHMETIC and not str(reply).startswith(_DATA_ERRORS)


def _is_increx_value_error(name: str, reply: Error) -> bool:
    return name == "INCREX" and not isinstance(reply, BadSyntax)


def _check_if_deterministic(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Execute a command that leaves a choice to the server for some options or data."""
    if not is_determined(sent.entry.name, sent.words, sent.keys, keyspace.state):
        return keyspace.accept_unchecked(sent)
    return keyspace.check(
        sent, equal_in_any_order if sent.entry.name in GEO_SEARCH_COMMANDS else None
    )


def _check_bitfield(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check BITFIELD.

    If OVERFLOW FAIL prevents all writes, the primary pads the string but its replicas do not, so
    the key becomes unknown.
    """
    before: Any = keyspace.state.values.get(sent.keys[0], b"")
    is_correct = keyspace.check(sent)
    after: Any = keyspace.state.values.get(sent.keys[0], b"")
    failed = not sent.known or (isinstance(sent.seen, tuple) and None in sent.seen)
    if is_correct and failed and len(after) > len(before) and "FAIL" in uppercase_args(sent.words):
        return keyspace.accept_unchecked(sent)
    return is_correct


def _check_spop(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check SPOP, by removing from the model's set the members that the server returned."""
    command, seen = sent.command, sent.seen
    stored: Any = keyspace.state.values.get(command[1]) or ()
    is_well_formed = len(command) == 2 or (len(command) == 3 and command[2].isdigit())
    if not is_well_formed:
        return keyspace.accept_unchecked(sent)
    wanted = 1 if len(command) == 2 else int(command[2])
    has_no_choice = not sent.known and not 0 < wanted < len(stored)
    if is_error(seen) or type(stored) is not Set or has_no_choice:
        return keyspace.check(sent)
    popped = seen if isinstance(seen, tuple) else () if seen is None else (seen,)
    if not all(type(member) is str for member in popped):
        return False
    if (stored and not sent.known) or any(map(is_shortened, popped)):
        keyspace.forget_effect(sent, sent.entry.name)
        return True
    if not sent.known:
        return True
    members = {member.encode("latin-1", "replace") for member in popped}
    if len(members) != min(len(stored), wanted) or not all(m in stored for m in members):
        return False
    if members:
        call = Call(keyspace.state, keyspace.commands, Context(sent.called, UNUSED_RNG))
        call.run((b"SREM", command[1], *members))
        keyspace.record_writes(call.writes, 0)
    return True


CHOICE_RULES: Final[Mapping[str, Callable[[Keyspace, SentCommand], bool]]] = {
    **dict.fromkeys([*_NONDETERMINISTIC, *_NONDETERMINISTIC_OPTIONS], _check_if_deterministic),
    "BITFIELD": _check_bitfield,
    "SPOP": _check_spop,
}
