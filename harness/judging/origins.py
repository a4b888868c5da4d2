"""Selects the faults with which a story begins: those at which service or data ended.

A later fault never displaces them, however many follow. Times are in ns.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from harness.account.faults import Faults
from harness.account.file_damage import damaged_nodes, damaging_power_failures, files_damaged_by
from harness.account.service_end import (
    NodeEnd,
    faults_at,
    faults_that_ended_service,
    last_served,
    node_ends,
    stopped_by,
)
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded
from harness.judging.missing_writes import ViolationCause
from harness.judging.violations import Violation

FAILED_RECOVERY: Final = "recovers"
FAILED_RESTARTS: Final = ("data-refused", "restart-failed")
OUTAGE_CAUSE_WINDOW_NS: Final = 250_000_000  # a fault this close to an outage's start is named
MAX_POWER_FAILURES: Final = 3  # besides the faults at which the database or a node stopped


class Origins(NamedTuple):
    """The faults that may have caused a violation.

    Attributes:
        of_service: The faults at which the database stopped serving.
        of_nodes: The faults after which a node did not work again.
        damaging: Power failures that damaged files, and may have caused the violation that way.
        is_final: The violation is a failure to recover or to restart.
    """

    of_service: Sequence[FaultSpan] = ()
    of_nodes: Sequence[NodeEnd] = ()
    damaging: Sequence[FaultSpan] = ()
    is_final: bool = False

    @property
    def faults(self) -> list[FaultSpan]:
        every = [*self.of_service, *(each.fault for each in self.of_nodes), *self.damaging]
        distinct = [each for at, each in enumerate(every) if each not in every[:at]]
        return sorted(distinct, key=lambda each: each.began)


def origins_of(violation: Violation, found: ViolationCause, recorded: Recorded) -> Origins:
    end = recorded.ended_at if violation.end_ns is None else violation.end_ns
    if violation.id == FAILED_RECOVERY:
        stopped = faults_that_ended_service(recorded)
        return _with_damage(Origins(stopped, node_ends(recorded)), (), end, recorded)
    if violation.id in FAILED_RESTARTS:
        ends = [e for e in node_ends(recorded) if e.node in violation.nodes if e.fault.began <= end]
        kills = Faults.of(recorded).effective().tagged("kills").where(lambda f: f.began <= end)
        # A node may also work again after a later fault. Its last kill is then the one to tell.
        last = [
            NodeEnd(node, fault, exits=True)
            for node in violation.nodes
            for fault in [*kills.on(node)][-1:]
        ]
        return _with_damage(Origins(of_nodes=ends or last), violation.nodes, end, recorded)
    if violation.id == "availability":
        return Origins(_outage_faults(violation.start_ns, recorded) if violation.start_ns else ())
    if found.cause.is_measured and found.cause.events:
        return Origins()
    return Origins(damaging=_damage_before(violation, found, end, recorded))


def _outage_faults(start: int, recorded: Recorded) -> list[FaultSpan]:
    """Return the faults at which an outage began.

    Its first failed write may have been sent just before the fault, which then counts for more than
    an earlier fault that has ended.
    """
    faults = Faults.of(recorded).effective()
    next_faults = faults.where(lambda each: start < each.began <= start + OUTAGE_CAUSE_WINDOW_NS)
    if next_faults and not faults.possibly_active(start):
        return [*next_faults][:1]
    return faults_at(start, recorded)


def _with_damage(origins: Origins, nodes: Sequence[str], end: int, recorded: Recorded) -> Origins:
    """Add the power failures that damaged a node which did not serve afterwards.

    If there is none, an earlier one may have left damage that only a later restart read.
    """

    def hit(fault: FaultSpan) -> list[str]:
        return [each for each in damaged_nodes(fault, recorded) if not nodes or each in nodes]

    earlier = [f for f in damaging_power_failures(recorded) if f.began <= end and hit(f)]
    served = {node: last_served(node, recorded) or 0 for f in earlier for node in hit(f)}
    unproven = [f for f in earlier if any(served[node] <= stopped_by(f) for node in hit(f))]
    if not unproven and any(each.facts.has("kills") for each in origins.faults):
        unproven = earlier[-1:]
    onset = max((each.began for each in origins.faults), default=end)

    def priority(fault: FaultSpan) -> tuple[bool, bool, int]:
        is_suspect = any(each.shows_omission for each in files_damaged_by(fault, recorded))
        return fault.began > onset, not is_suspect, abs(fault.began - onset)

    others = [each for each in sorted(unproven, key=priority) if each not in origins.faults]
    return origins._replace(damaging=others[:MAX_POWER_FAILURES], is_final=True)


def _damage_before(
    violation: Violation, found: ViolationCause, end: int, recorded: Recorded
) -> list[FaultSpan]:
    """Return the last power failures that damaged files while the violation can have arisen."""
    failures = damaging_power_failures(recorded)
    if violation.rank == "time":
        return []
    if not violation.operations:
        nodes = set(violation.nodes)
        own = failures.where(lambda each: not nodes or nodes & damaged_nodes(each, recorded))
        return [each for each in own if each.began <= end][-1:]
    since = violation.start_ns or 0
    if found.write is not None:
        since, end = found.write.written.sent, found.write.gone_by
    during = [each for each in failures if since <= each.injected and each.began <= end]
    restarts = Faults.of(recorded).effective().tagged("kills").possibly_active(since, end)
    if during or not restarts:
        return during[-MAX_POWER_FAILURES:]
    return [each for each in failures if each.began <= end][-1:]  # a restart read older damage
