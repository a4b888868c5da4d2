"""Tracks values that move between databases, or through DUMP and RESTORE.

This covers MOVE, COPY with DB and SWAPDB, and DUMP payloads in a format that the model cannot
parse.

Databases are checked one after the other, and in its destination database such a command is
recorded as an operation of unknown effect. To check more, the linked databases are replayed in
rounds, each with the values that the other databases sent in the previous round, until these values
no longer change. For example, database 1 runs `SET k 5` and `MOVE k 0`. The first round learns that
the value 5 arrives in database 0, and the second round checks a `GET k` there.

The values come from only one possible order of the source's operations, so a mismatch proves no
violation. They are used only if they explain every reply. Otherwise the destination keys stay
unknown.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Mapping
from typing import Any, Final

from msgspec.structs import replace

from harness.history.recorded_commands import Arguments, Reply
from harness.redis.application.checking.model import ServerModel, Transfers
from harness.redis.application.checking.operations import AppOperation
from harness.redis.application.checking.replay import Replay

# Linked databases are replayed repeatedly until the values moved between them are stable. This
# limits the total number of operations in those replays.
MAX_REPLAYED_OPS: Final = 200_000
MAX_ROUNDS: Final = 12
Databases = dict[str, list[AppOperation]]


def carries_data(op: AppOperation) -> bool:
    """Return whether an operation is a synthetic write of values that came from another
    database."""
    return op.value.name in ("(receive)", "(exchange)")


def follow_transfers(databases: Databases, model: ServerModel) -> None:
    """Determine, by replay, the values that MOVE, COPY, SWAPDB and RESTORE wrote, if possible.

    The operations in `databases` are modified in place.
    """
    transfers = model.new_transfers()
    for name in [name for name in databases if name.isdigit() and name != "0"]:
        if model.is_engine and all(op.f == "other" for op in databases[name]):
            del databases[name]  # the server has only one database, so it refused these transfers
    linked = _link_commands(databases, model, transfers)
    # The database has keys whose values the history lacks, so DUMP and SWAPDB cannot be followed.
    if model.shared:
        return
    linked |= _link_dumps(databases, model, transfers)
    swapped = _link_swaps(databases, transfers)
    candidates = {**{name: databases[name] for name in linked}, **swapped}
    if candidates and _replay_until_stable(candidates, model, transfers):
        databases.update(swapped)
    else:
        transfers.clear_values()


def _commands_with_replies(
    op: AppOperation, model: ServerModel
) -> Iterator[tuple[Arguments, Reply]]:
    """Yield (command, reply) for an answered operation. A script's commands have the reply None."""
    # An aborted transaction has no replies. The placeholder 0 means that a command had no effect.
    for command, result in op.value.results or [(each, 0) for each in op.value.commands]:
        trace = model.trace_of(command)
        yield from [(command, result)] if trace is None else ((each, None) for each in trace)


def _link_commands(databases: Databases, model: ServerModel, transfers: Transfers) -> set[str]:
    """Connect each answered MOVE and COPY with its destination; return the databases involved."""
    arrivals: dict[Hashable, list[AppOperation]] = {}
    for name, operations in databases.items():
        for op in operations:
            if op.f == "other" and op.known:
                # Do not use `op.keys`, which also contains the watched keys.
                keys = model.keys_of(op.f, op.value.args, op.value.reply)
                arrivals.setdefault((name, *keys, _request_identity(op)), []).append(op)
    if not arrivals:
        return set()
    sources = [
        (name, op, tuple(map(_hashable, args)), reply, target)
        for name, operations in databases.items()
        for op in operations
        if op.known and op.f in ("write", "exec", "script")
        for args, reply in _commands_with_replies(op, model)
        if (target := transfers.target(args)) is not None
    ]
    # The model identifies a transfer by its command and times, so repeated pairs are not linked.
    repeats = Counter((args, op.value.times) for _, op, args, _, _ in sources)
    linked: set[str] = set()
    needless: set[int] = set()
    for name, op, args, reply, target in sources:
        found = arrivals.get((*target, _request_identity(op)), [])
        if len(found) != 1 or repeats[args, op.value.times] > 1:
            continue
        (arrival,), receive = found, transfers.add(args, reply, op.value.times, name)
        if receive is None:
            needless.add(arrival.call)
        else:
            arrival.f, arrival.value = "write", op.value._replace(args=receive, reply="OK")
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
            for args, reply in (
                _commands_with_replies(op, model) if op.known and op.f != "other" else ()
            ):
                if type(reply) is str and str(args[0]).upper() == "DUMP":
                    dumps.setdefault(reply, (name, args, op.value.times))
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
    args = op.value.args
    shape = [each[:2] for each in args[2]] if args[0] == "EXEC" else [args[:3]]
    return op.connection, op.pair.invoke.time, *shape


def _is_swap(op: AppOperation) -> bool:
    return op.f == "other" and op.known and op.value.name == "SWAPDB" and len(op.value.args) == 4


def _link_swaps(databases: Databases, transfers: Transfers) -> Databases:
    """Return copies of the swapped databases, with a synthetic write for each answered SWAPDB.

    A recorded SWAPDB has the form (SWAPDB, call number, first database, second database).
    """
    swaps = {op.value.args: op for each in databases.values() for op in each if _is_swap(op)}
    names = {str(name) for args in swaps for name in args[2:]}
    found = {name: [op for op in databases.get(name, ()) if not _is_swap(op)] for name in names}
    keys = frozenset(key for each in found.values() for op in each for key in op.keys)
    for args, op in swaps.items():
        for name, side in zip(args[2:], transfers.add_swap(keys), strict=True):
            found[str(name)].append(
                replace(op, f="write", value=op.value._replace(args=side, reply="OK"), keys=keys)
            )
    return {name: sorted(found[name], key=lambda op: op.call) for name in sorted(names)}


def _replay_until_stable(
    databases: Mapping[str, list[AppOperation]], model: ServerModel, transfers: Transfers
) -> bool:
    """Replay the databases until the transferred values are stable; return whether all replies
    fit."""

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

    rounds = min(MAX_ROUNDS, MAX_REPLAYED_OPS // sum(map(len, databases.values())))
    for _ in range(rounds):
        before = transfers.contents()
        explains(recording=True)
        if transfers.contents() == before:
            return explains(recording=False)
    return False
