"""Sorted set commands.

Members are ordered by score, then by name, as in Redis. A range by rank, score or name is therefore
a range of indices, and ZRANGE and its older relatives differ only in how they are parsed into a
`RangeQuery`. As in Redis, ranges by name assume that all scores are equal.

Two Redis quirks are reproduced. Bounds are parsed by C's strtod, which reads an empty string as 0,
although ZADD rejects it as a score. And invalid bounds are an error even if the key is missing, so
they are parsed before the key is looked up.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from harness.redis import known_bugs
from harness.redis.resp import NIL_ARRAY, BadSyntax, Command, Double, Error, Pairs
from targets.engine.datatypes.hashes import parse_random_count, random_members
from targets.engine.datatypes.lists import (
    NOT_POSITIVE,
    block_or_nil,
    parse_count_option,
    parse_timeout_ms,
    single_key_retry,
    slice_bounds,
    split_numkeys,
)
from targets.engine.execution import Call, Commands
from targets.engine.parsing import floating, integer
from targets.engine.table import ONE, numkeys_finder
from targets.engine.values import SortedSet

COMMANDS: Commands = Commands()

NOT_A_RANGE = "ERR min or max is not a float"
NOT_A_LEX_RANGE = "ERR min or max not valid string range item"
NAN = "ERR resulting score is not a number (NaN)"


def _sorted_set_or_empty(call: Call, key: bytes) -> SortedSet:
    """Return the sorted set at a key, or a new empty one that is not stored."""
    value = call.lookup_typed(key, SortedSet)
    return SortedSet() if value is None else value


# --- adding


@COMMANDS.command("ZADD", -4, "write denyoom fast", ONE)
def _zadd(call: Call, cmd: Command) -> Any:
    options: dict[bytes, None] = {}
    i = 2
    while i < len(cmd) and cmd[i].upper() in (b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"):
        options[cmd[i].upper()] = None
        i += 1
    args = cmd[i:]
    if not args or len(args) % 2:
        raise BadSyntax
    _check_zadd_options(options, args)
    scores = [floating(arg) for arg in args[::2]]
    value = call.lookup_typed(cmd[1], SortedSet)
    if value is None and b"XX" in options:
        return None if b"INCR" in options else 0
    value = SortedSet() if value is None else value
    added = changed = 0
    score: float | None = None
    for new_score, member in zip(scores, args[1::2], strict=True):
        before = value.scores.get(member)
        score = _new_score(before, new_score, options)
        if score is not None:
            added += before is None
            changed += before is not None and before != score
            if before != score:
                value.set(member, score)
    if added or changed:
        call.put(cmd[1], value)
    if b"INCR" in options:
        return None if score is None else Double(score)
    return added + changed if b"CH" in options else added


def _check_zadd_options(options: dict[bytes, None], args: Sequence[bytes]) -> None:
    if b"NX" in options and b"XX" in options:
        raise Error("ERR XX and NX options at the same time are not compatible")
    if sum(arg in options for arg in (b"GT", b"LT", b"NX")) > 1:
        raise Error("ERR GT, LT, and/or NX options at the same time are not compatible")
    if b"INCR" in options and len(args) > 2:
        raise Error("ERR INCR option supports a single increment-element pair")


def _new_score(before: float | None, new_score: float, options: dict[bytes, None]) -> float | None:
    """Return a member's new score, or None if the options exclude a change."""
    if (before is None and b"XX" in options) or (before is not None and b"NX" in options):
        return None
    if before is None:
        return new_score
    score = before + new_score if b"INCR" in options else new_score
    if math.isnan(score):
        raise Error(NAN)
    refused = (b"GT" in options and score <= before) or (b"LT" in options and score >= before)
    return None if refused else score


@COMMANDS.command("ZINCRBY", 4, "write denyoom fast", ONE)
def _zincrby(call: Call, cmd: Command) -> Any:
    by = floating(cmd[2])
    value = _sorted_set_or_empty(call, cmd[1])
    before = value.scores.get(cmd[3])
    score = by if before is None else before + by
    if math.isnan(score):
        raise Error(NAN)
    if score != before:
        value.set(cmd[3], score)
        call.put(cmd[1], value)
    return Double(score)


# --- single members


@COMMANDS.command("ZSCORE", 3, "readonly fast", ONE)
def _zscore(call: Call, cmd: Command) -> Any:
    score = _sorted_set_or_empty(call, cmd[1]).scores.get(cmd[2])
    return None if score is None else Double(score)


