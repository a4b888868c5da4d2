"""Derives the periods in which servers evicted keys from their replies to INFO.

`evicted_keys` belongs to one process, and CONFIG RESETSTAT resets it. The number of evictions is
therefore unknown between a counter's last sample and the first sample of its successor. A node's
name may lead to different processes over time, and several names to one process.
"""

from collections.abc import Callable, Container, Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.history.events import Evicted, EvictionPeriod
from harness.redis.info import number_in, parse_info_fields

# The other counters reveal a reset after which `evicted_keys` has reached its old value again.
_COUNTERS: Final = "evicted_keys", "total_commands_processed", "total_connections_received"


class _Sample(NamedTuple):
    """A reply to INFO.

    Attributes:
        policy: Empty if the settings allow no eviction.
        added: The evictions during the run that no earlier sample of any node has counted.
    """

    sent: int
    received: int
    process: str
    is_primary: bool
    policy: str
    counters: tuple[int, ...]
    added: int = 0

    @property
    def evicted(self) -> int:
        return self.counters[0]

    def continues(self, earlier: _Sample) -> bool:
        pairs = zip(earlier.counters, self.counters, strict=True)
        return self.process == earlier.process and all(old <= new for old, new in pairs)


class EvictionLog:
    """Collects the nodes' samples. Times are in ns on the recorder's clock."""

    def __init__(self) -> None:
        self._samples: dict[str, list[_Sample]] = {}
        self._latest: dict[str, _Sample] = {}  # by run id, or by node without one

    def observe(self, node: str, info: str, sent: int, received: int) -> None:
        fields, samples = parse_info_fields(info), self._samples.setdefault(node, [])
        # Overlapping samples may be out of order, which would look like a reset.
        if samples and sent < samples[-1].received:
            return
        policy = fields.get("maxmemory_policy", "")
        if policy == "noeviction" or fields.get("maxmemory", "0") == "0":
            policy = ""
        counters = tuple(number_in(fields, name) or 0 for name in _COUNTERS)
        is_primary = fields.get("role") != "slave"
        new = _Sample(sent, received, fields.get("run_id", ""), is_primary, policy, counters)
        old = self._latest.setdefault(new.process or node, new)
        if not samples or (sent < old.received and not new.continues(old)):
            added = 0
        elif old is new:
            # A process that is older than the run may have evicted its keys long ago.
            uptime = number_in(fields, "uptime_in_seconds")
            is_old = uptime is not None and (uptime - 1) * 10**9 > received - samples[0].sent
            added = 0 if is_old else new.evicted
        else:
            added = new.evicted - old.evicted * new.continues(old)
            self._latest[new.process or node] = new
        samples.append(new._replace(added=added))

    def is_evicting(self, node: str) -> bool:
        """Return whether a node was last seen as a primary whose settings allow evictions."""
        return any(each.is_primary and each.policy for each in self._samples.get(node, [])[-1:])

    def has_evicted(self) -> bool:
        return any(event.keys for event in self.events(0, (), int))

    def events(
        self, end: int, primaries: Container[str], since: Callable[[int], int]
    ) -> Iterator[Evicted]:
        """Yield an event for each node that evicted keys before `end`, or may have.

        Args:
            primaries: The processes that other observers saw as primaries.
            since: Converts a time to history time.
        """
        for node, samples in self._samples.items():
            periods = [
                replace(period, since=since(period.since), until=since(period.until))
                for old, new in zip(samples, [*samples[1:], None], strict=True)
                for period in _periods(old, new, end, primaries)
                if period.keys or not self._was_sampled_later(old, new)
            ]
            if periods:
                keys = sum(each.keys or 0 for each in periods)
                yield Evicted(node=node, keys=keys, policy=periods[-1].policy, periods=periods)

    def _was_sampled_later(self, old: _Sample, new: _Sample | None) -> bool:
        """Return whether a name only moved between processes whose counters remain known."""
        if new is None or new.is_primary or not old.process or new.process == old.process:
            return False
        latest = self._latest[old.process]
        return latest.sent > new.sent and latest.continues(old)


def _periods(
    old: _Sample, new: _Sample | None, end: int, primaries: Container[str]
) -> Iterator[EvictionPeriod]:
    """Yield the evictions between two samples. `new` is None after a node's last sample."""
    policies = [each.policy for each in (old, new) if each and each.policy]
    # If the policy changed, the one that covers more keys applies.
    policy = min(policies, key=lambda name: name.startswith("volatile"), default="unknown")
    until = end if new is None else new.received
    is_continued = new is not None and new.continues(old)
    if new is not None and new.added:
        yield EvictionPeriod(old.sent, until, new.added, policy)
    was_primary = old.is_primary or old.process in primaries
    if policies and was_primary and not is_continued and old.sent < until:
        yield EvictionPeriod(old.sent, until, None, policy)
