"""The phase in which the user's application is the workload.

The application runs, and its commands are recorded, while the planned faults are injected. Faults
begin after the application's first write: before that, a test suite is still collecting its tests,
and a fault would affect nothing. The application's duration is unknown, so the plan has faults for
the whole time limit, and the faults after the application's end are skipped.

The plan may leave the database little working time before --for ends, too little to prove that a
client never recovered. An application that must pass therefore keeps running for a fault-free
observation period. With --for, it also keeps running until a failover that is due has been tested.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final

from harness.checkers.deadlines import observation_s
from harness.environments.protocol import ServesApplications, TrafficCounts
from harness.environments.real import RealTimeEnvironment
from harness.generators import TimeLimit
from harness.history.events import Doubt
from harness.plugins.applications.checking.symptoms.recovery import CATCH_UP_NS, SECOND_NS
from harness.plugins.applications.history.application import NO_WRITES_PREFIX, ApplicationEnded
from harness.plugins.applications.proxy.faults import watch_application
from harness.plugins.applications.running.background import inject, report_progress, wait
from harness.plugins.applications.running.compose_services import ApplicationServices
from harness.plugins.applications.running.endpoint import update_endpoint
from harness.plugins.applications.running.longer_partitions import application_schedule
from harness.plugins.applications.running.program import Program
from harness.plugins.applications.running.traffic import recorded
from harness.plugins.applications.running.variables import variables
from harness.running.building.request_plan import traffic_after_s
from harness.running.context import RunContext
from harness.running.execution.failover_overtime import FailoverOvertime
from harness.running.execution.request_schedule import RequestSchedule
from harness.running.healing import heal_once
from harness.spec import Spec
from harness.violations.checks import CHECKS

POLL_S: Final = 0.05  # The polling interval while waiting for the application's first write.
STARTUP_S: Final = 60  # how long a running program has for its first write, if --for is shorter
OBSERVATION_S: Final = CATCH_UP_NS / SECOND_NS
LONG_OBSERVATION_S: Final = 60  # a longer observation period is announced at the start
IDLE_COMMAND: Final = "sleep infinity"  # the program, if services are the whole application
CONNECT_ADVICE: Final = "it connects to the address in the REDIS_URL environment variable"
SERVICE_ADVICE: Final = (
    "the service has work to do, and that this machine's firewall accepts connections from "
    "containers"
)


def environment_of(run: RunContext) -> ServesApplications:
    """Return the run's environment, which must be able to serve applications."""
    assert isinstance(run.env, ServesApplications), "assemble has seen to it"
    return run.env


async def apply(run: RunContext) -> None:
    """Run the application, record its traffic and inject the planned faults."""
    assert run.spec.application is not None
    env = environment_of(run)
    program = Program(
        run.spec.application_command or IDLE_COMMAND,
        run.folder.path / "logs" / "application.log",
        variables(env, run.target, run.spec.application_variables),
        lambda pid, guard: env.guard_group(pid, guard=guard),
    )
    if command := run.credentials.command:
        asked = run.spec.application_variables
        program.use_password_command(command, lambda: variables(env, run.target, asked))
    if isinstance(env, RealTimeEnvironment) and env.hosts_file is not None:
        program.use_hosts_file(env.hosts_file)
        await update_endpoint(env, run.target)  # before the program can cache a replica's address
    if notice := observation_notice(run.spec, has_faults=bool(run.parts.plan.faults)):
        run.tell(notice)
    run.begin("apply", "running the application")
    await watch_application(env)
    services = await _divert_services(run)
    async with recorded(run, env):
        application = _ApplicationRun(run, env, program)
        try:
            await (application.run() if services is None else application.run_with(services))
        finally:
            run.note(application.ended())
        if not application.traffic_counts.writes:
            advice = CONNECT_ADVICE if services is None else SERVICE_ADVICE
            run.note(Doubt(what=no_writes_reason(application.traffic_counts, advice)))


async def _divert_services(run: RunContext) -> ApplicationServices | None:
    """Suspend the application's Compose services, if it has any, and route them to the recorder."""
    if not run.spec.application_services:
        return None
    assert isinstance(run.env, RealTimeEnvironment)
    services = ApplicationServices(
        run.env, [*run.env.nodes, *run.target.features.sentinels], run.spec.application_services
    )
    run.undo.callback(services.close)
    await services.divert(must_run=run.spec.application_command is None)
    return services


