"""The write outages of an application or a client library, found from its attempts."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from harness.account.attempts import PROMPT_NS, Attempt, Attempts
from harness.account.intervals import Window, merged
from harness.account.kept_writes import KeptWriteGap
from harness.account.outages import MIN_OUTAGE_NS, RESOLUTION_NS
from harness.account.service import ServiceState
from harness.account.shards import Shards
from harness.account.write_outages import WriteOutages, program_finder
from harness.history.recorded import Recorded

AttemptsOf = Callable[[Recorded], Sequence[Attempt]]


class Writes(NamedTuple):
    """A program's attempts to write, and those of its successes that were lost."""

    attempts: list[Attempt]
    lost: set[Attempt]


def longest_without_kept_write(recorded: Recorded, writes: Writes) -> KeptWriteGap | None:
    """Return the longest time without a kept write on a shard, while a program was trying."""
    finder = program_finder(recorded, RESOLUTION_NS)
    attempts = [each for each in writes.attempts if each.began <= finder.end]
    by_shard, gaps = _by_shard(attempts, Shards.of(recorded)) or {"": attempts}, []
    for shard, own in by_shard.items():
        outages = replace(finder, state=ServiceState.of(recorded, shard)).find(Attempts.of(own))
        lost = [(each.began, each.ended) for each in own if each in writes.lost]
        kept = Attempts.of(e._replace(ok=False) if e in writes.lost else e for e in own)
        times = kept.successes.ended
        for since, until in _periods([*(each.window for each in outages), *lost], times):
            is_open, name = not times or times[-1] < until, shard if len(by_shard) > 1 else ""
            gaps.append((KeptWriteGap(name, since, until, is_open, is_abandoned=False), lost))
    if not gaps:
        return None
    gap, lost = max(gaps, key=lambda each: each[0].length)
    return gap._replace(lost=sum(gap.since <= ended <= gap.until for _, ended in lost))


def _periods(trying: Sequence[Window], kept: Sequence[int]) -> Iterator[Window]:
    """Join the unsuccessful attempts that neither a kept write nor idle time separates."""
    before: dict[int, list[Window]] = {}  # by the position of the next kept write
    for since, until in trying:
        for at in range(bisect_right(kept, since), bisect_left(kept, until) + 1):
            start = max(since, kept[at - 1]) if at else since
            before.setdefault(at, []).append((start, min([until, *kept[at : at + 1]])))
    for at, windows in before.items():
        for since, until in merged(windows, PROMPT_NS):
            is_followed = at < len(kept) and kept[at] - until <= PROMPT_NS
            yield since, kept[at] if is_followed else until


def _by_shard(attempts: Sequence[Attempt], shards: Shards) -> dict[str, list[Attempt]]:
    found: dict[str, list[Attempt]] = {}
    for each in attempts if shards.ranges else ():
        shard = each.shard if each.key is None else shards.of_key(each.key)
        found.setdefault(shard, []).append(each)
    return found


def program_outages(
    attempts: AttemptsOf, recorded: Recorded, slow_ns: int = MIN_OUTAGE_NS
) -> WriteOutages:
    """Return the outages that a program's attempts show."""
    return recorded.derived(_OfProgram(attempts, slow_ns))


@dataclass(frozen=True)
class _OfProgram:
    """Derives a program's outages, and is the key under which its checks share them."""

    attempts: AttemptsOf
    slow_ns: int

    def __call__(self, recorded: Recorded) -> WriteOutages:
        finder, shards = program_finder(recorded, self.slow_ns), Shards.of(recorded)
        attempts = [each for each in self.attempts(recorded) if each.began <= finder.end]
        by_shard = _by_shard(attempts, shards)
        by_client: dict[str, list[Attempt]] = {}
        for each in attempts:
            if each.caller is not None:
                by_client.setdefault(f"caller {each.caller}", []).append(each)
            elif each.connection is not None:
                by_client.setdefault(f"connection {each.connection}", []).append(each)
        columns = {shard: Attempts.of(own) for shard, own in by_shard.items()}
        found = WriteOutages(recorded, finder, Attempts.of(attempts), columns)
        for name, own in by_client.items():
            of_client = finder
            if own[0].caller is None:
                closed = min(finder.end, max(each.ended for each in own))
                of_client = replace(finder, clients="connection", end=closed)
            found.client_attempts[name] = Attempts.of(own)
            found.by_client[name] = of_client.find(found.client_attempts[name])
        return found
