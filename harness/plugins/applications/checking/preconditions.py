"""Tests whether a write would get its recorded reply, without executing it.

Executing and undoing a write costs a copy of its key, however large, and a queue or a counter may
have dozens of writes in flight. Their replies imply their order: a push returns the length of the
list, and a pop returns the first element. A cheap read can test exactly that.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

# A read command, and the reply that it must get just before the write.
Precondition = tuple[tuple[Any, ...], Any]
Words = Sequence[Any]
Rule = Callable[[Words, Any], list[Precondition]]


def _push_precondition(args: Words, reply: Any) -> list[Precondition]:
    """Require the list's length before a push: the reply minus the number of pushed elements."""
    return [(("LLEN", args[1]), reply - len(args[2:]))]


def _pop_rule(index: str) -> Rule:
    """Return a function that gives a pop's precondition: the element at `index` is the reply."""
    return lambda args, reply: [(("LINDEX", args[1], index), reply)] if len(args) == 2 else []


def _increment_rule(sign: int) -> Rule:
    """Return a function that gives the precondition of INCR, DECR and the like.

    The stored value must be the reply minus the signed increment.
    """

    def rule(args: Words, reply: Any) -> list[Precondition]:
        amount = int(args[2]) if args[2:] else 1
        before = reply - sign * amount
        stored = [(("GET", args[1]), str(before))]
        # Redis treats a missing key as a counter of 0.
        return stored if before else [*stored, (("GET", args[1]), None)]

    return rule


def _membership_rule(read: str, *, if_present: int) -> Rule:
    """Return a function that gives the precondition of a write to one member or field.

    The reply to such a write shows whether the member existed.

    Args:
        read: The command that tests whether the member exists.
        if_present: The write's reply if the member exists.
    """

    def rule(args: Words, reply: Any) -> list[Precondition]:
        single = reply in (0, 1) and len(args) == (4 if args[0].upper() == "HSET" else 3)
        return [((read, *args[1:3]), int(reply == if_present))] if single else []

    return rule


_RULES: Final[Mapping[str, Rule]] = {
    "LPUSH": _push_precondition,
    "RPUSH": _push_precondition,
    "LPOP": _pop_rule("0"),
    "RPOP": _pop_rule("-1"),
    "INCR": _increment_rule(1),
    "INCRBY": _increment_rule(1),
    "DECR": _increment_rule(-1),
    "DECRBY": _increment_rule(-1),
    "SADD": _membership_rule("SISMEMBER", if_present=0),
    "SREM": _membership_rule("SISMEMBER", if_present=1),
    "HSET": _membership_rule("HEXISTS", if_present=0),
    "HDEL": _membership_rule("HEXISTS", if_present=1),
}


def preconditions(f: str, args: Words, reply: Any) -> list[Precondition]:
    """Return (read, reply) pairs that test whether a write would get its recorded reply.

    The write gets its reply if and only if one of the reads gets the paired reply. The list is
    empty if no read can test the write.
    """
    name = args[0].upper() if f == "write" and isinstance(args[0], str) else ""
    rule = _RULES.get(name)
    returns_integer = name not in ("LPOP", "RPOP")
    if rule is None or (returns_integer and type(reply) is not int):
        return []
    try:
        return rule(args, reply)
    except TypeError, ValueError, LookupError:  # an invalid argument, which the server refused
        return []
