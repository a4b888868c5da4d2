"""Applies the commands that add items to the accounts."""

import zlib
from functools import partial
from typing import Final

from harness.plugins.applications.recording.activity.accounts import Accounts
from harness.plugins.applications.recording.activity.deliveries import Deliveries
from harness.plugins.applications.recording.activity.items import ANONYMOUS, Account, Item
from harness.plugins.applications.recording.activity.queue_commands import (
    ZADD_OPTIONS,
    Step,
)
from harness.plugins.applications.recording.activity.queues import Call
from harness.plugins.applications.recording.activity.sightings import (
    MAX_PAYLOAD_BYTES,
    is_ambiguous,
)
from harness.redis.resp import Command

MAX_ANONYMOUS: Final = 1_000  # per stream


class Additions:
    """Adds items. An item counts in the totals once its producer receives the acknowledgement."""

    def __init__(self, accounts: Accounts, deliveries: Deliveries) -> None:
        self._accounts, self._deliveries = accounts, deliveries

    def push(self, step: Step) -> None:
        account = self._accounts.open(step.call, step.words[1])
        if step.reply or (step.script and not step.name.endswith(b"X")):
            for payload in _payloads(step.name, step.words):
                self._add(step, account, payload, None)

    def schedule(self, step: Step) -> None:
        account, words = self._accounts.open(step.call, step.words[1]), step.words
        at = _first_score_index(words)
        options = [word.upper() for word in words[2:at]]
        account.is_ranking |= b"INCR" in options
        # A member that seems to be stored may be on another primary only.
        are_new = b"NX" in options and step.reply == len(words[at::2])
        for score, member in zip(words[at::2], words[at + 1 :: 2], strict=True):
            if are_new or (b"NX" if hash(member) in account.stored else b"XX") not in options:
                self._add(step, account, member, float(score))

    def append(self, step: Step) -> None:
        account = self._accounts.open(step.call, step.words[1])
        account.is_stream = True
        if step.script is not None:  # the entry's id is unknown, so any later read settles it
            account.add(ANONYMOUS, step.call)
            del account.items[ANONYMOUS].waiting[MAX_ANONYMOUS:-1]
        elif type(step.reply) is bytes:
            self._add(step, account, step.reply, None)

    def rank(self, step: Step) -> None:
        self._accounts.open(step.call, step.words[1]).is_ranking = True

    def unanswered(self, name: bytes, words: Command, call: Call) -> None:
        """Record a push or ZADD that the server may have executed without a recorded reply."""
        if name == b"ZADD" and b"XX" in map(bytes.upper, words[2 : _first_score_index(words)]):
            return  # it can only update existing members
        account = self._accounts.open(call, words[1])
        for payload in _payloads(name, words):
            account.unanswered_additions.setdefault(hash(payload), []).append(call.called)

    def _add(self, step: Step, account: Account, payload: bytes, score: float | None) -> None:
        item = account.add(hash(payload), step.call, score)
        item.is_scripted = step.script is not None
        if account.is_popped and not account.is_stream:
            item.prefix = payload[:MAX_PAYLOAD_BYTES]
        item.unacknowledged += 1
        step.receipts.append(partial(_acknowledge, account, item, payload, step.call.returned))
        if step.script is not None and payload not in step.script.taken:
            keys = ((step.call.database, key) for key in step.script.sources - {account.key})
            sources = filter(None, map(self._accounts.by_key.get, keys))
            if origins := [
                each.items[item.digest] for each in sources if item.digest in each.items
            ]:
                step.receipts.append(partial(_transfer, origins, item))
                for lease in filter(None, (each.lease for each in origins)):
                    # A job may return to another queue than the one from which it was taken.
                    is_other = account.is_popped and score is None and lease.queue is not account
                    if is_other and lease.is_interrupted(step.call):
                        item.requeued = lease.taken.called
        if score is not None and step.script is None:
            item.lease = self._deliveries.lease_of(payload)
        elif step.script is not None and payload in step.script.taken:
            item.lease = self._deliveries.lease_in_script(step.call)
        if account.released is not None:
            step.receipts.append(partial(_requeue, account, item, payload, step.call))
        if account.unidentified:
            self._deliveries.identify(account, payload, step.call)


def _payloads(name: bytes, words: Command) -> Command:
    if name == b"ZADD":
        return words[_first_score_index(words) + 1 :: 2]
    return words[4 if name == b"LINSERT" else 2 :]


def _first_score_index(words: Command) -> int:
    at = 2
    while words[at].upper() in ZADD_OPTIONS:
        at += 1
    return at


def _transfer(origins: list[Item], item: Item) -> None:
    """Record an addition with which a script transferred an item from another key.

    It repeats an earlier addition if two primaries transferred the same copy, as when both promote
    a delayed job.
    """

    def copies_left(origin: Item) -> int:
        return origin.acknowledged + origin.unacknowledged + origin.moved - origin.forwarded

    origin = max(origins, key=copies_left)
    item.repeated += origin.lease is None and origin.forwarded > 0 and copies_left(origin) <= 0
    origin.forwarded += 1


def _requeue(account: Account, item: Item, payload: bytes, call: Call) -> None:
    """Record an addition whose script or transaction also removed an interrupted job's record."""
    for removal, record, taken in account.released or ():
        if removal is call and (
            record == payload or (record in payload and not is_ambiguous(record))
        ):
            if record == payload or item.first_seen <= taken:
                item.repeated += 1
            else:
                item.requeued = taken
            return


def _acknowledge(account: Account, item: Item, payload: bytes, answered: int) -> None:
    account.totals["added"] += 1
    if item.answered is None:
        item.answered, item.crc32 = (answered, answered), zlib.crc32(payload)
    else:
        item.answered = min(item.answered[0], answered), max(item.answered[1], answered)
    item.acknowledged += 1
    item.unacknowledged -= 1
    if item.received >= item.acknowledged:  # the pop came first
        account.sample.add(payload)
