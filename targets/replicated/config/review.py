"""Asks whether a user's files would work without the things that the harness supplies or repairs.

A flag on the command line often overrides a login. Such findings are therefore only remarks, unless
the files of servers and Sentinels are both known.
"""

import hashlib
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from harness.errors import UsageError
from harness.history.record import SET_BY_OPTION, Setting
from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from harness.inputs.safe_steps import with_safe_steps
from harness.redis.binaries import find_server, version_of
from targets.replicated.config import review_replaced
from targets.replicated.config.base import Config
from targets.replicated.config.directives import is_placeholder, shown_name
from targets.replicated.config.sentinel import SentinelConfig
from targets.replicated.config.server import ServerConfig
from targets.replicated.config.trial import refused_directives

_SENTINEL_COMMANDS: Final = ("INFO", "PING", "PUBLISH", "SLAVEOF", "SUBSCRIBE")
# Sentinels send these with SLAVEOF in one transaction, which any unknown command aborts. Without
# MULTI, the server executes the commands one by one.
_TRANSACTION_COMMANDS: Final = ("CLIENT", "CONFIG", "EXEC")
_EVICTING_POLICY: Final = re.compile("(allkeys|volatile)-(lru|lfu|lrm|random|ttl)")
_REPLICA_COMMANDS: Final = ("PING", "PSYNC", "REPLCONF")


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
        f"{directive.origin}: the server refuses {shown_name(directive)} ({reason}), so the test "
        "will not start; correct this line, or set `binary` in the test file to the server that it "
        "is for"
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
    deployment = servers.deployment
    if servers.path is not None:
        has_peers = deployment is not None and bool(deployment.replicas or deployment.sentinels)
        yield from review_replaced.review_reachability(servers, has_peers=has_peers)
        of_any_node = [*renamed_commands(servers, sentinels)]
        of_any_node += _excluded_replicas(servers, never_promoted)
        if deployment is not None and deployment.replicas:  # these have their own settings
            yield from without_proof(of_any_node)
        else:
            yield from of_any_node
            yield from _replication_login(servers, sentinels)
    # The Sentinels of a Compose file are reviewed one by one.
    if sentinels is None or (sentinels.member is not None and sentinels.path == servers.path):
        return
    if sentinels.path is not None or not (deployment and deployment.sentinels):
        yield from sentinel_login(servers, sentinels)
    if sentinels.path is not None:
        yield from review_replaced.review_start(sentinels, Effect.NO_FAILOVER)
        yield from review_replaced.review_sentinel(sentinels)
        yield from review_replaced.review_reachability(sentinels, has_peers=False)


def without_proof(findings: Iterable[ConfigFinding]) -> Iterator[ConfigFinding]:
    """Yield the findings about a process without which the others can still fail over."""
    for each in findings:
        yield replace(each, effect=Effect.REPAIR) if each.effect == Effect.NO_FAILOVER else each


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
        if each.name != "maxmemory-policy" or not _EVICTING_POLICY.fullmatch(policy):
            continue
        is_volatile = policy.startswith("volatile-")
        keys = "keys with a TTL, such as locks and sessions," if is_volatile else "any key"
        yield ConfigFinding(
            kind=Kind.EVICTS_EXPIRING_KEYS if is_volatile else Kind.EVICTS_ANY_KEY,
            origin=each.origin,
            text=with_safe_steps(
                f"maxmemory-policy {policy} evicts {keys} when memory is full, without any fault; "
                "unless those keys are a cache, set noeviction, which refuses writes instead",
                {"maxmemory-policy": "noeviction"},
            ),
        )


def _is_memory_limit(maxmemory: str) -> bool:
    return re.match("0*[1-9]", maxmemory) is not None


