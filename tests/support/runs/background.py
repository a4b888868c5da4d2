"""Starts databases in the background with `harness up`."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.runs.warm import run_warm

Harness = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def harness(nothing_left: Path) -> Iterator[Harness]:
    """Yield a function that runs the command line in a folder named `shop`.

    Databases that the test leaves running are stopped afterwards.
    """
    folder = nothing_left / "shop"
    folder.mkdir()
    env = {**os.environ, "XDG_STATE_HOME": str(nothing_left / "state")}

    def call(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "harness", *arguments]
        return run_warm(command, cwd=folder, env=env, timeout=120)

    yield call
    while any(nothing_left.glob("state/**/*.json")) and call("down").returncode != 254:
        pass


def start_database(harness: Harness, *arguments: str) -> dict[str, Any]:
    result = harness("up", "--json", *arguments)
    assert result.returncode == 0, result.stderr
    details: dict[str, Any] = json.loads(result.stdout)
    return details
