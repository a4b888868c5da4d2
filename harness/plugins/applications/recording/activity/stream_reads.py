"""Applies XREAD, XREADGROUP and the claims of pending entries to the accounts."""

from collections.abc import Sequence
from functools import partial
from typing import Any

from harness.plugins.applications.recording.activity.accounts import Accounts
from harness.plugins.applications.recording.activity.deliveries import Deliveries
from harness.plugins.applications.recording.activity.items import ANONYMOUS, Account, Item, Pop
from harness.plugins.applications.recording.activity.queue_commands import (
    Script,
    Step,
    entry_ids,
    leaves_pending,
    stream_id,
    strings,
)
from harness.plugins.applications.recording.replies import to_resp2_shape


class StreamReads:
    """Follows the entries of streams, which stay stored after a client has received them."""

    def __init__(self, accounts: Accounts, deliveries: Deliveries) -> None:
        self._accounts, self._deliveries = accounts, deliveries

    def read(self, step: Step) -> None:
        entries = dict(to_resp2_shape(step.name, step.reply) or ())
        accounts = self._accounts.queues_of(step.name, step.words, step.call)
        for account, start in zip(accounts, step.words[-len(accounts) :], strict=True):
            reads_pending = step.name == b"XREADGROUP" and start != b">"
            if step.name == b"XREADGROUP":
                account.groups[step.words[2]] = step.call.returned
                if step.script is None:
                    account.cursor(step.words[2], step.call)
                else:  # the group passes unknown entries
                    account.cursors.pop(step.words[2], None)
            if reads_pending:
                group = step.words[2]
                account.reread[group] = max(account.reread.get(group, 0), step.call.called)
            if step.script is not None:
                self._deliveries.progress(step, account)
                if step.name == b"XREADGROUP":
                    self._read_in_script(step, step.script, account, is_shared=bool(accounts[1:]))
                account.keep_newest(0)
            elif found := entries.get(account.key):
                self._take_entries(step, account, found, are_new=start == b">")
            elif not reads_pending:
                step.receipts.append(partial(self._deliveries.found_nothing, step, account))
                if start == b">" and account.node == step.call.node:
                    cursor = account.cursor(step.words[2], step.call)
                    cursor.drained = max(cursor.drained, step.call.called)

    def list_pending(self, step: Step) -> None:
        """Apply XPENDING. Only the form with a range returns the ids that a claim needs."""
        if len(step.words) > 3:
            self._accounts.open(step.call, step.words[1]).reclaimed.add(step.words[2])

    def claim(self, step: Step) -> None:
        account = self._accounts.open(step.call, step.words[1])
        account.reclaimed.add(step.words[2])
        if step.words[-1].upper() == b"JUSTID":
            return
        if step.script is not None:
            self._read_in_script(step, step.script, account, is_shared=False)
        elif step.reply:
            self._take_entries(
                step, account, step.reply if step.name == b"XCLAIM" else step.reply[1]
            )

    def _read_in_script(
        self, step: Step, script: Script, account: Account, *, is_shared: bool
    ) -> None:
        """Count the entries that a script returned. `is_shared`: it also read other streams."""
        call, ids = step.call, list(entry_ids(script.reply))
        if not ids and account.stored and any(strings(script.reply)):
            account.cannot_count("unidentified", call.called, call.returned, script.name)
        for entry in ids:
            if entry not in script.taken and (not is_shared or hash(entry) in account.items):
                script.taken.add(entry)
                item = _entry(step, account, entry)
                step.receipts.append(partial(_receive_from_script, step, item))

    def _take_entries(
        self, step: Step, account: Account, entries: Sequence[Any], *, are_new: bool = False
    ) -> None:
        account.is_stream, group = True, step.words[2]
        read = Pop(step.name, step.call, has_backup=not are_new or leaves_pending(step.words))
        for entry in filter(None, entries):
            item = _entry(step, account, entry[0])
            if step.name != b"XREAD":  # which leaves the entry available to the same request
                item.in_transit, item.taken_by = [step.call], step.name
                account.undelivered.setdefault(item.digest, {})[group] = read
                item.holder = account if read.has_backup else None
            if are_new and item.acknowledged:  # `first_seen` is otherwise the time of a read
                cursor = account.cursors[group]
                cursor.since = min(cursor.since, item.first_seen)
                cursor.drained = max(cursor.drained, item.first_seen)
            step.receipts.append(partial(self._receive_entry, step, account, item))

    def _receive_entry(self, step: Step, account: Account, item: Item) -> None:
        group = None if step.name == b"XREAD" else step.words[2]
        account.measure_wait(step.call)
        added, item.last_taken = None, step.call.returned
        # An id recurs, and waits again, if the application deletes the stream and chooses its ids.
        if not item.received or item.waiting or group in item.groups:
            added = account.remove(item, step.call)
            item.received += 1
            account.received += 1
        if group is None:
            item.requested = max(item.requested, step.call.called)
        else:
            if cursor := account.cursors.get(group):
                item.requested = max(item.requested, cursor.placed)
            account.end_delivery(item.digest, group)
            if group not in item.groups:
                item.groups += (group,)
        item.in_transit = []
        self._deliveries.progress(step, account, item, added)
        if added is not None:  # entries are read in order
            account.drained = max(account.drained, added.called)
        if anonymous := account.stored.get(ANONYMOUS):
            account.discard(anonymous)


def _entry(step: Step, account: Account, entry: bytes) -> Item:
    """Return the item of an entry that a client read. An id proves exactly one addition."""
    if step.name != b"XREAD":
        forgotten = account.last_entries[0]
        is_unknown = hash(entry) not in account.items
        if forgotten and is_unknown and stream_id(entry) <= stream_id(forgotten):
            account.cannot_count("forgotten", account.consumers.first, step.call.returned)
        account.last_entries[-1] = entry
    item = account.item(hash(entry), step.call)
    item.is_implied = True
    return item


def _receive_from_script(step: Step, item: Item) -> None:
    group, item.last_taken = step.words[2], step.call.returned
    item.consumed = item.deliveries + (group in item.groups or not item.deliveries)
    if group not in item.groups:
        item.groups += (group,)
