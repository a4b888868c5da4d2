"""Executes a `Wakeup`: clients wait for keys, the keys change once, and the outcome is recorded.

The scenario runs in lockstep. CLIENT LIST shows which clients are blocked, so it does not sleep to
find out, and their order of arrival is known.

Every key has a *shadow key* that receives the same commands, but for which no client waits. The
shadow keys show the effect of the change alone, so the checker needs no model of the changing
commands. The shadow of a key that expires is deleted instead, which must be equivalent.
"""

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

import redis.exceptions as rx

from harness.plugins.fuzzers.blocking.generator import Features
from harness.plugins.fuzzers.blocking.records import (
    KEYS,
    NO_REPLY,
    POLL_S,
    STUCK_POLLS,
    TIMEOUT_SLACK_MS,
    TTL_MS,
    Snapshot,
    Value,
    Waiter,
    WaiterResult,
    Wakeup,
    WakeupResult,
)
from harness.plugins.fuzzers.blocking.session import (
    INFO,
    PAUSE,
    PAUSE_MS,
    SHADOW_KEYS,
    Disturbed,
    Session,
    lead_over,
    list_clients,
    require_accepted,
    time_ms,
    waiting_clients,
)
from harness.redis.client import ConnectFailed, RedisConnection
from harness.redis.info import parse_info_fields

REPLICA_POLLS: Final = 3
SNAPSHOT_SCRIPT: Final = """
local found = {}
for db = 0, ARGV[1] - 1 do
  redis.call('SELECT', db)
  for _, key in ipairs(KEYS) do
    local kind, items, group = redis.call('TYPE', key).ok, {}, {}
    if kind == 'list' then items = redis.call('LRANGE', key, 0, -1)
    elseif kind == 'zset' then items = redis.call('ZRANGE', key, 0, -1)
    elseif kind == 'string' then items = {redis.call('GET', key)}
    elseif kind == 'stream' then
      for i, entry in ipairs(redis.call('XRANGE', key, '-', '+')) do items[i] = entry[1] end
      group = redis.call('XINFO', 'GROUPS', key)[1] or {}
    end
    if kind ~= 'none' then
      table.insert(found,
        {db, key, kind, items, group[8] or '', group[6] or 0, redis.call('PTTL', key)})
    end
  end
end
return found
"""
# Runs the commands in ARGV, each of which ends with a semicolon.
CHANGE_SCRIPT: Final = """
local replies, command = {}, {}
for _, arg in ipairs(ARGV) do
  if arg == ';' then
    table.insert(replies, redis.pcall(unpack(command)))
    command = {}
  else table.insert(command, arg) end
end
return replies
"""
# The fields of INFO that change if anything but the scenario may have changed its keys.
STABLE_FIELDS: Final = ("role", "master_replid", "evicted_keys")


def with_shadow(command: str) -> list[str]:
    """Return a command, preceded by the same command on the shadow keys if it has keys."""
    shadow = re.sub(r" @\w", lambda key: key[0].upper(), command)
    return list(dict.fromkeys([shadow, command]))


@dataclass
class _Client:
    waiter: Waiter
    connection: RedisConnection
    id: int
    result: WaiterResult

    @property
    def is_pending(self) -> bool:
        return self.waiter.blocks and not self.result.replies


