"""Tracks the scripts and function libraries in a recording: their source code and their calls.

Applications send a script once and then refer to it by its SHA-1, so the source must be remembered
across connections. The record of a single call is defined in `history.script_events`.
"""

import hashlib
import re
from collections.abc import Container, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from harness.plugins.applications.history.script_events import ScriptCall, call_number, encoded_call
from harness.plugins.applications.history.script_source import may_compute_commands
from harness.plugins.applications.recording.reply_matching import Trace
from harness.plugins.applications.recording.values import to_history_arg
from harness.redis.resp import Command

# The function libraries are checked like a key. Their operations are stored as `FUNCTION LOAD name
# sha`, `FUNCTION DELETE name`, `FUNCTION FLUSH`, and `FUNCTION LIST WITHCODE`, whose reply
# alternates library names and SHA-1s.

# The subcommands of FUNCTION that change the libraries.
LIBRARY_CHANGING_SUBCOMMANDS: Final = frozenset({b"DELETE", b"FLUSH", b"LOAD", b"RESTORE"})
LISTING: Final = (b"FUNCTION", b"LIST", b"WITHCODE")
# Extracts a library's name from its first line, as in `#!lua name=mylib`.
_LIBRARY_NAME: Final = re.compile(rb"#![^\n]*?\sname=(\w+)\s", re.IGNORECASE)


class InFlightPeriod(NamedTuple):
    """When a command was in flight on a node. `returned` is infinite if it got no reply."""

    node: str
    called: int
    returned: float


class LibraryLoad(NamedTuple):
    """A FUNCTION LOAD or FUNCTION RESTORE, which may have defined functions.

    Attributes:
        period: When and on which node the command was in flight.
        sha: The SHA-1 of the library's source; None if the source is unknown.
        functions: The lower-case names of the defined functions; None if they are unknown.
    """

    period: InFlightPeriod
    sha: str | None
    functions: Container[bytes] | None


def library_change(args: Command) -> tuple[Any, ...] | None:
    """Return a library-changing FUNCTION command as histories store it; None if it is not
    modelled."""
    action = args[1].upper()
    if action == b"LOAD" and (name := _LIBRARY_NAME.match(args[-1])):
        return "FUNCTION", "LOAD", to_history_arg(name[1]), _sha1_hex(args[-1])
    if action == b"DELETE" and len(args) == 3:
        return "FUNCTION", "DELETE", to_history_arg(args[2])
    return ("FUNCTION", "FLUSH") if action == b"FLUSH" else None


def parse_function_list(reply: Any) -> tuple[str, ...] | None:
    """Parse a reply to FUNCTION LIST WITHCODE into alternating library names and SHA-1s.

    Returns None if the reply is an error or malformed.
    """
    if type(reply) is not list:
        return None
    try:
        libraries = [dict(zip(each[::2], each[1::2], strict=True)) for each in reply]
        pairs = [
            (each[b"library_name"].decode(), _sha1_hex(each[b"library_code"])) for each in libraries
        ]
    except AttributeError, LookupError, TypeError, ValueError:
        return None
    return tuple(text for pair in sorted(pairs) for text in pair)


def library_of(function: bytes, call: InFlightPeriod, loads: list[LibraryLoad]) -> str | None:
    """Return the SHA-1 of the library that a function call executed; None if that is not
    certain."""
    candidates = [
        load
        for load in loads
        if load.period.called < call.returned
        and (load.functions is None or function.lower() in load.functions)
    ]
    completed = [load for load in candidates if load.period.returned < call.called]
    if not completed:
        return None
    latest_load = max(completed, key=lambda load: load.period.called)
    other_versions = [load.period for load in candidates if load.sha != latest_load.sha]
    # The shards of a cluster may have different versions of a library. So if several versions were
    # loaded, the latest counts only if it was loaded on the same node, after all the others.
    replaced = latest_load.period.node == call.node and all(
        other.returned < latest_load.period.called for other in other_versions
    )
    return latest_load.sha if replaced or not other_versions else None


def _sha1_hex(code: bytes) -> str:
    return hashlib.sha1(code).hexdigest()


# Histories store each EVAL as the equivalent EVALSHA, and the source only once.
EVAL_TO_EVALSHA: Final = {b"EVAL": "EVALSHA", b"EVAL_RO": "EVALSHA_RO"}
EVALSHA_COMMANDS: Final = frozenset(map(str.encode, EVAL_TO_EVALSHA.values()))
FUNCTION_CALLS: Final = frozenset({b"FCALL", b"FCALL_RO"})
FLUSHALL: Final = "flushall"
# Commands that can access a database other than the selected database.
_CROSS_DATABASE_COMMANDS: Final = frozenset({FLUSHALL, "move", "select", "swapdb"})
# COPY with the DB option writes to another database.
_COPY_WITH_DB_WORDS: Final = frozenset({"copy", "db"})
_QUOTED_WORD: Final = re.compile(r"""['"\[](\w+)['"\]]""")


