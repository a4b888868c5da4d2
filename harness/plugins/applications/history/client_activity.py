"""The history event that summarizes what an application's clients did, for the client-side checks.

The operations of a history are not enough for those checks: a large recording keeps only a sample,
and pub/sub commands and connection attempts are not operations. The summary has a bounded size, and
contains the names of commands, keys and channels but no values except the start of a lock's token.
All times are history times in ns.
"""

from collections.abc import Mapping, Sequence
from typing import ClassVar, Final, Literal, override

import msgspec

from harness.history.event_types.observations import CONNECTION_ATTEMPTS, HALF_OPEN, BlindSpot
from harness.history.event_types.plugin_events import ClientReport
from harness.plugins.applications.history.lock_usage import LockUsage

# Failures that have no error code, because the server sent no reply.
REFUSED: Final = "refused"
NO_REPLY: Final = "no reply"
CONNECTING: Final = "connecting"  # an unanswered connection attempt, counted at every poll
Span = tuple[int, int]
MIN_GRACE_NS: Final = 3_000_000_000  # a shorter symptom never proves that a client failed
# Follows the process in `BlindSpot.where` if attempts hung at a Sentinel or at a node not in use.
HANGING_ELSEWHERE: Final = "/hanging"


def unobserved_attempts(where: str, since: int, until: int | None) -> BlindSpot:
    """Return the blind spot for a node's refused connections, or its half-open connections."""
    what = (
        f"refused connections to {where} could not all be observed "
        "(see docs/reference/application-reference.md)"
    )
    if where.endswith(HALF_OPEN):
        node = where.removesuffix(HALF_OPEN)
        what = f"requests on half-open connections to {node} could not be observed"
    elif where.endswith(HANGING_ELSEWHERE):
        node = where.removesuffix(HANGING_ELSEWHERE)
        what = f"connection attempts to {node} hung, and callers may have been waiting for them"
    return BlindSpot(
        observation=CONNECTION_ATTEMPTS, what=what, where=where, since=since, until=until
    )


class CallerOutage(msgspec.Struct, frozen=True, kw_only=True):
    """An interval in which callers tried to use a shard, and no comparable command succeeded.

    An attempt fails if its connection is refused, it gets an error such as READONLY or LOADING, it
    gets no reply, or the reply takes 0.5 s or longer. Successful reads do not end an outage of
    writes.

    Attributes:
        since: When the first failed attempt began.
        until: When the last failed attempt ended. The callers may have been idle afterwards.
        recovered: When the next command succeeded; None if none did.
        idle: The longest pause between two failed attempts.
        around_idle: When those two attempts began; None without a pause.
        cause: The most frequent failure: an error code, `REFUSED`, `CONNECTING` or `NO_REPLY`.
        last_attempt: When the last failed attempt began.
    """

    shard: str
    since: int
    until: int
    recovered: int | None = None
    idle: int = 0
    cause: str = NO_REPLY
    last_attempt: int | None = None
    around_idle: Span | None = None


class ErrorStreak(msgspec.Struct, frozen=True, kw_only=True):
    """Failures of one kind at one node, with no success of the failing command in between.

    Attributes:
        code: The error code, `REFUSED`, `CONNECTING` or `NO_REPLY`.
        command: The name of the command, with the start of a script's SHA-1.
        times: A sample of the times of the failures, including the first and the last. For
            `NO_REPLY`, when the command was sent and when its connection ended.
        count: The number of failures.
        repeats: The failures on connections that had failed before, or were opened after the first
            failure. The others only show that a pool discards its old connections one by one.
        success_node: The node at which the command last succeeded before the streak, if any.
        success_time: The time of that success.
        opened: When the connection was opened, if the streak is that of one connection. The command
            may then have succeeded on other connections.
        ended: When the command next succeeded; None if it never did.
        last_opened: When the newest failing connection was opened.
        longest_wait: For `CONNECTING`, the longest time that one attempt was seen waiting.
    """

    code: str
    node: str
    command: str = ""
    times: list[int] = []
    count: int = 0
    repeats: int = 0
    success_node: str | None = None
    success_time: int = 0
    opened: int | None = None
    ended: int | None = None
    last_opened: int = 0
    longest_wait: int = 0


