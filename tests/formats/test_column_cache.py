"""Tests that a cached parse of a history file is used only for the history it was built from."""

from dataclasses import replace
from pathlib import Path

import pytest

from harness.checkers.history_files import loading
from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.formats import column_cache
from harness.formats.layout import Layout
from harness.history import History, HistoryWriter, Op
from harness.history.columns import DIFFERED, columns_of

CHECK_OPTIONS = HistoryFileOptions(model="cas-register", independent=False)


@pytest.fixture(autouse=True)
def _always_kept(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Cache even the shortest histories, in a temporary directory."""
    monkeypatch.setattr(loading, "MIN_CACHED_OPERATIONS", 1)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def write_history(path: Path, *ops: tuple) -> Path:
    """Write a history with a number that only Python reads, so that it is cached."""
    path.parent.mkdir(exist_ok=True)
    path.unlink(missing_ok=True)
    writer = HistoryWriter(path)
    for i, op in enumerate(ops):
        writer.append(Op(i, i, *op))
    writer.append(Op(len(ops), len(ops), "invoke", "nemesis", "pause", 1e200))
    writer.close()
    return path


VALID_OPS = [
    ("invoke", 0, "write", 1),
    ("ok", 0, "write", 1),
    ("invoke", 1, "read", None),
    ("ok", 1, "read", 1),
    ("invoke", 0, "cas", [1, 2]),
    ("fail", 0, "cas", [1, 2]),
]
INVALID_OPS = [*VALID_OPS[:3], ("ok", 1, "read", None)]


def forbid_reading_histories(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make any attempt to parse a history file fail, so that only a cache hit can succeed."""

    def read(*args: object) -> None:
        raise AssertionError("the history was read")

    monkeypatch.setattr("harness.formats.read_files", read)


def check_validity(path: Path, **overrides: object) -> object:
    return check_file(path, replace(CHECK_OPTIONS, **overrides)).verdict.valid


def test_a_second_check_does_not_read_the_history(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write_history(tmp_path / "history.jsonl", *VALID_OPS)
    assert check_validity(path) is True
    assert column_cache.cache_path_for(path).exists()
    assert not list(tmp_path.glob("*.partial"))
    forbid_reading_histories(monkeypatch)
    assert check_validity(path) is True
    # the cache entry was built with other options
    with pytest.raises(AssertionError, match="was read"):
        check_validity(path, observe_differed=True)


def test_a_changed_history_does_not_use_the_old_columns(tmp_path: Path) -> None:
    path = write_history(tmp_path / "history.jsonl", *VALID_OPS)
    assert check_validity(path) is True
    write_history(path, *INVALID_OPS)
    assert check_validity(path) is False


def test_a_violation_is_explained_from_the_history(tmp_path: Path) -> None:
    path = write_history(tmp_path / "history.jsonl", *INVALID_OPS)
    verdicts = [check_file(path, CHECK_OPTIONS).verdict for _ in range(2)]
    assert verdicts[0].why == verdicts[1].why
    assert verdicts[1].evidence["witnesses"]


@pytest.mark.slow
def test_any_corrupted_byte_invalidates_the_cache_entry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write_history(tmp_path / "history.jsonl", *VALID_OPS)
    assert check_validity(path) is True
    cached = column_cache.cache_path_for(path)
    content = cached.read_bytes()
    forbid_reading_histories(monkeypatch)
    for at in range(len(content)):
        cached.write_bytes(content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :])
        with pytest.raises(AssertionError, match="was read"):
            check_validity(path)


@pytest.mark.parametrize("changed", [b"", b"x", None])
def test_damaged_columns_are_rebuilt(tmp_path: Path, changed: bytes | None) -> None:
    path = write_history(tmp_path / "history.jsonl", *VALID_OPS)
    assert check_validity(path) is True
    cached = column_cache.cache_path_for(path)
    content = cached.read_bytes()
    cached.write_bytes(content[: len(content) // 2] if changed is None else changed)
    assert check_validity(path) is True
    assert cached.read_bytes() == content


def test_a_torn_history_is_not_cached(tmp_path: Path) -> None:
    path = write_history(tmp_path / "history.jsonl", *VALID_OPS)
    with path.open("ab") as file:
        file.write(b'{"index":6')
    checked = check_file(path, CHECK_OPTIONS)
    assert (checked.verdict.valid, len(checked.warnings)) == (True, 1)
    assert not column_cache.cache_path_for(path).exists()


def test_saved_columns_are_loaded_unchanged(tmp_path: Path) -> None:
    path = write_history(tmp_path / "history.jsonl", *VALID_OPS)
    history = History(
        Op(i, i, *op)
        for i, op in enumerate(
            [
                ("invoke", 0, "write", ["k", {"a": [1, None]}]),
                ("ok", 0, "write", ["k", {"a": [1]}]),
                ("invoke", 0, "write", [["k", 2], True]),
                ("info", 0, "write", None),
                ("invoke", 0, "cas", [1.5, [1, 2]]),
                ("fail", 0, "cas", [1.5, [1, 2]]),
                ("invoke", 0, "cas", ["k", [1, 2, 3]]),
                ("ok", 0, "cas", ["k", [1, 2, 3]]),
            ]
        )
    )
    columns = columns_of(history.pairs(), independent=True, observe_differed=True)
    column_cache.save(path, [True], columns, Layout(keyed=True, notes=["sorted"]))
    assert column_cache.load(path, [True]) == (columns, Layout(keyed=True, notes=["sorted"]))
    assert DIFFERED in columns.values
    assert column_cache.load(path, [False]) is None


def test_an_unwritable_cache_is_not_an_error(tmp_path: Path) -> None:
    path = write_history(tmp_path / "history.jsonl", *VALID_OPS)
    column_cache.cache_folder().mkdir(parents=True, mode=0o700)
    cache_path = column_cache.cache_path_for(path)
    cache_path.with_name(f"{cache_path.name}.partial").mkdir()
    assert check_validity(path) is True
    assert not column_cache.cache_path_for(path).exists()


def test_cache_files_next_to_the_history_are_neither_written_nor_read(tmp_path: Path) -> None:
    """A history may come from someone else, so a cache file next to it must not be trusted."""
    path = write_history(tmp_path / "theirs" / "history.jsonl", *INVALID_OPS)
    assert check_validity(path) is False
    assert [p.name for p in path.parent.iterdir()] == ["history.jsonl"]
    write_history(path, *VALID_OPS)
    assert check_validity(path) is True
    planted = column_cache.cache_path_for(path).read_bytes()
    write_history(path, *INVALID_OPS)
    path.with_name("history.jsonl.columns").write_bytes(planted)
    assert check_validity(path) is False


def test_a_cache_folder_that_others_can_write_to_is_not_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write_history(tmp_path / "history.jsonl", *VALID_OPS)
    assert check_validity(path) is True
    column_cache.cache_folder().chmod(0o777)
    forbid_reading_histories(monkeypatch)
    with pytest.raises(AssertionError, match="was read"):
        check_validity(path)


def test_the_oldest_columns_are_evicted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(column_cache, "MAX_CACHE_BYTES", 1)
    for ops in (VALID_OPS, INVALID_OPS):
        assert check_validity(write_history(tmp_path / "history.jsonl", *ops)) is (ops is VALID_OPS)
    assert len(list(column_cache.cache_folder().iterdir())) == 1


@pytest.mark.parametrize(
    "changed", [{"VERSION": 1}, {"VERSION": 99}, {"_parser_hash": lambda: "other"}]
)
def test_cache_of_another_release_is_rebuilt(
    changed: dict, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another release may have parsed the same history differently."""
    path = write_history(tmp_path / "history.jsonl", *VALID_OPS)
    with monkeypatch.context() as other:
        for name, value in changed.items():
            other.setattr(column_cache, name, value)
        assert check_validity(path) is True
    with monkeypatch.context() as refusing:
        forbid_reading_histories(refusing)
        with pytest.raises(AssertionError, match="was read"):
            check_validity(path)
    assert check_validity(path) is True
    forbid_reading_histories(monkeypatch)
    assert check_validity(path) is True
