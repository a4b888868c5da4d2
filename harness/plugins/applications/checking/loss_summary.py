"""Summarizes an application's lost writes by their effect on its keys.

An application loses writes by the thousand, and the reader wants to know which data is affected. So
the writes are grouped by the term of the primary that acknowledged them, and their keys by name
pattern and effect: "4 session:* keys reverted". Long-lived keys come first, since a lost cache
entry matters less than a lost order.
"""

import math
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from harness.account.faults import Faults
from harness.account.loss_causes import MissingWrite, Visit, cause_of_loss
from harness.account.migrations import slots_of
from harness.account.polled_lineage import polled_lineage
from harness.account.primaries import POLL_SKEW_NS
from harness.account.primary_changes import PrimaryChanges
from harness.account.promotions import TermStarts
from harness.account.restarts import Restart
from harness.checkers.durability.loss_groups import Effect, KeyGroup, Successor, Term
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.inputs.known_secrets import DIGEST, conceal
from harness.plugins.applications.checking.formatting import describe_command, key_text
from harness.plugins.applications.checking.loss_effects import LostWrite

MAX_GROUPS: Final = 8  # The maximum number of key groups reported for each term.
MAX_KEYS: Final = 1000  # The maximum number of keys listed for each group.
NO_TTL_S: Final = 10**11  # A lifetime above this number of seconds means that the key has no TTL.
# A random token after a colon: at least 20 characters, with upper case, lower case and digits.
_RANDOM_TOKEN: Final = re.compile(r"(?<=:)(?=[\w-]*[A-Z])(?=[\w-]*[a-z])(?=[\w-]*\d)[\w-]{20,}")
# A part of a key name, between separators, that contains a digit.
_PART_WITH_DIGIT: Final = re.compile(r"[^\s:/|.,{}\-_]*\d[^\s:/|.,{}\-_]*")
# Several wildcards in a row, which is what a UUID turns into.
_WILDCARD_RUN: Final = re.compile(r"\*([-_.]\*)+")


def key_name_pattern(key: str) -> str:
    """Return a key's name with its variable parts replaced by `*`, so `user:42` becomes `user:*`.

    Random tokens, and parts that contain a digit, count as variable.
    """
    key = re.sub(DIGEST, "*", conceal(key))  # the parts of a secret are not recognized later
    return _WILDCARD_RUN.sub("*", _PART_WITH_DIGIT.sub("*", _RANDOM_TOKEN.sub("*", key)))


def losses_by_term(
    recorded: Recorded,
    lost: Iterable[LostWrite],
    describe: Callable[[Pair], str] = describe_command,
) -> list[Term]:
    """Summarize the lost writes for each term of a primary that acknowledged some of them.

    Args:
        recorded: The history.
        lost: The lost writes, without duplicates.
        describe: Formats the command of an operation.
    """
    promotions = TermStarts.of(recorded)
    by_term: dict[tuple[str, int, Successor | None], list[LostWrite]] = {}
    for each in sorted(lost, key=_acknowledgement_time):
        node = each.write.pair.outcome.node or ""
        term = promotions.term_count_at(node, _acknowledgement_time(each))
        by_term.setdefault((node, term, successor_of(each, recorded)), []).append(each)
    summaries = []
    for (node, _, successor), writes in by_term.items():
        begin, end = writes[0].write.pair.invoke.time, _acknowledgement_time(writes[-1])
        groups = key_groups(writes, describe)
        if successor is not None:  # Report the faults that led to the new primary.
            end = round(successor.at_s * 1e9)
            begin = min(begin, end)
        summaries.append(
            Term(
                node=node,
                from_s=_acknowledgement_time(writes[0]) / 1e9,
                until_s=_acknowledgement_time(writes[-1]) / 1e9,
                writes=len(writes),
                next=None if successor is None else (successor.node, successor.at_s),
                faults=list(_active_faults(recorded, begin, end)),
                alike=groups[:MAX_GROUPS],
                others=sum(group.count for group in groups[MAX_GROUPS:]),
                has_moved=successor is not None and successor.has_moved,
                has_restarted=successor is not None and successor.has_restarted,
            )
        )
    return summaries


