"""The conditions under which `harness check --model` leaves a history file undecided."""

import json

import pytest

from harness.checkers.budget import BudgetExceeded
from harness.checkers.history_files import check, isolation_check, model_matching
from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.isolation.outcome import RepeatedValue
from harness.checkers.verdict import Verdict
from harness.cli import run_command
from harness.formats.layout import AlternativeMapping, FieldOptions, Layout
from tests.support.health_runs import table
from tests.support.histories.files import jsonl, txn
from tests.support.judged_runs import INVALID, UNKNOWN, VALID

USAGE = 254


@pytest.fixture
def exit_code(tmp_path):
    def run(model, operations, *flags):
        path = tmp_path / "history.jsonl"
        path.write_text(operations if isinstance(operations, str) else jsonl(*operations))
        return run_command(["check", str(path), "--model", model, *flags])

    return run


def write(value, outcome="ok"):
    return 0, outcome, "write", value


def read(value, outcome="ok"):
    return 1, outcome, "read", None, value


NIL = "--nil-is-a-value"
OBSERVATIONS = table(
    a_value=("register", [write(1), read(1)], [], VALID),
    the_value_zero=("register", [write(0), read(0)], [], VALID),
    no_read=("register", [write(1)], [], UNKNOWN),
    a_written_list_is_no_result=("register", [write([1, 2, 3])], [], UNKNOWN),
    a_broadcast_without_reads=("broadcast", [(0, "ok", "broadcast", 1)], [], UNKNOWN),
    a_failed_read=("register", [write(1), read(1, "fail")], [], UNKNOWN),
    an_indeterminate_read=("register", [write(1), read(1, "info")], [], UNKNOWN),
    only_nil=("register", [read(None), write(1)], [], UNKNOWN),
    nil_is_a_value=("register", [read(None), write(1)], [NIL], VALID),
    nil_is_a_value_but_nothing_is_read=("register", [write(1)], [NIL], UNKNOWN),
    nil_after_a_delete=("register", [write(1), write(None), read(None)], [], VALID),
    a_delete_without_a_read=("register", [write(1), write(None)], [], UNKNOWN),
    one_nil_proves_a_loss=("register", [write(1), read(None)], [], INVALID),
    a_failed_read_is_no_second_nil=(
        "register",
        [write(1), read(None), read(None, "fail")],
        [],
        INVALID,
    ),
    two_nils_suggest_a_missing_field=("register", [write(1), read(None), read(None)], [], UNKNOWN),
    two_real_nils=("register", [write(1), read(None), read(None)], [NIL], INVALID),
    a_key_is_no_value=(
        "register",
        [(0, "ok", "read", ["k", None]), write(["k", 1])],
        ["--independent"],
        UNKNOWN,
    ),
    a_cas_observes=("cas-register", [write(1), (1, "ok", "cas", [1, 2])], [], VALID),
    a_transaction_reads_nil=("serializable", [txn(0, ["r", "x", None], ["w", "x", 1])], [], VALID),
    a_transaction_selects=(
        "serializable",
        [txn(0, ["select", {"keys": [1, 9]}, []], ["w", 1, 1])],
        [],
        VALID,
    ),
    a_transaction_only_writes=("serializable", [txn(0, ["w", "x", 1])], [], UNKNOWN),
    a_counter_without_reads=("counter", [(0, "ok", "add", 1)], [], UNKNOWN),
    a_counter_with_a_read=("counter", [(0, "ok", "add", 1), (0, "ok", "read", 1)], [], VALID),
    a_counter_with_a_failed_read=(
        "counter",
        [(0, "ok", "add", 1), read(None, "fail")],
        [],
        UNKNOWN,
    ),
    a_set_without_reads=("set", [(0, "ok", "add", 1)], [], UNKNOWN),
    no_write_has_a_value=("register", [write(None), read(None)], [], USAGE),
    only_a_failed_write_has_a_value=(
        "register",
        [write(1, "fail"), write(None), read(None)],
        [],
        USAGE,
    ),
    all_models_without_a_success=("all", [write(1, "info")], [], UNKNOWN),
    all_models_with_a_success=("all", [write(1, "info"), read(1)], [], VALID),
)


@pytest.mark.parametrize(("model", "operations", "flags", "code"), **OBSERVATIONS)
def test_a_verdict_needs_an_observation(exit_code, model, operations, flags, code):
    assert exit_code(model, operations, *flags) == code


def rows(*operations):
    """Return sequential operations in a file that has one record for each."""
    records = (
        {"process": 0, "start": 2 * i, "end": 2 * i + 1, **each}
        for i, each in enumerate(operations)
    )
    return "".join(f"{json.dumps(each)}\n" for each in records)


