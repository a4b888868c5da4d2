"""Compares replicas with their primary while clients run, before a difference is erased.

A resynchronization or a later write hides a difference from the final comparison. But plain reads
differ whenever a write is in flight, so they only select the suspect keys. A suspect key is then
read in one pipeline that begins and ends with the node's replication ID and offset. Two nodes that
stayed at the same position have applied the same writes. A replica may still serve reads from a
cache, so a difference is a bug once it has persisted for as long as in the final comparison.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from msgspec.structs import replace

from harness.history.events import Difference, ReplicasCompared
from harness.redis.info import parse_info_fields
from harness.redis.probes.replica_data import (
    ROUND_INTERVAL_S,
    STABLE_ROUNDS,
    ConnectionFactory,
    NodeReader,
    Scope,
    as_event,
    differences_to_report,
)
from harness.redis.probes.state import FUNCTIONS_DB, ServerState, StateDifference
from harness.redis.probes.state_reader import CannotCompare, StateReader
from harness.topology import Shard, Topology, slot_of

INTERVAL_S: Final = 1.0
MAX_BUSY_SHARE: Final = 0.1  # large values or a busy machine make comparisons less frequent
SHARD_TIMEOUT_S: Final = 0.5
MAX_FAULT_DELAY_S: Final = 0.1
SAMPLE_SIZE: Final = 40  # this many of the newest keys, and as many older keys in rotation
MAX_ATTEMPTS: Final = 6  # to read two nodes at the same position
CONFIRMATIONS: Final = 2  # because a clock that jumps during one read can hide a key
MIN_PERSISTENCE_NS: Final = (STABLE_ROUNDS - 1) * ROUND_INTERVAL_S * 1e9

_POSITION: Final = ("INFO", "replication")


class Snapshots:
    """Reads keys in a single pipeline, although the commands depend on earlier replies.

    The pipeline consists of the commands that the previous read needed. A read that needs any
    other command, for example because a key's type has changed, is not a snapshot.
    """

    def __init__(self, node: StateReader) -> None:
        self._node = node
        self._reader = node.using(self._from_pipeline)
        self._needed: dict[Sequence[Any], None] = {}
        self._replies: dict[Sequence[Any], Any] = {}

    async def read(self, keys: Sequence[str], functions: bool) -> tuple[ServerState, str | None]:
        """Return the keys' state and, if the state is a snapshot, its replication position."""
        before, *replies, after = await self._node.calls(_POSITION, *self._needed, _POSITION)
        self._replies, self._needed = dict(zip(self._needed, replies, strict=True)), {}
        state = await self._reader.read_keys(keys, functions=functions)
        position = _position(before)
        is_snapshot = self._needed.keys() <= self._replies.keys() and position == _position(after)
        return state, position if is_snapshot else None

    async def _from_pipeline(self, *commands: Sequence[Any]) -> list[Any]:
        self._needed |= dict.fromkeys(commands)
        if all(command in self._replies for command in commands):
            return [self._replies[command] for command in commands]
        return await self._node.calls(*commands)


def _position(info: Any) -> str | None:
    """Return a node's replication ID and offset, or None if they may not describe its data."""
    fields = parse_info_fields(info)
    if fields.get("role") == "master":
        # Without a backlog, writes do not advance the offset.
        is_valid, offset = fields.get("repl_backlog_active") == "1", "master_repl_offset"
    else:
        is_valid, offset = fields.get("master_link_status") == "up", "slave_repl_offset"
    if not (is_valid and fields.get("master_replid") and fields.get(offset)):
        return None
    return f"{fields['master_replid']} {fields[offset]}"


@dataclass
class _ShardResults:
    """The comparisons of a shard. The mappings are by replica and key.

    Attributes:
        differences: The first sighting of each difference that has persisted.
        pending: The distinct sightings of each key that has differed in every comparison since.
        brief: The number of differences that disappeared.
    """

    comparisons: int = 0
    differences: dict[tuple[str, str], Difference] = field(default_factory=dict)
    pending: dict[tuple[str, str], list[Difference]] = field(default_factory=dict)
    brief: int = 0

    def add(self, sighting: Difference) -> None:
        """Record a difference at equal positions. A cache would not repeat it much later."""
        name = sighting.node, sighting.key
        earlier = self.pending.setdefault(name, [])
        same = next((e for e in earlier if replace(e, time=sighting.time) == sighting), None)
        if same is None:
            earlier.append(sighting)
        elif (sighting.time or 0) - (same.time or 0) >= MIN_PERSISTENCE_NS:
            self.differences[name] = self.pending.pop(name)[0]

    def forget_others(self, replica: str, suspects: Sequence[StateDifference]) -> None:
        """Forget the pending differences of a replica whose keys match the primary again."""
        keys = {each.key for each in suspects}
        for node, key in list(self.pending):
            if node == replica and key not in keys:
                del self.pending[node, key]
                self.brief += 1


