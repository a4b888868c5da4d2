"""Checks that other clients learn of each change to a key, without predicting the change.

The state of the key before and after a command shows whether the command changed it. If it did, a
WATCH on the key must abort, a tracking client must receive an invalidation, and a subscriber must
receive a keyspace notification. A blocked client must be served once its command would succeed.
"""

import re
import zlib
from collections.abc import Iterator, Sequence
from itertools import groupby, takewhile
from typing import Any, Final, NamedTuple

from harness.history.event_types.mismatches import Mismatch
from harness.plugins.fuzzers.differential.actions import CONTROL, Action, commands_of, name_of
from harness.plugins.fuzzers.differential.comparisons import ComparisonOutcome
from harness.plugins.fuzzers.differential.connection import Pipeline, Rejected
from harness.plugins.fuzzers.differential.generation import inner_commands
from harness.plugins.fuzzers.differential.node import Node
from harness.redis import known_bugs
from harness.redis.client.replies import pairs_to_dict
from harness.redis.client.support import NotSent
from harness.redis.command_table import DATABASE_WRITES
from harness.redis.known_bugs import KnownBug
from harness.redis.probes.state import FIELD_EXPIRY, StateDifference
from harness.redis.probes.state_reader import as_text
from harness.redis.probes.streams import parse_stream_info
from harness.redis.resp import Command
from harness.redis.version import Version

SEPARATOR: Final = b"harness:separator"  # a channel that delimits the messages of one command
INVALIDATIONS: Final = b"__redis__:invalidate"
_DATABASE_WIDE: Final = frozenset(map(str.encode, DATABASE_WRITES))
_STORE: Final = re.compile(rb"(Z[A-Z]+|GEOSEARCH)?STORE(DIST)?")
# PFCOUNT changes only a cache within the value, and PFDEBUG only its encoding.
_EXEMPT: Final = CONTROL | {b"PFCOUNT", b"PFDEBUG"}
_SIGNALS: Final = ("WATCH abort", "invalidation", "keyspace notification")
# The signals that each known bug suppresses.
SUPPRESSED: Final = {
    known_bugs.XGROUP_MISSES_WATCHERS: _SIGNALS[:2],
    known_bugs.XSETID_MISSES_WATCHERS: _SIGNALS[:2],
    known_bugs.DELIVERY_MISSES_WATCHERS: _SIGNALS,
    known_bugs.XCFGSET_MISSES_WATCHERS: _SIGNALS,
    known_bugs.IDMP_MISSES_WATCHERS: _SIGNALS,
    known_bugs.SILENT_VECTOR_SET: _SIGNALS[2:],
    known_bugs.EXPIRED_FIELD_MISSES_WATCHERS: _SIGNALS,
    known_bugs.BITFIELD_OVERFLOW_FAIL: _SIGNALS,
}
# Returns a `_Metadata`. Unlike `StateReader`, a script needs no round trip to learn the key's type.
_READ_METADATA: Final = """
local key, details = KEYS[1], {}
local kind = redis.call('TYPE', key).ok
if kind == 'stream' then details = redis.call('XINFO', 'STREAM', key, 'FULL', 'COUNT', 0) end
for _, field in ipairs(kind == 'hash' and redis.call('HKEYS', key) or {}) do
  local ms = redis.pcall('HPEXPIRETIME', key, 'FIELDS', 1, field)[1]
  if not ms then break end
  if ms ~= -1 then table.insert(details, field) table.insert(details, ms) end
end
local ttl, now = redis.call('PTTL', key), redis.call('TIME')
return {kind, details, ttl, now[1] * 1000 + now[2] / 1000}"""
_NO_DIGEST: Final = [b"0" * 40]  # of an absent key
_TTL_TOLERANCE_MS: Final = 60_000  # far longer than a server may take for a reply


class _Metadata(NamedTuple):
    """The state that a key's digest omits. `details` has a stream's state or the field TTLs."""

    type: bytes
    details: list[Any]
    ttl_ms: int
    now_ms: int


