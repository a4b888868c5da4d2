"""Assigns slots that have no owner, as `redis-cli --cluster fix` does.

By default a cluster refuses all commands while a slot has no owner and does not recover by itself,
so the rest of the run would test nothing. The harness repairs it, but only after giving the cluster
time to find an owner. Every repair is reported and makes the property `slots` invalid, because it
would otherwise hide a bug.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed
from harness.history.events import SlotsRepaired
from harness.redis.cluster_nodes import ClusterMember, own_member
from harness.topology import SLOTS, Topology
from targets.control import ControlPath
from targets.replicated.cluster.slot_migration import SlotMigrator

POLL_INTERVAL_S = 0.5
REPAIR_GRACE_NS = 5 * 10**9  # time that the cluster gets to find an owner by itself
ALL_SLOT_NUMBERS = frozenset(range(SLOTS))
MissingSince = dict[str | None, dict[int, int]]
# each node's parsed CLUSTER NODES; empty if it did not reply
ViewsByNode = Mapping[str, Sequence[ClusterMember]]


class SlotRepairer:
    """Monitors slot ownership and repairs it. `repairs` records each repair.

    A node that knows no owner for some slots refuses all commands, and may never learn of one.
    """

    def __init__(
        self,
        env: Environment,
        control: ControlPath,
        moves: SlotMigrator,
        views: Callable[[], Awaitable[ViewsByNode]],
        topology: Callable[[], Topology],
        told: dict[str, ClusterMember],
    ) -> None:
        """Create the repairer.

        Args:
            moves: Sends the commands that assign slots and migrate keys.
            views: Queries CLUSTER NODES on every node.
            told: Each node's own line of its last CLUSTER NODES reply, which this object updates.
        """
        self.repairs: list[SlotsRepaired] = []
        self._env = env
        self._control = control
        self._migrator = moves
        self._query_views = views
        self._topology = topology
        # When each slot was first seen without its owner. The key is the node that does not know
        # the owner, or None if the slot has no owner at all.
        self._missing_since: MissingSince = {}
        self._self_reports = told
        self._all_replied = False  # whether all nodes replied to the last poll
        # Pairs of a slot and a node that may hold keys of that slot without owning it.
        self._stray_keys: list[tuple[int, str]] = []

    async def run_repair_loop(self) -> None:
        """Poll and repair until cancelled."""
        while True:
            await asyncio.sleep(POLL_INTERVAL_S)
            with contextlib.suppress(EnvironmentFailed):  # the next poll retries
                await self._poll_and_repair(await self._query_views())

    async def _poll_and_repair(self, views: ViewsByNode) -> None:
        self._self_reports.update({node: own_member(view) for node, view in views.items() if view})
        last_reports = {
            node: self._self_reports[node] for node in views if node in self._self_reports
        }
        primaries = {
            n: last_reports[n] for n, view in views.items() if view and _is_primary(last_reports[n])
        }
        before, self._missing_since = self._missing_since, {}
        if not self._stray_keys and _agree_on_all_slots(
            last_reports, [views[n] for n in primaries]
        ):
            self._all_replied = all(views.values())
            return
        # The slots that a down node last reported still count as owned, because it will return or
        # be replaced.
        unowned = self._slots_due_for_repair(
            before, None, ALL_SLOT_NUMBERS - _slots_owned_by(last_reports.values())
        )
        owners = _owners_by_slot(last_reports.values())
        misattributed_by_node = {}
        for node in primaries:
            serving = {member.id for member in views[node] if member.is_reachable_primary}
            seen_owners = {slot: m.id for slot, m in _owners_by_slot(views[node]).items()}
            wrong = (n for n, m in owners.items() if m.id in serving and seen_owners.get(n) != m.id)
            misattributed_by_node[node] = self._slots_due_for_repair(before, node, frozenset(wrong))
        all_replied_before, self._all_replied = self._all_replied, all(views.values())
        for node, due in misattributed_by_node.items():
            if due:
                await self._correct_node_view(node, due, {slot: owners[slot].id for slot in due})
        # Assign slots only if all nodes replied to the last two polls, because an unreachable node
        # might own them.
        if unowned and all_replied_before and self._all_replied:
            await self._assign_unowned_slots(unowned, {node: m.id for node, m in primaries.items()})
        while self._stray_keys:
            await self._move_stray_keys(*self._stray_keys[-1], primaries)
            self._stray_keys.pop()

    def _slots_due_for_repair(
        self, before: MissingSince, who: str | None, slots: frozenset[int]
    ) -> list[int]:
        """Record the slots that lack an owner; return those that have outlasted the grace period.

        Args:
            before: The times recorded by the previous poll.
            who: The node whose view lacks the owners, or None if the slots have no owner at all.
        """
        now, known = self._env.now(), before.get(who, {})
        self._missing_since[who] = {slot: known.get(slot, now) for slot in sorted(slots)}
        return [
            s for s, since in self._missing_since[who].items() if now - since >= REPAIR_GRACE_NS
        ]

    def _record_repair(self, who: str | None, slots: Sequence[int], node: str) -> None:
        since = min(self._missing_since[who][slot] for slot in slots)
        until = self._env.now()
        self.repairs.append(
            SlotsRepaired(
                since=since, until=until, slots=len(slots), node=node, known=who is not None
            )
        )

    async def _assign_unowned_slots(self, slots: Sequence[int], ids: Mapping[str, str]) -> None:
        """Assign each slot to the primary with most of its keys, or else to its last owner.

        `ids` has the cluster ids of the primaries. Raises `EnvironmentFailed`.
        """
        commands = [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots]
        counts = {
            node: dict(zip(slots, await self._control.ask_all(node, *commands), strict=True))
            for node in ids
        }
        slots_by_owner: dict[str, list[int]] = {}
        for slot in slots:
            last_owner = next((s.primary for s in self._topology().shards if s.serves(slot)), None)
            owner = max(ids, key=lambda node: (counts[node][slot], node == last_owner))
            slots_by_owner.setdefault(owner, []).append(slot)
            self._stray_keys += [
                (slot, node) for node in ids if node != owner and counts[node][slot]
            ]
        for owner, owned_slots in slots_by_owner.items():
            # Record first, because the repair may fail halfway.
            self._record_repair(None, owned_slots, owner)
            await self._migrator.assign_slots(owner, owned_slots, ids[owner])
            # The highest epoch makes the other nodes accept the new owner.
            await self._control.ask(owner, "CLUSTER", "BUMPEPOCH")

    async def _move_stray_keys(
        self, slot: int, node: str, primaries: Mapping[str, ClusterMember]
    ) -> None:
        """Move a slot's keys from a node that does not own the slot to the owner.

        Raises `EnvironmentFailed`.
        """
        owner = next(
            (n for n, member in primaries.items() if slot in _slots_owned_by([member])), None
        )
        if owner is None:
            raise EnvironmentFailed(f"no reachable primary owns slot {slot}")
        if owner != node:
            await self._migrator.move_stray_keys(slot, node, (owner, primaries[owner].id))

    async def _correct_node_view(
        self, node: str, slots: Sequence[int], owners: Mapping[int, str]
    ) -> None:
        """Correct a node's view of who owns some slots. Raises `EnvironmentFailed`.

        A node left importing slots by an interrupted migration ignores their owner's gossip.
        """
        self._record_repair(node, slots, node)
        for owner in dict.fromkeys(owners.values()):
            await self._migrator.assign_slots(node, [n for n in slots if owners[n] == owner], owner)


def _agree_on_all_slots(
    reports: Mapping[str, ClusterMember], views: Iterable[Sequence[ClusterMember]]
) -> bool:
    """Return whether each slot has one owner, which all views name.

    This is the usual case, and comparing ranges is much cheaper than comparing single slots.
    """

    def ranges(members: Iterable[ClusterMember]) -> list[tuple[int, int, str]]:
        return sorted((first, last, each.id) for each in members for first, last in each.slots)

    owned = ranges(reports.values())
    starts, ends = [first for first, _, _ in owned], [last + 1 for _, last, _ in owned]
    return [*starts, SLOTS] == [0, *ends] and all(ranges(view) == owned for view in views)


def _is_primary(member: ClusterMember) -> bool:
    return member.id == member.primary


def _slots_owned_by(members: Iterable[ClusterMember]) -> frozenset[int]:
    """Return the slots that any of the members owns."""
    return frozenset(n for member in members for a, b in member.slots for n in range(a, b + 1))


def _owners_by_slot(members: Iterable[ClusterMember]) -> dict[int, ClusterMember]:
    """Return the owner of each slot. If several nodes claim a slot, the newest epoch wins."""
    owners: dict[int, ClusterMember] = {}
    for claimant in sorted(members, key=lambda member: member.epoch):
        owners.update(dict.fromkeys(_slots_owned_by([claimant]), claimant))
    return owners
