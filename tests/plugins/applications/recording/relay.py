"""A TCP proxy that records the traffic between a test's clients and its server.

The proxy is slow and simple, and shares no code with the harness's recorder. Its recordings of real
clients and servers therefore also check the specification of the file format.
"""

import contextlib
import socket
import threading
import time

from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.frames import Frame
from harness.redis.resp import RequestParser, pack


class Relay:
    """Listens on `self.port`, forwards to `server_port` and records the traffic in `path`."""

    def __init__(self, path, server_port):
        self._file = path.open("wb")
        self._server_port = server_port
        self._lock = threading.Lock()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._sockets = []
        self._threads = [threading.Thread(target=self._accept_connections)]
        self._threads[0].start()

    def __enter__(self):
        return self

    def __exit__(self, exception_type, *_):
        """Wait until all connections are closed. After an exception, close them first."""
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        for each in self._sockets if exception_type is not None else ():
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join()
        for each in self._sockets:
            each.close()
        self._file.close()

    def _write_frame(self, kind, connection, data):
        with self._lock:
            frames.write(self._file, Frame(kind, connection, time.monotonic_ns(), data))

    def _accept_connections(self):
        number = 0
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            number += 1
            server = socket.create_connection(("127.0.0.1", self._server_port))
            self._sockets += client, server
            self._write_frame(frames.OPENED, number, b"n1")
            for forward in (self._forward_requests, self._forward_replies):
                self._threads.append(
                    threading.Thread(target=forward, args=(number, client, server))
                )
                self._threads[-1].start()

    def _forward_requests(self, number, client, server):
        parser = RequestParser()
        while data := _receive_chunk(client):
            for arguments in parser.feed(data):
                self._write_frame(frames.REQUEST, number, pack(arguments))
            server.sendall(data)
        self._write_frame(frames.CLOSED, number, frames.BY_APPLICATION)
        with contextlib.suppress(OSError):
            server.shutdown(socket.SHUT_RDWR)

    def _forward_replies(self, number, client, server):
        buffer, reply_count = b"", 0
        while data := _receive_chunk(server):
            buffer += data
            while (end := _find_reply_end(buffer, 0)) is not None:
                self._write_frame(frames.REPLY, number, buffer[:end])
                buffer, reply_count = buffer[end:], reply_count + 1
            client.sendall(data)
            with self._lock:
                frames.write(
                    self._file, frames.delivery_frame(number, time.monotonic_ns(), reply_count)
                )
        with contextlib.suppress(OSError):
            client.shutdown(socket.SHUT_RDWR)


def _receive_chunk(connection):
    try:
        return connection.recv(1 << 16)
    except OSError:
        return b""


def _find_reply_end(data, at):
    """Return the end offset of the RESP reply at offset `at`, or None if it is incomplete."""
    line = data.find(b"\r\n", at)
    if line < 0:
        return None
    kind, head, at = data[at : at + 1], data[at + 1 : line], line + 2
    if kind in b"$=!":
        end = at if head == b"-1" else at + int(head) + 2
        return end if end <= len(data) else None
    if kind in b"*~>%":
        for _ in range(int(head) * (2 if kind == b"%" else 1)):
            at = _find_reply_end(data, at)
            if at is None:
                return None
    return at
