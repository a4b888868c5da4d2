"""Faults of disks: slow syncs, I/O errors, and erased or corrupted files."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Any, ClassVar

from msgspec import Meta

from harness.db import Database, HasLog
from harness.environments.protocol import (
    CanCorruptFiles,
    CanFailDisks,
    CanKill,
    CanSlowDisks,
    CanWipe,
    DiskCall,
    Environment,
)
from harness.errors import EnvironmentFailed
from harness.history.crash_reports import signal_of
from harness.nemesis import victims
from harness.nemesis.availability import KILLS, LOG, Requirement, environment_can, target_is
from harness.nemesis.definition import Definition, Injection, Parameter, integer, uniform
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

SLOWS = environment_can(CanSlowDisks, "slow down disks")
FAILS = environment_can(CanFailDisks, "inject disk errors")
WIPES = environment_can(CanWipe, "erase disks")
DAMAGES = environment_can(CanCorruptFiles, "corrupt files")
DATA_DESTROYING_TRAITS = Traits(
    layer=Layer.PROCESSES, disturbs=frozenset({"processes", "disks"}), ends_processes=True
)

# Resource name in `System.borrowed`, so that only one fault at a time changes the fsync latency.
SYNC_LATENCY_RESOURCE = "the time of syncs"
EXIT_WAIT_S = 0.2  # how long a process gets to exit after a disk error
FIRST_READ_TIMEOUT_NS = 2 * 10**9
READMISSION_TIMEOUT_NS = 20 * 10**9
DETECTION_TIMEOUT_NS = 5 * 10**9
BIT_POSITIONS = 1 << 20  # the resolution of a bit's position in a file
# Patterns in process logs; each captures a file name.
CORRUPTION_DETECTED_PATTERN = re.compile(r"(\S+) is damaged at byte")
# Matches log lines which show that a corrupted file was removed unread, or had a torn end. The
# flipped bit may then be in no record.
FILE_NOT_READ_PATTERN = re.compile(
    r"(\S+)(?: is obsolete|: truncated at a torn write|: rewrote the trailer)"
)
UNUSABLE_SNAPSHOT = re.compile(r"(\S+) can't be used")


def _choose_disk_victim(chance: DrawContext, system: System[Any, Any]) -> str:
    return chance.rng.choice(system.azs) if system.azs else victims.draw_node(chance, system)


DISK_VICTIM = Parameter(
    victims.Name,
    "the process whose disk is affected (random: a transaction log replica, or a node "
    "if the target has no transaction log)",
    _choose_disk_victim,
)
LOG_REPLICA = Parameter(
    integer(1),
    "the number of the affected transaction log replica, starting at 1; only log "
    "replicas whose loss the target can currently tolerate are counted",
    lambda chance, system: chance.rng.randint(1, len(system.azs)),
)
BIT_POSITION = Parameter(
    Annotated[int, Meta(ge=0, lt=BIT_POSITIONS)],
    "the relative position of the flipped bit, from 0 (start) to 1048575 (end)",
    lambda chance, system: chance.rng.randrange(BIT_POSITIONS),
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
    tags = frozenset({"lasting"})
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
    tags = frozenset({"lasting"})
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

    async def inject(
        self, system: System[CanFailDisks, Database], arguments: Arguments
    ) -> FailingDisk:
        failing = FailingDisk(system, _resolve_disk_victim(arguments["victim"], system), self.call)
        async with rolled_back_on_failure(failing):
            await failing.begin(0.0)
        return failing


class FailingSync(DiskError):
    """Make one fsync of a process fail, while later fsyncs report success, as on Linux. The data of
    the failed fsync stays readable, but is lost when the power fails."""

    name = "failing-sync"
    call = "sync"
    sentence = "the disk of {node} failed a sync"


class FullDisk(DiskError):
    """Simulate a full disk for one process: no file can grow until the fault is healed."""

    name = "full-disk"
    call = "write"
    sentence = "the disk of {node} was full"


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
        failing = FailingDisk(system, process, self.call)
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
        self, system: System[CanFailDisks, Database], process: str, call: DiskCall
    ) -> None:
        self.did: dict[str, Any] = {"node": process, "fails": call}
        self._system = system
        self._process = process
        self._call = call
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
        if process not in system.down and await system.env.state(process) == "dead":
            await system.target.restart(process)
        system.failing.discard(process)
        return Effect(
            failed > 0, {"node": process, "failed_calls": failed, "gave_up": self._exited}
        )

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


# --- erased and corrupted files


class Wipe(Definition):
    """Kill a replica of the transaction log and erase its disk. Healing restarts the replica and
    waits until it is readmitted as a voting member."""

    name = "wipe"
    traits = DATA_DESTROYING_TRAITS
    tags = frozenset({"kills"})
    requires = (WIPES, LOG)
    parameters = {"number": LOG_REPLICA}
    records = ("process",)
    measures = ("process", "readmitted_ms")
    effective_if = "the process was confirmed dead after the kill"
    sentence, detail = "{process} was killed", "and its disk was erased"

    async def inject(self, system: System[CanWipe, HasLog], arguments: Arguments) -> LostReplica:
        replica = LostReplica(system, expendable_log_replica(system, arguments["number"]))
        async with rolled_back_on_failure(replica):
            await replica.kill()
            await system.env.wipe(replica.process)
        return replica


class Damage(Definition):
    """Kill a replica of the transaction log and flip one bit in its files. Half of the time the bit
    is in the last records. Healing restarts the replica and waits until it is a voting member with
    intact data."""

    name = "damage"
    traits = DATA_DESTROYING_TRAITS
    tags = frozenset({"kills"})
    requires = (DAMAGES, LOG)
    parameters = {
        "number": LOG_REPLICA,
        "place": BIT_POSITION,
        "last": Parameter(
            bool,
            "whether to flip a bit in the last 256 bytes of the transaction log, instead of in "
            "the first half of the largest file",
            optional=True,
        ),
    }
    records = ("process", "file")
    measures = ("process", "readmitted_ms", "noticed")
    effective_if = "the log replica was killed, and had to read the corrupted record on restart"
    sentence, detail = "{process} was killed", "and a bit was flipped in its file {file}"

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        """Choose a random log replica and bit, which is in the last records half of the time."""
        sampled = super().draw(chance, system)
        return {**sampled, "last": sampled["place"] % 2 == 1}

    async def inject(
        self, system: System[CanCorruptFiles, HasLog], arguments: Arguments
    ) -> LostReplica:
        replica = LostReplica(system, expendable_log_replica(system, arguments["number"]))
        async with rolled_back_on_failure(replica):
            await replica.kill()
            await replica.flip_bit(arguments["place"], last=arguments.get("last", False))
        return replica


class NewProcessOutput:
    """The output that processes have logged since this object was created."""

    def __init__(self, env: Environment, before: Mapping[str, str | None]) -> None:
        self._env = env
        self._before = {process: len(text or "") for process, text in before.items()}

    @classmethod
    async def of(cls, env: Environment) -> NewProcessOutput:
        """Start collecting the log output of all processes of `env` from now on."""
        return cls(env, await env.logs())

    async def read(self) -> dict[str, str]:
        logs = await self._env.logs()
        return {p: (text or "")[self._before.get(p, 0) :] for p, text in logs.items()}


class LostReplica:
    """A log replica whose data is erased or corrupted. It counts as lost until it is readmitted."""

    def __init__(self, system: System[CanKill, HasLog], process: str) -> None:
        self.did: dict[str, Any] = {"process": process}
        self.process = process
        self._system = system
        self._died = False
        # The log output since a bit was flipped; None until then.
        self._logs: NewProcessOutput | None = None
        self._may_be_unsynced = False

    async def kill(self, *, drop_held: bool = False) -> None:
        """Kill the replica. If `drop_held`, discard its packets that partitions are holding
        back."""
        self._system.down.add(self.process)
        self._system.wiped.add(self.process)
        await self._system.env.kill(self.process, drop_held=drop_held)

    async def flip_bit(self, place: int, *, last: bool) -> None:
        """Flip a bit in the data of the killed replica. Raises `Skipped` if it has no data.

        Args:
            place: The position of the bit, as a fraction of `BIT_POSITIONS`.
            last: The bit is in the last records of the log.
        """
        env = self._system.env
        assert isinstance(env, CanCorruptFiles)
        logs = await NewProcessOutput.of(env)
        file = await env.damage(self.process, place / BIT_POSITIONS - last)
        if file is None:
            raise Skipped(f"{self.process} has no data file to damage")
        self._logs, self.did["file"] = logs, file
        self._may_be_unsynced = last and not env.simulated

    async def heal(self) -> Effect:
        """Restart the replica, and wait until it is a voting member again."""
        system, process = self._system, self.process
        if await system.env.state(process) == "dead":
            self._died = True
            await system.target.restart(process)
        system.down.discard(process)
        began = system.env.now()
        while not await system.target.readmitted(process):
            if system.env.now() - began > READMISSION_TIMEOUT_NS:
                raise EnvironmentFailed(
                    f"{process} did not rejoin the transaction log as a voting member in time"
                )
            await asyncio.sleep(0.05)
        system.wiped.discard(process)
        effect = Effect(self._died, {"process": process, "readmitted_ms": system.ms_since(began)})
        return (
            effect if self._logs is None else await self._add_detection_result(effect, self._logs)
        )

    async def _add_detection_result(self, effect: Effect, logs: NewProcessOutput) -> Effect:
        """Add to the fault's measured result whether the replica reported the corruption.

        An unreported corruption counts as no effect if the bit was in a file that was about to be
        removed, or may have been in an unfinished write.
        """
        log, file = (await logs.read()).get(self.process, ""), self.did["file"]
        noticed = any(text in log for text in self._system.target.features.damage)
        noticed = noticed or file.endswith(tuple(CORRUPTION_DETECTED_PATTERN.findall(log)))
        if not noticed and (
            self._may_be_unsynced or file.endswith(tuple(FILE_NOT_READ_PATTERN.findall(log)))
        ):
            return Effect(effective=False, measured=effect.measured)
        return Effect(effect.effective, {**effect.measured, "noticed": noticed})


class DamageSnapshot(Definition):
    """Flip one bit in a stored snapshot and restart a replica, which must not load that
    snapshot."""

    name = "damage-snapshot"
    # `all` omits the fault, because a short run may store no snapshot.
    traits = replace(DATA_DESTROYING_TRAITS, in_all=False, needs_replica=True)
    requires = (
        DAMAGES,
        target_is(
            "a target that has a snapshot store",
            lambda target: target.features.store is not None,
            "target {name} has no snapshot store process in this configuration",
        ),
    )
    parameters = {
        "number": Parameter(
            integer(1),
            "the number of the replica to restart, starting at 1",
            lambda chance, system: chance.rng.randint(1, max(1, len(system.env.nodes) - 1)),
        ),
        "place": BIT_POSITION,
    }
    records = ("process", "node", "file")
    measures = ("node", "noticed")
    # Without such a report, a newer snapshot may have replaced the corrupted snapshot.
    effective_if = "a process reported that the snapshot is unusable"
    sentence, detail = "a bit was flipped in a snapshot", "{file}, and {node} was restarted"

    async def inject(
        self, system: System[CanCorruptFiles, Database], arguments: Arguments
    ) -> Injection:
        store, topology = system.target.features.store, system.target.topology()
        assert store is not None
        replicas = [n for s in topology.shards for n in s.replicas if n in system.up]
        if store in system.down or not replicas:
            raise Skipped("no replica is running that could load a damaged snapshot")
        node = replicas[(arguments["number"] - 1) % len(replicas)]
        did = {"process": store, "node": node}
        logs: NewProcessOutput | None = None

        async def heal() -> Effect:
            for process in (store, node):
                if await system.env.state(process) == "dead":
                    await system.target.restart(process)
                system.down.discard(process)
            noticed = logs is not None and await _wait_for_snapshot_rejection(
                did["file"], logs, system.env
            )
            return Effect(noticed, {"node": node, "noticed": noticed or None})

        damaged = Injection(did, heal)
        async with rolled_back_on_failure(damaged):
            system.down |= {store, node}
            await system.env.kill(store)
            file = await system.env.damage(store, arguments["place"] / BIT_POSITIONS)
            if file is None:
                raise Skipped("there is no snapshot to damage")
            did["file"] = file
            logs = await NewProcessOutput.of(system.env)
            await system.target.restart(store)
            system.down.discard(store)
            await system.env.kill(node)
        return damaged


async def _wait_for_snapshot_rejection(
    snapshot: str, logs: NewProcessOutput, env: Environment
) -> bool:
    """Wait until a process logs that a snapshot is unusable. Return False on a timeout."""
    deadline = env.now() + DETECTION_TIMEOUT_NS
    while not any(
        snapshot.endswith(name)  # a node logs the file name without the shard's prefix
        for text in (await logs.read()).values()
        for name in UNUSABLE_SNAPSHOT.findall(text)
    ):
        if env.now() > deadline:
            return False
        await asyncio.sleep(0.1)
    return True
