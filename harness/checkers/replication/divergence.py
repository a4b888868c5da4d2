"""Checks for replica divergence: compares replicas with their primary after the last write."""

from __future__ import annotations

from typing import Any

from harness.checkers.datatypes.expiry import RELATIVE_TTL_NOTE
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.application_events import TrafficSeen
from harness.history.events import ReplicasCompared
from harness.history.recorded import Recorded
from harness.history.sentences import format_count, replicas_match
from harness.violations import TYPES

REPLICA_DIVERGED = TYPES["replica-diverged"]


class ReplicasMatchPrimary:
    """Checks that every replica has the same data as its primary for the run's keys.

    A replica is compared once it has reached the primary's offset after the last write.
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
                nodes = [each.node, each.primary]
                findings.report(
                    REPLICA_DIVERGED, key=each.key, nodes=nodes, time=event.time, difference=each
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
        if findings:
            return findings.verdict(evidence)
        errors = [event.what.error for event in shards if event.what.error is not None]
        if errors:
            return Verdict(valid=UNKNOWN, why="; ".join(errors), evidence=evidence)
        if not replicas and any(event.what.gone for event in shards):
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
        why = f"{replicas_match(replicas)} the primary on {format_count(keys_on_primary, 'key')}"
        late = sum(event.what.late for event in shards)
        if late:
            longest = max(event.what.late_ms for event in shards) / 1000
            why += (
                f"; {format_count(late, 'key expires', 'keys expire')} up to "
                f"{longest:.1f} s later on a "
                f"replica: {RELATIVE_TTL_NOTE}"
            )
        return Verdict(valid=True, evidence={**evidence, "late": late}, why=why)


class ConsumersMatchPrimary:
    """Measures whether replicas list the same stream consumers as the primary.

    Many Redis versions do not replicate a consumer that has received no entry (Redis issues 7140
    and 14963). The consumer's next read recreates it, so this is not data loss.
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
