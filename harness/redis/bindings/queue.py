"""Redis commands for the workload `queue`: lists with blocking pops.

BLMOVE puts its element into a second list, which is also read at the end. Otherwise a server could
lose the element and still reply correctly to every pop.

Some pops use a queue before its first push, so that several clients block on it. Only the server
knows for certain which client blocked first, so the operation `waiting` polls CLIENT LIST. To be
recognizable there, each client uses the index of its operation as its name.
"""

import asyncio
import re
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any

import redis.exceptions as rx

from harness.checkers.durability.ledger import Effect
from harness.checkers.verdict import Checker
from harness.errors import UsageError
from harness.generators import Generator, phases
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.values.exchanges import UNRECORDED, Exchange, argument_and_result
from harness.history.values.keyed_values import key_of, payload_of
from harness.history.values.routine_failures import EXEC_ABORT, LOST_RACE
from harness.redis.bindings import log_claims
from harness.redis.bindings.write_variants import describe_write
from harness.redis.checkers.blocking_order import BlockedClientOrder
from harness.redis.checkers.joint_order import LinearizableWithHolders
from harness.redis.checkers.pending_elements import HeldElements, resolve_indeterminate_pops
from harness.redis.client import (
    Form,
    RedisConnection,
    WrongReply,
    replies,
    unwatched_transaction,
    with_role,
)
from harness.redis.client.support import missing_on
from harness.redis.command_table import SERVER_TIMER_S
from harness.redis.requirements import TRANSACTION, UsesCommands
from harness.workloads.base import WorkloadOptions, final_reads, results_by_variant
from harness.workloads.keyed import element_of
from harness.workloads.queue import POPS_PERCENT, PushesAndPops, Queue, linearizable

POP_TIMEOUT_S = 0.2
MOVED = "the list of BLMOVE"  # The name of BLMOVE's destination list in messages.
POLL_PERCENT = 8  # The percentage of the operations that poll CLIENT LIST for blocked clients.
ABORTED = EXEC_ABORT  # Names the way of pushing in a transaction that an invalid command aborts.
# The ways to push an element, used in turn. Each must wake blocked clients.
PUSHES = (
    "RPUSH",
    "EXEC",
    "RPUSH",
    "EVAL",
    "RPUSH",
    "LMOVE",
    "RPUSH",
    "EXEC",
    "LMOVE",
    "EVAL",
    ABORTED,
)
# The command for a queue's first push. RENAMENX succeeds only if the queue does not exist yet.
FIRST_PUSH = "RENAMENX"
# The variants of pushes that move the element from a temporary list.
VIA_TEMPORARY_LIST = frozenset({"LMOVE", FIRST_PUSH})
# The client abandons one in this many blocking pops, but only with commands such as BLMOVE, after
# which the server still has the popped element.
ABANDON_EVERY = 8
ABANDON_AFTER_S = 0.1
WRONG_TYPE_EVERY = 4  # one in this many BLMOVEs has a target of the wrong type
LISTING_CLIENTS = "CLIENT|LIST CLIENT|SETNAME"
COMMON_OPTIONAL_COMMANDS = {  # of queues and streams
    "pushes in transactions": TRANSACTION,
    "pushes in scripts": "EVAL",
    "the order in which blocked clients are served": LISTING_CLIENTS,
}


