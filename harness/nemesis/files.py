"""Faults that erase or corrupt files.

They act on the transaction log or the snapshot store of a target that has one. For other targets,
`damage` and `wipe` have the variants in `node_files`.
"""

import asyncio
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Annotated, Any, ClassVar

from msgspec import Meta

from harness.db import Database, HasLog
from harness.environments.protocol import (
    CanCorruptFiles,
    CanKill,
    CanWipe,
    Environment,
    runs_models,
)
from harness.errors import EnvironmentFailed, UsageError
from harness.nemesis.availability import LOG, environment_can, target_is
from harness.nemesis.definition import (
    Definition,
    Injection,
    Parameter,
    fill_template,
    integer,
)
from harness.nemesis.disk import DATA_DESTROYING_TRAITS, expendable_log_replica
from harness.nemesis.node_files import DamageNode, WipeNode
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Injected,
    Skipped,
    rolled_back_on_failure,
)
from harness.nemesis.system import System
from harness.wording.sentences import FaultSentence

WIPES = environment_can(CanWipe, "erase disks")
DAMAGES = environment_can(CanCorruptFiles, "corrupt files")
LOST_REPLICA_MEASURES = ("process", "readmitted_ms")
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
_CORRUPTION_DETAILS = {
    "flip": "and a bit was flipped in byte {offset} of its file {file}",
    "truncate": "and its file {file} was truncated to {offset} bytes",
    "zero": "and the block at byte {offset} of its file {file} was zeroed",
    "restore": "and the block at byte {offset} of its file {file} reverted to older content",
    "delete": "and its file {file} was deleted",
}


def _node_parameters(variant: type[Definition]) -> dict[str, Parameter]:
    return {
        name: Parameter(each.type, f"without a transaction log: {each.doc}", optional=True)
        for name, each in variant.parameters.items()
    }


class FileFault(Definition):
    """A fault on a replica of the transaction log, or else its variant `on_nodes`."""

    traits = DATA_DESTROYING_TRAITS
    tags = frozenset({"kills", "restarts", "alters-files"})
    on_nodes: ClassVar[type[Definition]]

    def variant(self, target: Database) -> Definition:
        if isinstance(target, HasLog):
            return self
        variant = self.on_nodes()
        variant.name = self.name
        return variant

    def available(self, target: Database, env: Environment) -> str | None:
        if runs_models(env) and (reason := LOG.check(target, env)):
            return f"{reason}, and simulated nodes have no real files"
        return Definition.available(self.variant(target), target, env)

    def validate_arguments(self, given: Arguments) -> None:
        if names := given.keys() & self.on_nodes.parameters.keys():
            raise UsageError(f"{min(names)} does not apply to a target with a transaction log")

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        variant = self.variant(system.target)
        return super().draw(chance, system) if variant is self else variant.draw(chance, system)

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> Injected:
        if (variant := self.variant(system.target)) is not self:
            return await variant.inject(system, arguments)
        replica = LostReplica(system, expendable_log_replica(system, arguments["number"]))
        async with rolled_back_on_failure(replica):
            await replica.kill()
            await self.change_files(system, replica, arguments)
        return replica

    async def change_files(
        self, system: System[Any, HasLog], replica: LostReplica, arguments: Arguments
    ) -> None:
        """Change the files of the killed log replica."""
        raise NotImplementedError

    @classmethod
    def describe(cls, did: Mapping[str, Any]) -> FaultSentence:
        if "process" in did:
            return super().describe(did)
        erased = "and its files {files} were deleted" if "files" in did else cls.detail
        detail = _CORRUPTION_DETAILS[did["how"]] if "how" in did else erased
        return FaultSentence(fill_template("{victim} was killed", did), fill_template(detail, did))


class Wipe(FileFault):
    """Kill a node, or a replica of the transaction log if there is one, and erase its disk. Healing
    lets it rejoin by the database's procedure for a lost disk."""

    name = "wipe"
    on_nodes = WipeNode
    requires = (WIPES,)
    parameters = {"number": LOG_REPLICA, **_node_parameters(WipeNode)}
    records = ("process", "node", "was_primary", "files", "deleted")
    measures = (*LOST_REPLICA_MEASURES, "node", "exited", "repair")
    effective_if = "the process was confirmed dead after the kill, and its data was deleted"
    sentence, detail = "{process} was killed", "and its disk was erased"

    async def change_files(
        self, system: System[CanWipe, HasLog], replica: LostReplica, arguments: Arguments
    ) -> None:
        await system.env.wipe(replica.process)


class Damage(FileFault):
    """Kill a node, or a replica of the transaction log if there is one, and corrupt one of its
    files. In a log replica, one bit is flipped, half of the time in the last records. Healing
    restarts the process, and waits until a log replica is a voting member with intact data."""

    name = "damage"
    on_nodes = DamageNode
    requires = (DAMAGES,)
    parameters = {
        "number": LOG_REPLICA,
        "place": BIT_POSITION,
        "last": Parameter(
            bool,
            "whether to flip a bit in the last 256 bytes of the transaction log, instead of in "
            "the first half of the largest file",
            optional=True,
        ),
        **_node_parameters(DamageNode),
    }
    records = ("process", "file", "node", "was_primary", "how", "offset")
    measures = (*Wipe.measures, "noticed")
    effective_if = "a node's file changed, or a log replica had to read the corrupted record"
    sentence, detail = "{process} was killed", "and a bit was flipped in its file {file}"

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        """Choose the arguments. A log replica's bit is in the last records half of the time."""
        sampled = super().draw(chance, system)
        return {**sampled, "last": sampled["place"] % 2 == 1} if "place" in sampled else sampled

    async def change_files(
        self, system: System[Any, HasLog], replica: LostReplica, arguments: Arguments
    ) -> None:
        await replica.flip_bit(arguments["place"], last=arguments.get("last", False))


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
        self._may_be_unsynced = last and not runs_models(env)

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
