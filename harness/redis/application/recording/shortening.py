"""Takes the long values of an application out of a history that has been judged.

Most are only set and read whole, and are digests from the beginning (`values`). The others can't be
executed again without their bytes. So the operations with them say only which keys they may have
changed: when the history is judged again, such a key holds anything until a command sets it whole,
and less is found, but nothing that is not true. The same holds for the commands in traces.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Any, Final

import msgspec

from harness.errors import HistoryError
from harness.history.application_events import TrafficSeen
from harness.history.files import encode
from harness.history.operations import NEMESIS, Op
from harness.history.script_events import call_number, decoded_call, encoded_call
from harness.redis.application.recording.server import Server
from harness.redis.application.recording.values import LONG, commands_in, word_of

# A text of JSON in which so many bytes may be a long word.
_MAY_BE_LONG: Final = re.compile(rb'"(?:[^"\\]|\\.){%d}' % (LONG + 1))
_decoder = msgspec.json.Decoder(Op)


def shorten(path: Path, server: Server) -> int:
    """Write a history again without long values; return how many operations had some. If that
    fails, the history is as it was. Raises `HistoryError`."""
    made, count = path.with_name(f"{path.name}.shorter"), 0
    try:
        with path.open("rb") as before, made.open("wb") as after:
            scripts = _scripts_in(before)
            before.seek(0)
            for line in before:
                op = _shortened(line, server, scripts) if _MAY_BE_LONG.search(line) else None
                count += op is not None and op.type == "invoke"
                after.write(line if op is None else encode(op) + b"\n")
            after.flush()
            os.fsync(after.fileno())
        made.replace(path)
    except OSError as e:
        with contextlib.suppress(OSError):
            made.unlink()
        raise HistoryError(f"cannot remove the long values from {path}: {e.strerror or e}") from e
    return count


def _scripts_in(history: IO[bytes]) -> dict[str, str]:
    """Return `TrafficSeen.scripts` of a history."""
    found: dict[str, str] = {}
    for line in history:
        if b'"scripts"' in line and (op := _decoded(line)) is not None and _is_traffic(op):
            found |= op.value["scripts"]
    return found


def _is_traffic(op: Op) -> bool:
    return op.process == NEMESIS and op.f == TrafficSeen.NAME and "scripts" in (op.value or ())


def _decoded(line: bytes) -> Op | None:
    try:
        return _decoder.decode(line)
    except msgspec.MsgspecError:  # the torn last line of a run that was killed
        return None


def _shortened(line: bytes, server: Server, scripts: Mapping[str, str]) -> Op | None:
    """Return the operation in a line without long values, None if it has none."""
    op = _decoded(line)
    if op is not None and _is_traffic(op):
        stored = op.value["scripts"]
        stored |= {n: _short_call(text, server) for n, text in stored.items() if n[:1] == "#"}
        return op
    if op is None or op.process == NEMESIS:
        return None
    group, (words, reply, *times) = op.value
    commands = [list(command) for command in commands_in(words)]
    kept = [_short(command, server) for command in commands]
    if kept == commands:
        return None
    changed = dict.fromkeys(map(_bytes_of, reply or ()) if op.f == "other" else ())
    for command in commands:
        trace = decoded_call(scripts.get(f"#{call_number(command)}", "")).trace
        for each in [command] if trace is None else trace:
            writes, keys = server.use_of([*map(_bytes_of, each)]) or (True, ())
            changed.update(dict.fromkeys(keys if writes else ()))
    op.value = [group, [_with(words, kept), [*map(word_of, changed)], *times]]
    op.f = "other"
    return op


def _short(command: Sequence[Any], server: Server) -> list[Any]:
    """Return a command with digests in place of its long values."""
    content = [_bytes_of(word) for word in command]
    _, keys = server.use_of(content) or (True, ())
    return [
        word if len(its) <= LONG or its in keys else server.reply_to("read", ("GET", ""), its)
        for word, its in zip(command, content, strict=True)
    ]


def _short_call(text: str, server: Server) -> str:
    call = decoded_call(text)
    if call.trace is None or len(text) <= LONG:
        return text
    short = [_short(command, server) for command in call.trace]
    changed = {at for at, command in enumerate(call.trace) if list(command) != short[at]}
    call.trace, call.shortened = short, sorted({*call.shortened, *changed})
    return encoded_call(call)


def _with(words: Sequence[Any], commands: list[Any]) -> Sequence[Any]:
    return [*words[:2], commands] if words[0] == "EXEC" else commands[0]


def _bytes_of(word: Any) -> bytes:
    return word.encode() if type(word) is str else str(word[0]).encode("latin-1")
