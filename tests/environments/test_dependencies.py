"""What a server needs on another machine."""

from __future__ import annotations

from importlib.machinery import PathFinder
from pathlib import Path

import pytest

import harness
from harness.environments.dependencies import PACKAGES, package_files

ROOT = Path(__file__).resolve().parents[2]


def test_the_compiled_core_is_there_when_the_command_was_started(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """`harness` itself looks for the package in one folder, `python -m harness` in all."""
    monkeypatch.setattr(harness, "__spec__", PathFinder.find_spec("harness", [str(ROOT)]))
    core = [
        path for path in package_files() if path.startswith(f"{PACKAGES}/harness/native/_core.")
    ]
    assert any(path.endswith(".so") for path in core)
