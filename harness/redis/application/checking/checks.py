"""The checks `kept-writes` and `linearizable` of an application's recorded commands.

Both checks use one analysis; see `diagnosis`. `kept-writes` reports lost acknowledged writes, and
`linearizable` reports the wrong replies that no lost write explains.

The two are separate because a user may accept data loss as a known failure, in a baseline. If a
lost write violated both checks, such a baseline would hide every other violation.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.account.promotions import Promotions
from harness.checkers.datatypes.expiry import ClockErrors
from harness.checkers.durability.loss_groups import describe_groups, promotion_clause
from harness.checkers.findings import Findings
from harness.checkers.ranking import Priority, Ranking
from harness.checkers.scope import count_own_reads
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.application_events import TrafficSeen, Verified
from harness.history.exemptions import LOST_WRITE, Excuse, Exemption, exempt
from harness.history.operations import Pair
from harness.history.reasons import Reason
from harness.history.recorded import Recorded
from harness.history.results import StrictResult
from harness.history.sentences import format_count
from harness.models.base import INCONSISTENT
from harness.redis.application.checking.blocking import narrow_blocking
from harness.redis.application.checking.budget import budget_for
from harness.redis.application.checking.confirmation_results import MEASURED, without_model_defects
from harness.redis.application.checking.diagnosis import Diagnosis, Outcomes
from harness.redis.application.checking.empty_restarts import with_empty_restarts
from harness.redis.application.checking.evictions.periods import Periods
from harness.redis.application.checking.expectations import Expectation
from harness.redis.application.checking.formatting import (
    command_name,
    connection_label,
    describe_command,
    describe_reply,
    key_text,
)
from harness.redis.application.checking.lineage import Lineage
from harness.redis.application.checking.loss_effects import LostWrite
from harness.redis.application.checking.loss_policy import LossPolicy
from harness.redis.application.checking.loss_summary import (
    has_moved,
    key_groups,
    key_lifetime_rank,
    losses_by_term,
    next_primary,
)
from harness.redis.application.checking.model import ServerModel
from harness.redis.application.checking.operations import AppOperation, by_database
from harness.redis.application.checking.search import SearchViolations
from harness.redis.application.checking.tolerated_losses import Losses, classify_losses
from harness.redis.application.checking.unnamed_keys import mark_unbounded_scripts
from harness.redis.application.checking.write_account import WriteAccount
from harness.redis.application.checking.write_coverage import WriteCoverage
from harness.violations import TYPES

WRITE_LOST: Final = TYPES["application-write-lost"]
WRONG_REPLY: Final = TYPES["application-wrong-reply"]
STALE_PRIMARY_READ: Final = TYPES["application-stale-primary"]
# Commands that name no keys although their replies depend on keys. Not checked in transactions.
KEYLESS_READS: Final = "DBSIZE", "KEYS", "RANDOMKEY", "SCAN", "WAIT", "WAITAOF"
MAX_GROUPS_IN_HEADLINE: Final = 2
MAX_KEYS_IN_COUNTEREXAMPLE: Final = 100


class Analysis(msgspec.Struct):
    """The result of checking a history.

    Attributes:
        found: The violations.
        outcomes: The replies that leave the result open.
        account: The fate of each acknowledged write.
        lineage: The epochs of the primaries.
        coverage: Which acknowledged writes were checked.
        verified: The totals of the operations that a first, streaming pass over the recording
            already found correct.
        policy: The data loss that the run allows.
        operations: The number of checked operations.
        observed: Whether some reply depends on an earlier operation.
        expected: The reply that the model expected, for each wrong reply that is reported in
            detail.
        losses: The lost writes in `found`, by whether the policy tolerates them.
        tolerated_reads: The number of reads from a stale primary that saw a tolerated lost write.
        evictions: Clauses that describe the keys which vanished under a memory limit.
        warnings: The options of the policy that had less effect than the user may expect.
    """

    found: SearchViolations
    outcomes: Outcomes
    account: WriteAccount
    lineage: Lineage
    coverage: WriteCoverage
    verified: Verified
    policy: LossPolicy
    operations: int = 0
    observed: bool = False
    expected: dict[AppOperation, Expectation] = {}
    losses: Losses = msgspec.field(default_factory=Losses)
    tolerated_reads: int = 0
    evictions: list[str] = []
    warnings: list[str] = []

    @property
    def written_keys(self) -> int:
        return self.coverage.written_keys + self.verified.keys


class Analyzer:
    """Replays and searches a history, and caches the result so that several checks can share it."""

    def __init__(self, model: ServerModel) -> None:
        self._model = model
        self._cached: tuple[Recorded, Analysis] | None = None

    def of(self, recorded: Recorded) -> Analysis:
        """Return the analysis of a history. The analysis of the most recent history is cached."""
        if self._cached is None or self._cached[0] is not recorded:
            self._cached = recorded, self._analyze(recorded)
        return self._cached[1]

    def describe(self, pair: Pair) -> str:
        """Return a short description of an operation's command, with the writes of its scripts."""
        return describe_command(pair, self._traced_writes)

    def _traced_writes(self, call: Sequence[Any]) -> list[Sequence[Any]]:
        """Return the commands that MONITOR showed for a script call and that may write.

        Unknown commands are included.
        """
        trace = self._model.trace_of(call) or ()
        accesses = (
            self._model.key_access_of([str(arg).encode() for arg in each[:2]]) for each in trace
        )
        return [
            each
            for each, access in zip(trace, accesses, strict=True)
            if access is None or access[0]
        ]

    def _analyze(self, recorded: Recorded) -> Analysis:
        model = self._model
        # The model accepts expiry times that are off by up to the run's clock error.
        model.slack_ms = math.ceil(ClockErrors(recorded).since(0) / 1e6)
        traffic = [event.what for event in recorded.events.of(TrafficSeen)]
        model.learn({sha: text for each in traffic for sha, text in each.scripts.items()})
        model.learn_reads(name for each in traffic for name in each.unmodelled_reads)
        lineage = Lineage(recorded)
        verified = next((each.verified for each in traffic if each.verified is not None), None)
        has_existing_data = not all(each.empty for each in traffic)
        # Replies to commands such as KEYS may include keys that the history lacks: pre-existing
        # keys, and keys that a first, streaming pass over the recording verified and omitted.
        model.shared = has_existing_data or verified is not None
        model.clustered = len({epoch.shard for epoch in lineage.epochs}) > 1
        databases = _prepare_databases(recorded, model, traffic)
        lineage = with_empty_restarts(lineage, recorded, model, [ops for ops, _ in databases])
        account = WriteAccount(0 if verified is None else verified.writes)
        account.count(op for ops, _ in databases for op in ops)
        policy = LossPolicy(recorded, model)
        diagnosis = Diagnosis(model, lineage, policy, account, Periods(recorded, lineage))
        coverage = WriteCoverage(model, lineage, account)
        found, outcomes, streamed = diagnosis.found, diagnosis.outcomes, verified or Verified()
        analysis = Analysis(
            found, outcomes, account, lineage, coverage, streamed, policy, streamed.commands,
            streamed.observed, diagnosis.expected,
        )  # fmt: skip
        model.budget = budget_for([op for ops, _ in databases for op in ops])
        analysis.warnings = [*policy.warnings(op for ops, _ in databases for op in ops)]
        while databases:
            operations, unknown = databases.pop(0)
            # Servers that were already running may have replicas that the run does not know.
            if not has_existing_data:
                found.wrong += _impossible_waits(recorded, operations)
            replay = diagnosis.add(operations, unknown)
            coverage.add(operations, replay)
            analysis.operations += len(operations)
            analysis.observed = analysis.observed or _any_reply_depends_on_data(operations, model)
        diagnosis.evictions.finish()
        lost = _merge_duplicate_losses(found.lost, account)
        account.report([each.write for each in lost])
        analysis.losses, tolerated = classify_losses(policy, lost, diagnosis.observed)
        found.stale = [read for read in found.stale if read not in tolerated]
        analysis.evictions = [*diagnosis.evictions.clauses()]
        analysis.tolerated_reads = len(tolerated)
        return analysis


