"""Calibrates the diagnosis of power failures on a store whose defect is known.

The tests read the terminal's output, because that is what the store's author sees.
"""

import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import cycle
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from harness.history.event_types.damaged_files import FileDamaged
from harness.results.disk_evidence import DISKS, kept_folders
from tests.calibration.runs import INVALID, VALID, Outcome, Scenario, run
from tests.calibration.systems import HERE, Change
from tests.support.exploration import seeds, soak

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(sys.platform != "linux", reason="the interceptors are for Linux"),
]
Plan = Sequence[Mapping[str, Any]]

INTERCEPTORS = "preload", "seccomp"
FAILING_RUNS = 10
# The store takes a snapshot after 16 writes, so the last 4 are only in its log.
WRITES = [{"at_s": 0, "client": 0, "f": "add", "value": [0, element]} for element in range(20)]
POWER_FAILURE = [{"fault": "power", "at_s": 1.2, "until_s": 1.3}]
# The power fails while a write awaits its sync, so even a correct store's file is damaged.
INTERRUPTED_SYNC = [
    {"fault": "stalled-disk", "at_s": 0.7, "until_s": 1.5},
    {"fault": "power", "at_s": 1.3, "until_s": 1.4},
]


class Defect(NamedTuple):
    """The file that a bug leaves unprotected, and the call that it omits.

    Attributes:
        other_files: Further files that lack the same call because of the bug.
        other_calls: Further calls that the bug omits, and that may be named after `call`.
    """

    file: str
    call: str
    other_files: tuple[str, ...] = ()
    other_calls: tuple[str, ...] = ()


DEFECTS = {
    "unsynced-log": Defect("store.wal", "fsync of the file"),
    "early-rename": Defect("store.snapshot", "fsync before the rename", ("store.snapshot.old",)),
    "unsynced-directory": Defect(
        "store.snapshot", "fsync of the directory", ("store.snapshot.old", "store.snapshot.tmp")
    ),
    # When the log is trimmed, neither the new file nor its directory has been synced.
    "early-trim": Defect(
        "store.snapshot.tmp", "fsync of the file", other_calls=("fsync of the directory",)
    ),
    "unsynced-header": Defect("store.header", "fsync of the file"),
}


@contextmanager
def snapshot_store(folder: Path, changes: Sequence[Change]) -> Iterator[list[str]]:
    yield [str(HERE / "snapshot_store" / "store.toml")]


def scripted(bug: str, interceptor: str, plan: Plan, operations: Plan | None = None) -> Scenario:
    """Return a scenario whose power failure loses every unsynced change."""
    options = f"--option bug={bug} --env-option intercept={interceptor} --env-option unsynced=lost"
    return Scenario(bug, "set", 1.8, plan, Change(options), snapshot_store, operations)


def run_random(folder: Path, bug: str, interceptor: str, seed: int) -> Outcome:
    """Run the test file's own schedule, in which a random part of the unsynced changes survives."""
    folder.mkdir()
    options = f"--option bug={bug} --env-option intercept={interceptor} --seed {seed}"
    return run(folder, Scenario(bug, "set", 2.5, setup=Change(options), system=snapshot_store))


def missing_calls(outcome: Outcome) -> list[tuple[str, str]]:
    """Return each file of which the terminal states that a call was missing, with that call."""
    rows = re.findall(r"^ +n1 +(store\.\S+) .*\bmissing: (.*)$", outcome.output, re.MULTILINE)
    return [(file, call) for file, calls in rows for call in calls.split(", and ")]


def names_the_defect(outcome: Outcome, defect: Defect) -> bool:
    """Return whether the terminal leads with the defect. Fail if it blames anything else."""
    named = missing_calls(outcome)
    for file, call in named:
        assert file in (defect.file, *defect.other_files), outcome.output
        assert call.startswith((defect.call, *defect.other_calls)), outcome.output
    return bool(named) and named[0][0] == defect.file and named[0][1].startswith(defect.call)


