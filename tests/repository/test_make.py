"""The error messages of `make` when a prerequisite is missing."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import ROOT

# A fake `python` that fails the Makefile's prerequisite check that contains `word`.
FAILING_PYTHON = """#!/bin/sh
case "$2" in *{word}*) exit 1 ;; esac
exec {python} "$@"
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("word", "said"),
    [
        ("version_info", "is not Python 3.14 or newer: install one, or give make PYTHON="),
        ("ensurepip", "can not make virtual environments: apt install python3-venv"),
        ("Python.h", "are missing: apt install python3-dev"),
    ],
)
def test_missing_prerequisite_gives_a_one_line_error(word: str, said: str, tmp_path: Path) -> None:
    fake_python = tmp_path / "python"
    fake_python.write_text(FAILING_PYTHON.format(word=word, python=sys.executable))
    fake_python.chmod(0o755)
    assert said in make_error_line(tmp_path, f"PYTHON={fake_python}")


def test_missing_compiler_gives_a_one_line_error(tmp_path: Path) -> None:
    assert make_error_line(tmp_path, "CXX=none") == "a C++ compiler is missing: apt install g++"


def make_error_line(folder: Path, *variables: str) -> str:
    """Run `make` in a copy of the build files, and return the one error line of the Makefile.

    The path of the copy contains a space. Messages from `make` itself are ignored.
    """
    copy = folder / "a copy"
    copy.mkdir()
    for name in ("Makefile", "pyproject.toml", "CMakeLists.txt", "constraints.txt"):
        shutil.copy(ROOT / name, copy)
    argv = ["make", "run", f"PYTHON={sys.executable}", *variables]
    done = subprocess.run(argv, cwd=copy, capture_output=True, text=True, check=False)
    assert done.returncode == 2, done.stdout + done.stderr
    assert not (copy / ".venv").exists()
    (line,) = [line for line in done.stderr.splitlines() if not line.startswith("make")]
    return line
