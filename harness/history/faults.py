"""The facts that checks need about a fault, and the detection of pauses that had no effect.

A fault's definition declares the facts, and a run stores them in test.json. Checks therefore
neither load fault classes nor compare names. `fault_table` covers histories without stored facts.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, Literal

import msgspec
from msgspec.structs import replace

from harness.history.operations import Pair
from harness.history.table import OperationTable

if TYPE_CHECKING:
    from harness.history.events import Events, FaultBegan

# Stored runs contain these strings. docs/guides/extending.md explains them to users.
Tag = Literal[
    # --- timing
    "lasting",  # the fault stays active until it is healed
    "momentary",  # the fault ends with its injection or by itself, so healing undoes nothing
    "reconnects-at-once",  # new connections work after the injection, however late it is healed
    # The fault waits for a trigger, such as a failpoint. Its start event names a node only if the
    # trigger fired.
    "deferred",
    "gradual",  # the fault takes effect at any time during a long injection
    # --- processes
    "kills",  # always kills processes, whereas `Traits.ends_processes` says that they may end
    "kills-when-injected",  # the last steps of the injection kill the node that the event names
    "kills-when-healed",  # the first step of healing kills the node that the start event names
    "restarts",  # only kills and restarts the nodes that the fault's start event names
    "down",  # the affected nodes stay down until the fault is healed
    "replaced",  # a controller restarts the affected nodes at any time; healing waits for that
    "paused",  # the nodes that the fault's start event names cannot reply until it is healed
    "reconfigures",  # changes a server's version, settings or identity, so it may refuse to start
    # --- links
    # The fault does nothing but block links. `Traits.partitions` is the planner's measure of how
    # much of the fault tolerance a fault uses, and also applies to some compound faults.
    "network-partition",
    "blocks-clients",  # the partition separates clients from servers, so no failover can end it
    # The fault only stops processes or blocks links. `down`, `paused` and `network-partition`
    # imply this.
    "stops-or-blocks",
    "drops-silently",  # connections die, and a client finds out only through a timeout
    # The fault only delays traffic, by the `delay_ms` of its start event, or delays replication.
    "only-delays",
    "forges-replies",  # a proxy may reply with an error on behalf of a healthy server
    # --- disks and clocks
    "cuts-power",  # discards the unsynced writes of the `nodes` that the start event names
    "alters-files",  # corrupts or erases the files of the process that the start event names
    "delays-disk",  # only delays disk operations, and so cannot corrupt data
    "clock",  # changes a clock
    # --- roles and shards
    "holds-writes",  # a server delays write commands while the fault is active
    "hands-over",  # servers transfer a shard or slots, and may delay write commands meanwhile
    "reshards",  # slots or nodes may move to another shard
]


class FaultFacts(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What checks know about a kind of fault. The defaults describe an unknown fault.

    Attributes:
        tags: The definition's tags, sorted. A later release may store further tags.
        keeps_memory: No process can lose the contents of its memory; see `Traits.ends_processes`.
        moves_primary: The fault requests a failover; see `Traits.moves_primary`.
        built_in: The built-in fault that this fault is or extends; empty if there is none.
        has_own_sentence: The sentence of `built_in` does not describe this fault.
        end_key: The one of `END_KEYS` that the definition lists in `measures`; empty if none.
        tag_error: Why the definition's tags were ignored; empty if they are valid.
    """

    tags: tuple[str, ...] = ()
    keeps_memory: bool = False
    moves_primary: bool = False
    built_in: str = ""
    has_own_sentence: bool = False
    end_key: str = ""
    tag_error: str = ""

    def has(self, *tags: Tag) -> bool:
        """Return whether the fault has any of the tags."""
        return any(tag in self.tags for tag in tags)

    @property
    def is_opaque(self) -> bool:
        """Whether the fault may do anything to any node, as a user's command may."""
        return not self.tags and (not self.built_in or bool(self.tag_error))


FactsOf = Callable[["FaultBegan"], FaultFacts]

# Key in `FaultEnded.effect` that lists the nodes that replied although they were paused.
REPLIED: Final = "replied"
# Key in `FaultEnded.effect` that marks a fault whose wait for an election used up its duration.
HEALED_IMMEDIATELY: Final = "healed_immediately"
# Key in `FaultEnded.effect`: how long a fault had lasted when the death of its server ended it.
DIED_AFTER_MS: Final = "died_after_ms"
# Keys in the effect of a fault that ends by itself. Both are times since its injection: when the
# fault was last seen to be active, and when it was first seen to be over, if it was.
OBSERVED_MS: Final = "observed_ms"
ENDED_AFTER_MS: Final = "ended_after_ms"
END_KEYS: Final = (ENDED_AFTER_MS, DIED_AFTER_MS)


def refute_pauses(
    events: Events, facts_of: FactsOf, get_pairs: Callable[[], Sequence[Pair]]
) -> Events:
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
        if began.ended is None or ended is None or not facts_of(began.what).has("paused"):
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
