"""A primary with replicas, and Sentinels that perform failovers.

The harness learns the primary from the Sentinels, as clients do. The newest configuration epoch
wins, because a partitioned Sentinel still reports the old primary. The role that a server reports
for itself is not trusted: a replaced primary is demoted only seconds later.

`sentinel_starting.py` configures the processes that the harness starts, and `sentinel_attaching.py`
finds running ones.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import redis.exceptions as rx
from msgspec import structs

from harness.db import TargetOptions
from harness.environments.protocol import CanRevive, CanStart, Environment, ProcessSpec
from harness.errors import EnvironmentFailed, NotExecuted, UsageError
from harness.history.event_types.elections import (
    FailoverPolicy,
    FailoverStatus,
    FailoverTiming,
    Obstacle,
)
from harness.history.events import NodeRole
from harness.history.record import RunRecord, Setting
from harness.history.schema.deployment import ProcessState
from harness.host import Address
from harness.inputs.quantities import parse_duration_s
from harness.inputs.suggestions import Suggestion
from harness.redis.client import ConnectFailed, Credentials, RedisConnection
from harness.redis.client.replies import pairs_to_dict
from harness.redis.info import parse_info_fields
from harness.topology import Shard, Topology
from targets.control import PolledValue, suppress_unless_refused
from targets.polling_connections import PollingConnections
from targets.replicated import search_space, simulation
from targets.replicated.balancer import PROCESS, HAProxyBalancer, LoadBalancerDiscovery
from targets.replicated.client_discovery import QueryCoalescer, SentinelDiscovery, ServerRotation
from targets.replicated.config.sentinel import (
    DEFAULT_SENTINELS,
    PRIMARY_NAME,
    SentinelConfig,
    read_sentinel_config,
)
from targets.replicated.discovery import discover_sentinel_nodes
from targets.replicated.failover_obstacles import SentinelPoll, no_sentinel, of_sentinels
from targets.replicated.observed_settings import SENTINEL_SETTINGS
from targets.replicated.observer import directives_that_log_votes
from targets.replicated.plain_servers import PlainReplication, PlainSentinel
from targets.replicated.recovery import RecoveryCheck
from targets.replicated.sentinel_attaching import MonitoredServers, attach_to_sentinels
from targets.replicated.sentinel_rejoin import Rejoin
from targets.replicated.sentinel_starting import (
    StartedProcesses,
    declare_sentinels,
    require_coordinated_failover,
)
from targets.replicated.sentinel_status import TILT_MS, is_down, is_live_peer, query_failover_status
from targets.replicated.vanilla import Vanilla

POLL_INTERVAL_NS = 200_000_000
# A Sentinel that missed a replica at startup discovers it with its next INFO, after 10 s.
READY_TIMEOUT_S = 30.0
FAILOVER_TIMEOUT_S = 15.0
QUERY_TIMEOUT_S = 0.5
ELECTION_MS = 2000
SENTINEL_TARGET_OPTIONS: Mapping[str, str] = {
    "sentinels": "number of Sentinels; they are assigned to the nodes' hosts round-robin "
    f"[{DEFAULT_SENTINELS}]",
    "quorum": "number of Sentinels that must agree that the primary is down [2]",
    # A Sentinel reconnects at most once a second. With a timeout of 1000 ms, it can thus consider
    # a new primary down before it has connected to it, and start a needless second failover.
    "down-after-milliseconds": "time without a reply, in ms, after which a Sentinel considers a "
    "server down [1300]",
    "failover-timeout": "time limit of a failover in ms; a retry waits twice as long [6000]",
}

TIMEOUT_OPTIONS = ("down-after-milliseconds", "failover-timeout")


class Sentinel(Vanilla):
    """A Redis or Valkey primary with replicas, and Sentinels for automatic failover. The harness
    starts them all from one binary (`--binary`), or attaches to running ones (`--nodes`, or
    containers). Clients query the Sentinels for the primary's address."""

    name = "sentinel"
    announce = True
    elects = True
    _never_promoted = {"replica-priority": "0"}
    config_flags = ("--config", "--sentinel-config")
    hunting = search_space.sentinel("")
    hunting_for = staticmethod(search_space.sentinel)
    settings = {
        **SENTINEL_TARGET_OPTIONS,
        "failover": "mode of SENTINEL FAILOVER: forced, or coordinated with the current primary "
        "(Valkey 9.0 and later) [forced]",
        "balancer": "connect clients through HAProxy, which finds the primary by querying each "
        "node (`role`) or the Sentinels (`sentinels`)",
        **Vanilla.settings,
    }

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        remaining_options = {
            name: text
            for name, text in options.options.items()
            if name not in SENTINEL_TARGET_OPTIONS
        }
        self.sentinel_config: SentinelConfig = _read_sentinel_config(options)
        self._sentinel_options = self.sentinel_config.options
        failover_mode, balancer = (
            remaining_options.pop("failover", "forced"),
            remaining_options.pop("balancer", None),
        )
        if failover_mode not in ("forced", "coordinated"):
            raise UsageError(f"--option failover={failover_mode}: expected forced or coordinated")
        self._failover_args = ["COORDINATED"] if failover_mode == "coordinated" else []
        self._balancer: HAProxyBalancer | None = None
        super().__init__(env, replace(options, options=remaining_options))
        self._primary_name, self._attached_sentinel_addresses = PRIMARY_NAME, dict[str, Address]()
        self._sentinel_credentials = self.options.credentials  # credentials for the Sentinels
        self._sentinels_started = False
        # Clients' discovery queries, by host.
        self._query_coalescers: dict[str, QueryCoalescer] = {}
        self._rotation = ServerRotation(env.client_hosts)
        self._epoch = 0  # the newest configuration epoch that any Sentinel reports
        self._reports: dict[str, dict[str, str]] = {}  # each Sentinel's last SENTINEL MASTER reply
        self._failover_poll = SentinelPoll()  # the replies to the last `failover_status`
        self._processes: StartedProcesses | None = None  # None if attached
        self._polling_connections = PollingConnections(env)
        self._sentinel_poll = PolledValue(env, self._query_sentinels, POLL_INTERVAL_NS)
        if self.starter is None:
            self._attach_to_sentinels(options)
        else:
            self._prepare_to_start(self.starter, balancer)

    def _attach_to_sentinels(self, options: TargetOptions) -> None:
        """Attach to running Sentinels and their servers. Raises `UsageError`."""
        self._attached = MonitoredServers(
            self._query_sentinels,
            self.env,
            self.control,
            options.credentials,
            self._known,
            self.topology,
        )
        found = attach_to_sentinels(self.name, self.env, options)
        self.sentinels = found.names
        self._attached_sentinel_addresses = dict(found.addresses)
        if found.monitored is not None:
            self._primary_name = found.monitored.name
            self._sentinel_credentials = found.monitored.login
            self._sentinel_options["down-after-milliseconds"] = found.monitored.down_after_ms

    def _prepare_to_start(self, env: CanStart, balancer: str | None) -> None:
        """Declare the processes that `start` starts. Raises `UsageError`."""
        self.sentinels = declare_sentinels(self.name, env, self.sentinel_config)
        self._processes = StartedProcesses(
            env, self.sentinel_config, self._binary_for, self._announced_address
        )
        retry_ms = 2 * self._sentinel_options["failover-timeout"]  # after a failed election
        self.relinks_ms = max(self.relinks_ms, retry_ms + self.failover_ms)
        if self._failover_args:
            require_coordinated_failover(self.version)
        if env.simulated:
            simulation.require_supported_settings(self.sentinel_config, self.version)
        if balancer is not None and env.simulated:
            raise UsageError("--option balancer: HAProxy cannot be simulated; use --env local")
        self._balancer = None if balancer is None else HAProxyBalancer(env, balancer)

    @classmethod
    def plain_servers(cls, record: RunRecord) -> PlainReplication | None:
        return cls._plain_servers(PlainSentinel, record)

    @classmethod
    def nodes_behind(cls, given: Sequence[Address], credentials: Credentials) -> list[Address]:
        return discover_sentinel_nodes(given, credentials)

    @classmethod
    def read_sentinel_config(cls, options: TargetOptions) -> SentinelConfig:
        return _read_sentinel_config(options)

    @classmethod
    def _configured_failover_ms(cls, options: TargetOptions) -> int:
        return _read_sentinel_config(options).options["down-after-milliseconds"] + ELECTION_MS

    def configured_settings(self) -> Sequence[Setting]:
        own = (
            each
            for each in self.sentinel_config.settings.values()
            if each.name in SENTINEL_SETTINGS
        )
        return [*super().configured_settings(), *own] if self.starter is not None else ()

    @property
    def watched_as(self) -> str:
        """The name under which the Sentinels monitor the primary."""
        return self._primary_name

    @property
    def manual_failover(self) -> str:
        return "a planned handover" if self._failover_args else "forced"

    @property
    def failover_timeout_ms(self) -> int:
        return 0 if self.starter is None else self._sentinel_options["down-after-milliseconds"]

    @property
    def failover_ms(self) -> int:
        """The expected failover time: failure detection, plus about 2 s to vote and promote."""
        return self._sentinel_options["down-after-milliseconds"] + ELECTION_MS

    @property
    def sooner(self) -> str:
        """Advice on how to make failovers faster, or "" if there is none."""
        after = self._sentinel_options["down-after-milliseconds"]
        if self.starter is None or after < 2:
            return ""
        return Suggestion(
            f"Sentinels start a failover only after the primary has been unresponsive for {after} "
            "ms. For faster failovers, halve this timeout: {options}",
            {"down-after-milliseconds": after // 2},
        )

    # --- starting and restarting

    def spec(self, node: str) -> ProcessSpec:
        """Return how to start a process. A restart keeps the rewritten configuration file."""
        assert self._processes is not None
        login = self.options.credentials
        if self._balancer is not None and node == PROCESS:
            return self._balancer.spec(self.sentinels, PRIMARY_NAME, login.password, login.username)
        if node in self.sentinels:
            forced = dict(self._simulation_directives())
            if self._observer is not None:
                forced |= directives_that_log_votes(self.sentinel_config.value("loglevel"))
            lines = [f"{name} {value}" for name, (value,) in forced.items()]
            return self._processes.sentinel_spec(node, login, [*lines, *self._login_directives()])
        directives = self._config_directives(node)
        self.config.list_forced(directives)
        return self._processes.server_spec(node, directives, self._config_text())

    async def start(self) -> None:
        await super().start()  # servers first, so that Sentinels find the replicas at once
        if self.starter is not None:
            for sentinel in self.sentinels:
                await self.starter.start(self.spec(sentinel))
        self._sentinels_started = True
        relinks_s = self.relinks_ms / 1000 if self.starter is None else 0
        with self.sentinel_config.locating_refusals():
            await self.settle(max(READY_TIMEOUT_S, relinks_s))
        self.observe_sentinels(self._reports)
        if self._balancer is not None:
            await self.restart(PROCESS)
            await self.control.wait(
                PROCESS,
                self._balancer_routes_to_primary,
                "does not route to a primary",
                READY_TIMEOUT_S,
            )

    async def restart(self, node: str) -> None:
        if self.starter is not None and node == PROCESS:
            await self.starter.start(self.spec(node))
            return
        if node not in self.sentinels:
            await super().restart(node)
            return
        if self.starter is not None:
            await self.starter.start(self.spec(node))
        else:
            assert isinstance(self.env, CanRevive), "what can be killed can be started again"
            await self.env.revive(node)
        await self.control.wait(node, self._is_monitoring, "is not monitoring the primary", 10.0)

    async def restart_empty(self, node: str, /) -> None:
        if await self.env.state(node) == "dead":
            if self._processes is not None:
                self._processes.forget_config_file(node)  # the new file names the current primary
            await self.restart(node)

    def why_addresses_are_fixed(self) -> str | None:
        if self._balancer is not None:
            return "the load balancer has a fixed list of addresses; remove --option balancer"
        if len(self.env.nodes) < 2:
            return "Sentinels discover a new address only through another node; increase --nodes"
        return None

    async def restart_at_new_address(self, node: str) -> None:
        async def primary() -> str | None:
            await self._sentinel_poll.now()
            return self.primary_of(node)

        await Rejoin(self, node, primary, self._query_replica_addresses).run()

    async def _query_replica_addresses(self) -> list[set[Address]]:
        """Return the addresses of the replicas that each responsive Sentinel lists."""
        lists = []
        for sentinel in self.sentinels:
            with contextlib.suppress(EnvironmentFailed):
                reply = await self._send_to_sentinel(
                    sentinel, "SENTINEL", "REPLICAS", self._primary_name
                )
                lists.append({(r["ip"], int(r["port"])) for r in map(pairs_to_dict, reply)})
        return lists

    async def _refresh_primaries(self) -> None:
        await super()._refresh_primaries()
        if self._sentinels_started:
            await self._sentinel_poll.now()

    async def _recovery_problem(self, check: RecoveryCheck) -> str | None:
        problem = await super()._recovery_problem(check)
        for sentinel in self.sentinels if self._sentinels_started else ():
            problem = problem or await self._sentinel_problem(sentinel)
        return problem

    async def _balancer_routes_to_primary(self, balancer: str) -> bool:
        """Return whether the balancer routes only to a primary.

        HAProxy starts with all nodes marked up, so this sends one probe per node.
        """
        return all([await self.control.is_primary(balancer) for _ in self.env.nodes])

    async def _is_monitoring(self, sentinel: str) -> bool:
        return await self._query_sentinel_master(sentinel) is not None

    async def _sentinel_problem(self, sentinel: str) -> str | None:
        """Return None if a Sentinel names the healthy primary, and knows all replicas and peers."""
        try:
            reply = await self._send_to_sentinel(sentinel, "SENTINEL", "MASTER", self._primary_name)
        except EnvironmentFailed as e:
            await self.control.require_running(sentinel)
            return str(e)
        report, primary = pairs_to_dict(reply), self._known.current.shards[0].primary
        if primary is None or not await self._is_about(report, primary):
            return f"{sentinel} names {report['ip']}:{report['port']} as the primary, not {primary}"
        if report["flags"] != "master":
            return f'{sentinel} reports the flags "{report["flags"]}" for the primary {primary}'
        for field, listing, what, expected in (
            ("num-slaves", "REPLICAS", "replicas", len(self.env.nodes) - 1),
            ("num-other-sentinels", "SENTINELS", "other Sentinels", len(self.sentinels) - 1),
        ):
            known = int(report[field])
            if self._attached is not None:  # the number includes entries for former addresses
                with contextlib.suppress(EnvironmentFailed):
                    known = len(await self._current_entries(sentinel, listing))
            if known < expected:
                return f"{sentinel} knows only {known} of {expected} {what}"
        return None

    async def _current_entries(self, sentinel: str, listing: str) -> list[dict[str, str]]:
        """Return a Sentinel's REPLICAS or SENTINELS, except at addresses that members have left."""
        assert self._attached is not None
        reply = await self._send_to_sentinel(sentinel, "SENTINEL", listing, self._primary_name)
        is_stale = self._attached.addresses.is_stale
        return [e for e in map(pairs_to_dict, reply) if not is_stale((e["ip"], int(e["port"])))]

    async def _is_about(self, report: Mapping[str, str], node: str) -> bool:
        """Return whether a Sentinel's report is about a node, perhaps under an unknown alias."""
        if named := self._node_at((report["ip"], int(report["port"]))):
            return named == node
        with contextlib.suppress(EnvironmentFailed):
            info = parse_info_fields(await self.control.ask(node, "INFO", "server"))
            return info.get("run_id") == report["runid"]
        return False

    async def _has_expected_role(self, node: str) -> bool:
        if self._sentinels_started:
            await self._sentinel_poll.now()
        return await super()._has_expected_role(node)

    async def roles(self) -> list[NodeRole]:
        node_roles = await super().roles()
        return [
            structs.replace(each, epoch=self._epoch)
            if each.node == self.primary_of(each.node)
            else each
            for each in node_roles
        ]

    async def monitor_states(self) -> dict[str, ProcessState]:
        reports = await asyncio.gather(*map(self._query_sentinel_master, self.sentinels))
        return {
            sentinel: ProcessState(
                role="sentinel",
                replicas=int(report["num-slaves"]),
                peers=int(report["num-other-sentinels"]),
            )
            for sentinel, report in zip(self.sentinels, reports, strict=True)
            if report is not None
        }

    async def _count_unobserved_sentinels(self) -> int:
        """Count the live peers of the run's Sentinels that are not part of the run."""
        live = 0
        for sentinel in self.sentinels:
            with contextlib.suppress(EnvironmentFailed):
                peers = await self._current_entries(sentinel, "SENTINELS")
                live = max(live, 1 + sum(map(is_live_peer, peers)))
        return max(0, live - len(self.sentinels))

    # --- the topology reported by the Sentinels

    def topology(self) -> Topology:
        self._sentinel_poll.refresh()
        return self._known.current

    async def close(self) -> None:
        await self._sentinel_poll.close()
        await self._polling_connections.close()
        await super().close()

    async def _query_sentinel_master(self, sentinel: str) -> dict[str, str] | None:
        """Return a Sentinel's reply to SENTINEL MASTER; None if it does not reply."""
        asked_at = self.env.now()
        try:
            report: dict[str, str] = pairs_to_dict(
                await self._send_to_sentinel(sentinel, "SENTINEL", "MASTER", self._primary_name)
            )
        except EnvironmentFailed:
            return None
        if self._observer is not None:
            primary = self._node_at((report["ip"], int(report["port"]))) or report["ip"]
            epoch = int(report["config-epoch"])
            self._observer.saw_configuration(sentinel, "the group", primary, epoch, asked_at)
        return report

    async def _send_to_sentinel(self, sentinel: str, *command: Any) -> Any:
        """Send a command to a Sentinel and return the reply. Raises `EnvironmentFailed`."""
        connect, polling = (
            partial(self._open_to_sentinel, sentinel, None),
            self._polling_connections,
        )
        try:
            if polling.accepts([command]):
                (reply,) = await polling.poll(sentinel, connect, [command], QUERY_TIMEOUT_S)
                if isinstance(reply, Exception):
                    raise reply
                return reply
            connection = connect()
            try:
                async with asyncio.timeout(QUERY_TIMEOUT_S):
                    await connection.open()
                    return await connection.call(*command)
            finally:
                await connection.close()
        except (ConnectFailed, rx.RedisError, OSError, TimeoutError) as e:
            had_no_effect = isinstance(e, ConnectFailed | rx.ResponseError)
            error_class = NotExecuted if had_no_effect else EnvironmentFailed
            raise error_class(f"{command[0]} failed on {sentinel}: {e}") from e

    def _open_to_sentinel(self, sentinel: str, client_host: str | None) -> RedisConnection:
        """Return a connection to a Sentinel from `client_host`, or from the harness if None."""
        if sentinel in self._attached_sentinel_addresses:
            address = self._attached_sentinel_addresses[sentinel]
        elif client_host is None:
            address = self.env.control_address(sentinel)
        else:
            address = self.env.address(sentinel, seen_from=client_host)
        return RedisConnection(address, self._sentinel_credentials, QUERY_TIMEOUT_S)

    async def _query_sentinels(self) -> Callable[[], None]:
        """Query the Sentinels for the primary; the report with the newest epoch counts.

        A Sentinel that does not reply is represented by its last report, so a timeout cannot bring
        back a former primary. The epoch decreases only if the Sentinels that reported it have lost
        their configuration.
        """
        replies = await asyncio.gather(*map(self._query_sentinel_master, self.sentinels))
        if self._attached is not None:
            book = self._attached.addresses
            book.observe()
            reached = (each for each in replies if each and each["flags"] == "master")
            named = {(each["ip"], int(each["port"])): each["runid"] for each in reached}
            await asyncio.gather(*map(book.learn, named, named.values(), strict=False))

        def apply_reports() -> None:
            for sentinel, reply in zip(self.sentinels, replies, strict=True):
                if reply is not None:
                    self._reports[sentinel] = reply
            if not self._reports:
                return
            newest = max(self._reports.values(), key=self._report_recency_key)
            self._epoch = int(newest["config-epoch"])
            node = self._node_at((newest["ip"], int(newest["port"])))
            (shard,) = self._known.current.shards
            if node is not None and node != shard.primary:
                self._known.set_primary(shard, node)

        return apply_reports

    def _report_recency_key(self, report: Mapping[str, str]) -> tuple[int, bool, bool]:
        """Return a sort key that orders Sentinel reports from oldest to newest.

        The leader of a failover reports the new epoch with the old address until it has
        reconfigured the replicas. Among otherwise equal reports, the current primary wins.
        """
        node = self._node_at((report["ip"], int(report["port"])))
        settled = "failover_in_progress" not in report["flags"]
        return int(report["config-epoch"]), settled, node == self._known.current.shards[0].primary

    def links(self, topology: Topology) -> set[tuple[str, str]]:
        others = (*self.env.nodes, *self.env.client_hosts) if self._balancer is not None else ()
        return super().links(topology) | {p for o in others for p in ((PROCESS, o), (o, PROCESS))}

    def guide(self, client_host: str) -> SentinelDiscovery | LoadBalancerDiscovery:
        """Return a client's way to find the primary: the load balancer, or the Sentinels."""
        if self._balancer is not None:
            return LoadBalancerDiscovery(partial(self.open_to, PROCESS, client_host, readonly=True))

        def open_to(sentinel: str) -> RedisConnection:
            return self._open_to_sentinel(sentinel, client_host)

        queries = self._query_coalescers.setdefault(client_host, QueryCoalescer())
        sentinels = self._rotation.next_order(client_host, self.sentinels)
        return SentinelDiscovery(self._primary_name, sentinels, open_to, self._node_at, queries)

    def _connection_options(self, *, readonly: bool) -> dict[str, bool]:
        # Writers verify the node's role, because a Sentinel may still name a replaced primary.
        return {"of_primary": not readonly}

    # --- failovers

    def failover_policy(self, shard: Shard) -> FailoverPolicy:
        # Running Sentinels may differ in their settings, and the slowest may have to lead.
        down_after_ms, timeout_ms = (
            max((int(each[name]) for each in self._reports.values()), default=0)
            for name in TIMEOUT_OPTIONS
        )
        timing = FailoverTiming(
            expected_ms=down_after_ms + ELECTION_MS, retry_ms=2 * timeout_ms, cooldown_ms=TILT_MS
        )
        candidates = self._failover_candidates(shard)
        return FailoverPolicy(timing=timing, monitors=tuple(self.sentinels), candidates=candidates)

    async def failover_status(self, shard: Shard, monitors: Collection[str]) -> FailoverStatus:
        is_suspect = self._is_silent(shard.primary) or any(map(is_down, self._reports.values()))
        if not is_suspect:
            return FailoverStatus()
        status, self._failover_poll = await query_failover_status(
            self._send_to_sentinel, self._primary_name, monitors
        )
        logged = "" if status.is_permanent else await self._failover_logs.quote(*sorted(monitors))
        return FailoverStatus(
            is_due=status.is_due and bool(self._failover_candidates(shard)),
            reason=", and ".join(filter(None, [status.reason, logged])),
            is_permanent=status.is_permanent,
        )

    def failover_obstacles(
        self, shard: Shard, running: Collection[str], *, is_down: bool
    ) -> Sequence[Obstacle]:
        poll, self._failover_poll = self._failover_poll, SentinelPoll()
        if (down_ms := self._downtime_ms(shard, is_down=is_down)) is None:
            return ()
        # An isolated Sentinel may have missed a failover, and still watch the former primary.
        views = [
            each
            for each in poll.views
            if self._node_at((each.primary["ip"], int(each.primary["port"])))
            in (None, shard.primary)
        ]
        timeouts = (int(each["down-after-milliseconds"]) for each in self._reports.values())
        hosts = (self.env.processes.get(each) for each in self.sentinels if each not in running)
        found = of_sentinels(
            poll._replace(views=views),
            running=None if any(map(self._is_silent, hosts)) else len(running),
            down_after_ms=max(timeouts, default=0),
            down_ms=down_ms,
        )
        if not running:
            found = [no_sentinel(len(self.sentinels))]
        return self._with_usable_options(found)

    async def _permits_failover(self) -> bool:
        try:  # Sentinels have no MULTI, and these Sentinels monitor no second primary
            absent = f"{self._primary_name} absent"
            await self._send_to_sentinel(self.sentinels[0], "SENTINEL", "FAILOVER", absent)
        except EnvironmentFailed as e:
            return "no such" in str(e).lower() and await self._permits("CLIENT LIST")
        return False

    async def promote(self, node: str) -> dict[str, Any]:
        """Run SENTINEL FAILOVER. The Sentinel chooses the replica itself."""
        await self._sentinel_poll.now()
        old = self.primary_of(node)
        error: EnvironmentFailed | None = None
        for sentinel in self.sentinels:
            try:
                with suppress_unless_refused():
                    await self._send_to_sentinel(
                        sentinel, "SENTINEL", "FAILOVER", self._primary_name, *self._failover_args
                    )
                break
            except NotExecuted as e:
                error = e
        else:
            cause = error.__cause__ if error else None
            raise EnvironmentFailed(f"no Sentinel started a failover: {error}") from cause
        deadline = self.env.now() + int(FAILOVER_TIMEOUT_S * 1e9)
        while self.primary_of(node) == old:
            if self.env.now() > deadline:
                raise EnvironmentFailed(
                    f"the failover did not finish: {old} is still the primary after "
                    f"{FAILOVER_TIMEOUT_S:.0f} s"
                )
            await asyncio.sleep(0.05)
            await self._sentinel_poll.now()
        return {
            "old": old,
            "new": self.primary_of(node),
            "new_offset": None,
            "old_offset": None,
            "how": " ".join(("SENTINEL FAILOVER", *self._failover_args)),
        }

    async def hand_over(self, node: str) -> dict[str, Any]:
        return await self.promote(node)

    async def _finish_role_change(self, node: str) -> None:
        """Send no command, because the Sentinels decide the node's role."""
        self._unconfirmed.pop(node, None)

    async def _demote_if_superseded(self, node: str) -> None:
        await self._finish_role_change(node)

    async def repoint(self, nodes: Collection[str]) -> list[str]:
        """Send no command, because the Sentinels point replicas at the new primary."""
        for node in nodes:
            self._unconfirmed.pop(node, None)
        return []


def _read_sentinel_config(options: TargetOptions) -> SentinelConfig:
    """Return the Sentinels' settings. Raises `UsageError`."""
    defaults = {name: int(_option_default(name)) for name in SENTINEL_TARGET_OPTIONS}
    given = {
        name: _parse_sentinel_option(name, text)
        for name, text in options.options.items()
        if name in defaults
    }
    return read_sentinel_config(options.sentinel_config, options.config, defaults, given)


def _option_default(name: str) -> str:
    """Return an option's default, which is in brackets at the end of its description."""
    return SENTINEL_TARGET_OPTIONS[name].rpartition("[")[2].rstrip("]")


def _parse_sentinel_option(name: str, text: str) -> int:
    """Parse a Sentinel option as a positive integer. Timeouts may have a unit, as in `2s`."""
    if name in TIMEOUT_OPTIONS and not text.isdecimal():
        text = str(round(parse_duration_s(text, f"--option {name}", bare="ms") * 1000))
    if not text.isdecimal() or not 1 <= int(text) <= 600_000:
        raise UsageError(f"--option {name}={text}: expected a whole number from 1 to 600000")
    return int(text)
