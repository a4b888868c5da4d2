"""Applies the pops and reads that hand items to clients."""

import math
from collections import Counter, deque
from functools import partial
from typing import Final

from harness.plugins.applications.history.client_activity import (
    MIN_GRACE_NS,
)
from harness.plugins.applications.recording.activity.accounts import Accounts
from harness.plugins.applications.recording.activity.items import (
    Account,
    Item,
    Lease,
    Pop,
    Unidentified,
)
from harness.plugins.applications.recording.activity.queue_commands import (
    MOVES,
    POPS,
    Script,
    Step,
    leaves_pending,
    may_store,
    payloads_popped,
    payloads_read,
    pop_count,
    strings,
)
from harness.plugins.applications.recording.activity.queues import Call, Failure
from harness.plugins.applications.recording.activity.script_pops import ScriptPops, consume
from harness.plugins.applications.recording.activity.sightings import (
    MAX_PAYLOAD_BYTES,
    Sightings,
    is_ambiguous,
)
from harness.redis.resp import Command

MAX_UNIDENTIFIED: Final = 32  # per queue, the latest replies of scripts without a known item
MAX_PRESUMED: Final = 2_000  # per queue; further items that scripts did not return are removed
MAX_LATEST: Final = 16
END_BYTES: Final = 1_024  # a job's id is searched for at both ends of a larger payload
OVERDUE_NS: Final = 20_000_000  # most replies are delivered sooner, and need no search


