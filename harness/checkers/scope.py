"""Determines what a run actually tested, and what the user requested that it did not test.

A valid verdict covers only the operations, nodes and faults that the run exercised. So every result
includes that scope, and a requested item that is missing from it makes the verdict unknown.

The scope is derived from the history alone, rather than counted during the run. It therefore cannot
disagree with the history. A figure that the history lacks is absent, not zero.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple, Protocol, runtime_checkable

from harness.account.attempts import DescribesWrites, change_test
from harness.account.faults import Faults
from harness.account.lost_writes import known_lost_writes
from harness.account.primaries import Failover, Primaries
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS
from harness.account.two_primaries import two_primaries
from harness.checkers.durability.write_risk import RiskWindow, WriteTimes, failover_risks
from harness.checkers.migration_summary import summarize_migrations
from harness.checkers.missed_shards import missed_shards
from harness.history.event_types.observations import FAULT_EFFECTS, BlindSpot
from harness.history.event_types.plugin_events import ClientReport
from harness.history.events import ReplicasCompared, SlotsSeen, SnapshotRestored
from harness.history.fault_timeline import BUS_LINK_SUFFIX, ONLY_PAUSED, FaultSpan
from harness.history.operations import Op, Pair
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import (
    FailoverRecord,
    FaultCoverage,
    NodeCoverage,
    RestoreRecord,
    Scope,
)
from harness.history.table import OperationTable, aspect_of
from harness.wording import remedies
from harness.wording.sentences import (
    describe_direct_link,
    describe_udp_socket,
    describe_unix_socket,
    format_count,
    join_with_and,
)

CLIENTS: Final = "clients"
CLIENT_HOST: Final = re.compile(r"c\d+")
MAX_BYPASS_REASONS = 3


class KeyedWorkload(DescribesWrites, Protocol):
    """The part of a workload's interface that is needed to determine what a run tested.

    Attributes:
        reads: The kinds of operation that are read-only.
    """

    reads: frozenset[str]

    def keys_of(self, op: Op, /) -> Sequence[str]: ...


@runtime_checkable
class CountsEffects(Protocol):
    """A workload whose commands or actions can succeed without having an effect."""

    def had_effect(self, recorded: Recorded, /) -> Mapping[str, int]:
        """Return how often each command or action had an effect, including zero counts."""
        ...


def scope_of(recorded: Recorded, workload: KeyedWorkload, nodes: Sequence[str]) -> Scope:
    """Return the operations, nodes, links, faults and failovers that a run tested."""
    succeeded = recorded.table.succeeded()
    by_kind = _without_own_reads(succeeded, recorded).groups(lambda p: p.invoke.f)
    operations = Counter({f: len(ops) for f, ops in by_kind.items()})
    answered = {p.outcome.node: None for p in succeeded.examples() if p.outcome.node is not None}
    operations.update(
        Counter(omitted_operations(recorded)) - Counter(read=_omitted_own_reads(recorded))
    )
    effects = _FaultEffects(recorded, nodes)
    terms, failovers = Primaries.of(recorded).terms, _failover_risks(recorded, workload)
    overlaps = two_primaries(recorded)
    restores = (event.what for event in recorded.events.of(SnapshotRestored))
    return Scope(
        operations=dict(sorted(operations.items())),
        effects=(
            dict(workload.had_effect(recorded)) if isinstance(workload, CountsEffects) else None
        ),
        nodes=_node_coverage(recorded, nodes, answered),
        links=effects.links(),
        faults=effects.by_fault(),
        failovers=None if failovers is None else [each.record for each in failovers],
        writes_at_risk=len({call for each in failovers or () for call in each.calls}),
        unsuccessful=len(recorded.table) - len(succeeded),
        leaderless=bool(terms) and not any(terms.values()),
        unverified_failovers=sum(f.effect.get("confirmed_by") == "probe" for f in recorded.faults),
        missed_shards=missed_shards(recorded, workload.reads, workload.keys_of),
        two_primaries_s=round(sum(b - a for a, b in overlaps) / 1e9, 3) if overlaps else None,
        restores=[
            RestoreRecord(node=each.node, snapshot=each.snapshot, replayed=each.replayed)
            for each in restores
        ],
        migrations=summarize_migrations(recorded, workload, workload.keys_of),
    )


def count_own_reads(recorded: Recorded) -> int:
    """Return the number of final reads that the harness added to a program's recorded traffic."""
    succeeded = recorded.table.succeeded()
    stored = len(succeeded) - len(_without_own_reads(succeeded, recorded))
    return stored + _omitted_own_reads(recorded)


