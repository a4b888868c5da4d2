"""A node's requests to the log's leader: appends and tail reads.

The outcome of an append without a reply is indeterminate. Abandoning it could lose it, and
appending it under a new id could duplicate it. The client therefore resends the same append, with
the same id, to each new leader until it receives a reply.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from harness.points import sometimes
from targets.memorydb_py.invariants import Broken
from targets.memorydb_py.log.interface import Batch, Id, Refused
from targets.memorydb_py.log.messages import (
    Committed,
    Gap,
    Propose,
    Refusal,
    Tail,
    TailRequest,
)
from targets.memorydb_py.log.session.azs import Az


class Proposal(NamedTuple):
    after: Id
    batch: Batch
    future: asyncio.Future[None]


class Requests:
    """A node's unanswered appends and tail reads, and the leader to which they were sent."""

    def __init__(self, azs: Sequence[Az], numbers: Iterator[int]) -> None:
        """Create an empty set of requests. `numbers` yields unique request numbers."""
        self.leader: Az | None = None
        self._azs = azs
        self._loop = asyncio.get_running_loop()
        self._proposals: dict[int, Proposal] = {}  # in the order of appends
        self._tails: dict[int, asyncio.Future[Id]] = {}
        self._numbers = numbers

    def append(self, after: Id, batch: Batch) -> asyncio.Future[None]:
        future: asyncio.Future[None] = self._loop.create_future()
        number = next(self._numbers)
        proposal = self._proposals[number] = Proposal(after, batch, future)
        if self.leader is not None:
            self._propose(self.leader, number, proposal)
        return future

    async def tail(self) -> Id:
        number = next(self._numbers)
        future = self._tails[number] = self._loop.create_future()
        if self.leader is not None:
            self.leader.send(TailRequest(number))
        try:
            tail: Id = await future
            return tail
        finally:
            self._tails.pop(number, None)

    # --- tracking the leader

    def on_leadership_change(self, az: Az) -> None:
        """Handle a change in an AZ's leadership, which voids the requests sent to that AZ."""
        if self.leader is az:
            self.leader = None
        self._choose_leader()

    lost = on_leadership_change

    def _choose_leader(self) -> None:
        """Choose the leader with the latest term. If it has changed, resend all requests to it."""
        leading = [az for az in self._azs if az.leads and az.up]
        best = max(leading, key=lambda az: az.term, default=None)
        if best is None or best is self.leader:
            return
        self.leader = best
        if self._proposals:
            sometimes("appends went to a new leader of the log, too")
        for number, proposal in self._proposals.items():
            self._propose(best, number, proposal)
        for number in self._tails:
            best.send(TailRequest(number))

    def _propose(self, leader: Az, number: int, proposal: Proposal) -> None:
        b, epoch = proposal.batch, proposal.after.epoch
        leader.send(Propose(number, leader.term, epoch, b.epoch, b.first, b.last, b.payload))

    # --- replies

    def answered(self, az: Az, answer: Committed | Refusal | Tail) -> None:
        if isinstance(answer, Tail):
            future = self._tails.get(answer.number)
            if future is not None and not future.done():
                future.set_result(Id(answer.epoch, answer.n))
        # Ignore replies from an earlier leader, because its requests are resent to the next leader.
        elif az is self.leader:
            if isinstance(answer, Committed):
                self._committed(answer.numbers)
            else:
                self._refused(answer)

    def _committed(self, numbers: Sequence[int]) -> None:
        for number in numbers:
            proposal = self._proposals.pop(number, None)
            if proposal is not None and _is_open(number, proposal.future):
                proposal.future.set_result(None)

    def _refused(self, refusal: Refusal) -> None:
        """Fail a refused append, and the later pipelined appends that depend on it."""
        proposal = self._proposals.get(refusal.number)
        if proposal is None:
            return
        first = proposal.batch.first
        tail = Id(refusal.tail_epoch, refusal.tail_n)
        for number, other in list(self._proposals.items()):
            if number == refusal.number or (number > refusal.number and other.batch.first > first):
                del self._proposals[number]
                if _is_open(number, other.future):
                    other.future.set_exception(Refused(tail))

    def is_leader_stale(self, az: Az, gap: Gap) -> bool:
        """Return whether a `Gap` shows that the supposed leader lacks acknowledged entries."""
        return az is self.leader and gap.number in self._proposals


def _is_open(number: int, future: asyncio.Future[None]) -> bool:
    """Return whether an append's future is pending. A second reply violates an invariant."""
    if future.done() and not future.cancelled():
        raise Broken(f"append request {number} received a second reply from the log")
    return not future.done()
