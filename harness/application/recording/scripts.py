"""The texts of scripts, which applications send once and then name by their SHA-1."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

BY_TEXT: Final = {b"EVAL": "EVALSHA", b"EVAL_RO": "EVALSHA_RO"}
BY_SHA: Final = frozenset({b"EVALSHA", b"EVALSHA_RO"})
SCRIPTS: Final = BY_SHA | BY_TEXT.keys()
FLUSHALL: Final = "flushall"
_ELSEWHERE: Final = frozenset({FLUSHALL, "move", "select", "swapdb"})  # use other databases
_COPIED: Final = frozenset({"copy", "db"})  # and so does COPY with DB
_QUOTED: Final = re.compile(r"""['"\[](\w+)['"\]]""")
_CALL: Final = re.compile(r"""call\s*\(\s*[^'"\s]""")  # of a command that the text does not name


class Scripts:
    """Scripts of all connections. `used`: the SHA-1 of those that were called."""

    def __init__(self) -> None:
        self.used: set[str] = set()
        self._texts: dict[str, str] = {}
        self._shas: dict[bytes, str] = {}
        # The words that a text quotes, and whether it calls commands that it does not name.
        self._named: dict[str, tuple[frozenset[str], bool]] = {}

    def learn(self, text: bytes) -> str:
        """Note a text; return its SHA-1."""
        sha = self._shas.get(text)
        if sha is None:
            sha = self._shas[text] = hashlib.sha1(text).hexdigest()
            self._texts[sha] = text.decode("utf-8", "replace")
        return sha

    def text(self, sha: str) -> str | None:
        """Return the text of a script, None if it was not seen."""
        return self._texts.get(sha)

    def leaves(self, command: Sequence[Any]) -> frozenset[str] | None:
        """Return the commands by which a call of a script may use other databases than its own;
        None if nobody saw its text."""
        text = self._texts.get(command[1])
        if text is None:
            return None
        if command[1] not in self._named:
            self._named[command[1]] = _lowered(_QUOTED.findall(text)), bool(_CALL.search(text))
        words, calls_any = self._named[command[1]]
        if calls_any:
            words |= _lowered(word for word in command[2:] if type(word) is str)
        return words & _ELSEWHERE | (_COPIED if words >= _COPIED else frozenset())

    @property
    def texts(self) -> Mapping[str, str]:
        """The texts of those that were called, as far as they were seen, by SHA-1."""
        return {sha: self._texts[sha] for sha in sorted(self.used & self._texts.keys())}


def _lowered(words: Iterable[str]) -> frozenset[str]:
    return frozenset(word.lower() for word in words)
