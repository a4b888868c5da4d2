"""Decides which of a server's commands are safe to generate, and provides their syntax."""

import contextlib
import re
from collections.abc import Iterator, Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.plugins.fuzzers.generation.docs import Argument, CommandDoc, read_docs
from harness.plugins.fuzzers.server_info import model_of
from harness.redis.client import RedisConnection
from harness.redis.client.support import is_missing, missing_on
from harness.redis.command_table import SCRIPTS, command_entries

# The built-in groups of commands that operate on keys. Any other group is treated as a module.
DATA_GROUPS: Final = frozenset(
    {
        "string",
        "bitmap",
        "hyperloglog",
        "list",
        "hash",
        "set",
        "sorted-set",
        "geo",
        "stream",
        "array",
        "generic",
    }
)
# The only keyless or administrative commands that are generated, besides `_WRAPPING_COMMANDS`.
# Their syntax is fixed here, so that a server's documentation cannot extend it.
# `A|B` is a choice, `TOKEN=name` is an option with a value, and `?` marks an optional argument.
ALLOW_LIST: Final = {
    "databases": {"MOVE": "key db", "SWAPDB": "db db"},
    "flushes": {"FLUSHDB": "ASYNC|SYNC?", "FLUSHALL": "ASYNC|SYNC?"},
    "persistence": {
        "SAVE": "",
        "BGSAVE": "SCHEDULE?",
        "BGREWRITEAOF": "",
        "LASTSAVE": "",
        "WAIT": "bit timeout-ms",
        "WAITAOF": "bit bit timeout-ms",
    },
    "keyspace": {
        "DBSIZE": "",
        "RANDOMKEY": "",
        "KEYS": "pattern",
        "MEMORY USAGE": "key SAMPLES=count?",
        "SCAN": "cursor MATCH=pattern? COUNT=count? TYPE=type?",
        "PUBLISH": "key value",
        "SPUBLISH": "key value",
        "RESTORE-ASKING": "key ttl serialized-value REPLACE? ABSTTL?",
    },
    "scripts": {
        "SCRIPT LOAD": "script",
        "SCRIPT EXISTS": "sha",
        "SCRIPT SHOW": "sha",
        "SCRIPT FLUSH": "ASYNC|SYNC?",
    },
    "functions": {
        "FUNCTION LOAD": "REPLACE? library-code",
        "FUNCTION DELETE": "library",
        "FUNCTION FLUSH": "ASYNC|SYNC?",
        "FUNCTION DUMP": "",
        "FUNCTION STATS": "",
        "FUNCTION RESTORE": "serialized-value FLUSH|APPEND|REPLACE?",
        "FUNCTION LIST": "LIBRARYNAME=library? WITHCODE?",
    },
    "hyperloglog": {"PFDEBUG": "GETREG|DECODE|ENCODING|TODENSE key"},
}
_WRAPPING_COMMANDS: Final = (
    "MULTI",
    "EXEC",
    "DISCARD",
    "WATCH",
    "UNWATCH",
    "SELECT",
    "COMMAND GETKEYS",
    "COMMAND GETKEYSANDFLAGS",
    *SCRIPTS,
)
_HOST_OR_PATH: Final = re.compile(
    r"host|port|addr|endpoint|socket|server|ur[il]|path|file|folder|director|\b(ip|dir)\b", re.I
)
# A module may interpret any other string as a host, a path or code, whatever its name suggests.
_MODULE_STRINGS: Final = frozenset(
    {
        "value",
        "element",
        "member",
        "field",
        "item",
        "start",
        "end",
        "min",
        "max",
        "timestamp",
        "label",
        "json",
        "attributes",
        "vector",
        "vector_or_element",
    }
)
_FALLBACK_VERSION: Final = "redis-7.0"


