"""Assigns each acknowledged item of a key to what the traffic and the final read show about it.

Copies of a payload are indistinguishable, so they are matched with the evidence in a fixed order:
received, still stored, restored, in transit, removed, missing. A copy without evidence gets no
outcome, which leaves the key's balance short. `checking.symptoms.item_account` decides who lost it.
"""

from bisect import bisect_right
from collections.abc import Iterator

from msgspec.structs import replace

from harness.plugins.applications.history.client_activity import (
    Fate,
    ItemIncident,
    LostPop,
    QueueBalance,
    UncountedDeliveries,
)
from harness.plugins.applications.recording.activity.items import Account, Item, Pop
from harness.plugins.applications.recording.activity.queue_commands import (
    MOVES,
)
from harness.plugins.applications.recording.activity.queues import Call, name_text


def forget_settled(account: Account, before: int) -> int:
    """Add the items that were received or removed before a time to the totals, and forget them.

    Returns:
        The number of older items that remain unsettled, which the next call must examine again.
    """
    remembered, unsettled, forgot = {}, 0, account.forgot
    for digest, item in account.items.items():
        if item.last_taken >= before:
            remembered[digest] = item
        elif (
            digest in account.stored
            or item.in_transit
            or item.missing
            or item.unacknowledged
            or item.duplicates
            or (item.cleared and account.may_have_popped(item))
            or (account.is_stream and item.received and _unserved_groups(account, item))
        ):
            remembered[digest] = item
            unsettled += 1
        else:
            _settle(account, item)
            forgot = forgot or (before if item.acknowledged else 0)
    account.items, account.forgot = remembered, forgot
    account.last_entries = [*account.last_entries[1:], account.last_entries[-1]]
    return unsettled


def balance_of(account: Account, database: int) -> QueueBalance:
    """Settle all items. Call this once, after the final read."""
    account.unanswered.sort(key=lambda pop: pop.call.returned)
    unreceived = [each for item in account.items.values() for each in _settle(account, item)]
    totals, clock = account.totals, account.clocks.history
    forgotten = min(account.omitted, totals["removed"])
    pops = [
        LostPop(
            command=pop.name.decode(),
            connection=pop.call.connection,
            node=pop.call.node,
            since=clock(pop.call.called),
            until=clock(pop.call.returned),
            limit=pop.limit,
            after=clock(pop.after) if pop.after else 0,
            is_move=pop.name in MOVES,
            may_recover=pop.has_backup,
        )
        for pop in account.unanswered
    ]
    return QueueBalance(
        key=name_text(account.key),
        raw_key=account.key.decode("latin-1"),
        database=database,
        added=totals["added"],
        received=totals["received"],
        waiting=totals["waiting"],
        removed=totals["removed"] - forgotten,
        omitted=forgotten,
        is_exact=account.is_exact,
        is_traced=not account.untraced,
        unreceived=unreceived,
        pops=pops if any(each.fate in ("missing", "cleared") for each in unreceived) else [],
        deletions=[
            (clock(drained) if drained else 0, clock(deleted))
            for drained, deleted in account.deletions.items()
            if any(each.fate == "dropped" for each in unreceived)
        ],
    )


def duplicates_of(account: Account) -> Iterator[ItemIncident]:
    for item in account.items.values():
        item.is_implied |= item.digest in account.unanswered_additions
        if item.duplicates:
            since = item.requeued or item.first_seen
            found = _incident(account, item, "duplicated", since, item.last_taken)
            yield from [found] * item.duplicates


def uncounted_of(account: Account) -> Iterator[UncountedDeliveries]:
    """Yield the deliveries that may be further duplicates. Call this after `balance_of`."""
    key, clock = name_text(account.key), account.clocks.history
    for (obstacle, script), (since, until) in account.uncounted.items():
        yield UncountedDeliveries(
            obstacle=obstacle, since=clock(since), until=clock(until), key=key, script=script
        )


def _note_unknown_origin(account: Account, item: Item) -> None:
    """Record the deliveries of a payload without a known addition, if they may be duplicates."""
    if item.is_constant or account.is_stream:
        return
    if item.deliveries > 1:
        account.cannot_count("unrecorded", item.first_seen, item.last_taken)
    elif 0 < account.forgot < item.first_seen and item.digest not in account.unanswered_additions:
        account.cannot_count("forgotten", account.consumers.first, item.last_taken)


