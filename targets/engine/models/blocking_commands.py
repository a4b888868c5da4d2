"""Blocking commands on several keys, such as BLPOP, BZPOPMIN and XREAD with BLOCK.

If data is available at once, the command takes it from the first key that has any. If the command
had to wait, any of its keys may serve it: after a transaction has written several keys, servers
differ in which key they choose. The command then has the same effect as the same command on that
key alone.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from harness.redis.known_bugs import WOKEN_BY_DELETED_ENTRY
from harness.redis.resp import Error
from harness.redis.version import Version
from targets.engine.datatypes.streams import parse_stream_id
from targets.engine.history_encoding import argument_bytes, shorten_reply_string
from targets.engine.models.replies import is_error
from targets.engine.values import Stream, Value

Words = tuple[Any, ...]


def _split_blocking_pop(args: Words) -> list[tuple[Any, Words]]:
    return [(key, (args[0], key, args[-1])) for key in args[1:-1]]


def _split_blocking_mpop(args: Words) -> list[tuple[Any, Words]]:
    end = 3 + int(args[2])
    return [(key, (*args[:2], "1", key, *args[end:])) for key in args[3:end]]


def _split_stream_read(args: Words) -> list[tuple[Any, Words]]:
    """Split XREAD or XREADGROUP with BLOCK into one command per stream.

    A stream that is named with several ids is omitted, because a reply does not show which id
    applied.
    """
    options = [str(arg).upper() for arg in args]
    at = options.index("STREAMS") + 1
    if "BLOCK" not in options[:at]:
        return []
    middle = (at + len(args)) // 2
    keys_and_ids = [*zip(args[at:middle], args[middle:], strict=True)]
    ids = Counter(key for key, _ in set(keys_and_ids))
    return [(key, (*args[:at], key, since)) for key, since in keys_and_ids if ids[key] == 1]


_SPLITTERS: Final[Mapping[str, Callable[[Words], list[tuple[Any, Words]]]]] = {
    **dict.fromkeys(("BLPOP", "BRPOP", "BZPOPMAX", "BZPOPMIN"), _split_blocking_pop),
    **dict.fromkeys(("BLMPOP", "BZMPOP"), _split_blocking_mpop),
    **dict.fromkeys(("XREAD", "XREADGROUP"), _split_stream_read),
}


def single_key_variants(words: Sequence[Any]) -> Mapping[str, Words]:
    """Map each key of a blocking multi-key command to the same command on that key alone."""
    split = _SPLITTERS.get(str(words[0]).upper())
    if split is None:
        return {}
    try:
        found = split(tuple(words))
    except LookupError, ValueError:  # malformed arguments, which the server has refused
        return {}
    if [each for _, each in found] == [tuple(words)]:  # it names only one key
        return {}
    return {
        shorten_reply_string(argument_bytes(key).decode("latin-1")): each for key, each in found
    }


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


def is_woken_by_deleted_entry(
    version: Version, words: Sequence[Any], reply: Any, values: Mapping[bytes, Value]
) -> bool:
    """Return whether a known bug explains a blocking read that lists a stream without entries.

    Before 7.2, Redis wakes a reader when the stream's last id passes the awaited id, even if the
    new entries are already deleted, as after `XADD k MAXLEN 0 * f v`. Later versions keep the
    reader blocked. The reply is then correct wherever nil is, which the caller must verify.
    """
    name = str(words[0]).upper()
    if name not in ("XREAD", "XREADGROUP") or not WOKEN_BY_DELETED_ENTRY.affects(version):
        return False
    try:
        for key, variant in _split_stream_read(tuple(words)):
            stream = values.get(argument_bytes(key))
            if reply != ((key, ()),) or not isinstance(stream, Stream):
                continue
            if name == "XREAD":
                return stream.last_id > parse_stream_id(argument_bytes(variant[-1]))
            group = stream.groups[argument_bytes(words[2])]
            return bool(variant[-1] == ">") and stream.last_id > group.last_id
    except Error, LookupError, ValueError:  # malformed arguments, or the id `$`
        pass
    return False
