"""Let blocked, watching and subscribed clients meet changes of keys, roles and slots.

Worker 0 runs the scenarios that flush, swap, pause or migrate, one at a time. A few other workers
keep clients waiting for the run's faults.
"""

import asyncio
import random
import re
from collections.abc import Callable, Mapping
from typing import Any, Final

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.verdict import Checker
from harness.db import Database
from harness.environments.protocol import runs_models
from harness.errors import UsageError, error_reason
from harness.generators import AnyOf, Context, Generator, On, Step, invocation
from harness.history.operations import Op, Pair
from harness.plugins.fuzzers.blocking.acknowledgement import execute_acknowledgement
from harness.plugins.fuzzers.blocking.generator import (
    PAUSING,
    TEMPLATE_COMMANDS,
    WAIT_MS,
    Features,
    ScenarioGenerator,
)
from harness.plugins.fuzzers.blocking.linger import IDLE_POLLS, LingerExecutor
from harness.plugins.fuzzers.blocking.migration import SlotMigration
from harness.plugins.fuzzers.blocking.records import (
    KEYS,
    POLL_S,
    STUCK_POLLS,
    TIMEOUT_SLACK_MS,
    TTL_MS,
    Acknowledgement,
    Linger,
    Migration,
    Numbered,
    Wakeup,
)
from harness.plugins.fuzzers.blocking.redirection_checker import Redirections
from harness.plugins.fuzzers.blocking.session import Disturbed, Session
from harness.plugins.fuzzers.blocking.wakeup import WakeupExecutor
from harness.plugins.fuzzers.blocking.wakeup_checker import Wakeups
from harness.plugins.fuzzers.generation.values import chance
from harness.redis.client import ConnectFailed, RedisConnection
from harness.redis.client.parsers import rejection_text
from harness.redis.client.version import query_version
from harness.redis.command_table import SERVER_TIMER_S
from harness.redis.info import is_cluster_enabled
from harness.redis.known_bugs import FLUSH_MISSES_WATCHERS
from harness.redis.requirements import WATCHING, UsesCommands
from harness.redis.version import Version
from harness.workloads.base import WorkloadOptions

MAX_LINGERING_WORKERS: Final = 8
MIGRATION_PERCENT, WAIT_PERCENT = 10, 8  # of the scenarios of worker 0
MAX_CANDIDATES: Final = 50  # for a scenario without excluded commands
BACKOFF_S: Final = 0.05  # after a scenario that could not be completed