def _settle(account: Account, item: Item) -> list[ItemIncident]:
    """Add a payload's copies to the totals, except for the copies whose incidents are returned."""
    if not item.acknowledged and not item.supplied and item.deliveries:
        _note_unknown_origin(account, item)
    if item.received and item.received >= item.acknowledged:  # true of almost every item
        lost = _lost_by_group(account, item) if account.is_stream and item.acknowledged else []
        account.totals["received"] += item.acknowledged - len(lost)
        return lost
    totals, rest = account.totals, item.acknowledged - item.received
    totals["received"] += item.received
    if item.in_transit and not (item.acknowledged or item.received):
        totals["added"] += 1  # the reply shows an item whose addition was not acknowledged
        rest = 1
    if not rest:
        return []
    left = len(item.waiting) if account.final is None else account.final[item.digest]
    if account.is_stream:
        left = min(left, len(item.waiting))
        if left == rest == 1 and (lost := _lost_by_group(account, item) or _skipped(account, item)):
            return lost
        groups = account.undelivered.get(item.digest, ())
        if item.in_transit and not (groups and all(account.will_deliver(item, g) for g in groups)):
            left = 0
    totals["waiting"] += (left := min(left, rest))
    totals["removed"] += (restored := min(_proven_restored(account, item), rest - left))
    rest -= restored
    # A member that recurs, or a constant that a script pushes, only wakes the consumers up.
    is_spare = bool(item.received or left) and (
        item.is_resent or item.is_scripted or item.score is not None
    )
    in_transit = item.in_transit[restored:]
    found = [_in_transit(account, item, call) for call in in_transit[: rest - left]]
    unproven = item.restored - restored  # a failover may still have undone these pops
    found[:unproven] = [replace(each, may_be_restored=True) for each in found[:unproven]]
    removed = min(item.removed, rest - left - len(found))
    missing = [*item.missing, *item.waiting][: rest - left - len(found) - removed]
    found += [_missing(account, item, added) for added in missing]
    if removed and account.may_have_popped(item):
        found.append(_cleared(account, item))
        removed -= 1
    totals["removed"] += removed + len(found) * is_spare
    return [] if is_spare else found


def _proven_restored(account: Account, item: Item) -> int:
    """Return the number of restored copies that no unanswered addition can explain.

    The ledger learns of such an addition when its connection ends, possibly after the removal.
    """
    if not item.restored:
        return 0
    sent = sorted(account.unanswered_additions.get(item.digest, ()))
    surplus = max(each.copies - bisect_right(sent, each.returned) for each in item.surpluses)
    return min(item.restored, max(0, surplus))


def _unserved_groups(account: Account, item: Item) -> set[bytes]:
    groups = {*account.cursors, *account.pending, *account.undelivered.get(item.digest, ())}
    return groups.difference(item.groups)


def _lost_by_group(account: Account, item: Item) -> list[ItemIncident]:
    """Return the most certain loss of an entry, if any, in the groups that did not receive it."""
    if item.reader is not None and not item.groups:  # XRANGE delivered it instead of any group
        return []
    losses = []
    for group in sorted(_unserved_groups(account, item)):
        if account.will_deliver(item, group):
            continue
        is_pending = item.digest in account.pending.get(group, ())
        if (read := _lost_read(account, item, group, is_pending=is_pending)) is None:
            continue
        is_stored = account.final is None or item.digest in account.final
        fate: Fate = "stranded" if is_pending or (read.has_backup and is_stored) else "dropped"
        may_claim = group in account.reclaimed or account.reread.get(group, 0) >= read.call.returned
        may_recover = may_claim if is_pending else read.has_backup
        may_recover |= item.requested > read.call.called
        losses.append(_loss(account, item, fate, read, may_recover=may_recover))
    return sorted(losses, key=lambda each: (each.may_recover, each.until))[:1]


