"""Replies in the form that the model of commands compares, whatever a server leaves open.

What is left out here is never judged, so it is no more than what right servers may differ in: the
order of a set, texts of errors, a locale, counts that a restarted server has forgotten.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from harness.redis.resp import Error
from targets.engine.history_encoding import MAX_INLINE_CHARS, shortened
from targets.engine.introspection.syntax import UNORDERED

FIELDS_SLACK_MS: Final = 60_000  # of the deadlines of fields, which are far away
# Commands whose replies count time, by how many milliseconds the counted unit has.
COUNTING: Final = {
    "TTL": 1000, "PTTL": 1, "EXPIRETIME": 1000, "PEXPIRETIME": 1,
    "HTTL": 1000, "HPTTL": 1, "HEXPIRETIME": 1000, "HPEXPIRETIME": 1,
}  # fmt: skip
_PAIRS: Final = ("HGETALL",)
SEARCHES: Final = ("GEOSEARCH", "GEORADIUS", "GEORADIUS_RO", "GEORADIUSBYMEMBER",
                    "GEORADIUSBYMEMBER_RO")  # fmt: skip
# Of a group: XREADGROUP reaches the log and replicas only with the entries that it delivers. So
# servers that restarted or were promoted have forgotten how many were read, and idle consumers.
_FORGOTTEN: Final = ("entries-read", "lag", "consumers")
RANKS: Final = frozenset({"LPOS", "ZRANK", "ZREVRANK"})  # whose 0 is the first place
_NOTHING: Final = frozenset({None, 0, -1, -2, "", "0", "none", "matches", "len"})


def reply_of(words: Sequence[Any], reply: Any) -> Any:
    """Return a reply in the form that the model compares: bytes as text, lists as tuples, sorted if
    the server's order is unspecified, and errors as their code, since texts differ by version."""
    made = _made(reply)
    name = words[0].upper()
    if name == "XGROUP" and str(words[1]).upper() == "CREATECONSUMER" and made in (0, 1):
        return 1  # whether there was none: see `_FORGOTTEN`
    if not isinstance(made, tuple) or is_error(made):
        return made
    if name == "XINFO" and str(words[1]).upper() == "GROUPS":
        return tuple(map(_without_forgotten, made))
    if name in SEARCHES and not {"ASC", "DESC"} & capitals(words):
        return tuple(sorted(made, key=repr))
    if name.startswith("SORT") and "ALPHA" in words and not "".join(made).isalnum():
        return tuple(sorted(made))  # strcoll ends at a NUL, and follows the locale
    if name not in UNORDERED:
        return made
    if name in _PAIRS:
        pairs = sorted(zip(made[::2], made[1::2], strict=True))
        return tuple(word for pair in pairs for word in pair)
    return tuple(sorted(made))


def _without_forgotten(group: Sequence[Any]) -> Any:
    pairs = zip(group[::2], group[1::2], strict=True)
    return tuple(each for name, value in pairs if name not in _FORGOTTEN for each in (name, value))


def as_today(words: Sequence[Any], seen: Any) -> Any:
    """Return a reply in a history, which may be that of an earlier release, in today's form."""
    try:
        return reply_of(words, seen)
    except (TypeError, ValueError):  # it is of another shape than the command's
        return seen


def agrees(name: str, expected: Any, seen: Any, slack_ms: int) -> bool:
    """Return whether a reply is the expected one; a count of time may be lower by the slack."""
    if name not in COUNTING:
        return bool(expected == seen)
    if name.startswith("H"):
        slack_ms += FIELDS_SLACK_MS
        if isinstance(expected, tuple) and isinstance(seen, tuple) and len(expected) == len(seen):
            return all(
                counts_time(name, *pair, slack_ms) for pair in zip(expected, seen, strict=True)
            )
    return counts_time(name, expected, seen, slack_ms)


def in_any_order(expected: Any, seen: Any) -> bool:
    """Compare the results of a geographic search, in which ties have no specified order."""
    if isinstance(expected, tuple) and isinstance(seen, tuple):
        return sorted(expected, key=repr) == sorted(seen, key=repr)
    return bool(expected == seen)


def counts_time(name: str, expected: Any, seen: Any, slack_ms: int) -> bool:
    """Return whether one TTL or expiry time is the expected one, or lower by the slack."""
    both = type(expected) is int and type(seen) is int
    if not both or expected < 0 or seen < 0:
        return bool(expected == seen)
    more = FIELDS_SLACK_MS if name.startswith("H") else 0
    unit = COUNTING[name]
    return bool(expected - slack_ms // unit - 1 <= seen <= expected + more // unit + 1)


def kind_of(reply: Any) -> Any:
    """Return the kind of a reply: its type, or the code of an error."""
    return reply if is_error(reply) else type(reply)


def is_error(made: Any) -> bool:
    return (
        isinstance(made, tuple | list)
        and len(made) == 1
        and isinstance(made[0], tuple | list)
        and len(made[0]) == 2
        and made[0][0] == "error"
    )


def is_shortened(text: str) -> bool:
    """Return whether a text in a reply is the beginning of a longer one: see `shortened`."""
    return "…" in text  # elsewhere each character is a byte


def says_nothing(seen: Any) -> bool:
    if isinstance(seen, tuple | list):
        return all(map(says_nothing, seen))
    return seen in _NOTHING


def without_minus_zero(made: Any) -> Any:
    if isinstance(made, tuple):
        return tuple(map(without_minus_zero, made))
    return "0" if made == "-0" else made


def _made(reply: Any) -> Any:
    if isinstance(reply, dict):
        return (("error", reply["error"]),)
    if isinstance(reply, bytes):
        return shortened(reply.decode("latin-1"))
    if isinstance(reply, str):
        return shortened(reply)
    if isinstance(reply, Error):
        return (("error", reply.code),)
    if isinstance(reply, list | tuple):  # mostly of bytes, and perhaps of thousands
        return tuple(
            [
                each.decode("latin-1")
                if type(each) is bytes and len(each) <= MAX_INLINE_CHARS and each[-1:] != b")"
                else _made(each)
                for each in reply
            ]
        )
    return reply


def capitals(words: Sequence[Any]) -> set[str]:
    return {word.upper() for word in words if type(word) is str}
