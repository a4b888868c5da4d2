"""Looks up the properties of a history's faults, and detects pauses that had no effect.

The properties come from the fault's definition. Only the built-in definitions are consulted.
Reading a stored run therefore never imports a user's code, and gives the same result wherever the
same release is installed.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, Literal

from msgspec.structs import replace

from harness.history.operations import Pair
from harness.history.table import OperationTable
from harness.registry import load_built_in

if TYPE_CHECKING:
    from harness.history.events import Events

Tag = Literal[
    "lasting",  # the fault stays active until it is healed
    "momentary",  # the injection returns a `CompletedFault`, so there is nothing to heal
    # The fault waits for a trigger, such as a failpoint. Its start event names a node only if the
    # trigger fired.
    "deferred",
    "kills",  # kills processes, which may explain a loss of data
    "restarts",  # only kills and restarts the nodes that the fault's start event names
    "down",  # the affected nodes stay down until the fault is healed
    "replaced",  # a controller restarts the affected nodes at any time; healing waits for that
    "paused",  # the nodes that the fault's start event names cannot reply until it is healed
    "gradual",  # the fault takes effect at any time during a long injection
    "clock",  # changes a clock
    "holds-writes",  # a server delays write commands while the fault is active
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


def may_stop_processes(fault: str) -> bool:
    """Return whether a fault may erase the memory of a process, as any user's fault may."""
    traits = getattr(definition(fault), "traits", None)
    return has_tag(fault, "kills") or getattr(traits, "ends_processes", True)


# Key in `FaultEnded.effect` that lists the nodes that replied although they were paused.
REPLIED: Final = "replied"
# Key in `FaultEnded.effect` that marks a fault whose wait for an election used up its duration.
HEALED_IMMEDIATELY: Final = "healed_immediately"
# Key in `FaultEnded.effect`: how long a fault had lasted when the death of its server ended it.
DIED_AFTER_MS: Final = "died_after_ms"


def refute_pauses(events: Events, get_pairs: Callable[[], Sequence[Pair]]) -> Events:
    """Return the events, with each pause that did not stop its node marked as ineffective.

    A pause did not stop its node if the node replied during the pause to a request that was sent
    after the pause began. A reply to an earlier request proves nothing: it may already have been in
    flight.

    Args:
        get_pairs: Returns the client operations. It is called only if there are pauses.
    """
    from harness.history.events import Events

    refuted = {}
    for began, ended in events.faults():
        if began.ended is None or ended is None or not has_tag(began.what.fault, "paused"):
            continue
        pairs, did = get_pairs(), began.what.did
        first = bisect_left(pairs, began.index, key=lambda p: p.invoke.index)
        last = bisect_left(pairs, ended.index, key=lambda p: p.invoke.index)
        during = OperationTable.of(pairs[first:last]).between("began", began.ended + 1)
        kinds = during.between("ended", high=ended.time - 1).examples()
        replied = [
            node
            for node in did.get("nodes") or [did.get("node")]
            if any(_node_replied(p, node) for p in kinds)
        ]
        if replied:
            effect = {**ended.what.effect, REPLIED: replied}
            what = replace(ended.what, effective=False, effect=effect)
            refuted[ended.index] = replace(ended, what=what)
    return Events(refuted.get(event.index, event) for event in events) if refuted else events


def _node_replied(pair: Pair, node: str | None) -> bool:
    """Return whether `node` served an operation."""
    done = pair.done
    if done is None or done.type != "ok" or done.node is None or done.node != node:
        return False
    # Some operations do not prove that the node replied: a multi-connection scenario also uses
    # other nodes, a poll may only read the client's buffer of a watch, and an application may have
    # switched replies off with CLIENT REPLY.
    return done.f not in ("dialogue", "poll") and done.how != "unheard"
