"""The texts of scripts, which applications send once and then name by their SHA-1, and
what is known of single calls (see `history.script_events`)."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from harness.history.script_events import ScriptCall, call_number, encoded_call
from harness.redis.application.recording.conversations import Trace
from harness.redis.application.recording.libraries import Load, Period, library_of
from harness.redis.application.recording.values import word_of

BY_TEXT: Final = {b"EVAL": "EVALSHA", b"EVAL_RO": "EVALSHA_RO"}
BY_SHA: Final = frozenset({b"EVALSHA", b"EVALSHA_RO"})
FUNCTION_CALLS: Final = frozenset({b"FCALL", b"FCALL_RO"})
SCRIPTS: Final = BY_SHA | BY_TEXT.keys() | FUNCTION_CALLS
FLUSHALL: Final = "flushall"
_ELSEWHERE: Final = frozenset({FLUSHALL, "move", "select", "swapdb"})  # use other databases
_COPIED: Final = frozenset({"copy", "db"})  # and so does COPY with DB
_QUOTED: Final = re.compile(r"""['"\[](\w+)['"\]]""")
_CALL: Final = re.compile(r"""call\s*\(\s*[^'"\s]""")  # of a command that the text does not name


class Scripts:
    """Scripts of all connections. `used`: the SHA-1 of those that were called. `loads`: the
    commands that may have defined functions."""

    def __init__(self) -> None:
        self.used: set[str] = set()
        self.loads: list[Load] = []
        self._calls: list[ScriptCall] = []
        self._numbers: dict[tuple[tuple[bytes, ...], ...], int] = {}  # of scripts, by their trace
        self._function_calls: list[tuple[ScriptCall, bytes, Period]] = []
        self._texts: dict[str, str] = {}
        self._shas: dict[bytes, str] = {}
        # The words that a text quotes, and whether it calls commands that it does not name.
        self._named: dict[str, tuple[frozenset[str], bool]] = {}

    def learn(self, text: bytes) -> str:
        """Note a text; return its SHA-1."""
        sha = self._shas.get(text)
        if sha is None:
            sha = self._shas[text] = hashlib.sha1(text).hexdigest()
            with suppress(UnicodeDecodeError):  # an altered text would be another script
                self._texts[sha] = text.decode()
        return sha

    def script_call(self, trace: Trace) -> int:
        """Note a traced call of a script; return its number, which equal traces share."""
        number = self._numbers.setdefault(tuple(trace), len(self._calls))
        if number == len(self._calls):
            self._calls.append(_call(trace))
        return number

    def function_call(self, name: bytes, period: Period, trace: Trace | None) -> int:
        """Note a call of a function; return its number."""
        self._calls.append(_call(trace))
        self._function_calls.append((self._calls[-1], name, period))
        return len(self._calls) - 1

    def find_libraries(self) -> None:
        """Decide which code each call of a function ran, once all loads are known."""
        for call, name, period in self._function_calls:
            call.library = library_of(name, period, self.loads)
            if call.library is not None:
                self.used.add(call.library)
        self._function_calls.clear()

    def is_traced(self, command: Sequence[Any]) -> bool:
        number = call_number(command)
        return number is not None and self._calls[number].trace is not None

    def text(self, sha: str) -> str | None:
        """Return the text of a script, None if it was not seen."""
        return self._texts.get(sha)

    def sources(self, words: Sequence[bytes]) -> list[bytes]:
        """Return the recorded code that a call may have executed."""
        name = words[0].upper()
        if name in BY_TEXT:
            return [*words[1:2]]
        shas: Iterable[str | None] = (word.decode("latin-1").lower() for word in words[1:2])
        if name in FUNCTION_CALLS:
            shas = {load.sha for load in self.loads}
        return [self._texts[sha].encode() for sha in shas if sha in self._texts]

    def leaves(self, command: Sequence[Any]) -> frozenset[str] | None:
        """Return the commands by which an untraced call may use other databases than its own; None
        if its text was not recorded."""
        number = call_number(command)
        sha = command[1] if number is None else self._calls[number].library
        text = self._texts.get(sha or "")
        if sha is None or text is None:
            return None
        if sha not in self._named:
            self._named[sha] = _lowered(_QUOTED.findall(text)), bool(_CALL.search(text))
        words, calls_any = self._named[sha]
        if calls_any:
            words |= _lowered(word for word in command[2:] if type(word) is str)
        return words & _ELSEWHERE | (_COPIED if words >= _COPIED else frozenset())

    @property
    def texts(self) -> Mapping[str, str]:
        """The recorded texts that were called, by SHA-1, and the calls, by `#<number>`."""
        texts = {sha: self._texts[sha] for sha in sorted(self.used & self._texts.keys())}
        return texts | {f"#{n}": encoded_call(call) for n, call in enumerate(self._calls)}


def _call(trace: Trace | None) -> ScriptCall:
    return ScriptCall(None if trace is None else [[*map(word_of, each)] for each in trace])


def _lowered(words: Iterable[str]) -> frozenset[str]:
    return frozenset(word.lower() for word in words)