@pytest.mark.parametrize(
    ("seen", "flags", "code"),
    [
        (1, [], VALID),
        (3, [], INVALID),
        (2, [], UNKNOWN),
        (2, ["--outcome", "false=info"], VALID),
        (2, ["--outcome", "false=fail"], INVALID),
    ],
)
def test_an_ambiguous_outcome_matters_only_if_it_changes_the_verdict(exit_code, seen, flags, code):
    history = rows(
        {"f": "write", "value": 1, "ok": True},
        {"f": "write", "value": 2, "ok": False},
        {"f": "read", "value": seen, "ok": True, "process": 1},
    )
    assert exit_code("register", history, *flags) == code


def alternative(**fields):
    return AlternativeMapping(FieldOptions(**fields.pop("options")), "ambiguous", **fields)


CORRECT, WRONG = [write(1), read(1)], [write(1), read(2)]
SAME = {"options": {}}
# If successes were failures, nothing would be observed.
DIFFERENT = {"options": {"outcomes": (("ok", "fail"),)}}
UNREADABLE = {"options": {"fields": (("missing", "key"),)}}
GROUPED = {"options": {"fields": (("index", "transaction"),)}}
LAYOUTS = table(
    unproven_and_correct=(CORRECT, {"unproven": "a write has no value"}, [], VALID),
    unproven_and_wrong=(WRONG, {"unproven": "a write has no value"}, [], UNKNOWN),
    unchecked_and_correct=(CORRECT, {"unchecked": ["leases"]}, [], UNKNOWN),
    unchecked_and_wrong=(WRONG, {"unchecked": ["leases"]}, [], INVALID),
    twelve_harmless_alternatives=(CORRECT, {}, [SAME] * 12, VALID),
    too_many_to_try=(CORRECT, {}, [SAME] * 13, UNKNOWN),
    the_second_changes_the_verdict=(CORRECT, {}, [SAME, DIFFERENT], UNKNOWN),
    the_first_changes_the_verdict=(WRONG, {}, [DIFFERENT, SAME], UNKNOWN),
    ruled_out_by_a_valid_verdict=(CORRECT, {}, [{**DIFFERENT, "affects_valid": False}], VALID),
    not_ruled_out_by_a_violation=(WRONG, {}, [{**DIFFERENT, "affects_valid": False}], UNKNOWN),
    unreadable_and_unlikely=(CORRECT, {}, [UNREADABLE], VALID),
    unreadable_but_likely=(CORRECT, {}, [{**UNREADABLE, "is_likely": True}], UNKNOWN),
    unlikely_transactions=(CORRECT, {}, [GROUPED], VALID),
    likely_transactions=(CORRECT, {}, [{**GROUPED, "is_likely": True}], UNKNOWN),
)


@pytest.mark.parametrize(("operations", "fields", "alternatives", "code"), **LAYOUTS)
def test_doubts_of_the_reader(exit_code, monkeypatch, operations, fields, alternatives, code):
    layout = Layout(alternatives=[alternative(**each) for each in alternatives], **fields)
    monkeypatch.setattr(HistoryUnderCheck, "known_layout", layout)
    assert exit_code("register", operations) == code


def raising(error):
    def fail(*args):
        raise error

    return fail


@pytest.mark.parametrize("error", [BudgetExceeded("time"), BudgetExceeded("memory"), MemoryError()])
@pytest.mark.parametrize(("model", "module"), [("register", check), ("all", model_matching)])
def test_an_exhausted_budget_is_undecided(exit_code, monkeypatch, model, module, error):
    monkeypatch.setattr(module, "check_model", raising(error))
    assert exit_code(model, WRONG) == UNKNOWN


@pytest.mark.parametrize(("element", "code"), [(1, UNKNOWN), (2, INVALID)])
def test_only_a_violation_of_a_weaker_model_decides_a_stronger_one(
    exit_code, monkeypatch, element, code
):
    def check_model(subject, model, meter):
        if model == "set":
            raise BudgetExceeded("time")
        return check.check_model(subject, model, meter)

    monkeypatch.setattr(model_matching, "check_model", check_model)
    operations = [(0, "ok", "add", 1), read([element])]
    assert exit_code("all", operations) == code


# The value 1 is written twice, so only a search for a linearization identifies each read's write.
REPEATED = [write(1), write(2), write(1), write(3), read(1)]


@pytest.mark.parametrize(
    ("model", "operations", "code"),
    [
        ("strict-serializable", REPEATED, INVALID),
        ("serializable", REPEATED, UNKNOWN),
        ("serializable", [*REPEATED[:3], read(1)], VALID),
    ],
)
def test_linearizability_proves_every_level_but_refutes_only_the_strictest(
    exit_code, monkeypatch, model, operations, code
):
    def undecided(subject, model, repeated="", meter=None):
        if not repeated:
            raise RepeatedValue("1 is written twice")
        return Verdict(valid="unknown", why=repeated)

    monkeypatch.setattr(isolation_check, "_check_level_or_model", undecided)
    assert exit_code(model, operations) == code
