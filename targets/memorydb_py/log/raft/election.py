"""Raft leader election among the AZs: terms, pre-votes and votes.

Example: AZ1 leads term 4 and crashes. AZ2 and AZ3 have the same log.

1. AZ2's election timeout (140 ms) expires before AZ3's (180 ms). AZ2 requests pre-votes for term 5,
   without changing its own term.
2. AZ3 grants the pre-vote: it has had no heartbeat for 100 ms, and AZ2's log is up to date.
3. AZ2 saves term 5 and its own vote to disk, then requests real votes.
4. AZ3 saves its vote, then replies. With two votes of three, AZ2 leads term 5.

If AZ2 had merely been partitioned from a healthy AZ1, AZ3 would refuse in step 2 and no term would
change. That is the purpose of the pre-vote (section 9.6 of the dissertation).

The timeouts are short because a database lease must outlast an election. They are staggered by AZ
rather than randomized, which is enough for three members.

An AZ that lost records to disk corruption may have acknowledged them, so it votes as if it still
had them: only for a log that is at least as up to date. The rule also applies to its vote for
itself, so as a candidate it needs the votes of both other AZs.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Literal

from harness.host import Host
from harness.points import sometimes
from targets.memorydb_py.invariants import InvariantViolation
from targets.memorydb_py.log.messages import Vote, VoteReply
from targets.memorydb_py.log.raft.membership import Membership, PeerTransport, SendReply
from targets.memorydb_py.log.store import Store

ELECTION_TIMEOUT_S = 0.1  # for the first AZ; each further AZ adds ELECTION_STAGGER_S
ELECTION_STAGGER_S = 0.04
# Silence after which a leader steps down, and a follower reports that it has lost the leader.
CONTACT_TIMEOUT_S = 0.15
VOTE_SAVES_PER_ELECTION = 4  # time allowed for an election, in multiples of one vote's save time


class ElectionState:
    """The Raft role, term and election timer of an AZ.

    Attributes:
        role: The AZ's role in the current term.
        heard: The loop time when the last message from a leader arrived.
        patience_s: The current extension of the election timeout.
        quorum: The size of a majority.
    """

    def __init__(
        self,
        host: Host,
        store: Store,
        azs: Sequence[str],
        members: Membership,
        peers: PeerTransport,
        changed: Callable[[], None],
    ) -> None:
        """Create the state of a follower. `changed` is called when this AZ steps down as leader."""
        self.role: Literal["follower", "candidate", "leader"] = "follower"
        self.heard = 0.0
        self.patience_s = 0.0
        self.quorum = len(azs) // 2 + 1
        self._host = host
        self._store = store
        self._others = [az for az in azs if az != host.name]
        self._timeout_s = ELECTION_TIMEOUT_S + ELECTION_STAGGER_S * list(azs).index(host.name)
        self._members = members
        self._peers = peers
        self._changed = changed
        self._loop = asyncio.get_running_loop()
        self._votes: dict[str, None] = {}
        self._pending_vote_request: tuple[bool, int] | None = None  # (is a pre-vote, term)
        self._timer_reset_at = 0.0  # when this AZ last campaigned, voted or stepped down
        self._postponed_until = 0.0
        self._tasks: list[asyncio.Task[None]] = []

    @property
    def is_leader(self) -> bool:
        return self.role == "leader"

    @property
    def current_term(self) -> int:
        return self._store.file.now.term

    @property
    def is_member(self) -> bool:
        """Whether this AZ believes that it is a voting member."""
        return self._members.is_voting_member(self._host.name, self._store.meta.incarnation)

    @property
    def is_fresh(self) -> bool:
        """Whether this AZ leads or has recent contact with a leader, so its commits are current."""
        return (
            self.is_leader or self._loop.time() - self.heard < CONTACT_TIMEOUT_S + self.patience_s
        )

    def start_election_timer(self) -> None:
        """Start the election timer."""
        # Backdate the last contact, so that a restarted AZ can grant pre-votes and campaign without
        # delay.
        self.heard = self._loop.time() - ELECTION_TIMEOUT_S

    # --- as a candidate

    def campaign_if_timed_out(self) -> None:
        """Request pre-votes if the election timeout has expired."""
        now = self._loop.time()
        if (
            now - max(self.heard, self._timer_reset_at) > self._timeout_s + self.patience_s
            and now > self._postponed_until
            and self.is_member
            and self._store.room.is_writable()
        ):
            self._timer_reset_at = now
            self._request_votes(pre=True, term=self.current_term + 1)

    def _request_votes(self, *, pre: bool, term: int) -> None:
        if not pre:
            self._store.file.check_vote_is_saved(term, self._host.name)
        self._pending_vote_request = (pre, term)
        index = self._store.index
        vote = Vote(
            pre,
            term,
            self._host.name,
            self._store.meta.incarnation,
            index.term_at(index.last),
            index.last,
        )
        # An AZ that lost records to corruption may not vote for its own shorter log.
        self._votes = {self._host.name: None} if self._is_log_up_to_date(vote) else {}
        for other in self._others:
            self._peers.send(other, vote)

    def on_vote_reply(self, name: str, vote: VoteReply) -> bool:
        """Count the vote of another AZ; return whether this AZ has now won the election."""
        if vote.now > self.current_term:
            sometimes("a candidate heard of a later term")
            self.adopt_term(vote.now)
            return False
        if not vote.granted or self._pending_vote_request != (vote.pre, vote.term):
            return False
        # An AZ that lost its disk has a new incarnation (store id), which the membership does not
        # list, so its vote does not count.
        if not self._members.is_voting_member(name, vote.incarnation):
            return False
        self._votes[name] = None
        if len(self._votes) < self.quorum:
            return False
        self._pending_vote_request = None
        if vote.pre:
            task = self._loop.create_task(self._become_candidate(vote.term))
            self._tasks = [t for t in self._tasks if not t.done()] + [task]
            return False
        sometimes("an AZ became the leader of the log")
        self.role = "leader"
        return True

    async def _become_candidate(self, term: int) -> None:
        """Become a candidate: save the new term and a vote for this AZ, then request votes."""
        if term != self.current_term + 1 or self.is_leader:
            return
        sometimes("an AZ became a candidate")
        self.role = "candidate"
        self._postpone_election()
        await self._store.file.save(term=term, vote=self._host.name)
        self._postpone_election()
        # A leader or a later term may have appeared while the vote was being saved.
        if self.current_term == term and self.role == "candidate":
            self._request_votes(pre=False, term=term)

    # --- as a voter

    async def vote(self, vote: Vote, reply: SendReply) -> None:
        """Handle RequestVote. A real vote is saved to disk before the reply is sent."""
        store = self._store
        now = self._loop.time()
        eligible = (
            # Corruption may have removed the record that names this AZ as a member. Voting anyway
            # is safe, because the candidate checks the membership of its voters.
            (self.is_member or store.needs_repair)
            and self._is_log_up_to_date(vote)
            # A pre-vote must be for a later term.
            and vote.term >= self.current_term + vote.pre
        )
        if vote.pre:
            silent = now - self.heard >= ELECTION_TIMEOUT_S + self.patience_s
            granted = eligible and not self.is_leader and silent
            if eligible and not granted:
                sometimes("an AZ kept to its leader while another one campaigned")
            if granted:
                self._postpone_election()
        else:
            newer = vote.term > self.current_term
            if newer:
                self._revert_to_follower(vote.term)
            granted = eligible and (newer or store.meta.vote in (None, vote.name))
            if not granted:
                sometimes("an AZ refused its vote")
            if granted:
                self._timer_reset_at = now
            if newer or (granted and store.meta.vote is None):
                await store.file.save(term=vote.term, vote=vote.name if granted else None)
            if granted:
                store.file.check_vote_is_saved(vote.term, vote.name)
                sometimes("an AZ granted its vote")
        reply(VoteReply(vote.pre, vote.term, self.current_term, granted, store.meta.incarnation))

    def _is_log_up_to_date(self, vote: Vote) -> bool:
        """Apply Raft's election restriction: is the candidate's log at least as up to date?

        The comparison includes records that this AZ may have acknowledged and lost to corruption.
        """
        index = self._store.index
        newest = max((index.term_at(index.last), index.last), self._store.meta.lost)
        return (vote.last_term, vote.last_index) >= newest

    def _postpone_election(self) -> None:
        """Postpone the next election until the current election has had time to finish.

        The candidate and the voters save their votes one after the other, which on slow disks takes
        longer than the election timeout.
        """
        self._postponed_until = (
            self._loop.time() + VOTE_SAVES_PER_ELECTION * self._store.file.save_s
        )

    # --- term changes and stepping down

    def adopt_term(self, term: int) -> None:
        """Adopt a later term seen in a reply, and save it in the background."""
        self._revert_to_follower(term)
        self._store.file.save_soon(term=term)

    async def enter_term(self, term: int) -> bool:
        """Adopt and save a leader's later term; return whether it is still the current term."""
        self._revert_to_follower(term)
        await self._store.file.save(term=term)
        return term == self.current_term

    def on_leader_message(self) -> None:
        """Become a follower and reset the election timer, on a message from the current leader."""
        if self.is_leader:
            raise InvariantViolation(
                f"two log replicas are both the leader in term {self.current_term}"
            )
        self.role, self._pending_vote_request = "follower", None
        self.heard = self._loop.time()

    def _revert_to_follower(self, term: int) -> None:
        """Revert to follower because a later term exists."""
        if self.is_leader:
            self.step_down(f"saw term {term}")
        self.role, self._pending_vote_request = "follower", None

    def step_down(self, why: str) -> None:
        """Give up leadership."""
        sometimes("the leader of the log stepped down")
        self.role = "follower"
        self._host.log(f"role: follows the log; {why}")
        self._timer_reset_at = self._loop.time()
        self.patience_s = 0.0
        self._changed()
