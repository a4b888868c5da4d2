"""The tree of replication histories, in which each epoch continues its parent up to an offset.

    n1  SET a 1   SET b 1 | SET c 1      the epoch of the old primary
    n2                    | SET d 1      its child, whose fork excludes SET c 1

The epochs come from the polls of the nodes (`polled_lineage`), or from the positions that the
recorder of an application measures around each write.
"""

import math
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from harness.history.event_types.epochs import Epoch

WHOLE: Final = math.inf  # an offset beyond every write of an epoch


class Fork(NamedTuple):
    """The last offset of its parent that an epoch contains; None if that is not known."""

    parent: int
    offset: float | None


class EpochTree[E: Epoch]:
    """Epochs and their forks. An epoch's number is its index in `epochs`.

    Attributes:
        forks: By the number of the child. An epoch without a fork inherited no recorded write.
        counted: The epochs in which the count of snapshots takes the place of offsets.
    """

    def __init__(self, epochs: Sequence[E]) -> None:
        self.epochs = epochs
        self.forks: dict[int, Fork] = {}
        self.counted: set[int] = set()

    def path(self, number: int) -> Iterator[Fork]:
        """Yield an epoch and its ancestors, each with the last offset that the epoch contains."""
        fork, seen = Fork(number, WHOLE), set[int]()
        while fork.parent not in seen:  # a faulty server can report a cycle
            seen.add(fork.parent)
            own = self.forks.get(fork.parent, fork)
            # A replica adopts a new id before it catches up, so it may lack even older writes.
            if (
                fork.offset is not None
                and own.offset is not None
                and fork.offset < own.offset < WHOLE
                and self.counted.isdisjoint((fork.parent, own.parent))
            ):
                fork = Fork(own.parent, fork.offset)
            else:
                yield fork
                fork = own

    def line(self, number: int) -> list[int]:
        """Return an epoch's ancestors, beginning with its root, and then the epoch itself."""
        line = [number]
        while (fork := self.forks.get(line[-1])) is not None and fork.parent not in line:
            line.append(fork.parent)
        return line[::-1]