@COMMANDS.command("ZMSCORE", -3, "readonly fast", ONE)
def _zmscore(call: Call, cmd: Command) -> Any:
    scores = _sorted_set_or_empty(call, cmd[1]).scores
    return [Double(scores[m]) if m in scores else None for m in cmd[2:]]


@COMMANDS.command("ZCARD", 2, "readonly fast", ONE)
def _zcard(call: Call, cmd: Command) -> Any:
    return len(_sorted_set_or_empty(call, cmd[1]))


def _rank_reply(call: Call, cmd: Command, *, reverse: bool) -> Any:
    if len(cmd) > 4 or (len(cmd) == 4 and cmd[3].upper() != b"WITHSCORE"):
        raise BadSyntax
    value = _sorted_set_or_empty(call, cmd[1])
    rank = value.rank(cmd[2])
    if rank is None:
        return NIL_ARRAY if len(cmd) == 4 else None
    rank = len(value) - 1 - rank if reverse else rank
    return [rank, Double(value.scores[cmd[2]])] if len(cmd) == 4 else rank


@COMMANDS.command("ZRANK", 3, "readonly fast", ONE)
def _zrank(call: Call, cmd: Command) -> Any:
    return _rank_reply(call, cmd, reverse=False)


@COMMANDS.command("ZREVRANK", 3, "readonly fast", ONE)
def _zrevrank(call: Call, cmd: Command) -> Any:
    return _rank_reply(call, cmd, reverse=True)


@COMMANDS.command("ZREM", -3, "write fast", ONE)
def _zrem(call: Call, cmd: Command) -> Any:
    value = _sorted_set_or_empty(call, cmd[1])
    removed = sum([value.discard(m) for m in cmd[2:]])
    if removed:
        call.touch_or_delete_empty(cmd[1], value)
    return removed


# --- ranges


class IndexRange(NamedTuple):
    """A half-open range of indices into the members, in score order."""

    start: int
    end: int


Bound = tuple[Any, bool]  # (value, whether it is exclusive)


def _parse_score_bound(arg: bytes) -> Bound:
    """Parse a bound of a score range into (score, whether it is exclusive).

    As with C's strtod, leading blanks are skipped, a NUL ends the text, and an empty text is 0.
    """
    exclusive = arg[:1] == b"("
    text = arg[exclusive:].partition(b"\0")[0].lstrip(b" \t\n\v\f\r").decode("latin-1")
    try:
        if "_" in text or text != text.rstrip():
            raise ValueError
        hexadecimal = "x" in text.lower()
        value = (float.fromhex(text) if hexadecimal else float(text)) if text else 0.0
    except OverflowError:  # hexadecimal, and too big
        value = -math.inf if text[:1] == "-" else math.inf
    except ValueError:
        raise Error(NOT_A_RANGE) from None
    if math.isnan(value):
        raise Error(NOT_A_RANGE)
    return value, exclusive


def _range_by_score(value: SortedSet, low: bytes, high: bytes) -> IndexRange:
    (min_score, min_exclusive), (max_score, max_exclusive) = (
        _parse_score_bound(low),
        _parse_score_bound(high),
    )
    # `(score, b"")` sorts before every member with that score. To skip those members, search for
    # the next larger double instead.
    start = value.order.bisect_left(
        (math.nextafter(min_score, math.inf) if min_exclusive else min_score, b"")
    )
    if min_exclusive and min_score == math.inf:
        start = len(value)
    if max_exclusive:
        end = value.order.bisect_left((max_score, b""))
    elif max_score == math.inf:
        end = len(value)
    else:
        end = value.order.bisect_left((math.nextafter(max_score, math.inf), b""))
    return IndexRange(start, max(start, end))


def _lex_index(value: SortedSet, arg: bytes, *, end: bool) -> int:
    """Return the index of a lexicographical range's start or end; scores are assumed equal."""
    if arg in (b"-", b"+"):
        return 0 if arg == b"-" else len(value)
    if arg[:1] not in (b"[", b"("):
        raise Error(NOT_A_LEX_RANGE)
    after = (arg[:1] == b"[") == end
    low, high = 0, len(value)
    while low < high:
        middle = (low + high) // 2
        member = value.order[middle][1]
        if member < arg[1:] or (after and member == arg[1:]):
            low = middle + 1
        else:
            high = middle
    return low


def _range_by_lex(value: SortedSet, low: bytes, high: bytes) -> IndexRange:
    start = _lex_index(value, low, end=False)
    return IndexRange(start, max(start, _lex_index(value, high, end=True)))


