"""A proxy that makes a Redis server look like a server with fewer commands."""

import contextlib
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator

from harness.redis.resp import RequestParser, pack, read_reply

CLOSE = b""
UNKNOWN = b"-ERR unknown command\r\n"


@contextlib.contextmanager
def partial_server(port: int, intercept: Callable[[list[str]], bytes | None]) -> Iterator[int]:
    """Yield the port of a proxy. `intercept` returns a reply, `CLOSE`, or None to forward."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            parser = RequestParser()
            self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with (
                contextlib.suppress(OSError),
                socket.create_connection(("127.0.0.1", port)) as backend,
                backend.makefile("rb") as replies,
            ):
                while data := self.request.recv(65536):
                    for command in parser.feed(data):
                        reply = intercept([each.decode("latin-1") for each in command])
                        if reply == CLOSE:
                            return
                        if reply is None:
                            backend.sendall(pack(command))
                            reply = read_reply(replies)
                        self.request.sendall(reply)

    class Server(socketserver.ThreadingTCPServer):
        daemon_threads, request_queue_size = True, 64

    with Server(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
            thread.join()
