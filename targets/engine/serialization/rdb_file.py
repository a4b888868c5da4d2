"""Reads and writes an engine's whole state as a Redis-compatible RDB file."""

from collections.abc import Iterator, Mapping
from typing import Final

from harness.redis.checksum import crc64
from harness.redis.resp import Error
from targets.engine.lua import functions
from targets.engine.serialization import rdb
from targets.engine.serialization.rdb import Malformed, Reader
from targets.engine.state import State

_MAGIC: Final = b"REDIS"
_AUX, _RESIZE, _EXPIRES_MS, _EXPIRES_S, _SELECT, _END = 0xFA, 0xFB, 0xFC, 0xFD, 0xFE, 0xFF
_FREQUENCY, _IDLE = 0xF9, 0xF8


def body_chunks(state: State) -> Iterator[bytes]:
    """Yield functions, keys and the end marker in chunks of about `snapshot-chunk-bytes`."""
    chunk = bytearray(functions.encode_libraries(state.libraries))
    if state.values:
        chunk += bytes([_SELECT, 0, _RESIZE])
        chunk += rdb.encode_length(len(state.values)) + rdb.encode_length(len(state.expires))
    expires = state.expires
    for key, value in state.values.items():
        kind, data = rdb.encode_value(value)
        if key in expires:
            chunk += bytes([_EXPIRES_MS]) + expires[key].to_bytes(8, "little", signed=True)
        chunk.append(kind)
        chunk += rdb.encode_string(key)
        chunk += data
        if len(chunk) >= state.thresholds.snapshot_chunk_bytes:
            yield bytes(chunk)
            chunk.clear()
    chunk.append(_END)
    yield bytes(chunk)


def has_functions(body: bytes) -> bool:
    """Return whether an RDB file contains function libraries.

    `body` is the file without its header, auxiliary fields and checksum.
    """
    # Libraries are written first, so the first opcode decides.
    return body[0] == functions.RDB_OPCODE


def assemble_file(body: bytes, auxiliary: Mapping[bytes, bytes]) -> bytes:
    """Build an RDB file from auxiliary fields and a body. Redis skips unknown fields."""
    head = bytearray(_MAGIC + b"%04d" % rdb.VERSION)
    for name, text in auxiliary.items():
        head += bytes([_AUX]) + rdb.encode_string(name) + rdb.encode_string(text)
    checksum = crc64(body, crc64(bytes(head)))
    return b"".join((head, body, checksum.to_bytes(8, "little")))


def write(state: State, auxiliary: Mapping[bytes, bytes]) -> bytes:
    """Return a state as the bytes of a file."""
    return assemble_file(b"".join(body_chunks(state)), auxiliary)


def is_damaged(data: bytes) -> bool:
    """Return whether a file of any RDB version has a checksum that does not match."""
    stored = int.from_bytes(data[-8:], "little")
    # Redis stores 0 if checksums are disabled (`rdbchecksum no`).
    return stored != 0 and stored != crc64(data[:-8])


class Loader:
    """Loads an RDB file incrementally. Only database 0 is supported.

    The constructor verifies the checksum and reads the leading auxiliary fields, and `steps` reads
    the rest. Both raise `Malformed`.
    """

    def __init__(self, data: bytes) -> None:
        head = data[:9]
        if head[:5] != _MAGIC or not head[5:].isdigit() or int(head[5:]) > rdb.MAX_READABLE_VERSION:
            raise Malformed(
                f"not an RDB file of version {rdb.MAX_READABLE_VERSION} or older: "
                f"it begins with {head!r}"
            )
        self.auxiliary: dict[bytes, bytes] = {}
        self._data = data
        self._source = Reader(data, 9)
        self._verify_checksum()
        while self._source.at < len(data) and data[self._source.at] == _AUX:
            self._read_metadata(self._source.byte(), self._source)
        self._body_at = self._source.at

    @property
    def body(self) -> bytes:
        """The bytes between the leading auxiliary fields and the checksum."""
        return self._data[self._body_at : -8]

    def _verify_checksum(self) -> None:
        if is_damaged(self._data):
            raise Malformed("the checksum does not match the data")

    def steps(self, state: State, batch_size: int) -> Iterator[None]:
        """Load the keys into an empty state, yielding after every `batch_size` keys."""
        source = self._source
        expires: int | None = None
        count = 0
        while (kind := source.byte()) != _END:
            if kind == _EXPIRES_MS:
                expires = source.millis()
            elif kind == _EXPIRES_S:
                expires = 1000 * int.from_bytes(source.take(4), "little", signed=True)
            elif kind == functions.RDB_OPCODE:
                _add_library(state, source.string())
            elif kind < functions.RDB_OPCODE:
                key = source.string()
                if key in state.values:
                    raise Malformed(f"a duplicate key before byte {source.at}")
                state.put(key, rdb.read_value(kind, source))
                if expires is not None:
                    state.set_expiry(key, expires)
                    expires = None
                count += 1
                if count % batch_size == 0:
                    yield
            else:
                self._read_metadata(kind, source)
        if source.at != len(self._data) - 8:
            raise Malformed(f"the data ends at byte {source.at}, not at the checksum")

    def _read_metadata(self, kind: int, source: Reader) -> None:
        if kind == _AUX:
            name = source.string()
            self.auxiliary[name] = source.string()
        elif kind == _RESIZE:
            source.length(), source.length()
        elif kind == _SELECT:
            if number := source.length():
                raise Malformed(f"database {number} is not supported, only 0")
        elif kind == _FREQUENCY:
            source.byte()
        elif kind == _IDLE:
            source.length()
        else:
            raise Malformed(f"an opcode {kind} is not supported, before byte {source.at}")


def _add_library(state: State, code: bytes) -> None:
    try:
        functions.add_library(state.libraries, code, None, replace=False)
    except Error as e:
        raise Malformed(f"a library of functions can't be loaded: {e}") from e


def read(data: bytes) -> tuple[State, dict[bytes, bytes]]:
    """Return (state, auxiliary fields) of a file; raises `Malformed`."""
    state = State()
    loader = Loader(data)
    for _ in loader.steps(state, len(data) + 1):
        pass
    return state, loader.auxiliary
