"""Faults of disks: slow syncs and I/O errors."""

import asyncio
import contextlib
import random
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Any, ClassVar, Literal

from msgspec import Meta

from harness.db import Database
from harness.environments.preload.disk_clock_faults import (
    LIBRARY_ONLY_CALLS,
    NO_PROCESS_FAULTS,
    Preloading,
)
from harness.environments.protocol import (
    CanFailDisks,
    CanKill,
    CanSlowDisks,
    DiskCall,
)
from harness.errors import EnvironmentFailed, UsageError
from harness.history.fault_timeline import FaultSpan
from harness.history.server_logs.crash_reports import signal_of
from harness.nemesis import victims
from harness.nemesis.availability import KILLS, Requirement, environment_can
from harness.nemesis.definition import (
    Definition,
    Injection,
    Parameter,
    fill_template,
    integer,
    uniform,
)
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    Skipped,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.system import System
from harness.wording.by_hand import FaultCommands
from harness.wording.sentences import FaultSentence

SLOWS = environment_can(CanSlowDisks, "slow down disks")
FAILS = environment_can(CanFailDisks, "inject disk errors")
DATA_DESTROYING_TRAITS = Traits(
    layer=Layer.PROCESSES, disturbs=frozenset({"processes", "disks"}), ends_processes=True
)

# Resource name in `System.borrowed`, so that only one fault at a time changes the fsync latency.
SYNC_LATENCY_RESOURCE = "the time of syncs"
EXIT_WAIT_S = 0.2  # how long a process gets to exit after a disk error
FIRST_READ_TIMEOUT_NS = 2 * 10**9


def _choose_disk_victim(chance: DrawContext, system: System[Any, Any]) -> str:
    return chance.rng.choice(system.azs) if system.azs else victims.draw_node(chance, system)


DISK_VICTIM = Parameter(
    victims.Name,
    "the process whose disk is affected (random: a transaction log replica, or a node "
    "if the target has no transaction log)",
    _choose_disk_victim,
)


def expendable_log_replica(system: System[Any, Any], number: int) -> str:
    """Return a replica of the transaction log whose loss the target tolerates now.

    `number` counts from 1 among those replicas. Raises `Skipped` if there is none.
    """
    candidates = [p for p in system.azs if p not in system.down and system.tolerated([p])]
    if not candidates:
        raise Skipped("losing a log replica would exceed the target's fault tolerance")
    return candidates[(number - 1) % len(candidates)]


def _resolve_disk_victim(victim: str, system: System[Any, Any]) -> str:
    """Return a process whose disk may fail now. Raises `Skipped`."""
    if victim in system.azs:
        victim = expendable_log_replica(system, system.azs.index(victim) + 1)
    process = victims.resolve(victim, system)
    if process in system.failing:
        raise Skipped(f"the disk of {process} is already failing")
    return process


# --- slow syncs


def _check_syncs_unchanged(system: System[Any, Any]) -> None:
    """Raise `Skipped` if another active fault has already slowed down fsync."""
    if SYNC_LATENCY_RESOURCE in system.borrowed:
        raise Skipped("another fault has slowed down syncs and not healed yet")


def _random_fsync_ms(chance: DrawContext, system: System[Any, Any]) -> int:
    lease_ms = system.target.features.lease_ms or 0
    maximum = chance.scaled(max(60, lease_ms // 10))
    return chance.rng.randint(min(5, maximum), maximum)


class SlowDisk(Definition):
    """Slow down fsync for all processes."""

    name = "slow-disk"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"disks"}), widens=True, preloads=True)
    tags = frozenset({"lasting", "delays-disk"})
    requires = (SLOWS,)
    parameters = {
        "fsync_ms": Parameter(
            integer(1, 10_000),
            "each fsync takes between this time and twice this time (random: 5 to 60 ms, or up "
            "to a tenth of the leader lease if that is longer)",
            _random_fsync_ms,
        )
    }
    records = ("fsync_ms",)
    measures = ("syncs",)
    effective_if = "at least one fsync was delayed"
    sentence = "every disk sync took {fsync_ms:duration}"
    by_hand = (
        "Delay each sync of the nodes, for example with strace's "
        "`--inject=fsync,fdatasync:delay_enter`."
    )

    def destroys_data(self, arguments: Arguments) -> str | None:
        return None

    async def inject(
        self, system: System[CanSlowDisks, Database], arguments: Arguments
    ) -> Injection:
        async def set_sync_time(ms: int) -> int:
            """Set the fsync latency of all processes. Return their total number of syncs so far."""
            return sum([await system.env.slow_disk(each, ms) for each in system.env.processes])

        async def heal() -> Effect:
            syncs = await set_sync_time(0) - before
            system.borrowed.discard(SYNC_LATENCY_RESOURCE)
            return Effect(syncs > 0, {"syncs": syncs})

        _check_syncs_unchanged(system)
        before = await set_sync_time(arguments["fsync_ms"])
        system.borrowed.add(SYNC_LATENCY_RESOURCE)
        return Injection({"fsync_ms": arguments["fsync_ms"]}, heal)