def _omitted_own_reads(recorded: Recorded) -> int:
    return sum(event.what.omitted_final_reads() for event in recorded.events.of(ClientReport))


def _without_own_reads(table: OperationTable, recorded: Recorded) -> OperationTable:
    """Omit the final reads from a program's traffic. A workload's final reads are its own."""
    if not recorded.is_traffic or recorded.final_index is None:
        return table
    return table.between("call", high=recorded.final_index)


def omitted_operations(recorded: Recorded) -> dict[str, int]:
    """Return, by kind, how many successful operations the history omits."""
    found = (event.what.omitted_operations() for event in recorded.events.of(ClientReport))
    return next(filter(None, found), {})


def untested(found: Scope, record: RunRecord, *, has_loss: bool = False) -> Iterator[str]:
    """Describe each requested node or option that the run did not test.

    Missing kinds of operation and of fault are not included; the check `coverage` reports them.
    `has_loss` means that writes were lost, which tests --max-loss even if no failover lost them.
    """
    spec = record.spec
    for node in _listed_by_user(found.nodes.unseen, record):
        yield f"{node} is listed in --nodes, but was not tested"
    if found.effects and not any(found.effects.values()):
        yield f"no operation of the {spec.workload} workload had an effect: " + ", ".join(
            found.effects
        )
    recorded_failovers = found.failovers or []
    if (
        spec.max_loss_s is not None
        and not has_loss
        # A provider may drain the writes first, at any load.
        and not any(name in found.faults for name in spec.requested_failovers)
        and recorded_failovers
        and not any(f.at_risk for f in recorded_failovers)
    ):
        yield (
            "--max-loss was not tested: no acknowledged write was at risk of being lost in the "
            f"run's {format_count(len(recorded_failovers), 'failover')}; {remedies.more_load(spec)}"
        )


def barely_tested(scope: Scope, record: RunRecord) -> Iterator[str]:
    """Describe the requested nodes that were only queried for their role.

    In a cluster, a workload with few keys may send nothing to a shard.
    """
    for node in _listed_by_user(scope.nodes.asked, record):
        yield (
            f"{node} is listed in --nodes, but was only queried for its role; in a cluster, a "
            "longer run may send operations to its slots"
        )


def _listed_by_user(nodes: Sequence[str], record: RunRecord) -> Iterator[str]:
    """Yield `node (address)` for each of `nodes` whose address the user passed."""
    addresses, given = record.environment.addresses, (record.spec.addresses or "").split(",")
    yield from (f"{node} ({addresses[node]})" for node in nodes if addresses.get(node) in given)


def _node_coverage(
    recorded: Recorded, nodes: Sequence[str], answered: Mapping[str, None]
) -> NodeCoverage:
    """Classify each node by the most thorough way in which it was tested.

    In descending order, a node served operations, had its data compared, or was only queried.
    """
    compared = [
        node
        for event in recorded.events.of(ReplicasCompared)
        if event.error is None and event.what.error is None and event.what.keys
        for node in (event.what.primary, *event.what.replicas)
    ]
    queried = [each.node for each in Primaries.of(recorded).roles if each.role]
    for event in recorded.events.of(SlotsSeen):
        queried += [node for node, owners in event.what.owners.items() if owners is not None]
    found = NodeCoverage()
    for node in dict.fromkeys([*nodes, *answered]):
        lists = ((answered, found.answered), (compared, found.compared), (queried, found.asked))
        next((category for seen, category in lists if node in seen), found.unseen).append(node)
    return found


# --- faults


