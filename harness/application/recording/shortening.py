"""Takes the long values of an application out of a history that has been judged.

Most are only set and read whole, and are digests from the beginning (`values`). The others can't be
executed again without their bytes. So the operations with them say only which keys they may have
changed: when the history is judged again, such a key holds anything until a command sets it whole,
and less is found, but nothing that is not true.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from harness.application.recording.server import Server
from harness.application.recording.values import LONG, commands_in, word_of
from harness.errors import HistoryError
from harness.history.files import encode
from harness.history.operations import NEMESIS, Op

# A text of JSON in which so many bytes may be a long word.
_MAY_BE_LONG: Final = re.compile(rb'"(?:[^"\\]|\\.){%d}' % (LONG + 1))
_decoder = msgspec.json.Decoder(Op)


def shorten(path: Path, server: Server) -> int:
    """Write a history again without long values; return how many operations had some. If that
    fails, the history is as it was. Raises `HistoryError`."""
    made, count = path.with_name(f"{path.name}.shorter"), 0
    try:
        with path.open("rb") as before, made.open("wb") as after:
            for line in before:
                op = _shortened(line, server) if _MAY_BE_LONG.search(line) else None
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


def _shortened(line: bytes, server: Server) -> Op | None:
    """Return the operation in a line without long values, None if it has none."""
    try:
        op = _decoder.decode(line)
    except msgspec.MsgspecError:  # the torn last line of a run that was killed
        return None
    if op.process == NEMESIS:
        return None
    group, (words, _, *times) = op.value
    changed: dict[bytes, None] = {}
    kept, long = [], False
    for command in commands_in(words):
        content = [_bytes_of(word) for word in command]
        writes, keys = server.use_of(content) or (True, ())
        changed.update(dict.fromkeys(keys if writes else ()))
        short = [
            word if len(its) <= LONG or its in keys else server.reply_to("read", ("GET", ""), its)
            for word, its in zip(command, content, strict=True)
        ]
        long = long or short != command
        kept.append(short)
    if not long:
        return None
    op.value = [group, [_with(words, kept), [*map(word_of, changed)], *times]]
    op.f = "other"
    return op


def _with(words: Sequence[Any], commands: list[Any]) -> Sequence[Any]:
    return [*words[:2], commands] if words[0] == "EXEC" else commands[0]


def _bytes_of(word: Any) -> bytes:
    return word.encode() if type(word) is str else str(word[0]).encode("latin-1")
