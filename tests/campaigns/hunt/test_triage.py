"""A hunt reports each bug once, and learns from refusals and minimized failures."""

import pickle
import random
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from harness.campaigns.clues import Clues, catalogue_of, clues_of
from harness.campaigns.engine import IN_PROCESS
from harness.campaigns.hunt import campaign, page
from harness.campaigns.hunt.campaign import LOG, STATE, Minimized, RunEntry
from harness.campaigns.hunt.gaps import unknown_reason
from harness.campaigns.hunt.groups import FailureGroups
from harness.campaigns.journal import read_entries
from harness.campaigns.outcome import RunFailure, RunSummary, Signature
from harness.checkers.health.crashes import UnexplainedDamage
from harness.checkers.replication.divergence import ReplicasMatchPrimary
from harness.errors import ChoiceRefused, UsageError
from harness.history import events
from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.history.server_logs.crash_reports import find_crashes
from harness.history.server_logs.logged_errors import logged_errors
from harness.judging.violations import violations
from harness.plugins.fuzzers.differential.checker import CHECKS, NoMismatches
from harness.plugins.fuzzers.hunts.avoidance import avoided_in
from harness.spec import Spec
from targets.replicated.expected_failures import COMPARISONS
from tests.support.runs.clues import checked_clues, redis_8_run
from tests.support.runs.hunts import (
    RecordingListener,
    SeedOnlyGenerator,
    print_verbosely,
    read_page_text,
    run_hunt,
)


def failure(cause: str, id: str = "replica-mismatch", **clues) -> RunFailure:
    script = [clues["trigger"]] if "trigger" in clues else []
    return RunFailure(
        Signature(claim=id, id=id, kind=id, cause=cause),
        cause,
        script,
        "",
        Clues(**{"is_minimized": bool(script), **clues}),
    )


def invalid(spec: Spec, *failures: RunFailure, **fields) -> RunSummary:
    return RunSummary(
        spec=spec, verdict=False, violations=[("c", "c")], failures=[*failures], **fields
    )


def resume(folder: Path, answer, runs: int):
    state = STATE.read(folder)
    state.asked = replace(state.asked, runs=runs)
    return run_hunt(folder, answer=answer, found=state)


