"""Linearizability counterexamples are minimal, are violations themselves, and are explained."""

import pytest
from msgspec.structs import replace

from harness.checkers.linearizability import shrink
from harness.checkers.linearizability.checker import (
    OPEN,
    Budget,
    Entry,
    check,
    decide_by_key,
    decide_entries,
)
from harness.checkers.linearizability.diagnosis import Diagnoser
from harness.checkers.linearizability.key_entries import ColumnEntries, KeyEntries
from harness.checkers.linearizability.key_history import KeyHistory
from harness.checkers.linearizability.prefixes import longest_prefixes, with_recorded_completion
from harness.checkers.linearizability.shrink import Core, shrink_to_core, with_initial_state
from harness.checkers.verdict import Verdict
from harness.formats import FORMATS
from harness.history import History, Op, Pair
from harness.history.schema.reasons import Reason
from harness.models.base import INCONSISTENT, REMOVED, Model, Projectable
from harness.models.counter import Counter
from harness.models.fields import Hash
from harness.models.list_append import ListAppend
from harness.models.register import CasRegister, Register
from harness.models.set import Set
from harness.models.text import Text
from harness.models.transactions import Transactions
from harness.registry import load
from tests.conftest import NO_PUBLIC_HISTORIES, SHARED_HISTORIES
from tests.support.brute_force import is_linearizable_by_brute_force as brute_force
from tests.support.brute_force import random_history
from tests.support.exploration import amount, random_for
from tests.support.model_cases import MODEL_CASES
from tests.support.verdicts import violation_ids


def with_pairs(entries: list[Entry]) -> list[Entry]:
    """Return the operations with an invocation and a completion each, as if read from a history."""
    paired = []
    for i, e in enumerate(entries):
        value = list(e.value) if isinstance(e.value, tuple) else e.value
        done = None if e.ret == OPEN else Op(i, e.ret, "ok", i, e.f, value, node="n1")
        paired.append(replace(e, pair=Pair(Op(i, e.call, "invoke", i, e.f, value), done)))
    return paired


@pytest.mark.slow
@pytest.mark.parametrize("name", MODEL_CASES)
def test_a_witness_is_a_violation_and_none_of_its_reads_can_be_removed(name: str) -> None:
    model, random_request, random_reply = MODEL_CASES[name]
    rng = random_for(f"witness {name}")
    found = 0
    while found < amount(12, 150):
        entries = sorted(
            with_pairs(random_history(model, random_request, random_reply, rng, 8)),
            key=lambda e: e.call,
        )
        outcome = decide_entries(entries, model, Budget())
        if outcome.valid is not False:
            continue
        found += 1
        # Minimality is guaranteed only within the work limit, which open appends can exhaust.
        core = shrink_to_core(entries, model, outcome, work=10**9).entries
        assert not brute_force(core, model), core
        for e in core:
            if e.f == "read":
                assert brute_force([x for x in core if x is not e], model), (e, core)
            elif e.ret != OPEN and not getattr(model, "cumulative", False):
                relaxed = [replace(x, ret=OPEN) if x is e else x for x in core]
                assert brute_force(relaxed, model), (e, core)


def test_the_witness_of_a_counter_has_every_acknowledged_addition() -> None:
    answers = [1, 2, 4]
    entries = [Entry("add", (1, n), True, 2 * i, 2 * i + 1) for i, n in enumerate(answers)]
    outcome = decide_entries(entries, Counter(), Budget())
    assert [e.value[1] for e in shrink_to_core(entries, Counter(), outcome).entries] == answers


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", [n for n, (m, *_) in MODEL_CASES.items() if isinstance(m, Projectable)]
)
def test_dropping_a_value_never_creates_a_violation(name: str) -> None:
    model, random_request, random_reply = MODEL_CASES[name]
    rng = random_for(f"projection {name}")
    checked = 0
    while checked < amount(70):
        entries = random_history(model, random_request, random_reply, rng, 7)
        if not brute_force(entries, model):
            continue
        forgotten = [replace(e, value=model.forget(e.f, e.value, e.known)) for e in entries]
        assert brute_force(forgotten, model)
        for value in {v for e in forgotten for v in model.mentions(e.f, e.value, e.known)}:
            projected = [
                replace(e, value=left)
                for e in forgotten
                if (left := model.without(e.f, e.value, e.known, frozenset({value}))) is not REMOVED
            ]
            if any(str(e.value) == "BOUND" for e in projected):
                continue
            assert brute_force(projected, model), (value, forgotten)
        checked += 1


