"""Detects writes that bypass the recorder while an application is recorded.

On servers that were already running, other programs may write to the same keys. Those writes are
not in the history, so they look like data loss. The probe compares each primary's command
statistics with the recording: any surplus was sent by a foreign client. Replicas are not counted,
because they also execute the replication stream. CLIENT LIST identifies the foreign clients that
are connected at the time of a poll. Names that have led to the same primary, such as a primary and
a reader endpoint, are compared together.

MONITOR would show every command, but may halve a server's throughput. Keyspace notifications
require a server setting.
"""

import asyncio
import contextlib
import math
import os
import socket
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from typing import Any, Final

import msgspec
import redis.exceptions as rx

from harness.inputs.addresses import format_server_address
from harness.plugins.applications.history.application import UnrecordedTrafficSeen
from harness.plugins.applications.history.script_source import max_calls
from harness.redis.client import ConnectFailed, RedisConnection, WrongReply
from harness.redis.command_table import WRITING_SCRIPTS
from harness.redis.info import command_calls, number_in, parse_info_fields

POLL_INTERVAL_S: Final = 1.0
TIMEOUT_S: Final = 2.0
MAX_FAULT_DELAY_S: Final = 0.05  # for the poll before a fault, which a paused node never answers
MAX_REPORTED_CLIENTS: Final = 20
SCRIPT_COMMANDS: Final = frozenset(map(str.lower, WRITING_SCRIPTS))
SENTINEL_NAME_PREFIX: Final = "sentinel-"
_REPLICATION_FLAGS: Final = frozenset("SM")  # CLIENT LIST flags of replica and primary links

CallCounts = Counter[str]  # by command name
RecordedCalls = Mapping[tuple[str, bytes], int]  # by node and command name


class _PrimaryPeriod(msgspec.Struct):
    """A period in which a process stayed primary, with the same run id and replication id.

    Attributes:
        first: The command counts at the first poll; empty if the period began with a restart.
        last: The command counts at the latest poll.
    """

    first: CallCounts
    last: CallCounts


class _ForeignClient(msgspec.Struct):
    """A connection of a program that is not part of the run.

    Attributes:
        sent: The commands that CLIENT LIST has shown for the connection, as an ordered set.
        polls: The number of polls in which the connection was listed.
    """

    address: str
    sent: dict[str, None]
    polls: int = 0


