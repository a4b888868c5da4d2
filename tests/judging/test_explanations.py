"""Tests how violations are explained: stale read or lost write, duplicates, causes and terms."""

from __future__ import annotations

import json

import pytest

from harness.checkers.datatypes.counter import CounterAccounting
from harness.checkers.durability.wait import WaitDurability
from harness.checkers.findings import Findings
from harness.checkers.isolation.checker import Isolation
from harness.checkers.linearizability.checker import OPEN, Entry, Linearizable
from harness.checkers.linearizability.operation_text import action_text
from harness.history.events import FaultBegan, FaultEnded, Primaries
from harness.judging.violations import violations
from harness.models.lease import Lease
from harness.redis.checkers.ttl import ExpiryTimes
from harness.registry import load
from tests.cli.test_check import jsonl, run_check
from tests.judging.test_first_screen import history, row
from tests.judging.test_headline import check_history
from tests.support.claims import MS, Row, overlapping, sequential_history

RESTART = 5, FaultBegan(fault="restart", did={"node": "n1"})


def linearizable(model: str, recorded):
    return check_history(
        recorded, {"linearizable": Linearizable(load("harness.models", model)()).check(recorded)}
    )


@pytest.mark.parametrize("events", [(), (RESTART,)])
@pytest.mark.parametrize(
    ("model", "write", "read", "empty", "full"),
    [
        ("set", ("add", 1), "read", [], [1]),
        ("list", ("append", 1), "read", [], [1]),
        ("list-queue", ("push", 1), "read", [], [1]),
        ("register", ("write", 1), "read", None, 1),
        ("text", ("append", "a"), "get", "", "a"),
        ("transactions", ("txn", [["append", 0, 1]]), "txn", [["r", 0, []]], [["r", 0, [1]]]),
    ],
)
def test_a_value_is_lost_only_if_no_later_read_returns_it(
    model, write, read, empty, full, events
) -> None:
    # The counterexample ends at the last read. For a register, that one read is not enough to prove
    # a loss, unless the node restarted.
    gone = "stale-read" if model == "register" and not events else "lost-write"
    for last, id in ((full, "stale-read"), (empty, gone)):
        rows = [row(*write, 1, 2), row(read, empty, 10, 11), row(read, last, 20, 21)]
        results = linearizable(model, history(rows, *events))
        (violation,) = results.violations
        assert violation.id == id
        assert results.claims["linearizable"].evidence["witnesses"][0]["violation"]["id"] == id
        assert ("lost" in results.headline) == (id == "lost-write")
        assert id == "lost-write" or "lost" not in violation.sentence


@pytest.mark.parametrize(("last", "id"), [(5, "counter-stale-read"), (0, "increments-lost")])
def test_increments_are_lost_only_if_no_later_sum_has_them(last, id) -> None:
    reads = [("read", "ok", [0, None], [0, value]) for value in (0, last)]
    recorded = sequential_history(("add", "ok", [0, 5], [0, [5, 5]]), *reads)
    assert (
        check_history(recorded, {"c": CounterAccounting().check(recorded)}).violations[0].id == id
    )


@pytest.mark.parametrize(
    ("last", "id"), [(0, "expiring-key-stale-read"), (None, "key-expired-early")]
)
def test_an_expiring_key_is_lost_only_if_no_later_read_returns_it(last, id) -> None:
    reads = [("read", "ok", [0, None], [0, value]) for value in (None, last)]
    recorded = sequential_history(("set", "ok", [0, 9000], [0, 9000]), *reads)
    ids = [v.id for v in check_history(recorded, {"ttl": ExpiryTimes().check(recorded)}).violations]
    assert set(ids) - {"key-reappeared"} == {id}


@pytest.mark.parametrize(("last", "lost"), [(7, False), (None, True)])
def test_a_replicated_write_is_lost_only_if_no_later_read_returns_it(last, lost) -> None:
    reads = [("read", "ok", [0, None], [0, value]) for value in (None, last)]
    recorded = sequential_history(("write", "ok", [0, 7], [0, 7]), *reads)
    recorded.history[1].everywhere = True
    results = check_history(recorded, {"waited": WaitDurability([]).check(recorded)})
    assert ("lost" in results.headline + results.claims["waited"].why) is lost
    assert results.violations[0].kind == "writes are lost that every replica had, as WAIT said"


@pytest.mark.parametrize(
    ("model", "write", "read", "doubled"),
    [("text", "append", "get", "ab;ab;cd;"), ("list", "append", "read", ["ab;", "ab;", "cd;"])],
)
def test_a_duplicated_append_is_named(tmp_path, capsys, model, write, read, doubled) -> None:
    file = tmp_path / "h.jsonl"
    file.write_text(
        jsonl((0, "ok", write, "ab;"), (1, "ok", write, "cd;"), (1, "ok", read, None, doubled))
    )
    code, out = run_check(file, capsys, "--model", model, "--json")
    (witness,) = json.loads(out.splitlines()[0])["witnesses"]
    assert (code, witness["id"]) == (1, "duplicated-write")
    assert "ab; twice" in witness["sentence"]
    assert "--initial" not in out


ADDED, LACKS = ("add", [1, True]), ("read", [])
OLDER = [("write", 1), ("write", 2), ("read", 1)]


