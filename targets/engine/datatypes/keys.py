"""Generic key commands and keyspace commands, plus PING, ECHO and TIME.

Every key is read through `Call.peek`. On a primary, `peek` deletes an expired key, so even a
read-only command can propagate a DEL. Commands that read the whole keyspace set `Call.whole`,
because their replies depend on keys that they do not name.
"""

import copy
from typing import Any

from harness.redis.globs import glob_matcher
from harness.redis.resp import OK, BadSyntax, Command, Error, Simple
from targets.engine.execution import NO_SUCH_KEY, Call, Commands
from targets.engine.parsing import INT64, integer, quote_for_error
from targets.engine.table import ALL, ONE
from targets.engine.values import KINDS, VectorSet

COMMANDS: Commands = Commands()


@COMMANDS.command("PING", -1, "fast")
def _ping(call: Call, cmd: Command) -> Any:
    if len(cmd) > 2:
        raise Error("ERR wrong number of arguments for 'ping' command")
    return cmd[1] if len(cmd) == 2 else Simple(b"PONG")


@COMMANDS.command("ECHO", 2, "loading stale fast")
def _echo(call: Call, cmd: Command) -> Any:
    return cmd[1]


@COMMANDS.command("TIME", 1, "loading stale fast")
def _time(call: Call, cmd: Command) -> Any:
    seconds, ms = divmod(call.time_ms, 1000)
    return [b"%d" % seconds, b"%d" % (ms * 1000)]


@COMMANDS.command("DEL", -2, "write", ALL)
def _del(call: Call, cmd: Command) -> Any:
    return sum([call.remove(key) for key in cmd[1:]])


@COMMANDS.command("UNLINK", -2, "write fast", ALL)
def _unlink(call: Call, cmd: Command) -> Any:
    return _del(call, cmd)


@COMMANDS.command("EXISTS", -2, "readonly fast", ALL)
def _exists(call: Call, cmd: Command) -> Any:
    return sum([call.peek(key) is not None for key in cmd[1:]])


@COMMANDS.command("TOUCH", -2, "readonly fast", ALL)
def _touch(call: Call, cmd: Command) -> Any:
    return _exists(call, cmd)


@COMMANDS.command("TYPE", 2, "readonly fast", ONE)
def _type(call: Call, cmd: Command) -> Any:
    value = call.peek(cmd[1])
    return Simple(b"none" if value is None else KINDS[type(value)])


@COMMANDS.command("DBSIZE", 1, "readonly fast")
def _dbsize(call: Call, cmd: Command) -> Any:
    call.whole = True
    return len(call.state.values)


@COMMANDS.command("RANDOMKEY", 1, "readonly")
def _randomkey(call: Call, cmd: Command) -> Any:
    call.whole = True
    state = call.state
    is_large = len(state) > state.thresholds.unpaged_scan_elements
    keys = state.keys_in_scan_order() if is_large else list(state.values)
    for _ in range(100):
        if not keys:
            return None
        key = call.context.rng.choice(keys)
        if call.peek(key) is not None:
            return key
        if not is_large:
            keys.remove(key)
    return None


@COMMANDS.command("KEYS", 2, "readonly")
def _keys(call: Call, cmd: Command) -> Any:
    """Return the keys that match a pattern.

    An expired key is omitted only if `Call.peek` deletes or hides it.
    """
    call.whole = True
    found = list(filter(glob_matcher(cmd[1]), call.state.values))
    expired = {key for key in found if call.state.is_expired(key, call.time_ms)}
    return [key for key in found if key not in expired or call.peek(key) is not None]


def _flush_keyspace(call: Call, cmd: Command) -> Any:
    if len(cmd) > 2 or (len(cmd) == 2 and cmd[1].upper() not in (b"SYNC", b"ASYNC")):
        raise BadSyntax
    call.whole = True
    for key in list(call.state.values):
        call.touch(key)
    call.state.clear()
    call.propagate_instead(cmd)
    return OK


@COMMANDS.command("FLUSHALL", -1, "write")
def _flushall(call: Call, cmd: Command) -> Any:
    return _flush_keyspace(call, cmd)


@COMMANDS.command("FLUSHDB", -1, "write")
def _flushdb(call: Call, cmd: Command) -> Any:
    return _flush_keyspace(call, cmd)


# --- renaming and copying


@COMMANDS.command("RENAME", 3, "write", (1, 2, 1))
def _rename(call: Call, cmd: Command) -> Any:
    if not _renamed(call, cmd[1], cmd[2], replace=True):
        raise Error(NO_SUCH_KEY)
    return OK


@COMMANDS.command("RENAMENX", 3, "write fast", (1, 2, 1))
def _renamenx(call: Call, cmd: Command) -> Any:
    done = _renamed(call, cmd[1], cmd[2], replace=False)
    if done is None:
        raise Error(NO_SUCH_KEY)
    return int(done)


def _renamed(call: Call, old: bytes, new: bytes, *, replace: bool) -> bool | None:
    """Rename a key, and return whether it was renamed.

    Returns None if `old` is missing, and False if `new` exists and `replace` is not set.
    """
    value = call.peek(old)
    if value is None:
        return None
    if old == new:
        return replace
    end = call.state.expires.get(old)
    if call.peek(new) is not None:
        if not replace:
            return False
        call.remove(new)
    call.remove(old)
    call.put(new, value)
    if end is not None:
        call.state.set_expiry(new, end)
    return True


