"""Finds the history files in a folder."""

import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from harness.errors import UsageError
from harness.formats import FORMATS, format_of
from harness.formats.missing_results import longer_history
from harness.formats.text import read_head
from harness.history.compressed import strip_compression_suffix

# These files mark the folder of a Jepsen run, in which only `history.*` is a history.
_JEPSEN_RUN_FILES: Final = frozenset({"jepsen.log", "results.edn", "test.fressian", "test.jepsen"})
# The files in which `harness hunt`, `matrix`, `selftest` and benchmarks store their state. Each has
# a field that distinguishes it from a history with the same name, and patterns for the other files
# that the same command writes.
_STATE_FILES: Final[Mapping[str, tuple[str, tuple[str, ...]]]] = {
    "hunt.json": (
        "asked",
        ("runs.jsonl", "index.html", "baseline.toml", "*/again.txt", "*/test_*"),
    ),
    "matrix.json": ("matrices", ("comparison.json", "failed.json", "index.html")),
    "selftest.jsonl": ("bug", ()),
    "bench.json": ("plan", ("bench.html",)),
}


def is_run_folder(folder: Path) -> bool:
    """Return whether a folder belongs to a harness run, even one that recorded no history."""
    return any((folder / name).is_file() for name in ("history.jsonl", "test.json"))


def find_history_files(folder: Path, format_name: str | None = None) -> list[Path]:
    """Search a folder recursively for histories, in sorted order.

    The result has the folder of each harness run, one history per Jepsen run, and every other file
    in a known format (or every other file, if `format_name` is set). The state files of `harness
    hunt`, `matrix`, `selftest` and benchmarks are skipped.
    """
    found: list[Path] = []
    state_files: set[Path] = set()
    for root, folders, files in os.walk(folder):
        here = Path(root)
        if is_run_folder(here):
            found.append(here)
            folders.clear()
            continue
        folders[:] = sorted(name for name in folders if not name.startswith("."))
        named = [here / name for name in sorted(files) if not name.startswith(".")]
        state_files.update(_state_files(here, files))
        named = [path for path in named if path not in state_files]
        known = [path for path in named if format_name is not None or looks_like_history(path)]
        named_history = [path for path in known if path.name.startswith("history.")]
        if named_history and not _JEPSEN_RUN_FILES.isdisjoint(files):
            known = [_choose_copy(named_history, format_name)]
            folders.clear()
        found += known
    return found


def _choose_copy(copies: Sequence[Path], format_name: str | None) -> Path:
    """Choose among the files in which Jepsen stored one history in several formats."""
    if format_name is None:
        return longer_history(copies[0])
    suffix = FORMATS[format_name].suffix
    return next((path for path in copies if suffix in path.suffixes), copies[0])


def _state_files(folder: Path, names: Sequence[str]) -> Iterator[Path]:
    """Yield the files in which `harness hunt` and similar commands store their state.

    Args:
        names: The names of the files in the folder.
    """
    for name, (field, patterns) in _STATE_FILES.items():
        if name in names and f'"{field}":' in read_head(folder / name):
            yield folder / name
            for pattern in patterns:
                yield from folder.glob(pattern)


def looks_like_history(path: Path) -> bool:
    """Return whether a file looks like a history.

    A table that lacks a required column counts too, so that it is reported as an error instead of
    being skipped silently.
    """
    from harness.formats.tables import has_operations

    try:
        format_of(path, None)
    except UsageError:
        return strip_compression_suffix(path).suffix.lower() in (".csv", ".tsv") and has_operations(
            read_head(path)
        )
    return True
