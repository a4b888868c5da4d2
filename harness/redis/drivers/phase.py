"""The phase in which a workload is played through a driver: a program that performs commands.

The driver is not spared: its callers go on when the faults are over, until each of them has got an
answer again, or has waited in vain. What it says to the servers is recorded as that of an
application is, and beside that what it told its callers.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from harness.errors import UsageError
from harness.history.application_events import DriverCall, DriverCalled
from harness.history.events import Doubt
from harness.history.files import LINE_BYTES_MAX
from harness.nemesis.schedule import planned
from harness.redis.application.running.background import inject, report_progress, wait
from harness.redis.application.running.phase import environment_of
from harness.redis.application.running.program import Program
from harness.redis.application.running.traffic import recorded
from harness.redis.application.running.variables import variables
from harness.redis.drivers import command_of
from harness.redis.drivers.calls import COMMANDS, Turn
from harness.redis.drivers.protocol import Driver
from harness.running.assembly import key_prefix
from harness.running.context import RunContext

FLAG: Final = "--driver"
FIRST_S: Final = 30.0  # for the first answer
BACK_S: Final = 15.0  # for every caller to get an answer again, when the faults are over
LAST_S: Final = 5.0  # for the answers that are still to come in the end
LOOK_S: Final = 0.1  # between two looks whether they did


class _Callers:
    """Those who call the driver. `made`: their calls by number, in order. `over`: they are to call
    no more."""

    def __init__(self, run: RunContext, driver: Driver) -> None:
        self._run, self._driver = run, driver
        self._command = COMMANDS[run.workload.name]
        self._prefix = key_prefix(run.env, run.folder.path)
        self._numbers = itertools.count(1)
        self._healed_at: int | None = None
        self._back: set[int] = set()  # those who got an answer after that
        self.answered = asyncio.Event()
        self.over = asyncio.Event()
        self.made: dict[int, DriverCall] = {}

    async def call(self, caller: int) -> None:
        """Make one call after the other, at the rate of the run, until it is over."""
        run, spec = self._run, self._run.spec
        pause_s = spec.concurrency / spec.rate if spec.rate else 0.0
        before: DriverCall | None = None
        while not self.over.is_set():
            number, called = next(self._numbers), run.now()
            command = self._command(Turn(self._prefix, caller, number, before))
            self.made[number] = DriverCall(caller, called, command)
            answer = await self._driver.call(number, command)
            before = self.made[number] = replace(
                self.made[number], returned=run.now(), value=answer.value, error=answer.error
            )
            if answer.error is None:
                self.answered.set()
                if self._healed_at is not None and called > self._healed_at:
                    self._back.add(caller)
            await wait(pause_s - (run.now() - called) / 1e9, self.over)

    async def all_back(self) -> None:
        """Wait until each caller has got an answer to a call that it made after now."""
        self._healed_at = self._run.now()
        for _ in range(round(BACK_S / LOOK_S)):
            if len(self._back) == self._run.spec.concurrency or self.over.is_set():
                return
            await wait(LOOK_S, self.over)


async def call(run: RunContext) -> None:
    """Play the workload through the driver while faults happen."""
    try:
        await _call(run)
    finally:  # the keys of the calls are the run's own, whatever else the program may have written
        prefix = key_prefix(run.env, run.folder.path)
        run.keys = {key: None for key in run.keys if key.startswith(prefix)}
        run.owns_keys = True


async def _call(run: RunContext) -> None:
    assert run.spec.driver is not None
    env = environment_of(run)
    program = Program(
        command_of(run.spec.driver), run.folder.path / "logs" / "driver.log",
        variables(env, run.target), lambda pid, guard: env.guard_group(pid, guard=guard), FLAG,
    )  # fmt: skip
    run.begin("call", "running the workload through the driver")
    async with recorded(run, env):
        async with program.started(talks=True) as process:
            driver = Driver(process, program.log, program.hide)
            callers = _Callers(run, driver)
            await _play(run, driver, callers)
        made = list(callers.made.values())
        if not callers.answered.is_set():
            why = driver.error or f"no call to the driver succeeded within {FIRST_S:g} s"
            errors = [each.error for each in made if each.error is not None]
            last = (errors or program.said())[-1:]
            raise UsageError(": ".join([f"{FLAG} {run.spec.driver}", why, *last]))
    _note(run, made)
    if driver.error is not None:
        run.note(Doubt(what=f"the driver failed before the end of the run: {driver.error}"))


async def _play(run: RunContext, driver: Driver, callers: _Callers) -> None:
    """Let the callers call while faults happen, and a while longer."""
    over = callers.over
    listening = asyncio.create_task(driver.listen())
    listening.add_done_callback(lambda _: over.set())
    telling = asyncio.create_task(report_progress(run, environment_of(run), over))
    calling = [asyncio.create_task(callers.call(n)) for n in range(run.spec.concurrency)]
    first = asyncio.create_task(callers.answered.wait())
    try:
        await asyncio.wait([first, listening], timeout=FIRST_S, return_when=asyncio.FIRST_COMPLETED)
        if callers.answered.is_set():
            ends_at = run.now() + round(run.spec.time_limit_s * 1e9)
            await inject(run, planned(run.parts.plan.faults), over)
            await wait((ends_at - run.now()) / 1e9, over)
            await callers.all_back()
        over.set()
        await asyncio.wait(calling, timeout=LAST_S)
    finally:
        over.set()
        tasks = [first, listening, telling, *calling]
        for task in tasks:
            task.cancel()
        for ended in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(ended, Exception):
                raise ended


def _note(run: RunContext, made: Sequence[DriverCall]) -> None:
    """Record the calls, as many in an event as fit into a line."""
    part: list[DriverCall] = []
    size = 0
    for each in made:
        length = len(msgspec.json.encode(each)) + 1
        if part and size + length > LINE_BYTES_MAX // 2:
            run.note(DriverCalled(calls=part))
            part, size = [], 0
        part.append(each)
        size += length
    run.note(DriverCalled(calls=part))
