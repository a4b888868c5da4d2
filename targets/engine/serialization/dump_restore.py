"""DUMP and RESTORE."""

from typing import Any

from harness.redis.resp import OK, BadSyntax, Command, ConflictingOptions, Error
from targets.engine.execution import Call, Commands
from targets.engine.parsing import INT64, integer
from targets.engine.serialization import rdb
from targets.engine.table import ONE

COMMANDS: Commands = Commands()


@COMMANDS.command("DUMP", 2, "readonly", ONE)
def _dump(call: Call, cmd: Command) -> Any:
    value = call.peek(cmd[1])
    return None if value is None else rdb.dump(value)


@COMMANDS.command("RESTORE", -4, "write denyoom", ONE)
def _restore(call: Call, cmd: Command) -> Any:
    replace, absolute = _parse_restore_options(list(cmd[4:]))
    if call.peek(cmd[1]) is not None and not replace:
        raise Error("BUSYKEY Target key name already exists.")
    end_ms = integer(cmd[2])
    if end_ms < 0:
        raise Error("ERR Invalid TTL value, must be >= 0")
    # Newer servers write higher RDB versions. Value types that this engine lacks fail to parse.
    if not rdb.is_dump(cmd[3], any_version=call.version.since((7, 4), (9, 0))):
        raise Error("ERR DUMP payload version or checksum are wrong")
    try:
        value = rdb.parse_dump(cmd[3])
    except rdb.Malformed:
        raise Error("ERR Bad data format") from None
    args = cmd
    if end_ms and not absolute:
        end_ms += call.time_ms
        if end_ms >= INT64:  # too large for the 64-bit ABSTTL that replicas receive
            raise Error("ERR Invalid TTL value, must be >= 0")
        # Propagate an absolute expiry time, since replicas apply the effect later.
        args = (*cmd[:2], b"%d" % end_ms, *cmd[3:], b"ABSTTL")
    existed = call.remove(cmd[1])
    if end_ms and end_ms <= call.time_ms:
        if existed:
            call.propagate_instead((b"DEL", cmd[1]))
        return OK
    call.put(cmd[1], value, keep_ttl=False)
    if end_ms:
        call.state.set_expiry(cmd[1], end_ms)
    call.propagate_instead(args)
    return OK


def _parse_restore_options(args: list[bytes]) -> tuple[bool, bool]:
    replace = absolute = False
    usage = None  # IDLETIME or FREQ, which exclude each other
    while args:
        arg = args.pop(0).upper()
        if arg == b"REPLACE":
            replace = True
        elif arg == b"ABSTTL":
            absolute = True
        elif arg == b"IDLETIME" and args and usage in (None, arg):
            usage = arg
            if integer(args.pop(0)) < 0:
                raise Error("ERR Invalid IDLETIME value, must be >= 0")
        elif arg == b"FREQ" and args and usage in (None, arg):
            usage = arg
            if not 0 <= integer(args.pop(0)) <= 255:
                raise Error("ERR Invalid FREQ value, must be >= 0 and <= 255")
        elif arg in (b"IDLETIME", b"FREQ") and args:
            raise ConflictingOptions
        else:
            raise BadSyntax
    return replace, absolute
