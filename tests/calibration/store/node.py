"""A correct node of the store: Raft without snapshots or membership changes.

Any node accepts an operation, forwards it to the leader, and replies when it has applied the
committed entry to its own data. Reads go through the log too, so safety depends on no clock.
"""

import json
import os
from pathlib import Path

from .data import execute

TICK_S = 0.1


class Node:
    """One member of the group. A log entry is `[term, operation or None]`.

    Args:
        send: Sends a message to a peer at most once.
    """

    def __init__(self, name, peers, folder, send):
        self.name, self.peers, self._send = name, peers, send
        self.majority = (len(peers) + 1) // 2 + 1
        # Distinct timeouts avoid split votes. A stall of the whole machine costs only one tick.
        self.election_ticks = 3 + 3 * int(name[1:])
        self.term, self.voted_for, self.starts, self.log = 0, None, 0, [[0, None]]
        self.leader, self.votes, self.idle_ticks = None, set(), 0
        self.sent, self.matched = {}, {}  # by follower, in log entries
        self.data, self.applied = {}, 1
        self.requests, self.waiting = 0, {}
        self.load(Path(folder, f"{name}.log"))
        self.starts += 1
        self.save()

    @property
    def is_leader(self):
        return self.leader == self.name

    # --- storage

    def load(self, path):
        self.file = path.open("ab", buffering=0)
        intact = 0
        for line in path.read_bytes().split(b"\n")[:-1]:
            try:
                self.term, self.voted_for, self.starts, start, entries = json.loads(line)
            except ValueError:  # a power failure tore the last record
                break
            self.log[start:] = entries
            intact += len(line) + 1
        self.file.truncate(intact)
        folder = os.open(path.parent, os.O_RDONLY)
        os.fsync(folder)
        os.close(folder)

    def save(self, start=None):
        """Make the term, the vote and the log entries from `start` on durable."""
        start = start or len(self.log)
        record = [self.term, self.voted_for, self.starts, start, self.log[start:]]
        self.file.write(json.dumps(record).encode() + b"\n")
        self.sync()

    def sync(self):
        os.fsync(self.file.fileno())

    # --- clients

    def role(self):
        role = "leader" if self.is_leader else "follower" if self.leader else "candidate"
        return f"{role} {self.term}"

    def request(self, op, reply):
        if self.leader is None:
            reply({"error": "no leader"})
            return
        self.requests += 1
        op = {**op, "id": f"{self.name}.{self.starts}.{self.requests}"}
        self.waiting[op["id"]] = reply
        if self.is_leader:
            self.on_forward(self.name, op)
        else:
            self.send(self.leader, "forward", op)

    def commit(self, length):
        for _, op in self.log[self.applied : length]:
            self.applied += 1
            if op is not None:
                result = self.apply(op)
                if reply := self.waiting.pop(op["id"], None):
                    reply(result)

    def apply(self, op):
        return execute(self.data, op)

    # --- messages and elections

    def send(self, peer, kind, *arguments):
        self._send(peer, [kind, self.name, self.term, *arguments])

    def receive(self, kind, peer, term, *arguments):
        if term > self.term:
            self.enter_term(term)
        if term == self.term:
            getattr(self, f"on_{kind}")(peer, *arguments)

    def enter_term(self, term, voted_for=None):
        self.term, self.voted_for, self.leader, self.votes = term, voted_for, None, set()
        self.save()

    def tick(self):
        self.idle_ticks = 0 if self.is_leader else self.idle_ticks + 1
        if self.is_leader:
            self.replicate()
        elif self.idle_ticks >= self.election_ticks:
            self.idle_ticks = 0
            self.campaign()

    def campaign(self):
        self.enter_term(self.term + 1, voted_for=self.name)
        self.votes.add(self.name)
        for peer in self.peers:
            self.send(peer, "campaign", self.log_position())

    def log_position(self):
        return [self.log[-1][0], len(self.log)]

    def on_campaign(self, peer, position):
        if self.voted_for is None and position >= self.log_position():
            self.voted_for, self.idle_ticks = peer, 0
            self.save()
            self.send(peer, "vote")

    def on_vote(self, peer):
        self.votes.add(peer)
        # A restart discards the node's own vote, so that it never leads twice in one term.
        if self.leader is None and self.name in self.votes and len(self.votes) >= self.majority:
            print(f"elected in term {self.term}", flush=True)
            self.leader = self.name
            self.sent = dict.fromkeys(self.peers, len(self.log))
            self.matched = dict.fromkeys(self.peers, 1)
            self.on_forward(self.name, None)  # commits the entries of earlier terms

    # --- replication

    def on_forward(self, peer, op):
        if self.is_leader:
            self.log.append([self.term, op])
            self.save(len(self.log) - 1)
            self.replicate()

    def replicate(self):
        for peer, start in self.sent.items():
            self.send(peer, "append", start, self.log[start - 1][0], self.log[start:], self.applied)
            self.sent[peer] = len(self.log)

    def on_append(self, peer, start, previous_term, entries, committed):
        self.leader, self.idle_ticks = peer, 0
        if start > len(self.log) or self.log[start - 1][0] != previous_term:
            self.send(peer, "resend", self.applied)
            return
        end = start + len(entries)
        if self.log[start:end] != entries:  # a late message must not shorten the log
            self.log[start:] = entries
            self.save(start)
        self.commit(min(committed, end))
        if committed < end:
            self.send(peer, "appended", end)

    def on_resend(self, peer, start):
        if self.is_leader:
            self.sent[peer] = min(start, self.sent[peer])

    def on_appended(self, peer, end):
        if self.is_leader:
            self.matched[peer] = max(end, self.matched[peer])
            length = sorted([len(self.log), *self.matched.values()])[-self.majority]
            if length > self.applied and self.log[length - 1][0] == self.term:
                self.commit(length)
                self.replicate()
