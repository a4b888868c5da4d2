"""Asks the nodes of a target with several shards who owns which slots, until they agree."""

from __future__ import annotations

import asyncio
import hashlib
from abc import abstractmethod
from collections.abc import Callable, Sequence

from harness.db import MovesSlots
from harness.errors import EnvironmentFailed
from harness.history.events import SlotsSeen
from harness.topology import SLOTS

AGREE_S = 30.0  # after healing
BY_HAND_S = 90.0  # for moves that the harness itself makes, perhaps on a busy machine
LOOK_EVERY_S = 0.2
TOLD_MAX = 2400  # characters, of all nodes together
ASKED = 200  # slots at most that are looked for keys


class MovesByHand(MovesSlots):
    """Slot migration that the harness performs itself, command by command."""

    @abstractmethod
    def unfinished_moves(self) -> list[str]:
        """Describe the migrations that the harness still drives, except those that nodes reject."""


async def owners(
    target: MovesSlots, nodes: Sequence[str], used: Sequence[int], now: Callable[[], int]
) -> SlotsSeen:
    """Return what the nodes say, when they agree and no slot is being moved any more, or after
    `AGREE_S`. Moves that the harness itself makes are waited for for `BY_HAND_S`, and the nodes
    have `AGREE_S` after the last of them. `used`: the slots of the run's keys. `now`: returns the
    time in nanoseconds."""
    began = last_by_hand = now()
    primaries: dict[str, str] = {}  # by shard
    changes = 0
    while True:
        # Before the nodes are asked: one that ends now is still under way for some of them.
        by_hand = target.unfinished_moves() if isinstance(target, MovesByHand) else []
        if by_hand:
            last_by_hand = now()
        moving = await target.moves_under_way()  # first: one that ends now changes the owners
        said = [await _owners(target, node) for node in nodes]
        told = {
            node: None if its is None else _text(its, TOLD_MAX // len(nodes))
            for node, its in zip(nodes, said, strict=True)
        }
        unowned = SLOTS - min(sum(b - a + 1 for a, b, _ in its or ()) for its in said)
        after_ms = (now() - began) // 1_000_000
        agreed = len(set(told.values())) == 1 and None not in told.values()
        late = after_ms > BY_HAND_S * 1000 if by_hand else now() - last_by_hand > AGREE_S * 1e9
        if (agreed and not moving and not unowned) or late:
            target.topology()  # what clients know follows soon
            await asyncio.sleep(LOOK_EVERY_S)
            strays = await _strays(target, said[0], used[:: len(used) // ASKED + 1])
            return SlotsSeen(
                owners=told, moving=moving, unowned=unowned, strays=strays, after_ms=after_ms,
                by_hand=by_hand, changes=changes,
            )  # fmt: skip
        for shard in target.topology().shards:
            if shard.primary is not None:
                changes += primaries.get(shard.name, shard.primary) != shard.primary
                primaries[shard.name] = shard.primary
        await asyncio.sleep(LOOK_EVERY_S)


def _text(owned: Sequence[tuple[int, int, str]], most: int) -> str:
    """Return who owns which slots in about `most` characters, such that different owners have
    different texts: what all nodes say must fit into a line of the history."""
    text = " ".join(f"{first}-{last}={shard}" for first, last, shard in owned)
    if len(text) <= most:
        return text
    digest = hashlib.sha256(text.encode()).hexdigest()[:12]
    return f"{text[:most]}… ({len(owned)} ranges, sha256 {digest})"


async def _owners(target: MovesSlots, node: str) -> Sequence[tuple[int, int, str]] | None:
    try:
        return await target.owners(node)
    except EnvironmentFailed:
        return None


async def _strays(
    target: MovesSlots, owners: Sequence[tuple[int, int, str]] | None, slots: Sequence[int]
) -> dict[str, int | None]:
    """Return how many keys primaries have in slots that other shards own, without those that have
    none; None for one that did not answer. `owners`: as `MovesSlots.owners` returns them, and not
    as clients know them, which may be older."""
    found: dict[str, int | None] = {}
    for shard in target.topology().shards:
        others = [
            slot
            for slot in slots
            if any(a <= slot <= b and owner != shard.name for a, b, owner in owners or ())
        ]
        if shard.primary is None or not others:
            continue
        try:
            found[shard.primary] = await target.keys_in(shard.primary, others)
        except EnvironmentFailed:
            found[shard.primary] = None
    return {node: keys for node, keys in found.items() if keys != 0}
