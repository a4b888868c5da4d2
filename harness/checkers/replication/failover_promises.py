"""The promises about acknowledged writes that Redis and Valkey make for a change of primary.

A history and its faults suffice to check them, so they apply in real time too. See
docs/design/failover-rules.md for their sources. Times are in ns.
"""

from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Final, NamedTuple

from harness.account.attempts import DescribesWrites, change_test, write_test
from harness.account.faults import Faults
from harness.account.loss_causes import Cause, MissingWrite, Visit, cause_of_loss
from harness.account.lost_writes import known_lost_writes
from harness.account.migrations import slots_of
from harness.account.primaries import Primaries
from harness.account.primary_changes import Change, PrimaryChanges
from harness.history.event_types.global_invariants import GlobalViolation
from harness.history.fault_timeline import FaultSpan
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.wording.sentences import format_count, join_with_and

PLANNED_FAILOVER: Final = "planned-failover"
ISOLATED_PRIMARY: Final = "isolated-primary"
REPLICATION_FAILOVER: Final = "FAILOVER"
# The setting that limits how long each command pauses writes. FAILOVER needs no limit, because it
# is aborted if its replica has not caught up in time.
PAUSING_COMMANDS: Final = {
    REPLICATION_FAILOVER: None,
    "CLUSTER FAILOVER": "cluster-manual-failover-timeout",
    "SENTINEL FAILOVER COORDINATED": "failover-timeout",
}
DEFAULT_PAUSE_MS: Final = 5000  # Redis has no setting for CLUSTER FAILOVER
CERTAIN_PAUSE_PERCENT: Final = 90  # the rest is a margin, because roles are polled
# Latency, replication lag and the servers' timers can use up a shorter pause without any fault.
MIN_SUFFICIENT_PAUSE_MS: Final = 2000
POLL_NS: Final = 500_000_000  # from a promotion until the poll that shows it has ended
SUSPICION_NS: Final = 1_000_000_000  # an election may follow a fault that has just ended
# A silence outlasts its fault by about this much, unless TCP backs off.
RETRANSMISSION_NS: Final = 250_000_000
CLUSTER_TICK_MS: Final = 100  # the period of a cluster node's timer, unless `hz` is below 10
# The servers' timers add a tick, and bytes in flight still arrive. A real machine may stall.
SIMULATED_MARGIN_NS: Final = 500_000_000
REAL_MARGIN_NS: Final = 2_000_000_000
LAG_ROUNDING_S: Final = 2  # a replica's lag is counted in whole seconds, once a second
# For a workload without the method `wrote`. Its other operations may be scenarios that only failed.
PLAIN_WRITES: Final = frozenset({"add", "append", "write"})
MAX_HARMLESS_DELAY_MS: Final = 100


class Evaluation(NamedTuple):
    """One application of a rule, with its violation if there is one."""

    rule: str
    violation: GlobalViolation | None = None


def disturbs(fault: FaultSpan, node: str | None) -> bool:
    """Return whether a fault can stop or silence a process; any process if `node` is None."""
    is_harmless = fault.facts.has("only-delays") and (
        fault.details.get("delay_ms", 0) < MAX_HARMLESS_DELAY_MS
    )
    if is_harmless or fault.facts.moves_primary:
        return False
    named = fault.victims.union(*fault.blocked_process_links)
    return node is None or node in named or not named


def _dropped_by(fault: FaultSpan, *, with_bus: bool = True) -> dict[str, set[str]]:
    """Return the processes from which each process receives nothing during a fault."""
    dropped: dict[str, set[str]] = {}
    for sender, receiver in fault.blocked_process_links if with_bus else fault.blocked_links:
        dropped.setdefault(receiver, set()).add(sender)
    return dropped


