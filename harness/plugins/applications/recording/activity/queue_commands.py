"""Extracts keys and payloads from the commands on queues, and from their decoded replies."""

import hashlib
import re
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, lru_cache
from typing import Any, Final

import msgspec

from harness.plugins.applications.recording.activity.queues import Call, name_text
from harness.redis.command_table import BLOCKING_POPS, COMMANDS, timeout_position
from harness.redis.resp import Command

Receipt = Callable[[], None]  # records the effect of delivering a reply


def names(text: str) -> frozenset[bytes]:
    return frozenset(text.encode().split())


MOVES: Final = names("BLMOVE BRPOPLPUSH LMOVE RPOPLPUSH")
ONE_KEY_POPS: Final = names("LPOP RPOP ZPOPMAX ZPOPMIN") | MOVES
POPS: Final = ONE_KEY_POPS.union(names("LMPOP ZMPOP"), map(str.encode, BLOCKING_POPS))
STREAM_READS: Final = names("XREAD XREADGROUP")
READS: Final = names("LINDEX LRANGE XRANGE XREVRANGE ZRANGE ZRANGEBYSCORE ZREVRANGEBYSCORE")
_PAIR_READS: Final = names("HGETALL HSCAN ZSCAN")
_MEMBER_READS: Final = READS | STREAM_READS | names("HKEYS SDIFF SMEMBERS SPOP SRANDMEMBER SSCAN")
_STREAM_ID: Final = re.compile(rb"\d{1,20}-\d{1,20}")
ZADD_OPTIONS: Final = names("CH GT INCR LT NX XX")


class Script(msgspec.Struct, dict=True):
    """A traced script. MONITOR shows its commands, but only the script's own reply is known.

    Attributes:
        taken: The payloads that the script is known to have taken for its client.
        ranked: By key, the payloads of the reply that further pops may have taken, the best last.
        sources: The keys from which the script has popped or removed items.
    """

    name: str
    commands: Sequence[Command]
    reply: Any
    is_answered: bool
    taken: set[bytes] = set()
    ranked: dict[bytes, list[bytes]] = {}
    sources: set[bytes] = set()

    @cached_property
    def popped_keys(self) -> set[bytes]:
        return {
            words[at]
            for words in self.commands
            if (name := words[0].upper()) in POPS
            for at in ((1,) if name in ONE_KEY_POPS else COMMANDS.find(words).key_positions(words))
        }


class Step(msgspec.Struct):
    """An executed command. `reply` is decoded, and is None if the command is part of a script."""

    name: bytes
    words: Command
    reply: Any
    call: Call
    receipts: list[Receipt]
    script: Script | None = None


def strings(reply: Any) -> Iterator[bytes]:
    """Yield the strings of a reply, at any depth."""
    pending = [reply]
    while pending:
        if type(part := pending.pop()) is list:
            pending += reversed(part)
        elif type(part) is bytes:
            yield part


@lru_cache(maxsize=256)
def script_name(command: bytes, script: bytes) -> str:
    """Return a script's SHA-1, or a function's name."""
    if command.startswith(b"FCALL"):
        return name_text(script)
    return name_text(script).lower() if b"SHA" in command else hashlib.sha1(script).hexdigest()


def pop_count(words: Command) -> int:
    """Return how many items a command of `POPS` takes at most."""
    is_counted = len(words) > 2 and (
        words[0].upper() in ONE_KEY_POPS - MOVES or words[-2].upper() == b"COUNT"
    )
    return min(int(words[-1]), 1 << 62) if is_counted and words[-1].isdigit() else 1


def leaves_pending(words: Command) -> bool:
    """Return whether a group's read or claim keeps its entries pending until XACK."""
    return b"NOACK" not in map(bytes.upper, words[4:])


def payloads_popped(step: Step) -> tuple[bytes, Sequence[bytes]]:
    """Return the key from which a command of `POPS` took items, and their payloads."""
    if type(step.reply) is bytes:
        return step.words[1], (step.reply,)
    parts = list(strings(step.reply))
    key = parts.pop(0) if parts and step.name not in ONE_KEY_POPS else step.words[1]
    return key, parts[::2] if b"Z" in step.name else parts


def payloads_read(name: bytes, words: Command, reply: Any) -> Sequence[bytes]:
    """Return the payloads in the reply to a command of `READS`."""
    if name.startswith(b"X"):
        return [entry[0] for entry in reply]
    parts = list(strings(reply))
    return parts[::2] if b"WITHSCORES" in map(bytes.upper, words[4:]) else parts


def entry_ids(reply: Any) -> Iterator[bytes]:
    """Yield the ids of the stream entries that a script's reply contains at any depth."""
    pending = [reply]
    while pending:
        match pending.pop():
            case [bytes(text), [bytes(), *_]] if _STREAM_ID.fullmatch(text):
                yield text
            case list(parts):
                pending += reversed(parts)


def stream_id(text: bytes) -> tuple[int, ...]:
    """Return the id of a stream entry in a form that sorts in the order of the stream."""
    return tuple(map(int, bytes.split(text, b"-")))  # another type of reply raises TypeError


def last_delivered_ids(reply: Any) -> dict[bytes, tuple[int, ...]]:
    """Return the position of each group in the reply to XINFO GROUPS."""
    groups = (dict(zip(fields[::2], fields[1::2], strict=True)) for fields in reply)
    return {group[b"name"]: stream_id(group[b"last-delivered-id"]) for group in groups}


def members(step: Step) -> tuple[bytes, set[bytes]]:
    """Return the key that a command read, and the members of a collection in its reply.

    Scores, cursors, and the values of strings and hashes are not members.
    """
    name, key, reply = step.name, b"".join(step.words[1:2]), step.reply
    if name in POPS and step.words[1:]:
        key, payloads = payloads_popped(step)
        return key, set(payloads)
    parts = list(strings(reply))[name.endswith(b"SCAN") :]
    if name in _PAIR_READS or b"WITHSCORES" in map(bytes.upper, step.words[4:]):
        return key, set(parts[::2])
    return key, set(parts if name in _MEMBER_READS else ())


def removed_by(read: Step, removal: Step) -> Sequence[bytes] | None:
    """Return the payloads of a read that a removal of the same range takes; otherwise None."""
    payloads = payloads_read(read.name, read.words, read.reply)
    if removal.name == b"LTRIM":
        start, stop = map(int, removal.words[2:])
        if start == 0:
            return payloads[::-1][: -stop - 1]
        return payloads[:start] if stop == -1 else payloads
    is_same_range = removal.name.startswith(b"ZREMRANGE") and removal.words[2:4] == read.words[2:4]
    return payloads if is_same_range or removal.name in (b"DEL", b"UNLINK") else None


def may_store(words: Command) -> bool:
    """Return whether a command of a script may keep an item that the script has taken."""
    name = words[0].upper()
    is_harmless = name in POPS - MOVES or b"INCR" in name or b"DECR" in name
    return not is_harmless and COMMANDS.find(words).may_write


def timeout_ns(name: bytes, words: Command) -> int:
    """Return the timeout of a blocking command, or 0 if it has none or does not block."""
    if (at := timeout_position(words)) is None:
        return 0
    try:
        seconds = float(words[at]) / (1 if name.decode() in BLOCKING_POPS else 1000)
        return max(0, min(int(seconds * 1e9), 1 << 62))
    except ValueError, OverflowError:
        return 0
