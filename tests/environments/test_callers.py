"""When processes share a proxy port, the proxy identifies the process that connected."""

import asyncio
import contextlib
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from harness.environments.fault_proxy import callers
from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.tcp_sockets import inode_of

pytestmark = pytest.mark.real
SENDER_SCRIPT = """
import socket, sys, time
sys.stdin.read()  # until the proxy knows this process
connection = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
connection.sendall(b"x" * int(sys.argv[2]))
time.sleep(20)
"""


@contextlib.contextmanager
def sender(port: int, size: int, *, launcher: bool = False) -> Iterator[subprocess.Popen]:
    """Start a process group that sends `size` bytes to `port` once its stdin is closed.

    Args:
        launcher: Start the sender as the child of a shell, so that it is not the group leader.
    """
    argv = [sys.executable, "-c", SENDER_SCRIPT, str(port), str(size)]
    if launcher:
        argv = ["sh", "-c", '"$@"; true', "sh", *argv]
    process = subprocess.Popen(argv, stdin=subprocess.PIPE, start_new_session=True)
    try:
        yield process
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


async def wait_for_link_stats(proxy: ProxyControl, pair: tuple[str, str], **wanted: int) -> None:
    """Wait until the statistics of a link have the `wanted` values."""
    for _ in range(1000):
        stats = (await proxy.stats())[pair]
        if stats.items() >= wanted.items():
            return
        await asyncio.sleep(0.02)
    raise AssertionError(f"{pair}: {stats}")


@pytest.mark.parametrize("find", [inode_of, callers._inode_from_proc])
def test_a_socket_inode_is_found_by_its_two_addresses(find: Callable[..., int | None]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        with socket.create_connection(server.getsockname()) as one:
            ends = one.getsockname(), one.getpeername()
            assert find(*ends) == os.fstat(one.fileno()).st_ino
        assert find(("127.0.0.1", 1), ("127.0.0.1", 2)) is None


@pytest.mark.parametrize("bus", [False, True])
def test_processes_that_share_a_port_are_partitioned_independently(
    tmp_path: Path, bus: bool
) -> None:
    async def main() -> None:
        async def swallow(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.read()
            writer.close()

        server = await asyncio.start_server(swallow, "127.0.0.1", 0)
        to = server.sockets[0].getsockname()
        proxy = ProxyControl(tmp_path / "log", 1)
        await proxy.open()
        try:
            ports = [
                await proxy.open_shared_port(["a", "b"], "s", to, each)
                for each in ("client", "bus")
            ]
            port = ports[bus]
            await proxy.apply({"s": frozenset({"b"})})
            with sender(port, 1000) as a, sender(port, 500, launcher=True) as b:
                for name, process in (("a", a), ("b", b)):
                    await proxy.guard(name, process.pid, guard=True)
                    process.stdin.close()
                await wait_for_link_stats(proxy, ("a", "s"), passed=1000, held_now=0)
                await wait_for_link_stats(proxy, ("b", "s"), passed=0, held_now=500)
                await proxy.heal()
                await wait_for_link_stats(proxy, ("b", "s"), passed=500, held_now=0)
        finally:
            await proxy.close()
            server.close()

    asyncio.run(main())