def operation_events(
    process: int, f: str, value, call: int, ret: int | None, node: str = "n1", read_argument=None
) -> list[Op]:
    """Return the invocation of an operation on key "k" and, if `ret` is set, its completion."""
    ops = [Op(0, call, "invoke", process, f, ["k", read_argument if f == "read" else value])]
    if ret is not None:
        ops.append(Op(0, ret, "ok", process, f, ["k", value], node=node))
    return ops


def history(*operations: list[Op]) -> History:
    ops = sorted((op for ops in operations for op in ops), key=lambda op: op.time)
    return History(replace_index(op, i) for i, op in enumerate(ops))


def replace_index(op: Op, index: int) -> Op:
    op.index = index
    return op


SECOND = 1_000_000_000


def test_a_read_value_that_is_missing_is_explained_in_a_sentence() -> None:
    noise = [
        operation_events(p, "read", 1, i * 1000, i * 1000 + 500) for p, i in enumerate(range(1, 40))
    ]
    verdict = check(
        history(
            operation_events(100, "write", 1, 0, 900),
            *noise,
            operation_events(101, "write", 2, SECOND, None),
            operation_events(102, "read", 2, 2 * SECOND, 2 * SECOND + 10, "n1"),
            operation_events(103, "read", 1, 3 * SECOND, 3 * SECOND + 10, "n2"),
        ),
        Register(),
        independent=True,
        of_reads=True,
    )
    assert verdict.valid is False
    assert verdict.why == (
        "key k: client 103 read 1 at n2 at 3.000 s, after client 102 read 2 at n1 by "
        "2.000 s: a value that was read is missing"
    )
    witness = verdict.evidence["witnesses"][0]
    assert len(witness["operations"]) == 5
    assert witness["minimal"] is True
    assert [o["process"] for o in witness["operations"] if o["stuck"]] == [103]


def test_the_witness_of_a_lost_append_has_two_operations() -> None:
    reads = [
        operation_events(p, "read", list(range(p)), p * 100 + 60, p * 100 + 90)
        for p in range(1, 30)
    ]
    appends = [
        operation_events(100 + p, "append", [p, p + 1], p * 100, p * 100 + 50) for p in range(30)
    ]
    verdict = check(
        history(
            *reads,
            *appends,
            operation_events(300, "read", [0, 1, 2], 9000, 9010, "n2"),
        ),
        ListAppend(),
        independent=True,
    )
    assert verdict.valid is False
    assert len(verdict.evidence["witnesses"][0]["operations"]) == 2
    assert ", without 29, although client 129 appended 29" in verdict.why
    assert verdict.why.endswith("an acknowledged write is lost")


def test_a_value_that_was_never_written_is_named() -> None:
    verdict = check(history(operation_events(0, "read", 9, 0, 10)), Register(), independent=True)
    assert verdict.valid is False
    assert violation_ids(verdict) == {"value-never-written"}
    assert verdict.why == "key k: client 0 read 9 at n1 at event 0, a value that was never written"


def test_a_failed_compare_and_set_is_explained() -> None:
    verdict = check(
        history(
            operation_events(0, "write", 1, 0, 10),
            operation_events(1, "cas", [5, 6, 4], 20, 30),
        ),
        CasRegister(),
        independent=True,
    )
    assert verdict.valid is False
    assert "client 1 compared with 5 and saw 4 at n1" in verdict.why


def cas(old, new, seen, call, ret) -> Entry:
    return Entry("cas", (old, new, seen), True, call, ret)


