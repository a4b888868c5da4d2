"""Hash field expiration: the HEXPIRE family, HGETEX, HSETEX and HGETDEL.

These are commands of Redis 7.4 and 8.0 and of Valkey 9.0 and 9.1. The servers validate arguments in
different orders, and clients can see which error comes first, so both orders are implemented.

The commands are propagated unchanged. That is enough for a checker's model; a log or a replica
would need absolute expiry times instead.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from harness.redis import known_bugs
from harness.redis.resp import BadSyntax, Command, Error
from targets.engine.datatypes.hashes import delete_field, lookup_hash, store_or_delete
from targets.engine.execution import Call, Commands
from targets.engine.parsing import INT64, integer
from targets.engine.table import ONE, arity_error
from targets.engine.values import Hash

COMMANDS: Commands = Commands()

MAX_EXPIRY_MS: Final = 2**46 - 1  # the latest expiry time that Redis accepts for a field
MISSING, CONDITION_NOT_MET, DONE, DELETED = -2, 0, 1, 2  # per-field replies of HEXPIRE
NO_TTL: Final = -1
UNITS: Final = (b"EX", b"PX", b"EXAT", b"PXAT")
NUMFIELDS = "ERR numfields should be greater than 0 and match the provided number of fields"
FIELDS_MISSING = "ERR Mandatory argument FIELDS is missing or not at the right position"
FIELDS_MATCH = "ERR The `numfields` parameter must match the number of arguments"
FIELDS_POSITIVE = "ERR Number of fields must be a positive integer"
CONFLICTING_EXPIRY = "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"


def _is_valkey(call: Call) -> bool:
    return call.version.kind == "valkey"


def _parse_fields(
    call: Call, args: Command, bad_count_error: str, args_per_field: int = 1
) -> Sequence[bytes]:
    """Parse `FIELDS numfields …` and return the arguments after the count, which must match."""
    if not args or args[0].upper() != b"FIELDS":
        raise Error(FIELDS_MISSING)
    rest = args[2:]
    if _is_valkey(call):
        if len(args) < 2 or integer(args[1]) <= 0 or len(rest) != args_per_field * integer(args[1]):
            raise Error(NUMFIELDS)
        return rest
    try:
        count = integer(args[1]) if len(args) > 1 else 0
    except Error:
        count = 0
    if count <= 0:
        raise Error(bad_count_error)
    if len(rest) != args_per_field * count:
        raise Error(FIELDS_MATCH)
    return rest


def _parse_expiry_ms(call: Call, arg: bytes, name: str, *, seconds: bool, absolute: bool) -> int:
    """Parse a time argument into an expiry time, in Unix milliseconds."""
    amount = integer(arg)
    redis = not _is_valkey(call)
    if amount < 0:
        raise Error(
            "ERR invalid expire time, must be >= 0" if redis else _invalid_expiry_message(name)
        )
    expiry_ms = amount * (1000 if seconds else 1)
    max_ms = MAX_EXPIRY_MS if redis else INT64 - 1
    if expiry_ms > max_ms:
        raise Error(_invalid_expiry_message(name))
    expiry_ms += 0 if absolute else call.time_ms
    if expiry_ms > max_ms:
        raise Error(_invalid_expiry_message(name))
    return expiry_ms


def _invalid_expiry_message(name: str) -> str:
    return f"ERR invalid expire time in '{name}' command"


# --- HEXPIRE, HPEXPIRE, HEXPIREAT, HPEXPIREAT


def _make_hexpire_command(
    name: str, *, seconds: bool, absolute: bool
) -> Callable[[Call, Command], Any]:
    def run(call: Call, cmd: Command) -> Any:
        if _is_valkey(call):
            at = next((i for i in range(3, len(cmd)) if cmd[i].upper() == b"FIELDS"), len(cmd))
            condition = _parse_expiry_conditions(cmd[3:at])
            fields = _parse_fields(call, cmd[at:], NUMFIELDS)
            expiry_ms = _parse_expiry_ms(call, cmd[2], name, seconds=seconds, absolute=absolute)
            value = call.lookup_typed(cmd[1], Hash)
        else:
            value = call.lookup_typed(cmd[1], Hash)
            expiry_ms = _parse_expiry_ms(call, cmd[2], name, seconds=seconds, absolute=absolute)
            arg = cmd[3].upper()
            condition = frozenset({arg} & {b"NX", b"XX", b"GT", b"LT"})
            fields = _parse_fields(
                call,
                cmd[4 if condition else 3 :],
                "ERR Parameter `numFields` should be greater than 0",
            )
        value = lookup_hash(call, cmd[1])
        is_past = expiry_ms <= call.time_ms
        ignores_conditions = condition and is_past and call.has_bug(known_bugs.PAST_FIELD_EXPIRY)
        replies = [
            _expire_field(
                call, value, f, expiry_ms, frozenset() if ignores_conditions else condition
            )
            for f in fields
        ]
        if any(reply in (DONE, DELETED) for reply in replies):
            store_or_delete(call, cmd[1], value)
        return replies

    return run


def _parse_expiry_conditions(args: Sequence[bytes]) -> frozenset[bytes]:
    flags = frozenset(arg.upper() for arg in args)
    if not flags <= {b"NX", b"XX", b"GT", b"LT"}:
        raise Error(f"ERR Unsupported option {args[0].decode('utf-8', 'replace')}")
    if b"NX" in flags and len(flags) > 1:
        raise Error("ERR NX and XX, GT or LT options at the same time are not compatible")
    if flags >= {b"GT", b"LT"}:
        raise Error("ERR GT and LT options at the same time are not compatible")
    return flags


def _expire_field(
    call: Call, value: Hash, field: bytes, expiry_ms: int, condition: frozenset[bytes]
) -> int:
    if field not in value:
        return MISSING
    before = value.ends.get(field)
    unmet = (
        (b"NX" in condition and before is not None)
        or (b"XX" in condition and before is None)
        or (b"GT" in condition and (before is None or expiry_ms <= before))
        or (b"LT" in condition and before is not None and expiry_ms >= before)
    )
    if unmet:
        return CONDITION_NOT_MET
    if expiry_ms <= call.time_ms:
        delete_field(value, field)
        return DELETED
    value.ends[field] = expiry_ms
    return DONE


for _name, _seconds, _absolute in (
    ("HEXPIRE", True, False),
    ("HPEXPIRE", False, False),
    ("HEXPIREAT", True, True),
    ("HPEXPIREAT", False, True),
):
    COMMANDS.command(_name, -6, "write fast", ONE)(
        _make_hexpire_command(_name.lower(), seconds=_seconds, absolute=_absolute)
    )


# --- HTTL, HPTTL, HEXPIRETIME, HPEXPIRETIME, HPERSIST


def _requested_fields(call: Call, cmd: Command, *, error: str | None = None) -> Sequence[bytes]:
    """Return the fields of `NAME key FIELDS numfields field …`.

    `error` is Valkey's message for a wrong number of fields.
    """
    if not _is_valkey(call):
        call.lookup_typed(cmd[1], Hash)
        return _parse_fields(call, cmd[2:], FIELDS_POSITIVE)
    if cmd[2].upper() != b"FIELDS" and call.version.number > (9, 0):
        raise BadSyntax
    count = integer(cmd[3])
    if count <= 0 or len(cmd) - 4 != count:
        raise BadSyntax if error is None else Error(error)
    call.lookup_typed(cmd[1], Hash)
    return cmd[4:]


def _make_httl_command(*, seconds: bool, absolute: bool) -> Callable[[Call, Command], Any]:
    def run(call: Call, cmd: Command) -> Any:
        fields = _requested_fields(call, cmd)
        value = lookup_hash(call, cmd[1])
        return [_field_ttl(call, value, f, seconds=seconds, absolute=absolute) for f in fields]

    return run


def _field_ttl(call: Call, value: Hash, field: bytes, *, seconds: bool, absolute: bool) -> int:
    if field not in value:
        return MISSING
    expiry_ms = value.ends.get(field)
    if expiry_ms is None:
        return NO_TTL
    ttl = expiry_ms if absolute else expiry_ms - call.time_ms
    # Valkey rounds to the nearest second, whereas Redis rounds up.
    return (ttl + (500 if _is_valkey(call) else 999)) // 1000 if seconds else ttl


for _name, _seconds, _absolute in (
    ("HTTL", True, False),
    ("HPTTL", False, False),
    ("HEXPIRETIME", True, True),
    ("HPEXPIRETIME", False, True),
):
    COMMANDS.command(_name, -5, "readonly fast", ONE)(
        _make_httl_command(seconds=_seconds, absolute=_absolute)
    )


@COMMANDS.command("HPERSIST", -5, "write fast", ONE)
def _hpersist(call: Call, cmd: Command) -> Any:
    fields = _requested_fields(call, cmd, error=NUMFIELDS)
    value = lookup_hash(call, cmd[1])
    replies = []
    for f in fields:
        if f not in value:
            replies.append(MISSING)
        else:
            replies.append(NO_TTL if value.ends.pop(f, None) is None else DONE)
    if DONE in replies:
        call.touch(cmd[1])
    return replies


# --- HGETDEL, HGETEX, HSETEX


@COMMANDS.command("HGETDEL", -5, "write fast", ONE)
def _hgetdel(call: Call, cmd: Command) -> Any:
    fields = _requested_fields(call, cmd, error=NUMFIELDS)
    value = lookup_hash(call, cmd[1])
    replies = []
    for f in fields:
        replies.append(value.get(f))
        delete_field(value, f)
    if any(reply is not None for reply in replies):
        store_or_delete(call, cmd[1], value)
    return replies


class _FieldOptions(NamedTuple):
    """The options of HGETEX or HSETEX that precede FIELDS.

    Attributes:
        unit: EX, PX, EXAT, PXAT, PERSIST, KEEPTTL or None.
        time: The argument of `unit`.
    """

    unit: bytes | None
    time: bytes
    conditions: frozenset[bytes]
    at: int  # the index of FIELDS


def _parse_field_options(
    call: Call,
    cmd: Command,
    ttl_flags: frozenset[bytes],
    conditions: frozenset[bytes],
    unknown_option_error: str,
) -> _FieldOptions:
    """Parse the options of HGETEX or HSETEX.

    Args:
        ttl_flags: The accepted TTL options that take no argument: PERSIST or KEEPTTL.
        conditions: The accepted conditions, such as FNX.
        unknown_option_error: Redis's error message for any other option.
    """
    valkey = _is_valkey(call)
    unit, time, flags, i = None, b"", frozenset[bytes](), 2
    while i < len(cmd) and cmd[i].upper() != b"FIELDS":
        arg = cmd[i].upper()
        if arg in UNITS:
            if i + 1 >= len(cmd) or (valkey and cmd[i + 1].upper() == b"FIELDS"):
                raise BadSyntax
            if unit is not None and (not valkey or unit != arg):
                raise Error(CONFLICTING_EXPIRY) if not valkey else BadSyntax
            unit, time = arg, cmd[i + 1]
            if not valkey:
                integer(time)
            i += 2
            continue
        if arg in ttl_flags:
            if unit is not None and (not valkey or unit != arg):
                raise Error(CONFLICTING_EXPIRY) if not valkey else BadSyntax
            unit = arg
        elif arg in conditions:
            if not valkey and flags & {b"FNX", b"FXX"}:
                raise Error("ERR Only one of FXX or FNX arguments can be specified")
            flags |= {arg}
            if flags >= {b"FNX", b"FXX"} or flags >= {b"NX", b"XX"}:
                raise BadSyntax
        else:
            raise BadSyntax if valkey else Error(unknown_option_error)
        i += 1
    return _FieldOptions(unit, time, flags, i)


def _expiry_from_options(call: Call, o: _FieldOptions, name: str) -> int | None:
    if o.unit not in UNITS:
        return None
    return _parse_expiry_ms(
        call, o.time, name, seconds=o.unit[:1] == b"E", absolute=o.unit.endswith(b"AT")
    )


@COMMANDS.command("HGETEX", -5, "write fast", ONE)
def _hgetex(call: Call, cmd: Command) -> Any:
    valkey = _is_valkey(call)
    if not valkey:
        call.lookup_typed(cmd[1], Hash)
    o = _parse_field_options(call, cmd, frozenset({b"PERSIST"}), frozenset(), FIELDS_MISSING)
    expiry_ms = None if valkey else _expiry_from_options(call, o, "hgetex")
    fields = _parse_fields(call, cmd[o.at :], FIELDS_POSITIVE)
    call.lookup_typed(cmd[1], Hash)
    if valkey:
        expiry_ms = _expiry_from_options(call, o, "hgetex")
    value = lookup_hash(call, cmd[1])
    replies, changed = [], False
    for f in fields:
        replies.append(value.get(f))
        if f not in value:
            continue
        if expiry_ms is not None:
            changed = True
            if expiry_ms <= call.time_ms:
                delete_field(value, f)
            else:
                value.ends[f] = expiry_ms
        elif o.unit == b"PERSIST":
            changed = value.ends.pop(f, None) is not None or changed
    if changed:
        store_or_delete(call, cmd[1], value)
    return replies


@COMMANDS.command("HSETEX", -6, "write denyoom fast", ONE)
def _hsetex(call: Call, cmd: Command) -> Any:
    valkey = _is_valkey(call)
    conditions = {b"FNX", b"FXX"}
    if call.version.since(valkey=(9, 1)):
        conditions |= {b"NX", b"XX"}
    o = _parse_field_options(
        call, cmd, frozenset({b"KEEPTTL"}), frozenset(conditions), "ERR unknown argument"
    )
    expiry_ms = None if valkey else _expiry_from_options(call, o, "hsetex")
    counted = _parse_fields(call, cmd[o.at :], NUMFIELDS, args_per_field=2) if valkey else None
    pairs = _parse_redis_hsetex_pairs(cmd, o.at) if counted is None else counted
    stored = call.lookup_typed(cmd[1], Hash)
    value = lookup_hash(call, cmd[1])
    exists = stored is not None and bool(value)
    names = pairs[::2]
    if (b"NX" in o.conditions and exists) or (b"XX" in o.conditions and not exists):
        return 0
    if valkey:
        expiry_ms = _expiry_from_options(call, o, "hsetex")
    if b"FNX" in o.conditions and any(f in value for f in names):
        return 0
    if b"FXX" in o.conditions and not all(f in value for f in names):
        return 0
    value.index_names(names)
    for f, arg in zip(names, pairs[1::2], strict=True):
        value[f] = arg
        if expiry_ms is not None:
            value.ends[f] = expiry_ms
        elif o.unit != b"KEEPTTL":
            value.ends.pop(f, None)
    if expiry_ms is not None and expiry_ms <= call.time_ms:
        for f in names:
            delete_field(value, f)
        if not exists and not value:
            return 1
    store_or_delete(call, cmd[1], value)
    return 1


def _parse_redis_hsetex_pairs(cmd: Command, at: int) -> Sequence[bytes]:
    """Return the fields and values after FIELDS at index `at`, with Redis's error replies."""
    args = cmd[at:]
    try:
        count = integer(args[1]) if len(args) > 1 else 0
    except Error:
        count = 0
    if count <= 0:
        raise Error("ERR invalid number of fields")
    if len(args) - 2 != 2 * count:
        raise arity_error("hsetex")
    return args[2:]
