"""Checks reads of append-only lists at replicas: prefixes, loss and convergence.

The reads of one replica, across all clients, should return prefixes of one order, and the prefixes
should grow in real time. The primary's history defines that order. Where a replica disagrees with
that order, values were read and later lost. The checkers take `append` and `read` operations on
independent keys. A read that was sent to a specific node has `node` set on its invocation.

Lists make this simple: a read shows all earlier versions, so two reads can be compared without
knowing when a node received each write. A register shows only one value, so a stale value would
look the same as a value that was restored.

`LostReads` is a measurement, because asynchronous replication may lose what was read.
`Converged` uses only reads after healing, because replicas may lag for as long as a fault lasts.
"""

import math
from collections.abc import Hashable, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from harness.account.faults import Faults
from harness.account.read_roles import node_reads_with_roles
from harness.checkers.deadlines import Deadline, max_recovery_of
from harness.checkers.findings import Findings
from harness.checkers.health.recovery_times import absent_nodes
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import Settled
from harness.history.operations import CONNECTION_PREFIX, Pair
from harness.history.recorded import Read, Recorded
from harness.history.schema.reasons import Reason
from harness.history.values.keyed_values import key_of, number_of
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

NOT_CONVERGED = TYPES["replicas-not-converged"]
REPLICA_WENT_BACK = TYPES["replica-went-back"]
DUPLICATED_APPEND = TYPES["replica-duplicated-append"]
FAILED_APPEND_VISIBLE = TYPES["replica-failed-append-visible"]
NEVER_APPENDED = TYPES["replica-value-never-appended"]
REORDERED = TYPES["replica-reordered"]
CONVERGENCE_BOUND_S = 30.0
NO_FINAL_READS = "the run has no final reads, so the final state of the data could not be checked"


def is_prefix(a: Sequence[Any], b: Sequence[Any]) -> bool:
    return len(a) <= len(b) and a == b[: len(a)]


class PrefixViolation(NamedTuple):
    """Two reads of one node and key, where the later does not extend the earlier.

    `lost` holds the values that the later read lacks.
    """

    node: str
    key: Hashable
    earlier: Read
    later: Read
    lost: list[Any]


def prefix_violations(reads: Iterable[Read], *, by_server: bool = True) -> list[PrefixViolation]:
    """Find pairs of reads of one node and key in which the later list does not extend the earlier.

    A read is later if it was invoked after the other read returned. Of two concurrent reads, one
    must be a prefix of the other. With `by_server`, both reads must have the same `Op.server`.
    """
    violations: list[PrefixViolation] = []
    by_node_and_key: dict[tuple[str, str | None, Hashable], list[Read]] = {}
    for r in reads:
        by_node_and_key.setdefault((r.node, r.server if by_server else None, r.key), []).append(r)
    for (node, _, key), group in by_node_and_key.items():
        by_return = sorted(group, key=lambda r: r.ret)
        returned = 0  # number of reads that returned before `r` was invoked
        longest_completed: Read | None = None  # the longest read that has returned
        longest: Read | None = None  # the longest read invoked so far
        for r in sorted(group, key=lambda r: r.call):
            while by_return[returned].ret < r.call:
                if longest_completed is None or len(by_return[returned].value) > len(
                    longest_completed.value
                ):
                    longest_completed = by_return[returned]
                returned += 1
            if longest_completed is not None and not is_prefix(longest_completed.value, r.value):
                violations.append(_prefix_violation(node, key, longest_completed, r))
            elif longest is not None and not (
                is_prefix(r.value, longest.value) or is_prefix(longest.value, r.value)
            ):
                violations.append(_prefix_violation(node, key, longest, r))
            if longest is None or len(r.value) > len(longest.value):
                longest = r
    return violations


def _prefix_violation(node: str, key: Hashable, earlier: Read, later: Read) -> PrefixViolation:
    return PrefixViolation(
        node, key, earlier, later, [v for v in earlier.value if v not in later.value]
    )


