"""Fixtures that build the sdist and the wheel, and install them, once per test session."""

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from harness.native import _core
from tests.conftest import ROOT
from tests.support.exploration import EXPLORING

# A launcher for the C++ compiler and linker. Preprocessing proves that the sdist has every source
# and header. The link step copies the core that the installation compiled from the same files.
REUSE_CORE = """#!/bin/sh
case " $* " in *" -c "*) exec "$@" -E ;; esac
while [ "$1" != -o ]; do shift; done
exec cp {core} "$2"
"""


def run_python(*arguments: str | Path) -> None:
    pins = (ROOT / "constraints.txt").as_uri()  # pip would split a path at its spaces
    env = os.environ | {"PIP_CONSTRAINT": pins}
    done = subprocess.run(
        [sys.executable, *arguments], env=env, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]


def virtual_environment(folder: Path, package: str | Path) -> Path:
    """Create a virtual environment with one package and its dependencies; return its `bin`."""
    run_python("-m", "venv", "--without-pip", folder)
    run_python("-m", "pip", "--python", folder / "bin/python", "install", "--no-compile", package)
    return folder / "bin"


@pytest.fixture(scope="session")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with an sdist, and the wheel that is built from it.

    Only the nightly run spends the time to compile the C++ core again, and to optimize the C code.
    """
    folder = tmp_path_factory.mktemp("dist")
    launcher = tmp_path_factory.mktemp("launcher") / "reuse-core"
    launcher.write_text(REUSE_CORE.format(core=shlex.quote(_core.__file__)))
    launcher.chmod(0o755)
    shortcuts = (
        f"CMAKE_CXX_COMPILER_LAUNCHER={launcher}",
        f"CMAKE_CXX_LINKER_LAUNCHER={launcher}",
        "CMAKE_C_FLAGS_RELEASE=-O0",
    )
    settings = [] if EXPLORING else [f"--config-setting=cmake.define.{each}" for each in shortcuts]
    run_python("-m", "build", *settings, "--outdir", folder, ROOT)
    return folder


@pytest.fixture(scope="session")
def programs(built: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The `bin` folder of a virtual environment that has only the wheel and its dependencies."""
    (wheel,) = built.glob("*.whl")
    return virtual_environment(tmp_path_factory.mktemp("wheel"), wheel)


@pytest.fixture(scope="session")
def with_pytest(programs: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The `bin` folder of a virtual environment with pytest and the packages of `programs`."""
    found = virtual_environment(tmp_path_factory.mktemp("pytest"), "pytest")
    (wheel,), (own_site_packages,) = (
        each.parent.glob("lib/*/site-packages") for each in (programs, found)
    )
    (own_site_packages / "wheel.pth").write_text(f"{wheel}\n")
    return found
