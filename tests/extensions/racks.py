"""A custom environment with its own option, which assigns each simulated node to a rack."""

from msgspec.structs import replace

from harness.environments.protocol import EnvironmentOptions
from harness.environments.simulated import SimulatedEnvironment
from harness.history.record import EnvironmentInfo


class Racks(SimulatedEnvironment):
    """A simulated environment with one node in each rack, which it records in the results."""

    name = "racks"

    def __init__(self, options: EnvironmentOptions) -> None:
        super().__init__(options)
        self._racks = options.place.racks.split(",")

    def describe(self) -> EnvironmentInfo:
        racks = dict(zip(self.nodes, self._racks, strict=True))
        return replace(super().describe(), addresses=racks)