class ScriptRegistry:
    """The scripts and function libraries of all connections.

    Attributes:
        used: The SHA-1s of the scripts that were called.
        loads: The commands that may have defined functions.
    """

    def __init__(self) -> None:
        self.used: set[str] = set()
        self.loads: list[LibraryLoad] = []
        self._calls: list[ScriptCall] = []
        # Maps the commands that a script call executed to the number of the call's record.
        self._numbers: dict[tuple[tuple[bytes, ...], ...], int] = {}
        self._function_calls: list[tuple[ScriptCall, bytes, InFlightPeriod]] = []
        self._texts: dict[str, str] = {}
        self._shas: dict[bytes, str] = {}
        # For each script's SHA-1: the quoted words in its source, and whether it computes command
        # names.
        self._source_analysis: dict[str, tuple[frozenset[str], bool]] = {}

    def learn(self, text: bytes) -> str:
        """Record the source of a script, and return its SHA-1."""
        sha = self._shas.get(text)
        if sha is None:
            sha = self._shas[text] = hashlib.sha1(text).hexdigest()
            # Skip source that is not UTF-8, because a lossy decoding would change the script.
            with suppress(UnicodeDecodeError):
                self._texts[sha] = text.decode()
        return sha

    def script_call(self, trace: Trace) -> int:
        """Register the commands that a script call executed; return the number of that record.

        Calls that executed the same commands share one record.
        """
        number = self._numbers.setdefault(tuple(trace), len(self._calls))
        if number == len(self._calls):
            self._calls.append(_new_script_call(trace))
        return number

    def function_call(self, name: bytes, period: InFlightPeriod, trace: Trace | None) -> int:
        """Register a function call and return its call number."""
        self._calls.append(_new_script_call(trace))
        self._function_calls.append((self._calls[-1], name, period))
        return len(self._calls) - 1

    def find_libraries(self) -> None:
        """Determine which library each function call executed. Call this once all loads are
        known."""
        for call, name, period in self._function_calls:
            call.library = library_of(name, period, self.loads)
            if call.library is not None:
                self.used.add(call.library)
        self._function_calls.clear()

    def is_traced(self, command: Sequence[Any]) -> bool:
        """Return whether the commands that a script call executed are known from MONITOR."""
        number = call_number(command)
        return number is not None and self._calls[number].trace is not None

    def text(self, sha: str) -> str | None:
        """Return the source of the script with this SHA-1; None if the source was not recorded."""
        return self._texts.get(sha)

    def sources(self, args: Sequence[bytes]) -> list[bytes]:
        """Return the recorded code that a call may have executed."""
        name = args[0].upper()
        if name in EVAL_TO_EVALSHA:
            return [*args[1:2]]
        shas: Iterable[str | None] = (arg.decode("latin-1").lower() for arg in args[1:2])
        if name in FUNCTION_CALLS:
            shas = {load.sha for load in self.loads}
        return [self._texts[sha].encode() for sha in shas if sha in self._texts]

    def cross_database_commands(self, command: Sequence[Any]) -> frozenset[str] | None:
        """Return the commands with which a script call may access other databases.

        This is for calls that MONITOR did not observe. The result is an estimate from the quoted
        words in the source. It is None if the source was not recorded.
        """
        number = call_number(command)
        sha = command[1] if number is None else self._calls[number].library
        text = self._texts.get(sha or "")
        if sha is None or text is None:
            return None
        if sha not in self._source_analysis:
            self._source_analysis[sha] = (
                _lowercase_set(_QUOTED_WORD.findall(text)),
                may_compute_commands(text),
            )
        words, computes_command_names = self._source_analysis[sha]
        if computes_command_names:
            # The script may take a command name from its arguments, so treat each as a possible
            # name.
            words |= _lowercase_set(word for word in command[2:] if type(word) is str)
        return words & _CROSS_DATABASE_COMMANDS | (
            _COPY_WITH_DB_WORDS if words >= _COPY_WITH_DB_WORDS else frozenset()
        )

    @property
    def texts(self) -> Mapping[str, str]:
        """The sources of the called scripts, keyed by SHA-1, and the encoded record of each call,
        keyed by `#<number>`.
        """
        texts = {sha: self._texts[sha] for sha in sorted(self.used & self._texts.keys())}
        return texts | {f"#{n}": encoded_call(call) for n, call in enumerate(self._calls)}


def _new_script_call(trace: Trace | None) -> ScriptCall:
    return ScriptCall(None if trace is None else [[*map(to_history_arg, each)] for each in trace])


def _lowercase_set(words: Iterable[str]) -> frozenset[str]:
    return frozenset(word.lower() for word in words)
