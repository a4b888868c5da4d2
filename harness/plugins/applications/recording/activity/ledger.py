"""The ledger of items: applies commands to the accounts of lists, sorted sets and streams.

A command has two effects. The key changes when the server replies, but a client has received an
item, or an acknowledgement, only when that reply is delivered. Each command therefore leaves
*receipts*, which its connection runs on delivery.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from harness.plugins.applications.history.client_activity import (
    Fate,
    ItemSummary,
    QueueActivity,
    QueueBalance,
    Span,
    UncountedDeliveries,
)
from harness.plugins.applications.recording.activity.accounts import Accounts
from harness.plugins.applications.recording.activity.additions import Additions
from harness.plugins.applications.recording.activity.deliveries import Deliveries
from harness.plugins.applications.recording.activity.items import Clocks
from harness.plugins.applications.recording.activity.lost_scripts import LostScripts
from harness.plugins.applications.recording.activity.queue_commands import (
    POPS,
    READS,
    STREAM_READS,
    Step,
    last_delivered_ids,
    names,
    payloads_read,
    stream_id,
    strings,
    timeout_ns,
)
from harness.plugins.applications.recording.activity.queues import Call, Failure, name_text
from harness.plugins.applications.recording.activity.removals import Removals
from harness.plugins.applications.recording.activity.settlement import (
    balance_of,
    duplicates_of,
    uncounted_of,
)
from harness.plugins.applications.recording.activity.stream_reads import StreamReads
from harness.redis.command_table import DATABASE_WRITES
from harness.redis.resp import Command, decode

MAX_QUEUES: Final = 500  # those with the most waiting items are stored
MAX_INCIDENTS: Final = 2_000  # of each fate
# The errors that a malformed command in a script, or the reply of a faulty server, can cause.
_MALFORMED: Final = (LookupError, TypeError, ValueError)
_PUSHES: Final = names("LINSERT LPUSH LPUSHX RPUSH RPUSHX")
_RANKS: Final = names("ZINCRBY ZREVRANGE ZREVRANK")
_CLAIMS: Final = names("XAUTOCLAIM XCLAIM")
_REMOVALS: Final = names("LREM LTRIM MOVE XACK XDEL ZREM ZREMRANGEBYRANK ZREMRANGEBYSCORE")
_DELETIONS: Final = names("DEL RENAME RENAMENX UNLINK")
_FLUSHES: Final = frozenset(map(str.encode, DATABASE_WRITES))
_EXPIRIES: Final = names("EXPIRE EXPIREAT LSET PEXPIRE PEXPIREAT")
_REMOVING: Final = _REMOVALS | _DELETIONS | _EXPIRIES
LEDGER_COMMANDS: Final = names("SPOP XADD XGROUP XPENDING ZADD").union(
    _PUSHES, _RANKS, POPS, READS, STREAM_READS, _CLAIMS, _REMOVING, _FLUSHES
)


class Ledger:
    """Routes each command to the part that applies it, and summarizes the accounts.

    Attributes:
        omitted: By kind, the number of records that exceeded the size limits.
    """

    def __init__(self, clocks: Clocks) -> None:
        self.omitted: Counter[str] = Counter()
        self._accounts = accounts = Accounts(clocks)
        self.deliveries = deliveries = Deliveries(accounts)
        self.sightings, self.scripts = deliveries.sightings, LostScripts()
        self._removals = removals = Removals(accounts, deliveries)
        self._additions = additions = Additions(accounts, deliveries)
        streams = StreamReads(accounts, deliveries)
        self._handlers: dict[bytes, Callable[[Step], None]] = {
            **dict.fromkeys(_PUSHES, additions.push),
            b"ZADD": additions.schedule,
            b"XADD": additions.append,
            **dict.fromkeys(_RANKS, additions.rank),
            **dict.fromkeys(POPS, deliveries.pop),
            **dict.fromkeys(READS, deliveries.read),
            **dict.fromkeys(STREAM_READS, streams.read),
            **dict.fromkeys(_CLAIMS, streams.claim),
            b"XPENDING": streams.list_pending,
            **dict.fromkeys(_REMOVALS, removals.remove),
            **dict.fromkeys(_DELETIONS, removals.delete),
            **dict.fromkeys(_FLUSHES, removals.flush),
            b"SPOP": self._pop_from_set,
            b"XGROUP": removals.change_group,
            **dict.fromkeys(_EXPIRIES, removals.expire),
        }
        self._set_pops: dict[bytes, Span] = {}  # by key, when SPOP took members
        self._clock = clocks.history
        self._now = self._untraced = 0

    def executed(self, step: Step) -> None:
        """Apply a successful command of `LEDGER_COMMANDS`."""
        try:
            self._handlers[step.name](step)
        except _MALFORMED:
            self.untraced(step.words, step.call)
        self._now = step.call.returned
        self._accounts.count_command(self._now)

    def _pop_from_set(self, step: Step) -> None:
        """Record a delivery that the ledger cannot count, because it has no account of sets."""
        reply, key, call = (
            step.script.reply if step.script else step.reply,
            step.words[1],
            step.call,
        )
        if any(strings(reply)) or (step.script and reply):
            if key not in self._set_pops and len(self._set_pops) >= MAX_QUEUES:
                key = next(reversed(self._set_pops))  # the last set stands for all further sets
            since, until = self._set_pops.get(key, (call.called, call.returned))
            self._set_pops[key] = min(since, call.called), max(until, call.returned)

    def untraced(self, words: Command, call: Call) -> None:
        """Record a command whose effect on its keys is unknown."""
        self._untraced = max(self._untraced, call.called)
        for account in self._accounts.named(words, call):
            account.untraced, account.is_exact = max(account.untraced, call.called), False

    def unanswered(self, name: bytes, words: Command, call: Call) -> None:
        """Record a command that the server may have executed, although no reply was recorded."""
        if name in POPS or name == b"XREADGROUP":
            with suppress(*_MALFORMED):  # the server would have refused the command
                self.deliveries.unanswered(words, call)
        elif name in _PUSHES or name == b"ZADD":
            with suppress(*_MALFORMED):
                self._additions.unanswered(name, words, call)
        elif name in _REMOVING:
            self._removals.unanswered(name, words, call)
        elif name in _FLUSHES:
            for account in self._accounts.by_key.values():
                account.is_exact = False

    def failed(self, name: bytes, words: Command, call: Call, *, broken: bool) -> None:
        """Record a command that was refused, or whose reply the client did not receive."""
        if name in POPS or name in STREAM_READS:
            failure = Failure(call.called, call.returned, broken, timeout_ns(name, words))
            for account in self._accounts.queues_of(name, words, call):
                account.consumers.failed(name, failure)
        elif broken:
            self.connection_failed(call.connection, call.returned)

    def connection_failed(self, connection: int, time: int) -> None:
        for account in self._accounts.consumed_on.get(connection, ()):
            if account.consumers.connection == connection:
                account.consumers.connection_failed(time)

    def closed(self, connection: int) -> None:
        self._accounts.consumed_on.pop(connection, None)

    def read_back(self, database: int, words: Command, reply: bytes) -> None:
        """Record the final read of a whole key, of its groups, or of their pending entries."""
        name = words[0]
        account = self._accounts.by_key.get((database, words[2 if name == b"XINFO" else 1]))
        if account is None:
            return
        with suppress(*_MALFORMED):
            if name == b"XINFO":
                if words[1] == b"GROUPS":
                    account.last_delivered = last_delivered_ids(decode(reply))
                return
            payloads = payloads_read(name, words, decode(reply))
            if name == b"XPENDING":
                account.pending.setdefault(words[2], set()).update(map(hash, payloads))
            else:
                account.final = Counter(map(hash, payloads))
            if name == b"XRANGE":
                account.final_ids = {
                    hash(each): stream_id(each) for each in payloads if hash(each) in account.items
                }

    def summary(self, until: int) -> tuple[list[QueueActivity], ItemSummary]:
        """Return the waits and the fates of the items. Call this once, after the final read."""
        self.scripts.add_pops(self._accounts)
        queues = {
            each: database
            for (database, _), each in self._accounts.by_key.items()
            if each.is_queue and (each.is_emptied or not each.is_ranking)
        }
        waits = [wait for queue in queues for wait in queue.waits(max(until, self._now))]
        waits.sort(key=lambda wait: (not wait.may_stall, -wait.waiting, -wait.attempts))
        self.omitted["queues"] = sum(wait.may_stall for wait in waits[MAX_QUEUES:])
        self.omitted["queues"] += sum(queue.omitted > 0 for queue in queues)
        self.omitted["items"] = sum(queue.omitted for queue in queues)
        for queue in queues:
            for pop in queue.unidentified:
                self.deliveries.script_pops.give_up(queue, pop)
        duplicates = [each for queue in queues for each in duplicates_of(queue)]
        balances = [balance_of(*each) for each in queues.items()]
        uncounted = [each for queue in queues for each in uncounted_of(queue)]
        uncounted += self.scripts.uncounted(self._clock)
        uncounted += (
            UncountedDeliveries(
                obstacle="set",
                since=self._clock(since),
                until=self._clock(until),
                key=name_text(key),
            )
            for key, (since, until) in self._set_pops.items()
        )
        hidden = list(self.scripts.hidden(self._clock))
        self.omitted["duplicates"] = len(duplicates[MAX_INCIDENTS:])
        self.omitted["duplicates"] += len(uncounted[MAX_INCIDENTS:])
        self.omitted["items"] += len(hidden[MAX_INCIDENTS:])
        return waits[:MAX_QUEUES], ItemSummary(
            queues=len(queues),
            received=sum(queue.received for queue in queues),
            untraced=self._clock(self._untraced) if self._untraced else 0,
            incidents=duplicates[:MAX_INCIDENTS],
            balances=list(self._within_limits(balances)),
            never_traced=self.scripts.never_traced(),
            hidden=hidden[:MAX_INCIDENTS],
            uncounted=uncounted[:MAX_INCIDENTS],
        )

    def _within_limits(self, balances: list[QueueBalance]) -> Iterator[QueueBalance]:
        """Limit the incidents, and merge the smallest queues that balance without any."""
        counts, others = Counter[Fate](), self._accounts.closed
        for rank, whole in enumerate(sorted(balances, key=lambda each: -each.added)):
            listed = []
            for incident in whole.unreceived:
                counts[incident.fate] += 1
                if counts[incident.fate] <= MAX_INCIDENTS:
                    listed.append(incident)
                elif incident.fate in ("dropped", "stranded") or not all(
                    pop.may_recover for pop in whole.pops
                ):
                    self.omitted["items"] += 1
            omitted = whole.omitted + len(whole.unreceived) - len(listed)
            settled = whole.received + whole.waiting + whole.removed
            if rank < MAX_QUEUES or listed or settled + omitted != whole.added:
                yield replace(whole, unreceived=listed, omitted=omitted)
            else:
                others["omitted"] += omitted
                for name in "added", "received", "waiting", "removed":
                    others[name] += getattr(whole, name)
        if others:
            yield replace(QueueBalance(key="(other queues)"), **others)