def test_a_witness_includes_the_writer_of_the_value() -> None:
    """Without the writer of the value 2, the last two compare-and-sets look like thin-air reads."""
    entries = with_pairs(
        [
            Entry("write", 1, True, 0, 1),
            cas(1, 2, 1, 2, 3),
            cas(2, 3, 2, 4, 5),
            cas(2, 4, 2, 6, 7),
        ]
    )
    outcome = decide_entries(entries, CasRegister(), Budget())
    core = shrink_to_core(entries, CasRegister(), outcome).entries
    assert {e.value for e in core if e.f == "cas"} == {(1, 2, 1), (2, 3, 2), (2, 4, 2)}


@pytest.mark.slow
@pytest.mark.parametrize("name", MODEL_CASES)
def test_operations_that_a_witness_omits_do_not_explain_it(name: str) -> None:
    """A counterexample stays a violation if the omitted updates are added as indeterminate."""
    model, random_request, random_reply = MODEL_CASES[name]
    rng = random_for(f"context {name}")
    found = 0
    while found < amount(12, 200):
        history = with_pairs(random_history(model, random_request, random_reply, rng, 8))
        entries = [
            replace(e, value=(*e.value[:2], rng.choice([e.value[0], e.value[2]])))
            if e.f == "cas" and e.known
            else e
            for e in sorted(history, key=lambda e: e.call)
        ]
        outcome = decide_entries(entries, model, Budget())
        if outcome.valid is not False:
            continue
        found += 1
        core = shrink_to_core(entries, model, outcome).entries
        inside = {id(e.pair) for e in core}
        context = [
            replace(e, ret=OPEN) for e in entries if e.f != "read" and id(e.pair) not in inside
        ]
        assert not brute_force(core + context, model), (core, context)


@pytest.mark.parametrize(("wrong", "correct"), ["ab", "ba"])
def test_a_read_of_an_unreachable_state_is_not_blamed_on_a_correct_field(wrong, correct) -> None:
    entries = with_pairs(
        [
            Entry("read", (("a", 1), ("b", 1)), True, 0, 1),
            Entry("set", (wrong, 1, False), True, 0, 1),
            Entry("set", (correct, 1, True), True, 0, 1),
        ]
    )
    core = shrink_to_core(entries, Hash(), decide_entries(entries, Hash(), Budget()))
    assert [(e.f, e.value) for e in core.entries] == [("set", (wrong, 1, False))]


def test_shrinking_a_large_violation_is_bounded() -> None:
    appends = [Entry("append", (i, None), True, 2 * i, 2 * i + 1) for i in range(400)]
    reads = [Entry("read", tuple(range(300)), True, 1000 + i, 2000 + i) for i in range(5)]
    entries = with_pairs([*appends, *reads])
    outcome = decide_entries(entries, ListAppend(), Budget())
    assert outcome.valid is False
    witness = shrink_to_core(entries, ListAppend(), outcome)
    assert len(witness.entries) <= 3


def test_registers_whose_values_are_lists_are_explained_as_registers() -> None:
    ops = [
        operation_events(0, "write", [1], 0, 10),
        operation_events(1, "write", [], 20, 30),
        operation_events(2, "read", [1], 40, 50),
    ]
    verdict = check(history(*ops), Register(), independent=True)
    assert verdict.valid is False
    assert ", without " not in verdict.why


