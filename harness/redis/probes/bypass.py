"""What reaches servers round the recorder, while an application's commands are recorded.

On servers that run already, other programs may write to the same keys. Nobody has seen these
writes, so they look like losses. The servers count what they execute: what a primary has executed
more often than it was recorded, others have sent. Replicas execute the primary's stream, too, so
they are not asked. From where it came, a server tells of the connections that it has right now.

Rejected: MONITOR, which has everything, as it may halve what a server can do; and keyspace
notifications, which a setting of the server must allow.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import socket
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping
from typing import Any, Final

import msgspec
import redis.exceptions as rx

from harness.history.application_events import OthersSeen
from harness.inputs.addresses import shown
from harness.redis.client import ConnectFailed, RedisConnection

EVERY_S: Final = 1.0
TIMEOUT_S: Final = 2.0
NAMED: Final = 20  # connections
SCRIPTS: Final = frozenset({"eval", "evalsha", "fcall"})
SENTINEL: Final = "sentinel-"  # names of a Sentinel's connections begin so
_CALLS: Final = re.compile(r"^cmdstat_([^:]+):calls=(\d+)(?:.*?failed_calls=(\d+))?", re.MULTILINE)
_FIELD: Final = re.compile(r"^(run_id|role|master_replid):(\S+)", re.MULTILINE)
_WORD: Final = re.compile(r"[a-z_]+")
_SERVERS: Final = frozenset("SM")  # flags of connections by which servers follow each other

Calls = Counter[str]  # by the name of the command
Recorded = Mapping[tuple[str, bytes], int]  # by node and name of the command


class _Term(msgspec.Struct):
    """A time in which a process was a primary all along: at its end it has the same id, and the
    same history. `first`, `last`: what it had executed."""

    first: Calls
    last: Calls


class _Met(msgspec.Struct):
    """A connection of another program. `sent`: commands that it was seen to send; `looks`: how
    often it was there."""

    address: str
    sent: dict[str, None]
    looks: int = 0


class Others:
    """Watches some nodes. `open_to`: returns a connection that no fault disturbs. `origins`:
    returns from where the links of the run reach the nodes."""

    def __init__(
        self,
        nodes: Collection[str],
        open_to: Callable[[str], RedisConnection],
        origins: Callable[[], Awaitable[Collection[str]]],
    ) -> None:
        self._open_to, self._origins = open_to, origins
        self._connections: dict[str, RedisConnection] = {}
        self._terms: dict[str, dict[tuple[str, ...], _Term]] = {node: {} for node in nodes}
        self._met: dict[tuple[str, str], _Met] = {}
        self._untold: str | None = None
        self._looks: asyncio.Task[None] | None = None

    @contextlib.asynccontextmanager
    async def watched(self) -> AsyncIterator[None]:
        """Look at the nodes now, and then again and again until `seen` is called, or the block
        ends."""
        await self._look()
        self._looks = asyncio.create_task(self._repeat())
        try:
            yield
        finally:
            await self._stop()
            for connection in self._connections.values():
                await connection.close()

    async def _stop(self) -> None:
        if self._looks is not None:
            self._looks.cancel()
            await asyncio.gather(self._looks, return_exceptions=True)

    async def _repeat(self) -> None:
        while True:
            await asyncio.sleep(EVERY_S)
            await self._look()

    async def _look(self) -> None:
        await asyncio.gather(*map(self._look_at, self._terms))

    async def _look_at(self, node: str) -> None:
        """Note what a node has executed, and who is connected; nothing if it does not answer."""
        replies = await self._asked(node, ("INFO", "all"), ("CLIENT", "LIST"))
        if not replies:
            return
        info, clients = replies
        if isinstance(info, Exception) or "cmdstat_" not in str(info):
            why = f": {info}" if isinstance(info, Exception) else ""
            self._untold = f"{node} does not report command statistics (INFO commandstats){why}"
            return
        its = dict(_FIELD.findall(info))
        if its.get("role") == "master":
            calls = _calls(info)
            term = self._terms[node].setdefault(tuple(its.values()), _Term(calls, calls))
            term.last = calls
        if not isinstance(clients, Exception):
            await self._meet(node, str(clients))

    async def _asked(self, node: str, *commands: tuple[str, ...]) -> list[Any]:
        """Return the replies of a node, errors as exceptions; none if it does not answer."""
        connection = self._connections.get(node)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                if connection is None or not connection.is_open:
                    connection = self._connections[node] = self._open_to(node)
                    await connection.open()
                return list(await connection.calls(*commands))
        except (ConnectFailed, rx.RedisError, OSError, TimeoutError):
            if connection is not None:
                await connection.close()
            return []

    async def _meet(self, node: str, listed: str) -> None:
        """Note the connections of other programs. Where addresses are translated on the way, they
        can't be told from those of the run."""
        own = _own_addresses()
        clients = [dict(f.split("=", 1) for f in line.split() if "=" in f)
                   for line in listed.splitlines()]  # fmt: skip
        if not any(client.get("addr") in own for client in clients):
            return
        known = own | set(await self._origins())
        for client in clients:
            address = client.get("addr", "")
            if address in known or _SERVERS & set(client.get("flags", "")):
                continue
            if client.get("name", "").startswith(SENTINEL):
                continue
            met = self._met.setdefault((node, client["id"]), _Met(address, {}))
            met.looks += 1
            met.sent.setdefault(_base(client.get("cmd", "")))

    async def seen(
        self, executed: Recorded, unanswered: Recorded, scripts: Iterable[str]
    ) -> OthersSeen:
        """Return what others did until now. `executed`: how often each node executed a recorded
        command; `unanswered`: how often it may have, beside; `scripts`: the texts of those that
        were recorded."""
        await self._stop()
        await self._look()
        more = {node: self._more(node, executed) for node in self._terms}
        names = {name for its in more.values() for name in its}
        names |= {name for met in self._met.values() for name in met.sent}
        writing = await self._writing(sorted(names))
        if writing is None:
            return OthersSeen(untold="no server reports which commands are writes")
        writers = [m for m in self._met.values() if not writing.isdisjoint(m.sent)]
        readers = [m for m in self._met.values() if m not in writers and m.looks > 1]
        recorded = Counter(executed)
        if not writers:  # else what had no answer may have been theirs
            recorded += Counter(unanswered)
            more = {node: self._more(node, recorded) for node in self._terms}
        inner = _by_scripts({*executed, *unanswered}, scripts)
        written, unsure = {}, set[str]()
        for node, its in more.items():
            found = {name: n for name, n in its.items() if name in writing - SCRIPTS}
            # A script's commands are counted, too: those of the application are no others'.
            sure = {
                name: n
                for name, n in its.items()
                if name in SCRIPTS or (name in found and not inner(name))
            }
            if found and (sure or writers):
                written[node] = sure or found
                unsure.update(() if sure else found)
        return OthersSeen(
            written=written,
            of_scripts=sorted(unsure),
            writers=[_told(met) for met in writers[:NAMED]],
            readers=[_told(met) for met in readers[:NAMED]],
            untold=self._untold,
        )

    def _more(self, node: str, recorded: Recorded) -> Calls:
        """Return what a node has executed more often than it was recorded."""
        more: Calls = Counter()
        for term in self._terms[node].values():
            more += term.last - term.first
        for (at, name), count in recorded.items():
            if at == node:
                more[name.decode("latin-1").lower()] -= count
        return +more

    async def _writing(self, names: list[str]) -> set[str] | None:
        """Return which commands write, and those that run scripts, which may; None if no server
        tells."""
        for node in self._terms:
            for reply in await self._asked(node, ("COMMAND", "INFO", *names, "set")):
                if isinstance(reply, list):
                    known = [each for each in reply if each]
                    return {str(each[0]) for each in known if "write" in each[2]} | SCRIPTS
        return None


