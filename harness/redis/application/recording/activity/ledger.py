"""The ledger of items: applies commands to the accounts of lists, sorted sets and streams.

A command has two effects. The key changes when the server replies, but a client has received an
item, or an acknowledgement, only when that reply is delivered. Each command therefore leaves
*receipts*, which its connection runs on delivery.
"""

from __future__ import annotations

import math
import zlib
from collections import Counter, deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import Any, Final

import msgspec

from harness.history.client_activity import MIN_GRACE_NS, ItemSummary, QueueActivity
from harness.redis.application.recording.activity.items import ANONYMOUS, Account, Clocks, Item
from harness.redis.application.recording.activity.queue_commands import (
    MOVES,
    ONE_KEY_POPS,
    POPS,
    READS,
    STREAM_READS,
    ZADD_OPTIONS,
    Script,
    Step,
    may_store,
    names,
    payloads_popped,
    payloads_read,
    removed_by,
    strings,
    timeout_ns,
)
from harness.redis.application.recording.activity.queues import Call, Failure
from harness.redis.application.recording.activity.sightings import MAX_PAYLOAD_BYTES, Sightings
from harness.redis.application.recording.replies import to_resp2_shape
from harness.redis.command_table import COMMANDS, DATABASE_WRITES
from harness.redis.resp import Command, decode

MAX_QUEUES: Final = 500  # those with the most waiting items are stored
MAX_INCIDENTS: Final = 2_000  # of each fate
SWEEP_COMMANDS: Final = 20_000  # a settled item is remembered for at least this many commands
MAX_UNCONSUMED_ITEMS: Final = 50_000  # in all the keys that are not yet known to be queues
MAX_UNCONSUMED_KEYS: Final = 2_000
MAX_ANONYMOUS: Final = 1_000  # per stream
MAX_SUSPECTS: Final = 100  # at each end of a queue, the items that an unanswered pop may have taken
OVERDUE_NS: Final = 20_000_000  # most replies are delivered sooner, and need no search
EVICTION_SLOTS: Final = 1 << 20  # keys that share a slot can only cause a needless blind spot
# The errors that a malformed command in a script, or the reply of a faulty server, can cause.
_MALFORMED: Final = (LookupError, TypeError, ValueError)


