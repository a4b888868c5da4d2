"""The verdict on the ordered logs of a run or a history file, with counterexamples."""

import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Final

import msgspec

from harness.checkers.budget import MAX_DETAILED_FINDINGS
from harness.checkers.durability.acknowledged import with_unconfirmed_violations
from harness.checkers.findings import Findings
from harness.checkers.log.report import Counts, LogViolation, Report
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.native import _core
from harness.violations import TYPES
from harness.wording.sentences import format_count, format_value

_LOST: Final = "log-record-lost"
_ACKNOWLEDGED: Final = ("acknowledged record was", "acknowledged records were")


def _parse_float(text: str) -> float:
    number = float(text)
    return int(number) if number.is_integer() else number


_decode_value = msgspec.json.Decoder(float_hook=_parse_float).decode
_encode = msgspec.json.Encoder(enc_hook=str).encode


class Options(msgspec.Struct, kw_only=True):
    """How to check the logs of a history.

    Attributes:
        is_run: Whether every log with an acknowledged record needs a final read. A run repeats
            that read until the nodes agree, which `copies` checks, so earlier reads may lag.
        acknowledged_only: See `OrderedLog`.
        is_kafka: Whether the operations are those of Jepsen's workload `kafka`.
        records_rebalances: Whether the file's format can state that an operation had a rebalance.
        has_extra_fields: Whether scanned events have any of `formats.kafka.EXTRA_FIELDS`.
    """

    is_run: bool
    acknowledged_only: bool = False
    is_kafka: bool = False
    records_rebalances: bool = False
    has_extra_fields: bool = False

    @property
    def max_detailed(self) -> int:
        """The violations to describe of each type. A run's report marks every lost write."""
        return sys.maxsize if self.is_run else MAX_DETAILED_FINDINGS

    @staticmethod
    def normalize(value: bytes) -> bytes:
        """Return the same JSON for all spellings of a value."""
        return msgspec.json.encode(_decode_value(value), order="sorted")


class OrderedLog:
    """Checks that all readers receive the same records in the same order, and that none is lost.

    Args:
        acknowledged_only: Ignore the records of indeterminate appends. With asynchronous
            replication, readers receive records that the write concern does not protect yet.
            An explicit --consistency overrides this.
    """

    def __init__(self, *, acknowledged_only: bool = False) -> None:
        self._acknowledged_only = acknowledged_only

    def check(self, recorded: Recorded, /) -> Verdict:
        is_strict = recorded.record is not None and recorded.record.spec.consistency
        acknowledged_only = self._acknowledged_only and not is_strict
        verdict = self._check(recorded, acknowledged_only=acknowledged_only)
        if not acknowledged_only or verdict.valid is False:
            return verdict
        return with_unconfirmed_violations(verdict, self._check(recorded, acknowledged_only=False))

    def _check(self, recorded: Recorded, *, acknowledged_only: bool) -> Verdict:
        options = Options(is_run=True, acknowledged_only=acknowledged_only)
        return check_logs(
            recorded.primary_pairs, recorded, lambda call: recorded.by_index[call], options
        )


def check_logs(
    operations: _core.Text | Iterable[Pair],
    recorded: Recorded,
    pair_at: Callable[[int], Pair],
    options: Options,
) -> Verdict:
    """Return the verdict on some logs. Raises ValueError for a malformed operation.

    Args:
        recorded: Provides the faults that counterexamples show.
        pair_at: Returns the operation with an invocation index.
    """
    try:
        if isinstance(operations, _core.Text):
            encoded = operations.check_logs(options)
        else:
            encoded = _core.check_logs(list(map(_encode_pair, operations)), options)
    except _core.MalformedOperation as e:
        call, why = e.args
        raise ValueError(f"operation {call}, {_quote(pair_at(call))}: {why}") from None
    report = msgspec.json.decode(encoded, type=Report)
    evidence = msgspec.to_builtins(report.counts)
    if report.violations:
        findings = Findings(recorded)
        for each in sorted(report.violations, key=lambda each: each.id != _LOST):
            _report(findings, each, pair_at)
        for id, count in report.undetailed.items():
            findings.count(TYPES[id], count)
        return findings.verdict(evidence)
    if why := next(_reasons_for_unknown(report.counts), None):
        return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
    return Verdict(valid=True, why=_why_valid(report.counts), evidence=evidence)


