"""Collects the commands of all connections as operations.

For each command, `refusals` decides whether the server rejected it, `key_usage` finds the keys,
`arguments` converts the arguments, and `outcomes` classifies the reply. When all operations are
known, `scope` completes their keys, and `ordering` groups the keys.
"""

from collections import Counter
from collections.abc import Sequence
from itertools import chain, count
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.history.operations import NO_REPLY
from harness.plugins.applications.history.script_events import LIBRARIES_DATABASE, LIBRARIES_KEY
from harness.plugins.applications.recording import scripts
from harness.plugins.applications.recording.arguments import ArgumentConverter, in_flight_period
from harness.plugins.applications.recording.command_classes import (
    DATABASE_WIDE_COMMANDS,
    SCRIPT_CALLS,
)
from harness.plugins.applications.recording.key_usage import (
    KeyFinder,
    KeyUsage,
    transfer_destination,
)
from harness.plugins.applications.recording.keys import KeyRegistry
from harness.plugins.applications.recording.listings import LISTING, SCAN, ScanTracker
from harness.plugins.applications.recording.outcomes import (
    OutcomeClassifier,
    classify_reply,
    may_have_happened,
)
from harness.plugins.applications.recording.records import (
    ANY,
    NO_KEY,
    DatabaseWideOp,
    RecordedOperation,
)
from harness.plugins.applications.recording.refusals import refusal_of, results_if_any_failed
from harness.plugins.applications.recording.replies import reply_shape_error, wrong_result_count
from harness.plugins.applications.recording.reply_matching import Exchange
from harness.plugins.applications.recording.scripts import ScriptRegistry
from harness.plugins.applications.recording.server import Server
from harness.plugins.applications.recording.sessions import SentCommand, Session, Watch
from harness.plugins.applications.recording.values import to_history_arg
from harness.plugins.applications.recording.waits import WAIT_COMMANDS, WaitLog
from harness.redis.client import Form
from harness.redis.command_table import FLUSHES
from harness.redis.resp import Command, decode

