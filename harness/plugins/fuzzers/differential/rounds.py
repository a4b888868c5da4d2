"""Plans a round: generated commands, mixed with pauses, blocked clients and server events."""

import difflib
import random
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final

from harness.errors import UsageError
from harness.plugins.fuzzers.differential.actions import (
    LOCAL_WRITE,
    RESTART,
    Action,
    Where,
    action,
    commands_of,
    name_of,
)
from harness.plugins.fuzzers.differential.comparisons import ComparisonOutcome
from harness.plugins.fuzzers.differential.events import AVOID_OPTION, REPLIES
from harness.plugins.fuzzers.differential.generation import Command, Grammar, Round, Scope, Step
from harness.plugins.fuzzers.differential.generation.settings import choose_settings
from harness.plugins.fuzzers.differential.replies import ReplyTotals
from harness.plugins.fuzzers.differential.reply_rules import UNSPECIFIED
from harness.plugins.fuzzers.known_triggers import to_avoid
from harness.redis.command_table import COMMANDS
from harness.redis.probes.known_differences import why_unverified
from harness.redis.probes.state import FUNCTIONS_DB

BATCH_STEPS: Final = (10, 30, 40, 60)
BATCHES: Final = (1, 2, 4, 6)
READS: Final = 20
REPLY_STEPS: Final = 200
RESET: Final = action(
    "HELLO 2", "SELECT 0", "DEBUG SET-ACTIVE-EXPIRE 1", "FUNCTION FLUSH", "SCRIPT FLUSH", "FLUSHALL"
).commands
# Short TTLs end during a pause. The rest of the pipeline then meets expired keys that still exist,
# and replicas receive the earlier commands only after those TTLs have ended.
PAUSES: Final = (action("DEBUG SLEEP 0.003"), action("DEBUG SLEEP 0.025"))
DISCONNECT: Final = action("CLIENT KILL TYPE replica")
FULL_RESYNC: Final = action("DEBUG CHANGE-REPL-ID", "CLIENT KILL TYPE replica")
REPLICA_RELOAD: Final = action("DEBUG RELOAD", where="replica")
REWRITE: Final = action("BGREWRITEAOF")
EVICTION: Final = action(
    "CONFIG SET maxmemory 1",
    "CONFIG SET maxmemory 0",
)
# Events that would disturb the faults of a run, and so are limited to the scratch servers.
# Each has the share of rounds that contain it.
SCRATCH_EVENTS: Final = {
    DISCONNECT: 0.1,
    FULL_RESYNC: 0.05,
    EVICTION: 0.1,
    REPLICA_RELOAD: 0.1,
    REWRITE: 0.1,
    action("CONFIG SET appendonly no", "CONFIG SET appendonly yes"): 0.04,
}
SCRATCH_SETTINGS: Final = {
    "maxmemory-policy": "noeviction volatile-random volatile-lru volatile-lfu volatile-ttl "
    "allkeys-lru allkeys-lfu",
    "aof-timestamp-enabled": "no yes",
    "repl-diskless-sync": "no no yes",
    "repl-diskless-load": "disabled swapdb",
}
LARGE_VALUE_BYTES: Final = (20_000, 100_000)  # a range that spans several replication buffers
# A mismatch that needs one of these events is attributed to the event, and not to a command.
EVENT_NAMES: Final = {
    RESTART: "a restart of the replica",
    LOCAL_WRITE: "a write to the replica",
    REPLICA_RELOAD: "a reload of the replica",
    FULL_RESYNC: "a full resynchronization",
    DISCONNECT: "a partial resynchronization",
    EVICTION: "an eviction",
}
# A HyperLogLog's encoding is its string value, so all servers need the same threshold at all times.
HLL_THRESHOLD: Final = "hll-sparse-max-bytes"
SHORT_TTLS_MS: Final = (b"2", b"20", b"20")
# Follows the name of a command that is avoided only between MULTI and EXEC.
IN_MULTI: Final = "IN MULTI"