class _FaultEffects:
    """Summarizes the effects of a run's faults, including the links that they blocked."""

    def __init__(self, recorded: Recorded, nodes: Sequence[str]) -> None:
        self._faults = Faults.of(recorded, with_skipped=True)
        self._nodes = nodes

    def links(self) -> dict[str, int] | None:
        """Return the number of blocked links by kind; None if a fault did not record its links."""
        blocked: dict[str, set[frozenset[str]]] = {}
        for effect in (fault.effect for fault in self._faults):
            if "bytes_held" in effect and "by_link" not in effect:
                return None
            for link in effect.get("by_link", ()):
                blocked.setdefault(self._link_kind(link), set()).add(frozenset(link.split(">")))
        return {kind: len(links) for kind, links in sorted(blocked.items())}

    def by_fault(self) -> dict[str, FaultCoverage]:
        """Return the summed effects of each fault kind, in alphabetical order."""
        found: dict[str, FaultCoverage] = {}
        reached: dict[str, bool] = {}  # by kind: whether it affected more than client links
        for fault in self._faults:
            kind = fault.fault
            coverage = found.setdefault(kind, FaultCoverage())
            coverage.injected += fault.happened
            if fault.confirmed:
                coverage.effective += 1
                reached[kind] = reached.get(kind, False) or not self._affects_only_clients(fault)
                for name, value in fault.effect.items():
                    if isinstance(value, int | float) and not isinstance(value, bool):
                        coverage.effect[name] = coverage.effect.get(name, 0) + value
        for kind, more in reached.items():
            found[kind].only_clients = not more
        return dict(sorted(found.items()))

    def _affects_only_clients(self, fault: FaultSpan) -> bool:
        links = fault.effect.get("by_link", ())
        return "only" in fault.details or (
            bool(links) and all(self._link_kind(link) == CLIENTS for link in links)
        )

    def _link_kind(self, link: str) -> str:
        ends = link.split(">")
        if any(end.endswith(BUS_LINK_SUFFIX) for end in ends):
            return "bus"
        hosts = [end for end in ends if end not in self._nodes and CLIENT_HOST.fullmatch(end)]
        return CLIENTS if hosts else "nodes"


def blind_spots_of_faults(recorded: Recorded) -> Iterator[BlindSpot]:
    """Yield a blind spot for each link, file or clock that a fault missed."""
    for fault in Faults.of(recorded):
        for where, what in _missed_by(fault):
            yield BlindSpot(observation=FAULT_EFFECTS, what=what, where=where, until=fault.healing)
    effective = Faults.of(recorded).where(lambda each: each.confirmed)
    changed_clocks = effective.where(lambda each: ONLY_PAUSED not in each.effect).names()
    for name in sorted(set(effective.names()) - set(changed_clocks)):
        what = (
            f"the fault {name} only paused the server, which reads its monotonic clock from the "
            f"CPU's counter: use {name}:corrected=false, which leaves the wall clock behind, or a "
            "build that uses the POSIX clock"
        )
        yield BlindSpot(observation=FAULT_EFFECTS, what=what)


def _missed_by(fault: FaultSpan) -> Iterator[tuple[str, str]]:
    """Yield the place and the description of everything that one fault missed."""
    if reasons := fault.effect.get("bypassed"):
        what = (
            f"the fault {fault.fault} could not discard unsynced writes, because the "
            "harness could not track which data was synced to disk "
            f"({', '.join(reasons[:MAX_BYPASS_REASONS])})"
        )
        yield fault.details.get("node", ""), what
    for path in fault.effect.get("untracked_files", ()):
        what = (
            f"the fault {fault.fault} could not discard unsynced writes to {path}, which is "
            "outside the node's directory: keep the file in {dir}, list its directory in "
            "`data-dirs` or, if it holds no data, list it in `ignore-files`"
        )
        yield path, what
    for link in fault.effect.get("direct_links", ())[:1]:  # one remedy applies to all links
        what = (
            f"traffic bypassed the fault {fault.fault}, because {describe_direct_link(link)}: "
            "make peers connect to {address} instead of {listen} (or {NAME_address} for a named "
            "port), or use --env netns"
        )
        yield link, what
    for name in fault.effect.get("udp_sockets", ())[:1]:
        what = (
            f"traffic may have bypassed the fault {fault.fault}, because "
            f"{describe_udp_socket(name)}: use --env netns, whose partitions also block UDP"
        )
        yield name, what
    for name in fault.effect.get("unix_sockets", ())[:1]:
        what = (
            f"traffic may have bypassed the fault {fault.fault}, because "
            f"{describe_unix_socket(name)}: make peers connect to {{address}} over TCP"
        )
        yield name, what


