"""Which shard a key or a node belongs to."""

from typing import Final

from harness.history.events import SlotsSeen
from harness.history.recorded import Recorded
from harness.topology import slot_of

TRUNCATION_MARK: Final = "…"  # ends a truncated list of slot owners, possibly within an entry


class Shards:
    """The slot owners as a node reported them at the end of the run.

    Attributes:
        ranges: (first slot, last slot, shard); empty if the database has no slots.
        is_truncated: The owners of some slots were not recorded.
    """

    def __init__(self, recorded: Recorded) -> None:
        seen = recorded.events.of(SlotsSeen)
        reported = next(filter(None, seen[-1].what.owners.values()), "") if seen else ""
        owners, mark, _ = reported.partition(TRUNCATION_MARK)
        self.is_truncated = bool(mark)
        self.ranges = []
        for entry in owners.rpartition(" ")[0].split() if mark else owners.split():
            slots, _, shard = entry.partition("=")
            first, _, last = slots.partition("-")
            self.ranges.append((int(first), int(last), shard))
        found = recorded.record.found if recorded.record is not None else None
        self._shards = found.shards if found is not None else ()

    @classmethod
    def of(cls, recorded: Recorded) -> Shards:
        return recorded.derived(cls)

    def of_key(self, key: str) -> str:
        """Return the shard of a key, or "" if it is not known."""
        slot = slot_of(key)
        return next((shard for first, last, shard in self.ranges if first <= slot <= last), "")

    def of_node(self, node: str) -> str | None:
        return next((shard.name for shard in self._shards if node in shard.nodes), None)
