"""What a matrix combines, and how far it has come: `matrix.json` in its folder.

An interrupted matrix goes on from this file alone, so it holds what was asked, not only what is
done. A run is done when it has a verdict. One that was interrupted, or could not start, is tried
again; what it left stays beside the new one.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import msgspec

from harness.errors import UsageError
from harness.history.sentences import counted
from harness.inputs.files import read_toml, to_utf8
from harness.inputs.search_path import python_command
from harness.results import Run, write_json
from harness.results.listing import Entry
from harness.spec import WORKLOAD, directory_name

FILE: Final = "matrix.json"
FORMAT: Final = 1
Names = Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]


class Matrix(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What is combined with what. `seeds`: how many, from `seed` on. `options`: of `harness run`,
    as words of its command line, the same for all runs. `workloads`: an empty one is the usual."""

    targets: Names = ("redis",)
    workloads: Names = ("",)
    nemeses: Names = ("none",)
    seeds: Annotated[int, msgspec.Meta(ge=1)] = 1
    seed: int = 1
    options: tuple[str, ...] = ()

    def cells(self) -> Iterator[Cell]:
        combined = itertools.product(
            self.targets, self.workloads, self.nemeses, range(self.seed, self.seed + self.seeds)
        )
        return (Cell(*each, options=self.options) for each in combined)


class Cell(NamedTuple):
    """A run of a matrix."""

    target: str
    workload: str
    nemesis: str
    seed: int
    options: Sequence[str]

    @property
    def name(self) -> str:
        return directory_name(self.target, self.workload or WORKLOAD, self.nemesis)

    def failed(self, why: str) -> Entry:
        """Return the line of a run that has no verdict."""
        return Entry(
            path="", test=self.name, target=self.target, version="",
            workload=self.workload or WORKLOAD, nemesis=self.nemesis, seed=self.seed, started="",
            verdict="error", why=why,
        )  # fmt: skip

    def argv(self, results: Path) -> list[str]:
        return python_command(
            "harness", "run", "--target", self.target, "--workload", self.workload, "--nemesis",
            self.nemesis, "--seed", str(self.seed), "--json", "--results", str(results),
            *self.options,
        )  # fmt: skip


class _File(msgspec.Struct, forbid_unknown_fields=True):
    matrix: Annotated[list[Matrix], msgspec.Meta(min_length=1)]


def read_matrix(path: Path) -> list[Matrix]:
    """Read matrices from a TOML file: a table `[[matrix]]` for each. Raises `UsageError`."""
    tables = read_toml(path, "--file")
    try:
        return msgspec.convert(tables, _File).matrix
    except msgspec.ValidationError as e:
        raise UsageError(f"--file {path}: {e}") from e


class Progress(msgspec.Struct, kw_only=True):
    """The content of `matrix.json`. `runs`: the folder of each cell, in the order of `cells`, below
    that of the matrix; None without a verdict."""

    format: int = FORMAT
    matrices: list[Matrix]
    runs: list[str | None]

    @classmethod
    def new(cls, matrices: list[Matrix]) -> Progress:
        return cls(matrices=matrices, runs=[None for matrix in matrices for _ in matrix.cells()])

    @property
    def cells(self) -> list[Cell]:
        return [cell for matrix in self.matrices for cell in matrix.cells()]

    def write(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        write_json(folder / FILE, self)

    def finished(self, folder: Path) -> Iterator[tuple[int, Run]]:
        """Yield the cells, by their places, whose runs are there with a verdict."""
        for place, path in enumerate(self.runs):
            if path is not None and (run := Run(folder / path)).results.exists():
                yield place, run


def unfinished(given: str, results: Path) -> tuple[Path, Progress]:
    """Return a matrix to go on with, and its folder. `given`: that folder, or "" for the newest one
    in `results`. Raises `UsageError`."""
    begun = sorted((results / "matrix").glob(f"*/{FILE}"))
    if not given and not begun:
        raise UsageError(f"--resume: no matrix found in {results / 'matrix'}")
    folder = Path(given) if given else begun[-1].parent
    path = folder / FILE
    try:
        found = msgspec.json.decode(to_utf8(path.read_bytes()), type=Progress)
    except OSError as e:
        raise UsageError(f"--resume {folder}: cannot read {FILE}: {e.strerror}") from e
    except (msgspec.MsgspecError, UnicodeError) as e:
        raise UsageError(f"--resume {folder}: {FILE} does not describe a matrix: {e}") from e
    if found.format > FORMAT:
        raise UsageError(
            f"--resume {folder}: written by a later version of harness (format {found.format}): "
            "update harness"
        )
    if len(found.runs) != len(found.cells):
        raise UsageError(
            f"--resume {folder}: {FILE} is damaged: it lists {counted(len(found.runs), 'run')} "
            f"for {counted(len(found.cells), 'combination')}, but must have one entry for each"
        )
    return folder.resolve(), found
