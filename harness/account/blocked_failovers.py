"""Explains why a primary was not replaced, by the conditions that the servers reported.

Every output renders the same `BlockedFailover`. Times are in ns.
"""

from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import groupby
from typing import Final

import msgspec

from harness.history.event_types.elections import FailoverBlocked, Obstacle
from harness.history.recorded import Recorded
from harness.wording.sentences import join_with_and

MIN_STAGE_NS: Final = 1_000_000_000  # the monitors' views differ briefly in every failover
MIN_TIMEOUT_OUTAGE_NS: Final = 3_000_000_000  # a shorter outage is an ordinary failover
LOSS_WARNING: Final = "can lose writes, because the promoted replica may be stale or empty"


class Stage(msgspec.Struct, frozen=True, kw_only=True):
    """A period in which the same obstacles kept a primary from being replaced."""

    primary: str
    seconds: float
    obstacles: tuple[Obstacle, ...]

    @property
    def blocks(self) -> bool:
        return not all(each.is_timeout for each in self.obstacles)

    def __str__(self) -> str:
        return f"for {self.seconds:.1f} s, {', and '.join(each.text for each in self.obstacles)}"


class BlockedFailover(msgspec.Struct, frozen=True, kw_only=True):
    """The stages of one or more failovers, in order.

    Attributes:
        may_lose_writes: Whether a replica that the remedy would promote was stale or empty.
    """

    stages: list[Stage]
    may_lose_writes: bool = False

    @property
    def blocks(self) -> bool:
        """Whether more than the usual timeout delayed a failover."""
        return any(each.blocks for each in self.stages)

    @property
    def blocked_s(self) -> float:
        return sum(each.seconds for each in self.stages if each.blocks)

    @property
    def explanation(self) -> str:
        """A clause such as `the failover of n1 was blocked: for 4.0 s, no replica …`."""
        alike: dict[str, list[str]] = {}
        for primary, stages in groupby(self.stages, key=lambda each: each.primary):
            alike.setdefault(describe_stages(stages), []).append(primary)
        verb = "blocked" if self.blocks else "delayed"
        return "; ".join(
            f"the failover of {join_with_and(primaries)} was {verb}: {stages}"
            for stages, primaries in alike.items()
        )

    @property
    def options(self) -> dict[str, str]:
        """The target options of the remedy; none unless they remove all decisive obstacles."""
        if not all(each.options for each in self._decisive):
            return {}
        return {name: value for each in self._decisive for name, value in each.options.items()}

    @property
    def remedy(self) -> str:
        """An instruction that would bring the failover about or hasten it; empty if none would."""
        text = join_with_and([each.remedy for each in self._decisive if each.remedy])
        if flags := " ".join(f"--option {name}={value}" for name, value in self.options.items()):
            text += f" ({flags})"
        if text and self.may_lose_writes:
            text += f"; the failover {LOSS_WARNING}"
        steps = (each.safe_steps for each in self._decisive if each.remedy and each.safe_steps)
        return "; ".join([text, *steps])

    @property
    def _decisive(self) -> Sequence[Obstacle]:
        """The obstacles of the longest blocked stage, or else of the longest timeout."""
        return max(self.stages, key=lambda each: (each.blocks, each.seconds)).obstacles

    def __str__(self) -> str:
        return f"{self.explanation}. Remedy: {self.remedy}" if self.remedy else self.explanation


def blocked_failover(
    recorded: Recorded, since: int, until: int, primaries: Container[str]
) -> BlockedFailover | None:
    """Return what delayed the failovers of some primaries in an interval; None if nothing did.

    A timeout alone is worth explaining only if it took most of an interval of several seconds.
    """
    periods = [
        each
        for each in (event.what for event in recorded.events.of(FailoverBlocked))
        if each.since < until and since < each.until and each.primary in primaries
        if each.until - each.since >= MIN_STAGE_NS
    ]
    stages = list(_stages(periods, since, until))
    if blocked := {each.primary for each in stages if each.blocks}:
        stages = [each for each in stages if each.primary in blocked]
    elif until - since >= MIN_TIMEOUT_OUTAGE_NS:
        stages = [each for each in stages if each.seconds * 1e9 > (until - since) / 2][:1]
    else:
        return None
    explained = {each.primary for each in stages}
    is_stale = any(each.has_stale_replica for each in periods if each.primary in explained)
    return BlockedFailover(stages=stages, may_lose_writes=is_stale) if stages else None


def describe_stages(stages: Iterable[Stage]) -> str:
    return "; then, ".join(map(str, stages))


def _stages(periods: Sequence[FailoverBlocked], since: int, until: int) -> Iterator[Stage]:
    """Yield each primary's stages in order, joining successive periods with equal obstacles."""
    in_order = sorted(periods, key=lambda each: each.since)
    for primary in dict.fromkeys(each.primary for each in in_order):
        own = (each for each in in_order if each.primary == primary)
        for obstacles, alike in groupby(own, key=lambda each: each.obstacles):
            duration = sum(min(until, each.until) - max(since, each.since) for each in alike)
            if duration >= MIN_STAGE_NS:
                yield Stage(primary=primary, seconds=round(duration / 1e9, 1), obstacles=obstacles)
