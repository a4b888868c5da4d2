"""Bounds the outages that may have occurred while the clients' attempts were not observed."""

from collections.abc import Sequence
from itertools import pairwise

from harness.account.attempts import PROMPT_NS, Attempts
from harness.account.intervals import Window
from harness.account.outages import Outage
from harness.account.shards import Shards
from harness.account.write_outages import WriteOutages
from harness.history.event_types.observations import (
    ACCESS,
    HALF_OPEN,
    LOGIN,
    OPERATIONS,
    TIMING,
    BlindSpot,
)
from harness.history.event_types.plugin_events import ClientReport
from harness.history.recorded import Recorded


def could_hide_outage(
    spot: BlindSpot, recorded: Recorded, writes: WriteOutages, limit_ns: float
) -> bool:
    """Return whether an outage above the limit fits into a blind spot."""
    if spot.observation == ACCESS and spot.where != LOGIN:
        return False  # the attempts that fail on a broken route count as an outage
    reports = (event.what for event in recorded.events.of(ClientReport))
    if spot.observation != TIMING and any(each.lists_every_attempt for each in reports):
        return False
    # A refused login is no attempt to write, so the clients may have run beyond the last attempt.
    end = max(writes.until, recorded.clients_stopped_at) if spot.where == LOGIN else writes.until
    since, until = spot.since or 0, min(spot.until or end, end)
    if since >= until or spot.observation == OPERATIONS:
        return since < until
    shard = Shards.of(recorded).of_node(spot.where.removesuffix(HALF_OPEN))
    retry_ns = 0 if spot.observation == TIMING else PROMPT_NS
    return any(
        _longest_possible_ns((since, until), attempts, writes.by_shard[name], retry_ns) > limit_ns
        for name, attempts in writes.attempts.items()
        if name == shard or shard not in writes.attempts
    )


def _longest_possible_ns(
    blind: Window, attempts: Attempts, observed: Sequence[Outage], retry_ns: int
) -> int:
    """Return the longest outage that results if clients kept trying throughout an interval.

    Args:
        observed: The known outages, which the interval may extend or join.
        retry_ns: The longest pause between two attempts that belong to one outage.
    """
    since, until = blind
    for each in observed:
        ended = each.since + min(each.observed, each.possible or each.observed)
        if each.since <= blind[1] + retry_ns and ended >= blind[0] - retry_ns:
            since, until = min(since, each.since), max(until, ended)
    successes = [ended for _, ended in attempts.succeeded_between(since + 1, until + retry_ns)]
    return max(b - a for a, b in pairwise([since, *successes, until]) if a < until)
