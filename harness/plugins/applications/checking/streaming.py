"""Verifies most keys of a large recording in one pass, without storing their operations.

Memory is needed only for the live keys. Each operation is assigned one point in time between its
request and its reply: the time that MONITOR showed, or else the time of the reply. Any such order
respects real time, even if MONITOR's times are wrong. If the model gives the recorded replies in
this order, the operations on a key are linearizable, and the history need not store them.

This pass never reports a violation. It *rejects* a key at the first reply that differs from the
model's, and at the first operation that needs more than one execution of the model (no reply,
WATCH, a script). The keys that were used together with a rejected key are rejected too, and so
are those that pipelines tie to it (see `races`). The full check then gets every operation on the
rejected keys.

For example, if `SET a 1` and `GET a` get the expected replies, `a` is verified. If `INCR b` gets no
reply, `b` is rejected, and so is `c` if the recording contains `MSET b 0 c 0`.
"""

import os
from bisect import bisect_left
from collections.abc import Collection, Iterable, Sequence
from operator import itemgetter
from typing import Any, Final, cast

from harness.history.operations import Pair
from harness.models.base import INCONSISTENT
from harness.plugins.applications.checking.execution import execute_and_check, try_execute
from harness.plugins.applications.checking.invisible_writes import may_be_invisible
from harness.plugins.applications.checking.operations import AppOperation, reads_other_keys
from harness.plugins.applications.checking.races import Races
from harness.plugins.applications.recording.collector import OperationCollector
from harness.plugins.applications.recording.command_classes import (
    BLOCKING,
    DATABASE_WIDE_COMMANDS,
    SCRIPT_CALLS,
    is_keyless,
)
from harness.plugins.applications.recording.keys import KeyRegistry
from harness.plugins.applications.recording.records import ANY, RecordedOperation
from harness.plugins.applications.recording.reply_matching import Exchange
from harness.plugins.applications.recording.sessions import SentCommand, Session
from harness.plugins.applications.recording.values import LongArgument, to_history_arg
from harness.redis.command_table import KEY_LISTINGS
from harness.redis.history.recorded_commands import frozen_command
from harness.redis.resp import Command

# The number of operations that are sorted together; few enough to stay in the CPU cache.
SORT_BATCH_SIZE: Final = 256
# Commands that may read or change keys that they do not name.
_UNNAMED_KEY_COMMANDS: Final = DATABASE_WIDE_COMMANDS.union(
    map(str.encode, KEY_LISTINGS), (b"DBSIZE", b"DEBUG", b"MOVE")
)
# Commands that make one-pass verification impossible if a transaction or script executes them.
_UNNAMED_KEY_COMMANDS_IF_NESTED: Final = _UNNAMED_KEY_COMMANDS | {b"COPY", b"FUNCTION", b"SELECT"}
_TIME: Final = itemgetter(0)


class _Database:
    """The streaming check's state for one database.

    Attributes:
        keyspace: The model's contents of the database.
        direct: The model's fast path, which checks simple single-key commands on their raw bytes.
        accepted: The keys verified so far, each mapped to whether it was written.
        changed: The keys that a write has changed. A pop from a missing list changes none.
        rejected: The keys that are left to the full check.
        races: The keys that pipelines tie together.
    """

    def __init__(self, model: Any) -> None:
        self.keyspace = model.keyspace()
        self.direct = model.direct(self.keyspace)
        self.accepted: dict[bytes, bool] = {}
        self.changed: set[bytes] = set()
        self.rejected: set[bytes] = set()
        self.races = Races()


class _Databases(dict[int, _Database]):
    """The state of each database by its number, created on first use."""

    def __init__(self, model: Any) -> None:
        self._model = model

    def __missing__(self, number: int) -> _Database:
        return self.setdefault(number, _Database(self._model))


