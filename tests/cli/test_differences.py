"""The summaries of runs and hunts with many failed comparisons."""

import shlex

import pytest

from harness.campaigns.hunt import page
from harness.campaigns.outcome import RunFailure, RunSummary, Signature
from harness.cli.output.check_results import print_checks
from harness.cli.output.hunts import print_hunt
from harness.cli.selftest import _progress_text
from harness.history import events
from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.hunting import bugs_of
from harness.plugins.fuzzers.differential.checker import CHECKS, NoMismatches
from harness.plugins.fuzzers.differential.events import RoundsCompared
from harness.redis import known_bugs
from harness.redis.version import Version
from harness.spec import Spec
from harness.violations.harm import FailedComparison
from tests.support.runs.hunts import read_page_text, run_hunt


def checks_of(*mismatches: Mismatch, **totals):
    found = [MismatchFound(mismatch=m, at=0, script=["GET k"], reproduced=1) for m in mismatches]
    history = History()
    for each in (*found, RoundsCompared(occurred={}, **totals)):
        history += events.operations(each, None, len(history), 0)
    return {name: NoMismatches(CHECKS[name]).check(Recorded(history)) for name in CHECKS}


def test_a_run_lists_every_difference_by_harm(capsys) -> None:
    mismatches = [
        Mismatch(
            comparison="replies",
            reference="peer",
            type=harm,
            aspect=f"<{n}>",
            expected="e" * 200,
            actual=f"{{{n}}}\n::error::",
        )
        for n, harm in enumerate(["form"] * 58 + ["reply", "data"])
    ]
    print_checks(checks_of(*mismatches))
    text = capsys.readouterr().out
    assert max(map(len, text.splitlines())) <= 100
    assert text.index("<59>") < text.index("<58>") < text.index("<0>") < text.index("<57>")
    assert "60 findings: different data (1), different reply (1)" in text
    assert "actual      the server: {59}\\n::error::" in text
    assert text.count("GET k") == 10


@pytest.mark.parametrize("fields", [{"failure": True}, {"type": "protocol", "reference": "peer"}])
def test_a_crash_or_a_broken_reply_in_a_comparison_fails_execution(fields) -> None:
    checks = checks_of(Mismatch(comparison="replies", aspect="planted", **fields))
    assert [name for name in checks if checks[name].valid is False] == ["execution", "semantics"]


def test_a_hunt_begins_with_data_loss_and_fits_a_log(tmp_path, capsys, monkeypatch) -> None:
    difference = FailedComparison(
        harm="data", title="The copy differs", expected="[a]", actual="[b]"
    )
    failures = [
        RunFailure(Signature(claim="c", id=id, kind=id), f"<{id}> " * 30, difference=own)
        for id, own in {
            "replica-mismatch": difference,
            "assertion-failed": None,
            "lost-write": None,
        }.items()
    ]
    spec = Spec(options={f"setting-{n}": "a --b" for n in range(20)})
    bugs = [b.label for b in known_bugs.KNOWN_BUGS if b.affects(Version.parse("Redis 8.6.0"))]
    outcome = RunSummary(
        spec=spec,
        verdict=False,
        violations=[("c", "c")],
        failures=failures,
        known_bugs=bugs,
        occurred_bugs=bugs,
        server="Redis 8.6.0",
    )
    state = run_hunt(tmp_path, answer=lambda _: outcome, runs=1)
    monkeypatch.chdir(tmp_path)
    page.write_page(state, tmp_path)
    print_hunt(state, tmp_path)
    printed = capsys.readouterr().out
    for text in printed, read_page_text(tmp_path / page.PAGE):
        parts = ["<lost-write>", "<assertion-failed>", "[a]", "[b]"]
        assert sorted(parts, key=text.index) == parts
    assert "fixed by Redis 8.8" in text
    assert max(map(len, printed.splitlines())) <= 100
    assert printed.partition("\nknown")[2].count("\n") < 8
    command = printed.replace("\\\n", "").partition("\nagain")[2].splitlines()[0]
    assert shlex.split(command) == shlex.split(spec.command())


@pytest.mark.parametrize(
    ("bug", "server", "release"),
    [
        (known_bugs.INFINITE_INCREMENT, "Redis 6.2.6", "Redis 6.2.12"),
        (known_bugs.INFINITE_INCREMENT, "Redis 7.0.0", "Redis 7.0.11"),
        (known_bugs.INFINITE_INCREMENT, "Redis 7.0.11", ""),
        (known_bugs.EMPTY_READ_CONSUMER, "Valkey 9.0.3", ""),
        (known_bugs.SWAP_MISSES_TRACKING, "Redis 8.8.0", ""),
        (known_bugs.SORT_CRASH, "Kvrocks 2.14.0", ""),
    ],
)
def test_an_untested_release_is_no_fix(bug, server: str, release: str) -> None:
    assert bug.fixed_by(Version.parse(server)) == release


def test_the_progress_of_a_selftest_fits_a_log() -> None:
    bugs = [*bugs_of("memorydb")]
    assert max(len(_progress_text(bugs, bugs[:n])) for n in range(len(bugs) + 1)) <= 100
