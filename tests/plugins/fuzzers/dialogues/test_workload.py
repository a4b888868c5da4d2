"""Tests the `dialogues` workload (multi-connection scenarios) in complete runs.

Correct servers must pass, and deliberate bugs must be detected.
"""

import asyncio
import contextlib
import random
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.errors import UsageError
from harness.history.events import FaultEnded
from harness.history.results import Results
from harness.plugins.fuzzers.dialogues.checker import CONTRADICTION
from harness.plugins.fuzzers.dialogues.executor import ScenarioExecutor
from harness.plugins.fuzzers.dialogues.history import AWAIT_REPLY, MOVE, PAUSE, Step
from harness.plugins.fuzzers.dialogues.workload import LOOP_WINDOW, Dialogues, _roles_in
from harness.plugins.fuzzers.server_info import _measure_clock_offset_ms
from harness.points import subscribe_to_marks
from harness.redis.checkers.commit_time import VISIBLE_BEFORE_DURABLE
from harness.redis.client import WrongReply
from harness.results import plan_run
from harness.spec import Spec
from tests.simulation.worlds import world
from tests.support.exploration import amount, seeds, soak
from tests.support.scripted_runs import AZS, fault, operation, partition, simulate
from tests.support.verdicts import violation_ids

SIMULATED = {
    "target": "memorydb",
    "environment": "simulated",
    "time_limit_s": 3.0,
    "options": {"lease-ms": "200", "backoff-ms": "350"},
}


def run_dialogues(folder: Path, **spec_fields) -> Results:
    spec = Spec(workload="dialogues", concurrency=30, **spec_fields)
    planned_run = plan_run(folder, spec.directory_name)
    pipeline.execute(spec, planned_run)
    return pipeline.judge(planned_run).results


KEY = "{d}a"
# For each bug: the expected violation, the fault, and the steps of a multi-connection scenario that
# exposes the bug. A step is [connection, commands, delay].
BUGS = {
    # Slow disks lose nothing, so only the time of the reply shows this bug.
    "deletions-not-tracked": (
        VISIBLE_BEFORE_DURABLE,
        fault("slow-disk", 0.1, 1.5, fsync_ms=50),
        [
            ["a", [["SET", KEY, "1"]], AWAIT_REPLY],
            ["b", [["GET", KEY]], AWAIT_REPLY],
            ["a", [["DEL", KEY]], 5],
            ["b", [["GET", KEY]], AWAIT_REPLY],
        ],
    ),
    "lease-not-checked": (
        CONTRADICTION,
        partition("log", 0.3, 1.5, "primary", AZS),
        [
            ["a", [["SET", KEY, "1"]], AWAIT_REPLY],
            [MOVE, [], 1500],
            ["b", [["SET", KEY, "2"]], AWAIT_REPLY],
            [PAUSE, [], 1],
            ["a", [["GET", KEY]], AWAIT_REPLY],
        ],
    ),
}


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("bug", BUGS)
def test_scripted_dialogue_fails_only_with_the_bug_enabled(
    tmp_path: Path, bug: str, seed: int
) -> None:
    kind, planned, steps = BUGS[bug]
    spec_fields = {
        "workload": "dialogues",
        "time_limit_s": 1.6,
        "options": SIMULATED["options"],
        "operations": [operation(0.2, 0, "dialogue", [0, steps])],
        "seed": seed,
    }
    broken = simulate(tmp_path, planned, bug=bug, **spec_fields).results.claims["dialogues"]
    assert kind in broken.evidence["violations"]
    correct = simulate(tmp_path, planned, **spec_fields).results.claims["dialogues"]
    assert correct.valid is True, correct.why


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1, nightly=2))
@pytest.mark.parametrize(
    ("bug", "rounds"), [("deletions-not-tracked", amount(2, 6)), soak("lease-not-checked", 6)]
)
def test_generated_dialogues_find_a_bug(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bug: str, rounds: int, seed: int
) -> None:
    # Disable scripts with a loop, because they make the primary extend its lease. If the primary is
    # then partitioned, the shard has no primary for ten seconds, and the remaining faults are
    # skipped.
    monkeypatch.setattr("harness.plugins.fuzzers.dialogues.workload.LOOP_WINDOW", range(0))
    kind, planned, _ = BUGS[bug]
    faults = [replace(planned, at_s=2.0 * n + 0.5, until_s=2.0 * n + 1.7) for n in range(rounds)]
    done = simulate(
        tmp_path,
        *faults,
        workload="dialogues",
        concurrency=30,
        time_limit_s=2 * rounds,
        options=SIMULATED["options"],
        bug=bug,
        seed=seed,
    )
    ended = done.recorded.events.of(FaultEnded)
    assert sum(event.what.effective for event in ended) == len(faults)
    verdict = done.results.claims["dialogues"]
    assert kind in verdict.evidence.get("violations", ()), verdict.why


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_generated_dialogues_are_valid_across_a_failover(tmp_path: Path, seed: int) -> None:
    """A nightly run outlasts the early scenarios, whose FLUSHALL may leave no keys to compare."""
    results = simulate(
        tmp_path,
        fault("slow-disk", 0.1, 0.5, fsync_ms=20),
        partition("log", 0.7, 1.4, "primary", AZS),
        workload="dialogues",
        concurrency=30,
        time_limit_s=amount(1.6, 4),
        options=SIMULATED["options"],
        seed=seed,
    ).results
    assert results.valid is True, results.why
    assert results.claims["dialogues"].evidence["replies"] > 500


