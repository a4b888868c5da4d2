"""Runs the fault proxy for applications in front of an echo server."""

from pathlib import Path

from harness.environments.fault_proxy.control import ProxyControl
from harness.plugins.applications.proxy.control import SERVER_MODULE, ApplicationControl
from tests.support.environments.echo_proxy import EchoServer, ProxyScenario, with_proxy


def with_application_proxy(tmp_path: Path, test: ProxyScenario) -> None:
    """Like `with_proxy`, but the proxy has the commands for applications, and keeps a recording."""

    async def scenario(proxy: ProxyControl, port: int, echo: EchoServer) -> None:
        await test(proxy, port, echo)
        ApplicationControl(proxy).keep_recording()

    with_proxy(tmp_path, scenario, SERVER_MODULE)
