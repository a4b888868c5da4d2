"""Redacts the servers' password from the output of programs, so that results never contain it.

Programs print the password verbatim, URL-encoded or JSON-escaped. Encoders differ in which
characters they escape, so each character is matched in all of its encodings.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import threading
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

CHUNK_BYTES: Final = 1 << 16
MAX_CHAR_BYTES: Final = 12  # the longest encoding of one character
# limits the wait for the pipe to close, since a surviving process may keep it open
DRAIN_TIMEOUT_S: Final = 1.0


class Redactor:
    """Replaces passwords with `(redacted)`. Ignores a password that is None or empty."""

    def __init__(self, password: str | None, *others: str | None) -> None:
        # The longest comes first, because one password may begin with another.
        secrets = sorted(filter(None, (password, *others)), key=len, reverse=True)
        variants = (
            b"".join(_character_pattern(each, backslash) for each in secret)
            for secret in secrets
            for backslash in (b"\\", b"\\\\")
        )
        self._pattern = re.compile(b"|".join(variants)) if secrets else None
        self.longest = MAX_CHAR_BYTES * max(map(len, secrets), default=0)

    def __call__(self, text: bytes) -> bytes:
        return text if self._pattern is None else self._pattern.sub(b"(redacted)", text)

    def redact_text(self, text: str) -> str:
        """Redact a string."""
        return self(text.encode(errors="replace")).decode(errors="replace")

    @contextlib.asynccontextmanager
    async def written(self, file: Path) -> AsyncIterator[int]:
        """Yield a file descriptor whose output is redacted and then appended to `file`.

        The file never contains the password, not even temporarily.
        """
        if self._pattern is None:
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


def _character_pattern(character: str, backslash: bytes) -> bytes:
    """Return a regex for a character in verbatim, URL-encoded and JSON-escaped form.

    Args:
        backslash: How a backslash is printed throughout the text: single or doubled.
    """
    plain = os.fsencode(character)
    units = character.encode("utf-16-be", "surrogatepass")
    encoded = [
        b"".join(b"%%%02x" % byte for byte in plain),
        b"".join(b"\\u" + units[at : at + 2].hex().encode() for at in range(0, len(units), 2)),
        json.dumps(character)[1:-1].encode(),
    ]
    if character == "\\":
        encoded, plain = encoded[:2], backslash
    elif character == " ":
        encoded.append(b"+")
    else:
        encoded.append(b"\\" + plain)  # some encoders escape / and quotes
    return b"(?:%b|(?i:%b))" % (re.escape(plain), b"|".join(map(re.escape, encoded)))
