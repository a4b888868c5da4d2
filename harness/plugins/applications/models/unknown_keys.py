"""Commands on keys of unknown value, in the model of recorded application traffic.

Any reply is accepted for such a key. The key becomes known again when a command replaces it
regardless of its value, or when a reply shows the whole value.
"""

from collections.abc import Sequence
from typing import Any, Final

from harness.plugins.applications.models.nondeterminism import replaced_key
from harness.plugins.applications.models.watch_rules import (
    EMPTY_IF_ABSENT,
    deleted_all_unknown_keys,
)
from targets.engine.execution import Call
from targets.engine.frozen_state import UncertainExpiry
from targets.engine.models.base import UNUSED_RNG
from targets.engine.models.protocol import NEVER_MS, Keyspace, SentCommand
from targets.engine.models.replies import is_error, is_shortened, uppercase_args
from targets.engine.protocol import Context

# Commands that overwrite or delete a key regardless of its previous value.
_OVERWRITING_COMMANDS: Final = frozenset(
    {"SET", "SETEX", "PSETEX", "GETSET", "MSET", "DEL", "UNLINK", "GETDEL"}
)
_OPTIONS_USING_OLD_VALUE: Final = frozenset(
    {"NX", "XX", "KEEPTTL", "IFEQ", "IFNE", "IFDEQ", "IFDNE"}
)
_INCREMENT_COMMANDS: Final = frozenset({"INCR", "DECR", "INCRBY", "DECRBY"})
_UNCHANGED: Final = b"(unknown value)"


def run_on_unknown_keys(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Execute a command with at least one unknown key, and learn the values that it reveals."""
    name, keys, seen = sent.entry.name, sent.keys, sent.seen
    if _overwrites_keys(sent):
        existing_count = sum(key in keyspace.state.values for key in set(keys))
        unknown = keyspace.unknown.intersection(keys)
        keyspace.unknown -= unknown
        keyspace.written.update(keys)
        if sent.known and deleted_all_unknown_keys(name, seen, existing_count, len(unknown)):
            keyspace.break_watches(unknown)
        is_correct = keyspace.check(sent._replace(known=False))
        if not sent.known and "SET" in name:  # an invalid call, such as SETEX k 0 v, stores nothing
            keyspace.forget(key for key in unknown if key not in keyspace.state.values)
        return is_correct
    if name == "MGET" and sent.known and not is_error(seen):
        return _read_each_key(keyspace, sent)
    destination = replaced_key(name, keys, sent.words)
    if destination is not None and keyspace.unknown.intersection(keys) == {destination}:
        return _overwrite_unknown_destination(keyspace, sent, destination)
    rebuild = _command_to_rebuild_key(name, sent.command, seen) if sent.known else None
    if name == "HGETALL" and keyspace.fields_expire:
        return True  # the reply shows neither the fields' TTLs nor whether expired fields remain
    if rebuild is None:
        if sent.entry.write and not is_error(seen):
            keyspace.forget_effect(sent, _unknown_reason(keyspace, keys))
        return True
    keyspace.unknown.difference_update(keys)
    if rebuild:
        Call(keyspace.state, keyspace.commands, Context(sent.called, UNUSED_RNG)).run(rebuild)
        # The reply revealed the value but not the TTL, so the key may expire at any time or never.
        keyspace.state.expires[rebuild[1]] = UncertainExpiry.from_interval(sent.called, NEVER_MS)
    keyspace.written.update(keys)
    if sent.entry.write:
        keyspace.break_watches(keys)
    return True


def _read_each_key(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Learn the values that an MGET shows of unknown keys, and check its other values."""
    if not isinstance(sent.seen, tuple) or len(sent.seen) != len(sent.keys):
        return False
    unknown = keyspace.unknown.intersection(sent.keys)
    checked = []
    for key, word, value in zip(sent.keys, sent.words[1:], sent.seen, strict=True):
        # A nil reveals nothing, because MGET also returns it for a key of another type.
        if key in keyspace.unknown and value is not None:
            keyspace.run(("GET", word), value, True, (sent.called, sent.returned))
        checked.append(None if key in keyspace.unknown else value)  # the engine lacks such keys
    is_correct = keyspace.check(sent._replace(seen=tuple(checked)))
    if not is_correct:
        keyspace.forget(unknown - keyspace.unknown)
    return is_correct


def _overwrite_unknown_destination(keyspace: Keyspace, sent: SentCommand, key: bytes) -> bool:
    """Execute a command that replaces an unknown key with a result computed from known keys."""
    # Stop checking the key's WATCHes: the key may have been absent, and may stay absent.
    keyspace.forget([key])
    keyspace.unknown.discard(key)
    keyspace.state.put(key, _UNCHANGED)
    is_correct = keyspace.run(sent.words, sent.seen, sent.known, (sent.called, sent.returned))
    if keyspace.state.values.get(key) == _UNCHANGED:  # the command has failed
        keyspace.forget([key])
    return is_correct


def _unknown_reason(keyspace: Keyspace, keys: Sequence[bytes]) -> str:
    """Return the command that made one of these keys unknown, or "" if none is recorded."""
    unknown, reasons = keyspace.unknown, keyspace.reasons
    return next((reasons[key] for key in keys if key in unknown and key in reasons), "")


def replaces_string(name: str, words: Sequence[Any]) -> bool:
    """Return whether a command is a SET, GETSET or GETDEL whose effect ignores the old value."""
    options = uppercase_args(words[3:])
    return name in ("SET", "GETSET", "GETDEL") and options.isdisjoint(_OPTIONS_USING_OLD_VALUE)


def _overwrites_keys(sent: SentCommand) -> bool:
    """Return whether a command replaced or deleted its keys regardless of their values."""
    if is_error(sent.seen):
        return False
    if sent.entry.name == "SETNX":
        return bool(sent.known and sent.seen == 1)
    name, options = sent.entry.name, uppercase_args(sent.words[3:])
    if not sent.known and (name.startswith("GET") or (name == "SET" and "GET" in options)):
        return False  # it fails if the key has another type
    conditions = _OPTIONS_USING_OLD_VALUE & options
    was_absent = conditions == {"NX"} and sent.known and sent.seen == "OK"
    return name in _OVERWRITING_COMMANDS and (not conditions or was_absent)


def _command_to_rebuild_key(
    name: str, command: tuple[bytes, ...], seen: Any
) -> tuple[bytes, ...] | None:
    """Return a command that recreates the value in a reply.

    Return () if the key is absent, and None if the reply does not reveal the whole value.
    """
    if len(command) < 2 or is_error(seen):
        return None
    key = command[1]
    if name == "TYPE":
        return () if seen == "none" else None
    if name in EMPTY_IF_ABSENT:
        return () if seen == 0 and len(command) == 2 else None
    if name == "GET" and seen is None:
        return ()
    if name in _INCREMENT_COMMANDS:
        return b"SET", key, str(seen).encode()
    shown = (seen,) if name == "GET" else seen
    if not isinstance(shown, tuple) or not all(type(s) is str for s in shown):
        return None
    if any(map(is_shortened, shown)):
        return None
    content = [text.encode("latin-1", "replace") for text in shown]
    if name == "GET":
        return b"SET", key, *content
    rebuild_name = {"SMEMBERS": b"SADD", "HGETALL": b"HSET"}.get(name)
    if name == "LRANGE" and command[2:] == (b"0", b"-1"):
        rebuild_name = b"RPUSH"
    if rebuild_name is None:
        return None
    return (rebuild_name, key, *content) if content else ()
