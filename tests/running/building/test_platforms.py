"""What macOS refuses, and that its advice leads to no other refusal. The platform is patched."""

import sys
from pathlib import Path

import pytest

from harness.cli import doctor
from harness.environments.preload import control
from harness.errors import USE_LINUX, UsageError
from harness.plugins.applications.background.options import spec_from_options
from harness.plugins.applications.faults import partition
from harness.plugins.applications.proxy.hanging import can_hang
from harness.running.building.assembly import assemble

SQLITE = Path(__file__).parents[3] / "examples/sqlite/sqlite.toml"
HOSTS = "a.invalid,b.invalid,c.invalid"


@pytest.fixture
def on_macos(monkeypatch, tmp_path):
    """Return a function that builds the parts of a run, which starts and contacts nothing."""
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(control, "NAME", "not-built.so")
    monkeypatch.setattr(partition, "can_hang", can_hang.__wrapped__)
    return lambda options: assemble(spec_from_options(options)[0], tmp_path)


@pytest.mark.parametrize(
    "options",
    [
        {"target": "sentinel"},
        {"target": "cluster"},
        {"target": "etcd"},
        {"database": SQLITE, "driver": "true", "workload": "list-append"},
        {"env": "netns"},
        {"env": "docker"},
        {"nemesis": "power"},
        {"application": "true", "dns_ttl": "5s"},
        {"application": "true", "nemesis": "partition-client:connect=hang"},
        {"hosts": HOSTS, "upload": True},
        {"hosts": HOSTS, "target": "memorydb"},
    ],
)
def test_macos_refuses_what_needs_linux(on_macos, options):
    with pytest.raises(UsageError, match="run the harness in a Linux virtual machine") as refused:
        on_macos(options)
    assert "use --env docker" not in str(refused.value)


@pytest.mark.parametrize(
    "options",
    [
        {"target": "redis", "nemesis": "partition,kill,pause"},
        {"target": "memorydb", "nemesis": "partition,kill,pause"},
        {"target": "redis-model", "env": "simulated", "nemesis": "power,clock-jump"},
        {"target": "memorydb", "env": "simulated", "nemesis": "power,clock-jump"},
        {"application": "true", "nemesis": "partition-client"},
        {"hosts": HOSTS},
    ],
)
def test_macos_accepts_the_suggested_alternatives(on_macos, options):
    assert on_macos(options).spec.target == options.get("target", "redis")


@pytest.mark.usefixtures("on_macos")
def test_doctor_reports_the_limits_of_macos():
    findings = doctor.check_environments()
    local, netns, docker = (next(findings) for _ in range(3))
    assert all(USE_LINUX in str(each) for each in (local, netns, docker))
    assert "docker build" in str(docker)
