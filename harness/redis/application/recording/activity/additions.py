"""Applies the commands that add items to the accounts."""

from __future__ import annotations

import zlib
from functools import partial
from typing import Final

from harness.redis.application.recording.activity.accounts import Accounts
from harness.redis.application.recording.activity.deliveries import Deliveries
from harness.redis.application.recording.activity.items import ANONYMOUS, Account, Item
from harness.redis.application.recording.activity.queue_commands import (
    ZADD_OPTIONS,
    Step,
)
from harness.redis.application.recording.activity.queues import Call
from harness.redis.application.recording.activity.sightings import MAX_PAYLOAD_BYTES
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
        for score, member in zip(words[at::2], words[at + 1 :: 2], strict=True):
            if (b"NX" if hash(member) in account.stored else b"XX") not in options:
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
