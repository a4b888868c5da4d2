"""The worker for Redis: it adds topology discovery, redirections, WAIT and the table of errors.

Unlike usual Redis clients, it never sends a command twice: an INCR whose first reply was lost would
count double. It follows one MOVED or ASK, because these prove that nothing was executed.
"""

from __future__ import annotations

import contextlib
from collections.abc import Coroutine
from functools import partial
from typing import Any

import redis.exceptions as rx

from harness.client import Client, ConnectFailed, WrongReply
from harness.history.operations import Op
from harness.redis.client.connection import RedisConnection
from harness.redis.client.discovery import Connects, Guiding
from harness.redis.client.errors import outcome_of
from harness.redis.client.pool import ConnectionPool
from harness.redis.client.write_concern import Apply, WriteConcern, concerned, parse_concern
from harness.running.worker import Worker, WorkerOptions, not_sent
from harness.workloads.base import Workload


class RedisClient(Client):
    """Performs operations on one connection, with the commands of a workload's `apply`."""

    def __init__(self, connection: RedisConnection, apply: Apply) -> None:
        self.connection = connection
        self.invoke = partial(apply, connection)  # type: ignore[method-assign,assignment]

    async def open(self) -> None:
        await self.connection.open()

    async def close(self) -> None:
        await self.connection.close()


class RedisWorker(Worker):
    """A worker for a database that has `open_to`, and `guide` if its clients discover primaries."""

    _database: Any  # a `RedisDatabase`, whose module imports this package
    parse_concern = staticmethod(parse_concern)

    def __init__(self, database: Any, workload: Workload, options: WorkerOptions) -> None:
        super().__init__(database, workload, options)
        self._guide = database.guide(options.host) if isinstance(database, Guiding) else None
        self._balancer = self._guide if isinstance(self._guide, Connects) else None
        self._pool = ConnectionPool(database.topology, self._new_connection, options.limit)
        self._redirecting = False
        self._apply: Apply = workload.apply
        if isinstance(options.concern, WriteConcern):
            self._apply = concerned(self._apply, options.concern, workload.reads)

    async def connect(self) -> None:
        with contextlib.suppress(ConnectFailed):
            if self._guide is not None:
                await self._guide.primary_for(("",))  # discovers the primaries of all shards
            await super().connect()

    async def close(self) -> None:
        await super().close()
        await self._pool.close()
        if self._balancer is not None:
            await self._balancer.close()

    def _new_client(self, node: str, readonly: bool) -> Client:
        if self._balancer is not None and not readonly:
            connection = self._balancer.connection_to(node)
        else:
            connection = self._new_connection(node, readonly)
        connection.lender = self._pool
        return RedisClient(connection, self._apply)

    def _new_connection(self, node: str, readonly: bool) -> RedisConnection:
        made: RedisConnection = self._database.open_to(node, self._options.host, readonly=readonly)
        return made

    def _is_open(self, client: Any) -> bool:
        return client.connection.is_open  # type: ignore[no-any-return]

    def _route(self, op: Op) -> Coroutine[Any, Any, str]:  # not async, to save a frame
        if self._guide is not None and op.node is None:
            return self._guide.primary_for(self._options.keys_of(op))
        return Worker._route(self, op)

    def _forget_route(self, op: Op, node: str | None) -> None:
        if self._guide is None:
            super()._forget_route(op, node)
        elif node is not None and op.node is None:
            self._guide.failed(node)

    def _validated(self, op: Op, done: Op) -> Op:
        if not isinstance(done, Op):
            raise TypeError(
                f"the workload's apply() returned {done!r:.40}, but must return the completed "
                "operation"
            )
        return done

    async def _failed(self, op: Op, node: str, client: Client, error: Exception) -> Op:
        if not isinstance(error, rx.RedisError | OSError | EOFError | WrongReply):
            raise error  # a bug in the workload, which the interpreter records
        self._forget_route(op, node)
        # Some servers close the connection when they have no primary.
        if not isinstance(error, rx.ResponseError) or isinstance(error, rx.ClusterDownError):
            await self._disconnect(node)
        forms: Any = self._workload.forms
        form = forms.get(op.how or "", forms.get(op.f, "command"))
        type, text = outcome_of(error, read=op.f in self._workload.reads, form=form)
        follows = type == "fail" and op.node is None and not self._redirecting
        if follows and self._guide is not None and isinstance(error, rx.AskError):
            named = self._guide.redirected(error)
            if named is not None:
                return await self._redirect(op, named, asking=not isinstance(error, rx.MovedError))
        return op.completed(type, error=text, node=node)

    async def _redirect(self, op: Op, node: str, *, asking: bool) -> Op:
        """Send an operation to the node that MOVED or ASK has named."""
        try:
            client = await self._connected(node, readonly=False)
        except ConnectFailed as e:
            self._forget_route(op, node)
            return not_sent(op, e)
        assert isinstance(client, RedisClient)
        client.connection.asking, self._redirecting = asking, True
        try:
            done = await self._send(op, node, client)
        finally:
            client.connection.asking = self._redirecting = False
        done.redirected = "ASK" if asking else "MOVED"
        return done
