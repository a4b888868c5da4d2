"""The faults in a history: what their names mean, and which pauses did not stop their node.

The meaning of a name comes from the fault's definition. Only the definitions in this package are
consulted. Reading a stored run therefore never imports a user's code, and gives the same result
wherever the same release is installed.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Any, Final, Literal

from msgspec.structs import replace

from harness.history.events import Events
from harness.history.operations import Pair
from harness.registry import load_built_in

Tag = Literal[
    "lasting",  # acts until it is healed, not only when it is injected
    "deferred",  # waits for a trigger; `did` names a node only if the trigger came
    "kills",  # kills processes, which may explain a loss of data
    "restarts",  # kills and restarts exactly the nodes that `did` names, and does nothing else
    "down",  # those nodes stay down until it is healed
    "paused",  # the node that `did` names cannot reply until it is healed
    "clock",  # changes a clock
    "holds-writes",  # a server delays write commands while it is active
    "hands-over",  # servers transfer a shard or slots, and may delay write commands meanwhile
]


def definition(fault: str) -> Any:
    """Return the `harness.nemesis.definition.Definition` class of a built-in fault, or None. By
    convention, any other fault whose name begins with "partition" is read as a partition."""
    found = load_built_in("harness.faults", fault)
    if found is None and fault.startswith("partition"):
        return load_built_in("harness.faults", "partition")
    return found


def has_tag(fault: str, tag: Tag) -> bool:
    """Return whether the definition of a fault has a tag. A user's fault has none."""
    found = definition(fault)
    return found is not None and tag in found.tags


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
