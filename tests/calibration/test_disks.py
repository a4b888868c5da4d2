"""Calibrates the disk model with whole runs: write pattern by sync method by interceptor.

Every test expects the same verdict from both interceptors.
"""

import json
import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.calibration.runs import INVALID, UNKNOWN, VALID, Outcome, Scenario, run
from tests.calibration.systems import HERE, Change
from tests.support.exploration import soak

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(sys.platform != "linux", reason="the interceptors are for Linux"),
]
Plan = Sequence[Mapping[str, Any]]

FILE_SYNCS = "fsync", "fdatasync", "O_DSYNC", "RWF_DSYNC", "syncfs"
CORRECT_SYNCS = {
    "Append": FILE_SYNCS,
    "Preallocated": FILE_SYNCS,
    "Overwrite": FILE_SYNCS,
    "Mapped": ("fsync", "fdatasync", "msync", "syncfs"),
    "Rename": FILE_SYNCS,
}
BROKEN_SYNCS = {
    "Append": ("none", "fsync-directory", "sync_file_range", "O_DSYNC-header"),
    "Preallocated": ("none", "fsync-other-file", "sync_file_range", "RWF_DSYNC-header"),
    "Overwrite": ("none", "syncfs-other-device", "O_DSYNC-header"),
    # O_DSYNC has no effect on writes through a mapping.
    "Mapped": ("none", "MS_ASYNC", "msync-header", "msync-other-memory", "O_DSYNC"),
    "Rename": ("none",),
    "MemoryOnly": ("none",),
}
# The other patterns write every record again, which repairs the damage of a failed sync.
FAILING_SYNCS = {
    "Append": ("fsync",),
    "Preallocated": ("fdatasync", "O_DSYNC"),
    "Mapped": ("msync",),
}
INTERCEPTORS = "preload", "seccomp"
# CI runs these cells, and the others run nightly.
SAMPLE = {
    ("Append", "RWF_DSYNC", "preload"),
    ("Append", "O_DSYNC", "seccomp"),
    ("Overwrite", "syncfs", "preload"),
    ("Mapped", "msync", "seccomp"),
    ("Rename", "fsync", "preload"),
    ("Rename", "fdatasync", "seccomp"),
    ("Append", "fsync-directory", "preload"),
    ("Append", "sync_file_range", "seccomp"),
    ("Preallocated", "fsync-other-file", "preload"),
    ("Preallocated", "RWF_DSYNC-header", "seccomp"),
    ("Overwrite", "O_DSYNC-header", "preload"),
    ("Overwrite", "syncfs-other-device", "seccomp"),
    ("Mapped", "MS_ASYNC", "preload"),
    ("Mapped", "msync-header", "preload"),
    ("Mapped", "msync-other-memory", "seccomp"),
    ("MemoryOnly", "none", "preload"),
}


def power_losses(*seconds: float) -> Plan:
    return [{"fault": "power-all", "at_s": at, "until_s": at + 0.1} for at in seconds]


POWER_LOSS = power_losses(1)
FAILED_SYNC = [{"fault": "failing-sync", "at_s": 0.5, "until_s": 1.2}, *power_losses(2)]
OUTSIDE = "{here}/outside"


@dataclass(frozen=True)
class Store:
    """The arguments of `disk_store.py`, and further lines for the table `[database]`."""

    pattern: str = "Append"
    sync: str = "fsync"
    on_error: str = "exit"
    folder: str = "{dir}"
    log: str = os.devnull
    declarations: str = ""

    @contextmanager
    def system(self, folder: Path, changes: Sequence[Change]) -> Iterator[list[str]]:
        start = ["python3", "-S", str(HERE / "disk_store.py"), "{host}", "{port}", self.folder]
        start += [self.pattern, self.sync, self.on_error, self.log]
        (folder / "store").symlink_to(HERE / "store")
        (folder / "store.toml").write_text(f"""
            driver = "python3 -S {{here}}/store/driver.py"
            option.client = "Client"
            nodes = 1
            concurrency = 2
            rate = 100
            timeout = "5s"

            [database]
            workloads = ["set"]
            start = {json.dumps(start)}
            {self.declarations}
        """)
        yield [str(folder / "store.toml")]


