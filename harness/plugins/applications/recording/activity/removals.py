"""Applies the commands that remove items without a pop."""

import math
from collections.abc import Sequence

import msgspec

from harness.plugins.applications.recording.activity.accounts import Accounts
from harness.plugins.applications.recording.activity.deliveries import Deliveries
from harness.plugins.applications.recording.activity.items import Account, Cursor, Pop, Surplus
from harness.plugins.applications.recording.activity.queue_commands import (
    READS,
    Script,
    Step,
    removed_by,
    strings,
)
from harness.plugins.applications.recording.activity.queues import Call
from harness.plugins.applications.recording.activity.script_pops import consume
from harness.redis.resp import Command


class Removals:
    """Removes items, and recognizes the removals that complete a read as consumption."""

    def __init__(self, accounts: Accounts, deliveries: Deliveries) -> None:
        self._accounts, self._deliveries = accounts, deliveries

    def remove(self, step: Step) -> None:
        """Apply a removal. It consumes items if the client, or its script, has read them."""
        if (account := self._accounts.by_key.get((step.call.database, step.words[1]))) is None:
            return
        if step.name == b"LTRIM":
            start, stop = map(int, step.words[2:])
            if start <= stop and (start < 0) == (stop < 0):  # a cap on the length
                account.keep_newest(stop - start + 1)
                account.is_exact = False
                return
        if self._take_batch(step, account):
            return
        had_read = bool(account.held)
        _release(step, account)
        if step.script is None:
            _consume_polled(step, account)
        elif step.name in (b"LREM", b"ZREM"):
            step.script.sources.add(account.key)
        if step.script is not None and any(
            words[0].upper() in READS and words[1] == account.key for words in step.script.commands
        ):
            had_read = True
            self._take_returned(step, step.script, account)
            self._deliveries.progress(step, account)
        elif had_read and (account.is_popped or not account.is_poll(account.last_read)):
            self._deliveries.progress(step, account)
        _count_restored(step, account)
        _apply_removal(step, account)
        if step.name.startswith(b"ZREMRANGE") and account.horizon == math.inf:
            return  # a sliding window, or a cap on the size
        # The destination of a move holds items too, but nobody has read them there.
        if had_read and not account.held and account.consumers.attempts:
            account.is_queue, account.poll = True, account.last_read

    def _take_returned(self, step: Step, script: Script, account: Account) -> None:
        """Apply the removal of a script that has read the key as a pop of what it returned."""
        returned = set(strings(script.reply))
        # A script that also pops only prepares its queue here, as by promoting delayed jobs.
        is_delivery = bool(returned) and not script.popped_keys and not account.is_stream
        if step.name == b"ZREM":
            account.scripts.add(script.name)
        requeued = self._requeued(step, script) if is_delivery else set()
        for payload in (named := _named_payloads(step)):
            if step.name == b"ZREM" and payload in returned and hash(payload) in account.stored:
                self._deliveries.take(step, account, payload)
            elif payload in requeued:
                continue
            elif is_delivery:
                consume(step, account, (payload,))
            if is_delivery:
                script.taken.add(payload)
        is_window = step.name == b"ZREMRANGEBYSCORE" and not any(
            words[0].upper() in READS and words[1:4] == step.words[1:4] for words in script.commands
        )
        if is_delivery and not named and not is_window:
            self._deliveries.script_pops.removed_range(step, script, account)

    def _requeued(self, step: Step, script: Script) -> set[bytes]:
        """Return what a script pushes onto queues, which count the deliveries of those items."""
        return {
            payload
            for words in script.commands
            if words[0].upper() in (b"LPUSH", b"RPUSH")
            and (queue := self._accounts.by_key.get((step.call.database, words[1])))
            and queue.is_popped
            for payload in words[2:]
        }

    def _take_batch(self, removal: Step, account: Account) -> bool:
        """Apply a removal as a pop if it was sent with its read, in a transaction or pipeline."""
        if account.is_stream or removal.call.connection not in account.reading:
            return False
        read, shown = account.reading[removal.call.connection]
        if (payloads := removed_by(read, removal)) is None:
            return False
        del account.reading[removal.call.connection]
        account.is_exact = False
        account.is_queue |= bool(payloads)
        account.is_batched = True
        shown.subtract(map(hash, payloads))  # the receipts of the pop deliver these
        for payload in payloads:
            self._deliveries.take(read, account, payload)
        return bool(payloads) and removal.name not in (b"DEL", b"UNLINK")

    def delete(self, step: Step) -> None:
        for key in step.words[1:]:
            self.remove(msgspec.structs.replace(step, words=(step.name, key)))

    def flush(self, step: Step) -> None:
        for (database, _), account in self._accounts.by_key.items():
            if step.name != b"FLUSHDB" or database == step.call.database:
                account.deleted(step.call)

    def change_group(self, step: Step) -> None:
        account = self._accounts.open(step.call, step.words[2])
        if (action := step.words[1].upper()) in (b"CREATE", b"SETID"):
            account.cursors[step.words[3]] = Cursor(step.call.returned, placed=step.call.called)
        elif action == b"DESTROY":
            account.cursors.pop(step.words[3], None)
            account.groups.pop(step.words[3], None)
            if not account.groups:
                account.deleted(step.call)
                account.is_retired = True

    def expire(self, step: Step) -> None:
        if account := self._accounts.by_key.get((step.call.database, step.words[1])):
            account.is_exact = False

    def unanswered(self, name: bytes, words: Command, call: Call) -> None:
        """Record a removal that the server may have executed, although no reply was recorded."""
        for account in self._accounts.named(words, call):
            if name in (b"LREM", b"ZREM"):
                for payload in words[3 if name == b"LREM" else 2 :]:
                    if item := account.stored.get(hash(payload)):
                        item.removed += len(item.waiting)  # unless it is received or found later
            else:
                account.is_exact = False
                if account.is_batched:
                    account.unanswered.append(Pop(name, call))


