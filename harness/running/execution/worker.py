"""A worker routes each operation to a node, invokes that node's client, and classifies the outcome.

Verdicts depend on the difference between `fail` (the operation had no effect) and `info` (it may
have had one). Connecting and invoking are therefore separate steps: an error before the operation
is sent is `fail`, and an error afterwards is `info`, unless the operation only reads or the error
is definite. A programming error in the client is never definite. No operation is retried.
"""

import asyncio
import contextlib
import copy
import inspect
import random
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

import msgspec

from harness.account.attempts import WaitOf
from harness.client import Client, ClientOptions, ConnectFailed, WriteConcern, WrongReply
from harness.db import Database
from harness.errors import UsageError
from harness.history.files import LINE_BYTES_MAX, encode
from harness.history.operations import Op, OpType, wrong_reply
from harness.host import Address
from harness.inputs import user_errors as users_code
from harness.points import sometimes
from harness.running.execution.client_bugs import ClientBugs, describe_crash, is_programming_error
from harness.running.execution.deadline import Deadline
from harness.spec import Spec
from harness.topology import Shard, Topology, slot_of
from harness.workloads.base import LINEARIZABLE_MODELS, Workload

MAX_CONNECTING: Final = 16  # limits the concurrent connection attempts per node
# pause after an error; otherwise a dead node would fill the history with failures
BACKOFF_S: Final = 0.02
WAIT_MARGIN_S: Final = 0.25  # the shortest default timeout


def routing_of(spec: Spec, database: Database) -> Literal["stubborn", "following", "any"]:
    """Return the value of --clients, or its default for the database.

    Only a client that stays on an isolated node can observe that node's stale replies. Clients
    therefore stay by default wherever such a reply would be a violation.
    """
    features = database.features
    if database.leaderless:
        return "any"
    if spec.clients is not None:
        return spec.clients
    if features.any_node:
        return "any"
    if model := spec.consistency or features.consistency:
        is_linearizable = model in LINEARIZABLE_MODELS
    else:
        # Linearizability is checked by default. Redis has stale primaries by design, though, and
        # clients that stay on them would inflate the loss that --max-loss measures.
        is_redis = database.protocol == "redis" and spec.database is None
        is_linearizable = not is_redis and spec.max_loss_s is None
    return "stubborn" if is_linearizable or "fenced" in features.promises else "following"


class ConnectLimit:
    """Limits the number of concurrent connection attempts per node, for all workers of a run.

    Connecting costs this process milliseconds of CPU time. If a thousand clients connect at once,
    they all time out and start again, and none succeeds. A longer timeout is no solution: a client
    that waits for a dead node misses the failover.
    """

    def __init__(self) -> None:
        self._semaphores: dict[str, asyncio.Semaphore] = {}

    async def open(self, node: str, connect: Callable[[], Awaitable[None]], wait_s: float) -> None:
        """Call `connect` when the limit allows it. Raises `ConnectFailed` after `wait_s`."""
        semaphore = self._semaphores.setdefault(node, asyncio.Semaphore(MAX_CONNECTING))
        if semaphore.locked():
            try:
                async with asyncio.timeout(wait_s):
                    await semaphore.acquire()
            except TimeoutError as e:
                why = f"the harness was still connecting other clients to {node}"
                raise ConnectFailed(why) from e
        else:
            await semaphore.acquire()
        try:
            await connect()
        finally:
            semaphore.release()


@dataclass(frozen=True, kw_only=True)
class WorkerOptions:
    """The settings of one worker.

    Attributes:
        host: The client host, from which the worker connects.
        timeout_s: The timeout for connecting, and separately for invoking.
        keys_of: Returns the keys by which an operation is routed.
        prefix: The prefix of the run's keys.
        leaderless: Whether the worker stays on one node, whatever the role of that node.
        number: The index of the worker, which selects its node if `leaderless` is set.
        rotates: Whether a `leaderless` worker moves to the next node after an error.
        sticky: Whether the worker ignores failovers and slot migrations until an operation fails. A
            sticky worker also reads from a stale primary, if one is known.
        concern: The acknowledgements required for each write.
        limit: Limits concurrent connection attempts. Shared by all workers of the run.
        framing: The random stream that varies how requests are sent. None disables the variation.
        wait_of: If set, an operation's timeout outlasts its deliberate wait by `WAIT_MARGIN_S`.
        bugs: Collects the programming errors in clients. Shared by all workers of the run.
    """

    host: str
    timeout_s: float
    keys_of: Callable[[Op], Sequence[str]]
    prefix: str = "h:"
    leaderless: bool = False
    number: int = 0
    rotates: bool = False
    sticky: bool = False
    concern: WriteConcern | None = None
    limit: ConnectLimit = field(default_factory=ConnectLimit)
    framing: random.Random | None = None
    wait_of: WaitOf | None = None
    bugs: ClientBugs = field(default_factory=ClientBugs)


