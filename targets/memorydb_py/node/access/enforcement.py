"""Authenticates clients, enforces ACL rules, and records failures for ACL LOG."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from itertools import islice
from typing import Any

from harness.redis.resp import Command, Error
from targets.engine.parsing import quote_for_error
from targets.engine.table import CommandSpec
from targets.memorydb_py.node.access.selector import Denial
from targets.memorydb_py.node.access.users import Users
from targets.memorydb_py.node.connection import Connection

MAX_ACL_LOG_ENTRIES = 128
# Unauthenticated clients can create ACL LOG entries, so the size of each field is limited.
MAX_ACL_LOG_FIELD_BYTES = 1024
# As in Redis, an ACL LOG entry is merged with an equal one that is this recent and this near the
# head.
ACL_LOG_MERGE_WINDOW_MS, ACL_LOG_MERGE_WINDOW_ENTRIES = 60_000, 10


@dataclass
class AclLogEntry:
    """An ACL LOG entry.

    Attributes:
        what: The reason, context, object and user name.
        client: The client's line in CLIENT LIST.
    """

    what: tuple[bytes, ...]
    time_ms: int
    client: bytes
    count: int = 1


def describe_denial(denial: Denial) -> str:
    if denial.reason == "command":
        return f"user has no permissions to run the '{quote_for_error(denial.name)}' command"
    return f"user has no permissions to access one of the {denial.reason}s used as arguments"


class AclEnforcer:
    """Enforces ACL rules.

    Attributes:
        log: The ACL LOG entries, newest first.
    """

    def __init__(
        self, users: Users, time_ms: Callable[[], int], described: Callable[[Connection], bytes]
    ) -> None:
        self.users = users
        self.log: deque[AclLogEntry] = deque(maxlen=MAX_ACL_LOG_ENTRIES)
        self._time_ms = time_ms
        self._describe_client = described

    def authenticate(self, session: Connection, name: bytes, password: bytes) -> bool:
        """Switch a session to the named user if the password is valid; return whether it is."""
        user = self.users.get(name)
        if user is None or not user.accepts_password(password):
            self._log_denial(session, b"auth", b"toplevel", b"AUTH", name)
            return False
        session.user, session.trusted = user, True
        return True

    def check_and_log(
        self, session: Connection, spec: CommandSpec[Any], command: Command, context: bytes
    ) -> Denial | None:
        """Return why a client may not run a command, or None. A denial is added to ACL LOG.

        Args:
            context: Where the command ran, as ACL LOG reports it: `toplevel`, `multi` or `lua`.
        """
        denial = session.user.find_denial(spec, command)
        if denial is not None:
            self._log_denial(
                session, denial.reason.encode(), context, denial.name, session.user.name
            )
        return denial

    def noperm_error(
        self, session: Connection, spec: CommandSpec[Any], command: Command
    ) -> Error | None:
        """Return the NOPERM error if a client may not run a command, otherwise None."""
        context = b"toplevel" if session.queued is None else b"multi"
        denial = self.check_and_log(session, spec, command, context)
        return None if denial is None else Error(f"NOPERM this {describe_denial(denial)}")

    def _log_denial(self, session: Connection, *fields: bytes) -> None:
        what = tuple(field[:MAX_ACL_LOG_FIELD_BYTES] for field in fields)
        entry = AclLogEntry(what, self._time_ms(), self._describe_client(session))
        for earlier in islice(self.log, ACL_LOG_MERGE_WINDOW_ENTRIES):
            if earlier.what == what and entry.time_ms - earlier.time_ms < ACL_LOG_MERGE_WINDOW_MS:
                entry.count += earlier.count
                self.log.remove(earlier)
                break
        self.log.appendleft(entry)
