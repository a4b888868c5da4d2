"""The process that serves port-forwards, so that they take no time from the clients' event loop.

The arguments are the file descriptor on which the parent serves its login, and the selection.
Each line on stdin, `[id, pod, port]`, sets the destination of a local port; the pod is null while
its server is down. For a new id, the process opens a port and prints its number. It prints `[id,
pod, seconds, reason]` when a port-forward breaks, and exits at the end of stdin.

Every connection has its own stream to the API server, so nothing remains broken. A failure closes
the client's connection and repeats no bytes, which leaves the requests in flight indeterminate.
"""

import asyncio
import contextlib
import json
import re
import sys
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Any, Final, NamedTuple

from httpx_ws import WebSocketDisconnect

from harness.environments.kubernetes.api import REQUEST_TIMEOUT_S, Api, ApiError, Selection
from harness.environments.kubernetes.login import ParentLogin
from harness.environments.ports import LOOPBACK
from harness.printing import echo_json

DATA: Final = b"\0"  # the other channel carries errors
CHUNK_BYTES: Final = 1 << 16
# Opening a stream takes several round trips, which may exceed the timeout of a query.
SPARE_TUNNELS: Final = 2
# Without this limit per port, clients that time out and reconnect would build a growing backlog.
MAX_OPENING: Final = 3
TOO_SLOW: Final = "it was too slow for a client's timeout"
SLOW_S: Final = 0.25  # the shortest timeout of a client
NORMAL_CLOSURE: Final = 1000
# The errors of the container runtime's connection to the server, inside the pod.
_SERVER_ERROR: Final = re.compile(r"(?i)connection refused|connection reset by peer|broken pipe")


class Client(NamedTuple):
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    accepted_at: float

    @property
    def has_left(self) -> bool:
        # `at_eof` is false while a request is still buffered.
        return self.writer.is_closing() or getattr(self.reader, "_eof", False)


class Tunnel:
    """A stream to a port of a pod. It gets its client after it has opened."""

    def __init__(self, on_open: Callable[[], None]) -> None:
        self.client = asyncio.Future[Client]()
        self.is_open, self._on_open = False, on_open
        self.waiting_since: float | None = None  # when the client began to wait for a reply

    async def run(self, api: Api, pod: str, port: int) -> None:
        """Copy bytes until the client or the server closes. Raises `ApiError` for any other end."""
        has_closed = False
        try:
            async with api.websocket(f"pods/{pod}/portforward", ports=port) as stream:
                await self._copy(stream)
                has_closed = True
        except ApiError:
            if not has_closed:
                raise

    async def _copy(self, stream: Any) -> None:
        for _ in range(2):  # both channels begin with the port's number
            await stream.receive_bytes(REQUEST_TIMEOUT_S)
        self.is_open = True
        self._on_open()
        opened_at = time.monotonic()
        tasks = upload, download = [
            asyncio.create_task(each) for each in (self._upload(stream), self._download(stream))
        ]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            # If sending failed, only the last message shows whether the server had closed.
            if download.done() or upload.exception():
                await download
            elif (since := self.waiting_since) and (
                opened_at - since > SLOW_S or not await _responds(stream)
            ):
                raise ApiError(TOO_SLOW)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _upload(self, stream: Any) -> None:
        reader = (await asyncio.shield(self.client)).reader
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(CHUNK_BYTES):
                self.waiting_since = self.waiting_since or time.monotonic()
                await stream.send_bytes(DATA + data)

    async def _download(self, stream: Any) -> None:
        try:
            while (message := await stream.receive_bytes()).startswith(DATA):
                writer = (await asyncio.shield(self.client)).writer
                self.waiting_since = None
                writer.write(message[1:])
                await writer.drain()
            if not _SERVER_ERROR.search(error := message[1:].decode(errors="replace")):
                raise ApiError(error)
        except WebSocketDisconnect as e:
            if e.code != NORMAL_CLOSURE:
                raise
        except ConnectionError:
            pass  # the client has left


async def _responds(stream: Any) -> bool:
    """Return whether the stream's far end responds, so that a silence is the server's."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(SLOW_S):
            await (await stream.ping()).wait()
            return True
    return False


class ForwardedPort:
    """A local port that leads to a port of the current pod."""

    def __init__(self, api: Api, key: int, port: int) -> None:
        self._api, self._key, self._port = api, key, port
        self._pod: str | None = None
        self._tunnels: dict[Tunnel, asyncio.Task[None]] = {}
        self._waiting: list[Client] = []

    def lead_to(self, pod: str | None) -> None:
        self._pod = pod
        for spare in self._spares():
            self._tunnels.pop(spare).cancel()
        self._dispatch()

    def _spares(self) -> list[Tunnel]:
        return [each for each in self._tunnels if not each.client.done()]

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._waiting.append(Client(reader, writer, time.monotonic()))
        self._dispatch(SPARE_TUNNELS)

    def _dispatch(self, spares: int = 0) -> None:
        """Assign open tunnels to the waiting clients, and open further tunnels."""
        for client in list(self._waiting):
            if self._pod is None or client.has_left:
                client.writer.close()
                if time.monotonic() - client.accepted_at > SLOW_S:
                    self._report(self._pod, client.accepted_at, TOO_SLOW)
            elif tunnel := next((each for each in self._spares() if each.is_open), None):
                tunnel.waiting_since = client.accepted_at
                tunnel.client.set_result(client)
            else:
                continue
            self._waiting.remove(client)
        while self._pod and len(self._spares()) < min(len(self._waiting) + spares, MAX_OPENING):
            tunnel = Tunnel(self._dispatch)
            self._tunnels[tunnel] = asyncio.create_task(self._serve(tunnel, self._pod))

    def _report(self, pod: str | None, since: float | None, why: str) -> None:
        echo_json([self._key, pod, time.monotonic() - since if since else 0, why])

    async def _serve(self, tunnel: Tunnel, pod: str) -> None:
        try:
            await tunnel.run(self._api, pod, self._port)
        except ApiError as e:
            if tunnel.client.done():
                self._report(pod, tunnel.waiting_since, str(e))
            while self._waiting and not tunnel.is_open:
                client = self._waiting.pop()
                self._report(pod, client.accepted_at, str(e))
                client.writer.close()
        finally:
            self._tunnels.pop(tunnel, None)
            if tunnel.client.done():
                tunnel.client.result().writer.close()


async def serve(selection: Selection, login: ParentLogin) -> None:
    api, commands = Api(selection, login), asyncio.StreamReader()
    ports: dict[int, ForwardedPort] = {}
    await api.open()
    protocol = asyncio.StreamReaderProtocol(commands)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    async for line in commands:
        key, pod, port = json.loads(line)
        if key not in ports:
            ports[key] = ForwardedPort(api, key, port)
            server = await asyncio.start_server(ports[key].accept, LOOPBACK, 0)
            echo_json(server.sockets[0].getsockname()[1])
        ports[key].lead_to(pod)


if __name__ == "__main__":
    asyncio.run(serve(Selection(*sys.argv[2:]), ParentLogin(Connection(int(sys.argv[1])))))
