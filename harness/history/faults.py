"""The meaning of a fault's name in a history, taken from the fault's definition.

Only the definitions that are part of this package are consulted. Reading a stored run therefore
never imports a user's code, and gives the same result wherever the same release is installed.
"""

from __future__ import annotations

from typing import Any, Literal

from harness.registry import built_in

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
    found = built_in("harness.faults", fault)
    if found is None and fault.startswith("partition"):
        return built_in("harness.faults", "partition")
    return found


def has_tag(fault: str, tag: Tag) -> bool:
    """Return whether the definition of a fault has a tag. A user's fault has none."""
    found = definition(fault)
    return found is not None and tag in found.tags
