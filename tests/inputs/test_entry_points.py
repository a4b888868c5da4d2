"""Compares the harness's entry point discovery with `importlib.metadata`."""

import importlib.metadata
import os.path
import shutil
from pathlib import Path

import pytest

from harness.inputs.entry_points import EntryPoint, find_entry_points

ENTRY_POINTS_TXT = """
[console_scripts]
other = other:main

[harness.models]
# commented = out:Model
  {name}=os.path:join
with extras = os : path.join [first, second]
"""


def install(folder: Path, metadata_folder: str, name: str) -> None:
    info = folder / metadata_folder
    info.mkdir(parents=True)
    (info / "METADATA").write_text(f"Name: {info.stem.partition('-')[0]}\n")
    (info / "entry_points.txt").write_text(ENTRY_POINTS_TXT.format(name=name))


@pytest.mark.parametrize("zipped", [False, True])
def test_finds_the_same_entry_points_as_importlib(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, zipped: bool
) -> None:
    install(tmp_path / "first", "My.Models-2.0.dist-info", "newer")
    install(tmp_path / "second", "my_models-1.0.dist-info", "shadowed")
    install(tmp_path / "second", "legacy.egg-info", "legacy")
    second = str(tmp_path / "second")
    monkeypatch.syspath_prepend(shutil.make_archive(second, "zip", second) if zipped else second)
    monkeypatch.syspath_prepend(tmp_path / "first")
    monkeypatch.syspath_prepend(tmp_path / "missing")

    everything = importlib.metadata.entry_points()
    expected = [
        (group, each.name, each.value, each.module)
        for group in everything.groups
        if group.startswith("harness.")
        for each in everything.select(group=group)
    ]
    found = find_entry_points()
    assert sorted((e.group, e.name, e.value, e.module) for e in found) == sorted(expected)
    assert {"newer", "shadowed", "legacy"} & {each.name for each in found} == {"newer", "legacy"}


@pytest.mark.parametrize("value", ["os.path:join", "os : path.join [first, second]"])
def test_loads_the_attribute(value: str) -> None:
    assert EntryPoint("name", value, "harness.models").load() is os.path.join
