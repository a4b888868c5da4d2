"""Tests that the source map in docs/memorydb.md matches the files on disk."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
SOURCE = ROOT / "targets" / "memorydb_py"


def test_the_map_has_every_file_and_folder_and_no_other() -> None:
    text = (ROOT / "docs" / "memorydb.md").read_text().partition("## The source")[2]
    named = set(re.findall(r"`([a-z_/]+(?:\.py|/))`", text)) - {"targets/memorydb_py/"}
    assert [name for name in sorted(named) if not (SOURCE / name).exists()] == []
    whole = {name.partition("/")[0] for name in named}
    there = {path.name for path in SOURCE.iterdir() if path.name[:2] != "__"} | {"__main__.py"}
    assert whole == there
    for folder in ("audit", "snapshots"):  # the map lists each file of these folders
        files = {f"{folder}/{path.name}" for path in (SOURCE / folder).glob("[a-z]*.py")}
        assert files <= named