class QueueActivity(msgspec.Struct, frozen=True, kw_only=True):
    """An interval in which no client consumed from a list, sorted set or stream.

    Each queue has one for the end of the run, and one for each earlier long wait of its items.

    Attributes:
        group: A consumer group that stopped reading, while other clients went on.
        command: The name of the consuming command.
        attempts: The number of attempts to consume, including those that found nothing.
        last: When a client last received an item, or found that none was due.
        pause: The longest time between two attempts that was not caused by a failure.
        comeback: The longest time that the consumer took to resume after an earlier interruption.
        interrupted: When an attempt first failed, or the consumer's connection failed before the
            next attempt was due; None if neither happened.
        retried: How long the consumer kept making attempts after that interruption.
        hung_since: When the attempt was sent that waited longest in vain for a reply, if any did.
        hung_until: Until when that attempt waited.
        timeout: The timeout of that attempt; 0 if it had none.
        concurrent: Clients had received items before the interval.
        added: The number of waiting items that were added in the interval.
        first_added: When the first of those items was added.
        last_added: When the last of those items was added.
        arrivals: For a sample of those items, when each was added and when it became due.
        answered: When the server answered each of those additions.
        deleted: When the application ended the interval by removing the items, if it did.
        resumed: When a consumer ended the interval, if one did.
        left: Whether the final read found waiting items; None if that is unknown.
        waiting: The number of due items at the end of the interval.
        oldest: The earliest due time of an item that a reply then showed to exist.
        untraced: When a script whose commands are unknown last named the key.
    """

    key: str
    group: str | None = None
    command: str
    attempts: int = 0
    last: int
    pause: int = 0
    comeback: int = 0
    interrupted: int | None = None
    retried: int = 0
    hung_until: int | None = None
    timeout: int = 0
    concurrent: bool = False
    added: int = 0
    first_added: int | None = None
    last_added: int | None = None
    deleted: int | None = None
    left: bool | None = None
    hung_since: int = 0
    resumed: int | None = None
    waiting: int = 0
    oldest: int | None = None
    arrivals: list[Span] = []
    answered: list[int] = []
    untraced: int = 0

    @property
    def may_stall(self) -> bool:
        """Whether items waited for a consumer that is known to have been disturbed."""
        return self.waiting > 0 and (self.interrupted is not None or self.hung_until is not None)


# What happened to an item:
#   dropped     a reply that never arrived removed it from the database
#   stranded    such a reply left it in another list, or among a group's pending entries
#   vanished    it is missing, and a pop whose reply was not recorded can have taken it
#   skipped     the readers of its stream continued after it
#   duplicated  clients received it more often than its addition was acknowledged
#   missing     it is gone, and no reply contained it
#   deleted     it is gone from a stream or a move's destination, from which no lost reply took it
#   cleared     it was deleted with its key at `until`, unless an unanswered pop had taken it
#   recovered   a client received it from the destination of a move whose reply never arrived
Fate = Literal[
    "dropped",
    "stranded",
    "vanished",
    "skipped",
    "duplicated",
    "missing",
    "deleted",
    "cleared",
    "recovered",
]


class ItemIncident(msgspec.Struct, frozen=True, kw_only=True):
    """An item that was not received exactly once, because of an event from `since` to `until`.

    Attributes:
        added: When the item's payload was first added.
        may_recover: The traffic suggests that the application can do without the delivery.
        may_be_restored: A later removal found the payload in the queue, either because a failover
            undid the pop or because an unanswered command added another copy.
        command: The command that took the item, if any, on `connection` to `node`.
        answered: When the server answered the first and the last acknowledged addition of the
            payload; None if there was none.
        crc32: The checksum of that payload, or of a stream entry's id.
    """

    key: str
    fate: Fate
    added: int
    since: int
    until: int
    may_recover: bool = False
    command: str = ""
    connection: int = 0
    node: str = ""
    answered: Span | None = None
    crc32: int | None = None
    may_be_restored: bool = False


class LostPop(msgspec.Struct, frozen=True, kw_only=True):
    """A command whose reply reached no client, and which may have taken unknown items.

    Attributes:
        limit: The most items that it takes; None if it is not known to be a pop.
        after: Items that were added before this time had already left the queue.
        may_recover: The command may have stored the items elsewhere.
    """

    command: str
    connection: int
    node: str
    since: int
    until: int
    limit: int | None = None
    after: int = 0
    is_move: bool = False
    may_recover: bool = False


class QueueBalance(msgspec.Struct, frozen=True, kw_only=True):
    """The items of one queue. `added` is counted separately from the outcomes, and is their sum.

    Attributes:
        raw_key: The bytes of the key, decoded as Latin-1. `key` is the printable form.
        omitted: The items that exceeded a size limit.
        unreceived: One incident for each item whose outcome may depend on the database's losses.
        pops: The commands that may have taken the missing items, in the order of their ends.
        deletions: For each deletion of all items, when a pop had last found the queue empty, and
            the time of the deletion. Only for a queue with dropped items.
        is_exact: Every removal is known by its payload, unlike those of a TTL or LTRIM.
        is_traced: The commands of all answered scripts that named the key are known.
    """

    key: str
    raw_key: str = ""
    database: int = 0
    added: int = 0
    received: int = 0
    waiting: int = 0
    removed: int = 0
    omitted: int = 0
    unreceived: list[ItemIncident] = []
    pops: list[LostPop] = []
    deletions: list[Span] = []
    is_exact: bool = True
    is_traced: bool = True


class HiddenScript(msgspec.Struct, frozen=True, kw_only=True):
    """A call whose reply reached no client, of a script whose commands were not observed.

    Attributes:
        script: The script's SHA-1, or the function's name.
        keys: The declared keys, decoded as Latin-1.
    """

    script: str
    keys: list[str]
    since: int
    until: int


