"""The Redis worker, which adds topology discovery, redirections, WAIT and error classification.

Unlike typical Redis clients, it never retries a command: an INCR whose first reply was lost would
be applied twice. It does follow one MOVED or ASK, because those prove that nothing was executed.
"""

import contextlib
import re
import secrets
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

import redis.exceptions as rx

from harness.client import Client, ConnectFailed, WrongReply
from harness.db import ChangesMembers
from harness.environments.protocol import CanStart, Environment, runs_models
from harness.history.operations import CONNECTION_PREFIX, Op
from harness.redis.client.connection import RedisConnection, configured_for, state_created_by
from harness.redis.client.discovery import ConnectingDiscovery, TopologyDiscovery
from harness.redis.client.errors import outcome_of
from harness.redis.client.framing import Framer
from harness.redis.client.pool import ConnectionPool
from harness.redis.client.support import is_declared_definite
from harness.redis.client.write_concern import (
    Apply,
    WriteConcern,
    parse_concern,
    with_write_concern,
)
from harness.redis.info import unique_run_id
from harness.running.execution.client_bugs import is_programming_error
from harness.running.execution.worker import Worker, WorkerOptions, fail_unsent_operation
from harness.workloads.base import Workload

_DEMOTED = re.compile(r"\b(READONLY|MOVED|REDIRECT|MASTERDOWN|EXECABORT)\b")


class RedisClient(Client):
    """Performs operations on one connection, with the commands of a workload's `apply`."""

    def __init__(self, connection: RedisConnection, apply: Apply) -> None:
        self.connection = connection
        self.invoke = partial(apply, connection)  # type: ignore[method-assign,assignment]

    async def open(self) -> None:
        await self.connection.open()

    async def close(self) -> None:
        await self.connection.close()


def with_server(apply: Apply) -> Apply:
    """Return an `apply` for a single connection that sets `Op.server` in its reads."""
    server = ""

    async def identified(connection: RedisConnection, op: Op, /) -> Op:
        nonlocal server
        if op.f != "read":
            return await apply(connection, op)
        if not server:
            with contextlib.suppress(rx.ResponseError):
                server = unique_run_id(await connection.call("INFO", "server"))[:64]
            server = server or CONNECTION_PREFIX + secrets.token_hex(6)
        done = await apply(connection, op)
        if isinstance(done, Op):  # the worker reports any other result
            done.server = server
        return done

    return identified


