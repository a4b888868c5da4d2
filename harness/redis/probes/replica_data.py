"""Detects replica divergence by comparing the run's keys on all nodes of a shard.

The comparison runs after the last write. It first waits until each replica has reached the
primary's offset under the primary's current replication ID, which changes on a restart.

The nodes must then have the same state (`state.py`). A difference that a known bug explains
(`known_differences.py`) is reported with the bug's name, unless `Scope.tolerates` it.

A difference counts only if it is unchanged in `STABLE_ROUNDS` rounds, `ROUND_INTERVAL_S` apart.
Nodes that agree in any round have converged.

Some replicas return expired keys until the primary deletes them, and reading such a key on the
primary triggers the deletion. So replicas are read first, and their expired keys must disappear
before the probe reads the primary.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.deadlines import Deadline
from harness.history.events import Difference, ReplicasCompared
from harness.redis.client import ConnectFailed, RedisConnection, WrongReply, replies
from harness.redis.client.support import NotSent
from harness.redis.info import parse_info_fields, unique_run_id
from harness.redis.known_bugs import RELATIVE_TTL, KnownBug
from harness.redis.probes.known_differences import VERSION_LIMITS, Commands, excuse, why_unverified
from harness.redis.probes.state import (
    FUNCTIONS_DB,
    KeyState,
    ServerState,
    StateDifference,
    differences,
)
from harness.redis.probes.state_reader import CannotCompare, StateReader
from harness.topology import Shard

STABLE_ROUNDS: Final = 3
MAX_ROUNDS: Final = 10  # give up after this many rounds if the differences keep changing
ROUND_INTERVAL_S: Final = 1.0
CATCH_UP_TIMEOUT_S: Final = 30.0
POLL_S: Final = 0.02
TIMEOUT_S: Final = 10.0  # per batch of commands
MAX_RETRIES: Final = 100  # after TRYAGAIN, as when reads expire more keys than a server can log
MAX_REPORTED_DIFFERENCES: Final = 4  # per shard
# how long a replica may return an expired key before the probe waits for its deletion
EXPIRY_GRACE_MS: Final = 100
MAX_REPORT_BYTES: Final = 2400  # for all differences together, so that they fit in a history line

ConnectionFactory = Callable[[str], RedisConnection]
Differences = dict[tuple[str, str], Difference]  # by (replica, key)


@dataclass
class Scope:
    """What the comparisons of a run cover, and the facts that may excuse a difference.

    Attributes:
        functions: Whether to compare function libraries.
        commands: The forms of the commands that the workload sends, if they are known.
        needs_known_bugs: The workload cannot avoid the triggers of known divergences.
        versions: The versions seen so far. A difference can outlast the upgrade of a server.
    """

    functions: bool = False
    commands: Commands | None = None
    needs_known_bugs: bool = False
    versions: set[str] = field(default_factory=set)

    def tolerates(self, bug: KnownBug | None) -> bool:
        """Return whether a difference passes if this bug explains it."""
        return bug is not None and (self.needs_known_bugs or bug in VERSION_LIMITS)

    def label_of(self, difference: StateDifference) -> str:
        """Return the label of the known bug that explains a replica's difference, if any."""
        known = self.verified_excuse(difference)
        return known.label if known else ""

    def classify(
        self, primary: ServerState, replica: ServerState
    ) -> list[tuple[StateDifference, KnownBug | None, bool]]:
        """Return (difference, its excuse or None, whether that excuse is verified) for two nodes.

        An excuse is verified if it applies to a version that a node has reported.
        """
        found = []
        for each in differences(primary, replica):
            # A replica caps delivery times at its own clock, and versions compute lag differently.
            if each.aspect == "delivery-time" or (each.aspect == "lag" and len(self.versions) > 1):
                continue
            known = self.verified_excuse(each)
            is_verified = known is not None
            if not is_verified and "" in self.versions:
                known = excuse(each, "", "replica", self.commands)
            found.append((each, known if self.tolerates(known) else None, is_verified))
        return found

    def verified_excuse(self, difference: StateDifference) -> KnownBug | None:
        """Return an excuse that applies to a version that a node has reported."""
        versions = sorted(filter(None, self.versions))
        excuses = (excuse(difference, each, "replica", self.commands) for each in versions)
        return next(filter(None, excuses), None)


