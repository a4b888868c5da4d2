"""Builds and runs the unit tests of the C++ extension, with sanitizers and warnings as errors."""

import re
import shutil
import subprocess
import sysconfig
from collections.abc import Sequence
from pathlib import Path

import nanobind
import pytest

from tests.conftest import skip_unless_available
from tests.support.exploration import soak

ROOT = Path(__file__).resolve().parents[2]
pytestmark = [pytest.mark.build, pytest.mark.xdist_group("native")]


def run_compiler(*arguments: str | Path) -> None:
    compiler = shutil.which("g++") or shutil.which("c++")
    skip_unless_available(compiler, "no C++ compiler: apt install g++")
    argv = [str(compiler), "-std=c++20", "-Wall", "-Wextra", "-Wshadow", "-Werror", *arguments]
    built = subprocess.run(argv, capture_output=True, text=True, check=False)
    skip_unless_available(
        "doctest/doctest.h: No such" not in built.stderr, "no doctest: apt install doctest-dev"
    )
    assert built.returncode == 0, built.stderr[-3000:]


@pytest.fixture(scope="module")
def runner(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The object file with doctest's `main`. It is slow to compile, so all programs share it."""
    object_file = tmp_path_factory.mktemp("doctest") / "main.o"
    run_compiler("-c", ROOT / "tests/native/main.cpp", "-o", object_file)
    return object_file


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("sources", "sanitizers", "more", "cases"),
    [
        # The sanitizers more than double the time to compile the checkers' templates. CI keeps the
        # standard library's own bounds checks.
        ("test_core.cpp test_logs.cpp", "", ("-D_GLIBCXX_ASSERTIONS",), "*"),
        soak("test_core.cpp test_logs.cpp", "address,undefined", (), "*"),
        soak("test_core.cpp", "thread", (), "*several threads*"),
        soak("test_choices.cpp", "address,undefined", (), "*"),
        # HARNESS_POLL selects the poll(2) fallback, as on systems without epoll.
        ("test_interceptor.cpp test_links.cpp", "address,undefined", ("-DHARNESS_POLL",), "*"),
        soak("test_links.cpp", "thread", (), "faults lose and reorder nothing*"),
    ],
)
def test_native_unit_tests_pass_with_sanitizers(
    tmp_path: Path, runner: Path, sources: str, sanitizers: str, more: Sequence[str], cases: str
) -> None:
    """Memory errors, undefined behaviour and data races fail the test, as failed assertions do.

    ThreadSanitizer runs only the cases that start threads.
    """
    program, unit = tmp_path / "core", tmp_path / "unit.cpp"
    # In one translation unit, the files share the cost of their headers and templates.
    unit.write_text("".join(f'#include "{ROOT}/tests/native/{name}"\n' for name in sources.split()))
    instrumentation = ["-g1", f"-fsanitize={sanitizers}", "-fno-sanitize-recover=all"]
    run_compiler(
        *(instrumentation if sanitizers else []),
        "-I",
        ROOT / "harness/native",
        *more,
        unit,
        runner,
        "-o",
        program,
        "-pthread",
    )
    argv = [program, f"--test-case={cases}"]
    result = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert result.returncode == 0, (result.stdout + result.stderr)[-3000:]
    assert re.search(r"test cases: +[1-9]\d* \| +\d+ passed \| 0 failed", result.stdout), (
        result.stdout
    )


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_the_core_compiles_with_an_old_libcxx() -> None:
    """The C++ code must build with Xcode 16, whose libc++ lacks parts of C++20.

    Xcode 16 has the libc++ of LLVM 17 or 18. The test uses that of LLVM 16, which is older still.
    """
    skip_unless_available(
        shutil.which("clang++-16"), "no Clang 16: apt install clang-16 libc++-16-dev"
    )
    includes = [
        f"-isystem{each}" for each in (nanobind.include_dir(), sysconfig.get_path("include"))
    ]
    includes.append(f"-I{ROOT}/harness/native")
    sources = sorted(ROOT.glob("harness/native/**/*.cpp"))
    argv = ["clang++-16", "-std=c++20", "-stdlib=libc++", "-fsyntax-only", "-Wall", "-Werror"]
    result = subprocess.run(
        [*argv, *includes, *sources], capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stderr[-3000:]
