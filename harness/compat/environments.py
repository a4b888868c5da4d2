"""Adapts environments that were written before a process could have arbitrary named ports.

Besides the client port, those environments support only Redis Cluster's bus port.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from harness.environments.nodes import CLIENT
from harness.errors import UsageError
from harness.host import Address


def with_named_ports(kind: Any) -> type:
    """Extend an old environment class to implement `HasNamedPorts` and `CanAnnounce`.

    The subclass calls the old methods `announce(bus=…)` and `bus_address`, so the only named port
    that it supports is Redis Cluster's `bus`.
    """

    class Adapted(kind):  # type: ignore[misc]
        _uses_bus = False

        def declare_ports(self, names: Sequence[str]) -> None:
            if list(names) != ["bus"]:
                raise UsageError(f"--env {self.name} does not support named ports")
            self._uses_bus = True

        def announce(self, *, bus: bool = False) -> None:
            super().announce(bus=bus or self._uses_bus)

        def address(self, process: str, *, seen_from: str, port: str = CLIENT) -> Address:
            found: Address = (
                super().address(process, seen_from=seen_from)
                if port == CLIENT
                else self.bus_address(process)[1]
            )
            return found

        def control_address(self, process: str, port: str = CLIENT) -> Address:
            host, number = super().control_address(process)
            return host, number if port == CLIENT else self.bus_address(process)[0]

    Adapted.__name__, Adapted.__doc__ = kind.__name__, kind.__doc__
    return Adapted
