"""The messages between AZs, and between nodes and AZs."""

import msgspec

from targets.memorydb_py.log.interface import FIRST_SHARD, NodeInfo

# The values of `Record.kind`: a new leader's no-op, a membership change, and database entries.
NOOP, MEMBERS, ENTRIES = 0, 1, 2
DISCONNECTED_POSITION = -1  # the position of a node that has disconnected


class Record(msgspec.Struct, frozen=True, array_like=True):
    """A record of the Raft log, containing the database entries `first` to `last`.

    NOOP and MEMBERS records contain no entries: `last` repeats that of the previous record, and
    `first` is `last` + 1.
    """

    index: int
    term: int
    kind: int
    epoch: int
    first: int
    last: int
    payload: bytes


class LogBase(msgspec.Struct, frozen=True, array_like=True):
    """The last trimmed record, after which a store's log starts. It is always committed.

    Attributes:
        epoch, last: The id of the last trimmed entry.
        named: The index of the last membership record up to this record.
        members: Each AZ's incarnation, an id that changes when its disk is wiped, according to that
            membership record.
        generation: The number in the names of the segment files. It increases whenever the leader
            makes this AZ discard all segments.
    """

    index: int = 0
    term: int = 0
    epoch: int = 0
    last: int = 0
    named: int = 0
    members: dict[str, int] = {}
    generation: int = 0


class Challenge(msgspec.Struct, frozen=True, array_like=True, tag=26):
    """The first message on every connection, sent by the accepting side."""

    nonce: bytes


class Proof(msgspec.Struct, frozen=True, array_like=True, tag=27):
    """Authenticates one side: a digest of both nonces, keyed with the log's shared secret.

    The connecting side sends it first, with its `nonce`. The accepting side replies without one.
    """

    digest: bytes
    nonce: bytes = b""


