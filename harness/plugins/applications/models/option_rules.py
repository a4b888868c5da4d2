"""Rules for commands whose effect the engine cannot compute for some options or data.

Each rule executes the command if the data or the reply leave only one possible effect. Otherwise
the keys that the command may write become unknown.
"""

import re
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import takewhile
from typing import Final

from xxhash import xxh3_64_intdigest

from harness.plugins.applications.models.nondeterminism import is_determined
from harness.redis.resp import Command, Error
from targets.engine.execution import Call
from targets.engine.models.base import UNUSED_RNG
from targets.engine.models.protocol import Keyspace, SentCommand
from targets.engine.models.replies import equal_in_any_order, is_error, is_shortened
from targets.engine.protocol import Context
from targets.engine.values import Set, SortedSet

_BY_DIGEST: Final = (b"IFDEQ", b"IFDNE")
_DIGEST: Final = re.compile(rb"[0-9a-f]{16}")
# Geographic searches that can store their result, with the index of their first option.
_STORING_SEARCHES: Final = {"GEOSEARCHSTORE": 3, "GEORADIUS": 6, "GEORADIUSBYMEMBER": 5}
_DISTANCE_STEP: Final = 0.0002  # replies round distances to four decimals


def _check_digest_condition(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check SET or DELEX, which may have the condition IFDEQ or IFDNE.

    The reply shows whether the condition held. If it does not, the model computes the digest,
    provided that the history has the whole value.
    """
    command, first = sent.command, 3 if sent.entry.name == "SET" else 2
    if len(command) < first + 2:
        return keyspace.check(sent)
    options = [arg.upper() for arg in command[first:]]
    at = next((first + i for i, arg in enumerate(options) if arg in _BY_DIGEST), None)
    if at is None or is_error(sent.seen) or {b"IFEQ", b"IFNE"}.intersection(options):
        return keyspace.check(sent)
    value = keyspace.state.values.get(command[1])
    if value is None:
        applies = command[at].upper() == b"IFDNE"
    elif type(value) is not bytes:
        return not sent.known  # a correct server returns an error here
    elif sent.known and b"GET" not in options:
        applies = sent.seen in ("OK", 1)
    elif _has_one_digest(command[at:], options) and not is_shortened(value.decode(errors="ignore")):
        is_equal = int(command[at + 1], 16) == xxh3_64_intdigest(value)
        applies = is_equal == (command[at].upper() == b"IFDEQ")
    else:
        return keyspace.accept_unchecked(sent)
    if not applies and sent.entry.name == "SET" and b"GET" in options:
        return keyspace.check(sent._replace(command=(b"GET", command[1])))
    if not applies:
        return not sent.known or sent.seen in (None, 0)
    return keyspace.check(sent._replace(command=(*command[:at], *command[at + 2 :])))


def _has_one_digest(rest: Command, options: Sequence[bytes]) -> bool:
    """Return whether a command has exactly one condition, with a well-formed digest.

    `rest` is the part of the command that begins with IFDEQ or IFDNE.
    """
    conditions = [arg for arg in options if arg in (*_BY_DIGEST, b"NX", b"XX")]
    return len(conditions) == 1 and len(rest) > 1 and _DIGEST.fullmatch(rest[1]) is not None


def _check_sort(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check SORT or SORT_RO.

    BY and GET are modelled unless their patterns refer to other keys, which the operation does not
    name.
    """
    state, value = keyspace.state, keyspace.state.values.get(sent.keys[0])
    has_elements = isinstance(value, deque | Set | SortedSet)
    if has_elements and not is_determined(sent.entry.name, sent.words, sent.keys, state):
        return keyspace.accept_unchecked(sent)
    if not sent.known and (has_elements or value is None) and _has_restricted_sort_option(sent):
        return keyspace.accept_unchecked(sent)
    sharded, state.sharded = state.sharded, False
    try:
        return keyspace.check(sent)
    finally:
        state.sharded = sharded


def _has_restricted_sort_option(sent: SentCommand) -> bool:
    """Return whether a SORT has GET, or BY with a pattern, which clusters and ACLs restrict."""
    return any(arg.upper() == b"GET" or b"*" in arg for arg in sent.command[2:])


def _check_zremrangebylex(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check ZREMRANGEBYLEX.

    If the scores differ, the members may not be in lexicographic order, and the server removes one
    run of adjacent members. The count in the reply may identify that run.
    """
    value, (low, high) = keyspace.state.values.get(sent.keys[0]), sent.command[2:]
    members = [member for _, member in value.order] if type(value) is SortedSet else []
    if members == sorted(members) or not _are_lex_bounds(low, high) or (low, high) == (b"-", b"+"):
        return keyspace.check(sent)
    if sent.known and sent.seen == 0:
        return True
    runs = [run for run in _candidate_lex_ranges(members, low, high) if len(run) == sent.seen]
    if not sent.known or len(runs) != 1:
        return keyspace.accept_unchecked(sent)
    return keyspace.check(sent._replace(command=(b"ZREM", sent.keys[0], *runs[0])))


def _candidate_lex_ranges(
    members: Sequence[bytes], low: bytes, high: bytes
) -> Iterator[list[bytes]]:
    """Yield each run of adjacent members that a server may take for a lexicographic range.

    A run starts wherever a search for the lower bound can end, and stops before the first member
    beyond the upper bound.
    """
    after = [_satisfies_lex_bound(member, low, upper=False) for member in members]
    for i in range(len(members)):
        if after[i] and not (i and after[i - 1]):
            yield list(takewhile(lambda m: _satisfies_lex_bound(m, high, upper=True), members[i:]))


def _are_lex_bounds(*args: bytes) -> bool:
    return all(arg in (b"-", b"+") or arg[:1] in (b"[", b"(") for arg in args)


def _satisfies_lex_bound(member: bytes, bound: bytes, *, upper: bool) -> bool:
    if bound in (b"-", b"+"):
        return (bound == b"+") == upper
    return bound[:1] == b"[" if member == bound[1:] else (member < bound[1:]) == upper


def _check_geo_search(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check a geographic search.

    With COUNT, the stored members are determined if all matches fit, or if the nearest (or
    farthest) members have no tie with the others.
    """
    if len(sent.keys) < 2:
        is_known = is_determined(sent.entry.name, sent.words, sent.keys, keyspace.state)
        return (
            keyspace.check(sent, equal_in_any_order)
            if is_known
            else keyspace.accept_unchecked(sent)
        )
    query, count = _unlimited_geo_query(sent)
    found = Call(keyspace.state, keyspace.commands, Context(sent.called, UNUSED_RNG)).run(query)
    if count and not isinstance(found, Error) and len(found) > count:
        last, following = (float(each[1]) for each in found[count - 1 : count + 1])
        if b"ANY" in map(bytes.upper, sent.command) or abs(last - following) < _DISTANCE_STEP:
            return keyspace.accept_unchecked(sent)
    return keyspace.check(sent)


def _unlimited_geo_query(sent: SentCommand) -> tuple[Command, int]:
    """Return the read that lists all matches of a search with their distances, and its COUNT."""
    first = _STORING_SEARCHES[sent.entry.name]
    is_store = sent.entry.name == "GEOSEARCHSTORE"
    query = [b"GEOSEARCH", sent.command[2]] if is_store else [*sent.command[:first]]
    query += [b"WITHDIST", b"ASC"]
    args, count = list(sent.command[first:]), 0
    while args:
        arg = args.pop(0)
        option = arg.upper()
        if option == b"COUNT" and args and args[0].isdigit():
            count = int(args.pop(0))
        elif option in (b"STORE", b"STOREDIST"):
            del args[: not is_store]
        elif option == b"FROMMEMBER":
            query += [arg, *args[:1]]
            del args[:1]
        elif option != b"ANY":
            query.append(arg)
    return tuple(query), count


OPTION_RULES: Final[Mapping[str, Callable[[Keyspace, SentCommand], bool]]] = {
    **dict.fromkeys(("SET", "DELEX"), _check_digest_condition),
    **dict.fromkeys(("SORT", "SORT_RO"), _check_sort),
    **dict.fromkeys(_STORING_SEARCHES, _check_geo_search),
    "ZREMRANGEBYLEX": _check_zremrangebylex,
}
