"""Compares the check with the ledgers of real locks on both sides of a partition."""

import shlex
import shutil
import sys
from pathlib import Path

import pytest

from harness import pipeline
from harness.history.results import Verdict
from harness.results import plan_run
from harness.spec import Spec
from tests.conftest import ROOT
from tests.support.exploration import seeds

pytestmark = [pytest.mark.real, pytest.mark.soak]
HERE = Path(__file__).parent


def check_of(folder: Path, target: str, *command: object) -> Verdict:
    worker = shlex.join(map(str, command))
    spec = Spec(
        target=target,
        nemesis="partition-primary",
        application=shlex.join(["sh", "-c", f"{worker} & {worker} & wait"]),
        repeat_s=30,
        seed=seeds(1)[0],
    )
    return pipeline.run(spec, plan_run(folder, "locks")).claims["two-holders"]


def second_holders(ledger: Path) -> int:
    held = [tuple(map(float, line.split())) for line in ledger.read_text().splitlines()]
    return sum(
        any(other != pid and begin <= since < min(end, until) for other, begin, end in held)
        for pid, since, until in held
    )


@pytest.mark.parametrize("target", ["sentinel", "memorydb"])
@pytest.mark.parametrize("style", ["redis-py", "script", "get-del", "del"])
def test_the_check_agrees_with_the_ledger(nothing_left, monkeypatch, style, target):
    ledger = nothing_left / "held.txt"
    command: tuple[object, ...] = sys.executable, HERE / "redis_py_worker.py", ledger
    if style != "redis-py":
        if not shutil.which("node") or not (ROOT / "node_modules" / "ioredis").exists():
            pytest.skip("needs Node.js and ioredis; run npm ci")
        monkeypatch.setenv("NODE_PATH", str(ROOT / "node_modules"))
        command = "node", HERE / "ioredis_worker.cjs", ledger, style
    check = check_of(nothing_left, target, *command)
    found, expected = check.evidence["second_holders"], second_holders(ledger)
    if target == "memorydb":
        assert (found, expected) == (0, 0)
        assert check.valid is True, check.why
        assert check.occasions
    else:
        # The check also counts the rest of a lease whose release the client could not send.
        assert found >= 0.9 * expected > 0


def test_the_remedy_prevents_a_second_holder(nothing_left):
    check = check_of(nothing_left, "sentinel", sys.executable, ROOT / "examples/lock.py", "--wait")
    assert check.valid is True, check.why
    assert check.occasions
    assert check.evidence["second_holders"] == 0