@contextlib.asynccontextmanager
async def record_user_programs(run: RunContext) -> AsyncIterator[None]:
    """Record the programs that the user starts during the block, as with `harness up`."""
    env = environment_of(run)
    await watch_application(env)
    async with recorded(run, env):
        yield
        if not (counts := await env.heard()).writes:
            run.note(Doubt(what=no_writes_reason(counts)))


def no_writes_reason(heard: TrafficCounts, advice: str = CONNECT_ADVICE) -> str:
    """Return the reason for an unknown verdict when no write was recorded."""
    if heard.commands:
        return f"{NO_WRITES_PREFIX}{heard.commands} commands, but none of them was a write"
    return f"{NO_WRITES_PREFIX}no commands to the database; make sure that {advice}"


def _client_checks_decide(spec: Spec) -> bool:
    gated = (CHECKS[name] for name in spec.gate if name in CHECKS)
    return spec.application_must_pass or any(check.role == "application" for check in gated)


def _observation_period_s(spec: Spec) -> float:
    return observation_s(OBSERVATION_S, spec.max_recovery_s) + (spec.dns_ttl_s or 0)


def observation_notice(spec: Spec, *, has_faults: bool) -> str:
    """Announce a long observation period; "" without one.

    The period cannot end early, because only the finished recording shows who has recovered.
    """
    seconds = _observation_period_s(spec)
    is_open_ended = spec.repeat_s is not None or spec.requested_failovers
    is_observed = has_faults and is_open_ended and _client_checks_decide(spec)
    if not is_observed or seconds <= LONG_OBSERVATION_S:
        return ""
    flag = "--max-recovery" if (spec.max_recovery_s or 0) > (spec.dns_ttl_s or 0) else "--dns-ttl"
    return (
        f"the application will be observed for {seconds:g} s after the last fault, even if it "
        f"recovers sooner; lower {flag} for a shorter run"
    )


