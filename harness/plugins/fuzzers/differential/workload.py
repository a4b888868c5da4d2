"""Send random commands, and compare a server with its replicas, RDB, AOF and a model.

This module connects the rounds of the comparison to the phases and the history of a run.
"""

import asyncio
import contextlib
import random
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Literal

from msgspec.structs import replace
from redis.exceptions import OutOfMemoryError

from harness.checkers.verdict import Checker
from harness.db import Database
from harness.environments.protocol import runs_models
from harness.errors import UsageError
from harness.generators import Delay, Generator, On, Repeat
from harness.history.operations import Op, Pair
from harness.plugins.fuzzers.differential.checker import CHECKS, NoMismatches
from harness.plugins.fuzzers.differential.connection import Interrupted, Wait
from harness.plugins.fuzzers.differential.events import AVOID_OPTION, REPLIES, SWEEP_OPTION
from harness.plugins.fuzzers.differential.generation import query_grammar
from harness.plugins.fuzzers.differential.rounds import Source, parse_triggers
from harness.plugins.fuzzers.differential.session import Session
from harness.plugins.fuzzers.differential.sweep_plan import SYNTAX, default_part, parse_part
from harness.redis.binaries import resolve_executable
from harness.redis.client import RedisConnection
from harness.redis.info import is_cluster_enabled
from harness.redis.probes.state_reader import StateReader
from harness.redis.requirements import UsesCommands
from harness.running.context import RunContext
from harness.running.execution.driving import drive, run_final_reads
from harness.running.phases import Phase, after
from harness.spec import Spec
from harness.workloads.tunables import Tunable

BATCH_INTERVAL_NS: Final = 25_000_000
# Without faults, the CPU time is better spent on the scratch servers, which have more comparisons.
FAULT_FREE_INTERVAL_NS: Final = 100_000_000
DATABASES: Final = 3
# The allowance for a batch's pipeline, which contains DEBUG SLEEP and blocking commands.
BATCH_WAIT_S: Final = 0.25
COMPARISON_MARGIN_S: Final = 0.25  # a batch's comparison ends this long before its timeout
MARKER_WRITE, OUT_OF_MEMORY = "marker", "OOM"  # values of `Op.how`


