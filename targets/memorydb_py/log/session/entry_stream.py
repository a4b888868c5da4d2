"""A node's stream of committed entries: in order, without gaps or duplicates.

Every AZ streams only committed entries, so the node can use the nearest one. An AZ that is
partitioned from the others stays connected but sends no new entries, which looks like an idle log.
AZs therefore report in their heartbeats whether they are fresh (in contact with a leader), and a
node streams only from a fresh AZ.
"""

from collections.abc import Callable, Iterator, Sequence

from harness.points import sometimes
from targets.memorydb_py.invariants import InvariantViolation
from targets.memorydb_py.log.interface import Batch
from targets.memorydb_py.log.messages import AppliedReport, EntriesReply, Follow, Trimmed, Unfollow
from targets.memorydb_py.log.session.azs import RemoteAz


class EntryStream:
    """The stream of committed entries from one AZ, and the reports of this node's progress.

    Attributes:
        az: The AZ from which entries are streamed, or None.
        applied: The last log position that this node has applied.
    """

    def __init__(self, azs: Sequence[RemoteAz], numbers: Iterator[int]) -> None:
        """Create an idle stream. `numbers` yields unique request numbers."""
        self.az: RemoteAz | None = None
        self.applied = 0
        self._azs = azs
        self._numbers = numbers
        self._deliver: Callable[[Batch], None] | None = None
        self._on_trimmed: Callable[[int], None] | None = None
        self._number = 0  # number of the current `Follow` request, or 0
        self._received = 0  # position of the last entry delivered
        self._has_delivered = False  # only the first batch may overlap the start position
        self._reported = 0  # the last value of `applied` that was reported
        self._awaited_position = 0  # the log position that a WAIT on another node needs

    def follow(
        self, after: int, deliver: Callable[[Batch], None], trimmed: Callable[[int], None]
    ) -> None:
        self._received, self._deliver, self._on_trimmed = after, deliver, trimmed
        self._has_delivered = False
        self.az, self._number = None, 0
        self.choose_az()

    def unfollow(self) -> None:
        if self.az is not None:
            self.az.send(Unfollow())
        self._deliver = self._on_trimmed = self.az = None
        self._number = 0

    def check(self) -> None:
        """Switch to another AZ if the current AZ is disconnected or has lost its leader."""
        if self.az is None or not self.az.is_connected or not self.az.fresh:
            self.choose_az()

    def choose_az(self) -> None:
        """Stream from the nearest AZ that is connected and in contact with a leader."""
        if self._deliver is None:
            return
        nearest = next((az for az in self._azs if az.is_connected and az.fresh), None)
        if nearest is None or nearest is self.az:
            return
        if self.az is not None:
            sometimes("a node went over to another AZ to follow the log")
            self.az.send(Unfollow())
        self.az = nearest
        self._number = next(self._numbers)
        nearest.send(Follow(self._number, self._received))
        nearest.send(AppliedReport(self.applied))

    def on_freshness_report(self, az: RemoteAz, fresh: bool) -> None:
        recovered, az.fresh = fresh and not az.fresh, fresh
        # An AZ that has regained contact with the leader may be nearer than the current AZ.
        if recovered or self.az is None:
            self.choose_az()

    def on_connection_lost(self, az: RemoteAz) -> None:
        if self.az is az:
            self.az = None
            self.choose_az()

    # --- entries

    def on_message(self, message: EntriesReply | Trimmed) -> None:
        """Handle a response to `Follow`: deliver its entries, or report that they were trimmed."""
        if message.number != self._number:  # belongs to an earlier stream
            return
        if isinstance(message, EntriesReply):
            self._deliver_records(message)
            return
        on_trimmed = self._on_trimmed
        self.unfollow()
        if on_trimmed is not None:
            on_trimmed(message.n)

    def _deliver_records(self, message: EntriesReply) -> None:
        for record in message.records:
            if self._deliver is None or message.number != self._number:
                return  # the previous callback ended the stream
            first, last, received = record.first, record.last, self._received
            if last <= received:
                continue
            if first > received + 1 or (first <= received and self._has_delivered):
                raise InvariantViolation(
                    f"log entries {first} to {last} were delivered out of order, after entry "
                    f"{received}"
                )
            self._received, self._has_delivered = last, True
            self._deliver(Batch(record.epoch, first, last, record.payload))

    # --- reporting the applied position

    def on_connected(self, az: RemoteAz) -> None:
        az.send(AppliedReport(self.applied))

    def record_applied(self, n: int) -> None:
        self.applied = n
        if self._reported < self._awaited_position:
            self._report_applied()

    def report_at(self, n: int) -> None:
        """Report every advance of the applied position immediately, until it reaches n."""
        self._awaited_position = max(self._awaited_position, n)
        self._report_applied()

    def _report_applied(self) -> None:
        if self.az is not None and self.az.is_connected and self.applied != self._reported:
            self._reported = self.applied
            self.az.send(AppliedReport(self.applied))

    def send_heartbeats(self) -> None:
        """Send the applied position to every AZ, as this node's heartbeat."""
        self._reported = self.applied
        for az in self._azs:
            az.send(AppliedReport(self.applied))