class NodeReader(StateReader):
    """A `StateReader` with its own connection. Connection errors raise `CannotCompare`.

    Args:
        reconnects: Repeat a batch once if the server has closed a connection that worked before, as
            it does after replies that exceed client-output-buffer-limit. This is safe only after
            all faults are healed, because a restart would mix the data of two processes.
    """

    def __init__(self, name: str, open_to: ConnectionFactory, *, reconnects: bool = False) -> None:
        super().__init__(name, self._connect_and_call)
        self._reconnects = reconnects
        self._open_to = open_to
        self._connection: RedisConnection | None = None

    async def _connect_and_call(self, *commands: Sequence[Any]) -> list[Any]:
        may_reconnect = self._reconnects and self._connection is not None
        try:
            async with asyncio.timeout(TIMEOUT_S):
                if self._connection is None or not self._connection.is_open:
                    self._connection = self._open_to(self.name)
                    await self._connection.open()
                for _ in range(MAX_RETRIES):
                    found = await self._connection.calls(*commands)
                    if not any(isinstance(reply, rx.TryAgainError) for reply in found):
                        break
                    await asyncio.sleep(POLL_S)
                return found
        except NotSent:
            raise
        except (ConnectFailed, rx.RedisError, OSError, TimeoutError) as e:
            await self.close()
            if may_reconnect and isinstance(e, rx.ConnectionError):
                return await self._connect_and_call(*commands)
            raise CannotCompare(f"{self.name} could not be queried: {e}") from e

    async def close(self) -> None:
        if self._connection is not None:
            await self._connection.close()
            self._connection = None

    async def is_connected_to(self, other: NodeReader) -> bool:
        """Return whether two readers' connections are known to lead to the same server."""
        own, others = [
            unique_run_id(info)
            for reader in (self, other)
            for info in await reader.calls(("INFO", "server"))
        ]
        return bool(own) and own == others

    async def replication_position(self) -> tuple[str, str, int]:
        """Return the node's role (`primary`, `replica`), replication ID and offset.

        The ID is empty if the server reports none. A disconnected replica has offset -1.
        """
        role, info = await self.calls(("ROLE",), ("INFO", "replication"))
        if isinstance(role, Exception):
            raise self._refused(["ROLE"], role)
        replid = parse_info_fields(info).get("master_replid", "")
        try:
            name = replies.role(role)
        except WrongReply as e:
            raise CannotCompare(f"{self.name}: {e}") from e
        offset_index = 1 if name == "primary" else 4
        if len(role) <= offset_index:
            raise CannotCompare(f"{self.name} returned a malformed reply to ROLE: {role}")
        connected = name == "primary" or role[3] == "connected"
        offset = role[offset_index] if connected else -1
        with self._parsing():
            return name, replid, int(offset)  # Kvrocks sends a string


