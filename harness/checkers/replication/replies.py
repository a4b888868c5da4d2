"""Checks that replies are well-formed, and that replicas do not serve the primary's operations."""

from typing import Any

from harness.checkers.findings import Findings, keys_of
from harness.checkers.scope import omitted_operations
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.violations import TYPES
from harness.violations.wording import subject
from harness.wording.details import format_plain_value
from harness.wording.sentences import format_count

WRONG_TYPE = TYPES["wrong-reply-type"]
ANSWERED_BY_REPLICA = TYPES["answered-by-replica"]


class WellFormedReplies:
    """Checks that every reply has a type and range that its command can return.

    For example: OK for SET, 0 or 1 for SADD, and the echoed text for PING.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        findings = Findings(recorded)
        checked = sum(omitted_operations(recorded).values()) + len(recorded.table.succeeded())
        for p in recorded.table.where(lambda p: p.done and p.done.is_wrong_reply):
            assert p.done is not None
            assert p.done.error is not None
            rows = [(p, f"received an invalid reply about {subject('key', keys_of([p]))}")]
            findings.report(WRONG_TYPE, rows, wrong=p, problem=p.done.error.partition(": ")[2])
        evidence: dict[str, Any] = {"replies": checked}
        if findings:
            return findings.verdict(evidence)
        if not checked:
            return Verdict(
                valid=UNKNOWN,
                why="no operation received a reply, so there was nothing to check",
                evidence=evidence,
                reasons=(Reason.TOO_FEW_OPERATIONS,),
            )
        return Verdict(
            valid=True,
            why=f"every reply had the expected type ({checked:,} checked)",
            evidence=evidence,
        )


class AnsweredByReplica:
    """Finds operations that were meant for the primary, but served by a node in the replica role.

    This check decides the verdict if the target guarantees that replicas reject such operations.
    Otherwise it is a measurement, because such replies result from the harness's own routing.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        routed = recorded.table.where(lambda p: p.invoke.node is None)
        served_by_replica = routed.where(lambda p: p.done and p.done.role == "replica")
        evidence: dict[str, Any] = {
            "count": len(served_by_replica),
            "indices": [p.invoke.index for p in served_by_replica[:20]],
        }
        if not recorded.fenced and (served_by_replica or _queries_roles(recorded)):
            count = (
                format_count(len(served_by_replica), "operation")
                if served_by_replica
                else "no operations"
            )
            why = f"replicas served {count} intended for the primary"
            return Verdict(valid=True, judged=False, why=why, evidence=evidence)
        with_role = len(routed.where(lambda p: p.done and p.done.role is not None))
        findings = Findings(recorded)
        for p in served_by_replica:
            findings.report(
                ANSWERED_BY_REPLICA,
                [(p, f"{p.invoke.f} {format_plain_value(p.invoke.value)}")],
                wrong=p,
            )
        if findings:
            return findings.verdict(evidence)
        if not with_role:
            why = (
                "this check does not apply: it needs the role of a node at the time of each reply, "
                "which the clients did not report; polling for the leader does not provide it"
            )
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        why = (
            f"no replica served an operation intended for the primary ({with_role:,} checked); "
            "this check does not detect a replaced primary that still acts as the primary"
        )
        return Verdict(valid=True, why=why, evidence=evidence)


def _queries_roles(recorded: Recorded) -> bool:
    """Return whether the clients queried each replying node's role, as protocol plug-ins do."""
    record = recorded.record
    if record is None or record.asked is None:
        return True
    return bool(record.asked.protocol) and "ROLE" not in record.target.missing
