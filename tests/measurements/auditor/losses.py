"""The acknowledged writes that were lost; see "Availability" in docs/reference/workloads.md."""

import math

from .history import History, Operation
from .promotions import promotions, routes


def lists_losses(history: History) -> bool:
    """Return whether the final reads show the fate of every write."""
    return history.is_application or history.spec["workload"] in ("set", "replica-reads")


def lost_writes(history: History) -> list[Operation]:
    writes = [op for op in history.load if op.wrote]
    final = [op for op in history.operations if op.is_final and op.ok and op.to is None]
    if history.is_application:
        return _missing_keys(writes, final)
    if lists_losses(history):
        elements = {op.key: set(op.result) for op in final}
        return [op for op in writes if op.argument not in elements[op.key]]
    return [op for op in discarded(history) if op.wrote]


def discarded(history: History) -> list[Operation]:
    """Return the successes other than reads in the periods whose writes are known to be lost."""
    periods = [*_isolations(history), *_lives_without_persistence(history)]
    own = (op for op in history.load if op.ok and not op.is_read)
    return [
        op
        for op in own
        if any(op.node == n and a <= op.sent and op.done <= b for n, a, b in periods)
    ]


def _missing_keys(writes: list[Operation], final: list[Operation]) -> list[Operation]:
    """Handle a program that sets each key once, or only increments a counter that survives."""
    missing = {op.key for op in final if op.result[0][0] == "TYPE" and op.result[1] == "none"}
    return [op for op in writes if op.key in missing]


def _isolations(history: History) -> list[tuple[str, float, float]]:
    """Return the periods in which a replaced primary could no longer reach its successor."""
    if "fenced" in history.record["asked"]["promises"]:
        return []
    found, changes = [], promotions(history)
    for each in changes:
        partitions = (
            fault.in_effect
            for fault in history.faults()
            if each.new in fault.did.get("grudge", {}).get(each.old, ())
            and fault.in_effect <= each.time <= fault.healing
        )
        returns = (p.time for p in changes if p.new == each.old and p.time > each.time)
        found.append((each.old, min(partitions, default=each.time), min(returns, default=math.inf)))
    return found


def _lives_without_persistence(history: History) -> list[tuple[str, float, float]]:
    """Return the periods before a primary that saves nothing restarted and remained the primary."""
    settings = {each["name"]: each["value"] for each in history.record["target"]["settings"]}
    if (settings.get("appendonly"), settings.get("save")) != ("no", "") or promotions(history):
        return []
    kills = [fault for fault in history.faults() if fault.name == "kill"]
    known_since = routes(history)[0][0]
    return [(f.did["node"], known_since, f.healing) for f in kills if f.did["was_primary"]]


def loss_window(history: History, lost: set[Operation]) -> float:
    """Return the longest loss window; see "Limits on data loss and downtime"."""
    stops = [f for f in history.faults() if f.name in ("kill", "pause")]
    windows = []
    for node in {op.node for op in lost}:
        own = [op for op in lost if op.node == node]
        first, last, shard = (
            min(op.done for op in own),
            max(op.done for op in own),
            history.shard(own[0]),
        )
        ends = [f.began for f in stops if f.did["node"] == node and f.in_effect >= last]
        ends += [
            op.done
            for op in history.load
            if history.shard(op) == shard and op.done > first
            if (
                op.wrote and op.node != node
                if op.ok
                else op.node == node and op.error.split()[0].isupper()
            )
        ]
        replies = (op for op in history.operations if op.node == node and op.done > last)
        ends += [op.done for op in replies if op.role == "replica"]
        windows.append(max(last, min(ends, default=last)) - first)
    return max(windows)


def has_stale_primary_read(history: History) -> bool:
    """Return whether a whole read of the primary lacked an earlier acknowledged element."""
    writes = [op for op in history.load if op.wrote]
    return any(
        write.key == read.key and write.done < read.sent and write.argument not in read.result
        for read in history.operations
        if read.ok and read.f == "read" and read.to is None and read.role != "replica"
        for write in writes
    )
