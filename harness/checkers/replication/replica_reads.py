"""Reads of replicas of append-only lists: prefixes, staleness, loss, convergence.

Reads of one replica, over all clients, should be prefixes of one order that grow in real time.
The primary's history fixes that order; where replicas disagree with it, values that were read were
lost later. The checkers work on operations `append` and `read` over independent keys, with `node`
set on the invocation of a read that was sent to a certain node.

Lists make this simple: a read shows all versions before its own, so that two reads can be compared
without knowing when a node had received what. A register would show one value, and a stale one
could not be told from one that came back.

`Staleness` and `LostReads` only measure, as asynchronous replication promises neither. `Converged`
asks after healing, and not during the run: replicas may lag for as long as a fault stands.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from harness.checkers.findings import Findings
from harness.checkers.health.performance import quantiles
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import Settled
from harness.history.operations import Pair
from harness.history.recorded import Read, Recorded
from harness.history.sentences import counted
from harness.violations import TYPES, ViolationType

DIFFER = TYPES["replicas-not-converged"]
NO_PREFIX = TYPES["replica-went-back"]
TWICE = TYPES["replica-duplicated-append"]
FAILED = TYPES["replica-failed-append-visible"]
NEVER = TYPES["replica-value-never-appended"]
TURNED = TYPES["replica-reordered"]
NO_FINAL_READS = "the run has no final reads, so the final state of the data could not be checked"


def is_prefix(a: Sequence[Any], b: Sequence[Any]) -> bool:
    return len(a) <= len(b) and a == b[: len(a)]


class Violation(NamedTuple):
    """Two reads of one node and key, of which the later one does not extend the earlier. `lost`:
    the values that it lacks."""

    node: str
    key: Hashable
    earlier: Read
    later: Read
    lost: list[Any]


def growing_prefixes(reads: Iterable[Read]) -> list[Violation]:
    """Return pairs of reads of one node and key where the later one does not extend the earlier.

    Later means: called after the earlier one returned. Of concurrent reads one must be a prefix of
    the other.
    """
    violations: list[Violation] = []
    by_node_and_key: dict[tuple[str, Hashable], list[Read]] = {}
    for r in reads:
        by_node_and_key.setdefault((r.node, r.key), []).append(r)
    for (node, key), group in by_node_and_key.items():
        by_return = sorted(group, key=lambda r: r.ret)
        returned = 0  # number of reads that had returned when the present one was called
        before: Read | None = None  # the longest of them
        longest: Read | None = None  # of everything called so far
        for r in sorted(group, key=lambda r: r.call):
            while by_return[returned].ret < r.call:
                if before is None or len(by_return[returned].value) > len(before.value):
                    before = by_return[returned]
                returned += 1
            if before is not None and not is_prefix(before.value, r.value):
                violations.append(_violation(node, key, before, r))
            elif longest is not None and not (
                is_prefix(r.value, longest.value) or is_prefix(longest.value, r.value)
            ):
                violations.append(_violation(node, key, longest, r))
            if longest is None or len(r.value) > len(longest.value):
                longest = r
    return violations


def _violation(node: str, key: Hashable, earlier: Read, later: Read) -> Violation:
    return Violation(node, key, earlier, later, [v for v in earlier.value if v not in later.value])


class GrowingPrefixes:
    """The claim that reads of each node are growing prefixes. `judged`: whether the target promises
    it."""

    def __init__(self, *, judged: bool) -> None:
        self._judged = judged

    def check(self, recorded: Recorded, /) -> Verdict:
        reads = recorded.node_reads
        if not reads:
            return Verdict(
                valid=UNKNOWN,
                why=(
                    "no read was sent to a specific node, so the reads of individual nodes could "
                    "not be checked"
                ),
                judged=self._judged,
            )
        findings = Findings(recorded)
        for each in growing_prefixes(reads):
            rows = [_told(recorded, each.earlier), _told(recorded, each.later)]
            findings.report(
                NO_PREFIX, rows, key=each.key, first=rows[0][0], wrong=rows[1][0],
                earlier=each.earlier, read=each.later, lacking=len(each.lost),
            )  # fmt: skip
        replicas = sorted({r.node for r in reads if r.role == "replica" and r.value})
        nodes = sorted({r.node for r in reads})
        evidence: dict[str, Any] = {"reads": len(reads), "nodes": nodes}
        if findings:
            verdict = findings.verdict(evidence)
            verdict.judged = self._judged
            return verdict
        if not replicas:
            why = "no replica read returned a value, so there was nothing to check"
            return Verdict(valid=UNKNOWN, why=why, judged=self._judged, evidence=evidence)
        return Verdict(
            valid=True,
            judged=self._judged,
            evidence=evidence,
            why=(
                f"no node went back in time: in {counted(len(reads), 'read')} on "
                f"{counted(len(nodes), 'node')}, each list began with the whole list that the same "
                "node had returned before"
            ),
        )


class ValuesOfNodes:
    """The claim that no read of any node returns a value twice, a value whose append failed, or one
    that nobody had appended by then, or two values in the other order than another read."""

    def check(self, recorded: Recorded, /) -> Verdict:
        appends: dict[tuple[Hashable, Any], Pair] = {}
        for p in recorded.pairs:
            if p.invoke.f == "append":
                appends[p.invoke.value[0], p.invoke.value[1]] = p
        findings = Findings(recorded)
        known: dict[Hashable, set[Any]] = {}  # values that were found to be right
        seen = 0
        for r in recorded.node_reads:
            seen += bool(r.value)
            unique = set(r.value)
            if len(unique) != len(r.value):
                twice = next(v for v in r.value if r.value.count(v) > 1)
                self._report(findings, TWICE, recorded, r, twice, None)
            right = known.setdefault(r.key, set())
            for value in sorted(unique - right):
                append = appends.get((r.key, value))
                if append is None or append.invoke.index > r.ret:
                    self._report(findings, NEVER, recorded, r, value, append)
                elif append.type == "fail":
                    self._report(findings, FAILED, recorded, r, value, append)
                else:
                    right.add(value)
        for r, other, (first, second) in _turned(recorded.node_reads + recorded.primary_reads):
            rows = [_told(recorded, r), _told(recorded, other)]
            findings.report(TURNED, rows, key=r.key, read=r, other=other, a=first, b=second)
        evidence: dict[str, Any] = {"reads": len(recorded.node_reads), "with_values": seen}
        if findings:
            return findings.verdict(evidence)
        if not seen:
            why = "no read sent to a specific node returned a value, so there was nothing to check"
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        why = (
            f"{seen:,} reads on individual nodes returned only appended values, without duplicates "
            "and in a consistent order"
        )
        return Verdict(valid=True, why=why, evidence=evidence)

    @staticmethod
    def _report(
        findings: Findings,
        type: ViolationType,
        recorded: Recorded,
        r: Read,
        value: Any,
        append: Pair | None,
    ) -> None:
        rows = [*([] if append is None else [(append, f"append {value}")]), _told(recorded, r)]
        findings.report(type, rows, key=r.key, value=value, wrong=rows[-1][0], read=r)


def _turned(reads: Sequence[Read]) -> Iterator[tuple[Read, Read, tuple[Any, Any]]]:
    """Yield the reads that have two values in the other order than the longest read of their key,
    with that one and the values.

    This holds across failovers, too: one primary executes an append, once, after what it has by
    then, and the others copy the order or lack one of the two."""
    longest: dict[Hashable, Read] = {}
    for r in reads:
        if r.key not in longest or len(r.value) > len(longest[r.key].value):
            longest[r.key] = r
    for r in reads:
        other = longest[r.key]
        if is_prefix(r.value, other.value):
            continue
        at = {value: i for i, value in enumerate(other.value)}
        if len(at) < len(other.value) or len(set(r.value)) < len(r.value):
            continue  # a value that was read twice has no place in an order
        common = pairwise(value for value in r.value if value in at)
        turned = next((pair for pair in common if at[pair[0]] > at[pair[1]]), None)
        if turned:
            yield r, other, turned


def _told(recorded: Recorded, r: Read) -> tuple[Pair, str]:
    """Return a read as a row of the table of a violation."""
    last = f", ending with {' '.join(str(v) for v in r.value[-3:])}" if r.value else ""
    return recorded.by_index[r.call], f"read {counted(len(r.value), 'value')}{last}"


class LostReads:
    """Finds values that a read of any node returned and no final read does.

    Always measured, never judged: such values need not be acknowledged writes.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        everything = recorded.node_reads + recorded.primary_reads
        left = left_at_the_end(recorded)
        if left is None:
            return Verdict(valid=UNKNOWN, judged=False, why=NO_FINAL_READS)
        lost: dict[tuple[Hashable, Any], Read] = {}
        for r in sorted(everything, key=lambda r: r.ret):
            of_key = left.get(r.key, set())
            if not of_key.issuperset(r.value):
                for v in r.value:
                    if v not in of_key:
                        lost.setdefault((r.key, v), r)
        acknowledged = {
            (p.invoke.value[0], p.invoke.value[1])
            for p in recorded.pairs
            if p.invoke.f == "append" and p.type == "ok"
        }
        examples = [
            {
                "key": k,
                "value": v,
                "node": r.node,
                "role": r.role,
                "time": r.time,
                "process": r.process,
                "acknowledged": (k, v) in acknowledged,
            }
            for (k, v), r in list(lost.items())[:20]
        ]
        on_replica = sum(1 for r in lost.values() if r.role == "replica")
        lost_writes = sum(1 for write in lost if write in acknowledged)
        evidence = {
            "gone": len(lost),
            "first_seen_on_a_replica": on_replica,
            "acknowledged": lost_writes,
            "examples": examples,
        }
        if lost:
            return Verdict(
                valid=False,
                judged=False,
                evidence=evidence,
                why=(
                    f"{counted(len(lost), 'value was', 'values were')} read and later lost; of "
                    f"those, {on_replica:,} had first been read on a replica, and {lost_writes:,} "
                    "had been acknowledged to the writer"
                ),
            )
        return Verdict(
            valid=True,
            judged=False,
            evidence=evidence,
            why="every value that was read is still present at the end of the run",
        )


