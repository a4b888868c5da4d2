"""The promotions of a run, and the writes that they put at risk."""

import math
from dataclasses import dataclass
from itertools import pairwise

from .history import NS, History, Operation


@dataclass(frozen=True)
class Promotion:
    """`new` replaced `old` as the primary of `shard` by `time`, and clients `followed` it."""

    shard: str
    old: str
    new: str
    time: float
    followed: float


def routes(history: History) -> list[tuple[float, str, str | None]]:
    return [(time / NS, *rest) for time, *rest in history.values("primaries")[0]["changes"]]


def terms(history: History) -> dict[str, list[tuple[float, str]]]:
    """Return the successive primaries of each shard, with the times at which clients followed."""
    found: dict[str, list[tuple[float, str]]] = {}
    for since, shard, node in routes(history):
        own = found.setdefault(shard, [])
        if node is not None and node not in [name for _, name in own[-1:]]:
            own.append((since, node))
    return found


def promotions(history: History) -> list[Promotion]:
    """Date a promotion by the first poll, route, request or reply that showed the new primary."""
    polls = (each for event in history.values("replication-polled") for each in event["replies"])
    shown = [(replied / NS, node) for node, _, replied, _, is_primary, *_ in polls if is_primary]
    shown += [
        (fault.in_effect, fault.did["new"]) for fault in history.faults() if "new" in fault.did
    ]
    shown += [
        (op.done, op.node)
        for op in history.operations
        if op.ok and (op.role == "primary" or (op.role is None and op.to is None))
    ]
    found = []
    for shard, own in terms(history).items():
        for (since, old), (followed, new) in pairwise(own):
            times = [time for time, node in shown if node == new and since < time]
            found.append(Promotion(shard, old, new, min([followed, *times]), followed))
    return sorted(found, key=lambda each: each.time)


def writes_at_risk(history: History) -> set[Operation]:
    """Return the writes that a promoted replica may have lacked; see "What was tested"."""
    writes, found = [op for op in history.load if op.wrote], set()
    for own in terms(history).values():
        for at, ((_, old), (promoted, new)) in enumerate(pairwise(own), 1):
            start = min(_behind_since(history, new, promoted), _stopped(history, old, promoted)) - 1
            until = next((since for since, node in own[at:] if node == old), math.inf)
            while at and own[at - 1][1] != new:  # each term since `new` was last the primary
                at -= 1
                first = max(start, own[at - 1][0] if at else 0)
                found |= {w for w in writes if w.node == own[at][1] and first <= w.done < until}
                until = own[at][0]
    return found


def _behind_since(history: History, replica: str, promoted: float) -> float:
    (lag,) = history.values("lag")
    samples = zip(lag["times"], lag["behind"][replica], strict=True)
    earlier = [(time / NS, behind) for time, behind in samples if time / NS < promoted]
    level = max((time for time, behind in earlier if behind == 0), default=None)
    return 0 if level is None else min((t for t, _ in earlier if t > level), default=promoted)


def _stopped(history: History, old: str, promoted: float) -> float:
    """Return the old primary's last reply if writes failed afterwards, else the promotion."""
    writes = [op for op in history.load if not op.is_read]
    last = max(
        (w.done for w in writes if w.ok and w.node == old and w.done < promoted), default=promoted
    )
    return last if any(not w.ok and last < w.sent <= promoted for w in writes) else promoted
