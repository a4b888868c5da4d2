"""Repeats test the name of an accepted bug, and judge a run whose candidates disagree.

The repeats are scripted. test_lookalike_servers.py has real ones.
"""

from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from harness.account.primary_changes import Change
from harness.account.restarts import Restart
from harness.campaigns.hunt import experiments, page
from harness.campaigns.hunt.experiments import Allowance, Experiments, plan_without
from harness.campaigns.outcome import Experiment, RunFailure, RunSummary
from harness.history.fault_timeline import FaultSpan
from harness.history.record import PlannedFault
from harness.history.results import Verdict
from harness.judging.baseline import KnownFailure
from harness.redis.preconditions import PRECONDITIONS
from harness.redis.track_record import symptoms
from harness.spec import Spec
from tests.support.runs.hunts import (
    failure,
    hunt_of,
    invalid,
    print_verbosely,
    read_page_text,
    violation,
)

THREADS, HOLE, OTHER = "io-threads-reply-before-fsync", "aof-hole", "torn-transaction"
BASELINE = [KnownFailure(bug=each) for each in (THREADS, HOLE, OTHER)]
SPEC = Spec(target="redis", seed=7, options={"io-threads": "2"})
PLAN = [PlannedFault(at_s=1, fault=each, until_s=2) for each in ("takeover", "rewrite", "power")]
LOST = "lost-write"
POWER = FaultSpan(fault="power", began=1, injected=1, number=2)
TAKEOVER = Change("n1", "n2", 1, 2, replace(POWER, fault="takeover", number=0))
RESTART = Restart("n1", 1, 2, POWER)


def loss(bug: str = "") -> RunFailure:
    return failure(LOST, bug=bug)


def repeat(*found: RunFailure, allowed: bool = False, valid=True, **fields) -> Mock:
    """Return a repeat with failures, or with a loss that the design allows."""
    checked = Mock(found=[violation(LOST, "lost")] * (allowed or bool(found)))
    checked.results.claims = {LOST: Verdict(valid=valid, why="")}
    return experiments._Repeat(checked, RunSummary(spec=SPEC, **invalid(*found) | fields))


@pytest.fixture
def perform(monkeypatch, tmp_path: Path):
    """Return a function that runs the experiments, and returns the outcome and the repeats."""
    monkeypatch.setattr(experiments, "failures", lambda results, recorded: recorded.found)

    def run(found, repeats, allowance=Allowance(), **fields):  # noqa: B008
        asked, remaining = [], list(repeats)

        def scripted(spec, faults):
            asked.append((spec.seed, spec.options["io-threads"], len(faults)))
            if (result := remaining.pop(0)) is not None:
                result.checked.recorded.found = result.checked.found
            return result

        fields = invalid(*found) | {"folder": str(tmp_path / "run"), "cpu_s": 1} | fields
        subject = Experiments(RunSummary(spec=SPEC, **fields), (), BASELINE, allowance)
        subject._original = Mock(**{"record.plan": PLAN})
        subject._repeat, subject._keep_repeat = scripted, lambda: None
        outcome = subject.run()
        assert (remaining, outcome.error) == ([], "")
        return outcome, asked

    return run


def test_every_named_bug_has_a_precondition() -> None:
    assert [*PRECONDITIONS] == [bug.id for bug in symptoms()]


@pytest.mark.parametrize(
    ("bug", "repeats", "result"),
    [
        (THREADS, [repeat(loss())], "remained"),
        (THREADS, [repeat(loss(THREADS))], "remained"),
        (THREADS, [repeat(loss("not-accepted"))], "remained"),
        (THREADS, [repeat(), repeat(loss())], "remained"),  # the first repeat was lucky
        (THREADS, [repeat(loss(OTHER))], "undecided"),
        (HOLE, [repeat(loss(HOLE))], "undecided"),  # a replica has rewritten its AOF
        (THREADS, [repeat(valid="unknown")], "undecided"),
        (THREADS, [repeat(is_unjudged=True)], "undecided"),
        (THREADS, [None], "undecided"),
        (THREADS, [repeat(), repeat(), repeat()], "vanished"),  # another seed suffices
        (THREADS, [repeat(allowed=True), repeat(), repeat(loss(THREADS))], "confirmed"),
    ],
)
def test_only_an_unexplained_failure_refutes_a_name(perform, bug, repeats, result) -> None:
    outcome, _ = perform([loss(bug)], repeats)
    (found,) = outcome.failures
    assert (found.experiment.result, found.clues.bug) == (result, bug * (result != "remained"))


