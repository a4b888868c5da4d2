"""Use lists as queues: push unique elements, and remove them with blocking pops.

A wrong order is seen only when elements are popped, so a new queue begins after a few of them
(`ELEMENTS_A_KEY`). An element that BLMOVE takes is in another list then, which is read in the end,
too: a server that lost it on the way would else have answered every pop rightly.

Some pops use a queue before its first element is there, so that several clients wait for it. Who of
them came first is known for certain only from the server: it is asked now and then who waits. For
that each client bears the number of its operation as its name.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.datatypes.blocking_order import ServedInTurn
from harness.checkers.datatypes.pending_elements import KeptElements, settled
from harness.checkers.datatypes.queue import QueueAccounting
from harness.checkers.linearizability import Budget, Linearizable
from harness.checkers.verdict import Checker
from harness.db import Disturbance
from harness.generators import Context, Generator, On, Once, Step, invocation, phases
from harness.history.operations import Op
from harness.history.recorded import Recorded
from harness.models.list_queue import ListQueue
from harness.redis.client import (
    Form,
    RedisConnection,
    WrongReply,
    replies,
    whole_transaction,
    with_role,
)
from harness.workloads.base import WorkloadOptions, effects_by_way, final_reads, log_claims

ELEMENTS_A_KEY = 50  # in a longer queue, a wrong order of pushes would be noticed very late
POPS_PERCENT = 50
POP_TIMEOUT_S = 0.2
LAST_PUSHES = 5  # after the faults
SEARCH_BYTES = 1 << 28
MOVED = "the list of BLMOVE"  # who has what it moved
PLACES = (1, 0, 0, -1, -1)  # of the queues of pops, from the newest one that has elements
LOOKS_PERCENT = 8  # of the operations ask who waits
ABORTED = "EXECABORT"  # a transaction with a push, which must not happen, and a wrong command
# How elements get into a queue, in turn: each way must wake those who wait.
PUSHES = ("RPUSH", "EXEC", "RPUSH", "EVAL", "RPUSH", "LMOVE",
          "RPUSH", "EXEC", "LMOVE", "EVAL", ABORTED)  # fmt: skip
FIRST = "RENAMENX"  # how the first one does, as it needs a key that does not exist
FROM_ELSEWHERE = frozenset({"LMOVE", FIRST})  # from a list of its own
LEAVES_EVERY = 8  # operations: one that waits, and whose element the server keeps, is given up
LEAVES_S = 0.1  # so soon
REFUSED_EVERY = 4  # operations: BLMOVE gets a target of a wrong type


class PushesAndPops(msgspec.Struct, frozen=True):
    """Pushes to the newest queue, in one way after the other, and pops from queues around it, in
    one of some `ways`. `elements`: of each queue. `first`: how its first one is pushed.
    `looks_percent`: the share of the questions who waits."""

    pops_percent: int
    count: int = 0
    ways: tuple[str, ...] = ("BLPOP",)
    elements: int = ELEMENTS_A_KEY
    pushes: tuple[str, ...] = PUSHES
    first: str | None = None
    looks_percent: int = 0

    def next(self, ctx: Context, /) -> Step:
        key = self.count // self.elements
        if self.looks_percent and ctx.rng.randrange(100) < self.looks_percent:
            return invocation(ctx, "waiting", [key, None]), self
        if ctx.rng.randrange(100) < self.pops_percent:
            near = max(0, key + ctx.rng.choice(PLACES))
            return invocation(ctx, "pop", [near, None], how=ctx.rng.choice(self.ways)), self
        how = self.pushes[self.count % len(self.pushes)]
        if self.first is not None and self.count % self.elements == 0:
            how = self.first
        push = invocation(ctx, "push", [key, self.count], how=how)
        return push, replace(self, count=self.count + 1)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Queue:
    """Claims: pushes, pops and reads are linearizable; every acknowledged element is popped exactly
    once, first in, first out, or left in the queue at the end; what BLMOVE moved to another list is
    there, once and in order, and nothing else is; who has waited longest is served first. Pops use
    all commands that the server has of BLPOP, BLMOVE and BLMPOP."""

    name = "queue"
    depends_on: frozenset[Disturbance] = frozenset()
    reads = frozenset({"read", "kept", "waiting"})
    blind: frozenset[str] = frozenset({"pop"})
    protected: frozenset[str] = frozenset({"queue"})
    forms: Mapping[str, Form] = {"EXEC": "exec", ABORTED: "exec", "EVAL": "plain-script"}
    minimum: Mapping[str, int] = {"push": 20, "pop": 10}

    def __init__(self, options: WorkloadOptions) -> None:
        self._options = options
        self._values = options.values
        self._elements = self._values.at_most(ELEMENTS_A_KEY)
        self._used: dict[int, None] = {}
        self._others: dict[str, None] = {}
        self._pops = ["BLPOP"]
        self._pushes: tuple[str, ...] = PUSHES
        self._looks = False
        self._name_of = f"{options.prefix}op"  # a client, before the number of its operation
        self._waiting = re.compile(rf" name={re.escape(self._name_of)}(\d+) [^\n]*? flags=\w*b")

    async def prepare(self, connection: RedisConnection) -> None:
        """Ask which commands there are. WAIT says nothing of a pop that had to wait for a push:
        Redis counts it as a write of the client that pushed."""
        known = [name for name in ("BLMOVE", "BLMPOP") if await has_command(connection, name)]
        if "BLMOVE" not in known:  # before Redis 6.2; or the user may not ask
            self._pushes = tuple("RPUSH" if how == "LMOVE" else how for how in PUSHES)
        if self._options.concern is not None:
            self._pops = ["LPOP"]
            return
        self._pops += known
        await self._prepare_looks(connection)

    async def _prepare_looks(self, connection: RedisConnection) -> None:
        """Find out whether the server tells who waits."""
        try:
            self._looks = isinstance(await connection.call("CLIENT", "LIST"), str)
        except rx.ResponseError:
            self._looks = False

    def generator(self) -> Generator:
        return self._pushes_and_pops(self._pushes, first=FIRST)

    def _pushes_and_pops(self, pushes: tuple[str, ...], first: str | None = None) -> Generator:
        return PushesAndPops(
            self._options.reads_or(POPS_PERCENT),
            ways=self.ways(),
            elements=self._elements,
            pushes=pushes,
            first=first,
            looks_percent=LOOKS_PERCENT if self._looks else 0,
        )

    def ways(self) -> tuple[str, ...]:
        """Return the ways to pop an element."""
        return tuple(self._pops)

    def final(self) -> Generator | None:
        """Push some more elements, so that what nodes hold can be compared, and read the rest."""
        last = max(self._used, default=0)
        self._used.setdefault(last)
        pushes = [Once("push", [last, -1 - i]) for i in range(LAST_PUSHES)]
        keys = sorted(self._used)
        kept = [] if self._options.exposes else [final_reads(keys, f="kept")]
        return phases(On(1, phases(*pushes)), final_reads(keys), *kept)

    def holder(self, way: str) -> str | None:
        """Return who has an element after it was popped in this way, None if the server has it no
        more."""
        return MOVED if way == "BLMOVE" else None

    def claims(self) -> dict[str, Checker]:
        return {
            "queue": QueueAccounting(),
            # What one search of a long queue in disorder takes; the other claim judges that, too.
            "linearizable": Linearizable(
                ListQueue(),
                budget=Budget(bytes=SEARCH_BYTES),
                operations=partial(settled, holder=self.holder),
            ),
            "kept": KeptElements(self.holder),
            "served": ServedInTurn(0 if self._options.concern else round(POP_TIMEOUT_S * 1000)),
            **log_claims(self, self._options),
        }

    def _name(self, key: int) -> str:
        return f"{self._options.prefix}{{q{key}}}"

    def keys_of(self, op: Op) -> list[str]:
        """Return the queue, and the list that BLMOVE moves elements to."""
        name = self._name(op.value[0])
        return [name, f"{name}taken"]

    def other_keys(self) -> Iterable[str]:
        return self._others

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        name, taken = self.keys_of(op)
        self._used.setdefault(key)
        if op.f == "waiting":
            return op.completed("ok", value=[key, await self._who_waits(connection)])
        if op.f == "push":
            if op.how in FROM_ELSEWHERE:
                return await self._push_from_elsewhere(connection, op, name)
            reply = await self._add(connection, op, ("RPUSH", name, self._values.stored(value)))
            length = replies.integer("RPUSH", reply, least=1)
            return op.completed("ok", value=[key, [value, length]])
        if op.f == "pop":
            popped = await self._pop(connection, op, name, taken)
            return op.completed("ok", value=[key, popped])
        asked = taken if op.f == "kept" else name
        reply, role = await with_role(connection, "LRANGE", asked, 0, -1)
        seen: list[Any] = self._values.numbers("LRANGE", reply)
        if op.f == "kept":
            seen = [[MOVED, seen]]
        return op.completed("ok", value=[key, seen], role=role)

    # --- pushes

    async def _add(self, connection: RedisConnection, op: Op, command: Sequence[Any]) -> Any:
        """Send a command that adds an element, alone, in a transaction or by a script, and return
        its reply."""
        if op.how in ("EXEC", ABORTED):
            wrong = [command[:2]] if op.how == ABORTED else []
            (reply, *_), _ = await whole_transaction(connection, command, *wrong)
            return reply
        if op.how == "EVAL":
            given = ", ".join(f"ARGV[{i + 1}]" for i in range(len(command) - 2))
            script = f"return redis.call('{command[0]}', KEYS[1], {given})"
            return await connection.call("EVAL", script, 1, *command[1:])
        return await connection.call(*command)

    async def _push_from_elsewhere(self, connection: RedisConnection, op: Op, name: str) -> Op:
        """Push an element to a list of its own, and bring that one, or its element, here."""
        key, value = op.value
        alone = self._alone(name, value)
        move = (
            ("LMOVE", alone, name, "LEFT", "RIGHT") if op.how == "LMOVE" else (FIRST, alone, name)
        )
        self._others[alone] = None
        found = await connection.calls(("RPUSH", alone, self._values.stored(value)), move)
        if isinstance(found[1], rx.AskError) and not isinstance(found[0], Exception):
            # A client that followed the redirection would have the element twice in its list.
            raise rx.TryAgainError(
                "RPUSH succeeded, but the next command was redirected because the key's slot is "
                f"migrating: {found[1]}"
            )
        for reply in found:
            if isinstance(reply, Exception):
                raise reply
        if op.how == "LMOVE":
            if self._values.number("LMOVE", found[1]) != value:
                raise WrongReply("LMOVE", found[1], f"{value}, the only element of the source list")
            return op.completed("ok", value=[key, value])
        if not replies.integer(FIRST, found[1], least=0, most=1):
            return op.completed("fail", error="another element was there first")
        return op.completed("ok", value=[key, [value, 1]])

    @staticmethod
    def _alone(name: str, element: int) -> str:
        return f"{name}from{element}"

    # --- pops

    async def _wait(self, connection: RedisConnection, op: Op, *command: Any) -> Any:
        """Return the reply to a command that may wait, sent under the name by which `_who_waits`
        finds it. Some clients leave soon, but only where the server keeps what they took."""
        leaves = op.index % LEAVES_EVERY == 0 and self.holder(op.how or "") is not None
        async with asyncio.timeout(LEAVES_S if leaves and self._looks else None):
            if not self._looks:
                return await connection.call(*command)
            named = "CLIENT", "SETNAME", f"{self._name_of}{op.index}"
            _, reply = await connection.calls(named, command)
        if isinstance(reply, Exception):
            raise reply
        return reply

    async def _who_waits(self, connection: RedisConnection) -> list[int]:
        """Return the operations, by their positions in the history, whose clients the server says
        to wait."""
        reply = await connection.call("CLIENT", "LIST")
        if not isinstance(reply, str):
            raise WrongReply("CLIENT LIST", reply, "a string")
        return sorted(map(int, self._waiting.findall(reply)))

    async def _pop(self, connection: RedisConnection, op: Op, name: str, taken: str) -> int | None:
        """Return the first element, None if there is none for a while. Some pops also ask for a
        list that never exists, and BLMOVE sometimes has a target of a wrong type."""
        command = op.how or self._pops[0]
        if command == "BLMOVE":
            if op.index % REFUSED_EVERY == 1:
                taken = f"{name}text"
                self._others[taken] = None
                replies.ok("SET", await connection.call("SET", taken, "no list"))
            move = command, name, taken, "LEFT", "RIGHT", POP_TIMEOUT_S
            return self._values.number(command, await self._wait(connection, op, *move))
        if command == "LPOP":
            return self._values.number(command, await connection.call(command, name))
        names = one_of_several(op, name)
        if command == "BLMPOP":
            asked: Sequence[Any] = (POP_TIMEOUT_S, len(names), *names, "LEFT")
        else:
            asked = (*names, POP_TIMEOUT_S)
        popped = await self._wait(connection, op, command, *asked)
        if popped is None:
            return None
        of, element = replies.array(command, popped, length=2)
        if of != name:
            raise WrongReply(command, popped, f"an element of {name}")
        if command == "BLMPOP":
            (element,) = replies.array(command, element, length=1)
        return self._values.number(command, element)

    def had_effect(self, recorded: Recorded) -> Mapping[str, int]:
        """Return how often each command popped an element."""
        return effects_by_way(recorded, "pop")

    def wrote(self, op: Op) -> bool:
        return op.f == "push" or (op.f == "pop" and op.value[1] is not None)

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        if op.f != "push":
            return []
        key, value = op.value
        element, name = value[0] if isinstance(value, list) else value, self._name(key)
        if op.how in FROM_ELSEWHERE:
            return [(op.how or "", self._alone(name, element), name)]
        return [("RPUSH", name, str(element))]

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        key, value = op.value
        seen = value if op.f == "read" else [value] if op.f == "pop" and value is not None else []
        return [("RPUSH", self._name(key), str(v)) for v in seen if not self._may_be_moved(v)]

    def _may_be_moved(self, element: int) -> bool:
        """Return whether an element may have got into its queue from elsewhere."""
        first = element % self._elements == 0
        return element >= 0 and (first or PUSHES[element % len(PUSHES)] in FROM_ELSEWHERE)


def one_of_several(op: Op, name: str) -> list[str]:
    """Return the keys that an operation waits for: its queue, and for two of three operations also
    a key that never exists, before or after it."""
    never = f"{name}never"
    return [[name], [never, name], [name, never]][op.index % 3]


async def has_command(connection: RedisConnection, command: str) -> bool:
    """Return whether a server says that it has a command."""
    try:
        return any(await connection.call("COMMAND", "INFO", command) or ())
    except rx.ResponseError:  # the user may not ask
        return False
