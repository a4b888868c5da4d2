"""The transaction log audit: each type of violation, and similar valid histories."""

from typing import Any

import pytest

from harness.history import History, Op
from harness.history.events import (
    DifferentKey,
    Digests,
    FaultBegan,
    FaultEnded,
    LogRead,
    operations,
)
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.judging.headline import with_headlines
from harness.redis.checkers.commit_time import VISIBLE_BEFORE_DURABLE
from harness.redis.checkers.log_audit import LogAudit
from harness.violations import format_violation_count
from tests.support.redis_plugin.log_audit import MATCHING_DIGESTS, SingleKeyWorkload, audit
from tests.support.verdicts import violation_ids


@pytest.mark.parametrize(
    ("sent", "written", "read", "early"),
    [(10, 70, 65, 0), (10, 30, 65, 1), (10, 70, 30, 1), (90, 101, 102, 0), (110, 111, 112, 0)],
)
def test_a_write_must_not_be_visible_before_its_fsync_can_finish(
    sent: int, written: int, read: int, early: int
) -> None:
    """Each fsync takes 50 ms during the first 100 ms of the run."""
    ms = 10**6
    ops = [
        *operations(FaultBegan(fault="slow-disk", did={"fsync_ms": 50}), None, 0, 0),
        *operations(FaultEnded(fault="slow-disk"), None, 0, 100 * ms),
        Op(0, sent * ms, "invoke", 0, "set", 1),
        Op(0, written * ms, "ok", 0, "set", 1, None, "n1", "primary"),
        Op(0, sent * ms, "invoke", 1, "get", None),
        Op(0, read * ms, "ok", 1, "get", 1, None, "n1", "primary"),
        *operations(LogRead(entries=[(1, [["SET", "k", "1"]])]), None, 0, 200 * ms),
        *operations(Digests(**MATCHING_DIGESTS), None, 0, 200 * ms),
    ]
    ops.sort(key=lambda op: op.time)
    for index, op in enumerate(ops):
        op.index = index
    verdict = LogAudit(SingleKeyWorkload()).check(Recorded(History(ops)))
    assert verdict.valid is not bool(early)
    assert verdict.evidence.get("violations", {}) == (
        {VISIBLE_BEFORE_DURABLE: early} if early else {}
    )


def test_a_history_that_agrees_with_its_log_is_valid() -> None:
    rows = [
        ("set", "ok", 1),
        ("set", "fail", 2),
        ("set", "info", 3),
        ("set", "info", 4),
        ("get", "ok", 3),
    ]
    assert audit(rows, ["1", "3"]).valid is True


@pytest.mark.parametrize(
    ("rows", "log", "what"),
    [
        ([("set", "ok", 1)], [], "acknowledged writes are not in the log"),
        ([("set", "fail", 1)], ["1"], "failed writes are in the log"),
        ([("set", "ok", 1)], ["1", "1"], "writes are in the log more than once"),
        ([("set", "info", 1)], ["1", "1"], "writes are in the log more than once"),
        ([("get", "ok", 1)], [], "values were read that were never committed"),
    ],
)
def test_each_way_to_contradict_the_log_is_found(rows: Any, log: list[str], what: str) -> None:
    verdict = audit(rows, log)
    assert verdict.valid is False
    assert verdict.why == format_violation_count(1, what)
    (finding,) = verdict.evidence["findings"]
    assert finding["kind"] == what
    assert [row["index"] for row in finding["rows"]] == [0], "the finding names the operation"
    assert "the transaction log" in finding["sentence"]


@pytest.mark.parametrize(
    "changed",
    [
        {"nodes": {"n1": "d", "n2": "other"}},
        {"replay": "other"},
        {"differing": ["az2 holds another entry 1.2"]},
        {"snapshots": {"s1": ["e", "f"]}},
        {"moved_wrong": ["the move m from s2 to s1 changed keys"]},
    ],
)
def test_divergent_nodes_log_replicas_and_snapshots_are_found(changed: dict[str, Any]) -> None:
    assert audit([("set", "ok", 1)], ["1"], MATCHING_DIGESTS | changed).valid is False


