"""Installs the project or its test tools into a virtual environment, for the Makefile.

`pip install --editable .` downloads, compiles and unpacks one after the other, and prints pages of
output. This script compiles the C++ core while it installs the dependencies, and prints the output
of a step only if that step fails. It installs with uv, because on two cores pip would take the CPU
from the compiler. It runs before anything is installed, so it uses only the standard library.
"""

from __future__ import annotations

import argparse
import ast
import ensurepip
import os
import re
import subprocess
import sys
import sysconfig
import tempfile
import tomllib
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
INSTALLERS = ("uv", "pip")  # pip is for the user's own additions
# An isolated build would add CMake and Ninja by itself, in their newest versions.
BUILD_TOOLS: list[str] = [*PYPROJECT["build-system"]["requires"], "cmake", "ninja"]
DEPENDENCIES: list[str] = PYPROJECT["project"]["dependencies"]
EXTRAS: dict[str, list[str]] = PYPROJECT["project"]["optional-dependencies"]
EXTRAS_FOR_USERS = ("dask", "etcd", "postgres")

# The build backend is called directly (PEP 660), because a second installer must not read the
# environment while the first one changes it.
BUILD_EDITABLE = "import sys, scikit_build_core.build as b; b.build_editable(sys.argv[1])"
UV_VARIABLES = {
    "index-url": "UV_INDEX_URL",
    "extra-index-url": "UV_EXTRA_INDEX_URL",
    "find-links": "UV_FIND_LINKS",
    "trusted-host": "UV_INSECURE_HOST",
    "proxy": "ALL_PROXY",
    "cert": "SSL_CERT_FILE",
    "client-cert": "SSL_CLIENT_CERT",
    "no-index": "UV_OFFLINE",
}
LUPA_BUILD = re.compile(r"Building lupa==")
LUPA_WARNING = (
    "warning: lupa has no wheel for this Python and platform, so it will be compiled, which takes "
    "many minutes. To avoid that, press Ctrl-C, delete the virtual environment and choose another "
    "Python, as in `make PYTHON=python3.15`."
)


class StepFailed(Exception):
    """A command of the installation failed. The message includes its output."""


def run_step(purpose: str, *command: str | Path, env: Mapping[str, str] | None = None) -> str:
    """Run a command, and return its output instead of showing it. Raises `StepFailed`."""
    output = []
    with subprocess.Popen(
        command,
        cwd=ROOT,
        env={**os.environ, **(env or {})},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
    ) as process:
        for line in process.stdout or ():
            output.append(line)
            if LUPA_BUILD.search(line):
                print(LUPA_WARNING, file=sys.stderr, flush=True)
    if process.returncode:
        raise StepFailed(f"{''.join(output)}\nCould not {purpose}; the output above has the cause.")
    return "".join(output)


def uv_variables(pip_config: str) -> dict[str, str]:
    """Translate the output of `pip config list`, so that uv uses the user's package sources."""
    # Like pip, search all indexes, and trust the system's certificate authorities.
    variables = {"UV_INDEX_STRATEGY": "unsafe-best-match", "UV_SYSTEM_CERTS": "1"}
    for section in ("global", "install", ":env:"):  # in order of precedence
        for name, quoted in re.findall(rf"^{section}\.([\w-]+)=(.*)", pip_config, re.MULTILINE):
            if name in UV_VARIABLES:
                separator = "," if name == "find-links" else " "
                variables[UV_VARIABLES[name]] = separator.join(ast.literal_eval(quoted).split())
    return variables


def bundled_pip() -> Path:
    """Return the pip inside Python's own wheel, which runs without seconds of installation."""
    folders = (sysconfig.get_config_var("WHEEL_PKG_DIR"), *ensurepip.__path__)
    wheels = (wheel for each in folders if each for wheel in Path(each).rglob("pip-*.whl"))
    if (wheel := next(wheels, None)) is None:
        raise StepFailed(f"{sys.executable} has no bundled pip: apt install python3-venv")
    return wheel / "pip"


def lowest_versions(requirements: Iterable[str]) -> list[str]:
    """Return `click==8.1` for `click>=8.1`, and so on. Requirements without a bound are omitted."""
    return [each.replace(">=", "==", 1) for each in requirements if ">=" in each]


