"""Failed connection attempts and half-open connections of applications, on real sockets."""

import asyncio
import errno
import os
import socket
import ssl
import sys
from collections import Counter
from itertools import product
from pathlib import Path

import pytest

from harness.environments.ports import LOOPBACK, accepts_connections
from harness.native._core import Traffic
from harness.plugins.applications.proxy import REOPENED, refusals
from harness.plugins.applications.proxy.control import ApplicationControl
from harness.plugins.applications.proxy.faults import silence_applications
from harness.plugins.applications.proxy.links import ApplicationPort
from harness.plugins.applications.recording import frames
from tests.support.application.echo_proxy import with_application_proxy
from tests.support.conditions import closed_port
from tests.support.environments.echo_proxy import round_trip, stays_silent

pytestmark = pytest.mark.real
linux_only = pytest.mark.skipif(sys.platform != "linux", reason="needs socket filters")
LINK = [("c", "s")]


async def assert_refused(port: int) -> None:
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection(LOOPBACK, port)


class CountingTraffic(Traffic):
    """A data path that also counts the refused attempts, so that a test can wait for them."""

    attempts = 0

    def record_refused(self, node: str, attempts: int) -> None:
        self.attempts += attempts
        super().record_refused(node, attempts)


@linux_only
@pytest.mark.parametrize("mode", ["raw socket", "sock_diag", "neither", "shared port"])
def test_refused_attempts_are_recorded_or_marked_as_unobserved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mode: str
) -> None:
    if mode in ("sock_diag", "neither"):
        monkeypatch.setattr(refusals, "_observe_resets", lambda port, host: None)
    if mode == "neither":
        monkeypatch.setattr(refusals, "_observe_sockets", lambda port, host: None)
    observer = {"raw socket": refusals._observe_resets, "sock_diag": refusals._observe_sockets}
    expected = 3 if mode in observer else 0
    if expected:
        with closed_port() as unused:
            if (sock := observer[mode](unused)) is None:
                pytest.skip(f"this system or user cannot use {mode}")
            sock.close()
    traffic = CountingTraffic(0)
    traffic.record(os.open(tmp_path / "traffic", os.O_WRONLY | os.O_CREAT), 1 << 20, 1 << 20)

    async def main() -> None:
        accepted: asyncio.Queue[socket.socket] = asyncio.Queue()
        recorder = refusals.RefusalRecorder(traffic, "n1", shared=mode == "shared port")
        port = ApplicationPort(accepted.put, recorder)
        port.expect_applications()
        await port.open()
        with socket.create_connection((LOOPBACK, port.number)), await accepted.get():
            await port.close()  # an established connection that ends now is no failed attempt
        with closed_port() as other:
            await assert_refused(other)
        for _ in range(3):
            await assert_refused(port.number)
        async with asyncio.timeout(20):
            while traffic.attempts < expected:
                await asyncio.sleep(0.01)
        recorder.stop()
        port._bound_socket().close()

    asyncio.run(main())
    traffic.end_recording()
    found = Counter((f.kind, f.connection, f.data) for f in frames.read(tmp_path / "traffic"))
    assert found == Counter(
        {
            (frames.REFUSED, 0, b"n1"): expected,
            (frames.UNOBSERVED, 0, b"n1"): mode != "raw socket",
            (frames.UNOBSERVED, 0, f"n1{REOPENED}".encode()): mode != "raw socket",
        }
    )


