"""A tiny sequential server for each workload, written from docs/workloads.md.

Each server is a function (state, f, request, recorded_reply) -> (reply, new state). States are
immutable. Requests and replies have the form that they have in a history, without their key. A
server that may choose among several replies uses `recorded_reply` to choose.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

Server = Callable[[Any, str, Any, Any], tuple[Any, Any]]


def register(state: Any, f: str, asked: Any, seen: Any) -> tuple[Any, Any]:
    if f == "read":
        return state, state
    if f == "write":
        return asked, asked
    old, new = asked
    return [old, new, state], new if state == old else state


def elements(state: frozenset, f: str, asked: Any, seen: Any) -> tuple[Any, Any]:
    if f == "read":
        return sorted(state), state
    if f == "contains":
        return [asked, asked in state], state
    return [asked, asked not in state], state | {asked}


def keyspace(state: frozenset, f: str, asked: Any, seen: Any) -> tuple[Any, Any]:
    if f == "add":
        return asked, state | {asked}
    if f == "remove":
        return [asked, asked in state], state - {asked}
    if f == "any":  # RANDOMKEY may return any key
        return seen if seen in state else min(state, default=None), state
    answers = {"contains": lambda: [asked, asked in state], "size": lambda: len(state),
               "read": lambda: sorted(state)}  # fmt: skip
    return answers[f](), state


def counter(state: int, f: str, asked: Any, seen: Any) -> tuple[Any, Any]:
    return (state, state) if f == "read" else ([asked, state + asked], state + asked)


def queue(state: tuple, f: str, asked: Any, seen: Any) -> tuple[Any, Any]:
    """Serve a list queue. The state is (elements, elements moved to the list of BLMOVE).

    The request of a pop is the name of its command. Some push commands do not return the length.
    """
    inside, moved = state
    if f == "push":
        told = asked if type(seen) is int else [asked, len(inside) + 1]
        return told, ((*inside, asked), moved)
    if f == "kept":
        return [["the list of BLMOVE", list(moved)]], state
    if f == "pop":
        if not inside:
            return None, state
        return inside[0], (inside[1:], (*moved, inside[0]) if asked == "BLMOVE" else moved)
    return list(inside), state


def stream(state: tuple, f: str, asked: Any, seen: Any) -> tuple[Any, Any]:
    """Serve a stream with a consumer group. The state is (undelivered, pending).

    A pending entry is (consumer, value, delivery count). The request of a pop is the name of the
    consumer; every second consumer reads with NOACK.
    """
    inside, pending = state
    if f == "push":
        return asked, ((*inside, asked), pending)
    if f == "ack":
        left = tuple(each for each in pending if each[1] != asked)
        return [asked, left != pending], (inside, left)
    if f == "claim":
        entry, consumer, _ = asked
        moved = tuple((consumer, v, n + 1) if v == entry else (c, v, n) for c, v, n in pending)
        return [entry, consumer, moved != pending], (inside, moved)
    if f == "look":
        found = [[v, c, n] for c, v, n in pending if v == asked[0]]
        return found[0] if found else [asked[0], None, None], state
    if f == "kept":
        consumers = sorted({consumer for consumer, _, _ in pending})
        return [[c, [v for of, v, _ in pending if of == c]] for c in consumers], state
    if f == "pop":
        if not inside:
            return None, state
        kept = () if asked in ("c1", "c3", "c5") else ((asked, inside[0], 1),)
        return inside[0], (inside[1:], pending + kept)
    return list(inside), state


def lock(state: tuple, f: str, asked: Any, seen: Any) -> tuple[Any, Any]:
    """Serve a lock with fencing tokens. The state is (holder, last token)."""
    holder, token = state
    if f == "read":
        return token, state
    if f == "acquire":
        if holder is not None:
            return [asked[0], None], state
        return [asked[0], token + 1], (asked[0], token + 1)
    held = holder == asked  # a release, or the end of a lease
    return [asked, held], (None, token) if held else state


def bank(state: tuple, f: str, asked: Any, seen: Any) -> tuple[Any, Any]:
    """Serve bank accounts. The state is (balances, numbers of the applied transfers)."""
    balances, done = state
    if f == "read":
        return {**{str(k): n for k, n in enumerate(balances)}, "transfers": list(done)}, state
    giver, taker, amount = asked["from"], asked["to"], asked["amount"]
    if balances[giver] < amount:
        return {**asked, "amount": 0, "balances": [balances[giver], balances[taker]]}, state
    after = list(balances)
    after[giver] -= amount
    after[taker] += amount
    told = {**asked, "balances": [after[giver], after[taker]]}
    return told, (tuple(after), (*done, asked["number"]))


def transactions(state: tuple, f: str, asked: Any, seen: Any) -> tuple[Any, Any]:
    """Serve transactions. The state is the register value or the list of each key."""
    after, answer = list(state), []
    for what, k, value in asked:
        if what == "w":
            after[k] = value
        elif what == "append":
            after[k] = (*after[k], value)
        else:
            value = list(after[k]) if isinstance(after[k], tuple) else after[k]
        answer.append([what, k, value])
    return answer, tuple(after)


def growing_list(state: tuple, f: str, asked: Any, seen: Any) -> tuple[Any, Any]:
    if f == "read":
        return list(state), state
    # Some appends do not return the length.
    length = len(state) + 1 if seen is None or seen[1] is not None else None
    return [asked, length], (*state, asked)
