"""Operations by group of keys, also those that concern whole databases.

FLUSHALL as one operation would make all keys of a recording one group, which no search could check.
So each group gets an operation of its own: this claims a little less, not that all keys went at the
same moment. A test suite flushes after each test. So a group gets only the flushes beside its other
operations, before, during and after each; without the others it is as empty as with them.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import accumulate

from msgspec.structs import replace

from harness.redis.application.recording.keys import Keys
from harness.redis.application.recording.performed import Collected, Performed, Sweep
from harness.redis.application.recording.values import has_long, takes_whole


def looked_into(keys: Keys, made: Collection[Performed]) -> dict[int, bool]:
    """Return the groups that have long words, and whether a command looked into values of them: the
    digests of these would not do."""
    found = {keys.first(each.keys[0]): False for each in made if has_long(each.words)}
    if found:
        for each in made:
            group = keys.first(each.keys[0])
            if found.get(group) is False and each.type != "fail" and not takes_whole(each.words):
                found[group] = True
    return found


def grouped(collected: Collected) -> list[Performed]:
    """Find the groups of keys, and return the operations on them."""
    collected.clear_up()
    keys = collected.keys
    made = [each for each in collected.operations if each.keys]
    for each in made:
        if len(each.keys) > 1:
            keys.join(each.keys)
    if collected.sweeps:  # those of a transaction come first, or its commands are not followed
        made = [*_swept(collected, made), *made]
    return made


def _swept(collected: Collected, made: Sequence[Performed]) -> Iterator[Performed]:
    """Yield the operations on whole databases, one for each group that they concern."""
    keys = collected.keys
    members: dict[int, list[int]] = {}
    for key in range(len(keys.names)):
        members.setdefault(keys.first(key), []).append(key)
    of_database: dict[int, _Sweeps] = {}
    wanted: dict[int, set[int]] = {group: set() for group in members}
    for group in members:
        database = keys.names[group][0]
        if database not in of_database:
            of_database[database] = _Sweeps(collected.sweeps, database)
    for each in made:
        group = keys.first(each.keys[0])
        wanted[group].update(of_database[keys.names[group][0]].beside(each))
    for group, numbers in wanted.items():
        sweeps = of_database[keys.names[group][0]]
        for sweep in (*(sweeps.certain[n] for n in sorted(numbers)), *sweeps.late):
            yield replace(sweep, keys=tuple(members[group]))


class _Sweeps:
    """What concerned all keys of a database. `certain`: what did so, in order of invocation;
    `late`: what may do so at any later time."""

    def __init__(self, sweeps: Iterable[Sweep], database: int) -> None:
        its = [s.done for s in sweeps if s.databases is None or database in s.databases]
        self.certain = sorted((s for s in its if s.type == "ok"), key=lambda each: each.called)
        self.late = [s for s in its if s.type == "info"]
        self._calls = [sweep.called for sweep in self.certain]
        self._ends = list(accumulate((sweep.returned for sweep in self.certain), max))

    def beside(self, made: Performed) -> range:
        """Return which of `certain` came last before an operation, during it, and first after."""
        before = bisect_left(self._ends, made.called) - 1
        after = bisect_right(self._calls, made.returned)
        return range(max(0, before), min(after + 1, len(self.certain)))
