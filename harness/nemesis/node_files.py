"""The faults `damage` and `wipe` on databases whose nodes store the data themselves."""

import asyncio
import copy
import random
from typing import Final, get_args

from harness.db import Database
from harness.environments.data_files import Corruption, OwnsDataFiles
from harness.errors import UsageError
from harness.nemesis import victims
from harness.nemesis.availability import environment_can
from harness.nemesis.damaged_node import DamagedNode
from harness.nemesis.definition import (
    Definition,
    Injection,
    Parameter,
    integer,
    one_of,
    uniform,
    victim_fields,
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

NodeSystem = System[OwnsDataFiles, Database]
OLD_BLOCK_AGE_MS: Final = 500
MAX_OLD_VERSIONS: Final = 8  # `restore` copies only the most recently modified files


def _minority(system: NodeSystem) -> list[str]:
    """Return the default victims: the last nodes, unless they hold a shard's only copies."""
    nodes, shards = system.env.nodes, system.target.topology().shards
    last = nodes[len(nodes) // 2 + 1 :]
    return [n for n in last if any(n in s.nodes and set(s.nodes) - set(last) for s in shards)]


def _resolve_victim(victim: str, system: NodeSystem) -> str:
    """Return a node whose files may be changed now. Raises `Skipped`."""
    node = victims.resolve(victim, system)
    if node not in system.env.nodes:
        raise Skipped(f"{node} is not a node")
    if system.departing:
        raise Skipped(f"{min(system.departing)} has not rejoined the cluster yet")
    damaged = {node, *(name for name, each in system.damaged.items() if each.is_damaged)}
    is_minority = len(damaged) <= max(1, (len(system.env.nodes) - 1) // 2)
    if not (system.beyond_tolerance or (is_minority and system.tolerated([node]))):
        raise Skipped(
            f"damage to {', '.join(sorted(damaged))} would exceed the target's fault tolerance"
        )
    return node


def _state_of(node: str, system: NodeSystem) -> DamagedNode:
    state = system.damaged.setdefault(node, DamagedNode(system, node))
    assert isinstance(state, DamagedNode)
    return state


def _no_data(node: str, pattern: str, which: str = "holds data") -> Skipped:
    return Skipped(f"no file that {node} created in its directory matches {pattern!r} and {which}")


class NodeFileFault(Definition):
    """Kills a node and changes its files. Healing brings the node back."""

    traits = Traits(
        layer=Layer.PROCESSES,
        disturbs=frozenset({"processes", "disks"}),
        in_all=False,
        ends_processes=True,
        needs_quorum=True,
        destroys_files=True,
    )
    requires = (environment_can(OwnsDataFiles, "change the files of nodes"),)
    parameters = {
        "victim": Parameter(victims.Name, "the affected node (random: one of a fixed minority)"),
        "files": Parameter(
            str, "a pattern for the affected files, such as *.wal|*.db", optional=True
        ),
    }
    _has_victim = False

    def narrowed(self, given: Arguments) -> Definition:
        narrowed = copy.copy(self)
        narrowed._has_victim = "victim" in given
        return narrowed

    def draw(self, chance: DrawContext, system: NodeSystem) -> Arguments:
        if self._has_victim:
            return super().draw(chance, system)
        if not (minority := _minority(system)):
            raise UsageError(
                f"the fault {self.name} needs three nodes and a replica to choose a victim; "
                f"increase --nodes, or name the node: {self.name}:victim={system.env.nodes[-1]}"
            )
        return {"victim": chance.rng.choice(minority), **super().draw(chance, system)}

    async def inject(self, system: NodeSystem, arguments: Arguments) -> Injection:
        for each in system.damaged.values():
            if await each.has_stopped():
                await each.repair()
        node = _resolve_victim(arguments["victim"], system)
        damaged = _state_of(node, system)

        async def heal() -> Effect:
            return Effect(True, {"node": node, **await damaged.restart()})

        await self.prepare(system, node, arguments)
        injection = Injection(victim_fields(system, node), heal)
        async with rolled_back_on_failure(injection):
            system.down.add(node)
            await system.env.kill(node)
            if await system.env.state(node) != "dead":
                raise Skipped(f"{node} still runs after the kill")
            await damaged.directory.reset_power_model()
            injection.did |= await self.change_files(system, node, arguments)
        return injection

    async def prepare(self, system: NodeSystem, node: str, arguments: Arguments) -> None:
        """Act while the node still runs."""

    async def change_files(self, system: NodeSystem, node: str, arguments: Arguments) -> Arguments:
        """Change the dead node's files, and return the details. Raises `Skipped` if none did."""
        raise NotImplementedError


class DamageNode(NodeFileFault):
    """The variant of `files.Damage` for nodes."""

    parameters = {
        **NodeFileFault.parameters,
        "how": Parameter(
            Corruption,
            "flip a bit, truncate the file, zero a block, restore an old block, or delete the file",
            one_of(*get_args(Corruption)),
        ),
        "seed": Parameter(integer(0), "selects the file and the position", uniform(0, 999_999)),
    }

    def injection_ms(self, arguments: Arguments, target: Database) -> int:
        return OLD_BLOCK_AGE_MS if arguments["how"] == "restore" else 0

    async def prepare(self, system: NodeSystem, node: str, arguments: Arguments) -> None:
        if arguments["how"] == "restore":
            directory = _state_of(node, system).directory
            files = await directory.data_files(arguments.get("files", system.target.data_files))
            await directory.save_old_versions(files[:MAX_OLD_VERSIONS])
            await asyncio.sleep(OLD_BLOCK_AGE_MS / 1000)

    async def change_files(self, system: NodeSystem, node: str, arguments: Arguments) -> Arguments:
        damaged, how = _state_of(node, system), arguments["how"]
        rng = random.Random(arguments["seed"])
        pattern = arguments.get("files", system.target.data_files)
        files = await damaged.directory.data_files(pattern)
        # The nth newest file has the weight 1/n, because old files rarely hold the workload's data.
        for _, file in sorted((rng.expovariate(1 / n), file) for n, file in enumerate(files, 1)):
            if change := await damaged.directory.corrupt(file, how, rng):
                damaged.mark_damaged(change)
                return {"how": how, "file": change.file, "offset": change.offset}
        raise _no_data(node, pattern, "has just changed" if how == "restore" else "holds data")


class WipeNode(NodeFileFault):
    """The variant of `files.Wipe` for nodes."""

    async def change_files(self, system: NodeSystem, node: str, arguments: Arguments) -> Arguments:
        damaged, pattern = _state_of(node, system), arguments.get("files", "*")
        directory = damaged.directory
        files = await directory.data_files(pattern)
        if not files and ("files" in arguments or not system.target.features.volatile):
            raise _no_data(node, pattern)
        if "files" in arguments:
            damaged.mark_damaged()
            await directory.delete(files)
            return {"files": pattern, "deleted": len(files)}
        if system.env.first_specs[node].data_dirs:
            raise Skipped(f"{node} also has data-dirs, which are never erased; pass files=PATTERN")
        for file in await directory.all_files():
            if file.is_foreign and file.links == 1:
                raise Skipped(f"the run did not create {file.name} in the directory of {node}")
        damaged.mark_damaged()
        system.departing.add(node)  # healing then replaces the node
        await system.env.wipe(node)
        if left := await directory.all_files():
            raise Skipped(f"cannot delete {left[0].name} in the directory of {node}")
        return {"deleted": len(files)}
