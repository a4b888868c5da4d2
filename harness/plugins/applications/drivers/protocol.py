"""The requests of the driver protocol that carry Redis commands."""

import msgspec

from harness.plugins.applications.drivers.calls import is_cached, key_of
from harness.running.execution.driver_protocol import DriverPipes, DriverReply


class _Request(msgspec.Struct, omit_defaults=True):
    """A request line to the driver."""

    id: int
    key: str
    command: list[str]
    cached: bool = False


class Driver(DriverPipes):
    """A running driver that sends Redis commands through a client library."""

    async def call(self, number: int, command: list[str]) -> DriverReply:
        """Send a command to the driver and return its reply; cancelled if the driver exits."""
        request = _Request(number, key_of(command), command, is_cached(command))
        return await self.send(number, request)