class StreamingVerifier:
    """Verifies operations against a server model while the recording is read, in one pass.

    Implements `StreamingCheck`. The databases must be empty at the start.
    """

    def __init__(self, model: Any, ahead_ms: float, excluded: Iterable[str] = ()) -> None:
        """`ahead_ms` is how far the server's wall clock is ahead of the recorder's clock.

        The keys that match a pattern in `excluded` are left to the full check.
        """
        self._excluded = [model.key_matcher(os.fsencode(pattern)) for pattern in excluded]
        self.executed_ns, self.pipelined_ns = 0, -1
        self.gave_up = self.in_final_read = self.observed = self.wrote = False
        self._model, self._ahead_ms = model, ahead_ms
        self._databases = _Databases(model)
        self._used_together = KeyRegistry()
        # Converts one command and its reply at a time to an operation, and is then replaced.
        self._scratch = OperationCollector(model)
        # Operations that await execution, as (time, database, command with reply, operation). For a
        # simple command that is checked on its raw bytes, the last item is only a flag that says
        # whether it writes.
        self._waiting: list[tuple[int, _Database, Exchange, bool | AppOperation]] = []
        self._next_batch_size = SORT_BATCH_SIZE
        self._executed_until = 0
        # The latest execution time of each connection that still has queued operations.
        self._latest_by_connection: dict[int, int] = {}
        self._finished = False
        self._empty = _Database(model)

    # --- classifying operations

    def command(self, session: Session, exchange: Exchange, /) -> str | None:
        name, args, reply = exchange.name, exchange.words, exchange.reply
        database = self._databases[session.database]
        writes = database.direct.is_write(name, args)
        if writes is not None and reply is not None and reply[0] not in b"-!":
            key = args[1]
            if not self.in_final_read:
                called, returned = exchange.called, exchange.returned
                database.races.add(key, session.number, called, returned, writes, self.pipelined_ns)
            if key in database.rejected:
                return None
            if writes or key not in database.accepted:
                database.accepted[key] = writes
            self._enqueue(session, database, exchange, writes)
            return "write" if writes else "read"
        if name in _UNNAMED_KEY_COMMANDS:
            # KEYS is harmless if the harness itself sends it, to read the final state.
            self.gave_up = self.gave_up or not self.in_final_read
        if name in _UNNAMED_KEY_COMMANDS or is_keyless(name, args, self._model.command_table):
            return None
        self._scratch.command(session, exchange)
        return self._accept_or_reject(
            session, exchange, [SentCommand(session.database, args, exchange.at)]
        )

    def transaction(
        self,
        session: Session,
        exchange: Exchange,
        commands: Sequence[SentCommand],
        /,
        *,
        watched: bool,
    ) -> str | None:
        if any(sent.words[0].upper() in _UNNAMED_KEY_COMMANDS_IF_NESTED for sent in commands):
            self.gave_up = True
        self._scratch.transaction(session, exchange, commands, ())
        return self._accept_or_reject(session, exchange, commands, watched=watched)

    def _accept_or_reject(
        self,
        session: Session,
        exchange: Exchange,
        sent: Sequence[SentCommand],
        *,
        watched: bool = False,
    ) -> str | None:
        """Queue the operation just parsed for verification, or leave its keys to the full check.

        Returns the kind of a queued operation, or None if the operation is left to the full check.
        """
        is_special = watched or bool(self._scratch.unmodelled_reads)
        recorded, keys = self._drain_scratch_collector()
        if not recorded:
            return None
        number, database = session.database, self._databases[session.database]
        scripted = any(each.words[0].upper() in SCRIPT_CALLS for each in sent)
        if scripted:
            keys |= self._traced_keys(exchange)
        if recorded[0].f == "other" or (len(recorded) > 1 and not scripted):
            self.gave_up = True
        if any(reads_other_keys(map(to_history_arg, each.words)) for each in sent):
            self.gave_up = True
        is_special |= scripted or any(may_be_invisible(each.words) for each in sent)
        if recorded[0].type != "ok":
            self.reject(number, keys)
            return None
        if not self.in_final_read:
            times, writes = (exchange.called, exchange.returned), recorded[0].writes
            for key in keys:
                database.races.add(key, session.number, *times, writes, self.pipelined_ns)
        if is_special or not database.rejected.isdisjoint(keys):
            database.rejected |= keys
            return None
        if len(keys) > 1:
            self._used_together.join([self._used_together.number(number, key) for key in keys])
        for key in keys:
            database.accepted[key] = recorded[0].writes or database.accepted.get(key, False)
        # MONITOR shows a command when it begins to block, but it takes effect when it replies.
        if exchange.name in BLOCKING:
            self.executed_ns = exchange.returned
        if not self._finished:
            self._enqueue(
                session, database, exchange, self._to_app_operation(recorded[0], keys, sent)
            )
        self.wrote = recorded[0].writes
        return recorded[0].f

    def _drain_scratch_collector(self) -> tuple[list[RecordedOperation], set[bytes]]:
        """Take the operations just parsed that may have taken effect; return them and their
        keys."""
        scratch = self._scratch
        recorded = [each for each in scratch.operations if each.type != "fail"]
        keys = {scratch.keys.names[key][1] for each in recorded for key in each.keys} - {ANY}
        self._scratch = OperationCollector(self._model)
        return recorded, keys

    def _traced_keys(self, exchange: Exchange) -> set[bytes]:
        """Return the keys that the scripts of a request used, according to MONITOR.

        Sets `gave_up`, which abandons one-pass verification, if MONITOR does not show them all.
        """
        keys: set[bytes] = set()
        self.gave_up = self.gave_up or exchange.traces is None
        for command in (command for trace in exchange.traces or () for command in trace):
            name, use = command[0].upper(), self._model.key_access_of(command)
            is_unknown = use is None and not is_keyless(name, command, self._model.command_table)
            if name in _UNNAMED_KEY_COMMANDS_IF_NESTED or is_unknown:
                self.gave_up = True
            keys.update(() if use is None else use[1])
        return keys

    def _to_app_operation(
        self, recorded: RecordedOperation, keys: Iterable[bytes], sent: Sequence[SentCommand]
    ) -> AppOperation:
        """Convert a recorded operation to the form that the model executes, with long values in
        full."""
        by_position = {each.at: each.words for each in sent}
        args = recorded.words
        if recorded.f == "exec":
            args = (
                *args[:2],
                tuple(_expand_long_args(command, by_position) for command in args[2]),
            )
        else:
            args = _expand_long_args(args, by_position)
        called, returned = (
            int(ns / 1e6 + self._ahead_ms) for ns in (recorded.called, recorded.returned)
        )
        value = frozen_command(args, recorded.reply, called, returned + 1)
        return AppOperation(
            recorded.f, value, True, 0, 0, frozenset(keys), False, cast(Pair, None), 0
        )

    def reject(self, database: int, keys: Collection[bytes]) -> None:
        """Leave all operations on `keys` to the full check."""
        self._databases[database].rejected.update(keys)
        # The effect of a WATCH or of an unanswered write extends beyond its interval.
        self._databases[database].races.keys.update(keys)

    # --- executing operations

    def _enqueue(
        self,
        session: Session,
        database: _Database,
        exchange: Exchange,
        operation: bool | AppOperation,
    ) -> None:
        if self._finished:
            return
        # Never schedule an operation before its connection's previous operation, or before
        # operations already executed. Neither bound is later than the reply.
        time_ns = self._latest_by_connection.get(session.number, self._executed_until)
        # This is the hot path, and max() takes several times as long as a comparison.
        if self.executed_ns > time_ns:
            time_ns = self.executed_ns
        self._latest_by_connection[session.number] = time_ns
        self._waiting.append((time_ns, database, exchange, operation))

    def is_due(self) -> bool:
        """Return whether enough operations are queued that `execute_until` should be called."""
        return len(self._waiting) >= self._next_batch_size

    def execute_until(self, time_ns: int) -> None:
        waiting = self._waiting
        waiting.sort(key=_TIME)
        count = bisect_left(waiting, time_ns, key=_TIME)
        for _, database, exchange, operation in waiting[:count]:
            if not isinstance(operation, bool):
                self._execute(database, operation)
                continue
            args, reply = exchange.words, exchange.reply
            assert reply is not None
            if args[1] in database.rejected:
                continue
            was_changed = args[1] in database.changed
            correct = database.direct.execute(args, reply, operation)
            if correct is None:
                self._execute_plain(database, exchange)
            elif not correct:
                database.rejected.add(args[1])
            elif not was_changed:
                if operation and args[1] in database.keyspace.state.values:
                    database.changed.add(args[1])
            elif not self.observed and exchange.name != b"SET":  # a plain SET always returns OK
                self.observed = self._shows_stored_data(args, reply, writes=operation)
        del waiting[:count]
        until = self._executed_until = max(self._executed_until, time_ns)
        self._latest_by_connection = {
            number: ns for number, ns in self._latest_by_connection.items() if ns > until
        }
        # Operations that remain queued are sorted again, so let the queue double before the next
        # sort.
        self._next_batch_size = 2 * len(waiting) + SORT_BATCH_SIZE

    def _execute_plain(self, database: _Database, exchange: Exchange) -> None:
        """Execute a simple command in the full model, after checking its raw bytes was
        undecided."""
        self._scratch.command(Session(0, "", self._scratch), exchange)
        recorded, keys = self._drain_scratch_collector()
        if len(recorded) != 1 or recorded[0].type != "ok":
            database.rejected.add(exchange.words[1])
            return
        sent = [SentCommand(0, exchange.words, exchange.at)]
        self._execute(database, self._to_app_operation(recorded[0], keys, sent))

    def _execute(self, database: _Database, op: AppOperation) -> None:
        keyspace = database.keyspace
        if not op.is_read:
            database.direct.exclude(op.keys)
        may_have_expired = keyspace.maybe_expired_keys(op.keys, *op.value.times)
        if (
            not database.rejected.isdisjoint(op.keys)
            or not (try_execute if may_have_expired else execute_and_check)(keyspace, op)
            or not keyspace.unknown.isdisjoint(op.keys)
        ):
            database.rejected |= op.keys
        elif not (self.observed or database.changed.isdisjoint(op.keys) or _is_blind_write(op)):
            model = self._model
            self.observed = model.step(model.init(), op.f, op.value, True) is INCONSISTENT
        database.changed |= keyspace.written
        keyspace.written.clear()

    def _shows_stored_data(self, command: Command, reply: bytes, *, writes: bool) -> bool:
        """Return whether an empty database would reply differently to a simple command.

        The full check uses the same definition.
        """
        is_same = self._empty.direct.execute(command, reply, writes)
        self._empty.keyspace.state.clear()
        return not is_same

    # --- the result

    def finish(self) -> bool:
        self.execute_until(1 << 62)
        self._finished = True
        for each in self._databases.values():
            for matches in self._excluded:
                each.rejected.update(filter(matches, each.accepted))
        # If a key is left to the full check, so is every key that was used together with it,
        # directly or indirectly.
        together, databases = self._used_together, self._databases
        for database, each in databases.items():
            if each.rejected and each.races.keys:
                together.join([together.number(database, key) for key in each.races.keys])
        groups = {
            together.first(number)
            for number, (database, key) in enumerate(together.names)
            if key in databases[database].rejected
        }
        for number, (database, key) in enumerate(together.names):
            if together.first(number) in groups:
                databases[database].rejected.add(key)
        needs_second_pass = False
        for each in databases.values():
            for key in each.rejected & each.accepted.keys():
                needs_second_pass = True
                del each.accepted[key]
        return needs_second_pass

    def count_changed_keys(self) -> int:
        """Return the number of verified keys that a write has changed."""
        return sum(len(each.changed & each.accepted.keys()) for each in self._databases.values())

    def written(self) -> list[tuple[int, bytes]]:
        """Return the (database, key) pairs that the verified operations wrote."""
        return [
            (number, key)
            for number, database in self._databases.items()
            for key, written in database.accepted.items()
            if written
        ]


def _is_blind_write(op: AppOperation) -> bool:
    """Return whether an operation is a common write whose reply cannot depend on stored data."""
    name, args = op.value.name.upper(), op.value.args
    if name == "SET":
        return len(args) == 3 or (len(args) == 5 and str(args[3]).upper() in ("EX", "PX"))
    return name in ("MSET", "PSETEX", "SETEX")


def _expand_long_args(args: Sequence[Any], sent: dict[int, Command]) -> tuple[Any, ...]:
    """Return a command's arguments, with long values in place of the references to them."""
    return tuple(
        [to_history_arg(sent[w.at][w.index]) if type(w) is LongArgument else w for w in args]
    )