class _ApplicationRun:
    """Runs the application, once or repeatedly, and injects the faults."""

    def __init__(self, run: RunContext, env: ServesApplications, program: Program) -> None:
        self._run, self._env, self._program = run, env, program
        self._exit_codes: list[int] = []
        self._output_tail: list[str] = []  # output of the first failed run, or else of the last run
        self._was_stopped = False
        self._longest_run_ns = 0
        self._run_began_ns: int | None = None  # None while the program is not running
        self._finished = asyncio.Event()
        self._faults_over = asyncio.Event()  # precedes `_finished` if an observation period follows
        self.traffic_counts = TrafficCounts()
        self._requests = RequestSchedule(run, "apply") if run.spec.requested_failovers else None

    async def run(self) -> None:
        """Run the application until it exits or the time limit expires, then stop injecting."""
        limit_s = self._run.spec.time_limit_s
        # --for is the length of the test, and says nothing about how quickly the program starts.
        startup_s = limit_s if self._run.spec.repeat_s is None else max(limit_s, STARTUP_S)
        background_tasks: list[asyncio.Task[None]] = []
        try:
            async with asyncio.timeout(startup_s) as timeout:
                background_tasks = [
                    asyncio.create_task(self._inject_faults(timeout, limit_s)),
                    asyncio.create_task(report_progress(self._run, self._env, self._finished)),
                ]
                await self._run_program()
        except TimeoutError:
            self._was_stopped = True
        except asyncio.CancelledError:
            self._was_stopped = True
            for task in background_tasks:
                task.cancel()
            raise
        finally:
            self._finished.set()
            self._faults_over.set()
            await asyncio.gather(*background_tasks, return_exceptions=True)
        for task in background_tasks:
            task.result()  # re-raises the task's exception
        self.traffic_counts = await self._env.heard()

    async def run_with(self, services: ApplicationServices) -> None:
        """Run the application with its services. Each crash of a service counts as a failed run."""
        async with services.running():
            await self.run()
        self._program.log(await services.output())
        if services.failures and not any(self._exit_codes):
            self._exit_codes += services.failures
            self._output_tail = self._program.output_tail()

    async def _run_program(self) -> None:
        """Run the program once, or again and again if repetition was requested.

        A program that sent no commands is not repeated. One that only reads is repeated until --for
        has passed.
        """
        repeat_s, first_began_ns = self._run.spec.repeat_s, self._run.now()
        while True:
            self._run_began_ns = began_ns = self._run.now()
            code = await self._program.run()
            self._run_began_ns = None
            self._longest_run_ns = max(self._longest_run_ns, self._run.now() - began_ns)
            if not any(self._exit_codes):
                self._output_tail = self._program.output_tail()
            self._exit_codes.append(code)
            heard = await self._env.heard()
            is_late = self._run.now() - first_began_ns >= (repeat_s or 0) * SECOND_NS
            if repeat_s is None and heard.writes and self._exited_before_failover():
                if len(self._exit_codes) == 1:
                    self._run.tell("the application exited; repeating it until the failover ends")
            elif repeat_s is None or not heard.commands or (is_late and not heard.writes):
                return

    def _exited_before_failover(self) -> bool:
        """Return whether a requested failover still needs the traffic of a program that exited."""
        requests = self._requests
        if requests is None or requests.has_failed:
            return False
        if requests.ended_at is None:  # a program that fails without a fault is not worth a request
            return requests.has_requested or not any(self._exit_codes)
        # A program that has outlived the failover by itself runs only once.
        needed_s = traffic_after_s(self._run.spec) if len(self._exit_codes) > 1 else 1
        return self._run.now() < requests.ended_at + needed_s * SECOND_NS

    async def _await_first_write(self, limit_s: float) -> None:
        """Return at the first write or the program's end. Explain a wait that outlasts --for."""
        must_explain = self._run.spec.repeat_s is not None and limit_s < STARTUP_S
        expected_ns = self._run.now() + limit_s * SECOND_NS
        while not (self._finished.is_set() or (await self._env.heard()).writes):
            if must_explain and not self._exit_codes and self._run.now() > expected_ns:
                must_explain = False
                self._run.tell(f"waiting up to {STARTUP_S:g} s for the application's first write")
            await wait(POLL_S, self._finished)

    async def _inject_faults(self, until: asyncio.Timeout, limit_s: float) -> None:
        """Wait for the first write, restart the time limit, and inject the faults."""
        await self._await_first_write(limit_s)
        if self._finished.is_set() or until.expired():
            return
        loop, spec = asyncio.get_running_loop(), self._run.spec
        if self._requests is not None:
            until.reschedule(None)
            try:
                await self._request_failovers(self._requests, limit_s)
            finally:
                if not self._finished.is_set():
                    until.reschedule(loop.time())
            return
        faults = application_schedule(spec, self._run.parts.plan)
        if spec.repeat_s is None:
            until.reschedule(loop.time() + limit_s)
            await inject(self._run, faults, self._finished)
            return
        until.reschedule(None)
        timer = loop.call_later(limit_s, self._faults_over.set)
        try:
            extended = FailoverOvertime(self._run, TimeLimit(faults, round(limit_s * SECOND_NS)))
            has_injected = await inject(self._run, extended, self._finished)
            extended.record()
            await self._faults_over.wait()
            if has_injected and _client_checks_decide(spec) and not self._finished.is_set():
                await self._observe()
        finally:
            timer.cancel()
            if not self._finished.is_set():
                until.reschedule(loop.time())

    async def _request_failovers(self, requests: RequestSchedule, limit_s: float) -> None:
        """Return after the time limit, once the application has had time to use the new primary."""
        run, began = self._run, self._run.now()
        await inject(run, requests, self._finished)
        await wait(limit_s - (run.now() - began) / SECOND_NS, self._finished)
        if self._finished.is_set() or requests.has_failed:
            return
        if _client_checks_decide(run.spec):
            await self._observe()
        else:
            await heal_once(run)
            await wait(traffic_after_s(run.spec), self._finished)

    async def _observe(self) -> None:
        """Heal the faults, wait for the database, and give the application time to recover."""
        await heal_once(self._run)
        seconds = _observation_period_s(self._run.spec)
        self._run.begin("apply", f"observing the application for {seconds:g} s without faults")
        await wait(seconds, self._finished)

    def ended(self) -> ApplicationEnded:
        """Return the event that describes how the application ended."""
        failed = [code for code in self._exit_codes if code]
        unfinished_ns = 0 if self._run_began_ns is None else self._run.now() - self._run_began_ns
        return ApplicationEnded(
            code=next(iter(failed), 0) if self._exit_codes else None,
            runs=len(self._exit_codes),
            failed=len(failed),
            stopped=self._was_stopped,
            seconds=round(self._run.now() / 1e9, 1),
            output=self._output_tail or self._program.output_tail(),
            longest_s=round(self._longest_run_ns / 1e9, 1),
            unfinished_s=round(unfinished_ns / 1e9, 1),
        )
