"""Normalizes replies for comparison with the model.

Anything removed here is never checked, so only details that vary between correct servers are
removed: set order, error messages, locale, and counters that a restart resets.
"""

import re
from collections.abc import Sequence
from typing import Any, Final

from harness.redis.resp import Error
from targets.engine.history_encoding import MAX_INLINE_CHARS, shorten_reply_string
from targets.engine.introspection.syntax import UNORDERED

# tolerance for the expiry times of hash fields, which lie far in the future
FIELDS_SLACK_MS: Final = 60_000
# Commands that return a TTL or an expiry time, with the unit in milliseconds.
TTL_REPLY_UNITS_MS: Final = {
    "TTL": 1000,
    "PTTL": 1,
    "EXPIRETIME": 1000,
    "PEXPIRETIME": 1,
    "HTTL": 1000,
    "HPTTL": 1,
    "HEXPIRETIME": 1000,
    "HPEXPIRETIME": 1,
}
_PAIR_REPLY_COMMANDS: Final = ("HGETALL",)
GEO_SEARCH_COMMANDS: Final = (
    "GEOSEARCH",
    "GEORADIUS",
    "GEORADIUS_RO",
    "GEORADIUSBYMEMBER",
    "GEORADIUSBYMEMBER_RO",
)
# Fields of XINFO GROUPS that are not compared. XREADGROUP reaches the log and replicas only with
# the entries that it delivers. So a server that restarted or was promoted may have lost the count
# of entries read, and idle consumers.
_UNREPLICATED_FIELDS: Final = ("entries-read", "lag", "consumers")
# for these commands, 0 is a position and not "nothing"
RANKS: Final = frozenset({"LPOS", "ZRANK", "ZREVRANK"})
_LONG_DOUBLE_TEXT: Final = re.compile(r"-?(?=[0-9.]{17})[0-9]+(\.[0-9]+)?(e[-+][0-9]+)?")
_EMPTY_REPLY_VALUES: Final = frozenset({None, 0, -1, -2, "", "0", "none", "matches", "len"})


def reply_of(args: Sequence[Any], reply: Any) -> Any:
    """Normalize a reply to the form that the model compares.

    Bytes become text, and lists become tuples, which are sorted if the server's order is
    unspecified. An error is reduced to its code, since messages differ between versions.
    """
    normalized = _to_history_form(reply)
    name = args[0].upper()
    if name == "XGROUP" and str(args[1]).upper() == "CREATECONSUMER" and normalized in (0, 1):
        return 1  # a restart or failover may drop idle consumers, so 0 and 1 are both correct
    if not isinstance(normalized, tuple) or is_error(normalized):
        return normalized
    if name == "XINFO" and str(args[1]).upper() == "GROUPS":
        return tuple(map(_without_unreplicated_fields, normalized))
    if name in GEO_SEARCH_COMMANDS and not {"ASC", "DESC"} & uppercase_args(args):
        return tuple(sorted(normalized, key=repr))
    if name.startswith("SORT") and "ALPHA" in args and not "".join(normalized).isalnum():
        return tuple(sorted(normalized))  # strcoll ends at a NUL, and follows the locale
    if name not in UNORDERED:
        return normalized
    if name in _PAIR_REPLY_COMMANDS:
        pairs = sorted(zip(normalized[::2], normalized[1::2], strict=True))
        return tuple(word for pair in pairs for word in pair)
    return tuple(sorted(normalized))


def _without_unreplicated_fields(group: Sequence[Any]) -> Any:
    pairs = zip(group[::2], group[1::2], strict=True)
    return tuple(
        each for name, value in pairs if name not in _UNREPLICATED_FIELDS for each in (name, value)
    )


def renormalize_reply(args: Sequence[Any], observed: Any) -> Any:
    """Normalize a stored reply again, because an earlier release may have written the history."""
    try:
        return reply_of(args, observed)
    except TypeError, ValueError:  # the reply does not have the command's usual shape
        return observed


