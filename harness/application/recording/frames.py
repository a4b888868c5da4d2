"""The file of frames: what went over the connections of an application, and when.

Each frame has a head of 17 bytes (little-endian: kind, connection, time, size) and `size` bytes.
The recorder only appends, and knows nothing of commands but where one ends, so that it costs next
to nothing: what the bytes mean is read when the application has ended. Rejected: a capture of
packets (pcap), which would leave it to the reader to join them and to tell what a kill cut off; and
lines of JSON, as values are bytes, and long ones.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Final

import msgspec

from harness.errors import HistoryError

OPENED: Final = 1  # the name of the process that the connection leads to
REQUEST: Final = 2  # a command, whole, as it was sent: when its last byte came
REPLY: Final = 3  # a reply or a push message, whole: when its last byte reached the recorder
HEARD: Final = 4  # how many replies of the connection the application was given so far, whole
CLOSED: Final = 5  # `BY_APPLICATION` or `BY_SERVER`
LOST: Final = 6  # why the rest of the connection can't be followed
PORT: Final = 7  # the connection's source port as the server sees it, in decimal digits
BY_APPLICATION: Final = b"a"
BY_SERVER: Final = b"s"

_HEAD: Final = struct.Struct("<BIQI")
HEAD_BYTES: Final = _HEAD.size
_CHUNK: Final = 1 << 20


class Frame(msgspec.Struct, frozen=True, gc=False):
    """`connection`: its number, from 1. `time`: nanoseconds of `time.monotonic_ns()`."""

    kind: int
    connection: int
    time: int
    data: bytes = b""


def heard(connection: int, time: int, replies: int) -> Frame:
    """Return the frame that says how many replies the application was given so far."""
    return Frame(HEARD, connection, time, replies.to_bytes(4, "little"))


def write(file: IO[bytes], frame: Frame) -> None:
    """Append a frame to a file."""
    file.write(_HEAD.pack(frame.kind, frame.connection, frame.time, len(frame.data)))
    file.write(frame.data)


def data_at(file: IO[bytes], at: int) -> bytes:
    """Return the data of the frame that begins at a byte of a file."""
    file.seek(at)
    return file.read(_HEAD.unpack(file.read(_HEAD.size))[3])


def read(path: Path) -> Iterator[Frame]:
    """Yield the frames of a file, all but one that was cut off at its end.

    Raises `HistoryError` if the file can't be read, or has something else than frames.
    """
    try:
        with path.open("rb") as file:
            yield from _frames(path, file)
    except OSError as e:
        raise HistoryError(f"cannot read {path}: {e.strerror or e}") from e


def _frames(path: Path, file: IO[bytes]) -> Iterator[Frame]:
    chunk, at, passed = b"", 0, 0
    while True:
        size, whole = 0, len(chunk)
        while whole - at >= HEAD_BYTES:
            kind, connection, time, size = _HEAD.unpack_from(chunk, at)
            if not OPENED <= kind <= PORT:
                raise HistoryError(
                    f"{path} is damaged or is not a traffic recording: invalid frame at byte "
                    f"{passed + at} (kind {kind})"
                )
            end = at + HEAD_BYTES + size
            if end > whole:
                break
            yield Frame(kind, connection, time, chunk[at + HEAD_BYTES : end])
            at = end
        more = file.read(max(_CHUNK, size))
        if not more:
            return
        passed += at
        chunk, at = chunk[at:] + more, 0
