"""Rules for the TTLs of keys and hash fields, in the model of recorded application traffic.

An expiry time is an interval (`UncertainExpiry`), because a command takes effect somewhere between
its call and its reply. Where a condition such as GT may go either way, the reply decides.

For example, without clock slack, `PEXPIRE k 100` that is sent at 1000 ms and answered at 1010 ms
gives the expiry interval [1100, 1110]. A later `PEXPIREAT k 1105 GT` may then return 0 or 1, and
the model applies it only if it returned 1.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from harness.redis.resp import Error
from targets.engine.datatypes.hashes import delete_field
from targets.engine.frozen_state import UncertainExpiry
from targets.engine.models.protocol import NEVER_MS, Keyspace, SentCommand
from targets.engine.models.replies import TTL_REPLY_UNITS_MS, is_error, ttl_matches
from targets.engine.parsing import integer
from targets.engine.values import Hash, Value
from targets.engine.version import VALKEY_9_0

_CONDITIONS: Final = frozenset({b"NX", b"XX", b"GT", b"LT"})
_EXPIRE_COMMANDS: Final = ("EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT")
# Commands whose effect on a field is the same whether or not the field has expired.
_OVERWRITING: Final = frozenset({"HDEL", "HGETDEL", "HMSET", "HSET"})
_DELETING: Final = frozenset({"DEL", "UNLINK"})
# Commands that may treat an expired field as present until it is reclaimed, as in Redis 8.8.
_MAY_REVIVE: Final = frozenset({"HPERSIST", "HSETEX", *(f"H{name}" for name in _EXPIRE_COMMANDS)})
# reported as the reason why the model no longer knows a key's value
_FIELD_EXPIRY: Final = "the expiry of hash fields"
_WHOLE_HASH_READS: Final = frozenset({"HGETALL", "HKEYS", "HLEN", "HVALS"})


def _expiry_bounds(end: int) -> tuple[int, int]:
    return (end.earliest if isinstance(end, UncertainExpiry) else end), int(end)


def _new_expiry_bounds(keyspace: Keyspace, sent: SentCommand) -> tuple[int, int]:
    """Return the earliest and latest expiry time that a command such as EXPIRE may set."""
    name = sent.entry.name.removeprefix("H")
    given = integer(sent.command[2]) * (1 if name.startswith("P") else 1000)
    if name.endswith("AT"):
        return given, given
    start = sent.called + given
    return start - keyspace.slack_ms, start + sent.duration_ms + keyspace.slack_ms


def _condition_outcomes(conditions: set[bytes], end: int | None, new: tuple[int, int]) -> set[bool]:
    """Return the possible results of NX, XX, GT or LT for replacing expiry `end` with `new`."""
    if end is None:
        return {conditions <= {b"NX", b"LT"}}
    earliest, latest = _expiry_bounds(end)
    # The key may have no TTL at all, so any condition can go either way.
    if latest >= NEVER_MS and conditions:
        return {True, False}
    if b"GT" in conditions:
        return {new[1] > earliest, new[0] > latest}
    if b"LT" in conditions:
        return {new[0] < latest, new[1] < earliest}
    return {b"NX" not in conditions}


def _check_expire(keyspace: Keyspace, sent: SentCommand) -> bool:
    key, conditions = sent.keys[0], {arg.upper() for arg in sent.command[3:]}
    end = keyspace.state.expires.get(key)
    if end is None or not conditions or not conditions <= _CONDITIONS:
        return keyspace.check(sent)
    try:
        new = _new_expiry_bounds(keyspace, sent)
    except Error:
        return keyspace.accept_unchecked(sent)
    possible = _condition_outcomes(conditions, end, new)
    if not sent.known and len(possible) > 1:
        # Without a reply, either expiry time may hold, so widen the interval to cover both.
        earliest, latest = _expiry_bounds(end)
        keyspace.state.expires[key] = UncertainExpiry.from_interval(
            min(earliest, new[0]), max(latest, new[1])
        )
        keyspace.record_writes(sent.keys, 0, sent.keys)
        return True
    if sent.known and sent.seen not in possible:
        return False
    applied = sent.seen if sent.known else True in possible
    return not applied or keyspace.check(sent._replace(command=sent.command[:3]))


def _check_ttl_command(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Execute TTL, PERSIST or a relative. Any reply is accepted if the key may have no TTL."""
    if keyspace.state.expires.get(sent.keys[0], 0) < NEVER_MS:
        return keyspace.check(sent)
    return keyspace.check(sent._replace(known=False), may_change_nothing=True)


def _check_getex(keyspace: Keyspace, sent: SentCommand) -> bool:
    may_have_no_ttl = keyspace.state.expires.get(sent.keys[0], 0) >= NEVER_MS
    return keyspace.check(sent, may_change_nothing=may_have_no_ttl)