def unattributed_regression(reads: Sequence[Read]) -> str:
    """Describe a step backwards that may or may not be a single server's; "" if there is none.

    A restart changes the run id too, so only processes that overlap are known to be two servers.
    """
    if not any(r.server for r in reads):
        return ""
    first: dict[str | None, int] = {}
    last: dict[str | None, int] = {}
    for r in reads:
        if r.server and not r.server.startswith(CONNECTION_PREFIX):
            first[r.server] = min(r.ret, first.get(r.server, r.ret))
            last[r.server] = max(r.call, last.get(r.server, r.call))
    for each in prefix_violations(reads, by_server=False):
        if last.get(each.earlier.server, -1) < first.get(each.later.server, math.inf):
            return (
                f"reads of key {each.key} through {each.node} went back in time, but that name may "
                "have led to different servers; pass --nodes the addresses that the primary lists "
                "for its replicas"
            )
    return ""


class GrowingPrefixes:
    """Checks that the reads of each node return growing prefixes of one list.

    Args:
        judged: Whether the target guarantees this property, so that the check decides the run's
            verdict.
    """

    def __init__(self, *, judged: bool) -> None:
        self._judged = judged

    def check(self, recorded: Recorded, /) -> Verdict:
        reads = node_reads_with_roles(recorded)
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
        for each in prefix_violations(reads):
            rows = [_read_row(recorded, each.earlier), _read_row(recorded, each.later)]
            findings.report(
                REPLICA_WENT_BACK,
                rows,
                key=each.key,
                first=rows[0][0],
                wrong=rows[1][0],
                earlier=each.earlier,
                read=each.later,
                lacking=len(each.lost),
            )
        replicas = sorted({r.node for r in reads if r.role == "replica" and r.value})
        nodes = sorted({r.node for r in reads})
        evidence: dict[str, Any] = {"reads": len(reads), "nodes": nodes}
        if findings:
            verdict = findings.verdict(evidence)
            verdict.judged = self._judged
            return verdict
        if why := unattributed_regression(reads):
            return Verdict(valid=UNKNOWN, why=why, judged=self._judged, evidence=evidence)
        if not replicas:
            why = "no replica read returned a value, so there was nothing to check"
            return Verdict(valid=UNKNOWN, why=why, judged=self._judged, evidence=evidence)
        return Verdict(
            valid=True,
            judged=self._judged,
            evidence=evidence,
            why=(
                f"no node went back in time: in {format_count(len(reads), 'read')} on "
                f"{format_count(len(nodes), 'node')}, each list began with the whole "
                "list that the same "
                "node had returned before"
            ),
        )


class NodeReadValues:
    """Checks that reads at any node return only appended values, in a consistent order.

    A read must not return a duplicate, a value whose append failed or had not been invoked yet, or
    two values in the opposite order from another read.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        appends: dict[tuple[Hashable, Any], Pair] = {}
        for p in recorded.pairs:
            if p.invoke.f == "append":
                appends[key_of(p.invoke), number_of(p.invoke)] = p
        findings = Findings(recorded)
        # By key: the values whose append is already verified.
        verified_by_key: dict[Hashable, set[Any]] = {}
        nonempty_reads = 0
        for r in recorded.node_reads:
            nonempty_reads += bool(r.value)
            unique = set(r.value)
            if len(unique) != len(r.value):
                twice = next(v for v in r.value if r.value.count(v) > 1)
                self._report_bad_value(findings, DUPLICATED_APPEND, recorded, r, twice, None)
            verified = verified_by_key.setdefault(r.key, set())
            for value in sorted(unique - verified):
                append = appends.get((r.key, value))
                if append is None or append.invoke.index > r.ret:
                    self._report_bad_value(findings, NEVER_APPENDED, recorded, r, value, append)
                elif append.type == "fail":
                    self._report_bad_value(
                        findings, FAILED_APPEND_VISIBLE, recorded, r, value, append
                    )
                else:
                    verified.add(value)
        for r, other, (first, second) in _order_conflicts(
            recorded.node_reads + recorded.primary_reads
        ):
            rows = [_read_row(recorded, r), _read_row(recorded, other)]
            findings.report(REORDERED, rows, key=r.key, read=r, other=other, a=first, b=second)
        evidence: dict[str, Any] = {
            "reads": len(recorded.node_reads),
            "with_values": nonempty_reads,
        }
        if findings:
            return findings.verdict(evidence)
        if not nonempty_reads:
            why = "no read sent to a specific node returned a value, so there was nothing to check"
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        why = (
            f"{nonempty_reads:,} reads on individual nodes returned only appended values, "
            "without duplicates and in a consistent order"
        )
        return Verdict(valid=True, why=why, evidence=evidence)

    @staticmethod
    def _report_bad_value(
        findings: Findings,
        type: ViolationType,
        recorded: Recorded,
        r: Read,
        value: Any,
        append: Pair | None,
    ) -> None:
        rows = [*([] if append is None else [(append, f"append {value}")]), _read_row(recorded, r)]
        findings.report(type, rows, key=r.key, value=value, wrong=rows[-1][0], read=r)


def _order_conflicts(reads: Sequence[Read]) -> Iterator[tuple[Read, Read, tuple[Any, Any]]]:
    """Yield (read, longest read of its key, two values that they order differently).

    The order must agree across failovers too: one primary executes an append, once, after the
    values that it has by then. Other nodes copy that order or lack one of the two values.
    """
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
            continue  # a duplicated value has no single position
        common = pairwise(value for value in r.value if value in at)
        inversion = next((pair for pair in common if at[pair[0]] > at[pair[1]]), None)
        if inversion:
            yield r, other, inversion


def _read_row(recorded: Recorded, r: Read) -> tuple[Pair, str]:
    """Return a read as a row of a violation's table."""
    last = f", ending with {' '.join(str(v) for v in r.value[-3:])}" if r.value else ""
    return recorded.by_index[r.call], f"read {format_count(len(r.value), 'value')}{last}"