def reply_agrees(name: str, expected: Any, observed: Any, slack_ms: int) -> bool:
    """Return whether a reply is the expected one. A TTL or expiry time may be `slack_ms` lower."""
    if name.startswith(("Z", "BZ")):
        return _equal_scores(expected, observed)
    if name not in TTL_REPLY_UNITS_MS:
        return bool(expected == observed)
    if name.startswith("H"):
        slack_ms += FIELDS_SLACK_MS
        if (
            isinstance(expected, tuple)
            and isinstance(observed, tuple)
            and len(expected) == len(observed)
        ):
            return all(
                ttl_matches(name, *pair, slack_ms) for pair in zip(expected, observed, strict=True)
            )
    return ttl_matches(name, expected, observed, slack_ms)


def _equal_scores(expected: Any, observed: Any) -> bool:
    """Compare replies in which a score may have several correct texts.

    Only a skiplist keeps the sign of zero, and fpconv may choose other last digits than Python.
    """
    if expected == observed:
        return True
    if type(expected) is type(observed) is tuple and len(expected) == len(observed):
        return all(map(_equal_scores, expected, observed, strict=False))
    return all(
        type(text) is str and (text in ("0", "-0") or _LONG_DOUBLE_TEXT.fullmatch(text))
        for text in (expected, observed)
    ) and float(expected) == float(observed)


def equal_in_any_order(expected: Any, observed: Any) -> bool:
    """Compare the results of a geographic search, in which ties have no specified order."""
    if isinstance(expected, tuple) and isinstance(observed, tuple):
        return sorted(expected, key=repr) == sorted(observed, key=repr)
    return bool(expected == observed)


def ttl_matches(name: str, expected: Any, observed: Any, slack_ms: int) -> bool:
    """Return whether a single TTL or expiry time is as expected, or at most `slack_ms` lower."""
    both = type(expected) is int and type(observed) is int
    if not both or expected < 0 or observed < 0:
        return bool(expected == observed)
    more = FIELDS_SLACK_MS if name.startswith("H") else 0
    unit = TTL_REPLY_UNITS_MS[name]
    # One extra unit on each side allows for rounding.
    return bool(expected - slack_ms // unit - 1 <= observed <= expected + more // unit + 1)


def reply_kind(reply: Any) -> Any:
    """Return the kind of a reply: its type, or the code of an error."""
    return reply if is_error(reply) else type(reply)


def is_error(normalized: Any) -> bool:
    return (
        isinstance(normalized, tuple | list)
        and len(normalized) == 1
        and isinstance(normalized[0], tuple | list)
        and len(normalized[0]) == 2
        and normalized[0][0] == "error"
    )


def is_shortened(text: str) -> bool:
    """Return whether a reply string was shortened to a prefix and a digest in the history."""
    return "…" in text  # unshortened text is Latin-1, which has no such character


def is_empty_reply(observed: Any) -> bool:
    if isinstance(observed, tuple | list):
        return all(map(is_empty_reply, observed))
    return observed in _EMPTY_REPLY_VALUES


def without_minus_zero(normalized: Any) -> Any:
    if isinstance(normalized, tuple):
        return tuple(map(without_minus_zero, normalized))
    return "0" if normalized == "-0" else normalized


def _to_history_form(reply: Any) -> Any:
    if isinstance(reply, dict):
        return (("error", reply["error"]),)
    if isinstance(reply, bytes):
        return shorten_reply_string(reply.decode("latin-1"))
    if isinstance(reply, str):
        return shorten_reply_string(reply)
    if isinstance(reply, Error):
        return (("error", reply.code),)
    # An array may have thousands of strings, so short ones are converted inline.
    if isinstance(reply, list | tuple):
        return tuple(
            [
                each.decode("latin-1")
                if type(each) is bytes and len(each) <= MAX_INLINE_CHARS and each[-1:] != b")"
                else _to_history_form(each)
                for each in reply
            ]
        )
    return reply


def uppercase_args(args: Sequence[Any]) -> set[str]:
    return {word.upper() for word in args if type(word) is str}
