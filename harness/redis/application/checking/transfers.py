"""Follows values that MOVE, COPY with DB and SWAPDB carry between databases, and values that DUMP
and RESTORE carry in a format that the model cannot parse.

Databases are checked one after the other, and the recording has such a command as an operation of
unknown effect in its destination. To do better, the linked databases are replayed in turns, each
with the values that the others sent in the previous turn, until these values no longer change.

The values come from one possible order of the source's operations, so they prove nothing against
the server. They are used only if they explain every reply. Otherwise the destinations stay unknown.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Mapping
from typing import Any, Final

from msgspec.structs import replace

from harness.redis.application.checking.model import ServerModel, Transfers
from harness.redis.application.checking.operations import AppOperation
from harness.redis.application.checking.replay import Replay

MAX_REPLAYED: Final = 200_000  # operations, in all turns
MAX_TURNS: Final = 12
Databases = dict[str, list[AppOperation]]


def carries_data(op: AppOperation) -> bool:
    """Return whether an operation stores values that were written to another database."""
    return op.value[0][0] in ("(receive)", "(exchange)")


def follow_transfers(databases: Databases, model: ServerModel) -> None:
    """Replace the operations of unknown effect that transfers have left in some databases."""
    transfers = model.new_transfers()
    for name in [name for name in databases if name.isdigit() and name != "0"]:
        if model.is_engine and all(op.f == "other" for op in databases[name]):
            del databases[name]  # the server has only one database, so it refused these transfers
    linked = _link_commands(databases, model, transfers)
    if model.shared:  # there are keys whose values the history lacks
        return
    linked |= _link_dumps(databases, model, transfers)
    swapped = _link_swaps(databases, transfers)
    candidates = {**{name: databases[name] for name in linked}, **swapped}
    if candidates and _replay_until_stable(candidates, model, transfers):
        databases.update(swapped)
    else:
        transfers.clear_values()


def _commands(op: AppOperation, model: ServerModel) -> Iterator[tuple[Any, Any]]:
    """Yield an answered operation's commands with their replies, None for those of scripts."""
    args, reply = op.value[:2]
    if op.f != "exec":
        pairs: Any = [(args, reply)]
    else:
        pairs = zip(args[2], reply or [0] * len(args[2]), strict=False)  # aborted: no effect
    for command, result in pairs:
        trace = model.trace_of(command)
        yield from [(command, result)] if trace is None else ((each, None) for each in trace)


def _link_commands(databases: Databases, model: ServerModel, transfers: Transfers) -> set[str]:
    """Connect each answered MOVE and COPY with its destination; return the databases involved."""
    sources = [
        (name, op, tuple(map(_hashable, args)), reply, target)
        for name, operations in databases.items()
        for op in operations
        if op.known and op.f in ("write", "exec", "script")
        for args, reply in _commands(op, model)
        if (target := transfers.target(args)) is not None
    ]
    if not sources:
        return set()
    # The model finds a route by the command and its times, which must therefore be unique.
    repeats = Counter((args, op.value[2:]) for _, op, args, _, _ in sources)
    arrivals: dict[Hashable, list[AppOperation]] = {}
    for name, operations in databases.items():
        for op in operations:
            if op.f == "other" and op.known:
                keys = model.keys_of(op.f, *op.value[:2])  # `op.keys` also has the watched keys
                arrivals.setdefault((name, *keys, _request_identity(op)), []).append(op)
    linked: set[str] = set()
    needless: set[int] = set()
    for name, op, args, reply, target in sources:
        found = arrivals.get((*target, _request_identity(op)), [])
        if len(found) != 1 or repeats[args, op.value[2:]] > 1:
            continue
        (arrival,), receive = found, transfers.add(args, reply, op.value[2:], name)
        if receive is None:
            needless.add(arrival.call)
        else:
            arrival.f, arrival.value = "write", (receive, "OK", *op.value[2:])
            arrival.keys = frozenset({target[1]})
            linked |= {name, target[0]}
    for operations in databases.values():
        operations[:] = [op for op in operations if op.call not in needless]
    return linked


def _link_dumps(databases: Databases, model: ServerModel, transfers: Transfers) -> set[str]:
    """Connect each unparsed RESTORE with the first DUMP that returned its payload; return the
    databases involved."""
    dumps: dict[str, tuple[str, Any, Any]] = {}
    restores = []
    for name, operations in databases.items():
        for op in operations:
            for args, reply in _commands(op, model) if op.known and op.f != "other" else ():
                if type(reply) is str and str(args[0]).upper() == "DUMP":
                    dumps.setdefault(reply, (name, args, op.value[2:]))
                elif (payload := transfers.unparsed_payload(args)) is not None:
                    restores.append((name, args, payload))
    linked: set[str] = set()
    for name, args, payload in restores:
        if payload in dumps:
            source, dump, times = dumps[payload]
            transfers.add_restore(args, dump, times)
            linked |= {name, source}
    return linked


def _hashable(arg: Any) -> Any:
    return arg if type(arg) is str else tuple(arg)


def _request_identity(op: AppOperation) -> Hashable:
    """Return an identifier of the request that produced an operation. A request may produce
    operations in several databases.
    """
    args = op.value[0]
    shape = [each[:2] for each in args[2]] if args[0] == "EXEC" else [args[:3]]
    return op.connection, op.pair.invoke.time, *shape


def _is_swap(op: AppOperation) -> bool:
    return op.f == "other" and op.known and op.value[0][0] == "SWAPDB" and len(op.value[0]) == 4


def _link_swaps(databases: Databases, transfers: Transfers) -> Databases:
    """Return the swapped databases with one operation for each answered SWAPDB, whose words are
    SWAPDB, a number that identifies it, and the two databases."""
    swaps = {op.value[0]: op for each in databases.values() for op in each if _is_swap(op)}
    names = {name for args in swaps for name in args[2:]}
    found = {name: [op for op in databases.get(name, ()) if not _is_swap(op)] for name in names}
    keys = frozenset(key for each in found.values() for op in each for key in op.keys)
    for args, op in swaps.items():
        for name, side in zip(args[2:], transfers.add_swap(keys), strict=True):
            found[name].append(replace(op, f="write", value=(side, "OK", *op.value[2:]), keys=keys))
    return {name: sorted(found[name], key=lambda op: op.call) for name in sorted(names)}


def _replay_until_stable(
    databases: Mapping[str, list[AppOperation]], model: ServerModel, transfers: Transfers
) -> bool:
    """Fill in the transferred values; return whether they explain all replies."""

    def explains(*, recording: bool) -> bool:
        transfers.recording, explained = recording, True
        for _, operations in sorted(databases.items()):
            model.forget_steps()
            replay = Replay(model, model.keyspace())
            # Pass copies, because a replay may add keys to the operations.
            replay.run([replace(op) for op in operations])
            explained = explained and not (replay.unexplained or replay.bound or replay.miscounts)
        transfers.recording = False
        model.forget_steps()
        return explained

    turns = min(MAX_TURNS, MAX_REPLAYED // sum(map(len, databases.values())))
    for _ in range(turns):
        before = transfers.contents()
        explains(recording=True)
        if transfers.contents() == before:
            return explains(recording=False)
    return False