class RedisQueue(Queue, UsesCommands):
    """Runs `queue` on Redis lists, and pops with BLPOP, BLMOVE and BLMPOP where they are available.

    It also checks that the destination of BLMOVE has exactly the moved elements, in order, and that
    blocked clients are served in the order in which they blocked.
    """

    reads = Queue.reads | {"kept", "waiting"}
    forms: Mapping[str, Form] = {"EXEC": "exec", ABORTED: "exec", "EVAL": "plain-script"}
    append_action = "RPUSH"
    required_commands = "RPUSH LRANGE LPOP"
    optional_commands: Mapping[str, str] = {
        **COMMON_OPTIONAL_COMMANDS,
        "blocking pops": "BLPOP",
        "pops by BLMOVE": "BLMOVE SET COMMAND|INFO",
        "pops by BLMPOP": "BLMPOP COMMAND|INFO",
        **{f"pushes by {name}": name for name in ("LMOVE", FIRST_PUSH)},
    }
    commands_by_kind = {
        "EXEC": TRANSACTION,
        ABORTED: TRANSACTION,
        "EVAL": "EVAL",
        "LMOVE": "LMOVE",
        FIRST_PUSH: FIRST_PUSH,
        "BLMOVE": "SET",
    }

    def __init__(self, options: WorkloadOptions) -> None:
        super().__init__(options)
        if self.weaker_promise:
            raise UsageError(
                f"the Redis client checks only FIFO queues: remove the promise "
                f"{self.weaker_promise}, or use a driver instead of the protocol redis"
            )
        self._values = options.values
        self._other_keys: dict[str, None] = {}
        self._pops = ["BLPOP"]
        self._pushes: tuple[str, ...] = PUSHES
        self._can_list_clients = False
        self._client_name_prefix = f"{options.prefix}op"  # followed by the operation's index
        # Matches the CLIENT LIST line of a blocked client (flag `b`), and captures its operation's
        # index.
        self._blocked_client_pattern = re.compile(
            rf" name={re.escape(self._client_name_prefix)}(\d+) [^\n]*? flags=\w*b"
        )

    async def prepare(self, connection: RedisConnection) -> None:
        """Detect the available commands, and choose the variants of pushes and pops.

        With a write concern, pops must not block: Redis counts a blocked pop as a write of the
        client that pushed, so WAIT does not cover it.
        """
        known = [name for name in ("BLMOVE", "BLMPOP") if await has_command(connection, name)]
        # The server is older than Redis 6.2 and so lacks LMOVE too, or COMMAND is not permitted.
        if "BLMOVE" not in known:
            self._pushes = tuple("RPUSH" if how == "LMOVE" else how for how in PUSHES)
        if not self._blocks():
            self._pops = ["LPOP"]
            return
        self._pops += known
        await self._probe_client_list(connection)

    def _blocks(self) -> bool:
        """Return whether pops wait for an element."""
        return self.options.concern is None and self.has("BLPOP")

    def intended_wait_s(self, op: Op, /) -> float:
        """Pops block, and so does the operation `next` of a stream."""
        blocks = op.f == "next" or (op.f == "pop" and self._blocks())
        return POP_TIMEOUT_S + SERVER_TIMER_S if blocks else 0.0

    async def _probe_client_list(self, connection: RedisConnection) -> None:
        """Detect whether CLIENT LIST is available."""
        if not self.has(LISTING_CLIENTS):
            return
        try:
            self._can_list_clients = isinstance(await connection.call("CLIENT", "LIST"), str)
        except rx.ResponseError:
            self._can_list_clients = False

    def generator(self) -> Generator:
        return self._pushes_and_pops(self._pushes, first=FIRST_PUSH)

    def _pushes_and_pops(self, pushes: tuple[str, ...], first: str | None = None) -> Generator:
        generator = PushesAndPops(
            self.options.reads_or(POPS_PERCENT),
            ways=self.ways(),
            elements=self._elements_per_queue,
            pushes=pushes,
            first=first,
            looks_percent=POLL_PERCENT if self._can_list_clients else 0,
        )
        return self.supported(generator)

    def ways(self) -> tuple[str, ...]:
        """Return the names of the ways to pop an element, such as BLPOP or BLMOVE."""
        return tuple(self._pops)

    def final(self) -> Generator | None:
        reads = super().final()
        if reads is None or self.options.exposes:
            return reads
        return phases(reads, final_reads(sorted(self.used), f="kept"))

    def holder(self, way: str) -> str | None:
        """Describe where the server keeps an element popped by the command `way`; None if
        nowhere."""
        return MOVED if way == "BLMOVE" else None

    def protocol_claims(self) -> dict[str, Checker]:
        of_queues = linearizable(partial(resolve_indeterminate_pops, holder=self.holder))
        return {
            "linearizable": LinearizableWithHolders(of_queues, self.holder),
            "kept": HeldElements(self.holder),
            "served": BlockedClientOrder(round(POP_TIMEOUT_S * 1000) if self._blocks() else 0),
            **log_claims(self, self.options),
        }

    def keys_of(self, op: Op) -> list[str]:
        """Return the queue, and the list that BLMOVE moves elements to."""
        name = self._queue_key(key_of(op))
        return [name, f"{name}taken"]

    def other_keys(self) -> Iterable[str]:
        return self._other_keys

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        f, how = pair.invoke.f, pair.invoke.how
        if f == "push":
            element, length = argument_and_result(pair)
            if how in VIA_TEMPORARY_LIST:
                return [
                    Exchange(f"RPUSH tmp {element}"),
                    Exchange(f"{how} tmp {key}", length or element),
                ]
            return [describe_write(how, f"RPUSH {key} {element}", length)]
        if f == "kept":
            moved = pair.value[1][0][1] if pair.type == "ok" else UNRECORDED
            return [Exchange(f"LRANGE {key}taken 0 -1", moved)]
        if f == "waiting":  # the history has only the blocked operations
            return [Exchange("CLIENT LIST")]
        commands = {"pop": f"{how or self._pops[0]} {key}", "read": f"LRANGE {key} 0 -1"}
        return [Exchange(commands[f], payload_of(pair))] if f in commands else []

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        name, destination = self.keys_of(op)
        if op.f == "waiting":
            return op.completed("ok", value=[key, await self._blocked_operations(connection)])
        if op.f == "push":
            if op.how in VIA_TEMPORARY_LIST:
                return await self._push_via_temporary_list(connection, op, name)
            reply = await self._add(connection, op, ("RPUSH", name, self._values.stored(value)))
            length = replies.integer("RPUSH", reply, least=1)
            return op.completed("ok", value=[key, [value, length]])
        if op.f == "pop":
            popped = await self._pop(connection, op, name, destination)
            return op.completed("ok", value=[key, popped])
        source = destination if op.f == "kept" else name
        reply, role = await with_role(connection, "LRANGE", source, 0, -1)
        seen: list[Any] = self._values.numbers("LRANGE", reply)
        if op.f == "kept":
            seen = [[MOVED, seen]]
        return op.completed("ok", value=[key, seen], role=role)

    # --- pushes

    async def _add(self, connection: RedisConnection, op: Op, command: Sequence[Any]) -> Any:
        """Add an element directly, in MULTI or in a script, and return the command's reply."""
        if op.how in ("EXEC", ABORTED):
            # A command without its element has the wrong arity, which makes Redis abort the
            # transaction.
            invalid_commands = [command[:2]] if op.how == ABORTED else []
            (reply, *_), _ = await unwatched_transaction(connection, command, *invalid_commands)
            return reply
        if op.how == "EVAL":
            arguments = ", ".join(f"ARGV[{i + 1}]" for i in range(len(command) - 2))
            script = f"return redis.call('{command[0]}', KEYS[1], {arguments})"
            return await connection.call("EVAL", script, 1, *command[1:])
        return await connection.call(*command)

    async def _push_via_temporary_list(self, connection: RedisConnection, op: Op, name: str) -> Op:
        """Push an element to a temporary list, then move it to the queue by LMOVE or RENAMENX."""
        key, value = op.value
        temporary = self._temporary_list(name, value)
        move = (
            ("LMOVE", temporary, name, "LEFT", "RIGHT")
            if op.how == "LMOVE"
            else (FIRST_PUSH, temporary, name)
        )
        self._other_keys[temporary] = None
        results = await connection.calls(("RPUSH", temporary, self._values.stored(value)), move)
        if isinstance(results[1], rx.AskError) and not isinstance(results[0], Exception):
            # Following the ASK redirection would repeat the RPUSH and duplicate the element.
            raise rx.TryAgainError(
                "RPUSH succeeded, but the next command was redirected because the key's slot is "
                f"migrating: {results[1]}"
            )
        for reply in results:
            if isinstance(reply, Exception):
                raise reply
        if op.how == "LMOVE":
            if self._values.number("LMOVE", results[1]) != value:
                raise WrongReply(
                    "LMOVE", results[1], f"{value}, the only element of the source list"
                )
            return op.completed("ok", value=[key, value])
        if not replies.integer(FIRST_PUSH, results[1], least=0, most=1):
            return op.completed("fail", error=LOST_RACE)
        return op.completed("ok", value=[key, [value, 1]])

    @staticmethod
    def _temporary_list(name: str, element: int) -> str:
        return f"{name}from{element}"

    # --- pops

    async def _call_blocking(self, connection: RedisConnection, op: Op, *command: Any) -> Any:
        """Send a blocking command under a client name that identifies its operation in CLIENT LIST.

        Some clients time out early, but only with commands such as BLMOVE, after which the server
        still has the element.
        """
        abandons = op.index % ABANDON_EVERY == 0 and self.holder(op.how or "") is not None
        async with asyncio.timeout(
            ABANDON_AFTER_S if abandons and self._can_list_clients else None
        ):
            if not self._can_list_clients:
                return await connection.call(*command)
            set_name = "CLIENT", "SETNAME", f"{self._client_name_prefix}{op.index}"
            _, reply = await connection.calls(set_name, command)
        if isinstance(reply, Exception):
            raise reply
        return reply

    async def _blocked_operations(self, connection: RedisConnection) -> list[int]:
        """Return the indices of the operations whose clients the server lists as blocked."""
        reply = await connection.call("CLIENT", "LIST")
        if not isinstance(reply, str):
            raise WrongReply("CLIENT LIST", reply, "a string")
        return sorted(map(int, self._blocked_client_pattern.findall(reply)))

    async def _pop(
        self, connection: RedisConnection, op: Op, name: str, destination: str
    ) -> int | None:
        """Pop the first element, or return None on a timeout.

        To cover more of the server, some pops also name a list that never exists, and some BLMOVEs
        have a destination of the wrong type.
        """
        command = op.how or self._pops[0]
        if command == "BLMOVE":
            if op.index % WRONG_TYPE_EVERY == 1:
                destination = f"{name}text"
                self._other_keys[destination] = None
                replies.ok("SET", await connection.call("SET", destination, "no list"))
            move = command, name, destination, "LEFT", "RIGHT", POP_TIMEOUT_S
            return self._values.number(command, await self._call_blocking(connection, op, *move))
        if command == "LPOP":
            return self._values.number(command, await connection.call(command, name))
        names = keys_to_block_on(op, name)
        if command == "BLMPOP":
            arguments: Sequence[Any] = (POP_TIMEOUT_S, len(names), *names, "LEFT")
        else:
            arguments = (*names, POP_TIMEOUT_S)
        popped = await self._call_blocking(connection, op, command, *arguments)
        if popped is None:
            return None
        popped_key, element = replies.array(command, popped, length=2)
        if popped_key != name:
            raise WrongReply(command, popped, f"an element of {name}")
        if command == "BLMPOP":
            (element,) = replies.array(command, element, length=1)
        return self._values.number(command, element)

    def had_effect(self, recorded: Recorded) -> Mapping[str, int]:
        """Return how many elements each pop command returned."""
        return results_by_variant(recorded, "pop")

    def effects(self, op: Op) -> list[Effect]:
        """Return the write commands that an operation leaves in the transaction log."""
        if op.f == "push" and op.how in VIA_TEMPORARY_LIST:
            name = self._queue_key(key_of(op))
            return [(op.how or "", self._temporary_list(name, element_of(op)), name)]
        return super().effects(op)

    def shown(self, op: Op) -> list[Effect]:
        """Return the logged write commands whose results an operation observed."""
        return [effect for effect in super().shown(op) if not self._may_be_moved(int(effect[2]))]

    def _may_be_moved(self, element: int) -> bool:
        """Return whether an element may have been pushed through a temporary list."""
        first = element % self._elements_per_queue == 0
        return element >= 0 and (first or PUSHES[element % len(PUSHES)] in VIA_TEMPORARY_LIST)


def keys_to_block_on(op: Op, name: str) -> list[str]:
    """Return the keys for a blocking pop: the queue, alone or before or after a missing key."""
    missing_key = f"{name}never"
    return [[name], [missing_key, name], [name, missing_key]][op.index % 3]


async def has_command(connection: RedisConnection, command: str) -> bool:
    """Return whether COMMAND INFO lists a command that may be sent."""
    if command in missing_on(connection):
        return False
    try:
        return any(await connection.call("COMMAND", "INFO", command) or ())
    except rx.ResponseError:  # COMMAND is not permitted
        return False
