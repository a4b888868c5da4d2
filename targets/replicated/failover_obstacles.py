"""Applies the servers' conditions for a promotion to replies that a run polls anyway.

The conditions follow `sentinelCheckObjectivelyDown`, `sentinelStartFailoverIfNeeded` and
`sentinelSelectSlave` in sentinel.c, and `clusterHandleSlaveFailover` in the cluster's source. One
Sentinel or replica without an obstacle suffices for a failover, so the best placed one is reported.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from harness.history.event_types.elections import Obstacle
from harness.redis.cluster_nodes import ClusterMember
from targets.replicated import failover_conditions as conditions

Fields = Mapping[str, str]
DETECTION_MARGIN_MS: Final = 1000  # a monitor may ping only a second after a failure
PING_VALIDITY_MS: Final = 5000  # a Sentinel ignores a replica that has been silent for longer
LINK_DOWN_FACTOR: Final = 10
_STAGES: Final = ("failover_in_progress", "o_down", "s_down")  # the most advanced first


class SentinelView(NamedTuple):
    """A Sentinel's replies to SENTINEL MASTER, SENTINEL REPLICAS and SENTINEL SENTINELS."""

    primary: Fields
    replicas: Sequence[Fields]
    peers: Sequence[Fields]

    @property
    def hides_replicas(self) -> bool:
        """Whether it may promote a replica that it does not list (`replica-announced no`)."""
        return int(self.primary.get("num-slaves", 0)) > len(self.replicas)


class SentinelPoll(NamedTuple):
    """The replies of all Sentinels. One in TILT mode is counted, but not asked for its view."""

    views: Sequence[SentinelView] = ()
    tilted: int = 0


class ReplicaView(NamedTuple):
    """A cluster replica's CLUSTER NODES and INFO REPLICATION, and its settings if they are known.

    Attributes:
        primary: The entry of the primary that is down.
    """

    members: Sequence[ClusterMember]
    primary: ClusterMember
    info: Fields
    settings: Fields


def of_sentinels(
    poll: SentinelPoll, *, running: int | None, down_after_ms: int, down_ms: int
) -> list[Obstacle]:
    """Return what keeps the Sentinels from replacing a primary that has been down for a time.

    Args:
        poll: The replies of the Sentinels that watch this primary, and not a former one.
        running: The number of Sentinels that no fault has stopped; None if one stopped with its
            host, as further Sentinels on that host would.
    """
    # An isolated Sentinel is often the first to miss the primary, but it decides nothing.
    most = max(map(_connected_sentinels, poll.views), default=0)
    deciding = [each for each in poll.views if _connected_sentinels(each) == most]
    furthest = max(map(_progress, deciding), default=[])
    leading = (each for each in deciding if _progress(each) == furthest)
    found = _fewest(_of_sentinel(each, poll.tilted, running) for each in leading)
    if poll.tilted and not poll.views:
        found = [conditions.TILT.obstacle()]
    if not any(furthest) and down_ms <= down_after_ms + DETECTION_MARGIN_MS:
        return _with_timeout(found, conditions.DOWN_AFTER.timeout(down_after_ms))
    return found


def no_sentinel(known: int) -> Obstacle:
    """Return the obstacle if a fault has stopped all Sentinels, as it would further ones."""
    return conditions.SENTINEL_MAJORITY.obstacle(
        offers_option=False, connected=0, known=known, majority=known // 2 + 1
    )


def _with_timeout(found: list[Obstacle], timeout: Obstacle) -> list[Obstacle]:
    """Add the wait for a timeout, unless it is short and would end in other obstacles anyway."""
    return found if found and not timeout.options else [timeout, *found]


def _fewest(obstacles: Iterable[list[Obstacle]]) -> list[Obstacle]:
    """Return the obstacles of the best placed Sentinel or replica."""
    return min(obstacles, key=len, default=[])


def _flags(instance: Fields) -> set[str]:
    return set(instance["flags"].split(","))


def _progress(view: SentinelView) -> list[bool]:
    return [stage in _flags(view.primary) for stage in _STAGES]


def _is_connected(instance: Fields) -> bool:
    return _flags(instance).isdisjoint({"s_down", "disconnected"})


def _connected_sentinels(view: SentinelView) -> int:
    return 1 + sum(map(_is_connected, view.peers))


def _of_sentinel(view: SentinelView, tilted: int, running: int | None) -> list[Obstacle]:
    primary, flags = view.primary, _flags(view.primary)
    if primary.get("failover-state", "wait_start") not in ("wait_start", "select_slave"):
        return _of_promotion(view)
    found, no_replica = [*_of_voters(view, tilted, running)], conditions.NO_REPLICA.obstacle()
    if view.hides_replicas:
        return found
    refusals = ([*_refusals(each, primary)] for each in view.replicas if _replies(each))
    found += _fewest(refusals) if any(map(_replies, view.replicas)) else [no_replica]
    if not found and "o_down" in flags and "failover_in_progress" not in flags:
        return [conditions.RETRY.timeout(int(primary["failover-timeout"]))]
    return found


