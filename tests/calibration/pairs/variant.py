"""The decorator that declares a pair, and the argument that a pair's function receives."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from harness import pipeline
from harness.history.record import Plan, PlannedFault
from harness.history.results import Results
from harness.results import plan_run
from harness.spec import Spec
from tests.conftest import require_server_binary
from tests.support.scripted_runs import simulate


@dataclass(frozen=True)
class Variant:
    """One of a pair's two runs. `fields` are always fields of `Spec`.

    Attributes:
        patch: Its changes last until the end of this run.
        gate: The checks that decide the exit code; empty for the default ones.
    """

    broken: bool
    folder: Path
    patch: pytest.MonkeyPatch
    gate: tuple[str, ...]

    def break_method(self, owner: object, name: str, faulty: Callable[..., Any]) -> None:
        """In the broken system, replace a method with `faulty(original, *arguments)`."""
        if self.broken:
            original = getattr(owner, name)
            self.patch.setattr(owner, name, lambda *arguments: faulty(original, *arguments))

    def break_command(self, name: str, executes: str) -> str:
        """Return a server's binary. If broken, it executes another command in place of `name`."""
        renamed = f"--rename-command {name} UNUSED --rename-command {executes} {name}"
        script, binary = self.folder / "server", require_server_binary("redis-7.0")
        script.write_text(f'#!/bin/sh\nexec {binary} "$@" {renamed * self.broken}\n')
        script.chmod(0o755)
        return str(script)

    def simulate(self, *faults: PlannedFault, **fields: Any) -> Results:
        defaults = {"seed": 1, "time_limit_s": 1.5, "rate": 100, "gate": self.gate}
        return simulate(self.folder, *faults, **defaults | fields).results

    def run(self, *faults: PlannedFault, **fields: Any) -> Results:
        """Run real servers. Without `faults`, the field `nemesis` applies."""
        if self.broken:
            # The defect is permanent, so an overloaded machine must not excuse a missed deadline.
            self.patch.setattr("harness.running.execution.stall_meter.MIN_STALL_NS", float("inf"))
        spec = Spec(seed=1, gate=self.gate, **fields)
        plan = Plan(faults=faults) if faults else None
        return pipeline.run(spec, plan_run(self.folder, "pair"), plan=plan)


class Pair(NamedTuple):
    """A function that runs either variant, and the checks that must distinguish the two."""

    checks: tuple[str, ...]
    run: Callable[[Variant], Results]


def fails(*checks: str) -> Callable[[Callable[[Variant], Results]], Pair]:
    """Declare a pair whose broken system fails all these checks."""
    return lambda run: Pair(checks, run)
