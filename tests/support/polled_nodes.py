"""Scripts the replication ids and offsets that the polls of Redis nodes would record.

Times are in ms. A primary's offset equals the time, and polls occur every 250 ms.
"""

from msgspec.structs import replace

from harness.history.event_types.replication_polls import ReplicationPolled, ReplicationReply
from tests.support.history_builders import MS

POLL_MS, END_MS = 250, 30_000


class PolledNodes:
    """Nodes of which the first is the primary. Script the steps of each node in time order."""

    def __init__(self, nodes, history="first"):
        self._states = {node: [] for node in nodes}
        for node in nodes:
            self._set(0, node, is_primary=node == nodes[0], history=history)

    def promote(self, at, node, *, following, fork):
        """Promote a replica that has the writes until `fork`; None if it had restarted."""
        if fork is None:
            self._set(at - POLL_MS, node, is_primary=False, history=f"{node}-empty")
        parent = self._id(following if fork is not None else node, at - 1)
        self._set(at, node, is_primary=True, history=f"{node}@{at}", parent=parent, fork=fork or 0)
        return self

    def follow(self, at, node, primary):
        self._set(at, node, is_primary=False, history=self._id(primary, at))
        return self

    def new_id(self, at, node, *, snapshot=None):
        """Give a primary a new id, as a restart or its first replica does."""
        loaded = {} if snapshot is None else {"parent": self._id(node, at - 1), "fork": snapshot}
        self._set(at, node, is_primary=True, history=f"{node}@{at}", **loaded)
        return self

    def silence(self, at, node):
        self._states[node].append((at, None))
        return self

    def event(self):
        replies, last = [], {}
        for time in range(0, END_MS, POLL_MS):
            for node in self._states:
                if (state := self._state(node, time - 1 if time else 0)) is None:
                    continue
                previous = last[node].asked if node in last else 0
                offset = time if state.is_primary else None
                times = {"asked": time * MS, "answered": time * MS, "previous": previous}
                reply = replace(state, offset=offset, **times)
                if node not in last or not reply.repeats(last[node]):
                    replies.append(reply)
                last[node] = reply
        return ReplicationPolled(replies=replies)

    def _set(self, at, node, **fields):
        self._states[node].append((at, ReplicationReply(node=node, asked=0, answered=0, **fields)))

    def _state(self, node, time):
        return next(state for since, state in reversed(self._states[node]) if since <= time)

    def _id(self, node, time):
        states = (state for since, state in reversed(self._states[node]) if since <= time and state)
        return next(states).history