@dataclass
class Source:
    """What all rounds of a run share.

    Attributes:
        versions: The versions of the run's servers.
        missing: The commands that the server lacks or that the user has excluded.
        focus: The comparison that gets most of the scratch servers' time, if any.
        has_peer: Whether replies are compared with a second binary, instead of the model.
        avoided: The commands that caused a mismatch, in the syntax of `Scope.excluded`.
        avoided_events: The events that caused a mismatch.
        commands: The number of commands generated so far.
        known: How often each known bug occurred, by comparison and label.
        not_compared: The commands with calls whose replies could not be compared.
        avoided_bugs: How often the trigger of each known bug was not sent.
        compared: The number of conclusive comparisons of each kind.
        unverified: Why a kind of comparison is inconclusive, if it needed an excuse although the
            server's version is unknown.
    """

    grammar: Grammar
    versions: list[str]
    databases: int
    missing: frozenset[str] = frozenset()
    focus: str = ""
    has_peer: bool = False
    avoided: set[str] = field(default_factory=set)
    avoided_events: list[Action] = field(default_factory=list)
    commands: int = 0
    known: dict[str, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    not_compared: set[str] = field(default_factory=set)
    avoided_bugs: Counter[str] = field(default_factory=Counter)
    compared: Counter[str] = field(default_factory=Counter)
    unverified: dict[str, str] = field(default_factory=dict)

    def avoid(self, trigger: str) -> None:
        """Stop generating a command, such as `XTRIM MINID`, or one of the `EVENT_NAMES`."""
        if events := [event for event, name in EVENT_NAMES.items() if name == trigger]:
            self.avoided_events += events
        elif trigger:
            self.avoided.add(trigger.upper())

    def count(self, comparison: str, outcome: ComparisonOutcome, times: int = 1) -> None:
        self.compared[comparison] += times
        if all(self.versions):
            self.known[comparison].update(outcome.known)
        elif outcome.excused:
            self.unverified.setdefault(comparison, why_unverified(outcome.excused[0][0]))

    def count_replies(self, totals: ReplyTotals) -> None:
        self.compared[REPLIES] += totals.compared
        self.known[REPLIES] += totals.known
        self.not_compared |= totals.skipped

    def actions(self, steps: Iterable[Step], now_ms: int, where: Where = "primary") -> list[Action]:
        """Count and return the steps that trigger none of the known bugs to avoid."""
        actions = []
        for step in steps:
            each = Action(step, where, now_ms)
            queued = commands_of([each]) if self.avoided and (b"MULTI",) in step else ()
            if any(f"{name_of(command)} {IN_MULTI}" in self.avoided for command in queued):
                continue
            bugs = (to_avoid(c, v) for c in commands_of([each]) for v in self.versions)
            if known := next(filter(None, bugs), None):
                self.avoided_bugs[known.label] += 1
            else:
                self.commands += len(step)
                actions.append(each)
        return actions


def parse_triggers(text: str, grammar: Grammar) -> list[str]:
    """Split the value of the option `avoid`. Raises `UsageError` for an unknown command or event.

    Commands of other versions are accepted, so that one test file can serve several servers.
    """
    triggers = [each.strip() for each in text.split(",") if each.strip()]
    names = {*COMMANDS, *(name.split()[0] for name in grammar.names)}
    for trigger in triggers:
        name = trigger.split()[0].upper()
        if trigger not in EVENT_NAMES.values() and (name not in names or "|" in name):
            similar = difflib.get_close_matches(trigger, EVENT_NAMES.values(), 1)
            similar += difflib.get_close_matches(name, names, 1)
            hint = f"; did you mean {similar[0].replace('|', ' ')!r}?" if similar else ""
            raise UsageError(
                f"--workload-option {AVOID_OPTION}: {trigger!r} is neither a command, such as "
                f"'XTRIM MINID', nor an event, such as {EVENT_NAMES[EVICTION]!r}{hint}"
            )
    return triggers


def reply_round(source: Source, rng: random.Random, prefix: bytes, now_ms: int) -> list[Action]:
    """Return a round for `compare_replies`: single data commands, whose TTLs are long or 1 ms."""
    excluded = source.missing.union(source.avoided, () if source.has_peer else UNSPECIFIED)
    scope = Scope(prefix, owned=True, excluded=excluded, short_ttls=False, dense=rng.random() < 0.8)
    generated = Round(source.grammar, rng, scope)
    steps = generated.setup(now_ms) + generated.steps(REPLY_STEPS, now_ms)
    names = {each.words[0].encode() for each in source.grammar.keyed} | {b"KEYS", b"SCAN"}
    commands = [c for c in commands_of(map(Action, steps)) if c[0] in names]
    expiry_share = rng.choice((0, 0, 0.05))
    actions = [
        action(f"HELLO {2 if 'HELLO' in source.missing else generated.protocol}"),
        action("DEBUG SET-ACTIVE-EXPIRE 0"),
        *(
            action(f"CONFIG SET {n} {v}")
            for n, v in generated.settings.items()
            if n != HLL_THRESHOLD
        ),
    ]
    for command in commands:
        keys = [each for each in command if each in generated.keys]
        if keys and rng.random() < expiry_share:
            expire: Command = b"PEXPIRE", rng.choice(keys), b"1"
            if command[0].startswith(b"H") and b"HPEXPIRE" in names:
                fields = command[2:] or (b"0", b"1")  # as in seed data
                expire = b"HPEXPIRE", *expire[1:], b"FIELDS", b"%d" % len(fields), *fields
            actions.append(Action((expire,)))
        if (bug := to_avoid(command, source.versions[0])) and bug.has_checkable_replies:
            source.commands += 1
            actions.append(Action((command,), time_ms=now_ms))
        else:
            actions += source.actions([(command,)], now_ms)
    return actions


class RoundPlan:
    """The batches of one round. Like its commands, its events are a random subset of all.

    Attributes:
        left: The number of batches that remain.
    """

    def __init__(
        self,
        source: Source,
        rng: random.Random,
        prefix: bytes,
        *,
        cluster: bool = False,
        scratch: bool = False,
        excluded: Iterable[str] = (),
    ) -> None:
        self._source, self._rng, self._scratch = source, rng, scratch
        databases = 1 if cluster else source.databases
        # Some rounds stay in another database, so that the stream carries no SELECT for a while.
        self._home = databases - 1 if rng.random() < (0.25 if scratch else 0.5) else 0
        scope = Scope(
            prefix=prefix,
            owned=True,
            databases=1 if self._home else databases,
            cluster=cluster,
            excluded=source.missing.union(source.avoided, excluded),
        )
        self._round = Round(source.grammar, rng, scope)
        self._large_key, self._volatile_key = prefix + b"large", prefix + b"volatile"
        self._actions = source.actions
        self.observe = self._round.observe
        self.left = rng.choice(BATCHES)
        self._size = rng.choice(BATCH_STEPS)
        self._events = [each for each in PAUSES if rng.random() < 0.3]
        if scratch and source.versions[0].startswith(("redis", "valkey")):
            self._events += [each for each, share in SCRATCH_EVENTS.items() if rng.random() < share]
        can_block = not self._home and source.missing.isdisjoint(("CLIENT", "MULTI", "EXEC"))
        self._blocked_clients = rng.choice((0, 0, 1, 3)) if can_block else 0
        self._expires_keys = rng.random() < 0.3 and not {"PEXPIRE", "PERSIST"} & scope.excluded
        self._has_long_ttls = rng.random() < 0.4 and "EXPIRE" not in scope.excluded
        self._has_begun = False

    @property
    def database(self) -> int:
        """The database that is selected after the latest batch."""
        return self._home or self._round.database

    def batch(self, now_ms: int) -> list[Action]:
        """Return the next batch, given the server's time."""
        rng, opening = self._rng, []
        if not self._has_begun:
            opening = [*self._configuration(), *self._actions(self._round.setup(now_ms), now_ms)]
        elif self._scratch and rng.random() < 0.1:
            opening = [RESTART]
        elif self._scratch and rng.random() < 0.03:
            opening = [LOCAL_WRITE]
        self._has_begun, self.left = True, self.left - 1
        batch = self._actions(self._round.steps(self._size, now_ms), now_ms)
        if self._expires_keys:
            batch = self._with_short_ttls(batch)
        if self._has_long_ttls:
            opening += [Action(((b"EXPIRE", key, b"100000"),)) for key in self._round.keys]
        if rng.random() < 0.05:
            value = (b"%d," % rng.randrange(10**5, 10**6)) * (rng.randint(*LARGE_VALUE_BYTES) // 7)
            batch.insert(rng.randint(0, len(batch)), Action(((b"SET", self._large_key, value),)))
        for event in self._events:
            batch.insert(rng.randint(0, len(batch)), event)
        for _ in range(self._blocked_clients):
            if (command := self._round.blocked(now_ms)) is not None:
                at = rng.randint(0, len(batch) // 2)
                batch[at:at] = self._actions([(command,)], now_ms, "blocked")
                # A pop blocks only if its keys are absent.
                keys = [each for each in command if each in self._round.keys]
                if keys and command[0].startswith(b"B") and rng.random() < 0.7:
                    batch.insert(at, Action(((b"DEL", *keys),)))
        if self._expires_keys and not self.left:
            batch.append(PAUSES[-1])
        avoided = self._source.avoided_events
        return [each for each in opening + batch if each not in avoided]

    def _with_short_ttls(self, batch: list[Action]) -> list[Action]:
        """Give keys a short TTL in the first half of a batch, and remove it in the second half.

        A copy that applies such a TTL on its own loses a key that the primary retains.
        """
        rng, first, second = self._rng, batch[: len(batch) // 2], batch[len(batch) // 2 :]
        for key in self._round.keys:
            if rng.random() < 0.5:
                expire = b"PEXPIRE", key, rng.choice(SHORT_TTLS_MS)
                first.insert(rng.randint(0, len(first)), Action((expire,)))
                second.insert(rng.randint(0, len(second)), Action(((b"PERSIST", key),)))
        # One TTL spans only the middle, so that neither other writes nor a slow server end it.
        key = self._volatile_key
        first += [Action(((b"SET", key, b"1"),)), Action(((b"PEXPIRE", key, SHORT_TTLS_MS[-1]),))]
        second.insert(0, Action(((b"PERSIST", key),)))
        takes_snapshot = self._scratch and not self.left and rng.random() < 0.7
        return [*first, REWRITE if takes_snapshot else PAUSES[0], *second]

    def reads(self, now_ms: int) -> list[Action]:
        return self._actions([(each,) for each in self._round.reads(READS, now_ms)], now_ms, "read")

    def deletions(self, outcome: ComparisonOutcome) -> list[Action]:
        """Return actions that delete the keys with known differences, which could spread."""
        keys = dict.fromkeys((d.db, d.key) for _, d in outcome.excused if d.db != FUNCTIONS_DB)
        back = (b"SELECT", b"%d" % self.database)
        return [
            Action(((b"SELECT", b"%d" % db), (b"DEL", key.encode("latin-1")), back))
            for db, key in keys
        ]

    def _configuration(self) -> Iterator[Action]:
        yield action(f"SELECT {self._home}")
        yield action(f"HELLO {self._round.protocol}")
        yield action(f"DEBUG SET-ACTIVE-EXPIRE {self._rng.randrange(2)}")
        # A replica with other thresholds executes the same commands on other encodings.
        settings: dict[Where, dict[str, str]] = {"primary": self._round.settings}
        if self._scratch:
            both = {name: self._rng.choice(v.split()) for name, v in SCRATCH_SETTINGS.items()}
            settings = {
                "primary": self._round.settings | both,
                "replica": choose_settings(self._rng) | both,
            }
        for where, values in settings.items():
            for name, value in values.items():
                if name != HLL_THRESHOLD:
                    yield Action(((b"CONFIG", b"SET", name.encode(), value.encode()),), where)