def assert_keeps_the_file(folder: Path, outcome: Outcome, name: str) -> None:
    """Check that the terminal points to both versions of a damaged file, and that they differ."""
    run_dir = (folder / "latest").resolve()
    shown = [each for each in kept_folders(run_dir) if f"{each}/{{before,after}}" in outcome.output]
    versions = [
        (run_dir / each / "before" / name, run_dir / each / "after" / name) for each in shown
    ]
    assert any(
        before.is_file() and (not after.exists() or after.read_bytes() != before.read_bytes())
        for before, after in versions
    ), outcome.output


def assert_passes_without_evidence(folder: Path, outcome: Outcome) -> None:
    assert outcome.verdict == VALID, outcome.output
    assert not missing_calls(outcome), outcome.output
    assert not (folder / "latest" / DISKS).exists()


@pytest.mark.parametrize(
    ("bug", "interceptor"),
    [
        (bug, each) if (bug, each) == ("unsynced-header", "preload") else soak(bug, each)
        for bug in DEFECTS
        for each in INTERCEPTORS
    ],
)
def test_a_loss_names_and_keeps_the_file(nothing_left, bug, interceptor) -> None:
    # The defect is in the store, but `run` completes the plan only if it receives a change.
    outcome = run(nothing_left, scripted(bug, interceptor, POWER_FAILURE, WRITES), Change())
    assert outcome.verdict == INVALID, outcome.output
    assert names_the_defect(outcome, DEFECTS[bug]), outcome.output
    assert_keeps_the_file(nothing_left, outcome, DEFECTS[bug].file)


@pytest.mark.parametrize("interceptor", [soak("preload"), "seccomp"])
def test_the_correct_store_passes_and_keeps_no_file(nothing_left, interceptor) -> None:
    outcome = run(nothing_left, scripted("none", interceptor, INTERRUPTED_SYNC))
    assert FileDamaged.NAME in (nothing_left / "latest" / "history.jsonl").read_text()
    assert_passes_without_evidence(nothing_left, outcome)


@pytest.mark.soak
@pytest.mark.parametrize("interceptor", INTERCEPTORS)
def test_a_file_whose_sync_was_in_flight_is_not_blamed(nothing_left, interceptor) -> None:
    late = [
        {"at_s": 0.7 + number / 10, "client": 0, "f": "add", "value": [0, 100 + number]}
        for number in range(10)
    ]
    scenario = scripted("early-rename", interceptor, INTERRUPTED_SYNC, WRITES + late)
    outcome = run(nothing_left, scenario, Change())
    assert re.search(r"n1 +store\.(wal|header) ", outcome.output), outcome.output
    assert names_the_defect(outcome, DEFECTS["early-rename"]), outcome.output


@pytest.mark.soak
@pytest.mark.timeout(900)
@pytest.mark.parametrize("bug", DEFECTS)
def test_nine_of_ten_random_losses_name_the_defect(nothing_left, bug) -> None:
    # A power failure is harmless if the unsynced changes happen to survive. Such a seed has
    # nothing to diagnose, so the sample is the first failing runs, five for each interceptor.
    defect, unused_seeds = DEFECTS[bug], iter(seeds(40, nightly=40))
    undiagnosed = []
    for _, interceptor in zip(range(FAILING_RUNS), cycle(INTERCEPTORS)):
        for seed in unused_seeds:
            folder = nothing_left / f"{interceptor}-{seed}"
            if (outcome := run_random(folder, bug, interceptor, seed)).verdict == INVALID:
                break
        else:
            pytest.fail(f"fewer than {FAILING_RUNS} of 40 runs revealed the bug")
        if names_the_defect(outcome, defect):
            assert_keeps_the_file(folder, outcome, defect.file)
        else:
            undiagnosed.append(outcome.output)
    assert len(undiagnosed) <= 1, "\n".join(undiagnosed)


@pytest.mark.soak
@pytest.mark.parametrize("interceptor", INTERCEPTORS)
def test_the_correct_store_survives_random_losses(nothing_left, interceptor) -> None:
    for seed in seeds(5, nightly=10):
        folder = nothing_left / f"{interceptor}-{seed}"
        assert_passes_without_evidence(folder, run_random(folder, "none", interceptor, seed))