def _named_payloads(removal: Step) -> Sequence[bytes]:
    if removal.name == b"LREM":
        return removal.words[3:]
    return removal.words[2:] if removal.name == b"ZREM" else ()


def _release(removal: Step, account: Account) -> None:
    """Note the removed records of jobs whose workers a failover or a failure has interrupted."""
    for payload in _named_payloads(removal):
        if (item := account.items.get(hash(payload))) and item.lease:
            queue, taken = item.lease
            if queue.released is not None and item.lease.is_interrupted(removal.call):
                queue.released.append((removal.call, payload, taken.called))


def _consume_polled(removal: Step, account: Account) -> None:
    """Count the items that a consumer has read, and now removes."""
    if not account.is_poll(account.last_read) or not removal.reply:
        return
    if payloads := _named_payloads(removal):
        is_complete = removal.reply >= len(set(payloads))
        read = [
            payload
            for payload in dict.fromkeys(payloads)
            if (item := account.items.get(hash(payload)))
            and item.reader is not None
            and (is_complete or item.held)
        ]
        consume(removal, account, read[: removal.reply])
    elif poll := account.polled.pop(removal.call.node, None):
        consume(removal, account, removed_by(poll, removal) or ())


def _count_restored(step: Step, account: Account) -> None:
    """Record the copies in transit that were back in the key, according to a removal's reply."""
    if step.name == b"LREM" and type(step.reply) is int:
        counts = {step.words[3]: step.reply}
    elif step.name == b"ZREM" and step.reply == len(set(step.words[2:])):
        counts = dict.fromkeys(step.words[2:], 1)  # a lower count would not identify the members
    else:
        return
    for payload, count in counts.items():
        if (item := account.items.get(hash(payload))) and item.in_transit:
            # A failover can equally restore a copy that was received or removed.
            others = max(0, item.acknowledged + item.unacknowledged - len(item.in_transit))
            before_failover = sum(
                pop.returned <= step.call.called and pop.node != step.call.node
                for pop in item.in_transit
            )
            if before_failover and count > others:
                item.restored = max(item.restored, min(count - others, before_failover))
                item.surpluses += (Surplus(copies=count - others, returned=step.call.returned),)


def _apply_removal(step: Step, account: Account) -> None:
    name, words = step.name, step.words
    if name == b"LREM":
        if item := account.stored.get(hash(words[3])):
            copies = len(item.waiting) + item.held
            for _ in range(min(abs(int(words[2])) or copies, copies)):
                item.removed += account.remove(item, step.call) is not None
    elif name in (b"XACK", b"XDEL", b"ZREM"):
        for payload in words[3 if name == b"XACK" else 2 :]:
            if item := account.items.get(hash(payload)):
                account.discard(item)
                item.in_transit = [] if account.is_stream else item.in_transit
                if name == b"XACK":
                    account.end_delivery(item.digest, words[2])
    elif name in (b"LTRIM", b"ZREMRANGEBYRANK", b"ZREMRANGEBYSCORE"):
        # The account has no order. Either the range is what the client read, or it is unknown.
        account.is_exact = False
        if not account.held and step.reply != 0:
            account.deleted(step.call)
        for item in list(account.held.values()):
            for _ in range(item.held):
                account.remove(item, step.call)
    else:
        account.deleted(step.call)
