"""Finds the account of a key, and limits the memory of all accounts."""

import zlib
from collections import Counter
from collections.abc import Sequence
from typing import Final

from harness.plugins.applications.recording.activity.items import Account, Clocks
from harness.plugins.applications.recording.activity.queue_commands import (
    ONE_KEY_POPS,
)
from harness.plugins.applications.recording.activity.queues import Call
from harness.plugins.applications.recording.activity.settlement import forget_settled
from harness.redis.command_table import COMMANDS
from harness.redis.resp import Command

SWEEP_COMMANDS: Final = 20_000  # a settled item is remembered for at least this many commands
MAX_UNCONSUMED_ITEMS: Final = 50_000  # in all the keys that are not yet known to be queues
MAX_UNCONSUMED_KEYS: Final = 2_000
EVICTION_SLOTS: Final = 1 << 20  # keys that share a slot can only cause a needless blind spot


class Accounts:
    """The accounts of all lists, sorted sets and streams.

    Attributes:
        by_key: The accounts by database and key.
        consumed_on: By open connection, the accounts from which it consumed.
        closed: The totals of the queues that were settled and forgotten.
    """

    def __init__(self, clocks: Clocks) -> None:
        self.by_key: dict[tuple[int, bytes], Account] = {}
        self.consumed_on: dict[int, set[Account]] = {}
        self.closed: Counter[str] = Counter()
        self._clocks = clocks
        self._evicted = bytearray(EVICTION_SLOTS)  # marks the keys whose items were forgotten
        self._until_sweep, self._last_sweep = SWEEP_COMMANDS, 0

    def named(self, words: Command, call: Call) -> list[Account]:
        """Return the existing accounts whose keys are among a command's arguments."""
        return [each for key in words[1:] if (each := self.by_key.get((call.database, key)))]

    def count_command(self, now: int) -> None:
        self._until_sweep -= 1
        if not self._until_sweep:
            self._sweep(now)

    def open(self, call: Call, key: bytes) -> Account:
        if (account := self.by_key.get((call.database, key))) is None:
            account = self.by_key[call.database, key] = Account(key, self._clocks)
            account.omitted = self._evicted[zlib.crc32(key) % EVICTION_SLOTS]
        return account

    def queues_of(self, name: bytes, words: Command, call: Call) -> list[Account]:
        keys: Sequence[bytes] = words[1:2]
        if name not in ONE_KEY_POPS:
            keys = [words[at] for at in COMMANDS.find(words).key_positions(words)]
        return [self.queue(name, call, key) for key in keys]

    def queue(self, name: bytes, call: Call, key: bytes) -> Account:
        """Return the account of a key from which the command `name` consumes."""
        account = self.open(call, key)
        account.is_queue = account.is_popped = True
        account.is_emptied = account.is_emptied or name.startswith(b"B")
        return account

    def _sweep(self, now: int) -> None:
        """Forget settled items, and limit the memory for the keys that nobody consumes."""
        others = [
            key
            for key, account in self.by_key.items()
            if not account.is_queue or (account.consumers.attempts <= 1 and not account.items)
        ]
        for key in others[:-MAX_UNCONSUMED_KEYS]:
            account = self.by_key.pop(key)
            if account.is_queue:
                self.closed.update(account.totals)
            self._evicted[zlib.crc32(account.key) % EVICTION_SLOTS] |= bool(account.stored)
            self.consumed_on.get(account.consumers.connection, set()).discard(account)
        for key in (kept := others[-MAX_UNCONSUMED_KEYS:]):
            account, share = self.by_key[key], MAX_UNCONSUMED_ITEMS // len(kept)
            account.omitted += max(0, len(account.stored) - share)
            account.keep_newest(share)
        size = sum(1 + forget_settled(each, self._last_sweep) for each in self.by_key.values())
        self._last_sweep, self._until_sweep = now, max(SWEEP_COMMANDS, size)
