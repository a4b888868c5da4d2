"""The staleness and convergence of replicas; see "Principal results" in results.md."""

from dataclasses import dataclass

from .history import NS, History, Operation
from .promotions import routes


@dataclass(frozen=True)
class ReplicaRead:
    """A successful read at a replica, with the acknowledged writes that it missed."""

    node: str
    sent: float
    missed: list[Operation]
    went_backwards: bool = False


def _samples(history: History) -> list[dict]:
    return [read for each in history.values("replica-samples") for read in each["reads"]]


def replica_reads(history: History) -> list[ReplicaRead]:
    writes = [op for op in history.load if op.wrote]
    if samples := _samples(history):
        served = [r for r in samples if "error" not in r and r.get("role") != "primary"]
        return [_sampled(history, read, served) for read in served if not read.get("final")]
    found, last = [], {}
    for op in (op for op in history.operations if op.to and op.ok):
        values, earlier = set(op.result), last.setdefault((op.node, op.key), [])
        before = max(
            (each for each in earlier if each.done < op.sent),
            key=lambda each: each.sent,
            default=None,
        )
        earlier.append(op)
        if op.role == "replica":
            missed = [
                w
                for w in writes
                if w.key == op.key and w.done < op.sent and w.argument not in values
            ]
            went_backwards = before is not None and not values.issuperset(before.result)
            found.append(ReplicaRead(op.to, op.sent, missed, went_backwards))
    return found


def _sampled(history: History, read: dict, served: list[dict]) -> ReplicaRead:
    """A read of a register missed the writes that began after its value was written."""
    writes = [op for op in history.load if not op.is_read and op.key == read["key"]]
    value, sent = read.get("value"), read["sent"] / NS
    source = next((w for w in writes if _written(w) == value), None)
    if source is None:
        written = -1.0
    elif source.ok:
        written = source.done
    else:
        same = (r for r in served if (r["key"], r.get("value")) == (read["key"], value))
        written = next(same)["replied"] / NS
    missed = [w for w in writes if w.wrote and written < w.sent and w.done < sent]
    return ReplicaRead(read["node"], sent, missed)


def _written(op: Operation) -> object:
    return op.argument[1] if op.f.startswith("cas") else op.argument


def refused_reads(history: History) -> int:
    if samples := _samples(history):
        return sum("error" in read for read in samples if not read.get("final"))

    def is_primary(op: Operation) -> bool:
        current = {shard: node for since, shard, node in routes(history) if since <= op.sent}
        return op.to in current.values()

    return sum(not is_primary(op) for op in history.load if op.to and not op.ok)


def convergence(history: History) -> tuple[int, float]:
    """Return the keys that the final reads compared, and the seconds from healing to the last."""
    final = [(r["key"], r["replied"] / NS) for r in _samples(history) if r.get("final")]
    final += [
        (op.key, op.done)
        for op in history.operations
        if op.is_final and op.ok and op.to and op.to == op.node
    ]
    return len({key for key, _ in final}), max(time for _, time in final) - history.time("heal")
