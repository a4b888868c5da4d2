"""Plays the steps of a dialogue on connections, and notes when each was sent and answered.

It never judges, and never gives up because of a reply: a line that breaks is left out from there
on, and one that is silent is waited for no longer. What the others then hear is worth most.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.history.dialogues import (
    ANSWER,
    ELSEWHERE,
    HANG_UP,
    KEYS,
    MOVE,
    PAUSE,
    REFUSED,
    REPLICA,
    STRANGER,
    Heard,
    Step,
)
from harness.redis.client import DEFINITE_CODES, ConnectFailed, Lender, RedisConnection, error_code
from harness.topology import Shard

REFUSALS: Final = DEFINITE_CODES["command"] - {"WRONGTYPE", "NOSCRIPT", "EXECABORT"}
# Other errors that say so: a script has named a key of another shard; a command was renamed.
REFUSING: Final = ("non local key", "unknown command")
DOWN: Final = "The cluster is down"
PATIENCE_S: Final = 0.7  # for a reply
LOOK_S: Final = 0.02  # between two looks at who the primary is
LONGEST_S: Final = 3.0  # of a dialogue
_BROKEN: Final = (rx.RedisError, OSError, EOFError)


class Line:
    """A connection of a dialogue. `waiting`: the steps that have no reply yet. `is_silent`: a reply
    did not come in time. `is_spoilt`: it has broken, or something was refused on it.
    `is_down`: for want of a primary."""

    def __init__(self, node: str, connection: RedisConnection, *, readonly: bool) -> None:
        self.node = node
        self.connection = connection
        self.readonly = readonly
        self.waiting: deque[int] = deque()
        self.reading: asyncio.Task[None] | None = None
        self.is_silent = self.is_spoilt = self.is_broken = self.is_down = False


class Player:
    """Plays one dialogue. `heard`: for each step. `nodes`: by line. `error`: the last that a line
    has met. `outlived`: see `Transcript`. `began`: by the clock of the event loop."""

    def __init__(
        self, lender: Lender, names: Mapping[str, str], encode: Callable[[Any], bytes], turn: int
    ) -> None:
        """`names`: those of the keys on the server, first one of the slot. `encode`: returns the
        bytes of a word. `turn`: which node a line to another one than the primary leads to."""
        self.heard: list[Heard | None] = []
        self.nodes: dict[str, str] = {}
        self.error = "nothing was answered"
        self.outlived: int | None = None
        self._lender = lender
        self._names = names
        self._short = {name.encode().decode("latin-1"): short for short, name in names.items()}
        self._encode = encode
        self._turn = turn
        self._lines: dict[str, Line | None] = {}
        self._time = asyncio.get_running_loop().time
        self.began = self._time()

    @property
    def passed(self) -> float:
        """The µs since it began."""
        return (self._time() - self.began) * 1e6

    async def play(self, steps: Sequence[Step]) -> None:
        """Play steps, for `LONGEST_S` at most."""
        self.heard = [None] * len(steps)
        completed = False
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LONGEST_S):
                    await self._play(steps)
                completed = True
        finally:
            await self._hang_up(completed=completed)

    async def _play(self, steps: Sequence[Step]) -> None:
        first = 0  # of the steps that go in one piece
        for at, step in enumerate(steps):
            if not step.then_ms and [s.line for s in steps[at + 1 : at + 2]] == [step.line]:
                continue
            if step.line == MOVE:
                await self._await_move(step.then_ms / 1000)
            elif step.line == PAUSE:
                await self._rest(step.then_ms, list(self._lines.values()))
            elif step.name == HANG_UP:
                await self._leave(step.line, at)
                await self._rest(step.then_ms, [])
            else:
                line = await self._line(step.line)
                if line is not None:
                    await self._send(line, steps, range(first, at + 1))
                await self._rest(step.then_ms, [line])
            first = at + 1
        await self._rest(ANSWER, list(self._lines.values()))

    # --- who is the primary

    def _shard(self) -> Shard | None:
        return self._lender.topology().of_keys([next(iter(self._names.values()))])

    def _primary(self) -> str | None:
        shard = self._shard()
        return None if shard is None else shard.primary

    async def _await_move(self, most_s: float) -> None:
        before, until = self._primary(), self._time() + most_s
        while self._primary() in (before, None) and self._time() < until:  # noqa: ASYNC110
            await asyncio.sleep(LOOK_S)

    def _node_of(self, name: str) -> str | None:
        """Return the node that a new line leads to."""
        shard = self._shard()
        if shard is None or name not in (REPLICA, STRANGER):
            return None if shard is None else shard.primary
        shards = [shard] if name == REPLICA else self._lender.topology().shards
        others = [node for its in shards for node in its.nodes if node != shard.primary]
        others += [its.primary for its in shards if its.primary in others]  # they execute scripts
        return others[self._turn % len(others)] if others else None

    # --- lines

    async def _line(self, name: str) -> Line | None:
        """Return a line; None if it is broken, or there is none."""
        if name not in self._lines:
            self._lines[name] = None
            node, readonly = self._node_of(name), name == REPLICA
            try:
                if node is None:
                    raise ConnectFailed("no node claims to be the primary")
                connection = await self._lender.lend(node, readonly=readonly)
            except ConnectFailed as e:
                self.error = f"connect: {e}"
                return None
            self._lines[name], self.nodes[name] = Line(node, connection, readonly=readonly), node
        line = self._lines[name]
        return None if line is None or line.is_broken else line

    async def _leave(self, name: str, at: int) -> None:
        """Close a line, whatever it waits for."""
        line, self._lines[name] = self._lines.get(name), None
        if line is not None:
            await _stop_reading(line)
            await line.connection.close()
            self.heard[at] = Heard(math.ceil(self.passed))

    async def _send(self, line: Line, steps: Sequence[Step], which: range) -> None:
        for at in which:
            self.heard[at] = Heard(math.floor(self.passed))
        line.waiting += which
        try:
            await line.connection.send(*(self._command(steps[at]) for at in which))
        except _BROKEN as e:
            self._broke(line, e)
            return
        if line.reading is None or line.reading.done():
            line.reading = asyncio.create_task(self._read(line))

    def _command(self, step: Step) -> list[bytes | str]:
        commands: list[list[bytes | str]] = [
            [self._encode(self._names.get(w, w) if isinstance(w, str) else w) for w in words]
            for words in step.commands
        ]
        if not step.script:
            return commands[0]
        named = (word for words in step.commands for word in words if isinstance(word, str))
        own = [word for word in dict.fromkeys(named) if word in self._names] or KEYS[:1]
        # Never none: a server may take such a script for long work, and get a long lease for it.
        keys = [self._names[key] for key in ([ELSEWHERE] if step.script == "undeclared" else own)]
        text = _script([len(words) for words in commands], loop=step.script == "loop")
        return ["EVAL", text, str(len(keys)), *keys, *(w for words in commands for w in words)]

    async def _read(self, line: Line) -> None:
        while line.waiting:
            try:
                reply = await line.connection.receive()
            except rx.ResponseError as e:
                reply = e
            except _BROKEN as e:
                self._broke(line, e)
                return
            at = line.waiting.popleft()
            sent = self.heard[at]
            assert sent is not None
            if line.is_down and self.outlived is None:
                self.outlived = at
            self.heard[at] = Heard(sent.sent, math.ceil(self.passed), self._plain(reply, line))

    def _plain(self, reply: Any, line: Line) -> Any:
        """Return a reply with the short names of keys, and errors as the model has them."""
        if isinstance(reply, str):
            return self._short.get(reply, reply)
        if isinstance(reply, list):
            return [self._plain(each, line) for each in reply]
        if not isinstance(reply, Exception):
            return reply
        code = error_code(reply)
        if code in REFUSALS or any(text in str(reply) for text in REFUSING):
            self.error, line.is_spoilt = f"{code} {reply}", True
            line.is_down |= DOWN in str(reply)
            return {"error": REFUSED}
        return {"error": code}

    def _broke(self, line: Line, error: Exception) -> None:
        self.error = f"connection: {error}"
        line.is_broken = line.is_spoilt = True

    async def _rest(self, ms: int, lines: Sequence[Line | None]) -> None:
        """Wait for a time, or for the replies on some lines."""
        if ms != ANSWER:
            if ms:
                await asyncio.sleep(ms / 1000)
            return
        until = self._time() + PATIENCE_S
        for line in lines:
            if line and line.reading and not line.reading.done() and not line.is_silent:
                _, left = await asyncio.wait([line.reading], timeout=until - self._time())
                line.is_silent = bool(left)

    async def _hang_up(self, *, completed: bool) -> None:
        """Give the lines back on which nothing is left, and close the others. A node whose line has
        broken has probably ended those that are idle, too. An interrupted dialogue may have left
        any connection inside MULTI or WATCH, so all are closed unless it `completed`."""
        for line in filter(None, self._lines.values()):
            await _stop_reading(line)
            if line.waiting or line.is_spoilt or not completed:
                await line.connection.close()
            else:
                self._lender.take_back(line.node, line.connection, readonly=line.readonly)
            if line.is_broken:
                await self._lender.forget(line.node)


async def _stop_reading(line: Line) -> None:
    if line.reading is not None and line.reading.cancel():
        await asyncio.gather(line.reading, return_exceptions=True)


def _script(lengths: Sequence[int], *, loop: bool) -> str:
    """Return a script that executes its arguments as commands of these lengths, and returns their
    replies."""
    calls, first = [], 1
    for length in lengths:
        calls.append(f"redis.pcall({','.join(f'ARGV[{first + i}]' for i in range(length))})")
        first += length
    return f"{'for i = 1, 3 do end ' if loop else ''}return {{{','.join(calls)}}}"