def test_a_confirmation_compares_two_seeds(perform) -> None:
    _, asked = perform([loss(THREADS)], [repeat(), repeat(), repeat(loss(THREADS))])
    assert asked == [(7, "1", 3), (8, "1", 3), (8, "2", 3)]
    assert perform([loss(HOLE)], [None])[1] == [(7, "2", 2)]


def test_only_the_first_test_of_a_group_ignores_the_budget(perform) -> None:
    spent = Allowance(runs_s=100, experiments_s=8)
    outcome, _ = perform([loss(THREADS)], [repeat()], spent)
    assert outcome.failures[0].experiment.result == "vanished"
    spent = spent._replace(tested=frozenset([(THREADS, loss().signature)]))
    perform([loss(THREADS)], [], spent)
    perform([failure("other-check", bug=THREADS)], [None], spent)
    perform([loss("dual-channel-aof")], [])  # it fails the hunt anyway


@pytest.mark.parametrize(
    ("repeats", "is_unjudged", "is_failure"),
    [
        ([repeat(loss())], False, True),
        ([repeat(), repeat(allowed=True)], False, False),
        ([repeat(), repeat(), repeat()], True, False),
        ([repeat(), repeat(), repeat(allowed=True)], False, False),
        ([repeat(), repeat(loss(OTHER))], True, False),
        ([repeat(), repeat(allowed=True, is_unjudged=True), repeat()], True, False),
        ([repeat(loss(OTHER))], True, False),
        ([repeat(valid="unknown"), repeat(valid="unknown")], True, False),
        ([repeat(valid="unknown"), repeat(loss())], False, True),
    ],
)
def test_disagreeing_candidates_are_repeated_apart(
    perform, monkeypatch, repeats, is_unjudged: bool, is_failure: bool
) -> None:
    sides = [violation(LOST, "lost")], [TAKEOVER], [RESTART]
    monkeypatch.setattr(Experiments, "_candidates", lambda _: sides)
    monkeypatch.setattr(experiments, "Faults", Mock(of=lambda _: []))
    monkeypatch.setattr(experiments, "violation_headline", lambda *_: "")
    outcome, asked = perform([], repeats, is_unjudged=True)
    assert (outcome.is_unjudged, bool(outcome.violations)) == (is_unjudged, is_failure)
    assert [faults for *_, faults in asked] == [2] * len(repeats)


def test_one_fault_is_split_into_its_restart_and_its_failover() -> None:
    faults, failover = [POWER], TAKEOVER._replace(request=None)
    assert plan_without(PLAN, faults, [TAKEOVER], [RESTART]) == PLAN[1:]
    assert plan_without(PLAN, faults, [RESTART], [TAKEOVER]) == PLAN[:2]
    *_, brief = plan_without(PLAN, faults, [failover], [RESTART])
    assert (brief.fault, brief.until_s) == ("power", 1.05)
    *_, cut = plan_without(PLAN, faults, [RESTART], [failover])
    assert (cut.fault, cut.arguments, cut.until_s) == ("pause", {"victim": "n1"}, 2)


def test_the_outputs_qualify_each_name_and_list_unjudged_runs(tmp_path: Path, capsys) -> None:
    confirmed = replace(loss(THREADS), experiment=Experiment("confirmed", THREADS, "io-threads=1"))
    refuted = replace(loss(), experiment=Experiment("remained", OTHER, "a=b"))
    unjudged = {"verdict": False, "is_unjudged": True, "headline": "Who lost it?"}
    runs = [invalid(each) for each in (loss(THREADS), confirmed, loss(HOLE), refuted)]
    state = hunt_of(tmp_path, *runs, unjudged, baseline=BASELINE)
    assert [group.naming for group in state.groups] == ["", "confirmed", "matched"]
    assert state.exit_code == 1
    print_verbosely(state, tmp_path)
    page.write_page(state, tmp_path)
    for text in " ".join(capsys.readouterr().out.split()), read_page_text(tmp_path / page.PAGE):
        for part in (
            "confirmed the failure occurs with two seeds",
            "matched only the symptoms match",
            "resembles torn-transaction, but the failure remains with a=b",
            "who lost it?",
            "--seed 5000",
        ):
            assert part in text.lower()


def test_a_name_that_another_run_refuted_is_not_called_untested(tmp_path: Path) -> None:
    refuted = replace(loss(), experiment=Experiment("remained", THREADS, "io-threads=1"))
    state = hunt_of(tmp_path, invalid(refuted), invalid(loss(THREADS)), baseline=BASELINE)
    new, accepted = (group.experiment_note for group in state.groups)
    assert new.startswith(f"resembles {THREADS}")
    assert accepted.endswith("no experiment tested these runs")