class Worker:
    """Routes and performs one operation at a time, and keeps the connections to the nodes.

    An operation goes to its `node`, if the workload set one, or else to the primary of the shard
    that owns its keys. While that shard has no primary, the worker uses the last known primary. It
    keeps at most two clients per node: one read-only and one read-write.

    A protocol plug-in registers a subclass in the entry point group `harness.workers`.
    """

    def __init__(self, database: Database, workload: Workload, options: WorkerOptions) -> None:
        self._database = database
        self._workload = workload
        self._options = options
        # A fenced replica must not reply at all, and the check for that needs the role.
        self._replicas_must_be_current = (
            options.leaderless and "fenced" not in database.features.promises
        )
        self._node_number = options.number
        self._clients: dict[tuple[str, bool], Client] = {}  # by node and readonly
        self._primaries: dict[str, str] = {}  # the last known primary of each shard
        self._servers: dict[str, str] = {}  # the last known `Shard.server` of each shard
        # for a worker that ignores migrations until it gets an error: each slot's last known shard
        self._owners: dict[int, str] = {}

    async def connect(self) -> None:
        """Connect ahead of the first operation. Errors are left for the operations to report."""
        nodes = [
            self._assigned_node(shard) if self._options.leaderless else shard.primary
            for shard in self._database.topology().shards
        ]
        with contextlib.suppress(ConnectFailed):
            for node in filter(None, nodes):
                await self._get_open_client(node, readonly=False)

    async def invoke(self, op: Op, /) -> Op:
        """Perform an operation and return its completion. Raises a crashed client's exception."""
        node = None
        try:
            node = await self._route(op)
            client = await self._get_open_client(node, readonly=op.node is not None)
        except ConnectFailed as e:
            self._forget_route(op, node)
            await asyncio.sleep(BACKOFF_S)
            return fail_unsent_operation(op, e)
        try:
            return await self._send(op, node, client)
        except Exception as e:
            if self._is_bug(e):
                self._options.bugs.report(e)
            raise

    async def close(self) -> None:
        for node, _ in list(self._clients):
            await self._disconnect(node)

    async def _send(self, op: Op, node: str, client: Client) -> Op:
        self._workload.on_send(op)
        timeout_s, wait_of = self._options.timeout_s, self._options.wait_of
        if wait_of is not None and (wait_ns := wait_of(op)):
            timeout_s = max(timeout_s, wait_ns / 1e9 + WAIT_MARGIN_S)
        try:
            with Deadline(timeout_s):
                done = await client.invoke(op)
        except Exception as e:
            done = await self._complete_after_error(op, node, client, e)
            e.__traceback__ = None  # its frames refer to the error, which would leave a cycle
            return done
        done = self._validate_completion(op, done)
        done.node = node
        if done.role == "replica" and op.node is None and self._replicas_must_be_current:
            done.role = None  # the checkers would excuse the reply as a stale replica read
        # The reply cannot be recorded, so a write becomes indeterminate. A read had no effect.
        if len(encode(done)) > LINE_BYTES_MAX - 64:
            type: OpType = "fail" if op.f in self._workload.reads else "info"
            return op.completed(type, error="reply too long for a history line", node=node)
        return done

    # --- connections

    async def _get_open_client(self, node: str, *, readonly: bool) -> Client:
        """Return an open client for a node. Raises `ConnectFailed`."""
        client = self._clients.get((node, readonly))
        if client is None or not self._is_open(client):
            client = self._new_client(node, readonly)
            await self._options.limit.open(node, client.open, self._options.timeout_s)
            self._clients[node, readonly] = client
        return client

    async def _disconnect(self, node: str) -> None:
        for readonly in (False, True):
            client = self._clients.pop((node, readonly), None)
            if client is not None:
                await client.close()

    async def _resolve_again(self, node: str) -> None:
        """Close the connections under a name that may have moved to another server."""
        await self._disconnect(node)

    # --- routing

    async def _route(self, op: Op) -> str:
        """Return the node for an operation. Raises `ConnectFailed`."""
        topology = self._database.topology()
        shard = self._shard(topology, op)
        if shard is None:
            raise ConnectFailed("no shard has all keys of the operation")
        if shard.server and self._servers.setdefault(shard.name, shard.server) != shard.server:
            self._servers[shard.name] = shard.server
            if shard.primary and not (self._options.sticky or self._options.leaderless):
                await self._resolve_again(shard.primary)
        if op.node is not None:
            return _node_in_shard(op.node, shard, topology)
        if self._options.leaderless:
            return self._assigned_node(shard)
        stale = self._stale_primary(shard, op) if shard.rival else None
        if stale is not None:
            sometimes("a client read at a second node that claims to be the primary")
            return stale
        known = self._primaries.get(shard.name)
        if known is not None and known == shard.primary:
            return known
        node = known if self._options.sticky and known is not None else shard.primary or known
        if node is None:
            cause = self._database.leaders_error
            raise ConnectFailed(f"no node claims to be the primary{cause}")
        if known is not None and known != node:
            sometimes("a client went over to a new primary")
            await self._disconnect(known)
        self._primaries[shard.name] = node
        return node

    def _shard(self, topology: Topology, op: Op) -> Shard | None:
        """Return the shard that owns the keys of an operation, as far as this worker knows."""
        keys = self._options.keys_of(op)
        shard = topology.of_keys(keys)
        if shard is None or not self._options.sticky or len(topology.shards) == 1:
            return shard
        known = self._owners.setdefault(slot_of(keys[0]), shard.name)
        if known != shard.name:
            sometimes("a client asked a shard whose slot had moved away")
        return topology.shard_named(known) or shard

    def _stale_primary(self, shard: Shard, op: Op) -> str | None:
        """Return the stale primary if this operation should be sent to it, otherwise None.

        A stale primary is a second node that claims the primary role. Only sticky workers, which
        ignore failovers until an operation fails, read from it.
        """
        return shard.rival if self._options.sticky and op.f in self._workload.reads else None

    def _assigned_node(self, shard: Shard) -> str:
        """Return the node of a worker that ignores roles.

        The worker keeps its node during faults, so that both sides of a partition receive
        operations. It uses another node only while its own is not a member of the shard.
        """
        number, nodes = self._node_number, self._database.env.nodes
        own = nodes[number % len(nodes)]
        return own if own in shard.nodes else shard.nodes[number % len(shard.nodes)]

    def _forget_route(self, op: Op, node: str | None) -> None:
        """After a failure at `node`, forget the cached primary and shard of the operation.

        This applies only to sticky workers, which ignore failovers until an operation fails. A
        worker that `rotates` moves to the next node instead.
        """
        self._node_number += self._options.rotates
        # Called even if the result is not needed, because the call may refresh the topology.
        topology = self._database.topology()
        shard = self._shard(topology, op) if self._options.sticky else None
        if shard is not None and op.node is None and self._stale_primary(shard, op) is None:
            self._primaries.pop(shard.name, None)
        for key in self._options.keys_of(op)[:1] if self._owners else ():
            self._owners.pop(slot_of(key), None)

    # --- methods that a protocol plug-in overrides

    @staticmethod
    def parse_concern(text: str) -> WriteConcern | None:
        """Return the write concern for a value of --write-concern. Raises `UsageError`."""
        if text != "none":
            raise UsageError(f"--write-concern {text}: the target's client does not support it")
        return None

    def _new_client(self, node: str, readonly: bool) -> Client:
        """Return a client that is not open yet. Its `open` raises only `ConnectFailed`."""
        database = self._database
        address = database.env.address(node, seen_from=self._options.host)
        options = self._client_options(node, readonly)
        kind = database.clients[self._workload.name]
        return _GuardedClient(kind, address, options, self._options.bugs)

    def _client_options(self, node: str, readonly: bool) -> ClientOptions:
        database = self._database
        return ClientOptions(
            node=node,
            timeout_s=self._options.timeout_s,
            prefix=self._options.prefix,
            credentials=database.options.credentials,
            options=database.options.options,
            readonly=readonly,
            workload=self._workload.name,
            parameters=self._workload.parameters,
        )

    def _client_name(self) -> str:
        """Return the name of the client for error messages."""
        return f"{self._database.clients[self._workload.name].__name__}.invoke()"

    def _is_open(self, client: Client) -> bool:
        return True  # a client is discarded after any error

    def _is_bug(self, error: Exception) -> bool:
        """Return whether an exception that escaped from an operation is a programming error."""
        return True  # `_complete_after_error` has handled the errors of the database

    async def _complete_after_error(
        self, op: Op, node: str, client: Client, error: Exception
    ) -> Op:
        """Return the completion of an operation whose client raised an exception."""
        self._forget_route(op, node)
        if isinstance(client, _GuardedClient) and client.is_bug(error):
            await asyncio.sleep(BACKOFF_S)
            raise error
        definite = op.f in self._workload.reads or client.is_definite(error)
        await self._disconnect(node)
        await asyncio.sleep(BACKOFF_S)
        return op.completed("fail" if definite else "info", error=_describe_error(error), node=node)

    def _validate_completion(self, op: Op, done: Op) -> Op:
        """Return a completion as it will be stored.

        Raises `TypeError` if it is malformed; the interpreter records that as a crash of the
        client.
        """
        who = self._client_name()
        if not isinstance(done, Op) or done.type not in ("ok", "fail", "info"):
            raise TypeError(f'{who} must return op.completed("ok", ...), not {done!r:.40}')
        done = msgspec.structs.replace(done, process=op.process, f=op.f)
        if done.type != "ok":
            done.value = op.value
        try:
            done = msgspec.json.decode(encode(done), type=Op)  # tuples become lists
        except (TypeError, ValueError, msgspec.MsgspecError) as e:
            raise TypeError(f"{who} returned a result that cannot be stored as JSON: {e}") from e
        if done.type == "ok" and (expected := self._workload.malformed(op, done.value)):
            raise TypeError(f"{who} completed {op.f} with {done.value!r:.40}; expected {expected}")
        return done


