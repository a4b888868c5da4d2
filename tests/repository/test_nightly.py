"""The nightly run keeps to its budget, resumes, and repeats only the tests that use a seed."""

import os
import subprocess
import sys
from types import SimpleNamespace

import pytest

from tests.conftest import ROOT
from tests.support.seed_use import depends_on_seed

CASES = """
import os, pytest

def test_of_ci(): raise AssertionError

@pytest.mark.soak
@pytest.mark.parametrize("name", "abc")
def test_further(name):
    with open("ran", "a") as file:
        file.write(name)
    assert name not in os.environ["FAILING"]
"""


def run_session(folder, budget, *options, seed=7, failing=""):
    """Return a session's exit code, the cases that it ran in order, and its summary."""
    (folder / "pytest.ini").write_text("[pytest]\nmarkers = soak\n")
    (folder / "test_cases.py").write_text(CASES)
    (folder / "ran").write_text("")
    variables = {"HARNESS_SEED": str(seed), "FAILING": failing, "PYTHONPATH": str(ROOT)}
    plugin = ["-p", "tests.support.nightly", f"--nightly-for={budget}"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *plugin, *options],
        env=os.environ | variables | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        cwd=folder,
        capture_output=True,
        text=True,
        check=False,
    )
    summary = next(line for line in done.stdout.splitlines() if line.startswith("Of 3 cases"))
    return done.returncode, (folder / "ran").read_text(), summary


@pytest.mark.slow
def test_a_round_resumes_and_ends_only_when_every_case_has_passed(tmp_path):
    seed_file = tmp_path / ".pytest_cache/d/nightly/seed"
    seed_file.parent.mkdir(parents=True)
    seed_file.write_text("7\n")
    in_workers = ["-p", "xdist.plugin", "--numprocesses=1", "--dist=loadgroup"]

    code, ran, summary = run_session(tmp_path, "0s", *in_workers)
    assert (code, ran) == (0, "a")
    assert "1 passed, 0 skipped, 0 failed, and 2 remain" in summary

    assert run_session(tmp_path, "0s", failing="b")[:2] == (1, "b")
    code, ran, summary = run_session(tmp_path, "0s")
    assert (code, ran) == (1, "c")
    assert "2 passed, 0 skipped, 1 failed, and 0 remain" in summary
    assert seed_file.exists()

    code, ran, summary = run_session(tmp_path, "1h")
    assert (code, ran) == (0, "b")
    assert "The round is complete" in summary
    assert not seed_file.exists()

    assert run_session(tmp_path, "1h", seed=8)[:2] == (0, "acb")


SOURCES = {
    "support/exploration.py": "SEED = 1\ndef seeds(): return SEED\ndef soak(): pass",
    "support/inputs.py": "from tests.support.exploration import seeds\ndef make(): return seeds()",
    "test_it.py": """
from hypothesis import given
from tests.support import exploration
from tests.support.exploration import seeds, soak
from tests.support.inputs import make
CASES = list(seeds())
def fixture(): return seeds()
def recursive(): recursive()

@parametrize(seeds())
def decorator(): pass
@parametrize(CASES)
def constant(): pass
@given()
def hypothesis(): pass
def attribute(): exploration.seeds()
def other_module(): make()
def fixed(): soak(), exploration.soak(), recursive()
""",
}


@pytest.mark.parametrize(
    ("test", "fixtures", "depends"),
    [
        ("decorator", [], True),
        ("constant", [], True),
        ("hypothesis", [], True),
        ("attribute", [], True),
        ("other_module", [], True),
        ("fixed", ["fixture"], True),
        ("fixed", ["recursive"], False),
    ],
)
def test_a_test_depends_on_the_seed_only_if_its_own_code_uses_it(tmp_path, test, fixtures, depends):
    (tmp_path / "tests/support").mkdir(parents=True)
    for name, source in SOURCES.items():
        (tmp_path / "tests" / name).write_text(source)
    definitions = {
        name: [SimpleNamespace(func=SimpleNamespace(__module__="tests.test_it", __name__=name))]
        for name in fixtures
    }
    item = SimpleNamespace(
        config=SimpleNamespace(rootpath=tmp_path),
        module=SimpleNamespace(__name__="tests.test_it"),
        cls=None,
        originalname=test,
        _fixtureinfo=SimpleNamespace(name2fixturedefs=definitions),
    )
    assert depends_on_seed(item) is depends
