"""String commands added in Valkey 9 and Redis 8: DELIFEQ, DELEX, INCREX and MSETEX."""

from collections.abc import Sequence
from typing import Any

from harness.redis.resp import BadSyntax, Command, Error
from targets.engine.datatypes.strings import add_long_double, parse_expiry_ms, parse_long_double
from targets.engine.execution import Call, Commands
from targets.engine.parsing import INT64, NOT_A_FLOAT, integer
from targets.engine.table import ONE

COMMANDS: Commands = Commands()

UNITS = (b"EX", b"PX", b"EXAT", b"PXAT")


@COMMANDS.command("DELIFEQ", 3, "write fast", ONE)
def _delifeq(call: Call, cmd: Command) -> Any:
    value = call.lookup_typed(cmd[1], bytes)
    if value is None or value != cmd[2]:
        return 0
    call.remove(cmd[1])
    call.propagate_instead((b"DEL", cmd[1]))
    return 1


@COMMANDS.command("DELEX", -2, "write fast", ONE)
def _delex(call: Call, cmd: Command) -> Any:
    if len(cmd) > 2:
        if len(cmd) != 4 or cmd[2].upper() not in (b"IFEQ", b"IFNE"):
            raise BadSyntax  # also for IFDEQ and IFDNE, which this engine lacks
        value = call.peek(cmd[1])
        if value is not None and type(value) is not bytes:
            raise Error("ERR Key should be of string type if conditions are specified")
        if (value == cmd[3]) != (cmd[2].upper() == b"IFEQ"):
            return 0
    return int(call.remove(cmd[1]))


def _parse_increx_options(args: list[bytes]) -> dict[bytes, bytes]:
    options: dict[bytes, bytes] = {}
    while args:
        arg = args.pop(0).upper()
        if arg in (b"SATURATE", b"PERSIST", b"ENX"):
            options[arg] = b""
        elif arg in (b"BYINT", b"BYFLOAT", b"LBOUND", b"UBOUND", *UNITS) and args:
            options[arg] = args.pop(0)
        else:
            raise BadSyntax
    expiry = options.keys() & {*UNITS, b"PERSIST"}
    if len(expiry) > 1 or options.keys() >= {b"BYINT", b"BYFLOAT"}:
        raise BadSyntax
    if b"ENX" in options and options.keys().isdisjoint(UNITS):
        raise Error("ERR ENX flag requires an expiration")
    if options.keys() >= {b"LBOUND", b"UBOUND"}:
        low, high = (parse_long_double(options[b], NOT_A_FLOAT) for b in (b"LBOUND", b"UBOUND"))
        if low > high:
            raise Error("ERR LBOUND can't be greater than UBOUND")
    return options


@COMMANDS.command("INCREX", -2, "write denyoom fast", ONE)
def _increx(call: Call, cmd: Command) -> Any:
    """Increment within bounds, and set a TTL."""
    key, options = cmd[1], _parse_increx_options(list(cmd[2:]))
    unit = next((unit for unit in UNITS if unit in options), None)
    expiry_ms = None if unit is None else parse_expiry_ms(call, unit, options[unit], "increx")
    stored = call.lookup_typed(key, bytes)
    stored = b"0" if stored is None else stored
    reply: list[Any]
    if b"BYFLOAT" in options:
        old, by = (parse_long_double(arg, NOT_A_FLOAT) for arg in (stored, options[b"BYFLOAT"]))
        clamped = old + by
        for bound, nearest in ((b"LBOUND", max), (b"UBOUND", min)):
            if bound in options:
                clamped = nearest(clamped, parse_long_double(options[bound], NOT_A_FLOAT))
        if clamped != old + by and b"SATURATE" not in options:
            return [add_long_double(old, old * 0), b"0"]
        by = clamped - old
        value = add_long_double(old, by)
        reply = [value, add_long_double(by, by * 0)]
    else:
        before = integer(stored)
        wanted = before + integer(options.get(b"BYINT", b"1"))
        low = integer(options[b"LBOUND"]) if b"LBOUND" in options else -INT64
        high = integer(options[b"UBOUND"]) if b"UBOUND" in options else INT64 - 1
        after = max(low, min(wanted, high))
        if after != wanted and b"SATURATE" not in options:
            return [before, 0]
        value, reply = b"%d" % after, [after, after - before]
    call.put(key, value, keep_ttl=b"PERSIST" not in options)
    if expiry_ms is not None and not (b"ENX" in options and key in call.state.expires):
        if expiry_ms <= call.time_ms:
            call.remove(key)
        else:
            call.state.set_expiry(key, expiry_ms)
    return reply


def msetex_keys(cmd: Command) -> Sequence[bytes]:
    """Return the keys of MSETEX, the first of each of its `numkeys` pairs."""
    try:
        count = _parse_msetex_numkeys(cmd)
    except Error:
        return ()
    return cmd[2 : 2 + 2 * count : 2]


def _parse_msetex_numkeys(cmd: Command) -> int:
    try:
        count = integer(cmd[1])
    except Error:
        count = 0
    if not 0 < count < 2**31:
        raise Error("ERR invalid numkeys value or out of range")
    if len(cmd) < 2 + 2 * count:
        raise BadSyntax
    return count


@COMMANDS.command("MSETEX", -4, "write denyoom", movable=msetex_keys)
def _msetex(call: Call, cmd: Command) -> Any:
    count = _parse_msetex_numkeys(cmd)
    condition: bytes | None = None
    unit: bytes | None = None
    time = b""
    args = list(cmd[2 + 2 * count :])
    while args:
        arg = args.pop(0).upper()
        if arg in (b"NX", b"XX") and condition in (None, arg):
            condition = arg
        elif arg in UNITS and args and unit is None:
            unit, time = arg, args.pop(0)
        elif arg == b"KEEPTTL" and unit in (None, arg):
            unit = arg
        else:
            raise BadSyntax
    expiry_ms = parse_expiry_ms(call, unit, time, "msetex") if unit in UNITS else None
    pairs = list(zip(cmd[2 : 2 + 2 * count : 2], cmd[3 : 3 + 2 * count : 2], strict=True))
    exist = [call.peek(key) is not None for key, _ in pairs]
    if (condition == b"NX" and any(exist)) or (condition == b"XX" and not all(exist)):
        return 0
    effects: list[Command] = []
    for key, value in pairs:
        call.put(key, value, keep_ttl=unit == b"KEEPTTL")
        if expiry_ms is not None and expiry_ms <= call.time_ms:
            call.remove(key)
            effects.append((b"DEL", key))
        elif expiry_ms is not None:
            call.state.set_expiry(key, expiry_ms)
            effects.append((b"SET", key, value, b"PXAT", b"%d" % expiry_ms))
        else:
            effects.append((b"SET", key, value, *([b"KEEPTTL"] if unit else [])))
    call.propagate_instead(*effects)
    return 1
