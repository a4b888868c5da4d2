"""Checks the cluster topology that nodes report to clients after all faults are healed."""

from harness.checkers.deadlines import SLOT_AGREEMENT_TIMEOUT_S, Deadline, max_recovery_of
from harness.checkers.general_causes import general_cause
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import RoutesSeen
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.wording.sentences import format_count, join_with_and


class CorrectTopology:
    """Checks that, soon after healing, every node directs clients to the current primaries.

    This covers topology replies and redirections. See `harness.redis.probes.cluster_topology`.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        seen = recorded.events.of(RoutesSeen)[-1].what
        after = f"{seen.after_ms / 1000:.1f} s after {recorded.healing_clause}"
        evidence = {"nodes": seen.nodes, "silent": seen.silent, "wrong": seen.wrong}
        if seen.wrong and seen.unsteady:  # nodes cannot keep up while the primaries keep changing
            why = (
                f"the primaries were still changing {after}, so the topology that nodes report "
                "could not be checked: try a longer lease or failover timeout"
            )
            return Verdict(
                valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.NOT_RECOVERED,)
            )
        if seen.wrong:
            more = (
                (f"; and {format_count(seen.count - 1, 'more wrong reply', 'more wrong replies')}")
                if seen.count > 1
                else ""
            )
            why = f"{after}, {seen.wrong[0]}{more}"
            cause = {"cause": general_cause(seen.wrong, recorded)}
            verdict = Verdict(valid=False, why=why, evidence=evidence | cause)
            deadline = Deadline.at_least(SLOT_AGREEMENT_TIMEOUT_S, max_recovery_of(recorded))
            return deadline.apply(verdict, deadline.outcome(seen.after_ms * 1e6))
        if not seen.nodes:
            return Verdict(
                valid=UNKNOWN,
                why=(
                    "no node replied to topology queries, so it is unknown whether clients are "
                    "directed to the current primaries"
                ),
                evidence=evidence,
            )
        if seen.silent:
            why = (
                f"{join_with_and(seen.silent)} did not reply to topology queries, so it is unknown "
                "whether all nodes direct clients to the current primaries"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        why = (
            f"the topology reported by {join_with_and(seen.nodes)} directs clients to the current "
            "primaries"
        )
        return Verdict(valid=True, why=why, evidence=evidence)
