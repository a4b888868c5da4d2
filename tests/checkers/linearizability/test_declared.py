"""Models that declare themselves registers: fast verdicts that no false declaration can change."""

import random
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.linearizability import declared
from harness.checkers.linearizability.checker import OPEN, Budget, Entry, check, decide_by_key
from harness.checkers.verdict import UNKNOWN
from harness.checkers.witness import witnesses
from harness.errors import UsageError
from harness.history import History, Op, encode
from harness.history.schema.reasons import Reason
from harness.models.base import CAS, INCONSISTENT, READ, WRITE
from harness.models.register import CasRegister
from tests.extensions.highest import Highest
from tests.support.brute_force import is_linearizable_by_brute_force, random_history
from tests.support.exploration import amount, random_for
from tests.support.model_cases import random_cas_op, random_unique_cas_op, random_unique_register_op

ROLES = {"read": READ, "write": WRITE, "store": WRITE, "cas": CAS}


class Plain:
    """A compare-and-set register with only the required methods. `clear` has no role."""

    recurs = True

    def __init__(self, initial: Any = None) -> None:
        self.initial = initial

    def init(self) -> Any:
        return self.initial

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        if f == "clear":
            return None
        return CasRegister().step(state, "write" if f == "store" else f, value, known)


class Declared(Plain):
    register_roles = ROLES


class DeclaredHighest(Highest):
    register_roles = ROLES


class Deviant(Declared):
    """Differs from the declared register for one operation in one state."""

    def __init__(self, state: Any, entry: Entry, result: Any) -> None:
        super().__init__()
        self.exception = {(state, entry.f, entry.value, entry.known): result}

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        return self.exception.get((state, f, value, known), super().step(state, f, value, known))


def result_of(f: str, value: Any, before: Any, after: Any) -> Any:
    return before if f == "read" else (*value, before) if f == "cas" else value


def random_entries(rng: random.Random, initial: Any = None) -> list[Entry]:
    request = rng.choice([random_cas_op, random_unique_cas_op, random_unique_register_op])
    return random_history(CasRegister(initial), request, result_of, rng, rng.randint(1, 8))


def history_of(*events: tuple[str, int, str, Any]) -> History:
    return History(Op(i, i, *event) for i, event in enumerate(events))  # type: ignore[arg-type]


def sequential(*operations: tuple[str, Any]) -> History:
    return history_of(*((kind, 0, *op) for op in operations for kind in ("invoke", "ok")))


def concurrent_writes(count: int, read: int) -> History:
    writes = [(kind, v, "write", v) for kind in ("invoke", "ok") for v in range(1, count + 1)]
    return history_of(*writes, ("invoke", 0, "read", None), ("ok", 0, "read", read))


def test_a_true_declaration_agrees_with_brute_force() -> None:
    rng, seen = random_for("true declaration"), Counter[Any]()
    for _ in range(amount(400)):
        model = Declared(rng.choice([None, None, 0]))
        keys: Any = {k: random_entries(rng, model.initial) for k in range(rng.randint(1, 3))}
        if rng.random() < 0.2:
            keys[0].append(Entry("clear", None, True, 3, 9))
        for k, outcome in decide_by_key(keys, model, Budget()).items():
            assert outcome.valid is is_linearizable_by_brute_force(keys[k], model), keys[k]
            seen[outcome.valid, outcome.how == "search"] += 1
    assert len(seen) == 4


def test_a_false_declaration_is_reported_or_leaves_the_verdict_correct() -> None:
    rng, seen = random_for("false declaration"), Counter[str]()
    for _ in range(amount(1000, 20_000)):
        entries = random_entries(rng)
        states = [None, *range(len(entries) + 1)]
        model = Deviant(
            rng.choice(states), rng.choice(entries), rng.choice([*states, *[INCONSISTENT] * 3])
        )
        expected = is_linearizable_by_brute_force(entries, model)
        try:
            assert decide_by_key({0: entries}, model, Budget())[0].valid is expected, entries
            seen["decided"] += 1
        except declared.FalseDeclaration:
            is_harmless = expected is is_linearizable_by_brute_force(entries, Plain())
            seen["harmless" if is_harmless else f"would have missed {expected}"] += 1
    assert len(seen) == 4, seen