def loses_no_write(change: Change, recorded: Recorded) -> bool:
    """Return whether a promotion was a planned failover whose promise no fault or setting voids."""
    if (
        change.command not in PAUSING_COMMANDS
        or _settings(recorded).get("replica-read-only") == "no"
    ):
        return False
    faults, setting = Faults.of(recorded), PAUSING_COMMANDS[change.command]
    pause_ms = _pause_ms(setting, recorded)
    deadline = change.earliest + pause_ms * 10**6 * CERTAIN_PAUSE_PERCENT // 100
    end = max(PrimaryChanges.of(recorded).demoted_at(change, change.old), change.latest)
    until = int(min(end, max(deadline, change.latest)))
    if _meets_unplanned_promotion(change, until, recorded):
        return False
    earlier = faults.possibly_active(0, until)
    recent = earlier.where(
        lambda each: silence_end(each, recorded) >= change.earliest - SUSPICION_NS
    )
    if change.command != REPLICATION_FAILOVER and any(
        _may_cause_election(each, change.old, until, recorded) for each in recent
    ):
        return False
    during = earlier.where(lambda each: silence_end(each, recorded) >= change.earliest)
    if setting and end > deadline:  # given enough time and no fault, a correct server is not late
        is_sufficient = pause_ms >= MIN_SUFFICIENT_PAUSE_MS
        return is_sufficient and not during.where(lambda each: disturbs(each, None))
    # A restart, a clock or CLIENT UNPAUSE can end the pause early.
    return not any(
        not each.facts.keeps_memory or each.facts.has("clock", "holds-writes")
        for each in during
        if disturbs(each, change.old) or disturbs(each, change.new)
    )


def _pause_ms(setting: str | None, recorded: Recorded) -> int:
    """Return the shortest pause that any process is configured for."""
    if setting is None or (record := recorded.record) is None:
        return DEFAULT_PAUSE_MS
    values = [each.value for each in record.target.settings if each.name == setting]
    # A setting that the target did not report may be among the run's options.
    values = values or [record.spec.options.get(setting, "")]
    return min((int(each) for each in values if each.isdecimal()), default=DEFAULT_PAUSE_MS)


def _meets_unplanned_promotion(change: Change, until: int, recorded: Recorded) -> bool:
    """Return whether a shard may have had two primaries for another reason during a failover.

    That needs no fault: with a short timeout, Sentinels depose the primary that they just chose.
    """
    changes, primaries = PrimaryChanges.of(recorded), Primaries.of(recorded)
    for other in changes.changes:
        is_related = not changes.are_in_different_shards(change, other, until)
        if other.command in PAUSING_COMMANDS or not is_related or other.latest > until + POLL_NS:
            continue
        terms = primaries.reported(other.old, "primary")
        stale_until = (last for first, last in terms if first <= other.latest)
        if max([other.latest, *stale_until]) >= change.earliest:
            return True
    return False


def silence_end(fault: FaultSpan, recorded: Recorded) -> float:
    """Return until when a fault may have kept a connection silent.

    If TCP doubles its waits, the next retransmission can take as long again as the silence has
    lasted. The silence may have begun with an earlier fault, whose retransmission this one blocked.
    """
    binaries = recorded.record and recorded.record.environment.binaries
    if not (binaries and binaries.timings.backoff and _drops_segments(fault)):
        return fault.possibly_until
    silent_since, silent_until = 0, -1.0
    for each in Faults.of(recorded).where(lambda f: f.began <= fault.began and _drops_segments(f)):
        if each.began > silent_until:
            silent_since = each.began
        silent_until = max(silent_until, 2 * each.possibly_until - silent_since + RETRANSMISSION_NS)
    return 2 * fault.possibly_until - silent_since + RETRANSMISSION_NS


def _drops_segments(fault: FaultSpan) -> bool:
    return fault.facts.has("network-partition", "drops-silently") or bool(_dropped_by(fault))