def _last_by_node_and_key(reads: Iterable[Read]) -> dict[tuple[str, Hashable], Read]:
    last: dict[tuple[str, Hashable], Read] = {}
    for r in reads:
        at = (r.node, r.key)
        if at not in last or r.call > last[at].call:
            last[at] = r
    return last


class Converged:
    """The claim that every node returns the same list for every key of the final reads, in the end.
    Nodes that agree have converged, however late they were asked; nodes that differ have not if
    they were asked `bound_s` after healing or later."""

    def __init__(self, nodes: Sequence[str], bound_s: float = 30.0) -> None:
        self._nodes = list(nodes)
        self._bound_s = bound_s

    def check(self, recorded: Recorded, /) -> Verdict:
        start, healed = recorded.final_index, recorded.healed_at
        if start is None or healed is None:
            return Verdict(valid=UNKNOWN, why=NO_FINAL_READS)
        if any(event.error is not None for event in recorded.events.of(Settled)):
            return Verdict(
                valid=UNKNOWN,
                why=(
                    "it is unknown whether the nodes converged: their data was not compared, "
                    "because recovery after the faults did not complete"
                ),
            )
        asked = [p for p in recorded.pairs if p.invoke.index >= start and p.invoke.node]
        last = _last_by_node_and_key(r for r in recorded.node_reads if r.call >= start)
        # Of several shards, a node may have been asked for another one, which has the key.
        answered = {(p.invoke.node, p.invoke.value[0]): p.type == "ok" for p in asked}
        keys = sorted({p.invoke.value[0] for p in asked}, key=repr)
        reads = {k: [r for (_, key), r in last.items() if key == k] for k in keys}
        lists = {k: {r.value for r in its} for k, its in reads.items()}
        differing = [k for k in keys if len(lists[k]) > 1]
        missing = [(n, k) for k in keys for n in self._nodes if not answered.get((n, k))]
        took_s = (max((r.time for r in last.values()), default=healed) - healed) / 1e9
        # Nodes that were asked at different times may differ: the earliest answer counts.
        looked_s = (
            min((r.time for (_, k), r in last.items() if k in differing), default=healed) - healed
        ) / 1e9
        evidence = {
            "keys": len(keys),
            "nodes": self._nodes,
            "differing_keys": len(differing),
            "missing": [list(map(str, m)) for m in missing[:20]],
            "within_s": round(took_s, 3),
            "bound_s": self._bound_s,
        }
        if differing and looked_s < self._bound_s:
            why = (
                f"nodes still differed {looked_s:.1f} s after the faults were healed, but were not "
                f"read again after the {self._bound_s:g} s allowed for convergence, so it is "
                "unknown whether they converged in time"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if differing:
            findings = Findings(recorded)
            for key in differing:
                rows = [_told(recorded, r) for r in reads[key]]
                findings.report(DIFFER, rows, key=key, after_s=took_s, reads=reads[key])
            return findings.verdict(evidence, f"of {counted(len(keys), 'key')}, ")
        if missing or not keys:
            unanswered = f"{counted(len(missing), 'final read')} got no reply"
            cause = unanswered if keys else "no key was read at the end of the run"
            why = f"{cause}, so it is unknown whether all nodes converged"
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if not any(r.value for r in last.values()):
            why = "all final reads were empty, so there was no data on which to compare the nodes"
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        agree = (
            f"{counted(len(self._nodes), 'node')} had converged {took_s:.1f} s after the faults "
            f"were healed: all returned the same data for {counted(len(keys), 'key')}"
        )
        return Verdict(valid=True, evidence=evidence, why=agree)


def left_at_the_end(recorded: Recorded) -> dict[Hashable, set[Any]] | None:
    """Return by key the values that final reads of any node returned; None if there were none."""
    start = recorded.final_index
    if start is None:
        return None
    left: dict[Hashable, set[Any]] = {}
    for r in recorded.node_reads + recorded.primary_reads:
        if r.call >= start:
            left.setdefault(r.key, set()).update(r.value)
    return left


class Staleness:
    """Measures how far reads of replicas are behind the acknowledged appends, in ms and versions.

    The staleness of a read is the time from the acknowledgement of the first append that it misses
    to its own invocation (a lower bound), or 0. Appends that are absent at the end are lost, not
    late, and are left out. They are measured, never judged.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        acknowledged: dict[Hashable, list[tuple[int, Any]]] = {}
        left = left_at_the_end(recorded)
        lost = 0
        for p in recorded.pairs:
            if p.invoke.f == "append" and p.type == "ok":
                assert p.done is not None
                key, (value, _) = p.done.value
                if left is not None and value not in left.get(key, ()):
                    lost += 1
                    continue
                acknowledged.setdefault(key, []).append((p.done.time, value))
        ms: dict[str, list[float]] = {}
        versions: dict[str, list[int]] = {}
        for r in recorded.node_reads:
            if r.role == "primary":
                continue
            seen = set(r.value)
            missed = [t for t, v in acknowledged.get(r.key, ()) if t < r.called and v not in seen]
            ms.setdefault(r.node, []).append((r.called - min(missed)) / 1e6 if missed else 0.0)
            versions.setdefault(r.node, []).append(len(missed))
        evidence = {
            node: {
                "reads": len(ms[node]),
                "ms": quantiles(ms[node]),
                "versions": quantiles(versions[node]),
            }
            for node in sorted(ms)
        }
        if not evidence:
            return Verdict(
                valid=UNKNOWN,
                why="no read was served by a replica, so staleness could not be measured",
                judged=False,
            )
        worst = max(ms, key=lambda n: max(ms[n]))
        stale = sum(1 for node in ms for v in ms[node] if v > 0)
        total = sum(len(v) for v in ms.values())
        why = f"{stale:,} of {total:,} replica reads were stale"
        if stale:
            late = max(ms[worst])
            why += f", by up to {late:{'.0f' if late >= 10 else '.2g'}} ms and "
            why += f"{counted(max(versions[worst]), 'write')} (on {worst})"
        if lost:
            why += (
                f"; {counted(lost, 'lost write')} {'are' if lost > 1 else 'is'} not counted as "
                "staleness"
            )
        return Verdict(valid=True, judged=False, evidence=evidence, why=why)