def specs_in(folder: Path) -> list[Spec]:
    return sorted(
        (e.outcome.spec for e in read_entries(folder / LOG, RunEntry)), key=lambda s: s.seed
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_each_bug_has_one_group_in_any_order(tmp_path: Path, seed: int) -> None:
    failures = [
        failure("a.c:1", "assertion-failed", error="a.c:1"),
        failure("a.c:1", "command-crashed-server", error="a.c:1", trigger="ZADD"),
        failure("a.c:2", "assertion-failed", error="a.c:2"),
        failure("replica", trigger="XTRIM", links=("XTRIM",), symptoms=("stream",)),
        failure("aof", trigger="XTRIM", links=("XTRIM",), symptoms=("stream",)),
        failure("other", trigger="XDEL", links=("XDEL",), symptoms=("stream",)),
        failure("unminimized", symptoms=("stream",)),
        failure("direct", trigger="HSETEX", error="'x' for HSETEX", symptoms=("'x'", "hash")),
        failure("in a transaction", error="'x' for EXEC", symptoms=("'x'", "stream")),
        failure("", "lost-write", bug="known"),
        failure("", "stale-read", bug="known"),
        failure("", "lost-write"),
    ]
    random.Random(seed).shuffle(failures)
    groups = FailureGroups(tmp_path)
    for number, each in enumerate(failures):
        groups.add(number, invalid(Spec(), each), 0, b"")
    names = ["".join(g.reproduction) or g.bug or g.error for g in groups.distinct()]
    assert sorted(names) == ["", "HSETEX", "XDEL", "XTRIM", "ZADD", "a.c:2", "known"]
    assert sum(g.times for g in groups.distinct()) == len(failures)


def test_a_fault_free_failure_describes_its_group(tmp_path: Path) -> None:
    groups = FailureGroups(tmp_path)
    for number, faults in enumerate((["kill"], [], ["pause"])):
        found = replace(failure("a"), headline=f"after {faults}")
        groups.add(number, invalid(Spec(), found, faults=faults), 0, b"")
    assert [group.headline for group in groups] == ["after []"]


def test_data_loss_is_minimized_first_and_duplicates_never(tmp_path: Path, monkeypatch) -> None:
    failures = [
        failure("a", error="1"),
        failure("b", error="1", trigger="SET"),
        failure("c", error="2"),
        failure("d", error="2"),
        failure("e", "lost-write"),
    ]
    minimized = []

    def isolated(job, *args):
        if job is campaign.run_job:
            return invalid(args[0], *failures), b""
        minimized.append(args[1].cause)
        return Minimized()

    monkeypatch.setattr(campaign, "isolated", isolated)
    monkeypatch.setattr(campaign, "pack", lambda _: b"")
    asked = campaign.HuntOptions(spec=Spec(), fixed=[], simulated=True, runs=2)
    state = campaign.HuntState(asked=asked)
    for _ in ("new", "resumed"):
        hunt = campaign.Hunt(state, tmp_path, SeedOnlyGenerator(), RecordingListener())
        state = hunt.run(IN_PROCESS)
        assert minimized == ["e", "c"]


def test_later_runs_avoid_triggers_also_after_a_resume(tmp_path: Path) -> None:
    found = failure("a", "command-crashed-server", trigger="ZADD NX"), failure("b", trigger="SET")
    run_hunt(tmp_path, answer=lambda spec: invalid(spec, *found), runs=1)
    state = resume(tmp_path, lambda spec: RunSummary(spec=spec, verdict=True), 41)
    first, *later = specs_in(tmp_path)
    assert not avoided_in(first)
    assert all("ZADD NX" in spec.command() for spec in later)
    assert 20 < state.avoided["SET"] < state.avoided["ZADD NX"] == 40


@pytest.mark.parametrize("jobs", [1, 4])
def test_a_refused_choice_is_dropped(tmp_path: Path, monkeypatch, jobs: int) -> None:
    refused = []

    def answer(spec: Spec) -> RunSummary:
        if spec.seed % 2000:
            refused.append(spec)
            raise pickle.loads(pickle.dumps(ChoiceRefused("needs X; choose", "workload=1000")))
        return RunSummary(spec=spec, verdict=True)

    monkeypatch.setattr(SeedOnlyGenerator, "choices_in", lambda _, s: [f"workload={s.seed % 2000}"])
    run_hunt(tmp_path, jobs, answer, runs=10)
    state = resume(tmp_path, answer, 15)
    assert state.refused == {"workload=1000": "needs X"}
    assert len(refused) <= jobs
    assert [spec.seed for spec in specs_in(tmp_path)] == [2000 * n for n in range(1, 16)]
    monkeypatch.setattr(SeedOnlyGenerator, "choices_in", lambda *_: ["workload=1000"])
    with pytest.raises(UsageError, match="needs X"):
        run_hunt(tmp_path / "nothing-left", jobs, answer)


def test_occurred_and_avoided_bugs_are_separate(tmp_path: Path, capsys) -> None:
    ttl, noack = "relative-ttl (redis 8433)", "noack-consumer (redis 7140)"
    found = failure("a", bug="default-user-off (valkey 3983)", error="'NOPERM' for EXEC")

    def answer(spec: Spec) -> RunSummary:
        return invalid(
            spec, found, known_bugs=[ttl, noack], occurred_bugs=[ttl] * (spec.seed == 2000)
        )

    state = run_hunt(tmp_path, answer=answer, runs=3)
    assert (state.occurred_bugs, state.avoided_bugs, state.exit_code) == ([ttl], [noack], 1)
    assert state.known_bugs == [noack, ttl]
    page.write_page(state, tmp_path)
    print_verbosely(state, tmp_path)
    for text in " ".join(capsys.readouterr().out.split()), read_page_text(tmp_path / page.PAGE):
        for part in "8433): TTLs are", "7140): a consumer", "3983): with the default", "NOPERM":
            assert part in text


def test_a_logged_error_is_quoted_with_its_command() -> None:
    log = (
        "1:S 31 Dec 2026 08:20:53.322 # == CRITICAL == This replica is sending an error to its "
        "master: 'EXEC without MULTI' after processing the command 'exec'\nReady"
    )
    assert logged_errors(log) == ["'EXEC without MULTI' for EXEC"]


def test_an_unknown_reason_continues_after_its_context() -> None:
    headline = "Inconclusive: on the scratch servers: no reply within 10 s; more"
    outcome = RunSummary(spec=Spec(), verdict="unknown", headline=headline)
    assert unknown_reason(outcome) == "on the scratch servers: no reply within N s"


def clues_of_mismatches(*found: MismatchFound) -> dict[str, Clues]:
    """Return the clues of a run's replica mismatches, by key."""
    run = redis_8_run(*found)
    run.results.claims = {"replication": NoMismatches(CHECKS["replication"]).check(run.recorded)}
    return {v.keys[0]: clues_of(v, run) for v in violations(run.results, run.recorded)}


def mismatch_on(type: str, **fields) -> MismatchFound:
    mismatch = Mismatch(comparison="replica", aspect="value", key=type, type=type)
    return MismatchFound(mismatch=mismatch, at=1, **fields)


def test_simultaneous_mismatches_have_their_own_clues() -> None:
    shrunk = mismatch_on("set", script=["SPOP"], last_write="SPOP", trigger="SPOP", reproduced=1)
    found = [shrunk, mismatch_on("hash"), mismatch_on("list")]
    alone = {key: clues for each in found for key, clues in clues_of_mismatches(each).items()}
    assert clues_of_mismatches(*found) == alone


@pytest.mark.parametrize("setup", [[], ["SADD s a"]])
def test_a_script_of_one_command_links_all_comparisons(setup: list[str]) -> None:
    replica = mismatch_on("set", script=[*setup, "SPOP s"], last_write="SPOP", trigger="SPOP")
    reads = replace(replica, mismatch=Mismatch(comparison="reads", aspect="reply", key="other"))
    one, other = ({*clues.links} for clues in clues_of_mismatches(replica, reads).values())
    assert one.isdisjoint(other) == bool(setup)


def test_a_divergence_has_the_same_symptom_in_every_workload() -> None:
    divergence = events.Difference(
        key="k",
        primary="n1",
        node="n2",
        at_primary="1",
        at_node="2",
        type="hash",
        aspect="field-expiry",
    )
    other = replace(divergence, key="other", type="set", aspect="value")
    run = redis_8_run(events.ReplicasCompared(differences=[other, divergence], count=2))
    found = checked_clues(run, "copies", ReplicasMatchPrimary())
    (symptom,) = {each.precise_symptom for each in found} - {"copy set value"}
    for aspect in ("field-expiry", "value"):
        mismatch = Mismatch(comparison="replica", aspect=aspect, key="k", type="hash")
        clues = clues_of_mismatches(MismatchFound(mismatch=mismatch, at=1))["k"]
        assert (symptom in clues.symptoms) == (aspect == "field-expiry")


def test_a_symptom_joins_no_minimized_failures(tmp_path: Path) -> None:
    failures = [failure(cause, symptoms=("rdb stream",), is_minimized=True) for cause in "ab"]
    groups = FailureGroups(tmp_path)
    groups.add(0, invalid(Spec(), *failures), 0, b"")
    assert len(groups.distinct()) == 2


@pytest.mark.parametrize("name", ["HPEXPIRE", "HEXPIREAT", "HPERSIST"])
def test_the_variants_of_a_command_are_linked(name: str) -> None:
    found = (mismatch_on(each, last_write=each, trigger=each) for each in ("HEXPIRE", name))
    one, other = clues_of_mismatches(*found).values()
    assert (one.links == other.links) == ("EXPIRE" in name)


def test_no_comparison_fails_by_design() -> None:
    assert CHECKS.keys() <= COMPARISONS


@pytest.mark.parametrize("last_write", ["", "XTRIM"])
def test_only_a_minimized_script_identifies_a_bug(last_write: str) -> None:
    script = ["XTRIM s MINID ~ 2 DELREF"]
    found = mismatch_on("stream", script=script, last_write=last_write, reproduced=1)
    assert bool(clues_of_mismatches(found)["stream"].bug) == bool(last_write)


@pytest.mark.parametrize("reason", ["Stream listpack bad entry count", "Duplicate set members"])
def test_corrupt_data_has_the_error_of_a_failed_start(tmp_path: Path, reason: str) -> None:
    line = (
        "1:S 31 Dec 2026 08:59:53.413 # Internal error in RDB reading offset 0, "
        f"function at rdb.c:3347 -> {reason}"
    )
    (tmp_path / "logs/n2").mkdir(parents=True)
    (tmp_path / "logs/n2/n2.log").write_text(f"Ready to accept connections\n{line}\nChecking RDB")
    checked = redis_8_run()
    checked.run.path = tmp_path
    alarm = events.Alarm(process="n2", what="logged 'Checking RDB file'", damage=True)
    checked.recorded = redis_8_run(alarm).recorded
    (clues,) = checked_clues(checked, "damage", UnexplainedDamage(()))
    (crash,) = find_crashes("n2", [line], code=1, exited=True, restarted=True)
    assert clues.error == crash.cause
    assert ("15808" in clues.bug) == ("Stream" in reason)


def test_data_loss_without_enough_time_blocks_no_minimization(tmp_path: Path, monkeypatch) -> None:
    found = [(failure("short"), 1), (failure("long", "lost-write"), 1000)]
    minimized = []

    def isolated(job, *args):
        if job is campaign.run_job:
            each, wall_s = found.pop(0)
            return invalid(args[0], each, wall_s=wall_s), b""
        minimized.append(args[1].cause)
        return Minimized()

    monkeypatch.setattr(campaign, "isolated", isolated)
    monkeypatch.setattr(campaign, "pack", lambda _: b"")
    asked = campaign.HuntOptions(spec=Spec(), fixed=[], simulated=False, runs=2, for_s=3000)
    state = campaign.HuntState(asked=asked)
    campaign.Hunt(state, tmp_path, SeedOnlyGenerator(), RecordingListener()).run(IN_PROCESS)
    assert minimized == ["short"]


def test_a_documented_bug_absorbs_no_other_bug_of_the_same_event() -> None:
    shared = {"event": "a restart", "trigger": "a restart", "reproduced": 1}
    clues = clues_of_mismatches(
        mismatch_on("stream", script=["XTRIM s MINID ~ 2 DELREF"], last_write="XTRIM", **shared),
        mismatch_on("set", script=["SADD s a"], last_write="SADD", **shared),
    )
    assert {*clues["stream"].links}.isdisjoint(clues["set"].links)


@pytest.mark.parametrize("script", [[], ["XADD s * f v"], ["XADD s MINID ~ 2 DELREF * f v"]])
@pytest.mark.parametrize("aspect", ["value", "pending", "idmp-duration"])
def test_a_documented_bug_needs_its_precise_symptom(tmp_path, aspect: str, script) -> None:
    minimized = {"last_write": "XADD", "trigger": "XADD", "reproduced": 1}
    known = mismatch_on("stream", script=["XADD s MINID ~ 2 DELREF * f v"], **minimized)
    mismatch = replace(known.mismatch, key="other", aspect=aspect)
    other = MismatchFound(mismatch=mismatch, at=2, script=script, **(minimized if script else {}))
    groups = FailureGroups(tmp_path)
    for key, clues in clues_of_mismatches(known, other).items():
        groups.add(0, invalid(Spec(), replace(failure(key), clues=clues)), 0, b"")
    is_same_bug = aspect == "value" and script != ["XADD s * f v"]
    assert len(groups.distinct()) == (1 if is_same_bug else 2)


def test_a_mismatch_that_needs_a_fault_is_no_fault_free_bug(tmp_path: Path) -> None:
    known = failure("a", bug="known", trigger="XTRIM", symptoms=("stream value",))
    other = failure("b", links=("after the fault failover",), symptoms=("stream value",))
    groups = FailureGroups(tmp_path)
    groups.add(0, invalid(Spec(), known, other), 0, b"")
    assert [group.bug for group in groups.distinct()] == ["", "known"]


def test_an_error_in_a_symptom_leaves_a_failure_unnamed(monkeypatch) -> None:
    monkeypatch.setattr(catalogue_of("redis"), "identify", Mock(side_effect=KeyError("n9")))
    (clues,) = clues_of_mismatches(mismatch_on("set")).values()
    assert (clues.bug, "n9" in clues.error) == ("", True)