class StalledDisk(Definition):
    """Make every fsync of one process take seconds."""

    name = "stalled-disk"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"disks"}), in_all=False, preloads=True)
    tags = frozenset({"lasting", "delays-disk"})
    requires = (SLOWS,)
    parameters = {
        "victim": DISK_VICTIM,
        "sync_ms": Parameter(
            integer(1, 60_000),
            "each fsync takes between this time and twice this time (random: 1 to 5 s)",
            uniform(1000, 5000),
        ),
    }
    records = ("node", "sync_ms")
    measures = ("node", "syncs")
    effective_if = "at least one fsync was delayed"
    sentence = "a disk sync on {node} stalled for {sync_ms:duration}"
    detail = "unless healing ended the stall sooner"

    def destroys_data(self, arguments: Arguments) -> str | None:
        return None

    async def inject(
        self, system: System[CanSlowDisks, Database], arguments: Arguments
    ) -> Injection:
        _check_syncs_unchanged(system)
        process, before = _resolve_disk_victim(arguments["victim"], system), 0

        async def heal() -> Effect:
            syncs = await system.env.slow_disk(process, 0) - before
            system.borrowed.discard(SYNC_LATENCY_RESOURCE)
            system.failing.discard(process)
            return Effect(syncs > 0, {"node": process, "syncs": syncs})

        stalled = Injection({"node": process, "sync_ms": arguments["sync_ms"]}, heal)
        system.borrowed.add(SYNC_LATENCY_RESOURCE)
        system.failing.add(process)
        async with rolled_back_on_failure(stalled):
            before = await system.env.slow_disk(process, arguments["sync_ms"])
        return stalled


# --- I/O errors


class DiskError(Definition):
    """A fault that makes one kind of system call, `call`, fail for one process.

    Exiting is a safe reaction to a disk error. So an exit is part of the effect, not a crash, and
    healing restarts the process.
    """

    # This fault is scheduled with the network faults, so that a power failure can follow while it
    # is still active and expose the unsynced data.
    traits = replace(DATA_DESTROYING_TRAITS, layer=Layer.LINKS, in_all=False, preloads=True)
    tags = frozenset({"lasting"})
    requires: ClassVar[Sequence[Requirement]] = (FAILS,)
    parameters = {"victim": DISK_VICTIM}
    records: ClassVar[Sequence[str]] = ("node", "fails")
    measures = ("node", "failed_calls", "gave_up")
    effective_if = "at least one system call failed with the injected disk error"
    call: ClassVar[DiskCall]

    def failing_call(self, arguments: Arguments) -> DiskCall:
        return self.call

    def may_exit(self, system: System[Any, Database]) -> bool:
        """Return whether the check `crashes` accepts an exit; otherwise, it is unknown."""
        target = system.target
        guarantee = target.promise_under(self.name, self.traits.known_to_disturb)
        return guarantee is not None or target.options.description is not None

    async def inject(
        self, system: System[CanFailDisks, Database], arguments: Arguments
    ) -> FailingDisk:
        process = _resolve_disk_victim(arguments["victim"], system)
        failing = FailingDisk(system, process, self.failing_call(arguments), self.may_exit(system))
        async with rolled_back_on_failure(failing):
            await failing.begin(0.0)
        return failing


class FailingSync(DiskError):
    """Make one fsync of a process fail, while later fsyncs report success, as on Linux. The data of
    the failed fsync stays readable, but is lost when the power fails."""

    name = "failing-sync"
    call = "sync"
    sentence = "the disk of {node} failed a sync"
    by_hand = (
        "Make the node's syncs fail, for example with strace's "
        "`--inject=fsync,fdatasync:error=EIO`."
    )