def constraints_for(versions: str) -> str:
    """Return the text of the constraints file for the `pinned`, `lowest` or `newest` versions."""
    if versions == "lowest":
        optional = [each for extra in EXTRAS_FOR_USERS for each in EXTRAS[extra]]
        return "\n".join(lowest_versions([*BUILD_TOOLS, *DEPENDENCIES, *optional]))
    return (ROOT / "constraints.txt").read_text() if versions == "pinned" else ""


class Installer:
    """Installs into one virtual environment, using a temporary folder. Raises `StepFailed`."""

    def __init__(self, venv: Path, versions: str, scratch: Path) -> None:
        self._venv, self._scratch = venv, scratch
        self._python = venv.absolute() / "bin" / "python"
        constraints = scratch / "constraints.txt"
        constraints.write_text(constraints_for(versions))
        # The linters need newer libraries than the product, and must not raise its lower bounds.
        flag = "--override" if versions == "lowest" else "--constraint"
        self._versions_option = f"{flag}={constraints.as_uri()}"

    def install_project(self) -> None:
        print(f"[1/3] Creating {self._venv} with the build tools", flush=True)
        create = (sys.executable, "-m", "venv", "--without-pip", self._venv.absolute())
        run_step(f"create {self._venv}", *create)
        with ThreadPoolExecutor() as pool:
            configured = pool.submit(lambda: self._uv_variables)
            self._pip("install uv", "install", "--constraint=constraints.txt", "uv")
            configured.result()
            self._install("the build tools", *BUILD_TOOLS)
            print("[2/3] Compiling the C++ core and downloading the dependencies", flush=True)
            dependencies = pool.submit(self._install_dependencies)
            run_step("compile the C++ core", self._python, "-c", BUILD_EDITABLE, self._scratch)
            dependencies.result()
        print("[3/3] Installing harness", flush=True)
        self._install("harness", "--no-deps", "--reinstall", *self._scratch.glob("*.whl"))

    def install_test_tools(self) -> None:
        print("Installing the test tools", flush=True)
        self._install("the test tools", *EXTRAS["test"])

    def _install_dependencies(self) -> None:
        self._install("the dependencies", *DEPENDENCIES, *INSTALLERS)
        # With PYTHONDONTWRITEBYTECODE set, every run would spend seconds compiling the sources.
        compileall = ("nice", self._python, "-m", "compileall", "-q")
        run_step("byte-compile the sources", *compileall, "harness", "targets")

    def _pip(self, purpose: str, *arguments: str) -> str:
        options = ("--disable-pip-version-check", "--no-input")
        env = {"PIP_QUIET": "0"}  # a quiet pip would list no configuration
        return run_step(purpose, self._python, bundled_pip(), *options, *arguments, env=env)

    @cached_property
    def _uv_variables(self) -> dict[str, str]:
        return uv_variables(self._pip("read pip's configuration", "config", "list"))

    def _install(self, what: str, *arguments: str | Path) -> None:
        uv = (self._python.with_name("uv"), "pip", "install", f"--python={self._python}")
        options = ("--color=never", self._versions_option)
        run_step(f"install {what}", *uv, *options, *arguments, env=self._uv_variables)


def main() -> None:
    parser = argparse.ArgumentParser(description="Install the project, or list its requirements.")
    parser.add_argument("action", choices=["project", "test-tools", "list"])
    parser.add_argument("--venv", type=Path, default=Path(".venv"))
    parser.add_argument("--versions", choices=["pinned", "lowest", "newest"], default="pinned")
    arguments = parser.parse_args()
    if arguments.action == "list":
        print(*INSTALLERS, *BUILD_TOOLS, *DEPENDENCIES, *EXTRAS["test"], sep="\n")
        return
    with tempfile.TemporaryDirectory() as scratch:
        installer = Installer(arguments.venv, arguments.versions, Path(scratch))
        try:
            if arguments.action == "project":
                installer.install_project()
            else:
                installer.install_test_tools()
        except StepFailed as e:
            sys.exit(str(e))
        except KeyboardInterrupt:
            sys.exit(130)


if __name__ == "__main__":
    main()