def _encode_pair(pair: Pair) -> tuple[int, int, bytes]:
    invoke, done = pair.invoke, pair.done
    ret, result = (-1, None) if done is None else (done.index, done.value)
    try:
        return (
            invoke.index,
            ret,
            _encode((invoke.process, invoke.f, pair.type, invoke.value, result)),
        )
    except (TypeError, ValueError) as e:
        raise _core.MalformedOperation(invoke.index, f"expected JSON data ({e})") from e


def _quote(pair: Pair) -> str:
    argument, result = format_value(pair.invoke.value), format_value(pair.outcome.value)
    invoked = f", invoked with {argument}" if argument != result else ""
    return f"{pair.invoke.f} {result}{invoked}"


def _reasons_for_unknown(counts: Counts) -> Iterator[str]:
    undecided = "so it is unknown whether records were lost"
    if count := counts.altered_steps:
        yield (
            f"{format_count(count, 'step')} completed with another name, key or value than in the "
            "invocation; [send key value] must complete as [send key [offset value]]"
        )
    if count := counts.missing_results:
        yield (
            f"{format_count(count, 'successful poll has', 'successful polls have')} no result, "
            f"{undecided}; keep the run's history.txt next to its history.edn, or record an empty "
            "poll as [poll {}]"
        )
    if count := counts.unexplained_moves:
        yield (
            f"{format_count(count, 'poll')} skipped or repeated records after a consumer's first "
            "subscribe; if a rebalance moved the consumer, record it in the poll's :rebalance-log"
        )
    if count := counts.unread_logs:
        yield f"no final read succeeded for {format_count(count, 'log')}, {undecided}"
    if count := counts.unread:
        yield f"{format_count(count, *_ACKNOWLEDGED)} never read, {undecided}"
    if count := counts.committed_unread:
        records = format_count(count, "record")
        yield f"no poll returned {records} of partly visible transactions, {undecided}"
    if counts.acknowledged == counts.trimmed_unread:
        yield "no acknowledged record was read, so there was nothing to check"
    if not counts.polls:
        yield "no poll returned a record, so delivery was not tested"


def _why_valid(counts: Counts) -> str:
    why = (
        f"{format_count(counts.acknowledged - counts.trimmed_unread, *_ACKNOWLEDGED)} read in "
        f"order, and {format_count(counts.polls, 'poll')} had no gap or duplicate"
    )
    if counts.trimmed_unread:
        why += f"; {counts.trimmed_unread:,} more were trimmed before any reader received them"
    unchecked = ", and ".join(_unchecked(counts))
    return f"{why}; not checked: {unchecked}" if unchecked else why


def _unchecked(counts: Counts) -> Iterator[str]:
    if count := counts.unchecked_resumes:
        yield f"gaps before {count:,} of these polls (the consumer's position was unknown)"
    if count := counts.unresolved_sends:
        yield f"{format_count(count, 'indeterminate send')} that no successful poll returned"
    if count := counts.excused_sends:
        yield f"{format_count(count, 'send')} out of order after a reassignment"
    if count := counts.transactions:
        yield f"write isolation in {format_count(count, 'transaction')}, which Kafka lacks"
    if counts.lagging_reads:
        yield "whether the nodes with stale reads caught up (see the check `copies`)"


def _report(findings: Findings, violation: LogViolation, pair_at: Callable[[int], Pair]) -> None:
    wrong, first = violation.wrong, violation.first
    earlier = [first] if first and violation.id != "log-records-reordered" else []  # the same poll
    context = [each for each in violation.context if each not in (first, wrong)]
    proofs = [] if violation.id == "log-transaction-cycle" else context
    sources = [*earlier, wrong, *context]
    has_several_logs = any(each.key != wrong.key for each in sources)
    rows = []
    for each in sources:
        pair = pair_at(each.call)
        text = f"log {each.key}: {each.describe()}" if has_several_logs else each.describe()
        if pair.type == "info" and not each.poll and proofs:
            text += " (indeterminate, but the transaction is visible)"
        elif each in proofs:
            text += f" ({format_value(each.value)} is from that transaction)"
        elif pair.type != "ok" and each.poll:
            text += " (in an operation that did not succeed)"
        rows.append((pair, text))
    first_pair = pair_at(first.call) if first else None
    is_lost_write = violation.id == _LOST and first and not first.poll
    findings.report(
        TYPES[violation.id],
        rows,
        key=wrong.key,
        value=wrong.value,
        position=wrong.position,
        first=first_pair,
        wrong=pair_at(wrong.call),
        other=first and (first.position, first.value),
        lost=[first_pair] if first_pair and is_lost_write else [],
        first_did=first and first.verb,
        wrong_did=wrong.verb,
        after=wrong.poll and wrong.poll.after,
    )
