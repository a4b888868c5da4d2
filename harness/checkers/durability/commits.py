"""Checks that the final reads reflect every acknowledged commit.

Most consistency models allow a read to be arbitrarily stale, so a database that discards commits
can satisfy them. This check closes that gap by requiring the final reads to become current
within a convergence time, during which the run repeats the stale reads.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Any

from harness.checkers.deadlines import (
    Deadline,
    convergence_deadline,
    max_recovery_of,
    with_convergence_time,
)
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.violations import TYPES
from harness.violations.wording import brief
from harness.wording.sentences import format_count

# Returns an operation's micro-operations: (`r`, `w` or `append`, key, value).
StepsOf = Callable[[Pair], Iterable[tuple[str, Hashable, Any]]]


class DurableCommits:
    """Finds acknowledged writes that are missing from the final reads.

    An append is lost if the final list lacks its element. A write to a register is lost if the
    final value is older than the write; see `_KeyHistory.lost`. Values must be unique for each key.

    Args:
        label: A prefix for values in messages.
    """

    def __init__(self, steps_of: StepsOf, label: str = "") -> None:
        self._steps_of = steps_of
        self._label = label

    def stale_reads(self, recorded: Recorded) -> list[Pair]:
        """Return the latest final reads that lack an acknowledged write."""
        stale = {
            each.final[0].invoke.index: each.final[0]
            for each in self._by_key(recorded).values()
            if each.final is not None and any(each.lost(each.final[1]))
        }
        return list(stale.values())

    def check(self, recorded: Recorded, /) -> Verdict:
        keys = {key: each for key, each in self._by_key(recorded).items() if each.acknowledged}
        findings, lost = Findings(recorded), set[int]()
        record, lagging, reordered = recorded.record, 0, 0
        deadline = convergence_deadline(recorded, record.spec.max_recovery_s) if record else 0
        limit = Deadline.for_convergence(max_recovery_of(recorded))
        for key, history in keys.items():
            if history.final is None:
                continue
            read, final = history.final
            if read.invoke.time < deadline:
                lagging += any(history.lost(final))
                continue
            for value, write in history.lost(final):
                if history.may_precede(value, final):
                    reordered += 1
                elif write.invoke.index not in lost:
                    lost.add(write.invoke.index)
                    rows = [(write, f"wrote {self._label}{value}"), (read, f"read {brief(final)}")]
                    findings.report(
                        TYPES["commit-lost"],
                        rows,
                        key=key,
                        value=value,
                        first=write,
                        wrong=read,
                        lost=[write],
                        label=self._label,
                        final=final,
                        is_list=history.is_list,
                    )
        commits = {p.invoke.index for each in keys.values() for p in each.acknowledged.values()}
        evidence = {"acknowledged": len(commits)}
        if findings:
            # For registers the count is only a lower bound, which must not be shown as the total.
            exact = not lagging and all(each.is_list for each in keys.values())
            return limit.apply(findings.verdict(evidence | ({"lost": len(lost)} if exact else {})))
        if lagging:
            why = limit.explain(
                f"the final reads of {format_count(lagging, 'key')} lack acknowledged commits, but "
                "no read succeeded after the convergence time, so the cause may be lag or data loss"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if reordered:
            why = (
                f"the final values are older than {format_count(reordered, 'acknowledged write')} "
                "of other clients. The model allows that order, so the cause may be reordering or "
                "data loss; the workload list-append can distinguish them"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if not commits:
            return Verdict(
                valid=UNKNOWN,
                why="no write was acknowledged",
                evidence=evidence,
                reasons=(Reason.TOO_FEW_OPERATIONS,),
            )
        if unread := sum(each.final is None for each in keys.values()):
            why = (
                f"no final read succeeded for {format_count(unread, 'key')}, so it is unknown "
                "whether commits were lost"
            )
            return Verdict(
                valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.NO_FINAL_READS,)
            )
        why = f"the final reads account for {format_count(len(commits), 'acknowledged commit')}"
        if not all(each.is_list for each in keys.values()):
            why += "; they cannot show the loss of a write that was overwritten later"
        passed = Verdict(valid=True, why=why, evidence=evidence)
        caught_up = [
            each.final[0].invoke.time for each in keys.values() if each.final and each.was_stale
        ]
        return with_convergence_time(passed, recorded, max(caught_up)) if caught_up else passed

    def _by_key(self, recorded: Recorded) -> dict[Hashable, _KeyHistory]:
        keys: dict[Hashable, _KeyHistory] = {}
        start = recorded.final_index
        for pair in (p for p in recorded.primary_pairs if p.type == "ok"):
            seen: dict[Hashable, Any] = {}
            for kind, key, value in self._steps_of(pair):
                history = keys.get(key) or keys.setdefault(key, _KeyHistory())
                if kind != "r":
                    history.acknowledged[value] = pair
                    history.is_list = kind == "append"
                    if kind == "w" and key in seen:
                        history.successors.setdefault(seen[key], []).append(value)
                elif start is not None and pair.invoke.index >= start:
                    if history.final is not None and any(history.lost(history.final[1])):
                        history.was_stale = True
                    history.final = pair, value
                seen[key] = value
        return keys


class _KeyHistory:
    """The successful operations on one list or register.

    Attributes:
        acknowledged: The writes, by value.
        successors: For a register's value, the values that transactions wrote after seeing it.
        final: The last final read, and the value that it returned.
        was_stale: Whether an earlier final read lacked an acknowledged write.
    """

    def __init__(self) -> None:
        self.acknowledged: dict[Any, Pair] = {}
        self.successors: dict[Any, list[Any]] = {}
        self.final: tuple[Pair, Any] | None = None
        self.is_list = self.was_stale = False

    def may_precede(self, value: Any, final: Any) -> bool:
        """Return whether only real time orders a missing write after the final value.

        Weaker models ignore real time, so the final value may legally have overwritten that write,
        as under last-writer-wins with skewed clocks.
        """
        if self.is_list or final is None or value in self.successors.get(final, ()):
            return False
        return self.acknowledged[value].invoke.process != self.acknowledged[final].invoke.process

    def lost(self, final: Any) -> Iterator[tuple[Any, Pair]]:
        """Yield the lost values with their writes, given the final value of the key.

        A register's final value is older than a write if it is the initial value, if the writer had
        seen it, or if it was acknowledged before the write began.
        """
        if not self.acknowledged:  # no write has shown whether the key is a list or a register
            return
        if self.is_list or final is None:
            retained = set(final or ())
            yield from (each for each in self.acknowledged.items() if each[0] not in retained)
            return
        survivor = self.acknowledged[final].done if final in self.acknowledged else None
        for value, write in self.acknowledged.items():
            began_later = survivor is not None and survivor.index < write.invoke.index
            if value != final and (began_later or value in self.successors.get(final, ())):
                yield value, write
