"""A tiny sequential server for each workload, written from docs/reference/workloads.md.

Each server is a function (state, f, request, recorded_reply) -> (reply, new state). States are
immutable. Requests and replies have the form that they have in a history, without their key. A
server that may choose among several replies uses `recorded_reply` to choose.
"""

from collections.abc import Callable
from typing import Any

Server = Callable[[Any, str, Any, Any], tuple[Any, Any]]


def register(state: Any, f: str, request: Any, recorded_reply: Any) -> tuple[Any, Any]:
    if f == "read":
        return state, state
    if f == "write":
        return request, request
    old, new = request
    return [old, new, state], new if state == old else state


def grow_only_set(state: frozenset, f: str, request: Any, recorded_reply: Any) -> tuple[Any, Any]:
    if f == "read":
        return sorted(state), state
    if f == "contains":
        return [request, request in state], state
    return [request, request not in state], state | {request}


def keyspace(state: frozenset, f: str, request: Any, recorded_reply: Any) -> tuple[Any, Any]:
    if f == "add":
        return request, state | {request}
    if f == "remove":
        return [request, request in state], state - {request}
    if f == "any":  # RANDOMKEY may return any key
        return recorded_reply if recorded_reply in state else min(state, default=None), state
    answers = {
        "contains": lambda: [request, request in state],
        "size": lambda: len(state),
        "read": lambda: sorted(state),
    }
    return answers[f](), state


def counter(state: int, f: str, request: Any, recorded_reply: Any) -> tuple[Any, Any]:
    return (state, state) if f == "read" else ([request, state + request], state + request)


def queue(state: tuple, f: str, request: Any, recorded_reply: Any) -> tuple[Any, Any]:
    """Serve a list queue. The state is (elements, elements moved to the list of BLMOVE).

    The request of a pop is the name of its command. Some push commands do not return the length.
    """
    items, moved = state
    if f == "push":
        reply = request if type(recorded_reply) is int else [request, len(items) + 1]
        return reply, ((*items, request), moved)
    if f == "kept":
        return [["the list of BLMOVE", list(moved)]], state
    if f == "pop":
        if not items:
            return None, state
        return items[0], (items[1:], (*moved, items[0]) if request == "BLMOVE" else moved)
    return list(items), state


def stream(state: tuple, f: str, request: Any, recorded_reply: Any) -> tuple[Any, Any]:
    """Serve a stream with a consumer group. The state is (undelivered, pending).

    A pending entry is (consumer, value, delivery count). The request of a pop is the name of the
    consumer; every second consumer reads with NOACK.
    """
    undelivered, pending = state
    if f == "push":
        return request, ((*undelivered, request), pending)
    if f == "ack":
        left = tuple(each for each in pending if each[1] != request)
        return [request, left != pending], (undelivered, left)
    if f == "claim":
        entry, consumer, _ = request
        moved = tuple((consumer, v, n + 1) if v == entry else (c, v, n) for c, v, n in pending)
        return [entry, consumer, moved != pending], (undelivered, moved)
    if f == "look":
        found = [[v, c, n] for c, v, n in pending if v == request[0]]
        return found[0] if found else [request[0], None, None], state
    if f == "kept":
        consumers = sorted({consumer for consumer, _, _ in pending})
        return [[c, [v for owner, v, _ in pending if owner == c]] for c in consumers], state
    if f == "pop":
        if not undelivered:
            return None, state
        newly_pending = () if request in ("c1", "c3", "c5") else ((request, undelivered[0], 1),)
        return undelivered[0], (undelivered[1:], pending + newly_pending)
    return list(undelivered), state


def lock(state: tuple, f: str, request: Any, recorded_reply: Any) -> tuple[Any, Any]:
    """Serve a lock with fencing tokens. The state is (holder, last token)."""
    holder, token = state
    if f == "read":
        return token, state
    if f == "acquire":
        if holder is not None:
            return [request[0], None], state
        return [request[0], token + 1], (request[0], token + 1)
    held = holder == request  # a release, or the end of a lease
    return [request, held], (None, token) if held else state


def bank(state: tuple, f: str, request: Any, recorded_reply: Any) -> tuple[Any, Any]:
    """Serve bank accounts. The state is (balances, numbers of the applied transfers)."""
    balances, done = state
    if f == "read":
        return {**{str(k): n for k, n in enumerate(balances)}, "transfers": list(done)}, state
    giver, taker, amount = request["from"], request["to"], request["amount"]
    if balances[giver] < amount:
        return {**request, "amount": 0, "balances": [balances[giver], balances[taker]]}, state
    after = list(balances)
    after[giver] -= amount
    after[taker] += amount
    reply = {**request, "balances": [after[giver], after[taker]]}
    return reply, (tuple(after), (*done, request["number"]))


def transactions(state: tuple, f: str, request: Any, recorded_reply: Any) -> tuple[Any, Any]:
    """Serve transactions. The state is the register value or the list of each key."""
    after, reply = list(state), []
    for step_f, k, value in request:
        if step_f == "w":
            after[k] = value
        elif step_f == "append":
            after[k] = (*after[k], value)
        else:
            value = list(after[k]) if isinstance(after[k], tuple) else after[k]
        reply.append([step_f, k, value])
    return reply, tuple(after)


def growing_list(state: tuple, f: str, request: Any, recorded_reply: Any) -> tuple[Any, Any]:
    if f == "read":
        return list(state), state
    # Some appends do not return the length.
    length = len(state) + 1 if recorded_reply is None or recorded_reply[1] is not None else None
    return [request, length], (*state, request)
