"""Tests which scenarios of the workload `blocking` are generated, checked and counted."""

import random
from typing import Any

import msgspec
import pytest

from harness.checkers.health.availability import Availability
from harness.history import events
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.plugins.fuzzers.blocking.records import (
    Linger,
    LingerResult,
    Waiter,
    WaiterResult,
    Wakeup,
    WakeupResult,
)
from harness.plugins.fuzzers.blocking.redirection_checker import Redirections
from harness.plugins.fuzzers.blocking.wakeup_checker import Wakeups
from harness.plugins.fuzzers.blocking.workload import Blocking, ScenarioOps
from harness.workloads.base import WorkloadOptions
from tests.support.redis_plugin.waiters import ABORTED, EXECUTED, LIST, WATCH


def add_wakeup(history: History, *clients: tuple[Waiter, WaiterResult], **fields: Any) -> History:
    scenario = Wakeup([], [waiter for waiter, _ in clients], ["RPUSH @a e"])
    seen = [each for _, each in clients]
    result = WakeupResult("n1", shadow=LIST, waiters=seen, replies=[(1, 1)], **fields)
    for type, value in (("invoke", scenario), ("ok", result)):
        at = len(history)
        history.append(Op(at, at, type, 0, "wakeup", [0, msgspec.to_builtins(value)]))
    return history


def check(history: History):
    return Wakeups("Redis 7.0.15").check(Recorded(history))


@pytest.mark.parametrize(
    ("skipped", "error", "valid"),
    [("no primary", None, False), (None, None, "unknown"), (None, "timeout", "unknown")],
)
def test_a_skipped_fault_excuses_no_later_scenario(skipped, error, valid) -> None:
    fault = events.FaultBegan(fault="client-pause", skipped=skipped)
    history = History(events.operations(fault, error, 0, 0))
    assert check(add_wakeup(history, (WATCH, EXECUTED), after=LIST)).valid == valid
    result = LingerResult("n1", ["primary"], {"BLPOP @a 0": "-MOVED"})
    for type, value in (("invoke", Linger(["BLPOP @a 0"], "GET @c")), ("ok", result)):
        at = len(history)
        history.append(Op(at, at, type, 0, "linger", [0, msgspec.to_builtins(value)]))
    history.append(Op(at + 1, at + 1, "invoke", 0, "linger", [0]))
    assert Redirections("Redis 7.0.15").check(Recorded(history)).valid == valid


@pytest.mark.parametrize(("watcher", "valid"), [(ABORTED, True), (EXECUTED, False)])
def test_a_known_bug_hides_no_unrelated_violation(watcher: WaiterResult, valid: bool) -> None:
    waits = Waiter("BLPOP @a 0", then="WAIT 1 30"), WaiterResult([["@a", "e"], 1])
    verdict = check(add_wakeup(History(), waits, (WATCH, watcher), max_acks=0))
    assert verdict.valid is valid
    assert verdict.evidence["known_bugs"]


def test_incomplete_scenarios_are_reported() -> None:
    history = add_wakeup(History(), (WATCH, ABORTED), after=LIST)
    history += [Op(2, 2, "invoke", 0, "wakeup", [2]), Op(3, 3, "info", 0, "wakeup", [2], "timeout")]
    assert "1 scenario did not complete" in check(history).why


def test_deliberate_waiting_is_no_outage() -> None:
    history = add_wakeup(History(), (WATCH, ABORTED), after=LIST)
    history += [Op(2, 2, "invoke", 1, "linger", [1]), Op(3, 10**9, "ok", 1, "linger", [1])]
    workload = Blocking(WorkloadOptions(nodes=("n1",), concurrency=2))
    availability = Availability(0.5, primary_part=workload.primary_part)
    assert availability.check(Recorded(history)).valid is True


def test_scenarios_avoid_excluded_commands() -> None:
    workload = Blocking(WorkloadOptions(nodes=("n1",), concurrency=2))
    ops = ScenarioOps(workload._exclusive, 0, frozenset({"BLMOVE", "RENAME", "XGROUP DESTROY"}))
    text = str([ops.choose(random.Random(seed)) for seed in range(300)])
    assert "RENAMENX" in text
    assert not any(f"{name} " in text for name in ops.excluded)