class _Probe(NamedTuple):
    """A command, the key that is watched meanwhile, and the databases of both."""

    command: Command
    command_db: int
    key: bytes
    db: int

    def pipeline(self) -> list[Sequence[Any]]:
        key, separator = self.key, ("PUBLISH", SEPARATOR, "")
        there, back = ("SELECT", self.db), ("SELECT", self.command_db)
        reads = (
            ("EVAL", _READ_METADATA, 1, key),
            ("PEXPIRETIME", key),
            ("DEBUG", "DIGEST-VALUE", key),
        )
        # EXISTS deletes an expired key, and makes the server track the key.
        return [
            separator,
            there,
            ("WATCH", key),
            ("EXISTS", key),
            *reads,
            back,
            self.command,
            there,
            *reversed(reads),
            back,
            ("MULTI",),
            ("EXEC",),
            separator,
        ]

    @staticmethod
    def parse(replies: Sequence[Any]) -> tuple[set[str], bool]:
        """Return the aspects of the key that changed, and whether EXEC aborted."""
        return _changes(replies[4:7], replies[12:9:-1]), replies[-2] is None


def _changes(before: Sequence[Any], after: Sequence[Any]) -> set[str]:
    """Return the aspects that differ between two readings of metadata, expiry time and digest."""
    if isinstance(before[0], NotSent):  # without EVAL, only the digest and the expiry are visible
        before, after = ([[b"", [], 0, 0], *each[1:]] for each in (before, after))
    for reply in before[0], after[0]:
        if not isinstance(reply, list):
            raise Rejected(f"the state of a watched key could not be read: {reply}")
    old, new = _Metadata(*before[0]), _Metadata(*after[0])
    if old.type == b"hash" and any(ms <= new.now_ms for ms in old.details[1::2]):
        return {"expired field"} if old.details != new.details else set()
    if old.type != new.type or (before[2] != after[2] and _NO_DIGEST in (before[2], after[2])):
        return {"existence"}
    differs = {
        "value": before[2] != after[2],
        # Redis 6 lacks PEXPIRETIME.
        "expiry": str(before[1]) != str(after[1])
        or abs(old.ttl_ms - new.ttl_ms) > _TTL_TOLERANCE_MS,
        FIELD_EXPIRY: old.type == b"hash"
        and pairs_to_dict(old.details) != pairs_to_dict(new.details),
    }
    if old.type == b"stream" and old.details != new.details and not differs["value"]:
        one, other = (parse_stream_info(_decoded(each.details)).metadata for each in (old, new))
        differs |= {aspect: one.get(aspect) != other.get(aspect) for aspect in one | other}
    return {aspect for aspect, has_changed in differs.items() if has_changed}


def _decoded(reply: Any) -> Any:
    return list(map(_decoded, reply)) if isinstance(reply, list) else as_text(reply)


async def missed_signals(
    node: Node, actions: Sequence[Action], prefix: bytes, version: str
) -> tuple[ComparisonOutcome, int]:
    """Execute actions; return the missing signals and wake-ups, and the number of changes."""
    outcome, changes, done = ComparisonOutcome(), 0, 0
    writer, subscriber = node.writer.another(), node.writer.another()
    try:
        await _subscribe(writer, subscriber)
        for where, group in groupby(_with_probes(actions, prefix), lambda pair: pair[0].where):
            steps = list(group)
            done += len(steps)
            if where == "blocked":
                await node.execute([each for each, _ in steps], None)
            elif where == "quiet":
                await check_blocked(node, actions[: done - len(steps) + 1], version, outcome)
            elif where == "primary":
                for probe, replies in await _execute(writer, steps):
                    await _messages(subscriber)
                    recipients = await _messages(subscriber)
                    aspects, aborted = probe.parse(replies)
                    # A flush or a swap sends no message for each key.
                    told = [probe.key in keys or _is_wide(probe.command) for keys in recipients]
                    if aspects:
                        changes += 1
                        _check_signals(probe, aspects, [aborted, *told], version, outcome)
        await node.unblock()
        return outcome, changes
    finally:
        writer.close()
        subscriber.close()