def _check_increx(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Execute INCREX. With BYFLOAT, the increment in the reply has rounding errors."""
    options = {arg.upper() for arg in sent.command[2:]}
    if b"ENX" in options and keyspace.state.expires.get(sent.keys[0], 0) >= NEVER_MS:
        return keyspace.accept_unchecked(sent)
    if b"BYFLOAT" not in options:
        return keyspace.check(sent)
    return keyspace.check(
        sent, lambda expected, seen: type(seen) is tuple and expected[:1] == seen[:1]
    )


# --- hash fields


def _fields_keyword_index(sent: SentCommand, start: int) -> int:
    """Return the index of FIELDS in a command, or the command's length if it is absent."""
    command = sent.command
    return next(
        (i for i in range(start, len(command)) if command[i].upper() == b"FIELDS"), len(command)
    )


def _check_hexpire(keyspace: Keyspace, sent: SentCommand) -> bool:
    command, at = sent.command, _fields_keyword_index(sent, 3)
    value, fields = keyspace.state.values.get(sent.keys[0]), command[at + 2 :]
    conditions = {arg.upper() for arg in command[3:at]}
    if type(value) is not Hash or is_error(sent.seen):
        return keyspace.check(sent)
    try:
        new = _new_expiry_bounds(keyspace, sent)
        is_well_formed = integer(b"".join(command[at + 1 : at + 2])) == len(fields)
    except Error:
        is_well_formed = False
    if not is_well_formed or not conditions <= _CONDITIONS:
        return keyspace.accept_unchecked(sent)
    replies = sent.seen if sent.known else (None,) * len(fields)
    if type(replies) is not tuple or len(replies) != len(fields):
        return False
    if len(set(fields)) < len(fields):  # each occurrence sees the effect of the earlier ones
        return all(
            keyspace.check_by_rule(
                sent._replace(command=(*command[:at], b"FIELDS", b"1", field), seen=(reply,))
            )
            for field, reply in zip(fields, replies, strict=True)
        )
    applied = []
    for field, reply in zip(fields, replies, strict=True):
        possible = (
            _condition_outcomes(conditions, value.ends.get(field), new) if field in value else set()
        )
        if not sent.known and len(possible) > 1:
            return keyspace.accept_unchecked(sent)
        # 1 means that the TTL was set, 2 that the field was deleted at once.
        allowed = {n for met in possible for n in ((1, 2) if met else (0,))} or {-2}
        if sent.known and reply not in allowed:
            return False
        if reply in (1, 2) or (not sent.known and True in possible):
            applied.append(field)
    exact = (*command[:3], b"FIELDS", b"%d" % len(applied), *applied)
    return not applied or keyspace.check(sent._replace(command=exact, known=False))


def _check_field_ttls(keyspace: Keyspace, sent: SentCommand) -> bool:
    value, name = keyspace.state.values.get(sent.keys[0]), sent.entry.name[1:]
    ends = value.ends if type(value) is Hash else {}

    def field_ttl_matches(field: bytes, expected: int, seen: Any) -> bool:
        earliest, latest = _expiry_bounds(ends.get(field, 0))
        if _may_have_expired(ends.get(field), sent):
            return True
        return ttl_matches(name, int(expected), seen, latest - earliest + sent.duration_ms)

    def matches(expected: Any, seen: Any) -> bool:
        if type(seen) is not tuple or len(seen) != len(expected):
            return False
        return all(map(field_ttl_matches, sent.command[4:], expected, seen, strict=False))

    return keyspace.check(sent, matches)


def _unchecked_on_valkey_9_0(
    rule: Callable[[Keyspace, SentCommand], bool],
) -> Callable[[Keyspace, SentCommand], bool]:
    """Wrap a command's check so that it is skipped on Valkey 9.0, whose releases differ."""

    def run(keyspace: Keyspace, sent: SentCommand) -> bool:
        differs = keyspace.state.version == VALKEY_9_0
        return keyspace.accept_unchecked(sent) if differs else rule(keyspace, sent)

    return run


def _may_have_expired(end: int | None, sent: SentCommand) -> bool:
    """Return whether an expiry time may have passed when a command was executed."""
    return end is not None and _expiry_bounds(end)[0] <= sent.called + sent.duration_ms


def may_have_expired_fields(value: Value | None, sent: SentCommand) -> bool:
    """Return whether a value is a hash with fields that have, or may have, expired."""
    if type(value) is not Hash:
        return False
    ends = value.ends
    return value.lapsed or (
        bool(ends) and any(_may_have_expired(end, sent) for end in ends.values())
    )


def run_with_expiring_fields(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Execute a command on hashes of which some fields have, or may have, expired.

    Servers reclaim expired fields lazily. Until then HLEN, HSET and HDEL may count them, and a
    hash that has no other fields may still exist.
    """
    is_correct = _check_with_expiring_fields(keyspace, sent)
    key = sent.keys[0]
    if is_correct and sent.entry.name[0] == "H" and sent.entry.write and key not in keyspace.state:
        # The command deleted the last unexpired field, so the hash may or may not still exist.
        keyspace.forget({key} - keyspace.unknown, _FIELD_EXPIRY)
    return is_correct


def _check_with_expiring_fields(keyspace: Keyspace, sent: SentCommand) -> bool:
    name, values = sent.entry.name, keyspace.state.values
    due: set[bytes] = set()
    may_be_absent = False
    for key in sent.keys:
        if type(value := values.get(key)) is not Hash:
            continue
        for field in [field for field, end in value.ends.items() if end <= sent.called]:
            delete_field(value, field)
            value.lapsed = True
            keyspace.written.add(key)
        key_due = {field for field, end in value.ends.items() if _may_have_expired(end, sent)}
        due |= key_due
        if _may_have_missed_a_field(sent) and not key_due.isdisjoint(sent.command[2:]):
            value.lapsed = True  # Valkey does not delete a field that has just expired
        if not value:
            keyspace.forget([key], _FIELD_EXPIRY)
        elif len(key_due) == len(value):
            may_be_absent = True
    if not keyspace.unknown.isdisjoint(sent.keys):
        return keyspace.check_by_rule(sent)
    names_due_field = not due.isdisjoint(sent.command[2:])
    # If the hash has expired with its last field, its own TTL is gone too. So an overwrite has the
    # same result either way only if the key has no TTL.
    converges = name in _OVERWRITING and sent.keys[0] not in keyspace.state.expires
    if may_be_absent and not converges and name not in _DELETING:
        return keyspace.accept_unchecked(sent)
    if name in _DELETING or name in ("HDEL", "HSET") or (name in _OVERWRITING and names_due_field):
        return keyspace.check(sent, lambda expected, seen: True, may_change_nothing=True)
    if name in _WHOLE_HASH_READS:
        return _check_whole_hash_read(keyspace, sent, due)
    if name[1:] not in TTL_REPLY_UNITS_MS and names_due_field:
        return keyspace.accept_unchecked(sent)
    if name not in _MAY_REVIVE:
        return keyspace.check_by_rule(sent)
    return (sent.known and keyspace.check_by_rule(sent)) or keyspace.accept_unchecked(sent)


def _may_have_missed_a_field(sent: SentCommand) -> bool:
    """Return whether a command deletes fields, and its reply does not confirm every deletion."""
    if sent.entry.name == "HDEL":
        return bool(sent.seen != len(set(sent.command[2:])))
    return sent.entry.name == "HGETDEL" and (type(sent.seen) is not tuple or None in sent.seen)


def _check_whole_hash_read(keyspace: Keyspace, sent: SentCommand, due: set[bytes]) -> bool:
    """Check a read of a whole hash, apart from the fields that may have expired."""

    def matches(expected: Any, seen: Any) -> bool:
        if sent.entry.name == "HLEN":
            return type(seen) is int and seen >= expected - len(due)
        if not due or sent.entry.name != "HGETALL":
            return bool(due) or expected == seen
        if type(seen) is not tuple:
            return False
        optional = set(keyspace.to_history_reply(("HKEYS",), list(due)))
        expected_pairs, seen_pairs = (
            set(zip(each[::2], each[1::2], strict=False)) for each in (expected, seen)
        )
        return seen_pairs <= expected_pairs and all(
            field in optional for field, _ in expected_pairs - seen_pairs
        )

    return keyspace.check(sent, matches)


def _check_with_engine(keyspace: Keyspace, sent: SentCommand) -> bool:
    return keyspace.check(sent)


EXPIRY_RULES: Final[Mapping[str, Callable[[Keyspace, SentCommand], bool]]] = {
    **dict.fromkeys(_EXPIRE_COMMANDS, _check_expire),
    **dict.fromkeys(("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME", "PERSIST"), _check_ttl_command),
    "GETEX": _check_getex,
    "INCREX": _check_increx,
    **{f"H{name}": _unchecked_on_valkey_9_0(_check_hexpire) for name in _EXPIRE_COMMANDS},
    **{
        name: _unchecked_on_valkey_9_0(_check_field_ttls)
        for name in TTL_REPLY_UNITS_MS
        if name.startswith("H")
    },
    **dict.fromkeys(("HPERSIST", "HSETEX", "HGETEX"), _unchecked_on_valkey_9_0(_check_with_engine)),
}
