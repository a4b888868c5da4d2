"""Finds given secrets in a text, and replaces them.

Programs print a secret verbatim, in Base64, URL-encoded, or with JSON, HTML or hexadecimal escapes.
Encoders differ in which characters they escape, so each character is matched in all of its
encodings. The start of a secret is also matched if an ellipsis follows it, as in a shortened value.

`harness.inputs.known_secrets` applies this to everything that the harness stores or prints.
"""

import binascii
import os
import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Final

from harness.inputs.secret_formats import MAX_SECRET_BYTES, find_secrets

MAX_CHAR_BYTES: Final = 16  # the longest encoding of one character
# Checks read server logs and drivers' replies. A shorter secret, such as `error` or `1`, can occur
# there by accident, and replacing it could change a verdict.
MIN_CHARS_IN_EVIDENCE: Final = 6
MIN_PREFIX_CHARS: Final = 4  # a shorter start of a secret is left before an ellipsis
REDACTED: Final = "(redacted)"
_MARK: Final = rb"\(redacted(?: [0-9a-f]+)?\)"
_ELLIPSES: Final = ("…".encode(), b"...", b"\\u2026")
_BASE64_LINE_CHARS: Final = 76
_OTHER_ESCAPES: Final = {
    "\b": [rb"\b"],
    "\f": [rb"\f"],
    "\n": [rb"\n"],
    "\r": [rb"\r"],
    "\t": [rb"\t"],
    " ": [b"+"],
    "&": [b"&amp;"],
    "<": [b"&lt;"],
    ">": [b"&gt;"],
    '"': [b"&quot;"],
    "'": [b"&#x27;", b"'\"'\"'"],  # the latter within a shell's single quotes
}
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


class Redactor:
    """Replaces secrets in texts. Ignores a secret that is None or empty.

    Args:
        replacement: Returns the text that replaces an occurrence of a secret.
        formats: Whether to replace every secret in a known format too.

    Attributes:
        longest: The length of the longest encoding of any secret in bytes; 0 without secrets.
    """

    def __init__(
        self,
        *secrets: str | None,
        replacement: Callable[[bytes], bytes] = lambda found: REDACTED.encode(),
        formats: bool = False,
    ) -> None:
        self._forms = set[str]().union(*map(_forms_of, filter(None, secrets)))
        self._replacement, self._formats = replacement, formats
        self.longest = MAX_CHAR_BYTES * max(map(len, self._forms), default=0)
        if formats:
            self.longest = max(self.longest, MAX_SECRET_BYTES)

    def __call__(self, text: bytes) -> bytes:
        parts, position = [], 0
        for start, end in self.spans(text):
            parts += [text[position:start], self._replacement(text[start:end])]
            position = end
        return b"".join([*parts, text[position:]]) if parts else text

    def spans(self, text: bytes) -> list[tuple[int, int]]:
        """Return the start and the end of each secret, in order. Overlapping secrets are merged."""
        found = find_secrets(text) if self._formats else []
        # Compiling the pattern of a long token is slow, and most output contains no secret.
        if self._forms and (likely := _likely_secrets(text, self._forms)):
            short = frozenset(filter(_is_short, likely))
            for secrets, exempt in (likely - short, _MARK), (short, _ADDRESS + b"|" + _MARK):
                if secrets:
                    matches = re.finditer(b"(%b)|%b" % (exempt, _pattern(secrets)), text)
                    found += (each.span() for each in matches if not each[1])
        merged: list[tuple[int, int]] = []
        for start, end in sorted(found):
            if merged and start < merged[-1][1]:
                merged[-1] = merged[-1][0], max(merged[-1][1], end)
            else:
                merged.append((start, end))
        return merged

    def redact_text(self, text: str) -> str:
        """Redact a string."""
        if not self.longest:
            return text
        encoded = text.encode(errors="surrogatepass")
        redacted = self(encoded)
        return text if redacted == encoded else redacted.decode(errors="surrogatepass")


@lru_cache(maxsize=1024)
def _forms_of(secret: str) -> frozenset[str]:
    # A token that is sent in place of a command is recorded in upper case, like every command name.
    is_token = len(secret) >= MIN_CHARS_IN_EVIDENCE and any(map(str.isdigit, secret))
    return frozenset([secret, secret.upper() if is_token else secret, *_base64_forms(secret)])


