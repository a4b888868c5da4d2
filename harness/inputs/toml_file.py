"""Reads a user's TOML file, and finds the line of a key for error messages."""

import tomllib
from pathlib import Path
from typing import Any, Final

from harness.errors import UsageError
from harness.inputs.files import (
    MAX_TEST_FILE_BYTES,
    TooLarge,
    decode_utf8,
    parse_toml,
    read_bounded,
    to_utf8,
)
from harness.inputs.stored_secrets import SecretHider

# Each candidate line costs one parse of the file, so this bounds the time to report an error.
MAX_CANDIDATE_LINES: Final = 50
KeyPath = tuple[str, ...]  # a key, after the names of the tables that contain it


class TomlFile:
    """A parsed TOML file in UTF-8 or UTF-16. Raises `UsageError` if it cannot be read."""

    def __init__(self, path: Path) -> None:
        self.path = path
        try:
            text = decode_utf8(to_utf8(read_bounded(path, MAX_TEST_FILE_BYTES)))
            self.content = parse_toml(text)
        except TooLarge as e:
            raise UsageError(f"{path}: {e.strerror}") from e
        except OSError as e:
            raise UsageError(
                f"cannot read the test file {path}: {e.strerror}; `harness init` writes one"
            ) from e
        except tomllib.TOMLDecodeError as e:
            advice = 'put text and durations in quotes, as in time-limit = "30s"'
            needs_quotes = str(e).startswith(("Invalid value", "Expected newline"))
            raise UsageError(f"{path}: {e}" + (f"; {advice}" if needs_quotes else "")) from e
        except ValueError as e:
            raise UsageError(f"{path}: {e}") from e
        self._lines = text.split("\n")
        SecretHider().hide(self.content)  # learns the secrets, which an error may quote

    def error(self, key: KeyPath, message: str) -> UsageError:
        """Return an error about a key, which begins with the file's name and the key's line."""
        return UsageError(f"{self.locate(key)}: {message}")

    def locate(self, key: KeyPath) -> str:
        """Return `file:line` for a key, or only the file's name if the line is not found.

        tomllib reports no positions. A key is defined on the last line that mentions it and whose
        preceding lines parse without defining it. Unlike a pattern, that test is not misled by
        comments, multi-line strings or the same key in another table.
        """
        if len(key) > 1 and not _contains(self.content, key):  # for example, inside an array
            return self.locate(key[:-1])
        candidates = [number for number, line in enumerate(self._lines) if key[-1] in line]
        for number in reversed(candidates[:MAX_CANDIDATE_LINES]):
            try:
                before = tomllib.loads("".join(f"{line}\n" for line in self._lines[:number]))
            except tomllib.TOMLDecodeError:
                continue
            if not _contains(before, key):
                return f"{self.path}:{number + 1}"
        return self.locate(key[:-1]) if len(key) > 1 else str(self.path)


def _contains(table: Any, key: KeyPath) -> bool:
    return not key or (
        isinstance(table, dict) and key[0] in table and _contains(table[key[0]], key[1:])
    )
