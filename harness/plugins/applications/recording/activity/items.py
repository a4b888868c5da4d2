"""The account of one list, sorted set or stream: what became of each item that was added.

An item *waits* until a client reads or takes it. An item that was read is *held* until it is
removed. An item that was taken is *in transit* until the reply reaches the client.

The account can list items that the database has lost. It therefore distinguishes the items that a
later reply showed to exist from those that were only added.
"""

import math
from collections import Counter, OrderedDict, deque
from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.plugins.applications.history.client_activity import (
    MIN_GRACE_NS,
    Obstacle,
    QueueActivity,
    Span,
)
from harness.plugins.applications.recording.activity.queue_commands import Step
from harness.plugins.applications.recording.activity.queues import Call, Consumers, name_text
from harness.plugins.applications.recording.activity.script_replies import Positions
from harness.plugins.applications.recording.activity.sightings import Sample, Search
from harness.plugins.applications.recording.activity.spans import Clock

MAX_ARRIVALS: Final = 100
MAX_DELETIONS: Final = 20
MAX_RELEASED: Final = 256
MAX_SUSPECTS: Final = 100  # at each end of a queue, the items that an unanswered pop may have taken
ANONYMOUS: Final = -1  # the digest of the stream entries that scripts add; no hash has this value
# A score is a due time if it is near the present in seconds, ms, µs or ns since 1970.
_NS_PER_UNIT: Final = (1e9, 1e6, 1e3, 1)
_TEN_YEARS_NS: Final = 10 * 365 * 86_400e9


class Clocks(NamedTuple):
    """Converts the recorder's clock to history time, and to the wall clock."""

    history: Clock
    wall_ahead_ns: float


class Pop(NamedTuple):
    """A command that may have taken items without a delivered reply; see `LostPop`."""

    name: bytes
    call: Call
    limit: int | None = None
    after: int = 0
    has_backup: bool = False
    group: bytes | None = None


class Surplus(NamedTuple):
    """The copies that a removal found beyond the answered additions, and the time of its reply."""

    copies: int
    returned: int


class Unidentified(NamedTuple):
    """A script's pop whose reply has the strings `texts`, none of which is a known payload."""

    step: Step
    texts: list[bytes]
    had_items: bool


class Lease(NamedTuple):
    """Marks a record of a job in progress, which a worker took from `queue` by the call `taken`."""

    queue: Account
    taken: Call

    def is_interrupted(self, call: Call) -> bool:
        """Return whether a failover or a consumer's failure lies between `taken` and `call`."""
        has_failed = self.queue.consumers.have_failed_since(self.taken.called)
        return has_failed or self.taken.node != call.node


class Cursor(msgspec.Struct):
    """A consumer group has passed the entries that were added from `since` until `drained`.

    Attributes:
        placed: When the application created the group or set its position, if that was recorded.
    """

    since: int
    drained: int = 0
    placed: int = 0