def test_a_connection_that_never_reaches_the_server_is_marked(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        await ApplicationControl(proxy).record(tmp_path / "traffic")
        port = await ApplicationControl(proxy).follow("c", "s")
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        await round_trip(reader, writer, b"+a\r\n")
        with closed_port() as dead:
            await proxy.update_address("s", (LOOPBACK, dead))
            with pytest.raises(ConnectionResetError):  # noqa: PT012  # either step may see it
                reader, _ = await asyncio.open_connection(LOOPBACK, port)
                await reader.read()
        await ApplicationControl(proxy).end_recording()
        writer.close()

    with_application_proxy(tmp_path, test)
    recorded = frames.read(tmp_path / "traffic")
    assert [frame.connection for frame in recorded if frame.kind == frames.UNREACHED] == [2]


@pytest.mark.parametrize("permanently", [True, False])
def test_half_open_connections_stay_dead_unless_they_may_resume(
    tmp_path: Path, permanently: bool
) -> None:
    async def test(proxy, own_port, echo) -> None:
        port = await ApplicationControl(proxy).open_application_port("c", "s", [])
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        own = await asyncio.open_connection(LOOPBACK, own_port)
        for connection in (reader, writer), own:
            await round_trip(*connection, b"+a\r\n")
        await proxy.silence(LINK, silent=True)
        found = await silence_applications(proxy, LINK, permanently=permanently)
        assert found.connections == 1
        await proxy.silence(LINK, silent=False)
        new = await asyncio.open_connection(LOOPBACK, port)
        for connection in own, new, *([] if permanently else [(reader, writer)]):
            assert await round_trip(*connection, b"+b\r\n") == b"+b\r\n"
        if permanently:
            writer.write(b"+lost\r\n")
            assert await stays_silent(reader)
            assert await proxy.reset("c", "s") == 2
            assert await stays_silent(reader), "not even a reset arrives"
            assert b"lost" not in echo.seen
        for each in writer, own[1], new[1]:
            each.close()

    with_application_proxy(tmp_path, test)


@linux_only
@pytest.mark.parametrize(("tls", "sends"), [(False, False), (True, True)])
def test_the_kernel_of_a_client_detects_a_half_open_connection(
    tmp_path: Path, tls: bool, sends: bool
) -> None:
    """An idle client has keepalive, and a sending client only TCP_USER_TIMEOUT."""

    async def test(proxy, own_port, echo) -> None:
        context = None
        if tls:
            await ApplicationControl(proxy).require_tls(tmp_path / "tls")
            context = ssl.create_default_context(cafile=tmp_path / "tls" / "ca.pem")
        await ApplicationControl(proxy).record(tmp_path / "traffic")
        port = await ApplicationControl(proxy).open_application_port("c", "s", [])
        reader, writer = await asyncio.open_connection(LOOPBACK, port, ssl=context)
        await round_trip(reader, writer, b"+a\r\n")
        if (await silence_applications(proxy, LINK, permanently=True)).answering:
            pytest.skip("this system cannot filter the packets of a TCP socket")
        sock = writer.get_extra_info("socket")
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 500)
        if sends:
            writer.write(b"+b\r\n")
        else:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option in socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL:
                sock.setsockopt(socket.IPPROTO_TCP, option, 1)
        with pytest.raises(TimeoutError) as raised:
            await reader.read(1)
        assert raised.value.errno == errno.ETIMEDOUT
        await ApplicationControl(proxy).end_recording()

    with_application_proxy(tmp_path, test)
    assert frames.HALF_OPEN in [frame.kind for frame in frames.read(tmp_path / "traffic")]


def test_applications_are_refused_from_a_crash_until_the_server_listens(tmp_path: Path) -> None:
    async def test(proxy, own_port, echo) -> None:
        ports = (
            await ApplicationControl(proxy).follow("c", "s"),
            await ApplicationControl(proxy).open_application_port("c", "s", None),
        )
        with socket.socket() as server:
            server.bind((LOOPBACK, 0))
            await proxy.update_address("s", server.getsockname())
            with pytest.raises(ConnectionResetError):  # noqa: PT012  # either step may see it
                reader, _ = await asyncio.open_connection(LOOPBACK, ports[0])
                await reader.read()
            for is_killed in None, True, False:
                if is_killed is not None:
                    await proxy.refuse("s", refuse=is_killed)
                for port in ports:
                    await assert_refused(port)
            server.listen()
            for port in ports:
                while not await accepts_connections(port):
                    await asyncio.sleep(0.01)

    with_application_proxy(tmp_path, test)


@pytest.mark.parametrize("is_named", [False, pytest.param(True, marks=linux_only)])
def test_the_endpoint_refuses_while_it_leads_to_a_dead_node(tmp_path: Path, is_named: bool) -> None:
    async def test(proxy, own_port, echo) -> None:
        await ApplicationControl(proxy).record(tmp_path / "traffic")
        await proxy.link("c", "t", (LOOPBACK, own_port))
        hosts = tmp_path / "hosts" if is_named else None
        port = await ApplicationControl(proxy).follow("c", "s", hosts=hosts)
        for dead, followed in product("st", "sts"):
            for node in "st":
                await proxy.refuse(node, refuse=node == dead)
            assert await ApplicationControl(proxy).follow("c", followed, hosts=hosts) == port
            host = "127.0.0.2" if is_named and followed == "t" else LOOPBACK
            with socket.socket() as client:
                assert client.connect_ex((host, port)) == errno.ECONNREFUSED * (followed == dead)
        await proxy.refuse("t", refuse=False)
        await ApplicationControl(proxy).end_recording()

    with_application_proxy(tmp_path, test)
    if sys.platform == "linux" and (observer := refusals._observe_resets(0)):
        observer.close()
        recorded = frames.read(tmp_path / "traffic")
        assert [f.data for f in recorded if f.kind == frames.REFUSED] == [b"s", b"s", b"t"]
