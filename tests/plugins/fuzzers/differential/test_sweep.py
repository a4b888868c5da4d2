"""The cases of the sweep, and their execution on servers with planted defects."""

import asyncio
import math
import random
from collections import Counter
from functools import cache
from unittest.mock import Mock

import pytest

from harness import pipeline
from harness.errors import UsageError
from harness.history.event_types.mismatches import Mismatch
from harness.history.schema.reasons import Reason
from harness.plugins.fuzzers.differential import scratch_rounds, session, sweep, triage
from harness.plugins.fuzzers.differential.connection import Interrupted, NoReply
from harness.plugins.fuzzers.differential.events import SweepCoverage
from harness.plugins.fuzzers.differential.generation import Grammar
from harness.plugins.fuzzers.differential.generation.cases import Case, sweep_cases
from harness.plugins.fuzzers.differential.generation.forms import Key
from harness.plugins.fuzzers.differential.generation.key_states import MISSING, KeyState
from harness.plugins.fuzzers.differential.rounds import Source
from harness.plugins.fuzzers.differential.sweep_plan import default_part, parse_part
from harness.redis.command_table import timeout_position
from harness.results import plan_run
from harness.spec import Spec

STRING, LIST = KeyState("string", "SET KEY a"), KeyState("list", "RPUSH KEY a")
CRASH = Mismatch(comparison="crash", aspect="planted", failure=True)
grammar = cache(Grammar)


@cache
def all_cases() -> dict[str, list[Case]]:
    return {each[0].name: each for each in sweep_cases(grammar(), b"h:")}


@pytest.mark.slow
def test_each_command_meets_each_type_with_both_encodings_and_never_blocks_forever() -> None:
    kinds = {"", "string", "list", "set", "hash", "sorted-set", "stream"}
    for command in grammar().keyed:
        cases = all_cases()[" ".join(command.words)]
        assert kinds <= {state.kind for case in cases for state in case.states}, command.words
        assert {case.is_large for case in cases} == {False, True}
        for _, call in (case.commands(b"k") for case in cases):
            at = timeout_position(call)
            assert at is None or call[at:][:1] != (b"0",)
    for script in (
        "SET k0 abc; ZADD k0 GT 2.25 a",  # an option on another type
        "SET k0 abc; HDEL k0 a b",  # several elements
        "ZADD k0 1 a 2 b 3 c; ZADD k0 XX CH 2.25 a",  # two options
        "RPUSH k0 a b a c; LTRIM k0 0 9223372036854775807",
        "SADD k0 a b c; SMOVE k0 k0 a",
        "RPUSH k0 a b a c; LPOP k0; LPOP k0",
        "HINCRBYFLOAT k0 a inf",
        "ZADD k0 1 a 2 b 3 c; ZUNION 2 k0",
    ):
        *setup, call = (tuple(line.encode().split()) for line in script.split(";"))
        assert (setup, call) in [each.commands(b"k") for each in all_cases()[call[0].decode()]]


@pytest.mark.parametrize("text", ["", "0/4", "5/4", "1/0", "half", "1/2/3"])
def test_an_invalid_part_is_refused(text: str) -> None:
    with pytest.raises(UsageError, match="such as 2/4"):
        parse_part(text)


@pytest.mark.parametrize(
    ("limit_s", "has_peer", "has_faults", "time_s"),
    [
        (30, True, False, math.inf),
        (10, True, False, 10),
        (30, False, False, 15),
        (30, False, True, None),
        (1, False, False, None),
    ],
)
def test_the_default_time_of_a_sweep(limit_s, has_peer, has_faults, time_s) -> None:
    part = default_part(limit_s, has_peer=has_peer, has_faults=has_faults)
    assert (part and part.time_s) == time_s


def test_an_incomplete_sweep_is_not_rounded_up() -> None:
    coverage = SweepCoverage(part="1/1", total=1000, planned=1000, tried=999, skipped=0)
    assert str(coverage) == "the sweep is incomplete: 999 of 1,000 cases tried (99%)"


class Swept:
    """Runs 60 cases on a mock, which raises `error` for the commands that `fails` selects."""

    def __init__(self, monkeypatch, fails, error=Interrupted, part="all", seed=0, avoid=()) -> None:
        cases = [
            [
                Case(name, (name.encode(), Key(0), b"%d" % n), (state,))
                for n in range(10)
                for state in (STRING, LIST)
            ]
            for name in ("APPEND", "GETBIT", "LPUSH")
        ]
        self.passed, self.found, self.errors = [], [], []

        async def execute(actions, replica=None) -> None:
            if any(fails(command) for each in actions for command in each.commands):
                raise error("planted")

        async def check_effects(_, calls) -> None:
            await execute([each for call in calls for each in call.actions()])
            self.passed += [call.case for call in calls if call.case.name]

        monkeypatch.setattr(sweep, "sweep_cases", lambda *_: cases)
        monkeypatch.setattr(sweep.Sweep, "_check_effects", check_effects)
        trials = Mock(
            prefix=b"h:",
            binaries=None,
            omitted={"replies"},
            guarded=self._guarded,
            reset=lambda: execute(()),
            execute=execute,
            primary=Mock(execute=execute),
        )
        source = Source(grammar(), ["redis 7.0.15"], 1, avoided=set(avoid))
        rng = random.Random(seed)
        self.sweep = sweep.Sweep(trials, source, rng, parse_part(part), self.found.append)
        asyncio.run(self._run())
        self.coverage = self.sweep.coverage()

    async def _guarded(self, trial) -> list[Mismatch]:
        try:
            return await trial
        except NoReply:
            raise
        except Interrupted:
            return [CRASH]

    async def _run(self) -> None:
        while not self.sweep.is_finished:
            try:
                await self.sweep.run_next()
            except NoReply as e:
                self.errors.append(str(e))


