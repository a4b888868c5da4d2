"""The differences between a server and its copies that released versions are known to have.

A known bug explains a difference only in the affected versions, only in the parts of a key that it
affects and, if the commands are known, only after the responsible command.
"""

import functools
import re
from collections.abc import Callable, Mapping, Sequence, Set
from typing import Any, Final

from msgspec.structs import replace

from harness.redis import known_bugs
from harness.redis.known_bugs import KNOWN_BUGS, RELATIVE_TTL, Comparison, KnownBug
from harness.redis.probes.state import Part, StateDifference
from harness.redis.probes.state_reader import as_text
from harness.redis.version import Version

Commands = Sequence[Sequence[Any]]
# Any earlier rewrite, with or without a preamble, may have written the start of an AOF.
AOF_PATHS: Final[tuple[Comparison, ...]] = ("aof", "rdb", "aof-rewrite")
# These follow from the design of Redis 6, so no choice of commands avoids them.
VERSION_LIMITS: Final = (RELATIVE_TTL, known_bugs.ESTIMATED_COUNTERS)


def _explains(
    bug: KnownBug, difference: StateDifference, part: Part, sent: Set[Part] | None
) -> bool:
    if bug in _SHAPES and not _SHAPES[bug](difference, part):
        return False
    if not bug.commands or sent is None:
        return True
    # The command may name another key, because RENAME and COPY carry a difference along.
    part = upper_case(part)
    return any(bug.is_triggered_by(each, part) for each in sent)


def _stream_id(id: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", id)))


@functools.lru_cache(maxsize=1024)
def command_name(argument: str | bytes) -> str:
    return as_text(argument).upper()


def upper_case(arguments: Sequence[Any]) -> Part:
    return tuple(as_text(each).upper() for each in arguments)


# --- shapes


def _expires_later(difference: StateDifference, _: Part) -> bool:
    one, other = (s.deadline_ms if s else None for s in (difference.original, difference.copy))
    return one is not None and other is not None and other > one


def _owns_no_entry(difference: StateDifference, consumer: Part) -> bool:
    return not any(
        owner and (group, owner) == consumer  # XNACK leaves entries without an owner
        for state in filter(None, (difference.original, difference.copy))
        for (group, _), owner in state.metadata["pending"].items()
    )


def _counts_too_many(difference: StateDifference, group: Part) -> bool:
    """Test whether a group's read and undelivered entries exceed all entries ever added."""
    for state in filter(None, (difference.original, difference.copy)):
        last = _stream_id(state.metadata["last-delivered-id"][group])
        undelivered = sum(_stream_id(id) > last for id, _ in state.value)
        read = state.metadata["entries-read"][group] or 0
        if read + undelivered > state.metadata["entries-added"][()]:
            return True
    return False


def _ends_before_deleted_id(difference: StateDifference, _: Part) -> bool:
    assert difference.original is not None
    ids = difference.original.metadata
    deleted = ids.get("max-deleted-entry-id", {}).get((), "0-0")
    return _stream_id(ids["last-generated-id"][()]) < _stream_id(deleted)


def _lost_with_deleted_entries(difference: StateDifference, part: Part) -> bool:
    """Test for a pending entry that is not in the stream, or a consumer with only such entries."""
    assert difference.original is not None
    assert difference.copy is not None
    ids = {
        id
        for (group, id), owner in difference.original.metadata["pending"].items()
        if part == (group, id if difference.aspect == "pending" else owner)
    }
    is_lost = part not in difference.copy.metadata[difference.aspect]
    return is_lost and bool(ids) and ids.isdisjoint(id for id, _ in difference.original.value)


# Each function tests whether a part of a key differs in the way that the bug causes.
_SHAPES: Final[Mapping[KnownBug, Callable[[StateDifference, Part], bool]]] = {
    known_bugs.RELATIVE_TTL: _expires_later,
    known_bugs.NOACK_CONSUMER: _owns_no_entry,
    known_bugs.EMPTY_READ_CONSUMER: _owns_no_entry,
    known_bugs.EMPTY_CLAIM_CONSUMER: _owns_no_entry,
    known_bugs.CAPPED_ENTRIES_READ: _counts_too_many,
    known_bugs.DELETED_PENDING_ENTRY: _lost_with_deleted_entries,
    known_bugs.XDELEX_DELETED_ENTRY: lambda d, entry: _lost_with_deleted_entries(
        replace(d, original=d.copy, copy=d.original), entry
    ),
    known_bugs.XSETID_BELOW_DELETED_ID: _ends_before_deleted_id,
}


@functools.cache
def known_in(version: str) -> list[KnownBug]:
    bugs = [known for known in KNOWN_BUGS if set(known.comparisons) - {"model"}]
    if not version:  # INFO is not permitted; late expiry is too harmful to excuse on suspicion
        # Avoiding whole commands for the sake of Kvrocks would leave too much untested.
        return [k for k in bugs if k is not RELATIVE_TTL and "kvrocks" not in k.versions]
    return [known for known in bugs if known.affects(Version.parse(version))]


def excuse(
    difference: StateDifference, version: str, comparison: Comparison, commands: Commands | None
) -> KnownBug | None:
    """Return an entry that explains a difference, provided that all its parts are explained.

    Args:
        version: The result of `StateReader.version`. An unknown version may have any entry, so
            the difference proves nothing, and the check must be unknown: see `why_unverified`.
        commands: The commands sent since the states were equal, or None if they are unknown.
    """
    candidates = [
        known
        for known in known_in(version)
        if comparison in known.comparisons and difference.aspect in known.aspects
    ]
    names = {name for known in candidates for name in known.commands}
    sent = (
        None
        if commands is None
        else {upper_case(c) for c in commands if command_name(c[0]) in names}
    )
    found = None
    for part in difference.parts:
        found = next((k for k in candidates if _explains(k, difference, part, sent)), None)
        if found is None:
            break
    return found


def why_unverified(label: str) -> str:
    """Return the reason for an unknown verdict if a server without a version needs an excuse."""
    return (
        f"a difference resembles the known bug {label}, but it cannot be excused because the "
        "server's version is unknown; let INFO server report the version"
    )