class Differential(UsesCommands):
    """Sends random write commands, and compares the primary with its replicas and its files.

    One operation is a batch on one shard. Its value is [marker key, shard], and its completion has
    the number of commands in place of the shard. Two intervals follow, in ns relative to the
    completion: the write of the marker, and the slowest other request to the primary. Commands are
    recorded only for a mismatch.
    """

    name = "differential"
    history_features = frozenset({"consumer-groups"})
    needs_known_bugs = True  # its own checks tell known differences from new bugs
    principal: Mapping[str, str] = {
        "replication": "Replication",
        "persistence": "Persistence",
        "execution": "Command execution",
        "semantics": "Results of commands",
    }
    always_writes = frozenset({"batch"})
    minimum: Mapping[str, int] = {"batch": 5}
    tunables: Mapping[str, Tunable] = {
        AVOID_OPTION: Tunable(str, "commands or events, separated by commas"),
        "compare-with": Tunable(str, "the path of a Redis-compatible server"),
        "focus": Tunable(Literal["replies", "signals"], "replies or signals"),
        SWEEP_OPTION: Tunable(str, SYNTAX),
    }
    least_timeout_s = 3.0
    sees_all_keys = True
    required_commands = "GET SET DEL TYPE TIME INFO KEYS FLUSHALL"
    optional_commands = {
        "reloaded files and lazily expired keys": "DEBUG",
        "signals of field TTLs and consumer groups": "EVAL",
        "other encodings": "CONFIG",
        "blocked clients": "CLIENT MULTI EXEC",
    }

    def destroys_data(self) -> str | None:
        return "sends FLUSHALL, CONFIG and DEBUG"

    def require_target(self, target: Database, /) -> None:
        options = target.options
        if options.description is not None:
            raise UsageError(
                "--workload differential does not support a table [database], because it relies on "
                "Redis' own replication and starts standalone servers; start the server with "
                "--command, or use --workload commands"
            )
        if target.env.simulated and not runs_models(target.env):
            raise UsageError(
                "--workload differential starts further servers, which the simulator does not "
                "support; use --env local"
            )
        if target.env.simulated or not (options.program or target.features.runs_binary):
            raise UsageError(
                "--workload differential needs a real Redis-compatible server; use --target redis, "
                "valkey, sentinel or cluster, or --command"
            )
        if "=" in (options.binary or "") or "upgrade-to" in options.options:
            raise UsageError(
                "--workload differential generates the commands of one version; use the same "
                "--binary on all nodes, without upgrade-to"
            )
        if self.options.concern is not None:
            raise UsageError("--workload differential does not support --write-concern; remove it")
        self._peer()
        parse_part(self.tuned().get(SWEEP_OPTION, "none"))

    def _peer(self) -> Path | None:
        name = self.tuned().get("compare_with")
        return None if name is None else resolve_executable(name, "--workload-option compare-with")

    async def prepare(self, connection: RedisConnection) -> None:
        """Read the server's version and the documentation of its commands."""
        version = await StateReader("the primary", connection.calls).version()
        self._cluster = is_cluster_enabled(*await connection.calls(("INFO", "cluster")))
        # Some servers accept SELECT, but have only one database.
        can_select = version.startswith(("redis", "valkey")) and "SELECT" not in connection.missing
        databases = DATABASES if can_select else 1
        grammar = await query_grammar(connection)
        has_peer = self._peer() is not None
        focus = self.tuned().get("focus", REPLIES if has_peer else "")
        self._source = Source(grammar, [version], databases, connection.missing, focus, has_peer)
        for trigger in parse_triggers(self.tuned().get(AVOID_OPTION, ""), grammar):
            self._source.avoid(trigger)

    def phases(self, spec: Spec) -> Sequence[Phase]:
        phases = list(after(run_final_reads, self._finish))
        phases.insert(phases.index(drive), self._start)
        return phases

    async def _start(self, run: RunContext) -> None:
        self._session = Session(run, self._source, cluster=self._cluster)
        if SWEEP_OPTION in self.tuned():
            part = parse_part(self.tuned()[SWEEP_OPTION])
        else:
            limit_s, has_peer = run.spec.time_limit_s, self._source.has_peer
            part = default_part(limit_s, has_peer=has_peer, has_faults=bool(run.faults))
            if has_peer and part is None:
                run.tell("the run is too short for the sweep of all commands; omit --time-limit")
        await self._session.start(self._peer(), part)

    async def _finish(self, run: RunContext) -> None:
        run.begin("read-again", "comparing the healed nodes, and shrinking mismatches")
        await self._session.finish()
        self._session.record()

    def generator(self) -> Generator:
        interval = BATCH_INTERVAL_NS if self._session.run.faults else FAULT_FREE_INTERVAL_NS
        return On(1, Delay(Repeat(self._next_batch), interval))

    def _next_batch(self, rng: random.Random) -> tuple[str, Any]:
        shards = [each for each in self._session.run.target.topology().shards if each.slots]
        if not shards:
            return "batch", [self.options.prefix, ""]
        shard = rng.choice(shards)
        return "batch", [self._session.rounds_on(shard).marker(shard), shard.name]

    def keys_of(self, op: Op, /) -> Sequence[str]:
        return [op.value[0]]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        marker, name = op.value
        shard = self._session.run.target.topology().shard_named(name)
        if shard is None or not shard.slots:
            return op.completed("fail", error="the shard has no slots")
        rounds = self._session.rounds_on(shard)
        rounds.marker(shard)  # a replayed plan bypasses the generator
        now = asyncio.get_running_loop().time
        # A timeout of the batch would count a slow replica as an outage of the primary.
        timeout_s = self.options.timeout_s or self.least_timeout_s
        compare_until = now() + max(timeout_s / 2, timeout_s - COMPARISON_MARGIN_S)
        try:
            rounds.take_longest_wait(shard)
            count = await rounds.write(shard)
            # This write takes a client's route, so it measures availability.
            sent = now()
            reply = await _set_in(connection, rounds.database, marker, op.index)
            write = Wait(now() - sent, sent)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(compare_until):
                    await rounds.compare(shard)
            waits = write, rounds.take_longest_wait(shard)
        except Interrupted as e:
            return op.completed("info", error=f"{e!s:.160}")
        if isinstance(reply, Exception) and not isinstance(reply, OutOfMemoryError):
            raise reply
        spans = [[round((t - now()) * 1e9) for t in (w.began, w.began + w.seconds)] for w in waits]
        how = OUT_OF_MEMORY if isinstance(reply, Exception) else None
        return op.completed("ok", value=[marker, count, *spans], how=how)

    def intended_wait_s(self, op: Op, /) -> float:
        return 0.0 if op.how == MARKER_WRITE else BATCH_WAIT_S

    def timed_requests(self, pair: Pair, /) -> list[Pair]:
        """Return the write of a batch's marker, and any other request that was slow.

        The rest of a batch's time belongs to the harness, which generates and compares data.
        """
        if pair.done is None or pair.type != "ok" or len(pair.done.value) == 2:
            return [pair]
        invoke, done = pair.invoke, pair.done
        if done.how == OUT_OF_MEMORY:
            done = done.completed("fail", error=OUT_OF_MEMORY)
        write, slowest = (
            Pair(
                replace(invoke, time=done.time + since, how=how),
                replace(done, time=done.time + until),
            )
            for (since, until), how in zip(done.value[2:], (MARKER_WRITE, None), strict=True)
        )
        since, until = done.value[3]
        return [write, slowest] if until - since > BATCH_WAIT_S * 1e9 else [write]

    def primary_part(self, pair: Pair, /) -> Pair | None:
        return self.timed_requests(pair)[0]

    def claims(self) -> dict[str, Checker]:
        return {name: NoMismatches(comparisons) for name, comparisons in CHECKS.items()}


async def _set_in(connection: RedisConnection, database: int, key: str, value: int) -> Any:
    """Write in the batch's database. A SELECT in the stream would repair a confused replica."""
    if not database:
        return (await connection.calls(("SET", key, value)))[0]
    return (await connection.calls(("SELECT", database), ("SET", key, value), ("SELECT", 0)))[1]
