"""Tracks the connection state that affects the meaning of later commands.

`Session` processes the exchanges of one connection in order. It handles the selected database,
MULTI and WATCH, and passes single commands and complete transactions to its listener.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, Protocol

from harness.plugins.applications.recording.reply_matching import Exchange
from harness.redis.command_table import COMMANDS, NEVER_QUEUED
from harness.redis.resp import Command, decode


class SentCommand(NamedTuple):
    """A command, with the database to which it was sent.

    Attributes:
        database: The database that was selected.
        words: The command name and its arguments.
        at: The offset of the command's frame in the recording file.
    """

    database: int
    words: Command
    at: int


class Watch(NamedTuple):
    """A WATCH command: its sequence number, and the numbers of its keys."""

    number: str
    keys: Sequence[int]


class Listener(Protocol):
    """Receives the commands and complete transactions of a recorded connection."""

    def command(self, session: Session, exchange: Exchange, /) -> None: ...

    def watch(self, session: Session, exchange: Exchange, /) -> Watch: ...

    def transaction(
        self,
        session: Session,
        exchange: Exchange,
        commands: Sequence[SentCommand],
        watches: Sequence[Watch],
        /,
    ) -> None:
        """Handle an EXEC. `watches` are the WATCH commands since the last transaction."""
        ...


class Session:
    """The state of one recorded connection.

    Attributes:
        number: The connection number.
        node: The node that the connection leads to.
        database: The selected database.
        readonly: Whether the client has sent READONLY, so that a replica may serve its reads.
    """

    def __init__(self, number: int, node: str, listener: Listener) -> None:
        self.number = number
        self.node = node
        self.database = 0
        self.readonly = False
        self._watches: list[Watch] = []
        # The commands queued since MULTI; None outside a transaction.
        self._queue: list[SentCommand] | None = None
        # Whether a queued command, such as SELECT, changes the session's state.
        self._queued_change = False
        self._is_refused = False  # whether the server has refused to queue a write
        self._listener = listener

    @property
    def in_transaction(self) -> bool:
        return self._queue is not None

    def process_exchange(self, exchange: Exchange) -> None:
        """Process the next command and its reply, and notify the listener.

        A command without a reply is assumed to have been executed, so that later commands can be
        interpreted.
        """
        if self._queue is None and exchange.name not in _STATEFUL_COMMANDS:
            self._listener.command(self, exchange)
            return
        name, reply = exchange.name, exchange.reply
        failed = reply is not None and reply[0] in b"-!"
        if self._queue is not None and name not in _NEVER_QUEUED:
            if not failed:
                self._queue.append(SentCommand(self.database, exchange.words, exchange.at))
                self._queued_change = self._queued_change or name in _STATE_CHANGE_HANDLERS
            elif not self._is_refused and _is_refused_write(exchange):
                # EXEC only returns EXECABORT, so the history would lack the reason.
                self._is_refused = True
                self._listener.command(self, exchange)
            return
        change = _STATE_CHANGE_HANDLERS.get(name)
        if name == b"EXEC":
            self._on_exec(exchange)
        elif name == b"WATCH" and not failed:
            self._watches.append(self._listener.watch(self, exchange))
        elif change is None:
            self._listener.command(self, exchange)
        elif not failed and (reply is not None or _is_well_formed(exchange)):
            change(self, exchange.words)

    def _on_exec(self, exchange: Exchange) -> None:
        queue, watches = self._queue, self._watches
        self._on_discard(exchange.words)
        if queue is None:
            return
        if self._queued_change:
            queue = self._apply_queued(queue, exchange.reply)
        self._listener.transaction(self, exchange, queue, watches)

    def _apply_queued(self, queue: Sequence[SentCommand], reply: bytes | None) -> list[SentCommand]:
        """Apply the state changes that succeeded in a transaction, such as SELECT.

        Returns the transaction's commands, each with the database in which it ran.
        """
        results = [b"OK"] * len(queue) if reply is None else decode(reply)
        if type(results) is not list:  # The transaction was aborted, so no state changed.
            return list(queue)
        commands = []
        for index, sent in enumerate(queue):
            commands.append(sent._replace(database=self.database))
            change = _STATE_CHANGE_HANDLERS.get(sent.words[0].upper())
            if change is not None and results[index : index + 1] == [b"OK"]:
                change(self, sent.words)
        return commands

    def _on_multi(self, args: Command) -> None:
        self._queue, self._queued_change, self._is_refused = [], False, False

    def _on_discard(self, args: Command) -> None:
        self._queue = None
        self._on_unwatch(args)

    def _on_unwatch(self, args: Command) -> None:
        self._watches = []

    def _on_select(self, args: Command) -> None:
        if len(args) == 2 and args[1].isdigit():
            self.database = int(args[1])

    def _on_readonly_or_readwrite(self, args: Command) -> None:
        self.readonly = args[0].upper() == b"READONLY"

    def _on_reset(self, args: Command) -> None:
        self._on_discard(args)
        self.database, self.readonly = 0, False


def _is_refused_write(failed: Exchange) -> bool:
    """Return whether a write that could not be queued would also have been refused on its own.

    The generic ERR may concern only the transaction, so the model would not expect it.
    """
    reply = failed.reply or b""
    is_generic = reply.startswith(b"-ERR ") and not reply.startswith(_MALFORMED_COMMAND)
    return not is_generic and COMMANDS.find(failed.words).may_write


def _is_well_formed(change: Exchange) -> bool:
    """Return whether a state-changing command has the right number of arguments.

    Without a reply, this is the only evidence of whether the server accepted the command.
    """
    return len(change.words) == (2 if change.name == b"SELECT" else 1)


_MALFORMED_COMMAND: Final = (b"-ERR unknown command", b"-ERR wrong number of arguments")
# Commands that are executed at once in a transaction, not queued.
_NEVER_QUEUED: Final = frozenset(map(str.encode, NEVER_QUEUED))
_STATE_CHANGE_HANDLERS: Final[dict[bytes, Callable[[Session, Command], None]]] = {
    b"MULTI": Session._on_multi,
    b"DISCARD": Session._on_discard,
    b"UNWATCH": Session._on_unwatch,
    b"SELECT": Session._on_select,
    b"READONLY": Session._on_readonly_or_readwrite,
    b"READWRITE": Session._on_readonly_or_readwrite,
    b"RESET": Session._on_reset,
}
_STATEFUL_COMMANDS: Final = frozenset({*_STATE_CHANGE_HANDLERS, b"EXEC", b"WATCH"})
