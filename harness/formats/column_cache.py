"""Caches parsed histories in columnar form, so that large files need not be parsed again.

The cache is in $XDG_CACHE_HOME/harness or ~/.cache/harness, and nowhere else. Each file is named
after the checksum of its history and starts with its own checksum. A file is ignored if it is
corrupt, belongs to another history, or was written with other options or another version of the
parser. The oldest files are evicted above `MAX_CACHE_BYTES`.
"""

import contextlib
import functools
import hashlib
import mmap
import os
from array import array
from pathlib import Path
from typing import Any

import anycrc
import msgspec

from harness.errors import HistoryError
from harness.formats.layout import Layout
from harness.history.columns import DIFFERED, Columns, freeze
from harness.history.values.strict_bool import with_strict_bools
from harness.inputs.known_secrets import redactors
from harness.native import _core

VERSION = 4
MAX_CACHE_BYTES = 2 << 30
# A change to these files invalidates the cache. Paths are relative to `harness/`.
PARSER_SOURCES = (
    "formats/*.py",
    "history/*.py",
    "models/signatures.py",
    "checkers/history_files/coverage.py",
    "checkers/history_files/loading.py",
    "checkers/history_files/sufficient_data.py",
    "checkers/history_files/tied_times.py",
)
_CRC = anycrc.Model("CRC64-XZ")
_COLUMN_TYPE_CODES = {
    "call": "q",
    "ret": "q",
    "key": "i",
    "f": "i",
    "shape": "i",
    "a": "i",
    "b": "i",
    "c": "i",
}


class _CacheEntry(msgspec.Struct):
    """The content of a cache file.

    Attributes:
        of: The CRC-64 of the history file.
        how: The parser's options, and a hash of its code.
        columns: The numeric columns, little-endian.
        differed: The index in `values` of `DIFFERED`, the placeholder for the unknown value that a
            failed compare-and-set saw; -1 if it is absent.
    """

    version: int
    of: int
    how: list[Any]
    operations: int
    columns: dict[str, bytes]
    keys: list[Any]
    names: list[str]
    values: list[Any]
    differed: int
    layout: Layout


def cache_folder() -> Path:
    """Return the folder in which this user's parsed histories are cached."""
    cache_home = os.environ.get("XDG_CACHE_HOME", "")
    base = Path(cache_home) if cache_home.startswith("/") else Path.home() / ".cache"
    return base / "harness" / "columns"


def cache_path_for(history: Path) -> Path:
    """Return the path of the cache file for a history file, whether or not it exists."""
    return _cache_file(_checksum(history))


def _cache_file(checksum: int) -> Path:
    return cache_folder() / f"{checksum:016x}.columns"


@functools.cache
def _parser_hash() -> str:
    """Return a hash of the parser's source code, so that a code change invalidates the cache."""
    root = Path(__file__).parents[1]
    sources = [path for pattern in PARSER_SOURCES for path in sorted(root.glob(pattern))]
    digest = hashlib.blake2b(digest_size=8)
    for path in (*sources, Path(_core.__file__)):
        digest.update(path.read_bytes())
    return digest.hexdigest()


def load(history: Path, how: list[Any]) -> tuple[Columns, Layout] | None:
    """Return a history file's cached operations and how it was interpreted; None on a miss.

    Args:
        how: The parser's options, which must equal the options that were passed to `save`.
    """
    try:
        if not cache_folder().is_dir() or not _is_private_to_user(cache_folder()):
            return None
        checksum = _checksum(history)
        content = memoryview(_cache_file(checksum).read_bytes())
        if _CRC.calc(content[8:]) != int.from_bytes(content[:8], "little"):
            return None
        stored = msgspec.msgpack.decode(content[8:], type=_CacheEntry)
        if (stored.version, stored.how) != (
            VERSION,
            [*how, _parser_hash()],
        ) or stored.of != checksum:
            return None
    except OSError, RuntimeError, msgspec.MsgspecError:
        return None
    columns = Columns()
    for name, kind in _COLUMN_TYPE_CODES.items():
        numbers = array(kind)
        numbers.frombytes(stored.columns[name])
        if len(numbers) != (0 if name == "key" and not stored.keys else stored.operations):
            return None
        setattr(columns, name, numbers)
    columns.keys = [freeze(key) for key in stored.keys]
    columns.names = stored.names
    columns.values = stored.values
    for i, value in enumerate(stored.values):
        if type(value) in (bool, list, dict):
            columns.values[i] = freeze(with_strict_bools(value))
    if stored.differed >= 0:
        columns.values[stored.differed] = DIFFERED
    return columns, stored.layout


def save(history: Path, how: list[Any], columns: Columns, layout: Layout) -> None:
    """Cache the parsed operations of a history file. Write errors are ignored.

    A history with a secret is not cached, because a check needs its real contents.
    """
    values: list[Any] = list(columns.values)
    if any("Decimal(" in repr(value) for value in values if type(value) not in (int, str)):
        return  # MessagePack would turn decimals into strings.
    # MessagePack cannot encode `DIFFERED`, the placeholder for the unknown value that a failed
    # compare-and-set saw, so its index is stored instead.
    differed = next((i for i, value in enumerate(values) if value is DIFFERED), -1)
    if differed >= 0:
        values[differed] = None
    numbers = {name: getattr(columns, name).tobytes() for name in _COLUMN_TYPE_CODES}
    with contextlib.suppress(OSError, RuntimeError, HistoryError):
        cache_folder().mkdir(mode=0o700, parents=True, exist_ok=True)
        if not _is_private_to_user(cache_folder()):
            return
        texts = list(columns.keys), columns.names, values, layout, how
        if redactors().own.spans(msgspec.msgpack.encode(texts)):
            return
        checksum = _checksum(history)
        stored = _CacheEntry(
            VERSION,
            checksum,
            [*how, _parser_hash()],
            len(columns),
            numbers,
            list(columns.keys),
            columns.names,
            values,
            differed,
            layout,
        )
        body = msgspec.msgpack.encode(stored)
        from harness.results import write_whole  # would add a sixth to every check's start-up

        write_whole(_cache_file(checksum), _CRC.calc(body).to_bytes(8, "little") + body)
        _delete_oldest()


def _is_private_to_user(path: Path) -> bool:
    """Return whether only the current user can write to the cache folder."""
    found = path.stat()
    return found.st_uid == os.getuid() and not found.st_mode & 0o022


def _delete_oldest() -> None:
    found = sorted(
        cache_folder().glob("*.columns"), key=lambda path: path.stat().st_mtime, reverse=True
    )
    total = 0
    for i, path in enumerate(found):
        total += path.stat().st_size
        # the newest file is kept even if it is too large
        if i and total > MAX_CACHE_BYTES:
            path.unlink(missing_ok=True)


def _checksum(history: Path) -> int:
    with history.open("rb") as file:
        # an empty file cannot be mapped
        if not history.stat().st_size:
            return 0
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            return int(_CRC.calc(data))
