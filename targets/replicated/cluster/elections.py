"""Observes which replicas of a cluster stand for election."""

from collections.abc import Iterable, Mapping
from typing import Final

# A replica delays its request for votes by up to a second, and by another second for each rank.
ELECTION_DELAY_MS: Final = 3000
MAX_SAMPLE_GAP_NS: Final = 2_000_000_000  # an older sample may belong to an earlier outage


class VoteRequests:
    """When each replica last requested votes, according to its CLUSTER INFO. Times are in ns."""

    def __init__(self) -> None:
        self._samples: dict[str, tuple[int, int]] = {}  # by replica: (time, requests sent)
        self._requested_at: dict[str, int] = {}

    def observe(self, replica: str, info: Mapping[str, str], now: int) -> None:
        count = int(info.get("cluster_stats_messages_auth-req_sent", 0))
        sampled_at, before = self._samples.get(replica, (now, count))
        self._samples[replica] = now, count
        if count < before or now - sampled_at > MAX_SAMPLE_GAP_NS:  # a restart resets the count
            self._requested_at.pop(replica, None)
        elif count > before:
            self._requested_at[replica] = now

    def standing(self, replicas: Iterable[str], retry_ms: int, now: int) -> tuple[str, ...]:
        """Return the replicas that keep requesting votes.

        A correct replica gives up when its data is too old, so a request counts only until the
        next request is due.
        """
        since = now - (retry_ms + ELECTION_DELAY_MS) * 10**6
        return tuple(each for each in replicas if self._requested_at.get(each, since) > since)
