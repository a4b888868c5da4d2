"""Runs the driver of an embedded database as a node, so that faults reach the database.

With the arguments HOST PORT COUNT COMMAND…, this program is the node: it starts COUNT processes of
the user's driver, and forwards requests from TCP connections to them. Without arguments, it is the
driver of a client, and relays requests to the node. Every fault and check thus works as it does
for a server.

The program imports only the standard library, because it starts again after every kill.
"""

import contextlib
import io
import itertools
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Container, Iterator, Sequence
from typing import Any, Final

COMMAND: Final = (sys.executable, "-I", "-S", __file__)
_RESULT_FIELDS: Final = ("value", "error", "type")
_LOG_FIELDS: Final = ("level", "msg", "message")
Message = dict[str, Any]


def is_log_record(message: Message, pending_ids: Container[int]) -> bool:
    """Return whether an object that a driver printed is only output.

    A log record may have an `id` of its own, as MongoDB's do, and a reply may have extra fields.
    """
    if not message.keys() - {"id", *_RESULT_FIELDS}:
        return False
    if not isinstance(message.get("id"), int) or message["id"] not in pending_ids:
        return True
    # Without a field of log records, this is a malformed reply, which must be reported.
    return bool(message.keys() & _LOG_FIELDS) and message.keys().isdisjoint(_RESULT_FIELDS)


def _send(stream: io.BufferedIOBase, message: Message) -> None:
    stream.write(json.dumps(message).encode() + b"\n")
    stream.flush()


class _Driver:
    """A process of the user's driver, which several connections may share."""

    def __init__(self, argv: Sequence[str]) -> None:
        (stdin, requests), (replies, stdout) = os.pipe(), os.pipe()
        # The driver inherits both ends of its pipes. Otherwise it would see them close while the
        # node is being killed, and might have time to shut the database down cleanly.
        self._process = subprocess.Popen(
            argv, stdin=stdin, stdout=stdout, pass_fds=(requests, replies)
        )
        self._requests, self._replies = os.fdopen(requests, "wb"), os.fdopen(replies, "rb")
        self._lock = threading.Lock()
        self._settings: Message | None = None  # of the last `open`; None after an error
        threading.Thread(target=self._propagate_exit, daemon=True).start()

    def _propagate_exit(self) -> None:
        """Exit as the driver did, so that a crash of the database is a crash of the node."""
        code = self._process.wait()
        if code < 0:
            with contextlib.suppress(OSError):
                signal.raise_signal(-code)
        os._exit(code if code > 0 else 1)  # 0 would look like the launch of a daemon

    def call(self, request: Message, settings: Message) -> Message:
        """Return the reply to a request of a connection that was opened with `settings`."""
        with self._lock:
            if request["f"] != "open" and settings != self._settings:
                reply = self._exchange({"id": request["id"], "f": "open", "value": settings})
                if reply.get("type") != "ok":
                    self._settings = None
                    return {"error": "the database could not be opened", **reply}
            reply = self._exchange(request)
            is_open = request["f"] != "open" or reply.get("type") == "ok"
            self._settings = settings if is_open and reply.get("error") is None else None
            return reply

    def _exchange(self, request: Message) -> Message:
        _send(self._requests, request)
        while True:
            line = self._replies.readline()
            with contextlib.suppress(ValueError):
                reply, pending = json.loads(line), [request["id"]]
                if isinstance(reply, dict) and "id" in reply and not is_log_record(reply, pending):
                    return reply
            os.write(sys.stdout.fileno(), line)


def _serve_connection(connection: socket.socket, drivers: Iterator[_Driver]) -> None:
    with contextlib.suppress(OSError, ValueError), connection, connection.makefile("rwb") as stream:
        for request in map(json.loads, stream):
            if request["f"] == "open":
                driver, settings = next(drivers), request["value"]
            _send(stream, driver.call(request, settings))


def serve(host: str, port: str, count: str, *argv: str) -> None:
    """Assign connections to the driver's processes in turn, until one of the processes exits."""
    with socket.create_server((host, int(port))) as listener:
        drivers = itertools.cycle([_Driver(argv) for _ in range(int(count))])
        while True:
            arguments = listener.accept()[0], drivers
            threading.Thread(target=_serve_connection, args=arguments, daemon=True).start()


def relay() -> None:
    """Forward the requests on stdin to the node that the latest `open` names."""
    for request in map(json.loads, sys.stdin):
        try:
            if request["f"] == "open":
                settings = request["value"]
                address = settings["host"], settings["port"]
                with socket.create_connection(address, settings["timeout_ms"] / 1000) as connection:
                    stream = connection.makefile("rwb")  # keeps the connection open
            _send(stream, request)
            reply = stream.readline().decode()
            if not reply.endswith("\n"):
                raise ConnectionError("the node closed the connection")
        except OSError as e:
            reply = json.dumps({"id": request["id"], "error": str(e)})
        print(reply.rstrip(), flush=True)


if __name__ == "__main__":
    if sys.argv[1:]:
        serve(*sys.argv[1:])
    else:
        relay()
