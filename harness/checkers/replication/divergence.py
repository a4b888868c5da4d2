"""Checks for replica divergence, during a run and after its last write."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from harness.checkers.datatypes.expiry import RELATIVE_TTL_NOTE
from harness.checkers.deadlines import Deadline, max_recovery_of
from harness.checkers.findings import Findings
from harness.checkers.health.stalls import Stalls
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.plugin_events import ClientReport
from harness.history.events import Difference, ReplicasCompared
from harness.history.recorded import Recorded
from harness.history.schema.exemptions import Excuse, exempt
from harness.violations import TYPES
from harness.wording.sentences import format_count, replicas_match

REPLICA_DIVERGED = TYPES["replica-diverged"]


class ReplicasMatchPrimary:
    """Checks that every replica has the same data as its primary for the run's keys.

    A replica is compared only when it has reached the primary's offset or, if the database has no
    offsets, when the time for recovery has passed.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        shards = [event.what for event in recorded.events.of(ReplicasCompared)]
        if not shards:
            return _verdict_without_comparison(recorded)
        findings = _find_divergence(recorded)
        totals = _Totals.of(shards)
        if findings:  # a difference is a violation even if another shard could not be compared
            return _with_deadline(findings.verdict(totals.evidence()), recorded)
        if (inconclusive := _inconclusive_verdict(recorded, shards, totals)) is not None:
            return inconclusive
        return _matching_verdict(shards, totals)


class _Totals(NamedTuple):
    """The fields of `ReplicasCompared`, combined over all shards."""

    keys_queried: int
    keys_on_primary: int
    replicas: list[str]
    rounds: int
    comparisons_during_run: int
    brief_differences: int
    excused_by_bug: Counter[str]

    @classmethod
    def of(cls, shards: Sequence[ReplicasCompared]) -> _Totals:
        return cls(
            keys_queried=sum(shard.keys for shard in shards),
            keys_on_primary=sum(shard.held for shard in shards),
            replicas=sorted({name for shard in shards for name in shard.replicas}),
            rounds=max(shard.looks for shard in shards),
            comparisons_during_run=sum(shard.early for shard in shards),
            brief_differences=sum(shard.brief for shard in shards),
            excused_by_bug=sum((Counter(shard.excused) for shard in shards), Counter[str]()),
        )

    def evidence(self) -> dict[str, Any]:
        """Return the totals in the format of results.json."""
        evidence: dict[str, Any] = {
            "keys": self.keys_queried,
            "held": self.keys_on_primary,
            "replicas": self.replicas,
            "looks": self.rounds,
        }
        if self.comparisons_during_run:
            evidence["early"] = self.comparisons_during_run
        if self.brief_differences:
            evidence["brief_differences"] = self.brief_differences
        if self.excused_by_bug:
            evidence["known_bugs"] = dict(self.excused_by_bug)
        return evidence


def _verdict_without_comparison(recorded: Recorded) -> Verdict:
    """Return an unknown verdict, which counts only if the run was meant to compare replicas."""
    if recorded.record is not None and recorded.record.compares:
        why = (
            "replicas were not compared with the primary at the end of the run, so it is "
            "unknown whether their data matches"
        )
        return Verdict(valid=UNKNOWN, judged=True, why=why)
    why = "this run does not compare the data of the replicas with that of the primary"
    return Verdict(valid=UNKNOWN, judged=False, why=why)


def _find_divergence(recorded: Recorded) -> Findings:
    """Return a violation for each difference, including those that the history only counts."""
    findings = Findings(recorded)
    for event in recorded.events.of(ReplicasCompared):
        shard = event.what
        for each in shard.differences:
            time = event.time if each.time is None else each.time
            findings.report(
                REPLICA_DIVERGED,
                key=each.key,
                nodes=[each.node, each.primary],
                time=time,
                cause=_cause(recorded, each, time),
                difference=each,
                leaderless=shard.leaderless,
            )
        findings.count(REPLICA_DIVERGED, shard.count - len(shard.differences))
    return findings


def _inconclusive_verdict(
    recorded: Recorded, shards: Sequence[ReplicasCompared], totals: _Totals
) -> Verdict | None:
    """Return an unknown verdict if finding no difference proves nothing; otherwise None.

    That is so if a comparison failed, or had no replica or no key to compare.
    """
    evidence = totals.evidence()
    errors = [shard.error for shard in shards if shard.error is not None]
    if errors:
        return Verdict(valid=UNKNOWN, why="; ".join(errors), evidence=evidence)
    if not totals.replicas and any(shard.gone or not shard.looks for shard in shards):
        why = "no replica was left to compare with the primary at the end of the run"
        return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
    if not totals.keys_on_primary:
        why = (
            "the primary had none of this run's keys at the end, so comparing it with its "
            "replicas proves nothing"
        )
        # If the clients may have deleted all keys, an empty primary does not make the run unknown.
        may_be_empty = any(
            e.what.accounts_for_missing_keys for e in recorded.events.of(ClientReport)
        )
        return Verdict(valid=UNKNOWN, judged=not may_be_empty, why=why, evidence=evidence)
    return None