@COMMANDS.command("COPY", -3, "write denyoom", (1, 2, 1))
def _copy(call: Call, cmd: Command) -> Any:
    replace = False
    args = list(cmd[3:])
    while args:
        arg = args.pop(0).upper()
        if arg == b"REPLACE":
            replace = True
        elif arg == b"DB" and args:
            if integer(args.pop(0)) != 0:
                raise Error("ERR DB index is out of range")
        else:
            raise BadSyntax
    if cmd[1] == cmd[2]:
        raise Error("ERR source and destination objects are the same")
    value = call.peek(cmd[1])
    if value is None:
        return 0
    exists = call.peek(cmd[2]) is not None
    if exists and not replace:
        return 0
    if type(value) is VectorSet:
        raise Error("ERR not supported for this module key")
    if exists:
        call.remove(cmd[2])
    call.put(cmd[2], copy.deepcopy(value), keep_ttl=False)
    if cmd[1] in call.state.expires:
        call.state.set_expiry(cmd[2], call.state.expires[cmd[1]])
    return 1


# --- expiry


def _set_key_expiry(call: Call, cmd: Command, scale: int, base_ms: int) -> int:
    """Execute a command of the EXPIRE family.

    Args:
        scale: The milliseconds per unit of the command's time argument.
        base_ms: The current time if that argument is relative, or 0 if it is absolute.
    """
    conditions = _parse_expiry_conditions(cmd)
    key, amount = cmd[1], integer(cmd[2])
    expiry_ms = amount * scale + base_ms
    if not -INT64 <= amount * scale < INT64 or not -INT64 <= expiry_ms < INT64:
        name = quote_for_error(cmd[0]).lower()
        raise Error(f"ERR invalid expire time in '{name}' command")
    if call.peek(key) is None or not _expiry_conditions_hold(
        call.state.expires.get(key), expiry_ms, conditions
    ):
        return 0
    if expiry_ms <= call.time_ms:
        call.remove(key)
        call.propagate_instead((b"DEL", key))
    else:
        call.state.set_expiry(key, expiry_ms)
        call.touch(key)
        call.propagate_instead((b"PEXPIREAT", key, b"%d" % expiry_ms, *cmd[3:]))
    return 1


def _parse_expiry_conditions(cmd: Command) -> dict[bytes, None]:
    flags: dict[bytes, None] = {}
    for arg in cmd[3:]:
        if arg.upper() not in (b"NX", b"XX", b"GT", b"LT"):
            raise Error(f"ERR Unsupported option {quote_for_error(arg)}")
        flags[arg.upper()] = None
    if b"NX" in flags and len(flags) > 1:
        raise Error("ERR NX and XX, GT or LT options at the same time are not compatible")
    if b"GT" in flags and b"LT" in flags:
        raise Error("ERR GT and LT options at the same time are not compatible")
    return flags


def _expiry_conditions_hold(before: int | None, expiry_ms: int, flags: dict[bytes, None]) -> bool:
    if b"NX" in flags:
        return before is None
    if b"XX" in flags and before is None:
        return False
    # A key without a TTL counts as having an infinite one, so GT fails and LT succeeds.
    if b"GT" in flags:
        return before is not None and expiry_ms > before
    return b"LT" not in flags or before is None or expiry_ms < before


@COMMANDS.command("EXPIRE", -3, "write fast", ONE)
def _expire(call: Call, cmd: Command) -> Any:
    return _set_key_expiry(call, cmd, 1000, call.time_ms)


@COMMANDS.command("PEXPIRE", -3, "write fast", ONE)
def _pexpire(call: Call, cmd: Command) -> Any:
    return _set_key_expiry(call, cmd, 1, call.time_ms)


@COMMANDS.command("EXPIREAT", -3, "write fast", ONE)
def _expireat(call: Call, cmd: Command) -> Any:
    return _set_key_expiry(call, cmd, 1000, 0)


@COMMANDS.command("PEXPIREAT", -3, "write fast", ONE)
def _pexpireat(call: Call, cmd: Command) -> Any:
    return _set_key_expiry(call, cmd, 1, 0)


@COMMANDS.command("PERSIST", 2, "write fast", ONE)
def _persist(call: Call, cmd: Command) -> Any:
    call.peek(cmd[1])
    if call.state.expires.pop(cmd[1], None) is None:
        return 0
    call.touch(cmd[1])
    return 1


def _expiry_ms(call: Call, key: bytes) -> int:
    """Return when a key expires; -1 for never, -2 if it does not exist."""
    if call.peek(key) is None:
        return -2
    return call.state.expires.get(key, -1)


@COMMANDS.command("PTTL", 2, "readonly fast", ONE)
def _pttl(call: Call, cmd: Command) -> Any:
    end = _expiry_ms(call, cmd[1])
    return end if end < 0 else max(0, end - call.time_ms)


@COMMANDS.command("TTL", 2, "readonly fast", ONE)
def _ttl(call: Call, cmd: Command) -> Any:
    left = _pttl(call, cmd)
    return left if left < 0 else (left + 500) // 1000


@COMMANDS.command("PEXPIRETIME", 2, "readonly fast", ONE)
def _pexpiretime(call: Call, cmd: Command) -> Any:
    return _expiry_ms(call, cmd[1])


@COMMANDS.command("EXPIRETIME", 2, "readonly fast", ONE)
def _expiretime(call: Call, cmd: Command) -> Any:
    end = _expiry_ms(call, cmd[1])
    return end if end < 0 else (end + 500) // 1000
