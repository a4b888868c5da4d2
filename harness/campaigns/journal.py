"""Stores the progress of a campaign in its folder, for `--resume`.

A journal consists of a `StateFile`, which is replaced atomically, or a log with one line of JSON
per completed job, or both. Either survives a kill at any moment. docs/reference/results.md has the
formats.
"""

import contextlib
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

import msgspec

from harness.errors import Interrupted, UsageError
from harness.inputs.files import MAX_DATA_BYTES, read_bounded, to_utf8
from harness.inputs.known_secrets import conceal_json
from harness.printing import display_path
from harness.results import write_json, write_whole


class Versioned(Protocol):
    """A stored state with a format version number."""

    format: int


@dataclass(frozen=True, kw_only=True)
class StateFile[S: Versioned]:
    """The file `<command>.json`, with the options of a campaign and its results so far.

    Attributes:
        command: The subcommand. Its campaigns are in `<results>/<command>/<UTC time>/`.
        content: The type of the content.
        format: The newest format that this release can read.
        unreadable: The error for a file that cannot be read; `{}` is the reason.
        malformed: The error for a file that cannot be decoded; `{}` is the reason.
        too_new: The error for a later format; `{}` is its number.
    """

    command: str
    content: type[S]
    format: int
    unreadable: str
    malformed: str
    too_new: str

    @property
    def name(self) -> str:
        return f"{self.command}.json"

    def find(self, resume: str, results: Path) -> Path:
        """Return the folder that `--resume` names, or the latest one if it has no value. Raises
        `UsageError`."""
        if resume:
            return Path(resume)
        latest = max((results / self.command).glob(f"*/{self.name}"), default=None)
        if latest is None:
            raise UsageError(f"--resume: no {self.command} found in {results / self.command}")
        return latest.parent

    def read(self, folder: Path) -> S:
        """Read the state from a campaign's folder. Raises `UsageError`."""
        try:
            text = to_utf8(read_bounded(folder / self.name, MAX_DATA_BYTES))
            state = msgspec.json.decode(text, type=self.content)
        except OSError as e:
            raise UsageError(f"--resume {folder}: {self.unreadable.format(e.strerror)}") from e
        except (msgspec.MsgspecError, UnicodeError) as e:
            raise UsageError(f"--resume {folder}: {self.malformed.format(e)}") from e
        if state.format > self.format:
            raise UsageError(f"--resume {folder}: {self.too_new.format(state.format)}")
        return state

    def write(self, folder: Path, state: S) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        write_json(folder / self.name, state)

    def interrupted(self, folder: Path) -> Interrupted:
        """Return the error for Ctrl-C, with the command that resumes the campaign."""
        resume = f"harness {self.command} --resume {shlex.quote(display_path(folder))}"
        return Interrupted(f"interrupted; to continue, run: {resume}")


def append_entry(log: Path, entry: msgspec.Struct) -> None:
    with log.open("ab") as file:
        file.write(conceal_json(msgspec.json.encode(entry)) + b"\n")


def read_entries[T](log: Path, entry_type: type[T]) -> list[T]:
    """Return the entries of a journal's log.

    Torn and malformed lines are removed from the file, so that the next entry starts on its own
    line.
    """
    if not log.exists():
        return []
    original = log.read_bytes()
    entries, intact = [], []
    for line in original.splitlines():
        with contextlib.suppress(msgspec.MsgspecError):
            entries.append(msgspec.json.decode(line, type=entry_type))
            intact.append(line + b"\n")
    if (repaired := b"".join(intact)) != original:
        write_whole(log, repaired)
    return entries


@contextlib.contextmanager
def writing_to(folder: Path) -> Iterator[None]:
    """Create the folder of a campaign, and turn an `OSError` in the block into a `UsageError`."""
    try:
        folder.mkdir(parents=True, exist_ok=True)
        yield
    except OSError as e:
        raise UsageError(f"cannot write to {folder}: {e.strerror}; pass another --results") from e
