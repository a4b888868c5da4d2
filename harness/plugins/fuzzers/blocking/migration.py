"""Migrates the slot of a scenario's keys, halfway or completely.

The fault `move-slots` rarely hits the slot of a waiting client, and leaves the keys of a slot split
for too short a time to test redirections.

Only the last shard receives slots. Only its primary then raises its config epoch, so concurrent
migrations cause no epoch collision, which could return a slot to its source.
"""

import asyncio
import contextlib
from typing import Any, Final, NamedTuple

import redis.exceptions as rx

from harness.plugins.fuzzers.blocking.records import KEYS, Migration, MigrationResult, Probe
from harness.plugins.fuzzers.blocking.session import Disturbed, Session, require_accepted, time_ms
from harness.redis.client import ConnectFailed
from harness.redis.cluster_nodes import own_member, parse_cluster_nodes
from harness.redis.info import parse_info_fields
from harness.topology import slot_of

TIMEOUT_MS: Final = 1000  # of MIGRATE, and of the cleanup on each node


class _Member(NamedTuple):
    """A node's description of itself, with the address that it announces."""

    id: str
    host: str
    port: int
    epoch: int
    evicted: str


def can_migrate(session: Session) -> bool:
    """Return whether the last shard can receive the slot of a session's keys."""
    last = session.pool.topology().shards[-1]
    return last.name != session.shard.name and last.primary is not None


class SlotMigration:
    """One migration. Its methods raise `Disturbed`, and the errors of connections."""

    def __init__(self, session: Session) -> None:
        others = [node for node in session.pool.topology().primaries if node != session.primary]
        if not others:
            raise Disturbed("no other shard can receive the slot")
        self._session = session
        self._nodes = {"source": session.primary, "target": others[-1]}
        self._slot = slot_of(session.arguments[KEYS[0]])

    async def complete(self) -> None:
        """Give the slot and all its keys to the target. Requires `can_migrate`."""
        await self._connect()
        source, target = self._connections.values()
        try:
            await self._open()
            while keys := await source.call("CLUSTER", "GETKEYSINSLOT", self._slot, 100):
                await self._migrate(keys)
            for node in (target, source):
                await node.call(
                    "CLUSTER", "SETSLOT", self._slot, "NODE", self._members["target"].id
                )
        except BaseException:
            await self._cancel()
            raise

    async def probe(self, scenario: Migration) -> MigrationResult:
        """Migrate some keys, probe both nodes, and cancel. No other client may flush meanwhile."""
        session = self._session
        await self._connect()
        watcher, queuer = [await session.connect(session.primary) for _ in range(2)]
        await session.run(watcher, *(f"SET {key} v" for key in scenario.existing))
        await session.run(watcher, f"WATCH {scenario.watched}")
        await session.run(queuer, "MULTI", *(f"GET {key}" for key in scenario.queued))
        try:
            await self._open()
            await self._expire(scenario.stale)
            await self._migrate([session.arguments[key] for key in scenario.migrated])
            outcomes = [await self._probe(probe) for probe in scenario.probes]
            outcomes.append(self._outcome(await queuer.calls(["EXEC"])))
            _, reply = await session.run(watcher, "MULTI", "EXEC")
            if await self._query_members() != self._members:
                raise Disturbed("a node changed its epoch or evicted keys")
        finally:
            await self._cancel()
        return MigrationResult(session.primary, self._nodes["target"], outcomes, reply is None)

    async def _connect(self) -> None:
        self._connections = {
            role: await self._session.connect(n) for role, n in self._nodes.items()
        }
        self._members = await self._query_members()

    async def _query_members(self) -> dict[str, _Member]:
        members, views = {}, set()
        for role, connection in self._connections.items():
            nodes, info = await self._session.run(connection, "CLUSTER NODES", "INFO stats")
            listed = list(parse_cluster_nodes(nodes))
            epochs = {each.id: each.epoch for each in listed if each.is_primary and each.slots}
            views.add(frozenset(epochs.items()))
            own = own_member(listed)
            if not own.is_primary or len(views) > 1 or len({*epochs.values()}) < len(epochs):
                raise Disturbed("the nodes have not agreed on primaries and epochs")
            evicted = parse_info_fields(info)["evicted_keys"]
            members[role] = _Member(own.id, *own.address, own.epoch, evicted)
        return members

    async def _open(self) -> None:
        session, members, setslot = self._session, self._members, f"CLUSTER SETSLOT {self._slot}"
        source, target = self._connections.values()
        await session.run(target, f"{setslot} IMPORTING {members['source'].id}")
        await session.run(source, f"{setslot} MIGRATING {members['target'].id}")

    async def _expire(self, stale: list[str]) -> None:
        session, source = self._session, self._connections["source"]
        if stale:
            *_, time = await session.run(source, *(f"PEXPIRE {key} 1" for key in stale), "TIME")
            await asyncio.sleep(0.003)
            if time_ms(*await session.run(source, "TIME")) < time_ms(time) + 2:
                raise Disturbed("the node's clock did not advance")

    async def _migrate(self, keys: list[str]) -> None:
        source = self._connections["source"]
        host, port = self._members["target"].host, self._members["target"].port
        user, password = source.credentials.encoded()
        login = ("AUTH2", user or "default", password) if password else ()
        await source.call("MIGRATE", host, port, "", 0, TIMEOUT_MS, *login, "KEYS", *keys)

    async def _probe(self, probe: Probe) -> str:
        commands = {"no": [], "yes": ["ASKING"], "spent": ["ASKING", "PING"]}[probe.asking]
        commands += ["MULTI", probe.command, "EXEC"] if probe.transaction else [probe.command]
        # A server keeps ASKING in effect if it rejects the next command; PING ends that effect.
        # It comes first, because a later command could clean up after a faulty rejection.
        encoded = map(self._session.encode, ["PING", *commands])
        return self._outcome(await self._connections[probe.node].calls(*encoded))

    def _outcome(self, replies: list[Any]) -> str:
        for reply in replies:
            code = self._session.decode(reply)
            if isinstance(reply, rx.AskError):
                roles = {
                    f"{self._slot} {m.host}:{m.port}": role for role, m in self._members.items()
                }
                return f"{code} {roles.get(str(reply), reply)}"
            if code in ("-TRYAGAIN", "-CROSSSLOT"):
                return str(code)
            require_accepted(code)
        return "served"

    async def _cancel(self) -> None:
        """Delete the keys on the target, and close the migration on every reachable node."""
        deletions = [command for key in KEYS for command in ("ASKING", f"DEL {key}")]
        for node, commands in zip(self._nodes.values(), ([], deletions), strict=True):
            with contextlib.suppress(ConnectFailed, rx.RedisError, OSError):
                async with asyncio.timeout(TIMEOUT_MS / 1000):
                    connection = await self._session.connect(node)
                    await self._session.attempt(
                        connection, *commands, f"CLUSTER SETSLOT {self._slot} STABLE"
                    )
