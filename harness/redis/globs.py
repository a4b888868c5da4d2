"""The glob patterns of KEYS, SCAN, PSUBSCRIBE and ACL rules.

The glob matcher backtracks only to the last star. With full backtracking, `*a*a*a*a*b` would try
every way to divide a long run of `a` among the stars, and one KEYS would block all clients.
"""

import re
from collections.abc import Callable

MAX_STARS = 1000  # a glob pattern with more stars never matches, as in Redis since 7.2.6


def glob_matcher(pattern: bytes) -> Callable[[bytes], bool]:
    """Return a predicate for matching many texts. The literal prefix decides most of them."""
    prefix = re.split(rb"[*?\\\[]", pattern, maxsplit=1)[0]
    rest = pattern[len(prefix) :]
    if rest == b"*":
        return lambda text: text.startswith(prefix)
    return lambda text: text.startswith(prefix) and matches_glob(text[len(prefix) :], rest)


def matches_glob(text: bytes, pattern: bytes) -> bool:
    """Match Redis' glob patterns: `*`, `?`, `[a-z]`, `[^a]`; a backslash escapes."""
    p = t = stars = 0
    backtrack: tuple[int, int] | None = None  # pattern and text positions after the last star
    while t < len(text):
        if pattern[p : p + 1] == b"*":
            stars += pattern[p + 1 : p + 2] != b"*"
            p += 1
            backtrack = p, t
            if p == len(pattern) or stars > MAX_STARS:
                return stars <= MAX_STARS
            continue
        matched, after = (
            _match_pattern_element(pattern, p, text[t]) if p < len(pattern) else (False, p)
        )
        if matched:
            p, t = after, t + 1
        elif backtrack is None:
            return False
        else:
            p, t = backtrack = backtrack[0], backtrack[1] + 1
    return not pattern[p:].strip(b"*")


def _match_pattern_element(pattern: bytes, p: int, byte: int) -> tuple[bool, int]:
    """Match a byte against the pattern element at `p`; return (matched, next pattern index)."""
    one = pattern[p : p + 1]
    if one == b"?":
        return True, p + 1
    if one == b"\\" and p + 1 < len(pattern):
        return pattern[p + 1] == byte, p + 2
    if one != b"[":
        return pattern[p] == byte, p + 1
    p += 1
    negated = pattern[p : p + 1] == b"^"
    p += negated
    matched = False
    while p < len(pattern) and pattern[p : p + 1] != b"]":
        if pattern[p : p + 1] == b"\\" and p + 1 < len(pattern):
            p += 1
            matched |= pattern[p] == byte
        elif pattern[p + 1 : p + 2] == b"-" and p + 2 < len(pattern):
            low, high = sorted((pattern[p], pattern[p + 2]))
            matched |= low <= byte <= high
            p += 2
        else:
            matched |= pattern[p] == byte
        p += 1
    return matched != negated, min(p + 1, len(pattern))
