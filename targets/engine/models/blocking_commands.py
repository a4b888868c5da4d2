"""Commands that wait for several keys: BLPOP, BZPOPMIN, XREAD with BLOCK, and others like them.

One that finds something takes it from the first key that it names. One that had to wait gets it
from any of them: after a transaction has written several, servers differ in which one that is. Then
it did what the same command does on that key alone.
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
    """Omit a stream that is named with several ids: a reply does not show which one applied."""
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
    except (LookupError, ValueError):  # odd arguments, which the server has refused
        return {}
    if [each for _, each in found] == [tuple(words)]:  # it names only one key
        return {}
    return {shortened(bytes_of(key).decode("latin-1")): each for key, each in found}


def variant_for_reply(words: Sequence[Any], reply: Any) -> Words | None:
    """Return the command on the one key alone that a reply names; None if there is none, or if the
    command does not wait for several."""
    if not isinstance(reply, tuple) or not reply or is_error(reply):
        return None
    name = reply[0]
    if isinstance(name, tuple):  # of streams, there may be several
        name = name[0] if len(reply) == 1 and name else None
    return single_key_variants(words).get(name) if isinstance(name, str) else None
