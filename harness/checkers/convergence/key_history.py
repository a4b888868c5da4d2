"""The operations of one set, counter or queue, and the result of checking them."""

from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, NamedTuple

from harness.history.columns import freeze
from harness.history.operations import Pair
from harness.wording.sentences import format_value


class Call(NamedTuple):
    """An add or a read.

    Attributes:
        value: The argument of an add, or the result of a read; without the key.
        start: The position of the invocation in the history.
        end: The position of the completion; infinite unless the operation was acknowledged.
    """

    pair: Pair
    value: Any
    start: int
    end: float

    @property
    def ok(self) -> bool:
        return self.pair.type == "ok"

    @property
    def failed(self) -> bool:
        return self.pair.type == "fail"


@dataclass
class KeyHistory:
    """The operations on one set or counter, each list in the order of invocation.

    Attributes:
        reads: The reads that returned a value, including the final reads.
        marked: Whether the history file marks its final reads. If not, `final` is the last read.
        indeterminate_reads: The number of reads with unknown outcome, which matter for a queue.
    """

    key: Hashable
    marked: bool
    adds: list[Call] = field(default_factory=list)
    reads: list[Call] = field(default_factory=list)
    final: list[Call] = field(default_factory=list)
    indeterminate_reads: int = 0

    @cached_property
    def last_add(self) -> float:
        """The position of the last acknowledgement or invocation of an add that did not fail."""
        return max((a.end if a.ok else a.start for a in self.adds if not a.failed), default=-1)

    def concurrent_with_last(self) -> list[Call]:
        """Return the reads that could equally be final, in a history without marked final reads.

        These reads overlap the last read, and began after the last add.
        """
        if self.marked or not self.final:
            return []
        last = self.final[0]
        return [r for r in self.reads[:-1] if r.start > self.last_add and r.end > last.start]


class ConvergenceViolation(NamedTuple):
    """The data of a violation, from which its message and counterexample are built.

    Attributes:
        id: The type of the violation; see `harness.violations`.
        wrong: The read whose result is wrong.
        first: The operation that the result contradicts.
        elements: The affected elements of a set.
        context: Further operations of the counterexample.
        fields: Further fields for the message templates of the violation type.
    """

    id: str
    wrong: Call
    first: Call | None = None
    elements: Sequence[Hashable] = ()
    context: Sequence[Call] = ()
    fields: Mapping[str, Any] = {}


@dataclass
class KeyResult:
    """The result of checking one set or counter.

    Attributes:
        undecided: Why the object is not known to have converged; empty if it is.
        counts: Numbers for the evidence. `confirmed` counts the adds that final reads include.
    """

    violations: list[ConvergenceViolation] = field(default_factory=list)
    undecided: str = ""
    counts: Counter[str] = field(default_factory=Counter)


def unsupported(pair: Pair, why: str) -> ValueError:
    """Return the error for an operation that the model does not support."""
    return ValueError(
        f"operation {pair.invoke.index}, {pair.invoke.f} {format_value(freeze(pair.value))}: {why}"
    )
