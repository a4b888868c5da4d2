"""Removes from a history the operations that a write with an unknown effect may have influenced.

If a server executes a command that its model refuses, the model does not know what the command did
to its keys. Later replies about these keys may contradict the model on a server that is perfectly
linearizable. So the keys are *tainted* from the invocation of that command on, and so is every key
that is later written by a command that uses a tainted key, such as the destination of COPY.

An operation is still checked if it completed before any of its keys was tainted. A linearization of
the whole history therefore yields a linearization of the remaining operations, so a violation among
them is a real violation.
"""

import math
from collections.abc import Callable, Hashable, Iterable, Sequence

from harness.history.operations import Pair

KeysOf = Callable[[Pair], Iterable[Hashable]]


def without_tainted(
    pairs: Sequence[Pair],
    sources: Iterable[Pair],
    keys_of: KeysOf,
    writes: Callable[[Pair], bool],
) -> list[Pair]:
    """Return the operations that can be checked although the effects of `sources` are unknown.

    An operation that was in flight when its keys became tainted is returned without its completion.

    Args:
        sources: The writes with unknown effects, which taint their keys.
        keys_of: Returns the keys that an operation may use.
        writes: Returns whether an operation may write, and so spread the taint to all its keys.
    """
    tainted_at = {}  # by key: the history index from which its state is unknown
    # Latest first, so that each key ends up with its earliest write of unknown effect.
    for source in sorted(sources, key=lambda p: -p.invoke.index):
        tainted_at.update(dict.fromkeys(keys_of(source), source.invoke.index))
    keyed = [(p, list(keys_of(p))) for p in pairs if p.type != "fail"]

    def first_taint(keys: Iterable[Hashable]) -> float:
        return min((tainted_at[key] for key in keys if key in tainted_at), default=math.inf)

    spreading = True
    while spreading:
        spreading = False
        for p, keys in keyed:
            since = first_taint(keys)
            if since < _completed_at(p) and writes(p):
                since = max(int(since), p.invoke.index)
                for key in keys:
                    if since < tainted_at.get(key, math.inf):
                        tainted_at[key], spreading = since, True
    return [
        Pair(p.invoke) if since < _completed_at(p) else p
        for p, keys in keyed
        if p.invoke.index < (since := first_taint(keys))
    ]


def _completed_at(pair: Pair) -> float:
    """Return the history index by which an operation had taken effect, if it ever did."""
    return pair.done.index if pair.done is not None and pair.type == "ok" else math.inf