class ScenarioOps(msgspec.Struct, frozen=True):
    """Generates scenarios, numbered in steps of two so that two generators share no keys.

    Attributes:
        generate: Returns a scenario, given a random generator. Its class names the operation.
        excluded: The commands that scenarios avoid.
    """

    generate: Callable[[random.Random], Any]
    number: int
    excluded: frozenset[str] = frozenset()

    def choose(self, rng: random.Random) -> Any:
        """Return a scenario. If all need an excluded command, the connection will withhold it."""
        for _ in range(MAX_CANDIDATES):
            scenario = self.generate(rng)
            if not any(re.search(rf"\b{re.escape(c)}\b", str(scenario)) for c in self.excluded):
                break
        return scenario

    def next(self, ctx: Context, /) -> Step:
        scenario = self.choose(random.Random(ctx.rng.getrandbits(64)))
        op = invocation(ctx, type(scenario).__name__.lower(), [self.number, _as_json(scenario)])
        return op, replace(self, number=self.number + 2)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Blocking(UsesCommands):
    """Checks that waiting clients are served, aborted, redirected or timed out when they must be.

    It sends FLUSHALL, SWAPDB and CLIENT PAUSE, so it runs only on servers that the harness starts.
    """

    name = "blocking"
    history_features = frozenset({"consumer-groups"})
    needs_known_bugs = True  # its clients block in XREADGROUP
    principal: Mapping[str, str] = {
        "wakeups": "Wake-ups of waiting clients",
        "redirections": "Redirections",
    }
    # These scenarios are indeterminate if the server refuses any of their writes.
    always_writes = frozenset({"wakeup", "acknowledgement", "migration"})
    minimum: Mapping[str, int] = {"wakeup": 10}
    least_timeout_s = (IDLE_POLLS + STUCK_POLLS) * POLL_S + 1.3
    required_commands = f"{WATCHING} INFO TIME EVAL DUMP CLIENT|LIST CLIENT|UNBLOCK"
    optional_commands = {
        "waiting clients during a pause": PAUSING,
        "acknowledgements": "WAIT CLIENT|PAUSE",
    }

    def __init__(self, options: WorkloadOptions) -> None:
        if options.timeout_s is not None and options.timeout_s < self.least_timeout_s:
            raise UsageError(
                f"--workload blocking requires a --timeout of at least {self.least_timeout_s:g} s, "
                "because its clients wait for faults"
            )
        if options.concern is not None:
            raise UsageError(
                "--workload blocking does not support --write-concern; remove that option"
            )
        super().__init__(options)
        self._features = Features()

    def destroys_data(self) -> str | None:
        return "sends FLUSHALL, SWAPDB and CLIENT PAUSE"

    def require_target(self, target: Database, /) -> None:
        if runs_models(target.env) or "log" in self.options.promises:
            raise UsageError(
                "--workload blocking requires real Redis or Valkey; use --workload dialogues"
            )

    async def prepare(self, connection: RedisConnection) -> None:
        """Refuse a server whose blocked clients cannot be observed, and detect its features."""
        listed, unblocked, cluster, waitaof = await connection.calls(
            ("CLIENT", "LIST", "ID", 1),
            ("CLIENT", "UNBLOCK", 0),
            ("INFO", "cluster"),
            ("COMMAND", "INFO", "WAITAOF"),
        )
        if isinstance(listed, Exception) or unblocked != 0:
            raise UsageError(
                "--workload blocking requires CLIENT LIST ID and CLIENT UNBLOCK, as in Redis 6.2 "
                "or later; use --workload dialogues"
            )
        has_waitaof = isinstance(waitaof, list) and any(waitaof) and self.has("WAITAOF")
        is_cluster, version = is_cluster_enabled(cluster), await query_version(connection)
        self._features = Features(
            is_cluster,
            has_waitaof,
            flushes_alone=is_cluster and FLUSH_MISSES_WATCHERS.affects(Version.parse(version)),
            # A fault could interrupt the migration, or migrate the same slot.
            moves_slots=is_cluster and self.options.fault_free,
            missing=frozenset(self.options.target.missing),
        )

    def other_commands(self) -> str:
        return TEMPLATE_COMMANDS

    def generator(self) -> Generator:
        workers = min(self.options.concurrency, 1 + MAX_LINGERING_WORKERS)
        excluded = frozenset(self.options.target.missing)
        exclusive = ScenarioOps(self._exclusive, 0, excluded)
        lingering = ScenarioOps(self._lingering, 1, excluded)
        return AnyOf((On(1, exclusive), On((1 << workers) - 2, lingering)))

    def _lingering(self, rng: random.Random) -> Linger:
        return ScenarioGenerator(rng, self._features).linger()

    def _exclusive(self, rng: random.Random) -> Wakeup | Acknowledgement | Migration:
        generator = ScenarioGenerator(rng, self._features)
        if self._features.moves_slots and chance(rng, MIGRATION_PERCENT):
            return generator.migration()
        waits = chance(rng, WAIT_PERCENT) and self.has("WAIT CLIENT|PAUSE")
        return generator.acknowledgement() if waits else generator.wakeup()

    def claims(self) -> dict[str, Checker]:
        server = self.options.server
        return {"wakeups": Wakeups(server), "redirections": Redirections(server)}

    def primary_part(self, pair: Pair, /) -> Pair | None:
        """Leave out lingering clients, which wait on purpose, and succeed even on a replica."""
        return None if pair.invoke.f == "linger" else pair

    def intended_wait_s(self, op: Op, /) -> float:
        if op.f == "linger":
            return (IDLE_POLLS + STUCK_POLLS) * POLL_S
        if op.f == "acknowledgement":
            return WAIT_MS / 1000 + SERVER_TIMER_S
        if op.f != "wakeup":
            return 0.0
        wakeup = msgspec.convert(Numbered(*op.value).record, Wakeup)
        change_ms = (TTL_MS if wakeup.expiring else 0) + wakeup.delay_ms
        timeouts_ms = [w.timeout_ms + TIMEOUT_SLACK_MS for w in wakeup.waiters if w.timeout_ms]
        return max(0, change_ms, *timeouts_ms) / 1000

    def _prefix(self, op: Op) -> str:
        return f"{self.options.prefix}{{b{Numbered(*op.value).number}}}"

    def keys_of(self, op: Op) -> list[str]:
        return [self._prefix(op) + key[1:] for key in KEYS]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        assert connection.lender is not None, "a client of the harness has opened it"
        assert self.options.owned, "`require_suitable_target` refuses other servers"
        result = None
        try:
            session = Session(connection.lender, self._prefix(op))
            try:
                result = await self._execute(session, op)
            finally:
                await session.close(reuse=result is not None)
        except (Disturbed, ConnectFailed, rx.RedisError, OSError) as e:
            await asyncio.sleep(BACKOFF_S)
            return op.completed("info", error=(rejection_text(e) or error_reason(e))[:160])
        return op.completed("ok", value=[Numbered(*op.value).number, _as_json(result)])

    async def _execute(self, session: Session, op: Op) -> object:
        number, value = Numbered(*op.value)
        if op.f == "linger":
            linger = msgspec.convert(value, Linger)
            return await LingerExecutor(session, linger, number // 2).execute()
        if op.f == "migration":
            migration = msgspec.convert(value, Migration)
            return await SlotMigration(session).probe(migration)
        if op.f == "acknowledgement":
            return await execute_acknowledgement(session, msgspec.convert(value, Acknowledgement))
        wakeup = msgspec.convert(value, Wakeup)
        return await WakeupExecutor(session, wakeup, self._features).execute()


def _as_json(record: object) -> Any:
    return msgspec.json.decode(msgspec.json.encode(record))