def _lost_read(account: Account, item: Item, group: bytes, *, is_pending: bool) -> Pop | None:
    """Return the read that took an entry for a group, but whose reply reached no client."""
    if read := account.undelivered.get(item.digest, {}).get(group):
        return read
    pops = account.pops_after(item.waiting[0].called if item.waiting else item.first_seen)
    if is_pending:  # the group of an untraced script is unknown
        return next((p for p in pops if p.group == group or not (p.group or item.received)), None)
    # NOACK leaves no trace, except that the group has passed an entry which is still stored.
    cursor, is_stored = account.cursors.get(group), item.digest in (account.final or ())
    if cursor and is_stored and item.answered and not account.untraced:
        answered = item.answered[1]
        if cursor.since <= item.first_seen and answered < cursor.drained:
            reads = (pop for pop in pops if pop.group == group and not pop.has_backup)
            return next((pop for pop in reads if pop.after <= answered), None)
    return None


def _cleared(account: Account, item: Item) -> ItemIncident:
    assert item.cleared is not None
    added, deleted = item.cleared
    return _incident(account, item, "cleared", added.called, deleted)


def _skipped(account: Account, item: Item) -> list[ItemIncident]:
    """Return the incident of a stored stream entry, if all its readers have left it behind."""
    added = item.waiting[0]
    for group, cursor in account.cursors.items():
        if added.returned < cursor.drained and account.will_deliver(item, group):
            return []  # the group had passed the entry, but was moved back
    is_passed = account.consumers.first < added.called and added.returned < account.drained
    if is_passed and account.final is not None and not item.in_transit:
        return [_incident(account, item, "skipped", added.called, added.returned)]
    return []


def _in_transit(account: Account, item: Item, call: Call) -> ItemIncident:
    fate: Fate = "dropped"
    if (holder := item.holder) is not None:
        copy = holder.items.get(item.digest)
        is_stored = holder.final is None or holder.final[item.digest] > 0
        is_unread = holder is account or (copy is not None and bool(copy.waiting))
        fate = "stranded" if is_stored and is_unread else "deleted"
        if copy is not None and copy.received and holder is not account:
            fate = "recovered"
        elif fate == "deleted" and copy is not None and copy.cleared:
            # The application could have recovered the item until it deleted the whole key.
            return _loss(account, item, "dropped", Pop(item.taken_by, call), may_recover=True)
    return _loss(account, item, fate, Pop(item.taken_by, call), may_recover=fate == "stranded")


def _missing(account: Account, item: Item, added: Call) -> ItemIncident:
    is_moved = any(each.final and each.final[item.digest] for each in account.destinations)
    if is_moved and (pop := next(account.pops_after(added.called), None)):
        return _loss(account, item, "stranded", pop, may_recover=True)
    if account.is_stream and account.may_have_popped(item):
        return _cleared(account, item)
    fate: Fate = "deleted" if account.is_stream else "missing"  # reads remove no stream entry
    return _incident(account, item, fate, added.called, added.returned)


def _loss(account: Account, item: Item, fate: Fate, pop: Pop, *, may_recover: bool) -> ItemIncident:
    call = pop.call
    incident = _incident(account, item, fate, call.called, call.returned)
    return replace(
        incident,
        command=pop.name.decode(),
        connection=call.connection,
        node=call.node,
        may_recover=may_recover or incident.may_recover,
    )


def _incident(account: Account, item: Item, fate: Fate, since: int, until: int) -> ItemIncident:
    clock = account.clocks.history
    may_recover = (
        item.has_backup
        or not item.acknowledged
        or (item.search is not None and item.search.is_found)
        or (item.score is not None and (item.is_scripted or not account.is_emptied))
        or fate == "skipped"
        or (fate == "cleared" and account.is_stream)
        or (fate not in ("missing", "cleared") and account.untraced > until)
        or account.consumers.attempts <= 1  # a key for one reply, whose request can be repeated
    )
    return ItemIncident(
        key=name_text(account.key),
        fate=fate,
        added=clock(item.first_seen),
        since=clock(since),
        until=clock(until),
        may_recover=may_recover,
        answered=item.answered and (clock(item.answered[0]), clock(item.answered[1])),
        crc32=item.crc32,
    )
