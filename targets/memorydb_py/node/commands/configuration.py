"""CONFIG: the parameters of a node, some of which can be changed at run time."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict

from harness.redis.resp import OK, BadSyntax, Command, Error, Map
from targets.engine.datatypes.keys import matches
from targets.engine.encodings import Encodings
from targets.engine.parsing import integer, printable
from targets.memorydb_py.node.channels import normalize_event_flags
from targets.memorydb_py.node.commands.table import Commands, add_container, as_command_handler
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.node.settings import Settings
from targets.servers.output_limits import format_output_limits, output_limits

COMMANDS: Commands = Commands()

LIMITS, EVENTS = "client-output-buffer-limit", "notify-keyspace-events"
_FLAGS = "admin noscript loading stale"
# The parameters that CONFIG SET can change. The lease and backoff durations are excluded, because
# all nodes of a shard must agree on them.
CHANGEABLE = (
    "max-waiting", "max-record-bytes", "requirepass", LIMITS, EVENTS, "busy-reply-threshold",
    "script-limit-ms", "slowlog-log-slower-than", "slowlog-max-len", "latency-monitor-threshold",
    "tracking-table-max-keys", "timeout", "maxmemory",
)  # fmt: skip
# Parameters of Redis that clients and tools query, with the values that hold here.
FIXED = {
    "cluster-enabled": "yes", "databases": "1", "hll-sparse-max-bytes": "3000",
    "maxmemory-policy": "noeviction", "min-replicas-to-write": "0",
    "proto-max-bulk-len": "536870912", "replica-read-only": "yes",
}  # fmt: skip
# Parameters of Redis features that a node lacks: local persistence, list compression, cron and lazy
# freeing. Deployments written for Redis set them, so they are accepted and reported back.
WITHOUT_EFFECT = {
    "appendonly": "no", "aof-use-rdb-preamble": "yes", "save": "", "list-compress-depth": "0",
    "hz": "10", "lazyfree-lazy-server-del": "no", "sanitize-dump-payload": "yes",
}  # fmt: skip
_ALIASES = {"lua-time-limit": "busy-reply-threshold"} | {
    name.replace("_", "-").replace("listpack", "ziplist"): name.replace("_", "-")
    for name in Encodings._fields
    if "listpack" in name and not name.startswith("set")
}

add_container(COMMANDS, "CONFIG")


def _texts(fields: Mapping[str, object]) -> dict[str, str]:
    """Convert Python fields to CONFIG parameters: hyphenated names and string values."""
    return {name.replace("_", "-"): str(value) for name, value in fields.items()}


def parameters(node: Node) -> dict[str, str]:
    """Return the values of all parameters, by name."""
    port = node.cluster.addresses.get(node.host.name, ("", 0))[1]
    found = {**FIXED, **WITHOUT_EFFECT, **node.unheeded, "port": str(port)}
    found |= _texts(node.encodings._asdict()) | _texts(asdict(node.settings))
    found[EVENTS] = normalize_event_flags(found[EVENTS])
    return found | {alias: found[name] for alias, name in _ALIASES.items()}


@COMMANDS.command("CONFIG|GET", -3, _FLAGS)
def _get(node: Node, session: Connection, command: Command) -> None:
    """<pattern> ...: return parameters whose names match, and their values."""
    patterns = [word.lower() for word in command[2:]]
    session.reply(
        Map(
            (name.encode(), value.encode(errors="surrogateescape"))
            for name, value in sorted(parameters(node).items())
            if any(matches(name.encode(), pattern) for pattern in patterns)
        )
    )


@COMMANDS.command("CONFIG|SET", -4, _FLAGS)
@as_command_handler
def _set(node: Node, session: Connection, command: Command) -> bytes:
    """<name> <value> ...: change parameters, all or none."""
    if len(command) % 2:
        raise BadSyntax
    changes = _changes(node, command[2:])
    # Validate all changes before applying any, so that a failed CONFIG SET has no effect.
    settings, encodings = _settings(node.settings, changes), _encodings(node.encodings, changes)
    if settings.requirepass != node.settings.requirepass:
        node.guard.users.set_default_password(settings.requirepass)
    node.encodings = encodings
    node.unheeded |= {name: text for name, text in changes.items() if name in WITHOUT_EFFECT}
    node.apply_settings(settings)
    return OK


def _changes(node: Node, words: Command) -> dict[str, str]:
    """Return the new values by name; raises `Error` for a parameter that can't be changed."""
    now, changes = parameters(node), dict[str, str]()
    for word, value in zip(words[::2], words[1::2], strict=True):
        given, text = word.decode("latin-1").lower(), value.decode(errors="surrogateescape")
        name = _ALIASES.get(given, given)
        if name not in now:
            raise Error(
                f"ERR Unknown option or number of arguments for CONFIG SET - '{printable(word)}'"
            )
        if name in changes:
            raise _failed(given, "duplicate parameter")
        free = name in CHANGEABLE or name in WITHOUT_EFFECT
        # An immutable parameter may be set to the value that it already has.
        if not free and name.replace("-", "_") not in Encodings._fields and text != now[name]:
            raise _failed(given, "can't set immutable config")
        changes[name] = text
    return changes


def _settings(before: Settings, changes: Mapping[str, str]) -> Settings:
    given = _texts(asdict(before))
    for name, text in changes.items():
        if name in CHANGEABLE:
            try:
                Settings.parse({name: text})
            except ValueError as e:
                raise _failed(name, str(e)) from e
            # Client classes that the new value omits keep their output buffer limits.
            given[name] = (
                text if name != LIMITS else format_output_limits(output_limits(text, given[name]))
            )
    return Settings.parse(given)


def _encodings(before: Encodings, changes: Mapping[str, str]) -> Encodings:
    given = {}
    for name, text in changes.items():
        if (field := name.replace("-", "_")) in Encodings._fields:
            wrong = str(_failed(name, "argument couldn't be parsed into an integer"))
            given[field] = integer(text.encode(errors="surrogateescape"), wrong)
            # A negative list-max-listpack-size selects a limit in bytes, as in Redis.
            if given[field] < 0 and not name.startswith("list"):
                raise _failed(name, "argument must not be negative")
    return before._replace(**given)


def _failed(name: str, why: str) -> Error:
    return Error(f"ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")


@COMMANDS.command("CONFIG|RESETSTAT", 2, _FLAGS)
def _resetstat(node: Node, session: Connection, command: Command) -> None:
    """Reset the statistics of INFO."""
    node.statistics.reset()
    session.reply(OK)


@COMMANDS.command("CONFIG|REWRITE", 2, _FLAGS)
def _rewrite(node: Node, session: Connection, command: Command) -> None:
    """Return an error: there is no configuration file."""
    session.reply(Error("ERR The server is running without a config file"))
