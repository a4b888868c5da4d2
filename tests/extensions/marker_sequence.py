"""Simulated markers that must not affect each other. `testing/test_warm_process.py` runs them."""

import json
import os
import socket
import sys
import tempfile
from pathlib import Path

import pytest

SOURCE = Path(__file__).with_name("marker_probe.py").read_text()
FOLDER = Path(tempfile.mkdtemp(dir=Path.cwd()))  # one for each xdist worker
sys.path.append(str(FOLDER))
SEEN = []

pytestmark = pytest.mark.harness(
    target="probe:Probe", env="simulated", workload="set", time_limit=1, rate=50, seed=1
)


@pytest.fixture(autouse=True)
def prepare(request, monkeypatch, tmp_path):
    """Apply a case's parameter `change` before its run."""
    change = dict(request.node.callspec.params["change"])
    (FOLDER / "probe.py").write_text(SOURCE.replace("original", change.pop("version", "original")))
    mask = os.umask(change.pop("umask", 0o022))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(socket, "socket", None)
    for name, value in {"STATE_FILE": tmp_path / "state", "TMPDIR": tmp_path, **change}.items():
        monkeypatch.setenv(name, str(value))
    yield
    os.umask(mask)


def failing(action):
    return pytest.param({"PROBE_SIGNAL": action}, None, marks=pytest.mark.xfail(strict=True))


@pytest.mark.timeout(250, method="signal")
@pytest.mark.parametrize(
    ("change", "is_reused"),
    [
        ({"PROBE_FIRST": "1"}, False),
        ({"version": "edited"}, True),
        failing("SIGKILL run"),
        failing(f"SIGALRM {os.getpid()}"),  # a timeout
        ({"PROBE_LATER": "1"}, True),
        failing("SIGKILL parent"),
        ({}, False),
        ({"umask": 0o077}, False),
    ],
    ids=range(8),
)
def test_run(change, is_reused, tmp_path, pytestconfig):
    state = json.loads((tmp_path / "state").read_text())
    parent, digest = state.pop("parent"), state.pop("digest")
    assert state == {
        "version": change.get("version", "original"),
        "folder": str(pytestconfig.rootpath),
        "temporary": str(tmp_path),
        "variables": {k: v for k, v in change.items() if k.startswith("PROBE_")},
        "umask": change.get("umask", 0o022),
        "spoiled": [False, False],
    }
    assert parent != os.getpid() or not is_reused, "the run was not forked"
    assert (parent in [each for each, _ in SEEN]) == is_reused
    assert digest not in [each for _, each in SEEN]
    SEEN.append((parent, digest))
