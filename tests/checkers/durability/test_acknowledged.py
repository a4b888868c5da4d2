"""With a write concern, checks ignore the reads of writes that reached too few replicas."""

import pytest

from harness.checkers.durability.acknowledged import AcknowledgedOnly
from harness.checkers.linearizability import Linearizable
from harness.checkers.verdict import Verdict
from harness.models.register import CasRegister
from harness.redis.bindings.register import RedisRegister
from harness.workloads.base import WorkloadOptions
from tests.support.check_history import judge
from tests.support.history_builders import make_run_record, sequential_history


def write(value: int, type: str = "ok") -> tuple:
    return "write", type, [0, value], [0, value]


def read(value: int | None) -> tuple:
    return "read", "ok", [0, None], [0, value]


def cas(old: int, new: int, seen: int) -> tuple:
    return "cas", "ok", [0, [old, new]], [0, [old, new, seen]]


# Each case is (operations, final value, expected verdict, expected number of replies that are
# ignored because they may depend on an unacknowledged write). A write with the outcome `info` was
# applied, but reached too few replicas.
CASES = {
    "seen, then gone": ([write(1), write(2, "info"), read(2)], 1, True, 1),
    "an acknowledged write is gone": ([write(1), write(2), read(2)], 1, False, 0),
    "confirmed by the final read": ([write(1), write(2, "info"), read(2)], 2, True, 1),
    "confirmed only after another node has answered": (
        [write(1), write(2, "info"), read(2), read(1)],
        2,
        True,
        1,
    ),
    "confirmed by a later write, then gone": (
        [write(1), write(2, "info"), read(2), cas(2, 3, 2)],
        1,
        False,
        1,
    ),
    "a comparison that failed wrote nothing, and confirms nothing": (
        [write(1), write(2, "info"), read(2), cas(9, 3, 2)],
        1,
        True,
        2,
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_reads_of_unacknowledged_writes_are_ignored(case: str) -> None:
    rows, last, valid, exposed = CASES[case]
    register = RedisRegister(WorkloadOptions(nodes=("n1", "n2"), concurrency=5))
    claim = AcknowledgedOnly(Linearizable(CasRegister()), register)
    verdict: Verdict = claim.check(sequential_history(*rows, final=[(0, last)]))
    assert (verdict.valid, verdict.evidence["exposed"]) == (valid, exposed), verdict.why


@pytest.mark.parametrize(("concern", "is_checked"), [("none", True), ("wait=1", False)])
def test_full_linearizability_is_still_measured(concern: str, is_checked: bool) -> None:
    lost = sequential_history(write(1), write(2, "info"), read(2), final=[(0, 1)])
    run_record = make_run_record(workload="register", write_concern=concern)
    claims = judge(lost, run_record).claims
    assert (claims["linearizable"].valid, claims["linearizable"].judged) == (False, is_checked)
    assert ("acknowledged" in claims) is not is_checked


def append(value: int, length: int, type: str = "ok") -> tuple:
    return "append", type, [0, value], [0, [value, length]]


def read_list(*values: int) -> tuple:
    return "read", "ok", [0, None], [0, list(values)]


def transfer(number: int, amount: int, after: list[int], type: str = "ok") -> tuple:
    request = {"from": 0, "to": 1, "amount": 3, "number": number}
    done = {**request, "amount": amount, "balances": after}
    return "transfer", type, [0, request], [0, done]


def balances(*each: int, transfers: list[int]) -> dict:
    return {**{str(k): balance for k, balance in enumerate(each)}, "transfers": transfers}


def read_balances(answer: dict) -> tuple:
    return "read", "ok", [0, None], [0, answer]


def txn(f: str, type: str, *steps: list) -> tuple:
    return (
        f,
        type,
        [0, [[what, k, None if what == "r" else v] for what, k, v in steps]],
        [0, [list(step) for step in steps]],
    )


def operation_on_key_0(f: str, type: str, argument: object, result: object) -> tuple:
    return f, type, [0, argument], [0, result]


OVERDRAWING_TRANSFER = {"from": 2, "to": 0, "amount": 3, "number": 2}
DAY_MS = 10**8
# For each workload:
# - operations that observe or depend on a write that reached too few replicas;
# - the result of the final read, which lacks that write (`...` if there is no final read);
# - operations in which an acknowledged write is lost, given the same final read;
# - the checks that must accept the first history and reject the second.
CASES_BY_WORKLOAD = {
    "sessions": (
        [append(1, 1), append(2, 2, "info"), read_list(1, 2)],
        [1],
        [append(1, 1), append(2, 2), read_list(1, 2)],
        ["acknowledged"],
    ),
    "replica-reads": (
        [append(1, 1), append(2, 2, "info"), read_list(1, 2), read_list(1)],
        [1],
        [append(1, 1), append(2, 2), read_list(1, 2)],
        ["acknowledged"],
    ),
    "counter": (
        [
            operation_on_key_0("add", "ok", 1, [1, 1]),
            operation_on_key_0("add", "info", 1, None),
            operation_on_key_0("read", "ok", None, 2),
            operation_on_key_0("add", "ok", 1, [1, 2]),
        ],
        2,
        [
            operation_on_key_0("add", "ok", 1, [1, 1]),
            operation_on_key_0("add", "ok", 1, [1, 2]),
            operation_on_key_0("add", "ok", 1, [1, 3]),
        ],
        ["acknowledged", "counter"],
    ),
    "bank": (
        [
            transfer(0, 3, [7, 13]),
            transfer(1, 3, [4, 16], "info"),
            read_balances(balances(4, 16, 10, transfers=[0, 1])),
            operation_on_key_0(
                "transfer",
                "ok",
                OVERDRAWING_TRANSFER,
                {**OVERDRAWING_TRANSFER, "amount": 0, "balances": [1, 99]},
            ),
        ],
        balances(7, 13, 10, transfers=[0]),
        [transfer(0, 3, [7, 13]), transfer(1, 3, [4, 16])],
        ["acknowledged", "transfers"],
    ),
    "queue": (
        [
            operation_on_key_0("push", "ok", 1, [1, 1]),
            operation_on_key_0("pop", "info", None, None),
            operation_on_key_0("pop", "ok", None, None),
            operation_on_key_0("push", "ok", 2, [2, 2]),
            operation_on_key_0("pop", "ok", None, 1),
        ],
        [2],
        [
            operation_on_key_0("push", "ok", 1, [1, 1]),
            operation_on_key_0("push", "ok", 2, [2, 2]),
            operation_on_key_0("push", "ok", 3, [3, 3]),
            operation_on_key_0("pop", "ok", None, 1),
        ],
        ["acknowledged", "queue"],
    ),
    "ttl": (
        [
            ("set", "info", [0, DAY_MS], None),
            operation_on_key_0("read", "ok", None, 0),
            operation_on_key_0("left", "ok", None, DAY_MS - 1),
            operation_on_key_0("read", "ok", None, None),
        ],
        None,
        [("set", "ok", [0, DAY_MS], [0, DAY_MS]), operation_on_key_0("read", "ok", None, None)],
        ["acknowledged", "ttl"],
    ),
    "lock": (
        [
            operation_on_key_0("acquire", "info", [1, None], None),
            operation_on_key_0("acquire", "ok", [2, None], [2, None]),
            operation_on_key_0("acquire", "ok", [3, None], [3, 1]),
        ],
        1,
        [
            operation_on_key_0("acquire", "ok", [1, None], [1, 1]),
            operation_on_key_0("release", "ok", 1, [1, True]),
            operation_on_key_0("acquire", "ok", [2, None], [2, 2]),
        ],
        ["acknowledged"],
    ),
    "keyspace": (
        [
            ("add", "info", [0, 1], None),
            operation_on_key_0("contains", "ok", 1, [1, True]),
            operation_on_key_0("size", "ok", None, 1),
            operation_on_key_0("remove", "ok", 1, [1, False]),
            operation_on_key_0("contains", "ok", 1, [1, False]),
            ("add", "ok", [0, 2], [0, 2]),
        ],
        [2],
        [
            ("add", "info", [0, 9], None),
            ("add", "ok", [0, 2], [0, 2]),
            operation_on_key_0("contains", "ok", 2, [2, False]),
        ],
        ["acknowledged"],
    ),
    "list-append": (
        [
            txn("txn", "info", ["append", 0, 1], ["append", 1, 2]),
            txn("read", "ok", ["r", 0, [1]], ["r", 1, [2]]),
        ],
        [["r", 0, []], ["r", 1, []]],
        [
            txn("txn", "ok", ["append", 0, 1], ["append", 1, 2]),
            txn("read", "ok", ["r", 0, [1]], ["r", 1, [2]]),
        ],
        ["acknowledged"],
    ),
    "rw-register": (
        [txn("txn", "info", ["w", 0, 1]), txn("read", "ok", ["r", 0, 1], ["r", 1, None])],
        [["r", 0, None], ["r", 1, None]],
        [txn("txn", "ok", ["w", 0, 1]), txn("read", "ok", ["r", 0, 1], ["r", 1, None])],
        ["acknowledged"],
    ),
    "commands": (
        [
            operation_on_key_0("write", "info", [["SET", "a", "1"], None], None),
            operation_on_key_0(
                "write", "ok", [["SETNX", "a", "2"], None], [["SETNX", "a", "2"], 0]
            ),
            operation_on_key_0("read", "ok", [["GET", "a"], None], [["GET", "a"], "1"]),
            operation_on_key_0("read", "ok", [["GET", "a"], None], [["GET", "a"], None]),
        ],
        ...,
        [
            operation_on_key_0("write", "ok", [["SET", "a", "1"], None], [["SET", "a", "1"], "OK"]),
            operation_on_key_0("read", "ok", [["GET", "a"], None], [["GET", "a"], None]),
        ],
        ["acknowledged"],
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("workload", CASES_BY_WORKLOAD)
def test_each_workload_tolerates_only_the_loss_of_unacknowledged_writes(workload: str) -> None:
    seen, last, lost, claims = CASES_BY_WORKLOAD[workload]
    run_record = make_run_record(workload=workload, write_concern="wait=2")
    final = None if last is ... else [(0, last)]
    results = judge(sequential_history(*seen, final=final), run_record)
    assert results.claims["linearizable"].valid is False, results.claims["linearizable"].why
    assert results.claims["linearizable"].judged is False
    for claim in claims:
        assert results.claims[claim].valid is not False, results.claims[claim].why
    results = judge(sequential_history(*lost, final=final), run_record)
    for claim in claims:
        assert results.claims[claim].valid is False, results.claims[claim].why


def test_list_read_with_an_unacknowledged_element_is_still_checked() -> None:
    """The read contains the unacknowledged element 2, and lacks the acknowledged element 3."""
    run_record = make_run_record(workload="sessions", write_concern="wait=2")
    stale = [append(1, 1), append(2, 2, "info"), append(3, 2), read_list(1, 2)]
    verdict = judge(sequential_history(*stale, final=[(0, [1, 3])]), run_record).claims[
        "acknowledged"
    ]
    assert verdict.valid is False, verdict.why


def test_element_is_confirmed_by_a_later_acknowledged_element() -> None:
    run_record = make_run_record(workload="list-append", write_concern="wait=2")
    rows = [
        txn("txn", "ok", ["append", 0, 1]),
        txn("txn", "info", ["append", 0, 2]),
        txn("txn", "ok", ["append", 0, 3]),
        txn("read", "ok", ["r", 0, [1, 2, 3]]),
        txn("read", "ok", ["r", 0, [1, 3]]),
    ]
    verdict = judge(sequential_history(*rows), run_record).claims["acknowledged"]
    assert verdict.valid is False, verdict.why


def test_a_transaction_is_confirmed_as_a_whole() -> None:
    """A read confirms that an unacknowledged transaction is durable, with all of its writes.

    If its two appends were confirmed separately, the read would seem to show only one.
    """
    run_record = make_run_record(workload="list-append", write_concern="wait=2")
    rows = [
        txn("txn", "info", ["append", 0, 1], ["append", 1, 2]),
        txn("txn", "ok", ["append", 0, 3]),
        txn("read", "ok", ["r", 0, [1, 3]], ["r", 1, [2]], ["r", 2, []]),
    ]
    verdict = judge(sequential_history(*rows), run_record).claims["acknowledged"]
    assert verdict.valid is True, verdict.why
    assert verdict.evidence["exposed"] == 0


@pytest.mark.parametrize(
    ("elements", "valid"),
    [
        ((1, 2, 3), True),
        ((1, 3), False),
        ((2, 1, 3), False),
        ((1, 2, 3, 3), False),
        ((1, 2, 3, 9), False),
    ],
)
@pytest.mark.parametrize("workload", ["sessions", "replica-reads"])
def test_an_unconfirmed_element_excuses_no_other_defect(workload, elements, valid) -> None:
    rows = [append(1, 1), append(2, 2), append(3, 3, "info"), read_list(*elements)]
    run_record = make_run_record(workload=workload, write_concern="wait=2")
    results = judge(sequential_history(*rows, final=[(0, [1, 2])]), run_record)
    assert results.claims["acknowledged"].valid is valid


@pytest.mark.parametrize(("value", "valid"), [(2, True), (1, False), (None, False)])
def test_an_unconfirmed_register_does_not_hide_a_loss_in_another(value, valid) -> None:
    rows = [
        txn("txn", "ok", ["w", 0, 1]),
        txn("txn", "ok", ["w", 0, 2]),
        txn("txn", "info", ["w", 1, 3]),
        txn("read", "ok", ["r", 0, value], ["r", 1, 3]),
        txn("txn", "ok", ["w", 0, 4]),
    ]
    history = sequential_history(*rows, final=[(0, [["r", 0, 4], ["r", 1, None]])])
    run_record = make_run_record(workload="rw-register", write_concern="wait=2")
    assert judge(history, run_record).claims["acknowledged"].valid is valid


def test_reading_a_list_twice_does_not_confirm_its_last_element_early() -> None:
    rows = [
        txn("txn", "ok", ["append", 0, 1]),
        txn("txn", "info", ["append", 0, 2]),
        txn("read", "ok", ["r", 0, [1, 2]]),
        txn("txn", "ok", ["append", 0, 3], ["r", 0, [1, 3]], ["r", 0, [1, 3]]),
    ]
    run_record = make_run_record(workload="list-append", write_concern="wait=2")
    assert judge(sequential_history(*rows), run_record).claims["acknowledged"].valid is True


def test_exposed_replies_stay_unchecked_if_an_acknowledged_write_is_lost() -> None:
    register = RedisRegister(WorkloadOptions(nodes=("n1", "n2"), concurrency=5))
    recorded = sequential_history(write(1), write(3), write(2, "info"), read(2), final=[(0, 1)])
    verdict = AcknowledgedOnly(Linearizable(CasRegister()), register).check(recorded)
    assert verdict.valid is False
    assert [(each.outcome, each.count) for each in verdict.exemptions] == [("unchecked", 1)]
