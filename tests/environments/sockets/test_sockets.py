"""Sockets behave as `scenarios.toml` says: on Linux, through the proxy and in the simulator."""

import re
import tomllib
from pathlib import Path

import pytest

from tests.environments.sockets.probing import InSimulator, OnLinux, ThroughProxy
from tests.simulation.real_servers.binaries import compile_c
from tests.support.exploration import soak_except

SCENARIOS = tomllib.loads(Path(__file__).with_name("scenarios.toml").read_text())
# In real time, CI runs one scenario for each rule that can change a verdict.
IN_CI = (
    "one-way-burst",
    "one-way-trickle",
    "fill-in-partition",
    "kill-idle",
    "killed-with-full-buffers",
    "killed-behind-a-one-way-partition",
)


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    return compile_c(
        tmp_path_factory.mktemp("probe") / "probe", Path(__file__).with_name("probe.c")
    )


def matches(result, expected):
    before, low, high, after = re.fullmatch(r"(.*?)(?:(\d+)\.\.(\d+)(.*))?", expected).groups()
    if low is None:
        return result in expected.split("|")
    found = re.fullmatch(rf"{before}(\d+){after}", result)
    return found is not None and int(low) <= int(found[1]) <= int(high)


def assert_results(probes, name, imitation=None):
    scenario = SCENARIOS[name]
    expected = scenario[imitation]["results"] if imitation in scenario else scenario["linux"]
    results = probes.results(scenario)
    assert all(map(matches, results, expected, strict=True)), f"{results} instead of {expected}"


@pytest.mark.usefixtures("namespaces")
@pytest.mark.parametrize("name", soak_except(SCENARIOS, *IN_CI))
def test_on_linux(name, program, tmp_path, monkeypatch):
    # The oracle has the kernel's defaults, whereas --env netns retransmits sooner.
    monkeypatch.setattr("harness.environments.network.tcp.settings", dict)
    assert_results(OnLinux(program, tmp_path), name)


@pytest.mark.real
@pytest.mark.parametrize("name", soak_except(SCENARIOS, *IN_CI))
def test_through_the_proxy(name, program, tmp_path):
    assert_results(ThroughProxy(program, tmp_path), name, "proxy")


@pytest.mark.simulated_servers
@pytest.mark.parametrize("name", SCENARIOS)
def test_in_the_simulator(name, program, tmp_path):
    assert_results(InSimulator(program, tmp_path), name, "simulator")
