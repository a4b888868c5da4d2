"""The periods in which servers evicted keys, and the assignment of vanished keys to them."""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from harness.history.columns import OPEN
from harness.history.events import Evicted, EvictionPeriod
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.lineage import Lineage
from harness.plugins.applications.checking.operations import AppOperation

type Options = tuple[int, ...]  # the numbers of the periods that may have evicted a key


class Periods:
    """The eviction periods of a run. A period's number is its index in `all`.

    Attributes:
        has_evictions: Whether any eviction was counted.
    """

    def __init__(self, recorded: Recorded, lineage: Lineage) -> None:
        self.all: list[EvictionPeriod] = []
        self.lineage = lineage
        self._by_node: dict[str | None, range] = {}  # None stands for every node
        events = [event.what for event in recorded.events.of(Evicted)]
        self.has_evictions = any(event.keys for event in events)
        # A total has no times, and omits the evictions of every process that has ended.
        if policies := sorted({event.policy for event in events if event.periods is None}):
            self.all += (EvictionPeriod(0, OPEN, None, policy) for policy in policies)
            self._by_node[None] = range(len(policies))
        for event in events:
            first = len(self.all)
            self.all += event.periods or ()
            self._by_node[event.node] = range(first, len(self.all))

    def before(
        self,
        op: AppOperation,
        earlier: Collection[AppOperation],
        *,
        has_ttl: bool,
        until: int | None = None,
    ) -> Iterator[int]:
        """Yield the periods that may have evicted a key between the first of `earlier` and `op`.

        If `earlier` is empty, all periods before `op` count. `until` replaces the time of `op`.
        """
        since = min((each.pair.invoke.time for each in earlier), default=0)
        until = op.completion_time if until is None else until
        shards = set(map(self.lineage.shard_of, (op, *earlier)))
        nodes = {each.node for each in (op, *earlier)}
        # A primary that served none of the operations still replicated its evictions.
        epochs = (e for e in self.lineage.epochs if e.shard in shards and e.until >= since)
        nodes.update(name for each in epochs for name in each.names)
        for node, numbers in self._by_node.items():
            if node is None or node in nodes or not earlier:
                start = bisect_left(numbers, since, key=lambda n: self.all[n].until)
                end = bisect_right(numbers, until, key=lambda n: self.all[n].since)
                for number in numbers[start:end]:
                    if has_ttl or not self.all[number].policy.startswith("volatile"):
                        yield number

    def allow(self, op: AppOperation, earlier: Collection[AppOperation], *, has_ttl: bool) -> bool:
        return next(self.before(op, earlier, has_ttl=has_ttl), None) is not None


class Matching:
    """A maximum matching of vanished keys with counted evictions, built by augmenting paths."""

    def __init__(self, periods: Sequence[EvictionPeriod]) -> None:
        self._unused = [each.keys or 0 for each in periods]
        self._charged = [Counter[Options]() for _ in periods]
        self._exhausted: set[int] = set()  # no reassignment frees an eviction of these periods

    def add(self, options: Options, *, dry_run: bool = False) -> bool:
        """Charge a key to one of its periods, reassigning other keys if necessary.

        Returns False if too few keys were evicted. A key that was charged remains charged.
        """
        # For each visited period, the key that would move into it and that key's current period.
        moves: dict[int, tuple[Options, int | None]] = {}
        pending: list[tuple[Options, int | None]] = [(options, None)]
        for move in pending:
            reached = [n for n in move[0] if n not in moves and n not in self._exhausted]
            moves.update(dict.fromkeys(reached, move))
            period = next((n for n in reached if self._unused[n]), None)
            if period is None:
                pending.extend((key, n) for n in reached for key in +self._charged[n])
                continue
            if dry_run:
                return True
            self._unused[period] -= 1
            while period is not None:
                key, source = moves[period]
                self._charged[period][key] += 1
                if source is not None:
                    self._charged[source][key] -= 1
                period = source
            return True
        self._exhausted.update(moves)
        return False
