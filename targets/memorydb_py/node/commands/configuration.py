"""CONFIG: the parameters of a node, some of which can be changed at run time."""

from collections.abc import Mapping
from dataclasses import replace

from harness.redis.globs import matches_glob
from harness.redis.resp import OK, BadSyntax, Command, Error, Map
from targets.engine.encodings import Encodings
from targets.engine.parsing import integer, quote_for_error
from targets.memorydb_py.node.channels import normalize_event_flags
from targets.memorydb_py.node.commands.table import Commands, add_container, as_command_handler
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.node.settings import Settings
from targets.servers.output_limits import format_output_limits, parse_output_limits

COMMANDS: Commands = Commands()

LIMITS, EVENTS = "client-output-buffer-limit", "notify-keyspace-events"
_FLAGS = "admin noscript loading stale"
# The parameters that CONFIG SET can change. The lease and backoff durations are excluded, because
# all nodes of a shard must agree on them.
CHANGEABLE = (
    "max-waiting",
    "max-record-bytes",
    "requirepass",
    LIMITS,
    EVENTS,
    "busy-reply-threshold",
    "script-limit-ms",
    "slowlog-log-slower-than",
    "slowlog-max-len",
    "latency-monitor-threshold",
    "tracking-table-max-keys",
    "timeout",
    "maxmemory",
)
# Parameters of Redis that clients and tools query, with the values that hold here.
FIXED = {
    "cluster-enabled": "yes",
    "databases": "1",
    "hll-sparse-max-bytes": "3000",
    "maxmemory-policy": "noeviction",
    "min-replicas-to-write": "0",
    "proto-max-bulk-len": "536870912",
    "replica-read-only": "yes",
}
# Parameters of Redis features that a node lacks: local persistence, list compression, cron and lazy
# freeing. Deployments written for Redis set them, so they are accepted and reported back.
WITHOUT_EFFECT = {
    "appendonly": "no",
    "aof-use-rdb-preamble": "yes",
    "save": "",
    "list-compress-depth": "0",
    "hz": "10",
    "lazyfree-lazy-server-del": "no",
    "sanitize-dump-payload": "yes",
}
_ALIASES = {"lua-time-limit": "busy-reply-threshold"} | {
    name.replace("_", "-").replace("listpack", "ziplist"): name.replace("_", "-")
    for name in Encodings._fields
    if "listpack" in name and not name.startswith("set")
}

add_container(COMMANDS, "CONFIG")


def _fields_as_parameters(fields: Mapping[str, object]) -> dict[str, str]:
    """Convert Python fields to CONFIG parameters: hyphenated names and string values."""
    return {name.replace("_", "-"): str(value) for name, value in fields.items()}


def parameters(node: Node) -> dict[str, str]:
    """Return the values of all parameters, by name."""
    port = node.cluster.addresses.get(node.host.name, ("", 0))[1]
    found = {**FIXED, **WITHOUT_EFFECT, **node.unheeded, "port": str(port)}
    found |= _fields_as_parameters(node.encodings._asdict()) | _fields_as_parameters(
        node.settings.option_values()
    )
    found[EVENTS] = normalize_event_flags(found[EVENTS])
    return found | {alias: found[name] for alias, name in _ALIASES.items()}


@COMMANDS.command("CONFIG|GET", -3, _FLAGS)
def _config_get(node: Node, session: Connection, command: Command) -> None:
    """<pattern> ...: return parameters whose names match, and their values."""
    patterns = [word.lower() for word in command[2:]]
    session.reply(
        Map(
            (name.encode(), value.encode(errors="surrogateescape"))
            for name, value in sorted(parameters(node).items())
            if any(matches_glob(name.encode(), pattern) for pattern in patterns)
        )
    )


@COMMANDS.command("CONFIG|SET", -4, _FLAGS)
@as_command_handler
def _config_set(node: Node, session: Connection, command: Command) -> bytes:
    """<name> <value> ...: change parameters, all or none."""
    if len(command) % 2:
        raise BadSyntax
    changes = _parse_config_changes(node, command[2:])
    # Validate all changes before applying any, so that a failed CONFIG SET has no effect.
    settings, encodings = (
        _updated_settings(node.settings, changes),
        _updated_encodings(node.encodings, changes),
    )
    if settings.requirepass != node.settings.requirepass:
        node.guard.users.set_default_password(settings.requirepass)
    node.encodings = encodings
    node.unheeded |= {name: text for name, text in changes.items() if name in WITHOUT_EFFECT}
    node.apply_settings(settings)
    return OK


def _parse_config_changes(node: Node, arguments: Command) -> dict[str, str]:
    """Return the new values by name; raises `Error` for a parameter that can't be changed."""
    current, changes = parameters(node), dict[str, str]()
    for raw_name, value in zip(arguments[::2], arguments[1::2], strict=True):
        requested_name, text = (
            raw_name.decode("latin-1").lower(),
            value.decode(errors="surrogateescape"),
        )
        name = _ALIASES.get(requested_name, requested_name)
        if name not in current:
            raise Error(
                "ERR Unknown option or number of arguments for CONFIG SET - "
                f"'{quote_for_error(raw_name)}'"
            )
        if name in changes:
            raise _config_set_error(requested_name, "duplicate parameter")
        is_changeable = name in CHANGEABLE or name in WITHOUT_EFFECT
        # An immutable parameter may be set to the value that it already has.
        if (
            not is_changeable
            and name.replace("-", "_") not in Encodings._fields
            and text != current[name]
        ):
            raise _config_set_error(requested_name, "can't set immutable config")
        changes[name] = text
    return changes


def _updated_settings(before: Settings, changes: Mapping[str, str]) -> Settings:
    values = _fields_as_parameters(before.option_values())
    for name, text in changes.items():
        if name in CHANGEABLE:
            try:
                Settings.parse({name: text})
            except ValueError as e:
                raise _config_set_error(name, str(e)) from e
            # Client classes that the new value omits keep their output buffer limits.
            values[name] = (
                text
                if name != LIMITS
                else format_output_limits(parse_output_limits(text, values[name]))
            )
    return replace(Settings.parse(values), thresholds=before.thresholds)


def _updated_encodings(before: Encodings, changes: Mapping[str, str]) -> Encodings:
    values = {}
    for name, text in changes.items():
        if (field := name.replace("-", "_")) in Encodings._fields:
            error_message = str(
                _config_set_error(name, "argument couldn't be parsed into an integer")
            )
            values[field] = integer(text.encode(errors="surrogateescape"), error_message)
            # A negative list-max-listpack-size selects a limit in bytes, as in Redis.
            if values[field] < 0 and not name.startswith("list"):
                raise _config_set_error(name, "argument must not be negative")
    return before._replace(**values)


def _config_set_error(name: str, why: str) -> Error:
    return Error(f"ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")


@COMMANDS.command("CONFIG|RESETSTAT", 2, _FLAGS)
def _config_resetstat(node: Node, session: Connection, command: Command) -> None:
    """Reset the statistics of INFO."""
    node.statistics.reset()
    session.reply(OK)


@COMMANDS.command("CONFIG|REWRITE", 2, _FLAGS)
def _config_rewrite(node: Node, session: Connection, command: Command) -> None:
    """Return an error: there is no configuration file."""
    session.reply(Error("ERR The server is running without a config file"))
