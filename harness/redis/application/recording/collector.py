"""Converts the commands of all connections to operations, and determines their keys and outcomes.

The keys are grouped later, by `ordering`, when all operations are known.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Sequence
from functools import cached_property
from itertools import chain, count, pairwise
from typing import Any, Final, NamedTuple

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.history.operations import NO_REPLY, OpType, Position
from harness.history.recorded_commands import commands_in
from harness.history.script_events import (
    AMBIGUOUS_ERROR,
    LIBRARIES_DATABASE,
    LIBRARIES_KEY,
    may_raise,
)
from harness.redis.application.recording import scripts
from harness.redis.application.recording.command_classes import (
    DATABASE_WIDE_COMMANDS,
    SCRIPT_CALLS,
    is_keyless,
)
from harness.redis.application.recording.keys import KeyRegistry
from harness.redis.application.recording.listings import LISTING, SCAN, ScanTracker
from harness.redis.application.recording.replies import (
    ReplyConverter,
    reply_shape_error,
    to_resp2_shape,
    wrong_result_count,
)
from harness.redis.application.recording.reply_matching import Exchange, Trace
from harness.redis.application.recording.scripts import (
    EVAL_TO_EVALSHA,
    FLUSHALL,
    FUNCTION_CALLS,
    ScriptRegistry,
)
from harness.redis.application.recording.server import Server
from harness.redis.application.recording.sessions import SentCommand, Session, Watch
from harness.redis.application.recording.values import (
    MAX_INLINE_VALUE_BYTES,
    LongArgument,
    reference_long_args,
    to_history_arg,
)
from harness.redis.application.recording.waits import WAIT_COMMANDS, WaitLog
from harness.redis.client import DEFINITE_CODES, Form, outcome_of
from harness.redis.command_table import FLUSHES, WRITING_SCRIPTS
from harness.redis.resp import Command, decode, error_text
from harness.topology import slot_of

# Error codes that count as ordinary results: the server executed the command, and the model can
# predict the error.
_RESULT_ERROR_CODES: Final = frozenset(
    {"ERR", "WRONGTYPE", "NOGROUP", "BUSYGROUP", "BUSYKEY", "INVALIDOBJ"}
)
# Error codes with which the server refuses to run a command. If a script returns any other code,
# the script itself may have produced it.
_REFUSAL_ERROR_CODES: Final = DEFINITE_CODES["command"] - {"WRONGTYPE"}
# Texts of errors with which a server refuses to execute a command that the model may know.
_NOT_EXECUTED_ERRORS: Final = ("ERR unknown command", "ERR Can't execute")
# Errors with which a server rejects the arguments of a command before it changes anything.
_BAD_ARGUMENT_ERRORS: Final = (b"-ERR wrong number of arguments", b"-ERR syntax error")
# Commands that may write, but that a replica does not reject outright.
WRITES_ALLOWED_ON_REPLICAS: Final = SCRIPT_CALLS | {b"PFCOUNT"}
# A pseudo-key that stands for all keys of a database, as used by scripts that declare no keys.
ANY: Final = b"(any key)"
# A pseudo-key for scripts that used no key according to MONITOR. Operations are checked by key, so
# each needs at least one.
NO_KEY: Final = b"(no key)"
DEFAULT_DATABASE_COUNT: Final = 16  # The number of databases that Redis has by default.
# An argument of an unknown command is considered a possible key only up to this size.
MAX_POSSIBLE_KEY_BYTES: Final = 1024


class RecordedOperation(msgspec.Struct, gc=False):
    """An operation as the recorder collects it, before it is written to the history.

    Attributes:
        f: The kind of operation. "other" means that the model cannot execute it.
        words: The command name and arguments, as histories store them.
        keys: The key numbers, see `KeyRegistry`.
        writes: Whether the operation may have written.
        called: When the command was sent, on the recorder's clock.
        returned: When the reply arrived or, without a reply, when the connection ended.
        at: The offset in the recording file, which orders operations with the same `called`.
        reply: The reply, as histories store it.
        by_replica: Whether a replica served the operation. Provisional until `mark_replica_reads`
            has run.
        needs_primary: Whether a replica would have refused the operation.
        heard: Whether the application received the complete reply.
        wait_mark: `UNCONFIRMED` or `UNWAITED`, if a write concern applies to this write.
        position: The measured position of a write.
        is_closed: Whether the server closed the connection instead of replying.
    """

    f: str
    words: tuple[Any, ...]
    keys: tuple[int, ...]
    writes: bool
    called: int
    returned: int
    connection: int
    node: str
    at: int = 0
    type: OpType = "ok"
    reply: Any = None
    error: str | None = None
    by_replica: bool = False
    needs_primary: bool = False
    heard: bool = True
    wait_mark: str | None = None
    position: Position | None = None
    is_closed: bool = False


class DatabaseWideOp(msgspec.Struct):
    """An operation that affects all keys of some databases, such as FLUSHALL or SWAPDB.

    Attributes:
        done: The operation.
        databases: The affected databases; None for all databases.
    """

    done: RecordedOperation
    databases: frozenset[int] | None


class KeyUsage(NamedTuple):
    """The keys that a command uses, and whether it writes them.

    Attributes:
        f: The kind of operation that the command is outside a transaction.
        keys: The key numbers, see `KeyRegistry`.
        writes: Whether the command may write.
        needs_primary: Whether a replica refuses the command.
        trace: The commands that a script executed, if the model can execute them too.
    """

    f: str
    keys: tuple[int, ...]
    writes: bool
    needs_primary: bool = False
    trace: Trace | None = None


class QueuedCommand(NamedTuple):
    """A command between MULTI and EXEC that names keys.

    Attributes:
        place: The index of the command's result in the reply to EXEC.
        sent: The command as it was sent.
        use: The keys that the command uses.
    """

    place: int
    sent: SentCommand
    use: KeyUsage


class OperationCollector:
    """Collects the operations of all connections.

    Attributes:
        keys: The numbers of all keys that were used.
        scripts: The scripts and function libraries, and their calls.
        operations: The operations in order of completion.
        sweeps: The operations that affect whole databases, such as FLUSHALL.
        asked: How often each command without keys was sent, by name.
        unmodelled_reads: The names of the reads that were sent, but that the model lacks.
        iterations: The SCAN iterations in progress.
        waits: The WAIT and WAITAOF commands.
    """

    def __init__(self, server: Server) -> None:
        self.keys = KeyRegistry()
        self.scripts = ScriptRegistry()
        self.operations: list[RecordedOperation] = []
        self.sweeps: list[DatabaseWideOp] = []
        self.asked: Counter[str] = Counter()
        self.unmodelled_reads: set[str] = set()
        self.iterations = ScanTracker()
        self.waits = WaitLog()
        self._server = server
        self._replies = ReplyConverter(server)
        self._watch_numbers = count(1)
        self._database_wide_op_numbers = count(1)
        # Operations with unknown commands, and their arguments that may be keys.
        self._unknown_command_ops: list[tuple[RecordedOperation, set[tuple[int, bytes]]]] = []

    # --- the commands of a session

    def command(self, session: Session, exchange: Exchange, /) -> None:
        """Record a command that was sent outside a transaction."""
        sent = SentCommand(session.database, exchange.words, exchange.at)
        use = self._key_usage(exchange.name, sent, exchange.traces[0] if exchange.traces else None)
        if use is None:
            is_recorded = self._record_listing(session, exchange, sent)
            if not is_recorded:
                self._record_keyless(session, exchange, sent)
            if exchange.name in WAIT_COMMANDS and not exchange.silent:
                self._record_wait(session, exchange, is_recorded=is_recorded)
            return
        local_use = (
            use
            if use.f != "other"
            else use._replace(keys=self._keys_in_database(sent.database, use.keys))
        )
        operation = _new_operation(
            local_use, self._stored_args(sent, use, session, exchange), session, exchange
        )
        self._add_with_outcome(
            operation, exchange, "script" if exchange.name in SCRIPT_CALLS else "command"
        )
        if use.f == "other":
            self._note_unknown_commands(operation, [sent])
            # A script that used SELECT gets an additional operation for each key in another
            # database.
            for key in use.keys if local_use.keys != use.keys else ():
                if key not in local_use.keys:
                    self.operations.append(replace(operation, keys=(key,)))
        if use.trace or exchange.name in (b"MOVE", b"COPY"):
            self._record_cross_database_writes(use.trace or [sent.words], operation)

    def watch(self, session: Session, exchange: Exchange, /) -> Watch:
        """Record a WATCH as a read with a unique number, by which its EXEC refers to it."""
        number, names = str(next(self._watch_numbers)), exchange.words[1:]
        use = KeyUsage("read", self._key_numbers(session.database, names), False)
        args = ("WATCH", number, *map(to_history_arg, names))
        self._add_with_outcome(
            operation := _new_operation(use, args, session, exchange), exchange, "command"
        )
        return Watch(number, operation.keys)

    def transaction(
        self, session: Session, exchange: Exchange, commands: Sequence[SentCommand],
        watches: Sequence[Watch], /,
    ) -> None:  # fmt: skip
        """Record a transaction.

        Each database is checked separately, so a transaction becomes several operations if it
        switches databases or contains a command that affects whole databases.
        """
        parts: list[list[QueuedCommand]] = [[]]
        traces = iter(exchange.traces or ())
        for reply_index, sent in enumerate(commands):
            name = sent.words[0].upper()
            use = self._key_usage(name, sent, next(traces, None) if name in SCRIPT_CALLS else None)
            if use is None:
                if self._record_keyless(session, exchange, sent, reply_index):
                    parts.append([])
                continue
            if parts[-1] and parts[-1][-1].sent.database != sent.database:
                parts.append([])
            parts[-1].append(QueuedCommand(reply_index, sent, use))
        first_op_index = len(self.operations)
        for number, part in enumerate(parts):
            if part:
                at = exchange.at if len(parts) == 1 else part[0].sent.at
                self._add_transaction_part(session, exchange, part, () if number else watches, at)
        if error := wrong_result_count([each.words for each in commands], exchange.reply):
            for op in self.operations[first_op_index:]:
                op.type, op.error, op.reply = "info" if op.writes else "fail", error, None

    def _add_transaction_part(
        self, session: Session, exchange: Exchange, part: Sequence[QueuedCommand],
        watches: Sequence[Watch], at: int,
    ) -> None:  # fmt: skip
        """Add consecutive commands of a transaction that were sent to one database."""
        uses, database = [each.use for each in part], part[0].sent.database
        watches = [watch for watch in watches if self._keys_in_database(database, watch.keys)]
        key_lists = [*(watch.keys for watch in watches), *(use.keys for use in uses)]
        by_database: dict[int, list[int]] = {}
        for key in dict.fromkeys(chain.from_iterable(key_lists)):
            by_database.setdefault(self.keys.names[key][0], []).append(key)
        is_modelled = all(use.f != "other" for use in uses)
        watch_numbers = tuple(watch.number for watch in watches)
        stored_commands = [
            self._stored_args(each.sent, each.use, session, exchange) for each in part
        ]
        for keys in by_database.values():
            writes, needs_primary = any(u.writes for u in uses), any(u.needs_primary for u in uses)
            combined_use = KeyUsage(
                "exec" if is_modelled else "other", tuple(keys), writes, needs_primary
            )
            operation = _new_operation(
                combined_use, ("EXEC", watch_numbers, tuple(stored_commands)), session, exchange
            )
            operation.at = at
            self._add_with_outcome(operation, exchange, "exec", [each.place for each in part])
            if operation.f == "other":
                self._note_unknown_commands(operation, [each.sent for each in part])
        for each in part:
            self._record_cross_database_writes(each.use.trace or [each.sent.words], operation)

    # --- commands

    def _key_usage(self, name: bytes, sent: SentCommand, trace: Trace | None) -> KeyUsage | None:
        """Return how a command uses keys, None if it names none."""
        args = sent.words
        if is_keyless(name, args, self._server.command_table) or name in DATABASE_WIDE_COMMANDS:
            return None
        key_usage = self._key_access_of(args)
        if key_usage is None:
            return self._unmodelled_usage(name, sent)
        writes, key_names = key_usage
        if (
            trace is not None
            and (use := self._key_usage_from_trace(sent.database, key_names, trace)) is not None
        ):
            return use
        if not key_names:
            if name not in SCRIPT_CALLS or name.endswith(b"_RO"):
                return None
            key_names = (ANY,)
        f = "script" if name in SCRIPT_CALLS else "write" if writes else "read"
        writes = writes or (f == "script" and not name.endswith(b"_RO"))
        needs_primary = writes and name not in WRITES_ALLOWED_ON_REPLICAS
        return KeyUsage(f, self._key_numbers(sent.database, key_names), writes, needs_primary)

    def _key_access_of(self, args: Command) -> tuple[bool, Sequence[bytes]] | None:
        """Query the model about a command, and note a read that the model lacks."""
        access = self._server.key_access_of(args)
        if access == (False, ()) and self._server.is_unmodelled_read(args):
            self.unmodelled_reads.add(self._server.command_table.name_of(args))
        return access

    def _unmodelled_usage(self, name: bytes, sent: SentCommand) -> KeyUsage | None:
        """Return the keys that a command which the model lacks can reach; None if it uses none."""
        facts = self._server.command_table.find(sent.words)
        if not (facts.may_write or facts.keys):
            return None
        keys = [sent.words[at] for at in facts.key_positions(sent.words)]
        if name == b"MIGRATE":
            # It only deletes keys among its arguments, which `resolve_unknown_commands` finds.
            keys = []
        elif not keys or "incomplete" in facts.flags:
            keys.append(ANY)
        return KeyUsage("other", self._key_numbers(sent.database, keys), True)

    def _key_usage_from_trace(
        self, database: int, declared: Sequence[bytes], trace: Trace
    ) -> KeyUsage | None:
        """Return how a script used keys, from the commands that MONITOR saw it execute.

        Returns None if those commands do not name all their keys.
        """
        keys: dict[int, None] = {}
        selected, writes, f = database, False, "script"
        for args in trace:
            name = args[0].upper()
            if name == b"SELECT":
                # In MONITOR's output, a failed SELECT looks like a successful one. So accept only
                # the databases that exist by default.
                if (
                    len(args) != 2
                    or not args[1].isdigit()
                    or int(args[1]) >= DEFAULT_DATABASE_COUNT
                ):
                    return None
                selected, f = int(args[1]), "other"
            elif not is_keyless(name, args, self._server.command_table):
                use = self._key_access_of(args)
                if use is None or name in DATABASE_WIDE_COMMANDS:
                    return None
                writes = writes or use[0]
                keys.update(dict.fromkeys(self._key_numbers(selected, use[1])))
        # Operations are checked by key, so each needs one: use the declared keys or a placeholder.
        if not self._keys_in_database(database, tuple(keys)):
            keys.update(dict.fromkeys(self._key_numbers(database, declared or (NO_KEY,))))
        return KeyUsage(f, tuple(keys), writes, writes, trace)

    def _keys_in_database(self, database: int, keys: Sequence[int]) -> tuple[int, ...]:
        return tuple([key for key in keys if self.keys.names[key][0] == database])

    def _key_numbers(self, database: int, key_names: Sequence[bytes]) -> tuple[int, ...]:
        if len(key_names) == 1:
            return (self.keys.number(database, key_names[0]),)
        return tuple(dict.fromkeys([self.keys.number(database, key) for key in key_names]))

    def _stored_args(
        self, sent: SentCommand, use: KeyUsage, session: Session, exchange: Exchange
    ) -> tuple[Any, ...]:
        """Return the name and arguments of a command as histories store them."""
        args = sent.words
        name = args[0].upper()
        if name in FUNCTION_CALLS and len(args) > 1:
            number = self.scripts.function_call(
                args[1], _in_flight_period(session, exchange), use.trace
            )
            args = (name, b"%b#%d" % (args[1], number), *args[2:])
        elif name in SCRIPT_CALLS and len(args) > 1:
            sha = args[1].decode("latin-1").lower().replace("#", "?")
            if name in EVAL_TO_EVALSHA:
                name, sha = EVAL_TO_EVALSHA[name].encode(), self.scripts.learn(args[1])
            self.scripts.used.add(sha)
            # The suffix `#n` links this call to the record of the commands that the script
            # executed.
            if use.trace is not None:
                sha += f"#{self.scripts.script_call(use.trace)}"
            args = (name, sha.encode(), *args[2:])
        if max(map(len, args)) <= MAX_INLINE_VALUE_BYTES:
            return tuple(map(to_history_arg, args))
        names = {self.keys.names[key][1] for key in use.keys}
        if name in FUNCTION_CALLS:
            names.add(args[1])
        return reference_long_args(args, sent.at, names, self._stored_value)

    def _stored_value(self, content: bytes) -> str:
        """Return how a value appears in a stored reply: as a digest if it is long."""
        return str(self._server.reply_to("read", ("GET", ""), content))

    def _record_listing(self, session: Session, exchange: Exchange, sent: SentCommand) -> bool:
        """Record a server-wide read, such as KEYS or DBSIZE; return whether the command was
        handled."""
        name, args = exchange.name, sent.words
        if (name not in LISTING and name != SCAN) or exchange.reply is None:
            return False
        reply = decode(exchange.reply)
        if type(reply) is dict:
            return False
        use = KeyUsage("read", (self.keys.number(sent.database, ANY),), False)
        arguments = to_history_arg(name), *map(to_history_arg, args[1:])
        operation = _new_operation(use, arguments, session, exchange)
        if (shape_error := reply_shape_error(name, reply, exchange.reply)) is not None:
            self.operations.append(replace(operation, type="fail", error=shape_error))
            return True
        if name == SCAN:
            node_and_database = session.node, sent.database
            iteration = self.iterations.add_reply(node_and_database, args, reply, exchange.called)
            if iteration is None:
                # The last SCAN completes the iteration, which is recorded as one read that spans
                # all its commands.
                return True
            operation.called, reply = iteration.called, iteration.names
            operation.words = (operation.words[0], "0", *operation.words[2:])
        operation.reply = self._server.reply_to("read", operation.words, reply)
        self.operations.append(operation)
        return True

    def _record_wait(self, session: Session, exchange: Exchange, *, is_recorded: bool) -> None:
        """Add a WAIT or WAITAOF to `waits`. `is_recorded` means that it is the last operation."""
        if not is_recorded:
            # The history omits an operation without keys. It is added so that its connection
            # records whether the application received the reply.
            use, name = KeyUsage("read", (), False), to_history_arg(exchange.name)
            self.operations.append(_new_operation(use, (name,), session, exchange))
        self.waits.add(self.operations[-1], exchange.words, exchange.reply)

    def _record_keyless(
        self,
        session: Session,
        exchange: Exchange,
        sent: SentCommand,
        reply_index: int | None = None,
    ) -> bool:
        """Record a keyless command, and return whether it may have changed whole databases.

        `reply_index` is the command's index in its transaction; None outside a transaction.
        """
        args = sent.words
        name = args[0].upper()
        if name not in DATABASE_WIDE_COMMANDS and list(map(bytes.upper, args[:2])) != [
            b"DEBUG",
            b"POPULATE",
        ]:
            self.asked[name.decode("latin-1")] += 1
            if name == b"SCRIPT" and len(args) == 3 and args[1].upper() == b"LOAD":
                self.scripts.learn(args[2])
            elif name == b"FUNCTION" and len(args) > 1:
                self._record_function_command(session, exchange, args, reply_index)
            return False
        if not _may_have_happened(exchange.reply, reply_index):
            return False
        databases = None if name == b"FLUSHALL" else frozenset({sent.database})
        swapped = [int(arg) for arg in args[1:] if arg.isdigit()] if name == b"SWAPDB" else []
        if name == b"SWAPDB":
            databases = frozenset(swapped)
            if len(swapped) == 2 and len(databases) == 1:
                # Swapping a database with itself changes nothing.
                return False
        use = KeyUsage("write" if name.decode() in FLUSHES else "other", (), True, True)
        # The history gets a copy of this operation for each group of related keys. The number shows
        # which copies belong together.
        numbered = (
            to_history_arg(name),
            f"#{next(self._database_wide_op_numbers)}",
            *map(str, swapped),
        )
        operation = _new_operation(use, numbered, session, exchange)
        operation.at = sent.at
        self.sweeps.append(DatabaseWideOp(operation, databases))
        # Add it to `operations` too, so that its connection records its position and whether the
        # application received the reply.
        if name.decode() in FLUSHES or swapped:
            self.operations.append(operation)
        operation.type, operation.error, _ = _classify_reply(exchange, "command", writes=True)
        operation.reply = "OK"
        return operation.type != "fail"

    def _record_function_command(
        self, session: Session, exchange: Exchange, args: Command, reply_index: int | None
    ) -> None:
        """Record a FUNCTION command that changes or lists the libraries."""
        action = args[1].upper()
        if action in scripts.LIBRARY_CHANGING_SUBCOMMANDS and _may_have_happened(
            exchange.reply, reply_index
        ):
            change = scripts.library_change(args)
            use = KeyUsage("other" if change is None else "write", self._library_keys(), True, True)
            operation = _new_operation(
                use, change or ("FUNCTION", to_history_arg(action)), session, exchange
            )
            operation.type, operation.reply = ("ok", "OK") if exchange.reply else ("info", None)
            operation.error = None if exchange.reply else NO_REPLY
            self.operations.append(operation)
            period = _in_flight_period(session, exchange)
            if action == b"LOAD":
                sha, functions = self.scripts.learn(args[-1]), self._server.functions_in(args[-1])
                self.scripts.loads.append(scripts.LibraryLoad(period, sha, functions))
            elif action == b"RESTORE":
                self.scripts.loads.append(scripts.LibraryLoad(period, None, None))
        elif tuple(map(bytes.upper, args)) == scripts.LISTING and reply_index is None:
            reply = scripts.parse_function_list(exchange.reply and decode(exchange.reply))
            if reply is not None:
                use = KeyUsage("read", self._library_keys(), False)
                operation = _new_operation(
                    use, tuple(map(to_history_arg, scripts.LISTING)), session, exchange
                )
                self.operations.append(replace(operation, reply=reply))

    def _library_keys(self) -> tuple[int, ...]:
        """Return, as a 1-tuple, the id of the pseudo-key that stands for the function libraries."""
        return (self.keys.number(LIBRARIES_DATABASE, LIBRARIES_KEY),)

    def _record_cross_database_writes(
        self, commands: Sequence[Command], operation: RecordedOperation
    ) -> None:
        """Record a write of unknown effect on the destination key of each MOVE or COPY with DB."""
        is_refused = operation.f == "write" and (not operation.writes or operation.reply == 0)
        for args in commands if operation.type != "fail" and not is_refused else ():
            if (target := _transfer_destination(args)) is not None:
                keys = (self.keys.number(*target),)
                self.operations.append(replace(operation, f="other", keys=keys, reply=None))

    # --- outcomes

    def _add_with_outcome(
        self,
        operation: RecordedOperation,
        exchange: Exchange,
        form: Form,
        result_indexes: Sequence[int] = (),
    ) -> None:
        """Add an operation and set its outcome from the reply.

        For a transaction, `result_indexes` selects the operation's results from the reply to EXEC.
        """
        self.operations.append(operation)
        operation.type, operation.error, is_result = _classify_reply(
            exchange, form, writes=operation.writes
        )
        may_have_run = exchange.reply is not None and not exchange.injected
        if form == "script" and operation.writes and not is_result and may_have_run:
            is_result = self._resolve_script_error(
                operation, exchange, error_text(exchange.reply or b"") or ""
            )
        if form == "command" and exchange.reply is not None and exchange.reply[0] in b"-!":
            # A single command that returns an error has no effect, unless its outcome is unknown.
            operation.writes = operation.writes and operation.type == "info"
            if operation.f == "other" and exchange.reply.startswith(_BAD_ARGUMENT_ERRORS):
                operation.type, operation.error = "fail", error_text(exchange.reply)
        if not is_result or exchange.reply is None or operation.f == "other":
            return
        if form != "exec":
            operation.reply = self._replies.of(
                operation.f, operation.words, exchange.name, exchange.reply
            )
            return
        reply = decode(exchange.reply)
        if (shape_error := reply_shape_error(exchange.name, reply, exchange.reply)) is not None:
            operation.type, operation.error = "info" if operation.writes else "fail", shape_error
            return
        if reply is not None and len(reply) <= result_indexes[-1]:
            operation.f = "other"  # the replies cannot be matched with the commands
            return
        if reply is not None:
            commands = operation.words[2]
            reply = [
                to_resp2_shape(command[0].upper().encode(), reply[i])
                for i, command in zip(result_indexes, commands, strict=True)
            ]
        operation.reply = self._server.reply_to(operation.f, operation.words, reply)

    def _resolve_script_error(
        self, operation: RecordedOperation, exchange: Exchange, error: str
    ) -> bool:
        """Set the outcome of a possibly writing script whose error looks like a server's rejection.

        A script can itself return any error, such as BUSY, after it has written. The error is
        attributed to the script if the trace has a write and the source or arguments contain the
        error code. If only one of the two conditions holds, the script may or may not have
        written, so its outcome is `info`.

        Returns:
            Whether the error is the script's own result.
        """
        is_unknown_command = error.startswith(_NOT_EXECUTED_ERRORS)
        start = b" ".join(error.encode().split()[: 2 if is_unknown_command else 1])
        script_may_raise = may_raise(
            start, self.scripts.sources(exchange.words), exchange.words[3:]
        )
        if script_may_raise and exchange.traces:
            operation.type, operation.error = "ok", None
        elif script_may_raise or exchange.traces:
            operation.type, operation.error = "info", f"{AMBIGUOUS_ERROR}: {error[:100]}"
        return operation.type == "ok"

    # --- analysis that needs the complete recording

    def _note_unknown_commands(
        self, operation: RecordedOperation, commands: Sequence[SentCommand]
    ) -> None:
        """Remember the arguments of commands that the model does not know: any may be a key."""
        args = {
            (each.database, w)
            for each in commands
            for w in each.words
            if len(w) <= MAX_POSSIBLE_KEY_BYTES
        }
        self._unknown_command_ops.append((operation, args))

    def resolve_unknown_commands(self) -> None:
        """Resolve the keys of unknown commands, and find the scripts that cannot be replayed.

        An argument of an unknown command counts as a key if another command used it as a key.
        """
        for operation, args in self._unknown_command_ops:
            if operation.writes and (slot := _flushed_slot(operation)) is not None:
                self._restrict_to_slot(operation, slot)
                continue
            extra_keys = {self.keys.known(*each) for each in args} - {None, *operation.keys}
            all_keys = [*operation.keys, *sorted(key for key in extra_keys if key is not None)]
            database = self.keys.names[all_keys[0]][0] if all_keys else 0
            operation.keys = tuple(key for key in all_keys if self.keys.names[key][0] == database)
        self._unknown_command_ops.clear()
        self.scripts.find_libraries()
        wildcard_keys = {number for number, (_, name) in enumerate(self.keys.names) if name == ANY}
        databases = frozenset(database for database, _ in self.keys.names) - {LIBRARIES_DATABASE}
        # The set of databases is known only now that the recording is complete.
        for sweep in self.sweeps:
            sweep.databases = databases if sweep.databases is None else sweep.databases
        for operation in self.operations:
            cross_db_commands = (
                self._cross_database_commands(operation)
                if operation.f not in ("read", "write")
                else set()
            )
            if not cross_db_commands <= {FLUSHALL}:
                operation.f = "other"
            if operation.f == "other" and (
                cross_db_commands - {None}
                or (operation.writes and not wildcard_keys.isdisjoint(operation.keys))
            ):
                self.sweeps.append(DatabaseWideOp(operation, databases))
            elif None in cross_db_commands:
                self.sweeps.append(
                    DatabaseWideOp(operation, frozenset({self.keys.names[operation.keys[0]][0]}))
                )
            elif cross_db_commands == {FLUSHALL}:
                # The script's FLUSHALL has an unknown effect only on the other databases; the model
                # can execute the script in its own database.
                other_databases = databases - {self.keys.names[operation.keys[0]][0]}
                self.sweeps.append(DatabaseWideOp(replace(operation, f="other"), other_databases))

    def _restrict_to_slot(self, operation: RecordedOperation, slot: int) -> None:
        """Replace an operation with a copy for each key of a hash slot, in every database."""
        operation.keys = ()
        self.operations += [replace(operation, keys=(key,)) for key in self._keys_by_slot[slot]]

    @cached_property
    def _keys_by_slot(self) -> defaultdict[int, list[int]]:
        by_slot, pseudo_keys = defaultdict(list), self.pseudo_key_numbers()
        for key, (_, name) in enumerate(self.keys.names):
            if key not in pseudo_keys:
                by_slot[slot_of(name)].append(key)
        return by_slot

    def _untraced_script_calls(self, operation: RecordedOperation) -> list[Sequence[Any]]:
        """Return an operation's script calls that may have written, unobserved by MONITOR."""
        return [
            command
            for command in commands_in(operation.words)
            if command[0] in WRITING_SCRIPTS
            and len(command) > 1
            and not self.scripts.is_traced(command)
        ]

    def _cross_database_commands(self, operation: RecordedOperation) -> set[str | None]:
        """Return the commands with which an operation's scripts may use other databases.

        This covers only the scripts that MONITOR did not observe. The set contains None if the
        source of a script was not recorded.
        """
        cross_db_commands: set[str | None] = set()
        for command in self._untraced_script_calls(operation):
            script_commands = self.scripts.cross_database_commands(command)
            cross_db_commands |= {None} if script_commands is None else script_commands
        return cross_db_commands

    def needs_primary(self, operation: RecordedOperation) -> bool:
        """Return whether a replica would have refused an operation, regardless of its data."""
        return operation.needs_primary or any(
            command[0] == "EVALSHA"
            and (text := self.scripts.text(command[1])) is not None
            and self._server.begins_with_write(
                text, [arg.shown if type(arg) is LongArgument else arg for arg in command]
            )
            for command in commands_in(operation.words)
        )

    def databases_with_unnamed_keys(self) -> list[int]:
        """Return the databases that may contain keys whose names were not recorded.

        SWAPDB can create such keys, and so can scripts that MONITOR did not observe.
        """
        databases = {
            self.keys.names[operation.keys[0]][0]
            for operation in self.operations
            if operation.writes and self._untraced_script_calls(operation)
        }
        swaps = (sweep for sweep in self.sweeps if sweep.done.words[0] == "SWAPDB")
        return sorted(databases.union(*(sweep.databases or () for sweep in swaps)))

    def pseudo_key_numbers(self) -> set[int]:
        """Return the ids of the pseudo-keys for "any key" and for the function libraries."""
        return {
            number
            for number, (database, name) in enumerate(self.keys.names)
            if name == ANY or database == LIBRARIES_DATABASE
        }


