"""Redacts a run's secrets from the output of programs, so that results never contain them.

Programs print a secret verbatim, URL-encoded, or with JSON or hexadecimal escapes. Encoders differ
in which characters they escape, so each character is matched in all of its encodings.

Output is quoted in dozens of places, down to plug-ins that know nothing of the run. The secrets of
the runs in progress are therefore a property of the process: `redacting` declares them, and
`redact` applies them. Redact a text before you shorten it, because a part of a secret is not
recognized.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import threading
from collections.abc import AsyncIterator, Iterator, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Final

from harness.errors import HarnessError

CHUNK_BYTES: Final = 1 << 16
MAX_CHAR_BYTES: Final = 16  # the longest encoding of one character
# limits the wait for the pipe to close, since a surviving process may keep it open
DRAIN_TIMEOUT_S: Final = 1.0
# Checks read server logs and drivers' replies. A shorter secret, such as `error` or `1`, can occur
# there by accident, and replacing it could change a verdict.
MIN_CHARS_IN_EVIDENCE: Final = 6
_REDACTED: Final = b"(redacted)"
_MARK: Final = re.escape(_REDACTED)
_SHORT_WORD: Final = r"[a-z]{1,8}|\d{1,8}"
_WORD_START: Final = rb"(?:(?<![A-Za-z0-9])|(?<=%..)|(?<=\\x..)|(?<=\\[nrt]))"  # or after an escape
# Addresses, in which a short secret such as `1` or `redis` occurs only by accident. A login ends
# with `@`, and is no part of them.
_ADDRESS: Final = (
    rb"[a-z][a-z+]{0,15}(?=://)"  # the scheme of a URL
    rb"|(?:(?<=://)|(?<=@))(?:[\w.-]{1,253}+|\[[0-9a-f:]+\])(?::\d+)?+"  # its host and port
    rb"(?![^\s/]{0,999}@)"
    rb"|\b(?:\d{1,3}(?:\.\d{1,3}){3}|localhost)(?::\d+)?"  # 127.0.0.1:6379
    rb"|\[[0-9a-f]*:[0-9a-f:]+\]:\d+"  # [::1]:6379
    rb"|(?<![\w.-])[a-z][\w.-]{0,252}+(?=:\d{2,5}(?![\w@]))"  # the host of redis:6379
)

_active: list[Redactor] = []


class Redactor:
    """Replaces secrets with `(redacted)`. Ignores a secret that is None or empty.

    Attributes:
        renewed: Further passwords, in a list that may grow while the output is read.
    """

    def __init__(self, password: str | None = None, *others: str | None) -> None:
        self._fixed = [each for each in (password, *others) if each]
        self.renewed: Sequence[str] = ()

    @property
    def secrets(self) -> list[str]:
        return [*self._fixed, *self.renewed]

    @property
    def longest(self) -> int:
        """The length of the longest encoding of any secret, in bytes."""
        return MAX_CHAR_BYTES * max(map(len, self.secrets), default=0)

    def __call__(self, text: bytes) -> bytes:
        # Compiling the pattern of a long token is slow, and most output contains no secret.
        likely = frozenset(each for each in self.secrets if _may_contain(text, each))
        short = frozenset(filter(_is_short, likely))
        if likely - short:
            text = _pattern(likely - short).sub(_REDACTED, text)
        if short:
            pattern = re.compile(b"(%b|%b)|%b" % (_ADDRESS, _MARK, _pattern(short).pattern))
            text = pattern.sub(lambda found: found[1] or _REDACTED, text)
        return text

    def for_evidence(self) -> Redactor:
        """Return the redactor for text that a check reads; see `MIN_CHARS_IN_EVIDENCE`."""
        return Redactor(*(each for each in self.secrets if len(each) >= MIN_CHARS_IN_EVIDENCE))

    def redact_text(self, text: str) -> str:
        """Redact a string."""
        encoded = text.encode(errors="replace")
        redacted = self(encoded)
        return text if redacted == encoded else redacted.decode(errors="replace")

    @contextlib.asynccontextmanager
    async def written(self, file: Path) -> AsyncIterator[int]:
        """Yield a file descriptor whose output is redacted and then appended to `file`.

        The file never contains the password, not even temporarily.
        """
        import asyncio  # not at module level, where it would slow down `harness check`

        if not self.longest:
            with file.open("ab") as log:
                yield log.fileno()
            return
        source, sink = os.pipe()
        copying = threading.Thread(target=self._copy_redacted, args=(source, file), daemon=True)
        copying.start()
        try:
            yield sink
        finally:
            os.close(sink)
            await asyncio.to_thread(copying.join, DRAIN_TIMEOUT_S)

    def _copy_redacted(self, source: int, file: Path) -> None:
        """Copy from the pipe `source` to `file`, redacting the password, until the pipe closes.

        The end of an unfinished line is held back, because it may be the start of the password.
        """
        held = b""
        with open(source, "rb", buffering=0) as printed, file.open("ab") as log:
            while chunk := printed.read(CHUNK_BYTES):
                text = self(held + chunk)
                end = max(len(text) - self.longest, text.rfind(b"\n") + 1)
                log.write(text[:end])
                log.flush()
                held = text[end:]
            log.write(held)


@contextlib.contextmanager
def redacting(redactor: Redactor) -> Iterator[None]:
    """Let `redact` remove a redactor's secrets during the block, and from the block's error."""
    _active.append(redactor)
    try:
        yield
    except HarnessError as e:
        e.args = tuple(redact(each) if isinstance(each, str) else each for each in e.args)
        raise
    finally:
        _active.remove(redactor)


def active_redactor() -> Redactor:
    """Return a redactor for the secrets of the runs in progress."""
    return Redactor(*(secret for each in _active for secret in each.secrets))


def redact(text: str) -> str:
    """Remove the secrets of the runs in progress from a text that is only shown."""
    return active_redactor().redact_text(text)


def redact_evidence(text: str) -> str:
    """Like `redact`, for a text that a check reads."""
    return active_redactor().for_evidence().redact_text(text)


def redact_logs(folder: Path) -> None:
    """Redact the files in a folder, which servers have written directly."""
    redactor = active_redactor().for_evidence()
    for path in folder.rglob("*") if redactor.secrets else ():
        with contextlib.suppress(OSError):  # a folder, or a file that a server has removed
            text = path.read_bytes()
            if (redacted := redactor(text)) != text:
                path.write_bytes(redacted)


def _is_short(secret: str) -> bool:
    is_brief = len(secret) < MIN_CHARS_IN_EVIDENCE and secret.isalnum()
    return is_brief or re.fullmatch(_SHORT_WORD, secret) is not None


def _may_contain(text: bytes, secret: str) -> bool:
    return b"\\x" in text or all(word in text for word in _plain_words(secret))


@lru_cache(maxsize=1024)
def _plain_words(secret: str) -> list[bytes]:
    """Return the runs of letters and digits, which only hexadecimal escapes change."""
    return re.findall(rb"[A-Za-z0-9]+", os.fsencode(secret))


@lru_cache(maxsize=16)
def _pattern(secrets: frozenset[str]) -> re.Pattern[bytes]:
    variants = (
        _secret_pattern(secret, backslash)
        # The longest comes first, because one password may begin with another.
        for secret in sorted(secrets, key=len, reverse=True)
        for backslash in (b"\\", b"\\\\")
    )
    return re.compile(b"|".join(dict.fromkeys(variants)))


def _secret_pattern(secret: str, backslash: bytes) -> bytes:
    """Return a regex for a secret. A short word, such as `test`, is not matched within others."""
    pattern = b"".join(_character_pattern(each, backslash) for each in secret)
    if not re.fullmatch(_SHORT_WORD, secret):
        return pattern
    return _WORD_START + pattern + rb"(?![A-Za-z0-9])"


def _character_pattern(character: str, backslash: bytes) -> bytes:
    """Return a regex for a character in all of its encodings.

    Args:
        backslash: How a backslash is printed throughout the text: single or doubled.
    """
    plain = os.fsencode(character)
    units = character.encode("utf-16-be", "surrogatepass")
    encoded = [
        b"".join(b"%%%02x" % byte for byte in plain),
        b"".join(b"\\u" + units[at : at + 2].hex().encode() for at in range(0, len(units), 2)),
        b"".join(b"\\x%02x" % byte for byte in plain),  # as in the redis.conf that we write
        json.dumps(character)[1:-1].encode(),
    ]
    if character == "\\":
        encoded, plain = encoded[:3], backslash
    elif character == " ":
        encoded.append(b"+")
    else:
        encoded.append(b"\\" + plain)  # some encoders escape / and quotes
    # A repeated form would double the backtracking for each character of a partial match.
    return b"(?i:%b)" % b"|".join(map(re.escape, dict.fromkeys([plain, *encoded])))