def unaffected_clocks(recorded: Recorded) -> Iterator[str]:
    """Yield a warning if clock faults hit servers whose monotonic clock is the CPU's counter."""
    missed = Faults.of(recorded).where(
        lambda each: "monotonic_clock" in each.effect and ONLY_PAUSED not in each.effect
    )
    if missed:
        faults = join_with_and(sorted(missed.names()))
        nodes = join_with_and(sorted({each.effect["node"] for each in missed}))
        clocks = join_with_and(
            sorted({each.effect["monotonic_clock"].partition(" @")[0] for each in missed})
        )
        yield (
            f"{faults} affected only the wall clock of {nodes}: the server reads its monotonic "
            f"clock directly from the CPU's counter ({clocks}), which clock faults cannot change"
        )


# --- failovers


class _FailoverRisk(NamedTuple):
    """A failover, and the invocation indices of the writes that it put at risk."""

    record: FailoverRecord
    calls: set[int]


def _failover_risks(recorded: Recorded, workload: KeyedWorkload) -> list[_FailoverRisk] | None:
    """Return the failovers by time; None if the history does not record the primaries."""
    found = failover_risks(recorded, workload.reads)
    if not found:
        return [] if Primaries.of(recorded).terms else None
    table, by_keys = recorded.primary_table, aspect_of(workload.keys_of)
    writes = WriteTimes(table, workload.reads)
    names_keys = any(workload.keys_of(p.invoke) for p in table.examples(by_keys))

    def keys_of(pair: Pair) -> tuple[str | None, ...]:
        """If a workload names no keys, all its operations count as accessing the same data."""
        return tuple(workload.keys_of(pair.invoke)) if names_keys else (None,)

    last_read: dict[str | None, int] = {}
    for keys, reads in _observations(table.succeeded(), workload).groups(keys_of, by_keys).items():
        time = reads.latest("began", -1)
        last_read |= {key: max(time, last_read.get(key, -1)) for key in keys}

    # The harness finally reads every key that a program wrote, even if a sample omits the read.
    omits_final_reads = _omitted_own_reads(recorded) > 0
    changed = change_test(workload)

    def at_risk(windows: Iterable[RiskWindow]) -> set[int]:
        """Return the writes at risk in a failover whose loss a later read would have shown."""
        calls: set[int] = set()
        for window in windows:
            acknowledged = writes.acknowledged_by(window.node, window.start, window.end)
            for keys, group in acknowledged.groups(keys_of, by_keys).items():
                if any(omits_final_reads or last_read.get(k, -1) > window.visible_at for k in keys):
                    calls.update(pair.invoke.index for pair in group if changed(pair.outcome))
        return calls

    def at_least(failover: Failover, windows: Sequence[RiskWindow]) -> set[int]:
        if failover.old != failover.new:
            return at_risk(windows)
        # Behind one name, the latest writes may be the successor's, and only a loss shows the lag.
        end = failover.time - PROMOTION_DETECTION_DELAY_NS
        times = (each.time for each, _ in found if each.shard == failover.shard)
        began = max((time for time in times if time < failover.time), default=0)
        names = {r.node for r in Primaries.of(recorded).routes if r.shard == failover.shard}
        lost = (p for p in known_lost_writes(recorded, workload) or () if p.outcome.node in names)
        return max(
            at_risk(window._replace(end=end) for window in windows),
            {pair.invoke.index for pair in lost if began <= pair.outcome.time < failover.time},
            key=len,
        )

    risks = []
    for f, windows in found:
        calls = at_least(f, windows)
        record = FailoverRecord(
            shard=f.shard, old=f.old, new=f.new, at_s=f.time / 1e9, at_risk=len(calls)
        )
        risks.append(_FailoverRisk(record, calls))
    return risks


def _observations(succeeded: OperationTable, workload: KeyedWorkload) -> OperationTable:
    """Return the successful operations that can reveal that an earlier write was lost.

    A workload without reads can detect a loss only in the results of its writes, such as INCR.
    """
    if workload.reads:
        return succeeded.where(lambda p: p.invoke.f in workload.reads)
    return succeeded.where(lambda p: p.value != p.invoke.value, by="row")
