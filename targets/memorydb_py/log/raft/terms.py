"""Terms and votes: which AZ leads the log.

A pre-vote comes before each election (section 9.6 of the dissertation), so that an AZ that was cut
off does not depose a healthy leader when it returns. The time-outs are short, as a lease of the
database must outlast an election. They are not random but differ by AZ, which is enough for three.

An AZ that has lost records to damage may have acknowledged them, so it votes as if it still had
them: only for a log that is at least as new. That holds for its own candidacy too, which then needs
the votes of both other AZs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Literal

from harness.host import Host
from harness.points import sometimes
from targets.memorydb_py.invariants import Broken
from targets.memorydb_py.log.messages import Vote, VoteReply
from targets.memorydb_py.log.raft.membership import Membership, Peers, Reply
from targets.memorydb_py.log.store import Store

ELECTION_TIMEOUT_S = 0.1  # of the first AZ; a step longer for each next one
ELECTION_STEP_S = 0.04
CONTACT_S = 0.15
SAVES = 4  # of a vote, that an election may take


class Terms:
    """The role of an AZ in the present term. `heard`: when a leader was last heard from;
    `patience_s`: how much longer than usual it has asked to wait for it; `quorum`: how many AZs
    decide."""

    def __init__(
        self,
        host: Host,
        store: Store,
        azs: Sequence[str],
        members: Membership,
        peers: Peers,
        changed: Callable[[], None],
    ) -> None:
        """`changed`: called when this AZ leads no more."""
        self.role: Literal["follower", "candidate", "leader"] = "follower"
        self.heard = 0.0
        self.patience_s = 0.0
        self.quorum = len(azs) // 2 + 1
        self._host = host
        self._store = store
        self._others = [az for az in azs if az != host.name]
        self._timeout_s = ELECTION_TIMEOUT_S + ELECTION_STEP_S * list(azs).index(host.name)
        self._members = members
        self._peers = peers
        self._changed = changed
        self._loop = asyncio.get_running_loop()
        self._votes: dict[str, None] = {}
        self._requested: tuple[bool, int] | None = None  # (pre, term) of the votes
        self._waited_from = 0.0  # when it last campaigned, voted or stepped down
        self._voting_until = 0.0
        self._tasks: list[asyncio.Task[None]] = []

    @property
    def leads(self) -> bool:
        return self.role == "leader"

    @property
    def current(self) -> int:
        return self._store.file.now.term

    @property
    def is_member(self) -> bool:
        """Whether this AZ believes that it is a voting member."""
        return self._members.has(self._host.name, self._store.meta.incarnation)

    @property
    def is_fresh(self) -> bool:
        """Whether it leads, or has heard from a leader recently, and so knows what is committed."""
        return self.leads or self._loop.time() - self.heard < CONTACT_S + self.patience_s

    def begin(self) -> None:
        """Wait for a leader from now on."""
        self.heard = self._loop.time() - ELECTION_TIMEOUT_S

    # --- as a candidate

    def campaign(self) -> None:
        """Request pre-votes if no leader was heard from for long."""
        now = self._loop.time()
        if (
            now - max(self.heard, self._waited_from) > self._timeout_s + self.patience_s
            and now > self._voting_until
            and self.is_member
            and self._store.room.is_there()
        ):
            self._waited_from = now
            self._request_votes(pre=True, term=self.current + 1)

    def _request_votes(self, *, pre: bool, term: int) -> None:
        if not pre:
            self._store.file.check_vote(term, self._host.name)
        self._requested = (pre, term)
        index = self._store.index
        vote = Vote(
            pre, term, self._host.name, self._store.meta.incarnation, index.term_at(index.last),
            index.last,
        )  # fmt: skip
        self._votes = {self._host.name: None} if self._is_new_enough(vote) else {}
        for other in self._others:
            self._peers.send(other, vote)

    def voted(self, name: str, vote: VoteReply) -> bool:
        """Count the vote of another AZ; returns whether this one leads with it."""
        if vote.now > self.current:
            sometimes("a candidate heard of a later term")
            self.adopt(vote.now)
            return False
        if not vote.granted or self._requested != (vote.pre, vote.term):
            return False
        if not self._members.has(name, vote.incarnation):
            return False
        self._votes[name] = None
        if len(self._votes) < self.quorum:
            return False
        self._requested = None
        if vote.pre:
            task = self._loop.create_task(self._stand(vote.term))
            self._tasks = [t for t in self._tasks if not t.done()] + [task]
            return False
        sometimes("an AZ became the leader of the log")
        self.role = "leader"
        return True

    async def _stand(self, term: int) -> None:
        """Begin a term with a vote for this AZ, and request those of the others."""
        if term != self.current + 1 or self.leads:
            return
        self.role = "candidate"
        self._let_vote()
        await self._store.file.save(term=term, vote=self._host.name)
        self._let_vote()
        if self.current == term and self.role == "candidate":
            self._request_votes(pre=False, term=term)

    # --- as a voter

    async def vote(self, vote: Vote, reply: Reply) -> None:
        """Answer a request for a vote, which is durable before it is sent."""
        store = self._store
        now = self._loop.time()
        eligible = (
            # Damage may have removed the record that names this AZ as a member. The candidate
            # checks its own membership, and that of its voters.
            (self.is_member or store.needs_repair)
            and self._is_new_enough(vote)
            and vote.term >= self.current + vote.pre
        )
        if vote.pre:
            silent = now - self.heard >= ELECTION_TIMEOUT_S + self.patience_s
            granted = eligible and not self.leads and silent
            if eligible and not granted:
                sometimes("an AZ kept to its leader while another one campaigned")
            if granted:
                self._let_vote()
        else:
            newer = vote.term > self.current
            if newer:
                self._leave(vote.term)
            granted = eligible and (newer or store.meta.vote in (None, vote.name))
            if not granted:
                sometimes("an AZ refused its vote")
            if granted:
                self._waited_from = now
            if newer or (granted and store.meta.vote is None):
                await store.file.save(term=vote.term, vote=vote.name if granted else None)
            if granted:
                store.file.check_vote(vote.term, vote.name)
        reply(VoteReply(vote.pre, vote.term, self.current, granted, store.meta.incarnation))

    def _is_new_enough(self, vote: Vote) -> bool:
        """Return whether a candidate's log is at least as new as every record that this AZ has, or
        may have acknowledged before it was damaged."""
        index = self._store.index
        newest = max((index.term_at(index.last), index.last), self._store.meta.lost)
        return (vote.last_term, vote.last_index) >= newest

    def _let_vote(self) -> None:
        """Begin no other election while one may be under way: candidate and voters save their votes
        one after the other, which on slow disks takes longer than the election timeout."""
        self._voting_until = self._loop.time() + SAVES * self._store.file.save_s

    # --- later terms

    def adopt(self, term: int) -> None:
        """Adopt a later term, of which another AZ knows."""
        self._leave(term)
        self._store.file.save_soon(term=term)

    async def enter(self, term: int) -> bool:
        """Enter the later term of a leader; returns whether there is no later one by then."""
        self._leave(term)
        await self._store.file.save(term=term)
        return term == self.current

    def follow(self) -> None:
        """Follow the leader of the present term, which was just heard from."""
        if self.leads:
            raise Broken(f"two log replicas are both the leader in term {self.current}")
        self.role, self._requested = "follower", None
        self.heard = self._loop.time()

    def _leave(self, term: int) -> None:
        """End the role in the present term, as there is a later one."""
        if self.leads:
            self.step_down(f"saw term {term}")
        self.role, self._requested = "follower", None

    def step_down(self, why: str) -> None:
        """Lead no more."""
        sometimes("the leader of the log stepped down")
        self.role = "follower"
        self._host.log(f"role: follows the log; {why}")
        self._waited_from = self._loop.time()
        self.patience_s = 0.0
        self._changed()
