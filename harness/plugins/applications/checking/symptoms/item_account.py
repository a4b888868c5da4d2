"""The account of an application's items, in which each queued item has one outcome.

The ledger shows which items no client received. The account of writes shows whether the database
retained their additions, and so whether the database or the delivery lost them.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Any, Final, Literal, NamedTuple, get_args

from msgspec.structs import replace

from harness.plugins.applications.checking.analysis import Analyzer
from harness.plugins.applications.checking.symptoms.recovery import AFTERMATH_NS, Recovery
from harness.plugins.applications.checking.write_account import Survival
from harness.plugins.applications.history.client_activity import (
    ClientActivity,
    ItemIncident,
    ItemSummary,
    LostPop,
    QueueBalance,
    Span,
)

# docs/reference/client-failures.md defines the outcomes.
Outcome = Literal[
    "received", "waiting", "removed", "lost_by_database", "lost_in_delivery", "undetermined"
]
OUTCOMES: Final[tuple[Outcome, ...]] = get_args(Outcome)
MAX_LISTED_QUEUES: Final = 20
MAX_LISTED_ITEMS: Final = 200


class Entry(NamedTuple):
    """The outcome of an item with an incident. `is_tolerated`: --may-lose covers its queue."""

    item: ItemIncident
    outcome: Outcome
    is_tolerated: bool = False
    queue: QueueBalance | None = None

    @property
    def may_be_lost_in_delivery(self) -> bool:
        return self.outcome == "undetermined" and self.item.fate in ("dropped", "vanished")


class ItemAccount:
    """The outcomes of the items of a history.

    Attributes:
        entries: The items that did not simply end as received, waiting or removed.
        duplicates: The deliveries in excess of the acknowledged additions.
    """

    def __init__(self, activity: ClientActivity, recovery: Recovery, analyzer: Analyzer) -> None:
        self._summary = summary = activity.items or ItemSummary()
        self._recovery, self._analyzer = recovery, analyzer
        self._data_losses = list(recovery.data_losses())
        self.duplicates = [each for each in summary.incidents if each.fate == "duplicated"]
        self.entries = [self._stored_entry(e) for e in summary.incidents if e.fate != "duplicated"]
        self._totals: list[tuple[QueueBalance, Counter[str]]] = []
        for queue in summary.balances or ():
            totals = Counter(
                received=queue.received,
                waiting=queue.waiting,
                removed=queue.removed,
                undetermined=queue.omitted,
            )
            for item, outcome in self._outcomes(queue):
                self.entries.append(Entry(item, outcome, self.may_lose(queue.raw_key), queue))
                totals[outcome] += 1
            self._totals.append((queue, totals))

    def may_lose(self, raw_key: str) -> bool:
        policy = self._analyzer.of(self._recovery.recorded).policy
        return policy.may_lose_key(raw_key.encode("latin-1"))

    def survival(self, key: str, answered: int) -> Survival:
        """Return whether the database retained an addition to the queue with a printable name."""
        found = {self._survival(q, (answered, answered)) for q, _ in self._totals if q.key == key}
        return found.pop() if len(found) == 1 else "undetermined"

    def imbalance(self) -> str | None:
        """Describe a queue whose outcomes do not add up to its items; None if there is none."""
        for queue, totals in self._totals:
            if totals.total() != queue.added:
                return (
                    f"the harness accounted for {totals.total():,} of {queue.added:,} items of "
                    f"{queue.key}; this is a bug in the harness, so please report it with the "
                    "run's folder"
                )
        return None

    def evidence(self) -> dict[str, Any]:
        """Return the totals, and the lost and undetermined items."""
        if self._summary.balances is None:
            return {}
        whole, by_key = Counter[str](), dict[str, Counter[str]]()
        for queue, totals in self._totals:
            for counts in whole, by_key.setdefault(queue.key, Counter()):
                counts.update(totals, added=queue.added)
        listed = [each for each in self.entries if each.outcome not in ("received", "removed")]
        listed.sort(key=lambda each: each.outcome != "lost_in_delivery")
        return {
            "items": _row(whole),
            "queues": {key: _row(by_key[key]) for key in list(by_key)[:MAX_LISTED_QUEUES]},
            "unreceived": [
                {
                    "key": item.key,
                    "outcome": outcome,
                    "crc32": item.crc32,
                    "added_s": item.added / 1e9,
                }
                for item, outcome, *_ in listed[:MAX_LISTED_ITEMS]
            ],
        }

    def _survival(self, queue: QueueBalance, answered: Span) -> Survival:
        writes = self._analyzer.of(self._recovery.recorded).account
        return writes.survival(queue.raw_key.encode("latin-1"), *answered, database=queue.database)

    def _outcomes(self, queue: QueueBalance) -> Iterator[tuple[ItemIncident, Outcome]]:
        taken = Counter[int]()  # by index in `queue.pops`
        found = [
            (self._survival(queue, item.answered or (item.until, item.until)), item)
            for item in queue.unreceived
        ]
        # Only a pop can have taken a retained item, so those items are matched with pops first.
        found.sort(key=lambda each: (each[1].fate == "cleared", each[0] != "kept", each[1].since))
        for survival, item in found:
            if item.fate == "recovered":
                yield item, "received"
            elif item.fate in ("stranded", "skipped"):  # the database still has the item
                yield item, "lost_in_delivery"
            elif item.fate == "dropped" and (survival == "kept" or not self._is_at_fork(item)):
                # Unless a failover undid the pop, the delivery failed, even if the database lost
                # the item's traces later. A recoverable loss is a warning, which needs no proof.
                may_be_restored = item.may_be_restored or self._may_be_deleted(queue, item)
                lacks_proof = may_be_restored and not item.may_recover
                yield item, "undetermined" if lacks_proof else "lost_in_delivery"
            elif survival == "lost":
                yield item, "lost_by_database"
            elif item.fate in ("missing", "cleared"):
                yield _missing(queue, item, _match(queue, item, taken), survival)
            else:
                yield item, "removed" if survival == "kept" else "undetermined"

    def _may_be_deleted(self, queue: QueueBalance, item: ItemIncident) -> bool:
        """Return whether a fork may have undone an item's pop, and a deletion then removed it."""
        fork = min((until for _, until in self._data_losses if until >= item.until), default=None)
        return (
            fork is not None
            and any(drained <= fork and item.until < at for drained, at in queue.deletions)
            and self._survival(queue, (item.until, item.until)) != "kept"
        )

    def _is_at_fork(self, item: ItemIncident) -> bool:
        """Return whether an item was taken during a restart or a failover."""
        return any(
            since <= item.until + AFTERMATH_NS and item.until <= until
            for since, until in self._data_losses
        )

    def _stored_entry(self, item: ItemIncident) -> Entry:
        """Return the entry for an incident of a release that did not identify the additions."""
        if item.fate == "vanished" and any(item.added < until for _, until in self._data_losses):
            return Entry(replace(item, fate="missing"), "undetermined")
        item = replace(item, may_recover=item.may_recover or self._is_at_fork(item))
        return Entry(item, "lost_in_delivery", item.key.isascii() and self.may_lose(item.key))