class PeerHello(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The first message from another AZ after `Proof`; selects the log for this connection."""

    name: str
    log: str = FIRST_SHARD


class Vote(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Raft's RequestVote. If `pre` is set it is a pre-vote, which changes no term."""

    pre: bool
    term: int
    name: str
    incarnation: int
    last_term: int
    last_index: int


class VoteReply(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The response to `Vote`. `term` is the request's term, `now` the voter's current term."""

    pre: bool
    term: int
    now: int
    granted: bool
    incarnation: int


class Append(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Raft's AppendEntries; a heartbeat if it has no records.

    Attributes:
        round: The number of the heartbeat round, by which the leader confirms that it still leads;
            see `Leader.start_heartbeat_round`.
        patience_ms: How much to extend the election timeout, while large records keep the leader
            busy.
        answer: Whether the leader wants a reply even if the logs match.
    """

    term: int
    name: str
    previous_index: int
    previous_term: int
    records: list[Record]
    commit: int
    round: int
    patience_ms: int
    answer: bool = True


class AppendReply(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """The response to `Append` and `InstallBase`.

    If `ok`, `match` is the last durable index that matches the leader's log. Otherwise it is the
    last index at which the logs may match.
    """

    term: int
    ok: bool
    match: int
    round: int
    incarnation: int


class InstallBase(msgspec.Struct, frozen=True, array_like=True, tag=23):
    """Raft's InstallSnapshot without data: the follower must restart its log after `base`.

    `base` is the leader's last trimmed record. Sent when the follower lacks records that the leader
    has trimmed. The response is `AppendReply`.
    """

    term: int
    name: str
    base: LogBase
    round: int


class NodeHello(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The first message from a node after `Proof`; selects the log for this connection."""

    node: str
    log: str = FIRST_SHARD


class LeadershipStatus(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Reports to a node whether this AZ is the leader, on connecting and on every change."""

    term: int
    leads: bool


class Propose(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """A request to append a batch after entry `first` - 1, if that is the last entry.

    That entry must also have the epoch `after_epoch`, which identifies the primary that wrote it.

    `number` identifies the request, and `term` is the Raft term of the leader that it is meant for.
    """

    number: int
    term: int
    after_epoch: int
    epoch: int
    first: int
    last: int
    payload: bytes


class ProposalsCommitted(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """Acknowledges that the `Propose` requests with these numbers are committed."""

    numbers: list[int]


class ProposalRefused(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """Refuses a proposal that conflicts with a committed entry, and reports the log's tail."""

    number: int
    tail_epoch: int
    tail_n: int


class Gap(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Rejects a proposal that starts beyond the end of the leader's log."""

    number: int


class TailRequest(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """A request for the id of the last committed entry."""

    number: int


class TailReply(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """The response to `TailRequest`: the id of the last committed entry."""

    number: int
    epoch: int
    n: int


class Follow(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """A request to stream the entries after position `after`. Responses repeat `number`."""

    number: int
    after: int


class Unfollow(msgspec.Struct, frozen=True, array_like=True, tag=22):
    """A request to stop streaming entries."""


class Trimmed(msgspec.Struct, frozen=True, array_like=True, tag=24):
    """Ends a `Follow` stream, because the next entries were trimmed, up to position n."""

    number: int
    n: int


class Trim(msgspec.Struct, frozen=True, array_like=True, tag=25):
    """Allows an AZ to drop entries up to position n. Two usable snapshots cover them."""

    n: int


class EntriesReply(msgspec.Struct, frozen=True, array_like=True, tag=15):
    """Committed records, streamed in response to the `Follow` request with this `number`."""

    number: int
    records: list[Record]


class Heartbeat(msgspec.Struct, frozen=True, array_like=True, tag=16):
    """The heartbeat of an AZ.

    Attributes:
        fresh: Whether the AZ is the leader or has had recent contact with the leader.
    """

    fresh: bool


class AppliedReport(msgspec.Struct, frozen=True, array_like=True, tag=17):
    """Reports that a node has applied all entries up to n. It is also the node's heartbeat."""

    n: int


class PositionsUpdate(msgspec.Struct, frozen=True, array_like=True, tag=18):
    """The last log position that each node has applied, or -1 if it has disconnected."""

    by_node: dict[str, int]


class ReportAtRequest(msgspec.Struct, frozen=True, array_like=True, tag=28):
    """Asks nodes to report as soon as they have applied entry n, because a client is in WAIT."""

    n: int


class WatchPositions(msgspec.Struct, frozen=True, array_like=True, tag=21):
    """Subscribes a node to the applied positions of the other nodes, or unsubscribes it."""

    on: bool


class Announce(msgspec.Struct, frozen=True, array_like=True, tag=29):
    """A node's address and its shard's primary and slots, sent on connect and on change."""

    node: NodeInfo


class Announcements(msgspec.Struct, frozen=True, array_like=True, tag=30):
    """The addresses, primaries and slots that other nodes have announced.

    `gone` names the nodes that disconnected from this AZ.
    """

    nodes: list[NodeInfo]
    gone: list[str] = []


class PubSubRelay(msgspec.Struct, frozen=True, array_like=True, tag=31):
    """Pub/sub messages, as (channel, text), relayed to the nodes of other shards.

    The nodes of the publisher's own shard receive them through the log.
    """

    messages: list[tuple[bytes, bytes]]


class Create(msgspec.Struct, frozen=True, array_like=True, tag=32):
    """A request to create a log with this AZ as a voter from the start. The response is
    `Status`."""

    log: str


class StatusRequest(msgspec.Struct, frozen=True, array_like=True, tag=19):
    """A request for the `Status` of a log on this AZ."""

    log: str = FIRST_SHARD


class Status(msgspec.Struct, frozen=True, array_like=True, tag=20):
    """The status of one log on one AZ.

    Attributes:
        member: Whether the AZ is a voting member that has lost no records to corruption.
        commit: The position of the last entry known to be committed.
        trimmed: The position of the last trimmed entry.
    """

    member: bool
    leads: bool
    term: int
    commit: int
    trimmed: int


Message = (
    Challenge
    | Proof
    | PeerHello
    | Vote
    | VoteReply
    | Append
    | AppendReply
    | NodeHello
    | LeadershipStatus
    | Propose
    | ProposalsCommitted
    | ProposalRefused
    | Gap
    | TailRequest
    | TailReply
    | Follow
    | EntriesReply
    | Heartbeat
    | AppliedReport
    | PositionsUpdate
    | StatusRequest
    | Status
    | Unfollow
    | WatchPositions
    | InstallBase
    | Trimmed
    | Trim
    | ReportAtRequest
    | Announce
    | Announcements
    | PubSubRelay
    | Create
)
