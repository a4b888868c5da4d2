"""The Raft replica of an AZ: connects the parts in `raft/` and dispatches messages to them.

See docs/transaction-log.md for how it extends Raft to tolerate wiped disks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from harness.host import Host
from targets.memorydb_py.log.messages import Append, AppendReply, InstallBase, Vote, VoteReply
from targets.memorydb_py.log.raft.acceptor import MAX_TIMEOUT_EXTENSION_MS, Acceptor
from targets.memorydb_py.log.raft.leader import Leader
from targets.memorydb_py.log.raft.membership import CommitIndex, Membership, Peers, Reply
from targets.memorydb_py.log.raft.replication import Replication
from targets.memorydb_py.log.raft.terms import ElectionState
from targets.memorydb_py.log.store import Store

TICK_S = 0.015

Request = Append | InstallBase | Vote


class Replica:
    """The Raft replica of an AZ."""

    def __init__(
        self,
        host: Host,
        store: Store,
        azs: Sequence[str],
        peers: Peers,
        changed: Callable[[], None],
    ) -> None:
        """Create the replica. `changed` is called when leadership or commit index may change."""
        self.commit = CommitIndex(store)
        members = Membership(store, self.commit)
        self.terms = ElectionState(host, store, azs, members, peers, changed)
        others = [az for az in azs if az != host.name]
        self.replication = Replication(host.name, others, store, self.commit, self.terms, peers)
        self.leader = Leader(
            host, store, self.commit, members, self.terms, self.replication, changed
        )
        self._acceptor = Acceptor(store, self.commit, self.terms, changed)
        self._store = store
        self._peers = peers
        self._inbox: asyncio.Queue[tuple[Request, Reply]] = asyncio.Queue()
        self._is_handling = False  # whether a request that may change the store is in progress

    async def run(self) -> None:
        """Run the replica. Never returns."""
        self.terms.begin()
        await asyncio.gather(self._store.keep_synced(), self._handle(), self._tick())

    def receive(self, request: Request, reply: Reply) -> None:
        """Queue a request from another AZ. Requests are handled one at a time."""
        self._inbox.put_nowait((request, reply))

    async def _handle(self) -> None:
        while True:
            request, reply = await self._inbox.get()
            self._is_handling = True
            match request:
                case Vote():
                    await self.terms.vote(request, reply)
                case Append():
                    await self._acceptor.append(request, reply)
                case InstallBase():
                    await self._acceptor.install(request, reply)
            self._is_handling = False

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(TICK_S)
            if self.terms.leads:
                self.leader.heartbeat_or_step_down()
            # Do not campaign while handling a request: it may be about to change the log.
            elif not self._is_handling:
                self._extend_timeout_while_receiving()
                self.terms.campaign()

    def _extend_timeout_while_receiving(self) -> None:
        """Extend the election timeout while a long message from the leader is still arriving.

        The leader's heartbeats are queued behind that message. A new leader would start to send the
        same records and be deposed in turn.
        """
        terms = self.terms
        for_s = self._peers.arriving(self._acceptor.leader) - terms.heard
        terms.patience_s = max(terms.patience_s, min(for_s, MAX_TIMEOUT_EXTENSION_MS / 1000))

    def answered(self, name: str, answer: AppendReply | VoteReply) -> None:
        """Handle another AZ's reply to an append or to a vote request."""
        if isinstance(answer, AppendReply):
            self.leader.appended(name, answer)
        elif self.terms.on_vote_reply(name, answer):
            self.leader.begin()

    def on_fsync(self) -> None:
        """Commit or acknowledge records that have become durable; called by the store."""
        if self.terms.leads:
            self.leader.on_fsync()
        else:
            self._acceptor.on_fsync()
