"""The check `linearizable` of an application: apart from lost writes, every reply is correct."""

from collections import Counter
from typing import Any, Final

from harness.checkers.findings import Findings
from harness.checkers.scope import count_own_reads
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.recorded import Recorded
from harness.history.results import StrictResult
from harness.history.schema.exemptions import LOST_WRITE, Excuse, exempt
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.analysis import (
    NOTHING_READ,
    Analysis,
    Analyzer,
    merge_duplicate_losses,
    why_unexplained,
)
from harness.plugins.applications.checking.formatting import (
    connection_label,
    counterexample_keys,
    describe_reply,
    describe_with_reply,
)
from harness.plugins.applications.checking.kept_writes import clearest_loss
from harness.plugins.applications.history.application import TrafficSeen
from harness.violations import TYPES
from harness.wording.sentences import format_count
from harness.workloads.base import LINEARIZABLE_MODELS

WRONG_REPLY: Final = TYPES["application-wrong-reply"]
STALE_PRIMARY_READ: Final = TYPES["application-stale-primary"]
# Commands that name no keys although their replies depend on keys. Not checked in transactions.
KEYLESS_READS: Final = "DBSIZE", "KEYS", "RANDOMKEY", "SCAN", "WAIT", "WAITAOF"


class LinearizableReplies:
    """Checks that one order of the commands, without the lost writes, explains all replies."""

    def __init__(self, analyzer: Analyzer) -> None:
        self._analyzer = analyzer

    def check(self, recorded: Recorded, /) -> Verdict:
        analysis, describe = self._analyzer.of(recorded), self._analyzer.describe
        findings = Findings(recorded)
        for kind, wrong in (
            (WRONG_REPLY, analysis.found.wrong),
            (STALE_PRIMARY_READ, analysis.found.stale),
        ):
            for op in wrong:
                pair, expected = op.pair, analysis.expected.get(op)
                rows = [(pair, describe_with_reply(pair, describe, recorded))]
                if expected is not None and expected.last_write is not None:
                    rows.insert(0, (write := expected.last_write.pair, describe(write)))
                findings.report(
                    kind,
                    rows,
                    wrong=pair,
                    command=describe(pair),
                    connection=connection_label(pair),
                    reply=describe_reply(pair),
                    expected=expected and expected.reply,
                    reason=expected and expected.reason(describe),
                    keys=counterexample_keys(op.keys),
                )
        losses = merge_duplicate_losses(analysis.found.lost, analysis.account)
        lost = len(losses) - len(analysis.losses.undelivered)
        evidence: dict[str, Any] = {"operations": analysis.operations, "lost": lost}
        if analysis.tolerated_reads:
            evidence["reads_of_lost_writes"] = analysis.tolerated_reads
        if findings:
            return findings.verdict(evidence)
        strict = self._with_lost_writes(analysis, recorded)
        if strict and strict.valid is False and _loss_breaks_promise(analysis, recorded):
            why = f"{strict.why}; the target promises linearizability, whatever --max-loss allows"
            return Verdict(valid=False, why=why, evidence=evidence)
        why_unknown = why_unexplained(analysis) or (None if analysis.observed else NOTHING_READ)
        if why_unknown is not None:
            reasons = (Reason.BUDGET,) if analysis.found.undecided else ()
            return Verdict(
                valid=UNKNOWN, reasons=reasons, why=why_unknown, evidence=evidence, strict=strict
            )
        why = f"the replies to {format_count(analysis.operations, 'command')} are linearizable"
        if own_reads := count_own_reads(recorded):
            why += f" (including {format_count(own_reads, 'final read')} by the harness)"
        if lost:
            why += f", apart from {format_count(lost, 'lost write')}"
        if analysis.tolerated_reads:
            reads = format_count(analysis.tolerated_reads, "read")
            why += f"; {reads} from a stale primary saw writes that may be lost"
        sent = keyless_commands(recorded)
        if unchecked_commands := ", ".join(
            f"{name} ({sent[name]})" for name in KEYLESS_READS if sent[name]
        ):
            why += f"; replies to {unchecked_commands} were not checked"
            evidence["left_out"] = unchecked_commands
        if replica_reads := sum(
            p.type == "ok" and not recorded.on_primary(p) for p in recorded.pairs
        ):
            why += (
                f"; this excludes {format_count(replica_reads, 'replica read')}, which may be stale"
            )
            evidence["of_replicas"] = replica_reads
        exemptions = (
            *exempt(Excuse.OTHER_CHECK, "violated", lost, LOST_WRITE),
            *exempt(Excuse.OTHER_CHECK, "violated", analysis.tolerated_reads, "stale read"),
            *exempt(Excuse.REPLICA, "unchecked", replica_reads, "read"),
        )
        return Verdict(valid=True, why=why, evidence=evidence, strict=strict, exemptions=exemptions)

    def _with_lost_writes(self, analysis: Analysis, recorded: Recorded) -> StrictResult | None:
        """Return the result if no lost write is excused; None if there is nothing to excuse."""
        describe, lost = self._analyzer.describe, analysis.found.lost
        # A write whose reply never reached the application need not take effect.
        contradicted = [e for e in lost if e.is_contradicted and not e.write.is_undelivered]
        if contradicted:
            example = clearest_loss(contradicted, recorded)
            why = f"not linearizable: {describe(example.write.pair)} was acknowledged and lost"
            if example.shown is not example.write:
                why += f"; {describe_with_reply(example.shown.pair, describe, recorded)}"
            return StrictResult(valid=False, why=why)
        # Each primary's replies were checked separately, so no single order is known.
        others = analysis.account.harmless_losses() or analysis.account.writes("undetermined")
        if lost or others or analysis.tolerated_reads:
            why = (
                "the replies may not be linearizable: they were checked apart from writes that "
                "were or may have been lost (see the check `kept-writes`)"
            )
            return StrictResult(valid=UNKNOWN, why=why)
        if analysis.coverage.sampled_at_risk:
            why = (
                "the replies may not be linearizable: the history has only a sample of the writes "
                "that a fault could have lost; run again with --gate linearizable or --keep-values"
            )
            return StrictResult(valid=UNKNOWN, why=why)
        return None


def _loss_breaks_promise(analysis: Analysis, recorded: Recorded) -> bool:
    """Return whether a loss within --max-loss contradicts the target's linearizability."""
    claimed = recorded.record and recorded.record.target.consistency
    is_promised = recorded.fenced or claimed in LINEARIZABLE_MODELS
    return is_promised and any(each.is_contradicted for each in analysis.losses.within_limit)


def keyless_commands(recorded: Recorded) -> Counter[str]:
    """Count the commands that were sent but not recorded as operations, such as PUBLISH, by
    name."""
    return sum((Counter(event.what.asked) for event in recorded.events.of(TrafficSeen)), Counter())
