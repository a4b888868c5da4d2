"""A matrix stored by a release (see `make_matrix.py`) can be resumed and compared."""

import itertools
import re
import shutil
from pathlib import Path

import msgspec
import pytest

from harness.cli import run_command
from harness.report.pairing import pair_tests
from harness.report.pooled.stored import FILE_NAME, StoredTable
from harness.results.listing import entries
from tests.stored.make_matrix import TABLES
from tests.support.exploration import soak, soak_except
from tests.support.runs.archives import unpack_archive

RELEASES = ("eff13469", "02fa604a", "0c0fb45c", "9d3ae770", "e2cb4307d", "4810e0437")
RELEASES_IN_CI = ("eff13469", "02fa604a", RELEASES[-1])


def unpack_matrix(release: str, into: Path) -> Path:
    unpack_archive(Path(__file__).with_name(f"matrix-{release}.tar.xz"), into)
    (folder,) = into.glob("results/matrix/*Z")
    return folder


def assert_every_test_is_paired(before: Path, after: Path) -> None:
    pairs = pair_tests(before, entries(before), after, entries(after))
    assert len(pairs) == len(TABLES)
    for name, old, new in pairs:
        assert old is not None, name
        assert new is not None, name
        assert sorted(run.seed for run in old.runs) == sorted(run.seed for run in new.runs)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pair if set(pair) <= set(RELEASES_IN_CI) else soak(*pair)
        for pair in itertools.permutations(RELEASES, 2)
    ],
)
def test_stored_matrices_have_the_same_tests(
    first: str, second: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before, after = (unpack_matrix(release, tmp_path / release) for release in (first, second))
    assert_every_test_is_paired(before, after)
    assert run_command(["compare", str(before), str(after)]) == 0
    outages = capsys.readouterr().out.partition("\nAvailability")[0]
    lacks_outage = re.search(r"\n  before .* not measured", outages) is not None
    assert lacks_outage is (first != "4810e0437"), "release 0.10 began to measure the outage"


def test_a_stored_comparison_opens_whole(tmp_path: Path) -> None:
    folder = unpack_matrix("4810e0437", tmp_path)
    stored = (folder / FILE_NAME).read_bytes()
    table = msgspec.json.decode(stored, type=StoredTable)
    assert table.format == 1
    assert msgspec.json.decode(msgspec.json.encode(table)) == msgspec.json.decode(stored)
    runs = [run for scenario in table.scenarios for row in scenario.rows for run in row.runs]
    assert {(run.path, run.seed, run.verdict) for run in runs} == {
        (run.path, run.seed, run.verdict) for run in entries(folder)
    }


@pytest.mark.system
def test_stored_matrices_have_the_same_tests_as_a_new_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stored = [unpack_matrix(release, tmp_path / release) for release in RELEASES]
    monkeypatch.chdir(tmp_path)
    assert run_command(["matrix", "--file", f"{RELEASES[-1]}/matrix.toml", "--jobs", "1"]) in (0, 1)
    (today,) = tmp_path.glob("results/matrix/*Z")
    for folder in stored:
        assert_every_test_is_paired(folder, today)


@pytest.mark.system
@pytest.mark.parametrize("release", soak_except(RELEASES, *RELEASES_IN_CI))
def test_a_resumed_matrix_repeats_only_its_missing_run(release: str, tmp_path: Path) -> None:
    folder = unpack_matrix(release, tmp_path)
    removed, *kept = entries(folder)
    shutil.rmtree(folder / removed.path)
    assert run_command(["matrix", "--resume", str(folder)]) == 1  # Redis loses writes
    (added,) = (run for run in entries(folder) if run not in kept)
    assert (added.test, added.seed, added.verdict) == (removed.test, removed.seed, removed.verdict)
