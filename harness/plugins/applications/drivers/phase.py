"""The phase of a run in which the workload goes through a driver.

Callers continue after the faults are healed, until each has had a successful call or
`RECOVERY_TIMEOUT_S` has passed since the database recovered. The driver's traffic is recorded like
that of an application, together with the results that it returned to its callers.
"""

import asyncio
import itertools
from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from harness.checkers.deadlines import observation_s
from harness.errors import UsageError
from harness.history.events import Doubt
from harness.history.files import LINE_BYTES_MAX
from harness.nemesis.schedule import schedule_faults
from harness.plugins.applications.drivers import command_of
from harness.plugins.applications.drivers.calls import COMMANDS, CallContext
from harness.plugins.applications.drivers.protocol import Driver
from harness.plugins.applications.history.application import DriverCall, DriverCalled
from harness.plugins.applications.running.background import inject, report_progress, wait
from harness.plugins.applications.running.phase import environment_of
from harness.plugins.applications.running.program import Program
from harness.plugins.applications.running.traffic import recorded
from harness.plugins.applications.running.variables import variables
from harness.running.building.assembly import key_prefix
from harness.running.building.request_plan import traffic_after_s
from harness.running.context import RunContext
from harness.running.execution.failover_overtime import FailoverOvertime
from harness.running.execution.request_schedule import RequestSchedule
from harness.running.healing import await_recovery

DRIVER_FLAG: Final = "--driver"
FIRST_REPLY_TIMEOUT_S: Final = 30.0
# The time for the database to recover from the faults, and then for each caller to succeed again.
RECOVERY_TIMEOUT_S: Final = 15.0
PROBE_AFTER_S: Final = 1.0  # the database is probed only if the callers need longer to recover
DRAIN_TIMEOUT_S: Final = 5.0  # how long to wait for the calls that are in flight at the end
POLL_INTERVAL_S: Final = 0.1


class _Callers:
    """The concurrent tasks that make calls through a driver.

    Attributes:
        first_success: Set by the first successful call.
        stop: Set to stop the callers.
        calls: All calls by number, in order.
        database_recovered: When a probe found that the database had recovered, if one did.
    """

    def __init__(self, run: RunContext, driver: Driver) -> None:
        self._run, self._driver = run, driver
        self._build_command = COMMANDS[run.workload.name]
        self._prefix = key_prefix(run.env, run.folder.path, run.spec.key_prefix)
        self._numbers = itertools.count(1)
        self._healed_at: int | None = None
        self._recovered: set[int] = set()  # callers with a successful call since healing
        self.first_success = asyncio.Event()
        self.stop = asyncio.Event()
        self.calls: dict[int, DriverCall] = {}
        self.database_recovered: int | None = None

    async def run_caller(self, caller: int) -> None:
        """Make calls one at a time, at the run's rate, until `stop` is set."""
        run, spec = self._run, self._run.spec
        pause_s = spec.concurrency / spec.rate if spec.rate else 0.0
        previous_call: DriverCall | None = None
        while not self.stop.is_set():
            number, called = next(self._numbers), run.now()
            command = self._build_command(CallContext(self._prefix, caller, number, previous_call))
            # Record the call before it is made, so that a call that never returns is recorded too.
            self.calls[number] = DriverCall(caller, called, command)
            reply = await self._driver.call(number, command)
            previous_call = self.calls[number] = replace(
                self.calls[number], returned=run.now(), value=reply.value, error=reply.error
            )
            if reply.error is None:
                self.first_success.set()
                if self._healed_at is not None and called > self._healed_at:
                    self._recovered.add(caller)
            await wait(pause_s - (run.now() - called) / 1e9, self.stop)

    async def await_recovery(self) -> None:
        """Wait until each caller has completed a new call successfully, or until a timeout.

        Callers that do not recover are the library's fault only if the database did recover.
        """
        run = self._run
        self._healed_at = run.now()
        if await self._await_callers(PROBE_AFTER_S):
            return
        timeout_s = observation_s(RECOVERY_TIMEOUT_S, run.spec.max_recovery_s)
        _, error = await await_recovery(run, run.env.now(), timeout_s, run.tried)
        if error is None and not run.nemesis.faults_to_heal():
            self.database_recovered = run.now()
        since = self.database_recovered or self._healed_at
        await self._await_callers(timeout_s - (run.now() - since) / 1e9)

    async def _await_callers(self, timeout_s: float) -> bool:
        """Wait until all callers have recovered or are stopped. Return False after the timeout."""
        for _ in range(round(timeout_s / POLL_INTERVAL_S)):
            if len(self._recovered) == self._run.spec.concurrency or self.stop.is_set():
                return True
            await wait(POLL_INTERVAL_S, self.stop)
        return False


