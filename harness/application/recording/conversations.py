"""Which reply belongs to which command of a connection.

Servers answer in order, and each command once, but for a few: messages of channels, MONITOR and
tracked keys come unasked, SUBSCRIBE is answered for each channel, and CLIENT REPLY ends answers.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from harness.application.recording.resp import Words, reply_of

# Messages in RESP2, in which they look like replies.
_MESSAGES: Final = (
    b"*3\r\n$7\r\nmessage\r\n", b"*3\r\n$8\r\nsmessage\r\n", b"*4\r\n$8\r\npmessage\r\n"
)  # fmt: skip
_CHANNELS: Final = {  # by command: which of three sets of subscriptions it changes
    b"SUBSCRIBE": 0, b"PSUBSCRIBE": 1, b"SSUBSCRIBE": 2,
    b"UNSUBSCRIBE": 0, b"PUNSUBSCRIBE": 1, b"SUNSUBSCRIBE": 2,
}  # fmt: skip
Trace = Sequence[Words]


class Exchange(msgspec.Struct, gc=False):
    """A command and its reply. `name`: the first word in capital letters. `called`, `returned`:
    when it came from the application and when its reply came from the server, in the recorder's
    time. `at`: where its frame begins in the file. `reply` is None if none came; `number`: which
    reply of the connection it was, from 1. `silent`: the server was told not to answer.

    `traces`: the commands that each of its scripts or functions executed, as MONITOR showed them;
    None if they were not observed completely."""

    name: bytes
    words: Words
    called: int
    at: int
    returned: int = 0
    reply: bytes | None = None
    number: int = 0
    silent: bool = False
    traces: Sequence[Trace] | None = None


class Conversation:
    """One connection. `done`: called with each exchange, in the order of the commands. `lost`: why
    it can't be followed any longer, if so. `replicates`: it follows the server as a replica, and so
    writes nothing."""

    def __init__(self, done: Callable[[Exchange], None]) -> None:
        self.lost: str | None = None
        self.replicates = False
        self._done = done
        self._asked: deque[Exchange] = deque()
        self._mute = self._skip = self._monitors = False
        self._replies = 0  # so far
        self._subscribed: tuple[set[bytes], ...] = (set(), set(), set())
        self._channels_left = 0  # for which the first of `_asked` has not been answered yet

    def asked(self, words: Words, time: int, at: int) -> None:
        """The application has sent a command, in the frame at this place."""
        name = words[0].upper()
        exchange = Exchange(name, words, time, at)
        exchange.silent = self._mute or self._skip
        self._skip = False
        if name == b"CLIENT" and len(words) == 3 and words[1].upper() == b"REPLY":
            how = words[2].upper()
            self._mute, self._skip = how == b"OFF", how == b"SKIP" and not self._mute
            exchange.silent = how != b"ON"
        elif name == b"RESET":
            self._mute = exchange.silent = False
        elif name in (b"SYNC", b"PSYNC"):
            self.replicates = True
        self._asked.append(exchange)

    def answered(self, data: bytes, time: int) -> None:
        """The server has sent a reply, or a message."""
        self._replies += 1
        if self._is_unasked(data):
            return
        self._end_silent()
        if not self._asked:
            if data[:1] != b"-":  # with which it refuses a connection
                self.lost = "the server sent an unsolicited reply"
            return
        first = self._asked[0]
        if first.name in _CHANNELS and not self._has_all_channels(first, data):
            return
        if first.name == b"MONITOR":
            self._monitors = data[:1] == b"+"
        elif first.name == b"RESET":
            self._monitors = False
            self._subscribed = (set(), set(), set())
        self._asked.popleft()
        first.reply, first.returned, first.number = data, time, self._replies
        self._done(first)

    def ended(self) -> None:
        """The connection is closed; what was not answered will never be."""
        while self._asked:
            self._done(self._asked.popleft())

    def _end_silent(self) -> None:
        """Hand on the commands that get no reply, as a later one has got its own."""
        while self._asked and self._asked[0].silent:
            self._done(self._asked.popleft())

    def _is_unasked(self, data: bytes) -> bool:
        kind = data[:1]
        if kind == b">":
            told = reply_of(data)
            first = self._asked[0].name if self._asked else b""
            return first not in _CHANNELS or told[0].upper() != first
        if kind == b"|":
            return False
        if self._monitors:
            return kind == b"+" and data[1:2].isdigit()
        return any(self._subscribed) and data.startswith(_MESSAGES)

    def _has_all_channels(self, asked: Exchange, data: bytes) -> bool:
        """Note the answer for one channel; return whether it was the last one."""
        told = reply_of(data)
        if not isinstance(told, list) or len(told) != 3 or isinstance(told[1], list | dict):
            self._channels_left = 0  # an error, or a reply to something else
            return True
        names = self._subscribed[_CHANNELS[asked.name]]
        if self._channels_left == 0:
            self._channels_left = len(asked.words) - 1 or max(1, len(names))
        self._channels_left -= 1
        if b"UN" in asked.name[:3]:
            names.discard(told[1])
        else:
            names.add(told[1])
        return self._channels_left == 0
