"""What a run really tested, and what its user named that it did not.

"Valid" says that a run saw no violation, which is worth as much as the places where it looked. So
every verdict has the list of them, and whatever the user named and is not on it makes it unknown.

The list is derived from the recorded history alone, so runs that an earlier release has stored get
it, too; what their history does not tell is absent from it, not zero. Counting while a run goes on
was rejected: a second account, which those runs lack, and which may differ from the history.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, Protocol, runtime_checkable

from harness.checkers.durability.ledger import Ledger
from harness.checkers.durability.write_risk import RiskWindow, failovers, primary_terms
from harness.history.application_events import TrafficSeen
from harness.history.events import (
    Compared,
    Event,
    FaultBegan,
    FaultEnded,
    RolesSeen,
    SlotsSeen,
)
from harness.history.operations import Op
from harness.history.record import Acted, Change, Looked, RunRecord, Scope
from harness.history.recorded import Recorded
from harness.history.sentences import counted, listed

BUS: Final = "/bus"  # ends the names of the ends of a link of the cluster bus
CLIENTS: Final = "clients"
CLIENT_HOST: Final = re.compile(r"c\d+")
MAX_REASONS = 3


class Acting(Protocol):
    """A workload, as far as this module needs it. `reads`: kinds of operation that can't write."""

    reads: frozenset[str]

    def keys_of(self, op: Op, /) -> Sequence[str]: ...


@runtime_checkable
class CountsEffects(Protocol):
    """A workload that promises commands, or kinds of action, of which a call may do nothing."""

    def had_effect(self, recorded: Recorded, /) -> Mapping[str, int]:
        """Return how often each of them had an effect, with 0 for those that never had one."""
        ...


def scope_of(recorded: Recorded, workload: Acting, nodes: Sequence[str]) -> Scope:
    """Return what was tested. `nodes`: those of the run."""
    operations: Counter[str] = Counter()
    answered: dict[str, None] = {}
    for p in recorded.pairs:
        if p.type == "ok" and p.done is not None:
            operations[p.invoke.f] += 1
            if p.done.node is not None:
                answered[p.done.node] = None
    operations.update(omitted_operations(recorded))
    cuts = _Cuts(recorded, nodes)
    return Scope(
        operations=dict(sorted(operations.items())),
        effects=(
            dict(workload.had_effect(recorded)) if isinstance(workload, CountsEffects) else None
        ),
        nodes=_looked(recorded, nodes, answered),
        links=cuts.links(),
        faults=cuts.by_fault(),
        failovers=_failovers(recorded, workload),
    )


def omitted_operations(recorded: Recorded) -> dict[str, int]:
    """Return by kind how many successful operations a sampled history lacks."""
    found = (event.what.verified for event in recorded.events.of(TrafficSeen))
    return next((verified.omitted for verified in found if verified is not None), {})


def untested(found: Scope, record: RunRecord) -> Iterator[str]:
    """Yield what the user named and the run did not test, in words. Kinds of operation and of fault
    are counted by the claim `coverage` itself."""
    spec = record.spec
    for node in _given(found.nodes.unseen, record):
        yield f"{node} is listed in --nodes, but was not tested"
    if found.effects and not any(found.effects.values()):
        yield f"no operation of the {spec.workload} workload had an effect: " + ", ".join(
            found.effects
        )
    changes = found.failovers or []
    if spec.max_loss_s is not None and changes and not any(f.at_risk for f in changes):
        yield (
            "--max-loss was not tested: no acknowledged write was at risk of being lost in the "
            f"run's {counted(len(changes), 'failover')}; increase --rate"
        )


def hardly_tested(found: Scope, record: RunRecord) -> Iterator[str]:
    """Yield what the user named and the run has tested a little, in words. In a cluster a workload
    of few keys may leave out a shard."""
    for node in _given(found.nodes.asked, record):
        yield (
            f"{node} is listed in --nodes, but was only queried for its role; in a cluster, a "
            "longer --time-limit may send operations to its slots"
        )


def _given(nodes: Sequence[str], record: RunRecord) -> Iterator[str]:
    """Yield those nodes that the user has named by their addresses, with these."""
    addresses, given = record.environment.addresses, (record.spec.addresses or "").split(",")
    yield from (f"{node} ({addresses[node]})" for node in nodes if addresses.get(node) in given)


def _looked(recorded: Recorded, nodes: Sequence[str], answered: Mapping[str, None]) -> Looked:
    compared = [
        node
        for event in recorded.events.of(Compared)
        if event.error is None and event.what.error is None and event.what.keys
        for node in (event.what.primary, *event.what.replicas)
    ]
    asked = [c.node for e in recorded.events.of(RolesSeen) for c in e.what.changes if c.role]
    for event in recorded.events.of(SlotsSeen):
        asked += [node for node, said in event.what.owners.items() if said is not None]
    found = Looked()
    for node in dict.fromkeys([*nodes, *answered]):
        lists = ((answered, found.answered), (compared, found.compared), (asked, found.asked))
        next((its for seen, its in lists if node in seen), found.unseen).append(node)
    return found


