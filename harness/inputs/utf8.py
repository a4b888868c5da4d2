"""Text in UTF-8, with errors that name the line."""

from __future__ import annotations


def decoded(data: bytes) -> str:
    """Decode a text. Raises ValueError, which says where it is not UTF-8 and what to do."""
    try:
        return data.decode()
    except UnicodeDecodeError as e:
        line = 1 + data.count(b"\n", 0, e.start)
        word = data[max(e.start - 12, 0) : e.start].decode("ascii", "ignore").split("\n")[-1]
        after = f" after {word!r}" if word.strip() else ""
        raise ValueError(
            f"line {line} is not valid UTF-8{after}; save the file with UTF-8 encoding"
        ) from None