# An argument of an unknown command is considered a possible key only up to this size.
MAX_POSSIBLE_KEY_BYTES: Final = 1024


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
        server: The model of the server's commands.
        keys: The numbers of all keys that were used.
        scripts: The scripts and function libraries, and their calls.
        operations: The operations in order of completion.
        sweeps: The operations that affect whole databases, such as FLUSHALL.
        asked: How often each command without keys was sent, by name.
        unmodelled_reads: The names of the reads that were sent, but that the model lacks.
        iterations: The SCAN iterations in progress.
        waits: The WAIT and WAITAOF commands.
        unknown_command_ops: The operations with unknown commands, each with its arguments that may
            be keys, as (database, argument).
    """

    def __init__(self, server: Server) -> None:
        self.keys = KeyRegistry()
        self.scripts = ScriptRegistry()
        self.operations: list[RecordedOperation] = []
        self.sweeps: list[DatabaseWideOp] = []
        self.asked: Counter[str] = Counter()
        self.iterations = ScanTracker()
        self.waits = WaitLog()
        self.unknown_command_ops: list[tuple[RecordedOperation, set[tuple[int, bytes]]]] = []
        self.server = server
        self._key_finder = KeyFinder(server, self.keys)
        self.unmodelled_reads = self._key_finder.unmodelled_reads
        self._arguments = ArgumentConverter(server, self.keys, self.scripts)
        self._outcomes = OutcomeClassifier(server, self.scripts)
        self._watch_numbers = count(1)
        self._database_wide_op_numbers = count(1)

    # --- the commands of a session

    def command(self, session: Session, exchange: Exchange, /) -> None:
        """Record a command that was sent outside a transaction."""
        sent = SentCommand(session.database, exchange.words, exchange.at)
        trace = exchange.traces[0] if exchange.traces else None
        refusal = refusal_of(sent.words, exchange.reply, trace, self.scripts)
        if refusal is not None and self._record_refused(session, exchange, sent, refusal):
            return
        use = self._key_finder.usage(exchange.name, sent, trace)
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
            else use._replace(keys=self.keys.in_database(sent.database, use.keys))
        )
        operation = _new_operation(
            local_use, self._arguments.stored_args(sent, use, session, exchange), session, exchange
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
        if refusal is None and (use.trace or exchange.name in (b"MOVE", b"COPY")):
            self._record_cross_database_writes(use.trace or [sent.words], operation)

    def watch(self, session: Session, exchange: Exchange, /) -> Watch:
        """Record a WATCH as a read with a unique number, by which its EXEC refers to it."""
        number, names = str(next(self._watch_numbers)), exchange.words[1:]
        use = KeyUsage("read", self.keys.numbers(session.database, names), False)
        args = ("WATCH", number, *map(to_history_arg, names))
        self._add_with_outcome(
            operation := _new_operation(use, args, session, exchange), exchange, "command"
        )
        return Watch(number, operation.keys)

    def transaction(
        self,
        session: Session,
        exchange: Exchange,
        commands: Sequence[SentCommand],
        watches: Sequence[Watch],
        /,
    ) -> None:
        """Record a transaction.

        Each database is checked separately, so a transaction becomes several operations if it
        switches databases or contains a command that affects whole databases.
        """
        parts: list[list[QueuedCommand]] = [[]]
        traces = iter(exchange.traces or ())
        results = results_if_any_failed(exchange.reply, len(commands))
        for reply_index, sent in enumerate(commands):
            name = sent.words[0].upper()
            trace = next(traces, None) if name in SCRIPT_CALLS else None
            refusal = refusal_of(sent.words, results[reply_index], trace, self.scripts)
            if refusal is not None and self._record_refused(session, exchange, sent, refusal):
                continue
            use = self._key_finder.usage(name, sent, trace)
            if use is None:
                if self._record_keyless(session, exchange, sent, reply_index):
                    parts.append([])
                continue
            if parts[-1] and parts[-1][-1].sent.database != sent.database:
                parts.append([])
            if refusal is not None:
                use = use._replace(writes=False)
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
        self,
        session: Session,
        exchange: Exchange,
        part: Sequence[QueuedCommand],
        watches: Sequence[Watch],
        at: int,
    ) -> None:
        """Add consecutive commands of a transaction that were sent to one database."""
        uses, database = [each.use for each in part], part[0].sent.database
        watches = [watch for watch in watches if self.keys.in_database(database, watch.keys)]
        key_lists = [*(watch.keys for watch in watches), *(use.keys for use in uses)]
        by_database: dict[int, list[int]] = {}
        for key in dict.fromkeys(chain.from_iterable(key_lists)):
            by_database.setdefault(self.keys.names[key][0], []).append(key)
        is_modelled = all(use.f != "other" for use in uses)
        watch_numbers = tuple(watch.number for watch in watches)
        stored_commands = [
            self._arguments.stored_args(each.sent, each.use, session, exchange) for each in part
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
            if each.use.writes:
                self._record_cross_database_writes(each.use.trace or [each.sent.words], operation)

    def _record_refused(
        self, session: Session, exchange: Exchange, sent: SentCommand, error: str
    ) -> bool:
        """Record a refused command as a failure without keys; return whether it was recorded.

        A command that the model can parse is not recorded here, because the model checks whether
        the data justifies an error such as WRONGTYPE. Nor is a command that never uses keys.
        """
        name = sent.words[0].upper()
        if name not in SCRIPT_CALLS and not self._key_finder.is_unmodelled(name, sent.words):
            return False
        f = "script" if name in SCRIPT_CALLS else "other"
        use = KeyUsage(f, (self.keys.number(sent.database, NO_KEY),), False)
        args = self._arguments.stored_args(sent, use, session, exchange)
        operation = _new_operation(use, args, session, exchange)
        operation.at, operation.type, operation.error = sent.at, "fail", error[:100]
        self.operations.append(operation)
        return True

    # --- commands without keys, and writes to other databases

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
        operation.reply = self.server.reply_to("read", operation.words, reply)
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
        if not may_have_happened(exchange.reply, reply_index):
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
        operation.type, operation.error, _ = classify_reply(exchange, "command", writes=True)
        operation.reply = "OK"
        return operation.type != "fail"

    def _record_function_command(
        self, session: Session, exchange: Exchange, args: Command, reply_index: int | None
    ) -> None:
        """Record a FUNCTION command that changes or lists the libraries."""
        action = args[1].upper()
        if action in scripts.LIBRARY_CHANGING_SUBCOMMANDS and may_have_happened(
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
            period = in_flight_period(session, exchange)
            if action == b"LOAD":
                sha, functions = self.scripts.learn(args[-1]), self.server.functions_in(args[-1])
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
            if (target := transfer_destination(args)) is not None:
                keys = (self.keys.number(*target),)
                self.operations.append(replace(operation, f="other", keys=keys, reply=None))

    # --- shared steps

    def _add_with_outcome(
        self,
        operation: RecordedOperation,
        exchange: Exchange,
        form: Form,
        result_indexes: Sequence[int] = (),
    ) -> None:
        """Add an operation and set its outcome; see `OutcomeClassifier.set_outcome`."""
        self.operations.append(operation)
        self._outcomes.set_outcome(operation, exchange, form, result_indexes)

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
        self.unknown_command_ops.append((operation, args))


def _new_operation(
    use: KeyUsage, args: tuple[Any, ...], session: Session, exchange: Exchange
) -> RecordedOperation:
    return RecordedOperation(
        use.f,
        args,
        use.keys,
        use.writes,
        exchange.called,
        exchange.returned,
        session.number,
        session.node,
        exchange.at,
        by_replica=session.readonly and not use.needs_primary,
        needs_primary=use.needs_primary,
    )
