"""Measures whether a restarted process loaded all writes of its predecessor from the AOF.

A restart from an AOF reports no replication ancestry, and scripts often keep the model from finding
its cut. However, INFO reports how many bytes a process has appended, including those still in its
buffer. If the next process begins with at least as many, it has loaded every acknowledged write.
That length comes from the files if the harness restarted the node, and otherwise from INFO.

A rewrite replaces the files, so only the last files of one process are compared with the first
files of the next. Redis counts its rewrites from 7.0 on, which is also when INFO began to accept
several sections.
"""

import math
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from harness.redis.info import number_in

_NAMES: Final = (
    "aof_current_size",
    "aof_base_size",
    "aof_buffer_length",
    "aof_rewrites",
    "aof_rewrite_in_progress",
)
# Without a client's write, only these deletions lengthen the AOF.
_NO_DELETIONS: Final = {"expired_keys": "0", "evicted_keys": "0"}


@dataclass
class NodeStart:
    """A start of a node, with the length of the AOF that it loaded; None if that is not known."""

    node: str
    time: int
    loaded: int | None


class _Generation(NamedTuple):
    """Identifies the files that a process uses between the ends of two rewrites."""

    finished_rewrites: int
    base_size: int


@dataclass
class _Lengths:
    """The lengths that a process reported for one generation.

    Attributes:
        since: When the generation was first observed.
        shortest: The length before the first write, because a probe precedes every write.
        without_deletions: The shortest length at which the process had deleted no key by itself.
        is_being_replaced: Whether the next rewrite was seen in progress.
    """

    since: int
    shortest: float = math.inf
    without_deletions: float = math.inf
    longest: int = 0
    is_being_replaced: bool = False


@dataclass
class _Process:
    """What one process reported. `unbounded` counts the answered writes that no probe followed."""

    generations: dict[_Generation, _Lengths] = field(default_factory=dict)
    unbounded: int = 0
    is_comparable: bool = True

    def in_order(self) -> list[_Generation]:
        """Return the generations, oldest first; none if CONFIG RESETSTAT obscures their order."""
        found = sorted(self.generations, key=lambda each: self.generations[each].since)
        counts = [each.finished_rewrites for each in found]
        return found if self.is_comparable and counts == sorted(set(counts)) else []


class AofLengths:
    """Collects the lengths of the primaries' AOFs, by the `run_id` of their processes.

    Attributes:
        is_enabled: Whether any primary has reported a length.
        starts: The restarts before which the files were measured.
    """

    def __init__(self) -> None:
        self.is_enabled = False
        self.starts: list[NodeStart] = []
        self._processes: defaultdict[str, _Process] = defaultdict(_Process)

    def observe(self, run_id: str, info: Mapping[str, str], time: int) -> None:
        if info.get("loading") == "1":
            return
        process = self._processes[run_id]
        names = _NAMES if info.get("aof_enabled") == "1" else ()
        numbers = [number for name in names if (number := number_in(info, name)) is not None]
        # An AOF that awaits its first rewrite is enabled, but receives no writes.
        if len(numbers) < len(_NAMES) or info.get("aof_rewrite_scheduled") == "1":
            process.is_comparable = False
            return
        self.is_enabled = True
        size, base_size, buffered, started, in_progress = numbers
        generation, length = _Generation(started - in_progress, base_size), size + buffered
        if (lengths := process.generations.get(generation)) is None:
            lengths = process.generations[generation] = _Lengths(time)
        lengths.since = min(lengths.since, time)
        lengths.shortest = min(lengths.shortest, length)
        lengths.longest = max(lengths.longest, length)
        lengths.is_being_replaced |= bool(in_progress)
        if _NO_DELETIONS.items() <= info.items():
            lengths.without_deletions = min(lengths.without_deletions, length)

    def count_unbounded(self, run_id: str, change: int) -> None:
        """Count the writes that await a probe. `run_id` is empty if their process is unknown."""
        self._processes[run_id].unbounded += change

    def loaded_between(self, node: str, since: int, until: int) -> int | None:
        """Return the shortest AOF that a node loaded in a period; None if one was not measured."""
        found = [s.loaded for s in self.starts if s.node == node and since < s.time < until]
        lengths = [each for each in found if each is not None]
        return min(lengths) if lengths and len(lengths) == len(found) else None

    def has_reloaded(self, old_run_id: str, new_run_id: str, on_disk: int | None = None) -> bool:
        """Return whether a process loaded all writes of another; see `loaded_between`."""
        old, new, unknown = (self._processes[each] for each in (old_run_id, new_run_id, ""))
        if not (old.in_order() and new.in_order()) or old.unbounded or unknown.unbounded:
            return False
        last, first = old.in_order()[-1], new.in_order()[0]
        written, loaded = old.generations[last], new.generations[first]
        if first.finished_rewrites or not written.longest:
            return False
        # The process that created the AOF omits the empty base file from both sizes.
        expected = written.longest + (0 if last.base_size else first.base_size)
        length = loaded.shortest if on_disk is None else min(on_disk, loaded.shortest)
        if length <= expected:
            return length == expected
        # The file is longer if the old process appended after its last report. The deletions of
        # the new process, or a rewrite that finished unobserved, also make it longer.
        has_no_deletions = on_disk is not None or loaded.shortest == loaded.without_deletions
        return has_no_deletions and not written.is_being_replaced