SPACE, RESOURCES = "space", "resources"
# The call that fails for each value of the parameter `lacks`, other than `resources`.
_CALL_BY_SHORTAGE: Mapping[str, DiskCall] = {
    SPACE: "write",
    "opens": "open",
    "directory-syncs": "directory-sync",
    "forks": "fork",
    "pipes": "pipe",
}
_SENTENCE_BY_CALL = {
    "open": "{node} sometimes could not open its files",
    "directory-sync": "{node} sometimes could not sync its directories",
    "fork": "{node} sometimes could not fork",
    "pipe": "{node} sometimes could not create a pipe",
}
_STRACE_INJECTION_BY_CALL = {
    "open": "`--inject=openat:error=EMFILE`, and `-P` for the node's files",
    "directory-sync": "`--inject=fsync,fdatasync:error=EIO`, and `-P` for the node's directories",
    "fork": "`--inject=clone:error=ENOMEM`",
    "pipe": "`--inject=pipe,pipe2:error=EMFILE`",
}


def _why_no_shortage(lacks: str, system: System[Any, Any]) -> str | None:
    """Return why the processes cannot be made to lack a resource, or None if they can."""
    env = system.env
    if lacks == SPACE:
        return None
    if not isinstance(env, Preloading):
        return (
            f"lacks={lacks} acts on the system calls of real servers, which target "
            f"{system.target.name} does not make in the {env.name} environment; use lacks={SPACE}"
        )
    needs_library = _CALL_BY_SHORTAGE.get(lacks) in LIBRARY_ONLY_CALLS
    is_supervised = env.has_supervised_processes or env.supervises(system.target.executable)
    return NO_PROCESS_FAULTS if needs_library and is_supervised else None


def needs_disk_library(arguments: Arguments) -> bool:
    """Return whether a planned fault fails calls that the seccomp supervisor does not suspend."""
    return _CALL_BY_SHORTAGE.get(str(arguments.get("lacks"))) in LIBRARY_ONLY_CALLS


def _check_shortage(lacks: str, system: System[Any, Any]) -> None:
    if reason := _why_no_shortage(lacks, system):
        raise UsageError(reason)


class FullDisk(DiskError):
    """Simulate a full disk for one process: a write stores what fits into the file's last block,
    and then fails. With `lacks=resources`, writes succeed, and opens, directory syncs, forks or
    pipes fail."""

    name = "full-disk"
    parameters = {
        "victim": DISK_VICTIM,
        "lacks": Parameter(
            Annotated[
                Literal["space", "resources", "opens", "directory-syncs", "forks", "pipes"],
                Meta(extra={"check": _check_shortage}),
            ],
            "what is exhausted: disk `space` (default), or other `resources`, which chooses one of "
            "the remaining values for each injection; half of those calls then fail",
            optional=True,
        ),
    }
    call = "write"
    sentence = "the disk of {node} was full"
    by_hand = "Keep the node's files on a small file system, and fill it."
    shell = FaultCommands(
        ["cat /dev/zero >{}/data/filler 2>&-"],
        ["rm {}/data/filler"],
        mounts=["mkdir -p {0}/data && mount -t tmpfs -o size=64m tmpfs {0}/data || exit"],
    )

    def with_choices_made(
        self, arguments: Arguments, rng: random.Random, system: System[Any, Any]
    ) -> Arguments:
        if arguments.get("lacks") != RESOURCES:
            return arguments
        kinds = [k for k in _CALL_BY_SHORTAGE if k != SPACE and not _why_no_shortage(k, system)]
        return {**arguments, "lacks": rng.choice(kinds)}

    def failing_call(self, arguments: Arguments) -> DiskCall:
        return _CALL_BY_SHORTAGE[arguments.get("lacks", SPACE)]

    @classmethod
    def describe(cls, did: Mapping[str, Any]) -> FaultSentence:
        if sentence := _SENTENCE_BY_CALL.get(did.get("fails", "")):
            return FaultSentence(fill_template(sentence, did), "")
        return super().describe(did)

    @classmethod
    def hint_by_hand(cls, fault: FaultSpan) -> str:
        if injection := _STRACE_INJECTION_BY_CALL.get(fault.details.get("fails", "")):
            return f"Make some of those calls fail, for example with strace's {injection}."
        return cls.by_hand

    @classmethod
    def commands_by_hand(cls, fault: FaultSpan) -> FaultCommands | None:
        commands = super().commands_by_hand(fault)
        if commands is None or fault.details.get("fails") != cls.call:
            return None
        if fault.effect.get("gave_up"):  # healing restarted the process
            node = fault.details["node"]
            return commands._replace(heal=[*commands.heal, f"start {node}"])
        return commands