def _prepare_databases(
    recorded: Recorded, model: ServerModel, traffic: Sequence[TrafficSeen]
) -> list[tuple[list[AppOperation], set[bytes]]]:
    """Return (operations, keys with an unknown initial value) for each database of a history."""
    databases, unknown = by_database(recorded.primary_pairs, model), {}
    for database, operations in databases.items():
        narrow_blocking(operations, model)
        operations[:] = without_model_defects(operations, recorded)
        keys = {key for op in operations for key in op.keys}
        unknown[database] = _initially_unknown_keys(keys, database, traffic)
        mark_unbounded_scripts(operations, model, unknown[database])
    return [(operations, unknown[name]) for name, operations in databases.items()]


def _impossible_waits(
    recorded: Recorded, operations: Iterable[AppOperation]
) -> Iterator[AppOperation]:
    """Yield the WAITs that report more replicas than exist."""
    record = recorded.record
    # The endpoints of a service do not show how many replicas it has.
    found = None if record is None or record.environment.environment == "external" else record.found
    replicas = {node: len(shard.nodes) - 1 for shard in found.shards for node in shard.nodes
                } if found is not None else {}  # fmt: skip
    for op in operations:
        if op.value.name == "WAIT" and op.pair.done is not None:
            max_replicas = replicas.get(op.pair.done.node or "")
            if (
                max_replicas is not None
                and type(op.value.reply) is int
                and op.value.reply > max_replicas
            ):
                yield op