# Why repeated deliveries cannot be counted:
#   unidentified  a script took items, but neither its reply nor its commands contained a payload
#   untraced      a script returned data, and its commands were never observed
#   unrecorded    clients received a payload repeatedly whose additions were not recorded
#   forgotten     a client received an item that the ledger may have forgotten
#   set           clients popped members of a set, which the ledger does not track
Obstacle = Literal["unidentified", "untraced", "unrecorded", "forgotten", "set"]


class UncountedDeliveries(msgspec.Struct, frozen=True, kw_only=True):
    """Deliveries from `since` to `until` that may be duplicates. An untraced script has no key."""

    obstacle: Obstacle
    since: int
    until: int
    key: str = ""
    script: str = ""


class ItemSummary(msgspec.Struct, frozen=True, kw_only=True):
    """What became of the items in the application's queues.

    Attributes:
        received: The number of deliveries to clients.
        untraced: When the last script ran whose commands are unknown.
        incidents: The duplicates. A summary without `balances` also lists the losses here.
        never_traced: The SHA-1 or name of each script whose commands were never observed.
    """

    queues: int = 0
    received: int = 0
    untraced: int = 0
    incidents: list[ItemIncident] = []
    balances: list[QueueBalance] | None = None
    never_traced: list[str] = []
    hidden: list[HiddenScript] = []
    uncounted: list[UncountedDeliveries] = []


# Why a subscription delivered nothing: the server ended it, the client closed its connection
# without unsubscribing, or the connection stayed open but received no message.
GapCause = Literal["dropped", "closed", "silent"]


class SubscriptionGap(msgspec.Struct, frozen=True, kw_only=True):
    """An interval in which no connection received the messages of a subscription.

    Attributes:
        command: SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE.
        channel: The channel or pattern.
        renewed: When the application subscribed again in any way, or unsubscribed; otherwise None.
        retried: How long after `since` the application last tried in vain to subscribe.
        missed: The number of messages that the application published to the channel in the gap.
        last_missed: When the last of those messages was published.
        may_recover: Most of a sample of those messages reached a client in other replies.
    """

    command: str
    channel: str
    cause: GapCause
    since: int
    renewed: int | None = None
    retried: int = 0
    missed: int = 0
    last_missed: int | None = None
    may_recover: bool = False


class CommandActivity(msgspec.Struct, frozen=True, kw_only=True):
    """When the application sent one kind of command.

    Attributes:
        command: The name of the command, with the start of a script's SHA-1.
        pause: The longest time between two such commands.
    """

    command: str
    first: int
    last: int
    pause: int = 0


class ClientActivity(ClientReport, frozen=True, kw_only=True):
    """A summary of the application's traffic and connection attempts, without the final read.

    Attributes:
        until: The last time at which the application is known to have been running.
        last_success: When a command last succeeded, not counting handshakes and pings.
        whole: The summary covers all traffic.
        omitted: By kind, how many queues, subscriptions or streaks exceeded the size limits
            although they might have proven a failure.
        discovers: The application queried a Sentinel or the topology of a cluster.
        half_open: The number of connections that became half-open. What the application then sent
            on them was not recorded.
        unobserved: By node in use, when it last began to refuse connections without the attempts
            being recorded. Only the migrations read this field.
        writes: By node, the intervals in which it was sent writes that it did not refuse.
        unavailable: By node, the intervals in which it replied with errors such as LOADING.
        items: The result of the ledger of items.
        locks: The acquisitions of locks, and their overlaps.
    """

    NAME: ClassVar[str] = "clients"
    until: int = 0
    last_success: int = 0
    whole: bool = True
    omitted: dict[str, int] = {}
    discovers: bool = False
    half_open: int = 0
    unobserved: dict[str, int] = {}
    writes: dict[str, list[Span]] = {}
    unavailable: dict[str, list[Span]] = {}
    outages: list[CallerOutage] = []
    streaks: list[ErrorStreak] = []
    queues: list[QueueActivity] = []
    gaps: list[SubscriptionGap] = []
    commands: list[CommandActivity] = []
    items: ItemSummary | None = None
    locks: LockUsage | None = None

    @override
    def unavailable_intervals(self) -> Mapping[str, Sequence[Span]]:
        return self.unavailable

    @override
    def refused_writes(self, node: str) -> Sequence[int]:
        return self._failure_times(node, "READONLY")

    @override
    def refused_connections(self, node: str) -> Sequence[int]:
        return self._failure_times(node, REFUSED)

    def _failure_times(self, node: str, code: str) -> list[int]:
        streaks = (each for each in self.streaks if (each.node, each.code) == (node, code))
        return [time for each in streaks for time in each.times]

    def blind_spot(self, node: str, until: int | None) -> BlindSpot:
        """Return the blind spot for a node in `unobserved`, which the migrations derive."""
        return unobserved_attempts(node, self.unobserved[node], until)