def _may_cause_election(fault: FaultSpan, old: str | None, until: int, recorded: Recorded) -> bool:
    """Return whether voters may have replaced a primary because of a fault, by a time."""
    settings, found = _settings(recorded), recorded.record and recorded.record.found
    timeout_ms = settings.get("cluster-node-timeout") or settings.get("down-after-milliseconds")
    silence = min(silence_end(fault, recorded), until) - fault.began + RETRANSMISSION_NS
    is_brief = silence < int(timeout_ms or 0) * 10**6 and not fault.facts.has("clock")
    if is_brief or not disturbs(fault, old):
        return False
    if "cluster-node-timeout" not in settings or not found:
        return True
    # In a cluster, only the primaries of other shards vote.
    voters = {node for each in found.shards if old not in each.nodes for node in each.nodes}
    dropped = _dropped_by(fault)
    cut = dropped.get(old or "", set()) | {node for node in dropped if old in dropped[node]}
    is_only_partition = fault.facts.has("network-partition") and bool(dropped)
    is_resharded = Faults.of(recorded).tagged("reshards").possibly_active(0, until)
    return bool(is_resharded or (voters & cut if is_only_partition else voters))


def cluster_tick_ms(recorded: Recorded) -> int:
    """Return the longest period of the timer that sends a cluster's pings and starts elections."""
    settings = recorded.record.target.settings if recorded.record else ()
    rates = (int(each.value) for each in settings if each.name == "hz" and each.value.isdecimal())
    return max([CLUSTER_TICK_MS, *(1000 // max(1, hz) for hz in rates)])


def _settings(recorded: Recorded) -> Mapping[str, str]:
    return recorded.record.target.common_settings if recorded.record else {}


class FailoverPromises:
    """Checks the promises against the operations of a workload."""

    def __init__(self, recorded: Recorded, workload: DescribesWrites) -> None:
        self._recorded, self._workload = recorded, workload
        self._faults, self._changes = Faults.of(recorded), PrimaryChanges.of(recorded)
        found = recorded.record and recorded.record.found
        self._shards = [set(each.nodes) for each in found.shards] if found else []

    def evaluate(self) -> Iterator[Evaluation]:
        yield from self._planned_failovers()
        for partition in self._faults.tagged("network-partition"):
            for primary in sorted(_dropped_by(partition)):
                yield from self._isolated_primary(partition, primary)

    def _planned_failovers(self) -> Iterator[Evaluation]:
        planned = [each for each in self._changes.changes if loses_no_write(each, self._recorded)]
        lost = known_lost_writes(self._recorded, self._workload) if planned else None
        by_change: dict[int, list[Pair]] = {}
        candidates: dict[int, set[int]] = {}  # indices in `planned`
        for pair in lost or ():
            written = Visit(pair.outcome.node or "", pair.invoke.time, pair.outcome.time)
            slots = slots_of(pair, self._recorded)
            write = MissingWrite(written, written, self._recorded.ended_at, slots=slots)
            cause = cause_of_loss(write, self._recorded)
            causes = [each for each in planned if each in cause.events]
            if causes and len(causes) == len(cause.events) and not cause.has_second_primary:
                causes = [e for e in causes if self._may_have_met(e, written, cause)] or causes
                by_change.setdefault(causes[0].earliest, []).append(pair)
                candidates.setdefault(causes[0].earliest, set()).update(map(planned.index, causes))
        for change in planned if lost is not None else ():
            violation = None
            if writes := by_change.get(change.earliest):
                node = writes[0].outcome.node or ""
                named = " or ".join(str(planned[at]) for at in sorted(candidates[change.earliest]))
                nodes = join_with_and(sorted({each.outcome.node or "" for each in writes}))
                what = (
                    f"{named} discarded {format_count(len(writes), 'write')} that {nodes} had "
                    "acknowledged, although a planned failover loses none"
                )
                time = max(change.latest, writes[-1].outcome.time)
                violation = GlobalViolation(
                    rule=PLANNED_FAILOVER, process=node, time=time, what=what
                )
            yield Evaluation(PLANNED_FAILOVER, violation)

    def _may_have_met(self, change: Change, written: Visit, cause: Cause) -> bool:
        """Return False for a planned failover that was over before a write could reach its shard.

        Unlike an election, it leaves no stale primary that could receive the write later.
        """
        since = min([written.sent, *(each.began for each in cause.migrations)])
        is_related = self._changes.may_share_data(written.node, change.new, change.latest)
        return change.old == written.node or (is_related and since <= change.latest)

    def _isolated_primary(self, partition: FaultSpan, node: str) -> Iterator[Evaluation]:
        if partition.certain is None or (found := self._bound(partition, node)) is None:
            return
        (since, until), (bound, reason) = partition.certain, found
        routes = Primaries.of(self._recorded).routes_to(node)
        if not any(each.since <= since <= each.until for each in routes):
            return
        others = self._faults.where(
            lambda f: disturbs(f, node) and not f.facts.has("network-partition")
        )
        if others.tagged("clock").possibly_active(0, until):
            return
        # A node that was stopped or reconfigured counts its timeouts anew.
        start = max(
            [since, *(each.possibly_until for each in others.possibly_active(since, until))]
        )
        record = self._recorded.record
        margin = SIMULATED_MARGIN_NS if record and record.environment.simulated else REAL_MARGIN_NS
        if (deadline := start + bound + margin) >= until or not self._writes:
            return
        late = [
            pair.invoke.time
            for pair in self._writes
            if pair.outcome.node == node
            and deadline < pair.invoke.time
            and pair.outcome.time < until
        ]
        violation = None
        if late:
            what = (
                f"{node} acknowledged a write {(max(late) - since) / 1e9:.1f} s after the "
                f"partition at {since / 1e9:.3f} s had separated it from {reason}"
            )
            violation = GlobalViolation(
                rule=ISOLATED_PRIMARY, process=node, time=min(late), what=what
            )
        yield Evaluation(ISOLATED_PRIMARY, violation)

    def _bound(self, partition: FaultSpan, node: str) -> tuple[int, str] | None:
        """Return for how long a partitioned primary may accept writes, and why; None if forever."""
        if self._faults.tagged("reshards").possibly_active(0, partition.healing):
            return None
        settings, bounds = _settings(self._recorded), []
        dropped, nodes = _dropped_by(partition), set().union(*self._shards)
        heard = nodes - dropped[node]
        # Gossip from a node that reaches both sides postpones the primary's own pings.
        is_split = all(nodes - heard <= dropped.get(each, set()) for each in heard)
        is_minority = 2 * sum(bool(heard & each) for each in self._shards) <= len(self._shards)
        timeout_ms = settings.get("cluster-node-timeout", "")
        is_cluster = self._recorded.record and len(self._shards) > 1 and timeout_ms.isdecimal()
        if is_cluster and is_split and is_minority and node in nodes:
            reason = f"most primaries, although `cluster-node-timeout` is {timeout_ms} ms"
            # A slower timer delays both the ping and the detection of its timeout.
            late_ms = 2 * (cluster_tick_ms(self._recorded) - CLUSTER_TICK_MS)
            bounds.append((int(timeout_ms) * 1_500_000 + late_ms * 10**6, reason))
        needed, lag_s = (
            int(settings.get(f"min-replicas-{n}") or 0) for n in ("to-write", "max-lag")
        )
        peers = next((each - {node} for each in self._shards if node in each), None)
        cut = _dropped_by(partition, with_bus=False).get(node, set())
        if peers and lag_s and len(peers - cut) < needed:
            reason = f"its replicas, although `min-replicas-max-lag` is {lag_s} s"
            bounds.append(((lag_s + LAG_ROUNDING_S) * 10**9, reason))
        return min(bounds, default=None)

    @cached_property
    def _writes(self) -> list[Pair]:
        changed, reads = change_test(self._workload), self._workload.reads
        # A write that may have had no effect proves nothing: its reply may be an expected error.
        wrote = write_test(self._workload) or (lambda op: op.f in PLAIN_WRITES)
        return [
            pair
            for pair in self._recorded.primary_pairs
            if pair.type == "ok" and pair.invoke.f not in reads
            if changed(pair.outcome) and wrote(pair.outcome)
        ]
