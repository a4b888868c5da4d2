"""The check `kept-writes`: no write is lost whose acknowledgement the application received.

`write_fates` decides each write. This check applies the user's policy, and describes the losses.
"""

import shlex
from collections import Counter
from collections.abc import Iterable
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.checkers.durability.loss_groups import Successor, describe_groups
from harness.checkers.findings import Findings
from harness.checkers.ranking import Priority, Ranking
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.results import UnreachedLimit
from harness.history.schema.exemptions import LOST_WRITE, Excuse, Exemption, exempt
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.analysis import (
    NOTHING_READ,
    Analysis,
    Analyzer,
    why_unexplained,
)
from harness.plugins.applications.checking.confirmation_results import MEASURED
from harness.plugins.applications.checking.formatting import (
    command_name,
    counterexample_keys,
    describe_command,
    describe_with_reply,
    key_text,
)
from harness.plugins.applications.checking.loss_effects import LostWrite
from harness.plugins.applications.checking.loss_summary import (
    key_groups,
    key_lifetime_rank,
    losses_by_term,
    successor_of,
)
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.write_account import WriteAccount
from harness.violations import TYPES
from harness.wording.sentences import format_count

WRITE_LOST: Final = TYPES["application-write-lost"]
MAX_GROUPS_IN_HEADLINE: Final = 2
MAX_LISTED_EXCUSES: Final = 100  # of each fate


class AcknowledgedWritesChecker:
    """Checks that no write is lost whose acknowledgement the application received."""

    def __init__(self, analyzer: Analyzer) -> None:
        self._analyzer = analyzer

    def check(self, recorded: Recorded, /) -> Verdict:
        exemptions = _excused_losses(self._analyzer.of(recorded))
        verdict = replace(self._check_required_writes(recorded), exemptions=exemptions)
        if verdict.valid is True and (unmatched := self._analyzer.of(recorded).unmatched):
            verdict.unreached_limit = UnreachedLimit(
                option="--must-keep",
                why=f"no key that the application wrote matches {shlex.join(unmatched)}",
                remedy="correct the pattern, which must match the whole key",
            )
        return verdict

    def _check_required_writes(self, recorded: Recorded) -> Verdict:
        analysis = self._analyzer.of(recorded)
        losses, policy = analysis.losses, analysis.policy
        undelivered, account = len(losses.undelivered), analysis.account
        totals, harmless = account.totals(), len(account.harmless_losses())
        evidence: dict[str, Any] = {
            "written_keys": analysis.written_keys,
            "lost_unheard": undelivered,
            **losses.evidence(),
            "superseded_writes": harmless,
            "undetermined_writes": totals["undetermined"],
            "writes": totals,
        }
        if excused := self._excused_writes(account):
            evidence["excused"] = excused
        if policy.waits is not None:
            evidence["waits"] = msgspec.to_builtins(policy.waits)
        if analysis.warnings:
            evidence["warnings"] = analysis.warnings
        tolerated = "".join(f"; {each}" for each in (*analysis.evictions, *losses.clauses(policy)))
        if harmless:
            tolerated += (
                f"; {format_count(harmless, 'lost write')} expired or "
                f"{'was' if harmless == 1 else 'were'} replaced before any reply "
                "showed the loss"
            )
        if losses.violations:
            if analysis.found.measured:
                evidence["confirmation"] = MEASURED
            verdict = self._loss_verdict(recorded, losses.violations, evidence)
            if unwaited := sum(each.write.is_unwaited for each in losses.violations):
                tolerated += (
                    f"; no {policy.wait_command} followed {unwaited:,} of the lost writes on their "
                    "connection, so --write-concern does not cover them"
                )
            return replace(verdict, why=verdict.why + tolerated)
        if (imbalance := account.imbalance()) is not None:
            return Verdict(
                valid=UNKNOWN, reasons=(Reason.HARNESS_PROBLEM,), why=imbalance, evidence=evidence
            )
        why_unknown = _why_unknown(analysis) or losses.why_unknown(policy)
        if (why_unknown := why_unknown or _why_undetermined(analysis)) is not None:
            reasons = (Reason.BUDGET,) if analysis.found.undecided else ()
            return Verdict(
                valid=UNKNOWN, reasons=reasons, why=why_unknown + tolerated, evidence=evidence
            )
        keys = format_count(analysis.written_keys, "written key")
        why = f"no lost acknowledged write was found on {keys}"
        if "tolerated" in evidence or harmless:
            why = f"no write that had to be retained was lost on {keys}"
        return Verdict(valid=True, why=why + tolerated, evidence=evidence)

    def _excused_writes(self, account: WriteAccount) -> list[dict[str, Any]]:
        """List the first writes of each fate that excuses them, with their witnesses."""
        counts, listed = Counter[str](), []
        for write, fate, witness in account.excused():
            counts[fate] += 1
            if counts[fate] > MAX_LISTED_EXCUSES:
                continue
            named: dict[str, Any] = {"kind": witness.kind, "key": key_text(witness.key)}
            if witness.by is not None:
                named |= self._cite(witness.by)
            if witness.expires_ms is not None:
                after_ms = witness.expires_ms - write.value.called_ms
                named["time_s"] = round(write.pair.invoke.time / 1e9 + after_ms / 1e3, 3)
            if witness.period is not None:
                named |= {"policy": witness.period.policy, "evictions": witness.period.keys}
            listed.append({**self._cite(write), "outcome": fate, "witness": named})
        return listed

    def _cite(self, op: AppOperation) -> dict[str, Any]:
        command, time_s = self._analyzer.describe(op.pair), round(op.pair.invoke.time / 1e9, 3)
        return {"index": op.call, "time_s": time_s, "command": command}

    def lost_writes(self, recorded: Recorded, /) -> list[Pair] | None:
        """Return the lost writes, including tolerated losses; None if some may be undetected."""
        analysis = self._analyzer.of(recorded)
        account = analysis.account
        if _why_unknown(analysis) or account.imbalance():
            return None
        return [op.pair for op in (*account.reported_losses(), *account.harmless_losses())]

    def _loss_verdict(
        self, recorded: Recorded, lost: list[LostWrite], evidence: dict[str, Any]
    ) -> Verdict:
        findings = Findings(recorded)
        describe = self._analyzer.describe
        effects = describe_groups(key_groups(lost, describe), MAX_GROUPS_IN_HEADLINE)
        account = self._analyzer.of(recorded).account
        if all(account.fate_of(each.write) == "evicted" for each in lost):
            effects += " because of eviction"
        for each in lost:
            write, revealing_read = each.write.pair, each.shown.pair
            rows = [(write, describe(write))]
            if each.shown is not each.write:
                rows += [(revealing_read, describe_with_reply(revealing_read, describe, recorded))]
            successor = successor_of(each, recorded)
            findings.report(
                WRITE_LOST,
                rows,
                first=write,
                wrong=revealing_read,
                lost=[write],
                command=rows[0][1],
                promotion=successor.clause(write.outcome.node or "") if successor else "",
                time=_earlier_promotion(each, successor),
                severity=key_lifetime_rank(each),
                is_contradicted=each.is_contradicted,
                effects=effects,
                total=len(lost),
                keys=counterexample_keys(each.keys),
            )
        evidence["lost_commands"] = _losses_by_command(lost)
        evidence["terms"] = msgspec.to_builtins(losses_by_term(recorded, lost, describe))
        example = ("for example, " if len(lost) > 1 else "") + findings.detailed[0].sentence
        why = f"{WRITE_LOST.counted(len(lost))}: {effects}; {example}"
        return replace(findings.verdict(evidence), why=why)