def fail_unsent_operation(op: Op, error: ConnectFailed) -> Op:
    """Return the completion of an operation for which no connection could be opened."""
    text = wrong_reply(str(error)) if error.wrong_reply else f"connect: {error}"
    return op.completed("fail", error=text)


def _node_in_shard(node: str, shard: Shard, topology: Topology) -> str:
    """Map a node that the workload chose to a node of the shard that owns the keys.

    The workload does not know the shards. Raises `ConnectFailed` for a node that has left the
    cluster.
    """
    if len(topology.shards) == 1 or node in shard.nodes:
        return node
    everywhere = [each for other in topology.shards for each in other.nodes]
    if node not in everywhere:
        raise ConnectFailed(f"{node} belongs to no shard now")
    return shard.nodes[everywhere.index(node) % len(shard.nodes)]


def _describe_error(error: Exception) -> str:
    """Return the text to record for an exception.

    Unless it is a network error, the text includes the line in the user's code, because the cause
    may be a bug there.
    """
    if isinstance(error, TimeoutError):
        return "timeout"
    if isinstance(error, WrongReply):
        return wrong_reply(str(error)[:160])
    place = None if isinstance(error, OSError | EOFError) else users_code.locate_user_error(error)
    return " ".join((place or users_code.describe_exception(error)).split())[:160]


