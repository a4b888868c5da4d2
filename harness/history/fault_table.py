"""Finds the facts about a fault, also for a history that has none stored.

Runs of releases up to 0.6, and history files without a test.json, only name their faults. This
module is the one place that interprets those names. tests/nemesis/test_fault_facts.py compares its
table with the built-in definitions.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from harness.history.faults import DIED_AFTER_MS, ENDED_AFTER_MS, FactsOf, FaultFacts

if TYPE_CHECKING:
    from harness.history.record import RunRecord


class Row(NamedTuple):
    """A built-in fault: its tags, separated by spaces, and the traits that checks use."""

    tags: str
    harms: tuple[str, ...] = ()
    moves_primary: bool = False
    end_key: str = ""


_MEMORY: Final = ("memory",)
_FILES: Final = ("disks", "memory")
_SHAPES: Final = (
    "acks",
    "az",
    "azs",
    "bridge",
    "bus",
    "halves",
    "log",
    "minority",
    "one",
    "one-way",
    "primaries",
    "primary",
    "replicas",
    "ring",
    "turn",
)
BUILT_IN: Final[Mapping[str, Row]] = {
    "ambush": Row("deferred lasting"),
    "buggify": Row("deferred hands-over momentary", _MEMORY),
    "chase": Row("kills lasting", _MEMORY),
    "client-pause": Row("holds-writes lasting", end_key=DIED_AFTER_MS),
    "clock-drift": Row("clock lasting"),
    "clock-freeze": Row("clock lasting"),
    "clock-jump": Row("clock"),
    "command": Row("forges-replies lasting"),
    "compact": Row("momentary"),
    "config-set": Row("reconfigures", end_key=DIED_AFTER_MS),
    "cut-and-kill": Row("kills kills-when-healed stops-or-blocks", _MEMORY),
    "cut-and-remove": Row("lasting reconfigures"),
    "cut-replication": Row("lasting only-delays"),
    "damage": Row("alters-files kills restarts", _FILES),
    "damage-behind": Row("kills", _FILES),
    "damage-snapshot": Row("", _FILES),
    "debug-sleep": Row("momentary"),
    "defragment": Row("momentary"),
    "delete-pod": Row("gradual hands-over kills replaced restarts", _MEMORY),
    "disconnect": Row("lasting stops-or-blocks"),
    "endpoint-move": Row("hands-over reconnects-at-once", moves_primary=True),
    "evict": Row("gradual hands-over kills replaced restarts", _MEMORY),
    "failing-sync": Row("lasting", _FILES),
    "failover": Row("hands-over reconnects-at-once", moves_primary=True),
    "full-disk": Row("lasting", _FILES),
    "garble": Row("lasting"),
    "half-open": Row("drops-silently lasting reconnects-at-once"),
    "kill": Row("down kills restarts", _MEMORY),
    "lossy": Row("lasting"),
    "membership": Row("reconfigures reshards", ("memory", "slots")),
    "move-and-kill": Row("hands-over kills kills-when-injected reshards", ("memory", "slots")),
    "move-replica": Row("lasting reshards"),
    "move-slots": Row("hands-over reshards", ("slots",)),
    "new-address": Row("down kills reconfigures restarts", _MEMORY),
    "partition": Row("lasting network-partition"),
    "partition-client": Row("blocks-clients lasting network-partition"),
    **{f"partition-{shape}": Row("lasting network-partition") for shape in _SHAPES},
    "pause": Row("lasting paused"),
    "pause-and-kill": Row("kills kills-when-injected stops-or-blocks", _MEMORY),
    "pause-lease": Row("momentary"),
    "power": Row("cuts-power down kills restarts", _FILES),
    "power-all": Row("cuts-power down kills restarts", _FILES),
    "reset": Row("momentary reconnects-at-once"),
    "restart": Row("kills momentary reconnects-at-once restarts", _MEMORY),
    "resync": Row("momentary only-delays", end_key=ENDED_AFTER_MS),
    "rewrite": Row("momentary only-delays", end_key=ENDED_AFTER_MS),
    "rolling-restart": Row("gradual hands-over kills momentary", _MEMORY),
    "server-failover": Row("hands-over momentary reconnects-at-once", moves_primary=True),
    "shutdown": Row("down hands-over kills restarts", _MEMORY),
    "slow": Row("lasting only-delays"),
    "slow-disk": Row("delays-disk lasting", ("disks",)),
    "split-and-kill": Row("kills kills-when-injected", _MEMORY),
    "stalled-disk": Row("delays-disk lasting", ("disks",)),
    "takeover": Row("reconnects-at-once", moves_primary=True),
    "terminate": Row("down hands-over kills restarts", _MEMORY),
    "throttle": Row("lasting"),
    "unreadable-disk": Row("kills", _FILES),
    "upgrade": Row("hands-over kills momentary reconfigures", _MEMORY),
    "wipe": Row("alters-files kills restarts", _FILES),
    "wipe-behind": Row("kills", _FILES),
}
# Built-in faults whose names were free in release 0.4, so a --fault-command may replace them.
SHADOWABLE: Final = frozenset({"compact", "defragment", "delete-pod", "evict", "rolling-restart"})


def facts_of(
    fault: str, record: RunRecord | None = None, details: Collection[str] = ()
) -> FaultFacts:
    """Return the facts that a run stored about a kind of fault, or else those of its name.

    Args:
        details: The details of an injection, which reveal a user's command with a built-in name.
    """
    if record is not None and record.asked is not None and fault in record.asked.facts:
        return record.asked.facts[fault]
    if fault not in BUILT_IN or (fault in SHADOWABLE and "command" in details):
        return assumed_facts(fault)
    row = BUILT_IN[fault]
    return FaultFacts(
        tags=tuple(sorted(row.tags.split())),
        keeps_memory="memory" not in row.harms,
        moves_primary=row.moves_primary,
        built_in=fault,
        end_key=row.end_key,
    )


def facts_in(record: RunRecord | None) -> FactsOf:
    """Return a function that finds the facts for the start events of a run's faults."""
    return lambda began: facts_of(began.fault, record, began.did)


def assumed_facts(fault: str) -> FaultFacts:
    """Return the facts about a fault that declares none, such as a command or a Jepsen nemesis.

    By convention, a name that begins with "partition" means a partition.
    """
    return facts_of("partition") if fault.startswith("partition") else FaultFacts()