def _own_addresses() -> set[str]:
    """Return the local addresses of this process's connections."""
    found = set()
    for name in os.listdir("/dev/fd"):
        with contextlib.suppress(OSError):  # no socket, or the folder that is read here
            each = socket.socket(fileno=int(name))
            try:
                if each.family in (socket.AF_INET, socket.AF_INET6):
                    found.add(shown(each.getsockname()[:2]))
            finally:
                each.detach()
    return found


def _calls(info: str) -> Calls:
    """Return how often commands were executed without an error. Redis counts them by subcommand."""
    found: Calls = Counter()
    for name, calls, failed in _CALLS.findall(info):
        found[_base(name)] += int(calls) - int(failed or 0)
    return found


def _base(name: str) -> str:
    return name.partition("|")[0]


def _by_scripts(
    recorded: Collection[tuple[str, bytes]], scripts: Iterable[str]
) -> Callable[[str], bool]:
    """Return what says whether a recorded script may have executed a command."""
    names = {name.decode("latin-1").lower() for _, name in recorded} & SCRIPTS
    words = {word for text in scripts for word in _WORD.findall(text.lower())}
    unseen = bool(names) and (not words or "fcall" in names)
    return lambda name: unseen or name in words


def _told(met: _Met) -> str:
    return f"{met.address} ({', '.join(met.sent)})"