class RedisWorker(Worker):
    """Performs the operations of one client against a Redis-compatible database.

    The database must have the method `open_to`, which creates a connection. If its clients discover
    the primaries themselves, it must also have `guide`, which returns their topology discovery.
    """

    _database: Any  # a `RedisDatabase`; importing that class here would be circular
    parse_concern = staticmethod(parse_concern)

    def __init__(self, database: Any, workload: Workload, options: WorkerOptions) -> None:
        super().__init__(database, workload, options)
        guide: Callable[[str], TopologyDiscovery] | None = database.guide
        self._discovery = guide(options.host) if guide else None
        self._balancer = (
            self._discovery
            if self._discovery is not None and isinstance(self._discovery, ConnectingDiscovery)
            else None
        )
        self._pool = ConnectionPool(database.topology, self._new_connection, options.limit)
        self._redirecting = False
        self._apply: Apply = workload.apply
        if isinstance(options.concern, WriteConcern):
            self._apply = with_write_concern(
                self._apply, options.concern, workload.reads, options.timeout_s
            )
        self._framer: Framer | None = None
        if options.framing is not None:
            env = database.env
            self._framer = Framer(
                options.framing,
                needs_role=self._needs_role(env),
                simulated=runs_models(env),
            )

    def _needs_role(self, env: Environment) -> bool:
        """Return whether a replica may legally serve stale data to an operation for the primary."""
        database = self._database
        if self._replicas_must_be_current or "fenced" in database.features.promises:
            return False
        is_alone = len(env.nodes) == 1 and isinstance(env, CanStart)
        return not is_alone or isinstance(database, ChangesMembers)

    async def connect(self) -> None:
        with contextlib.suppress(ConnectFailed):
            if self._discovery is not None:
                await self._discovery.primary_for(("",))  # discovers the primaries of all shards
            await super().connect()

    async def close(self) -> None:
        await super().close()
        await self._pool.close()
        if self._balancer is not None:
            await self._balancer.close()

    async def _send(self, op: Op, node: str, client: Client) -> Op:
        framer = self._framer
        if framer is not None:
            framer.begin(for_primary=op.node is None, is_read=op.f in self._workload.reads)
        done = await super()._send(op, node, client)
        if framer is not None:
            done.framing = framer.used
        # A connection stays with a demoted server when its name moves to the new primary.
        may_have_moved = self._servers and op.node is None and not self._options.leaderless
        if may_have_moved and (done.role == "replica" or _DEMOTED.search(done.error or "")):
            await self._resolve_again(node)
        return done

    async def _resolve_again(self, node: str) -> None:
        await super()._resolve_again(node)
        await self._pool.forget(node)

    def _new_client(self, node: str, readonly: bool) -> Client:
        if self._balancer is not None and not readonly:
            connection = configured_for(self._database, self._balancer.connection_to(node))
        else:
            connection = self._new_connection(node, readonly)
        connection.lender = self._pool
        if isinstance(connection, RedisConnection):  # a target may have its own connection class
            connection.framer = self._framer
        if self._discovery is not None and self._options.concern is not None:
            return RedisClient(connection, partial(self._apply_or_rediscover, node))
        # A cluster, whose clients discover the topology, lists its nodes under their own names.
        if readonly and self._servers and self._discovery is None:
            shards = self._database.topology().shards
            if any(s.server and node in s.nodes and node not in s.own_names for s in shards):
                return RedisClient(connection, with_server(self._apply))
        return RedisClient(connection, self._apply)

    async def _apply_or_rediscover(self, node: str, connection: RedisConnection, op: Op) -> Op:
        """Treat an unconfirmed write as a failure: it is the only sign of an isolated primary."""
        done = await self._apply(connection, op)
        if done.type == "info":
            self._forget_route(op, node)
        return done

    def _new_connection(self, node: str, readonly: bool) -> RedisConnection:
        connection: RedisConnection = self._database.open_to(
            node, self._options.host, readonly=readonly
        )
        return configured_for(self._database, connection)

    def _is_open(self, client: Any) -> bool:
        return client.connection.is_open  # type: ignore[no-any-return]

    # Returns the coroutine instead of awaiting it, which saves a coroutine frame on every
    # operation.
    def _route(self, op: Op) -> Coroutine[Any, Any, str]:
        if self._discovery is not None and op.node is None:
            return self._discovery.primary_for(self._options.keys_of(op))
        return Worker._route(self, op)

    def _forget_route(self, op: Op, node: str | None) -> None:
        if self._discovery is None:
            super()._forget_route(op, node)
        elif node is not None and op.node is None:
            self._discovery.failed(node)

    def _validate_completion(self, op: Op, done: Op) -> Op:
        if not isinstance(done, Op):
            raise TypeError(
                f"the workload's apply() returned {done!r:.40}, but must return the completed "
                "operation"
            )
        return done

    def _is_bug(self, error: Exception) -> bool:
        return is_programming_error(error, self._workload)

    async def _complete_after_error(
        self, op: Op, node: str, client: Client, error: Exception
    ) -> Op:
        if not isinstance(error, rx.RedisError | OSError | EOFError | WrongReply):
            raise error  # the interpreter records a crash of the client
        self._forget_route(op, node)
        # Some servers close the connection when they have no primary.
        if not isinstance(error, rx.ResponseError) or isinstance(error, rx.ClusterDownError):
            await self._disconnect(node)
        forms: Any = self._workload.forms
        form = forms.get(op.how or "", forms.get(op.f, "command"))
        assert isinstance(client, RedisClient)
        declared = is_declared_definite(client.connection, error)
        if declared:  # the refused command may have left the connection inside WATCH or MULTI
            await client.close()
        type, text = outcome_of(
            error, read=op.f in self._workload.reads, form=form, declared=declared
        )
        # A redirection would attribute the created state to another node.
        if created := state_created_by(client.connection, op):
            return op.completed(type, error=text, node=node, created_state=tuple(created))
        # Follow at most one redirection, and none for an operation that targets a specific node.
        may_redirect = type == "fail" and op.node is None and not self._redirecting
        if may_redirect and self._discovery is not None and isinstance(error, rx.AskError):
            destination = self._discovery.redirected(error)
            if destination is not None:
                return await self._follow_redirection(
                    op, destination, asking=not isinstance(error, rx.MovedError)
                )
        return op.completed(type, error=text, node=node)

    async def _follow_redirection(self, op: Op, node: str, *, asking: bool) -> Op:
        """Send an operation to the destination of a MOVED or ASK redirection."""
        try:
            client = await self._get_open_client(node, readonly=False)
        except ConnectFailed as e:
            self._forget_route(op, node)
            return fail_unsent_operation(op, e)
        assert isinstance(client, RedisClient)
        client.connection.asking, self._redirecting = asking, True
        try:
            done = await self._send(op, node, client)
        finally:
            client.connection.asking = self._redirecting = False
        done.redirected = "ASK" if asking else "MOVED"
        return done
