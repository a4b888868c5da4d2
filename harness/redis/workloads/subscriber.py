"""A client that subscribes to channels for a while, and what it hears meanwhile."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.redis.checkers.pubsub import ALL_CHANNELS, CHANNELS, SubscriptionResult, channel_of
from harness.redis.client import RedisConnection, WrongReply

ENOUGH: Final = 400  # messages, so that they fit into a line of the history
SLACK_S: Final = 1.0  # for the last answers
GOODBYE: Final = "the end"
_PATTERN: Final = "PSUBSCRIBE"
_SHARDED: Final = "SSUBSCRIBE"
_COMMANDS: Final = {"message": "SUBSCRIBE", "pmessage": _PATTERN, "smessage": _SHARDED}


class Listener:
    """Subscribes to the channels whose names begin with a text. `commands`: those of SUBSCRIBE,
    PSUBSCRIBE and SSUBSCRIBE that the server has. `number`: returns that of a message's text."""

    def __init__(
        self,
        connection: RedisConnection,
        name: str,
        commands: Sequence[str],
        number: Callable[[str, Any], int | None],
    ) -> None:
        self._connection = connection
        self._name = name
        self._number = number
        self._all = [
            f"{command} {channel}"
            for command in commands
            for channel in (ALL_CHANNELS if command == _PATTERN else CHANNELS)
        ]
        self._found: dict[str, SubscriptionResult] = {}
        self._over: set[str] = set()  # subscriptions whose end was confirmed, or told
        self._told: set[str] = set()  # those that the node has ended by itself
        self._anew: set[str] = set()  # those of them that it took once more, which nobody judges
        self._asked: dict[str, int] = {}  # when their end was asked for
        self._expected: deque[tuple[str, str]] = deque()  # what was not answered yet, in order
        self._count = 0
        self._enough = asyncio.Event()
        self._began = asyncio.get_running_loop().time()

    async def listen(self, for_s: float) -> dict[str, SubscriptionResult]:
        """Subscribe for so long, to some for half of that; return what each subscription heard.
        Raises the server's error if there was none."""
        ending = asyncio.create_task(self._end(for_s))
        try:
            async with asyncio.timeout(for_s + SLACK_S):
                await self._send("", self._all)
                while not self._take(await self._next()):
                    pass
        except (rx.RedisError, OSError, EOFError, TimeoutError):
            await self._connection.close()
            if not self._found:
                raise
        finally:
            ending.cancel()
            await asyncio.gather(ending, return_exceptions=True)
        now = self._now_us()
        for its in self._found.values():
            its.since = now - its.since
        return self._found

    def _now_us(self) -> int:
        """Return the time since the beginning, rounded down."""
        return int((asyncio.get_running_loop().time() - self._began) * 1e6)

    # --- what is sent

    async def _end(self, for_s: float) -> None:
        """End some subscriptions after half of the time, and then the others. Before that, look
        whether the node would take a new one in their place."""
        await self._pause(for_s / 2)
        early = [name for name in self._all if name in ("SUBSCRIBE a", "SSUBSCRIBE b")]
        await self._unsubscribe(early)
        await self._pause(for_s / 2)
        late = [name for name in self._all if name not in early]
        await self._send("", [name for name in late if name.startswith(_SHARDED)])
        await self._unsubscribe(late)
        self._expected.append(("PING", ""))
        await self._connection.send(("PING", GOODBYE))

    async def _pause(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._enough.wait()

    async def _unsubscribe(self, names: Sequence[str]) -> None:
        self._asked |= {name: self._now_us() for name in names if name in self._found}
        await self._send("UN", names)

    async def _send(self, undo: str, names: Iterable[str]) -> None:
        commands = []
        for name in names:
            command, channel = name.split()
            self._expected.append((command.replace("SUB", f"{undo}SUB"), name))
            commands.append((self._expected[-1][0], f"{self._name}{channel}"))
        if commands:
            await self._connection.send(*commands)

    # --- what comes back

    async def _next(self) -> Any:
        try:
            return await self._connection.receive()
        except rx.ResponseError as e:
            return e

    def _take(self, reply: Any) -> bool:
        """Take a message, or an answer; return whether it is the last one."""
        if isinstance(reply, list) and reply and reply[0] in _COMMANDS:
            self._hear(_COMMANDS[reply[0]], reply)
            return False
        if isinstance(reply, list) and len(reply) == 3 and str(reply[0]).endswith("subscribe"):
            self._confirm(reply)
            return False
        command, name = self._expected.popleft() if self._expected else ("nothing", "")
        if isinstance(reply, rx.ResponseError):
            self._refuse(command, name, reply)
        elif command != "PING" or reply != GOODBYE:
            raise WrongReply(
                command, reply, "the reply to that command, because all subscriptions had ended"
            )
        return command == "PING"

    def _hear(self, command: str, reply: Sequence[Any]) -> None:
        *names, text = reply[1:]
        number = self._number(command, text)
        if number is None or names[-1] != f"{self._name}{channel_of(number)}":
            raise WrongReply(command, reply, "a message on the channel that it was published to")
        name = f"{command} {names[0].removeprefix(self._name)}"
        if name in self._anew:
            return
        its = self._found.get(name)
        if its is None or name in self._over:
            its = self._found.setdefault(name, SubscriptionResult(since=self._now_us()))
            its.late.append(number)
        else:
            its.heard.append(number)
        self._count += 1
        if self._count >= ENOUGH:
            self._enough.set()

    def _confirm(self, reply: Sequence[Any]) -> None:
        """Take the confirmation that a subscription has begun or ended. Only that of its end shows
        that it stood until then, and that all of its messages have arrived."""
        command = reply[0].upper()
        name = f"{command.replace('UN', '')} {str(reply[1]).removeprefix(self._name)}"
        if self._expected and self._expected[0] == (command, name):
            self._expected.popleft()
        elif command == "SUNSUBSCRIBE" and name in self._found:
            self._told.add(name)
        else:
            raise WrongReply(command, reply, "a reply to a command that the client had sent")
        if "UNSUB" in command:
            self._over.add(name)
            self._anew.discard(name)
            if name in self._found:
                self._found[name].until = None if name in self._told else self._asked.get(name)
        elif name in self._over:
            self._anew.add(name)
        elif name not in self._found:
            self._found[name] = SubscriptionResult(since=self._now_us())

    def _refuse(self, command: str, name: str, error: rx.ResponseError) -> None:
        """Take an error. A node that sends a new subscriber elsewhere has told those it had.

        Raises it unless it only refuses a first subscription. Else one may be left, and it is not
        certain what later replies answer: a node that ends one of a shard's channel by itself says
        the same as one that was asked to."""
        if self._found and command in _COMMANDS.values() and name not in self._found:
            return
        if command == _SHARDED and name in self._found and name not in self._over:
            self._found[name].kept = isinstance(error, rx.MovedError)
        for each, its in self._found.items():
            if each.startswith(_SHARDED):
                its.until = None
        raise error