# --- faults


class _Cuts:
    """Which links the faults of a run have cut. `nodes`: those of the run."""

    def __init__(self, recorded: Recorded, nodes: Sequence[str]) -> None:
        self._faults = recorded.events.faults()
        self._nodes = nodes

    def links(self) -> dict[str, int] | None:
        """Return how many links held something back, by kind; None if a cut does not say which."""
        cut: dict[str, set[frozenset[str]]] = {}
        for _, ended in self._faults:
            effect = {} if ended is None else ended.what.effect
            if "bytes_held" in effect and "by_link" not in effect:
                return None
            for link in effect.get("by_link", ()):
                cut.setdefault(self._kind(link), set()).add(frozenset(link.split(">")))
        return {kind: len(links) for kind, links in sorted(cut.items())}

    def by_fault(self) -> dict[str, Acted]:
        """Return what the faults of each kind did, in alphabetical order."""
        found: dict[str, Acted] = {}
        reached: dict[str, bool] = {}  # by kind: whether one acted on more than links of clients
        for began, ended in self._faults:
            kind = began.what.fault
            acted = found.setdefault(kind, Acted())
            acted.injected += began.happened
            if ended is not None and ended.what.effective:
                acted.effective += 1
                reached[kind] = reached.get(kind, False) or not self._only_clients(began, ended)
                for name, value in ended.what.effect.items():
                    if isinstance(value, int | float) and not isinstance(value, bool):
                        acted.effect[name] = acted.effect.get(name, 0) + value
        for kind, more in reached.items():
            found[kind].only_clients = not more
        return dict(sorted(found.items()))

    def _only_clients(self, began: Event[FaultBegan], ended: Event[FaultEnded]) -> bool:
        links = ended.what.effect.get("by_link", ())
        return "only" in began.what.did or (
            bool(links) and all(self._kind(link) == CLIENTS for link in links)
        )

    def _kind(self, link: str) -> str:
        ends = link.split(">")
        if any(end.endswith(BUS) for end in ends):
            return "bus"
        hosts = [end for end in ends if end not in self._nodes and CLIENT_HOST.fullmatch(end)]
        return CLIENTS if hosts else "nodes"


def bypassed_disks(recorded: Recorded) -> Iterator[str]:
    """Yield why the verdict is unknown if a power loss could not undo unsynced writes."""
    ends = [e.what for e in recorded.events.of(FaultEnded) if e.what.effect.get("bypassed")]
    if ends:
        faults = listed(sorted({end.fault for end in ends}))
        reasons = list(dict.fromkeys(why for end in ends for why in end.effect["bypassed"]))
        yield (
            f"the fault {faults} could not discard unsynced writes, because the harness could not "
            f"track which data was synced to disk ({', '.join(reasons[:MAX_REASONS])})"
        )


def unaffected_clocks(recorded: Recorded) -> Iterator[str]:
    """Yield a warning if clock faults hit servers whose monotonic clock is the CPU's counter."""
    ends = [e.what for e in recorded.events.of(FaultEnded) if "monotonic_clock" in e.what.effect]
    if ends:
        faults = listed(sorted({end.fault for end in ends}))
        nodes = listed(sorted({end.effect["node"] for end in ends}))
        clocks = listed(sorted({end.effect["monotonic_clock"].partition(" @")[0] for end in ends}))
        yield (
            f"{faults} affected only the wall clock of {nodes}: the server reads its monotonic "
            f"clock directly from the CPU's counter ({clocks}), which clock faults cannot change"
        )


# --- failovers


def _failovers(recorded: Recorded, workload: Acting) -> list[Change] | None:
    """Return the failovers, by time; None if the history does not name the primaries."""
    found = failovers(recorded, workload.reads)
    if not found:
        return [] if primary_terms(recorded) else None
    ledger = Ledger.by_kind(recorded.primary_pairs, workload.reads)
    last_read = {
        key: p.invoke.time
        for p in recorded.primary_pairs
        if p.type == "ok" and p.invoke.f in workload.reads
        for key in workload.keys_of(p.invoke)
    }

    def at_risk(window: RiskWindow) -> int:
        """Count the writes in a window whose loss a later read of their keys would have shown."""
        return sum(
            any(last_read.get(k, -1) > window.visible_at for k in workload.keys_of(w.pair.invoke))
            for w in ledger.acknowledged_by(window.node, window.start, window.end)
        )

    return [
        Change(shard=shard, old=old, new=new, at_s=time / 1e9, at_risk=sum(map(at_risk, windows)))
        for shard, old, new, time, windows in found
    ]
