"""Deletes are recognized however the file is compressed or encoded."""

import gzip
from collections.abc import Callable
from compression import zstd
from pathlib import Path

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.history_files.model_matching import check_all
from tests.support.histories.files import jsonl, txn

# The value 1 is written twice, so the last read is ambiguous.
STEPS = (["delete", 1, None], ["w", 1, 1], ["delete", 1, None], ["w", 1, 1], ["r", 1, 1])
ENCODINGS: dict[str, Callable[[str], bytes]] = {
    "plain.json": str.encode,
    "gzip.json.gz": lambda text: gzip.compress(text.encode()),
    "zstd.json.zst": lambda text: zstd.compress(text.encode()),
    "utf16.json": lambda text: text.encode("utf-16"),
    "escaped.json": lambda text: text.replace("delete", "\\u0064elete").encode(),
}


@pytest.mark.parametrize("name", ENCODINGS)
def test_deletes_are_found_in_the_decoded_text(tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    path.write_bytes(ENCODINGS[name](jsonl(*(txn(0, step) for step in STEPS))))
    assert check_file(path, HistoryFileOptions(model="serializable")).verdict.valid is True
    assert check_all(path, HistoryFileOptions(model="all")).verdict.valid is True


def test_groups_are_detected_if_transactions_begin_with_a_delete(tmp_path: Path) -> None:
    path = tmp_path / "grouped.json"
    path.write_text(jsonl((0, "ok", "txn", [7, [["delete", 1, None], ["w", 2, 1], ["r", 2, 1]]])))
    assert check_file(path, HistoryFileOptions(model="serializable")).verdict.valid is True
