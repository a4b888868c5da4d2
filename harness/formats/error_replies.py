"""Recognizes the errors that may be definite replies: "no such key" and "request rejected".

Only the user knows what a client's errors guarantee, so a match never decides an outcome. It makes
the checker try that reading too.
"""

import mmap
import re
from functools import lru_cache
from typing import Final, Literal

# The patterns apply to lower-case text without separators, so that `ErrNoKey` and `no such key`
# need no separate spellings.
_INDETERMINATE: Final = re.compile(
    r"timeout|timedout|deadline|connect|econn|brokenpipe|socket|network|unreachable|maybe"
    r"|indeterminate|ambiguous|(leader|master|primary|server|route|host)notfound"
)
# Further signs of a lost reply, which a definite reply in the same error overrules.
_INTERRUPTED: Final = re.compile(
    r"eof(error|exception)?$|^eof|unexpectedeof|endof(file|stream)|epipe|reset|closed|hangup|cancel"
    r"|interrupt|unavailable|noresponse|noreply|goneaway|unknown(outcome|result|commit|transaction|$)"
    r"|(outcome|result|status)unknown|io(error|exception)|oserror|transport|gateway|ehost|enet"
    r"|leader(ship)?(changed|lost)|^(http|status)?50[0234]"
)
_ABSENT: Final = re.compile(
    r"^(redis|redigo|valkey)?(err)?nil(returned|reply|message)?$|no(such)?(key|node|rows?|documents?"
    r"|entry|item|value|record|object|element|results?)|notfound|(not|nt|non)exist|missing|absent|cachemiss"
    r"|keyerror|unknownkey|enoent|notpresent|^(http|status)?404|emptyresult"
)
_REJECTED: Final = re.compile(
    r"version|revision|conflict|mismatch|condition|reject|denied|abort|rollback|rolledback|stale"
    r"|exists|duplicate|casfail|comparefail|txfail|transactionfail|watch|serializ|deadlock|readonly"
    r"|notstored|wrongtype|^oom|^noreplicas|^(http|status)?(409|412)"
)
# The name of a key, which may contain any word, as in `key connections:7 not found`.
_KEY_NAME: Final = re.compile(r"\bkey:? \S+(?= (was |is |does )?not? )|(?<=key )['\"].*['\"]")
# The value of a field `error` in JSON or EDN, after the field's name; of a list, the first element.
_ERROR_VALUE: Final = re.compile(rb'"?\s*:?\s*\[?\s*("(?:[^"\\]|\\.)*|\{[^}]*|[^\s,\]}]*)')
_CHUNK_BYTES: Final = 1 << 20
_MAX_ERROR_BYTES: Final = 1 << 12


@lru_cache(maxsize=1024)
def possible_meaning(error: str) -> Literal["absent", "rejected"] | None:
    """Return the definite reply that an error may be; None for a timeout or any other error."""
    text = _without_separators(error)
    if _INDETERMINATE.search(text):
        return None
    return "absent" if _ABSENT.search(text) else "rejected" if _REJECTED.search(text) else None


@lru_cache(maxsize=1024)
def is_indeterminate(error: str) -> bool:
    """Return whether an error, such as a timeout, suggests that the client got no reply."""
    text = _without_separators(error)
    if _INDETERMINATE.search(text):
        return True
    return _INTERRUPTED.search(text) is not None and possible_meaning(error) is None


def _without_separators(error: str) -> str:
    return re.sub(r"[^a-z0-9]", "", _KEY_NAME.sub("key", error.lower()))


def mentions_absent_key(data: bytes | mmap.mmap) -> bool:
    """Return whether an `error` in the text of a JSON or EDN file may report an absent key."""
    for start in range(0, len(data), _CHUNK_BYTES):
        chunk = data[start : start + _CHUNK_BYTES + _MAX_ERROR_BYTES]
        if isinstance(data, mmap.mmap):
            data.madvise(mmap.MADV_DONTNEED, start, _CHUNK_BYTES)
        values = [*chunk.split(b"error")[1:], *chunk.split(b"exception")[1:]]
        errors = {found[1] for found in map(_ERROR_VALUE.match, values) if found}
        if any(possible_meaning(each.decode(errors="replace")) == "absent" for each in errors):
            return True
    return False
