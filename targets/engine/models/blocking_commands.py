"""Blocking commands on several keys, such as BLPOP, BZPOPMIN and XREAD with BLOCK.

If data is available at once, the command takes it from the first key that has any. If the command
had to wait, any of its keys may serve it: after a transaction has written several keys, servers
differ in which key they choose. The command then has the same effect as the same command on that
key alone.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from targets.engine.history_encoding import bytes_of, shortened
from targets.engine.models.replies import is_error

Words = tuple[Any, ...]


def _split_blocking_pop(words: Words) -> list[tuple[Any, Words]]:
    return [(key, (words[0], key, words[-1])) for key in words[1:-1]]


def _split_blocking_mpop(words: Words) -> list[tuple[Any, Words]]:
    end = 3 + int(words[2])
    return [(key, (*words[:2], "1", key, *words[end:])) for key in words[3:end]]


def _split_stream_read(words: Words) -> list[tuple[Any, Words]]:
    """Split XREAD or XREADGROUP with BLOCK into one command per stream.

    A stream that is named with several ids is omitted, because a reply does not show which id
    applied.
    """
    options = [str(word).upper() for word in words]
    at = options.index("STREAMS") + 1
    if "BLOCK" not in options[:at]:
        return []
    middle = (at + len(words)) // 2
    both = [*zip(words[at:middle], words[middle:], strict=True)]
    ids = Counter(key for key, _ in set(both))
    return [(key, (*words[:at], key, since)) for key, since in both if ids[key] == 1]


_ALONE: Final[Mapping[str, Callable[[Words], list[tuple[Any, Words]]]]] = {
    **dict.fromkeys(("BLPOP", "BRPOP", "BZPOPMAX", "BZPOPMIN"), _split_blocking_pop),
    **dict.fromkeys(("BLMPOP", "BZMPOP"), _split_blocking_mpop),
    **dict.fromkeys(("XREAD", "XREADGROUP"), _split_stream_read),
}


def single_key_variants(words: Sequence[Any]) -> Mapping[str, Words]:
    """Map each key of a blocking multi-key command to the same command on that key alone."""
    made = _ALONE.get(str(words[0]).upper())
    if made is None:
        return {}
    try:
        found = made(tuple(words))
    except (LookupError, ValueError):  # malformed arguments, which the server has refused
        return {}
    if [each for _, each in found] == [tuple(words)]:  # it names only one key
        return {}
    return {shortened(bytes_of(key).decode("latin-1")): each for key, each in found}


def variant_for_reply(words: Sequence[Any], reply: Any) -> Words | None:
    """Return the single-key form of a blocking command, for the key that its reply names.

    Returns None if the reply names no single key, or if the command does not wait for several keys.
    """
    if not isinstance(reply, tuple) or not reply or is_error(reply):
        return None
    name = reply[0]
    if isinstance(name, tuple):  # a stream read, whose reply may list several streams
        name = name[0] if len(reply) == 1 and name else None
    return single_key_variants(words).get(name) if isinstance(name, str) else None
