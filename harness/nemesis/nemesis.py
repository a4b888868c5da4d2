"""Injects and heals faults, and reports their effects."""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Any

from harness.environments.file_copies import DamageLog
from harness.environments.protocol import runs_models
from harness.environments.real import gateway_of
from harness.errors import EnvironmentFailed, error_reason
from harness.history import events
from harness.history.events import FaultBegan, FaultEnded
from harness.history.faults import HEALED_IMMEDIATELY
from harness.history.operations import Op
from harness.nemesis.background import BackgroundInjection
from harness.nemesis.definition import Injection, declared_facts
from harness.nemesis.in_memory import InMemoryFault
from harness.nemesis.partition import Partition
from harness.nemesis.protocol import Effect, Fault, Injected, NoPrimary, Skipped
from harness.nemesis.system import System
from harness.points import sometimes

# Long enough for a node to start and load its data; a fault that takes longer has failed.
FAULT_TIMEOUT_S = 30.0
# How long a fault on a primary waits for an election, and the interval between its attempts.
ELECTION_WAIT_S, INJECT_RETRY_INTERVAL_S = 3.0, 0.05
# A partition or pause that waited for an election must then last this long to count as effective.
MIN_DELAYED_FAULT_S = 0.05


class Nemesis:
    """Executes the operations `start-FAULT` and `stop-FAULT`, alongside the clients.

    It is the interpreter's last worker. The completions are always `info`, because a fault
    guarantees nothing. The value records what was done or measured. Faults are identified by
    number, so that several of one kind may overlap.

    Attributes:
        last_error: Why the most recent failed injection or healing failed.
        damage: The files that power failures have damaged.
        before_injection: Called with a fault's number just before the fault is injected.
    """

    def __init__(
        self, faults: Sequence[Fault], system: System[Any, Any], election_s: float = ELECTION_WAIT_S
    ) -> None:
        """`election_s` limits how long a fault waits for a primary, which delays all later
        faults."""
        self._election_s = election_s
        self._faults = {f.name: f for f in faults}
        self._system = system
        self.last_error = ""
        self.damage = DamageLog()
        self.before_injection: Callable[[int], None] = lambda number: None
        self._injected: dict[int, tuple[str, Injected]] = {}
        # The last fault on each resource, even if healed: any restart may load it from a file.
        self._in_memory: dict[str, InMemoryFault] = {}
        self._too_short_until: dict[int, float] = {}  # event loop times, by fault number

    def add(self, fault: Fault) -> None:
        """Register a kind of fault that is requested while the run is in progress."""
        self._faults.setdefault(fault.name, fault)

    async def invoke(self, op: Op, /) -> Op:
        found = events.fault_of(op)
        assert found is not None, op.f
        kind, name = found
        number, arguments = events.fault_arguments(op)
        timeout_s = getattr(self._faults.get(name), "step_timeout_s", FAULT_TIMEOUT_S)
        waited = await self._wait_for_background_injections(name)
        try:
            async with asyncio.timeout(timeout_s):
                what = await (
                    self._start_fault(name, number, arguments, waited)
                    if kind is FaultBegan
                    else self._heal_fault(name, number)
                )
        except (EnvironmentFailed, OSError, TimeoutError) as e:
            self.last_error = error_reason(e)[:1000]
            is_quote = name in self._faults and self._faults[name].traits.requested
            return op.completed("info", error=self.last_error[: None if is_quote else 300])
        await self.follow_restarts()
        return op.completed("info", value=events.encode_completion(what))

    async def _wait_for_background_injections(self, name: str) -> int:
        """Wait for the injections that a step of a fault must not overlap; return the ns waited."""
        pending = [e for _, e in self._injected.values() if isinstance(e, BackgroundInjection)]
        if not pending or name not in self._faults:
            return 0
        began = self._system.env.now()
        for each in pending:
            await each.wait_if_conflicting(self._faults[name])
        return int(self._system.env.now() - began)

    async def follow_restarts(self) -> None:
        """Clear restarted servers of earlier faults, and notify the environment."""
        await self._follow_in_memory_faults()
        await gateway_of(self._system.env).after_restarts()

    async def _follow_in_memory_faults(self) -> None:
        for fault in list(self._in_memory.values()):
            with contextlib.suppress(EnvironmentFailed):  # the next call retries
                await fault.follow_restart()

    def faults_left_behind(self) -> list[str]:
        """Return the faults that a restarted server is known to have loaded, and still has."""
        return [name for name, fault in self._in_memory.items() if fault.is_left_behind]

    async def _start_fault(
        self, name: str, number: int, arguments: dict[str, Any], waited_before: int
    ) -> FaultBegan:
        await self._follow_in_memory_faults()  # a supervisor may have restarted a server
        self._system.injections += 1
        self.before_injection(number)
        try:
            injected, waited = await self._inject_after_election(name, arguments)
        except Skipped as e:
            self._system.injections -= 1
            sometimes("a fault did not fit the state of the system")
            return FaultBegan(fault=name, number=number, skipped=str(e))
        if self._injected:
            _mark_overlap(self._system, len(self._injected) + 1)
        self._injected[number] = name, injected
        if isinstance(injected, Injection) and injected.damaged is not None:
            self.damage.add(number, injected.damaged)
        if isinstance(injected, InMemoryFault):
            self._in_memory[injected.resource] = injected
        # The wait can use up a fault's duration. A real partition that is healed immediately may
        # still hold a heartbeat, which tests nothing. A model's seed must keep its history.
        fault = self._faults[name]
        needs_time = isinstance(fault, Partition) or declared_facts(fault).has("paused")
        if waited and needs_time and not runs_models(self._system.env):
            self._too_short_until[number] = asyncio.get_running_loop().time() + MIN_DELAYED_FAULT_S
        return FaultBegan(
            fault=name,
            number=number,
            did=injected.did,
            waited=waited_before + waited,
            postponed=waited_before,
        )

    async def _inject_after_election(
        self, name: str, arguments: dict[str, Any]
    ) -> tuple[Injected, int]:
        """Inject a fault, first waiting for an election if it needs a primary and none is known.

        Returns the injection and the time waited, in ns.
        """
        loop = asyncio.get_running_loop()
        began, waited = loop.time(), 0.0
        while True:
            try:
                return await self._faults[name].inject(self._system, arguments), int(waited * 1e9)
            except NoPrimary:
                if loop.time() >= began + self._election_s:
                    raise
            sometimes("a fault waited for an election")
            await asyncio.sleep(INJECT_RETRY_INTERVAL_S)
            waited = loop.time() - began

    async def _heal_fault(self, name: str, number: int) -> FaultEnded:
        if number not in self._injected:
            return FaultEnded(fault=name, number=number)
        healed_at = asyncio.get_running_loop().time()
        effect = await self._injected[number][1].heal()
        # Remove the fault only after it has healed, so that a failed attempt can be retried.
        del self._injected[number]
        pending, self._system.after_healing = self._system.after_healing, []
        for finish in pending:
            with contextlib.suppress(EnvironmentFailed):  # the final recovery restarts processes
                await finish()
        if healed_at < self._too_short_until.pop(number, healed_at):
            effect = Effect(False, {**effect.measured, HEALED_IMMEDIATELY: True})
        return FaultEnded(
            fault=name, number=number, effective=effect.effective, effect=effect.measured
        )

    def faults_to_heal(self) -> list[FaultEnded]:
        """Return an end event for each active fault, in the order in which to heal them."""
        ranked = sorted(
            self._injected.items(), key=lambda item: self._faults[item[1][0]].traits.layer
        )
        return [FaultEnded(fault=name, number=number) for number, (name, _) in ranked]

    async def close(self) -> None:
        return None


def _mark_overlap(system: System[Any, Any], count: int) -> None:
    """Record which combinations of faults are active, for the report of test coverage."""
    sometimes("a fault began while another one lasted")
    if count > 2:
        sometimes("three faults lasted at once")
    if len(system.down) > 1:
        sometimes("several processes were down at once")
    if system.down and system.grudges:
        sometimes("a process was down while links were cut")
    if system.paused and system.grudges:
        sometimes("a process was paused while links were cut")
    if system.wiped and len(system.down) > 1:
        sometimes("a process was down while another one had lost its disk")