class BypassProbe:
    """Polls nodes for commands and connections that are not part of the run.

    Args:
        open_to: Returns a connection to a node that no fault affects.
        origins: Returns the source addresses from which the run's own traffic reaches the nodes.
        is_distinct: Returns whether to count a primary without a run id, which could also be the
            server behind another node's name.

    Attributes:
        has_compared: Whether `seen` could compare some primary's counters with the recording.
    """

    def __init__(
        self,
        nodes: Collection[str],
        open_to: Callable[[str], RedisConnection],
        origins: Callable[[], Awaitable[Collection[str]]],
        is_distinct: Callable[[str], bool] = bool,
    ) -> None:
        self.has_compared = False
        self._open_to, self._origins, self._is_distinct = open_to, origins, is_distinct
        self._connections: dict[str, RedisConnection] = {}
        self._periods: dict[str, dict[tuple[str, ...], _PrimaryPeriod]] = {
            node: {} for node in nodes
        }
        self._groups = {node: node for node in nodes}  # the node that stands for each node's group
        self._connects: Counter[str] = Counter()  # by node
        self._polled: set[str] = set()  # the run ids that the current poll has reached
        self._foreign_clients: dict[tuple[str, str], _ForeignClient] = {}
        self._unavailable: dict[str, str] = {}  # why a node's counts are unknown
        # By node and run id, when a process was last polled as a primary; and who now is one.
        self._counted_ns: dict[tuple[str, str], int] = {}
        self._primary_ids: dict[str, str | None] = {}
        self._polls: dict[str, asyncio.Task[None]] = {}  # the latest poll of each node
        self._as_replica: dict[str, Mapping[str, str]] = {}  # each replica's latest INFO, by run id
        self._run_ids: set[str] = set()
        self._began_s = time.monotonic()
        self._poller: asyncio.Task[None] | None = None

    @contextlib.asynccontextmanager
    async def watched(self) -> AsyncIterator[None]:
        """Poll the nodes now, and periodically until `seen` is called or the block ends."""
        await self._poll()
        self._poller = asyncio.create_task(self._poll_periodically())
        try:
            yield
        finally:
            await self._stop_polling()
            for connection in self._connections.values():
                await connection.close()

    async def before_fault(self) -> None:
        """Poll the nodes once more, because a fault may destroy their counts or demote them."""
        if self._poller is not None and not self._poller.done() and (polls := self._start_polls()):
            await asyncio.wait(polls, timeout=MAX_FAULT_DELAY_S)

    def last_polls(self) -> list[tuple[str, int]]:
        """Return the node and the time of the last poll of each primary that has ended."""
        counted = self._counted_ns.items()
        return [(node, ns) for (node, run_id), ns in counted if self._primary_ids[node] != run_id]

    async def _stop_polling(self) -> None:
        tasks = [*self._polls.values(), *filter(None, [self._poller])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _poll_periodically(self) -> None:
        while True:
            await asyncio.sleep(POLL_INTERVAL_S)
            self._start_polls()

    async def _poll(self) -> None:
        await asyncio.gather(*self._start_polls())

    def _start_polls(self) -> list[asyncio.Task[None]]:
        """Begin to poll each node whose previous poll has ended, and return the new polls."""
        self._polled.clear()
        idle = [n for n in self._periods if n not in self._polls or self._polls[n].done()]
        self._polls |= {node: asyncio.create_task(self._poll_node(node)) for node in idle}
        return [self._polls[node] for node in idle]

    async def _poll_node(self, node: str) -> None:
        """Record a node's command counts and clients, if it responds."""
        was_open = node in self._connections and self._connections[node].is_open
        replies = await self._query_state(node)
        role = parse_info_fields(replies[0]).get("role") if replies else None
        # The connection may have led to a killed process, or to a primary that the name has left.
        if was_open and (not replies or (self._periods[node] and role == "slave")):
            await self._connections[node].close()
            replies = await self._query_state(node)
        if not replies:
            return
        info, clients = replies
        fields = parse_info_fields(info)
        if not any(command_calls(fields)):
            why = f": {info}" if isinstance(info, Exception) else ""
            self._unavailable[node] = (
                f"{node} does not report command statistics (INFO commandstats){why}"
            )
            return
        # A server has no statistics before its first command, and refuses INFO while it is busy.
        if "permission" not in self._unavailable.get(node, ""):
            self._unavailable.pop(node, None)
        run_id = run_id_of(fields)
        # The uptime is a difference of whole seconds.
        has_restarted = (
            self._poller is not None
            and run_id not in self._run_ids
            and float(fields.get("uptime_in_seconds", "inf")) < time.monotonic() - self._began_s + 1
        )
        self._run_ids.add(run_id)
        self._primary_ids[node] = run_id if fields.get("role") == "master" else None
        if run_id and self._primary_ids[node]:
            self._counted_ns[node, run_id] = time.monotonic_ns()
        if fields.get("role") == "master" and (fields.get("run_id") or self._is_distinct(node)):
            calls = _command_counts(fields)
            is_new = has_restarted and was_always_primary(fields)
            first = CallCounts() if is_new else self._counts_at_promotion(fields) or calls
            self._period(node, fields, first).last = calls
        elif fields.get("role") == "slave":
            self._as_replica[run_id] = fields
        server = fields.get("run_id") or node
        if not isinstance(clients, Exception) and server not in self._polled:
            self._polled.add(server)
            await self._record_foreign_clients(server, str(clients))

    def _counts_at_promotion(self, fields: Mapping[str, str]) -> CallCounts | None:
        """Return a primary's last counts as a replica, if it replicated nothing afterwards."""
        before = self._as_replica.get(run_id_of(fields), {})
        offset = number_in(before, "master_repl_offset")
        if offset is None or before.get("master_replid") != fields.get("master_replid2"):
            return None
        is_at_fork = offset + 1 == number_in(fields, "second_repl_offset")
        return _command_counts(before) if is_at_fork else None

    async def _query_state(self, node: str) -> list[Any]:
        """Return INFO and CLIENT LIST, like `_query`. HELLO supplies the role if INFO lacks it."""
        replies = await self._query(node, ("INFO", "all"), ("CLIENT", "LIST"))
        fields = parse_info_fields(replies[0]) if replies else {}
        if "role" not in fields and any(command_calls(fields)):
            for hello in await self._query(node, ("HELLO", "2")):
                if isinstance(hello, list) and "role" in hello:
                    replies[0] += f"\r\nrole:{'master' if 'master' in hello else 'slave'}"
        return replies

    def _period(self, node: str, fields: Mapping[str, str], first: CallCounts) -> _PrimaryPeriod:
        """Return a primary's current period, and group the nodes that have led to it."""
        key: tuple[str, ...] = run_id_of(fields), fields.get("master_replid", "")
        if not any(key):  # each connection may lead to another server
            key = (str(self._connects[node]),)
        if not fields.get("run_id"):
            key = node, *key
        owner = next((name for name, periods in self._periods.items() if key in periods), node)
        joined = self._groups[node], self._groups[owner]
        self._groups |= {name: min(joined) for name, at in self._groups.items() if at in joined}
        period = self._periods[owner].get(key) or _PrimaryPeriod(first, first)
        return self._periods[node].setdefault(key, period)

    async def _query(self, node: str, *commands: tuple[str, ...]) -> list[Any]:
        """Return a node's replies, with errors as exceptions; empty if it does not respond."""
        connection = self._connections.get(node)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                if connection is None or not connection.is_open:
                    connection = self._connections[node] = self._open_to(node)
                    self._connects[node] += 1
                    await connection.open()
                return list(await connection.calls(*commands))
        except ConnectFailed, rx.RedisError, OSError, TimeoutError, WrongReply:
            if connection is not None:
                await connection.close()
            return []

    async def _record_foreign_clients(self, server: str, listed: str) -> None:
        """Record the connections of other programs, from the reply to CLIENT LIST."""
        own = _own_addresses()
        clients = [
            dict(f.split("=", 1) for f in line.split() if "=" in f) for line in listed.splitlines()
        ]
        # Behind NAT our own addresses are not listed, and foreign clients cannot be identified.
        if not any(client.get("addr") in own for client in clients):
            return
        known = own | set(await self._origins())
        for client in clients:
            address = client.get("addr", "")
            if address in known or _REPLICATION_FLAGS & set(client.get("flags", "")):
                continue
            if client.get("name", "").startswith(SENTINEL_NAME_PREFIX):
                continue
            foreign = self._foreign_clients.setdefault(
                (server, client["id"]), _ForeignClient(address, {})
            )
            foreign.polls += 1
            foreign.sent.setdefault(_command_name(client.get("cmd", "")))

    async def seen(
        self, executed: RecordedCalls, unanswered: RecordedCalls, scripts: Collection[str]
    ) -> UnrecordedTrafficSeen:
        """Stop polling, and return the activity of foreign clients.

        Args:
            executed: The number of recorded commands that each node executed.
            unanswered: The number of recorded commands without a reply, which each node may have
                executed.
            scripts: The source of the recorded scripts.
        """
        await self._stop_polling()
        await self._poll()
        surplus = {node: self._unrecorded_commands(node, executed) for node in self._periods}
        names = {name for calls in surplus.values() for name in calls}
        names |= {name for foreign in self._foreign_clients.values() for name in foreign.sent}
        write_commands = await self._write_commands(sorted(names))
        if write_commands is None:
            return UnrecordedTrafficSeen(untold="no server reports which commands are writes")
        self.has_compared = any(self._periods.values())
        writers = [
            m for m in self._foreign_clients.values() if not write_commands.isdisjoint(m.sent)
        ]
        readers = [m for m in self._foreign_clients.values() if m not in writers and m.polls > 1]
        recorded = Counter(executed)
        # A node may have executed more writes than were recorded. Attribute those to the
        # application's unanswered commands only if no other program could have sent them.
        if not writers:
            recorded += Counter(unanswered)
            surplus = {node: self._unrecorded_commands(node, recorded) for node in self._periods}
        from_scripts = max_script_calls(Counter(executed) + Counter(unanswered), scripts)
        written, uncertain = {}, set[str]()
        for node, calls in surplus.items():
            surplus_writes = {
                name: n for name, n in calls.items() if name in write_commands - SCRIPT_COMMANDS
            }
            # A node's command statistics also count commands inside scripts, which may be the
            # application's own.
            certain = {
                name: int(n - from_scripts(name))
                for name, n in calls.items()
                if name in write_commands and n > from_scripts(name)
            }
            if surplus_writes and (certain or writers):
                written[node] = certain or surplus_writes
                uncertain.update(() if certain else surplus_writes)
        return UnrecordedTrafficSeen(
            written=written,
            of_scripts=sorted(uncertain),
            writers=[
                _describe_foreign_client(foreign) for foreign in writers[:MAX_REPORTED_CLIENTS]
            ],
            readers=[
                _describe_foreign_client(foreign) for foreign in readers[:MAX_REPORTED_CLIENTS]
            ],
            untold=next(iter(self._unavailable.values()), None),
        )

    def _unrecorded_commands(self, node: str, recorded: RecordedCalls) -> CallCounts:
        """Return the commands that a node's group executed in excess of the recorded counts."""
        surplus: CallCounts = Counter()
        names = [name for name, group in self._groups.items() if group == node]
        periods = {key: each for name in names for key, each in self._periods[name].items()}
        for period in periods.values():
            surplus += period.last - period.first
        for (at, name), count in recorded.items():
            if at in names:
                surplus[name.decode("latin-1").lower()] -= count
        return +surplus

    async def _write_commands(self, names: list[str]) -> set[str] | None:
        """Return which of `names` write, plus the script commands; None if no server reports it."""
        for node in self._periods:
            for reply in await self._query(node, ("COMMAND", "INFO", *names, "set")):
                if isinstance(reply, list):
                    known = [each for each in reply if each]
                    return {str(each[0]) for each in known if "write" in each[2]} | SCRIPT_COMMANDS
        return None


def _own_addresses() -> set[str]:
    """Return the local addresses of this process's connections."""
    found = set()
    for name in os.listdir("/dev/fd"):
        with contextlib.suppress(OSError):  # not a socket, or the descriptor of this directory
            each = socket.socket(fileno=int(name))
            try:
                if each.family in (socket.AF_INET, socket.AF_INET6):
                    found.add(format_server_address(each.getsockname()[:2]))
            finally:
                # The descriptor belongs to another object, so it must not be closed.
                each.detach()
    return found


def run_id_of(fields: Mapping[str, str]) -> str:
    """Return what identifies a server's process. The reference MemoryDB has no run id."""
    return fields.get("run_id") or fields.get("process_id", "")


def was_always_primary(fields: Mapping[str, str]) -> bool:
    """Return whether a process's command counts are free of replicated commands."""
    if fields.get("role") != "master":
        return False
    if "total_net_repl_input_bytes" in fields:  # since Redis 7.0
        return fields["total_net_repl_input_bytes"] == "0"
    return fields.get("second_repl_offset", "-1") == "-1"


def parse_command_counts(info: str, wanted: Callable[[str], bool] = bool) -> CallCounts:
    """Return the successful calls of each command, summed over its `wanted` subcommands."""
    return _command_counts(parse_info_fields(info), wanted)


def _command_counts(fields: Mapping[str, str], wanted: Callable[[str], bool] = bool) -> CallCounts:
    found: CallCounts = Counter()
    for name, calls, failed in command_calls(fields):
        if wanted(name):
            found[_command_name(name)] += calls - failed
    return found


def _command_name(name: str) -> str:
    return name.partition("|")[0]


def max_script_calls(recorded: RecordedCalls, scripts: Collection[str]) -> Callable[[str], float]:
    """Return a function that bounds how often the recorded scripts called a given command."""
    executions: CallCounts = Counter()
    for (_, sent), count in recorded.items():
        if (name := sent.decode("latin-1").lower()) in SCRIPT_COMMANDS:
            executions[name] += count

    def bound(command: str) -> float:
        if not executions.total() or command in SCRIPT_COMMANDS:
            return 0
        # If the source of a script is unknown, as for any function, it may call every command.
        if executions["fcall"] or not any(scripts):
            return math.inf
        return executions.total() * max(max_calls(source, command) for source in scripts)

    return bound


def _describe_foreign_client(foreign: _ForeignClient) -> str:
    return f"{foreign.address} ({', '.join(foreign.sent)})"
