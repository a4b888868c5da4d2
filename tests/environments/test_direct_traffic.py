"""Tests the detection of connections and files that faults cannot reach."""

import asyncio
import contextlib
import os
import socket
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from harness import EnvironmentOptions, ProcessSpec
from harness.environments import peer_sockets
from harness.environments.local import LocalEnvironment
from harness.environments.tcp_sockets import connection_of, tcp_sockets
from harness.nemesis import grudges
from harness.nemesis.partition import prepare_partition
from harness.nemesis.protocol import Effect
from harness.nemesis.system import System
from tests.support.exploration import soak

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")

SERVER = """
import socketserver, sys
class Echo(socketserver.BaseRequestHandler):
    def handle(self):
        while data := self.request.recv(99): self.request.send(data)
socketserver.ThreadingTCPServer.allow_reuse_address = True
server = socketserver.ThreadingTCPServer(("127.0.0.1", int(sys.argv[1])), Echo)
print("ready", flush=True)
server.serve_forever()
"""
# A child process with one channel through the proxy, and a direct one that depends on the mode.
PEER = """
import os, socket, sys, time
mode, proxy, port = sys.argv[1:]
if os.fork(): os.wait()
connect = lambda port: socket.create_connection(("127.0.0.1", int(port)))
proxied, direct = connect(proxy), connect(port)
print("ready", flush=True)
while True:
    proxied.send(b"x")
    if mode == "lasting": direct.send(b"x")
    if mode == "short":
        with connect(port) as brief: brief.send(b"x"), brief.recv(1)
    time.sleep(0.002)
"""


async def start(env: LocalEnvironment, node: str, *arguments: object) -> None:
    argv = [sys.executable, "-S", "-c", *map(str, arguments)]
    await env.start(ProcessSpec(name=node, node=node, argv=argv))
    async with asyncio.timeout(30):
        while True:
            if "ready" in await env.log_tail(node):
                return
            await asyncio.sleep(0.02)


async def partition_effect(env: LocalEnvironment, mode: str, isolated: str) -> Effect:
    env.declare_ports(["peer"])
    await env.open()
    try:
        address, proxy = (
            env.control_address("n1", "peer"),
            env.address("n1", seen_from="n2", port="peer"),
        )
        await start(env, "n1", SERVER, address[1])
        await start(env, "n2", PEER, mode, proxy[1], address[1])
        no_target: Any = None
        system = System(env, no_target, beyond_tolerance=True)
        partition = await prepare_partition(system, grudges.isolate_host(env.nodes, isolated), {})
        await env.network.apply(system.grudge())
        with socket.create_connection(address) as control:
            control.send(b"the harness's own connections do not count")
            await asyncio.sleep(3 if mode == "short" else 0.5)
            return await partition.heal()
    finally:
        await env.close()


@pytest.mark.real
@pytest.mark.parametrize(
    ("mode", "isolated", "is_bypassed"),
    [
        ("lasting", "n1", True),
        ("short", "n1", True),
        ("idle", "n1", False),
        ("lasting", "n3", False),
    ],
)
def test_direct_traffic_makes_a_partition_ineffective(
    tmp_path: Path, mode: str, isolated: str, is_bypassed: bool
) -> None:
    env = LocalEnvironment(EnvironmentOptions(nodes=3, run_dir=tmp_path))
    effect = asyncio.run(partition_effect(env, mode, isolated))
    link = f"n2>n1:{env.control_address('n1', 'peer')[1]}"
    assert effect.measured.get("direct_links") == ([link] if is_bypassed else None)
    assert effect.effective == (mode == "idle")


# Both servers run this. n1 has a UDP port and a Unix socket, which n2 uses according to `mode`.
OTHER_SOCKETS = """
import socket, sys, threading, time
node, mode, port, path = sys.argv[1:]
udp, address = socket.socket(type=socket.SOCK_DGRAM), ("127.0.0.1", int(port))
def connect_unix():
    client = socket.socket(socket.AF_UNIX)
    client.connect(path)
    return client
def accept(listener):
    while True:
        with listener.accept()[0] as connection:
            while connection.recv(1): connection.send(b"x")
if node == "n1":
    udp.bind(address)
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(path), listener.listen()
    threading.Thread(target=accept, args=[listener]).start()
    own = connect_unix() if mode == "idle" else None
    udp.sendto(b"before the partition", address), udp.recv(99)
    print("ready", flush=True)
    while True: udp.recv(99)
if mode == "connected-udp": udp.connect(address)
unix = connect_unix() if mode == "unix" else None
print("ready", flush=True)
while True:
    if mode == "udp": udp.sendto(b"x", address)
    if mode == "connected-udp": udp.send(b"x")
    if mode == "brief-udp":
        with socket.socket(type=socket.SOCK_DGRAM) as brief: brief.sendto(b"x", address)
    if mode == "unix": unix.send(b"x"), unix.recv(1)
    if mode == "brief-unix":
        with connect_unix() as brief: brief.send(b"x"), brief.recv(1)
    time.sleep(0.002)
"""


