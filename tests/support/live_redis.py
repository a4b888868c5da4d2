"""Starts a real Redis server (7.0 by default), and connects to it with a raw RESP client."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.environments.ports import PortReservations
from harness.redis.resp import pack
from tests.conftest import require_server_binary
from tests.support.daemon import redis_process


class Redis:
    """A connection that returns replies as raw RESP."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=10)
        self._file = self._socket.makefile("rb")

    def send(self, *words: str | bytes) -> None:
        self._socket.sendall(pack(w if isinstance(w, bytes) else w.encode() for w in words))

    def call(self, *words: str | bytes) -> bytes:
        self.send(*words)
        return self.read()

    def read(self) -> bytes:
        line = self._file.readline()
        kind, count = line[:1], line[1:-2]
        if kind in b"$=" and int(count) >= 0:
            return line + self._file.read(int(count) + 2)
        if kind in b"*~>%":
            element_count = max(0, int(count)) * (2 if kind == b"%" else 1)
            return line + b"".join(self.read() for _ in range(element_count))
        return line

    def skip(self, count: int) -> None:
        self._file.read(count)

    def line(self) -> bytes:
        return self._file.readline()

    def close(self) -> None:
        self._file.close()
        self._socket.close()


@contextmanager
def redis_server(folder: Path, *options: str, version: str = "redis-7.0") -> Iterator[int]:
    """Start a server on the data in a folder, without automatic saves; yield its port."""
    reserved = PortReservations()
    port = reserved.take()
    process = redis_process(require_server_binary(version), folder, port, *options)
    try:
        process.until(lambda: _has_loaded(port), "it is still loading")
        yield port
    finally:
        process.stop()
        reserved.close()


def _has_loaded(port: int) -> bool:
    redis = Redis(port)
    try:
        return not redis.call("PING").startswith(b"-LOADING")
    finally:
        redis.close()