@pytest.mark.parametrize(
    ("model", "operations", "id"),
    [
        ("set", [ADDED, LACKS, ("add", [1, False])], "stale-read"),
        ("set", [ADDED, LACKS, ("add", [2, True])], "lost-write"),
        ("set", [ADDED, ("remove", [1, True]), ("read", [1])], "lost-removal"),
        ("set", [ADDED, ("remove", [1, True]), ("read", [1]), ("add", 1), ("read", [1])],
         "stale-removal"),
        ("list", [("append", [1, 1]), LACKS, ("append", [2, 2])], "stale-read"),
        ("cas-register", [*OLDER, ("write", 1), ("read", 1)], "stale-read"),
        ("cas-register", [*OLDER, ("cas", [2, 3])], "stale-read"),
        ("text", [("put", "x"), ("append", "a"), ("get", "xax")], "not-linearizable"),
    ],
)  # fmt: skip
def test_other_replies_count_as_evidence(model, operations, id) -> None:
    rows = [row(f, value, 10 * i, 10 * i + 1) for i, (f, value) in enumerate(operations)]
    assert linearizable(model, history(rows)).violations[0].id == id


def test_a_read_that_overlaps_the_wrong_one_can_return_the_value() -> None:
    rows = [row("add", 1, 1, 2), row("read", [], 10, 20), row("read", [1], 15, 25)]
    assert linearizable("set", history(rows)).violations[0].id == "stale-read"


def test_a_failed_append_to_a_text_is_named() -> None:
    rows = [row("append", "a", 1, 2), row("append", "b", 3, 4, type="fail"), row("get", "ab", 5, 6)]
    assert "the write of b had failed" in linearizable("text", history(rows)).headline


def test_a_witness_that_was_stored_without_a_diagnosis_keeps_its_kind() -> None:
    recorded = sequential_history(("add", "ok", [0, 1], [0, 1]), final=[(0, [])])
    results = linearizable("set", recorded)
    for witness in results.claims["linearizable"].evidence["witnesses"]:
        del witness["violation"]
    (found,) = violations(results, recorded)
    assert (found.kind, found.rank) == (
        "acknowledged writes are missing from the last reads",
        "lost",
    )


def test_a_text_that_two_appends_can_make_is_not_called_duplicated() -> None:
    rows = [row("append", "a", 1, 2), row("append", "aa", 3, 4), row("get", "aaaa", 5, 6)]
    assert linearizable("text", history(rows)).violations[0].id == "not-linearizable"


def test_a_text_may_consist_of_numbers(tmp_path, capsys) -> None:
    file = tmp_path / "h.jsonl"
    file.write_text(
        jsonl(
            (0, "ok", "put", 1),
            (0, "ok", "put", 2),
            (1, "ok", "get", None, 2),
            (1, "ok", "get", None, 1),
        )
    )
    code, out = run_check(file, capsys, "--model", "text")
    assert code == 1
    assert "got 1" in out
    assert "Error" not in out


def test_a_sum_is_not_called_a_value_that_was_never_written(tmp_path, capsys) -> None:
    file = tmp_path / "h.jsonl"
    file.write_text(jsonl((0, "ok", "add", 1), (0, "ok", "add", 1), (1, "ok", "read", None, 3)))
    code, out = run_check(file, capsys, "--model", "counter")
    assert code == 1
    assert "never written" not in out


def test_a_write_skew_names_its_anomaly_and_its_keys() -> None:
    steps = [[["r", key ^ 1, []], ["append", key, 1]] for key in (0, 1)]
    recorded = overlapping([Row("txn", "ok", its, its, 1, 9) for its in steps])
    results = check_history(recorded, {"serializable": Isolation("serializable").check(recorded)})
    assert "write skew" in results.headline
    assert sorted(results.violations[0].keys) == [0, 1]


def test_only_a_lock_has_a_lease() -> None:
    def expiry(model):
        return action_text(Entry("expire", ("k", 17), False, 0, OPEN, model=model))

    assert "lease" in expiry(Lease())
    assert expiry(load("harness.models", "redis")()) == "saw k expire"


def stale_read_at_n2(*events):
    rows = [row("write", 1, 5000, 5001, "n3"), row("read", None, 5010, 5011, "n2")]
    return linearizable("register", history(rows, *events)).headline


def test_a_promotion_before_the_counterexample_is_not_its_cause() -> None:
    changes = [(0, "s1", "n2"), (1000 * MS, "s1", "n3")]
    cut = FaultBegan(fault="partition", did={"grudge": {"n2": ["n3"], "n3": ["n2"]}})
    headline = stale_read_at_n2((4000, cut), (9000, Primaries(changes=changes)))
    assert "promoted" not in headline
    assert "while n2 was partitioned" in headline


@pytest.mark.parametrize("effective", [True, False])
def test_a_fault_without_an_effect_is_no_cause(effective: bool) -> None:
    paused = FaultBegan(fault="pause", did={"node": "n2"})
    ended = FaultEnded(fault="pause", effective=effective)
    assert ("n2 was paused" in stale_read_at_n2((5003, paused), (5005, ended))) is effective


def test_a_record_has_typed_fields() -> None:
    rows = [row("write", 1, 5, 6), row("read", None, 10, 11, "n2")]
    (found,) = linearizable("register", history(rows)).violations
    assert (found.id, found.kind) == ("stale-read", "reads lack an acknowledged write")
    assert (found.keys, found.nodes, found.operations) == ([0], ["n1", "n2"], [0, 2])
    assert (found.start_ns, found.end_ns) == (5 * MS, 11 * MS)


def test_the_wording_of_a_users_violation_does_not_decide_its_rank() -> None:
    recorded = history([row("write", 1, 5, 6)])
    (write,) = recorded.pairs
    claims = {}
    for name, kind, lost in (("a", "connections were lost", []), ("b", "orders vanished", [write])):
        findings = Findings(recorded)
        findings.add(kind, "order 1", [(write, "write")], lost)
        claims[name] = findings.verdict({})
    ids = [each.id for each in check_history(recorded, claims).violations]
    assert ids == ["orders-vanished", "connections-were-lost"]
