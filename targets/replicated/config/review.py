"""Asks whether a user's files would work without the things that the harness supplies or repairs.

A flag on the command line often overrides an address, protected mode or a login. Such findings are
therefore only remarks, except for a login when the files of servers and Sentinels are both known.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from harness.errors import UsageError
from harness.history.config_findings import ConfigFinding, Effect, Kind
from harness.history.record import SET_BY_OPTION, Setting
from harness.redis.binaries import find_server, version_of
from targets.replicated.config.base import Config
from targets.replicated.config.sentinel import SentinelConfig
from targets.replicated.config.server import ServerConfig
from targets.replicated.config.syntax import Directive
from targets.replicated.config.trial import refused_directives

_SENTINEL_COMMANDS: Final = ("INFO", "PING", "PUBLISH", "SLAVEOF", "SUBSCRIBE")
# Sentinels send these with SLAVEOF in one transaction, which any unknown command aborts. Without
# MULTI, the server executes the commands one by one.
_TRANSACTION_COMMANDS: Final = ("CLIENT", "CONFIG", "EXEC")
_REPLICA_COMMANDS: Final = ("PING", "PSYNC", "REPLCONF")
_LOOPBACK: Final = re.compile(r"-?(127(\.\d+){3}|::1|localhost)")
# A start-up script may substitute such a value.
_PLACEHOLDER: Final = re.compile(r"\$\{|\{\{|^(\$+\w+|<.*>|%.*%|__\w+__)$")


@dataclass(frozen=True, kw_only=True)
class Review:
    """What `harness init` needs to know about a user's files.

    Attributes:
        binary: The value for --binary; None for the default.
        problems: Why the test cannot run on this machine.
    """

    servers: ServerConfig
    binary: str | None
    findings: Sequence[ConfigFinding]
    problems: Sequence[str]

    @property
    def has_memory_limit(self) -> bool:
        return _is_memory_limit(self.servers.value("maxmemory") or "")


def try_server(servers: ServerConfig, kind: str, binary: str | None) -> list[str]:
    """Omit the optional settings that the installed server lacks, and return its other refusals."""
    try:
        path = find_server(kind, binary)
        servers.omit_unsupported(path, version_of(path))
    except UsageError as e:
        return [f"the file was not tried on a server: {e}"]
    return [
        f"{directive.origin}: the server refuses {directive.name} ({reason}), so the test will not "
        "start; correct this line, or set `binary` in the test file to the server that it is for"
        for directive, reason in refused_directives(path, servers.kept)
    ]


def review_replication(
    servers: ServerConfig, sentinels: SentinelConfig | None, never_promoted: Mapping[str, str]
) -> Iterator[ConfigFinding]:
    """Yield the findings that apply only if the servers' file is used on several nodes.

    Args:
        sentinels: None if the deployment has no Sentinels.
        never_promoted: The settings that exclude a replica from automatic failovers.
    """
    if servers.path is not None:
        yield from _renamed_commands(servers, sentinels)
        yield from _logins(servers, sentinels)
        yield from _reachability(servers, is_protected_by_default=not servers.is_for_container)
        yield from _excluded_replicas(servers, never_promoted)
    if sentinels is not None and sentinels.path is not None:
        yield from _reachability(sentinels, is_protected_by_default=False)


def review_single_server(servers: ServerConfig) -> Iterator[ConfigFinding]:
    """Yield a finding if a server without replicas accepts writes only because of an option."""
    line = servers.directives.get("min-replicas-to-write")
    if line and line.arguments != ("0",) and servers.value("min-replicas-to-write") == "0":
        yield ConfigFinding(
            kind=Kind.NEEDS_REPLICAS,
            origin=line.origin,
            text="with this min-replicas-to-write, a single server refuses every write, so the "
            "runs without replicas set it to 0",
            effect=Effect.REPAIR,
        )


def review_eviction(settings: Sequence[Setting]) -> Iterator[ConfigFinding]:
    """Yield a finding for each policy under which a full memory deletes keys."""
    if not any(each.name == "maxmemory" and _is_memory_limit(each.value) for each in settings):
        return
    for each in settings:
        policy = each.value.lower()
        if each.name != "maxmemory-policy" or not policy.startswith(("allkeys-", "volatile-")):
            continue
        is_volatile = policy.startswith("volatile-")
        keys = "keys with a TTL, such as locks and sessions," if is_volatile else "any key"
        yield ConfigFinding(
            kind=Kind.EVICTS_EXPIRING_KEYS if is_volatile else Kind.EVICTS_ANY_KEY,
            origin=each.origin,
            text=f"maxmemory-policy {policy} evicts {keys} when memory is full, without any "
            "fault; unless those keys are a cache, set noeviction, which refuses writes instead",
        )


def _is_memory_limit(maxmemory: str) -> bool:
    return re.match("0*[1-9]", maxmemory) is not None


def _renamed_commands(
    servers: ServerConfig, sentinels: SentinelConfig | None
) -> Iterator[ConfigFinding]:
    for command, renaming in (servers.renamed_commands | servers.disabled_commands).items():
        new_name, effect = renaming.arguments[1], Effect.REPAIR
        if command in _REPLICA_COMMANDS:
            consequence = "replicas send that command under its usual name"
        elif sentinels is None:
            other = {"REPLICAOF": "SLAVEOF", "SLAVEOF": "REPLICAOF"}.get(command, "")
            if new_name or servers.name_of_command(other) != "":
                continue
            consequence = f"without it and {other}, an operator cannot promote a replica"
        elif not _is_needed(command, sentinels, servers) or _can_send(sentinels, command, servers):
            continue
        elif new_name and sentinels.path is None:
            consequence = "your Sentinels cannot fail over unless `sentinel rename-command` has it"
        else:
            consequence = "your Sentinels lack that command, so they cannot fail over"
            effect = Effect.NO_FAILOVER
        action = f"{'renames' if new_name else 'disables'} {command}"
        if command in servers.disabled_commands:
            effect = Effect.REMARK  # the run shows the consequence itself
        else:
            action += ", and the harness restores it"
        yield ConfigFinding(
            kind=Kind.RENAMED_COMMAND,
            origin=renaming.origin,
            text=f"rename-command {action}; {consequence}",
            effect=effect,
        )


def _is_needed(command: str, sentinels: SentinelConfig, servers: ServerConfig) -> bool:
    if command in _TRANSACTION_COMMANDS:
        return servers.name_of_command("MULTI") == "MULTI" or _can_send(sentinels, "MULTI", servers)
    return command in _SENTINEL_COMMANDS


def _can_send(sentinels: SentinelConfig, command: str, servers: ServerConfig) -> bool:
    """Return whether the Sentinels know a name under which the servers accept a command."""
    mapping = sentinels.renamed_commands.get(command)
    # The Sentinels' client library recognizes a subscription only by its usual name.
    if mapping is None or command == "SUBSCRIBE":
        return False
    sent = mapping.arguments[-1]
    equivalents = ("SLAVEOF", "REPLICAOF") if command == "SLAVEOF" else (command,)
    names = [name for each in equivalents if (name := servers.name_of_command(each))]
    return sent.upper() in names or any(map(_PLACEHOLDER.search, (sent, *names)))


def _logins(servers: ServerConfig, sentinels: SentinelConfig | None) -> Iterator[ConfigFinding]:
    knows_both = sentinels is not None and sentinels.path is not None
    effect = Effect.NO_FAILOVER if knows_both else Effect.REMARK
    if servers.login is None:
        if (unwanted := _with_value(servers, "masterauth")) and not servers.lacks_users:
            yield ConfigFinding(
                kind=Kind.REPLICATION_LOGIN,
                origin=unwanted.origin,
                text="the file has masterauth but requires no login; unless a flag sets "
                "requirepass, the primary rejects that login, so a node that uses this file "
                "cannot be a replica",
                effect=effect,
            )
        return
    required = servers.login.origin
    if problem := _login_problem(servers, servers, "masterauth", "masteruser"):
        yield ConfigFinding(
            kind=Kind.REPLICATION_LOGIN,
            origin=required,
            text=f"the servers require a login, but {problem}; the harness supplies the login, "
            "without which a node that uses this file cannot be a replica",
            effect=effect,
        )
    if sentinels is None:
        return
    if not knows_both:
        yield ConfigFinding(
            kind=Kind.SENTINEL_LOGIN,
            origin=required,
            text="the harness gives this login to its Sentinels; yours cannot fail over without "
            "`sentinel auth-pass` (pass their file with --sentinel-config to check)",
        )
    elif problem := _login_problem(servers, sentinels, "sentinel auth-pass", "sentinel auth-user"):
        yield ConfigFinding(
            kind=Kind.SENTINEL_LOGIN,
            origin=required,
            text=f"the servers require a login, but {problem}; the harness supplies the login, "
            "without which your Sentinels cannot fail over",
            effect=effect,
        )


def _login_problem(
    servers: ServerConfig, client: Config, password_name: str, user_name: str
) -> str | None:
    """Return why replicas or Sentinels cannot log in; None if they can, or if that is unknown."""
    if (password := _with_value(client, password_name)) is None:
        return f"{client.path} has no `{password_name}`"
    named = _with_value(client, user_name)
    name = "default" if named is None else named.arguments[-1]
    sent = password.arguments[-1]
    if _PLACEHOLDER.search(name):
        return None
    if (user := servers.users.get(name)) is not None:
        rules = user.arguments[1:]
        if "on" not in map(str.lower, rules):
            advice = "" if named else f", and {client.path} has no `{user_name}`"
            return f"the user in {user.origin} is off{advice}"
        if "nopass" in rules:
            return None
        accepted = [rule[1:] for rule in rules if rule.startswith((">", "#"))]
    elif named is not None and name != "default":
        return (
            None if servers.lacks_users else f"`{user_name}` ({named.origin}) names no known user"
        )
    else:
        assert servers.login is not None
        accepted = [servers.login.arguments[-1]]
    digest = hashlib.sha256(sent.encode(errors="surrogateescape")).hexdigest()
    if {sent, digest}.intersection(accepted) or any(map(_PLACEHOLDER.search, (sent, *accepted))):
        return None
    return f"`{password_name}` ({password.origin}) has another password"


def _with_value(config: Config, name: str) -> Directive | None:
    directive = config.directives.get(name)
    return directive if directive is not None and any(directive.arguments[-1:]) else None


def _reachability(config: Config, *, is_protected_by_default: bool) -> Iterator[ConfigFinding]:
    """Yield the reasons for which the processes refuse their peers on other hosts."""
    assert config.path is not None
    unless = "unless a flag overrides that, nodes on other hosts cannot connect"
    bind = config.directives.get("bind")
    if bind is not None and all(_LOOPBACK.fullmatch(each) for each in bind.arguments):
        yield ConfigFinding(
            kind=Kind.BOUND_ADDRESS,
            origin=bind.origin,
            text=f"the file binds only to loopback, and the harness replaces it; {unless}",
        )
    port = config.directives.get("port")
    if port is not None and port.arguments == ("0",) and "tls-port" not in config.directives:
        yield ConfigFinding(
            kind=Kind.BOUND_ADDRESS,
            origin=port.origin,
            text="the file turns TCP off, and the harness turns it on; unless a flag overrides "
            "that, no other node can connect",
        )
    mode = _with_value(config, "protected-mode")
    is_protected = mode.arguments[0].lower() == "yes" if mode else is_protected_by_default
    has_login = _with_value(config, "requirepass") or "user" in config.directives
    if is_protected and not has_login and "aclfile" not in config.directives:
        yield ConfigFinding(
            kind=Kind.PROTECTED_MODE,
            origin=mode.origin if mode else config.path,
            text=f"protected mode is on without a password, and the harness turns it off; {unless}"
            + ("" if mode else " (the official container images turn it off too)"),
        )


def _excluded_replicas(
    servers: ServerConfig, never_promoted: Mapping[str, str]
) -> Iterator[ConfigFinding]:
    for name, value in never_promoted.items():
        setting = servers.settings.get(name)
        if setting and setting.value.lower() == value and setting.origin != SET_BY_OPTION:
            yield ConfigFinding(
                kind=Kind.NEVER_PROMOTED,
                origin=setting.origin,
                text=f"every node receives `{name} {value}`, which prevents automatic failovers; "
                "pass the file of a node that may become the primary",
            )
