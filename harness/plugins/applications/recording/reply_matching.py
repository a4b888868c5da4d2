"""Matches the replies on a connection with its commands.

A server replies once to each command, in order, with these exceptions: pub/sub messages, MONITOR
lines and invalidations are pushed; SUBSCRIBE and related commands are confirmed once for each
channel; and CLIENT REPLY suppresses replies. Which rule applies depends on the connection's state.
A server may refuse any command that changes this state, so the state is updated from replies, not
requests. The proxy applies the same rule to live traffic, in `reply_matcher.hpp`.

For example, a client sends `CLIENT REPLY SKIP`, `SET a 1` and `GET a`, and receives the single
reply `1`. That is not an error that refuses CLIENT REPLY, so the first two commands are completed
without a reply, and the reply belongs to the GET.
"""

import re
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec

from harness.redis.resp import Command, decode, parse_tree
from harness.topology import slot_of

# The prefixes of pub/sub messages in RESP2, which has no type for pushes.
_RESP2_MESSAGE_PREFIXES: Final = (
    b"*3\r\n$7\r\nmessage\r\n",
    b"*3\r\n$8\r\nsmessage\r\n",
    b"*4\r\n$8\r\npmessage\r\n",
)
_SUBSCRIPTION_CONFIRMATION: Final = re.compile(rb"[*>]3\r\n\$\d+\r\n[ps]?(?:un)?subscribe\r\n")
_MONITOR_LINE: Final = re.compile(rb"\+\d+\.\d+ \[")
# A successful CLIENT REPLY SKIP gets no reply. These errors show that the server rejected it; any
# other error belongs to a later command.
_SKIP_REFUSED: Final = re.compile(
    rb"(?i)-NOAUTH |-(?!ERR Can't execute).*[`'](?:client\|reply|client|reply)[`']"
)
# Maps each command to the subscriptions that it changes: channels (0), patterns (1) or shard
# channels (2).
_SUBSCRIPTION_KINDS: Final = {
    b"SUBSCRIBE": 0,
    b"PSUBSCRIBE": 1,
    b"SSUBSCRIBE": 2,
    b"UNSUBSCRIBE": 0,
    b"PUNSUBSCRIBE": 1,
    b"SUNSUBSCRIBE": 2,
}
# Commands that can change how later replies are matched with commands.
_STATEFUL_COMMANDS: Final = frozenset(
    {
        *_SUBSCRIPTION_KINDS,
        b"CLIENT",
        b"DISCARD",
        b"EXEC",
        b"HELLO",
        b"MONITOR",
        b"MULTI",
        b"RESET",
        b"SELECT",
    }
)
_REPLICATION_COMMANDS: Final = frozenset({b"SYNC", b"PSYNC"})
_PUSH: Final = ord(">")
_ATTRIBUTES: Final = ord("|")
Trace = Sequence[Command]


class Exchange(msgspec.Struct, gc=False):
    """A command and its reply.

    Attributes:
        name: The command name in upper case.
        words: The command name and its arguments.
        called: When the recorder received the command, on the recorder's clock.
        at: The file offset of the command's frame.
        returned: When the recorder received the reply.
        reply: The raw reply without its attributes, or None if there was none.
        number: The position of the reply on its connection, starting at 1.
        silent: The reply was suppressed, for example by CLIENT REPLY.
        traces: The commands that each script or function executed, according to MONITOR. None if
            they were not observed completely.
        injected: A `command` fault rejected or dropped the command, so the server never got it.
    """

    name: bytes
    words: Command
    called: int
    at: int
    returned: int = 0
    reply: bytes | None = None
    number: int = 0
    silent: bool = False
    traces: Sequence[Trace] | None = None
    injected: bool = False


