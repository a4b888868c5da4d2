"""A Pub/Sub client that subscribes to channels for a while and records the messages."""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.redis.checkers.pubsub import ALL_CHANNELS, CHANNELS, SubscriptionResult, channel_of
from harness.redis.client import RedisConnection, WrongReply

# A subscriber stops after this many messages, so that its result fits in one history line.
MAX_MESSAGES: Final = 400
FINAL_REPLY_TIMEOUT_S: Final = 1.0  # The extra time allowed for the final replies to arrive.
FINAL_PING: Final = "the end"
_PATTERN_SUBSCRIBE: Final = "PSUBSCRIBE"
_SHARDED_SUBSCRIBE: Final = "SSUBSCRIBE"
_COMMAND_BY_MESSAGE_TYPE: Final = {
    "message": "SUBSCRIBE",
    "pmessage": _PATTERN_SUBSCRIBE,
    "smessage": _SHARDED_SUBSCRIBE,
}


class Subscriber:
    """Subscribes to the channels whose names begin with `name`.

    Args:
        commands: The subscribe commands that the server has, out of SUBSCRIBE, PSUBSCRIBE and
            SSUBSCRIBE.
        number: Decodes the number in a message.
    """

    def __init__(
        self,
        connection: RedisConnection,
        name: str,
        commands: Sequence[str],
        number: Callable[[str, Any], int | None],
    ) -> None:
        self._connection = connection
        self._name = name
        self._decode_number = number
        self._subscriptions = [
            f"{command} {channel}"
            for command in commands
            for channel in (ALL_CHANNELS if command == _PATTERN_SUBSCRIBE else CHANNELS)
        ]
        self._results: dict[str, SubscriptionResult] = {}
        self._ended: set[str] = set()  # subscriptions whose end the server has confirmed
        self._ended_by_server: set[str] = set()
        # subscriptions that ended and were then accepted again; their messages are not checked
        self._resubscribed: set[str] = set()
        self._unsubscribed_at: dict[str, int] = {}  # when each UNSUBSCRIBE was sent, in µs
        self._expected: deque[tuple[str, str]] = deque()  # commands in flight, in order
        self._message_count = 0
        self._limit_reached = asyncio.Event()
        self._began = asyncio.get_running_loop().time()

    async def listen(self, for_s: float) -> dict[str, SubscriptionResult]:
        """Subscribe for `for_s` seconds, and return the result of each subscription.

        Some subscriptions end after half that time. A connection error or error reply is raised
        only if no subscription was established.
        """
        ending = asyncio.create_task(self._end_subscriptions(for_s))
        try:
            async with asyncio.timeout(for_s + FINAL_REPLY_TIMEOUT_S):
                await self._send_subscription_commands("", self._subscriptions)
                while not self._handle_reply(await self._receive()):
                    pass
        except rx.RedisError, OSError, EOFError, TimeoutError:
            await self._connection.close()
            if not self._results:
                raise
        finally:
            ending.cancel()
            await asyncio.gather(ending, return_exceptions=True)
        now = self._now_us()
        # The history stores how long before the operation's end each subscription began.
        for subscription in self._results.values():
            subscription.since = now - subscription.since
        return self._results

    def _now_us(self) -> int:
        """Return the microseconds since the start, rounded down."""
        return int((asyncio.get_running_loop().time() - self._began) * 1e6)

    # --- sending

    async def _end_subscriptions(self, for_s: float) -> None:
        """End some subscriptions after half the time, and the others at the end.

        Sharded channels are subscribed to again first, to test whether the node still serves them.
        """
        await self._sleep_until_message_limit(for_s / 2)
        early = [name for name in self._subscriptions if name in ("SUBSCRIBE a", "SSUBSCRIBE b")]
        await self._unsubscribe(early)
        await self._sleep_until_message_limit(for_s / 2)
        late = [name for name in self._subscriptions if name not in early]
        await self._send_subscription_commands(
            "", [name for name in late if name.startswith(_SHARDED_SUBSCRIBE)]
        )
        await self._unsubscribe(late)
        # The reply to this PING marks the end of all earlier replies.
        self._expected.append(("PING", ""))
        await self._connection.send(("PING", FINAL_PING))

    async def _sleep_until_message_limit(self, seconds: float) -> None:
        """Sleep for `seconds`, or until `MAX_MESSAGES` messages have arrived."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._limit_reached.wait()

    async def _unsubscribe(self, names: Sequence[str]) -> None:
        self._unsubscribed_at |= {name: self._now_us() for name in names if name in self._results}
        await self._send_subscription_commands("UN", names)

    async def _send_subscription_commands(self, prefix: str, names: Iterable[str]) -> None:
        """Send the subscribe command for each name or, if `prefix` is "UN", the unsubscribe
        command."""
        commands = []
        for name in names:
            command, channel = name.split()
            self._expected.append((command.replace("SUB", f"{prefix}SUB"), name))
            commands.append((self._expected[-1][0], f"{self._name}{channel}"))
        if commands:
            await self._connection.send(*commands)

    # --- receiving

    async def _receive(self) -> Any:
        try:
            return await self._connection.receive()
        except rx.ResponseError as e:
            return e

    def _handle_reply(self, reply: Any) -> bool:
        """Handle a message or a reply; return whether it is the reply to the final PING."""
        if isinstance(reply, list) and reply and reply[0] in _COMMAND_BY_MESSAGE_TYPE:
            self._on_message(_COMMAND_BY_MESSAGE_TYPE[reply[0]], reply)
            return False
        if isinstance(reply, list) and len(reply) == 3 and str(reply[0]).endswith("subscribe"):
            self._on_confirmation(reply)
            return False
        command, name = self._expected.popleft() if self._expected else ("nothing", "")
        if isinstance(reply, rx.ResponseError):
            self._on_error(command, name, reply)
        elif command != "PING" or reply != FINAL_PING:
            raise WrongReply(
                command, reply, "the reply to that command, because all subscriptions had ended"
            )
        return command == "PING"

    def _on_message(self, command: str, reply: Sequence[Any]) -> None:
        *names, text = reply[1:]
        number = self._decode_number(command, text)
        if number is None or names[-1] != f"{self._name}{channel_of(number)}":
            raise WrongReply(command, reply, "a message on the channel that it was published to")
        name = f"{command} {names[0].removeprefix(self._name)}"
        if name in self._resubscribed:
            return
        subscription = self._results.get(name)
        if subscription is None or name in self._ended:
            subscription = self._results.setdefault(name, SubscriptionResult(since=self._now_us()))
            subscription.late.append(number)
        else:
            subscription.heard.append(number)
        self._message_count += 1
        if self._message_count >= MAX_MESSAGES:
            self._limit_reached.set()

    def _on_confirmation(self, reply: Sequence[Any]) -> None:
        """Handle the confirmation that a subscription has begun or ended.

        Only a confirmed end proves that the subscription lasted until then, and that all its
        messages have arrived.
        """
        command = reply[0].upper()
        name = f"{command.replace('UN', '')} {str(reply[1]).removeprefix(self._name)}"
        if self._expected and self._expected[0] == (command, name):
            self._expected.popleft()
        elif command == "SUNSUBSCRIBE" and name in self._results:
            self._ended_by_server.add(name)
        else:
            raise WrongReply(command, reply, "a reply to a command that the client had sent")
        if "UNSUB" in command:
            self._ended.add(name)
            self._resubscribed.discard(name)
            if name in self._results:
                self._results[name].until = (
                    None if name in self._ended_by_server else self._unsubscribed_at.get(name)
                )
        elif name in self._ended:
            self._resubscribed.add(name)
        elif name not in self._results:
            self._results[name] = SubscriptionResult(since=self._now_us())

    def _on_error(self, command: str, name: str, error: rx.ResponseError) -> None:
        """Handle an error reply, and raise it unless it only rejects an initial subscription.

        A node that redirects a new subscriber must already have unsubscribed the existing
        subscribers. After a raised error a subscription may remain, and replies can no longer be
        matched to commands: SUNSUBSCRIBE looks the same whether the node or the client initiated
        it.
        """
        if (
            self._results
            and command in _COMMAND_BY_MESSAGE_TYPE.values()
            and name not in self._results
        ):
            return
        if command == _SHARDED_SUBSCRIBE and name in self._results and name not in self._ended:
            self._results[name].kept = isinstance(error, rx.MovedError)
        for each, subscription in self._results.items():
            if each.startswith(_SHARDED_SUBSCRIBE):
                subscription.until = None
        raise error
