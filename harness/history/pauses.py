"""Detects pauses that did not stop their node, by the replies in a history."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from harness.history.events import Events
from harness.history.faults import has_tag
from harness.history.operations import Pair

REPLIED: Final = "replied"  # in the effect of a fault: the nodes that replied while paused


def refute_pauses(events: Events, get_pairs: Callable[[], Sequence[Pair]]) -> Events:
    """Return the events, in which a pause has no effect if its node replied during the pause to a
    request that was sent after the pause began. `get_pairs` is called only if there are pauses."""
    refuted = {}
    for began, ended in events.faults():
        if began.ended is None or ended is None or not has_tag(began.what.fault, "paused"):
            continue
        pairs, node = get_pairs(), began.what.did.get("node")
        first = bisect_left(pairs, began.index, key=lambda p: p.invoke.index)
        last = bisect_left(pairs, ended.index, key=lambda p: p.invoke.index)
        if any(_replied(p, node, began.ended, ended.time) for p in pairs[first:last]):
            effect = {**ended.what.effect, REPLIED: [node]}
            what = replace(ended.what, effective=False, effect=effect)
            refuted[ended.index] = replace(ended, what=what)
    return Events(refuted.get(event.index, event) for event in events) if refuted else events


def _replied(pair: Pair, node: str | None, after: int, before: int) -> bool:
    done = pair.done
    if done is None or done.type != "ok" or done.node is None or done.node != node:
        return False
    # A dialogue also connects to other nodes; an application may switch replies off (CLIENT REPLY).
    if done.f == "dialogue" or done.how == "unheard":
        return False
    return after < pair.invoke.time and done.time < before
