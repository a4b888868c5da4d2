"""CI cannot lose a test to a skip or to the nightly run, and keeps the evidence of a failure."""

import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.conftest import ROOT
from tests.support.nightly_only import LIST, listed_functions

pytestmark = pytest.mark.slow


def run_pytest(folder, plugin, modules, ci="1"):
    """Return the exit code, and the names of the tests and modules that failed."""
    (folder / "pytest.ini").write_text("[pytest]\nmarkers = soak\n")
    for name, source in modules.items():
        (folder / f"{name}.py").write_text(f"import pytest\n{source}\n")
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-p",
            f"tests.support.{plugin}",
            "--basetemp=temporary",
            "--continue-on-collection-errors",
            "--junit-xml=reports/junit.xml",
        ],
        env=os.environ | {"CI": ci, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        cwd=folder,
        check=False,
    )
    cases = ElementTree.parse(folder / "reports/junit.xml").iter("testcase")
    failed = {case.get("name") for case in cases if {"error", "failure"} & {e.tag for e in case}}
    return done.returncode, failed


SKIPS = {
    "test_module": "pytest.importorskip('no_such_module')",
    "test_functions": """
def test_call(): pytest.skip("no server")
@pytest.mark.skipif(True, reason="no server")
def test_mark(): pass
@pytest.mark.xfail(reason="a known bug")
def test_xfail(): assert False
@pytest.mark.xfail(reason="no public histories", strict=False)
def test_xpass(): pass
def test_allowed(): pytest.skip("no public histories in /somewhere")
""",
}


def test_only_ci_fails_the_skips_that_are_not_listed(tmp_path):
    failed = {"test_module", "test_call", "test_mark", "test_xfail", "test_xpass"}
    assert run_pytest(tmp_path, "skip_summary", SKIPS) == (1, failed)
    assert run_pytest(tmp_path, "skip_summary", SKIPS, ci="") == (0, set())


def test_a_function_is_listed_exactly_if_ci_runs_none_of_its_cases(tmp_path):
    nightly = "@pytest.mark.soak\ndef test(): pass"
    cases = "@pytest.mark.parametrize('n', [{}pytest.param(2, marks=pytest.mark.soak)])\n"
    modules = {
        "test_function": nightly,
        "test_module": "pytestmark = pytest.mark.soak\nclass Test:\n def test(self): pass",
        "test_every_case": cases.format("") + "def test(n): pass",
        "test_further_case": cases.format("1, ") + "def test(n): pass",
        "test_listed": nightly,
        "test_outdated": "def test(): pass",
    }
    (tmp_path / "tests").mkdir()
    (tmp_path / LIST).write_text('"test_listed.py::test" = "a"\n"test_outdated.py::test" = "b"')
    failed = {"test_function", "Test", "test_every_case", "test_outdated"}
    assert run_pytest(tmp_path, "nightly_only", modules) == (1, failed)


def test_each_listed_function_exists_and_has_a_reason():
    for function, reason in listed_functions(ROOT).items():
        path, *_, name = function.split("::")
        assert f"def {name}(" in (ROOT / path).read_text(), function
        assert reason, function


def test_the_folders_of_a_failed_test_are_archived(tmp_path):
    source = """
@pytest.fixture(scope="module")
def run(tmp_path_factory): (tmp_path_factory.mktemp("run") / "shared.log").touch()
def test_passes(run, tmp_path): (tmp_path / "other.log").touch()
def test_fails(run, tmp_path):
    (tmp_path / "own.log").touch()
    assert False
"""
    assert run_pytest(tmp_path, "failed_runs", {"test_runs": source}) == (1, {"test_fails"})
    (archive,) = tmp_path.glob("reports/*.tar.gz")
    with tarfile.open(archive) as tar:
        files = {member.name for member in tar if member.isfile()}
    assert files == {"run0/shared.log", "test_fails0/own.log"}


def test_a_nested_session_has_no_folders_of_other_sessions_to_delete(tmp_path, tmp_path_factory):
    (tmp_path / "test_nested.py").write_text(
        "def test(tmp_path_factory): open('root', 'w').write(str(tmp_path_factory.getbasetemp()))"
    )
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    subprocess.run([sys.executable, "-m", "pytest"], env=environment, cwd=tmp_path, check=True)
    nested_root = Path((tmp_path / "root").read_text()).parent
    assert not tmp_path_factory.getbasetemp().is_relative_to(nested_root)


def make_with_failing_tests(folder, target):
    """Run `make` with tools that only print their arguments, of which pytest fails."""
    shutil.copy(ROOT / "Makefile", folder)
    tools = folder / ".venv/bin"
    tools.mkdir(parents=True)
    for name, code in (("python", 1), ("coverage", 0)):
        (tools / name).write_text(f'#!/bin/sh\necho "ran {name} $*"; exit {code}\n')
        (tools / name).chmod(0o755)
    for name in ("pyproject.toml", "constraints.txt", "CMakeLists.txt"):
        (folder / name).touch()
    for name in ("installed", "installed-test"):
        (folder / ".venv" / name).touch()
    done = subprocess.run(
        ["make", "--silent", target],
        env={"PATH": os.environ["PATH"]},
        cwd=folder,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode != 0
    return done.stdout


def test_every_stage_runs_after_a_failure(tmp_path):
    output = make_with_failing_tests(tmp_path, "test-all")
    for stage in ("test", "test-simulated", "test-real"):
        assert output.count(f"--junit-xml=build/reports/{stage}/") == 1


def test_coverage_is_reported_after_a_failure(tmp_path):
    output = make_with_failing_tests(tmp_path, "coverage")
    assert "harness/judging: ran coverage report" in output