def _base64_forms(secret: str) -> Iterator[str]:
    """Yield the Base64 characters that depend only on a secret, wherever it is in the input.

    Base64 encodes three bytes at a time, so there are three alignments. Each exists in the standard
    and the URL-safe alphabet, and the `base64` program breaks its output into lines.
    """
    data = os.fsencode(secret)
    for offset in range(3) if len(data) >= MIN_CHARS_IN_EVIDENCE else ():
        encoded = binascii.b2a_base64(bytes(offset) + data).decode()
        start, end = (4 * offset + 2) // 3, 4 * (offset + len(data)) // 3
        yield encoded[start:end]
        yield encoded[start:end].replace("+", "-").replace("/", "_")
        if offset == 0:
            yield encoded.rstrip()  # with the last bits of the secret, and the padding
            lines = re.findall(f".{{1,{_BASE64_LINE_CHARS}}}", encoded[:end])
            yield from (line for line in lines if len(line) > MIN_CHARS_IN_EVIDENCE)


def _is_short(secret: str) -> bool:
    is_brief = len(secret) < MIN_CHARS_IN_EVIDENCE and secret.isalnum()
    return is_brief or re.fullmatch(_SHORT_WORD, secret) is not None


def _likely_secrets(text: bytes, secrets: set[str]) -> frozenset[str]:
    """Return the secrets that a text may contain, by a search that is much faster than a regex."""
    has_hex, has_ellipsis = b"\\x" in text, any(map(text.__contains__, _ELLIPSES))
    return frozenset(
        secret
        for secret in secrets
        for searched in [secret[:MIN_PREFIX_CHARS] if has_ellipsis else secret]
        if all(map(text.__contains__, _plain_words(searched)))
        or (has_hex and any(map(text.__contains__, _hex_escapes(secret[:MIN_PREFIX_CHARS]))))
    )


@lru_cache(maxsize=1024)
def _hex_escapes(text: str) -> list[bytes]:
    escapes = "".join(f"\\x{byte:02x}" for byte in os.fsencode(text))
    return [escapes.encode(), escapes.upper().replace("X", "x").encode()]


@lru_cache(maxsize=16384)
def _plain_words(secret: str) -> list[bytes]:
    """Return the runs of letters and digits, which only hexadecimal escapes change."""
    return re.findall(rb"[A-Za-z0-9]+", os.fsencode(secret))


@lru_cache(maxsize=16)
def _pattern(secrets: frozenset[str]) -> bytes:
    variants = (
        _secret_pattern(secret, backslash)
        # The longest comes first, because one password may begin with another.
        for secret in sorted(secrets, key=len, reverse=True)
        for backslash in (b"\\" * count for count in (1, 2, 4, 8))
    )
    return b"|".join(dict.fromkeys(variants))


def _secret_pattern(secret: str, backslash: bytes) -> bytes:
    """Return a regex for a secret. A short word, such as `test`, is not matched within others."""
    characters = [_character_pattern(each, backslash) for each in secret]
    if re.fullmatch(_SHORT_WORD, secret):
        return _WORD_START + b"".join(characters) + rb"(?![A-Za-z0-9])"
    at_ellipsis = b"(?=%b)" % b"|".join(map(re.escape, _ELLIPSES))
    optional = (b"(?:%b|%b)" % (each, at_ellipsis) for each in characters[MIN_PREFIX_CHARS:])
    return b"".join([*characters[:MIN_PREFIX_CHARS], *optional])


def _character_pattern(character: str, backslash: bytes) -> bytes:
    """Return a regex for a character in all of its encodings.

    Args:
        backslash: How a backslash is printed throughout the text: each encoding doubles it.
    """
    plain = os.fsencode(character)
    units = character.encode("utf-16-be", "surrogatepass")
    encoded = [
        b"".join(b"%%%02x" % byte for byte in plain),
        b"".join(b"\\u" + units[at : at + 2].hex().encode() for at in range(0, len(units), 2)),
        b"".join(b"\\x%02x" % byte for byte in plain),  # as in the redis.conf that we write
        plain.decode("latin-1").encode(),  # as a history stores a binary value
    ]
    prefix = b""
    if character == "\\":
        encoded, plain = encoded[:3], backslash
    elif not (character.isascii() and character.isalnum()):
        encoded += [b"&#%d;" % ord(character), *_OTHER_ESCAPES.get(character, ())]
        prefix = rb"\\{0,7}"  # an encoder may escape it, and a text may be encoded several times
    # A repeated form would double the backtracking for each character of a partial match.
    escapes = [each for each in dict.fromkeys(encoded) if each != plain]
    return b"%b(?:(?i:%b)|%b)" % (prefix, b"|".join(map(re.escape, escapes)), re.escape(plain))
