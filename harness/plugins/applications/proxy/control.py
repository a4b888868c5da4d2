"""The harness's side of the fault proxy's commands for applications."""

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.protocol import TrafficCounts
from harness.errors import EnvironmentFailed
from harness.inputs.credentials import Credentials

SERVER_MODULE: Final = "harness.plugins.applications.proxy.server"


class ApplicationControl:
    """Sends commands to a fault proxy that runs `SERVER_MODULE`."""

    def __init__(self, proxy: ProxyControl) -> None:
        self._proxy = proxy

    async def open_application_port(
        self, source: str, sink: str, hosts: Sequence[str] | None
    ) -> int:
        """Open a local port on which applications reach `sink`, and return it.

        Their traffic is recorded, and is subject to the faults of the link from `source` to `sink`.
        `hosts` are the names under which other servers know `sink`; None to rewrite no replies.
        """
        return int(await self._proxy.send_command("public", source=source, sink=sink, hosts=hosts))

    async def open_unshared_port(self, sink: str) -> int:
        """Open a port that applications use instead of the shared port of `sink`; return it."""
        return int(await self._proxy.send_command("unshared", sink=sink))

    async def add_aliases(self, sink: str, hosts: Sequence[str], port: int) -> None:
        """Also replace `port` on these hosts with the applications' port for `sink` in replies."""
        await self._proxy.send_command("alias", sink=sink, hosts=hosts, port=port)

    async def substitute_port(self, sink: str, announced: int, public: int) -> None:
        """Replace the proxy's port `announced` with `public` in the replies to applications."""
        await self._proxy.send_command("substitute", sink=sink, announced=announced, public=public)

    async def require_tls(self, folder: Path, servers: Credentials | None = None) -> None:
        """Require TLS from applications, see `tls`.

        `servers` holds the TLS settings for connecting to the servers; None if they do not use TLS.
        """
        names = "tls_ca", "tls_cert", "tls_key", "any_name"  # the password is not sent
        settings = None if servers is None else {name: getattr(servers, name) for name in names}
        await self._proxy.send_command("secure", folder=str(folder), servers=settings)

    async def record(self, path: Path, **limits: int) -> None:
        """Record the applications' traffic in the format of `recording.frames`.

        `limits` may set `most_bytes` and `most_commands`.
        """
        await self._proxy.send_command("record", path=str(path), **limits)

    async def follow(
        self, source: str, sink: str, *, reset: bool = True, hosts: Path | None = None
    ) -> int:
        """Point the applications' port for the current primary at `sink`; return its number.

        Args:
            reset: Whether to reset the connections to the former primary.
            hosts: The private hosts file, if the endpoint is a name that changes its address.
        """
        path = None if hosts is None else str(hosts)
        return int(
            await self._proxy.send_command(
                "follow", source=source, sink=sink, reset=reset, hosts=path
            )
        )

    async def heard(self) -> TrafficCounts:
        """Return the counts of the traffic recorded so far."""
        return TrafficCounts(*await self._proxy.send_command("heard"))

    async def origins(self) -> Collection[str]:
        """Return the local addresses of all connections that the proxy has opened."""
        return frozenset(await self._proxy.send_command("origins"))

    async def end_recording(self) -> None:
        """Stop recording and flush the file. Raises `EnvironmentFailed` if it is incomplete."""
        if (reason := await self._proxy.send_command("end_recording")) is not None:
            raise EnvironmentFailed(reason)

    def keep_recording(self) -> None:
        """Announce a normal shutdown, so that the proxy keeps the recording when it exits."""
        self._proxy.post("leave_record")
