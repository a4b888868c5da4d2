"""Reads `.env` and the files of `env_file` as Compose does, which differs from other readers."""

import re
from collections import ChainMap
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from harness.errors import UsageError
from targets.replicated.config.compose.variables import MAX_CHARS, UNNAMED, UNSET, interpolate

_BLANKS: Final = r"[ \t\v\f\r\x85\xa0]*+"
_IGNORED: Final = re.compile(r"(?:\s|#.*)*+")
_ENTRY: Final = re.compile(
    rf"(?:export\s+)?+(?P<name>[\w.\[\]-]*+){_BLANKS}(?:(?P<end>\n|\Z)|[=:]{_BLANKS}"
    r"""(?:'(?P<single>(?:\\.|[^'\\])*+)'|"(?P<double>(?:\\.|[^"\\])*+)"|"""
    r"""(?!['"])(?P<bare>[^\n]*)))""",
    re.DOTALL,
)
_ESCAPE: Final = re.compile(r"\\(?:0(?P<digits>[0-9]{0,3})|.)", re.DOTALL)
_ESCAPES: Final = dict(zip('abfnrtv"\\$', [*'\a\b\f\n\r\t\v"\\', "$$"], strict=True))
_MALFORMED: Final = "expected NAME=VALUE; correct or remove this line"


class FileValue(NamedTuple):
    """The value of a variable, which may be a secret, and the file and line that define it."""

    value: str
    origin: str


class _Entry(NamedTuple):
    """A variable as it is written. Its value is None if the line has only the name."""

    line: int
    name: str
    value: str | None
    is_literal: bool = True


def parse_env_file(
    path: str,
    content: str,
    outer: Mapping[str, str],
    earlier: Mapping[str, str] | None = None,
    *,
    is_raw: bool = False,
) -> dict[str, FileValue]:
    """Return the variables of `.env` or of an `env_file`. Raises `UsageError`.

    Args:
        outer: The variables that its values refer to first.
        earlier: The variables of the preceding files, which this file's lines override.
        is_raw: Whether the file has `format: raw`, in which a value is the rest of its line.
    """
    found: dict[str, FileValue] = {}
    values = dict(earlier or {})
    visible = ChainMap(dict(outer), values)
    size = 0
    for entry in (_raw_entries if is_raw else _entries)(path, content):
        origin = f"{path}:{entry.line}"
        value = outer.get(entry.name) if entry.value is None else entry.value
        if value is None:
            continue
        if not entry.is_literal:
            try:
                # The name of an unset variable may be the part of a password that follows a `$`.
                value = UNSET.sub(UNNAMED, interpolate(value, visible.get, is_strict=True))
            except ValueError as e:
                raise UsageError(f"{origin}: {e}; correct this line") from e
        if (size := size + len(value)) > MAX_CHARS:
            raise UsageError(
                f"{origin}: the variables expand to more than 1 MiB; correct this line"
            )
        values[entry.name], found[entry.name] = value, FileValue(value, origin)
    return found


def _entries(path: str, content: str) -> Iterator[_Entry]:
    line, start, position = 1, 0, 0
    while (ignored := _IGNORED.match(content, position)) and ignored.end() < len(content):
        line += content.count("\n", start, ignored.end())
        start = ignored.end()
        if (found := _ENTRY.match(content, start)) is None:
            raise UsageError(f"{path}:{line}: {_MALFORMED}")
        name, position = found["name"], found.end()
        if found["single"] is not None:
            yield _Entry(line, name, found["single"].replace("\\'", "'"))
        elif found["double"] is not None:
            yield _Entry(line, name, _ESCAPE.sub(_unescape, found["double"]), is_literal=False)
        elif found["bare"] is not None:
            # A comment must follow both a value and a space.
            yield _Entry(line, name, found["bare"].partition(" #")[0].rstrip(), is_literal=False)
        elif found["end"]:  # Compose ignores a mere name at the very end of the file
            yield _Entry(line, name, None)


def _unescape(escape: re.Match[str]) -> str:
    if (digits := escape["digits"]) is None:
        return _ESCAPES.get(escape[0][1], escape[0])
    return chr(int(digits, 8)) if re.fullmatch("[0-3][0-7]{2}", digits) else f"\\{digits}"


def _raw_entries(path: str, content: str) -> Iterator[_Entry]:
    for line, written in enumerate(content.split("\n"), 1):
        text = written.removesuffix("\r").lstrip()
        if not text or text.startswith("#"):
            continue
        name, equals, value = text.partition("=")
        if not re.fullmatch(r"[^ \t]+", name):
            raise UsageError(f"{path}:{line}: {_MALFORMED}")
        yield _Entry(line, name, value if equals else None)