def _range_by_rank(value: SortedSet, first: bytes, last: bytes) -> IndexRange:
    return IndexRange(*slice_bounds(integer(first), integer(last), len(value)))


class RangeQuery(NamedTuple):
    """The parsed arguments of ZRANGE or one of its relatives.

    Attributes:
        by: The kind of the bounds: `rank`, `score` or `lex`.
        scores: Whether WITHSCORES was given.
        limit: The (offset, count) of LIMIT, or None.
    """

    by: str
    low: bytes
    high: bytes
    reverse: bool
    scores: bool
    limit: tuple[int, int] | None


def parse_range_query(
    low: bytes,
    high: bytes,
    args: Sequence[bytes],
    *,
    by: str | None = None,
    reverse: bool | None = None,
    scores_allowed: bool = True,
) -> RangeQuery:
    """Parse the bounds and options of ZRANGE or one of its relatives.

    Args:
        by: The kind of range that the command's name implies; None to accept BYSCORE and BYLEX.
        reverse: The direction that the command's name implies; None to accept REV.
    """
    kind, backwards, scores, limit = by or "rank", bool(reverse), False, None
    rest = list(args)
    while rest:
        arg = rest.pop(0).upper()
        if arg == b"WITHSCORES" and scores_allowed:
            scores = True
        elif arg == b"LIMIT" and len(rest) >= 2:
            limit = integer(rest.pop(0)), integer(rest.pop(0))
        elif arg in (b"BYSCORE", b"BYLEX") and by is None and kind == "rank":
            kind = arg[2:].decode().lower()
        elif arg == b"REV" and reverse is None:
            backwards = True
        else:
            raise BadSyntax
    if limit is not None and limit[1] != -1 and kind == "rank":
        raise BadSyntax(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
        )
    if scores and kind == "lex":
        raise BadSyntax("ERR syntax error, WITHSCORES not supported in combination with BYLEX")
    # A reversed range by score or name gives its maximum first.
    if backwards and kind != "rank":
        low, high = high, low
    return RangeQuery(kind, low, high, backwards, scores, limit)


def _check_bounds(query: RangeQuery) -> None:
    """Raise `Error` for malformed bounds, before the key is read."""
    empty = SortedSet()
    _RANGE_RESOLVERS[query.by](empty, query.low, query.high)


_RANGE_RESOLVERS: dict[str, Callable[[SortedSet, bytes, bytes], IndexRange]] = {
    "rank": _range_by_rank,
    "score": _range_by_score,
    "lex": _range_by_lex,
}


def _select_range(value: SortedSet, query: RangeQuery) -> list[tuple[float, bytes]]:
    """Return the matching (score, member) pairs in the requested order."""
    return list(value.order.islice(*selected_indices(value, query), query.reverse))


def selected_indices(value: SortedSet, query: RangeQuery) -> IndexRange:
    """Return the indices of the members that a query selects, after its LIMIT."""
    if query.by == "rank" and query.reverse:
        first, last = slice_bounds(integer(query.low), integer(query.high), len(value))
        start, end = len(value) - last, len(value) - first
    else:
        start, end = _RANGE_RESOLVERS[query.by](value, query.low, query.high)
    if query.limit is None or query.by == "rank":
        return IndexRange(start, end)
    offset, count = query.limit
    remaining = end - start - offset
    if offset < 0 or remaining <= 0:
        return IndexRange(0, 0)
    count = remaining if count < 0 else min(count, remaining)
    start = end - offset - count if query.reverse else start + offset
    return IndexRange(start, start + count)


def members_reply(found: Iterable[tuple[float, bytes]], scores: bool) -> Any:
    """Build a reply from (score, member) pairs, with or without the scores."""
    if scores:
        return Pairs((member, Double(score)) for score, member in found)
    return [member for _, member in found]


def _range_reply(call: Call, key: bytes, query: RangeQuery) -> Any:
    _check_bounds(query)
    return members_reply(_select_range(_sorted_set_or_empty(call, key), query), query.scores)


@COMMANDS.command("ZRANGE", -4, "readonly", ONE)
def _zrange(call: Call, cmd: Command) -> Any:
    return _range_reply(call, cmd[1], parse_range_query(cmd[2], cmd[3], cmd[4:]))


@COMMANDS.command("ZREVRANGE", -4, "readonly", ONE)
def _zrevrange(call: Call, cmd: Command) -> Any:
    query = parse_range_query(cmd[2], cmd[3], cmd[4:], by="rank", reverse=True)
    return _range_reply(call, cmd[1], query)