def test_the_witness_of_a_long_history_is_a_short_window_if_that_suffices() -> None:
    entries = []
    for i in range(3000):
        entries.append(Entry("write", i % 5, True, 4 * i, 4 * i + 1))
        entries.append(Entry("read", i % 5, True, 4 * i + 2, 4 * i + 3))
    entries[-101] = replace(entries[-101], value=0)
    entries = with_pairs(entries)
    outcome = decide_entries(entries, Register(), Budget())
    core = shrink_to_core(entries, Register(), outcome, work=40_000)
    assert core.minimal
    assert core.initial is not None
    assert [(e.f, e.value) for e in core.entries] == [("write", 4), ("read", 0)]
    for state in core.initial:
        assert not brute_force(core.entries, with_initial_state(Register(), state))


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["register", "cas-register", "mutex", "lock", "cas-register-that-keeps-to-itself"]
)
def test_a_linearizable_history_has_no_refuted_window(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A slice of a history is a counterexample only if it fails from every initial state."""
    monkeypatch.setattr(shrink, "WINDOW_SIZES", (2, 4, 6))
    model, random_request, random_reply = MODEL_CASES[name]
    rng = random_for(f"window {name}")
    checked = refuted = 0
    while checked < 400:
        entries = sorted(
            random_history(model, random_request, random_reply, rng, 9), key=lambda e: e.call
        )
        ends = [e.ret for e in entries if e.ret != OPEN]
        if not ends:
            continue
        shrinker = shrink._Shrinker(entries, model, 100_000)
        found = shrinker._find_window(KeyEntries(entries), len(entries), max(ends))
        if brute_force(entries, model):
            assert not found, (entries, shrinker.core)
            checked += 1
        refuted += found
    assert refuted > 20


@pytest.mark.slow
@pytest.mark.skipif(not SHARED_HISTORIES.exists(), reason=NO_PUBLIC_HISTORIES)
def test_porcupines_c50_bad_history_gets_minimal_witnesses() -> None:
    path = SHARED_HISTORIES / "porcupine/test_data/kv/c50-bad.txt"
    recorded, _ = FORMATS["kv"].read(path, False, True)
    verdict = check(recorded, Text(), independent=True, witnesses=10)
    assert verdict.evidence["invalid_keys"] == len(verdict.evidence["witnesses"]) == 10
    for witness in verdict.evidence["witnesses"]:
        assert witness["minimal"], witness
        assert len(witness["operations"]) < 20
        assert witness["prefixes"]


def longest_prefix_length(entries: list[Entry], model: Model, state: object) -> int:
    """Return how many completed operations a linearizable prefix can have, by trying all orders."""
    most = 0
    for e in entries:
        left = [other for other in entries if other is not e]
        if all(other.ret >= e.call for other in left):
            after = model.step(state, e.f, e.value, e.known)
            if after is not INCONSISTENT:
                most = max(most, (e.ret != OPEN) + longest_prefix_length(left, model, after))
    return most


@pytest.mark.slow
@pytest.mark.parametrize("name", MODEL_CASES)
def test_the_longest_prefixes_are_legal_and_can_not_be_extended(name: str) -> None:
    model, random_request, random_reply = MODEL_CASES[name]
    rng = random_for(f"prefix {name}")
    found = 0
    while found < amount(8, 100):
        entries = with_pairs(
            sorted(
                random_history(model, random_request, random_reply, rng, 8), key=lambda e: e.call
            )
        )
        outcome = decide_entries(entries, model, Budget())
        if outcome.valid is not False:
            continue
        found += 1
        core = shrink_to_core(entries, model, outcome)
        recorded = [with_recorded_completion(e) for e in core.entries]
        most = (
            longest_prefix_length(recorded, model, model.init()) if core.initial is None else None
        )
        for prefix in longest_prefixes(core, model):
            assert most in (None, sum(e.ret != OPEN for e in prefix.order))
            assert prefix.rejected
            state = model.init()
            for e in prefix.order:
                state = model.step(state, e.f, e.value, e.known)
                assert state is not INCONSISTENT
            for e, why in prefix.rejected:
                assert model.step(state, e.f, e.value, e.known) is INCONSISTENT
                assert why


def test_a_prefix_explains_why_it_cannot_be_extended() -> None:
    verdict = check(
        history(
            operation_events(0, "write", 1, 0, 10),
            operation_events(1, "write", 2, 20, 30),
            operation_events(2, "read", 1, 40, 50),
        ),
        Register(),
        independent=True,
    )
    (prefix,) = verdict.evidence["witnesses"][0]["prefixes"]
    assert prefix["words"] == (
        "client 0 wrote 1, client 1 wrote 2; cannot be extended by client 2 read 1 "
        "(expected 2, got 1)"
    )


def check_sequential(model: Model, *operations: tuple) -> Verdict:
    """Return the verdict on consecutive (f, value) operations of one client."""
    events = []
    for f, value in operations:
        at = 2 * len(events)
        events += [Op(at, at, "invoke", 0, f, value), Op(at + 1, at + 1, "ok", 0, f, value)]
    recorded = History(events)
    for index, op in enumerate(recorded):
        op.index = op.time = index
    return check(recorded, model)


def test_a_window_of_transactions_is_a_witness() -> None:
    """Some transactions do not reveal the complete state that must precede them."""
    writes = [("txn", [["w", 0, i], ["w", 1, i], ["w", 2, i]]) for i in range(40)]
    read = "read", [["r", 0, 38], ["r", 1, 38], ["r", 2, 38]]
    last = "txn", [["w", 0, 1], ["r", 1, 7]]
    verdict = check_sequential(Transactions(registers=range(3)), *writes, read, last)
    assert verdict.valid is False
    assert verdict.evidence["witnesses"]


def test_elements_may_be_lists() -> None:
    verdict = check_sequential(
        ListAppend(), ("append", [[1, 2], None]), ("append", [[3, 4], None]), ("read", [[3, 4]])
    )
    assert verdict.valid is False
    assert "without [1, 2], although" in verdict.why


def test_nil_in_a_read_of_a_set_has_a_counterexample() -> None:
    verdict = check_sequential(
        Set(), ("add", [1, True]), ("contains", [1, True]), ("read", [None, 1])
    )
    assert verdict.valid is False
    assert verdict.evidence["witnesses"]


def test_a_window_of_a_set_does_not_begin_empty() -> None:
    verdict = check_sequential(
        Set(),
        ("add", 1),
        ("contains", [1, True]),
        ("add", 2),
        ("remove", 2),
        ("add", 2),
        *[("read", [1, 2])] * 40,
        ("read", [1]),
    )
    assert verdict.valid is False
    (witness,) = verdict.evidence["witnesses"]
    assert len(witness["operations"]) > 1
    assert witness["whatever_came_before"] is False


def test_the_witness_of_a_counter_keeps_updates_that_may_explain_it() -> None:
    entries = with_pairs(
        [
            Entry("read", -2, True, 0, 3),
            Entry("add", -2, False, 1, OPEN),
            Entry("add", (-2, -2), True, 4, 5),
        ]
    )
    (outcome,) = decide_by_key({1: entries}, Counter(), Budget()).values()
    assert outcome.valid is False
    core = shrink_to_core(entries, Counter(), outcome)
    assert core.minimal
    left_out = [
        replace(e, ret=OPEN)
        for e in entries
        if e.f == "add" and all(e.pair is not x.pair for x in core.entries)
    ]
    assert not brute_force([*core.entries, *left_out], Counter())


class ModelWithOtherValueShapes:
    """A user's model with the built-in operation names, but differently shaped values."""

    recurs = True

    def init(self) -> int:
        return 0

    def step(self, state: int, f: str, value: object, known: bool) -> object:
        return INCONSISTENT if f == "read" else state + 1


@pytest.mark.parametrize(("f", "value"), [("append", [5]), ("add", []), ("cas", 5), ("cas", [1])])
def test_values_of_other_shapes_have_a_witness(f: str, value: object) -> None:
    verdict = check_sequential(ModelWithOtherValueShapes(), (f, value), ("read", 9))
    assert verdict.valid is False
    assert "extracting a counterexample failed" not in verdict.why
    assert f in "".join(verdict.evidence["witnesses"][0]["words"]) or verdict.why


class MinimalRegister:
    """The register of docs/reference/checking.md, which has only the required members."""

    recurs = True
    steps = 0

    def init(self) -> None:
        return None

    def step(self, state: object, f: str, value: object, known: bool) -> object:
        self.steps += 1
        return value if f == "write" else state if value == state else INCONSISTENT


def test_a_model_without_optional_members_has_a_witness_in_few_steps() -> None:
    model = MinimalRegister()
    writes = [("write", i) for i in range(2000)]
    verdict = check_sequential(model, *writes, ("read", 7))
    assert verdict.valid is False
    assert len(verdict.evidence["witnesses"][0]["words"]) < 100
    # naive shrinking calls the model hundreds of times per operation
    assert model.steps < 40 * len(writes)


def test_a_verdict_survives_a_failure_to_extract_a_witness(monkeypatch, caplog) -> None:
    def raise_error(*_: object, **__: object) -> None:
        raise TypeError("a broken model")

    monkeypatch.setattr(shrink, "shrink_to_core", raise_error)
    caplog.set_level("DEBUG")
    verdict = check_sequential(Register(), ("write", 1), ("read", 2))
    assert verdict.valid is False
    assert verdict.reasons == (Reason.NO_COUNTEREXAMPLE,)
    assert verdict.why == "not linearizable; no counterexample could be extracted"
    assert "TypeError: a broken model" in caplog.text


def explain_core(core: list[Entry], model: Model) -> str:
    """Return the explanation of a counterexample that consists of the whole history."""
    key_history = KeyHistory(core, {e.call: e.pair for e in core}, model)
    return Diagnoser(Core(core, None, minimal=False), None, key_history).diagnose(core[-1])[1]


def test_reads_of_different_keys_are_not_explained_as_a_lost_value() -> None:
    """The commands belong to one object, but read different keys."""
    model = load("harness.models", "redis")()
    entries = with_pairs(
        [
            Entry("write", (("MSET", "a", "1", "b", "2"), "OK"), True, 0, 1),
            Entry("read", (("GET", "a"), "1"), True, 2, 3),
            Entry("read", (("GET", "b"), "3"), True, 4, 5),
        ]
    )
    explanation = explain_core(entries, model)
    assert "GET b" in explanation
    assert "GET a" not in explanation


def test_a_value_that_may_have_been_written_again_is_not_called_lost() -> None:
    entries = with_pairs(
        [
            Entry("write", 4, True, 0, 1),
            Entry("write", 3, True, 2, 3),
            Entry("read", 3, True, 4, 5),
            Entry("write", 4, False, 6, OPEN),
            Entry("read", 4, True, 7, 8),
        ]
    )
    for core, lost in ((entries, False), ([*entries[:3], entries[4]], True)):
        explanation = explain_core(core, Register())
        assert ("a value that was read is missing" in explanation) is lost


@pytest.mark.parametrize("count", [200, 2000, 3000])
def test_a_stale_read_at_the_end_has_a_witness_of_two_operations(count: int) -> None:
    """If shrinking gives up before the read, the counterexample keeps a tenth of all operations."""
    entries = []
    for i in range(count):
        entries.append(Entry("write", i % 5, True, 4 * i, 4 * i + 1))
        entries.append(Entry("read", i % 5, True, 4 * i + 2, 4 * i + 3))
    entries[-1] = replace(entries[-1], value=0)
    outcome = decide_by_key({"k": entries}, Register(), Budget())["k"]
    core = shrink_to_core(entries, Register(), outcome)
    assert (len(core.entries), core.minimal) == (2, True)


def test_the_result_of_an_operation_without_a_return_time_is_checked() -> None:
    added, read = Entry("add", (2, False), True, 0, OPEN), Entry("read", (2,), True, 1, 2)
    assert decide_by_key({"k": [added, read]}, Set(), Budget())["k"].valid is False


def test_later_values_cost_a_diagnosis_no_further_pass_over_the_history(monkeypatch) -> None:
    passes, scan = [], ColumnEntries.involving

    def counted(*arguments, **options):
        passes[-1] += 1
        return scan(*arguments, **options)

    monkeypatch.setattr(ColumnEntries, "involving", counted)
    for values in (1, 15):
        passes.append(0)
        later = [(f, 3 + i) for i in range(values) for f in ("write", "read")]
        verdict = check_sequential(Register(), ("write", 1), ("write", 2), ("read", 1), *later)
        assert verdict.valid is False
    assert 0 < passes[0] == passes[1]
