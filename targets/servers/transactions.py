"""MULTI and WATCH: the commands that sessions have queued, and the keys that they watch."""

from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

from harness.points import sometimes
from harness.redis.resp import OK, Command, Error, Simple
from targets.engine.protocol import KeySpace
from targets.servers.session import Session

QUEUED: Final = Simple(b"QUEUED")
NESTED_MULTI: Final = Error("ERR MULTI calls can not be nested")
NESTED_WATCH: Final = Error("ERR WATCH inside MULTI is not allowed")
NOT_ALLOWED: Final = Error("ERR Command not allowed inside a transaction")
NO_MULTI: Final = Error("ERR EXEC without MULTI")
ABORTED: Final = Error("EXECABORT Transaction discarded because of previous errors.")


def exec_abort_error(error: Error) -> Error:
    """Return EXEC's reply to a transaction that is refused as a whole."""
    return Error(f"EXECABORT Transaction discarded because of: {error}")


class Transaction(NamedTuple):
    """A transaction that is ready for EXEC.

    Attributes:
        aborted: Whether a command was rejected while queuing, so that EXEC fails.
        touched: Whether a watched key has changed, so that EXEC replies nil.
    """

    commands: Sequence[Command]
    watched: Sequence[bytes]
    aborted: bool
    touched: bool


class Transactions:
    """The MULTI and WATCH state of a server's sessions.

    A watched key counts as changed when it expires, unless it had expired before it was watched.

    Attributes:
        watchers: For each watched key, the sessions that watch it, by session number.
    """

    def __init__(self, keys: KeySpace) -> None:
        self._keys = keys
        self.watchers: dict[bytes, dict[int, Session]] = {}

    def multi(self, session: Session) -> Any:
        """Start to queue commands; return the reply."""
        if session.queued is not None:
            return NESTED_MULTI
        session.queued, session.aborted = [], False
        return OK

    def queue(self, session: Session, command: Command, error: Error | None) -> Any:
        """Queue a command, or abort the transaction if `error` is set; return the reply.

        MULTI and WATCH inside MULTI are errors that do not abort the transaction.
        """
        assert session.queued is not None
        if error is None:
            session.queued.append(command)
            return QUEUED
        if error is not NESTED_MULTI and error is not NESTED_WATCH:
            session.aborted = True
        return error

    def take_for_exec(self, session: Session, time_ms: int) -> Transaction:
        """Remove a session's transaction and return it, for EXEC to execute."""
        touched = session.touched or any(
            not expired_before and self._keys.is_expired(key, time_ms)
            for key, expired_before in session.watched.items()
        )
        if touched and not session.touched:
            sometimes("a watched key expired before EXEC")
        taken = Transaction(session.queued or (), list(session.watched), session.aborted, touched)
        self.end(session)
        return taken

    def discard(self, session: Session) -> Any:
        """End a session's transaction; return the reply."""
        if session.queued is None:
            return Error("ERR DISCARD without MULTI")
        self.end(session)
        return OK

    def end(self, session: Session) -> None:
        """Forget a session's queue and watched keys."""
        session.queued, session.aborted = None, False
        self.unwatch(session)

    # --- WATCH

    def watch(self, session: Session, keys: Iterable[bytes], time_ms: int) -> None:
        for key in keys:
            session.watched.setdefault(key, self._keys.is_expired(key, time_ms))
            self.watchers.setdefault(key, {})[session.number] = session

    def unwatch(self, session: Session) -> None:
        for key in session.watched:
            watchers = self.watchers.get(key, {})
            watchers.pop(session.number, None)
            if not watchers:
                self.watchers.pop(key, None)
        session.watched.clear()
        session.touched = False

    def touch(self, keys: Iterable[bytes]) -> None:
        """Mark the transactions that watch these written keys, so that their EXEC replies nil.

        Deleting a key that had already expired when it was watched does not count as a change.
        """
        for key in keys:
            for session in self.watchers.get(key, {}).values():
                if session.watched[key] and key not in self._keys:
                    sometimes("a watched key was deleted that had expired before WATCH")
                    session.watched[key] = False
                else:
                    session.touched = True
