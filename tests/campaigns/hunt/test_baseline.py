"""A baseline accepts one bug at a time, and the summary of a hunt begins with what is new."""

from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest
from msgspec.structs import replace

from harness.campaigns import outcome
from harness.campaigns.clues import Clues
from harness.campaigns.hunt import page
from harness.campaigns.hunt.baseline_file import BASELINE
from harness.campaigns.outcome import RunSummary, outcome_of
from harness.cli.output import screen
from harness.cli.output.hunts import print_hunt
from harness.errors import UsageError
from harness.history.results import Results, Verdict
from harness.history.schema.reasons import Reason
from harness.judging.baseline import Gate, KnownFailure, read_baseline
from harness.judging.violations import Violation
from harness.spec import Spec
from tests.support.runs.hunts import (
    failure,
    hunt_of,
    invalid,
    print_verbosely,
    read_page_text,
    violation,
)

LABEL = "empty-stream-node (redis 15808)"
ACCEPT = [KnownFailure(bug=LABEL, why="reported <upstream>")]


NAMED = failure("assertion-failed", "a.c:1", bug=LABEL, error="a.c:1")
UNNAMED = failure("recovers", "no primary")
NO_CAUSE = failure("lost-write")


@pytest.mark.parametrize(
    ("found", "bug", "code"),
    [
        (NAMED, LABEL, 0),
        (NAMED, "empty-stream-node", 0),
        (NAMED, "empty-stream-node (an older reference)", 0),
        (NAMED, "empty-stream", 1),
        (NAMED, "assertion-failed/assertion-failed: a.c:1", 1),
        (replace(NAMED, clues=Clues(error="a.c:1")), "assertion-failed/assertion-failed: a.c:1", 0),
        (UNNAMED, "recovers/recovers: no primary", 0),
        (UNNAMED, "recovers/recovers: no *", 1),
        (UNNAMED, "recovers", 1),
        (replace(UNNAMED, clues=Clues(error="e")), "recovers/recovers: no primary", 1),
        (failure("fatal-signal", "SIGSEGV"), "fatal-signal/fatal-signal: SIGSEGV", 1),
        (NO_CAUSE, "lost-write", 1),
    ],
)
def test_an_entry_accepts_only_its_bug(tmp_path: Path, found, bug: str, code: int) -> None:
    state = hunt_of(tmp_path, invalid(found), baseline=[KnownFailure(bug=bug)])
    assert (state.exit_code, bool(state.unused_entries)) == (code, bool(code))


@pytest.mark.parametrize(
    "entry", ["why = 'x'", "bug = ''", "bug = '*'", "bug = 'a b'", "bug = 'a'\nclaim = 'set'"]
)
def test_a_malformed_entry_is_an_error(tmp_path: Path, entry: str) -> None:
    (tmp_path / BASELINE).write_text(f"[[known]]\n{entry}")
    with pytest.raises(UsageError, match="`bug`"):
        read_baseline(tmp_path / BASELINE)


def test_a_single_run_ignores_entries_for_bugs() -> None:
    results = Results(
        valid=False, expect="valid", why="", claims={"crashes": Verdict(valid=False, why="")}
    )
    found = Gate(baseline=[KnownFailure(bug="crashes")]).outcome(Spec(), results)
    assert found.code == 1
    assert found.notes == [
        "the baseline's entries with `bug` were ignored: they apply only to hunts"
    ]


@pytest.mark.parametrize(
    "run",
    [
        invalid(NAMED, NO_CAUSE),
        invalid(failure("lost-write", error="a.c:1")),  # would be merged by the logged error
        invalid(NAMED) | {"spec": Spec(workload="set")},
        invalid(NAMED, failure("stalled")) | {"failures": [NAMED]},  # the application failed too
    ],
)
def test_an_accepted_group_hides_no_other_failure(tmp_path: Path, run: dict) -> None:
    baseline = [KnownFailure(bug=LABEL, workload=Spec().workload)]
    state = hunt_of(tmp_path, invalid(NAMED), run, run, baseline=baseline, until_invalid=True)
    assert (state.exit_code, state.runs) == (1, 2)
    assert [group.accepted for group in state.groups] == [False, True]


