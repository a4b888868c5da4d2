"""The recording file: timestamped frames of the traffic on an application's connections.

Each frame has a 17-byte header (little-endian: kind, connection, time, size) and `size` bytes of
data. To keep its overhead low, the recorder only finds message boundaries and appends. The bytes
are interpreted after the application has ended.

A packet capture (pcap) would leave it to the reader to reassemble the stream and to detect messages
truncated by a kill. JSON lines are a poor fit for long binary values.
"""

import os
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Final

import msgspec

from harness.errors import HistoryError
from harness.inputs.known_secrets import redactors

TRAFFIC: Final = "traffic.bin"  # the name of the file in the run's folder

# The kinds of frames. Each comment describes the frame's data.
OPENED: Final = 1  # the name of the node that the connection leads to
REQUEST: Final = 2  # a complete raw command, timed at the arrival of its last byte
REPLY: Final = 3  # a complete reply or push message, timed at the arrival of its last byte
DELIVERED: Final = 4  # the number of complete replies delivered to the application so far
CLOSED: Final = 5  # which side closed the connection: `BY_APPLICATION` or `BY_SERVER`
LOST: Final = 6  # the reason why the rest of the connection cannot be recorded
PORT: Final = 7  # the connection's source port as the server sees it, in decimal digits
# The next two kinds belong to no connection, and have the connection number `NO_CONNECTION`.
REFUSED: Final = 8  # the name of the node to which a connection attempt was refused or blocked
# The name of a node that refuses connections, whose attempts may be missing until the name recurs
# with the suffix `proxy.REOPENED`.
UNOBSERVED: Final = 9
UNREACHED: Final = 10  # no data; the connection ends without having reached the server
# The action of a `command` fault. `INJECTED_ERROR` precedes the reply that the proxy made up.
INJECTED: Final = 11
HALF_OPEN: Final = 12  # no data; the application's packets are dropped, and so are not recorded
CLOSING: Final = 13  # which side has closed first; `CLOSED` follows when both sides have closed
# The raw reply to a position probe (`INFO`), in stream order with the connection's `REPLY` frames.
# If it has the same fields as the connection's previous one, the data is `CHANGES_PREFIX` and the
# lines that differ.
POSITION: Final = 14
SERVER_CLOSED: Final = 15  # no data; the server has closed or reset its side of the connection
# The name of the process that opened the connection, such as `worker.py (pid 4711)`. It follows
# `OPENED`, if the proxy has identified that process.
PROCESS: Final = 16
NO_CONNECTION: Final = 0
CHANGES_PREFIX: Final = b"\n"  # no RESP message begins with this byte
INJECTED_ERROR: Final = b"error"
# After a drop: the commands that are still waiting for a reply never reached the server.
INJECTED_DRAINED: Final = b"drained"
BY_APPLICATION: Final = b"a"
BY_SERVER: Final = b"s"

_HEADER: Final = struct.Struct("<BIQI")
# The size of the header fields that all frames of a batch share: kind, connection and time.
_HEADER_PREFIX_BYTES: Final = 13
_HEADER_PREFIX_AND_SIZE: Final = struct.Struct(f"<{_HEADER_PREFIX_BYTES}sI")
HEAD_BYTES: Final = _HEADER.size
_READ_CHUNK_BYTES: Final = 1 << 16
_SEARCH_CHUNK_BYTES: Final = 1 << 20


class Frame(msgspec.Struct, frozen=True, gc=False):
    """One event on a recorded connection.

    Attributes:
        kind: One of the constants `OPENED` to `PROCESS`.
        connection: The connection number, starting at 1.
        time: A reading of `time.monotonic_ns()`.
        data: The payload, whose meaning depends on `kind`.
    """

    kind: int
    connection: int
    time: int
    data: bytes = b""


class Batch(msgspec.Struct, frozen=True, gc=False):
    """Consecutive frames that differ only in their data, such as the requests of a pipeline."""

    kind: int
    connection: int
    time: int
    data: list[bytes]

    def frames(self) -> list[Frame]:
        return [Frame(self.kind, self.connection, self.time, data) for data in self.data]