async def _execute(
    writer: Pipeline, steps: Sequence[tuple[Action, _Probe | None]]
) -> list[tuple[_Probe, list[Any]]]:
    """Send actions in few pipelines, and return the replies of each probe."""
    commands: list[Sequence[Any]] = []
    spans = []
    for each, probe in steps:
        commands += [c for c in each.commands[: -1 if probe else None] if c[0] != b"HELLO"]
        if probe:
            start = len(commands)
            commands += probe.pipeline()
            spans.append((probe, slice(start, len(commands))))
    replies = await writer.counted_calls(*commands)
    return [(probe, replies[span]) for probe, span in spans]


def _check_signals(
    probe: _Probe,
    aspects: set[str],
    arrived: Sequence[bool],
    version: str,
    outcome: ComparisonOutcome,
) -> None:
    """Report the first missing signal, unless known bugs explain each aspect of the change."""
    key, excuses = probe.key.decode("latin-1"), {}
    for signal in (s for s, has_arrived in zip(_SIGNALS, arrived, strict=True) if not has_arrived):
        sent = [tuple(map(as_text, c)) for c in inner_commands(probe.command)]
        bugs = [
            bug
            for bug, signals in SUPPRESSED.items()
            if signal in signals and _may_have(version, bug)
            if not bug.commands or any(map(bug.is_triggered_by, sent))
        ]
        for aspect in sorted(aspects):
            bug = next((b for b in bugs if aspect in b.aspects or not b.aspects), None)
            if bug is None:
                outcome.mismatches.append(
                    Mismatch(
                        comparison="signals", db=probe.db, key=key, aspect=signal, actual=aspect
                    )
                )
                return
            excuses[bug.label] = StateDifference(probe.db, key, "", aspect, None, None)
    outcome.excused += excuses.items()


def _may_have(version: str, bug: KnownBug) -> bool:
    """A server without a version may have any bug. `Source.count` then makes the check unknown."""
    return not version or bug.excuses(Version.parse(version))


def _is_wide(command: Command) -> bool:
    return any(each[0] in _DATABASE_WIDE for each in inner_commands(command))


def _with_probes(
    actions: Sequence[Action], prefix: bytes
) -> Iterator[tuple[Action, _Probe | None]]:
    """Choose a key to watch during the last command of each action, as a replay would again."""
    db, keys, destinations = 0, list[bytes](), list[bytes]()
    for each in actions:
        for command in each.commands:
            db = int(command[1]) if command[0] == b"SELECT" else db
            keys = [argument for argument in command if argument.startswith(prefix)] or keys
        if each.where != "primary":
            is_move = each.commands and each.commands[0][0] in (b"BLMOVE", b"BRPOPLPUSH")
            destinations = keys[1:] if is_move else []  # which a served client writes
            yield each, None
            continue
        command = each.commands[-1]
        names = {inner[0] for inner in inner_commands(command)}
        databases = [db]
        if names & {b"MOVE", b"COPY", b"SWAPDB"}:
            databases += [int(a) for a in command if len(a) == 1 and a.isdigit()]
        written = keys[:1] * 2 + keys[-1:] + destinations  # sources come between these keys
        places = [(key, number) for key in written for number in databases]
        # Keys and fields expire during a pause.
        if places and (names.isdisjoint(_EXEMPT) or command[1:2] == (b"SLEEP",)):
            yield each, _Probe(command, db, *places[zlib.crc32(b"".join(keys)) % len(places)])
        else:
            yield each, None


