"""Runs the data path of the fault proxy in this process, for one connection of an application."""

import contextlib
import os
import socket
from collections.abc import Iterator
from pathlib import Path

from harness.native._core import Traffic
from harness.plugins.applications.faults.proxy_commands import rows_of
from harness.redis.command_table import COMMANDS
from harness.redis.resp import pack

FULL_PROBE, SHORT_PROBE = pack([b"INFO"]), pack([b"INFO", b"replication"])
_ROWS = rows_of(COMMANDS)


@contextlib.contextmanager
def proxied(
    recording: Path | None, server: socket.socket, probes: bool = False
) -> Iterator[tuple[Traffic, socket.socket]]:
    """Yield a proxy that takes ownership of the socket `server`, and the client's socket."""
    traffic = Traffic(0)
    if recording:
        traffic.record(os.open(recording, os.O_WRONLY | os.O_CREAT | os.O_TRUNC), 1 << 30, 1 << 30)
    if probes:
        traffic.set_commands(_ROWS)
        traffic.enable_probes(SHORT_PROBE.decode())
    client, accepted = socket.socketpair()
    for each in accepted, server:
        each.setblocking(False)
    client.settimeout(10)
    number = traffic.accept(accepted.detach(), traffic.flow(), traffic.flow(), "n1")
    traffic.connect(number, server.detach())
    try:
        with client:
            yield traffic, client
    finally:
        traffic.end_recording()
        traffic.end()


def receive_all(client: socket.socket) -> str:
    return b"".join(iter(lambda: client.recv(1 << 16), b"")).decode()


def settle(traffic: Traffic) -> None:
    """Wait for two rounds of the proxy's loop, after which it has read the bytes sent so far."""
    traffic.heard()
    traffic.heard()