def _matching_verdict(shards: Sequence[ReplicasCompared], totals: _Totals) -> Verdict:
    """Return a valid verdict that says what was compared, and which differences were tolerated."""
    reference = shards[0].primary if shards[0].leaderless else "the primary"
    keys, excused = format_count(totals.keys_on_primary, "key"), totals.excused_by_bug
    why = f"{replicas_match(totals.replicas)} {reference} on {keys}"
    if totals.comparisons_during_run:
        why += (
            f", and in {format_count(totals.comparisons_during_run, 'comparison')} during the run"
        )
    if totals.brief_differences:
        why += (
            f"; {format_count(totals.brief_differences, 'difference')} at equal replication "
            "offsets did not persist, as if replicas cached their reads"
        )
    if excused:
        why += f"; known differences of this version are excused: {', '.join(sorted(excused))}"
    late = sum(shard.late for shard in shards)
    if late:
        longest_s = max(shard.late_ms for shard in shards) / 1000
        why += (
            f"; {format_count(late, 'key expires', 'keys expire')} up to {longest_s:.1f} s later "
            f"on a replica: {RELATIVE_TTL_NOTE}"
        )
    return Verdict(
        valid=True,
        evidence={**totals.evidence(), "late": late},
        why=why,
        exemptions=(
            *exempt(Excuse.KNOWN_BUG, "violated", len(excused), "known bug"),
            *exempt(Excuse.REPLICA, "unchecked", totals.brief_differences, "brief difference"),
        ),
    )


def _with_deadline(verdict: Verdict, recorded: Recorded) -> Verdict:
    """Apply the recovery deadline to a divergence that may be only lag."""
    first = next(
        e for e in recorded.events.of(ReplicasCompared) if e.what.count or e.what.differences
    )
    if first.what.since is None:
        return verdict
    # No offset shows that the replica had caught up.
    deadline = Deadline.for_recovery(max_recovery_of(recorded), 0)
    outcome = deadline.outcome(first.time - (recorded.healed_at or 0))
    verdict = deadline.apply(verdict, outcome)
    return Stalls(recorded).excuse(verdict, first.what.since, first.time)


def _cause(recorded: Recorded, difference: Difference, time: int) -> str:
    """Return the key's type, the aspect and, if the history has commands, the key's last write."""
    if not difference.aspect:
        return ""
    writes = (
        name
        for pair in reversed(recorded.table)
        if pair.invoke.time <= time and pair.type != "fail" and pair.invoke.f != "read"
        for name in _commands_on(difference.key, pair.invoke.value)
    )
    last = next(writes, None)
    return f"{difference.type} {difference.aspect}" + (f" after {last}" if last else "")


def _commands_on(key: str, value: Any) -> Iterator[str]:
    """Yield the names of the commands in an operation's value that name a key, the last first."""
    if isinstance(value, list | tuple) and value:
        if isinstance(value[0], str) and value[0].isupper() and key in value[1:]:
            yield value[0]
        for each in reversed(value):
            yield from _commands_on(key, each)


class ConsumersMatchPrimary:
    """Measures whether replicas list the same stream consumers as the primary.

    The measurement includes the known differences that `ReplicasMatchPrimary` excuses.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        shards = [event.what for event in recorded.events.of(ReplicasCompared)]
        groups, count = (sum(s.groups for s in shards), sum(s.consumers_count for s in shards))
        evidence = {"groups": groups, "differing": count}
        if not count:
            why = (
                "replicas list the same consumers as the primary in "
                f"{format_count(groups, 'consumer group')}"
            )
            return Verdict(valid=True, judged=False, why=why, evidence=evidence)
        why = (
            f"in {format_count(count, 'case')}, a replica lists different consumers "
            "for a stream than "
            "the primary does"
        )
        for example in [each for shard in shards for each in shard.consumers][:1]:
            why += f": key {example.key}: {example.node} lists {example.at_node}, but "
            why += f"the primary {example.primary} lists {example.at_primary}"
        return Verdict(valid=False, judged=False, why=why, evidence=evidence)
