"""The fault proxy, byte by byte, against an echo server on real sockets."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.ports import LOOPBACK
from harness.errors import EnvironmentFailed
from tests.support.conditions import closed_port
from tests.support.environments.echo_proxy import (
    BOTH_DIRECTIONS,
    EchoServer,
    round_trip,
    stays_silent,
    with_proxy,
)

pytestmark = pytest.mark.real


async def wait_for_held_bytes(proxy: ProxyControl, count: int) -> None:
    """Wait until the proxy holds back exactly `count` bytes from the client."""
    while (await proxy.stats())["c", "s"]["held_now"] != count:
        await asyncio.sleep(0.01)


def test_bytes_pass_both_ways_and_are_counted(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        big = os.urandom(3_000_000)
        assert await round_trip(reader, writer, big) == big
        stats = await proxy.stats()
        assert stats["c", "s"]["passed"] == stats["s", "c"]["passed"] == len(big)
        writer.close()

    with_proxy(tmp_path, test)


def test_a_partition_holds_back_bytes_and_healing_delivers_them_in_order(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        await round_trip(reader, writer, b"before")
        await proxy.apply(BOTH_DIRECTIONS)
        writer.write(b"one")
        await wait_for_held_bytes(proxy, 3)
        writer.write(b"two")
        await wait_for_held_bytes(proxy, 6)
        assert await stays_silent(reader)
        assert bytes(echo.seen) == b"before"
        await proxy.heal()
        assert await reader.readexactly(6) == b"onetwo"
        stats = (await proxy.stats())["c", "s"]
        assert (stats["held_now"], stats["held_total"]) == (0, 6)
        writer.close()

    with_proxy(tmp_path, test)


def test_a_partition_can_block_only_one_direction(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        await round_trip(reader, writer, b"x")
        await proxy.apply({"c": frozenset({"s"})})
        writer.write(b"arrives")
        while not (await proxy.stats())["s", "c"]["held_now"]:
            await asyncio.sleep(0.01)
        assert await stays_silent(reader)
        assert bytes(echo.seen) == b"xarrives"
        await proxy.heal()
        assert await reader.readexactly(7) == b"arrives"
        writer.close()

    with_proxy(tmp_path, test)


def test_bytes_that_a_client_sent_before_it_closed_arrive_after_healing(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        await round_trip(reader, writer, b"x")
        await proxy.apply(BOTH_DIRECTIONS)
        writer.write(b"last words")
        await wait_for_held_bytes(proxy, 10)
        writer.close()
        await asyncio.sleep(0.1)
        assert bytes(echo.seen) == b"x"
        assert not echo.ended.is_set()
        await proxy.heal()
        await echo.ended.wait()
        assert bytes(echo.seen) == b"xlast words"

    with_proxy(tmp_path, test)


def test_a_connection_opened_during_a_partition_waits_and_is_dropped_if_closed(
    tmp_path: Path,
) -> None:
    async def test(proxy, port, echo) -> None:
        await proxy.apply(BOTH_DIRECTIONS)
        _gone_reader, gone = await asyncio.open_connection(LOOPBACK, port)
        gone.write(b"gave up")
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        writer.write(b"waits")
        assert await stays_silent(reader)
        assert not echo.writers, "nothing reached the server"
        gone.close()
        await gone.wait_closed()
        await proxy.heal()
        assert await reader.readexactly(5) == b"waits"
        assert bytes(echo.seen) == b"waits"
        writer.close()

    with_proxy(tmp_path, test)


def test_half_close_and_close_pass_through(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        writer.write(b"all")
        writer.write_eof()
        assert await reader.read() == b"all"
        await echo.ended.wait()
        writer.close()

    with_proxy(tmp_path, test)


def test_a_reset_reaches_the_client_as_a_reset(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        await round_trip(reader, writer, b"x")
        assert await proxy.reset("c", "s") >= 1
        with pytest.raises(ConnectionResetError):
            await reader.read(1)
        writer.close()

    with_proxy(tmp_path, test)


def test_connections_are_refused_by_the_system_and_then_accepted_again(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        await proxy.send_command("refuse", sink="s", refuse=True)
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(LOOPBACK, port)
        await proxy.send_command("refuse", sink="s", refuse=False)
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        assert await round_trip(reader, writer, b"again") == b"again"
        writer.close()

    with_proxy(tmp_path, test)


def test_delay_and_jitter_slow_down_but_keep_order(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        await round_trip(reader, writer, b"x")
        await proxy.shape("c", "s", delay_s=0.1, jitter_s=0.1)
        loop = asyncio.get_running_loop()
        start = loop.time()
        sent = b"".join(f"{i:04}".encode() for i in range(50))
        for i in range(50):
            writer.write(sent[i * 4 : i * 4 + 4])
            await asyncio.sleep(0.002)
        assert await reader.readexactly(200) == sent
        assert loop.time() - start >= 0.15
        await proxy.heal()
        delayed = (await proxy.stats())["c", "s"]["delayed"]
        await round_trip(reader, writer, b"y")
        assert (await proxy.stats())["c", "s"]["delayed"] == delayed > 0
        writer.close()

    with_proxy(tmp_path, test)


def test_throttling_paces_bytes(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        await round_trip(reader, writer, b"x")
        await proxy.shape("c", "s", bytes_per_s=1_000_000)
        loop = asyncio.get_running_loop()
        start = loop.time()
        await round_trip(reader, writer, bytes(400_000))
        assert loop.time() - start > 0.3
        writer.close()

    with_proxy(tmp_path, test)


def test_held_bytes_of_a_killed_process_are_dropped_on_request(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        await round_trip(reader, writer, b"x")
        await proxy.apply(BOTH_DIRECTIONS)
        writer.write(b"lost")
        await wait_for_held_bytes(proxy, 4)
        await proxy.handle_killed("c", drop_held=True)
        await proxy.heal()
        assert await stays_silent(reader)
        assert bytes(echo.seen) == b"x"
        assert (await proxy.stats())["c", "s"]["dropped"] == 4
        writer.close()

    with_proxy(tmp_path, test)


def test_a_partitioned_link_stops_reading_when_its_buffer_is_full(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        await round_trip(reader, writer, b"x")
        await proxy.apply(BOTH_DIRECTIONS)
        writer.write(bytes(64 << 20))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(0.5):
                await writer.drain()
        assert (await proxy.stats())["c", "s"]["held_now"] < 20 << 20
        await proxy.heal()
        received = 0
        while received < 64 << 20:
            received += len(await reader.read(1 << 20))
        writer.close()

    with_proxy(tmp_path, test)


def test_a_connection_to_a_dead_server_is_reset(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        dead = await proxy.send_command("link", source="c", sink="dead", host=LOOPBACK, port=closed)
        with contextlib.suppress(ConnectionResetError):  # the reset may precede the connection
            reader, writer = await asyncio.open_connection(LOOPBACK, dead)
            with contextlib.closing(writer):
                assert await reader.read(1) == b""

    with closed_port() as closed:
        with_proxy(tmp_path, test)


def test_an_unknown_command_is_an_error_and_the_proxy_keeps_running(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        with pytest.raises(EnvironmentFailed, match="AttributeError"):
            await proxy.send_command("nonsense")
        assert ("c", "s") in await proxy.stats()

    with_proxy(tmp_path, test)


def test_proxy_exits_with_its_parent_and_kills_guarded_processes(tmp_path: Path) -> None:
    sleeper = subprocess.Popen(["sleep", "600"], start_new_session=True)
    proxy = subprocess.Popen(
        [sys.executable, "-m", "harness.environments.fault_proxy.server", "0"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert proxy.stdin is not None
    assert proxy.stdout is not None
    request = {"id": 1, "do": "guard", "args": {"process": "n1", "pid": sleeper.pid, "guard": True}}
    proxy.stdin.write(json.dumps(request) + "\n")
    proxy.stdin.flush()
    assert "ok" in proxy.stdout.readline()
    proxy.stdin.close()
    assert proxy.wait(10) == 0
    assert sleeper.wait(10) == -signal.SIGKILL
    proxy.stdout.close()


def test_closed_connections_leave_nothing_behind_in_the_proxy(tmp_path: Path) -> None:
    async def test(proxy, port, echo) -> None:
        assert proxy._process is not None
        descriptors = Path(f"/proc/{proxy._process.pid}/fd")
        before = len(list(descriptors.iterdir()))
        for _ in range(50):
            reader, writer = await asyncio.open_connection(LOOPBACK, port)
            await round_trip(reader, writer, b"x")
            writer.close()
            await writer.wait_closed()
        # Wait until the proxy has closed its sockets; `with_proxy` enforces a timeout.
        while len(list(descriptors.iterdir())) > before + 2:
            await asyncio.sleep(0.01)

    with_proxy(tmp_path, test)


def test_held_bytes_are_bounded_after_healing_if_the_sink_does_not_read(tmp_path: Path) -> None:
    async def main() -> None:
        connected, stuck = asyncio.Event(), asyncio.Event()

        async def never_reads(reader, writer) -> None:
            connected.set()
            await stuck.wait()
            writer.close()

        proxy = ProxyControl(tmp_path / "proxy.log", 0)
        server = await asyncio.start_server(never_reads, LOOPBACK, 0, limit=1024)
        await proxy.open()
        try:
            port = await proxy.send_command(
                "link", source="c", sink="s", host=LOOPBACK, port=server.sockets[0].getsockname()[1]
            )
            _, writer = await asyncio.open_connection(LOOPBACK, port)
            await connected.wait()
            await proxy.apply(BOTH_DIRECTIONS)
            writer.write(bytes(200 << 20))
            await asyncio.sleep(0.5)
            await proxy.heal()
            await asyncio.sleep(1.0)
            stats = (await proxy.stats())["c", "s"]
            assert stats["passed"] + stats["held_now"] < 40 << 20
            writer.transport.abort()
        finally:
            stuck.set()
            await proxy.close()
            server.close()

    asyncio.run(main())


def test_a_socket_that_was_just_reset_does_not_stop_the_healing(tmp_path: Path) -> None:
    """Shutting down a socket that its peer has reset raises ENOTCONN."""

    async def test(proxy, port, echo) -> None:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        await round_trip(reader, writer, b"x")
        gone_reader, gone = await asyncio.open_connection(LOOPBACK, port)
        await round_trip(gone_reader, gone, b"y")
        await proxy.apply(BOTH_DIRECTIONS)
        gone.write_eof()
        echo.writers[-1].write_eof()
        await asyncio.sleep(0.05)
        gone.transport.abort()
        echo.writers[-1].transport.abort()
        await asyncio.sleep(0.05)
        await proxy.heal()
        assert await round_trip(reader, writer, b"z") == b"z"
        writer.close()

    with_proxy(tmp_path, test)


def test_silenced_connections_hide_eof_and_new_connections_work(tmp_path: Path) -> None:
    async def test(proxy: ProxyControl, port: int, echo: EchoServer) -> None:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        writer.write(b"a")
        assert await reader.read(1) == b"a"
        await proxy.silence([("c", "s")], silent=True)
        writer.write(b"b")
        writer.write_eof()
        assert await stays_silent(reader)
        assert not echo.ended.is_set()
        new_reader, new_writer = await asyncio.open_connection(LOOPBACK, port)
        new_writer.write(b"c")
        assert await new_reader.read(1) == b"c"
        await proxy.silence([("c", "s")], silent=False)
        assert await reader.read() == b"b"
        writer.close()
        new_writer.close()

    with_proxy(tmp_path, test)


@pytest.mark.skipif(sys.platform != "linux", reason="others may not refuse at a bound port")
def test_refusing_port_stays_reserved(tmp_path: Path) -> None:
    async def test(proxy: ProxyControl, port: int, echo: EchoServer) -> None:
        await proxy.refuse("s", refuse=True)
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(LOOPBACK, port)
        with socket.socket() as other, pytest.raises(OSError, match="in use"):
            other.bind((LOOPBACK, port))
        await proxy.refuse("s", refuse=False)
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        writer.write(b"a")
        assert await reader.read(1) == b"a"
        writer.close()

    with_proxy(tmp_path, test)


def test_a_connection_is_closed_after_exactly_the_chosen_byte(tmp_path: Path) -> None:
    async def test(proxy: ProxyControl, port: int, echo: EchoServer) -> None:
        data = os.urandom(5000)
        for position in 11, 12, 777, len(data):
            reader, writer = await asyncio.open_connection(LOOPBACK, port)
            assert await round_trip(reader, writer, data) == data
            assert await proxy.close_after([("s", "c", position)]) == 0
            assert await round_trip(reader, writer, data[:10]) == data[:10]
            writer.write(data[10:])
            assert await reader.read() == data[10:position]
            assert await proxy.close_after([("s", "c", 0)]) == 1
            writer.close()

    with_proxy(tmp_path, test)