class Item(msgspec.Struct):
    """All copies of one payload in one key. The payload of a stream entry is its id.

    Attributes:
        digest: The hash of the payload.
        waiting: The call that added each waiting copy.
        in_transit: The call that took each copy in transit.
        missing: The call that added each copy that is gone, although no reply contained it.
        removed: The copies that the application removed or replaced before a client received them.
        restored: The copies in transit that the application later removed from the key, which shows
            that the database had discarded their pops.
        surpluses: One entry for each removal that found a restored copy.
        cleared: The addition of a copy that seemed to wait when its key was deleted, and that time.
        answered: When the server answered the first and the last acknowledged addition.
        early: The copies that were taken before the reply to their addition was recorded.
        consumed: The delivered replies that took a copy. Unlike `received`, this count does not
            depend on which copies seem to be stored, which two primaries disagree about.
        lease: Set if the item records that a job of another key is in progress.
        requeued: When a worker took the job that this payload repeats in another envelope.
        moved: The copies that moves added.
        forwarded: The copies that scripts transferred to another key.
        repeated: The acknowledged additions that only transferred an earlier copy once more.
        is_implied: There was one addition, although no reply to it was recorded.
        is_constant: A script returns the payload in place of an item, such as "empty".
        is_resent: The payload was added again while its only copy was, or may have been, taken.
        is_scripted: A script added the payload.
        has_backup: A script may have stored the payload elsewhere.
        prefix: The start of the payload, while a search may need it.
        search: The search for the payload in other replies, if a copy may be lost.
        reader: The connection that last read a copy without removing it.
        taken_by: The command that last took a copy.
        holder: The account of the key that keeps a copy in transit, such as a move's destination.
        groups: The consumer groups that received the stream entry.
        requested: When a client last requested the entry in a way that could recover it for any
            group: without a group, or by placing a group before the entry.
    """

    digest: int
    first_seen: int
    last_taken: int = 0
    waiting: list[Call] = []
    in_transit: list[Call] = []
    missing: tuple[Call, ...] = ()
    removed: int = 0
    restored: int = 0
    surpluses: tuple[Surplus, ...] = ()
    cleared: tuple[Call, int] | None = None
    answered: Span | None = None
    crc32: int | None = None
    unacknowledged: int = 0
    held: int = 0
    early: int = 0
    acknowledged: int = 0
    received: int = 0
    consumed: int = 0
    lease: Lease | None = None
    requeued: int = 0
    moved: int = 0
    forwarded: int = 0
    repeated: int = 0
    is_implied: bool = False
    is_constant: bool = False
    score: float | None = None
    is_resent: bool = False
    is_scripted: bool = False
    has_backup: bool = False
    prefix: bytes = b""
    search: Search | None = None
    reader: int | None = None
    taken_by: bytes = b""
    holder: Account | None = None
    groups: tuple[bytes, ...] = ()
    requested: int = 0

    @property
    def deliveries(self) -> int:
        return max(self.received, self.consumed)

    @property
    def supplied(self) -> int:
        """The number of deliveries that the application asked for; 0 if that is unknown."""
        if self.acknowledged:
            return max(1, self.acknowledged - self.repeated)
        return self.moved or int(self.is_implied or self.unacknowledged > 0)

    @property
    def duplicates(self) -> int:
        supplied = self.supplied
        return max(0, self.deliveries - supplied + bool(self.requeued)) if supplied else 0


