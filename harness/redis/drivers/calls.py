"""The calls that each workload makes through a driver: a client library with its own retries.

Each caller makes one call at a time. The arguments of a call are unique, so the recorded traffic
shows how often the driver sent the call, and with which result.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from harness.history.application_events import DriverCall
from harness.redis.checkers.driver_effects import ACQUIRE, RELEASE, TAKE

CALLS_A_KEY: Final = 2000  # of all callers, so that no set or list becomes long
LEASE_MS: Final = 500
CACHE: Final = "cache"
CACHED_KEYS: Final = 16  # of a writer
REPEATABLE: Final = frozenset({"SADD", RELEASE})  # each element and each owner is unique


class Turn(NamedTuple):
    """A caller's turn. `number`: that of the call in the run; `before`: the caller's last call."""

    prefix: str
    caller: int
    number: int
    before: DriverCall | None

    def key(self, kind: str, shared: int = 1) -> str:
        """Return a key that so many callers use."""
        return f"{self.prefix}{kind}{self.caller // shared}:{self.number // CALLS_A_KEY}"


def _add(turn: Turn) -> list[str]:
    return ["SADD", turn.key("set"), str(turn.number)]


def _count(turn: Turn) -> list[str]:
    return ["INCRBY", turn.key("counter"), str(turn.number)]


def _push_or_take(turn: Turn) -> list[str]:
    """Push a job, or take one by a script, which gets the number that no other call has."""
    jobs, number = turn.key("jobs", shared=2), str(turn.number)
    return ["EVAL", TAKE, "1", jobs, number] if turn.caller % 2 else ["RPUSH", jobs, number]


def _lock_or_release(turn: Turn) -> list[str]:
    """Release the lock that the caller knows to hold, or try to get one."""
    before = turn.before
    if before is not None and before.command[1] == ACQUIRE and before.value == 1:
        return ["EVAL", RELEASE, "1", *before.command[3:5]]
    lock = turn.key("lock", shared=2)
    return ["EVAL", ACQUIRE, "1", lock, str(turn.number), str(LEASE_MS)]


def _write_or_read(turn: Turn) -> list[str]:
    """Every fourth caller writes its own keys in turn. The others read them through a cache, and
    now and then ask what no cache answers."""
    writer, mixed = turn.caller // 4, turn.number * 2654435761 >> 16
    if turn.caller % 4:
        name = "GET" if mixed // CACHED_KEYS % 8 else "STRLEN"
        return [name, f"{turn.prefix}cached{writer}:{mixed % CACHED_KEYS}"]
    last = -1 if turn.before is None else int(turn.before.command[1].rpartition(":")[2])
    return ["SET", f"{turn.prefix}cached{writer}:{(last + 1) % CACHED_KEYS}", str(turn.number)]


COMMANDS: Final[Mapping[str, Callable[[Turn], list[str]]]] = {
    "set": _add, "queue": _push_or_take, "counter": _count, "lock": _lock_or_release,
    CACHE: _write_or_read,
}  # fmt: skip


def key_of(command: list[str]) -> str:
    """Return the key of a call's command."""
    return command[3 if command[0] == "EVAL" else 1]


def is_cached(command: list[str]) -> bool:
    """Return whether a call is one of the client with a cache."""
    return command[0] in ("GET", "STRLEN")