def successor_of(lost: LostWrite, recorded: Recorded) -> Successor | None:
    """Return the primary that began without a write; None if several may have been the first.

    Without a lineage, it is the primary that replaced the writer, possibly before the write.
    """
    pair, promotions = lost.write.pair, TermStarts.of(recorded)
    node, sent = pair.outcome.node or "", pair.invoke.time
    if polled_lineage(recorded) is not None:
        events = cause_of_loss(_as_missing(lost, recorded), recorded).events
        if len(events) != 1:
            return None
        if isinstance(event := events[0], Restart):
            return Successor(event.node or "a node", event.returned / 1e9, has_restarted=True)
        return Successor(event.new, event.time / 1e9) if event.new else None
    found = promotions.other_primary(node, sent) or promotions.after(node, sent, lost.shown_at)
    if found is None:
        return None
    (time, new), followed = found, PrimaryChanges.of(recorded).followed
    for switch, change in followed.items():
        if switch.new == new and abs(switch.time - time) <= POLL_SKEW_NS:
            return Successor(new, change.time / 1e9, has_moved=switch.old == switch.new)
    return Successor(new, time / 1e9)


def _as_missing(lost: LostWrite, recorded: Recorded) -> MissingWrite:
    written, shown = (
        Visit(each.outcome.node or "", each.invoke.time, each.outcome.time)
        for each in (lost.write.pair, lost.shown.pair)
    )
    missed = None if lost.shown is lost.write else shown
    gone_by = missed.answered if missed else recorded.ended_at
    slots = slots_of(lost.write.pair, recorded)
    return MissingWrite(written, written, gone_by, missed, slots=slots)


def key_groups(
    lost: Iterable[LostWrite], describe: Callable[[Pair], str] = describe_command
) -> list[KeyGroup]:
    """Group the keys of lost writes by name pattern and by the effect of the loss.

    Groups of long-lived keys come first. Among groups with a similar TTL, the largest comes first.
    """
    groups: dict[tuple[str, Effect | None], KeyGroup] = {}
    group_of: dict[bytes, KeyGroup] = {}
    for each in lost:
        counted_in = set[int]()
        for key in sorted(each.keys):
            group, loss = group_of.get(key), each.losses.get(key)
            if group is None:
                text, effect = key_text(key), loss and loss.effect_at(each.shown.value.ended_ms)
                name = key_name_pattern(text)
                if (name, effect) not in groups:
                    first = describe(each.write.pair)
                    groups[name, effect] = KeyGroup(name=name, first=first, effect=effect, ttl_s=0)
                group = group_of[key] = groups[name, effect]
                group.count += 1
                if len(group.keys) < MAX_KEYS:
                    group.keys.append(text)
            # A write to several keys of one group counts once.
            group.writes += id(group) not in counted_in
            counted_in.add(id(group))
            ttl_s = _ttl_s(each, key)
            group.ttl_s = None if ttl_s is None or group.ttl_s is None else max(ttl_s, group.ttl_s)
    return sorted(
        groups.values(),
        key=lambda group: (-_order_of_magnitude(group.ttl_s), -group.count, -(group.ttl_s or 0)),
    )


def key_lifetime_rank(lost: LostWrite) -> float:
    """Return a sort key for a lost write that grows with the longest TTL among its keys."""
    return max((_order_of_magnitude(_ttl_s(lost, key)) for key in lost.keys), default=0)


def _ttl_s(lost: LostWrite, key: bytes) -> int | None:
    """Return the seconds from a lost write until its key expires; None if the key has no known
    TTL."""
    loss = lost.losses.get(key)
    if loss is None:
        return None
    seconds: int = round(
        (max(loss.expected_until, loss.actual_until) - lost.write.value.called_ms) / 1000
    )
    return None if seconds > NO_TTL_S else max(seconds, 0)


def _order_of_magnitude(ttl_s: int | None) -> float:
    return math.inf if ttl_s is None else len(str(ttl_s))


def _acknowledgement_time(lost: LostWrite) -> int:
    return (lost.write.pair.done or lost.write.pair.invoke).time


def _active_faults(recorded: Recorded, begin: int, end: int) -> Iterator[tuple[str, int, float]]:
    """Yield (name, number, start in seconds) of each fault that was active between two times in
    ns."""
    for fault in Faults.of(recorded).injected():
        if fault.overlaps(begin, end):
            yield fault.fault, fault.number or 0, fault.began / 1e9
