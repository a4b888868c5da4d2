"""Compares a primary with a replica at the same position, and a state with its reloaded copy."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from msgspec.structs import replace

from harness.history.event_types.mismatches import Mismatch
from harness.plugins.fuzzers.differential.actions import Action, commands_of, name_of
from harness.plugins.fuzzers.differential.connection import Interrupted
from harness.plugins.fuzzers.differential.node import MARKER, Node, Position
from harness.redis.info import key_counts
from harness.redis.known_bugs import Comparison
from harness.redis.probes.known_differences import excuse
from harness.redis.probes.state import EXPIRING_FIELDS, ServerState, StateDifference, differences
from harness.redis.resp import Command

ATTEMPTS: Final = 8  # expiry, eviction and replication PINGs may each spoil one reading
FIRST_POLL_S, LAST_POLL_S = 0.001, 0.02
MAX_REPLY_CHARS: Final = 200
# These commands can give a stream deduplication records of any age.
_IMPORTS: Final = (b"XIDMPRECORD", b"RESTORE", b"RENAME", b"COPY")
_RECORD_MARGIN_MS: Final = 60_000


@dataclass
class ComparisonOutcome:
    """The result of a conclusive comparison.

    Attributes:
        excused: The known differences, each with the label of its entry.
    """

    mismatches: list[Mismatch] = field(default_factory=list)
    excused: list[tuple[str, StateDifference]] = field(default_factory=list)

    @property
    def known(self) -> Counter[str]:
        return Counter(label for label, _ in self.excused)


@dataclass(frozen=True)
class Excuses:
    """Selects the known differences that apply to a comparison.

    Attributes:
        paths: The ways by which the data may have reached the copy.
        actions: The actions since the servers were empty; None if they are not all known.
    """

    versions: Sequence[str]
    paths: Sequence[Comparison]
    actions: Sequence[Action] | None

    def compare(
        self, comparison: str, expected: ServerState, actual: ServerState
    ) -> ComparisonOutcome:
        outcome = ComparisonOutcome()
        found = [
            each
            for each in differences(expected, actual, ignored=())
            if not each.key.endswith(MARKER)
            if each.aspect not in EXPIRING_FIELDS or self._has_fresh_records(each, actual.now_ms)
        ]
        commands = commands_of(self.actions) if found and self.actions is not None else None
        naming: dict[bytes, list[Command]] = {each.key.encode("latin-1"): [] for each in found}
        for command in commands or ():
            for key in naming.keys() & command:
                naming[key].append(command)
        for each in found:
            # A key's own commands usually explain it, which saves searching a long batch.
            entries = (
                excuse(each, version, path, sent)
                for sent in (commands and naming[each.key.encode("latin-1")], commands)
                for version in self.versions
                for path in self.paths
            )
            if known := next(filter(None, entries), None):
                outcome.excused.append((known.label, each))
                continue
            outcome.mismatches.append(
                Mismatch(
                    comparison=comparison,
                    db=each.db,
                    key=each.key,
                    type=each.type,
                    aspect=each.aspect,
                    expected=each.expected,
                    actual=each.actual,
                )
            )
        return outcome

    def _has_fresh_records(self, stream: StateDifference, now_ms: int) -> bool:
        """Return whether none of a stream's deduplication records can have expired."""
        if self.actions is None or stream.original is None:
            return False
        key = stream.key.encode("latin-1")
        if any(key in c and c[0].startswith(_IMPORTS) for c in commands_of(self.actions)):
            return False
        began_ms = min((each.time_ms for each in self.actions if each.time_ms), default=now_ms)
        duration_s = int(stream.original.metadata.get("idmp-duration", {}).get((), 0))
        return now_ms - began_ms + _RECORD_MARGIN_MS < 1000 * duration_s