def test_parts_with_different_seeds_try_each_case_once(monkeypatch) -> None:
    runs = [Swept(monkeypatch, lambda _: False, part=f"{n}/4", seed=n) for n in range(1, 5)]
    assert list(Counter(case for each in runs for case in each.passed).values()) == [1] * 60
    assert all(each.coverage.is_complete and not each.found for each in runs)


def test_avoided_commands_and_setups_do_not_count_as_tried(monkeypatch) -> None:
    run = Swept(monkeypatch, lambda c: c[0] in (b"GETBIT", b"SET"), avoid=["GETBIT", "SET"])
    assert (run.coverage.tried, run.coverage.skipped, run.found) == (20, 40, [])


def test_a_crash_is_isolated_and_the_sweep_continues(monkeypatch) -> None:
    run = Swept(monkeypatch, lambda command: command[::2] == (b"LPUSH", b"7"))
    (found,) = run.found
    assert [each.commands[0][0] for each in found.actions] == [b"DEBUG", b"SET", b"LPUSH"]
    assert Counter(each.name for each in run.passed) == {"APPEND": 20, "GETBIT": 20, "LPUSH": 18}
    assert (run.coverage.tried, run.coverage.skipped) == (59, 1)


def test_a_crash_that_does_not_recur_is_reported(monkeypatch) -> None:
    once = iter([True])
    run = Swept(monkeypatch, lambda command: command[0] == b"LPUSH" and next(once, False))
    assert ([each.mismatch for each in run.found], run.coverage.tried) == ([CRASH], 60)


def test_a_fatal_setup_is_reported_once(monkeypatch) -> None:
    run = Swept(monkeypatch, lambda command: command[0] == b"RPUSH")
    assert (len(run.found), run.coverage.tried, run.coverage.skipped) == (1, 30, 30)


def test_a_command_that_hangs_is_named_and_skipped(monkeypatch) -> None:
    run = Swept(monkeypatch, lambda command: command[0] == b"LPUSH", NoReply)
    assert run.errors == ["planted, repeatedly, after LPUSH h:0:0 0"]
    assert (len(run.passed), run.found) == (40, [])


@pytest.mark.real
def test_each_defective_case_is_found_among_correct_cases(tmp_path, redis_server, monkeypatch):
    def propagated_to(destination: bytes) -> list[Case]:
        script = b"redis.set_repl(redis.REPL_%s) redis.call('SET',KEYS[1],'v')" % destination
        return [
            Case("EVAL", (b"EVAL", script + b"--" * n, b"1", Key(0)), (MISSING,)) for n in (0, 1)
        ]

    few = Grammar()
    few.keyed, few.privileged = [c for c in few.keyed if c.words[0] in ("LTRIM", "GETRANGE")], []
    planted = [*propagated_to(b"REPLICA"), *propagated_to(b"AOF"), *propagated_to(b"ALL")]
    monkeypatch.setattr(sweep, "sweep_cases", lambda *_: [*sweep_cases(few, b"h:"), planted])
    monkeypatch.setattr(triage, "TRIALS", 1)
    monkeypatch.setattr(session, "SCHEDULE", ())
    monkeypatch.setattr(scratch_rounds.ScratchRounds, "run_next", lambda _: asyncio.sleep(0.05, []))
    spec = Spec(
        workload="differential",
        binary=str(redis_server),
        seed=1,
        nodes=1,
        time_limit_s=0.5,
        workload_options={"sweep": "all"},
    )
    pipeline.execute(spec, run := plan_run(tmp_path, spec.directory_name))
    checks = pipeline.judge(run).results.claims
    for name, destination in ("replication", "REPL_AOF"), ("persistence", "REPL_REPLICA"):
        (finding,) = checks[name].evidence["findings"]
        assert destination in " ".join(finding["reproduction"])
    assert checks["semantics"].valid is checks["execution"].valid is True
    assert "the sweep is complete" in checks["semantics"].why
    coverage = checks["replication"].evidence["sweep"]
    assert coverage["tried"] == coverage["total"] > 300


@pytest.mark.real
def test_a_comparison_that_drops_cases_is_unknown(tmp_path, redis_server, monkeypatch) -> None:
    few = Grammar()
    few.keyed, few.privileged = [c for c in few.keyed if c.words[0] == "STRLEN"], []
    monkeypatch.setattr(sweep, "sweep_cases", lambda _, *rest: sweep_cases(few, *rest))
    monkeypatch.setattr(sweep.Sweep, "_advance", lambda *_: None)
    monkeypatch.setattr(session, "SCHEDULE", ())
    monkeypatch.setattr(scratch_rounds.ScratchRounds, "run_next", lambda _: asyncio.sleep(0.05, []))
    spec = Spec(
        workload="differential",
        binary=str(redis_server),
        seed=1,
        nodes=1,
        time_limit_s=0.5,
        workload_options={"sweep": "all", "compare-with": str(redis_server)},
    )
    pipeline.execute(spec, run := plan_run(tmp_path, spec.directory_name))
    check = pipeline.judge(run).results.claims["semantics"]
    assert (check.valid, *check.reasons) == ("unknown", Reason.INSUFFICIENT_EVIDENCE)
    assert "the sweep is incomplete" in check.why
