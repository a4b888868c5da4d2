"""Compares the replicas of a log with its nodes and snapshots, and reports the result.

Nodes may still be applying the last entries, and keys expire, so the auditor polls until all
digests agree. Only if they never agree does it read keys to find the differences.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import zip_longest
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from harness.errors import EnvironmentFailed, error_reason
from harness.history.events import DifferentKey, Digests, LogEntry
from targets.engine.protocol import Engine
from targets.engine.serialization.rdb import Malformed
from targets.memorydb_py.audit.collector import Collector
from targets.memorydb_py.audit.differences import (
    KeyContents,
    KeyDiffer,
    NodeDataReader,
    engine_contents,
)
from targets.memorydb_py.audit.reconstruction import (
    REPLAY_ERRORS,
    AuditableEngine,
    Replayed,
    changed_by_moves,
    replay,
)
from targets.memorydb_py.log.interface import Batch, LogCopies, Unreachable
from targets.memorydb_py.snapshots.object_store import ObjectStore, ShardObjectStore
from targets.memorydb_py.snapshots.snapshot import (
    load_into_engine,
    parse_snapshot,
    snapshots_newest_first,
)

# Limits that keep the audit's result within one line of the history:
MAX_REPORTED_SNAPSHOTS = 15
MAX_REPORTED_MIGRATIONS = 3
MAX_REPORTED_KEYS = 3  # per node and per snapshot
# Maximum number of snapshots whose keys are compared. If the result lists differing keys, it also
# lists no more snapshots than this.
MAX_DIFFED_SNAPSHOTS = 5
# Examples of differing keys are added to the audit's result until its JSON has this size.
MAX_AUDIT_RECORD_BYTES = 3000
MAX_REASON_CHARS = 80  # length of the error that explains why a node's keys are unreadable


class StoredSnapshot(NamedTuple):
    """A stored snapshot at position `n`. If it is unreadable, `digest` is the error message."""

    n: int
    digest: str
    data: AuditableEngine | None = None


class ShardObservation(NamedTuple):
    """The state of a shard's log, nodes and snapshots, as one poll of the audit found it.

    Attributes:
        trimmed: The last entry that every replica of the log has trimmed.
        nodes: The data digest of each node.
        log: The result of replaying the log.
    """

    trimmed: int
    nodes: Mapping[str, str]
    snapshots: Mapping[str, StoredSnapshot]
    log: Replayed

    @property
    def diverged_nodes(self) -> list[str]:
        return [node for node, digest in self.nodes.items() if digest != self.log.digest]

    @property
    def diverged_snapshots(self) -> list[tuple[str, StoredSnapshot]]:
        replayed_digests = self.log.digests
        return [
            (name, snapshot)
            for name, snapshot in self.snapshots.items()
            if snapshot.digest != replayed_digests.get(snapshot.n)
        ]


class DifferingKeys(NamedTuple):
    """The keys in which a node or snapshot differs from the replayed log.

    Attributes:
        number: How many keys differ.
        told: Descriptions of the first few differing keys.
    """

    number: int
    told: list[DifferentKey]


NO_DIFFERENCES = DifferingKeys(0, [])


def build_audit_record(
    shard: str,
    collector: Collector,
    found: ShardObservation,
    unlike: Mapping[str, DifferingKeys | str],
) -> Digests:
    """Build the history record of one shard's audit.

    Args:
        unlike: For each diverged node or snapshot, its differing keys, or the error that prevented
            reading them.
    """
    copies = collector.copies
    snapshots = {
        name: (observed.digest, found.log.digests.get(observed.n))
        for name, observed in found.snapshots.items()
    }
    # The list is truncated below, so the snapshots that differ must come first.
    differing_first = sorted(snapshots.items(), key=lambda item: item[1][0] == item[1][1])
    record = Digests(
        shard=shard,
        nodes=dict(found.nodes),
        replay=found.log.digest,
        copies=collector.entry_counts(),
        compared=copies.count_compared_entries(),
        differing=copies.differing[:20],
        entries=copies.last,
        trimmed=found.trimmed,
        snapshots=dict(differing_first[:MAX_REPORTED_SNAPSHOTS]),
    )
    hidden = {node: why[:MAX_REASON_CHARS] for node, why in unlike.items() if isinstance(why, str)}
    if hidden:
        record = replace(record, hidden=hidden)
    with_examples = {
        holder: observed
        for holder, observed in unlike.items()
        if isinstance(observed, DifferingKeys) and observed.told
    }
    return _add_differing_keys(record, with_examples) if with_examples else record


def _add_differing_keys(record: Digests, differing: Mapping[str, DifferingKeys]) -> Digests:
    """Add to an audit's result how many keys differ on each node and snapshot.

    Also add as many example keys as fit, taken from each in turn.
    """
    record = replace(
        record,
        snapshots=dict(list(record.snapshots.items())[:MAX_DIFFED_SNAPSHOTS]),
        unlike={holder: differing_keys.number for holder, differing_keys in differing.items()},
    )
    for one_per_holder in zip_longest(
        *(differing_keys.told for differing_keys in differing.values())
    ):
        for key in filter(None, one_per_holder):
            longer = replace(record, keys=[*record.keys, key])
            if len(msgspec.json.encode(longer)) > MAX_AUDIT_RECORD_BYTES:
                return record
            record = longer
    return record


MAX_CONVERGENCE_POLLS = 20


class AuditedLog:
    """The audit of one shard's log."""

    def __init__(
        self,
        shard: str,
        copies: LogCopies,
        engine: Callable[[], Engine],
        committed: Callable[[], Sequence[Batch]] = tuple,
    ) -> None:
        """Create the audit. `engine` returns an empty engine; see `Collector` for `committed`."""
        self.copies = copies
        self.collector = Collector(copies, committed)
        self._shard = shard
        self._engine_factory = engine

    async def audit(
        self, objects: ObjectStore | None, nodes: NodeDataReader
    ) -> tuple[Replayed, Digests]:
        """Replay the log; return the result and its comparison with AZs, nodes and snapshots."""
        await self.collector.stop()
        try:
            found = await self._poll_until_converged(objects, nodes)
            at_nodes = {
                node: await self._differing_keys_on_node(node, nodes)
                for node in found.diverged_nodes
            }
            if at_nodes and all(differing == NO_DIFFERENCES for differing in at_nodes.values()):
                found = await self._observe_shard(objects, nodes)  # the nodes have converged since
            in_snapshots = {
                name: self._diff_against_log(name, engine_contents(data), n)
                for name, (n, _, data) in found.diverged_snapshots[:MAX_DIFFED_SNAPSHOTS]
                if data is not None
            }
        except (OSError, ValueError, EnvironmentFailed, Unreachable, *REPLAY_ERRORS) as e:
            return Replayed(), Digests(shard=self._shard, error=error_reason(e)[:200])
        return found.log, build_audit_record(
            self._shard, self.collector, found, at_nodes | in_snapshots
        )

    async def _poll_until_converged(
        self, objects: ObjectStore | None, nodes: NodeDataReader
    ) -> ShardObservation:
        """Poll until the nodes match the log, at most `MAX_CONVERGENCE_POLLS` times."""
        for _ in range(MAX_CONVERGENCE_POLLS):
            found = await self._observe_shard(objects, nodes)
            # An AZ that shows no entries may not have learned the commit index yet.
            if not found.diverged_nodes and all(self.collector.entry_counts().values()):
                break
            await asyncio.sleep(0.1)
        return found

    async def _observe_shard(
        self, objects: ObjectStore | None, nodes: NodeDataReader
    ) -> ShardObservation:
        # Read the snapshots before the log, so that the log covers every snapshot's position.
        snapshots = await self._read_snapshots(objects)
        trimmed = await self.collector.read_all()
        digests = await nodes.digests(self._shard)
        log = replay(
            self.collector.copies.log,
            self._new_empty_engine(),
            [each.n for each in snapshots.values()],
        )
        return ShardObservation(trimmed, digests, snapshots, log)

    async def _read_snapshots(self, objects: ObjectStore | None) -> dict[str, StoredSnapshot]:
        """Return the stored snapshots, by name."""
        found: dict[str, StoredSnapshot] = {}
        if objects is None:
            return found
        shard_store = ShardObjectStore(objects, self._shard)
        for n, short_name in snapshots_newest_first(await shard_store.names()):
            name = shard_store.stored_name(short_name)
            try:
                snapshot, engine = (
                    parse_snapshot(await shard_store.get(short_name)),
                    self._new_empty_engine(),
                )
                await load_into_engine(engine, snapshot)
                found[name] = StoredSnapshot(snapshot.id.n, engine.digest().decode(), engine)
            except FileNotFoundError:
                continue  # the snapshotter deleted it after it was listed
            except Malformed as e:
                found[name] = StoredSnapshot(n, f"unreadable: {e}")
        return found

    def _new_empty_engine(self) -> AuditableEngine:
        engine = self._engine_factory()
        if not isinstance(engine, AuditableEngine):
            raise ValueError(
                "this storage engine does not support comparing its data with the transaction log"
            )
        return engine

    # --- finding the keys that differ

    async def _differing_keys_on_node(
        self, node: str, nodes: NodeDataReader
    ) -> DifferingKeys | str:
        """Return a node's differing keys, or the reason why they could not be read.

        A key that differs is read a second time, because it may have expired between reading the
        node and reading the log.
        """
        try:
            held = await nodes.keys(node)
            await self.collector.read_all()
            keys = self._build_differ().differing_keys(held)
            held = await nodes.keys(node, keys)
        except EnvironmentFailed as e:
            return str(e)
        await self.collector.read_all()
        return self._diff_against_log(node, held, among=keys)

    def _diff_against_log(
        self,
        holder: str,
        held: KeyContents,
        upto: int | None = None,
        among: Sequence[bytes] | None = None,
    ) -> DifferingKeys:
        """Return the keys in which a node or snapshot differs from the replayed log.

        Args:
            holder: The name of the node or snapshot.
            held: The keys that it contains.
            upto: The log position up to which to replay; by default the whole log.
            among: The keys to compare; by default all.
        """
        differences = self._build_differ(upto)
        keys = differences.differing_keys(held, among)
        examples = [
            differences.describe_difference(holder, key, held) for key in keys[:MAX_REPORTED_KEYS]
        ]
        return DifferingKeys(len(keys), examples)

    def _build_differ(self, upto: int | None = None) -> KeyDiffer:
        """Replay the log up to position `upto`, and return an object that compares keys with it."""
        logged = self._new_empty_engine()
        log = self.collector.copies.log
        replay([each for each in log if upto is None or each.last <= upto], logged)
        return KeyDiffer(logged, self._new_empty_engine)