class QuietPoint:
    """Compares replicas with a primary to which no client is writing.

    A reading counts only if both servers have the same position before and after it. All methods
    raise `Interrupted` if they reach no conclusion.

    Args:
        wait_s: The time that a replica gets to catch up.
    """

    def __init__(self, primary: Node, excuses: Excuses, wait_s: float) -> None:
        self._primary, self._excuses, self._wait_s = primary, excuses, wait_s
        self._states: dict[Position, ServerState] = {}

    async def compare(self, replica: Node, *, full: bool = True) -> ComparisonOutcome:
        """Compare all state. Without `full`, equal digests suffice; they cover only values."""
        suspected = False
        for _ in range(ATTEMPTS):
            position, ahead = await self.catch_up(replica)
            if ahead:
                return ComparisonOutcome(
                    [_of_server("offset", position.offset, position.offset + ahead)]
                )
            if not full and await self._digests_match(replica):
                return ComparisonOutcome()
            full = True
            if position not in self._states:
                self._states[position] = await self._primary.state()
            outcome = await self._read(replica, self._states[position])
            if not await self._still_at(position, replica):
                continue
            if suspected or not outcome.mismatches:
                if errors := await replica.increase("unexpected_error_replies"):
                    outcome.mismatches.append(_of_server("failed commands", 0, errors))
                    logged = await replica.logged_error()
                    outcome.mismatches = [replace(m, logged=logged) for m in outcome.mismatches]
                return outcome
            # Read everything again, because a clock that jumps can hide a key from one reading.
            suspected = True
            self._states.clear()
        raise Interrupted(f"the data of {self._primary.name} kept changing")

    async def catch_up(self, replica: Node) -> tuple[Position, int]:
        """Return the primary's position once a replica has it, and how far the replica is ahead."""
        loop, pause_s = asyncio.get_running_loop(), FIRST_POLL_S
        deadline = loop.time() + self._wait_s
        while True:
            why = f"{replica.name} did not catch up with {self._primary.name}"
            try:
                reached = await replica.position("slave")
            except Interrupted as e:
                reached, why = None, str(e)
            # The primary is queried second, so no correct replica is ahead of it.
            position = await self._primary.position("master")
            if reached is not None and reached.history == position.history:
                ahead = reached.offset - position.offset
                if ahead == 0 or (ahead > 0 and not position.history.endswith(MARKER)):
                    return position, ahead
            if loop.time() >= deadline:
                raise Interrupted(why)
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, LAST_POLL_S)

    async def compare_reads(
        self, replica: Node, actions: Sequence[Action]
    ) -> ComparisonOutcome | None:
        """Compare the replies to deterministic reads. Return None if a key expired meanwhile."""
        reads = [c for each in actions if each.where == "read" for c in each.commands]
        position, _ = await self.catch_up(replica)
        before, copied, after = [
            list(map(_comparable, await node.admin.calls(*reads)))
            for node in (self._primary, replica, self._primary)
        ]
        if before != after or not await self._still_at(position, replica):
            return None
        return ComparisonOutcome(
            [
                Mismatch(
                    comparison="reads",
                    aspect=f"reply to {name_of(read)}",
                    expected=one[:MAX_REPLY_CHARS],
                    actual=other[:MAX_REPLY_CHARS],
                )
                for read, one, other in zip(reads, before, copied, strict=True)
                if one != other
            ]
        )

    async def _still_at(self, position: Position, replica: Node) -> bool:
        return position == await replica.position("slave") == await self._primary.position("master")

    async def _digests_match(self, replica: Node) -> bool:
        digest = await self._primary.admin.call("DEBUG", "DIGEST")
        return isinstance(digest, str) and digest == await replica.admin.call("DEBUG", "DIGEST")

    async def _read(self, replica: Node, expected: ServerState) -> ComparisonOutcome:
        actual = await replica.state()
        outcome = self._excuses.compare("replica", expected, actual)
        outcome.mismatches += [
            Mismatch(comparison="empty", db=db, key=key, type=state.type, aspect="no elements")
            for (db, key), state in expected.keys.items()
            if state.value == () and state.type in ("list", "set", "zset")
        ]
        # A replica hides an expired key, but retains it until the primary propagates a deletion.
        # Other products may estimate the number of keys.
        is_exact = all(each.startswith(("redis", "valkey")) for each in self._excuses.versions)
        if is_exact and not outcome.mismatches and expected.keys.keys() == actual.keys.keys():
            stored, retained = await _stored_keys(self._primary), await _stored_keys(replica)
            # A replica that restarts may drop expired keys while it loads its file.
            if retained > stored or (retained < stored and self._excuses.actions is not None):
                outcome.mismatches.append(_of_server("stored keys", stored, retained))
        return outcome


def _of_server(aspect: str, expected: int, actual: int) -> Mismatch:
    return Mismatch(comparison="replica", aspect=aspect, expected=str(expected), actual=str(actual))


async def _stored_keys(node: Node) -> int:
    return sum(key_counts(await node.info("keyspace")).values())


def _comparable(reply: Any) -> str:
    """Return a reply as text. A listpack stores the score -0 as 0, and a skiplist does not."""
    return "an error" if isinstance(reply, Exception) else repr(reply).replace("'-0'", "'0'")
