"""Vanilla Redis and Valkey: primaries with replicas, without Sentinel or Cluster.

Servers run with their own defaults except for `SHORT_RUN_SETTINGS`; for example, the default 5 s
delay before a full sync would keep a replica offline for most of a short run. --option overrides
these settings. Persistence is off unless requested, so a killed primary restarts empty. The verdict
then explains that the settings allow this (`volatile`), because such data loss is not a database
bug. With --config, the user's file takes the place of these settings.
"""

import asyncio
import math
import os
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path, PurePath
from typing import Any

from harness.db import TargetOptions
from harness.environments.protocol import (
    Environment,
    KnowsVersions,
    ProcessSpec,
    Remote,
    SimulatesBinaries,
    peer_address,
    runs_models,
)
from harness.errors import EnvironmentFailed, UsageError
from harness.history.events import Evicted
from harness.history.record import SET_BY_OPTION, RunRecord, Setting, TargetInfo
from harness.history.schema.config_findings import ConfigFinding, Effect
from harness.host import Address
from harness.inputs.credentials import SIMULATED_PASSWORD, Credentials
from harness.redis.binaries import find_server, stand_in_notice, version_of
from harness.redis.info import parse_info_fields
from harness.redis.requirements import missing_among
from harness.redis.version import Version
from targets.control import POLL_S, ControlPath, suppress_unless_refused
from targets.replicated import guarantees, search_space, simulation
from targets.replicated.attached import RECONNECT_S
from targets.replicated.binaries import NodeBinaries, needs_enable_debug_command
from targets.replicated.command import CustomCommandTarget
from targets.replicated.config import review, review_replaced, review_roles
from targets.replicated.config.base import hash_of_files
from targets.replicated.config.bug_exposure import exposed_bugs
from targets.replicated.config.directives import canonical_name
from targets.replicated.config.sentinel import SentinelConfig
from targets.replicated.config.server import REQUIRED_SETTINGS, ServerConfig
from targets.replicated.config.syntax import quote_argument
from targets.replicated.discovery import discover_replicas
from targets.replicated.observed_settings import ObservedDatabase
from targets.replicated.plain_servers import PlainReplication, can_describe
from targets.replicated.replication_state import query_replication_info
from targets.replicated.suitability import lacks_replication_login, permits


class EvictionCounter:
    """Counts the keys that servers evict under their `maxmemory-policy` during a run."""

    def __init__(self, control: ControlPath, nodes: Sequence[str]) -> None:
        self._control = control
        self._nodes = nodes
        self._baseline: dict[str, int] = {}
        self._before_faults: list[Evicted] = []

    async def record_baseline(self) -> None:
        self._baseline = {
            node: count for node in self._nodes if (count := await self._query_evicted_keys(node))
        }

    async def count_before_fault(self) -> None:
        """Remember that keys were evicted, because a restart resets the counter."""
        self._before_faults = self._before_faults or await self.evictions_since_baseline()

    async def evictions_since_baseline(self) -> list[Evicted]:
        """Return an eviction event for each node that has evicted keys since `record_baseline`."""
        events = []
        for node in self._nodes:
            current, before = await self._query_evicted_keys(node), self._baseline.get(node, 0)
            # A lower count means that the server has restarted and counts from 0 again.
            keys = current - before if current >= before else current
            if keys:
                events.append(
                    Evicted(node=node, keys=keys, policy=await self._query_eviction_policy(node))
                )
        return events or self._before_faults

    async def _query_evicted_keys(self, node: str) -> int:
        text = (await self._query_info_section(node, "stats")).get("evicted_keys", "")
        return int(text) if text.isdecimal() else 0

    async def _query_eviction_policy(self, node: str) -> str:
        return (await self._query_info_section(node, "memory")).get("maxmemory_policy", "unknown")

    async def _query_info_section(self, node: str, section: str) -> dict[str, str]:
        """Return a section of INFO; empty if the server does not reply."""
        try:
            return parse_info_fields(await self._control.ask(node, "INFO", section, timeout_s=1.0))
        except EnvironmentFailed:
            return {}