class ReplyMatcher:
    """Matches the replies on one connection with its commands.

    Attributes:
        lost: The reason why later replies cannot be matched with commands; None while they can.
        replicates: Whether the client is a replica (it sent SYNC or PSYNC), and so writes nothing.
        on_subscription: Called for each confirmed change of a subscription, with the command's
            name, the channel, the time, and whether the client requested the change.
        on_push: Called for each other push message.
        pending: The commands that await their replies.
    """

    def __init__(self, done: Callable[[Exchange], None]) -> None:
        """`done` is called with each completed command and its reply, in the order of sending."""
        self.lost: str | None = None
        self.replicates = False
        self.on_subscription: Callable[[bytes, bytes, int, bool], None] | None = None
        self.on_push: Callable[[], None] | None = None
        self._on_exchange = done
        self.pending: deque[Exchange] = deque()
        self._reply_count = 0  # number of replies and pushes received so far
        # Whether each reply simply belongs to the oldest pending command: no mode is active that
        # suppresses replies or sends messages that look like replies.
        self._fast_path_enabled = True
        self._replies_off = self._skip_next_reply = self._is_monitoring = self._resp3 = False
        self._in_multi = False
        # A queued command's reply number minus this offset is its index in the reply to EXEC.
        self._exec_index_offset = 0
        # The queued commands that change the connection's state, each with its index in the reply
        # to EXEC.
        self._queued: list[tuple[int, Exchange]] = []
        self._subscribed: tuple[set[bytes], ...] = (set(), set(), set())
        # Channels confirmed so far for the oldest pending (UN)SUBSCRIBE.
        self._confirmed_channels = 0
        self._existing_databases = {b"0"}  # databases that are known to exist
        # When a slot moves, the server pushes `sunsubscribe`, which looks like the reply to a
        # pending SUNSUBSCRIBE. The real reply then follows: a second confirmation, or MOVED.
        self._last_sunsubscribe: Exchange | None = None

    def on_request(self, words: Command, time: int, at: int) -> None:
        """Queue a command until its reply arrives. `at` is the file offset of its frame."""
        name = words[0].upper()
        if name in _REPLICATION_COMMANDS:
            self.replicates = True
        self.pending.append(Exchange(name, words, time, at))

    def on_reply(self, data: bytes, time: int) -> None:
        """Process a reply or a push message from the server, received at `time`."""
        while data[0] == _ATTRIBUTES:
            data = data[parse_tree(data, 0)[1] :]
        self._reply_count += 1
        pending = self.pending
        if (
            self._fast_path_enabled
            and pending
            and data[0] != _PUSH
            and pending[0].name not in _STATEFUL_COMMANDS
        ):
            oldest = pending.popleft()
            oldest.reply, oldest.returned, oldest.number = data, time, self._reply_count
            self._on_exchange(oldest)
            return
        if self._is_confirmation(data):
            self._on_subscription_reply(data, time)
        elif not self._is_push(data):
            self._on_ordinary_reply(data, time)
        elif self.on_push is not None:
            self.on_push()
        # Anything other than QUEUED adds no result to the reply to EXEC, so it must not count
        # towards the index.
        if self._in_multi and data != b"+QUEUED\r\n":
            self._exec_index_offset += 1
        self._fast_path_enabled = not (
            self._replies_off
            or self._skip_next_reply
            or self._is_monitoring
            or self._last_sunsubscribe
            or self._in_subscriber_mode()
        )

    def on_close(self) -> None:
        """Complete the pending commands without a reply, because the connection was closed."""
        while self.pending:
            if self._is_reply_suppressed(self.pending[0], b""):
                self._finish_without_reply()
            else:
                self._on_exchange(self.pending.popleft())

    # --- pushes

    def _in_subscriber_mode(self) -> bool:
        """Return whether the connection is in the subscriber mode of RESP2."""
        return not self._resp3 and any(self._subscribed)

    def _is_push(self, data: bytes) -> bool:
        if data[0] == _PUSH or (self._is_monitoring and _MONITOR_LINE.match(data)):
            return True
        return data.startswith(_RESP2_MESSAGE_PREFIXES) and self._in_subscriber_mode()

    def _is_confirmation(self, data: bytes) -> bool:
        """Return whether `data` confirms a subscription or unsubscription.

        In RESP2, an ordinary reply can have the same form, so the answer depends on the
        connection's state. This may complete pending commands whose replies were suppressed.
        """
        if not _SUBSCRIPTION_CONFIRMATION.match(data) or type(decode(data)[2]) is not int:
            return False
        if data[0] == _PUSH or self._in_subscriber_mode() or self._last_sunsubscribe:
            return True
        while self.pending and self.pending[0].name not in _SUBSCRIPTION_KINDS:
            if not self._is_reply_suppressed(self.pending[0], data):
                return False
            self._finish_without_reply()
        return True

    def _on_subscription_reply(self, data: bytes, time: int) -> None:
        """Process a subscription confirmation, and complete its command after the last channel."""
        kind, channel, _ = decode(data)
        name, pending = kind.upper(), self.pending
        # CLIENT REPLY does not suppress subscription confirmations, so first complete the earlier
        # commands whose replies it did suppress.
        if any(each.name == name for each in pending):
            while pending[0].name != name and self._is_reply_suppressed(pending[0], data):
                self._finish_without_reply()
        self._resp3 = data[0] == _PUSH
        remaining = self._change_subscriptions(name, channel)
        if self.on_subscription is not None and type(channel) is bytes:
            self.on_subscription(name, channel, time, bool(pending) and pending[0].name == name)
        if not pending or pending[0].name != name or self._in_multi:
            return
        oldest, channels = pending[0], pending[0].words[1:]
        if channels and channel != channels[self._confirmed_channels]:
            return
        self._confirmed_channels += 1
        if self._confirmed_channels == len(channels) or not (channels or remaining):
            self._finish_with_reply(data, time)
            self._last_sunsubscribe = oldest if name == b"SUNSUBSCRIBE" else None

    def _change_subscriptions(self, name: bytes, channel: Any) -> int:
        """Add or remove a confirmed subscription; return how many subscriptions of its kind
        remain."""
        channels = self._subscribed[_SUBSCRIPTION_KINDS[name]]
        if type(channel) is bytes:
            (channels.discard if b"UN" in name[:3] else channels.add)(channel)
        return len(channels)

    def _redirects_sunsubscribe(self, data: bytes) -> bool:
        """Return whether `data` is a MOVED reply to a SUNSUBSCRIBE that was already completed,
        because a pushed `sunsubscribe` message was mistaken for its reply.
        """
        if self._last_sunsubscribe is None or not _is_moved_reply_for(
            data, self._last_sunsubscribe
        ):
            self._last_sunsubscribe = None
            return False
        if self.pending and _is_moved_reply_for(data, self.pending[0]):
            # The pending command will be redirected too, so assign this MOVED to it and drop the
            # next MOVED.
            return False
        self._last_sunsubscribe = None
        return True

    # --- replies

    def _on_ordinary_reply(self, data: bytes, time: int) -> None:
        if self._redirects_sunsubscribe(data):
            return
        while self.pending and self._is_reply_suppressed(self.pending[0], data):
            self._finish_without_reply()
        if not self.pending:
            if data[:1] != b"-":  # an unsolicited error is how a server rejects a connection
                self.lost = "the server sent an unsolicited reply"
            return
        oldest = self.pending[0]
        if oldest.name == b"EXEC":
            self._on_exec_reply(data)
        elif oldest.name in _STATEFUL_COMMANDS and data[0] not in b"-!":
            if self._in_multi and data == b"+QUEUED\r\n":
                self._queue_stateful_command(oldest)
            else:
                self._apply_state_change(oldest)
        self._finish_with_reply(data, time)

    def _finish_with_reply(self, data: bytes, time: int) -> None:
        oldest = self.pending.popleft()
        oldest.reply, oldest.returned, oldest.number = data, time, self._reply_count
        self._skip_next_reply, self._confirmed_channels = False, 0
        self._on_exchange(oldest)

    def _is_reply_suppressed(self, oldest: Exchange, data: bytes) -> bool:
        """Return whether the oldest pending command gets no reply, given that `data` is the next
        reply."""
        mode = _reply_mode(oldest) if not (self._in_multi or self._in_subscriber_mode()) else None
        if mode == b"ON":
            return False
        if oldest.name == b"RESET" and len(oldest.words) == 1:
            return self._skip_next_reply
        if (
            self._replies_off
            or self._skip_next_reply
            or (self._is_monitoring and oldest.name == b"MONITOR")
        ):
            return True
        if mode == b"OFF":
            return data[:1] != b"-"
        if mode == b"SKIP" and data.startswith(b"-BUSY "):
            self.lost = "a busy server may have refused CLIENT REPLY SKIP"
        return mode == b"SKIP" and not _SKIP_REFUSED.match(data)

    def _finish_without_reply(self) -> None:
        """Complete the oldest pending command, which gets no reply, as if it had succeeded."""
        oldest = self.pending.popleft()
        oldest.silent, self._skip_next_reply = True, False
        name = oldest.name
        if name in (b"RESET", b"MULTI", b"DISCARD") and len(oldest.words) > 1:
            pass  # these commands take no arguments, so the server rejected the command
        elif self._has_ambiguous_effect(oldest):
            self.lost = (
                f"CLIENT REPLY suppressed the reply to {name.decode()}, which may have failed"
            )
        elif name in (b"EXEC", b"DISCARD", b"RESET") or not self._in_multi:
            self._apply_state_change(oldest)
        self._on_exchange(oldest)

    def _has_ambiguous_effect(self, silent: Exchange) -> bool:
        """Return whether the connection's state depends on whether a command without a reply
        succeeded."""
        if self._in_subscriber_mode():
            return silent.name in (b"SELECT", b"MULTI", b"HELLO")
        if self._in_multi:
            return silent.name in (b"SELECT", b"HELLO", b"CLIENT", *_SUBSCRIPTION_KINDS)
        return silent.name == b"SELECT" and silent.words[-1] not in self._existing_databases

    # --- state

    def _apply_state_change(self, exchange: Exchange) -> None:
        """Update the connection's state after a command such as MULTI or HELLO has succeeded."""
        name, args = exchange.name, exchange.words
        if name == b"MULTI":
            self._in_multi, self._exec_index_offset, self._queued = True, self._reply_count, []
        elif name in (b"EXEC", b"DISCARD"):
            self._in_multi = False
        elif name == b"SELECT":
            self._existing_databases.add(args[-1])
        elif name == b"HELLO" and args[1:2] in ((b"2",), (b"3",)):
            self._resp3 = args[1] == b"3"
        elif name == b"MONITOR":
            self._is_monitoring = True
        elif name == b"RESET":
            self._replies_off = self._is_monitoring = self._resp3 = self._in_multi = False
            self._subscribed = (set(), set(), set())
        elif (mode := _reply_mode(exchange)) is not None and not self._in_subscriber_mode():
            self._skip_next_reply = mode == b"SKIP" and not self._replies_off
            self._replies_off = mode == b"OFF" or (self._replies_off and mode != b"ON")

    def _queue_stateful_command(self, exchange: Exchange) -> None:
        """Remember a queued command that changes the connection's state, to apply it at EXEC.

        A command that does not produce exactly one reply makes the reply to EXEC malformed, so the
        connection cannot be tracked any further.
        """
        replies = 1
        if exchange.name in _SUBSCRIPTION_KINDS:
            subscribed = self._subscribed[_SUBSCRIPTION_KINDS[exchange.name]]
            replies = len(exchange.words) - 1 or max(1, len(subscribed))
        if replies != 1 or _reply_mode(exchange) in (b"OFF", b"SKIP"):
            self.lost = f"{exchange.name.decode()} in a transaction changes the number of replies"
        self._queued.append((self._reply_count - self._exec_index_offset, exchange))

    def _on_exec_reply(self, data: bytes) -> None:
        """End the transaction, and apply its successful changes of the connection's state."""
        queued, self._queued = self._queued if self._in_multi else [], []
        self._in_multi = False
        results = decode(data) if queued else None
        if type(results) is not list:
            return
        for index, exchange in queued:
            result = results[index] if index < len(results) else {}
            if exchange.name in _SUBSCRIPTION_KINDS and type(result) is list and len(result) == 3:
                self._change_subscriptions(exchange.name, result[1])
            elif type(result) is not dict:
                self._apply_state_change(exchange)


def _reply_mode(exchange: Exchange) -> bytes | None:
    """Return ON, OFF or SKIP for a well-formed CLIENT REPLY, else None."""
    args = exchange.words
    if exchange.name != b"CLIENT" or len(args) != 3 or args[1].upper() != b"REPLY":
        return None
    mode = args[2].upper()
    return mode if mode in (b"ON", b"OFF", b"SKIP") else None


def _is_moved_reply_for(data: bytes, exchange: Exchange) -> bool:
    """Return whether data is MOVED for the slot of one of a command's arguments."""
    return data.startswith(b"-MOVED ") and any(
        data.startswith(b"-MOVED %d " % slot_of(arg.decode("latin-1")))
        for arg in exchange.words[1:]
    )