async def run_driver_phase(run: RunContext) -> None:
    """Run the workload through a client library's driver program while faults are injected."""
    try:
        await _run_driver(run)
    # Only keys with the run's prefix belong to the run, even if the client library wrote others.
    finally:
        prefix = key_prefix(run.env, run.folder.path, run.spec.key_prefix)
        run.keys = {key: None for key in run.keys if key.startswith(prefix)}
        run.owns_keys = True


async def _run_driver(run: RunContext) -> None:
    assert run.spec.driver is not None
    env = environment_of(run)
    program = Program(
        command_of(run.spec.driver),
        run.folder.path / "logs" / "driver.log",
        variables(env, run.target),
        lambda pid, guard: env.guard_group(pid, guard=guard),
        DRIVER_FLAG,
    )
    run.begin("call", "running the workload through the driver")
    async with recorded(run, env):
        async with program.started(talks=True) as process:
            driver = Driver(process, program.log)
            callers = _Callers(run, driver)
            await _run_with_faults(run, driver, callers)
            until = run.now()
        calls = list(callers.calls.values())
        if not callers.first_success.is_set():
            why = (
                driver.error
                or f"no call to the driver succeeded within {FIRST_REPLY_TIMEOUT_S:g} s"
            )
            errors = [each.error for each in calls if each.error is not None]
            last = (errors or program.output_tail())[-1:]
            raise UsageError(": ".join([f"{DRIVER_FLAG} {run.spec.driver}", why, *last]))
    summary = DriverCalled(client=driver.client, until=until, recovered=callers.database_recovered)
    _record_calls(run, calls, summary)
    if driver.error is not None:
        run.note(Doubt(what=f"the driver failed before the end of the run: {driver.error}"))


async def _run_with_faults(run: RunContext, driver: Driver, callers: _Callers) -> None:
    """Run the callers during the faults, and afterwards until they have recovered."""
    stop = callers.stop
    listening = asyncio.create_task(driver.listen())
    listening.add_done_callback(lambda _: stop.set())
    progress = asyncio.create_task(report_progress(run, environment_of(run), stop))
    calling = [asyncio.create_task(callers.run_caller(n)) for n in range(run.spec.concurrency)]
    first_success = asyncio.create_task(callers.first_success.wait())
    try:
        await asyncio.wait(
            [first_success, listening],
            timeout=FIRST_REPLY_TIMEOUT_S,
            return_when=asyncio.FIRST_COMPLETED,
        )
        # The time limit and the faults start only once the driver works.
        if callers.first_success.is_set():
            ends_at = run.now() + round(run.spec.time_limit_s * 1e9)
            if run.spec.requested_failovers:
                await inject(run, RequestSchedule(run, "call"), stop)
                await wait(traffic_after_s(run.spec), stop)
            else:
                faults = FailoverOvertime(run, schedule_faults(run.parts.plan.faults))
                await inject(run, faults, stop)
                faults.record()
            await wait((ends_at - run.now()) / 1e9, stop)
            await callers.await_recovery()
        stop.set()
        await asyncio.wait(calling, timeout=DRAIN_TIMEOUT_S)
    finally:
        stop.set()
        tasks = [first_success, listening, progress, *calling]
        for task in tasks:
            task.cancel()
        for ended in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(ended, Exception):
                raise ended


def _record_calls(run: RunContext, calls: Sequence[DriverCall], summary: DriverCalled) -> None:
    """Record the calls in events that each fit in a history line. The last extends `summary`."""
    part: list[DriverCall] = []
    size = 0
    for each in calls:
        length = len(msgspec.json.encode(each)) + 1
        if part and size + length > LINE_BYTES_MAX // 2:
            run.note(DriverCalled(calls=part))
            part, size = [], 0
        part.append(each)
        size += length
    run.note(replace(summary, calls=part))