def expect(
    verdict: str,
    store: Store,
    interceptor: str,
    folder: Path,
    plan: Plan = POWER_LOSS,
    *,
    operations: Plan | None = None,
) -> Outcome:
    """Run the store on the least forgiving disk. It must lose writes exactly if it is invalid."""
    settings = f"intercept={interceptor}", "unsynced=lost", "file-system=xfs"
    disk = Change(" ".join(f"--env-option {each}" for each in settings))
    seconds = plan[-1]["until_s"] + 0.6
    scenario = Scenario("disk", "set", seconds, plan, disk, store.system, operations)
    # The defect is in the store, but `run` completes the plan only if it receives a change.
    outcome = run(folder, scenario) if verdict != INVALID else run(folder, scenario, Change())
    assert outcome.verdict == verdict, outcome.output
    assert outcome.checks["set"] == (INVALID if verdict == INVALID else VALID), outcome.output
    return outcome


def each_cell(table: Mapping[str, Sequence[str]]) -> pytest.MarkDecorator:
    cells = [(p, sync, each) for p in table for sync in table[p] for each in INTERCEPTORS]
    return pytest.mark.parametrize(
        ("pattern", "sync", "interceptor"),
        [cell if cell in SAMPLE else soak(*cell) for cell in cells],
    )


def each_interceptor(*, in_ci: str) -> pytest.MarkDecorator:
    cases = [each if each == in_ci else soak(each) for each in INTERCEPTORS]
    return pytest.mark.parametrize("interceptor", cases)


def test_the_sample_has_every_pattern_sync_method_and_interceptor() -> None:
    tables = CORRECT_SYNCS, BROKEN_SYNCS
    cells = {(p, sync, each) for t in tables for p in t for sync in t[p] for each in INTERCEPTORS}
    assert cells > SAMPLE
    assert set().union(*SAMPLE) == set().union(*cells)


@each_cell(CORRECT_SYNCS)
def test_correct_store_is_valid(nothing_left, pattern, sync, interceptor) -> None:
    expect(VALID, Store(pattern, sync), interceptor, nothing_left)


@each_cell(BROKEN_SYNCS)
def test_broken_store_loses_writes(nothing_left, pattern, sync, interceptor) -> None:
    expect(INVALID, Store(pattern, sync), interceptor, nothing_left)


@each_interceptor(in_ci="preload")
def test_rename_needs_a_directory_sync(nothing_left, interceptor) -> None:
    # Syncing the next file makes the previous rename durable, so a power loss in the middle of
    # a write loses nothing. With a single write, no later sync can hide the defect.
    write = {"at_s": 0, "client": 0, "f": "add", "value": [0, 1]}
    store = Store("RenameWithoutDirectorySync")
    expect(INVALID, store, interceptor, nothing_left, power_losses(3), operations=[write])


@each_cell(FAILING_SYNCS)
@pytest.mark.parametrize("on_error", ["rewrite", "retry"])
def test_failed_sync_needs_a_new_write(nothing_left, pattern, sync, interceptor, on_error) -> None:
    verdict = INVALID if on_error == "retry" else VALID
    expect(verdict, Store(pattern, sync, on_error), interceptor, nothing_left, FAILED_SYNC)


@each_interceptor(in_ci="preload")
def test_exit_after_a_failed_sync_loses_nothing(nothing_left, interceptor) -> None:
    expect(VALID, Store("Preallocated"), interceptor, nothing_left, FAILED_SYNC)


@each_interceptor(in_ci="seccomp")
@pytest.mark.parametrize(
    ("store", "name"),
    [
        pytest.param(Store(sync="none", folder=OUTSIDE), "outside/data", id="data"),
        soak(Store(log="{here}/requests.log"), "requests.log", id="log"),
    ],
)
def test_undeclared_file_is_a_named_blind_spot(nothing_left, store, name, interceptor) -> None:
    outcome = expect(UNKNOWN, store, interceptor, nothing_left)
    assert str(nothing_left / name) in outcome.reasons["coverage"]


@each_interceptor(in_ci="seccomp")
@pytest.mark.parametrize(("sync", "verdict"), [("fsync", VALID), ("none", INVALID)])
def test_declared_directory_is_checked(nothing_left, sync, verdict, interceptor) -> None:
    store = Store(sync=sync, folder=OUTSIDE, declarations=f'data-dirs = ["{OUTSIDE}"]')
    expect(verdict, store, interceptor, nothing_left)


@each_interceptor(in_ci="preload")
def test_declared_log_is_harmless(nothing_left, interceptor) -> None:
    store = Store(log="{here}/requests.log", declarations='ignore-files = ["*.log"]')
    expect(VALID, store, interceptor, nothing_left)
