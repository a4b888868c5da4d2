"""The files that must be copied to run a server on another machine."""

from importlib.machinery import PathFinder
from pathlib import Path

import pytest

import harness
from harness.environments.dependencies import PACKAGES, package_files

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.slow
def test_package_files_include_the_native_core_under_the_console_script(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The `harness` script finds the package in one folder; `python -m harness` searches all."""
    monkeypatch.setattr(harness, "__spec__", PathFinder.find_spec("harness", [str(ROOT)]))
    core = [
        path for path in package_files() if path.startswith(f"{PACKAGES}/harness/native/_core.")
    ]
    assert any(path.endswith(".so") for path in core)
