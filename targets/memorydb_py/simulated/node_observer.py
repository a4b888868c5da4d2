"""Checks the nodes against each other and against the committed log.

Positions, leases and slots are cheap to read, so they are checked before every commit. The data is
sampled at each change of role, and at growing intervals in between, because a later write or a
rebuild may erase the evidence of a wrong state.
"""

import itertools
from collections.abc import Callable, Mapping, Sequence

from harness.history.event_types.global_invariants import ClockAssumption
from targets.engine.protocol import Engine, InspectableEngine
from targets.memorydb_py.log.client import LogClient
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.simulated.components import Components
from targets.memorydb_py.simulated.log_observer import ObservedLog
from targets.memorydb_py.simulated.prefixes import PrefixComparison, Sample
from targets.memorydb_py.simulated.rules import Observations, Rule
from targets.memorydb_py.slots.migrations import slot_in_ranges

# The commits between two samples: at least the minimum, and otherwise this share of all commits so
# far. A sample copies the data, which grows with the run, so a fixed interval would be quadratic.
MIN_SAMPLE_INTERVAL, SAMPLE_INTERVAL_SHARE = 64, 0.125
PPM_PER_PERCENT = 10_000


class NodeObserver:
    """Observes all nodes.

    Args:
        logs: The observed logs by shard. Further shards may be added later.
        new_engine: Returns an empty engine for replaying a log.
    """

    def __init__(
        self,
        nodes: Components[Node],
        logs: Mapping[str, ObservedLog],
        new_engine: Callable[[], Engine],
        observations: Observations,
    ) -> None:
        self._nodes = nodes
        self._logs = logs
        self._new_engine = new_engine
        self._observations = observations
        self._comparisons: dict[str, PrefixComparison] = {}
        self._served: dict[tuple[str, str], int] = {}  # the highest position, by (node, shard)
        self._commits = 0
        self._next_sample_at = MIN_SAMPLE_INTERVAL

    def before_commit(self) -> None:
        self._commits += 1
        is_sample_due = self._commits >= self._next_sample_at
        if is_sample_due:
            interval = max(MIN_SAMPLE_INTERVAL, int(self._commits * SAMPLE_INTERVAL_SHARE))
            self._next_sample_at = self._commits + interval
        self._check_nodes(is_sampled=lambda _: is_sample_due)

    def on_role_change(self, name: str) -> None:
        """Check a node that starts or stops serving as a primary or a replica, or gains slots."""
        self._check_nodes(is_sampled=lambda each: each == name)

    def finish(self) -> None:
        """Check the final state, and compare the samples that are still waiting."""
        self._check_nodes(is_sampled=lambda _: True)
        for comparison in self._comparisons.values():
            comparison.compare()

    def _check_nodes(self, is_sampled: Callable[[str], bool]) -> None:
        primaries = []
        for name, node in self._nodes:
            if node.shard.role == "primary":
                primaries.append(node)
            log = self._logs.get(node.context.shard)
            # A subclass of the target may give its nodes a log of its own, which is not observed.
            if log is None or not isinstance(node.shard.log, LogClient):
                continue
            if not node.shard.follower.ready:
                continue
            is_committed = self._check_position(name, node, log)
            if is_committed and is_sampled(name):
                self._sample_data(node, log)
        self._check_primaries(primaries)

    def _check_position(self, name: str, node: Node, log: ObservedLog) -> bool:
        """Check the position that a node serves, and return whether it is committed."""
        position, observations = node.shard.tracker.committed, self._observations
        observations.evaluations[Rule.GROWING_PREFIX] += 1
        served = self._served.get((name, log.shard), 0)
        if position < served:
            observations.report(
                Rule.GROWING_PREFIX,
                name,
                f"{name} served the data of {log.shard} as of entry {position}, after it had "
                f"served entry {served}",
            )
        self._served[name, log.shard] = max(position, served)
        if position > log.tail.n:
            observations.report(
                Rule.COMMITTED_PREFIX,
                name,
                f"{name} treated entry {position} of {log.shard} as committed, while the last "
                f"committed entry was {log.tail.n}",
            )
        return position <= log.tail.n

    def _sample_data(self, node: Node, log: ObservedLog) -> None:
        engine = node.engine
        # A paused script has made changes that are in no entry yet, and no client can read them.
        if node.is_engine_busy or not isinstance(engine, InspectableEngine):
            return
        if log.shard not in self._comparisons:
            comparison = PrefixComparison(log, self._new_engine, self._observations)
            self._comparisons[log.shard] = comparison
        self._comparisons[log.shard].add(Sample.of(node, engine, self._observations.now()))

    def _check_primaries(self, primaries: Sequence[Node]) -> None:
        observations = self._observations
        observations.evaluations[Rule.ONE_LEASE] += 1
        if len(primaries) < 2:
            return
        serving = [node for node in primaries if node.shard.serves()]
        # A violation is reported at the node that was elected last.
        serving.sort(key=lambda node: node.shard.progress.epoch)
        for older, newer in itertools.combinations(serving, 2):
            name, names = newer.host.name, f"{older.host.name} and {newer.host.name}"
            clocks = ClockAssumption(
                nodes=[older.host.name, name],
                max_drift_ppm=newer.settings.drift_percent * PPM_PER_PERCENT,
            )
            if older.context.shard == newer.context.shard:
                what = f"{names} both held the lease of {newer.context.shard}"
                observations.report(Rule.ONE_LEASE, name, what, clocks=clocks)
                continue
            observations.evaluations[Rule.ONE_OWNER] += 1
            if (slot := _first_shared_slot(older, newer)) is not None:
                what = f"{names}, the primaries of different shards, both served slot {slot}"
                observations.report(Rule.ONE_OWNER, name, what, clocks=clocks)


def _first_shared_slot(one: Node, other: Node) -> int | None:
    """Return a slot that both nodes own and that neither has frozen for a handover."""
    frozen = [*one.routing.frozen, *other.routing.frozen]
    owned_by_other = [(first, last) for first, last, _ in other.shard.slots.ranges]
    for first, last, _ in one.shard.slots.owned_ranges_within(owned_by_other):
        # If any slot of this range is not frozen, one begins the range or follows a frozen range.
        candidates = [first, *(end + 1 for _, end, _ in frozen if first <= end < last)]
        for slot in candidates:
            if not slot_in_ranges(slot, frozen):
                return slot
    return None
