"""The checks `lost-items` and `duplicate-deliveries`: items that were not received exactly once."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.analysis import Analyzer
from harness.plugins.applications.checking.result import UNTESTED
from harness.plugins.applications.checking.symptoms.base import (
    ClientCheck,
    Symptom,
    activity_of,
    secs,
    symptom,
    with_deadline,
)
from harness.plugins.applications.checking.symptoms.discarded_items import discarded_items
from harness.plugins.applications.checking.symptoms.item_account import (
    MAX_LISTED_QUEUES,
    ItemAccount,
)
from harness.plugins.applications.checking.symptoms.recovery import (
    Fault,
    Recovery,
)
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.history.client_activity import (
    ClientActivity,
    ItemIncident,
    ItemSummary,
    Obstacle,
    UncountedDeliveries,
)
from harness.plugins.applications.history.script_source import may_compute_commands
from harness.wording.sentences import format_count

EXIT_NS: Final = 250_000_000  # a later reply may have been cut off by the application's exit
HOW_TO_TRACE: Final = "tracing needs --env local, MONITOR and a run without clock faults"
_EXPLANATIONS: Final = {
    "dropped": "taken by a reply that never arrived, and no longer stored",
    "stranded": "taken by a reply that never arrived, and still pending but never read again",
    "vanished": "missing after a pop that got no reply",
    "skipped": "skipped by the readers of the stream",
}
_OBSTACLES: Final[dict[Obstacle, str]] = {
    "unidentified": "the script {script} takes items from {key} without returning them as they "
    "were added; let the script also return each item's payload or id",
    "untraced": "the script {script} may take items, but its commands were not observed; "
    + HOW_TO_TRACE,
    "unrecorded": "clients received equal items from {key} whose additions were not recorded; "
    "add the items during the run",
    "set": "clients popped members of the set {key} with SPOP, and the ledger of items does not "
    "track sets; use a list, a sorted set or a stream",
    "forgotten": "{key} delivered an item that the ledger of items does not know, and may have "
    "forgotten; add fewer items per second",
}


# Matches a script that pops or claims items, or that reads and removes them.
_MAY_TAKE: Final = re.compile(
    r"""["'](b?[lrz]m?pop\w*|b?lmove|xreadgroup|x(auto)?claim)["']"""
    r"""|\A(?=.*["'](lindex|[lxz](rev)?range\w*)["'])(?=.*["'](lrem|ltrim|zrem\w*|x?del|unlink)["'])""",
    re.IGNORECASE | re.DOTALL,
)


class EvidenceGap(NamedTuple):
    """Something undetermined that could hide a failure, or only a warning if `is_minor`."""

    why: str
    reason: Reason = Reason.INSUFFICIENT_EVIDENCE
    is_minor: bool = False


class AccountCheck(ClientCheck):
    """A check that reads the account of items."""

    def __init__(self, analyzer: Analyzer) -> None:
        self._analyzer = analyzer

    def account(self, activity: ClientActivity, recovery: Recovery) -> ItemAccount:
        return ItemAccount(activity, recovery, self._analyzer)

    def occasions(self, activity: ClientActivity, recovery: Recovery) -> int | None:
        has_queues = activity.queues or (activity.items and activity.items.queues)
        return super().occasions(activity, recovery) if has_queues else 0

    def gaps(self, activity: ClientActivity, recovery: Recovery) -> Iterator[EvidenceGap]:
        if why := self.account(activity, recovery).imbalance():
            yield EvidenceGap(why)

    def check(self, recorded: Recorded, /) -> Verdict:
        verdict, activity = super().check(recorded), activity_of(recorded) or ClientActivity()
        recovery = Recovery(recorded, activity)
        for gap in self.gaps(activity, recovery) if verdict.valid is True else ():
            if not gap.is_minor:
                return replace(verdict, valid=UNKNOWN, why=gap.why, reasons=(gap.reason,))
            verdict.evidence.setdefault(UNTESTED, gap.why)
        return verdict


class _ItemCheck(AccountCheck):
    """A check of the incidents in the ledger of items."""

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        return {"received": (activity.items or ItemSummary()).received}


