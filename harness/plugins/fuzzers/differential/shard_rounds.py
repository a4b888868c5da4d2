"""The rounds on one shard of the run's own nodes, which faults may disturb at any time."""

import contextlib
import itertools
import random
from collections import Counter
from dataclasses import dataclass
from typing import Any, Final

from harness.plugins.fuzzers.differential.actions import QUIET, Action
from harness.plugins.fuzzers.differential.checker import AFTER_INTERRUPTION, NODE_FILES
from harness.plugins.fuzzers.differential.comparisons import ComparisonOutcome, Excuses, QuietPoint
from harness.plugins.fuzzers.differential.connection import Interrupted, Pipeline, Wait
from harness.plugins.fuzzers.differential.node import MARKER, Node
from harness.plugins.fuzzers.differential.node_files import compare_files, silenced
from harness.plugins.fuzzers.differential.rounds import RESET, RoundPlan, Source
from harness.plugins.fuzzers.differential.triage import SUSPECTED_CRASH, Observation, Triage
from harness.running.context import RunContext
from harness.topology import Shard, slot_of

TIMEOUT_S: Final = 2.0
# Writes must continue while a replica is away, or it would have nothing to resynchronize.
CATCH_UP_S: Final = 0.03
FINAL_CATCH_UP_S: Final = 10.0
# A flush would erase a divergence, so it waits until all replicas were compared, up to this limit.
MAX_UNCOMPARED_ACTIONS: Final = 10_000
# A flush also makes the earlier part of an AOF irrelevant. In this last share of a run with faults,
# data is retained for the comparison with the files, up to the same limit.
RETAINED_SHARE: Final = 0.4


@dataclass
class _StrayWrites:
    """The writes of an interrupted batch, which a node may have executed as a writable replica.

    Attributes:
        have_ended: All replicas have replied since, so none will still execute the batch.
        flushed_under: The replication id under which a later flush erased the writes. It proves
            nothing under another id, because a failover may lose the flush.
    """

    have_ended: bool = False
    flushed_under: str | None = None