@pytest.mark.parametrize(("timeout_s", "is_reused"), [(2.0, True), (0.5, False)])
def test_only_a_complete_dialogue_returns_its_connections_to_the_pool(
    timeout_s: float, is_reused: bool
) -> None:
    """Regression test: a client that was slow to connect timed out inside a transaction.

    The next multi-connection scenario reused its connection, and Valkey was wrongly reported for
    refusing the nested MULTI.
    """
    connection = AsyncMock(**{"receive.return_value": "OK"})
    pool = Mock(lend=AsyncMock(return_value=connection))
    pool.topology().of_keys.return_value = SimpleNamespace(primary="n1")
    steps = [
        Step("a", [["MULTI"]], AWAIT_REPLY),
        Step(PAUSE, [], 1000),
        Step("a", [["DISCARD"]], AWAIT_REPLY),
    ]

    async def play() -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await ScenarioExecutor(pool, {KEY: "k"}, str.encode, 0).play(steps)

    world().run(play())
    assert (pool.take_back.called, connection.close.called) == (is_reused, not is_reused)


@pytest.mark.real
@pytest.mark.parametrize(
    "any_server", [soak("redis-6.2"), "redis-7.0", soak("valkey-9.1")], indirect=True
)
def test_shifted_reply_to_role_is_a_violation_and_not_a_demotion(
    tmp_path: Path, any_server: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression test: Kvrocks sent two replies to a script, so ROLE received an earlier array.

    The scenario was skipped as if a replica had served it, and its connection was reused.
    """
    normalize, shifted = ScenarioExecutor._normalize_reply, [["a", "1"]]

    def shift_once(self, reply, conn):
        is_role = isinstance(reply, list) and reply[:1] == ["master"]
        return shifted.pop() if is_role and shifted else normalize(self, reply, conn)

    monkeypatch.setattr(ScenarioExecutor, "_normalize_reply", shift_once)
    results = run_dialogues(
        tmp_path, target="redis", binary=str(any_server), nodes=1, time_limit_s=1.0, seed=1
    )
    assert results.claims["replies"].valid is False
    assert violation_ids(results.claims["replies"]) == {"wrong-reply-type"}
    assert "ROLE" in results.claims["replies"].why


def test_connections_with_shifted_replies_are_not_reused() -> None:
    pool, role, nodes = AsyncMock(), Step("a", [["ROLE"]]), {"a": "n1"}
    usual = [(role, ["slave"]), (role, {"error": "ERR"}), (role, "QUEUED")]
    assert world().run(_roles_in(usual, nodes, pool)) == {"replica"}
    pool.forget.assert_not_awaited()
    with pytest.raises(WrongReply):
        world().run(_roles_in([(role, "OK")], nodes, pool))
    pool.forget.assert_awaited_once_with("n1")


def test_slow_reply_to_time_does_not_skew_the_clock_offset() -> None:
    """Regression test: a reply to TIME took 80 ms, which skewed the measured clock offset.

    Correct PTTL replies were then reported as wrong.

    Seen with workload `dialogues`, nemesis `all`, seed 401815.
    """

    class SlowServer:
        def __init__(self) -> None:
            self.reply_delays_s = [0.08, 0.02, 0.0]

        async def call(self, *command) -> list[int]:
            now = asyncio.get_running_loop().time() + 5
            await asyncio.sleep(self.reply_delays_s.pop(0))
            return [int(now), int(now % 1 * 1e6)]

    async def measure() -> float:
        return await _measure_clock_offset_ms(SlowServer())

    assert world().run(measure()) == pytest.approx(5000, abs=0.01)


@pytest.mark.system
def test_looping_scripts_request_no_long_lease(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A long lease would prevent failovers in a short run."""
    # the numbers of the generated scenarios, and the names of the coverage marks that were reached
    events: list[int | str] = []
    generate_steps = Dialogues._generate_steps

    def recording(workload: Dialogues, rng: random.Random, number: int) -> list[Step]:
        events.append(number)
        return generate_steps(workload, rng, number)

    monkeypatch.setattr(Dialogues, "_generate_steps", recording)
    with subscribe_to_marks(events.append):
        run_dialogues(tmp_path, **SIMULATED | {"time_limit_s": 2.1})
    assert LOOP_WINDOW.start in events
    assert "long work waited for a longer lease" not in events


@pytest.mark.parametrize("given", [{"timeout_s": 1.0}, {"write_concern": "wait=1"}], ids=str)
def test_what_dialogues_have_no_use_for_is_refused(tmp_path: Path, given: dict) -> None:
    with pytest.raises(UsageError, match="--workload dialogues"):
        run_dialogues(tmp_path, **SIMULATED, **given)


@pytest.mark.real
@pytest.mark.parametrize(
    "any_server", [soak("redis-6.2"), soak("redis-7.0"), "valkey-9.1"], indirect=True
)
def test_dialogues_are_valid_on_a_real_server(tmp_path: Path, any_server: Path) -> None:
    results = run_dialogues(
        tmp_path, target="redis", binary=str(any_server), time_limit_s=4.0, seed=1
    )
    assert results.valid is True, results.why
    assert results.claims["dialogues"].evidence["replies"] > 500


@pytest.mark.system
def test_replies_of_replicas_do_not_hide_an_outage(tmp_path: Path) -> None:
    """No primary can hold a lease while every node is partitioned from the log."""
    steps = [["r", [["GET", KEY]], AWAIT_REPLY], ["a", [["SET", KEY, "v"]], AWAIT_REPLY]]
    # A scenario's number selects the replica that it reads from. These numbers avoid the former
    # primary, which closes connections.
    dialogues = [operation(0.1 * n, 0, "dialogue", [3 * n + 1, steps]) for n in range(1, 14)]
    grudge = {node: list(AZS) for node in ("n1", "n2", "n3")}
    done = simulate(
        tmp_path,
        fault("partition-log", 0.2, 1.4, kind="log", grudge=grudge),
        workload="dialogues",
        time_limit_s=1.5,
        options=SIMULATED["options"],
        operations=dialogues,
        max_unavailable_s=0.5,
    )
    pairs = done.recorded.pairs
    assert all(pair.type == "ok" for pair in pairs)
    parts = [Dialogues.primary_part(pair).type for pair in pairs]
    assert parts[:2] == ["ok", "info"]  # the second write waits for the log
    assert "ok" not in parts[2:]
    verdict = done.results.claims["availability"]
    assert verdict.valid is False, verdict.why
    assert verdict.evidence["window_count"] == 1