class ReplicaMonitor:
    """Compares a sample of the run's keys periodically, and on request.

    A node that is down, slow or behind is skipped, because the final comparison covers it.
    """

    def __init__(
        self,
        topology: Callable[[], Topology],
        keys: Collection[str],
        open_to: ConnectionFactory,
        now: Callable[[], int],
        scope: Scope,
    ) -> None:
        """`keys` grows during the run, and `now` returns the history's time in ns."""
        self._topology, self._keys, self._open_to = topology, keys, open_to
        self._now, self._scope = now, scope
        self._results: dict[str, _ShardResults] = {}
        self._next_older_key = 0
        self._requested, self._finished = asyncio.Event(), asyncio.Event()

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Compare in the background."""
        task = asyncio.create_task(self._compare_repeatedly())
        try:
            yield
        finally:
            while not task.done():  # the client library may absorb a cancellation
                task.cancel()
                await asyncio.wait([task], timeout=SHARD_TIMEOUT_S)
        if not task.cancelled():
            task.result()

    async def _compare_repeatedly(self) -> None:
        while True:
            began = self._now()
            await self.compare()
            self._requested.clear()
            self._finished.set()
            pause_s = max(INTERVAL_S, (self._now() - began) / 1e9 / MAX_BUSY_SHARE)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._requested.wait()

    async def before_fault(self) -> None:
        """Request a background comparison, and wait briefly for it to finish."""
        self._finished.clear()
        self._requested.set()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(MAX_FAULT_DELAY_S):
                await self._finished.wait()

    def add_results(self, shard: Shard, final: ReplicasCompared) -> ReplicasCompared:
        """Return a shard's final comparison, together with the earlier comparisons."""
        results = self._results.get(shard.name, _ShardResults())
        # The first sighting of a difference is the closest to the command that caused it.
        later = [
            results.pending.get((each.node, each.key), [each])[0]
            for each in final.differences
            if (each.node, each.key) not in results.differences
        ]
        unconfirmed = results.pending.keys() - {(each.node, each.key) for each in later}
        found = [*results.differences.values(), *later]
        return replace(
            final,
            early=results.comparisons,
            brief=results.brief + len(unconfirmed),
            differences=differences_to_report(found),
            count=max(final.count, len(found)),
        )

    async def compare(self) -> None:
        """Compare one sample of the keys in every shard."""
        keys = list(self._keys)
        older, start = keys[:-SAMPLE_SIZE], self._next_older_key
        self._next_older_key = start + SAMPLE_SIZE if start + SAMPLE_SIZE < len(older) else 0
        sample = older[start : start + SAMPLE_SIZE] + keys[-SAMPLE_SIZE:]
        await asyncio.gather(*(self._compare_shard(s, sample) for s in self._topology().shards))

    async def _compare_shard(self, shard: Shard, sample: Sequence[str]) -> None:
        if shard.primary is None or len(shard.nodes) < 2:
            return
        results = self._results.setdefault(shard.name, _ShardResults())
        # A function library is no key, and is always compared.
        pending = (key for _, key in results.pending if key in self._keys)
        keys = [key for key in dict.fromkeys((*sample, *pending)) if shard.serves(slot_of(key))]
        # New readers, because a node may have been restarted as another version.
        primary = NodeReader(shard.primary, self._open_to)
        replicas = [NodeReader(name, self._open_to) for name in shard.nodes if name != primary.name]
        try:
            with contextlib.suppress(CannotCompare, TimeoutError):
                async with asyncio.timeout(SHARD_TIMEOUT_S):
                    original = await self._read(primary, keys)
                    for replica in replicas:
                        with contextlib.suppress(CannotCompare):
                            suspects = self._unexcused(original, await self._read(replica, keys))
                            results.forget_others(replica.name, suspects)
                            await self._confirm(primary, replica, suspects, results)
        finally:
            for node in (primary, *replicas):
                await node.close()

    async def _read(self, node: NodeReader, keys: Sequence[str]) -> ServerState:
        self._scope.versions.add(await node.version())
        return await node.read_keys(keys, functions=self._scope.functions)

    def _unexcused(self, original: ServerState, copy: ServerState) -> list[StateDifference]:
        exact = original.exact_expiry and copy.exact_expiry
        return [
            each
            for each, known, _ in self._scope.classify(original, copy)
            if known is None and (exact or not _may_be_expiring(each))
        ]

    async def _confirm(
        self,
        primary: NodeReader,
        replica: NodeReader,
        suspects: Sequence[StateDifference],
        results: _ShardResults,
    ) -> None:
        """Record the suspected differences that remain at equal replication positions."""
        suspects = [s for s in suspects if (replica.name, s.key) not in results.differences]
        readers = Snapshots(primary), Snapshots(replica)
        sightings: Counter[tuple[str, str]] = Counter()
        confirmed: set[str] = set()
        for _ in range(MAX_ATTEMPTS):
            if not suspects:
                break
            keys = list(dict.fromkeys(s.key for s in suspects if s.db != FUNCTIONS_DB))
            functions = any(s.db == FUNCTIONS_DB for s in suspects)
            # Send both pipelines before any client of this process can send another write.
            one, other = await asyncio.gather(
                *(reader.read(keys, functions) for reader in readers), return_exceptions=True
            )
            if isinstance(one, BaseException):
                raise one
            if isinstance(other, BaseException):
                raise other
            (original, position), (copy, copy_position) = one, other
            suspects = self._unexcused(original, copy)
            for each in suspects if position and position == copy_position else ():
                sightings[each.key, each.aspect] += 1
                if sightings[each.key, each.aspect] == CONFIRMATIONS and each.key not in confirmed:
                    confirmed.add(each.key)
                    event = as_event(each, primary.name, replica.name)
                    known_bug = self._scope.label_of(each)
                    results.add(replace(event, time=self._now(), known_bug=known_bug))
            suspects = [each for each in suspects if each.key not in confirmed]
        results.comparisons += not suspects and bool(self._keys)


def _may_be_expiring(difference: StateDifference) -> bool:
    """Return whether inexact expiry times could explain a difference."""
    states = filter(None, (difference.original, difference.copy))
    return difference.aspect in ("existence", "expiry") and all(s.deadline_ms for s in states)