def list_all(checked: Mock, found: list[Violation]) -> Mock:
    """Check again in detail, which lists the violations that the evidence has only counted."""
    for check in checked.results.claims.values():
        if unlisted := check.evidence.get("others_by_id"):
            found += check.evidence.pop("others_by_id") if isinstance(unlisted, list) else []
    return checked


def summarize(monkeypatch, found: list[Violation], baseline, **checks: Verdict) -> RunSummary:
    checks = {each.claim: Verdict(valid=False, why="") for each in found} | checks
    checked = Mock(
        results=Results(valid=False, expect="valid", why="", claims=checks),
    )
    checked.record.spec = Spec()
    checked.recorded.events.of.return_value = []
    monkeypatch.setattr(outcome, "unexpected_violations", lambda *_: found)
    monkeypatch.setattr(outcome, "clues_of", lambda each, _: Clues(bug=each.sentence))
    monkeypatch.setattr(outcome, "violation_headline", lambda *_: "")
    monkeypatch.setattr(outcome, "unjudged_violations", lambda _: [])
    monkeypatch.setattr(outcome.pipeline, "check_in_detail", lambda *_: list_all(checked, found))
    monkeypatch.setattr(outcome, "count_judged_changes", lambda _: 0)
    monkeypatch.setattr(outcome, "Faults", MagicMock())
    return outcome_of(checked, baseline=baseline)


CRASH = violation("crashes", "crash", "a.c:1", bug=LABEL)
LOSS = violation("set", "lost", keys="x", bug=LABEL)
STALE = violation("reads", "wrong", keys="x", bug=LABEL)


@pytest.mark.parametrize(
    ("accepted", "other", "is_reported"),
    [
        (CRASH, violation("global-invariants", "wrong", "one-vote"), True),
        (CRASH, violation("recovers", "time"), True),
        (CRASH, violation("recovers", "time", bug=LABEL), False),
        (CRASH, replace(CRASH, sentence=""), True),
        (violation("crashes", "crash", "b.c:2"), violation("recovers", "time"), True),
        (LOSS, violation("linearizable", "lost", keys="x"), False),
        (LOSS, violation("linearizable", "lost", keys="y"), True),
        (LOSS, violation("linearizable", "lost", keys="xy"), True),
        (LOSS, replace(LOSS, sentence=""), True),
        (STALE, violation("set", "lost", keys="x"), True),
    ],
)
def test_only_evidence_makes_a_violation_part_of_an_accepted_bug(
    monkeypatch, accepted: Violation, other: Violation, is_reported: bool
) -> None:
    baseline = [*ACCEPT, KnownFailure(bug="crashes/crashes: b.c:2")]
    failures = summarize(monkeypatch, [accepted, other], baseline).failures
    assert failures[0].accepted_by(baseline, Spec())
    reported = [f.signature.claim for f in failures if not f.accepted_by(baseline, Spec())]
    assert reported == [other.claim] * is_reported


@pytest.mark.parametrize(
    ("unlisted", "is_new", "is_inconclusive"),
    [([LOSS], False, False), ([replace(LOSS, sentence="")], True, False), ("more", False, True)],
)
def test_an_accepted_bug_hides_no_violation_that_a_check_has_only_counted(
    monkeypatch, unlisted, is_new: bool, is_inconclusive: bool
) -> None:
    check = Verdict(valid=False, why="", evidence={"others_by_id": unlisted})
    run = summarize(monkeypatch, [LOSS], ACCEPT, set=check)
    assert any(not each.clues.bug for each in run.failures) == is_new
    assert run.is_inconclusive == is_inconclusive


OUTAGE = violation("recovers", "time", bug=LABEL)