class Deliveries:
    """Follows items from the reply that contains them to the client."""

    def __init__(self, accounts: Accounts) -> None:
        self.sightings = Sightings()
        self.script_pops = ScriptPops(accounts)
        self._accounts = accounts
        self._latest: deque[tuple[bytes, Account, Call]] = deque(maxlen=MAX_LATEST)
        self._taken: deque[tuple[int, Account, Item]] = deque()  # in the last `OVERDUE_NS`

    def search_overdue(self, now: float) -> None:
        """Begin to search other replies for the items whose own reply has not arrived."""
        while self._taken:
            taken, account, item = self._taken[0]
            if item.in_transit:
                if now - taken < OVERDUE_NS:
                    return
                self._search(account, item)
            self._taken.popleft()

    def _search(self, account: Account, item: Item) -> None:
        if item.search is None:
            item.search = self.sightings.start(
                item.digest, item.prefix, account.sample, account.key
            )

    def progress(
        self, step: Step, account: Account, item: Item | None = None, added: Call | None = None
    ) -> None:
        if account.consumers.connection != step.call.connection:
            self._accounts.consumed_on.setdefault(step.call.connection, set()).add(account)
        account.progressed(step.name, step.call, item, added)

    def found_nothing(self, step: Step, account: Account) -> None:
        call = step.call
        if account.stored and account.node != call.node:  # the items are on another node
            account.consumers.failed(step.name, Failure(call.returned, call.returned))
        else:
            account.drained = max(account.drained, call.called)
            account.is_emptied |= not account.stored
            self.progress(step, account)

    def pop(self, step: Step) -> None:
        if type(step.reply) is bytes:  # the most frequent case: one item of the first key
            self.take(step, self._accounts.queue(step.name, step.call, step.words[1]), step.reply)
            return
        accounts = self._accounts.queues_of(step.name, step.words, step.call)
        if step.script is not None:
            self._pop_in_script(step, step.script, _source(step.script, accounts))
            return
        key, payloads = payloads_popped(step)
        for account in accounts:
            if not payloads:
                step.receipts.append(partial(self.found_nothing, step, account))
            elif account.key != key:  # the consumer is busy with another of its queues
                step.receipts.append(partial(self.progress, step, account))
            else:
                for payload in payloads:
                    self.take(step, account, payload)

    def unanswered(self, words: Command, call: Call, *, has_backup: bool = False) -> None:
        """Record a pop that the server may have executed, although no reply was recorded."""
        name = words[0].upper()
        group = words[2] if name == b"XREADGROUP" else None
        has_backup |= group is not None and leaves_pending(words)
        for queue in self._accounts.queues_of(name, words, call):
            drained = queue.drained if group is None else queue.cursor(group, call).drained
            after = drained if drained <= call.called else 0
            is_move = name in MOVES
            queue.unanswered.append(
                Pop(name, call, pop_count(words), after, has_backup or is_move, group)
            )
            if is_move:
                queue.destinations.add(self._accounts.open(call, words[2]))
            elif name in POPS:
                for item in queue.suspects():
                    self._search(queue, item)

    def _pop_in_script(self, step: Step, script: Script, account: Account) -> None:
        """Take the items that the script returned. Otherwise assume that it removed the oldest."""
        account.scripts.add(script.name)
        script.sources.add(account.key)
        if not script.is_answered:
            self.unanswered(step.words, step.call, has_backup=any(map(may_store, script.commands)))
            return
        count = pop_count(step.words)
        if returned := self.script_pops.returned(step, script, account, count):
            for payload in returned:
                self.take(step, account, payload)
            return
        self.progress(step, account)
        if self.script_pops.not_returned(step, script, account, count):
            step.receipts.append(lambda: None)  # shows `identify` that the reply is in transit
            texts = list(strings(script.reply))
            account.unidentified.append(Unidentified(step, texts, bool(account.stored)))
            if len(account.unidentified) > MAX_UNIDENTIFIED:
                self.script_pops.give_up(account, account.unidentified.pop(0))
        for _ in range(min(count, len(account.stored))):
            item = next(iter(account.stored.values()))
            account.is_exact &= script.reply is None and account.received > 0
            # The queue may have been empty instead, because the item was lost earlier.
            if (added := account.remove(item, step.call)) and account.presumed < MAX_PRESUMED:
                item.missing += (added,)
                account.presumed += 1
            elif added:
                item.removed += 1
            if step.name in MOVES:
                self._accounts.open(step.call, step.words[2]).add_moved(item.digest, step.call)

    def identify(self, account: Account, payload: bytes, added: Call) -> None:
        """Take a new item if a script returned it before the reply to its addition was recorded."""
        for step, texts, _ in account.unidentified:
            if added.called <= step.call.returned and step.call is not added and payload in texts:
                texts.remove(payload)
                is_delivered = not step.receipts
                if step.script is not None:
                    step.script.taken.add(payload)
                self.take(step, account, payload)
                while is_delivered and step.receipts:
                    step.receipts.pop()()
                return

    def take(self, step: Step, account: Account, payload: bytes) -> None:
        call, item = step.call, account.item(hash(payload), step.call)
        was_read = account.settle_read(item, call)
        if item.acknowledged > item.received:
            account.sample.add(payload)
        account.measure_wait(call)
        added = account.remove(item, call)
        account.is_emptied |= added is not None and not account.stored
        if step.name in MOVES:
            item.holder = self._accounts.open(call, step.words[2])
            item.holder.add_moved(item.digest, call).lease = account.lease(call)
            account.destinations.add(item.holder)
        # A rotation delivers its items again on purpose.
        is_rotation = step.name in MOVES and item.holder is account
        if was_read and not is_rotation:
            consume(step, account, (payload,))
        if was_read or is_rotation:
            step.receipts.append(partial(self.progress, step, account))
            return
        if step.script is not None:
            item.has_backup = any(map(may_store, step.script.commands))
        item.in_transit.append(call)
        item.taken_by, item.prefix = step.name, payload[:MAX_PAYLOAD_BYTES]
        if item.holder is None:
            self._taken.append((call.returned, account, item))
            if len(payload) > 2 * END_BYTES:
                payload = payload[:END_BYTES] + payload[-END_BYTES:]
            self._latest.append((payload, account, call))
        step.receipts.append(partial(self._receive, step, account, item, added))

    def lease_of(self, member: bytes) -> Lease | None:
        """Return a lease if a new member is the id of a job that a worker has just taken."""
        for payload, account, call in reversed(self._latest):
            if member in payload and member != payload and not is_ambiguous(member):
                return account.lease(call)
        return None

    def lease_in_script(self, call: Call) -> Lease | None:
        """Return the lease of the job that the script of `call` has just popped, if any."""
        if self._latest and self._latest[-1][2] is call:
            return self._latest[-1][1].lease(call)
        return None

    def _receive(self, step: Step, account: Account, item: Item, added: Call | None) -> None:
        item.in_transit.remove(step.call)
        if item.restored:
            item.restored = min(item.restored, len(item.in_transit))
        account.sample.received.append(item.prefix)
        if not item.in_transit:
            if item.search is not None:
                self.sightings.stop(item.search)
            item.search, item.prefix = None, b""
        item.received += 1
        item.consumed += 1
        account.received += 1
        self.progress(step, account, item, added)
        copy = item.holder.stored.get(item.digest) if item.holder else None
        # A move back to the queue from which the item came does not process the item.
        if item.holder and copy and copy.waiting and not copy.acknowledged:
            item.holder.hold(copy)

    def read(self, step: Step) -> None:
        account, words = self._accounts.open(step.call, step.words[1]), step.words
        if step.name == b"ZRANGE" and b"REV" in map(bytes.upper, words[4:]):
            account.is_ranking = True
        elif b"SCORE" in step.name or b"BYSCORE" in map(bytes.upper, words[4:]):
            account.horizon = max(float(bound.lstrip(b"(")) for bound in words[2:4])
        if step.script is None:
            shown = Counter(map(hash, payloads_read(step.name, words, step.reply)))
            step.receipts.append(partial(self._show, step, account, shown))
            account.reading[step.call.connection] = step, shown
        elif step.name.startswith(b"Z"):
            self.progress(step, account)

    def _show(self, step: Step, account: Account, digests: Counter[int]) -> None:
        """Record that a client has received items without removing them."""
        account.reading.pop(step.call.connection, None)
        for digest in digests if account.cursors else ():
            if entry := account.items.get(digest):
                entry.requested = max(entry.requested, step.call.called)
        unread = [
            item
            for digest, count in digests.items()
            if (item := account.stored.get(digest)) and item.waiting and item.held < count
        ]
        oldest = min(unread, key=lambda item: account.due(item, item.waiting[-1]), default=None)
        added = oldest.waiting[-1] if oldest else None
        due = account.due(oldest, added) if oldest and added else math.inf
        # A monitor may glance at new items of a queue whose workers are gone. A scheduler that
        # polls a sorted set decides for itself which members are due.
        is_poll = account.is_poll(step.name)
        is_glance = not is_poll and step.call.called - due < MIN_GRACE_NS
        if (is_poll and step.name.startswith(b"Z")) or ((unread or not digests) and not is_glance):
            self.progress(step, account, oldest, added)
        for item in unread:
            item.reader, account.last_read = step.call.connection, step.name
            while item.waiting and item.held < digests[item.digest]:
                account.hold(item)
                item.received += 1
                account.received += 1
            if account.is_stream:
                account.discard(item)
        if is_poll and not account.is_stream and (account.is_queue or account.held):
            account.polled[step.call.node] = step


def _source(script: Script, accounts: list[Account]) -> Account:
    """Return the queue from which a script's pop of several keys has most probably taken."""
    digests = list(map(hash, strings(script.reply))) if accounts[1:] else []
    return max(
        accounts,
        key=lambda each: (
            any(digest in each.stored for digest in digests),
            any(digest in each.items for digest in digests),
            bool(each.stored),
        ),
    )
