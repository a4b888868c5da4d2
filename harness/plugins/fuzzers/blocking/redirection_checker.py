"""Checks that nodes redirect, unblock or abort the clients that they can no longer serve.

Each rule compares a node's replies with the state that this node reported, so the rules hold even
if writes are lost or nodes disagree.
"""

from collections.abc import Iterator

from harness.account.faults import Faults
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.recorded import Recorded
from harness.plugins.fuzzers.blocking.excuses import Excuses
from harness.plugins.fuzzers.blocking.records import (
    KEYS,
    POLL_S,
    STUCK_POLLS,
    Linger,
    LingerResult,
    Migration,
    MigrationResult,
    Probe,
    decode,
)
from harness.plugins.fuzzers.blocking.wakeup_checker import WakeupViolation, report
from harness.redis.known_bugs import (
    CHANNEL_ROUTED_AS_KEY,
    MOVED_REPLICA_KEEPS_SUBSCRIBERS,
    RESYNC_MISSES_WATCHERS,
)
from harness.wording.sentences import format_count

STATE_DESCRIPTIONS = {
    "replica": "had become a replica",
    "moved": "no longer served the slot",
    "down": "reported that the cluster was down",
}


class Redirections:
    """Checks the operations `linger` and `migration`, given the server's name and version."""

    def __init__(self, server: str) -> None:
        self._server = server

    def check(self, recorded: Recorded, /) -> Verdict:
        findings, changes, migrations = Findings(recorded), 0, 0
        excuses = Excuses(self._server)
        first_fault = Faults.of(recorded).first_began()
        for pair in recorded.pairs:
            if (
                pair.type != "ok"
                or pair.done is None
                or pair.invoke.f not in ("linger", "migration")
            ):
                continue
            if pair.invoke.f == "linger":
                scenario, waited = decode(pair, Linger, LingerResult)
                node, changes = waited.node, changes + (len(waited.states) > 1)
                found = linger_violations(scenario, waited, is_calm=pair.done.time < first_fault)
            else:
                migration, result = decode(pair, Migration, MigrationResult)
                node, migrations = result.source, migrations + 1
                found = migration_violations(migration, result)
            if first := next((each for each in found if not excuses.apply(each.known_as)), None):
                report(findings, pair, first, node, [])
        evidence = {
            "state_changes": changes,
            "migrations": migrations,
            "known_bugs": dict(excuses.counts),
        }
        if findings:
            return findings.verdict(evidence)
        if not changes and not migrations:
            why = "no waiting client stayed connected through a role change or a slot migration"
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        why = (
            f"clients were handled correctly in {format_count(changes, 'scenario')} with a change "
            f"of role or slot, and in {format_count(migrations, 'half-finished slot migration')}"
        )
        why += excuses.describe()
        return Verdict(valid=True, why=why, evidence=evidence, occasions=changes + migrations)


def linger_violations(
    scenario: Linger, result: LingerResult, *, is_calm: bool
) -> Iterator[WakeupViolation]:
    """Yield the violations of a scenario.

    Args:
        is_calm: No fault has begun, so a slot cannot have left and returned between two polls,
            and no replica has resynchronized.
    """
    for command, state in result.stuck.items():
        detail = (
            f"kept waiting for {STUCK_POLLS * POLL_S:g} s, although the node "
            f"{STATE_DESCRIPTIONS[state]}"
        )
        may_have_moved = command.startswith("SSUBSCRIBE") and "replica" in result.states
        bug = MOVED_REPLICA_KEEPS_SUBSCRIBERS if may_have_moved and not is_calm else None
        yield WakeupViolation("client-not-redirected", command, detail, bug)
    for command, reply in result.replies.items():
        is_redirection = reply == "-MOVED" or command.startswith("SSUBSCRIBE")
        if reply is None:
            yield WakeupViolation(
                "wrong-blocking-timeout", command, "returned nil without a timeout"
            )
        elif is_redirection and is_calm and not result.states[1:]:
            detail = f"got {reply}, although the node still served the slot as a {result.states[0]}"
            yield WakeupViolation("wrong-redirection", command, detail)
    for command in result.unserved if is_calm else ():
        yield WakeupViolation(
            "client-left-blocked", command, "remained blocked after a replicated XADD"
        )
    if len(set(result.watched)) > 1:
        detail = "did not abort EXEC, although the key changed from {} to {}"
        may_be_loaded = result.watched[0] is None and "replica" in result.states and not is_calm
        bug = RESYNC_MISSES_WATCHERS if may_be_loaded else None
        yield WakeupViolation("change-not-noticed", "WATCH @c", detail.format(*result.watched), bug)
    refusing = ["moved"] if scenario.on_replica or result.is_writable else ["moved", "replica"]
    for each in refusing:
        if result.executed == [each, each]:
            detail = f"ran {scenario.queued}, although the node {STATE_DESCRIPTIONS[each]}"
            yield WakeupViolation("client-not-redirected", "EXEC", detail)


def migration_violations(scenario: Migration, result: MigrationResult) -> Iterator[WakeupViolation]:
    """Yield the violations of a scenario."""
    live = {*scenario.existing} - {*scenario.stale}
    moved = live & {*scenario.migrated}
    keys = {"source": live - moved, "target": moved}
    transaction = Probe("source", f"EXEC of reads of {' '.join(scenario.queued)}")
    for probe, outcome in zip([*scenario.probes, transaction], result.outcomes, strict=True):
        if outcome != (expected := expected_outcome(probe, keys[probe.node])):
            context = "in a transaction " if probe.transaction else ""
            detail = (
                f"{context}on the {probe.node} of a migration to "
                f"{result.target} (ASKING: {probe.asking}; keys present: "
                f"{' '.join(sorted(keys[probe.node])) or 'none'}) was {outcome}; "
                f"expected {expected}"
            )
            queues_channel = probe.transaction and probe.command.startswith("SPUBLISH")
            bug = CHANNEL_ROUTED_AS_KEY if queues_channel else None
            yield WakeupViolation("wrong-redirection", probe.command, detail, bug)
    if scenario.watched in moved and not result.aborted:
        detail = "did not abort EXEC after MIGRATE had moved the key"
        yield WakeupViolation("change-not-noticed", f"WATCH {scenario.watched}", detail)


def expected_outcome(probe: Probe, present: set[str]) -> str:
    """Return the outcome that the cluster specification requires of a node with these keys."""
    named = set(probe.command.split()).intersection(KEYS)
    missing = set() if probe.command.startswith("SPUBLISH") else named - present
    if probe.node == "source":
        return "served" if not missing else "-ASK target" if missing == named else "-TRYAGAIN"
    if probe.asking != "yes":
        return "-MOVED source"
    return "-TRYAGAIN" if missing and len(named) > 1 else "served"
