"""Decides whether writes that bypassed the recorder may be the application's own.

A server's counters do not show who wrote. But clients that also write while the application is not
running are unrelated to it. If they change the application's keys, the replies reveal that.
"""

from collections import Counter
from typing import Final

from harness.history.event_types.observations import OPERATIONS, OTHER_CLIENTS, BlindSpot
from harness.plugins.applications.history.application import UnrecordedTrafficSeen

# Unrelated clients may write this many times as fast as they did in the sample.
RATE_TOLERANCE: Final = 2
# The harness and the nodes send these commands when a fault migrates slots.
MIGRATION_COMMANDS: Final = frozenset({"migrate", "restore-asking"})


def exceeds_background(
    seen: UnrecordedTrafficSeen, background: UnrecordedTrafficSeen, scale: float, unanswered: int
) -> bool:
    """Return whether the unrelated clients fail to account for the unrecorded writes.

    Args:
        seen: The unrecorded traffic of the whole run.
        background: A sample of the traffic while the application was not running.
        scale: The duration of the run, divided by the duration of the sample.
        unanswered: The number of recorded commands that may have been executed without a reply.
    """
    written, usual = _writes_by_command(seen), _writes_by_command(background)
    if not written:
        return False
    unrelated = _addresses([*background.writers, *background.readers])
    if not (usual or seen.writers) or _addresses(seen.writers) - unrelated:
        return True
    # The sample may have just missed one call of each command.
    return any(
        count > RATE_TOLERANCE * scale * (usual[name] + 1) + unanswered
        for name, count in written.items()
        if name not in seen.of_scripts
    )


def blind_spot_of(seen: UnrecordedTrafficSeen) -> BlindSpot:
    """Return the blind spot for unrecorded writes that may be the application's."""
    what = (
        f"{seen.unrecorded_writes()}; these unchecked writes may be the application's, so "
        "make sure that it uses only the addresses in its environment"
    )
    return BlindSpot(observation=OPERATIONS, what=what, where=", ".join(seen.written))


def unexamined(why: str, *, is_required: bool = True) -> BlindSpot:
    """Return the blind spot of a failed detection, which is only a warning unless required."""
    what = f"writes that bypass the recorder could not be detected, because {why}; "
    if is_required:
        advice = "allow INFO and COMMAND INFO, with the ACL rules +info +command"
        return BlindSpot(observation=OPERATIONS, what=what + advice)
    return BlindSpot(
        observation=OTHER_CLIENTS, what=f"{what}the verdict covers only the recorded commands"
    )


def _writes_by_command(seen: UnrecordedTrafficSeen) -> Counter[str]:
    total: Counter[str] = Counter()
    for counts in seen.written.values():
        total.update({name: n for name, n in counts.items() if name not in MIGRATION_COMMANDS})
    return total


def _addresses(connections: list[str]) -> set[str]:
    """Return the addresses in descriptions such as `10.0.0.1:5000 (get, set)`."""
    return {each.partition(" ")[0] for each in connections if "restore-asking" not in each}