def _initially_unknown_keys(
    keys: set[bytes], database: str, traffic: Iterable[TrafficSeen]
) -> set[bytes]:
    """Return the keys of a database whose initial value is unknown."""
    unknown_keys: set[bytes] = set()
    for each in traffic:
        if each.before is not None:
            existing = {name.encode("latin-1") for name in each.before.get(database, ())}
            unknown_keys |= keys & existing
        elif not each.empty:
            return keys
    return unknown_keys


def _any_reply_depends_on_data(operations: list[AppOperation], model: ServerModel) -> bool:
    """Return whether some recorded reply differs from the reply that an empty database gives."""
    begin = model.init()
    return any(
        op.known and model.step(begin, op.f, op.value, True) is INCONSISTENT for op in operations
    )


class AcknowledgedWritesChecker:
    """Checks that no write is lost whose acknowledgement the application received."""

    def __init__(self, analyzer: Analyzer) -> None:
        self._analyzer = analyzer

    def check(self, recorded: Recorded, /) -> Verdict:
        exemptions = _excused_losses(self._analyzer.of(recorded))
        return replace(self._check_required_writes(recorded), exemptions=exemptions)

    def _check_required_writes(self, recorded: Recorded) -> Verdict:
        analysis = self._analyzer.of(recorded)
        losses, policy = analysis.losses, analysis.policy
        undelivered, account = len(losses.undelivered), analysis.account
        totals, harmless = account.totals(), len(account.harmless_losses())
        evidence: dict[str, Any] = {
            "written_keys": analysis.written_keys, "lost_unheard": undelivered, **losses.evidence(),
            "superseded_writes": harmless, "undetermined_writes": totals["undetermined"],
            "writes": totals,
        }  # fmt: skip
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
        if undelivered:
            why += (
                f"; {format_count(undelivered, 'write was', 'writes were')} lost, but "
                "the application had received no acknowledgement"
            )
        return Verdict(valid=True, why=why + tolerated, evidence=evidence)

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
        findings, promotions = Findings(recorded), Promotions.of(recorded)
        describe = self._analyzer.describe
        effects = describe_groups(key_groups(lost, describe), MAX_GROUPS_IN_HEADLINE)
        account = self._analyzer.of(recorded).account
        if all(account.fate_of(each.write) == "evicted" for each in lost):
            effects += " because of eviction"
        for each in lost:
            write, revealing_read = each.write.pair, each.shown.pair
            rows = [(write, describe(write))]
            if each.shown is not each.write:
                rows += [(revealing_read, _describe_with_reply(revealing_read, describe, recorded))]
            node = (write.done or write.invoke).node or ""
            promotion = next_primary(promotions, node, write.invoke.time, each.shown_at)
            findings.report(
                WRITE_LOST,
                rows,
                first=write,
                wrong=revealing_read,
                lost=[write],
                command=rows[0][1],
                promotion=""
                if promotion is None
                else promotion_clause(
                    node, promotion[1], promotion[0] / 1e9, has_moved=has_moved(recorded, promotion)
                ),
                time=_earlier_promotion(each, promotions),
                severity=key_lifetime_rank(each),
                is_contradicted=each.is_contradicted,
                effects=effects,
                total=len(lost),
                keys=_counterexample_keys(each.keys),
            )
        evidence["lost_commands"] = _losses_by_command(lost)
        evidence["terms"] = msgspec.to_builtins(losses_by_term(recorded, lost, describe))
        example = "for example, " * (len(lost) > 1) + findings.detailed[0].sentence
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
                rows = [(pair, _describe_with_reply(pair, describe, recorded))]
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
                    keys=_counterexample_keys(op.keys),
                )
        lost = len(_merge_duplicate_losses(analysis.found.lost, analysis.account))
        evidence: dict[str, Any] = {"operations": analysis.operations, "lost": lost}
        if analysis.tolerated_reads:
            evidence["reads_of_lost_writes"] = analysis.tolerated_reads
        if findings:
            return findings.verdict(evidence)
        strict = self._with_lost_writes(analysis, recorded)
        if (why_unknown := _why_unknown(analysis)) is not None:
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
            example = _clearest_loss(contradicted, recorded)
            why = f"not linearizable: {describe(example.write.pair)} was acknowledged and lost"
            if example.shown is not example.write:
                why += f"; {_describe_with_reply(example.shown.pair, describe, recorded)}"
            return StrictResult(valid=False, why=why)
        # Each primary's replies were checked separately, so no single order is known.
        others = analysis.account.harmless_losses() or analysis.account.writes("undetermined")
        if lost or others or analysis.tolerated_reads:
            why = (
                "the replies may not be linearizable: they were checked apart from writes that "
                "were or may have been lost (see the check `kept-writes`)"
            )
            return StrictResult(valid=UNKNOWN, why=why)
        return None


