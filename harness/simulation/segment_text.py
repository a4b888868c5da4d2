"""Shows the start of a TCP segment in the trace, as in `SET k1 5`, but never a password.

A segment may begin or end in the middle of a password, which no redaction would recognize. So only
whole strings are shown, in the framing that RESP gives them.
"""

import re
from typing import Final

from harness.inputs.credentials import SIMULATED_PASSWORD
from harness.inputs.known_secrets import redact

MAX_CHARS: Final = 60
_TOKEN: Final = re.compile(
    rb"[*%~>]-?\d+\r\n|\$(?P<length>\d+)\r\n|(?P<nil>\$-1|_)\r\n"
    rb"|(?:[+-](?=[A-Z]{2})|:)(?P<line>[ -~]*)\r\n"
)
# The arguments that follow one of these words may be credentials.
_BEFORE_SECRET: Final = re.compile(r"(?i)auth2?|hello|setuser|\w*pass|\w*auth|.*-pass")


def readable_start(data: bytes) -> str:
    """Return the first words of a segment; empty unless it begins with a command or a reply."""
    words: list[str] = []
    position = 0
    while token := _TOKEN.match(data, position):
        position, word = token.end(), b"nil" if token["nil"] else token["line"]
        if token["length"]:
            end = position + int(token["length"])
            if data[end : end + 2] != b"\r\n":
                break
            position, word = end + 2, data[position:end]
        if word is not None:
            words.append(re.sub(rb"[^ -~]", b".", word).decode())
            if _BEFORE_SECRET.fullmatch(words[-1]):
                break
    text = redact(" ".join(words)).replace(SIMULATED_PASSWORD, "(redacted)")
    is_whole = position == len(data) and len(text) <= MAX_CHARS
    return text if is_whole or not text else f"{text[:MAX_CHARS]} ..."
