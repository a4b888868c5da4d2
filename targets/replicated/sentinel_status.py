"""Queries Sentinels for the reason why they do not replace a primary."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any, Final, NamedTuple

import redis.exceptions as rx

from harness.errors import EnvironmentFailed
from harness.history.event_types.elections import FailoverStatus
from harness.redis.client.replies import pairs_to_dict
from harness.redis.info import parse_info_fields
from targets.replicated.failover_obstacles import SentinelPoll, SentinelView

TILT_MS: Final = 30_000  # a Sentinel whose timer was late takes no action for this long
MAX_QUOTED_CHARS: Final = 300
MAX_PEER_SILENCE_MS = 5000  # Sentinels exchange a ping every second, and a hello every 2 s
Send = Callable[..., Awaitable[Any]]  # sends a command to the Sentinel that it names first


def is_down(instance: Mapping[str, str]) -> bool:
    """Return whether a Sentinel considers a primary, a replica or another Sentinel down."""
    return "s_down" in instance["flags"].split(",")


def is_live_peer(peer: Mapping[str, str]) -> bool:
    """Return whether a Sentinel is in contact with another Sentinel.

    A replaced peer is marked down only after `down-after-milliseconds`, which may be a minute.
    """
    ages_ms = (int(peer.get(name, 0)) for name in ("last-ok-ping-reply", "last-hello-message"))
    return not is_down(peer) and min(ages_ms) < MAX_PEER_SILENCE_MS


class _Report(NamedTuple):
    """A Sentinel's report, and the replies behind it. In TILT mode, it has no `view`."""

    status: FailoverStatus
    view: SentinelView | None = None


async def query_failover_status(
    send: Send, name: str, voters: Collection[str]
) -> tuple[FailoverStatus, SentinelPoll]:
    """Combine the Sentinels' reports. One Sentinel without an obstacle can lead a failover."""
    queries = (_report_of(send, each, name, len(voters)) for each in sorted(voters))
    replies = [each for each in await asyncio.gather(*queries) if each is not None]
    reports = [each.status for each in replies]
    views = [each.view for each in replies if each.view is not None]
    is_majority = 2 * len(reports) > len(voters)
    status = FailoverStatus(
        is_due=2 * sum(each.is_due for each in reports) > len(voters),
        reason=next((each.reason for each in reports if each.reason), ""),
        is_permanent=is_majority and all(each.is_permanent for each in reports),
    )
    return status, SentinelPoll(views, tilted=len(replies) - len(views))


async def _report_of(send: Send, sentinel: str, name: str, voters: int) -> _Report | None:
    try:
        if parse_info_fields(await send(sentinel, "INFO", "sentinel")).get("sentinel_tilt") == "1":
            reason = (
                f'{sentinel} reports "sentinel_tilt:1" (TILT mode, which a slow lookup of a host '
                "name can cause)"
            )
            return _Report(FailoverStatus(reason=reason))
        primary = pairs_to_dict(await send(sentinel, "SENTINEL", "MASTER", name))
        replicas = [*map(pairs_to_dict, await send(sentinel, "SENTINEL", "REPLICAS", name))]
        peers = [*map(pairs_to_dict, await send(sentinel, "SENTINEL", "SENTINELS", name))]
    except EnvironmentFailed:
        return None
    majority = (len(peers) + 1) // 2 + 1
    live_replicas = [each for each in replicas if not is_down(each)]
    has_majority = 1 + sum(not is_down(each) for each in peers) >= majority
    view, obstacle = SentinelView(primary, replicas, peers), ""
    if {each.get("slave-priority") for each in replicas} == {"0"} and not view.hides_replicas:
        obstacle = '"slave-priority 0" for every replica, which forbids its promotion'
    elif voters < max(majority, int(primary["quorum"])):
        obstacle = await _quorum_error(send, sentinel, name)
    quote = obstacle or f'the flags "{primary["flags"]}" for the primary'
    status = FailoverStatus(
        is_due=is_down(primary) and has_majority and bool(live_replicas),
        reason=f"{sentinel} reports {quote}",
        is_permanent=bool(obstacle),
    )
    return _Report(status, view)


async def _quorum_error(send: Send, sentinel: str, name: str) -> str:
    try:
        await send(sentinel, "SENTINEL", "CKQUORUM", name)
    except EnvironmentFailed as e:
        if isinstance(e.__cause__, rx.ResponseError) and "NOQUORUM" in str(e):
            return f'"{str(e.__cause__)[:MAX_QUOTED_CHARS]}"'
    return ""