class WakeupExecutor:
    """Executes one scenario. No other client may flush, swap or pause meanwhile."""

    def __init__(self, session: Session, scenario: Wakeup, features: Features) -> None:
        self._session = session
        self._scenario = scenario
        self._features = features
        self._result = WakeupResult(session.primary)
        self._clients: list[_Client] = []
        self._start_ms = self._now = 0  # `_now` is the server's latest time, since the start
        session.arguments["@absent"] = f"{session.arguments[KEYS[0]]}-absent"
        session.arguments |= {"snapshot-script": SNAPSHOT_SCRIPT, "change-script": CHANGE_SCRIPT}

    async def execute(self) -> WakeupResult:
        """Return the result. Raises `Disturbed`, and the errors of connections."""
        session, scenario, result = self._session, self._scenario, self._result
        self._control = await session.connect(session.primary)
        self._writer = await session.connect(session.primary)
        connections = [await session.connect(session.primary) for _ in scenario.waiters]
        for waiter, connection in zip(scenario.waiters, connections, strict=True):
            await session.send(connection, f"SELECT {waiter.db}", "CLIENT ID")
        initial = await self._set_up()
        for waiter, connection in zip(scenario.waiters, connections, strict=True):
            _, id = await session.results(connection, 2)
            self._clients.append(_Client(waiter, connection, id, WaiterResult()))
        await self._arrive()
        if scenario.expiring and self._now >= TTL_MS:
            raise Disturbed("the keys expired before all clients had arrived")
        async with self._pausing_replicas():
            await self._change()
            await self._observe()
        await self._read_replica()
        await self._release()
        await session.expect_no_reply(
            [(c.waiter.name, c.connection) for c in self._clients if c.waiter.blocks]
        )
        # Leave a key even after a flush, or the final comparison of replicas is inconclusive.
        final = parse_info_fields((await self._run("SELECT 0", "SETNX @a 0", INFO))[-1])
        if final["role"] != "master" or any(initial[f] != final[f] for f in STABLE_FIELDS):
            raise Disturbed("the node changed its role or evicted keys")
        result.waiters = [client.result for client in self._clients]
        require_accepted([each.replies for each in result.waiters])
        return result

    # --- queries

    def _to_ms(self, time: Sequence[str]) -> int:
        return time_ms(time) - self._start_ms

    async def _run(self, *commands: str) -> list[Any]:
        """Run commands on the control connection, and then read the server's clock."""
        *replies, time = await self._session.run(self._control, *commands, "TIME")
        self._now = self._to_ms(time)
        return replies

    async def _info(self) -> dict[str, str]:
        return parse_info_fields(*await self._run(INFO))

    async def _sleep_until(self, ms: int) -> None:
        while self._now < ms:
            if ms - self._now > PAUSE_MS:
                raise Disturbed("the node's clock jumped backwards")
            await asyncio.sleep((ms - self._now) / 1000)
            await self._run()

    def _snapshot_command(self, keys: Sequence[str] = KEYS) -> str:
        name = "EVAL" if "EVAL_RO" in self._features.missing else "EVAL_RO"
        return f"{name} snapshot-script {len(keys)} {' '.join(keys)} {self._features.databases}"

    # --- before the change

    async def _set_up(self) -> dict[str, str]:
        """Create the keys and set their expiry times. Returns the node's INFO."""
        session, scenario = self._session, self._scenario
        setup = [each for command in scenario.setup for each in with_shadow(command)]
        info, *_, before = await self._run(INFO, *setup, self._snapshot_command())
        self._result.before = _parse_snapshot(before)
        for key in re.findall(r"dump(@\w)", " ".join(scenario.change)):
            (payload,) = await self._run(f"DUMP {key}")
            session.arguments[f"dump{key}"] = (payload or "").encode("latin-1")
        self._start_ms, self._now = self._now, 0
        commands = [
            command
            for keys, expire in (
                (scenario.expiring, f"PEXPIREAT {{}} {self._start_ms + TTL_MS}"),
                (scenario.stale, "PEXPIRE {} 1"),
            )
            for key in keys
            for command in (f"SELECT {key[0]}", f"DEL {key[1:].upper()}", expire.format(key[1:]))
        ]
        if commands:
            await self._run(*commands)
            await self._sleep_until(self._now + 2)
        return parse_info_fields(info)

    async def _arrive(self) -> None:
        """Let the clients watch or track their keys, and block one after the other."""
        session, observers = self._session, []
        for client in self._clients:
            if client.waiter.blocks:
                await self._block(client)
                continue
            commands = [client.waiter.command, "MULTI"]
            if client.waiter.name == "EXISTS":
                tracking = f"CLIENT TRACKING ON REDIRECT {client.id}"
                commands = [tracking, client.waiter.command, "SUBSCRIBE __redis__:invalidate"]
            await session.send(client.connection, *commands)
            observers.append((client.connection, len(commands)))
        for connection, count in observers:
            await session.results(connection, count)
        await self._run()

    async def _block(self, client: _Client) -> None:
        earliest = self._now
        await self._session.send(client.connection, *client.waiter.pipeline)
        # `cmd` is the last command that the server has read from the client.
        while "cmd=client" in (await self._run(list_clients([client.id])))[0]:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        client.result.arrived = earliest, self._now

    # --- the change

    async def _change(self) -> None:
        session, scenario, result = self._session, self._scenario, self._result
        groups = [with_shadow(command) for command in scenario.change]
        commands = [command for group in groups for command in group]
        if scenario.form == "transaction":
            commands = ["MULTI", *commands, "EXEC"]
        elif scenario.form == "script":
            keys, arguments = (*KEYS, *SHADOW_KEYS), "".join(f" {each} ;" for each in commands)
            commands = [f"EVAL change-script {len(keys)} {' '.join(keys)}{arguments}"]
        async with self._pausing_primary():
            await self._sleep_until(
                (TTL_MS if scenario.expiring else self._now) + scenario.delay_ms
            )
            earliest = self._now
            await session.send(self._writer, f"SELECT {scenario.db}", *commands)
            await self._writer.receive()
        replies = [await self._receive(self._writer) for _ in commands]
        require_accepted(replies)
        replies = replies if scenario.form == "plain" else replies[-1]
        if not isinstance(replies, list):
            raise Disturbed(f"the change failed with {replies}")
        for group in groups:
            result.replies.append((replies[len(group) - 1], replies[0]))
            del replies[: len(group)]
        await self._run()
        result.changed = earliest, self._now

    @contextlib.asynccontextmanager
    async def _pausing_primary(self) -> AsyncIterator[None]:
        """Pause writes if the scenario requests it, and finally record what changed regardless."""
        if self._scenario.pause != "primary":
            yield
            return
        began = self._now
        _, before = await self._run(PAUSE, INFO)
        yield
        _, keys, after, _ = await self._run(
            "SCAN 0 COUNT 100", self._snapshot_command(), INFO, "CLIENT UNPAUSE"
        )
        if self._now < began + PAUSE_MS:
            first, last = (int(parse_info_fields(each)["expired_keys"]) for each in (before, after))
            self._result.paused, self._result.expired_in_pause = _parse_snapshot(keys), last - first

    @contextlib.asynccontextmanager
    async def _pausing_replicas(self) -> AsyncIterator[None]:
        """Keep the change from the replicas if the scenario requests it, so that WAIT must fail."""
        if self._scenario.pause != "replicas":
            yield
            return
        session = self._session
        replicas = [await session.connect(node, readonly=True) for node in session.shard.replicas]
        for replica in replicas:
            await session.run(replica, PAUSE)
        primary = await self._info()
        yield
        self._result.max_acks = max(len(replicas), int(primary["connected_slaves"]))
        for replica in replicas:
            info = parse_info_fields((await session.run(replica, INFO, "CLIENT UNPAUSE"))[0])
            lead = lead_over(primary, info)
            self._result.max_acks -= lead is not None and lead <= 0

    # --- after the change

    async def _observe(self) -> None:
        session, result = self._session, self._result
        await self._settle()
        # EXEC precedes the snapshot, whose reads delete expired keys.
        watchers = [client for client in self._clients if client.waiter.name == "WATCH"]
        for client in watchers:
            await session.send(client.connection, "EXEC")
        for client in watchers:
            client.result.replies = await session.results(client.connection, 1)
        earliest = self._now
        await self._run()
        for client in watchers:
            client.result.ended = earliest, self._now
        if self._scenario.expiring:
            await self._sleep_until(TTL_MS + 1)
            await self._run(self._snapshot_command())
            await self._settle()
        for client in self._clients:
            if client.is_pending and (timeout_ms := client.waiter.timeout_ms):
                await self._sleep_until(client.result.arrived[1] + timeout_ms + TIMEOUT_SLACK_MS)
                await self._settle()
        snapshots = await self._run(self._snapshot_command(), self._snapshot_command(SHADOW_KEYS))
        result.after, result.shadow = map(_parse_snapshot, snapshots)
        for client in self._clients:
            if client.waiter.name == "EXISTS":
                await session.send(client.connection, "UNSUBSCRIBE", "CLIENT TRACKING OFF")
                while (message := await session.receive(client.connection)) != "OK":
                    if message[0] == "message":  # a flush invalidates all keys, and names none
                        client.result.replies += [k for k in KEYS if k in (message[2] or KEYS)]

    async def _settle(self) -> None:
        """Read the replies of unblocked clients, until their commands unblock no other client."""
        while pending := [client for client in self._clients if client.is_pending]:
            earlier = self._now
            await self._run()  # the server handles timeouts between two round trips
            blocked = waiting_clients(*await self._run(list_clients(c.id for c in pending)))
            for client in pending:
                if blocked.get(client.id) == client.waiter.name:
                    client.result.ended = earlier, 0
                else:
                    client.result.ended = client.result.ended[0], self._now
                    await self._read_replies(client)
            if all(client.is_pending for client in pending):
                return

    async def _read_replies(self, client: _Client) -> None:
        for _ in client.waiter.pipeline:
            client.result.replies.append(await self._receive(client.connection))
            if NO_REPLY in client.result.replies:
                return

    async def _receive(self, connection: RedisConnection) -> Any:
        """Return a reply that is due, or `NO_REPLY` if the node keeps serving only others."""
        if not connection.is_open:
            raise Disturbed("a connection was closed")
        reading = asyncio.ensure_future(self._session.receive(connection))
        try:
            for _ in range(STUCK_POLLS):
                if (await asyncio.wait([reading], timeout=POLL_S))[0]:
                    return reading.result()
                await self._run("DEL @absent")  # a write, so that it also waits for a pause
        finally:
            if reading.cancel() or reading.exception():
                await asyncio.gather(reading, return_exceptions=True)
                await connection.close()
        return NO_REPLY

    async def _read_replica(self) -> None:
        """Record the keys on a replica, unless it lags or is unavailable."""
        session = self._session
        if not session.shard.replicas or self._result.after == self._result.shadow:
            return
        primary = await self._info()
        with contextlib.suppress(ConnectFailed, rx.RedisError, OSError):  # includes TimeoutError
            async with asyncio.timeout(POLL_S):
                replica = await session.connect(session.shard.replicas[0], readonly=True)
                for _ in range(REPLICA_POLLS):
                    info, keys = await session.attempt(replica, INFO, self._snapshot_command())
                    lead = lead_over(primary, parse_info_fields(info))
                    if lead is not None and lead >= 0 and isinstance(keys, list):
                        self._result.replica = _parse_snapshot(keys)
                        return

    async def _release(self) -> None:
        """Unblock the remaining clients at once, before a pipelined write can serve any of them."""
        if pending := [client for client in self._clients if client.is_pending]:
            commands = (f"CLIENT UNBLOCK {c.id} {self._scenario.release}" for c in pending)
            *_, counts = await self._run("MULTI", *commands, "EXEC")
            for client, count in zip(pending, counts, strict=True):
                client.result.released = count == 1
                client.result.ended = client.result.ended[0], self._now
                await self._read_replies(client)


def _parse_snapshot(reply: Sequence[Any]) -> Snapshot:
    return {
        f"{db}{key.lower()}": Value(type, tuple(items), delivered, pending, ttl >= 0)
        for db, key, type, items, delivered, pending, ttl in reply
    }
