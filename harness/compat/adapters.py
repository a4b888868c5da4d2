"""Functions and classes that keep the signatures of earlier releases.

`old_names.ADAPTERS` lists the old import paths that lead here.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal

import msgspec

from harness.checkers import linearizability
from harness.checkers.budget import Meter
from harness.checkers.replication.replies import AnsweredByReplica
from harness.checkers.verdict import Verdict
from harness.db import Database, Disturbance
from harness.environments.protocol import Environment
from harness.formats import exports
from harness.formats.exports import ExportedEvent
from harness.formats.text import decode_file_content
from harness.generators import AnyOf, Context, Generator, On, Step
from harness.history.compressed import read_decompressed
from harness.history.operations import History, Op, Pair
from harness.history.record import Plan, PlannedFault, Results, RunRecord
from harness.history.recorded import Recorded
from harness.judging.judge import judge as judge_recorded
from harness.models.base import Model
from harness.models.transactions import Transactions
from harness.nemesis import catalogue, selection
from harness.nemesis.protocol import Fault
from harness.nemesis.system import System
from harness.redis.client import replies
from harness.running.building import plan
from harness.running.resolution.resolving import complete_record, workload_of
from harness.spec import Spec

Kind = Literal["data", "fin", "rst"]  # the kinds of simulated TCP segments

# --- checking


class _MeterByKeyword(linearizability.Budget, frozen=True, kw_only=True):
    """Makes later fields keyword-only, so that `seconds` is the third positional argument."""

    meter: Meter | None = None
    steps: int | None = None


class Budget(_MeterByKeyword, frozen=True):
    """The resource limits of a linearizability check. The time limit `seconds` is per check."""

    seconds: float | None = None

    def __post_init__(self) -> None:
        if self.seconds is not None:
            msgspec.structs.force_setattr(self, "meter", Meter(self.seconds))


def check(
    history: History,
    model: Model,
    *,
    independent: bool = False,
    budget: linearizability.Budget | None = None,
    keep: Callable[[Pair], bool] | None = None,
    witnesses: int = 3,
    of_reads: bool = False,
    observe_differed: bool = False,
) -> Verdict:
    """Check whether a history is linearizable with respect to a model.

    Args:
        keep: A predicate that selects the operations to check; by default all are checked.
    """
    if keep is not None:
        kept = [op for pair in history.pairs() if keep(pair) for op in (pair.invoke, pair.done)]
        history = History(sorted((op for op in kept if op is not None), key=lambda op: op.index))
    if isinstance(budget, Budget):
        # a new `Budget` restarts the time limit
        budget = Budget(budget.configurations, budget.bytes, budget.seconds)
    return linearizability.check(
        history,
        model,
        independent=independent,
        budget=budget,
        witnesses=witnesses,
        of_reads=of_reads,
        observe_differed=observe_differed,
    )


class Linearizable(linearizability.Linearizable):
    """The linearizability checker, which also accepts a plain `History`."""

    def check(self, recorded: Recorded | History, /) -> Verdict:
        return super().check(_recorded(recorded))


class Demoted(AnsweredByReplica):
    """Finds operations that were meant for the primary but served by a replica.

    Unlike its base class, this checker also accepts a plain `History`.
    """

    def check(self, recorded: Recorded | History, /) -> Verdict:
        return super().check(_recorded(recorded))


def _recorded(given: Recorded | History) -> Recorded:
    return Recorded(given) if isinstance(given, History) else given


def judge(recorded: Recorded, record: RunRecord, warnings: Sequence[str] = ()) -> Results:
    """Check a recorded run with the checkers of the workload that `record` names."""
    record = complete_record(record)
    return judge_recorded(recorded, record, workload_of(record), warnings)


# --- faults


def chosen(
    text: str,
    target: Database,
    env: Environment,
    commands: Mapping[str, str] = catalogue.NO_COMMANDS,
) -> list[Fault]:
    """Return the faults in a `--nemesis` value that the target and environment support."""
    return selection.select_available_faults(
        text, catalogue.parse_nemesis_option(text, commands), target, env
    )


def draw_plan(
    spec: Spec, system: System[Any, Any], depends_on: frozenset[Disturbance] = frozenset()
) -> Plan:
    """Generate a random schedule of the faults that `spec.nemesis` names."""
    named = catalogue.parse_nemesis_option(spec.nemesis, spec.fault_commands)
    return plan.generate_plan(spec, system, named, depends_on)


def complete(
    given: Sequence[PlannedFault], spec: Spec, system: System[Any, Any], where: str = "the plan"
) -> Plan:
    """Validate a fault schedule, and choose the values that it omits at random."""
    kinds = {each.fault: catalogue.fault(each.fault, spec.fault_commands) for each in given}
    return plan.complete_plan(given, spec, system, kinds, where)


# --- models


class MultiRegister(Transactions):
    """A model of `size` registers, numbered from 0, that are accessed in transactions."""

    def __init__(self, size: int = 3) -> None:
        super().__init__(registers=range(size))


# --- files of histories


def read_text(path: Path) -> str:
    """Return the text of a file in UTF-8. Raises `HistoryError`."""
    return decode_file_content(path, read_decompressed(path))


def write_edn(history: Iterable[Op]) -> Iterator[str]:
    """Yield one line of EDN for each operation, with its name and value unchanged."""
    return exports.write_edn(_as_they_are(history))


def write_json(history: Iterable[Op]) -> Iterator[str]:
    """Yield one line of JSON for each operation, with its name and value unchanged."""
    return exports.write_json(_as_they_are(history))


def _as_they_are(history: Iterable[Op]) -> Iterator[ExportedEvent]:
    for op in history:
        yield ExportedEvent(op, op.type if isinstance(op.process, int) else "info", op.f, op.value)


# --- workloads


def number(reply: Any) -> int | None:
    """Return an integer reply unchanged, or parse a decimal string. Return None for nil."""
    return reply if type(reply) is int else replies.number("GET", reply)


class Reserve(msgspec.Struct, frozen=True):
    """A generator that reserves workers for other generators, like Jepsen's `reserve`.

    The first `counts[0]` workers run `parts[0]`, the next `counts[1]` workers run `parts[1]`, and
    so on. The remaining workers run `rest`.
    """

    counts: tuple[int, ...]
    parts: tuple[Generator, ...]
    rest: Generator

    def next(self, ctx: Context, /) -> Step:
        """Assign the workers in `ctx` to their generators, and delegate to those generators."""
        workers = [1 << w for w in range(ctx.workers.bit_length()) if ctx.workers >> w & 1]
        parts: list[Generator] = []
        for count, part in zip(self.counts, self.parts, strict=True):
            parts.append(On(sum(workers[:count]), part))
            workers = workers[count:]
        return AnyOf((*parts, On(sum(workers), self.rest))).next(ctx)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self
