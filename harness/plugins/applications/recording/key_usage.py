"""Determines which keys a command uses, and whether it may write them.

The model names the keys of the commands that it implements, and the server's command table names
the keys of other commands. A script's keys come from its trace if MONITOR observed the script, and
otherwise from the keys that the call declares.
"""

from collections.abc import Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from harness.plugins.applications.recording.command_classes import (
    DATABASE_WIDE_COMMANDS,
    SCRIPT_CALLS,
    is_keyless,
)
from harness.plugins.applications.recording.keys import KeyRegistry
from harness.plugins.applications.recording.records import ANY, NO_KEY
from harness.plugins.applications.recording.reply_matching import Trace
from harness.plugins.applications.recording.server import Server
from harness.plugins.applications.recording.sessions import SentCommand
from harness.redis.resp import Command

# Commands that may write, but that a replica does not reject outright.
WRITES_ALLOWED_ON_REPLICAS: Final = SCRIPT_CALLS | {b"PFCOUNT"}
DEFAULT_DATABASE_COUNT: Final = 16  # The number of databases that Redis has by default.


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


class KeyFinder:
    """Finds the keys of commands, and registers them in a `KeyRegistry`.

    Attributes:
        unmodelled_reads: The names of the reads that were sent, but that the model lacks.
    """

    def __init__(self, server: Server, keys: KeyRegistry) -> None:
        self.unmodelled_reads: set[str] = set()
        self._server = server
        self._keys = keys

    def usage(self, name: bytes, sent: SentCommand, trace: Trace | None) -> KeyUsage | None:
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
            and (use := self._usage_from_trace(sent.database, key_names, trace)) is not None
        ):
            return use
        if not key_names:
            if name not in SCRIPT_CALLS or name.endswith(b"_RO"):
                return None
            key_names = (ANY,)
        f = "script" if name in SCRIPT_CALLS else "write" if writes else "read"
        writes = writes or (f == "script" and not name.endswith(b"_RO"))
        needs_primary = writes and name not in WRITES_ALLOWED_ON_REPLICAS
        return KeyUsage(f, self._keys.numbers(sent.database, key_names), writes, needs_primary)

    def is_unmodelled(self, name: bytes, args: Command) -> bool:
        """Return whether a command may use keys, but the model lacks it or cannot parse it."""
        table = self._server.command_table
        if is_keyless(name, args, table) or name in DATABASE_WIDE_COMMANDS:
            return False
        facts = table.find(args)
        return bool(facts.may_write or facts.keys) and self._server.key_access_of(args) is None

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
            # It only deletes keys among its arguments, which `scope.resolve_scopes` finds.
            keys = []
        elif not keys or "incomplete" in facts.flags:
            keys.append(ANY)
        return KeyUsage("other", self._keys.numbers(sent.database, keys), True)

    def _usage_from_trace(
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
                keys.update(dict.fromkeys(self._keys.numbers(selected, use[1])))
        # Operations are checked by key, so each needs one: use the declared keys or a placeholder.
        if not self._keys.in_database(database, tuple(keys)):
            keys.update(dict.fromkeys(self._keys.numbers(database, declared or (NO_KEY,))))
        return KeyUsage(f, tuple(keys), writes, writes, trace)


def transfer_destination(args: Command) -> tuple[int, bytes] | None:
    """Return the destination (database, key) of a MOVE or a COPY with DB; None for other
    commands."""
    name = args[0].upper()
    if name == b"MOVE" and len(args) == 3 and args[2].isdigit():
        return int(args[2]), args[1]
    for option, number in reversed([*pairwise(args[3:])]) if name == b"COPY" else ():
        if option.upper() == b"DB" and number.isdigit():
            return int(number), args[2]
    return None