def _in_flight_period(session: Session, exchange: Exchange) -> scripts.InFlightPeriod:
    returned = math.inf if exchange.reply is None else exchange.returned
    return scripts.InFlightPeriod(session.node, exchange.called, returned)


def _flushed_slot(operation: RecordedOperation) -> int | None:
    """Return the slot of a CLUSTER FLUSHSLOT; None for other operations."""
    match [str(arg).upper() for arg in operation.words[:3]]:
        case ["CLUSTER", "FLUSHSLOT", slot] if slot.isdecimal():
            return int(slot)
    return None


def _transfer_destination(args: Command) -> tuple[int, bytes] | None:
    """Return the destination (database, key) of a MOVE or a COPY with DB; None for other
    commands."""
    name = args[0].upper()
    if name == b"MOVE" and len(args) == 3 and args[2].isdigit():
        return int(args[2]), args[1]
    for option, number in reversed([*pairwise(args[3:])]) if name == b"COPY" else ():
        if option.upper() == b"DB" and number.isdigit():
            return int(number), args[2]
    return None


def _new_operation(
    use: KeyUsage, args: tuple[Any, ...], session: Session, exchange: Exchange
) -> RecordedOperation:
    return RecordedOperation(
        use.f, args, use.keys, use.writes, exchange.called, exchange.returned, session.number,
        session.node, exchange.at, by_replica=session.readonly and not use.needs_primary,
        needs_primary=use.needs_primary,
    )  # fmt: skip


