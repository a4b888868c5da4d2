"""The calls that each workload makes through a driver: a client library with its own retries.

Each caller makes one call at a time. The arguments of a call are unique, so the recorded traffic
shows how often the driver sent the call, and with which result.
"""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from harness.plugins.applications.checking.drivers.driver_effects import (
    ACQUIRE,
    POP_JOB_SCRIPT,
    RELEASE,
)
from harness.plugins.applications.history.application import DriverCall

# after this many calls in the run, callers move to new keys, so sets and lists stay short
CALLS_PER_KEY: Final = 2000
LOCK_TTL_MS: Final = 500
CACHE: Final = "cache"
CACHED_KEYS: Final = 16  # how many keys each writer of the `cache` workload writes
# Calls that a driver may safely retry. They are idempotent because every set element and lock owner
# is unique.
REPEATABLE: Final = frozenset({"SADD", RELEASE})


class CallContext(NamedTuple):
    """The inputs from which a caller's next command is built.

    Attributes:
        prefix: The prefix of the run's keys.
        caller: The number of the caller.
        number: The call's sequence number in the run.
        before: The caller's previous call.
    """

    prefix: str
    caller: int
    number: int
    before: DriverCall | None

    def key(self, kind: str, shared: int = 1) -> str:
        """Return the caller's current key. Each group of `shared` callers uses the same key."""
        return f"{self.prefix}{kind}{self.caller // shared}:{self.number // CALLS_PER_KEY}"


def _set_add_command(context: CallContext) -> list[str]:
    return ["SADD", context.key("set"), str(context.number)]


def _increment_command(context: CallContext) -> list[str]:
    return ["INCRBY", context.key("counter"), str(context.number)]


def _push_or_pop_command(context: CallContext) -> list[str]:
    """Return a push for an even-numbered caller, and a pop for an odd-numbered caller.

    The pop is a script, because LPOP itself has no argument that could make the call unique.
    """
    jobs, number = context.key("jobs", shared=2), str(context.number)
    return (
        ["EVAL", POP_JOB_SCRIPT, "1", jobs, number]
        if context.caller % 2
        else ["RPUSH", jobs, number]
    )


def _acquire_or_release_command(context: CallContext) -> list[str]:
    """Release the lock if the previous call acquired it, otherwise try to acquire it."""
    before = context.before
    if before is not None and before.command[1] == ACQUIRE and before.value == 1:
        return ["EVAL", RELEASE, "1", *before.command[3:5]]
    lock = context.key("lock", shared=2)
    return ["EVAL", ACQUIRE, "1", lock, str(context.number), str(LOCK_TTL_MS)]


def _cache_write_or_read_command(context: CallContext) -> list[str]:
    """Return a SET for every fourth caller, and a read through the cache for the other callers.

    A writer sets its keys in turn. One read in eight is a STRLEN, which the cache does not serve.
    """
    # Knuth's multiplicative hash spreads consecutive call numbers over the keys.
    writer, hashed = context.caller // 4, context.number * 2654435761 >> 16
    if context.caller % 4:
        name = "GET" if hashed // CACHED_KEYS % 8 else "STRLEN"
        return [name, f"{context.prefix}cached{writer}:{hashed % CACHED_KEYS}"]
    last = -1 if context.before is None else int(context.before.command[1].rpartition(":")[2])
    return [
        "SET",
        f"{context.prefix}cached{writer}:{(last + 1) % CACHED_KEYS}",
        str(context.number),
    ]


COMMANDS: Final[Mapping[str, Callable[[CallContext], list[str]]]] = {
    "set": _set_add_command,
    "queue": _push_or_pop_command,
    "counter": _increment_command,
    "lock": _acquire_or_release_command,
    CACHE: _cache_write_or_read_command,
}


def key_of(command: list[str]) -> str:
    """Return the key of a call's command."""
    return command[3 if command[0] == "EVAL" else 1]


def is_cached(command: list[str]) -> bool:
    """Return whether the driver should send a command through its caching client."""
    return command[0] in ("GET", "STRLEN")