class LostItems(_ItemCheck):
    """Checks that every item that was taken from a queue reached a client.

    The items that the database lost are no fault of the application, so they count only in the
    strict result.
    """

    section = "lost-items"
    limited_by = "items"

    def check(self, recorded: Recorded, /) -> Verdict:
        verdict, activity = super().check(recorded), activity_of(recorded)
        if verdict.valid is False or not (activity and activity.whole and activity.items):
            return verdict
        entries = self.account(activity, Recovery(recorded, activity)).entries
        scripts = next((each.what.scripts for each in recorded.events.of(TrafficSeen)), {})
        strict = discarded_items(activity.items, entries, self._analyzer.of(recorded), scripts)
        if strict is not None and (verdict.valid is True or strict.valid is False):
            verdict.strict = strict
        return verdict

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
        groups = defaultdict(list)
        for item, fault in _losses(self.account(activity, recovery), recovery):
            groups[item.key, item.fate, _is_proven(item, recovery)].append((item, fault))
        for (key, fate, proven), found in groups.items():
            first, fault = min(found, key=lambda each: each[0].until)
            where = f"first at {secs(first.until)}"
            if first.command:
                where += f" by {first.command} on connection {first.connection} to {first.node}"
            harm = "reached no client" if proven else "may have reached no client"
            sentence = (
                f"{format_count(len(found), 'item')} of {key} {harm}: "
                f"{_EXPLANATIONS[fate]} ({where}, around the {fault.name} fault)"
            )
            if proven and fate == "stranded":  # the entries could still be claimed
                pending = recovery.working_ns(first.until, recovery.until)
                unless = "the application recovers such items later; --may-lose exempts a queue"
                overdue = symptom(sentence, first.until, pending, proven=True, unless=unless)
                yield with_deadline(overdue, recovery, has_ended=False)
            else:
                unless = "the application recovers such items elsewhere; --may-lose exempts a queue"
                yield symptom(sentence, first.until, 0, proven=proven, allowed_ns=0, unless=unless)

    def gaps(self, activity: ClientActivity, recovery: Recovery) -> Iterator[EvidenceGap]:
        yield from super().gaps(activity, recovery)
        account = self.account(activity, recovery)
        yield from _hidden_scripts(activity.items or ItemSummary(), account, recovery)
        items = (
            e.item for e in account.entries if e.may_be_lost_in_delivery and not e.is_tolerated
        )
        for item, fault in _in_faults(items, recovery):
            yield EvidenceGap(
                f"an item of {item.key} is gone, and the recording does not show whether it was "
                f"lost with the reply to {item.command} (at {secs(item.until)}, around the "
                f"{fault.name} fault), lost by the database or removed",
                is_minor=not _is_proven(item, recovery),
            )

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        account = self.account(activity, recovery)
        why = "no item was lost between a queue and its consumers in a fault"
        if tolerated := len(_losses(account, recovery, tolerated=True)):
            why = f"{format_count(tolerated, 'item')} reached no client, as --may-lose allows"
        totals = Counter[str](account.evidence().get("items"))
        others = {
            "lost by the database": totals["lost_by_database"],
            "lost in delivery without a fault": totals["lost_in_delivery"] - tolerated,
            "undetermined": totals["undetermined"],
        }
        return why + "".join(
            f"; {format_count(count, 'item was', 'items were')} {outcome}"
            for outcome, count in others.items()
            if count > 0
        )

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        account = self.account(activity, recovery)
        evidence = {"lost": len(_losses(account, recovery)), **account.evidence()}
        if tolerated := _losses(account, recovery, tolerated=True):
            evidence["lost_may_lose"] = len(tolerated)
        return super().measurements(activity, recovery) | evidence