class Ledger:
    """Follows the items of all keys.

    Attributes:
        omitted: By kind, the number of records that exceeded the size limits.
    """

    def __init__(self, clocks: Clocks) -> None:
        self.omitted: Counter[str] = Counter()
        self.sightings = Sightings()
        self._clocks = clocks
        self._accounts: dict[tuple[int, bytes], Account] = {}
        self._consumed_on: dict[int, set[Account]] = {}  # by open connection
        self._taken: deque[tuple[int, Account, Item]] = deque()  # in the last `OVERDUE_NS`
        self._evicted = bytearray(EVICTION_SLOTS)  # marks the keys whose items were forgotten
        self._until_sweep = SWEEP_COMMANDS
        self._now = self._last_sweep = self._untraced = 0

    def executed(self, step: Step) -> None:
        """Apply a successful command of `LEDGER_COMMANDS`."""
        try:
            _HANDLERS[step.name](self, step)
        except _MALFORMED:
            self.untraced(step.words, step.call)
        self._now = step.call.returned
        self._until_sweep -= 1
        if not self._until_sweep:
            self._sweep(step.call.returned)

    def untraced(self, words: Command, call: Call) -> None:
        """Record a command whose effect on its keys is unknown."""
        self._untraced = max(self._untraced, call.called)
        for key in words[1:]:
            if account := self._accounts.get((call.database, key)):
                account.untraced, account.is_exact = max(account.untraced, call.called), False

    def failed(self, name: bytes, words: Command, call: Call, *, broken: bool) -> None:
        """Record a command that was refused, or whose reply the client did not receive."""
        if name in POPS or name in STREAM_READS:
            failure = Failure(call.called, call.returned, broken, timeout_ns(name, words))
            for account in self._queues_of(name, words, call):
                account.consumers.failed(name, failure)
        elif broken:
            self.connection_failed(call.connection, call.returned)

    def unanswered(self, name: bytes, words: Command, call: Call) -> None:
        """Record a command that the server may have executed, although no reply was recorded."""
        if name in POPS and name not in MOVES:
            for queue in self._queues_of(name, words, call):
                queue.unanswered.append((name, call))
                for end in iter(queue.stored.values()), reversed(queue.stored.values()):
                    for item in islice(end, MAX_SUSPECTS):
                        self._search(queue, item)
        elif _HANDLERS.get(name) not in (Ledger._push, Ledger._schedule, Ledger._read):
            for key in words[1:]:
                if account := self._accounts.get((call.database, key)):
                    account.is_exact = False

    def connection_failed(self, connection: int, time: int) -> None:
        for account in self._consumed_on.get(connection, ()):
            if account.consumers.connection == connection:
                account.consumers.connection_failed(time)

    def closed(self, connection: int) -> None:
        self._consumed_on.pop(connection, None)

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

    def read_back(self, database: int, words: Command, reply: bytes) -> None:
        """Record the final read of a whole key."""
        if account := self._accounts.get((database, words[1])):
            try:
                account.final = Counter(map(hash, payloads_read(words[0], words, decode(reply))))
            except _MALFORMED:
                account.final = None

    def _account(self, call: Call, key: bytes) -> Account:
        if (account := self._accounts.get((call.database, key))) is None:
            account = self._accounts[call.database, key] = Account(key, self._clocks)
            account.omitted = self._evicted[zlib.crc32(key) % EVICTION_SLOTS]
        return account

    def _queues_of(self, name: bytes, words: Command, call: Call) -> list[Account]:
        keys: Sequence[bytes] = words[1:2]
        if name not in ONE_KEY_POPS:
            keys = [words[at] for at in COMMANDS.find(words).key_positions(words)]
        accounts = [self._account(call, key) for key in keys]
        for account in accounts:
            account.is_queue = account.is_popped = True
            account.is_emptied |= name.startswith(b"B")
        return accounts

    # --- adding

    def _add(self, step: Step, account: Account, payload: bytes, score: float | None) -> None:
        item = account.add(hash(payload), step.call, score)
        item.is_scripted = step.script is not None
        if account.is_popped and not account.is_stream:
            item.prefix = payload[:MAX_PAYLOAD_BYTES]
        step.receipts.append(partial(_acknowledge, account, item, payload))

    def _push(self, step: Step) -> None:
        account = self._account(step.call, step.words[1])
        if step.reply or (step.script and not step.name.endswith(b"X")):
            for payload in step.words[4 if step.name == b"LINSERT" else 2 :]:
                self._add(step, account, payload, None)

    def _schedule(self, step: Step) -> None:
        account, words, at = self._account(step.call, step.words[1]), step.words, 2
        while words[at].upper() in ZADD_OPTIONS:
            at += 1
        options = [word.upper() for word in words[2:at]]
        account.is_ranking |= b"INCR" in options
        for score, member in zip(words[at::2], words[at + 1 :: 2], strict=True):
            if (b"NX" if hash(member) in account.stored else b"XX") not in options:
                self._add(step, account, member, float(score))

    def _append(self, step: Step) -> None:
        account = self._account(step.call, step.words[1])
        account.is_stream = True
        if step.script is not None:  # the entry's id is unknown, so any later read settles it
            account.add(ANONYMOUS, step.call)
            del account.items[ANONYMOUS].waiting[MAX_ANONYMOUS:-1]
        elif step.reply is not None:
            self._add(step, account, step.reply, None)

    # --- consuming

    def _progress(self, step: Step, account: Account, due: float = math.inf) -> None:
        if account.consumers.connection != step.call.connection:
            self._consumed_on.setdefault(step.call.connection, set()).add(account)
        account.progressed(step.name, step.call, due)

    def _found_nothing(self, step: Step, account: Account) -> None:
        call = step.call
        if account.stored and account.node != call.node:  # the items are on another node
            account.consumers.failed(step.name, Failure(call.returned, call.returned))
        else:
            account.drained = max(account.drained, call.called)
            account.is_emptied |= not account.stored
            self._progress(step, account)

    def _pop(self, step: Step) -> None:
        accounts = self._queues_of(step.name, step.words, step.call)
        if step.script is not None:
            account = next((each for each in accounts if each.stored), accounts[0])
            self._pop_in_script(step, step.script, account)
            return
        key, payloads = payloads_popped(step)
        for account in accounts:
            if not payloads:
                step.receipts.append(partial(self._found_nothing, step, account))
            elif account.key != key:  # the consumer is busy with another of its queues
                step.receipts.append(partial(self._progress, step, account))
            else:
                for payload in payloads:
                    self._take(step, account, payload)

    def _pop_in_script(self, step: Step, script: Script, account: Account) -> None:
        """Take the items that the script returned. Otherwise assume that it removed the oldest."""
        count = int(step.words[-1]) if step.words[2:] and step.words[-1].isdigit() else 1
        returned = [each for each in strings(script.reply) if hash(each) in account.stored]
        account.is_exact = False
        if returned:
            for payload in returned[:count]:
                self._take(step, account, payload)
        else:
            self._progress(step, account)
            for _ in range(min(count, len(account.stored))):
                item = next(iter(account.stored.values()))
                account.remove(item, step.call)
                if step.name in MOVES:
                    self._account(step.call, step.words[2]).add(item.digest, step.call)

    def _take(self, step: Step, account: Account, payload: bytes) -> None:
        call, item = step.call, account.item(hash(payload), step.call)
        was_read = account.settle_read(item, call)
        if item.acknowledged > item.received:
            account.sample.add(payload)
        account.measure_wait(call)
        added = account.remove(item, call)
        account.is_emptied |= added is not None and not account.stored
        if step.name in MOVES:
            item.holder = self._account(call, step.words[2])
            item.holder.add(item.digest, call)
            was_read |= item.holder is account  # a rotation delivers its items again on purpose
        if was_read:
            step.receipts.append(partial(self._progress, step, account))
            return
        if step.script is not None:
            item.has_backup = any(may_store(words) for words in step.script.commands)
        item.in_transit.append(call)
        item.taken_by, item.prefix = step.name, payload[:MAX_PAYLOAD_BYTES]
        if item.holder is None:
            self._taken.append((call.returned, account, item))
        step.receipts.append(partial(self._receive, step, account, item, added))

    def _receive(self, step: Step, account: Account, item: Item, added: Call | None) -> None:
        item.in_transit.remove(step.call)
        account.sample.received.append(item.prefix)
        if not item.in_transit:
            if item.search is not None:
                self.sightings.stop(item.search)
            item.search, item.prefix = None, b""
        item.received += 1
        account.received += 1
        self._progress(step, account, account.due(item, added) if added else math.inf)
        copy = item.holder.stored.get(item.digest) if item.holder else None
        # A move back to the queue from which the item came does not process the item.
        if item.holder and copy and copy.waiting and not copy.acknowledged:
            item.holder.hold(copy)

    def _read(self, step: Step) -> None:
        account, words = self._account(step.call, step.words[1]), step.words
        if step.name == b"ZRANGE" and b"REV" in map(bytes.upper, words[4:]):
            account.is_ranking = True
        elif b"SCORE" in step.name or b"BYSCORE" in map(bytes.upper, words[4:]):
            account.horizon = max(float(bound.lstrip(b"(")) for bound in words[2:4])
        if step.script is None:
            shown = Counter(map(hash, payloads_read(step.name, words, step.reply)))
            step.receipts.append(partial(self._show, step, account, shown))
            account.reading[step.call.connection] = step, shown
        elif step.name.startswith(b"Z"):
            self._progress(step, account)

    def _show(self, step: Step, account: Account, digests: Counter[int]) -> None:
        """Record that a client has received items without removing them."""
        account.reading.pop(step.call.connection, None)
        unread = [
            item
            for digest, count in digests.items()
            if (item := account.stored.get(digest)) and item.waiting and item.held < count
        ]
        due = min((account.due(item, item.waiting[-1]) for item in unread), default=math.inf)
        # A monitor may glance at new items of a queue whose workers are gone. A scheduler that
        # polls a sorted set decides for itself which members are due.
        is_poll = account.is_poll(step.name)
        is_glance = not is_poll and step.call.called - due < MIN_GRACE_NS
        if (is_poll and step.name.startswith(b"Z")) or ((unread or not digests) and not is_glance):
            self._progress(step, account, due)
        for item in unread:
            item.reader, account.last_read = step.call.connection, step.name
            while item.waiting and item.held < digests[item.digest]:
                account.hold(item)
                item.received += 1
                account.received += 1
            if account.is_stream:
                account.discard(item)

    def _read_streams(self, step: Step) -> None:
        entries = dict(to_resp2_shape(step.name, step.reply) or ())
        accounts = self._queues_of(step.name, step.words, step.call)
        for account, start in zip(accounts, step.words[-len(accounts) :], strict=True):
            reads_pending = step.name == b"XREADGROUP" and start != b">"
            if step.name == b"XREADGROUP":
                account.groups[step.words[2]] = step.call.returned
            if step.script is not None:
                self._progress(step, account)
                account.keep_newest(0)
            elif found := entries.get(account.key):
                self._take_entries(step, account, found)
            elif not reads_pending:
                step.receipts.append(partial(self._found_nothing, step, account))

    def _claim(self, step: Step) -> None:
        account = self._account(step.call, step.words[1])
        if step.reply and step.words[-1].upper() != b"JUSTID":
            self._take_entries(
                step, account, step.reply if step.name == b"XCLAIM" else step.reply[1]
            )

    def _take_entries(self, step: Step, account: Account, entries: Sequence[Any]) -> None:
        account.is_stream = True
        for entry in filter(None, entries):
            item = account.item(hash(entry[0]), step.call)
            if step.name != b"XREAD":  # which leaves the entry available to the same request
                item.in_transit, item.taken_by = [step.call], step.name
                item.holder = None if b"NOACK" in map(bytes.upper, step.words) else account
            step.receipts.append(partial(self._receive_entry, step, account, item))

    def _receive_entry(self, step: Step, account: Account, item: Item) -> None:
        group = None if step.name == b"XREAD" else step.words[2]
        if not item.received or group in item.groups:
            item.received += 1
            account.received += 1
        if group is not None and group not in item.groups:
            item.groups += (group,)
        item.in_transit = []
        account.measure_wait(step.call)
        added = account.remove(item, step.call)
        self._progress(step, account, account.due(item, added) if added else math.inf)
        if added is not None:  # entries are read in order
            account.drained = max(account.drained, added.called)
        if anonymous := account.stored.get(ANONYMOUS):
            account.discard(anonymous)

    # --- removing

    def _remove(self, step: Step) -> None:
        """Apply a removal. It consumes items if the client, or its script, has read them."""
        if (account := self._accounts.get((step.call.database, step.words[1]))) is None:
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
        if step.script is not None and any(
            words[0].upper() in READS and words[1] == account.key for words in step.script.commands
        ):
            had_read = True
            self._progress(step, account)
        elif had_read and (account.is_popped or not account.is_poll(account.last_read)):
            self._progress(step, account)
        _apply_removal(step, account)
        if step.name.startswith(b"ZREMRANGE") and account.horizon == math.inf:
            return  # a sliding window, or a cap on the size
        # The destination of a move holds items too, but nobody has read them there.
        if had_read and not account.held and account.consumers.attempts:
            account.is_queue, account.poll = True, account.last_read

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
        shown.subtract(map(hash, payloads))  # the receipts of the pop deliver these
        for payload in payloads:
            self._take(read, account, payload)
        return bool(payloads) and removal.name not in (b"DEL", b"UNLINK")

    def _delete(self, step: Step) -> None:
        for key in step.words[1:]:
            self._remove(msgspec.structs.replace(step, words=(step.name, key)))

    def _flush(self, step: Step) -> None:
        for (database, _), account in self._accounts.items():
            if step.name != b"FLUSHDB" or database == step.call.database:
                account.deleted(step.call)

    def _change_group(self, step: Step) -> None:
        account = self._account(step.call, step.words[2])
        if step.words[1].upper() == b"DESTROY":
            account.groups.pop(step.words[3], None)
            if not account.groups:
                account.deleted(step.call)
                account.is_retired = True

    def _rank(self, step: Step) -> None:
        self._account(step.call, step.words[1]).is_ranking = True

    def _expire(self, step: Step) -> None:
        if account := self._accounts.get((step.call.database, step.words[1])):
            account.is_exact = False

    # --- results

    def _sweep(self, now: int) -> None:
        """Forget settled items, and limit the memory for the keys that nobody consumes."""
        others = [
            key
            for key, account in self._accounts.items()
            if not account.is_queue or (account.consumers.attempts <= 1 and not account.items)
        ]
        for key in others[:-MAX_UNCONSUMED_KEYS]:
            account = self._accounts.pop(key)
            self._evicted[zlib.crc32(account.key) % EVICTION_SLOTS] |= bool(account.stored)
            self._consumed_on.get(account.consumers.connection, set()).discard(account)
        for key in (kept := others[-MAX_UNCONSUMED_KEYS:]):
            account, share = self._accounts[key], MAX_UNCONSUMED_ITEMS // len(kept)
            account.omitted += max(0, len(account.stored) - share)
            account.keep_newest(share)
        for account in self._accounts.values():
            account.forget_settled(self._last_sweep)
        size = sum(1 + len(account.stored) for account in self._accounts.values())
        self._last_sweep, self._until_sweep = now, max(SWEEP_COMMANDS, size)

    def summary(self, until: int) -> tuple[list[QueueActivity], ItemSummary]:
        """Return the waits and the fates of the items. Call this once, after the final read."""
        queues = [
            each
            for each in self._accounts.values()
            if each.is_queue and (each.is_emptied or not each.is_ranking)
        ]
        waits = [wait for queue in queues for wait in queue.waits(max(until, self._now))]
        waits.sort(key=lambda wait: (not wait.may_stall, -wait.waiting, -wait.attempts))
        self.omitted["queues"] = sum(wait.may_stall for wait in waits[MAX_QUEUES:])
        self.omitted["queues"] += sum(queue.omitted > 0 for queue in queues)
        self.omitted["items"] = sum(queue.omitted for queue in queues)
        incidents, counts = [], Counter[str]()
        for incident in (each for queue in queues for each in queue.incidents()):
            counts[incident.fate] += 1
            if counts[incident.fate] <= MAX_INCIDENTS:
                incidents.append(incident)
            elif incident.fate != "skipped":
                self.omitted["duplicates" if incident.fate == "duplicated" else "items"] += 1
        return waits[:MAX_QUEUES], ItemSummary(
            queues=len(queues),
            received=sum(queue.received for queue in queues),
            untraced=self._clocks.history(self._untraced) if self._untraced else 0,
            incidents=incidents,
        )


