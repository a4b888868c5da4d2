"""Finds the faults that hit only shards without any of the run's data.

Such a fault has a measurable effect, but cannot lose or corrupt anything that the run checks.
"""

from collections.abc import Container, Iterator, Set

from harness.account.faults import Faults
from harness.history.fault_timeline import FaultSpan, process_at
from harness.history.recorded import Recorded
from harness.wording import remedies
from harness.wording.sentences import join_with_and


class EmptyShardFaults:
    """The kinds of fault that never reached a shard with data.

    Args:
        reads: The kinds of operation that cannot write.
    """

    def __init__(self, recorded: Recorded, reads: Container[str]) -> None:
        record = recorded.record
        self._recorded, self._spec = recorded, record.spec if record else None
        self._shards = record.found.shards if record and record.found else []
        self._nodes = {node for shard in self._shards for node in shard.nodes}
        self._has_data_since: dict[str | None, int] = {}  # by node
        faults = Faults.of(recorded).effective() if len(self._shards) > 1 else ()
        for pair in recorded.table.sorted_by("ended").examples() if faults else ():
            # An application may also read data that existed before the run.
            if pair.type == "ok" and (recorded.is_traffic or pair.invoke.f not in reads):
                node, time = pair.outcome.node, pair.outcome.time
                self._has_data_since[node] = min(time, self._has_data_since.get(node, time))
        self._reached = {each.fault for each in faults if self._may_reach_data(each)}
        self._missed = sorted({each.fault for each in faults} - self._reached)

    def untested(self) -> Iterator[str]:
        """Yield the reason for an unknown verdict if no fault reached any data."""
        if self._missed and not self._reached:
            yield self._describe()

    def warnings(self) -> Iterator[str]:
        """Yield a warning if only some kinds of fault reached data."""
        if self._missed and self._reached:
            yield self._describe()

    def _describe(self) -> str:
        return (
            f"{join_with_and(self._missed)} hit only shards that held none of the run's data yet: "
            f"{remedies.run_longer(self._spec)}, or inject faults later or into other shards"
        )

    def _may_reach_data(self, fault: FaultSpan) -> bool:
        # A restart endangers only earlier writes.
        until = fault.injected if fault.facts.has("restarts") else fault.healed
        until = self._recorded.ended_at if until is None else until
        holders = {node for node, since in self._has_data_since.items() if since <= until}
        earlier = Faults.of(self._recorded).possibly_active(0, until)
        has_migrated = any("source" in each.details for each in earlier)
        if has_migrated or not holders <= self._nodes:  # the data may be in any shard
            return True
        empty = {node for s in self._shards if holders.isdisjoint(s.nodes) for node in s.nodes}
        victims = fault.victims | self._partitioned(fault, empty)
        return not victims or not victims <= empty

    def _partitioned(self, fault: FaultSpan, empty: Set[str]) -> set[str]:
        """Return the partitioned processes, except those that lost only a few `empty` nodes."""
        found, links = set(), fault.blocked_links
        for end in {receiver for _, receiver in links}:
            peers = {process_at(sender) for sender, receiver in links if receiver == end}
            lost_shards = sum(not peers.isdisjoint(shard.nodes) for shard in self._shards)
            is_bystander = peers <= empty and 2 * lost_shards < len(self._shards)
            found |= peers if is_bystander else {process_at(end)}
        return found