class UnreadableDisk(DiskError):
    """Kill a process and restart it on a disk that returns read errors partway through a file. The
    process must not continue with partial data."""

    name = "unreadable-disk"
    traits = replace(DiskError.traits, layer=Layer.PROCESSES)
    tags = frozenset({"kills"})
    requires = (FAILS, KILLS)
    parameters = {
        "victim": DISK_VICTIM,
        "percent": Parameter(
            integer(0, 99),
            "the percentage of a file that can be read before reads fail",
            uniform(0, 99),
        ),
    }
    records = ("node", "fails", "percent")
    call = "read"
    sentence = "the disk of {node} could not be read"

    async def inject(
        self, system: System[CanFailDisks, Database], arguments: Arguments
    ) -> FailingDisk:
        assert isinstance(system.env, CanKill)
        process = _resolve_disk_victim(arguments["victim"], system)
        failing = FailingDisk(system, process, self.call, self.may_exit(system))
        failing.did["percent"] = arguments["percent"]
        async with rolled_back_on_failure(failing):
            await system.env.kill(process)
            await failing.begin(arguments["percent"] / 100)
            with contextlib.suppress(EnvironmentFailed):  # the process may refuse to start
                await system.target.restart(process)
            await failing.wait_for_error()
        return failing


class FailingDisk:
    """A process whose disk returns errors."""

    def __init__(
        self, system: System[CanFailDisks, Database], process: str, call: DiskCall, may_exit: bool
    ) -> None:
        self.did: dict[str, Any] = {"node": process, "fails": call}
        self._system = system
        self._process = process
        self._call = call
        self._may_exit = may_exit
        self._began = system.env.now()
        self._failed_calls_before = 0
        self._readable_fraction = 0.0
        self._exited = False

    async def begin(self, part: float) -> None:
        """Make the disk fail.

        For read errors, `part` is the fraction of a file that stays readable.
        """
        self._readable_fraction = part
        self._system.failing.add(self._process)
        # The environment's count of failed calls is cumulative, so take a baseline first.
        self._failed_calls_before = await self._system.env.fail_disk(
            self._process, self._call, None
        )
        await self._system.env.fail_disk(self._process, self._call, part)

    async def wait_for_error(self) -> None:
        """Wait briefly for a disk call to fail, because the process may still be starting."""
        env, deadline = self._system.env, self._system.env.now() + FIRST_READ_TIMEOUT_NS
        while env.now() < deadline:
            if (
                await env.fail_disk(self._process, self._call, self._readable_fraction)
                > self._failed_calls_before
            ):
                return
            await asyncio.sleep(EXIT_WAIT_S)

    async def heal(self) -> Effect:
        system, process = self._system, self._process
        failed = await system.env.fail_disk(process, self._call, None) - self._failed_calls_before
        if failed:
            await self._mark_exit_expected()
        await self._restart_if_dead()
        # A later exit is missing from `gave_up`, so it is excused only if it needs no report.
        if failed and self._may_exit and await system.env.state(process) == "paused":
            system.after_healing.append(self._finish_after_pause)
        system.failing.discard(process)
        return Effect(
            failed > 0, {"node": process, "failed_calls": failed, "gave_up": self._exited}
        )

    async def _finish_after_pause(self) -> None:
        """Give a process that was paused before it could react to its disk error time to exit."""
        system = self._system
        if await system.env.state(self._process) == "paused":
            system.after_healing.append(self._finish_after_pause)
            return
        await self._mark_exit_expected()
        if self._process not in system.failing:  # otherwise, the healing of that fault restarts it
            await self._restart_if_dead()

    async def _restart_if_dead(self) -> None:
        system, process = self._system, self._process
        if process not in system.down and await system.env.state(process) == "dead":
            await system.target.restart(process)

    async def _mark_exit_expected(self) -> None:
        """Mark an exit of the process as expected. Death by a signal remains a crash."""
        env = self._system.env
        await asyncio.sleep(EXIT_WAIT_S)
        await env.state(self._process)  # some environments detect exits only when polled
        for i, exit in enumerate(env.exits):
            is_ours = exit.process == self._process and exit.time >= self._began
            is_orderly = exit.code_known and signal_of(exit.code) is None
            if is_ours and is_orderly and not exit.expected:
                env.exits[i], self._exited = replace(exit, expected=True), True
