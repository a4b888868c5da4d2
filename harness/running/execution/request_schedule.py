"""Executes a fault plan that has requested failovers, at the provider's pace."""

import asyncio
from typing import Final

from msgspec.structs import replace

from harness.errors import EnvironmentFailed
from harness.generators import NANOS, Context, Generator, Later, Step
from harness.history import events
from harness.history.operations import Op
from harness.history.record import PlannedFault
from harness.nemesis.requested_failover import request_timeout_s
from harness.nemesis.schedule import schedule_faults
from harness.running.building.request_plan import traffic_before_s
from harness.running.context import RunContext
from harness.running.events import PhaseBegan

POLL_NS: Final = NANOS // 10
MAX_DELAY_NS: Final = 30 * NANOS  # for a request that is due while the database is not serving


class RequestSchedule:
    """The nemesis's generator. It ignores the time limit, and ends at the first failed request.

    Unlike most generators it is mutable, because it follows a concurrent wait for the replicas.

    Args:
        phase: The phase in which the clients run.

    Attributes:
        has_requested: Whether a request has begun.
        has_failed: Whether a request was skipped, refused or without effect.
        ended_at: When the plan ended, in the history's time.
    """

    def __init__(self, run: RunContext, phase: str) -> None:
        self._run, self._phase = run, phase
        self._plan = schedule_faults(run.parts.plan.faults)
        self._names = run.spec.requested_failovers
        self._pause: asyncio.Task[None] | None = None
        self._due_at: int | None = None
        self.has_requested = self.has_failed = False
        self.ended_at: int | None = None

    def next(self, ctx: Context, /) -> Step:
        request = self._next_request()
        if request is not None and self.has_requested:
            if self._pause is None:
                self._pause = asyncio.create_task(self._await_replicas(request))
                self._run.undo.callback(self._pause.cancel)
            if not self._pause.done():
                return Later(ctx.time + POLL_NS, True), self
            self._pause.result()
        if (step := self._plan.next(ctx)) is None:
            self.ended_at = self.ended_at or self._run.now()
            return None
        if request is not None and isinstance(step[0], Op):
            if self._postpones(ctx.time):
                return Later(ctx.time + POLL_NS, True), self
            self.has_requested, self._pause, self._due_at = True, None, None
            timeout_s = request_timeout_s(request.arguments)
            self._run.tell(f"{request.fault}: waiting up to {timeout_s:g} s for a new primary")
            self._run.emit(PhaseBegan(self._phase, "waiting for a new primary", timeout_s))
        self._plan = step[1]
        return step[0], self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        self._plan = self._plan.update(ctx, op)
        found = events.fault_of(op)
        if op.type == "invoke" or found is None or found[1] not in self._names:
            return self
        if op.error is not None or events.was_skipped(op):
            self._give_up()
        elif found[0] is events.FaultBegan:
            return self
        elif not op.value.get("effective"):
            self._give_up()
        self._run.begin(self._phase)
        return self

    def _next_request(self) -> PlannedFault | None:
        """Return the request that the next step begins, if it begins one."""
        plan = self._plan
        begun = [plan.faults[step.number] for step in plan.steps[:1] if step.begins]
        return begun[0] if begun and begun[0].fault in self._names else None

    def _postpones(self, now: int) -> bool:
        """Return whether a due request must wait. Cancels it if the clients never succeed."""
        run, self._due_at = self._run, self._due_at or now
        # The operations of other processes reach the history only later.
        lacks_traffic = run.spec.supports_overtime and not run.recorder.any_succeeded
        if now < self._due_at + MAX_DELAY_NS:
            shards = () if run.target.leaderless else run.target.topology().shards
            return lacks_traffic or any(shard.slots and not shard.primary for shard in shards)
        if lacks_traffic:
            run.tell("no failover is requested, because no operation has succeeded")
            self._give_up()
        return lacks_traffic

    def _give_up(self) -> None:
        """Drop the faults that have not begun."""
        self.has_failed, plan = True, self._plan
        self._plan = replace(plan, steps=tuple(s for s in plan.steps if s.number in plan.began))

    async def _await_replicas(self, request: PlannedFault) -> None:
        """Delay a further request, which a provider refuses until it has replaced the old node."""
        run, timeout_s = self._run, request_timeout_s(request.arguments)
        run.emit(PhaseBegan(self._phase, "waiting for the replicas", timeout_s))
        try:
            if run.redundancy is None:
                await run.target.settle(timeout_s)
            elif not await run.redundancy.wait(timeout_s):
                raise EnvironmentFailed(f"redundancy was not restored within {timeout_s:g} s")
        except EnvironmentFailed as e:
            run.tell(f"{request.fault} is not requested again: {e}")
            self._give_up()
        run.begin(self._phase)
        await asyncio.sleep(0 if self.has_failed else traffic_before_s(run.spec))
