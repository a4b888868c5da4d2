"""Creates environments and databases without starting them."""

from pathlib import Path
from typing import Any

import pytest

from harness.environments.protocol import EnvironmentOptions
from harness.history.record import Plan
from harness.nemesis.system import System
from harness.registry import load
from harness.running.building.assembly import assemble
from harness.spec import Spec


def make(name: str, folder: Path, **options):
    """Create the environment `name` with two nodes."""
    return load("harness.environments", name)(
        EnvironmentOptions(nodes=2, run_dir=folder, **options)
    )


@pytest.fixture
def system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> System[Any, Any]:
    """A database and its environment, neither of them started, with n1 as the primary."""
    spec = Spec(target="redis-model", environment="simulated")
    assembled = assemble(spec, tmp_path, plan=Plan()).system
    topology = assembled.target.topology().with_primary("n1")
    monkeypatch.setattr(assembled.target, "topology", lambda: topology)
    return assembled
