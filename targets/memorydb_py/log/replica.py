"""The Raft replica of an AZ: connects the parts in `raft/` and dispatches messages to them.

See docs/design/transaction-log.md for how it extends Raft to tolerate wiped disks.
"""

import asyncio
from collections.abc import Callable, Sequence

from harness.host import Host
from targets.memorydb_py.log.messages import Append, AppendReply, InstallBase, Vote, VoteReply
from targets.memorydb_py.log.raft.election import ELECTION_TIMEOUT_S, ElectionState
from targets.memorydb_py.log.raft.follower import RaftFollower
from targets.memorydb_py.log.raft.leader import Leader
from targets.memorydb_py.log.raft.membership import (
    CommitIndex,
    Membership,
    PeerTransport,
    SendReply,
)
from targets.memorydb_py.log.raft.replication import Replication
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.thresholds import DEFAULTS

TICK_INTERVAL_S = 0.015
# A follower has no timeout to check for this long after a message from its leader.
FOLLOWER_SLEEP_S = ELECTION_TIMEOUT_S - 0.01

Request = Append | InstallBase | Vote


class RaftReplica:
    """The Raft replica of an AZ."""

    def __init__(
        self,
        host: Host,
        store: Store,
        azs: Sequence[str],
        peers: PeerTransport,
        changed: Callable[[], None],
        append_bytes: int = DEFAULTS.append_bytes,
    ) -> None:
        """Create the replica. `changed` is called when leadership or commit index may change."""
        self.commit = CommitIndex(store)
        members = Membership(store, self.commit)
        self.terms = ElectionState(host, store, azs, members, peers, changed)
        others = [az for az in azs if az != host.name]
        self.replication = Replication(
            host.name, others, store, self.commit, self.terms, peers, append_bytes
        )
        self.leader = Leader(
            host, store, self.commit, members, self.terms, self.replication, changed
        )
        self._follower = RaftFollower(store, self.commit, self.terms, changed)
        self._store = store
        self._peers = peers
        self._inbox: asyncio.Queue[tuple[Request, SendReply]] = asyncio.Queue()
        self._is_handling = False  # whether a request that may change the store is in progress

    async def run(self) -> None:
        """Run the replica. Never returns."""
        self.terms.start_election_timer()
        await asyncio.gather(
            self._store.fsync_forever(), self._handle_requests_forever(), self._tick_forever()
        )

    def enqueue_request(self, request: Request, reply: SendReply) -> None:
        """Handle or queue a request from another AZ. Requests are handled in order."""
        if (
            type(request) is Append
            and not self._is_handling
            and self._inbox.empty()
            and self._follower.try_append_at_end(request, reply)
        ):
            return
        self._inbox.put_nowait((request, reply))

    async def _handle_requests_forever(self) -> None:
        while True:
            request, reply = await self._inbox.get()
            self._is_handling = True
            match request:
                case Vote():
                    await self.terms.vote(request, reply)
                case Append():
                    await self._follower.append(request, reply)
                case InstallBase():
                    await self._follower.install_base(request, reply)
            self._is_handling = False

    async def _tick_forever(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            delay_s = TICK_INTERVAL_S
            if self.terms.role == "follower":
                delay_s = max(delay_s, self.terms.heard + FOLLOWER_SLEEP_S - loop.time())
            await asyncio.sleep(delay_s)
            if self.terms.is_leader:
                self.leader.heartbeat_or_step_down()
            # Do not campaign while handling a request: it may be about to change the log.
            elif not self._is_handling:
                self._extend_timeout_while_receiving()
                self.terms.campaign_if_timed_out()

    def _extend_timeout_while_receiving(self) -> None:
        """Extend the election timeout while a long message from the leader is still arriving.

        The leader's heartbeats are queued behind that message. A new leader would start to send the
        same records and be deposed in turn.
        """
        terms = self.terms
        receiving_for_s = self._peers.partial_request_time(self._follower.leader) - terms.heard
        limit_s = self._store.thresholds.timeout_extension_ms / 1000
        terms.patience_s = max(terms.patience_s, min(receiving_for_s, limit_s))

    def on_peer_reply(self, name: str, answer: AppendReply | VoteReply) -> None:
        """Handle another AZ's reply to an append or to a vote request."""
        if isinstance(answer, AppendReply):
            self.leader.on_append_reply(name, answer)
        elif self.terms.on_vote_reply(name, answer):
            self.leader.become_leader()

    def on_fsync(self) -> None:
        """Commit or acknowledge records that have become durable; called by the store."""
        if self.terms.is_leader:
            self.leader.on_fsync()
        else:
            self._follower.on_fsync()