async def compare(
    shard: Shard,
    keys: Sequence[str],
    open_to: ConnectionFactory,
    now_s: Callable[[], float],
    *,
    gone: Container[str] = (),
    scope: Scope | None = None,
    max_recovery_s: float | None = None,
) -> ReplicasCompared:
    """Compare the keys on a shard's primary with those on its replicas.

    Args:
        open_to: Returns a new connection that can read from a replica.
        now_s: Returns the time in seconds.
        gone: The nodes to skip.
    """
    absent = [name for name in shard.nodes if name in gone]
    present = (name for name in shard.nodes if name not in (*absent, *shard.aliases))
    nodes = {name: NodeReader(name, open_to, reconnects=True) for name in present}
    try:
        primary = shard.primary
        if primary is None:
            raise CannotCompare("no node is known to be the primary")
        for name in [name for name in nodes if shard.server and name != primary]:
            # A reader endpoint may lead each connection to another server.
            if await nodes[name].is_connected_to(nodes[primary]):
                await nodes.pop(name).close()
        replicas = [name for name in nodes if name != primary]
        if not replicas:
            return ReplicasCompared(keys=len(keys), primary=primary, gone=absent)
        limit = Deadline.at_least(CATCH_UP_TIMEOUT_S, max_recovery_s)
        await _wait_for_catch_up(nodes[primary], [nodes[name] for name in replicas], now_s, limit)
        scope = scope or Scope()
        scope.versions.update([await node.version() for node in nodes.values()])
        compared = await _compare_until_stable(nodes, primary, keys, scope)
        return replace(compared, keys=len(keys), gone=absent)
    except CannotCompare as e:
        return ReplicasCompared(
            keys=len(keys), primary=shard.primary, error=str(e)[:300], gone=absent
        )
    finally:
        for node in nodes.values():
            await node.close()


async def _wait_for_catch_up(
    primary: NodeReader, replicas: Sequence[NodeReader], now_s: Callable[[], float], limit: Deadline
) -> None:
    """Wait until every replica has reached the primary's current offset.

    The replication IDs must match too: a replica that has not yet noticed a restart of its primary
    reports an offset under the old ID.
    """
    role, _, target_offset = await primary.replication_position()
    if role != "primary":
        raise CannotCompare(f"{primary.name} is no longer the primary")
    deadline = now_s() + limit.seconds
    for replica in replicas:
        while True:
            # Query again: a primary gets a new replication ID when its first replica reconnects.
            _, primary_id, _ = await primary.replication_position()
            role, replica_id, offset = await replica.replication_position()
            follows = not primary_id or not replica_id or replica_id == primary_id
            if role == "primary":
                raise CannotCompare(
                    f"{replica.name} and {primary.name} both claim to be the primary"
                )
            if offset >= target_offset and follows:
                break
            if now_s() > deadline:
                where = f"is at offset {offset}" if offset >= 0 else "is not connected"
                where += "" if follows else " under a different replication ID"
                why = (
                    f"{replica.name} did not catch up with {primary.name} (replication offset "
                    f"{target_offset}) within {limit.seconds:g} s: it {where}"
                )
                raise CannotCompare(limit.explain(why))
            await asyncio.sleep(POLL_S)


async def _compare_until_stable(
    nodes: dict[str, NodeReader], primary: str, keys: Sequence[str], scope: Scope
) -> ReplicasCompared:
    """Compare in rounds until the nodes agree, or the differences are stable."""
    stable_rounds, previous = 0, None
    first: ReplicasCompared | None = None
    for round_number in range(1, MAX_ROUNDS + 1):
        states, lingering = await _read_nodes(nodes, primary, keys, scope)
        summary, found = _compare_states(states, primary, scope)
        first, found = first or summary, lingering | found
        stable_rounds = stable_rounds + 1 if found == previous else 1
        previous = found
        if not found or stable_rounds >= STABLE_ROUNDS or lingering:
            reported = differences_to_report(list(found.values()))
            return replace(first, looks=round_number, differences=reported, count=len(found))
        await asyncio.sleep(ROUND_INTERVAL_S)
        suspects = {key for _, key in found}
        keys = [key for key in keys if key in suspects]
    raise CannotCompare(f"the data on the nodes was still changing after {MAX_ROUNDS} comparisons")


def as_event(difference: StateDifference, primary: str, replica: str) -> Difference:
    """Return a difference in the form in which the history stores it."""
    return Difference(
        key=difference.key,
        primary=primary,
        node=replica,
        at_primary=difference.expected,
        at_node=difference.actual,
        type=difference.type,
        aspect=difference.aspect,
    )