async def other_sockets_seen(folder: Path, mode: str, isolated: str) -> list[str]:
    """Return the fields of a partition's effect that name sockets, and verify their content."""
    env = LocalEnvironment(EnvironmentOptions(nodes=3, run_dir=folder))
    await env.open()
    try:
        port = env.control_address("n1")[1]
        for node in "n1", "n2":
            await start(env, node, OTHER_SOCKETS, node, mode, port, "../n1/socket")
        no_target: Any = None
        system = System(env, no_target, beyond_tolerance=True)
        partition = await prepare_partition(system, grudges.split([isolated], ["n1"]), {})
        await asyncio.sleep(3 if mode == "brief-unix" else 0.3)
        measured = (await partition.heal()).measured
    finally:
        await env.close()
    expected = {"udp_sockets": [f"n1:{port}"], "unix_sockets": ["n1:../n1/socket"]}
    assert all(measured.get(field, names) == names for field, names in expected.items())
    return [field for field in expected if field in measured]


@pytest.mark.real
@pytest.mark.parametrize(
    ("mode", "isolated", "fields"),
    [
        ("brief-udp", "n2", ["udp_sockets"]),
        ("unix", "n2", ["unix_sockets"]),
        ("idle", "n2", []),
        soak("udp", "n2", ["udp_sockets"]),
        soak("connected-udp", "n2", ["udp_sockets"]),
        soak("brief-unix", "n2", ["unix_sockets"]),
        soak("unix", "n3", []),
        soak("udp", "c1", []),
    ],
)
def test_udp_and_unix_sockets_between_servers_are_reported(
    tmp_path: Path, mode: str, isolated: str, fields: list[str]
) -> None:
    found = asyncio.run(other_sockets_seen(tmp_path, mode, isolated))
    if not can_borrow_sockets() and "udp_sockets" not in fields:
        found = [each for each in found if each != "udp_sockets"]  # any datagram here counts
    assert found == fields


def can_borrow_sockets() -> bool:
    with socket.socket() as own, contextlib.suppress(OSError):
        return connection_of(os.getpid(), own.fileno()) is None
    return False


@pytest.mark.parametrize("may_borrow", [True, False])
@pytest.mark.parametrize("has_firewall", [False, True])
@pytest.mark.parametrize("client", ["n1", "n2"])
def test_connected_sockets_count_only_between_servers(
    monkeypatch: pytest.MonkeyPatch, may_borrow: bool, has_firewall: bool, client: str
) -> None:
    if not may_borrow:
        monkeypatch.setattr(peer_sockets, "borrowed_socket", Mock(side_effect=PermissionError))
    with contextlib.ExitStack() as stack:
        udp = [stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in range(2)]
        listener, caller = (stack.enter_context(socket.socket(socket.AF_UNIX)) for _ in range(2))
        for each in udp:
            each.bind(("127.0.0.1", 0))
        for each, other in udp, udp[::-1]:
            each.connect(other.getsockname())
        listener.bind(f"\0harness-test-{os.getpid()}")
        listener.listen()
        caller.connect(listener.getsockname())
        accepted = stack.enter_context(listener.accept()[0])
        servers = {udp[0]: "n1", accepted: "n1", udp[1]: client, caller: client}
        owners = {
            os.fstat(each.fileno()).st_ino: peer_sockets.Owner(server, os.getpid(), each.fileno())
            for each, server in servers.items()
        }
        watch = peer_sockets.PeerSocketWatch(lambda pid: "n1", with_udp=not has_firewall)
        watch.begin(owners)
        udp[1].send(b"x")
        udp[0].recv(1)
        watch.inspect(owners, owners)
    expected = {"unix"} if has_firewall else {"udp", "unix"}
    assert {each.transport for each in watch.used()} == (expected if client == "n2" else set())


@pytest.mark.parametrize("may_borrow", [True, False])
@pytest.mark.parametrize("name", ["", f"\0harness-datagrams-{os.getpid()}"], ids=["auto", "chosen"])
def test_a_unix_datagram_socket_counts_only_with_a_chosen_name(
    monkeypatch: pytest.MonkeyPatch, may_borrow: bool, name: str
) -> None:
    if not may_borrow:
        monkeypatch.setattr(peer_sockets, "borrowed_socket", Mock(side_effect=PermissionError))
    watch = peer_sockets.PeerSocketWatch(lambda pid: None, with_udp=True)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.bind(name)
        owner = peer_sockets.Owner("n1", os.getpid(), sock.fileno())
        watch.begin({os.fstat(sock.fileno()).st_ino: owner})
    assert bool(watch.used()) == bool(name)


def test_both_ways_to_inspect_a_connection_agree() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as client,
    ):
        (listed,) = tcp_sockets({os.fstat(client.fileno()).st_ino})
        assert listed.remote.port == server.getsockname()[1]
        with contextlib.suppress(PermissionError):  # containers may forbid pidfd_getfd
            assert connection_of(os.getpid(), client.fileno()) == listed._replace(sent=0)
            assert connection_of(os.getpid(), server.fileno()) is None
        assert os.get_blocking(client.fileno())
