"""Reads all state that the application's writes can have changed, after the application has ended.

An application rarely reads what it wrote before a failover, so a loss would go unnoticed. This
final read produces ordinary frames, which are interpreted and checked like the application's own
traffic.

It reads each key's type, value and TTL, the TTLs of hash fields, a stream's last id, consumer
groups, consumers and pending entries, an array's insert position, a vector set's vectors and
attributes, and the function libraries. A key of another module's type has no known read command, so
only its type is read, and the checker reports the key as unchecked.

Key names come from the recording, because missing keys matter most. If scripts have computed key
names, KEYS adds the keys that exist.
"""

import socket
import time
from collections.abc import Container, Generator, Iterable, Iterator, Mapping, Sequence
from itertools import compress, islice
from typing import IO, Any, Final

from harness.plugins.applications.recording.frames import (
    BY_APPLICATION,
    CLOSED,
    OPENED,
    REPLY,
    REQUEST,
    Batch,
    batch_of,
    delivery_frame,
)
from harness.plugins.applications.recording.records import ANY
from harness.redis.command_table import WHOLE_KEY_READS
from harness.redis.resp import Command, decode, pack, read_reply

Key = tuple[int, bytes]  # database and name
Read = tuple[bytes, Command]  # a key, and a command that reads some of its state
_NO_SUCH_DATABASE: Final = (b"-ERR SELECT is not allowed in cluster", b"-ERR DB index is out of")
FUNCTIONS: Final = b"(functions)"  # stands for the function libraries in a list of keys
PIPELINE_SIZE: Final = 200  # The maximum number of commands in one pipeline.
FIELDS_PER_HPTTL: Final = 1000  # The maximum number of hash fields in one HPTTL command.
# For each reply to TYPE that the model supports, the command that reads the whole value. The key is
# inserted after the command name. VRANGE is preferred for its deterministic order.
_VALUE_READS: Final[Mapping[bytes, Command]] = {
    f"+{kind}\r\n".encode(): tuple(map(str.encode, WHOLE_KEY_READS[kind]))
    for kind in ("string", "hash", "list", "set", "zset", "stream", "array")
} | {b"+vectorset\r\n": (b"VRANGE", b"-", b"+")}
# Commands that are skipped, without an error, on servers that do not implement them.
_OPTIONAL_COMMANDS: Final = frozenset(
    {b"PTTL", b"HPTTL", b"XINFO", b"XPENDING", b"FUNCTION", b"VRANGE"}
)
# The commands whose replies may require further reads; see `_next_reads`.
_COMMANDS_WITH_FOLLOW_UPS: Final = frozenset(
    {b"TYPE", b"VCARD", b"VRANGE", b"VRANDMEMBER", b"HGETALL", b"XINFO"}
)
_ERROR_TYPE_BYTE: Final = ord("-")
_UNKNOWN_COMMAND_ERRORS: Final = (b"-ERR unknown command", b"-ERR unknown subcommand")


def read_all(
    server: socket.socket,
    node: str,
    keys: Mapping[int, Sequence[bytes]],
    number: int,
    missing: Iterable[str] = (),
) -> Generator[Batch, None, dict[Key, str]]:
    """Read keys on a connection to a node, and yield the traffic as frames for the recording.

    Args:
        server: The connection.
        node: The name of the node.
        keys: Key names by database. `ANY` adds all keys that the server lists, and `FUNCTIONS` the
            function libraries.
        number: The number of the connection in the frames.
        missing: The commands that the server is known to lack.

    Returns:
        The keys that the server refused to read, each with its error.

    Raises:
        OSError: The connection failed.
    """
    refused: dict[Key, str] = {}
    yield Batch(OPENED, number, time.monotonic_ns(), [node.encode()])
    with server.makefile("rb") as replies:
        reader = _FinalReader(server, replies, number, missing)
        for database, names in keys.items():
            errors = yield from reader.read_database(database, names)
            refused.update({(database, key): error for key, error in errors.items()})
    yield Batch(CLOSED, number, time.monotonic_ns(), [BY_APPLICATION])
    return refused


def _next_reads(
    key: bytes, command: Command, reply: bytes, unsupported: Container[bytes]
) -> Iterator[Command]:
    """Yield the follow-up reads that a successful reply requires, such as GET after TYPE."""
    if command[0] == b"TYPE" and reply in _VALUE_READS:
        name, *arguments = _VALUE_READS[reply]
        yield name, key, *arguments
        yield b"PTTL", key
        if name == b"XRANGE":
            yield b"XINFO", b"STREAM", key
            yield b"XINFO", b"GROUPS", key
        elif name == b"ARSCAN":
            yield b"ARNEXT", key
        elif name == b"VRANGE":
            yield b"VCARD", key
    # Redis before 8.4 has no VRANGE, so list the elements with VRANDMEMBER instead.
    elif command[0] == b"VCARD" and b"VRANGE" in unsupported:
        if type(count := decode(reply)) is int:
            yield b"VRANDMEMBER", key, b"%d" % count
    elif command[0] in (b"VRANGE", b"VRANDMEMBER"):
        for element in _array_elements(decode(reply)):
            if type(element) is bytes:
                yield b"VEMB", key, element
                yield b"VGETATTR", key, element
    elif command[0] == b"HGETALL" and b"HPTTL" not in unsupported:
        fields = [field for field in _array_elements(decode(reply))[::2] if type(field) is bytes]
        for start in range(0, len(fields), FIELDS_PER_HPTTL):
            field_batch = fields[start : start + FIELDS_PER_HPTTL]
            yield b"HPTTL", key, b"FIELDS", b"%d" % len(field_batch), *field_batch
    elif command[:2] == (b"XINFO", b"GROUPS"):
        for group in map(_array_elements, _array_elements(decode(reply))):
            group_name, pending = _map_field(group, b"name"), _map_field(group, b"pending")
            if type(group_name) is bytes and type(pending) is int:
                # Request one more entry than exists, so that the reply shows that it is complete.
                yield b"XPENDING", key, group_name, b"-", b"+", b"%d" % (pending + 1)
                yield b"XINFO", b"CONSUMERS", key, group_name


