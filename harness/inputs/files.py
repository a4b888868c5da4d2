"""Reads users' files within size limits, and decodes them from UTF-8 or UTF-16.

A byte-order mark is optional, and a decoding error names its line.
"""

import contextlib
import errno
import io
import os
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import webencodings

from harness.errors import UsageError

MAX_NESTING: Final = 100  # levels; far below the depth at which recursive code would fail
# docs/reference/command-line.md states these limits.
MAX_TEST_FILE_BYTES: Final = 100_000  # locating an error parses the file many times
MAX_SETTINGS_BYTES: Final = 8 << 20
MAX_COMPOSE_BYTES: Final = 256 << 10  # the YAML parser is slow
MAX_DATA_BYTES: Final = 256 << 20  # plans, initial values and stored results
MAX_JSON_ITEMS: Final = 10_000_000  # an object of 3 bytes takes 64 bytes once it is decoded
CHUNK_BYTES: Final = 1 << 16
_KEY_PART: Final = r"""[ \t]*+(?:[\w-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+')[ \t]*+"""
_DEEP_KEY: Final = rf"(?m)(?:^|[\[{{,])(?:{_KEY_PART}\.){{{MAX_NESTING}}}"
_TOO_DEEP: Final = f"values are nested more than {MAX_NESTING} levels deep"


class TooLarge(OSError):
    """A file exceeds a size limit. Callers report it like any other unreadable file."""

    def __init__(self, path: str | Path, limit: int, advice: str = "") -> None:
        size = f"{limit // 1000} kB" if limit % 1024 else f"{limit >> 10} KiB"
        size = size if limit % (1 << 20) else f"{limit >> 20} MB"
        message = f"the content is larger than the limit of {size}{advice}"
        super().__init__(errno.EFBIG, message, str(path))


def read_bounded(path: str | Path, limit: int = MAX_SETTINGS_BYTES) -> bytes:
    """Read a file, pipe or device that the user named. Raises OSError, such as `TooLarge`."""
    with open(path, "rb") as file:
        if os.fstat(file.fileno()).st_size > limit:
            raise TooLarge(path, limit)
        return join_chunks(limit_size(read_chunks(file), path, limit))


def limit_json_items(text: bytes, path: str | Path) -> bytes:
    """Pass on JSON that will be decoded without a schema. Raises OSError if it has too many items.

    Each key and value follows a comma, a colon or an opening bracket. Counting those characters,
    even within strings, bounds the memory of the decoded data.
    """
    if sum(map(text.count, b",:[{")) > MAX_JSON_ITEMS:
        message = f"the content has more than the limit of {MAX_JSON_ITEMS:,} keys and values"
        raise OSError(errno.EFBIG, message, str(path))
    return text


def require_small_file(path: str | Path) -> None:
    """Apply the limit for settings to a file that a library will open. Raises OSError."""
    if not Path(path).is_fifo():  # a pipe can be read only once
        read_bounded(path)


def read_chunks(file: io.BufferedIOBase) -> Iterator[bytes]:
    return iter(lambda: file.read(CHUNK_BYTES), b"")


def limit_size(
    chunks: Iterable[bytes], path: str | Path, limit: int, advice: str = ""
) -> Iterator[bytes]:
    """Pass on the chunks of a file. Raises `TooLarge` as soon as they exceed `limit` bytes."""
    size = 0
    for chunk in chunks:
        size += len(chunk)
        if size > limit:
            raise TooLarge(path, limit, advice)
        yield chunk


def join_chunks(chunks: Iterable[bytes]) -> bytes:
    """Like `b"".join`, but without ever holding the content twice."""
    content = io.BytesIO()
    content.writelines(chunks)
    return content.getvalue()


def decode_utf8(data: bytes) -> str:
    """Decode UTF-8. Raises ValueError with the number of the invalid line and advice."""
    try:
        return data.decode()
    except UnicodeDecodeError as e:
        line = 1 + data.count(b"\n", 0, e.start)
        preceding = data[max(e.start - 12, 0) : e.start].decode("ascii", "ignore").split("\n")[-1]
        after = f" after {preceding!r}" if preceding.strip() else ""
        raise ValueError(
            f"line {line} is not valid UTF-8{after}; save the file with UTF-8 encoding"
        ) from None


def to_utf8(data: bytes) -> bytes:
    """Convert text to UTF-8 without a byte-order mark. Raises UnicodeError for invalid UTF-16."""
    return b"".join(utf8_chunks([data]))


def utf8_chunks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Like `to_utf8`, for a stream. Invalid UTF-8 is left for its reader, which names the line."""
    texts, _ = webencodings.iter_decode(chunks, "utf-8", errors="surrogateescape")
    return (text.encode(errors="surrogateescape") for text in texts)


def parse_nested(parse: Callable[[Any], Any], text: str | bytes) -> Any:
    """Parse JSON or TOML with `parse`. Raises ValueError if it is nested too deeply."""
    with contextlib.suppress(RecursionError):
        level = [data := parse(text)]
        for _ in range(MAX_NESTING):
            contents = (
                each.values() if isinstance(each, dict) else each
                for each in level
                if isinstance(each, dict | list)
            )
            if not (level := [item for each in contents for item in each]):
                return data
    raise ValueError(_TOO_DEEP)


def parse_toml(text: str) -> dict[str, Any]:
    """Parse TOML. Raises ValueError."""
    import tomllib

    if re.search(_DEEP_KEY, text):  # tomllib needs quadratic time and memory for a dotted key
        raise ValueError(_TOO_DEEP)
    return dict(parse_nested(tomllib.loads, text))


def read_toml(path: Path, option: str) -> dict[str, Any]:
    """Read a TOML file. Raises `UsageError`, which names the command-line `option`."""
    try:
        return parse_toml(decode_utf8(to_utf8(read_bounded(path))))
    except OSError as e:
        raise UsageError(f"{option}: cannot read {path}: {e.strerror}") from e
    except ValueError as e:
        raise UsageError(f"{option} {path}: {e}") from e
