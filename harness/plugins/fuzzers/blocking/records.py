"""The history format of the workload `blocking`.

An invocation holds [number, scenario] and a completion [number, result]. Commands are strings of
space-separated arguments, in which `@a` is the scenario's key `a`. An error reply is `-CODE`. Times
are in ms on the server's clock, so that a slow client or network cannot cause a violation.
"""

from typing import Any, Final, Literal, NamedTuple

import msgspec

from harness.history.operations import Pair

KEYS: Final = ("@a", "@b", "@c")
GROUP: Final = "g"  # the only consumer group
NO_REPLY: Final = "no reply"
TTL_MS: Final = 60
# A timeout is overdue after this delay and a further iteration of the server's event loop.
TIMEOUT_SLACK_MS: Final = 10
# A client is stuck after this many consecutive polls. Servers inspect each client once a second.
LONG_COMMAND: Final = "ECHO padding"  # is too long for the server to receive in one read
STUCK_POLLS, POLL_S = 25, 0.1


class Numbered(NamedTuple):
    """The value of an operation: a scenario's number, and the scenario or its result as JSON."""

    number: int
    record: object


def decode[S, R](pair: Pair, scenario: type[S], result: type[R]) -> tuple[S, R]:
    """Return the scenario and the result of a successful operation."""
    request, reply = Numbered(*pair.invoke.value), Numbered(*pair.value)
    return msgspec.convert(request.record, scenario), msgspec.convert(reply.record, result)


class Record(msgspec.Struct, frozen=True, omit_defaults=True):
    """The base of the records. Defaults are omitted, because a history line has a size limit."""


class Value(msgspec.Struct, frozen=True, array_like=True):
    """The value of a key.

    Attributes:
        items: The elements of a list, the members of a sorted set in order, or a stream's ids.
        delivered: The last id that a stream's consumer group delivered; empty without the group.
        pending: The number of the group's pending entries.
        volatile: Whether the key has a TTL.
    """

    type: str
    items: tuple[str, ...] = ()
    delivered: str = ""
    pending: int = 0
    volatile: bool = False


Snapshot = dict[str, Value]  # the existing keys, by database and key: `0@a`


class Waiter(Record, frozen=True):
    """A client that waits for keys.

    Attributes:
        command: A blocking command, WATCH, or EXISTS for a client that tracks its keys.
        timeout_ms: The timeout in the blocking command; 0 for none.
        then: A command that is pipelined behind the blocking command.
    """

    command: str
    db: int = 0
    timeout_ms: int = 0
    then: str = ""

    @property
    def name(self) -> str:
        return self.command.partition(" ")[0]

    @property
    def pipeline(self) -> list[str]:
        return [self.command, self.then] if self.then else [self.command]

    @property
    def blocks(self) -> bool:
        return self.name not in ("WATCH", "EXISTS")

    @property
    def keys(self) -> list[str]:
        """The keys of the command, as a `Snapshot` names them."""
        return [f"{self.db}{arg}" for arg in self.command.split() if arg in KEYS]


class Wakeup(Record, frozen=True):
    """A scenario in which keys change once while clients wait for them.

    Attributes:
        setup: The commands that create the keys.
        change: The commands that change the keys. They start in the database `db`.
        form: How the change is sent.
        stale: Keys that expire just before the clients arrive, and so are rarely deleted by then.
        expiring: Keys that expire `TTL_MS` later.
        delay_ms: The time of the change, after the expiry if there is one, else after the arrival.
        pause: The nodes on which CLIENT PAUSE WRITE spans the delay and the change.
        release: How the clients that remain blocked are released, as in CLIENT UNBLOCK.
    """

    setup: list[str]
    waiters: list[Waiter]
    change: list[str]
    db: int = 0
    form: Literal["plain", "transaction", "script"] = "plain"
    stale: list[str] = []
    expiring: list[str] = []
    delay_ms: int = 0
    pause: Literal["", "primary", "replicas"] = ""
    release: Literal["TIMEOUT", "ERROR"] = "TIMEOUT"


class WaiterResult(msgspec.Struct, omit_defaults=True):
    """What happened to a `Waiter`.

    Attributes:
        replies: The replies to the blocking command and to `then`, the reply to EXEC, or the
            invalidated keys.
        arrived: Bounds of the time at which the server executed the command.
        ended: Bounds of the time of EXEC; or when the client was last seen blocked, and first seen
            unblocked.
        released: The client remained blocked until CLIENT UNBLOCK.
    """

    replies: list[Any] = []
    arrived: tuple[int, int] = (0, 0)
    ended: tuple[int, int] = (0, 0)
    released: bool = False