def _earlier_promotion(lost: LostWrite, promotions: Promotions) -> int | None:
    """Return when the stale primary that acknowledged a write had been replaced, if it had been.

    The counterexample then begins at that promotion.
    """
    write = lost.write.pair
    promotion = next_primary(promotions, write.outcome.node or "", write.invoke.time, lost.shown_at)
    return promotion[0] if promotion is not None and promotion[0] < write.invoke.time else None


def _clearest_loss(lost: Iterable[LostWrite], recorded: Recorded) -> LostWrite:
    """Return the lost write that `kept-writes` would cite first among `lost`."""
    ranking, promotions = Ranking.of(recorded), Promotions.of(recorded)

    def priority(each: LostWrite) -> tuple[Priority, int]:
        shown = [each.write] if each.shown is each.write else [each.write, each.shown]
        extent = ranking.extent([op.pair for op in shown], _earlier_promotion(each, promotions))
        return ranking.priority(
            WRITE_LOST, extent, severity=key_lifetime_rank(each)
        ), each.write.call

    return min(lost, key=priority)


def _describe_with_reply(pair: Pair, describe: Callable[[Pair], str], recorded: Recorded) -> str:
    is_final = recorded.final_index is not None and pair.invoke.index > recorded.final_index
    return f"{'the final read ' * is_final}{describe(pair)} returned {describe_reply(pair)}"


def _counterexample_keys(keys: Iterable[bytes]) -> list[str]:
    """Return the key names to store in a counterexample, sorted and limited in number.

    The names must be stored because the history labels an operation only with the group of related
    keys that is checked together, not with its own keys.
    """
    return sorted(map(key_text, keys))[:MAX_KEYS_IN_COUNTEREXAMPLE]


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


def _merge_duplicate_losses(lost: Iterable[LostWrite], account: WriteAccount) -> list[LostWrite]:
    """Return each lost write once, in order of invocation.

    Keys are checked separately, so a transaction may be found lost once for each of its keys.
    """
    by_command: dict[Hashable, LostWrite] = {}
    for each in lost:
        command = account.command_of(each.write) or each.write.call
        first = by_command.setdefault(command, each)
        if first is not each:
            write = replace(first.write, keys=first.write.keys.union(first.keys, each.keys))
            losses = {**each.losses, **first.losses} if first.losses and each.losses else {}
            by_command[command] = first._replace(write=write, losses=losses)
    return sorted(by_command.values(), key=lambda each: each.write.call)


def _why_undetermined(analysis: Analysis) -> str | None:
    """Describe the undetermined writes whose loss the policy would not allow; None without any."""
    writes = analysis.account.writes("undetermined")
    if not (required := [op for op in writes if not analysis.policy.is_exempt(op)]):
        return None
    return (
        "neither a position nor a reply shows whether the database kept "
        f"{format_count(len(required), 'acknowledged write')}, "
        f"{'such as ' * (len(required) > 1)}{describe_command(required[0].pair)}"
    )


def _why_unknown(analysis: Analysis) -> str | None:
    """Return why a history without violations still has an unknown verdict; None if it is valid."""
    if disputed := analysis.outcomes.disputed:
        return (
            "the servers' replication offsets disagree with their replies: "
            f"{describe_command(disputed[0].pair)} returned {describe_reply(disputed[0].pair)}, "
            "which only a write that seems to be lost explains"
        )
    if unexplained := analysis.outcomes.unexplained:
        unmeasured = analysis.lineage.unmeasured
        return (
            f"{describe_command(unexplained[0].pair)} returned "
            f"{describe_reply(unexplained[0].pair)}, which is either wrong or shows lost writes; "
            "no replication offset shows which writes survived"
            + (f", because {unmeasured}" if unmeasured else "")
        )
    if undecided := analysis.found.undecided:
        why = (
            "the check is incomplete, so more writes may be lost than it reports"
            if analysis.found.lost
            else "too many commands were in flight at once"
        )
        return (
            f"the search could not decide {format_count(len(undecided), 'group')} of related keys, "
            f"including the key {key_text(min(map(min, undecided)))}: {why}"
        )
    if not analysis.observed:
        return (
            "no command read back data that the application had written, so there was nothing to "
            "check"
        )
    return None


def keyless_commands(recorded: Recorded) -> Counter[str]:
    """Count the commands that were sent but not recorded as operations, such as PUBLISH, by
    name."""
    return sum((Counter(event.what.asked) for event in recorded.events.of(TrafficSeen)), Counter())
