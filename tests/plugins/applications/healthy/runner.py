"""Runs a healthy program under faults. The seed determines the program, target and faults."""

import json
import random
import shlex
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from harness.history.results import Results
from harness.results import Run
from harness.verdicts import UNKNOWN
from tests.plugins.applications.healthy.audited import AUDITED
from tests.plugins.applications.healthy.programs import PROGRAMS

ROOT: Final = Path(__file__).parents[4]
DURATION_S: Final = 12  # leaves at least 6 s after a single fault, for a symptom to last

Faults = dict[str, dict[str, Any]]  # the arguments of each fault; the faults overlap
PRIMARY: Final = {"victim": "primary"}
COMMON_FAULTS: Final[list[Faults]] = [
    {"kill": PRIMARY},
    {"pause": PRIMARY},
    {"half-open": PRIMARY},
    {"reset": PRIMARY, "slow": {}},
    {"partition-primary": {}},
    {"partition-client": {}},
    {"failover": {}},
    {"terminate": PRIMARY},
    {"new-address": PRIMARY},
    {"command": {"action": "error", "error": "READONLY"}},
    {"command": {"action": "drop-reply", "percent": 30}},
    {"command": {"action": "drop-request", "delay_ms": 2000}},
    {"command": {"action": "delay", "delay_ms": 1500, "percent": 50}},
]
FAULTS: Final[dict[str, list[Faults]]] = {
    "redis": [*COMMON_FAULTS, {"endpoint-move": {}}, {"endpoint-move": {"planned": False}}],
    "sentinel": [*COMMON_FAULTS, {"server-failover": {}}, {"cut-and-kill": {}}],
    "cluster": [*COMMON_FAULTS, {"move-slots": {}}, {"command": {"error": "CLUSTERDOWN"}}],
    "memorydb": [*COMMON_FAULTS, {"endpoint-move": {}}, {"partition-log": {}}],
}
# These faults lose no writes, so an audited program can finish every job.
CONNECTION_FAULTS: Final[list[Faults]] = [
    {"command": {"action": "drop-reply", "percent": 30}},
    {"reset": PRIMARY},
    {"half-open": PRIMARY},
]
TARGET_OPTIONS: Final = {"cluster": ["--nodes", "6", "--option", "shards=3"]}


@dataclass(frozen=True)
class Scenario:
    """One run.

    Attributes:
        window_s: When the faults are injected and healed, if they occur once and leave a long
            time for recovery. With None, they repeat in cycles until the program exits.
    """

    seed: int
    program: str
    target: str
    faults: Faults
    window_s: tuple[float, float] | None

    def __str__(self) -> str:
        schedule = "in cycles" if self.window_s is None else "once"
        return f"seed {self.seed}, {self.program} on {self.target}, {self.nemesis} {schedule}"

    @property
    def nemesis(self) -> str:
        return ",".join(
            ":".join([fault, *(f"{name}={_text(value)}" for name, value in arguments.items())])
            for fault, arguments in self.faults.items()
        )


@dataclass
class Outcome:
    """The result of one run.

    Attributes:
        database: The database's verdict, or `error` if the run has no results.
        why: The reason for that verdict.
        findings: The failed checks of the application's result. Each is a false positive.
        unknown: The checks of the application's result that could not be done.
        possible: The warnings, which do not affect the application's result.
    """

    database: str
    why: str
    findings: list[str] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)
    possible: list[str] = field(default_factory=list)


def _text(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value)


def scenario_of(seed: int, programs: Sequence[str] | None = None) -> Scenario:
    """Return a seed's scenario. 60 consecutive seeds cover every fault on every target."""
    rng = random.Random(seed)
    cycle, position = divmod(seed, len(FAULTS))
    target = list(FAULTS)[position]
    block, index = divmod(cycle, len(FAULTS[target]))
    program = list(PROGRAMS)[(index + block + 4 * position) % len(PROGRAMS)]
    if programs:
        program = programs[seed % len(programs)]
    start_s = round(rng.uniform(0.5, 2), 2)
    window_s = (start_s, round(start_s + rng.uniform(1, 4), 2)) if rng.random() < 0.6 else None
    if program in AUDITED:
        faults = CONNECTION_FAULTS[seed % len(CONNECTION_FAULTS)]
        return Scenario(seed, program, "redis", faults, window_s)
    return Scenario(seed, program, target, FAULTS[target][index], window_s)


def run_scenario(scenario: Scenario, folder: Path) -> Outcome:
    """Run a scenario in its own process, so that several can run in parallel."""
    folder.mkdir(parents=True)
    program = [f"{__package__}.programs", scenario.program, str(scenario.seed)]
    if scenario.program in AUDITED:
        program = [f"{__package__}.audited", scenario.program]
    command = [
        sys.executable,
        "-m",
        "harness",
        "run",
        "--quiet",
        "--results",
        str(folder),
        "--seed",
        str(scenario.seed),
        "--time-limit",
        "2m",
        "--application-must-pass",
        "--target",
        scenario.target,
        *TARGET_OPTIONS.get(scenario.target, ()),
        "--application",
        shlex.join([sys.executable, "-m", *program, str(DURATION_S)]),
        *_fault_options(scenario, folder),
    ]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if (stored := next(folder.rglob("results.json"), None)) is None:
        return Outcome("error", (done.stderr or done.stdout).strip()[-1000:])
    return outcome_of(Run(stored.parent).read_results())


def _fault_options(scenario: Scenario, folder: Path) -> list[str]:
    if scenario.window_s is None:
        return ["--nemesis", scenario.nemesis]
    at_s, until_s = scenario.window_s
    plan = [
        {"at_s": at_s + 0.3 * i, "fault": fault, "arguments": arguments, "until_s": until_s}
        for i, (fault, arguments) in enumerate(scenario.faults.items())
    ]
    (folder / "plan.json").write_text(json.dumps(plan))
    return ["--plan", str(folder / "plan.json")]


def outcome_of(results: Results) -> Outcome:
    outcome = Outcome({True: "valid", False: "invalid"}.get(results.valid, "unknown"), results.why)
    for name, check in results.claims.items():
        if check.of_application and check.valid is False:
            outcome.findings.append(f"{name}: {check.why}")
        elif check.of_application and check.valid == UNKNOWN:
            outcome.unknown.append(f"{name}: {check.why}")
        outcome.possible += [f"{name}: {each}" for each in check.evidence.get("possible", ())]
    return outcome