def _of_promotion(view: SentinelView) -> list[Obstacle]:
    """Return the obstacles of a Sentinel that has chosen a replica."""
    is_waiting = view.primary["failover-state"] in ("send_slaveof_noone", "wait_promotion")
    chosen = (each for each in view.replicas if "promoted" in _flags(each))
    if not is_waiting or all(map(_replies, chosen)):
        return []
    if not (view.hides_replicas or any(map(_replies, view.replicas))):
        return [conditions.NO_REPLICA.obstacle()]
    return [conditions.PROMOTION.timeout(int(view.primary["failover-timeout"]))]


def _of_voters(view: SentinelView, tilted: int, running: int | None) -> Iterator[Obstacle]:
    quorum, known = int(view.primary["quorum"]), len(view.peers) + 1
    connected, majority = _connected_sentinels(view), known // 2 + 1
    counts = {"connected": connected, "known": known, "quorum": quorum, "majority": majority}
    if connected < majority:
        # Further Sentinels outnumber the stopped ones, but a partition would divide them too.
        enough = 2 * (known - connected) + 1
        yield conditions.SENTINEL_MAJORITY.obstacle(
            offers_option=connected == running, enough=enough, **counts
        )
    if connected < quorum and majority < quorum:
        yield conditions.QUORUM.obstacle(offers_option=True, **counts)
    # A Sentinel in TILT mode still votes, but it does not agree that the primary is down.
    if tilted and "o_down" not in _flags(view.primary) and connected - tilted < quorum:
        yield conditions.TILT.obstacle()


def _replies(replica: Fields) -> bool:
    return _is_connected(replica) and int(replica.get("last-ok-ping-reply", 0)) <= PING_VALIDITY_MS


def _refusals(replica: Fields, primary: Fields) -> Iterator[Obstacle]:
    if replica.get("slave-priority") == "0":
        yield conditions.PRIORITY.obstacle()
    timeout_ms = int(primary["down-after-milliseconds"])
    limit_ms = LINK_DOWN_FACTOR * timeout_ms + int(primary.get("s-down-time", 0))
    if int(replica.get("master-link-down-time", 0)) > limit_ms:
        yield conditions.LINK_DOWN.obstacle(timeout=timeout_ms)


def of_cluster(
    views: Sequence[ReplicaView],
    *,
    has_replica: bool,
    voters: int,
    primaries: int,
    timeout_ms: int,
    down_ms: int,
) -> list[Obstacle]:
    """Return what keeps a shard's replicas from replacing a primary that has been down for a time.

    Args:
        has_replica: Whether any replica replies to the harness.
        voters: The number of other primaries with slots that reply to the harness.
        primaries: The number of all primaries with slots.
    """
    found, majority = [], primaries // 2 + 1
    if voters < majority:
        counts = {"running": voters, "known": primaries, "majority": majority}
        found.append(conditions.CLUSTER_MAJORITY.obstacle(offers_option=False, **counts))
    own = [[*_of_replica(each, timeout_ms, has_voters=not found)] for each in views]
    found += _fewest(own) if has_replica else [conditions.NO_REPLICA.obstacle()]
    is_suspected = any(each.primary.is_failing for each in views)
    # A node is certain to ping another only after half the timeout without a reply.
    if not is_suspected and down_ms <= timeout_ms + max(DETECTION_MARGIN_MS, timeout_ms // 2):
        return _with_timeout(found, conditions.NODE_TIMEOUT.timeout(timeout_ms))
    return found


def _of_replica(view: ReplicaView, timeout_ms: int, *, has_voters: bool) -> Iterator[Obstacle]:
    owners = [each for each in view.members if each.slots]
    reached = sum(not each.is_failing for each in owners if each.id != view.primary.id)
    if has_voters and reached < (majority := len(owners) // 2 + 1):
        yield conditions.CUT_OFF.obstacle(reached=reached, known=len(owners), majority=majority)
    if any({"myself", "nofailover"} <= set(each.flags) for each in view.members):
        yield conditions.NO_FAILOVER.obstacle()
    factor = int(view.settings.get("cluster-replica-validity-factor") or 0)
    ping_s = view.settings.get("repl-ping-replica-period")
    if factor and ping_s:
        max_age_ms = 1000 * int(ping_s) + factor * timeout_ms
        if (age_ms := _link_age_ms(view.info)) - timeout_ms > max_age_ms:
            period = "since it started" if age_ms == math.inf else "for too long"
            yield conditions.VALIDITY.obstacle(factor=factor, period=period)


def _link_age_ms(info: Fields) -> float:
    """Return for how long a replica has had no data from its primary; inf if it never had any."""
    if info.get("master_link_status") == "up":
        return 1000 * max(0, int(info.get("master_last_io_seconds_ago", 0)))
    seconds = int(info.get("master_link_down_since_seconds", 0))
    return math.inf if seconds < 0 else 1000 * seconds