@COMMANDS.command("ZRANGEBYSCORE", -4, "readonly", ONE)
def _zrangebyscore(call: Call, cmd: Command) -> Any:
    query = parse_range_query(cmd[2], cmd[3], cmd[4:], by="score", reverse=False)
    return _range_reply(call, cmd[1], query)


@COMMANDS.command("ZREVRANGEBYSCORE", -4, "readonly", ONE)
def _zrevrangebyscore(call: Call, cmd: Command) -> Any:
    query = parse_range_query(cmd[2], cmd[3], cmd[4:], by="score", reverse=True)
    return _range_reply(call, cmd[1], query)


@COMMANDS.command("ZRANGEBYLEX", -4, "readonly", ONE)
def _zrangebylex(call: Call, cmd: Command) -> Any:
    query = parse_range_query(cmd[2], cmd[3], cmd[4:], by="lex", reverse=False)
    return _range_reply(call, cmd[1], query)


@COMMANDS.command("ZREVRANGEBYLEX", -4, "readonly", ONE)
def _zrevrangebylex(call: Call, cmd: Command) -> Any:
    query = parse_range_query(cmd[2], cmd[3], cmd[4:], by="lex", reverse=True)
    return _range_reply(call, cmd[1], query)


@COMMANDS.command("ZRANGESTORE", -5, "write denyoom", (1, 2, 1))
def _zrangestore(call: Call, cmd: Command) -> Any:
    query = parse_range_query(cmd[3], cmd[4], cmd[5:], scores_allowed=False)
    _check_bounds(query)
    found = _select_range(_sorted_set_or_empty(call, cmd[2]), query)
    return store_scores(call, cmd[1], {member: score for score, member in found})


def store_scores(call: Call, key: bytes, scores: dict[bytes, float]) -> int:
    """Store a sorted set at a key, or delete the key if it is empty; return the size."""
    if scores:
        call.peek(key)
        result = SortedSet()
        for member, score in scores.items():
            result.set(member, score)
        call.put(key, result, keep_ttl=False)
    else:
        call.remove(key)
    return len(scores)


def _count_in_range(call: Call, cmd: Command, by: str) -> int:
    # Reject malformed bounds before the key is looked up.
    _RANGE_RESOLVERS[by](SortedSet(), cmd[2], cmd[3])
    start, end = _RANGE_RESOLVERS[by](_sorted_set_or_empty(call, cmd[1]), cmd[2], cmd[3])
    return end - start


@COMMANDS.command("ZCOUNT", 4, "readonly fast", ONE)
def _zcount(call: Call, cmd: Command) -> Any:
    return _count_in_range(call, cmd, "score")


@COMMANDS.command("ZLEXCOUNT", 4, "readonly fast", ONE)
def _zlexcount(call: Call, cmd: Command) -> Any:
    return _count_in_range(call, cmd, "lex")


def _remove_range(call: Call, cmd: Command, by: str) -> int:
    # Reject malformed bounds before the key is looked up.
    _RANGE_RESOLVERS[by](SortedSet(), cmd[2], cmd[3])
    value = _sorted_set_or_empty(call, cmd[1])
    found = list(value.order.islice(*_RANGE_RESOLVERS[by](value, cmd[2], cmd[3])))
    for _, member in found:
        value.discard(member)
    if found:
        call.touch_or_delete_empty(cmd[1], value)
    return len(found)


@COMMANDS.command("ZREMRANGEBYSCORE", 4, "write", ONE)
def _zremrangebyscore(call: Call, cmd: Command) -> Any:
    return _remove_range(call, cmd, "score")


@COMMANDS.command("ZREMRANGEBYRANK", 4, "write", ONE)
def _zremrangebyrank(call: Call, cmd: Command) -> Any:
    return _remove_range(call, cmd, "rank")


@COMMANDS.command("ZREMRANGEBYLEX", 4, "write", ONE)
def _zremrangebylex(call: Call, cmd: Command) -> Any:
    return _remove_range(call, cmd, "lex")


# --- popping


def _pop_members(
    call: Call, key: bytes, value: SortedSet, count: int, *, lowest: bool
) -> list[tuple[float, bytes]]:
    found: list[tuple[float, bytes]] = []
    for _ in range(min(count, len(value))):
        found.append(value.order[0 if lowest else -1])
        value.discard(found[-1][1])
    call.touch_or_delete_empty(key, value)
    return found


