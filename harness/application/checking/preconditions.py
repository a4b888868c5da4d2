"""Tells whether a command would have its reply now, without executing it.

To try a command and take it back costs a copy of its key, however long that is, and on a queue or a
counter dozens of commands are under way at once. Their replies tell their order: a push returns the
length of the list, a pop the element that was first. A read can ask for just that.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

Question = tuple[tuple[Any, ...], Any]  # a read, and the reply that it must have
Words = Sequence[Any]


def _pushed(words: Words, reply: Any) -> list[Question]:
    return [(("LLEN", words[1]), reply - len(words[2:]))]


def _popped(index: str) -> Callable[[Words, Any], list[Question]]:
    return lambda words, reply: [(("LINDEX", words[1], index), reply)] if len(words) == 2 else []


def _counted(sign: int) -> Callable[[Words, Any], list[Question]]:
    def asked(words: Words, reply: Any) -> list[Question]:
        by = int(words[2]) if words[2:] else 1
        before = reply - sign * by
        made = [(("GET", words[1]), str(before))]
        return made if before else [*made, (("GET", words[1]), None)]

    return asked


def _of_one(read: str, *, there: int) -> Callable[[Words, Any], list[Question]]:
    """Ask whether a member is there. `there`: the reply to the command if it is."""

    def asked(words: Words, reply: Any) -> list[Question]:
        alone = reply in (0, 1) and len(words) == (4 if words[0].upper() == "HSET" else 3)
        return [((read, *words[1:3]), int(reply == there))] if alone else []

    return asked


_ASKED: Final[Mapping[str, Callable[[Words, Any], list[Question]]]] = {
    "LPUSH": _pushed, "RPUSH": _pushed, "LPOP": _popped("0"), "RPOP": _popped("-1"),
    "INCR": _counted(1), "INCRBY": _counted(1), "DECR": _counted(-1), "DECRBY": _counted(-1),
    "SADD": _of_one("SISMEMBER", there=0), "SREM": _of_one("SISMEMBER", there=1),
    "HSET": _of_one("HEXISTS", there=0), "HDEL": _of_one("HEXISTS", there=1),
}  # fmt: skip


def questions(f: str, words: Words, reply: Any) -> list[Question]:
    """Return reads of which one has its reply if, and only if, a command would have its own now;
    none if no read tells that."""
    name = words[0].upper() if f == "write" and isinstance(words[0], str) else ""
    ask = _ASKED.get(name)
    counts = name not in ("LPOP", "RPOP")
    if ask is None or (counts and type(reply) is not int):
        return []
    try:
        return ask(words, reply)
    except (TypeError, ValueError, LookupError):  # an odd argument, which the server has refused
        return []
