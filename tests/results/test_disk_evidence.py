"""The copies of damaged files that a failing run keeps."""

from pathlib import Path

import pytest

from harness import pipeline
from harness.environments import file_copies
from harness.environments.file_copies import (
    MAX_FILES,
    DamagedFile,
    DamageLog,
    Window,
    choose_windows,
    damaged_files,
)
from harness.history.event_types.damaged_files import FileDamaged
from harness.history.events import FaultBegan
from harness.history.file_damage import Damage
from harness.inputs import known_secrets
from harness.results import Run, disk_evidence
from harness.results.disk_evidence import MAX_COPY_BYTES, MAX_FAILURE_BYTES, FileCopies
from harness.spec import Spec

SECRET = b"tr0ub4dor-and-3-horses"


@pytest.fixture
def secret():
    known_secrets.learn([SECRET.decode()])
    yield
    known_secrets.forget()


def event(size: int = 10, **fields) -> FileDamaged:
    return FileDamaged(
        node="n1", file="log", size_before=size, size_after=size, missing=("file-sync",), **fields
    )


def stored(folder: Path, copies: FileCopies) -> dict[str, bytes]:
    """Store the copies, and return all files near the run's folder, except the explanation."""
    disk_evidence.store(folder / "run", [("disks/n1/1", copies)], 0)
    files = (each for each in folder.rglob("*") if each.is_file() and each.name != "README.txt")
    return {str(each.relative_to(folder / "run/disks/n1/1")): each.read_bytes() for each in files}


@pytest.mark.parametrize("zeros", [0, 30])
@pytest.mark.parametrize("surviving", range(len(SECRET) + 1))
def test_a_secret_is_masked_wherever_it_was_torn(tmp_path, secret, surviving, zeros) -> None:
    before, after = b"\xff=%b;" % SECRET, b"\xff=" + SECRET[:surviving] + bytes(zeros)
    assert stored(tmp_path, FileCopies("log", 0, 0, before, after)) == {
        "before/log": b"\xff=%b;" % (b"*" * len(SECRET)),
        "after/log": b"\xff=" + b"*" * surviving + bytes(zeros),
    }


def test_a_part_is_named_by_its_offset_and_masked_at_its_edges(tmp_path, secret) -> None:
    data = bytes(50_000 - 5) + SECRET + bytes(MAX_COPY_BYTES - len(SECRET)) + SECRET
    window = Window(50_000, 50_000 + MAX_COPY_BYTES)
    copies = file_copies.file_copies("log", window, data[window.with_margin], None)
    ((name, kept),) = stored(tmp_path, copies).items()
    assert (name, len(kept), set(kept)) == ("before/log.from-byte-50000", MAX_COPY_BYTES, {0, 42})


@pytest.mark.parametrize(
    ("name", "kept"),
    [
        ("../../../../../x", "__/__/__/__/__/x"),
        ("/wal/x", "wal/x"),
        ("a\n\udcff", "a\n\udcff"),
        (SECRET.decode(), "*" * len(SECRET)),
    ],
)
def test_any_name_stays_in_its_folder(tmp_path, secret, name: str, kept: str) -> None:
    assert stored(tmp_path, FileCopies(name, 0, 0, None, b"x")) == {f"after/{kept}": b"x"}


def test_one_power_failure_has_limits_and_counts_the_rest() -> None:
    damage = [Damage(str(i), event(10 * MAX_COPY_BYTES)) for i in range(MAX_FILES + 3)]
    assert len(choose_windows(damage)) * 2 * MAX_COPY_BYTES == MAX_FAILURE_BYTES
    omitted = [each.event.omitted for each in damaged_files("n1", damage, [])]
    assert omitted == [0] * (MAX_FILES - 1) + [3]


def test_harmless_damage_does_not_displace_suspicious_damage(monkeypatch) -> None:
    monkeypatch.setattr(file_copies, "MAX_RUN_BYTES", 60)
    log, copies = DamageLog(), FileCopies("log", 0, 0, bytes(10), bytes(10))
    for fault in range(9):
        log.add(fault, [DamagedFile(event(trimmed=("wal",) if fault == 4 else ()), copies)])
    folders = ["disks/n1/1", "disks/n1/5", "disks/n1/9"]
    assert [folder for folder, _ in log.copies()] == folders
    assert [each.copies for each in log.events() if each.copies] == folders
    assert (len(log.events()), log.count_without_copies()) == (9, 6)


def run_model(folder: Path, nemesis: str) -> tuple[bool, list[FileDamaged], set[int]]:
    """Return whether a run passed, its damaged files, and the numbers of its power failures."""
    spec = Spec(
        target="redis-model",
        environment="simulated",
        workload="set",
        nemesis=nemesis,
        seed=1,
        time_limit_s=6,
        options={"appendonly": "yes", "appendfsync": "everysec"},
    )
    pipeline.execute(spec, Run(folder))
    assert disk_evidence.kept_folders(folder), "the run must have evidence to keep or to delete"
    checked = pipeline.judge(Run(folder))
    events = checked.recorded.events
    faults = {each.what.number for each in events.of(FaultBegan)}
    return checked.results.exit_code == 0, [each.what for each in events.of(FileDamaged)], faults


@pytest.mark.system
def test_a_failing_run_keeps_the_files_of_its_events(tmp_path) -> None:
    passed, damage, faults = run_model(tmp_path / "run", "power-all")
    assert not passed
    assert {each.fault for each in damage} <= faults
    assert set(disk_evidence.kept_folders(tmp_path / "run")) == {each.copies for each in damage}
    for each in damage:
        paths = [tmp_path / "run" / each.copies / side / each.file for side in ("before", "after")]
        sizes = [path.stat().st_size if path.exists() else None for path in paths]
        assert sizes == [each.size_before, each.size_after]


@pytest.mark.system
def test_a_passing_run_keeps_nothing(tmp_path) -> None:
    passed, _, _ = run_model(tmp_path / "run", "power:victim=replica")
    assert passed
    assert not (tmp_path / "run" / disk_evidence.DISKS).exists()