class _GuardedClient(Client):
    """Wraps a user's client, so that none of its errors can end or stall the run."""

    def __init__(
        self, kind: type[Client], address: Address, options: ClientOptions, bugs: ClientBugs
    ) -> None:
        super().__init__(address, options)
        self._kind, self._bugs = kind, bugs
        self._has_opened = False
        # A placeholder. `open` creates the user's client, so that errors of its constructor are
        # caught.
        self._inner = Client(address, options)

    async def open(self) -> None:
        try:
            with _convert_exit_to_error():
                self._inner = self._kind(self.address, self.options)
                async with asyncio.timeout(self.options.timeout_s):
                    await self._inner.open()
        except Exception as e:
            if is_bug := self.is_bug(e):
                self._bugs.report(e)
            await self.close()
            raise ConnectFailed(describe_crash(e)[:160] if is_bug else _describe_error(e)) from e
        except asyncio.CancelledError:
            await self.close()
            raise
        self._has_opened = True

    async def invoke(self, op: Op, /) -> Op:
        await asyncio.sleep(0)  # a client that never suspends would starve the nemesis
        # Copy the value: the client may mutate it, but the history and the generator share it.
        with _convert_exit_to_error():
            return await self._inner.invoke(copy.deepcopy(op))

    async def close(self) -> None:
        try:
            with _convert_exit_to_error():
                async with asyncio.timeout(self.options.timeout_s):
                    await self._inner.close()
        except Exception as e:
            # After a failed `open`, the attributes that `close` uses may not exist.
            if self._has_opened and self.is_bug(e):
                self._bugs.report(e)

    def is_bug(self, error: Exception) -> bool:
        """Return whether an exception is a programming error that the client has not declared.

        An `is_definite` that accepts any exception, as before a commit, declares none.
        """
        if not is_programming_error(error, self._inner):
            return False
        return not self._declares(error) or self._declares(Exception())

    def _declares(self, error: Exception) -> bool:
        try:
            return self.is_definite(error)
        except Exception:  # it may expect the attributes of a library's exceptions
            return False

    def is_definite(self, error: Exception, /) -> bool:
        # An async method would return a coroutine, which is truthy, so every error would count as
        # definite.
        if inspect.iscoroutinefunction(self._inner.is_definite):
            raise TypeError(f"{self._kind.__name__}.is_definite() must not be async")
        return not isinstance(error, TimeoutError | WrongReply) and self._inner.is_definite(error)


@contextlib.contextmanager
def _convert_exit_to_error() -> Iterator[None]:
    """Turn `SystemExit` and a stray `CancelledError` into ordinary errors."""
    try:
        yield
    except (SystemExit, asyncio.CancelledError) as e:
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            raise
        raise RuntimeError(f"the client raised {type(e).__name__}") from e
