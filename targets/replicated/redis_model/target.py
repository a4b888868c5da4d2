"""The Redis model as a target, whose nodes run in the simulation or as real processes."""

import sys
from collections.abc import Mapping, Sequence

from harness.db import TargetOptions
from harness.environments.protocol import Environment, ProcessSpec, Remote
from harness.errors import UsageError
from harness.history.record import SET_BY_HARNESS, SET_BY_OPTION, Setting, TargetInfo
from harness.host import Host
from harness.hunting import Hunting, HuntScenario, Weakness
from harness.inputs.search_path import python_command
from harness.inputs.suggestions import Suggestion
from targets.bugs import ActiveBug
from targets.replicated.expected_failures import FAILOVER_WEAKNESSES
from targets.replicated.guarantees import promise_under
from targets.replicated.observed_settings import ObservedDatabase, settings_from
from targets.replicated.redis_model.bugs import BUGS
from targets.replicated.redis_model.commands import COMMANDS
from targets.replicated.redis_model.node import Node
from targets.replicated.redis_model.settings import Settings
from targets.servers.options import describe_options

# Defaults that suit short runs. Real Redis servers get the same two settings.
SHORT_RUN_SETTINGS = {"repl-ping-replica-period": "1", "min-replicas-max-lag": "2"}

# The properties that asynchronous replication violates when the primary changes.
CHECKS_VIOLATED_BY_FAILOVER = frozenset(
    {"linearizable", "set", "ttl", "queue", "fencing", "exclusive", "counter"}
)
# The properties that hold even if writes are lost.
GUARANTEED_CHECKS = frozenset({"copies", "replies", "converged", "recovers", "coverage"})
# The faults that terminate a node's process.
TERMINATING_FAULTS = frozenset(
    {
        "kill",
        "cut-and-kill",
        "pause-and-kill",
        "restart",
        "terminate",
        "new-address",
        "power",
        "power-all",
        "full-disk",
        "failing-sync",
        "unreadable-disk",
    }
)


class RedisModel(ObservedDatabase):
    """A Python model of Redis that can be simulated: asynchronous replication, manual failover."""

    name = "redis-model"
    version = "model of Redis 7.0"
    alarms: Sequence[str] = ("Traceback (most recent call last)",)
    settings: Mapping[str, str] = describe_options(Settings)
    bugs = BUGS.descriptions()
    promise_under = staticmethod(promise_under)
    unsupported_workloads: Mapping[str, str] = {
        "messages": "Pub/Sub",
        "dialogues": "blocking commands",
    }
    hunting = Hunting(
        marked_code=("targets.replicated.redis_model", "targets.servers"),
        workloads=(
            "register",
            "rw-register",
            "wait",
            "set",
            "ttl",
            "list-append",
            "queue",
            "replica-reads",
            "wait",
            "lock",
            "counter",
        ),
        trials=(
            HuntScenario(nemesis="partition,failover", broken=CHECKS_VIOLATED_BY_FAILOVER),
            HuntScenario(nemesis="slow-disk,power-all"),
            HuntScenario(nemesis="partition-one,reset"),
            HuntScenario(nemesis="failover,reset", broken=CHECKS_VIOLATED_BY_FAILOVER),
            HuntScenario(nemesis="slow-disk,power"),
        ),
        options={"appendonly": "yes", "appendfsync": "always"},
        domains={
            "appendonly": ("no",),
            "appendfsync": ("everysec", "no"),
            "min-replicas-to-write": ("1", "2"),
            "min-replicas-max-lag": ("1", "10"),
            "repl-ping-replica-period": ("0.1", "3"),
        },
        # `commands` needs COMMAND or --answers-as, and the next two need real servers.
        lacks=frozenset({"commands", "blocking", "differential", *unsupported_workloads}),
        weaknesses=(
            *FAILOVER_WEAKNESSES,
            Weakness(
                faults=TERMINATING_FAULTS,
                keeps=GUARANTEED_CHECKS,
                unless={"appendonly": "yes"},
                per_event=True,
            ),
            Weakness(
                faults=frozenset({"power", "power-all"}),
                keeps=GUARANTEED_CHECKS,
                unless={"appendonly": "yes", "appendfsync": "always"},
                per_event=True,
            ),
        ),
    )

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        super().__init__(env, options)
        if self.starter is None:
            raise UsageError(
                "target redis-model cannot attach to running servers; use --target redis"
            )
        for flag, value in (("binary", options.binary), ("password", options.credentials.password)):
            if value:
                raise UsageError(f"--{flag} is not supported by target redis-model")
        self._active_bug = ActiveBug(BUGS, options.bug, simulated=env.simulated)
        self._python = sys.executable
        self._simulated_nodes: dict[str, Node] = {}
        if isinstance(self.starter, Remote):
            self._python = self.starter.program("python", None)
        self._options_text = {**SHORT_RUN_SETTINGS, **options.options}
        try:
            self._settings = Settings.parse(self._options_text)
        except ValueError as e:
            raise UsageError(f"--option {e}") from e

    @property
    def volatile(self) -> str | None:
        """Why a killed node loses its data and how to fix it, or None."""
        if self._settings.appendonly:
            return None
        return Suggestion(
            "the harness starts the servers without persistence (appendonly no): nothing is saved "
            "to disk, so a killed node restarts empty; pass {options} to test durability",
            {"appendonly": "yes", "appendfsync": "always"},
            for_new_servers=True,
        )

    def configured_settings(self) -> Sequence[Setting]:
        # The model has neither CONFIG GET nor snapshots.
        defaults = settings_from(SET_BY_HARNESS, {"save": "", **SHORT_RUN_SETTINGS})
        return defaults + settings_from(SET_BY_OPTION, self.options.options)

    def spec(self, node: str) -> ProcessSpec:
        primary = self.primary_of(node)
        if primary == node:
            primary = None
        settings = self._settings

        async def run_simulated_node(host: Host) -> None:
            self._simulated_nodes[node] = Node(host, settings, COMMANDS)
            await self._simulated_nodes[node].run(primary)

        host, port = self.env.control_address(node)
        argv = python_command("targets.replicated.redis_model", "--name", node, python=self._python)
        argv += ["--listen", f"{host}:{port}", *self._active_bug.argv]
        if primary is not None:
            host, port = self.env.address(primary, seen_from=node)
            argv += ["--peer", f"{primary}={host}:{port}", "--replicaof", primary]
        if isinstance(self.starter, Remote) and (source_ports := self.starter.dials_from(node)):
            argv += ["--dial-from", "{}-{}".format(*source_ports)]
        for name, value in self._options_text.items():
            argv += ["--option", f"{name}={value}"]
        return ProcessSpec(name=node, node=node, argv=argv, main=run_simulated_node)

    async def lag(self) -> dict[str, int]:
        # Read the nodes' state directly, because sending INFO would change the simulated run.
        if self.env.simulated:
            nodes = self._simulated_nodes.items()
            self._replication = {
                name: node.replication()
                for name, node in nodes
                if await self.env.state(name) != "dead"
            }
        return await super().lag()

    async def start(self) -> None:
        self._active_bug.open()
        await super().start()

    async def close(self) -> None:
        self._active_bug.close()
        await super().close()

    def bug_hits(self, logs: Mapping[str, str | None]) -> int:
        return self._active_bug.hits(logs.values())

    def describe(self) -> TargetInfo:
        return TargetInfo(
            target=self.name,
            version=self.version,
            options=dict(self.options.options),
            settings=self.settings_in_force(),
            clock_error_ms=self.clock_error_ms,
        )
