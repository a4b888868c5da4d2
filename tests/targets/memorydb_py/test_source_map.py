"""Tests that the list of source files in the package docstring matches the files on disk."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
SOURCE = ROOT / "targets" / "memorydb_py"


def test_source_map_lists_exactly_the_existing_files_and_folders() -> None:
    text = (SOURCE / "__init__.py").read_text().split('"""')[1]
    named = set(re.findall(r"`([a-z_/]+(?:\.py|/))`", text))
    assert [name for name in sorted(named) if not (SOURCE / name).exists()] == []
    documented = {name.partition("/")[0] for name in named}
    on_disk = {path.name for path in SOURCE.iterdir() if path.name[:2] != "__"} | {"__main__.py"}
    assert documented == on_disk
    for folder in ("audit", "snapshots"):  # the docstring lists each file of these folders
        files = {f"{folder}/{path.name}" for path in (SOURCE / folder).glob("[a-z]*.py")}
        assert files <= named
