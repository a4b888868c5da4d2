"""Tests how violations are explained: stale read or lost write, duplicates, causes and terms."""

import json

import pytest

from harness.checkers.datatypes.counter import CounterAccounting
from harness.checkers.durability.wait_durability import WaitDurability
from harness.checkers.findings import Findings
from harness.checkers.isolation.checker import Isolation
from harness.checkers.linearizability.checker import OPEN, Entry, Linearizable
from harness.checkers.linearizability.operation_text import action_text
from harness.history.events import FaultBegan, FaultEnded, Primaries
from harness.models.lease import Lease
from harness.redis.checkers.ttl import ExpiryTimes
from harness.registry import load
from tests.support.histories.files import jsonl, run_check
from tests.support.histories.summaries import check_history, key_0_operation, primary_history
from tests.support.history_builders import MS, Row, overlapping, sequential_history

RESTART = 5, FaultBegan(fault="restart", did={"node": "n1"})


def check_linearizable(model: str, recorded):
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
    for last, id in ((full, "stale-read"), (empty, "lost-write")):
        rows = [
            key_0_operation(*write, 1, 2),
            key_0_operation(read, empty, 10, 11),
            key_0_operation(read, last, 20, 21),
        ]
        results = check_linearizable(model, primary_history(rows, *events))
        (violation,) = results.violations
        assert violation.id == id
        assert results.claims["linearizable"].evidence["witnesses"][0]["violation"]["id"] == id
        assert ("lost" in results.headline) == (id == "lost-write")
        assert id == "lost-write" or "lost" not in violation.sentence


@pytest.mark.parametrize(("events", "id"), [((), "stale-read"), ((RESTART,), "lost-write")])
def test_one_read_of_a_register_proves_a_loss_only_after_a_restart(events, id) -> None:
    rows = [key_0_operation("write", 1, 1, 2), key_0_operation("read", None, 10, 11)]
    (violation,) = check_linearizable("register", primary_history(rows, *events)).violations
    assert violation.id == id


@pytest.mark.parametrize(("last", "id"), [(5, "counter-stale-read"), (0, "increments-lost")])
def test_increments_are_lost_only_if_no_later_read_includes_them(last, id) -> None:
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
def test_a_duplicated_append_is_diagnosed(tmp_path, capsys, model, write, read, doubled) -> None:
    file = tmp_path / "h.jsonl"
    file.write_text(
        jsonl((0, "ok", write, "ab;"), (1, "ok", write, "cd;"), (1, "ok", read, None, doubled))
    )
    code, out = run_check(file, capsys, "--model", model, "--json")
    (witness,) = json.loads(out.splitlines()[0])["witnesses"]
    assert (code, witness["id"]) == (1, "duplicated-write")
    assert '"ab;" twice' in witness["sentence"]
    assert "--initial" not in out


ADDED, EMPTY_READ = ("add", [1, True]), ("read", [])
STALE_READ_OPS = [("write", 1), ("write", 2), ("read", 1)]


@pytest.mark.parametrize(
    ("model", "operations", "id"),
    [
        ("set", [ADDED, EMPTY_READ, ("add", [1, False])], "stale-read"),
        ("set", [ADDED, EMPTY_READ, ("add", [2, True])], "lost-write"),
        ("set", [ADDED, ("remove", [1, True]), ("read", [1])], "lost-removal"),
        (
            "set",
            [ADDED, ("remove", [1, True]), ("read", [1]), ("add", 1), ("read", [1])],
            "stale-removal",
        ),
        ("list", [("append", [1, 1]), EMPTY_READ, ("append", [2, 2])], "stale-read"),
        ("cas-register", [*STALE_READ_OPS, ("write", 1), ("read", 1)], "stale-read"),
        ("cas-register", [*STALE_READ_OPS, ("cas", [2, 3])], "stale-read"),
        ("text", [("put", "x"), ("append", "a"), ("get", "xax")], "not-linearizable"),
    ],
)
def test_replies_to_writes_also_distinguish_stale_reads_from_lost_writes(
    model, operations, id
) -> None:
    rows = [
        key_0_operation(f, value, 10 * i, 10 * i + 1) for i, (f, value) in enumerate(operations)
    ]
    assert check_linearizable(model, primary_history(rows)).violations[0].id == id


def test_a_value_is_not_lost_if_a_concurrent_read_returns_it() -> None:
    rows = [
        key_0_operation("add", 1, 1, 2),
        key_0_operation("read", [], 10, 20),
        key_0_operation("read", [1], 15, 25),
    ]
    assert check_linearizable("set", primary_history(rows)).violations[0].id == "stale-read"