@pytest.mark.parametrize(
    ("accepted", "reasons", "code"),
    [
        (CRASH, (), 0),
        (CRASH, (Reason.NOT_RECOVERED,), 2),
        (OUTAGE, (Reason.NOT_RECOVERED,), 0),
        (OUTAGE, (Reason.NOT_RECOVERED, Reason.INCOMPLETE_RUN), 2),
    ],
)
def test_an_accepted_bug_is_no_evidence_for_other_checks(
    tmp_path: Path, monkeypatch, accepted: Violation, reasons, code: int
) -> None:
    coverage = Verdict(valid="unknown" if reasons else True, why="", reasons=reasons)
    run = summarize(monkeypatch, [accepted], ACCEPT, coverage=coverage)
    fields = invalid(*run.failures) | {"unknown_cause": run.unknown_cause}
    assert hunt_of(tmp_path, fields, baseline=ACCEPT).exit_code == code


def test_the_written_baseline_accepts_the_groups_that_have_a_cause(tmp_path: Path) -> None:
    text = 'a "b" \\ \n[[known]]\nclaim = "*"\x7f\x1b é😀'
    given = [KnownFailure(bug="damaged-nodes-conf", target="cluster", why=text)]
    acceptable = invalid(NAMED, failure("recovers", text), failure("slots", "x", error="a.c:1"))
    hunt_of(tmp_path / "first", acceptable, invalid(failure("a\nb")), baseline=given)
    written = read_baseline(tmp_path / "first" / BASELINE)
    assert (written[:1], len(written)) == (given, 4)
    assert "cannot be accepted" in (tmp_path / "first" / BASELINE).read_text()
    state = hunt_of(tmp_path / "second", acceptable, baseline=written)
    assert (state.exit_code, state.label()) == (0, "passed")


@pytest.mark.parametrize("terminal", [False, True])
def test_the_summary_answers_first(tmp_path: Path, capsys, monkeypatch, terminal: bool) -> None:
    monkeypatch.setattr(screen, "is_terminal", lambda *_, **__: terminal)
    by_design = {"verdict": False, "rules": {"one-vote": 2, "best-replica": 0}}
    known = failure("data-refused", "c", bug="damaged-nodes-conf (redis 13353)")
    baseline = [*ACCEPT, KnownFailure(bug="no-such-bug"), KnownFailure(claim="set")]
    outage = failure("availability")
    runs = invalid(NAMED), invalid(known), invalid(outage), by_design, by_design
    state = hunt_of(tmp_path, *runs, baseline=baseline)
    assert [group.status for group in state.groups] == ["new", "known", "accepted"]
    print_verbosely(state, tmp_path)
    page.write_page(state, tmp_path)
    for text in " ".join(capsys.readouterr().out.split()), read_page_text(tmp_path / page.PAGE):
        answer = ["1 new failure", "2 known bugs (1 accepted)", "2 runs with only losses"]
        places = [text.index(each) for each in (*answer, "availability", "empty-stream-node")]
        assert places == sorted(places)
        for part in (
            "annot be accepted: it has no specific cause",
            "reported <upstream>",
            "one-vote 4 times",
            "ever applied: best-replica",
            "name no documented bug of this target: no-such-bug",
            "which a hunt ignores: set",
        ):
            assert part in text


def test_a_passing_hunt_omits_its_bookkeeping(tmp_path: Path, capsys) -> None:
    unused = [KnownFailure(bug=f"unused-{n}") for n in range(40)]
    rules = {"verdict": True, "rules": {"one-vote": 2}}
    state = hunt_of(tmp_path, invalid(NAMED), rules, baseline=[*ACCEPT, *unused])
    print_hunt(state, tmp_path)
    out, err = capsys.readouterr()
    assert out.startswith("passed      No new failures; 1 known bug (accepted)\n")
    labels = [line.split()[0] for line in out.splitlines() if line[:1].strip()]
    assert labels == ["passed", "accepted", "untried", "next", "report"]
    assert "empty-stream-node (matched, 1 run)" in out
    assert err.startswith("passed (exit code 0)")


def test_an_entry_is_written_without_its_defaults() -> None:
    assert KnownFailure(bug="a").as_toml() == '[[known]]\nbug = "a"'