@pytest.mark.parametrize(
    ("number", "detail"),
    [
        (
            1,
            "n2 differs from a replay of the transaction log in 1 key, k: it has string 1, "
            "but the log has nothing",
        ),
        (
            7,
            "n2 differs from a replay of the transaction log in 7 keys, such as k: it has "
            "string 1, but the log has nothing",
        ),
    ],
)
def test_the_verdict_names_a_key_that_differs(number: int, detail: str) -> None:
    keys = [{"holder": "n2", "key": "k", "held": "string 1", "logged": "nothing"}]
    wrong = {
        "nodes": {"n1": "other", "n2": "other"},
        "unlike": {"n2": number},
        "keys": [DifferentKey(**each) for each in keys],
    }
    verdict = audit([("set", "ok", 1)], ["1"], MATCHING_DIGESTS | wrong)
    assert verdict.why == f"n1 has digest other, but a replay of the log has d; {detail}"
    assert verdict.evidence["different_keys"] == ["n2, k: it has string 1, but the log has nothing"]


def test_a_node_whose_keys_cannot_be_read_is_reported_with_the_reason() -> None:
    wrong = {"nodes": {"n1": "other"}, "hidden": {"n1": "does not show its keys: LOADING"}}
    verdict = audit([("set", "ok", 1)], ["1"], MATCHING_DIGESTS | wrong)
    assert (verdict.valid, violation_ids(verdict)) == (False, {"state-differs-from-log"})
    assert verdict.why == (
        "n1 has digest other, but a replay of the log has d, and does not show its keys: LOADING"
    )


def test_the_verdict_is_unknown_if_the_logs_were_not_compared() -> None:
    assert audit([("set", "ok", 1)], ["1"], None).valid == "unknown"
    assert audit([("set", "ok", 1)], ["1"], {"error": "refused"}).valid == "unknown"
    for empty_audit in ({"compared": 0}, {"copies": {"az1": 3, "az2": 0}}):
        assert audit([("set", "ok", 1)], ["1"], MATCHING_DIGESTS | empty_audit).valid == "unknown"


class TwoKeyWorkload:
    """A stub workload whose `set` writes the same value to keys `a` and `b`."""

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        return [("SET", "a", str(op.value)), ("SET", "b", str(op.value))]

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        return []


class CountingWorkload(SingleKeyWorkload):
    """A stub workload whose `set` also increments the counter `n`."""

    def beside(self, op: Op) -> list[tuple[str, ...]]:
        """Return the other commands that must share a log entry with an operation's write."""
        return [("INCR", "n")]


@pytest.mark.parametrize(
    ("workload", "entries", "type", "valid"),
    [
        (TwoKeyWorkload(), [[["SET", "a", "1"], ["SET", "b", "1"]]], "ok", True),
        (TwoKeyWorkload(), [[["SET", "a", "1"]], [["SET", "b", "1"]]], "ok", False),
        (TwoKeyWorkload(), [[["SET", "a", "1"]]], "info", False),
        (TwoKeyWorkload(), [], "info", True),
        (CountingWorkload(), [[["SET", "k", "1"], ["INCR", "n"]]], "ok", True),
        (CountingWorkload(), [[["SET", "k", "1"]], [["INCR", "n"]]], "ok", False),
        (CountingWorkload(), [[["INCR", "n"]]], "info", True),
    ],
)
def test_the_effects_of_one_operation_are_in_one_entry(
    workload: Any, entries: Any, type: Any, valid: bool
) -> None:
    ops = [Op(0, 0, "invoke", 0, "set", 1), Op(1, 1, type, 0, "set", 1, None, "n1")]
    log = LogRead(entries=[(i + 1, effects) for i, effects in enumerate(entries)])
    for payload in (log, Digests(**MATCHING_DIGESTS)):
        ops += operations(payload, None, len(ops), len(ops))
    verdict = LogAudit(workload).check(Recorded(History(ops)))
    assert verdict.valid is valid
    for finding in verdict.evidence.get("findings", ()):
        assert [row["index"] for row in finding["rows"]] == [0]
        assert "a crash could preserve only part of it" in finding["sentence"]


def test_each_differing_node_is_reported_once() -> None:
    verdict = audit([("set", "ok", 1)], ["1"], MATCHING_DIGESTS | {"nodes": {"n1": "x", "n2": "y"}})
    results = Results(valid=False, why="", expect="valid", claims={"log-audit": verdict})
    why = with_headlines(results, Recorded(History())).claims["log-audit"].why
    assert (why.count("n1 has digest"), why.count("n2 has digest")) == (1, 1)