class Floats:
    """Stores 1 as 1.0, which is equal, and then refuses to read 1."""

    register_roles = {"read": READ, "write": WRITE}

    def init(self) -> Any:
        return None

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        if f == "write":
            return float(value)
        return state if repr(value) == repr(state) else INCONSISTENT


@pytest.mark.parametrize(
    ("write_role", "message"), [(WRITE, "'read' as READ"), (CAS, "'write' as CAS, but its value 1")]
)
def test_a_false_declaration_names_its_operation(write_role: int, message: str) -> None:
    model = Floats()
    model.register_roles = {"read": READ, "write": write_role}
    with pytest.raises(declared.FalseDeclaration, match=message):
        check(
            History(
                [
                    Op(0, 0, "invoke", 0, "write", 1),
                    Op(1, 1, "ok", 0, "write", 1),
                    Op(2, 2, "invoke", 0, "read", None),
                    Op(3, 3, "ok", 0, "read", 1),
                ]
            ),
            model,
        )


def test_the_replayed_order_is_a_linearization(monkeypatch: pytest.MonkeyPatch) -> None:
    rng, zone_order, orders = random_for("zone order"), declared.zone_order, []

    def recording(entries: Any, *others: Any) -> list[int]:
        order = zone_order(entries, *others)
        orders.append((entries, order))
        return order

    monkeypatch.setattr(declared, "zone_order", recording)
    for _ in range(amount(600, 10_000)):
        decide_by_key({0: random_entries(rng)}, Declared(), Budget())
    assert len(orders) > 100
    for entries, order in orders:
        assert len({*order}) == len(order)
        assert {i for i, e in enumerate(entries) if e.ret != OPEN} <= {*order}
        state, latest_call = None, 0
        for e in (entries[i] for i in order):
            state = Plain().step(state, e.f, e.value, e.known)
            latest_call = max(latest_call, e.call)
            assert state is not INCONSISTENT, entries
            assert e.ret >= latest_call, entries


def test_the_error_names_the_step_that_contradicts_the_declaration(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    history = sequential(("write", 5), ("write", 3), ("read", 5))
    path.write_bytes(b"".join(encode(op) + b"\n" for op in history))
    with pytest.raises(UsageError) as error:
        check_file(path, HistoryFileOptions(model=f"{__name__}:DeclaredHighest"))
    assert (
        "declares 'write' as WRITE, so step(5, 'write', 3, True) must return 3, but it returned 5"
        in str(error.value)
    )


@pytest.mark.parametrize("roles", [{"read": "read"}, {"read": [READ]}, ["read"]])
def test_a_malformed_declaration_is_rejected(roles: Any) -> None:
    model = Declared()
    model.register_roles = roles
    with pytest.raises(ValueError, match="must map operation names to READ, WRITE or CAS"):
        check(sequential(("read", None)), model)


@pytest.mark.parametrize(("write", "id"), [("write", "stale-read"), ("store", "not-linearizable")])
def test_a_violation_has_a_minimal_counterexample(write: str, id: str) -> None:
    operations = [op for v in range(50) for op in ((write, v), ("read", v))]
    verdict = check(sequential(*operations, ("read", 48), ("read", 49)), Declared())
    (witness,) = witnesses(verdict.evidence)
    assert witness.diagnosis is not None
    assert (verdict.valid, len(witness.operations), witness.diagnosis.id) == (False, 3, id)


def test_a_violation_that_the_budget_cannot_confirm_is_unknown() -> None:
    history = concurrent_writes(20, read=99)
    assert check(history, Declared()).valid is False
    verdict = check(history, Declared(), budget=Budget(configurations=10))
    assert verdict.valid == UNKNOWN
    assert verdict.reasons == (Reason.BUDGET,)
    assert declared.UNCONFIRMED_REASON in verdict.why


def test_an_exhausted_search_suggests_the_declaration_only_for_a_register() -> None:
    history, budget = concurrent_writes(80, read=1), Budget(configurations=10)
    assert '`register_roles = {"read": READ, "write": WRITE}`' in (
        check(history, Plain(), budget=budget).why
    )
    assert check(history, Declared(), budget=budget).valid is True
    verdict = check(history, Highest(), budget=budget)
    assert verdict.valid == UNKNOWN
    assert verdict.reasons == (Reason.BUDGET,)
    assert "register_roles" not in verdict.why
    partial = Declared()
    partial.register_roles = {"read": READ}
    assert "has no role for 'write'" in check(history, partial, budget=budget).why