def differences_to_report(found: Sequence[Difference]) -> list[Difference]:
    """Return as many differences as fit into a line of the history, distinct kinds first.

    Those of known bugs come last, so that they hide no new bug.
    """
    first_of_kind = {(each.type, each.aspect): each for each in reversed(found)}
    ordered = sorted(found, key=lambda each: first_of_kind[each.type, each.aspect] is not each)
    ordered.sort(key=lambda each: bool(each.known_bug))
    reported = ordered[:MAX_REPORTED_DIFFERENCES]
    while len(msgspec.json.encode(reported)) > MAX_REPORT_BYTES:
        reported.pop()
    return reported


async def _read_nodes(
    nodes: dict[str, NodeReader], primary: str, keys: Sequence[str], scope: Scope
) -> tuple[dict[str, ServerState], Differences]:
    """Return each node's state, and the expired keys that replicas kept returning."""
    functions = scope.functions and all([await node.has_functions() for node in nodes.values()])

    async def read(name: str) -> ServerState:
        return await nodes[name].read_keys(keys, functions=functions)

    # Read the replicas first, because a read on the primary would delete expired keys.
    states = {name: await read(name) for name in nodes if name != primary}
    lingering = {name: await _lingering_expired_keys(nodes[name], states[name]) for name in states}
    states[primary] = await read(primary)
    # Read the replicas again if the probe has spent time waiting for expired keys to disappear.
    if any(each is not None for each in lingering.values()):
        states |= {name: await read(name) for name in lingering}
    expired: Differences = {}
    for name, remaining in lingering.items():
        for key, state in (remaining or {}).items():
            if (0, key) not in states[primary].keys:
                difference = StateDifference(0, key, state.type, "expiry", None, state)
                age_ms = states[name].now_ms - (state.deadline_ms or 0)
                at_node = f"{difference.actual}, {age_ms} ms ago"
                expired[name, key] = replace(as_event(difference, primary, name), at_node=at_node)
    return states, expired


def _compare_states(
    states: dict[str, ServerState], primary: str, scope: Scope
) -> tuple[ReplicasCompared, Differences]:
    """Return the statistics of one round, and the differences that have no excuse."""
    replicas = [name for name in states if name != primary]
    found: Differences = {}
    excused: Counter[str] = Counter()
    consumers, late, error = [], [], None
    for name in replicas:
        for each, known, is_verified in scope.classify(states[primary], states[name]):
            event = as_event(each, primary, name)
            if each.aspect == "consumers":
                consumers.append(event)
            if known is None:
                found.setdefault((name, event.key), replace(event, known_bug=scope.label_of(each)))
            elif not is_verified:
                error = why_unverified(known.label)
            elif known is RELATIVE_TTL and each.original and each.copy:
                late.append((each.copy.deadline_ms or 0) - (each.original.deadline_ms or 0))
            else:
                excused[known.label] += 1
    held = [state for (db, _), state in states[primary].keys.items() if db != FUNCTIONS_DB]
    summary = ReplicasCompared(
        held=len(held),
        primary=primary,
        replicas=replicas,
        groups=sum(len(state.metadata.get("groups", ())) for state in held),
        consumers=consumers[:1],
        consumers_count=len(consumers),
        late=len(late),
        late_ms=max(late, default=0),
        excused=dict(excused),
        error=error,
    )
    return summary, found


async def _lingering_expired_keys(
    replica: NodeReader, state: ServerState
) -> dict[str, KeyState] | None:
    """Return the expired keys that a replica keeps returning over `STABLE_ROUNDS` rereads.

    Returns None, without waiting, if no key has been expired for `EXPIRY_GRACE_MS`.
    """
    remaining = {
        key: each
        for (_, key), each in state.keys.items()
        if each.is_expired(state.now_ms - EXPIRY_GRACE_MS)
    }
    if not remaining:
        return None
    stable = 0
    for _ in range(MAX_ROUNDS):
        await asyncio.sleep(ROUND_INTERVAL_S)
        before, state = remaining, await replica.read_keys(list(remaining))
        remaining = {key: each for key, each in before.items() if state.keys.get((0, key)) == each}
        stable = stable + 1 if remaining == before else 0
        if not remaining or stable == STABLE_ROUNDS:
            return remaining
    return {}  # the keys are disappearing, although slowly
