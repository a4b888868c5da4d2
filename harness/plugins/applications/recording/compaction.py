"""Shrinks an application's history: in memory by interning, on disk by dropping long values."""

import contextlib
import hashlib
import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from sys import intern
from typing import IO, Any, Final

import msgspec

from harness.errors import HistoryError
from harness.history.files import encode
from harness.history.operations import NEMESIS, Op
from harness.inputs.known_secrets import DIGEST
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.history.script_events import (
    call_number,
    decoded_call,
    encoded_call,
)
from harness.plugins.applications.recording.replies import MAX_INTERNED_CHARS, intern_strings
from harness.plugins.applications.recording.server import Server
from harness.plugins.applications.recording.values import (
    MAX_INLINE_VALUE_BYTES,
    to_history_arg,
)
from harness.redis.history.recorded_commands import command_of, group_of

# A history repeats a command's arguments in its invocation and its completion, and the same keys
# and long replies occur in many operations. As separate objects they would take most of the memory
# of a check, so equal values share one object.

_MAX_INTERNED_NUMBERS: Final = 1000
# Replies of at least this many bytes are cached, so that a repeated reply is decoded only once.
_LONG_REPLY_BYTES: Final = 500
_RawJson = msgspec.Raw


class _RawOperation(msgspec.Struct):
    """A history line whose value is split into undecoded JSON parts.

    The value has the form (key group, (arguments, reply, request time, reply time)).
    """

    value: tuple[_RawJson, tuple[_RawJson, _RawJson, _RawJson, _RawJson]]


_decoder = msgspec.json.Decoder(Op)
_raw_decoder = msgspec.json.Decoder(_RawOperation)


class InterningDecoder:
    """Decodes the lines of a history in order, so that equal values share one object."""

    def __init__(self) -> None:
        # The invocation in flight for each process.
        self._invocations: dict[int | str, Op] = {}
        self._replies: dict[bytes, Any] = {}  # long replies, by digest
        self._numbers: dict[int, int] = {}  # recent times and process numbers

    def decode(self, line: bytes) -> Op:
        """Return the operation in a line. Raises `msgspec.MsgspecError`."""
        op = (
            _decoder.decode(line) if len(line) < _LONG_REPLY_BYTES else self._decode_long_line(line)
        )
        op.f = intern(op.f)
        if op.node is not None:
            op.node = intern(op.node)
        if _has_command(op):
            self._intern(op)
        return op

    def _decode_long_line(self, line: bytes) -> Op:
        """Decode a long line, reusing the decoded reply if the same reply occurred before."""
        try:
            reply_json = bytes(_raw_decoder.decode(line).value[1][1])
        except msgspec.ValidationError:  # the line is an event, not a command
            reply_json = b""
        if len(reply_json) < _LONG_REPLY_BYTES:
            return _decoder.decode(line)
        digest = hashlib.blake2b(reply_json, digest_size=16).digest()
        if digest not in self._replies:
            self._replies[digest] = intern_strings(msgspec.json.decode(reply_json))
        # Search from the right, because an argument may have the same bytes as the reply.
        reply_offset = line.rindex(reply_json)
        op = _decoder.decode(
            b"%bnull%b" % (line[:reply_offset], line[reply_offset + len(reply_json) :])
        )
        op.value[1][1] = self._replies[digest]
        return op

    def _intern(self, op: Op) -> None:
        """Share an operation's short strings and numbers, and its command, with earlier
        operations."""
        command = op.value[1]
        command[2:] = map(self._intern_number, command[2:])
        if op.type == "invoke":
            op.process = self._intern_number(op.process)
            self._invocations[op.process] = op
            if type(op.value[0]) is str:
                op.value[0] = intern(op.value[0])
            args = command[0]
            for i, arg in enumerate(args):
                if type(arg) is str and len(arg) < MAX_INTERNED_CHARS:
                    args[i] = intern(arg)
            return
        invocation = self._invocations.pop(op.process, None)
        if invocation is not None and invocation.value[1][0] == command[0]:
            op.process = invocation.process
            op.value[0] = invocation.value[0]
            command[0] = invocation.value[1][0]

    def _intern_number(self, number: Any) -> Any:
        """Return the same object for a number that occurred recently."""
        if len(self._numbers) > _MAX_INTERNED_NUMBERS:
            self._numbers.clear()
        return self._numbers.setdefault(number, number)


def _has_command(op: Op) -> bool:
    """Return whether a history entry holds a Redis command.

    Its value then has the form [key group, [arguments, reply, request time, reply time]].
    """
    value = op.value
    return (
        type(value) is list
        and len(value) == 2
        and type(value[1]) is list
        and len(value[1]) == 4
        and type(value[1][0]) is list
    )


# Long values are removed from a history after it has been checked, to save disk space. Values that
# are only written and read whole are already stored as digests (see `values`). An operation on any
# other long value cannot be replayed without the bytes, so it retains only the names of the keys
# that it may have changed. A later check treats those keys as unknown until they are overwritten,
# which can miss violations but causes no false positives. Commands in script traces are treated the
# same way.

_MASK: Final = bytes(byte if byte in b'"\n' else ord("x") for byte in range(256))
_MASKED_LONG_STRING: Final = b"x" * (MAX_INLINE_VALUE_BYTES + 1)
_CHUNK_BYTES: Final = 1 << 16


