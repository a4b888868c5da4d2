"""The application under test: sends the generated program of a seed to REDIS_HOST:REDIS_PORT.

    python -m tests.plugins.applications.programs.client SEED SECONDS

It spreads the program over SECONDS, and prints each command with its reply. It uses only the
standard library, so that it starts quickly and no driver changes or retries a command.
"""

import os
import re
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import IO, Any, Final

from tests.plugins.applications.programs.generator import Connection, Pipeline, generate

TIMEOUT_S: Final = 20.0
_TIME_PLACEHOLDER: Final = re.compile(r"<(m?s)\+(-?\d+)>")


class Error(str):
    """An error reply."""

    __slots__ = ()


def read_reply(stream: IO[bytes]) -> Any:
    """Return the next RESP2 or RESP3 reply, with text in Latin-1."""
    line = stream.readline().decode("latin-1")
    if not line:
        raise ConnectionResetError("the server closed the connection")
    kind, head = line[0], line[1:-2]
    if kind == "_" or (kind in "$*" and head == "-1"):
        return None
    if kind in "$=!":
        return stream.read(int(head) + 2)[:-2].decode("latin-1")
    if kind in "*~":
        return [read_reply(stream) for _ in range(int(head))]
    if kind == "%":
        return {str(read_reply(stream)): read_reply(stream) for _ in range(int(head))}
    return Error(head) if kind == "-" else head


class Client:
    """A connection that reconnects after a failover, and never sends a command twice."""

    dump = ""  # the last payload that DUMP returned on any connection

    def __init__(self, address: tuple[str, int], protocol: int) -> None:
        self._address, self._protocol = address, protocol
        self._stream: Any = None

    def send(self, pipeline: Pipeline) -> list[Any]:
        """Send a pipeline and return its replies, or an empty list if the connection failed."""
        try:
            if self._stream is None:
                with socket.create_connection(self._address, TIMEOUT_S) as connection:
                    self._stream = connection.makefile("rwb")
                self._exchange([["HELLO", str(self._protocol)]])
            replies = self._exchange(pipeline)
        except OSError:
            self.close()
            time.sleep(0.05)
            return []
        for command, reply in zip(pipeline, replies, strict=True):
            if command[0] == "DUMP" and type(reply) is str and reply != "QUEUED":
                Client.dump = reply
            elif isinstance(reply, Error) and reply.startswith(("MOVED", "READONLY")):
                self.close()
                if reply.startswith("MOVED"):  # all nodes run on one host, so only the port changes
                    self._address = self._address[0], int(reply.rpartition(":")[2])
        return replies

    def close(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            try:
                stream.close()
            except OSError:  # closing flushes buffered commands, which fails on a broken connection
                return

    def _exchange(self, pipeline: Pipeline) -> list[Any]:
        for command in pipeline:
            arguments = [_fill_placeholder(argument).encode("latin-1") for argument in command]
            self._stream.write(b"*%d\r\n" % len(arguments))
            self._stream.writelines(
                b"$%d\r\n%b\r\n" % (len(argument), argument) for argument in arguments
            )
        self._stream.flush()
        return [read_reply(self._stream) for _ in pipeline]


def _fill_placeholder(argument: str) -> str:
    """Replace a time or `<dump>` placeholder with its current value. Other arguments are kept."""
    if match := _TIME_PLACEHOLDER.fullmatch(argument):
        ms = time.time_ns() // 1_000_000 + int(match[2])
        return str(ms if match[1] == "ms" else ms // 1000)
    return Client.dump if argument == "<dump>" else argument


def _send_pipelines(
    address: tuple[str, int], number: int, connection: Connection, seconds: float
) -> int:
    """Send a connection's pipelines; return the number of replies that are not errors."""
    client, succeeded = Client(address, connection.protocol), 0
    for pipeline in connection.pipelines:
        for command, reply in zip(pipeline, client.send(pipeline), strict=False):
            failed = isinstance(reply, Error)
            succeeded += not failed
            sys.stdout.write(f"{number} {command!a} {'error' if failed else '->'} {reply!a}\n")
        time.sleep(seconds / len(connection.pipelines))
    client.close()
    return succeeded


def main(seed: int, seconds: float) -> None:
    address = os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"])
    client = Client(address, 3)
    (docs,) = client.send([["COMMAND", "DOCS"]])
    client.close()
    program = generate(docs, seed, has_replica=seconds > 0)  # only a failover needs time
    _send_pipelines(address, 0, Connection(2, [program.setup]), 0)
    with ThreadPoolExecutor(len(program.connections)) as pool:
        running = [
            pool.submit(_send_pipelines, address, number, connection, seconds)
            for number, connection in enumerate(program.connections, 1)
        ]
    total = sum(len(pipeline) for each in program.connections for pipeline in each.pipelines)
    print(f"{sum(each.result() for each in running)} of {total} commands succeeded")


if __name__ == "__main__":
    main(int(sys.argv[1]), float(sys.argv[2]))
