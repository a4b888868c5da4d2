"""Checks for replica divergence, during a run and after its last write."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Any

from harness.checkers.datatypes.expiry import RELATIVE_TTL_NOTE
from harness.checkers.deadlines import Deadline, max_recovery_of
from harness.checkers.findings import Findings
from harness.checkers.health.stalls import Stalls
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.application_events import TrafficSeen
from harness.history.events import Difference, ReplicasCompared
from harness.history.exemptions import Excuse, exempt
from harness.history.recorded import Recorded
from harness.history.sentences import format_count, replicas_match
from harness.violations import TYPES

REPLICA_DIVERGED = TYPES["replica-diverged"]


class ReplicasMatchPrimary:
    """Checks that every replica has the same data as its primary for the run's keys.

    A replica is compared only when it has reached the primary's offset or, if the database has no
    offsets, when the time for recovery has passed.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        shards = recorded.events.of(ReplicasCompared)
        if not shards:
            compares = recorded.record is not None and recorded.record.compares
            why = (
                "replicas were not compared with the primary at the end of the run, so it is "
                "unknown whether their data matches"
                if compares
                else ("this run does not compare the data of the replicas with that of the primary")
            )
            return Verdict(valid=UNKNOWN, judged=compares, why=why)
        findings = Findings(recorded)
        for event in shards:
            found = event.what
            for each in found.differences:
                time = event.time if each.time is None else each.time
                findings.report(
                    REPLICA_DIVERGED,
                    key=each.key,
                    nodes=[each.node, each.primary],
                    time=time,
                    cause=_cause(recorded, each, time),
                    difference=each,
                    leaderless=found.leaderless,
                )
            findings.count(REPLICA_DIVERGED, found.count - len(found.differences))
        keys_on_primary = sum(event.what.held for event in shards)
        replicas = sorted({name for event in shards for name in event.what.replicas})
        evidence: dict[str, Any] = {
            "keys": sum(event.what.keys for event in shards),
            "held": keys_on_primary,
            "replicas": replicas,
            "looks": max(event.what.looks for event in shards),
        }
        if early := sum(event.what.early for event in shards):
            evidence["early"] = early
        if excused := sum((Counter(event.what.excused) for event in shards), Counter[str]()):
            evidence["known_bugs"] = dict(excused)
        if findings:
            return _with_deadline(findings.verdict(evidence), recorded)
        errors = [event.what.error for event in shards if event.what.error is not None]
        if errors:
            return Verdict(valid=UNKNOWN, why="; ".join(errors), evidence=evidence)
        if not replicas and any(event.what.gone or not event.what.looks for event in shards):
            why = "no replica was left to compare with the primary at the end of the run"
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        if not keys_on_primary:
            why = (
                "the primary had none of this run's keys at the end, so comparing it with its "
                "replicas proves nothing"
            )
            # An application may delete all its keys, so an empty primary does not make its run
            # unknown.
            is_application = bool(recorded.events.of(TrafficSeen))
            return Verdict(valid=UNKNOWN, judged=not is_application, why=why, evidence=evidence)
        reference = shards[0].what.primary if shards[0].what.leaderless else "the primary"
        why = f"{replicas_match(replicas)} {reference} on {format_count(keys_on_primary, 'key')}"
        if early:
            why += f", and in {format_count(early, 'comparison')} during the run"
        if excused:
            why += f"; known differences of this version are excused: {', '.join(sorted(excused))}"
        late = sum(event.what.late for event in shards)
        if late:
            longest = max(event.what.late_ms for event in shards) / 1000
            why += (
                f"; {format_count(late, 'key expires', 'keys expire')} up to "
                f"{longest:.1f} s later on a "
                f"replica: {RELATIVE_TTL_NOTE}"
            )
        return Verdict(
            valid=True,
            evidence={**evidence, "late": late},
            why=why,
            exemptions=exempt(Excuse.KNOWN_BUG, "violated", len(excused), "known bug"),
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