class DuplicateDeliveries(_ItemCheck):
    """Warns about items that clients received more than once, which most queues permit."""

    section = "duplicate-deliveries"
    limited_by = "duplicates"

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
        groups = defaultdict(list)
        for item, fault in _duplicates(self.account(activity, recovery), recovery):
            groups[item.key].append((item.until, fault))
        uncounted = _uncounted(activity, recovery)
        for key, found in groups.items():
            time, fault = min(found)
            sentence = (
                f"clients received {'at least ' if uncounted else ''}"
                f"{format_count(len(found), 'duplicate')} from {key} "
                f"(first at {secs(time)}, after the {fault.name} fault)"
            )
            if uncounted:
                sentence += f"; {_cannot_count(uncounted[0])}"
            yield symptom(sentence, time, 0, proven=False, allowed_ns=0)

    def gaps(self, activity: ClientActivity, recovery: Recovery) -> Iterator[EvidenceGap]:
        yield from super().gaps(activity, recovery)
        if not _duplicates(self.account(activity, recovery), recovery):
            for each in _uncounted(activity, recovery):
                yield EvidenceGap(_cannot_count(each), Reason.BLIND_SPOT)

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        return "no fault made a queue deliver an item twice"

    def measurements(self, activity: ClientActivity, recovery: Recovery) -> dict[str, Any]:
        count = len(_duplicates(self.account(activity, recovery), recovery))
        evidence: dict[str, Any] = {"duplicates": count}
        if uncounted := _uncounted(activity, recovery):
            evidence["uncounted"] = list(map(_cannot_count, uncounted[:MAX_LISTED_QUEUES]))
        return super().measurements(activity, recovery) | evidence


def _uncounted(activity: ClientActivity, recovery: Recovery) -> list[UncountedDeliveries]:
    """Return the deliveries among which a fault may have caused duplicates unnoticed."""
    return [
        each
        for each in (activity.items or ItemSummary()).uncounted
        if recovery.fault_between(each.since, each.until)
        and (each.obstacle != "untraced" or may_take_items(each.script, recovery.recorded))
    ]


def _cannot_count(deliveries: UncountedDeliveries) -> str:
    why = _OBSTACLES[deliveries.obstacle].format(key=deliveries.key, script=deliveries.script)
    return f"the check cannot count all duplicates, because {why}"


def _duplicates(account: ItemAccount, recovery: Recovery) -> list[tuple[ItemIncident, Fault]]:
    return _in_faults(account.duplicates, recovery)


def _losses(
    account: ItemAccount, recovery: Recovery, *, tolerated: bool = False
) -> list[tuple[ItemIncident, Fault]]:
    lost = (each for each in account.entries if each.outcome == "lost_in_delivery")
    return _in_faults((each.item for each in lost if each.is_tolerated == tolerated), recovery)


def _in_faults(
    items: Iterable[ItemIncident], recovery: Recovery
) -> list[tuple[ItemIncident, Fault]]:
    faults = ((item, recovery.fault_between(item.since, item.until, last=True)) for item in items)
    return [(item, fault) for item, fault in faults if fault]


def _is_proven(item: ItemIncident, recovery: Recovery) -> bool:
    """Return whether the loss of an item in delivery fails the application."""
    if item.fate == "stranded" and not recovery.is_overdue(item.until, recovery.until, 0):
        return False
    return not item.may_recover and item.until <= recovery.until - EXIT_NS


def may_take_items(script: str, recorded: Recorded) -> bool:
    """Return whether a script may consume from a queue, as any script of unknown source may."""
    texts = (event.what.scripts.get(script) for event in recorded.events.of(TrafficSeen))
    text = next(filter(None, texts), None)
    return text is None or may_compute_commands(text) or bool(_MAY_TAKE.search(text))


def _hidden_scripts(
    summary: ItemSummary, account: ItemAccount, recovery: Recovery
) -> Iterator[EvidenceGap]:
    for call in summary.hidden:
        fault = recovery.fault_between(call.since, call.until)
        if fault is None or (call.keys and all(map(account.may_lose, call.keys))):
            continue
        if may_take_items(call.script, recovery.recorded):
            yield EvidenceGap(
                f"the script {call.script} may have taken items, but its commands were not "
                f"observed and its reply never arrived (at {secs(call.until)}, around the "
                f"{fault.name} fault); {HOW_TO_TRACE}; --may-lose exempts the script's keys",
                Reason.BLIND_SPOT,
            )
