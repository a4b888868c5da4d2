"""Compares the data of nodes with a replay of their shard's committed log.

Nodes are at different positions, and a replay only moves forward. Samples of the nodes' data are
therefore collected, and compared in the order of their positions. A violation has the time of its
sample.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from harness.topology import slot_of
from targets.engine.parsing import quote_for_error
from targets.engine.protocol import Contents, Engine, InspectableEngine, Outcome
from targets.memorydb_py import entries
from targets.memorydb_py.log.interface import Batch
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.simulated.log_observer import ObservedLog
from targets.memorydb_py.simulated.rules import Observations, Rule
from targets.memorydb_py.slots.migrations import MigrationState, slot_in_ranges
from targets.memorydb_py.slots.ownership import Range, parse_slot_ranges

# With this many samples waiting, the older half is compared. That bounds the memory, and leaves
# time for the samples of a lagging replica, which would otherwise restart the replay.
MAX_WAITING_SAMPLES = 32


@dataclass(frozen=True)
class SlotsInTransit:
    """The slots of a primary that has open migrations.

    Such a primary adds imported keys before their entry commits, and removes exported keys some
    time afterwards. Keys in those slots are therefore compared only on replicas.
    """

    owned: Sequence[Range]
    outgoing: Sequence[Range]

    def includes(self, key: bytes) -> bool:
        slot = slot_of(key)
        return slot_in_ranges(slot, self.outgoing) or not slot_in_ranges(slot, self.owned)


@dataclass(frozen=True, kw_only=True)
class Sample:
    """The data of a node at one moment.

    Attributes:
        position: The last entry that the node knew to be committed.
        dirty: The keys with uncommitted changes, for which replies wait.
        has_dirty_functions: Whether the same holds for the function libraries.
        slots: The slots that the node owned.
        in_transit: None unless the node was a primary with open migrations.
        migrations: The open migrations of a replica; None for a primary, which applies some of
            their entries before and some after the commit.
    """

    node: str
    time: int
    position: int
    contents: Contents
    dirty: Collection[bytes]
    has_dirty_functions: bool
    slots: Sequence[Range]
    in_transit: SlotsInTransit | None
    migrations: Mapping[str, object] | None

    @classmethod
    def of(cls, node: Node, engine: InspectableEngine, time: int) -> Sample:
        shard, tracker = node.shard, node.shard.tracker
        in_transit = None
        if shard.role != "replica" and shard.moves.has_open_migrations:
            in_transit = SlotsInTransit(shard.slots.ranges, node.mover.exports.outgoing_slots())
        return cls(
            node=node.host.name,
            time=time,
            position=tracker.committed,
            contents=engine.contents(),
            dirty=set(tracker.dirty),
            has_dirty_functions=tracker.functions > tracker.committed,
            slots=shard.slots.ranges,
            in_transit=in_transit,
            migrations=_copy_migrations(shard.moves) if shard.role == "replica" else None,
        )

    def is_exempt(self, key: bytes) -> bool:
        """Return whether a key may differ from the committed log on a correct node."""
        return key in self.dirty or bool(self.in_transit and self.in_transit.includes(key))


def _copy_migrations(moves: MigrationState) -> Mapping[str, object]:
    """Return a comparable copy of the state of each open migration, by its name."""
    found: dict[str, object] = {}
    for name, outgoing in moves.outgoing.items():
        found[name] = replace(outgoing, copied=dict(outgoing.copied))
    for name, incoming in moves.incoming.items():
        staged = incoming.data.contents() if isinstance(incoming.data, InspectableEngine) else None
        found[name] = vars(incoming) | {"copied": dict(incoming.copied), "data": staged}
    return found


class _Replay:
    """The result of applying the first batches of a log."""

    def __init__(self, engine: Engine) -> None:
        self.position = 0
        self.engine = engine
        self.moves = MigrationState(engine)
        self._applied_batches = 0

    def advance(self, batches: Sequence[Batch], position: int) -> None:
        """Apply the batches that end at or before a position.

        Raises `InapplicableEntry` and `UndecodableBatch`.
        """
        for batch in batches[self._applied_batches :]:
            if batch.last > position:
                return
            for n, entry in enumerate(entries.decode(batch.payload), batch.first):
                self._apply(n, entry)
            self._applied_batches += 1
            self.position = batch.last

    def _apply(self, n: int, entry: entries.Entry) -> None:
        if isinstance(entry, entries.MigrationEntry):
            try:
                self.moves.apply(n, entry)
            except KeyError as e:
                raise entries.InapplicableEntry(f"no migration {e} is open") from e
        elif isinstance(entry, entries.Leader) and entry.slots is not None:
            self.moves.slots.set(parse_slot_ranges(entry.slots))
        elif not isinstance(entry, entries.ControlEntry):
            outcome = self.engine.apply(entry)
            assert isinstance(outcome, Outcome), "an `InspectableEngine` is synchronous"
            entries.check_applied(outcome)


class PrefixComparison:
    """Checks the rule `committed-prefix` on the samples of one shard."""

    def __init__(
        self, log: ObservedLog, new_engine: Callable[[], Engine], observations: Observations
    ) -> None:
        self._log = log
        self._new_engine = new_engine
        self._observations = observations
        self._replay: _Replay | None = None
        self._waiting: list[Sample] = []

    def add(self, sample: Sample) -> None:
        self._waiting.append(sample)
        if len(self._waiting) >= MAX_WAITING_SAMPLES:
            self.compare(keep=MAX_WAITING_SAMPLES // 2)

    def compare(self, keep: int = 0) -> None:
        """Compare the waiting samples, except the `keep` samples with the highest positions."""
        self._waiting.sort(key=lambda sample: sample.position)
        while len(self._waiting) > keep:
            sample = self._waiting.pop(0)
            self._observations.evaluations[Rule.COMMITTED_PREFIX] += 1
            if problem := self._find_problem(sample):
                self._observations.report(
                    Rule.COMMITTED_PREFIX,
                    sample.node,
                    f"{sample.node} served the data of {self._log.shard} as of entry "
                    f"{sample.position}, but {problem}",
                    time=sample.time,
                )

    def _find_problem(self, sample: Sample) -> str | None:
        if self._replay is None or self._replay.position > sample.position:
            self._replay = _Replay(self._new_engine())
        replay = self._replay
        try:
            replay.advance(self._log.batches, sample.position)
        except (entries.InapplicableEntry, entries.UndecodableBatch) as e:
            self._replay = None  # it has applied a part of a batch
            return f"the log cannot be applied after entry {replay.position}: {e}"
        if replay.position != sample.position:
            return "no committed batch ends there"
        assert isinstance(replay.engine, InspectableEngine)
        return _describe_difference(sample, replay.engine.contents(), replay.moves)


def _describe_difference(sample: Sample, logged: Contents, moves: MigrationState) -> str | None:
    """Return how a node's data differs from the result of the log, or None if it does not."""
    held = sample.contents
    if held.keys != logged.keys:
        differing = {key for key, _ in held.keys.items() ^ logged.keys.items()}
        for key in sorted(differing):
            if not sample.is_exempt(key):
                return f"its key {quote_for_error(key)} {_how_key_differs(key, held, logged)}"
    if held.libraries != logged.libraries and not sample.has_dirty_functions:
        return "its function libraries differed from the committed ones"
    if sample.in_transit is None and sample.slots != moves.slots.ranges:
        return "it owned other slots than the log assigns to the shard"
    if sample.migrations is not None and sample.migrations != _copy_migrations(moves):
        return "the state of its open slot migrations differed from the committed one"
    return None


def _how_key_differs(key: bytes, held: Contents, logged: Contents) -> str:
    if key not in held.keys:
        return "was missing"
    if key not in logged.keys:
        return "does not exist in that part of the log"
    return "differed from the committed value or expiry time"