class Auditor:
    """Audits the log of every shard that has existed during the run."""

    def __init__(
        self,
        shards: Iterable[str],
        copies: Callable[[str], LogCopies],
        engine: Callable[[], Engine],
        committed: Callable[[str], Sequence[Batch]] | None = None,
    ) -> None:
        """Create the auditor.

        Args:
            copies: Returns access to the replicas of a shard's log.
            engine: Returns a new, empty engine.
            committed: In a simulation, returns all entries that a shard has committed.
        """
        self._copies = copies
        self._engine = engine
        self._committed = committed
        self._is_collecting = False
        self.logs: dict[str, AuditedLog] = {}
        for shard in shards:
            self.add_shard(shard)

    def add_shard(self, shard: str) -> None:
        """Add the log of a new shard."""
        committed = partial(self._committed, shard) if self._committed else tuple
        log = self.logs[shard] = AuditedLog(shard, self._copies(shard), self._engine, committed)
        if self._is_collecting:
            log.collector.start()

    def start_collecting(self) -> None:
        """Start reading the logs in the background, before they are trimmed."""
        self._is_collecting = True
        for log in self.logs.values():
            log.collector.start()

    async def is_voter_in_all(self, az: str, shards: Iterable[str]) -> bool:
        """Return whether an AZ is a voting member of the log of every given shard."""
        try:
            return all([await self.logs[shard].copies.is_voter(az) for shard in shards])
        except Unreachable:
            return False

    async def audit_all(
        self, objects: ObjectStore | None, nodes: NodeDataReader
    ) -> tuple[list[LogEntry], list[Digests]]:
        """Audit all logs, and check that slot migrations preserved their keys."""
        audited = {shard: await log.audit(objects, nodes) for shard, log in self.logs.items()}
        changed = changed_by_moves({shard: replayed for shard, (replayed, _) in audited.items()})
        return [effect for replayed, _ in audited.values() for effect in replayed.effects], [
            replace(found, moved_wrong=changed[shard][:MAX_REPORTED_MIGRATIONS])
            for shard, (_, found) in audited.items()
        ]

    async def close(self) -> None:
        for log in self.logs.values():
            await log.collector.stop()
