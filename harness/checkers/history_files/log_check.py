"""Checks a history file of ordered logs: `harness check --model log`."""

from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.log.checker import Options, check_logs
from harness.checkers.verdict import Verdict
from harness.errors import UsageError
from harness.formats import kafka
from harness.formats.lazy_history import LazyEventHistory
from harness.history.operations import History
from harness.history.recorded import Recorded


def is_log_history(subject: HistoryUnderCheck) -> bool:
    return {"append", "poll"} <= {*subject.names} or _is_kafka(subject)


def _is_kafka(subject: HistoryUnderCheck) -> bool:
    if "append" in subject.names or {*subject.names}.isdisjoint(kafka.TRANSACTIONS):
        return False
    match next((p.value for p in subject.pairs if p.invoke.f in kafka.TRANSACTIONS), None):
        case [["send" | "poll", *_], *_]:
            return True
    return False


def check_log_file(subject: HistoryUnderCheck) -> Verdict:
    """Return the verdict. Raises `UsageError`, or ValueError for a malformed operation."""
    if subject.initial is not None:
        raise UsageError("model log does not accept an initial value: a log starts empty")
    scanned = subject.scanned if isinstance(subject.scanned, LazyEventHistory) else None
    options = Options(
        is_run=subject.repeats_reads,
        is_kafka=_is_kafka(subject)
        or not {"send", "assign", "subscribe"}.isdisjoint(subject.names),
        records_rebalances=kafka.records_rebalances(subject.form.suffix, subject.marks),
        has_extra_fields=bool(scanned and kafka.EXTRA_FIELDS & {*scanned.text.fields}),
    )
    # A demoted primary's final read may be stale.
    pairs = (p for p in subject.pairs if not subject.ours or p.outcome.role != "replica")
    return check_logs(
        scanned.text if scanned else pairs,
        subject.recorded if subject.ours else Recorded(History()),
        lambda call: (scanned or subject.recorded).by_index[call],
        options,
    )
