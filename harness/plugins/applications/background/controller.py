"""Injects and heals the faults of a running database on request, rather than by a plan."""

import asyncio
from collections.abc import Coroutine, Mapping
from dataclasses import replace
from typing import Any

import msgspec

from harness.environments.protocol import ServesApplications
from harness.errors import EnvironmentFailed, HarnessError, UsageError
from harness.history.events import FaultBegan, FaultEnded, encode_invocation, was_skipped
from harness.history.operations import NEMESIS, Op
from harness.history.record import Plan, PlannedFault
from harness.host import Address
from harness.inputs.addresses import format_server_addresses
from harness.nemesis.nemesis import ELECTION_WAIT_S, INJECT_RETRY_INTERVAL_S
from harness.nemesis.protocol import Arguments, Fault, NoPrimary, Skipped
from harness.plugins.applications.background import unrecorded
from harness.plugins.applications.background.fault_syntax import parse_fault
from harness.plugins.applications.proxy.faults import ProxiesApplications, reset_dead_connections
from harness.plugins.applications.running.phases import RecordingWorkload
from harness.printing import echo
from harness.random_streams import stream
from harness.running.building.plan import MIN_FAULT_S
from harness.running.context import RunContext
from harness.running.execution.compatibility import compatibility_of, describe_need
from harness.running.execution.record import build_run_record
from harness.running.healing import watch_redundancy
from harness.spec import NONE

# limits the wait for the database to settle after a heal
SETTLE_S = 60.0
NO_MATCH_WARNING = (
    "the fault matched no command, so it had no effect. Check `command`, `key` and `victim`: a "
    "library may send another command than its method's name suggests, as redis-py's incr() sends "
    "INCRBY. command=@write selects all writes"
)


class ActiveFault(msgspec.Struct, kw_only=True):
    """A fault that has been injected and not yet healed.

    Attributes:
        number: Identifies the fault in a request to heal it.
        did: What the injection did.
        for_s: The time after which it is healed automatically, if any.
    """

    number: int
    fault: str
    did: dict[str, Any]
    for_s: float | None = None