# Defaults that suit runs of seconds: short delays in replication, no snapshots, no AOF.
SHORT_RUN_SETTINGS = {
    "save": "",
    "appendonly": "no",
    **REQUIRED_SETTINGS,
    "repl-diskless-sync": "yes",
    "repl-diskless-sync-delay": "0",
    "repl-ping-replica-period": "1",
    "repl-backlog-size": "16mb",
    "min-replicas-max-lag": "2",
}
HOLD_MARGIN_S = 3  # how long clients see the effect of a timeout before the fault is healed
ACL_USER = "harness"
PLANNED_FAILOVER_TIMEOUT_S = 5.0  # time allowed for the replica to catch up in a planned failover
ATTACHED_CLOCK_ERROR_MS = 1000  # assumed for attached servers, whose clocks are unchecked
RESERVED_OPTIONS = frozenset(
    {
        "port",
        "bind",
        "dir",
        "daemonize",
        "logfile",
        "pidfile",
        "cluster-config-file",
        "replicaof",
        "replica-announce-ip",
        "replica-announce-port",
        "requirepass",
        "masterauth",
        "unixsocket",
    }
)


class Vanilla(ObservedDatabase):
    """A target that runs a Redis or Valkey binary, with settings that suit short runs."""

    name = "redis"
    kind = "redis"  # the product and its minimum version, if any; see `find_server`
    hunting = guarantees.HUNTING
    hunting_for = staticmethod(search_space.replication)
    creates_user = True
    runs_binary = True
    calls_libc = True
    config_flags: Sequence[str] = ("--config",)
    data_files = "*.aof|*.rdb|*.manifest"
    sentinel_config: SentinelConfig | None = None
    _has_redis_info = True
    _never_promoted: Mapping[str, str] = {}  # settings that exclude a replica from elections
    promise_under = staticmethod(guarantees.promise_under)
    settings: Mapping[str, str] = {
        "upgrade-to": "comma-separated server binaries that the `upgrade` fault switches to, in "
        "order",
        "acl": "yes: clients and replicas log in as an ACL user with a generated password, as with "
        "--user [no]",
        "NAME": "any redis.conf directive and its value, except addresses, directories and "
        "passwords, which the harness sets",
    }
    alarms = (
        "BUG REPORT START",
        "crashed by signal",
        "ASSERTION FAILED",
        "Out Of Memory allocating",
    )

    # Log messages from the Redis and Valkey sources that indicate corruption. RDB files are renamed
    # only when complete, and are checked only after a failed load. A truncated AOF or replication
    # stream is not corruption, because a killed server leaves those behind.
    damage = (
        "Checking RDB file",
        "Wrong RDB checksum",
        "found in RDB file",  # such as a duplicate key; the server exits with a bug report
        "FATAL AOF MANIFEST FILE ERROR",
        "Bad file format reading the append only file",
        "' reading the append only file",  # follows the name of an unknown command
        "Error reading the append only file",  # Valkey 9's wording
        # A replica that cannot parse its stream resynchronizes, which erases all other evidence.
        "stream corruption? Closing the",
        "to its master: 'Protocol error",
        "to its primary: 'Protocol error",
    )

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        super().__init__(env, options)
        if runs_models(env):
            raise UsageError(
                f"target {self.name} runs a real server binary, and this environment runs only "
                "Python models; use --env simulated or --env local"
            )
        directives = dict(options.options)
        upgrade_paths = directives.pop("upgrade-to", "")
        acl = directives.pop("acl", "no")
        reserved = sorted(name for name in directives if canonical_name(name) in RESERVED_OPTIONS)
        if reserved:
            raise UsageError(
                f"--option {reserved[0]} cannot be changed, because the harness sets it"
            )
        self.config = self.read_config(replace(options, options=directives))
        self._complete_credentials(acl)
        self._user_rules = self.config.arguments.pop("user", [])
        if options.config is not None:
            self._sync_delay_s = self.config.sync_delay_s * (len(env.nodes) - 1)  # as in a chain
        relinks_s = self.config.number("repl-timeout", 60) + RECONNECT_S + self._sync_delay_s
        self.relinks_ms = 1000 * relinks_s
        self._binaries: NodeBinaries | None = None
        if isinstance(self.starter, Remote):
            if not self.starter.shared_files and (upgrade_paths or "=" in (options.binary or "")):
                raise UsageError(f"--env {env.name} requires the same server binary on all nodes")
            program = self.starter.program
            self._binaries = NodeBinaries(
                options.binary,
                upgrade_paths,
                env.nodes,
                lambda path: PurePath(program(self.kind, path)),
            )
        elif self.starter is not None:
            self._binaries = NodeBinaries(
                options.binary, upgrade_paths, env.nodes, partial(find_server, self.kind)
            )
            self.version = version_of(Path(self._binary_for(env.nodes[0])))
            found, minimum = Version.parse(self.version), self.kind.partition("-")[2]
            if found.kind == "redis" and not found.is_at_least(minimum):
                raise UsageError(
                    f"target {self.name} requires Redis {minimum} or later, but found "
                    f"{self.version}"
                )
            for binary, version in self._binaries.versions().items():
                self.config.omit_unsupported(Path(binary), version)
                if isinstance(env, SimulatesBinaries):
                    simulation.require_supported_settings(self.config, version)
                    env.admit_binary(Path(binary), version)
        elif options.options or options.binary:
            raise UsageError("--option and --binary apply only to servers that the harness starts")
        else:
            self.clock_error_ms = ATTACHED_CLOCK_ERROR_MS
        self._evictions = EvictionCounter(self.control, env.nodes)

    @classmethod
    def read_config(cls, options: TargetOptions) -> ServerConfig:
        """Return the servers' settings. Raises `UsageError`."""
        config = ServerConfig(options, SHORT_RUN_SETTINGS)
        mode = config.settings.get("cluster-enabled")
        if mode and mode.value.lower() == "yes" and mode.origin != SET_BY_OPTION:
            raise UsageError(
                f"{mode.origin}: this file is for a cluster; pass --target cluster to `harness "
                "run`, or remove this line from a copy"
            )
        return config

    @classmethod
    def _plain_servers(
        cls, kind: type[PlainReplication], record: RunRecord
    ) -> PlainReplication | None:
        """Return a run's servers for its reproduction page; see `history.by_hand`."""
        if not can_describe(record):
            return None
        # An empty file leaves the settings that the harness adds to every file.
        file = os.devnull if "config" in record.target.config_files else None
        arguments = cls.read_config(TargetOptions(config=file)).arguments
        return kind(record, arguments, cls.settings)

    @classmethod
    def read_sentinel_config(cls, options: TargetOptions) -> SentinelConfig | None:
        """Return the Sentinels' settings, if the target has Sentinels. Raises `UsageError`."""
        return None

    @classmethod
    def is_for_cluster(cls, options: TargetOptions) -> bool:
        """Return whether a user's file enables cluster mode. Raises `UsageError`."""
        return (ServerConfig(options).value("cluster-enabled") or "").lower() == "yes"

    @classmethod
    def review_config(cls, options: TargetOptions, nodes: int) -> review.Review:
        """Review a user's files and try them on a server, without a run. Raises `UsageError`."""
        servers, sentinels = cls.read_config(options), cls.read_sentinel_config(options)
        binary = "valkey-server" if servers.is_for_valkey else None
        problems = review.try_server(servers, cls.kind, binary)
        findings = cls._findings(servers, sentinels, nodes, [*servers.settings.values()])
        return review.Review(servers=servers, binary=binary, findings=findings, problems=problems)

    @classmethod
    def _findings(
        cls,
        servers: ServerConfig,
        sentinels: SentinelConfig | None,
        nodes: int,
        settings: Sequence[Setting],
    ) -> list[ConfigFinding]:
        findings, deployment = [*servers.findings], servers.deployment
        findings += review_replaced.review_start(servers, Effect.UNDECIDED)
        findings += review_replaced.review_disk(servers)
        if nodes > 1:
            findings += review.review_replication(servers, sentinels, cls._never_promoted)
        else:
            findings += review.review_single_server(servers)
        if deployment is not None:
            findings += review_roles.review_topology(servers, deployment, sentinels, nodes)
        if deployment is not None and nodes > 1:
            findings += review_roles.review_replicas(
                servers, deployment, sentinels, cls._never_promoted
            )
        if sentinels is not None and deployment and sentinels.path in (None, servers.path):
            findings += review_roles.review_sentinels(servers, deployment, sentinels)
        elif sentinels is not None:
            findings += sentinels.findings
        findings += review.review_eviction(settings)
        return sorted(dict.fromkeys(findings), key=lambda each: each.effect == Effect.REMARK)

    @classmethod
    def configured_hold_s(cls, options: TargetOptions) -> float:
        """Return how long a fault must last to outlast the configured timeouts, or 0."""
        failover_s = math.ceil(cls._configured_failover_ms(options) / 1000)
        longest_s = max(failover_s, cls.read_config(options).isolated_writes_s)
        return float(longest_s + HOLD_MARGIN_S) if longest_s else 0

    @classmethod
    def _configured_failover_ms(cls, options: TargetOptions) -> int:
        return 0

    def _complete_credentials(self, acl: str) -> None:
        """Generate the user name and password that the started servers need, if any."""
        if acl not in ("yes", "no"):
            raise UsageError(f"--option acl={acl}: expected yes or no")
        if self.starter is None:
            return
        given = self.options.credentials
        user = given.username or (ACL_USER if acl == "yes" else None)
        # Other machines may reach remote servers.
        if user or self.config.has_password or isinstance(self.starter, Remote):
            generated = SIMULATED_PASSWORD if self.env.simulated else secrets.token_hex(16)
            login = replace(given, username=user, password=given.password or generated)
            self.options = replace(self.options, credentials=login)
            self.control = ControlPath(self.env, login)

    def spec(self, node: str) -> ProcessSpec:
        """Return how to start a node in its current role, as primary or as replica."""
        assert self.starter is not None
        text = self._config_text()
        files = {"password.conf": text.encode()} if text else {}
        data = self.starter.data_dir(node)
        argv = [str(self._binary_for(node)), *(f"{data}/{name}" for name in files)]
        settings = self._config_directives(node)
        self.config.list_forced(settings)
        for name, arguments in settings.items():
            argv += [f"--{name}", *arguments]
        return ProcessSpec(name=node, node=node, argv=argv, files=files)

    def _binary_for(self, process: str) -> PurePath:
        """Return the server binary that a process runs."""
        assert self._binaries is not None
        return self._binaries.binary_for(process)

    @property
    def upgradable(self) -> Sequence[str]:
        can = self._binaries is not None and self._binaries.can_upgrade
        return list(self.env.nodes) if can else []

    def upgrade(self) -> str:
        assert self._binaries is not None
        binary = self._binaries.upgrade()
        is_local = not isinstance(self.starter, Remote)
        return self._binaries.version(self.env.nodes[0]) if is_local else str(binary)

    def why_addresses_are_fixed(self) -> str | None:
        return None

    async def restart_at_new_address(self, node: str) -> None:
        """Start a node, and point its replicas at its new address, as an operator would."""
        if await self.env.state(node) == "dead":
            await self.restart(node)
        await self.repoint([other for other in self.env.nodes if self.followed_by(other) == node])

    def _config_directives(self, node: str) -> dict[str, list[str]]:
        """Return a server's configuration directives, each with its arguments."""
        assert self.starter is not None
        host, port = self.env.control_address(node)
        announced_host, announced_port = self._announced_address(node)
        settings: dict[str, list[str]] = {
            **self._enable_debug_directive(node),
            **self.config.arguments,
            **self._simulation_directives(),
            "bind": [host],
            "port": [str(port)],
            "dir": [self.starter.data_dir(node)],
            "replica-announce-ip": [announced_host],
            "replica-announce-port": [str(announced_port)],
        }
        followed = self.followed_by(node)
        if followed is not None and followed != node:
            address = self.env.address(followed, seen_from=node)
            settings["replicaof"] = [str(part) for part in address]
        return settings

    def _simulation_directives(self) -> Mapping[str, list[str]]:
        return simulation.FORCED_SETTINGS if self.env.simulated else {}

    def _enable_debug_directive(self, node: str) -> dict[str, list[str]]:
        """Return the directive that enables DEBUG, which faults use, on Redis 7.0 and later.

        A server that other machines can reach is protected by a password.
        """
        assert self._binaries is not None
        remote = self.starter if isinstance(self.starter, Remote) else None
        if isinstance(self.env, KnowsVersions):
            version = self.env.version_at(node)
        else:
            version = self._binaries.version(node) if remote is None or remote.shared_files else ""
        if not needs_enable_debug_command(version):  # older versions reject the directive
            return {}
        return {"enable-debug-command": ["yes" if remote or self.env.simulated else "local"]}

    def _announced_address(self, process: str) -> Address:
        """Return the address that a process announces to the others."""
        return self.env.address(process, seen_from=process)

    def _node_at(self, address: Address) -> str | None:
        """Return the node that announces an address."""
        if self._attached is not None:
            return self._attached.addresses.node_at(address)
        return next((n for n in self.env.nodes if self._announced_address(n) == address), None)

    def _config_text(self) -> str:
        """Return the servers' file: the directives from --config, the password and the users.

        All local users could see a password on the command line. A user there would also be a
        duplicate once a Sentinel has made the server rewrite its file.
        """
        login, lines = self.options.credentials, [each.line for each in self.config.kept]
        lines += self._login_directives(self._user_rules, self.config.login_rules)
        if login.password:
            lines.append(f"masterauth {quote_argument(login.password)}")
            self.config.list_forced(("requirepass", "masterauth"))
        if login.username:
            lines.append(f"masteruser {quote_argument(login.username)}")
            self.config.list_forced(("masteruser",))
        return "".join(f"{line}\n" for line in lines)

    def _login_directives(
        self, given: Sequence[str] = (), permissions: Sequence[str] | None = None
    ) -> list[str]:
        """Return the lines that make a server or Sentinel require the run's credentials.

        Args:
            given: The arguments of a further `user` directive. If it names the run's user, its
                rules restrict that user.
            permissions: The ACL rules of the run's user; None for all permissions.
        """
        login = self.options.credentials
        users: dict[str, list[str]] = {}
        if login.username:
            granted = ("~*", "&*", "+@all") if permissions is None else permissions
            users[login.username] = [*granted, "on", f">{login.password}"]
        if given:
            users.setdefault(given[0], []).extend(given[1:])
        lines = [f"requirepass {quote_argument(login.password)}"] if login.password else []
        for name, rules in users.items():
            lines.append(" ".join(["user", *map(quote_argument, (name, *rules))]))
        return lines

    async def ask(self, node: str, *command: Any, timeout_s: float = 2.0) -> Any:
        """Send a command to a node over the harness's admin connection; return the reply."""
        return await self.control.ask(node, *command, timeout_s=timeout_s)

    async def start(self) -> None:
        with self.config.locating_refusals():
            await super().start()
        await self._record_initial_state()

    async def count_evictions(self) -> None:
        if any(each.name == "maxmemory" and each.value != "0" for each in self.settings_in_force()):
            await self._evictions.count_before_fault()

    async def evicted(self) -> list[Evicted]:
        return await self._evictions.evictions_since_baseline()

    async def _record_initial_state(self) -> None:
        """Record the initial eviction counts and settings."""
        await self._evictions.record_baseline()
        await self.observe_settings()

    async def refused_faults(self) -> set[str]:
        """Return the failover faults that the harness may be unable to inject or to undo."""
        is_permitted = (
            len(self.env.nodes) > 1
            and not (self._attached and self._attached.duplicates)
            and await self._permits_failover()
            and not await lacks_replication_login(self.control, self.env.nodes)
        )
        return set() if is_permitted else {"failover", "server-failover"}

    async def _permits_failover(self) -> bool:
        return await self._permits("FAILOVER", "REPLICAOF", "CLIENT LIST")

    async def _permits(self, *commands: str) -> bool:
        names = " ".join(each.replace(" ", "|") for each in commands)
        if missing_among(f"MULTI {names}", self.missing_commands):
            return False
        return await permits(self.control, self.env.nodes, *commands)

    @property
    def saves_at_shutdown(self) -> bool:
        """Whether every server syncs its append-only file or saves a snapshot on SIGTERM."""
        return self._all_save_on_sigterm()

    def configured_settings(self) -> Sequence[Setting]:
        return [*self.config.settings.values()] if self.starter is not None else ()

    def describe(self) -> TargetInfo:
        notice = stand_in_notice(self.kind, self.options.binary, self.version)
        settings, sentinels = self.settings_in_force(), self.sentinel_config
        configs = [self.config] if sentinels is None else [self.config, sentinels]
        findings = self._findings(self.config, sentinels, len(self.env.nodes), settings)
        if self.config.path is not None:
            rules = self.config.users["default"].arguments if "default" in self.config.users else ()
            in_force = self.config.settings | {each.name: each for each in settings}
            findings += exposed_bugs(self.version, in_force, is_default_user_off="off" in rules)
        files = {} if self.config.path is None else {"config": self.config.effective_text()}
        if sentinels is not None and sentinels.path is not None:
            files["sentinel_config"] = sentinels.effective_text()
        return TargetInfo(
            target=self.name,
            version=self.version,
            stand_in=notice if self._binaries else "",
            binary=self._binary_for(self.env.nodes[0]).name if self._binaries else None,
            options=dict(self.options.options),
            settings=settings,
            config_sha256=hash_of_files(*configs),
            config_files=files,
            replaced=[each for config in configs for each in config.replacements],
            findings=findings,
            warnings=[*map(str, findings), *self._reported.warnings()],
            clock_error_ms=self.clock_error_ms
            if self.starter is not None
            else ATTACHED_CLOCK_ERROR_MS,
        )