class Grammar:
    """The commands that can be generated for one server.

    Args:
        docs: The reply to COMMAND DOCS. Without it, the bundled engine's syntax is used.
        info: The reply to COMMAND. Without it, the server is assumed to have the engine's commands.
        missing: Commands that must not be sent.

    Attributes:
        keyed: The commands that affect only the keys that they name.
        privileged: The commands that are sent only to servers that the harness started.
        names: The names of all commands that can be generated, such as `XGROUP CREATE`.
        omitted: The server's write commands that are not known to be safe, or have no known syntax.
        dumps: Recent DUMP payloads by kind of data. Rounds share them, so that values are restored
            under other encoding thresholds.
    """

    def __init__(
        self, docs: Any = None, info: Any = None, missing: frozenset[str] = frozenset()
    ) -> None:
        self.missing = missing
        documented: list[CommandDoc] = []
        flags: dict[str, Sequence[str]] = {}
        # Servers that imitate Redis return errors or other formats.
        with contextlib.suppress(ValueError, TypeError, LookupError, AttributeError):
            flags = _command_flags(info)
            documented = read_docs(docs, info)
        if not documented:
            docs, info = model_of(_FALLBACK_VERSION).command_docs()
            documented = read_docs(docs, info)
            flags = flags or _command_flags(info)
        containers = {name.split()[0] for name in flags if " " in name}

        def exists(words: Sequence[str]) -> bool:
            name = " ".join(words) if words[0] in containers else words[0]
            return name in flags and not is_missing(words, missing)

        allowed = [each for each in _allowed_commands() if exists(each.words)]
        fixed = {each.words for each in allowed}
        usable = [each for each in documented if exists(each.words) and each.words not in fixed]
        safe = [each for each in map(_restrict, usable) if each is not None]
        self.keyed = [each for each in safe if each.group in DATA_GROUPS]
        self.privileged = allowed + [each for each in safe if each.group not in DATA_GROUPS]
        self.names = frozenset(
            [" ".join(each.words) for each in safe + allowed]
            + [name for name in _WRAPPING_COMMANDS if exists(name.split())]
        )
        covered = self.names | {name.split()[0] for name in self.names}
        self.omitted = sorted(name for name in flags.keys() - covered if "write" in flags[name])
        self.dumps: dict[str, list[bytes]] = {}


async def query_grammar(connection: RedisConnection) -> Grammar:
    """Return the grammar of the server at the other end of a connection."""
    missing = missing_on(connection)
    if "COMMAND" in missing:
        return Grammar(missing=missing)
    docs, info = await connection.calls(("COMMAND", "DOCS"), ("COMMAND",))
    return Grammar(docs, info, missing)


def _command_flags(info: object) -> dict[str, Sequence[str]]:
    return {name.replace("|", " "): entry[2] for name, entry in command_entries(info)}


def _allowed_commands() -> Iterator[CommandDoc]:
    for group, commands in ALLOW_LIST.items():
        for name, syntax in commands.items():
            arguments = tuple(map(_parse_notation, syntax.split()))
            yield CommandDoc(tuple(name.split()), group, writes=False, arguments=arguments)


def _parse_notation(text: str) -> Argument:
    if text.endswith("?"):
        return replace(_parse_notation(text[:-1]), flags=frozenset({"optional"}))
    if "|" in text:
        return Argument(text, "oneof", arguments=tuple(map(_parse_notation, text.split("|"))))
    if text.isupper():
        return Argument(text, "pure-token", text)
    token, _, name = text.rpartition("=")
    return Argument(name, "key" if name == "key" else "string", token or None)


def _restrict(command: CommandDoc) -> CommandDoc | None:
    """Return a command without its unsafe options, or None if it has no safe form.

    A module's commands are grouped by data type, which the prefix of their names indicates.
    """
    name, is_module = command.words[0], command.group not in DATA_GROUPS
    arguments = _safe_arguments(command.arguments, is_module=is_module)
    if arguments is None or _HOST_OR_PATH.search(" ".join(command.words)):
        return None
    if not is_module:
        return replace(command, arguments=arguments)
    if not any(each.type == "key" and "optional" not in each.flags for each in arguments):
        return None
    family = name.partition(".")[0] if "." in name else name[0]
    return replace(command, arguments=arguments, group=f"module-{family.lower()}")


def _safe_arguments(
    arguments: Sequence[Argument], *, is_module: bool
) -> tuple[Argument, ...] | None:
    """Return the arguments that cannot name a host or path, or None if a required argument can."""
    safe = []
    for argument in arguments:
        parts = _safe_arguments(argument.arguments, is_module=is_module)
        is_text = argument.type not in ("key", "integer", "double", "oneof", "block", "pure-token")
        if (
            parts is not None
            and (parts or not argument.arguments)
            and not _HOST_OR_PATH.search(f"{argument.name} {argument.token}".replace("_", " "))
            and not (is_module and is_text and argument.name not in _MODULE_STRINGS)
        ):
            safe.append(replace(argument, arguments=parts))
        elif "optional" not in argument.flags:
            return None
    return tuple(safe)