def _excused_losses(analysis: Analysis) -> tuple[Exemption, ...]:
    """Count the writes whose reply the application received, and whose loss is no violation."""
    losses, account = analysis.losses, analysis.account
    tolerated = len(losses.may_lose) + len(losses.within_limit)
    # The eviction of a key that --must-keep protects is a violation, and is counted as such.
    listed = (*losses.violations, *losses.may_lose, *losses.within_limit, *losses.unconfirmed)
    evicted = account.totals()["evicted"]
    evicted -= sum(account.fate_of(each.write) == "evicted" for each in listed)
    return (
        *exempt(Excuse.LOSS_OPTION, "violated", tolerated, LOST_WRITE),
        *exempt(Excuse.WRITE_CONCERN, "violated", len(losses.unconfirmed), LOST_WRITE),
        *exempt(Excuse.EVICTION, "violated", evicted, LOST_WRITE),
        *exempt(Excuse.NO_EFFECT, "violated", len(account.harmless_losses()), LOST_WRITE),
    )


def _earlier_promotion(lost: LostWrite, successor: Successor | None) -> int | None:
    """Return when the stale primary that acknowledged a write had been replaced, if it had been.

    The counterexample then begins at that promotion.
    """
    time = None if successor is None else round(successor.at_s * 1e9)
    return time if time is not None and time < lost.write.pair.invoke.time else None


def clearest_loss(lost: Iterable[LostWrite], recorded: Recorded) -> LostWrite:
    """Return the lost write that `kept-writes` would cite first among `lost`."""
    ranking = Ranking.of(recorded)

    def priority(each: LostWrite) -> tuple[Priority, int]:
        shown = [each.write] if each.shown is each.write else [each.write, each.shown]
        extent = ranking.extent(
            [op.pair for op in shown], _earlier_promotion(each, successor_of(each, recorded))
        )
        return ranking.priority(
            WRITE_LOST, extent, severity=key_lifetime_rank(each)
        ), each.write.call

    return min(lost, key=priority)


def _losses_by_command(lost: Iterable[LostWrite]) -> list[dict[str, Any]]:
    """Return, for each command name, the number of lost writes and the keys that they affect."""
    writes: dict[str, list[LostWrite]] = {}
    for each in lost:
        writes.setdefault(command_name(each.write.pair), []).append(each)
    return [
        {
            "command": name,
            "writes": len(losses),
            "keys": sorted({key_text(key) for each in losses for key in each.keys}),
        }
        for name, losses in sorted(writes.items())
    ]


def _why_undetermined(analysis: Analysis) -> str | None:
    """Describe the undetermined writes whose loss the policy would not allow; None without any."""
    writes = analysis.account.writes("undetermined")
    if not (required := [op for op in writes if not analysis.policy.is_exempt(op)]):
        return None
    described = (
        f"{format_count(len(required), 'acknowledged write')}, "
        f"{'such as ' if len(required) > 1 else ''}{describe_command(required[0].pair)}"
    )
    if all(op.is_scripted and analysis.account.is_missing(op) for op in required):
        return (
            f"the database lost {described}, but the loss may be harmless: the model cannot tell "
            "whether a script changed data or began a new TTL; --may-lose exempts a key"
        )
    return f"neither a position nor a reply shows whether the database kept {described}"


def _why_unknown(analysis: Analysis) -> str | None:
    """Return why the fates in the account cannot be trusted; None if they can."""
    has_evidence = analysis.has_all_positions or analysis.observed
    return why_unexplained(analysis) or (None if has_evidence else NOTHING_READ)
