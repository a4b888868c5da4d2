"""The pytest plugin in a sample project, with and without xdist."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.exploration import soak

SAMPLE = Path(__file__).with_name("extensions") / "sample_tests.py"

# These unrelated plugins are slow to import.
PYTEST = [sys.executable, "-m", "pytest", "-p", "no:valkey", "-p", "no:anyio"]

pytestmark = pytest.mark.real


@pytest.mark.parametrize("options", [[], soak(["-n", "2"])], ids=["alone", "xdist"])
def test_plugin_reports_verdicts_and_usage_errors_in_a_sample_project(
    tmp_path: Path, options: list[str]
) -> None:
    shutil.copy(SAMPLE, tmp_path / "test_database.py")
    (tmp_path / "pytest.ini").write_text("[pytest]\naddopts = --strict-markers\n")
    done = subprocess.run(
        [*PYTEST, *options],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert re.search(r"4 failed, 3 passed.* 1 error", done.stdout), done.stdout + done.stderr
    assert "--workload was passed 2 times: pass it once" in done.stdout
    assert "harness takes only keyword arguments, such as target=" in done.stdout
    assert "harness_target: appendonly must be a string, a number, true or false" in done.stdout
    assert "TestOfUnittest::test_nothing_is_lost - Failed: inval" in done.stdout
    assert re.search(r"FAILED .*test_nothing_is_lost - Failed: invalid: A lost write", done.stdout)
    assert re.search(r"^ +[\d.]+ s  n\d.* SADD ", done.stdout, re.MULTILINE)
    assert re.search(r"^reason  set: in \d", done.stdout, re.MULTILINE)
    report = re.search(r"^report  (.*)$", done.stdout, re.MULTILINE)
    assert report is not None
    assert (tmp_path / report[1]).exists()
    assert "again   harness run --target redis-model" in done.stdout


def run_pytest(folder: Path, *options: str) -> str:
    done = subprocess.run(
        [*PYTEST, *options],
        cwd=folder,
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout + done.stderr


MISPLACED_MARKERS = """
import pytest

@pytest.mark.harness_target(target="sentinel")
def test_module(harness_module_database): ...

@pytest.mark.harness_target(target="sentinel")
def test_session(harness_session_database): ...
"""


def test_module_database_follows_the_primary_and_is_healed_between_tests(tmp_path: Path) -> None:
    shutil.copy(SAMPLE.with_name("shared_fixture_tests.py"), tmp_path / "test_shared.py")
    (tmp_path / "test_markers.py").write_text(MISPLACED_MARKERS)
    output = run_pytest(tmp_path)
    assert re.search(r"3 passed.* 2 errors", output), output
    assert "no effect: harness_module_database takes its options from the module" in output
    assert "no effect: harness_session_database takes its options from the fixture" in output


SESSION_CONFTEST = """
import pytest

@pytest.fixture(scope="session")
def harness_session_target():
    return {{"target": "{target}"}}
"""
SESSION_TEST = """
import os, pathlib
from redis import RedisCluster, Sentinel

def test_discovery(harness_session_database):
    variables = harness_session_database.variables
    listed = variables.get("REDIS_SENTINELS") or variables["REDIS_CLUSTER_NODES"]
    addresses = [(each.split(":")[0], int(each.split(":")[1])) for each in listed.split(",")]
    if "REDIS_SENTINELS" in variables:
        client = Sentinel(addresses).master_for(variables["REDIS_SENTINEL_MASTER"])
    else:
        client = RedisCluster(*addresses[0])
    worker = os.environ["PYTEST_XDIST_WORKER"]
    pathlib.Path(f"{worker}-{client.incr('tests')}.seen").touch()
"""


@pytest.mark.soak
@pytest.mark.parametrize("target", ["sentinel", soak("cluster")])
def test_each_xdist_worker_has_one_session_database(tmp_path: Path, target: str) -> None:
    (tmp_path / "conftest.py").write_text(SESSION_CONFTEST.format(target=target))
    for name in ("test_a.py", "test_b.py"):
        (tmp_path / name).write_text(SESSION_TEST)
    output = run_pytest(tmp_path, "-n", "2", "--dist", "each")
    assert "4 passed" in output, output
    seen = sorted(path.stem for path in tmp_path.glob("*.seen"))
    assert seen == ["gw0-1", "gw0-2", "gw1-1", "gw1-2"]
