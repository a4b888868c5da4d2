"""Plans the faults with which overtime provokes the failover that `--gate fails-over` needs.

The default faults of a short run may all end before a failover, and the gate would be unknown for a
healthy database. Only the user's kinds of fault and their fixed arguments are used.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from itertools import pairwise
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.account.faults import is_automatic_failover
from harness.checkers.health.failover import OVERDUE_FACTOR
from harness.history import events
from harness.history.event_types.elections import FailoverTiming
from harness.history.fault_timeline import FaultSpan
from harness.history.faults import FaultFacts
from harness.history.operations import Op
from harness.nemesis.definition import declared_facts
from harness.nemesis.protocol import Arguments, DrawContext, Fault
from harness.running.building.fault_arguments import plan_arguments
from harness.running.context import RunContext
from harness.running.execution.record import watches_failovers

MAX_ATTEMPTS: Final = 2  # the second also outlasts the retry after a failed election
MAX_SAMPLES: Final = 50  # random arguments of one kind, among which a primary's are sought


class Attempt(NamedTuple):
    """A fault on a primary, and how long the period before it and the fault itself last."""

    fault: Fault
    arguments: Arguments
    rest_s: float
    hold_s: float


def needs_failover(run: RunContext) -> bool:
    """Return whether a run may add faults to reach a failover. A written plan stays as it is."""
    spec = run.spec
    is_generated = spec.plan is None and spec.nemesis != "none" and not spec.requested_failovers
    is_wanted = "fails-over" in spec.gate and spec.supports_overtime
    return is_wanted and is_generated and watches_failovers(run)


class FailoverGoal:
    """Follows whether a primary was replaced during a fault, as the check `fails-over` requires."""

    def __init__(self, run: RunContext) -> None:
        self._run = run
        self._facts = {fault.name: declared_facts(fault) for fault in run.faults}
        self._faults: dict[int, FaultSpan] = {}  # by number, from the invocations so far

    def update(self, op: Op) -> None:
        if op.type != "invoke" or (found := events.fault_of(op)) is None:
            return
        number, _ = events.fault_arguments(op)
        event, kind = found
        if event is events.FaultBegan:
            facts = self._facts.get(kind, FaultFacts())
            span = FaultSpan(fault=kind, facts=facts, began=op.time, injected=op.time)
            self._faults[number] = span
        elif number in self._faults:
            self._faults[number] = replace(self._faults[number], healing=op.time)

    @property
    def is_reached(self) -> bool:
        terms: dict[str, list[tuple[int, str]]] = {}
        for time, shard, node in self._run.primaries.changes:
            if node is not None:
                terms.setdefault(shard, []).append((time, node))
        changes = (pair for own in terms.values() for pair in pairwise(own))
        times = (time for (_, old), (time, new) in changes if old != new)
        return any(is_automatic_failover(time, self._faults.values()) for time in times)

    def attempts(self, rng: random.Random) -> Iterator[Attempt]:
        """Yield ever longer faults until the goal is reached; none if no fault can reach it."""
        timing, chosen = self._timing(), next(self._faults_on_a_primary(rng), None)
        if timing is None or chosen is None:
            return
        may_be_passive = any(declared_facts(each).has("paused") for each in self._run.faults)
        for number in range(MAX_ATTEMPTS):
            if self.is_reached:
                return
            # The rest lets the replicas catch up, and a paused monitor become active again.
            rest_ms = timing.expected_ms + (timing.cooldown_ms if number and may_be_passive else 0)
            hold_ms = OVERDUE_FACTOR * timing.expected_ms + number * timing.retry_ms
            yield Attempt(*chosen, rest_s=rest_ms / 1000, hold_s=hold_ms / 1000)

    def _timing(self) -> FailoverTiming | None:
        target = self._run.target
        policies = map(target.failover_policy, target.topology().shards)
        return next((each.timing for each in policies if each is not None), None)

    def _faults_on_a_primary(self, rng: random.Random) -> Iterator[tuple[Fault, Arguments]]:
        run = self._run
        for fault in run.faults:
            if not declared_facts(fault).has("down", "paused", "network-partition"):
                continue
            for _ in range(MAX_SAMPLES):
                context = DrawContext(rng=rng, together=[fault])
                arguments = plan_arguments(fault, run.spec, context, run.parts.system)
                victim = str(arguments.get("victim", arguments.get("kind")))
                if victim.startswith("primary") or run.target.topology().is_primary(victim):
                    yield fault, arguments