class Redis(Vanilla):
    """A Redis primary with replicas (`redis-server` or a compatible server). With `--command`, any
    RESP server: one node needs only GET and SET, and replicas need ROLE."""

    by_command = CustomCommandTarget
    by_sentinels = "sentinel"
    settings = {
        "chained": "yes: use chained replication, in which each replica after the first "
        "replicates from the previous replica [no]",
        **Vanilla.settings,
    }

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        given = dict(options.options)
        chained = given.pop("chained", "no")
        if chained not in ("yes", "no"):
            raise UsageError(f"--option chained={chained}: expected yes or no")
        super().__init__(env, replace(options, options=given))
        self.chained = chained == "yes"
        # Running servers that lack FAILOVER may still fail over through their Sentinels.
        if self.starter is not None or "FAILOVER" in options.without:
            self.fault_commands = {**self.fault_commands, "server-failover": "INFO ROLE FAILOVER"}

    @classmethod
    def plain_servers(cls, record: RunRecord) -> PlainReplication | None:
        return cls._plain_servers(PlainReplication, record)

    @classmethod
    def nodes_behind(cls, given: Sequence[Address], credentials: Credentials) -> list[Address]:
        return discover_replicas(given, credentials)

    async def hand_over(self, node: str) -> dict[str, Any]:
        """Perform a planned failover with FAILOVER (Redis 6.2 and later).

        The primary pauses writes until the replica has caught up.
        """
        shard = self._known.current.of_node(node)
        if shard is None or shard.primary in (None, node):
            raise EnvironmentFailed(f"{node} is not a replica of a known primary")
        self._require_distinct_nodes()
        old = shard.primary
        assert old is not None
        host, port = peer_address(self.env, node)
        self._unconfirmed.setdefault(old)
        with suppress_unless_refused(), self.promoting(node):
            await self.control.ask(
                old,
                "FAILOVER",
                "TO",
                host,
                port,
                "TIMEOUT",
                round(PLANNED_FAILOVER_TIMEOUT_S * 1000),
            )
        deadline = self.env.now() + int(2 * PLANNED_FAILOVER_TIMEOUT_S * 1e9)
        while not await self.control.is_primary(node):
            state = (await query_replication_info(self.control, old)).get("master_failover_state")
            if state == "no-failover" and await self.control.is_primary(old):
                self._unconfirmed.pop(old, None)
                raise EnvironmentFailed(
                    f"{old} aborted the planned failover, and remains the primary"
                )
            if self.env.now() > deadline:
                raise EnvironmentFailed(f"the planned failover from {old} to {node} timed out")
            await asyncio.sleep(POLL_S)
        self._unconfirmed.pop(old, None)
        self._record_promotion(shard, node)
        # Repoint the old primary too: FAILOVER connected it to the new primary's admin address,
        # which bypasses network faults.
        await self.repoint(shard.nodes)
        node_info = await query_replication_info(self.control, node)
        return {
            "old": old,
            "new": node,
            "new_offset": node_info.get("second_repl_offset"),
            "continues": node_info.get("master_replid2"),
        }


class Valkey(Redis):
    """A Valkey primary with replicas (`valkey-server`)."""

    name = "valkey"
    kind = "valkey"
    hunting = guarantees.VALKEY_HUNTING
    hunting_for = staticmethod(search_space.replication)

    @classmethod
    def plain_servers(cls, record: RunRecord) -> PlainReplication | None:
        return cls._plain_servers(PlainReplication, record)
