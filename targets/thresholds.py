"""The thresholds of the engine and of client sessions, which all Python servers share.

`targets.memorydb_py.thresholds` explains thresholds, and adds those of the reference MemoryDB.
"""

from dataclasses import dataclass, field
from typing import NamedTuple


class Threshold(NamedTuple):
    """The definition of a threshold.

    Attributes:
        default: The default, which is also the maximum.
        small: Values with which a run of a few seconds crosses the threshold.
    """

    default: int
    description: str
    small: tuple[int, ...]
    minimum: int


def threshold(default: int, description: str, *, small: tuple[int, ...], minimum: int = 1) -> int:
    """Return a dataclass field whose metadata holds a `Threshold`."""
    definition = Threshold(default, description, small, minimum)
    return field(default=default, metadata={"threshold": definition})


@dataclass(frozen=True, kw_only=True, slots=True)
class ServerThresholds:
    """The sizes, counts and times at which a session or the engine takes another code path."""

    # --- sessions
    slice_ns: int = threshold(
        10_000_000, "time for all clients' commands in one event loop iteration", small=(1, 100_000)
    )
    quantum_ns: int = threshold(
        1_000_000, "time for one client's commands while other clients wait", small=(1,)
    )
    unparsed_bytes: int = threshold(
        16 << 20, "unparsed input above which reading from a client pauses", small=(1,)
    )
    unsent_bytes: int = threshold(
        4 << 20, "unsent replies above which a client's commands wait", small=(4, 64)
    )
    reply_batch_bytes: int = threshold(1 << 20, "replies gathered for one socket write", small=(1,))

    # --- the engine
    script_pause_units: int = threshold(
        100_000,
        "Lua instructions before a script's first pause; the interval doubles up to the default",
        small=(50, 200),
    )
    script_pause_ns: int = threshold(
        10_000_000, "time after which a script, or a transaction of scripts, pauses", small=(1000,)
    )
    script_reply_elements: int = threshold(
        50_000, "elements at which a script's reply waits for a long lease", small=(1, 3)
    )
    snapshot_chunk_bytes: int = threshold(
        1 << 20, "size of the chunks in which a snapshot is encoded", small=(1, 100)
    )
    stale_expiry_entries: int = threshold(
        1000, "surplus entries at which the heap of expiry times is rebuilt", small=(0,), minimum=0
    )
    # No small values: Redis returns a small collection in one reply, and checks expect that.
    unpaged_scan_elements: int = threshold(
        512, "largest collection that HSCAN, SSCAN and ZSCAN return in one reply", small=()
    )


SERVER_DEFAULTS = ServerThresholds()
