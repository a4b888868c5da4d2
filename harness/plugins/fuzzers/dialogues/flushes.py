"""Models how a FLUSHALL in one multi-connection scenario may delete the keys of the others."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from harness.account.promotions import terms_of_primaries
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.plugins.fuzzers.dialogues.actions import FLUSHES, UNKNOWN, Action
from harness.plugins.fuzzers.dialogues.history import Step, Transcript, steps_of, transcript_of


class Flush(NamedTuple):
    """A FLUSHALL or FLUSHDB that a scenario sent.

    Attributes:
        by: The invocation index of the scenario's operation.
        sent: The earliest time at which the flush was sent, in ns.
        answered: The latest time at which its reply arrived; None without a reply.
        node: The node that the flush was sent to, if known.
    """

    by: int
    sent: int
    answered: int | None = None
    node: str | None = None


class Flushes:
    """All FLUSHALL and FLUSHDB commands of a run.

    A scenario's start is known only to lie between its invocation and its completion minus its
    duration. Each bound is chosen to permit the most behaviours, which avoids false positives.
    """

    def __init__(self, recorded: Recorded) -> None:
        self._flushes = [flush for pair in recorded.pairs for flush in _flushes_in_scenario(pair)]
        self._terms = terms_of_primaries(recorded) if self._flushes else []

    def overlapping(self, pair: Pair, transcript: Transcript) -> list[Action]:
        """Return the flushes of other scenarios that may have deleted the keys of `pair`.

        Their times are converted to µs since the start of the scenario `pair`. A flush without a
        reply may take effect at any later time, but only while its node is the primary.
        """
        assert pair.done is not None
        earliest_start, end = pair.invoke.time, pair.done.time
        latest_start = end - transcript.took * 1000
        nodes: set[str | None] = {None, *transcript.nodes.values()}
        nodes.update(node for since, _, node in self._terms if earliest_start <= since <= end)
        return [
            Action(
                "do",
                -1,
                (each.sent - latest_start) // 1000 - 1,
                None if each.answered is None else (each.answered - earliest_start) // 1000 + 2,
                ((FLUSHES[0],),),
                (UNKNOWN,),
            )
            for each in self._flushes
            if each.by != pair.invoke.index and each.sent <= end
            if (
                each.node in nodes or transcript.several
                if each.answered is None
                else each.answered >= earliest_start
            )
        ]


def _flushes_in_scenario(pair: Pair) -> Iterator[Flush]:
    steps = [] if pair.type == "fail" else steps_of(pair.invoke.value)
    for at in (at for at, step in enumerate(steps) if step.commands and step.name in FLUSHES):
        if pair.type != "ok" or pair.done is None:
            yield Flush(pair.invoke.index, pair.invoke.time)
            continue
        transcript = transcript_of(pair.value)
        # A flush that is queued in a transaction runs at EXEC, so use the times of the EXEC.
        step_result = transcript.heard[
            next(n for n in range(at, len(steps)) if not _is_queued(steps, n))
        ]
        if step_result is not None:
            latest_start = pair.done.time - transcript.took * 1000
            yield Flush(
                pair.invoke.index,
                pair.invoke.time + step_result.sent * 1000,
                None
                if step_result.answered is None
                else latest_start + step_result.answered * 1000,
                transcript.nodes[steps[at].line],
            )


def _is_queued(steps: Sequence[Step], at: int) -> bool:
    """Return whether a step is between MULTI and EXEC."""
    own = (s.name for s in reversed(steps[: at + 1]) if s.line == steps[at].line)
    return next((name for name in own if name in ("MULTI", "EXEC", "DISCARD")), "") == "MULTI"
