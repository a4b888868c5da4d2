"""The long searches of `make nightly`. As tests, they share its time budget and its record."""

import os
import subprocess
import sys

import pytest

from harness.campaigns.selftest import select_bugs
from tests.conftest import ROOT
from tests.support.exploration import SEED

pytestmark = [pytest.mark.soak, pytest.mark.timeout(3600)]
SEARCH_FOR = "5m"


def search(folder, *arguments):
    """Run a search with one job, because the other cases of the session use the other CPUs."""
    options = ["--for", SEARCH_FOR, "--jobs", "1", "--seed", str(SEED or 0), "--results", folder]
    subprocess.run([sys.executable, "-m", "harness", *arguments, *options], check=True)


@pytest.mark.parametrize("target", ["memorydb", "redis-model"])
def test_a_hunt_finds_no_violation(tmp_path, target):
    search(tmp_path, "hunt", "--target", target, "--env", "simulated")


@pytest.mark.parametrize("bug", select_bugs("memorydb"))
def test_the_selftest_finds_each_deliberate_bug(tmp_path, bug):
    search(tmp_path, "selftest", bug)


@pytest.mark.parametrize("versions", ["lowest", "newest"])
def test_the_unit_tests_pass_with_other_versions_of_the_dependencies(tmp_path, versions):
    settings = [f"VENV={tmp_path}/venv", f"VERSIONS={versions}", f"REPORTS={tmp_path}/reports"]
    # The inner session must not inherit the seed, options or make variables of this one.
    outer = ("HARNESS_SEED", "PYTEST_", "MAKE")
    variables = {name: value for name, value in os.environ.items() if not name.startswith(outer)}
    variables["SKBUILD_BUILD_DIR"] = f"{tmp_path}/build"  # both cases may compile at the same time
    subprocess.run(["make", "test", *settings], cwd=ROOT, env=variables, check=True)