class Account:
    """The items of one key.

    Attributes:
        items: By digest, the items in flight and those that were settled recently.
        stored: The items that are waiting or held, oldest first.
        held: The items that are held.
        is_queue: A client tried to take items, or removed all the items that it had read.
        is_popped: A client tried to take items.
        is_ranking: The key is read or updated like a leaderboard.
        is_emptied: A pop emptied the key or waited for items, unlike one that trims a leaderboard.
        is_exact: Every removal is known by its payload.
        is_retired: The application destroyed the stream's last group, and has not read since.
        is_batched: A client sent a read together with the removal of the same range.
        reclaimed: The groups in which a client claims pending entries, or lists them.
        reread: By group, when a consumer last requested its own pending entries.
        undelivered: By digest and group, the read of each entry whose reply is in transit.
        cursors: The progress of each consumer group.
        totals: The items that were `added`, and the settled items by outcome.
        destinations: The keys to which items were moved.
        scripts: The scripts that took items.
        unidentified: The latest pops of scripts without a known item.
        unidentified_replies: By script and node, the connection and the hash of the last such reply
            that was given up.
        positions: Where the replies of scripts have contained items.
        uncounted: By obstacle and script, the interval of the deliveries that may be duplicates.
        forgot: A time shortly before the first acknowledged item was forgotten; 0 if none was.
        last_entries: The id of the last entry that a group had read two sweeps ago, one sweep ago
            and now. Entries up to the first id may be forgotten.
        released: The latest removals of records of interrupted jobs: the removal, the record's
            payload and when the job was taken. None if no job of this queue had a record.
        polled: By node, the last read of a consumer that has not yet removed what it read.
        presumed: The missing copies that such pops are presumed to have taken.
        pending: By group, the digests that the final read found among the pending entries.
        node: The node that last added an item.
        drained: Items that were added before this time no longer wait.
        deletions: By the value of `drained` at the time, when all items were last deleted.
        untraced: When a script whose commands are unknown last named the key.
        omitted: The items that were forgotten before the key was known to be a queue.
        horizon: The highest score that the last poll requested.
        sample: Payloads that were taken and acknowledged. A retry repeats the ids of the others.
        last_read: The command that last read new items.
        poll: The command with which consumers read items before they remove them.
        reading: By connection, the read whose reply is in transit, and the digests in that reply.
        groups: When each consumer group last read.
        unanswered: The pops whose replies were not recorded.
        unanswered_additions: By digest, when each addition without a recorded reply was sent.
        final: The digests that the final read found; None if it did not read the key.
        final_ids: By digest, the ids of the `items` that the final read found in a stream.
        last_delivered: By group, the last delivered id according to the final read.
    """

    # Without slots, CPython is slower to access an object that has more than 30 attributes.
    __slots__ = (
        "_ending", "_read_lead", "_waits", "clocks", "consumers", "cursors", "deletions",
        "destinations", "drained", "final", "final_ids", "forgot", "groups", "held", "horizon",
        "is_batched", "is_emptied", "is_exact", "is_popped", "is_queue", "is_ranking", "is_retired",
        "is_stream", "items", "key", "last_delivered", "last_entries", "last_read", "node",
        "omitted", "pending", "poll", "polled", "positions", "presumed", "reading", "received",
        "reclaimed", "released", "reread", "sample", "scripts", "stored", "totals", "unanswered",
        "unanswered_additions", "uncounted", "undelivered", "unidentified", "unidentified_replies",
        "untraced",
    )  # fmt: skip

    def __init__(self, key: bytes, clocks: Clocks) -> None:
        self.key, self.clocks = key, clocks
        self.consumers = Consumers()
        self.items: dict[int, Item] = {}
        self.stored: OrderedDict[int, Item] = OrderedDict()
        self.held: dict[int, Item] = {}
        self.is_queue = self.is_ranking = self.is_stream = self.is_retired = False
        self.is_exact, self.is_popped, self.is_emptied = True, False, False
        self.is_batched, self.presumed = False, 0
        self.reclaimed: set[bytes] = set()
        self.reread: dict[bytes, int] = {}
        self.undelivered: dict[int, dict[bytes, Pop]] = {}
        self.cursors: dict[bytes, Cursor] = {}
        self.totals = {"added": 0, "received": 0, "waiting": 0, "removed": 0}
        self.destinations: set[Account] = set()
        self.scripts: set[str] = set()
        self.unidentified: list[Unidentified] = []
        self.positions = Positions()
        self.unidentified_replies: dict[tuple[str, str], tuple[int, int]] = {}
        self.uncounted: dict[tuple[Obstacle, str], Span] = {}
        self.forgot = 0
        self.last_entries = [b""] * 3
        self.released: deque[tuple[Call, bytes, int]] | None = None
        self.polled: dict[str, Step] = {}
        self.pending: dict[bytes, set[int]] = {}
        self.node = ""
        self.drained = self.untraced = self.received = self.omitted = 0
        self.deletions: dict[int, int] = {}
        self.horizon = math.inf
        self.groups: dict[bytes, int] = {}
        self.unanswered: list[Pop] = []
        self.unanswered_additions: dict[int, list[int]] = {}
        self.sample = Sample()
        self.last_read = self.poll = b""
        self.reading: dict[int, tuple[Step, Counter[int]]] = {}
        self._read_lead = 0  # the pops of items that had been read, minus the other pops
        self.final: Counter[int] | None = None
        self.final_ids: dict[int, tuple[int, ...]] = {}
        self.last_delivered: dict[bytes, tuple[int, ...]] = {}
        self._waits: list[QueueActivity] = []
        self._ending: tuple[Call, QueueActivity] | None = None

    def item(self, digest: int, call: Call) -> Item:
        if (item := self.items.get(digest)) is None:
            item = self.items[digest] = Item(digest, call.called)
        return item

    def add(self, digest: int, call: Call, score: float | None = None) -> Item:
        item = self.item(digest, call)
        self.node, item.score = call.node, score
        if item.early and call.called <= item.last_taken:
            item.early -= 1
            return item
        if (item.in_transit or item.search) and not item.received:
            item.is_resent = True
        if score is None or not item.waiting:  # a sorted set has one copy of each member
            item.waiting.append(call)
        else:
            item.removed += 1
        item.early, self.stored[digest] = 0, item
        return item

    def add_moved(self, digest: int, call: Call) -> Item:
        item = self.add(digest, call)
        item.moved += 1
        return item

    def consumed(self, payload: bytes, call: Call) -> None:
        """Record that a reply which took a copy has reached its client."""
        item = self.item(hash(payload), call)
        item.consumed += 1
        item.last_taken = max(item.last_taken, call.returned)

    def lease(self, taken: Call) -> Lease:
        if self.released is None:
            self.released = deque(maxlen=MAX_RELEASED)
        return Lease(self, taken)

    def cannot_count(self, obstacle: Obstacle, since: int, until: int, script: str = "") -> None:
        first, last = self.uncounted.get((obstacle, script), (since, until))
        self.uncounted[obstacle, script] = min(first, since), max(last, until)

    def hold(self, item: Item) -> None:
        """Record that a client has read a waiting copy."""
        item.waiting.pop()
        item.held = item.held + 1 if item.score is None else 1
        self.held[item.digest] = item

    def is_poll(self, name: bytes) -> bool:
        """Return whether consumers read with a command. Other reads may come from a monitor."""
        return name == self.poll if self.poll else not self.is_popped

    def settle_read(self, item: Item, pop: Call) -> bool:
        """Return whether a pop only acknowledges an item that its consumer has already read.

        If consumers mostly pop without reading, a read on another connection was a monitor's, and
        no longer counts as a delivery.
        """
        self._read_lead += 1 if item.held else -1
        if not item.held:
            return False
        if self._read_lead > 0:
            self.poll = self.last_read
        elif item.received and item.reader not in (None, pop.connection):
            item.received -= 1
            self.received -= 1
            return False
        return True

    def remove(self, item: Item, call: Call) -> Call | None:
        """Remove one copy. If the copy was waiting, return the call that added it."""
        added, item.last_taken = None, call.returned
        if item.held:
            item.held -= 1
            if not item.held:
                del self.held[item.digest]
        elif item.waiting:
            added = item.waiting.pop()  # the newest, since the database may have lost the others
        else:
            item.early += 1
        if not (item.waiting or item.held):
            self.stored.pop(item.digest, None)
        return added

    def discard(self, item: Item) -> None:
        """Remove all copies."""
        item.removed += len(item.waiting)
        item.waiting, item.held = [], 0
        self.stored.pop(item.digest, None)
        self.held.pop(item.digest, None)

    def keep_newest(self, count: int) -> None:
        for item in list(islice(self.stored.values(), max(0, len(self.stored) - count))):
            self.discard(item)
            self.is_exact = False

    def suspects(self) -> Iterator[Item]:
        """Yield the items at both ends of the queue."""
        yield from islice(self.stored.values(), MAX_SUSPECTS)
        yield from islice(reversed(self.stored.values()), MAX_SUSPECTS)

    def cursor(self, group: bytes, read: Call) -> Cursor:
        return self.cursors.setdefault(group, Cursor(read.called))

    def end_delivery(self, digest: int, group: bytes) -> None:
        """Record that a group has received or acknowledged an entry."""
        if (reads := self.undelivered.get(digest)) and reads.pop(group, None) and not reads:
            del self.undelivered[digest]

    def will_deliver(self, item: Item, group: bytes) -> bool:
        """Return whether the final read shows that an entry is still new to a group.

        This overrides the recorded reads, because a failover or a restart can move a group back.
        """
        entry, last = self.final_ids.get(item.digest), self.last_delivered.get(group)
        return entry is not None and last is not None and entry > last

    def pops_after(self, added: int) -> Iterator[Pop]:
        """Yield the unanswered pops that may have been executed after an addition was sent."""
        return (pop for pop in self.unanswered if added < pop.call.returned)

    def recall(self, digest: int) -> bool:
        """Return whether a payload is stored, after restoring a copy that seemed to be missing."""
        if digest not in self.stored and (item := self.items.get(digest)) and item.missing:
            item.waiting, item.missing = [item.missing[-1]], item.missing[:-1]
            self.stored[digest] = item
            self.presumed -= 1
        return digest in self.stored

    # --- waits

    def due(self, item: Item, added: Call) -> float:
        """Return from when a copy could be consumed; infinity if it is not known to be due."""
        if added.returned < self.drained or self.is_retired:
            return math.inf
        if item.score is None:
            return added.returned
        for unit in _NS_PER_UNIT:
            time = item.score * unit - self.clocks.wall_ahead_ns
            if abs(time - added.returned) < _TEN_YEARS_NS:
                return max(time, added.returned)
        return added.returned if item.score <= self.horizon else math.inf

    def measure_wait(self, call: Call) -> None:
        """Note which items have waited for a call, before that call consumes any."""
        if not self.is_queue or call.called - self.consumers.last < MIN_GRACE_NS:
            return
        if self._ending is not None:  # measure again only if that call's reply may have been lost
            first = self._ending[0]
            if first.connection == call.connection or call.called <= first.returned:
                return
        self._ending = call, self._wait(call.called)

    def progressed(self, name: bytes, call: Call, item: Item | None, added: Call | None) -> None:
        """Record a consumer's progress, and the waiting copy that it received, if any."""
        self.measure_wait(call)
        if self._ending is not None:
            (first, wait), self._ending, clock = self._ending, None, self.clocks.history
            if wait.waiting:
                due = self.due(item, added) if item and added else math.inf
                oldest = clock(int(due)) if due < first.called else None
                self._waits.append(replace(wait, resumed=clock(first.called), oldest=oldest))
        self.consumers.progressed(name, call)
        self.is_retired = False

    def deleted(self, call: Call) -> None:
        self.deletions[self.drained] = call.returned
        if len(self.deletions) > MAX_DELETIONS:  # merging errs towards an undetermined outcome
            self.deletions[min(self.deletions)] = self.deletions.pop(sorted(self.deletions)[1])
        if self.is_queue and call.called - self.consumers.last >= MIN_GRACE_NS:
            wait = self._wait(call.called)
            if wait.waiting:
                self._waits.append(replace(wait, deleted=self.clocks.history(call.called)))
        for item in self.suspects():
            if item.waiting and not (item.cleared and self.may_have_popped(item)):
                item.cleared = item.waiting[0], call.returned
        for item in list(self.stored.values()):
            # The deletion cannot explain an item that an earlier pop has failed to find.
            if len(item.waiting) == 1 and item.waiting[0].returned < self.drained:
                item.missing += (item.waiting.pop(),)
            self.discard(item)

    def may_have_popped(self, item: Item) -> bool:
        """Return whether an unanswered pop may have taken an item before its key was deleted."""
        if item.cleared is None:
            return False
        added, deleted = item.cleared
        return any(pop.call.called < deleted for pop in self.pops_after(added.called))

    def _copies(self) -> Iterator[tuple[Item, Call]]:
        """Yield the waiting copies, except those that the final read did not find."""
        for digest, item in self.stored.items():
            count = None
            if self.final is not None:
                count = len(self.final) if digest == ANONYMOUS else self.final[digest]
            yield from ((item, added) for added in islice(reversed(item.waiting), count))

    def _wait(self, until: int) -> QueueActivity:
        """Describe the items that have waited between the consumers' last progress and `until`."""
        consumers, clock = self.consumers, self.clocks.history
        last = consumers.last or consumers.first
        copies = [
            (added, int(due))
            for item, added in self._copies()
            if (due := self.due(item, added)) <= until
        ]
        arrivals = sorted(
            (clock(added.called), clock(due), clock(added.returned))
            for added, due in copies
            if added.called > last
        )
        step = len(arrivals) // MAX_ARRIVALS + 1
        return QueueActivity(
            key=name_text(self.key),
            command=consumers.command.decode(),
            attempts=consumers.attempts,
            last=clock(last),
            pause=consumers.pause,
            comeback=consumers.comeback,
            concurrent=self.received > 0,
            added=len(arrivals),
            first_added=arrivals[0][0] if arrivals else None,
            last_added=arrivals[-1][0] if arrivals else None,
            left=None if self.final is None else bool(copies),
            waiting=len(copies),
            oldest=clock(min(due for _, due in copies)) if copies and self.final else None,
            arrivals=[(added, due) for added, due, _ in arrivals[::step]],
            answered=[answered for _, _, answered in arrivals[::step]],
            untraced=clock(self.untraced) if self.untraced else 0,
        )

    def waits(self, until: int) -> Iterator[QueueActivity]:
        """Yield the long waits that ended, the final state, and the groups that fell behind."""
        clock, final = self.clocks.history, self._wait(until)
        for wait in (*self._waits, final):
            yield self.consumers.with_failures(wait, clock)
        for group, last in self.groups.items():
            if self.consumers.last - last >= MIN_GRACE_NS:
                yield QueueActivity(
                    key=final.key, group=name_text(group), command="XREADGROUP", last=clock(last)
                )