def renamed_commands(
    servers: ServerConfig, sentinels: SentinelConfig | None
) -> Iterator[ConfigFinding]:
    for command, renaming in (servers.renamed_commands | servers.disabled_commands).items():
        new_name, effect = renaming.arguments[1], Effect.REPAIR
        if command in _REPLICA_COMMANDS:
            consequence = "replicas send that command under its usual name"
        elif sentinels is None:
            other = {"REPLICAOF": "SLAVEOF", "SLAVEOF": "REPLICAOF"}.get(command, "")
            if new_name or not other or servers.name_of_command(other) != "":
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
    return sent.upper() in names or any(map(is_placeholder, (sent, *names)))


def _replication_login(
    servers: ServerConfig, sentinels: SentinelConfig | None
) -> Iterator[ConfigFinding]:
    knows_both = sentinels is not None and sentinels.path is not None
    effect = Effect.NO_FAILOVER if knows_both else Effect.REMARK
    if servers.login is None:
        if (unwanted := servers.with_value("masterauth")) and not servers.lacks_users:
            yield ConfigFinding(
                kind=Kind.REPLICATION_LOGIN,
                origin=unwanted.origin,
                text="the file has masterauth but requires no login; unless a flag sets "
                "requirepass, the primary rejects that login, so a node that uses this file "
                "cannot be a replica",
                effect=effect,
            )
    elif problem := _login_problem(servers, servers, "masterauth", "masteruser"):
        yield ConfigFinding(
            kind=Kind.REPLICATION_LOGIN,
            origin=servers.login.origin,
            text=f"the servers require a login, but {problem}; the harness supplies the login, "
            "without which a node that uses this file cannot be a replica",
            effect=effect,
        )


def replication_problem(primary: ServerConfig, replica: ServerConfig) -> str | None:
    """Return why a service cannot log in to another as its replica; None if it may."""
    if primary.login is not None:
        problem = _login_problem(primary, replica, "masterauth", "masteruser")
        return problem and f"{primary.label} requires a login, but {problem}"
    password = replica.with_value("masterauth")
    if password is None or primary.lacks_users or is_placeholder(password.arguments[-1]):
        return None
    return f"{primary.label} has no password, but {replica.label} sends `masterauth`"


def sentinel_login(servers: ServerConfig, sentinels: SentinelConfig) -> Iterator[ConfigFinding]:
    """Yield a finding if the Sentinels may be unable to log in to the servers."""
    if servers.login is None:
        return
    if sentinels.path is None:
        yield ConfigFinding(
            kind=Kind.SENTINEL_LOGIN,
            origin=servers.login.origin,
            text="the harness gives this login to its Sentinels; yours cannot fail over without "
            "`sentinel auth-pass` (pass their file with --sentinel-config to check)",
        )
    elif problem := _login_problem(servers, sentinels, "sentinel auth-pass", "sentinel auth-user"):
        yield ConfigFinding(
            kind=Kind.SENTINEL_LOGIN,
            origin=servers.login.origin,
            text=f"the servers require a login, but {problem}; the harness supplies the login, "
            "without which your Sentinels cannot fail over",
            effect=review_replaced.proven(sentinels, Effect.NO_FAILOVER),
        )


def _login_problem(
    servers: ServerConfig, client: Config, password_name: str, user_name: str
) -> str | None:
    """Return why replicas or Sentinels cannot log in; None if they can, or if that is unknown."""
    if (password := client.with_value(password_name)) is None:
        return f"{client.label} has no `{password_name}`"
    named = client.with_value(user_name)
    name = "default" if named is None else named.arguments[-1]
    sent = password.arguments[-1]
    if is_placeholder(name):
        return None
    if (user := servers.users.get(name)) is not None:
        rules = user.arguments[1:]
        if "on" not in map(str.lower, rules):
            advice = "" if named else f", and {client.label} has no `{user_name}`"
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
    if {sent, digest}.intersection(accepted) or any(map(is_placeholder, (sent, *accepted))):
        return None
    return f"`{password_name}` ({password.origin}) has another password"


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