class WakeupResult(msgspec.Struct, omit_defaults=True):
    """The result of a `Wakeup`. Times are relative to its start.

    Attributes:
        before: The keys after the setup.
        shadow: The shadow keys after the change; see `harness.plugins.fuzzers.blocking.wakeup`.
        after: The keys after the clients were served.
        replies: For each command of the change, its replies on the keys and on the shadow keys.
        changed: Bounds of the time of the change.
        paused: The keys at the end of a pause of the primary.
        expired_in_pause: The number of keys that the paused primary deleted.
        replica: The keys on a replica that has reached the primary's offset.
        max_acks: The number of replicas that may have received the change, if they were paused.
    """

    node: str
    before: Snapshot = {}
    shadow: Snapshot = {}
    after: Snapshot = {}
    waiters: list[WaiterResult] = []
    replies: list[tuple[Any, Any]] = []
    changed: tuple[int, int] = (0, 0)
    paused: Snapshot | None = None
    expired_in_pause: int = 0
    replica: Snapshot | None = None
    max_acks: int | None = None


class Acknowledgement(Record, frozen=True):
    """A scenario in which several clients write, and then wait for replicas or disks.

    Attributes:
        writes: The commands with which each client writes.
        waits: The WAIT or WAITAOF of each client.
        order: The order in which the clients begin to wait.
        pause_before: The client before whose write `paused_replicas` replicas are paused.
        resumes: Whether these replicas resume while the clients wait.
    """

    writes: list[list[str]]
    waits: list[str]
    order: list[int]
    paused_replicas: int = 0
    pause_before: int = 0
    resumes: bool = False


class WaitResult(msgspec.Struct, frozen=True, array_like=True):
    """The result of a WAIT or WAITAOF.

    Attributes:
        recounted: The reply to the same command directly afterwards, in a form that does not block.
        max_acks: The number of replicas that may have received the client's write.
    """

    reply: Any
    recounted: Any
    took_ms: int
    max_acks: int


class AcknowledgementResult(Record, frozen=True):
    """The result of an `Acknowledgement`."""

    node: str
    waits: list[WaitResult]


# The relation of a node to a key: its role in the key's shard, or why it does not serve the key.
NodeState = Literal["primary", "replica", "moved", "down", "other"]


def must_leave(command: str, state: NodeState) -> bool:
    """Return whether a node in this state must end the wait of a READONLY client's command."""
    if command.startswith("SSUBSCRIBE"):
        return state == "moved"
    return state in ("moved", "down") or (state == "replica" and not command.startswith("XREAD "))


class Linger(Record, frozen=True):
    """A scenario in which clients wait on one node until it loses its role or their slot.

    Attributes:
        commands: A blocking command or SSUBSCRIBE for each client.
        queued: The command of a transaction that stays open.
        moves_slot: Whether the scenario itself gives the slot to another shard.
    """

    commands: list[str]
    queued: str
    on_replica: bool = False
    moves_slot: bool = False


class LingerResult(msgspec.Struct, omit_defaults=True):
    """The result of a `Linger`.

    Attributes:
        states: The successive states of the node.
        replies: The reply that ended the wait, by command.
        stuck: By command, the state in which the client waited for `STUCK_POLLS` polls.
        watched: A watched key's value after WATCH and inside the transaction, unless EXEC aborted.
        executed: The node's state before and after the open transaction, if EXEC ran its command.
        is_writable: The node accepts writes as a replica.
        unserved: The commands that remained blocked on a replica after their entry had arrived.
    """

    node: str
    states: list[NodeState] = []
    replies: dict[str, Any] = {}
    stuck: dict[str, NodeState] = {}
    watched: list[str | None] = []
    executed: list[NodeState] = []
    is_writable: bool = False
    unserved: list[str] = []


class Probe(msgspec.Struct, frozen=True, array_like=True):
    """A command that changes nothing, sent to a node while the slot of its keys migrates.

    Attributes:
        asking: Whether ASKING precedes the command. `spent` puts another command in between.
        transaction: Whether the command is sent in MULTI and EXEC.
    """

    node: Literal["source", "target"]
    command: str
    asking: Literal["no", "yes", "spent"] = "no"
    transaction: bool = False


class Migration(Record, frozen=True):
    """A scenario in which some keys of a slot have migrated.

    Attributes:
        existing: The keys that exist.
        migrated: The keys that MIGRATE names.
        queued: The keys that a transaction on the source reads. It is opened before the migration.
        watched: A key that another client watches on the source.
        stale: Existing keys that expire just before MIGRATE.
    """

    existing: list[str]
    migrated: list[str]
    queued: list[str]
    watched: str
    probes: list[Probe]
    stale: list[str] = []


class MigrationResult(Record, frozen=True):
    """The result of a `Migration`.

    Attributes:
        outcomes: `served`, or an error with its destination (`-ASK target`), for each probe and
            finally for the open transaction.
        aborted: Whether the watching client's EXEC was aborted.
    """

    source: str
    target: str
    outcomes: list[str]
    aborted: bool