def _row(counts: Counter[str]) -> dict[str, int]:
    return {name: counts[name] for name in ("added", *OUTCOMES)}


def _match(queue: QueueBalance, item: ItemIncident, taken: Counter[int]) -> LostPop | None:
    """Return the first pop that can have taken a missing item, or else another such command."""
    others = []
    for at, pop in enumerate(queue.pops):
        if item.fate == "cleared" and item.until <= pop.since:
            continue
        if item.since < pop.until and pop.after <= (item.answered or (0, item.until))[1]:
            if pop.limit is None:
                others.append(pop)
            elif taken[at] < pop.limit:
                taken[at] += 1
                return pop
    return min(others, key=lambda pop: pop.may_recover, default=None)


def _missing(
    queue: QueueBalance, item: ItemIncident, pop: LostPop | None, survival: Survival
) -> tuple[ItemIncident, Outcome]:
    """Return the outcome of a missing item that the database is not known to have lost."""
    is_exact = queue.is_exact and item.fate != "cleared"
    if pop is None or pop.is_move:
        # The item is not in the move's destination either, so the application removed it there.
        is_removed = pop is not None or item.fate == "cleared" or (queue.is_traced and not is_exact)
        return item, "removed" if is_removed and survival == "kept" else "undetermined"
    item = replace(
        item,
        fate="vanished",
        since=pop.since,
        until=pop.until,
        command=pop.command,
        connection=pop.connection,
        node=pop.node,
        may_recover=item.may_recover or pop.may_recover,
    )
    is_certain = survival == "kept" and is_exact and pop.limit is not None
    return item, "lost_in_delivery" if is_certain else "undetermined"
