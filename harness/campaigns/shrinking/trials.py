"""Trials of `shrink`: is the violation still there in a part of a run?"""

from __future__ import annotations

import shutil
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec

from harness import pipeline
from harness.errors import HarnessError, UsageError
from harness.history.events import Compared, Digests
from harness.history.operations import Pair
from harness.history.record import Plan, PlannedFault, PlannedOperation
from harness.history.sentences import counted
from harness.hunting import hunting_of
from harness.judging.violations import Violation, violations
from harness.pipeline import Judged
from harness.results import Run
from harness.running.progress import Notify
from harness.spec import Spec

CPU_S = 50.0  # after which nothing more is tried
LEAST, LEAST_UNTOLD = 4, 64  # operations to begin with, the second if no key is known to matter


class Part(msgspec.Struct, frozen=True):
    """A part of a run: what it does. `operations`: of the clients until the time limit; None: those
    that the workload draws."""

    spec: Spec
    faults: tuple[PlannedFault, ...]
    operations: tuple[PlannedOperation, ...] | None

    @property
    def plan(self) -> Plan:
        return Plan(faults=self.faults, operations=self.operations)


class Ranked(msgspec.Struct, frozen=True):
    """The operations of a run in which the violation was, the most relevant first. `least`: how
    many of them may suffice. `end_s`: when it was complete; None: the end of the run shows it."""

    operations: Sequence[PlannedOperation]
    least: int
    end_s: float | None


def proving(judged: Judged) -> list[Violation]:
    """Return the violations of a run, the worst first, without those of claims that the target
    breaks by design under its faults and with its settings."""
    spec, faults = judged.record.spec, judged.record.faults
    hunting = hunting_of(spec.target)
    found = violations(judged.results, judged.recorded)
    return [each for each in found if not hunting.breaks(each.claim, faults, spec.options)]


class Trials:
    """Runs parts of a run, and looks for a violation of a claim, of the same type. Each part is run
    once. `by_design`: the violation may be one that the target has by design."""

    def __init__(self, wanted: Violation, say: Notify, *, by_design: bool = False) -> None:
        self.count = 0
        self._wanted = wanted.claim, wanted.id, wanted.cause
        self._by_design = by_design
        self._say = say
        self._folder = Path(tempfile.mkdtemp(prefix="harness-shrink-"))
        self._until = time.process_time() + CPU_S
        self._known: dict[bytes, Ranked | None] = {}

    def close(self) -> None:
        shutil.rmtree(self._folder, ignore_errors=True)

    def fails(self, part: Part) -> bool:
        """Return whether the violation is in a part; False when the time is up."""
        return self.ranked(part) is not None

    def ranked(self, part: Part) -> Ranked | None:
        """Return the operations of a part that fails, None if it does not, or the time is up."""
        name = msgspec.msgpack.encode(part)
        if name not in self._known:
            if time.process_time() > self._until:
                return None
            self._known[name] = self._run(part)
        return self._known[name]

    def _run(self, part: Part) -> Ranked | None:
        self.count += 1
        operations = "all operations"
        if part.operations is not None:
            operations = counted(len(part.operations), "operation")
        self._say(
            f"minimizing, attempt {self.count}: {counted(len(part.faults), 'fault')}, "
            f"{counted(part.spec.concurrency, 'client')}, {operations}"
        )
        folder = Run(self._folder / str(self.count))
        try:
            pipeline.execute(part.spec, folder, plan=part.plan)
            judged = pipeline.judge(folder)
        except HarnessError:  # as when it does not settle, or a fault needs a node that is gone
            return None
        finally:
            shutil.rmtree(folder.path, ignore_errors=True)
        found = violations(judged.results, judged.recorded) if self._by_design else proving(judged)
        for each in found:
            if (each.claim, each.id, each.cause) == self._wanted:
                return ranked(judged, each)
        return None


def ranked(judged: Judged, violation: Violation) -> Ranked:
    """Return the operations of a run up to a violation: first those that show it; then the others
    on their keys, the nearest first; then the rest, so that the first ones of them are spread
    evenly, as with a lower rate."""
    recorded, keys_of = judged.recorded, judged.workload.keys_of
    final, clients = recorded.final_index, judged.record.spec.concurrency
    shows = [recorded.by_index[each.index] for each in violation.operations]
    keys = {key for pair in shows for key in keys_of(pair.invoke)} or _differing(judged)
    times = [pair.invoke.time for pair in shows] or [recorded.ended_at]
    drawn = [p for p in recorded.pairs if final is None or p.invoke.index < final]
    end = None
    if shows and all(final is None or pair.invoke.index < final for pair in shows):
        end = max((pair.done or pair.invoke).time for pair in shows)
        drawn = [pair for pair in drawn if pair.invoke.time <= end]
    showing = {pair.invoke.index for pair in shows}

    def place(numbered: tuple[int, Pair]) -> tuple[int, int]:
        number, pair = numbered
        if pair.invoke.index in showing:
            return 0, number
        if keys.intersection(keys_of(pair.invoke)):
            return 1, min(abs(pair.invoke.time - time) for time in times)
        return 2, int(f"{number:032b}"[::-1], 2)

    return Ranked(
        operations=[_planned(pair, clients) for _, pair in sorted(enumerate(drawn), key=place)],
        least=max(LEAST, len(showing)) if keys else LEAST_UNTOLD,
        end_s=None if end is None else end / 1e9,
    )


def _differing(judged: Judged) -> set[str]:
    """Return keys that nodes had otherwise than their primary, or than the log, in the end."""
    events = judged.recorded.events
    found = {each.key for event in events.of(Compared) for each in event.what.differences}
    return found | {each.key for event in events.of(Digests) for each in event.what.keys}


def _planned(pair: Pair, clients: int) -> PlannedOperation:
    """Return an operation as that of a plan. A client that crashed got another process."""
    its = pair.invoke
    assert isinstance(its.process, int)
    return PlannedOperation(
        at_s=its.time / 1e9, client=its.process % clients, f=its.f, value=its.value, node=its.node,
        how=its.how,
    )  # fmt: skip


def repeatable(run: Run) -> Judged:
    """Return a run, judged again. Raises `UsageError` if it was not simulated."""
    if not run.read_record().environment.simulated:
        raise UsageError(
            f"cannot minimize {run.path}: only simulated runs (--env simulated) can be minimized"
        )
    return pipeline.judge_again(run)
