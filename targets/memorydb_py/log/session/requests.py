"""A node's requests to the log's leader: appends and tail reads.

The outcome of an append without a reply is indeterminate. Abandoning it could lose it, and
appending it under a new id could duplicate it. The client therefore resends the same append, with
the same id, to each new leader until it receives a reply.
"""

import asyncio
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from harness.points import sometimes
from targets.memorydb_py.invariants import InvariantViolation
from targets.memorydb_py.log.interface import Batch, Id, Refused
from targets.memorydb_py.log.messages import (
    Gap,
    ProposalRefused,
    ProposalsCommitted,
    Propose,
    TailReply,
    TailRequest,
)
from targets.memorydb_py.log.session.azs import RemoteAz


class PendingAppend(NamedTuple):
    after: Id
    batch: Batch
    future: asyncio.Future[None]


class PendingRequests:
    """A node's unanswered appends and tail reads, and the leader to which they were sent."""

    def __init__(self, azs: Sequence[RemoteAz], numbers: Iterator[int]) -> None:
        """Create an empty set of requests. `numbers` yields unique request numbers."""
        self.leader: RemoteAz | None = None
        self._azs = azs
        self._loop = asyncio.get_running_loop()
        self._proposals: dict[int, PendingAppend] = {}  # in the order of appends
        self._tail_reads: dict[int, asyncio.Future[Id]] = {}
        self._numbers = numbers

    def append(self, after: Id, batch: Batch) -> asyncio.Future[None]:
        future: asyncio.Future[None] = self._loop.create_future()
        number = next(self._numbers)
        proposal = self._proposals[number] = PendingAppend(after, batch, future)
        if self.leader is not None:
            self._send_proposal(self.leader, number, proposal)
        return future

    async def read_tail(self) -> Id:
        number = next(self._numbers)
        future = self._tail_reads[number] = self._loop.create_future()
        if self.leader is not None:
            self.leader.send(TailRequest(number))
        try:
            tail: Id = await future
            return tail
        finally:
            self._tail_reads.pop(number, None)

    # --- tracking the leader

    def on_leadership_change(self, az: RemoteAz) -> None:
        """Handle a change in an AZ's leadership, which voids the requests sent to that AZ."""
        if self.leader is az:
            self.leader = None
        self._choose_leader()

    lost = on_leadership_change

    def _choose_leader(self) -> None:
        """Choose the leader with the latest term. If it has changed, resend all requests to it."""
        leading = [az for az in self._azs if az.leads and az.is_connected]
        best = max(leading, key=lambda az: az.term, default=None)
        if best is None or best is self.leader:
            return
        self.leader = best
        if self._proposals:
            sometimes("appends went to a new leader of the log, too")
        for number, proposal in self._proposals.items():
            self._send_proposal(best, number, proposal)
        for number in self._tail_reads:
            best.send(TailRequest(number))

    def _send_proposal(self, leader: RemoteAz, number: int, proposal: PendingAppend) -> None:
        b, epoch = proposal.batch, proposal.after.epoch
        leader.send(Propose(number, leader.term, epoch, b.epoch, b.first, b.last, b.payload))

    # --- replies

    def on_reply(
        self, az: RemoteAz, answer: ProposalsCommitted | ProposalRefused | TailReply
    ) -> None:
        if isinstance(answer, TailReply):
            future = self._tail_reads.get(answer.number)
            if future is not None and not future.done():
                future.set_result(Id(answer.epoch, answer.n))
        # Ignore replies from an earlier leader, because its requests are resent to the next leader.
        elif az is self.leader:
            if isinstance(answer, ProposalsCommitted):
                self._complete_appends(answer.numbers)
            else:
                self._fail_refused_appends(answer)

    def _complete_appends(self, numbers: Sequence[int]) -> None:
        for number in numbers:
            proposal = self._proposals.pop(number, None)
            if proposal is not None and _is_awaiting_reply(number, proposal.future):
                proposal.future.set_result(None)

    def _fail_refused_appends(self, refusal: ProposalRefused) -> None:
        """Fail a refused append, and the later pipelined appends that depend on it."""
        proposal = self._proposals.get(refusal.number)
        if proposal is None:
            return
        first = proposal.batch.first
        tail = Id(refusal.tail_epoch, refusal.tail_n)
        for number, other in list(self._proposals.items()):
            if number == refusal.number or (number > refusal.number and other.batch.first > first):
                del self._proposals[number]
                if _is_awaiting_reply(number, other.future):
                    other.future.set_exception(Refused(tail))

    def is_leader_stale(self, az: RemoteAz, gap: Gap) -> bool:
        """Return whether a rejected append shows that the leader lacks acknowledged entries.

        `gap` reports that the append starts beyond the end of that AZ's log.
        """
        return az is self.leader and gap.number in self._proposals


def _is_awaiting_reply(number: int, future: asyncio.Future[None]) -> bool:
    """Return whether an append's future is pending. A second reply violates an invariant."""
    if future.done() and not future.cancelled():
        raise InvariantViolation(f"append request {number} received a second reply from the log")
    return not future.done()
