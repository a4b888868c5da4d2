"""A worker's client: it routes operations by their keys, and classifies what comes back.

The verdict rests on the difference between what did not happen (`fail`) and what may have happened
(`info`). So connecting and sending are two steps: what fails before anything was sent is `fail`,
and an operation without an answer is `info`, unless it only reads. If a lost answer counted as a
failure, a right database would be accused when somebody reads the value. And nothing is sent twice,
as a client's usual retries do: an INCR whose first answer was lost would count two. Only where a
server says that it did not execute the operation, and who would, one redirection is followed.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Literal, Protocol

import redis.exceptions as rx

from harness.history.files import LINE_BYTES_MAX, encode
from harness.history.operations import Op, OpType, wrong_reply
from harness.points import sometimes
from harness.redis.client.connect_limit import Turns
from harness.redis.client.connection import ConnectFailed, RedisConnection
from harness.redis.client.discovery import Connects, Guiding
from harness.redis.client.errors import Form, outcome_of
from harness.redis.client.pool import Switchboard
from harness.redis.client.replies import WrongReply
from harness.topology import Shard, Topology, slot_of


class Router(Protocol):
    """A target, as its clients use it."""

    def topology(self) -> Topology:
        """Return the shards as they are now, as far as it is known."""
        ...

    def open_to(self, node: str, client_host: str, *, readonly: bool = False) -> RedisConnection:
        """Return a new connection to a node. `readonly`: for reads, whatever role the node has."""
        ...


Apply = Callable[[RedisConnection, Op], Awaitable[Op]]
KeysOf = Callable[[Op], Sequence[str]]


def _standing_for(node: str, shard: Shard, topology: Topology) -> str:
    """Return a node if it belongs to a shard, else one of the shard's: another one for each of as
    many nodes. Workloads name nodes before they know which shard has a key. Raises `ConnectFailed`
    for a node that has left."""
    if len(topology.shards) == 1 or node in shard.nodes:
        return node
    everywhere = [each for its in topology.shards for each in its.nodes]
    if node not in everywhere:
        raise ConnectFailed(f"{node} belongs to no shard now")
    return shard.nodes[everywhere.index(node) % len(shard.nodes)]


def _not_sent(op: Op, error: ConnectFailed) -> Op:
    text = wrong_reply(str(error)) if error.wrong_reply else f"connect: {error}"
    return op.completed("fail", error=text)


class DatabaseClient:
    """A worker's client: at most one connection per node and value of `readonly`, opened before an
    operation is invoked.

    An operation is sent to the primary of the shard that has its keys, or to its `node`, or to one
    that stands for it in that shard. While no node is known to be the primary, the client keeps to
    the last one that it knew. A client that `stays` does so until an operation fails there, as if
    it heard of no other primary, and of no slots that move. It reads at a second node that claims
    to be the primary, if there is one.
    `keys_of(op)` returns the keys, `apply(connection, op)` sends the commands.
    """

    def __init__(
        self,
        router: Router,
        host: str,
        apply: Apply,
        *,
        keys_of: KeysOf,
        reads: frozenset[str],
        forms: Mapping[str, Form],
        timeout_s: float,
        stays: bool = False,
        turns: Turns | None = None,
    ) -> None:
        """`reads`: kinds of operation that can't write; `forms`: those that are not sent as single
        commands, or ways (`how`) to send them. `timeout_s`: for connecting and for invoking,
        each. `turns`: those of all clients of the run."""
        self._router = router
        self._guide = router.guide(host) if isinstance(router, Guiding) else None
        self._through = self._guide if isinstance(self._guide, Connects) else None
        self._host = host
        self._apply = apply
        self._keys_of = keys_of
        self._reads = reads
        self._forms = forms
        self._timeout_s = timeout_s
        self._stays = stays
        self._turns = turns or Turns()
        self._switchboard = Switchboard(router.topology, self._new_connection, self._turns)
        self._connections: dict[tuple[str, bool], RedisConnection] = {}  # by node and readonly
        self._primaries: dict[str, str] = {}  # by shard, as far as this client knows
        self._owners: dict[int, str] = {}  # the shards of slots, as far as one that stays knows

    async def connect(self) -> None:
        """Connect to the primaries before there are operations, which try again what fails."""
        with contextlib.suppress(ConnectFailed):
            if self._guide is not None:
                await self._guide.primary_for(("",))  # it asks the servers for all of them
            for node in self._router.topology().primaries:
                await self._connected(node, readonly=False)

    async def invoke(self, op: Op, /) -> Op:
        node = None
        try:
            node = await self._route(op)
            connection = await self._connected(node, readonly=op.node is not None)
        except ConnectFailed as e:
            self._leave(op, node)
            # Without a pause a dead primary would fill the history with failures.
            await asyncio.sleep(0.02)
            return _not_sent(op, e)
        try:
            async with asyncio.timeout(self._timeout_s):
                done = await self._apply(connection, op)
        except (rx.RedisError, OSError, EOFError, TimeoutError, WrongReply) as e:
            done = await self._failed(op, node, e)
            to = self._redirection(op, done, e)
            if to is None:
                return done
            return await self._redirected(op, to, asking=not isinstance(e, rx.MovedError))
        return self._completed(op, done, node)

    def _completed(self, op: Op, done: Op, node: str) -> Op:
        if not isinstance(done, Op):
            raise TypeError(
                f"the workload's apply() returned {done!r:.40}, but must return the completed "
                "operation"
            )
        done.node = node
        if len(encode(done)) > LINE_BYTES_MAX - 64:
            type: OpType = "fail" if op.f in self._reads else "info"
            return op.completed(type, error="reply too long for a history line", node=node)
        return done

    async def _failed(self, op: Op, node: str, error: Exception) -> Op:
        """Return the completion of an operation that ended in an error."""
        self._leave(op, node)
        # Some servers close the connection when they have no primary.
        if not isinstance(error, rx.ResponseError) or isinstance(error, rx.ClusterDownError):
            await self._drop(node)
        form = self._forms.get(op.how or "", self._forms.get(op.f, "command"))
        type, text = outcome_of(error, read=op.f in self._reads, form=form)
        return op.completed(type, error=text, node=node)

    def _redirection(self, op: Op, done: Op, error: Exception) -> str | None:
        """Return the node that a server names instead of itself, if the client follows it."""
        if self._guide is None or op.node is not None or done.type != "fail":
            return None
        return self._guide.redirected(error) if isinstance(error, rx.AskError) else None

    async def _redirected(self, op: Op, node: str, *, asking: bool) -> Op:
        """Send an operation, which was not executed, to the node that a server has named."""
        how: Literal["ASK", "MOVED"] = "ASK" if asking else "MOVED"
        try:
            connection = await self._connected(node, readonly=False)
        except ConnectFailed as e:
            self._leave(op, node)
            return _not_sent(op, e)
        connection.asking = asking
        try:
            async with asyncio.timeout(self._timeout_s):
                done = await self._apply(connection, op)
        except (rx.RedisError, OSError, EOFError, TimeoutError, WrongReply) as e:
            done = await self._failed(op, node, e)
            done.redirected = how
            return done
        finally:
            connection.asking = False
        done.redirected = how
        return self._completed(op, done, node)

    async def _connected(self, node: str, *, readonly: bool) -> RedisConnection:
        """Return a connection to a node. Raises `ConnectFailed`."""
        connection = self._connections.get((node, readonly))
        if connection is None or not connection.is_open:
            through = None if readonly else self._through
            connection = (
                through.connection_to(node) if through else self._new_connection(node, readonly)
            )
            connection.lender = self._switchboard
            await self._turns.open(node, connection, self._timeout_s)
            self._connections[node, readonly] = connection
        return connection

    def _new_connection(self, node: str, readonly: bool) -> RedisConnection:
        return self._router.open_to(node, self._host, readonly=readonly)

    async def _route(self, op: Op) -> str:
        """Return the node that an operation goes to. Raises `ConnectFailed`."""
        if self._guide is not None and op.node is None:
            return await self._guide.primary_for(self._keys_of(op))
        topology = self._router.topology()
        shard = self._shard(topology, op)
        if shard is None:
            raise ConnectFailed("no shard has all keys of the operation")
        if op.node is not None:
            return _standing_for(op.node, shard, topology)
        rival = self._rival(shard, op)
        if rival is not None:
            sometimes("a client read at a second node that claims to be the primary")
            return rival
        known = self._primaries.get(shard.name)
        node = known if self._stays and known is not None else shard.primary or known
        if node is None:
            raise ConnectFailed("no node claims to be the primary")
        if known is not None and known != node:
            sometimes("a client went over to a new primary")
            await self._drop(known)
        self._primaries[shard.name] = node
        return node

    def _shard(self, topology: Topology, op: Op) -> Shard | None:
        """Return the shard that has the keys of an operation, as far as this client knows."""
        keys = self._keys_of(op)
        shard = topology.of_keys(keys)
        if shard is None or not self._stays or len(topology.shards) == 1:
            return shard
        known = self._owners.setdefault(slot_of(keys[0]), shard.name)
        if known != shard.name:
            sometimes("a client asked a shard whose slot had moved away")
        return topology.shard_named(known) or shard

    def _leave(self, op: Op, node: str | None = None) -> None:
        """Look for the primary, and for the owner of the slot, again after a failure, if this
        client would not do so anyway. `node`: where it happened."""
        if self._guide is not None:
            if node is not None and op.node is None:
                self._guide.failed(node)
            return
        topology = self._router.topology()
        shard = self._shard(topology, op) if self._stays else None
        if shard is not None and op.node is None and self._rival(shard, op) is None:
            self._primaries.pop(shard.name, None)
        for key in self._keys_of(op)[:1] if self._owners else ():
            self._owners.pop(slot_of(key), None)

    def _rival(self, shard: Shard, op: Op) -> str | None:
        """Return the second node that claims to be the primary, if the operation goes there."""
        return shard.rival if self._stays and op.f in self._reads else None

    async def _drop(self, node: str) -> None:
        for readonly in (False, True):
            connection = self._connections.pop((node, readonly), None)
            if connection is not None:
                await connection.close()

    async def close(self) -> None:
        for node, _ in list(self._connections):
            await self._drop(node)
        await self._switchboard.close()
        if self._through is not None:
            await self._through.close()
