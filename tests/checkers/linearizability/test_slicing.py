"""Backward slicing keeps only the multi-key commands on which an incorrect reply depends."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.checkers.linearizability.checker import check
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.slicing import backward_slice
from harness.checkers.witness import witnesses
from harness.history import History, Op
from harness.history.columns import freeze
from harness.models.base import INCONSISTENT
from harness.redis.resp import to_resp2
from targets.engine.models.sequential import CommandModel, _decode_reply
from targets.engine.protocol import Context
from targets.engine.python import PythonEngine

SCRIPT = "return redis.call('SET', KEYS[1], redis.call('STRLEN', ARGV[1]))"
keys = st.sampled_from("abcde")
commands = st.one_of(
    st.tuples(st.just("read"), st.tuples(st.just("MGET"), keys, keys)),
    st.tuples(st.just("write"), st.tuples(st.just("APPEND"), keys, keys)),
    st.tuples(st.just("write"), st.tuples(st.sampled_from(["RENAME", "COPY", "DEL"]), keys, keys)),
    st.tuples(st.just("script"), st.tuples(*map(st.just, ("EVAL", SCRIPT, "1")), keys, keys)),
)


def executed(model: CommandModel, requests) -> list[Entry]:
    """Execute the commands, and return them as operations with correct replies.

    Each operation overlaps the next.
    """
    engine, entries = PythonEngine(), []
    for i, (f, arguments) in enumerate(requests):
        outcome = engine.execute(tuple(map(str.encode, arguments)), Context(0, random.Random(0)))
        reply = freeze(model.reply_of(arguments, _decode_reply(to_resp2(outcome.reply))))
        entries.append(Entry(f, (arguments, reply), True, 2 * i, 2 * i + 3))
    return entries


@pytest.mark.slow
@given(st.lists(commands, min_size=1, max_size=25))
def test_a_slice_of_a_right_history_is_right(sent) -> None:
    model = CommandModel()
    model.by_arguments = (SCRIPT,)
    entries = executed(model, sent)
    some = backward_slice(entries[-1], entries, model, lambda e: not model.reads(e.f, e.value))
    assert entries[-1] in some
    state = model.init()
    for e in some:
        state = model.step(state, e.f, e.value, True)
        assert state is not INCONSISTENT


def test_there_is_no_slice_if_a_script_may_use_any_key() -> None:
    model = CommandModel()
    entries = executed(model, [("script", ("EVAL", SCRIPT, "1", "a", "b")), ("read", ("GET", "c"))])
    assert backward_slice(entries[-1], entries, model, lambda e: True) is None


def test_a_witness_omits_commands_on_unrelated_keys() -> None:
    sent = [("write", ["SET", "a", "1"], "OK"), ("write", ["RENAME", "a", "b"], "OK")]
    for n in range(1, 100):
        sent += [("write", ["INCR", f"k{n % 7}"], (n + 6) // 7)]
    sent += [("write", ["APPEND", "a", "x"], 1), ("read", ["GET", "b"], None)]
    ops = []
    for f, arguments, reply in sent:
        ops.append(Op(len(ops), len(ops), "invoke", 0, f, [arguments, None]))
        ops.append(Op(len(ops), len(ops), "ok", 0, f, [arguments, reply]))
    (witness,) = witnesses(check(History(ops), CommandModel()).evidence)
    assert list(witness.operations) == [0, 2, len(ops) - 2]
    assert witness.orders[0].next[0]["why"] == "the operation is impossible in the state b: 1"


def test_every_kind_of_operation_reports_a_key_as_the_same_bytes() -> None:
    model = CommandModel()
    model.by_arguments = (SCRIPT,)
    operations = [
        ("expire", ("é", 5)),
        ("write", (("SET", "é", "1"), None)),
        ("script", (("EVAL", SCRIPT, "1", "é", "é"), None)),
        ("watched", (("WATCH", "é", ("GET", "é"), ("DEL", "é")), None)),
    ]
    assert {key for each in operations for key in model.touched(*each)} == {"é".encode()}
    assert not model.touched("write", (("WATCH", "a"), "OK"))
