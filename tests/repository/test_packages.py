"""The sdist and the wheel contain exactly their files, and work outside of the repository."""

import os
import re
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SUFFIXES = {".py", ".js", ".mjs", ".pyi", ".typed", ".css", ".j2", ".toml", ".md", ".so"}
SOURCES = SUFFIXES - {".md", ".so"} | {".c", ".h", ".hpp", ".cpp", ".json"}
TOP_FILES = {
    "CHANGELOG.md",
    "CMakeLists.txt",
    "LICENSE",
    "PKG-INFO",
    "README.md",
    "SECURITY.md",
    "pyproject.toml",
}

pytestmark = pytest.mark.build


def suffixes_by_top_level_name(names: list[str]) -> dict[str, set[str]]:
    """Return the suffixes of the files under each top-level name."""
    found: dict[str, set[str]] = {}
    for name in names:
        path = Path(name)
        found.setdefault(path.parts[0], set()).add(path.suffix)
    return found


@pytest.mark.timeout(900)
def test_the_sdist_contains_only_the_sources(built: Path) -> None:
    (path,) = built.glob("*.tar.gz")
    with tarfile.open(path) as archive:
        names = [n.partition("/")[2] for n in archive.getnames()]
    top = suffixes_by_top_level_name([name for name in names if name])
    assert top.keys() == TOP_FILES | {
        "consistency_harness",
        "docs",
        "examples",
        "harness",
        "targets",
    }
    assert top["harness"] == SOURCES
    assert top["targets"] == {".py", ".lua"}


@pytest.mark.timeout(900)
def test_the_wheel_contains_only_the_packages(built: Path) -> None:
    (path,) = built.glob("*.whl")
    with zipfile.ZipFile(path) as archive:
        names = archive.namelist()
        (info,) = {name.partition("/")[0] for name in names if ".dist-info/" in name}
        links = re.findall(r"\]\(([^)]+)\)", archive.read(f"{info}/METADATA").decode())
    assert links
    assert [link for link in links if not link.startswith("https://")] == []
    top = suffixes_by_top_level_name(names)
    assert top.keys() == {"consistency_harness", "harness", "targets", info}
    assert top["harness"] == SUFFIXES | {"", ".svg", ".json"}
    assert {f"harness/{p.relative_to(ROOT)}" for p in ROOT.glob("docs/**/*.md")} <= set(names)
    assert "harness/native/harness-supervisor" in names
    assert top["targets"] == {".py", ".lua"}
    assert f"{info}/licenses/LICENSE" in names
    every = {str(p.relative_to(ROOT)) for p in ROOT.glob("[ht]ar*/**/*.py")}
    assert every <= set(names)
    plugin_files = ROOT.glob("harness/plugins/**/*.*")
    assert {str(p.relative_to(ROOT)) for p in plugin_files if p.suffix != ".pyc"} <= set(names)


@pytest.mark.timeout(900)
def test_the_wheel_works_in_a_fresh_virtual_environment(programs: Path, tmp_path: Path) -> None:
    """`test_any_folder.py` also starts real servers from the wheel."""
    run = ("run", "--target", "memorydb", "--nemesis", "partition", "--time-limit", "8")
    for arguments, verdict in (
        ((*run, "--rate", "100", "--env", "simulated", "--seed", "1"), "valid "),
        (("check", "results/latest/history.jsonl", "--model", "cas-register"), "valid "),
    ):
        done = subprocess.run(
            [programs / "harness", *arguments],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert done.stdout.startswith(verdict)


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_without_a_compiler_the_sdist_says_what_to_install(built: Path, tmp_path: Path) -> None:
    (path,) = built.glob("*.tar.gz")
    pip = [sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir", str(tmp_path)]
    env = {**os.environ, "CXX": "no-such-compiler", "PATH": f"{Path(sys.executable).parent}:/bin"}
    done = subprocess.run([*pip, str(path)], env=env, capture_output=True, text=True, check=False)
    assert done.returncode != 0
    output = " ".join((done.stdout + done.stderr).split())
    assert "needs a C++20 compiler: install one (apt install g++" in output, output[-2000:]
