"""What the faults and the servers' roles show about service, independently of any client."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from harness.account.faults import Faults
from harness.account.intervals import Window, clipped, complement, merged
from harness.account.primaries import Primaries
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS
from harness.history.columns import OPEN
from harness.history.event_types.plugin_events import ClientReport
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded

# The harness polls the primaries and roles, so it may see a change this much later than a client.
POLL_DELAY_NS: Final = 500_000_000
MAX_POLL_DELAY_NS: Final = 2 * POLL_DELAY_NS  # if one poll gets no reply
RECONNECT_NS: Final = 10**9  # Redis replicas reconnect and acknowledge once a second


class ServiceState(NamedTuple):
    """The known state of a shard, or of the whole database.

    Attributes:
        working: The periods in which no fault kept clients from a responsive primary. A primary
            may still refuse writes, so a failure in such a period outweighs this evidence.
        down: The periods in which no node can have served a write.
        refusing: The periods in which a node replied with errors such as LOADING.
        is_polled: Whether the nodes were queried. If not, `working` rests on faults and routes.
        reconnect_ns: How long after a disruption a primary may still wait for its replicas.
        lulls: The periods between faults that were too short for polls to show or rule out service.
    """

    working: Sequence[Window] = ()
    down: Sequence[Window] = ()
    refusing: Sequence[Window] = ()
    is_polled: bool = False
    reconnect_ns: int = 0
    lulls: Sequence[Window] = ()

    @classmethod
    def of(cls, recorded: Recorded, shard: str = "") -> ServiceState:
        states = recorded.derived(_states)
        return states.get(shard, states[""])

    def working_throughout(self, since: int, until: int) -> Window | None:
        """Return the working period that contains an interval, if there is one."""
        return next(((a, b) for a, b in self.working if a < since and until < b), None)

    def resumed_after(self, time: int) -> Window:
        """Return the first working period that begins at or after a time, or (OPEN, OPEN)."""
        return next((each for each in self.working if each[0] >= max(time, 1)), (OPEN, OPEN))


def reconnects_at_once(fault: FaultSpan) -> bool:
    """Return whether new connections work after the injection. A failed one is rolled back."""
    return fault.facts.has("reconnects-at-once") or fault.error is not None


def new_primary_at(fault: FaultSpan) -> int | None:
    """Return when a requested failover was seen to complete; None for every other fault."""
    ms = fault.effect.get("new_primary_ms") if fault.confirmed else None
    return None if ms is None else fault.began + int(ms) * 10**6


def _disruption(fault: FaultSpan, primaries: Primaries) -> Window:
    """A request itself disturbs nothing. The polls show when the provider began to act on it."""
    if primaries.roles and (seen := new_primary_at(fault)) is not None:
        return max(fault.began, seen - POLL_DELAY_NS), seen
    return fault.began, disrupted_until(fault, primaries)


def disrupted_until(fault: FaultSpan, primaries: Primaries) -> int:
    """Return until when a fault may have kept clients from every primary; OPEN if forever."""
    if reconnects_at_once(fault):
        return fault.injected
    healed, failovers = OPEN if fault.healed is None else fault.healed, primaries.failovers
    if "sides" in fault.details:  # some of the application's processes cannot reach any new primary
        return healed
    endings = failovers if _is_ended_by_promotion(fault) else []
    if hanging := fault.details.get("hanging"):  # the processes that clients cannot reach
        endings = [each for each in failovers if each.old in hanging and each.new not in hanging]
    times = [each.time for each in endings if fault.began <= each.time < healed]
    node = fault.details.get("node")
    earlier = [f for f in failovers if f.time < fault.began and node in (f.old, f.new)]
    if endings and earlier and earlier[-1].old == node:  # clients need no former primary
        times.append(fault.injected)
    return max(fault.injected, *times) if times else healed


def _is_ended_by_promotion(fault: FaultSpan) -> bool:
    """Return whether a fault only disables nodes, so that a new primary can serve all clients."""
    facts = fault.facts
    return facts.has("network-partition", "down", "paused") and not facts.has("blocks-clients")


def without_primary(
    primaries: Primaries, refusing: Mapping[str, Sequence[Window]], shard: str = ""
) -> Iterator[Window]:
    """Yield the intervals in which a shard's primary was missing, silent, demoted or `refusing`."""
    for name, node, since, until, _ in primaries.routes:
        if shard not in ("", name):
            continue
        if node is None:
            yield since, until
            continue
        spans = [*primaries.reported(node, None), *primaries.reported(node, "replica")]
        for start, end in (*spans, *refusing.get(node, ())):
            if start < until and end >= since:
                yield max(start, since), min(end, until)


def _states(recorded: Recorded) -> dict[str, ServiceState]:
    primaries = Primaries.of(recorded)
    disrupted = [_disruption(each, primaries) for each in Faults.of(recorded)]
    down = {shard: merged(_down(recorded, shard)) for shard in primaries.terms}
    maybe_up = [span for spans in down.values() for span in complement(spans, 0, OPEN)]
    down[""] = complement(maybe_up, 0, OPEN) if down else []
    refusing = [
        span
        for event in recorded.events.of(ClientReport)
        for spans in event.what.unavailable_intervals().values()
        for span in spans
    ]
    lulls = [(a, b) for a, b in complement(disrupted, 0, OPEN) if b - a < 2 * POLL_DELAY_NS]
    states, reconnect_ns = {}, RECONNECT_NS if primaries.polled_nodes[1:] else 0
    for shard, spans in down.items():
        missing = [
            (since if any(a <= since <= b for a, b in disrupted) else since - POLL_DELAY_NS, until)
            for since, until in without_primary(primaries, {}, shard)
        ]
        working = complement([*disrupted, *missing], -1, OPEN)
        # No poll may have confirmed a shorter period.
        working = [(a, b) for a, b in working if a < 0 or b - a >= POLL_DELAY_NS]
        states[shard] = ServiceState(
            working, spans, refusing, bool(primaries.roles), reconnect_ns, lulls
        )
    return states


def _down(recorded: Recorded, shard: str) -> Iterator[Window]:
    """Yield the periods in which a shard's primary was stopped and had no replacement."""
    primaries, faults = Primaries.of(recorded), Faults.of(recorded)
    found = recorded.record.found if recorded.record else None
    members = {each.name: each.nodes for each in found.shards} if found else {}
    terms, polled = primaries.terms[shard], primaries.polled_nodes
    nodes = {*members.get(shard, polled), *(node for _, node in terms)}
    stopped = {node: faults.certainly_stopped(node) for node in sorted(nodes)}
    may_serve: list[Window] = []
    for node, spans in stopped.items():
        # Only a node that reports the role replica is known not to serve while it runs.
        replica = primaries.reported(node, "replica")
        replica = clipped([(a, b - PROMOTION_DETECTION_DELAY_NS) for a, b in replica], 0, OPEN)
        may_serve += complement([*spans, *replica], 0, OPEN)
    for since, until in complement(may_serve, 0, OPEN):
        for spans in stopped.values():
            yield from clipped(spans, since, until)
