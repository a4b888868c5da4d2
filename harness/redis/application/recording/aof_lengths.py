"""Measures whether a restarted process loaded all writes of its predecessor from the AOF.

A restart from an AOF reports no replication ancestry, and scripts often keep the model from finding
its cut. However, INFO reports how many bytes a process has appended, including those still in its
buffer. If the next process begins with at least as many, it has loaded every acknowledged write.

A rewrite begins a new file, so lengths are compared only between processes that never rewrote
theirs. Redis reports that from 7.0 on, which is also when INFO began to accept several sections.
"""

from __future__ import annotations

import math
import re
from collections import defaultdict
from dataclasses import dataclass
from typing import Final

_FIELD: Final = re.compile(rb"\naof_(current_size|base_size|buffer_length):(\d{1,19})\r")
_IS_ORIGINAL: Final = (b"\naof_enabled:1\r", b"\naof_rewrites:0\r")
# Without a client's write, only these deletions lengthen the AOF.
_NO_DELETIONS: Final = (b"\nexpired_keys:0\r", b"\nevicted_keys:0\r")


@dataclass
class _Process:
    """The lengths that one process reported.

    Attributes:
        shortest: The length before the first write, because a probe precedes every write.
        without_deletions: The shortest length at which the process had deleted no key by itself.
        unbounded: The number of answered writes that no probe has followed.
    """

    shortest: float = math.inf
    without_deletions: float = math.inf
    longest: int = 0
    unbounded: int = 0
    is_comparable: bool = True


class AofLengths:
    """Collects the lengths of the primaries' AOFs, by the `run_id` of their processes.

    Attributes:
        is_enabled: Whether any primary has reported a length.
    """

    def __init__(self) -> None:
        self.is_enabled = False
        self._processes: defaultdict[bytes, _Process] = defaultdict(_Process)

    def observe(self, run_id: bytes, info: bytes) -> None:
        if b"\nloading:1\r" in info:
            return
        process = self._processes[run_id]
        sizes = dict(_FIELD.findall(info)) if all(line in info for line in _IS_ORIGINAL) else {}
        if len(sizes) < 3:
            process.is_comparable = False
            return
        self.is_enabled = True
        # The size includes the base file only after a restart.
        written = int(sizes[b"current_size"]) - int(sizes[b"base_size"])
        length = written + int(sizes[b"buffer_length"])
        process.shortest = min(process.shortest, length)
        process.longest = max(process.longest, length)
        if all(line in info for line in _NO_DELETIONS):
            process.without_deletions = min(process.without_deletions, length)

    def count_unbounded(self, run_id: bytes, change: int) -> None:
        """Count the writes that await a probe. `run_id` is empty if their process is unknown."""
        self._processes[run_id].unbounded += change

    def has_reloaded(self, old_run_id: bytes, new_run_id: bytes) -> bool:
        old, new, unknown = (self._processes[each] for each in (old_run_id, new_run_id, b""))
        if not (old.is_comparable and new.is_comparable) or old.unbounded or unknown.unbounded:
            return False
        # The file is longer if the old process died between appending a write and replying.
        is_longer = old.longest < new.shortest == new.without_deletions < math.inf
        return old.longest > 0 and (new.shortest == old.longest or is_longer)
