"""All figures of a run. Those that the pooled table shows have its ids."""

from collections import Counter
from pathlib import Path
from typing import Any

from . import outages, replicas
from .history import History, Operation
from .losses import discarded, has_stale_primary_read, lists_losses, loss_window, lost_writes
from .promotions import promotions, writes_at_risk

Figures = dict[str, Any]


def audit(folder: Path) -> Figures:
    """Return a run's figures. A figure that does not apply to the run is absent."""
    history = History(folder)
    lost = set(lost_writes(history))
    outage = outages.outage(history, lost)
    # An application's final read is the harness's own, and a workload's is part of the workload.
    counted = history.load if history.is_application else history.operations
    figures = {
        "history": history,
        "operations": Counter(op.f for op in counted if op.ok),
        "unsuccessful": sum(not op.ok for op in counted),
        "faults": Counter(fault.name for fault in history.faults()),
        "promotions": promotions(history),
        "recovery_ms": _recovery_ms(history),
        "ops_per_s": sum(op.done <= history.duration for op in history.load) / history.duration,
        "outage": outage,
        "outage_s": outage.seconds,
        "outage_is_bound": outage.is_open or not lists_losses(history),
    }
    if lists_losses(history):
        figures |= {"lost": len(lost), "acknowledged": sum(op.wrote for op in history.load)}
    if lost and lists_losses(history):
        figures["loss_window_s"] = loss_window(history, lost)
    if history.is_application:
        return figures
    if lists_losses(history):
        figures["has_stale_primary_read"] = has_stale_primary_read(history)
    reads = [op for op in history.load if op.is_read and op.to is None]
    failed = lost if lists_losses(history) else set(discarded(history))
    writes = sorted({*outages.attempts(history), *failed}, key=lambda op: op.done)
    figures |= {
        "at_risk": len(writes_at_risk(history)),
        "readable_percent": 100 * outages.availability(history, reads, set()),
        "writable_percent": 100 * outages.availability(history, writes, failed),
        "under_faults_percent": 100 * outages.fault_share(history),
    }
    return figures | _latencies(history) | _staleness(history, lost)


def _recovery_ms(history: History) -> float:
    """In real time, the events' own times also include the harness's work between them."""
    if history.record["environment"]["simulated"]:
        return 1000 * (history.time("settle") - history.time("heal"))
    return history.values("settle")[0]["ms"]


def quantile(operations: list[Operation], share: float) -> float:
    """Return a latency in ms, without the requests that the client delayed on purpose."""
    prompt = [op for op in operations if op.framing not in ("split", "confirmed")]
    ordered = sorted(op.done - op.sent for op in prompt or operations)
    return 1000 * ordered[min(len(ordered) - 1, int(share * len(ordered)))]


def _latencies(history: History) -> Figures:
    served = [op for op in history.operations if op.ok and op.to is None]
    kinds = {
        "read": [op for op in served if op.is_read],
        "write": [op for op in served if not op.is_read],
    }
    figures = {
        f"{kind}_p{percent}_ms": quantile(own, percent / 100)
        for kind, own in kinds.items()
        for percent in (50, 99)
    }
    writes = [op for op in history.load if (op.ok or op.is_unknown) and not op.is_read]
    by_load: dict[str, list[Operation]] = {}
    for op in (op for op in kinds["read"] if not op.how and op.sent <= history.duration):
        is_busy = any(w.key == op.key and w.sent <= op.sent < w.done for w in writes)
        by_load.setdefault(f"{'busy' if is_busy else 'idle'}_key_read_p50_ms", []).append(op)
    figures |= {name: quantile(own, 0.5) for name, own in by_load.items()}
    if zones := history.record["environment"]["zones"]:
        groups: dict[str, list[Operation]] = {}
        faults = history.faults()
        for op in (op for op in served if not (op.is_final or (op.is_read and op.how))):
            if all(op.done < fault.began or op.sent > fault.ended for fault in faults):
                host = zones["clients"][op.process % len(zones["clients"])]
                is_local = zones["client_hosts"][host] == zones["hosts"][op.node]
                zone = "primary_zone" if is_local else "other_zones"
                groups.setdefault(f"{'read' if op.is_read else 'write'}_{zone}_ms", []).append(op)
        figures |= {name: quantile(own, 0.5) for name, own in groups.items()}
    return figures


def _staleness(history: History, lost: set[Operation]) -> Figures:
    if not (reads := replicas.replica_reads(history)):
        return {}
    missed = {write for read in reads for write in read.missed}
    # Without a list of losses, the fate of a write is undetermined once its primary was killed.
    kills = [] if lists_losses(history) else [f for f in history.faults() if f.name == "kill"]
    ages = (
        read.sent - write.done
        for read in reads
        for write in read.missed
        if write not in lost and not read.went_backwards
        if not any(f.did["node"] == write.node and write.done < f.began < read.sent for f in kills)
    )
    keys, seconds = replicas.convergence(history)
    return {
        "replica_reads": len(reads),
        "stale": sum(bool(read.missed) for read in reads),
        "backwards": sum(read.went_backwards for read in reads),
        "refused": replicas.refused_reads(history),
        "missed_writes": len(missed),
        "missed_and_lost": len(missed & lost),
        "replica_lag_ms": 1000 * max(ages, default=0),
        "converged_keys": keys,
        "converged_ms": 1000 * seconds,
    }
