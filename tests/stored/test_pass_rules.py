"""Stored runs with thresholds, baselines and similar options pass or fail as they did."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from harness import pipeline
from harness.judging.baseline import Gate, read_baseline
from harness.results import Run
from tests.stored.make_pass_rules import SAMPLES
from tests.support.runs.archives import unpack_archive

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def samples(tmp_path_factory: pytest.TempPathFactory) -> Path:
    archive = Path(__file__).with_name("pass-rules-eff13469.tar.xz")
    return unpack_archive(archive, tmp_path_factory.mktemp("samples"))


@pytest.mark.parametrize("name", SAMPLES)
def test_a_run_keeps_its_verdicts_and_exit_code(name: str, samples: Path) -> None:
    run = Run(next(samples.glob(f"{name}/*/*Z")))
    stored, checked = run.read_results(), pipeline.recheck_run(run)
    assert checked.results.valid == stored.valid
    for check, verdict in stored.claims.items():
        assert checked.results.claims[check].valid == verdict.valid, check
    baseline = re.search(r"--baseline (\S+)", SAMPLES[name])  # a run does not store this option
    gate = Gate(baseline=read_baseline(samples / baseline[1]) if baseline else ())
    outcome = gate.outcome(checked.record.spec, checked.results)
    assert outcome.code == int((samples / name / "exit-code").read_text())
