"""Identifies a server by what it reports, because a name may move to another server."""

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, kw_only=True)
class ServerIdentity:
    """One reply of a server to INFO. An id is "" if it is not reported, and times are in ns.

    Attributes:
        history, previous_history: The replication ids. A promotion makes the first the second.
        running_from: A time by which the process had certainly started.
        running_until: A time before which the process had certainly not exited.
    """

    run_id: str
    history: str
    previous_history: str
    has_uptime: bool
    running_from: int
    running_until: int

    @classmethod
    def from_info(cls, fields: Mapping[str, str], asked_at: int, replied_at: int) -> ServerIdentity:
        """Parse the sections `server` and `replication`, which must come from one connection."""
        uptime = fields.get("uptime_in_seconds", "")
        # The uptime is the difference of two rounded times, so it may be a second too long.
        age_s = max(0, int(uptime) - 1) if uptime.isdecimal() else 0
        return cls(
            run_id=_id(fields, "run_id"),
            # A server without a second id may keep its first id through a promotion.
            history=_id(fields, "master_replid") if "master_replid2" in fields else "",
            previous_history=_id(fields, "master_replid2"),
            has_uptime=uptime.isdecimal(),
            running_from=replied_at - age_s * 10**9,
            running_until=asked_at,
        )

    @property
    def is_anonymous(self) -> bool:
        """Whether the server reports too little to distinguish a failover from a restart."""
        return not (self.history or (self.run_id and self.has_uptime))

    def is_same_server(self, other: ServerIdentity) -> bool:
        """Return whether two primaries are known to be one process."""
        if self.run_id and other.run_id:
            return self.run_id == other.run_id
        return bool(self.history) and self.history == other.history

    def replaces(self, old: ServerIdentity) -> bool:
        """Return whether this primary is another server than `old`, rather than its restart.

        Two processes that ran at the same time prove that. The replication ids are weaker evidence,
        because Redis 7 also continues its history when it restarts from a snapshot.
        """
        if self.is_same_server(old):
            return False
        continues = bool(old.history) and self.previous_history == old.history
        if self.running_from < old.running_until:
            return continues or bool(self.run_id and old.run_id)
        return continues and not self.has_uptime


def _id(fields: Mapping[str, str], name: str) -> str:
    """Return an id, or "" for a placeholder of zeros."""
    value = fields.get(name, "")
    return value if value.strip("0") else ""