class ShardRounds:
    """Sends batches to a shard's current primary, and compares its replicas.

    Attributes:
        compared: The number of conclusive comparisons of each replica.
        discarded: The number of comparisons whose mismatches an interrupted batch may explain.
    """

    def __init__(
        self, run: RunContext, source: Source, triage: Triage, rng: random.Random, *, cluster: bool
    ) -> None:
        self.compared: Counter[str] = Counter()
        self._run, self._source, self._triage, self._rng = run, source, triage, rng
        self.discarded = 0
        self._cluster, self._timeout_s = cluster, TIMEOUT_S
        self._nodes: dict[str, Node] = {}
        self._prefix = ""
        self._plan: RoundPlan | None = None
        self._actions: list[Action] = []  # since the last flush
        self._deletions: list[Action] = []
        self._may_flush, self._is_retaining = True, False
        self._flushes = 0
        self._is_reported = False  # the replicas may still have a divergence that was reported
        self._stray: _StrayWrites | None = None
        self._may_write_to_replicas: bool | None = None

    @property
    def _is_tainted(self) -> bool:
        return self._is_reported or self._stray is not None

    def marker(self, shard: Shard) -> str:
        """Return the marker key, after choosing a new hash tag if the shard has lost its slot."""
        if not self._prefix or not shard.serves(slot_of(self._prefix)):
            prefixes = (f"{self._run.parts.prefix}{{{tag}}}" for tag in itertools.count())
            self._prefix = next(each for each in prefixes if shard.serves(slot_of(each)))
            self._plan = None
        return self._prefix + MARKER

    @property
    def database(self) -> int:
        """The database that the latest batch ended in."""
        return 0 if self._plan is None else self._plan.database

    def close(self) -> None:
        for node in self._nodes.values():
            node.close()

    def _node(self, name: str | None) -> Node:
        """Return a node's direct connections. A proxy could deliver a batch arbitrarily late."""
        if name is None:
            raise Interrupted("no node claims to be the primary")
        target: Any = self._run.target
        address = self._run.env.control_address(name)
        if name not in self._nodes:
            login = target.options.credentials
            self._nodes[name] = Node(
                name, Pipeline(address, login, self._timeout_s, self._source.missing)
            )
            self._nodes[name].log_tail = lambda lines: self._run.env.log_tail(name, lines)
        elif self._nodes[name].writer.address != address:
            self._nodes.pop(name).close()
            return self._node(name)
        self._nodes[name].marker = self._prefix + MARKER
        return self._nodes[name]

    def take_longest_wait(self, shard: Shard) -> Wait:
        """Return the longest wait for the primary's replies since the previous call."""
        primary = self._node(shard.primary)
        longest = max(primary.writer.longest_wait, primary.admin.longest_wait)
        primary.writer.longest_wait = primary.admin.longest_wait = Wait()
        return longest

    async def write(self, shard: Shard) -> int:
        """Send a batch, and return the number of its commands. Raises `Interrupted`."""
        primary = self._node(shard.primary)
        if self._may_write_to_replicas is None:
            reply = await primary.admin.call("CONFIG", "GET", "slave-read-only")
            self._may_write_to_replicas = reply != ["slave-read-only", "yes"]
        history, flushes, is_verified = await _history_of(primary), self._flushes, False
        try:
            count = await self._send_batch(primary)
            is_verified = await _history_of(primary) == history
        except Interrupted:
            if not self._run.faults:
                self._triage.add(Observation(SUSPECTED_CRASH, [*self._actions], self._run.now()))
            raise
        finally:
            if not is_verified:
                primary.close()
                self._plan = None
                if self._may_write_to_replicas:
                    self._stray = _StrayWrites()
        if self._stray is not None and self._stray.have_ended and self._flushes > flushes:
            self._stray.flushed_under = history
        return count

    async def _send_batch(self, primary: Node) -> int:
        if self._plan is None or not self._plan.left:
            self._is_retaining = await self._should_retain(primary)
            is_due = self._may_flush and not self._is_retaining
            if is_due or len(self._actions) > MAX_UNCOMPARED_ACTIONS:
                await self._flush(primary)
            # New keys leave the data of uncompared rounds intact.
            prefix = f"{self._prefix}{len(self._actions)}:".encode()
            excluded = ("FLUSHALL", "FLUSHDB") if self._actions else ()
            self._plan = RoundPlan(
                self._source, self._rng, prefix, cluster=self._cluster, excluded=excluded
            )
        batch = self._deletions + self._plan.batch(await primary.time_ms())
        self._deletions, self._may_flush = [], False
        self._actions += [*batch, QUIET]
        await primary.execute(batch, None, self._plan.observe)
        await primary.unblock()
        return sum(len(each.commands) for each in batch)

    async def _should_retain(self, primary: Node) -> bool:
        is_late = self._run.now() / 1e9 > (1 - RETAINED_SHARE) * self._run.spec.time_limit_s
        if not self._run.faults or not is_late or self._is_tainted:
            return False
        return self._is_retaining or (await primary.info("persistence")).get("aof_enabled") == "1"

    async def _flush(self, primary: Node) -> None:
        if isinstance(reply := (await primary.writer.calls(*RESET))[-1], Exception):
            raise Interrupted(f"FLUSHALL returned: {reply}")
        self._actions, self._deletions = [], []
        self._flushes += 1

    async def compare(self, shard: Shard, wait_s: float = CATCH_UP_S) -> dict[str, str]:
        """Compare each replica; return why a replica could not be compared, by replica."""
        primary, plan = self._node(shard.primary), self._plan
        # After a failover, the data may stem from commands before a flush that was lost.
        actions = None if self._run.faults else self._actions
        excuses = Excuses(self._source.versions, ("replica", "rdb"), actions)
        point, skipped = QuietPoint(primary, excuses, wait_s), {}
        # Retained data is costly to read, so it is read only before a flush and at the end.
        is_deferred = self._is_retaining and len(self._actions) <= MAX_UNCOMPARED_ACTIONS
        full = plan is None or (plan.left % 2 == 0 and not is_deferred) or self._is_tainted
        differs = False
        for name in shard.replicas:
            try:
                if await self._run.env.state(name) != "running":
                    raise Interrupted(f"{name} is not running")
                outcome = await point.compare(self._node(name), full=full)
                is_excused = bool(outcome.mismatches) and await self._may_differ(primary)
            except Interrupted as e:
                skipped[name] = str(e)
                continue
            differs |= bool(outcome.mismatches)
            if outcome.mismatches and self._is_reported:
                continue
            if is_excused:
                self.discarded += 1
            else:
                self._record(outcome, name, primary.name)
        self._may_flush = differs or (full and not skipped)
        if differs:
            self._plan = None
        elif not skipped:
            self._is_reported, self._stray = False, None
        if self._stray is not None and not skipped:
            self._stray.have_ended = True
        return skipped

    async def _may_differ(self, primary: Node) -> bool:
        """Return whether stray writes may explain the mismatch that was just read."""
        if self._stray is None:
            return False
        flushed_under = self._stray.flushed_under
        return flushed_under is None or flushed_under != await _history_of(primary)

    def _record(self, outcome: ComparisonOutcome, replica: str, primary: str) -> None:
        self.compared[replica] += 1
        self._source.count("replica", outcome)
        if outcome.mismatches:
            actions, self._is_reported = [*self._actions], True
            now = self._run.now()
            self._triage.add(Observation(outcome.mismatches[0], actions, now, (replica, primary)))
        elif outcome.excused and self._plan is not None:
            self._deletions = self._plan.deletions(outcome)

    async def compare_healed(self, shard: Shard) -> str | None:
        """Compare the replicas of the healed shard. Return why that was inconclusive."""
        self.close()  # restarted nodes have dropped their connections
        self._nodes, self._plan, self._timeout_s = {}, None, FINAL_CATCH_UP_S
        discarded = self.discarded
        try:
            skipped = await self.compare(shard, FINAL_CATCH_UP_S)
        except Interrupted as e:
            return str(e)
        if self.discarded > discarded:
            return f"a replica differed, which proves nothing {AFTER_INTERRUPTION}"
        return next(iter(skipped.values()), None)

    async def compare_files(self, shard: Shard) -> None:
        """Reload each node, which may erase a divergence of replicas. Raises `Interrupted`."""
        primary, versions = self._node(shard.primary), self._source.versions
        point = QuietPoint(primary, Excuses(versions, (), None), FINAL_CATCH_UP_S)
        async with silenced(primary):
            # The primary is last, because reading its expired keys propagates deletions.
            for node in (*map(self._node, shard.replicas), primary):
                if node is not primary:
                    await point.catch_up(node)
                role = "master" if node is primary else "slave"
                async for outcome in compare_files(node, role, versions):
                    self._source.count(NODE_FILES, outcome)
                    for each in outcome.mismatches[:1]:
                        now = self._run.now()
                        self._triage.add(Observation(each, [*self._actions], now, (node.name,)))

    async def clear(self, shard: Shard, *, is_compared: bool) -> None:
        """Leave only the marker, because later checks do not expect the generated data."""
        with contextlib.suppress(Interrupted):
            # A flush would hide keys in foreign slots from the check `slots`.
            if is_compared or not await self._has_foreign_keys(shard):
                await self._flush(self._node(shard.primary))
            if shard.slots:
                self._run.keys.setdefault(marker := self.marker(shard))
                await self._node(shard.primary).writer.call("SET", marker, "final")

    async def _has_foreign_keys(self, shard: Shard) -> bool:
        if not self._cluster or self._is_tainted:
            return False
        keys = await self._node(shard.primary).admin.call("KEYS", "*")
        return isinstance(keys, list) and not all(shard.serves(slot_of(key)) for key in keys)


async def _history_of(primary: Node) -> str | None:
    """Return a primary's replication id, which changes if it was a replica in between."""
    info = await primary.info("replication")
    if info.get("role", "master") != "master":
        raise Interrupted(f"{primary.name} is not a primary")
    return info.get("master_replid")
