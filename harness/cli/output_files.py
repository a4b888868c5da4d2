"""Refuses an output that would damage a file: it may replace only an empty file or its own kind.

An option that names an output has the type `OutputFile`, which `Command` checks before it runs.
"""

import os
import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from harness.errors import UsageError

HEAD_BYTES: Final = 1 << 20  # a report's title, which can list many files, precedes its styles
# The links in these folders, such as /dev/stdout, lead to streams that the caller has opened.
STREAM_FOLDERS: Final = (Path("/dev"), Path("/dev/fd"))
STEP_SUMMARY_VARIABLE: Final = "GITHUB_STEP_SUMMARY"
# Each pattern matches the start of the outputs of every release.
_PAGE_PATTERN: Final = r"(?s)<!doctype html>.*--ink: (?:light-dark\()?#1b2430"
_JUNIT_PATTERN: Final = (
    r"(?:<\?xml [^>]*>\s*)?"
    r'<testsuites(?: name="harness"| />|>\s*<testsuite [^>]* package="harness")'
)
_SUMMARY_HEADER: Final = "\n| run | seed | verdict | "


class Kind(NamedTuple):
    """A kind of output.

    Attributes:
        recognizes: Returns whether a file is of this kind, given its path and its first text.
    """

    name: str
    recognizes: Callable[[Path, str], object]
    is_appended: bool = False


def _is_summary(path: Path, head: str) -> bool:
    """Other programs may have begun the summary, and nothing in its text identifies Markdown."""
    from harness.formats.folders import looks_like_history

    of_job = os.environ.get(STEP_SUMMARY_VARIABLE)
    is_markdown = path.resolve().suffix.lower() in (".md", ".markdown") or (
        of_job and _identity(of_job) == _identity(path)
    )
    if _SUMMARY_HEADER in head:
        return True
    if not is_markdown or "\0" in head:
        return False
    # A rule or front matter would pass for the separator of AWDIT's sessions.
    return re.match(r"\s*---+\s+(?![rw]\s)", head) is not None or not looks_like_history(path)


REPORT: Final = Kind("an HTML report of harness", lambda _, head: re.match(_PAGE_PATTERN, head))
JUNIT: Final = Kind("a JUnit file of harness", lambda _, head: re.match(_JUNIT_PATTERN, head))
SUMMARY: Final = Kind("a Markdown summary", _is_summary, is_appended=True)


class OutputFile(click.Path):
    """The type of an option that names a file to write."""

    def __init__(self, kind: Kind) -> None:
        super().__init__(path_type=Path, readable=False)
        self.kind = kind


def names_a_path(parameter: click.Parameter) -> bool:
    """Return whether the value of an option or argument may be a file or a folder."""
    is_path = isinstance(parameter.type, click.Path | click.File)
    has_path_metavar = re.search("FILE|FOLDER|PATH", parameter.metavar or "") is not None
    return is_path or has_path_metavar or isinstance(parameter, click.Argument)


def prepare_outputs(ctx: click.Context, raw_values: Mapping[str, Any]) -> None:
    """Check every `OutputFile` of a command, then create their folders. Raises `UsageError`.

    Args:
        raw_values: The unconverted values by name, which include the test file.
    """
    values = {**raw_values, **ctx.params}
    outputs = [
        (each, each.type.kind, path)
        for each in ctx.command.params
        if isinstance(each.type, OutputFile) and (path := ctx.params[str(each.name)]) is not None
    ]
    for option, kind, path in outputs:
        others = {
            other: each.opts[0] if isinstance(each, click.Option) else "an input"
            for each in ctx.command.params
            if each is not option and names_a_path(each)
            for other in _paths_in(values.get(str(each.name)))
        }
        refuse_damage(option.opts[0], path, kind, others)
    for option, kind, path in outputs:
        _make_writable(option.opts[0], path, kind)


def refuse_damage(option: str, path: Path, kind: Kind, others: Mapping[Path, str]) -> None:
    """Raise `UsageError` unless an output of this kind may be written to `path`.

    Args:
        others: The command's inputs and other outputs, each with its name for the message.
    """
    if os.path.isdir(path):
        raise UsageError(f"{option} {path}: expected a file, but this is a folder")
    if _is_stream(path):
        return
    for other, name in others.items():
        if _identity(other) == _identity(path):
            raise UsageError(f"{option} {path}: this path is also {name}; choose another path")
    try:
        with path.open("rb") as file:
            head = file.read(HEAD_BYTES).decode(errors="replace")
    except FileNotFoundError, NotADirectoryError:
        return
    except OSError as e:
        raise UsageError(f"{option}: cannot open {path}: {e.strerror}; choose another path") from e
    if head and not kind.recognizes(path, head):
        action = "append to" if kind.is_appended else "replace"
        raise UsageError(
            f"{option} would {action} {path}, which is not {kind.name}: "
            f"pass another path after {option}, or remove the file"
        )


def _paths_in(value: object) -> Iterator[Path]:
    for each in value if isinstance(value, list | tuple) else [value]:
        if isinstance(each, str | Path) and "\0" not in str(each):
            yield Path(each)


def _identity(path: str | Path) -> object:
    """Return a value that is equal for all names of a file, including its links."""
    try:
        status = os.stat(path)
    except OSError:
        return os.path.realpath(path)
    return status.st_dev, status.st_ino


def _is_stream(path: Path) -> bool:
    is_special = os.path.exists(path) and not os.path.isfile(path)
    return is_special or (os.path.islink(path) and path.absolute().parent in STREAM_FOLDERS)


def _make_writable(option: str, path: Path, kind: Kind) -> None:
    """Create an output's folder, and fail early, so that a long run does not lose its results."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
    except OSError as e:
        raise UsageError(f"{option}: cannot create the folder {path.parent}: {e.strerror}") from e
    is_written_in_place = _is_stream(path) or (kind.is_appended and path.exists())
    if not os.access(path if is_written_in_place else path.absolute().parent, os.W_OK):
        raise UsageError(f"{option}: cannot write {path}: Permission denied")
