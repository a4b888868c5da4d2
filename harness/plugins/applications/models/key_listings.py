"""Compares the replies of KEYS, RANDOMKEY and full SCAN iterations with the model's keys.

Only the few keys that differ need a further check, of whether a read of that key could have had the
same result at that time.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any

from harness.redis.globs import glob_matcher
from targets.engine.history_encoding import argument_bytes, shorten_reply_string


def listing_differences(
    args: Sequence[Any], reply: Any, held: Iterable[bytes], unknown: Collection[bytes]
) -> Iterator[tuple[bytes, bool]]:
    """Yield (key, is listed) for each key that KEYS, SCAN or RANDOMKEY lists or omits.

    Only the keys on which the reply and the model disagree are yielded.

    Args:
        held: The keys that exist in the model.
        unknown: Keys of unknown value, which are never reported.
    """
    if args[0] == "RANDOMKEY":
        certain = next(iter(held), None) if reply is None else None
        if certain is not None:
            yield certain, False
        reply = () if reply is None else (reply,)
        names = {_key_as_in_reply(key): key for key in held}
    else:
        pattern, is_exhaustive = _parse_listing_args(args)
        matches_pattern = glob_matcher(pattern)
        names = {_key_as_in_reply(key): key for key in held if matches_pattern(key)}
        if is_exhaustive:
            listed_names = set(reply)
            yield from [(key, False) for name, key in names.items() if name not in listed_names]
    for name in dict.fromkeys(reply):
        # a name with "…" was shortened and cannot be compared
        if name not in names and "…" not in name:
            key = name.encode("latin-1", "replace")
            if key not in unknown:
                yield key, True


def _parse_listing_args(args: Sequence[Any]) -> tuple[bytes, bool]:
    """Return the pattern of KEYS or SCAN, and whether the reply must list every matching key."""
    if args[0] == "KEYS":
        return argument_bytes(args[1]), True
    options = {str(w).upper(): each for w, each in zip(args[2::2], args[3::2], strict=False)}
    return argument_bytes(options.get("MATCH", "*")), "TYPE" not in options


def _key_as_in_reply(key: bytes) -> str:
    """Return a key as replies show it."""
    return shorten_reply_string(key.decode("latin-1"))