def _pop_min_or_max(call: Call, cmd: Command, *, lowest: bool) -> Any:
    if len(cmd) > 3:
        raise BadSyntax
    count = integer(cmd[2], NOT_POSITIVE) if len(cmd) == 3 else 1
    if count <= 0 and call.has_bug(known_bugs.POP_OF_NO_MEMBERS):
        return []
    if count < 0:
        raise Error(NOT_POSITIVE)
    value = call.lookup_typed(cmd[1], SortedSet)
    if value is None or count == 0:
        return []
    pairs = members_reply(_pop_members(call, cmd[1], value, count, lowest=lowest), True)
    return pairs if len(cmd) == 3 else [each for pair in pairs for each in pair]


@COMMANDS.command("ZPOPMIN", -2, "write fast", ONE)
def _zpopmin(call: Call, cmd: Command) -> Any:
    return _pop_min_or_max(call, cmd, lowest=True)


@COMMANDS.command("ZPOPMAX", -2, "write fast", ONE)
def _zpopmax(call: Call, cmd: Command) -> Any:
    return _pop_min_or_max(call, cmd, lowest=False)


def _blocking_pop_min_or_max(call: Call, cmd: Command, *, lowest: bool) -> Any:
    timeout_ms = parse_timeout_ms(cmd[-1])
    for key in cmd[1:-1]:
        value = call.lookup_for_blocking(key, SortedSet)
        if value is not None:
            ((score, member),) = _pop_members(call, key, value, 1, lowest=lowest)
            call.propagate_instead((b"ZPOPMIN" if lowest else b"ZPOPMAX", key))
            return [key, member, Double(score)]
    return block_or_nil(call, cmd[1:-1], timeout_ms, NIL_ARRAY, lambda key: (cmd[0], key, cmd[-1]))


@COMMANDS.command("BZPOPMIN", -3, "write noscript blocking fast", (1, -2, 1))
def _bzpopmin(call: Call, cmd: Command) -> Any:
    return _blocking_pop_min_or_max(call, cmd, lowest=True)


@COMMANDS.command("BZPOPMAX", -3, "write noscript blocking fast", (1, -2, 1))
def _bzpopmax(call: Call, cmd: Command) -> Any:
    return _blocking_pop_min_or_max(call, cmd, lowest=False)


def _parse_min_max(arg: bytes) -> bytes:
    if arg.upper() not in (b"MIN", b"MAX"):
        raise BadSyntax
    return arg.upper()


def _pop_first_nonempty(call: Call, keys: Sequence[bytes], end: bytes, count: int) -> Any:
    """Return ZMPOP's reply, or None if none of the keys exists."""
    for key in keys:
        value = call.lookup_for_blocking(key, SortedSet)
        if value is not None:
            found = _pop_members(call, key, value, count, lowest=end == b"MIN")
            call.propagate_instead((b"ZPOP" + end, key, b"%d" % len(found)))
            return [key, [[member, Double(score)] for score, member in found]]
    return None


@COMMANDS.command("ZMPOP", -4, "write", movable=numkeys_finder(1))
def _zmpop(call: Call, cmd: Command) -> Any:
    keys, args = split_numkeys(cmd, 1)
    end = _parse_min_max(args[0])
    popped = _pop_first_nonempty(call, keys, end, parse_count_option(args[1:]))
    return NIL_ARRAY if popped is None else popped


@COMMANDS.command("BZMPOP", -5, "write blocking", movable=numkeys_finder(2))
def _bzmpop(call: Call, cmd: Command) -> Any:
    keys, args = split_numkeys(cmd, 2)
    end, count = _parse_min_max(args[0]), parse_count_option(args[1:])
    timeout_ms = parse_timeout_ms(cmd[1])
    popped = _pop_first_nonempty(call, keys, end, count)
    if popped is not None:
        return popped
    return block_or_nil(call, keys, timeout_ms, NIL_ARRAY, single_key_retry(cmd, args))


@COMMANDS.command("ZRANDMEMBER", -2, "readonly", ONE)
def _zrandmember(call: Call, cmd: Command) -> Any:
    count, with_scores = parse_random_count(cmd, b"WITHSCORES")
    value = _sorted_set_or_empty(call, cmd[1])
    members = [m for _, m in random_members(call, value.order, 1 if count is None else count)]
    if count is None:
        return members[0] if members else None
    if with_scores:
        return Pairs((m, Double(value.scores[m])) for m in members)
    return members