async def _subscribe(writer: Pipeline, subscriber: Pipeline) -> None:
    client, *replies = await subscriber.calls(
        ("CLIENT", "ID"),
        ("CONFIG", "SET", "notify-keyspace-events", "KA"),
        ("SUBSCRIBE", SEPARATOR),
        ("SUBSCRIBE", INVALIDATIONS),
        ("PSUBSCRIBE", "__keyspace@*"),
    )
    # Try the commands of a probe, or an unavailable command would look like a missing signal.
    replies += await writer.calls(
        ("CLIENT", "TRACKING", "ON", "REDIRECT", str(client)),
        ("DEBUG", "DIGEST-VALUE", "absent"),
        ("PUBLISH", "absent", ""),
        ("EXISTS", "absent"),
        ("WATCH", "absent"),
        ("MULTI",),
        ("EXEC",),
    )
    if not isinstance(read := await writer.call("EVAL", _READ_METADATA, 1, "absent"), NotSent):
        replies.append(read)
    for reply in replies:
        if isinstance(reply, Exception):
            raise Rejected(str(reply))


async def _messages(subscriber: Pipeline) -> tuple[set[bytes], set[bytes]]:
    """Return the keys that were invalidated and notified before the next separator."""
    invalidated, notified = set[bytes](), set[bytes]()
    while (message := (await subscriber.receive(1))[0])[1] != SEPARATOR:
        if message[1] == INVALIDATIONS:
            invalidated.update(message[2] or ())
        else:
            notified.add(message[2].partition(b"__:")[2])
    return invalidated, notified


async def check_blocked(
    node: Node, actions: Sequence[Action], version: str, outcome: ComparisonOutcome
) -> None:
    """Unblock all clients, and report the first whose command returns when it is sent again.

    Args:
        actions: The actions so far, which end with the quiet point of the current batch.
    """
    batch = list(takewhile(lambda each: each.where != "quiet", reversed(actions[:-1])))
    if any(each.where == "blocked" and each.commands[0][0] == b"XREADGROUP" for each in batch):
        await node.increase("expired_keys")
    for command in await node.unblock():
        *_, replies = await node.admin.calls(("MULTI",), command, ("EXEC",))
        reply = replies[0] if isinstance(replies, list) else None
        fails = isinstance(reply, Exception)
        if reply is None or (fails and command[0] != b"XREADGROUP"):
            continue  # the other commands keep waiting on a key of the wrong type
        if fails and await node.increase("expired_keys"):
            return  # the stream may have expired after the client was unblocked
        arrival = max((at for at, each in enumerate(batch) if command in each.commands), default=0)
        bugs = _wakeup_bugs(command, commands_of(reversed(batch[:arrival])), fails=fails)
        if bug := next((each for each in bugs if _may_have(version, each)), None):
            outcome.excused.append((bug.label, StateDifference(0, "", "", "blocked", None, None)))
        else:
            actual = f"{reply!r:.200}"
            outcome.mismatches.append(
                Mismatch(comparison="blocked", aspect="not served", actual=actual)
            )
        return  # the command may have written a key of the other clients


def _wakeup_bugs(blocked: Command, later: Sequence[Command], *, fails: bool) -> Iterator[KnownBug]:
    """Yield the known bugs that can leave a client blocked after the `later` commands."""
    if fails:
        yield known_bugs.DELETED_STREAM_WAKES_NOBODY
    elif b"STREAMS" in blocked:
        rest = blocked[blocked.index(b"STREAMS") + 1 :]
        keys = rest[: len(rest) // 2]
        if len(set(keys)) < len(keys):
            yield known_bugs.REPEATED_STREAM
        rewinds = (c for c in later if name_of(c) == "XGROUP SETID" and c[-1] != b"$")
        if blocked[0] == b"XREADGROUP" and any(key in c for c in rewinds for key in keys):
            yield known_bugs.REWIND_WAKES_NOBODY
    else:
        for key in (each for each in blocked if each != each.upper()):  # not options or numbers
            # The first command may create a value of another type.
            overwrites = [c for c in later if key in c or _is_wide(c)][1:]
            if any(_STORE.fullmatch(argument) for c in overwrites for argument in c):
                yield known_bugs.OVERWRITE_WAKES_NOBODY
