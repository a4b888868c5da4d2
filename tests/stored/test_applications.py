"""Tests that applications that were recorded without positions keep their stored verdicts.

The release f63831ef recorded the samples on Redis 7.0. Each folder is named after the program (a
cache, counters in scripts, or a queue) and the fault: a failover, or a restart without persistence.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.history import events
from harness.history.files import encode, read_history
from harness.history.observations import OPERATIONS, BlindSpot
from harness.history.results import Results
from harness.redis.application.checking.kept_writes import AcknowledgedWritesChecker
from harness.results import Run
from harness.verdicts import UNKNOWN
from tests.support.runs.archives import unpack_archive

pytestmark = pytest.mark.slow
ARCHIVE = Path(__file__).with_name("applications-f63831ef.tar.xz")


def sample(name: str, folder: Path) -> Run:
    return Run(next(unpack_archive(ARCHIVE, folder).glob(f"{name}/*/*Z")))


def has_warning(results: Results) -> bool:
    return sum("kept the stored result" in each for each in results.warnings) == 1


@pytest.fixture
def undecided(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make `kept-writes` unknown, however much it can deduce without positions."""
    check = AcknowledgedWritesChecker.check
    monkeypatch.setattr(
        AcknowledgedWritesChecker, "check", lambda *args: replace(check(*args), valid=UNKNOWN)
    )


@pytest.mark.parametrize("name", ["cache-fo", "cache-kill", "counter-kill", "queue-fo"])
def test_every_check_keeps_its_verdict(name: str, tmp_path: Path) -> None:
    run = sample(name, tmp_path)
    stored, checked = run.read_results(), pipeline.recheck_run(run)
    assert checked.results.valid == stored.valid
    assert checked.results.application.valid == stored.application.valid
    assert checked.results.headline.lower().count("the application passed") <= 1
    for check, verdict in stored.claims.items():
        assert checked.results.claims[check].valid == verdict.valid, check
    pipeline.report(checked)


def test_the_model_finds_the_writes_that_a_restart_lost(tmp_path: Path) -> None:
    """The application took longer to start than the server took to restart."""
    run = sample("counter-kill", tmp_path)
    (run.path / "results.json").unlink()
    claims = pipeline.recheck_run(run).results.claims
    assert (claims["kept-writes"].valid, claims["linearizable"].valid) == (False, True)


@pytest.mark.usefixtures("undecided")
@pytest.mark.parametrize(("name", "valid"), [("cache-fo", False), ("queue-fo", True)])
def test_an_undecided_check_keeps_its_result(name: str, valid: bool, tmp_path: Path) -> None:
    run = sample(name, tmp_path)
    stored, checked = run.read_results(), pipeline.recheck_run(run)
    first = run.read_results()
    assert (first.valid, first.headline) == (valid, stored.headline)
    assert first.claims["kept-writes"] == stored.claims["kept-writes"]
    assert has_warning(first)
    pipeline.report(checked)
    pipeline.recheck_run(run)
    assert run.read_results() == first


@pytest.mark.usefixtures("undecided")
@pytest.mark.parametrize("damage", ["truncated", "missing lines", "blind spot", "no results"])
def test_other_reasons_for_unknown_remain(damage: str, tmp_path: Path) -> None:
    run = sample("queue-fo", tmp_path)
    ops = read_history(run.history)[0]
    if damage == "truncated":
        del ops[next(op.index for op in ops if op.f == events.Ended.NAME) :]
    elif damage == "missing lines":
        pair = ops.pairs()[-1]
        ops[:] = [op for op in ops if op is not pair.invoke and op is not pair.done]
    elif damage == "blind spot":
        spot = BlindSpot(observation=OPERATIONS, what="a connection was not recorded")
        ops += events.operations(spot, None, len(ops), ops[-1].time)
    else:
        run.results.unlink()
    run.history.write_bytes(b"".join(encode(op) + b"\n" for op in ops))
    results = pipeline.recheck_run(run).results
    assert results.valid == results.claims["kept-writes"].valid == UNKNOWN
    assert not has_warning(results)