def _may_have_happened(reply: bytes | None, reply_index: int | None) -> bool:
    """Return whether a command may have had an effect.

    For a command in a transaction, `reply` is the reply to EXEC (nil if the transaction was
    aborted), and `reply_index` is the command's index.
    """
    if reply is None:
        return True
    result = decode(reply)
    if reply_index is not None and type(result) is list:
        result = result[reply_index] if reply_index < len(result) else b""
    return result is not None and type(result) is not dict


def _classify_reply(
    exchange: Exchange, form: Form, *, writes: bool
) -> tuple[OpType, str | None, bool]:
    """Classify the reply to a command.

    Returns:
        The outcome (ok, fail or info), the error text, and whether the reply is a result that the
        model must check.
    """
    if exchange.reply is None:
        return ("info" if writes and not exchange.injected else "fail"), NO_REPLY, False
    error = error_text(exchange.reply)
    if error is None:
        return "ok", None, True
    code = error.partition(" ")[0]
    if exchange.injected or error.startswith(_NOT_EXECUTED_ERRORS):
        return "fail", error[:100], False
    if (
        code in _RESULT_ERROR_CODES
        if form == "command"
        else form == "script" and code not in _REFUSAL_ERROR_CODES
    ):
        return "ok", None, True
    type, text = outcome_of(rx.ResponseError(error), read=not writes, form=form)
    return type, text, False
