"""Brings back a node whose files a fault has corrupted or erased, as an operator would.

Stopping is a safe reaction to corrupt data, so the exits of a damaged node are not crashes. The
node stays damaged until it is replaced, because it may read the corrupt bytes at any later time.
"""

import asyncio
import contextlib
from typing import Any, Final

from harness.db import Database, Failover, Reconfigurable
from harness.environments.data_files import Change, DataDirectory, OwnsDataFiles
from harness.environments.preload.disk_clock_faults import Preloading
from harness.errors import EnvironmentFailed
from harness.nemesis.protocol import Skipped
from harness.nemesis.reconfiguration import DepartingMember
from harness.nemesis.system import System
from harness.wording.sentences import shorten

START_WAIT_MS: Final = 3000  # a later exit is handled by the next fault, or at the end of the run
FAILOVER_WAIT_MS: Final = 15_000
CATCH_UP_S: Final = 8.0
POLL_S: Final = 0.2
MAX_QUOTE_CHARS: Final = 300


class DamagedNode:
    """The state of a node that file faults act on, for the whole run.

    Attributes:
        change: The last corruption, if it can still be undone.
        is_excluded: The node has stopped, and the run continues without it.
    """

    def __init__(self, system: System[OwnsDataFiles, Database], node: str) -> None:
        self._system, self._env, self._target, self._node = system, system.env, system.target, node
        spec, path = self._env.first_specs[node], self._env.data_dir(node)
        if isinstance(self._env, Preloading):
            path = self._env.data_dir_for_shell(node)
        ignored = [
            each.removeprefix(f"{path}/").removeprefix("./")
            for each in self._env.ignored_files(node)
        ]
        self._has_other_dirs = bool(spec.data_dirs)
        shell, has_real_times = self._env.shell_of(node), not self._env.simulated
        self.directory = DataDirectory(shell, path, ignored, has_real_times=has_real_times)
        self.change: Change | None = None
        self.is_excluded = False
        self._since: int | None = None
        self._earlier_periods: list[range] = []
        self._member: DepartingMember | None = None

    @property
    def is_damaged(self) -> bool:
        return self._since is not None

    @property
    def was_ever_damaged(self) -> bool:
        return self.is_damaged or bool(self._earlier_periods)

    def was_damaged_at(self, time: int) -> bool:
        is_current = self._since is not None and time >= self._since
        return is_current or any(time in period for period in self._earlier_periods)

    def mark_damaged(self, change: Change | None = None) -> None:
        self._since, self.change = self._since or self._env.now(), change

    async def has_stopped(self) -> bool:
        """Return whether the node is damaged and dead, and no fault is going to start it."""
        is_unattended = self.is_damaged and self._node not in self._system.down
        return is_unattended and await self._is_dead()

    async def _is_dead(self) -> bool:
        return await self._env.state(self._node) == "dead"

    async def restart(self) -> dict[str, Any]:
        """Start the node with its files, and repair it if it stops. Return the measurements."""
        if self._node in self._system.departing:  # an earlier attempt began a replacement
            return {"repair": await self.replace()}
        if await self._try_start() or not self.is_damaged:
            self._system.down.discard(self._node)
            return {}
        reason = await self._target.why_not_ready(self._node) or ""
        return {"exited": shorten(reason, MAX_QUOTE_CHARS), "repair": await self.repair()}

    async def _try_start(self, *, empty: bool = False) -> bool:
        """Start the node, and return whether it keeps running."""
        exits = len(self._env.exits)
        try:
            if empty:
                await self._target.restart_empty(self._node)
            elif await self._is_dead():
                await self._target.restart(self._node)
        except EnvironmentFailed:
            await self._env.logs()  # waits until an exit is recorded
            if all(each.process != self._node for each in self._env.exits[exits:]):
                raise  # the failure is not a reaction to the damage
        began, is_ready = self._env.now(), False
        while not await self._is_dead():
            if is_ready or self._system.ms_since(began) > START_WAIT_MS:
                return True
            is_ready = await self._target.why_not_ready(self._node) is None
            await asyncio.sleep(POLL_S)
        return False

    async def repair(self) -> str:
        """Handle a damaged node that has stopped, and return how. Raises `EnvironmentFailed`."""
        system, node = self._system, self._node
        system.down.add(node)
        await self._env.kill(node)  # its descendants may still write
        if self._changes_members and not (system.departing or self._has_other_dirs):
            return await self.replace()
        change, self.change = self.change, None
        if change and await self.directory.undo(change) and await self._try_start():
            system.down.discard(node)
            return "undone"
        if self.exclude():
            return "excluded"
        shard = self._target.topology().of_node(node)
        if shard is None or len(shard.nodes) == 1:
            raise EnvironmentFailed(f"{node} stopped, and no other node has a copy of its data")
        if self._has_other_dirs:
            raise EnvironmentFailed(f"{node} stopped, and its data-dirs are never erased")
        return await self.replace()

    def exclude(self) -> bool:
        """Continue without the node. Return False if the target or its quorum needs the node."""
        target, node = self._target, self._node
        target.removed_members |= {node}
        has_quorum = 2 * len(target.current_members) > len(self._env.nodes)
        self.is_excluded = has_quorum and target.topology().of_node(node) is None
        if self.is_excluded:
            self._system.down.add(node)
        else:
            target.removed_members -= {node}
        return self.is_excluded

    @property
    def _changes_members(self) -> bool:
        target = self._target
        can = isinstance(target, Reconfigurable) and not target.why_unsupported(Reconfigurable)
        return can and len(self._env.nodes) >= 3

    async def replace(self) -> str:
        """Let the dead node rejoin without data. Call it again after `EnvironmentFailed`."""
        system: System[Any, Any] = self._system
        node = self._node
        system.departing.add(node)
        if self._changes_members:
            self._member = self._member or DepartingMember(system, node)
            await self._member.heal()
        else:
            if await self._is_dead():
                await self._await_successor()
                await self._env.wipe(node)
            if not await self._try_start(empty=True):
                if not self.exclude():
                    raise EnvironmentFailed(f"{node} exited: {await self._env.log_tail(node)}")
                system.departing.discard(node)
                return "excluded"
        system.departing.discard(node)
        system.down.discard(node)
        self._member = self.change = None
        if self._since is not None and (self._changes_members or await self._has_caught_up()):
            self._earlier_periods.append(range(self._since, self._env.now()))
            self._since = None
        return "replaced"

    async def _has_caught_up(self) -> bool:
        """Wait for the node's copy. Until then, erasing another node could erase the last copy."""
        system = self._system
        if system.grudges or system.paused or system.down - self._target.removed_members:
            return False
        with contextlib.suppress(EnvironmentFailed):
            await self._target.settle(CATCH_UP_S)
            return True
        return False

    async def _await_successor(self) -> None:
        """Wait for another primary. An empty node must neither be the primary nor elect one."""
        system, target, node, began = self._system, self._target, self._node, self._env.now()
        while not target.leaderless and (shard := target.topology().of_node(node)):
            if len(shard.nodes) == 1 or shard.primary not in (None, node):
                return
            if system.ms_since(began) > FAILOVER_WAIT_MS:
                raise EnvironmentFailed(f"no other node became the primary, which {node} must copy")
            running = [each for each in shard.replicas if each in system.up]
            running.sort(key=lambda n: n in system.damaged and system.damaged[n].is_damaged)
            if running and isinstance(target, Failover) and not target.failover_policy(shard):
                with contextlib.suppress(Skipped):
                    await target.promote(running[0])
                    await target.repoint(running[1:])
            await asyncio.sleep(POLL_S)