class HealedFault(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The result of healing a fault.

    Attributes:
        effective: Whether the fault had an effect.
        effect: The measurements of its effect.
        warning: A likely mistake in the fault's arguments, if any.
    """

    number: int
    fault: str
    effective: bool
    effect: dict[str, Any]
    warning: str | None = None


class Node(msgspec.Struct, kw_only=True):
    """The status of one process of the database.

    Attributes:
        role: `primary` or `replica`; None for a process that stores no data, such as a Sentinel,
            and in a database without a leader.
    """

    address: str
    role: str | None
    state: str


class Status(msgspec.Struct, kw_only=True):
    """The status of a running database.

    Attributes:
        variables: The environment variables by which client programs find the database.
    """

    target: str
    version: str
    nodes: dict[str, Node]
    variables: dict[str, str]
    faults: list[ActiveFault]


class Routing(msgspec.Struct, kw_only=True):
    """The primaries and addresses that clients use. Unlike `Status`, it needs no node queries.

    Attributes:
        primaries: The primary of each shard; None while none is known.
        addresses: The client address of each process.
    """

    primaries: dict[str, str | None]
    addresses: dict[str, Address]


def _report_abandoned_step(step: asyncio.Task[Any]) -> None:
    """Print the error of a step whose request was cancelled. A failed heal can be repeated."""
    if not step.cancelled() and (error := step.exception()) is not None:
        echo(f"a fault could not be injected or healed: {error}", err=True)


class FaultController:
    """Carries out the requests to a running database. Its methods raise `HarnessError`."""

    def __init__(self, run: RunContext, *, always_settle: bool = False) -> None:
        """Create a controller with no active faults.

        Args:
            always_settle: Whether to wait for all nodes after each heal, even if other faults are
                still active.
        """
        self._run, self._always_settle = run, always_settle
        self._lock = asyncio.Lock()  # the history cannot hold overlapping nemesis operations
        self._steps: set[asyncio.Task[Any]] = set()
        self._active: dict[int, ActiveFault] = {}
        self._healed: dict[int, HealedFault] = {}
        self._timers: dict[int, asyncio.Task[None]] = {}
        # the faults requested so far, in the format of a run's fault plan
        self._planned: list[PlannedFault] = []

    def routing(self) -> Routing:
        env, shards = self._run.env, self._run.target.topology().shards
        return Routing(
            primaries={shard.name: shard.primary for shard in shards},
            addresses={process: self._address(process) for process in env.processes},
        )

    def _address(self, process: str) -> Address:
        env = self._run.env
        if isinstance(env, ServesApplications):
            return env.public_address(process)
        return env.address(process, seen_from=env.client_hosts[0])

    async def status(self) -> Status:
        run = self._run
        primaries = run.target.topology().primaries
        nodes = {
            process: Node(
                address=format_server_addresses([self._address(process)]),
                role="primary"
                if process in primaries
                else "replica"
                if process in run.env.nodes and not run.target.leaderless
                else None,
                state=await run.env.state(process),
            )
            for process in run.env.processes
        }
        return Status(
            target=run.spec.database.name if run.spec.database else run.spec.target,
            version=run.target.describe().version,
            nodes=nodes,
            variables=self._variables(),
            faults=[*self._active.values()],
        )

    def _variables(self) -> dict[str, str]:
        workload = self._run.workload
        if isinstance(workload, RecordingWorkload):
            return workload.variables(self._run)
        return unrecorded.variables(self._run)

    async def inject(self, text: str, given: Mapping[str, Any], for_s: float | None) -> ActiveFault:
        """Inject a fault.

        Args:
            text: The fault's name and the process that it acts on, as in `kill primary`; see
                `harness.plugins.applications.background.fault_syntax`.
            given: The fault's other arguments.
            for_s: If set, the fault is healed automatically after this time.
        """
        active = await self._run_locked(self._inject(text, given, for_s))
        if for_s is not None:
            self._timers[active.number] = asyncio.create_task(
                self._heal_after(active.number, for_s)
            )
        return active

    async def heal(self, number: int | None = None) -> list[HealedFault]:
        """Heal the fault with this number, or all faults in the usual order of healing.

        Waits for all nodes to recover if no fault remains, or if `always_settle` is set.
        """
        if number is not None and number not in self._active:
            raise UsageError(f"there is no active fault with the number {number}")
        healed = await self._run_locked(self._heal(number))
        if healed and (self._always_settle or not self._active):
            if any(fault.traits.requested for fault in self._run.faults):
                # A provider needs many minutes to replace the old primary.
                deadline = self._run.env.now() + round(SETTLE_S * 1e9)
                await self._run.probes.await_writes(deadline, self._run.tried)
            else:
                await self._run.target.settle(SETTLE_S)
            await self._run_locked(self._run.nemesis.follow_restarts())
        return healed

    async def ensure_healed(self, number: int) -> HealedFault:
        """Heal a fault unless it is already healed, and return the result in either case."""
        if number not in self._healed:
            await self.heal(number)
        return self._healed[number]

    async def reset_dead_connections(self) -> None:
        """Reset the connections that `half-open` has left dead."""
        env = self._run.env
        if isinstance(env, ProxiesApplications) and env.admits:
            await reset_dead_connections(env.proxy)

    async def close(self, *, cancel: bool = False) -> None:
        """Wait for the injections and heals in flight, or cancel them. Active faults stay
        active."""
        for task in (*self._timers.values(), *(self._steps if cancel else ())):
            task.cancel()
        while self._steps:
            await asyncio.wait(self._steps)

    async def _run_locked[T](self, step: Coroutine[Any, Any, T]) -> T:
        """Run an injection or a heal under the lock.

        The step completes even if its request is cancelled, because the history must not contain
        half of it.
        """

        async def locked() -> T:
            async with self._lock:
                return await step

        task = asyncio.create_task(locked())
        self._steps.add(task)
        task.add_done_callback(self._steps.discard)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            task.add_done_callback(_report_abandoned_step)
            raise

    async def _inject(
        self, text: str, given: Mapping[str, Any], for_s: float | None
    ) -> ActiveFault:
        number = len(self._planned) + 1
        try:
            fault, arguments = await self._resolve_fault(text, given, number)
        except Skipped as e:
            raise UsageError(f"cannot inject the fault {text!r} now: {e}") from e
        if (servers := compatibility_of(self._run)) and (
            missing := servers.missing_for(fault.name)
        ):
            why = describe_need(missing, self._run.spec.without, servers.denied_commands)
            raise UsageError(f"the fault {fault.name} {why}")
        self._run.permit_fault(fault, arguments)
        self._register_fault_kind(fault)
        if fault.traits.requested and self._run.redundancy is None:
            await watch_redundancy(self._run)  # or the final recovery would await the replacement
        at_s = self._run.now() / 1e9
        self._planned.append(
            PlannedFault(
                at_s=at_s, fault=fault.name, arguments=arguments, until_s=at_s + MIN_FAULT_S
            )
        )
        done = await self._invoke_nemesis(
            FaultBegan(fault=fault.name, number=number, arguments=arguments)
        )
        if was_skipped(done):
            raise UsageError(f"cannot inject the fault {text!r} now: {done.value['skipped']}")
        active = ActiveFault(number=number, fault=fault.name, did=done.value["did"], for_s=for_s)
        self._active[number] = active
        return active

    def _register_fault_kind(self, fault: Fault) -> None:
        """Register a kind of fault with the run."""
        run = self._run
        if fault.name not in [each.name for each in run.faults]:
            run.faults = [*run.faults, fault]
            run.nemesis.add(fault)

    async def _resolve_fault(
        self, text: str, given: Mapping[str, Any], number: int
    ) -> tuple[Fault, Arguments]:
        """Return a fault and its arguments. If it needs a primary, wait for the next one."""
        target = self._run.target
        wait_s = ELECTION_WAIT_S + target.features.failover_ms / 1000
        deadline = asyncio.get_running_loop().time() + wait_s
        while True:
            rng = stream(self._run.spec.seed, f"own/{number}")
            system, commands = self._run.parts.system, self._run.spec.fault_commands
            try:
                return parse_fault(text, given, rng, system, commands)
            except NoPrimary:
                if asyncio.get_running_loop().time() >= deadline:
                    raise
            await asyncio.sleep(INJECT_RETRY_INTERVAL_S)

    async def _heal(self, number: int | None) -> list[HealedFault]:
        healed, failed = [], []
        for ended in self._run.nemesis.faults_to_heal():
            if number in (None, ended.number):
                try:
                    done = await self._invoke_nemesis(ended)
                except EnvironmentFailed as e:  # still heal the other faults
                    failed.append(str(e))
                    continue
                self._record_end_time(ended.number, self._run.now() / 1e9)
                del self._active[ended.number]
                if ended.number in self._timers:
                    self._timers.pop(ended.number).cancel()
                result = HealedFault(number=ended.number, fault=ended.fault, **done.value)
                if result.effect.get("matched") == 0:
                    result.warning = NO_MATCH_WARNING
                self._healed[ended.number] = result
                healed.append(result)
        if failed:
            raise EnvironmentFailed("; ".join(failed))
        return healed

    def _record_end_time(self, number: int, at_s: float) -> None:
        planned = self._planned[number - 1]
        self._planned[number - 1] = msgspec.structs.replace(planned, until_s=at_s)

    async def _heal_after(self, number: int, for_s: float) -> None:
        await asyncio.sleep(for_s)
        try:
            await self.heal(number)
        except HarnessError as e:  # the fault stays active, and the next `heal` reports the error
            echo(f"fault {number} could not be healed: {e}", err=True)

    def save_fault_plan(self) -> None:
        """Write the requested faults to test.json, as if they had been planned."""
        run, now_s = self._run, self._run.now() / 1e9
        for active in self._active.values():
            self._record_end_time(active.number, now_s)
        plan = Plan(faults=tuple(self._planned))
        spec = msgspec.structs.replace(run.spec, nemesis=",".join(plan.kinds) or NONE)
        run.spec, run.parts = spec, replace(run.parts, spec=spec, plan=plan)
        before = run.folder.read_record()
        known = {name: getattr(before, name) for name in ("started", "found", "clients_began")}
        run.folder.write_record(msgspec.structs.replace(build_run_record(run), **known))

    async def _invoke_nemesis(self, what: FaultBegan | FaultEnded) -> Op:
        """Invoke the nemesis, and record the operation if the run has a history."""
        run, (f, value) = self._run, encode_invocation(what)
        if run.records:
            done = await run.perform(f, value)
        else:
            done = await run.nemesis.invoke(Op(0, run.now(), "invoke", NEMESIS, f, value))
        if done.error is not None:
            raise EnvironmentFailed(f"{what.fault}: {done.error}")
        return done
