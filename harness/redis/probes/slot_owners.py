"""Polls the nodes of a sharded target until they agree on the owner of every slot."""

import asyncio
import hashlib
from abc import abstractmethod
from collections.abc import Callable, Collection, Sequence

from harness.checkers.deadlines import SLOT_AGREEMENT_TIMEOUT_S, Deadline
from harness.db import MovesSlots
from harness.errors import EnvironmentFailed
from harness.history.events import SlotsSeen
from harness.topology import SLOTS

HARNESS_MIGRATION_TIMEOUT_S = 90.0  # generous, because the machine may be busy
POLL_INTERVAL_S = 0.2
# the limit on the reported slot owners of all nodes together, so they fit in a history line
MAX_REPORT_CHARS = 2400
MAX_SAMPLED_SLOTS = 200  # the number of slots checked for keys left on the wrong shard


class HarnessDrivenMigration(MovesSlots):
    """Slot migration that the harness performs itself, command by command."""

    @abstractmethod
    def unfinished_moves(self) -> list[str]:
        """Describe the migrations that the harness is still performing.

        Migrations that the nodes reject are not included.
        """

    @abstractmethod
    def slots_unchanged_ms(self) -> int:
        """Return the time since a poll last showed that a node gave a slot to another shard."""


async def wait_for_slot_agreement(
    target: MovesSlots,
    nodes: Sequence[str],
    used: Sequence[int],
    now: Callable[[], int],
    max_recovery_s: float | None = None,
    dead: Collection[str] = (),
) -> SlotsSeen:
    """Return each node's view of slot ownership, once all agree and no slot is migrating.

    Gives up at the deadline for agreement. Migrations that the harness performs get
    `HARNESS_MIGRATION_TIMEOUT_S`, and the agreement timeout starts after the last of them.

    Args:
        used: The slots of the run's keys.
        now: Returns the current time, in ns.
        dead: The nodes that will never reply. Their views stay unknown, so waiting is futile.
    """
    deadline = Deadline.at_least(SLOT_AGREEMENT_TIMEOUT_S, max_recovery_s)
    began = last_harness_migration = now()
    primaries: dict[str, str] = {}  # by shard
    changes = 0
    driven = target if isinstance(target, HarnessDrivenMigration) else None
    while True:
        # Query migrations before slot owners: otherwise a migration that ends in between would
        # leave the reported owners outdated.
        harness_migrations = driven.unfinished_moves() if driven else []
        if harness_migrations:
            last_harness_migration = now()
        moving = await target.moves_under_way()
        views = [await _query_slot_owners(target, node) for node in nodes]
        texts = {
            node: None if view is None else _format_owners(view, MAX_REPORT_CHARS // len(nodes))
            for node, view in zip(nodes, views, strict=True)
        }
        unowned = SLOTS - min(sum(b - a + 1 for a, b, _ in view or ()) for view in views)
        after_ms = (now() - began) // 1_000_000
        agreed = len(set(texts.values())) == 1 and None not in texts.values()
        timed_out = (
            after_ms > HARNESS_MIGRATION_TIMEOUT_S * 1000
            if harness_migrations
            else now() - last_harness_migration > deadline.ns
        )
        if (agreed and not moving and not unowned) or timed_out or dead:
            target.topology()  # refreshes the topology by which clients are routed
            await asyncio.sleep(POLL_INTERVAL_S)
            misplaced_keys = await _count_keys_in_foreign_slots(
                target, views[0], used[:: len(used) // MAX_SAMPLED_SLOTS + 1]
            )
            return SlotsSeen(
                owners=texts,
                moving=moving,
                unowned=unowned,
                strays=misplaced_keys,
                after_ms=after_ms,
                by_hand=harness_migrations,
                changes=changes,
                unchanged_ms=driven.slots_unchanged_ms() if driven else 0,
            )
        for shard in target.topology().shards:
            if shard.primary is not None:
                changes += primaries.get(shard.name, shard.primary) != shard.primary
                primaries[shard.name] = shard.primary
        await asyncio.sleep(POLL_INTERVAL_S)


def _format_owners(owned: Sequence[tuple[int, int, str]], max_chars: int) -> str:
    """Format slot ownership in about `max_chars` characters, to fit in a history line.

    A shortened text ends with a digest, so that different views have different texts.
    """
    text = " ".join(f"{first}-{last}={shard}" for first, last, shard in owned)
    if len(text) <= max_chars:
        return text
    digest = hashlib.sha256(text.encode()).hexdigest()[:12]
    return f"{text[:max_chars]}… ({len(owned)} ranges, sha256 {digest})"


async def _query_slot_owners(
    target: MovesSlots, node: str
) -> Sequence[tuple[int, int, str]] | None:
    try:
        return await target.owners(node)
    except EnvironmentFailed:
        return None


async def _count_keys_in_foreign_slots(
    target: MovesSlots, owners: Sequence[tuple[int, int, str]] | None, slots: Sequence[int]
) -> dict[str, int | None]:
    """Count the keys that each primary has in slots that other shards own.

    Primaries without such keys are omitted, and a primary that does not respond has the count None.
    `owners` must come from `MovesSlots.owners`, because the clients' topology may be outdated.
    """
    found: dict[str, int | None] = {}
    for shard in target.topology().shards:
        foreign_slots = [
            slot
            for slot in slots
            if any(a <= slot <= b and owner != shard.name for a, b, owner in owners or ())
        ]
        if shard.primary is None or not foreign_slots:
            continue
        try:
            found[shard.primary] = await target.keys_in(shard.primary, foreign_slots)
        except EnvironmentFailed:
            found[shard.primary] = None
    return {node: keys for node, keys in found.items() if keys != 0}
