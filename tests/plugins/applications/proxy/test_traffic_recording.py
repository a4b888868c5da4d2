"""A local environment records the traffic of applications, and no other traffic."""

import asyncio
import contextlib
import os
from pathlib import Path

import pytest
from redis.asyncio import Redis
from redis.exceptions import ConnectionError

from harness.environments.local import LocalEnvironment
from harness.environments.protocol import PRIMARY, ServesApplications
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.frames import Frame
from harness.spec import Spec
from tests.support.application.live_traffic import (
    ClientFactory,
    cluster_client,
    encode_command,
    record_application,
    sentinel_client,
)
from tests.support.conditions import wait_until_async
from tests.support.exploration import soak

pytestmark = pytest.mark.real


def test_commands_replies_and_delivery_are_recorded(tmp_path: Path) -> None:
    folder = tmp_path / os.fsdecode(b"caf\xe9")  # a name that is not valid UTF-8
    folder.mkdir()

    async def application(env: ServesApplications) -> None:
        host, port = env.public_address("n1")
        async with Redis(host=host, port=port, protocol=2) as client:
            await client.set("a", "1")
            assert await client.get("a") == b"1"
        assert (await env.heard())[1:] >= (2, 1)

    traffic = record_application(folder, Spec(target="redis", nodes=2), application)
    assert traffic[0] == Frame(frames.OPENED, 1, traffic[0].time, b"n1")
    requests = [frame.data for frame in traffic if frame.kind == frames.REQUEST]
    assert requests[-2:] == [encode_command("SET", "a", "1"), encode_command("GET", "a")]
    replies = [frame.data for frame in traffic if frame.kind == frames.REPLY]
    assert replies[-2:] == [b"+OK\r\n", b"$1\r\n1\r\n"]
    delivered = [frame.data for frame in traffic if frame.kind == frames.DELIVERED]
    assert delivered[-1] == len(replies).to_bytes(4, "little")
    assert traffic[-1].kind == frames.CLOSED
    assert traffic[-1].data == frames.BY_APPLICATION
    assert [frame.time for frame in traffic] == sorted(frame.time for frame in traffic)


def test_no_write_bypasses_a_finished_recording(tmp_path: Path) -> None:
    async def application(env: ServesApplications) -> None:
        host, port = env.public_address("n1")
        async with Redis(host=host, port=port, retry=None) as client:
            await client.set("a", "1")
            await env.end_recording()
            for _ in range(2):  # on the connection that was open, and on a new one
                with pytest.raises(ConnectionError):
                    await client.set("a", "2")

    traffic = record_application(tmp_path, Spec(target="redis", nodes=1), application)
    assert traffic[-1].kind == frames.CLOSED


def sockets_of(pid: int) -> set[str]:
    found = set()
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # the descriptor was closed meanwhile
            found.add(os.readlink(link))
    return {each for each in found if each.startswith("socket:")}


def test_reply_after_client_close_is_recorded_as_undelivered(tmp_path: Path) -> None:
    async def application(env: ServesApplications) -> None:
        assert isinstance(env, LocalEnvironment)
        # A count would not do, because a connection from the start-up may close meanwhile.
        unconnected = sockets_of(env.proxy.pid)
        _, writer = await asyncio.open_connection(*env.public_address("n1"))
        await env.pause("n1")
        writer.write(encode_command("SET", "a", "1"))
        writer.close()
        await writer.wait_closed()
        while not (await env.heard()).commands:
            await asyncio.sleep(0.01)
        await env.resume("n1")
        await wait_until_async(lambda: sockets_of(env.proxy.pid) <= unconnected)

    traffic = record_application(tmp_path, Spec(target="redis", nodes=1), application)
    kinds = [frame.kind for frame in traffic if frame.kind != frames.PORT]
    assert kinds == [
        frames.OPENED,
        frames.REQUEST,
        frames.CLOSING,
        frames.REPLY,
        frames.SERVER_CLOSED,
        frames.CLOSED,
    ]


def test_the_primary_address_follows_the_current_primary(tmp_path: Path) -> None:
    async def application(env: ServesApplications) -> None:
        await env.follow("n1")  # the harness calls this before an application starts
        host, port = env.public_address(PRIMARY)
        async with Redis(host=host, port=port, protocol=2) as client:
            assert (await client.role())[0] == b"master"
            await env.follow("n2")  # the harness calls this after a failover
            assert (await client.role())[0] == b"slave"
        assert env.public_address(PRIMARY) == (host, port)

    traffic = record_application(tmp_path, Spec(target="redis", nodes=2), application)
    opened = [frame.data for frame in traffic if frame.kind == frames.OPENED]
    assert opened == [b"n1", b"n2"]


@pytest.mark.parametrize(
    ("spec", "client_of"),
    [
        (Spec(target="cluster", nodes=6, options={"shards": "3"}), cluster_client),
        (Spec(target="memorydb", nodes=2, options={"shards": "2"}), cluster_client),
        soak(Spec(target="sentinel", nodes=2), sentinel_client),
        (Spec(target="sentinel", nodes=2, tls=True, workload="application"), sentinel_client),
    ],
    ids=["cluster", "memorydb", "sentinel", "sentinel-tls"],
)
def test_redirected_application_traffic_is_recorded(
    tmp_path: Path, spec: Spec, client_of: ClientFactory
) -> None:
    """Neither traffic between servers nor the harness's own connections are recorded."""
    names = "abcdefgh"

    async def application(env: ServesApplications) -> None:
        async with client_of(env) as client:
            for name in names:
                await client.set(name, "1")

    traffic = record_application(tmp_path, spec, application)
    requests = [frame.data for frame in traffic if frame.kind == frames.REQUEST]
    # a redirected write is sent twice
    writes = dict.fromkeys(each for each in requests if b"SET\r\n" in each)
    assert list(writes) == [encode_command("SET", name, "1") for name in names]
    command_names = {each.split(b"\r\n")[2] for each in requests}
    assert command_names <= {
        b"SET",
        b"CLIENT",
        b"CLUSTER",
        b"COMMAND",
        b"SENTINEL",
        b"HELLO",
        b"INFO",
    }
    assert not [frame for frame in traffic if frame.kind == frames.LOST]