def _acknowledge(account: Account, item: Item, payload: bytes) -> None:
    item.acknowledged += 1
    if item.received >= item.acknowledged:  # the pop came first
        account.sample.add(payload)


def _apply_removal(step: Step, account: Account) -> None:
    name, words = step.name, step.words
    if name == b"LREM":
        if item := account.stored.get(hash(words[3])):
            copies = len(item.waiting) + item.held
            for _ in range(min(abs(int(words[2])) or copies, copies)):
                account.remove(item, step.call)
    elif name in (b"XACK", b"XDEL", b"ZREM"):
        for payload in words[3 if name == b"XACK" else 2 :]:
            if item := account.items.get(hash(payload)):
                account.discard(item)
                item.in_transit = [] if account.is_stream else item.in_transit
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


_HANDLERS: Final[dict[bytes, Callable[[Ledger, Step], None]]] = {
    **dict.fromkeys(names("LINSERT LPUSH LPUSHX RPUSH RPUSHX"), Ledger._push),
    b"ZADD": Ledger._schedule,
    b"XADD": Ledger._append,
    **dict.fromkeys(POPS, Ledger._pop),
    **dict.fromkeys(READS, Ledger._read),
    **dict.fromkeys(STREAM_READS, Ledger._read_streams),
    **dict.fromkeys(names("XAUTOCLAIM XCLAIM"), Ledger._claim),
    **dict.fromkeys(
        names("LREM LTRIM MOVE XACK XDEL ZREM ZREMRANGEBYRANK ZREMRANGEBYSCORE"), Ledger._remove
    ),
    **dict.fromkeys(names("DEL RENAME RENAMENX UNLINK"), Ledger._delete),
    **dict.fromkeys(map(str.encode, DATABASE_WRITES), Ledger._flush),
    b"XGROUP": Ledger._change_group,
    **dict.fromkeys(names("ZINCRBY ZREVRANGE ZREVRANK"), Ledger._rank),
    **dict.fromkeys(names("EXPIRE EXPIREAT LSET PEXPIRE PEXPIREAT"), Ledger._expire),
}
LEDGER_COMMANDS: Final = frozenset(_HANDLERS)
