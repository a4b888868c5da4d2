"""The classes of commands that the recorder distinguishes, derived from the command table."""

from typing import Final

from harness.redis.command_table import COMMANDS, DATABASE_WRITES, SCRIPTS, CommandTable
from harness.redis.resp import Command

SCRIPT_CALLS: Final = frozenset(map(str.encode, SCRIPTS))
BLOCKING: Final = frozenset(map(str.encode, COMMANDS.named("blocking")))
# Commands that affect all keys of a database. DEBUG POPULATE is treated the same way.
DATABASE_WIDE_COMMANDS: Final = frozenset(map(str.encode, DATABASE_WRITES))
_WITH_KEYS: Final = {name.partition("|")[0] for name, facts in COMMANDS.items() if facts.keys}
# Commands that the model need not implement, because they name no keys. MEMORY USAGE names a key
# but shows no data, and only a Sentinel reports SENTINEL.
KEYLESS: Final = frozenset(
    name.encode()
    for name in COMMANDS.keys() - _WITH_KEYS - COMMANDS.named("write") | {"MEMORY", "SENTINEL"}
    if "|" not in name
)
# Writes that also read: the reply is the stored value, or is computed from it.
RETURNS_STORED_DATA: Final = frozenset(
    b"DECR DECRBY GETDEL GETEX GETSET HINCRBY HINCRBYFLOAT INCR INCRBY INCRBYFLOAT LMOVE LPOP RPOP "
    b"RPOPLPUSH SPOP ZINCRBY ZPOPMAX ZPOPMIN".split()
)


def is_keyless(name: bytes, args: Command, table: CommandTable) -> bool:
    """Return whether a command is in `KEYLESS`, and is no write such as CLUSTER FLUSHSLOT.

    FUNCTION writes only libraries. An unknown subcommand is no write, since clients send such
    subcommands to probe for features.
    """
    if name not in KEYLESS:
        return False
    facts = table.get(table.name_of(args))
    return facts is None or not facts.may_write or name == b"FUNCTION"