def _array_elements(reply: Any) -> list[Any]:
    """Return the elements of an array reply, or an empty list if a faulty server sent another
    type."""
    return reply if type(reply) is list else []


def _map_field(pairs: Sequence[Any], name: bytes) -> Any:
    """Return the value of a field in a flat list of names and values; None if it is missing."""
    return next((pairs[i + 1] for i in range(0, len(pairs) - 1, 2) if pairs[i] == name), None)


def _is_error(reply: bytes) -> bool:
    return reply[0] == _ERROR_TYPE_BYTE


def _error_text(error: bytes) -> str:
    return error[1:].decode(errors="replace").strip()


class _FinalReader:
    """Reads the final state over one connection, and yields that traffic for the recording."""

    def __init__(
        self, server: socket.socket, replies: IO[bytes], number: int, missing: Iterable[str]
    ) -> None:
        self._server, self._replies, self._number = server, replies, number
        self._recorded = 0  # number of replies passed on to the recording so far
        self._missing = {name.encode() for name in missing}
        self._unsupported = self._missing & _OPTIONAL_COMMANDS

    def read_database(
        self, database: int, names: Sequence[bytes]
    ) -> Generator[Batch, None, dict[bytes, str]]:
        """Read keys of a database; return the errors by key."""
        if b"SELECT" in self._missing:
            select_reply = b"-ERR SELECT is not available" if database else b"+OK"
        else:
            (select_reply,) = yield from self._send_pipeline([(b"SELECT", b"%d" % database)])
        # A MOVE or COPY to a nonexistent database must have failed, so there is nothing to read.
        if select_reply.startswith(_NO_SUCH_DATABASE):
            return {}
        # After a failed SELECT, the reads would go to the previously selected database.
        if _is_error(select_reply):
            return dict.fromkeys(names, _error_text(select_reply))
        errors: dict[bytes, str] = {}
        keys = dict.fromkeys(names)
        if ANY in keys and b"KEYS" in self._missing:
            errors[ANY] = "KEYS is not available"
        elif ANY in keys:
            (keys_reply,) = yield from self._send_pipeline([(b"KEYS", b"*")])
            if type(listed_keys := decode(keys_reply)) is list:
                keys.update((key, None) for key in listed_keys if type(key) is bytes)
            else:
                errors[ANY] = _error_text(keys_reply)
        # GET fails for a key of another type, which is then reported as unread.
        first = b"GET" if b"TYPE" in self._missing else b"TYPE"
        initial_reads = (
            (key, (b"FUNCTION", b"LIST", b"WITHCODE") if key == FUNCTIONS else (first, key))
            for key in keys
            if key != ANY
        )
        yield from self._read_with_follow_ups(initial_reads, errors)
        return errors

    def _read_with_follow_ups(
        self, reads: Iterable[Read], errors: dict[bytes, str]
    ) -> Iterator[Batch]:
        """Send reads in pipelines, each followed by the further reads that its replies require.

        The first error for each key is stored in `errors`.
        """
        supported_reads = (read for read in reads if read[1][0] not in self._unsupported)
        while batch := list(islice(supported_reads, PIPELINE_SIZE)):
            replies = yield from self._send_pipeline([command for _, command in batch])
            follow_ups: list[Read] = []
            for (key, command), reply in zip(batch, replies, strict=True):
                if _is_error(reply):
                    if _is_unsupported(command, reply):
                        self._unsupported.add(command[0])
                    else:
                        errors.setdefault(key, _error_text(reply))
                elif command[0] in _COMMANDS_WITH_FOLLOW_UPS:
                    for follow_up in _next_reads(key, command, reply, self._unsupported):
                        if (
                            name := follow_up[0]
                        ) in self._missing and name not in _OPTIONAL_COMMANDS:
                            errors.setdefault(key, f"{name.decode()} is not available")
                        else:
                            follow_ups.append((key, follow_up))
                elif command[0] == b"GET" and b"TYPE" in self._missing:
                    follow_ups.append((key, (b"PTTL", key)))
            yield from self._read_with_follow_ups(follow_ups, errors)

    def _send_pipeline(self, commands: Sequence[Command]) -> Generator[Batch, None, list[bytes]]:
        """Send commands, yield the traffic as frames for the recording, and return the replies.

        Frames are yielded after the last reply, so the consumer's work does not lengthen the
        operations. Optional commands that the server lacks get no frames: they would count as
        failures of the application.
        """
        number, requests = self._number, [pack(command) for command in commands]
        called = time.monotonic_ns()
        self._server.sendall(b"".join(requests))
        replies = [read_reply(self._replies) for _ in requests]
        returned = time.monotonic_ns()
        recorded = replies
        if any(map(_is_error, replies)):
            is_supported = [
                not _is_unsupported(*each) for each in zip(commands, replies, strict=True)
            ]
            requests, recorded = (
                list(compress(requests, is_supported)),
                list(compress(replies, is_supported)),
            )
        yield Batch(REQUEST, number, called, requests)
        yield Batch(REPLY, number, returned, recorded)
        self._recorded += len(recorded)
        yield batch_of(delivery_frame(number, returned, self._recorded))
        return replies


def _is_unsupported(command: Command, reply: bytes) -> bool:
    return reply.startswith(_UNKNOWN_COMMAND_ERRORS) and command[0] in _OPTIONAL_COMMANDS
