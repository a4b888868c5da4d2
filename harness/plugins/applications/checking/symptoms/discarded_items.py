"""The result of `lost-items` if the user names it: the database must not lose items either.

Adding a job and completing it often write the same keys, so no key pattern separates them. The
ledger does: only the write that added an unreceived item is compared with the loss policy.
"""

import re
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from harness.checkers.verdict import UNKNOWN
from harness.history.results import StrictResult
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.analysis import Analysis
from harness.plugins.applications.checking.loss_effects import LostWrite
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.symptoms.base import secs
from harness.plugins.applications.checking.symptoms.item_account import Entry
from harness.plugins.applications.checking.tolerated_losses import classify_losses
from harness.plugins.applications.checking.write_account import FATES, WriteAccount
from harness.plugins.applications.history.client_activity import (
    ItemIncident,
    ItemSummary,
    QueueBalance,
)
from harness.plugins.applications.history.script_events import call_number, decoded_call
from harness.plugins.applications.history.script_source import may_compute_commands
from harness.redis.command_table import WRITING_SCRIPTS
from harness.wording.sentences import format_count, join_with_and

MAX_NAMED_QUEUES: Final = 3
_ADDITIONS: Final = frozenset({"LINSERT", "LPUSH", "LPUSHX", "RPUSH", "RPUSHX", "XADD", "ZADD"})
_ADDS: Final = re.compile(rf"\b({'|'.join(sorted(_ADDITIONS))})\b", re.IGNORECASE)


def discarded_items(
    summary: ItemSummary, entries: Sequence[Entry], analysis: Analysis, scripts: Mapping[str, str]
) -> StrictResult | None:
    """Return the result if the database may have lost items without permission; otherwise None.

    `scripts` is `TrafficSeen.scripts`.
    """
    if summary.balances is None:
        return _without_balances(analysis) if summary.queues else None
    additions = [
        (entry, _doubtful_additions(entry, analysis.account))
        for entry in entries
        if entry.outcome in ("lost_by_database", "undetermined")
    ]
    forbidden, unmeasured = _untolerated((op for _, ops in additions for op in ops), analysis)
    lost, doubtful = list[ItemIncident](), list[ItemIncident]()
    for entry, writes in additions:
        calls = {op.call for op in writes}
        if entry.outcome == "lost_by_database" and calls & forbidden:
            lost.append(entry.item)
        elif calls & forbidden or calls & unmeasured:
            doubtful.append(entry.item)
    if lost:
        why = (
            f"the database lost {_describe(lost)}; no client received "
            f"{'them' if lost[1:] else 'it'}, and no option tolerates the loss"
        )
        return StrictResult(valid=False, why=why, evidence={"lost_not_tolerated": len(lost)})
    if doubtful:
        why = (
            f"no client received {_describe(doubtful)}, and the recording does not rule out a "
            "loss by the database that no option tolerates"
        )
        return StrictResult(valid=UNKNOWN, why=why, reasons=(Reason.INSUFFICIENT_EVIDENCE,))
    return _with_untracked_additions(summary.balances, analysis, scripts)


def _describe(items: Sequence[ItemIncident]) -> str:
    keys = join_with_and(sorted({each.key for each in items}), MAX_NAMED_QUEUES)
    first = secs(min(each.added for each in items))
    return f"{format_count(len(items), 'item')} of {keys} (first added at {first})"


def _doubtful_additions(entry: Entry, account: WriteAccount) -> list[AppOperation]:
    """Return the writes that added an item's payload, unless the database retained them."""
    item, queue = entry.item, entry.queue
    if queue is None or item.answered is None:  # no producer received an acknowledgement
        return []
    answered = account.answered(queue.raw_key.encode("latin-1"), *item.answered, queue.database)
    writes = list(filter(_may_add_items, answered))
    # The interval spans all additions of the payload, and so may include those of other payloads.
    own = [op for op in writes if _has_argument(op, item.crc32)]
    if not own:  # the history does not show the payload as text
        at_ends = {op.value.args for op in writes if op.completion_time in item.answered}
        own = [op for op in writes if op.value.args in at_ends]
    return [op for op in own if account.survival_of(op) != "kept"]


def _may_add_items(op: AppOperation) -> bool:
    names = (str(args[0]).upper() for args in op.value.commands)
    return op.is_scripted or not _ADDITIONS.isdisjoint(names)


def _has_argument(op: AppOperation, crc32: int | None) -> bool:
    return any(
        zlib.crc32(str(arg).encode()) == crc32 for args in op.value.commands for arg in args[2:]
    )


def _untolerated(writes: Iterable[AppOperation], analysis: Analysis) -> tuple[set[int], set[int]]:
    """Return the calls whose loss is forbidden, and those whose loss window is unknown."""
    lost = [LostWrite(op, op) for op in {op.call: op for op in writes}.values()]
    if not lost:
        return set(), set()
    # A loss window spans all writes that a failover lost, not only the additions.
    others = analysis.losses
    lost += [*others.violations, *others.within_limit, *others.unmeasured]
    losses, _ = classify_losses(analysis.policy, lost, {})
    return {e.write.call for e in losses.violations}, {e.write.call for e in losses.unmeasured}


def _has_forbidden_loss(analysis: Analysis, is_addition: Callable[[AppOperation], bool]) -> bool:
    """Return whether the database may have lost one of some writes, without permission."""
    account = analysis.account
    unretained = (op for op in account.writes(*FATES) if account.survival_of(op) != "kept")
    writes = list(filter(is_addition, unretained))
    return not set.union(*_untolerated(writes, analysis)).isdisjoint(op.call for op in writes)


def _with_untracked_additions(
    queues: Iterable[QueueBalance], analysis: Analysis, scripts: Mapping[str, str]
) -> StrictResult | None:
    """Decide the additions that the ledger lacks: a script's XADD, and unobserved scripts."""
    keys = {each.raw_key.encode("latin-1") for each in queues}
    keys = {key for key in keys if not analysis.policy.may_lose_key(key)}

    def adds_untracked_item(call: Sequence[Any]) -> bool:
        details = decoded_call(scripts.get(f"#{call_number(call)}", ""))
        if details.trace is not None:
            streams = (args[1:2] for args in details.trace if str(args[0]).upper() == "XADD")
            return any(str(key).encode() in keys for each in streams for key in each)
        text = scripts.get(details.library or str(call[1]))
        return text is None or may_compute_commands(text) or bool(_ADDS.search(text))

    def is_addition(op: AppOperation) -> bool:
        calls = (args for args in op.value.commands if args[0] in WRITING_SCRIPTS and args[1:])
        return not keys.isdisjoint(op.keys) and any(map(adds_untracked_item, calls))

    if not keys or not _has_forbidden_loss(analysis, is_addition):
        return None
    why = (
        "the database may have lost items that a script added, which the ledger cannot track if "
        "they are stream entries or the script was not observed; --may-lose exempts a queue"
    )
    return StrictResult(valid=UNKNOWN, why=why, reasons=(Reason.BLIND_SPOT,))


def _without_balances(analysis: Analysis) -> StrictResult | None:
    """Decide a run whose ledger does not identify the additions of unreceived items."""
    if not _has_forbidden_loss(analysis, _may_add_items):
        return None
    why = (
        "the database may have lost additions to a queue, and the run did not record which items "
        "were received, so repeat it with this release"
    )
    return StrictResult(valid=UNKNOWN, why=why, reasons=(Reason.NOT_RECORDED,))