def batch_of(frame: Frame) -> Batch:
    return Batch(frame.kind, frame.connection, frame.time, [frame.data])


def delivery_frame(connection: int, time: int, replies: int) -> Frame:
    """Return a frame with the number of replies delivered to the application so far."""
    return Frame(DELIVERED, connection, time, replies.to_bytes(4, "little"))


def write(file: IO[bytes], frame: Frame) -> None:
    """Append a frame to a file."""
    write_batch(file, batch_of(frame))


def write_batch(file: IO[bytes], batch: Batch) -> None:
    """Append the frames of a batch to a file."""
    kind, connection, time, pack = batch.kind, batch.connection, batch.time, _HEADER.pack
    file.write(b"".join([pack(kind, connection, time, len(data)) + data for data in batch.data]))


def mask_secrets(path: Path) -> None:
    """Overwrite the secrets in a recording file with asterisks. Raises `HistoryError`."""
    mask = redactors().masking
    if not path.exists():
        return
    try:
        with path.open("r+b") as file:
            # Searching each frame costs far more than searching overlapping chunks.
            chunks = range(0, path.stat().st_size, _SEARCH_CHUNK_BYTES)
            size = _SEARCH_CHUNK_BYTES + mask.longest
            if not any(mask.spans(os.pread(file.fileno(), size, at)) for at in chunks):
                return
            offset = 0
            for batch in read_batches(path):
                for data in batch.data:
                    offset += HEAD_BYTES + len(data)
                    if (masked := mask(data)) != data:
                        file.seek(offset - len(data))
                        file.write(masked)
    except OSError as e:
        raise HistoryError(f"cannot write {path}: {e.strerror or e}") from e


def data_at(file: IO[bytes], at: int) -> bytes:
    """Return the data of the frame at the file offset `at`."""
    file.seek(at)
    return file.read(_HEADER.unpack(file.read(_HEADER.size))[3])


def read(path: Path) -> Iterator[Frame]:
    """Yield the frames of a recording file one by one. For the errors, see `read_batches`."""
    for batch in read_batches(path):
        yield from batch.frames()


def read_batches(path: Path) -> Iterator[Batch]:
    """Yield the frames of a recording file in batches, ignoring an incomplete last frame.

    Raises `HistoryError` if the file cannot be read, or contains anything but frames.
    """
    try:
        with path.open("rb") as file:
            yield from _parse_batches(path, file)
    except OSError as e:
        raise HistoryError(f"cannot read {path}: {e.strerror or e}") from e


def _parse_batches(path: Path, file: IO[bytes]) -> Iterator[Batch]:
    chunk, offset, chunk_offset, unpack = b"", 0, 0, _HEADER_PREFIX_AND_SIZE.unpack_from
    while True:
        size, chunk_size = 0, len(chunk)
        last_header_offset = chunk_size - HEAD_BYTES
        while offset <= last_header_offset:
            kind, connection, time, size = _HEADER.unpack_from(chunk, offset)
            if not OPENED <= kind <= PROCESS:
                raise HistoryError(
                    f"{path} is damaged or is not a traffic recording: invalid frame at byte "
                    f"{chunk_offset + offset} (kind {kind})"
                )
            data = []
            # Frames belong to one batch as long as their kind, connection and time are equal, which
            # one comparison of the raw bytes tests.
            prefix = batch_prefix = chunk[offset : offset + _HEADER_PREFIX_BYTES]
            while prefix == batch_prefix and (end := offset + HEAD_BYTES + size) <= chunk_size:
                data.append(chunk[end - size : end])
                offset = end
                if offset > last_header_offset:
                    break
                prefix, size = unpack(chunk, offset)
            if not data:
                # The frame extends beyond this chunk, so read more.
                break
            yield Batch(kind, connection, time, data)
            size = 0
        next_chunk = file.read(max(_READ_CHUNK_BYTES, size))
        if not next_chunk:
            return
        chunk_offset += offset
        chunk, offset = chunk[offset:] + next_chunk, 0
