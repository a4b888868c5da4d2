"""Stored runs with thresholds, baselines and similar options pass or fail as they did."""

import re
from pathlib import Path

import pytest

from harness import pipeline
from harness.judging.baseline import Gate, read_baseline
from harness.report.run_summary import summarize
from harness.results import Run
from tests.stored.make_pass_rules import (
    SAMPLES,
    SAMPLES_BY_RELEASE,
    SAMPLES_SINCE_0_6,
    SAMPLES_SINCE_0_7,
    SAMPLES_SINCE_0_8,
)
from tests.support.exploration import soak
from tests.support.runs.archives import unpack_archive

pytestmark = pytest.mark.slow

# A release stores most samples like an earlier or later one does. `make nightly` rechecks those.
SAMPLES_IN_CI = {
    "eff13469": SAMPLES,
    "02fa604a": (
        *SAMPLES_SINCE_0_6,
        "max-loss-met",
        "max-loss-exceeded",
        "may-lose",
        "must-keep",
        "warning",
        "fail-on",
    ),
    "0c0fb45c": (),
    "9d3ae770": (),
    "e2cb4307d": ("max-loss-restart", "gate-invariants"),
    "4810e0437": (
        "baseline",
        "gate-baseline",
        "allow-unknown",
        *SAMPLES_SINCE_0_7,
        *SAMPLES_SINCE_0_8,
    ),
}
# The results of releases up to 0.9 that a recheck changes on purpose, by sample; CHANGELOG.md lists
# the reasons.
CHANGED_RESULTS = {
    "gate-invariants": {"verdict": False},  # a proven rule decides the verdict
    # The lost writes explain every anomaly.
    "max-loss-exceeded": {"linearizable": True},
    # Besides, the schedule kept the loss within the limit, which is therefore not tested.
    **{
        key: {"linearizable": True, "loss": "unknown", "verdict": "unknown"}
        for key in ("max-loss-met", "max-loss-restart")
    },
}
# The exit codes that the pass rule changes, even for the stored results.
CHANGED_CODES = {"application-fails": 1}
CASES = [
    (release, name) if name in SAMPLES_IN_CI[release] else soak(release, name)
    for release, names in SAMPLES_BY_RELEASE.items()
    for name in names
]


@pytest.fixture(scope="module")
def releases(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("samples")
    for release in SAMPLES_BY_RELEASE:
        unpack_archive(Path(__file__).with_name(f"pass-rules-{release}.tar.xz"), folder / release)
    return folder


@pytest.mark.parametrize(("release", "name"), CASES)
def test_a_run_keeps_its_verdicts_and_exit_code(release: str, name: str, releases: Path) -> None:
    samples, options = releases / release, SAMPLES_BY_RELEASE[release][name]
    run = Run(next(samples.glob(f"{name}/*/*Z")))
    stored, checked = run.read_results(), pipeline.recheck_run(run)
    changed = {} if release == "4810e0437" else CHANGED_RESULTS.get(name, {})
    assert checked.results.valid == changed.get("verdict", stored.valid)
    for check, verdict in stored.claims.items():
        assert checked.results.claims[check].valid == changed.get(check, verdict.valid), check
    # A recheck applies neither the run's --baseline nor its --allow-unknown.
    baseline = re.search(r"--baseline (\S+)", options)
    gate = Gate(
        baseline=read_baseline(samples / baseline[1]) if baseline else (),
        allow_unknown="--allow-unknown" in options,
    )
    expected = CHANGED_CODES.get(name, int((samples / name / "exit-code").read_text()))
    assert gate.outcome(checked.record.spec, stored).code == expected
    expected = 2 if changed.get("verdict") == "unknown" else expected
    assert gate.outcome(checked.record.spec, checked.results).code == expected


@pytest.mark.parametrize(
    "release", [soak("0c0fb45c"), soak("9d3ae770"), soak("e2cb4307d"), "4810e0437"]
)
def test_a_stored_pass_rule_gives_the_summary_its_exit_code(release: str, releases: Path) -> None:
    """From 0.7 on, a run stores the effect of --baseline and --allow-unknown."""
    samples = releases / release
    for name in SAMPLES_BY_RELEASE[release]:
        run = Run(next(samples.glob(f"{name}/*/*Z")))
        expected = CHANGED_CODES.get(name, int((samples / name / "exit-code").read_text()))
        assert summarize(run.read_record(), run.read_original_results()).code == expected, name