def test_headline_names_a_failed_append_that_took_effect() -> None:
    rows = [
        key_0_operation("append", "a", 1, 2),
        key_0_operation("append", "b", 3, 4, type="fail"),
        key_0_operation("get", "ab", 5, 6),
    ]
    assert "the write of b had failed" in check_linearizable("text", primary_history(rows)).headline


def test_an_ambiguous_repeated_string_is_not_diagnosed_as_a_duplicate() -> None:
    rows = [
        key_0_operation("append", "a", 1, 2),
        key_0_operation("append", "aa", 3, 4),
        key_0_operation("get", "aaaa", 5, 6),
    ]
    assert check_linearizable("text", primary_history(rows)).violations[0].id == "not-linearizable"


def test_the_text_model_explains_violations_with_numeric_values(tmp_path, capsys) -> None:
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


def test_a_wrong_counter_value_is_not_described_as_never_written(tmp_path, capsys) -> None:
    file = tmp_path / "h.jsonl"
    file.write_text(jsonl((0, "ok", "add", 1), (0, "ok", "add", 1), (1, "ok", "read", None, 3)))
    code, out = run_check(file, capsys, "--model", "counter", "--initial", "0")
    assert code == 1
    assert "never written" not in out


def test_a_write_skew_names_its_anomaly_and_its_keys() -> None:
    steps = [[["r", key ^ 1, []], ["append", key, 1]] for key in (0, 1)]
    recorded = overlapping([Row("txn", "ok", txn, txn, 1, 9) for txn in steps])
    results = check_history(recorded, {"serializable": Isolation("serializable").check(recorded)})
    assert "write skew" in results.headline
    assert sorted(results.violations[0].keys) == [0, 1]


def test_an_expiry_is_described_as_a_lease_only_for_the_lease_model() -> None:
    def expiry(model):
        return action_text(Entry("expire", ("k", 17), False, 0, OPEN, model=model))

    assert "lease" in expiry(Lease())
    assert expiry(load("harness.models", "redis")()) == "k was due to expire"


def headline_for_stale_read_at_n2(*events):
    rows = [
        key_0_operation("write", 1, 5000, 5001, "n3"),
        key_0_operation("read", None, 5010, 5011, "n2"),
    ]
    return check_linearizable("register", primary_history(rows, *events)).headline


def test_a_promotion_before_the_counterexample_is_not_its_cause() -> None:
    changes = [(0, "s1", "n2"), (1000 * MS, "s1", "n3")]
    partition = FaultBegan(fault="partition", did={"grudge": {"n2": ["n3"], "n3": ["n2"]}})
    headline = headline_for_stale_read_at_n2((4000, partition), (9000, Primaries(changes=changes)))
    assert "promoted" not in headline
    assert "while n2 was partitioned" in headline


@pytest.mark.parametrize("effective", [True, False])
def test_an_ineffective_fault_is_not_named_as_the_cause(effective: bool) -> None:
    paused = FaultBegan(fault="pause", did={"node": "n2"})
    ended = FaultEnded(fault="pause", effective=effective)
    assert (
        "n2 was paused" in headline_for_stale_read_at_n2((5003, paused), (5005, ended))
    ) is effective


def test_a_violation_records_its_keys_nodes_operations_and_times() -> None:
    rows = [key_0_operation("write", 1, 5, 6), key_0_operation("read", None, 10, 11, "n2")]
    (found,) = check_linearizable("register", primary_history(rows)).violations
    assert (found.id, found.kind) == ("stale-read", "reads lack an acknowledged write")
    assert (found.keys, found.nodes, found.operations) == ([0], ["n1", "n2"], [0, 2])
    assert (found.start_ns, found.end_ns) == (5 * MS, 11 * MS)


def test_the_wording_of_a_users_violation_does_not_decide_its_rank() -> None:
    recorded = primary_history([key_0_operation("write", 1, 5, 6)])
    (write,) = recorded.pairs
    claims = {}
    for name, kind, lost in (("a", "connections were lost", []), ("b", "orders vanished", [write])):
        findings = Findings(recorded)
        findings.add(kind, "order 1", [(write, "write")], lost)
        claims[name] = findings.verdict({})
    ids = [each.id for each in check_history(recorded, claims).violations]
    assert ids == ["orders-vanished", "connections-were-lost"]
