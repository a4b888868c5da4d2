"""Waits and timers behave as `scenarios.toml` says, in real time and in the simulator."""

import asyncio
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest

from harness.environments.local import LocalEnvironment
from harness.environments.protocol import FROZEN_PPM, EnvironmentOptions, ProcessSpec
from harness.environments.simulated_servers import SimulatedServers
from harness.errors import EnvironmentFailed
from tests.conftest import skip_unless_available
from tests.simulation.real_servers.binaries import compile_c
from tests.support.exploration import soak_except

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the libraries are for Linux")

SOURCE = Path(__file__).with_name("probe.c")
TABLE = tomllib.loads(Path(__file__).with_name("scenarios.toml").read_text())
SCENARIOS = TABLE["scenarios"]
CALLS = [f"{name}/{clock}" for clock, names in TABLE["calls"].items() for name in names]
NODE = "n1"
TIMEOUT_S = 30  # for one step, and far below the waits that must end early


class Probe:
    """Executes the steps of a scenario in an environment."""

    def __init__(self, env: LocalEnvironment | SimulatedServers, program: Path, calls: list[str]):
        self.env, self.program, self.calls = env, program, calls
        self.expected: dict[str, str] = {}

    def run(self, steps: list[str]) -> None:
        async def main() -> None:
            try:
                await self.env.open()
                for step in steps:
                    await self.execute(*step.split())
            finally:
                await self.env.close()

        self.env.run(main())
        assert set(self.expected) == set(self.calls), "a scenario must end all waits"

    async def execute(self, name: str, *arguments: str) -> None:
        match name, *arguments:
            case "start", seconds, *action:
                argv = [self.program, seconds, *(action or ["none"]), *self.calls]
                await self.env.start(ProcessSpec(name=NODE, node=NODE, argv=argv))
                assert "ready" in await self.lines_about({"ready"})
            case "jump", seconds:
                await self.env.jump_clock(NODE, int(seconds) * 10**9)
            case "rate", factor:
                await self.env.drift_clock(NODE, max(FROZEN_PPM, round((float(factor) - 1) * 1e6)))
            case "wait", seconds:
                await asyncio.sleep(float(seconds))
            case ("pause" | "resume",):
                await getattr(self.env, name)(NODE)
            case _:
                await self.expect(name, *arguments)

    async def expect(self, result: str, pattern: str = "") -> None:
        ending = [call for call in self.calls if re.search(pattern, call)]
        self.expected = dict.fromkeys(ending, result) | self.expected
        assert await self.lines_about(set(ending)) == {"ready": "", **self.expected}

    async def lines_about(self, names: set[str]) -> dict[str, str]:
        """Wait for a line about each of `names`, and return all lines by their first word."""
        for _ in range(TIMEOUT_S * 50):
            lines = ((await self.env.logs())[NODE] or "").split("\n")[:-1]
            found = {name: rest for name, _, rest in (line.partition(" ") for line in lines)}
            if names <= set(found):
                break
            await asyncio.sleep(0.02)
        return found


def calls_of(scenario: dict[str, Any], environment: str) -> list[str]:
    missing = TABLE["missing"].get(environment, "^$")
    wanted = [call for call in CALLS if re.search(scenario.get("only", ""), call)]
    return [call for call in wanted if not re.search(missing, call)]


def options(folder: Path) -> EnvironmentOptions:
    return EnvironmentOptions(nodes=1, run_dir=folder, seed=1)


@pytest.fixture(scope="module")
def glibc(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compile_c(tmp_path_factory.mktemp("glibc") / "probe", SOURCE, "-lrt")


@pytest.fixture(scope="module")
def musl(tmp_path_factory: pytest.TempPathFactory) -> Path:
    skip_unless_available(shutil.which("musl-gcc") is not None, "musl-gcc is missing")
    program = tmp_path_factory.mktemp("musl") / "probe"
    subprocess.run(["musl-gcc", "-D_GNU_SOURCE", SOURCE, "-o", program], check=True)
    return program


def run_in_real_time(name: str, library: str, program: Path, folder: Path) -> None:
    env = LocalEnvironment(options(folder))
    env.preload()
    env.require_clocks()
    Probe(env, program, calls_of(SCENARIOS[name], library)).run(SCENARIOS[name]["steps"])


@pytest.mark.real
@pytest.mark.parametrize(
    "name", soak_except(SCENARIOS, "jump-back", "jump-forward", "freeze", "wake-up", "signal")
)
def test_in_real_time(name: str, glibc: Path, tmp_path: Path) -> None:
    run_in_real_time(name, "glibc", glibc, tmp_path)


@pytest.mark.real
@pytest.mark.parametrize("name", soak_except(SCENARIOS, "jump-back"))
def test_in_real_time_with_musl(name: str, musl: Path, tmp_path: Path) -> None:
    run_in_real_time(name, "musl", musl, tmp_path)


@pytest.mark.simulated_servers
@pytest.mark.parametrize("name", [n for n in SCENARIOS if "not_simulated" not in SCENARIOS[n]])
def test_in_the_simulator(name: str, glibc: Path, tmp_path: Path) -> None:
    calls = calls_of(SCENARIOS[name], "simulator")
    Probe(SimulatedServers(options(tmp_path)), glibc, calls).run(SCENARIOS[name]["steps"])


@pytest.mark.simulated_servers
@pytest.mark.parametrize(
    "call", soak_except(sorted(set(CALLS) - set(calls_of({}, "simulator"))), "timerfd/wall")
)
def test_the_simulator_refuses_the_other_calls(call: str, glibc: Path, tmp_path: Path) -> None:
    with pytest.raises(EnvironmentFailed, match="not simulated"):
        Probe(SimulatedServers(options(tmp_path)), glibc, [call]).run(["start 0.1", "timeout"])
