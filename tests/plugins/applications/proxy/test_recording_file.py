"""The fault proxy protects its recording, and limits the size."""

import asyncio
from pathlib import Path

import pytest

from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.ports import LOOPBACK
from harness.errors import EnvironmentFailed
from harness.plugins.applications.proxy.control import SERVER_MODULE, ApplicationControl
from harness.plugins.applications.recording import frames
from tests.support.application.echo_proxy import with_application_proxy
from tests.support.environments.echo_proxy import EchoServer, round_trip

pytestmark = pytest.mark.real


@pytest.mark.parametrize("killed", [False, True])
def test_recording_is_private_and_deleted_if_the_harness_is_killed(
    tmp_path: Path, killed: bool
) -> None:
    file = tmp_path / "traffic.bin"

    async def main() -> None:
        proxy = ProxyControl(tmp_path / "proxy.log", 0)
        proxy.module = SERVER_MODULE
        await proxy.open()
        await ApplicationControl(proxy).record(file)
        assert file.stat().st_mode & 0o777 == 0o600
        if killed:  # as after SIGKILL: the pipe closes without a final command
            proxy._process.stdin.close()
            await proxy._process.wait()
        ApplicationControl(proxy).keep_recording()
        await proxy.close()

    asyncio.run(main())
    assert file.exists() is not killed


@pytest.mark.parametrize("most", [{"most_commands": 5}, {"most_bytes": 400}], ids=str)
def test_recording_stops_at_its_size_limit_while_traffic_continues(
    tmp_path: Path, most: dict[str, int]
) -> None:
    file = tmp_path / "traffic.bin"

    async def test(proxy: ProxyControl, _: int, echo: EchoServer) -> None:
        await ApplicationControl(proxy).record(file, **most)
        port = await ApplicationControl(proxy).open_application_port("c", "s", [LOOPBACK])
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        for _ in range(50):  # the echoed bytes also parse as an integer reply
            assert await round_trip(reader, writer, b":1\r\n") == b":1\r\n"
        assert (await ApplicationControl(proxy).heard()).commands == 50
        with pytest.raises(
            EnvironmentFailed,
            match="the traffic exceeded the recording limit of 50,000,000 commands or 8 GiB",
        ):
            await ApplicationControl(proxy).end_recording()
        writer.close()

    with_application_proxy(tmp_path, test)
    requests = [frame for frame in frames.read(file) if frame.kind == frames.REQUEST]
    assert len(requests) == most.get("most_commands", 6)
    assert file.stat().st_size <= most.get("most_bytes", 400)