def _may_have_long_string(lines: bytes) -> bool:
    """Search JSON for a long run without quotes. Ctrl-C waits for this, and a regex is slower."""
    return _MASKED_LONG_STRING in lines.replace(b'\\"', b"xx").translate(_MASK)


def remove_long_values(path: Path, server: Server) -> int:
    """Rewrite a history without long values, and return how many operations contained any.

    Raises:
        HistoryError: The rewrite failed. The history is then unchanged.
    """
    rewritten_path, count = path.with_name(f"{path.name}.shorter"), 0
    try:
        with path.open("rb") as source, rewritten_path.open("wb") as destination:
            scripts = _scripts_in(source)
            source.seek(0)
            while chunk := source.read(_CHUNK_BYTES) + source.readline():
                if not _may_have_long_string(chunk):
                    destination.write(chunk)
                    continue
                for line in chunk.splitlines(keepends=True):
                    is_long = _may_have_long_string(line)
                    op = _without_long_values(line, server, scripts) if is_long else None
                    count += op is not None and op.type == "invoke"
                    destination.write(line if op is None else encode(op) + b"\n")
            destination.flush()
            os.fsync(destination.fileno())
        rewritten_path.replace(path)
    except OSError as e:
        with contextlib.suppress(OSError):
            rewritten_path.unlink()
        raise HistoryError(f"cannot remove the long values from {path}: {e.strerror or e}") from e
    return count


def _scripts_in(history: IO[bytes]) -> dict[str, str]:
    """Return the script sources and call records that a history's `TrafficSeen` events store."""
    scripts: dict[str, str] = {}
    for line in history:
        if (
            b'"scripts"' in line
            and (op := _try_decode(line)) is not None
            and _is_traffic_summary(op)
        ):
            scripts |= op.value["scripts"]
    return scripts


def _is_traffic_summary(op: Op) -> bool:
    return op.process == NEMESIS and op.f == TrafficSeen.NAME and "scripts" in (op.value or ())


def _try_decode(line: bytes) -> Op | None:
    try:
        return _decoder.decode(line)
    except msgspec.MsgspecError:  # A killed run may leave an incomplete last line.
        return None


def _without_long_values(line: bytes, server: Server, scripts: Mapping[str, str]) -> Op | None:
    """Return a line's operation with its long values removed; None if the line needs no change."""
    op = _try_decode(line)
    if op is not None and _is_traffic_summary(op):
        texts = op.value["scripts"]
        texts |= {
            n: _digest_script_trace(text, server) for n, text in texts.items() if n[:1] == "#"
        }
        return op
    if op is None or op.process == NEMESIS:
        return None
    stored = command_of(op)
    commands = [list(command) for command in stored.commands]
    shortened = [_digest_long_args(command, server) for command in commands]
    if shortened == commands:
        return None
    changed_keys = dict.fromkeys(map(_bytes_of, stored.changed_keys) if op.f == "other" else ())
    for command in commands:
        trace = decoded_call(scripts.get(f"#{call_number(command)}", "")).trace
        for executed in [command] if trace is None else trace:
            writes, keys = server.key_access_of([*map(_bytes_of, executed)]) or (True, ())
            changed_keys.update(dict.fromkeys(keys if writes else ()))
    op.value = [
        group_of(op),
        [
            _replace_commands(stored.args, shortened),
            [*map(to_history_arg, changed_keys)],
            *stored.times,
        ],
    ]
    op.f = "other"
    return op


def _digest_long_args(command: Sequence[Any], server: Server) -> list[Any]:
    """Return a command with digests in place of its long values."""
    content = [_bytes_of(arg) for arg in command]
    if not any(map(_is_long, content)):
        return list(command)
    _, keys = server.key_access_of(content) or (True, ())
    return [
        arg
        if not _is_long(arg_bytes) or arg_bytes in keys
        else server.reply_to("read", ("GET", ""), arg_bytes)
        for arg, arg_bytes in zip(command, content, strict=True)
    ]


def _is_long(value: bytes) -> bool:
    """A digest may be longer than its secret, and must not cost a later check the operation."""
    return len(value) > MAX_INLINE_VALUE_BYTES and (
        len(re.sub(DIGEST.encode(), b"", value)) > MAX_INLINE_VALUE_BYTES
    )


def _digest_script_trace(text: str, server: Server) -> str:
    """Return the encoded record of a script call, with its commands' long values as digests."""
    call = decoded_call(text)
    if call.trace is None or len(text) <= MAX_INLINE_VALUE_BYTES:
        return text
    short = [_digest_long_args(command, server) for command in call.trace]
    changed = {at for at, command in enumerate(call.trace) if list(command) != short[at]}
    call.trace, call.shortened = short, sorted({*call.shortened, *changed})
    return encoded_call(call)


def _replace_commands(args: Sequence[Any], commands: list[Any]) -> Sequence[Any]:
    return [*args[:2], commands] if args[0] == "EXEC" else commands[0]


def _bytes_of(arg: Any) -> bytes:
    return arg.encode() if type(arg) is str else str(arg[0]).encode("latin-1")
