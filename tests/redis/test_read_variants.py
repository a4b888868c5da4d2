"""Each variant of a register's read detects a server that does not delay that kind of reply."""

from pathlib import Path

import pytest

from harness.redis.bindings.read_variants import EXEC, GETEX, MGET
from tests.support.scripted_runs import fault, operation, simulate

pytestmark = pytest.mark.system


@pytest.mark.parametrize(
    ("how", "bug"),
    [(MGET, "first-key-only"), (EXEC, "exec-of-reads-not-held"), (GETEX, "no-ops-not-held")],
)
@pytest.mark.parametrize("is_correct", [False, True])
def test_an_uncommitted_read_is_found(tmp_path: Path, how: str, bug: str, is_correct: bool) -> None:
    operations = [
        operation(0.1, 0, "write", [0, 1]),
        operation(0.2, 1, "read", [0, None], how=how),
        operation(0.35, 0, "write", [0, 2]),
        operation(0.4, 1, "read", [0, None], how=how),
    ]
    checked = simulate(
        tmp_path,
        fault("partition-log", 0.3, 2.0),
        operations=operations,
        time_limit_s=2.2,
        bug=None if is_correct else bug,
        keys=0,
        seed=1,
    )
    assert checked.results.claims["linearizable"].valid is is_correct


def test_the_workload_sends_every_variant(tmp_path: Path) -> None:
    checked = simulate(tmp_path, time_limit_s=1.0, keys=0, seed=1)
    reads = [p for p in checked.recorded.pairs if p.invoke.f == "read" and p.type == "ok"]
    assert {p.invoke.how for p in reads} == {None, MGET, EXEC, GETEX}
    assert checked.results.valid is True


@pytest.mark.parametrize(("command", "how"), [("MGET", MGET), ("MULTI", EXEC), ("GETEX", GETEX)])
def test_get_replaces_a_variant_whose_command_is_missing(
    tmp_path: Path, command: str, how: str
) -> None:
    checked = simulate(tmp_path, time_limit_s=1.0, keys=0, seed=1, without=(command, "EVAL"))
    reads = [p for p in checked.recorded.pairs if p.invoke.f == "read"]
    assert {p.invoke.how for p in reads} == {None, MGET, EXEC, GETEX} - {how}
    assert {p.type for p in reads} == {"ok"}
    assert any(f"reads by {how}" in warning for warning in checked.results.warnings)
    assert checked.results.valid is True
