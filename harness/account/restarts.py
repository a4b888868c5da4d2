"""The restarts that a run's faults caused or may have caused. Times are in ns."""

from collections.abc import Iterator
from typing import NamedTuple

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded


class Restart(NamedTuple):
    """The restart of a process, or of any process if `node` is None.

    Attributes:
        stopped: The latest time at which the old process ended.
        returned: The earliest time at which the new process ran.
    """

    node: str | None
    stopped: int
    returned: int
    fault: FaultSpan

    @property
    def time(self) -> int:
        """The time that outputs print."""
        return self.returned

    @property
    def onset(self) -> int:
        """The earliest time at which the old process ended."""
        return self.returned if self.fault.facts.has("kills-when-healed") else self.fault.began

    @property
    def is_certain(self) -> bool:
        """False if the process may have kept running, as under a full disk or a user's command."""
        return self.node is not None and self.fault.effective and self.fault.facts.has("restarts")

    def __str__(self) -> str:
        return f"the restart of {self.node or 'a node'} at {self.time / 1e9:.3f} s"


def possible_restarts(recorded: Recorded) -> list[Restart]:
    """Return the restarts in the order of their faults."""
    return recorded.derived(_derive)


def _derive(recorded: Recorded) -> list[Restart]:
    faults = Faults.of(recorded).where(lambda each: not each.facts.keeps_memory)
    found: list[Restart] = []
    for restart in (each for fault in faults for each in _restarts_by(fault, recorded)):
        is_down = (
            each.node == restart.node and each.stopped <= restart.onset < each.returned
            for each in found
        )
        at = next((index for index, each in enumerate(is_down) if each), None)
        if at is None or not restart.is_certain:
            found.append(restart)
            continue
        # A process that is already down starts only once. A power failure loses more than a kill.
        earlier = found[at]
        fault = restart.fault if restart.fault.facts.has("cuts-power") else earlier.fault
        found[at] = earlier._replace(returned=min(earlier.returned, restart.returned), fault=fault)
    return found


def _restarts_by(fault: FaultSpan, recorded: Recorded) -> Iterator[Restart]:
    # Compound faults and users' faults may stop a node at any time until they are healed.
    stopped, returned = int(min(fault.possibly_until, recorded.ended_at)), fault.began
    if fault.happened and not fault.interrupted:
        if fault.facts.has("down"):
            # A failed attempt to heal may have restarted some of the nodes.
            unhealed = fault.injected if fault.healing_error else recorded.ended_at
            stopped, returned = fault.injected, fault.healing or unhealed
        elif fault.facts.has("kills-when-healed"):
            returned = fault.healing or returned
        elif fault.facts.has("restarts") and fault.facts.has("momentary"):
            stopped = fault.injected
    nodes: list[str | None] = [*sorted(fault.victims)] or [fault.details.get("process")]
    primaries = Primaries.of(recorded)
    if fault.facts.is_opaque and primaries.roles:
        # A user's fault does not record what it stopped, but the role queries show it.
        signs = [*(r for r in primaries.roles if r.role is None), *primaries.new_histories()]
        nodes = [*dict.fromkeys(each.node for each in signs if each.since >= fault.began)]
    yield from (Restart(node, stopped, returned, fault) for node in nodes)