class LostReads:
    """Measures values that some node returned but that are missing from all final reads.

    This never decides the verdict, because such values need not be acknowledged writes.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        everything = node_reads_with_roles(recorded) + recorded.primary_reads
        final_values = final_elements(recorded)
        if final_values is None:
            return Verdict(
                valid=UNKNOWN, judged=False, why=NO_FINAL_READS, reasons=(Reason.NO_FINAL_READS,)
            )
        lost: dict[tuple[Hashable, Any], Read] = {}
        for r in sorted(everything, key=lambda r: r.ret):
            final_of_key = final_values.get(r.key, set())
            if not final_of_key.issuperset(r.value):
                for v in r.value:
                    if v not in final_of_key:
                        lost.setdefault((r.key, v), r)
        acknowledged = {
            (key_of(p.invoke), number_of(p.invoke))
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
                    f"{format_count(len(lost), 'value was', 'values were')} read and "
                    "later lost; of "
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


def _last_read_by_node_and_key(reads: Iterable[Read]) -> dict[tuple[str, Hashable], Read]:
    last: dict[tuple[str, Hashable], Read] = {}
    for r in reads:
        at = (r.node, r.key)
        if at not in last or r.call > last[at].call:
            last[at] = r
    return last


class FinalReads(NamedTuple):
    """The reads at individual nodes after healing.

    Attributes:
        keys: The keys that were read, with or without a reply.
        reads: The successful reads.
        missing: Each (node, key) whose last read got no reply.
    """

    keys: Sequence[Hashable]
    reads: Sequence[Read]
    missing: Sequence[tuple[str, Hashable]]


class Converged:
    """Checks that all nodes return the same list for every key in the final reads.

    Nodes that agree have converged, however late they were read. Nodes that differ are a violation
    only if they were read at least `bound_s` after healing, which --max-recovery extends.
    """

    def __init__(self, nodes: Sequence[str], bound_s: float = CONVERGENCE_BOUND_S) -> None:
        self._nodes = list(nodes)
        self._bound_s = bound_s

    def check(self, recorded: Recorded, /) -> Verdict:
        start, healed = recorded.final_index, recorded.healed_at
        if start is None or healed is None:
            return Verdict(valid=UNKNOWN, why=NO_FINAL_READS, reasons=(Reason.NO_FINAL_READS,))
        if any(event.error is not None for event in recorded.events.of(Settled)):
            return Verdict(
                valid=UNKNOWN,
                why=(
                    "it is unknown whether the nodes converged: their data was not compared, "
                    "because recovery after the faults did not complete"
                ),
                reasons=(Reason.NOT_RECOVERED,),
            )
        keys, final_reads, missing = self._final_reads(recorded, start)
        last = _last_read_by_node_and_key(final_reads)
        reads = {k: [r for (_, key), r in last.items() if key == k] for k in keys}
        lists = {k: {r.value for r in key_reads} for k, key_reads in reads.items()}
        differing = [k for k in keys if len(lists[k]) > 1]
        took_s = (max((r.time for r in last.values()), default=healed) - healed) / 1e9
        # Nodes that were read at different times may differ legitimately, so the time allowed for
        # convergence is compared with the earliest final read of a differing key.
        read_after_s = (
            min((r.time for (_, k), r in last.items() if k in differing), default=healed) - healed
        ) / 1e9
        deadline = Deadline.at_least(self._bound_s, max_recovery_of(recorded))
        evidence = {
            "keys": len(keys),
            "nodes": self._nodes,
            "differing_keys": len(differing),
            "missing": [list(map(str, m)) for m in missing[:20]],
            "within_s": math.ceil(round(1000 * took_s, 6)) / 1000,
            "after_faults": bool(Faults.of(recorded, with_skipped=True)),
            "bound_s": deadline.seconds,
        }
        if differing and read_after_s < deadline.seconds:
            why = (
                f"nodes still differed {read_after_s:.1f} s after {recorded.healing_clause}, but "
                f"were not read again after the {deadline.seconds:g} s allowed for convergence, so "
                "it is unknown whether they converged in time"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if differing:
            findings = Findings(recorded)
            for key in differing:
                self._report(findings, recorded, reads[key], took_s)
            return deadline.apply(
                findings.verdict(evidence, f"of {format_count(len(keys), 'key')}, ")
            )
        if missing or not keys:
            unanswered = f"{format_count(len(missing), 'final read')} got no reply"
            cause = unanswered if keys else "no key was read at the end of the run"
            why = f"{cause}, so it is unknown whether all nodes converged"
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        return self._agreement(recorded, list(reads.values()), took_s, evidence)

    def _final_reads(self, recorded: Recorded, start: int) -> FinalReads:
        """Return the reads from the index `start` on."""
        attempts = [p for p in recorded.pairs if p.invoke.index >= start and p.invoke.node]
        # In a cluster, a read addressed to one node may be served by another node that has the key.
        replied = {(p.invoke.node, key_of(p.invoke)): p.type == "ok" for p in attempts}
        keys = sorted({key_of(p.invoke) for p in attempts}, key=repr)
        missing = [(n, k) for k in keys for n in self._nodes if not replied.get((n, k))]
        if absent_nodes(recorded):  # only the remaining nodes of each key's shard were read
            missing = [each for each in missing if each in replied]
        return FinalReads(keys, [r for r in recorded.node_reads if r.call >= start], missing)

    def _report(
        self, findings: Findings, recorded: Recorded, reads: Sequence[Read], after_s: float
    ) -> None:
        """Report that the last reads of one key differ."""
        rows = [_read_row(recorded, r) for r in reads]
        findings.report(
            NOT_CONVERGED,
            rows,
            key=reads[0].key,
            after_s=after_s,
            reads=reads,
            moment=recorded.healing_clause,
        )

    def _agreement(
        self, recorded: Recorded, reads: list[list[Read]], took_s: float, evidence: dict[str, Any]
    ) -> Verdict:
        """Return the verdict on nodes that agree, given the last reads of each key."""
        if not any(r.value for each in reads for r in each):
            why = "all final reads were empty, so there was no data on which to compare the nodes"
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        absent = absent_nodes(recorded)
        if absent and all(len(each) < 2 for each in reads):
            why = "no replica was left to compare with the primary at the end of the run"
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        agree = (
            f"{format_count(len(self._nodes) - len(absent), 'node')} had converged "
            f"{math.ceil(round(10 * took_s, 8)) / 10:.1f} s after {recorded.healing_clause}: "
            "all returned the same data for "
            f"{format_count(len(reads), 'key')}"
        )
        return Verdict(valid=True, evidence=evidence, why=agree)


def final_elements(recorded: Recorded) -> dict[Hashable, set[Any]] | None:
    """Return the values in the final reads of all nodes, by key; None without final reads."""
    start = recorded.final_index
    if start is None:
        return None
    values_by_key: dict[Hashable, set[Any]] = {}
    for r in recorded.node_reads + recorded.primary_reads:
        if r.call >= start:
            values_by_key.setdefault(r.key, set()).update(r.value)
    return values_by_key
