"""Executes operations of an application, one by one, and puts back what they have changed."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations
from typing import Any, Final

from harness.application.checking.model import Keyspace
from harness.application.checking.operations import Done
from harness.history.columns import OPEN

NEAR: Final = 3  # keys of a command that may have expired, of which all combinations are tried
LATE: Final = OPEN, 0


class Span:
    """Operations since a place in the replay. `kept`: what the keys held there that were written
    since; `watched`: the WATCHes there."""

    def __init__(self, keyspace: Keyspace) -> None:
        self.done: list[Done] = []
        self.kept: dict[bytes, Any] = {}
        self.watches = dict(keyspace.watches)
        self.broken = set(keyspace.broken)

    def add(self, later: Span) -> None:
        self.done += later.done
        self.kept = {**later.kept, **self.kept}


def changes(keyspace: Keyspace, op: Done) -> bool:
    """Return whether an operation may change its keys. A read does if one has expired."""
    return not op.is_read or bool(keyspace.near(op.keys, 0, op.value[3]))


def executed(keyspace: Keyspace, op: Done) -> bool:
    """Execute an operation; return whether its reply is right."""
    keyspace.used.clear()
    return keyspace.execute(op.f, op.value, op.known)


def tried(keyspace: Keyspace, op: Done) -> bool:
    """Execute an operation, after keys have expired that may have; return whether its reply is
    right. If not, nothing has changed."""
    if not changes(keyspace, op):
        return executed(keyspace, op)  # without copies of what may be long
    before = {key: keyspace.copy(key) for key in op.keys}
    watched = dict(keyspace.watches), set(keyspace.broken)
    near = keyspace.near(op.keys, *op.value[2:])[:NEAR]
    for gone in (some for n in range(len(near) + 1) for some in combinations(near, n)):
        keyspace.expire(gone)
        if executed(keyspace, op):
            return True
        keyspace.put_back({**keyspace.used, **before})
        keyspace.watches, keyspace.broken = dict(watched[0]), set(watched[1])
    return False


def noticed(operations: Sequence[Done]) -> dict[int, tuple[int, int]]:
    """Return for writes, by call, when the last of their words first was in the reply to another
    one, and at which place in it."""
    seen: dict[tuple[bytes, str], tuple[int, int]] = {}
    whole: dict[tuple[bytes, int], int] = {}  # when long replies first came, which may be one
    for op in operations:
        reply = op.value[1]
        if op.known and len(op.keys) == 1 and op.f != "exec":
            (key,) = op.keys
            if type(reply) is tuple:
                if whole.get((key, id(reply)), OPEN) <= op.ret:
                    continue
                whole[key, id(reply)] = op.ret
            for i, text in enumerate(reply if type(reply) is tuple else (reply,)):
                if type(text) is str and seen.get((key, text), LATE) > (op.ret, i):
                    seen[key, text] = op.ret, i
    found = {}
    for op in operations:
        word = op.value[0][-1]
        if not op.is_read and len(op.keys) == 1 and type(word) is str:
            (key,) = op.keys
            if (key, word) in seen:
                found[op.call] = seen[key, word]
    return found
