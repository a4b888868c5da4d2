"""Tests commands generated from COMMAND DOCS, and the model that runs them on the engine."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest

from harness.checkers.linearizability.checker import check
from harness.errors import UsageError
from harness.history import History, Op
from harness.history.columns import freeze
from harness.models.base import INCONSISTENT
from harness.pipeline import execute as execute_run
from harness.redis.resp import to_resp2
from harness.redis.workloads.command_arguments import KEYS_PER_KIND
from harness.redis.workloads.command_docs import CommandDoc, read_docs
from harness.redis.workloads.command_generator import LONG_TIMES, CommandGenerator
from harness.results import plan_run
from harness.spec import Spec
from targets.engine.commands import COMMANDS as TABLE
from targets.engine.models.base import AnyOf
from targets.engine.models.sequential import TIME_MS, CommandModel, reply_of
from targets.engine.state import State
from targets.engine.version import Version
from targets.memorydb_py.node.commands import command as command_table
from tests.support.engine import execute
from tests.support.exploration import seeds

NAMES = [f"k{i}" for i in range(sum(KEYS_PER_KIND.values()))]


def text(reply: Any) -> Any:
    """Return a reply as a client that decodes responses receives it."""
    if isinstance(reply, bytes):
        return reply.decode()
    return [text(each) for each in reply] if isinstance(reply, list) else reply


def documented() -> list[CommandDoc]:
    names = [name for name in TABLE if b"|" not in name]
    docs = text(to_resp2(command_table.documentation(TABLE, names)))
    info = text(to_resp2(command_table.information(TABLE, names)))
    return read_docs(docs, info)


COMMANDS = documented()


def test_every_command_on_keys_is_read_from_the_documentation() -> None:
    read = {"|".join(each.words) for each in COMMANDS}
    missing = {
        name.decode()
        for name, known in TABLE.items()
        if (known.write or "readonly" in known.flags)
        and (known.keys[0] or known.movable)
        and not known.noscript
        and name.decode() not in read
    }
    assert missing == set()
    assert {"BLPOP", "BLMOVE", "BLMPOP", "BZPOPMIN"} <= read


def drawn(drawer: CommandGenerator, rng: random.Random, known: Any) -> list[Any]:
    reads = rng.random() < 0.4
    return drawer.draw(rng, known, NAMES, reads=reads, time_ms=TIME_MS, times=LONG_TIMES).words


@pytest.mark.parametrize("seed", seeds(1))
def test_the_model_agrees_with_the_engine(seed: int) -> None:
    """The model accepts the engine's reply to each command and no other."""
    model, rng = CommandModel(), random.Random(seed)
    state, current = State(sharded=True), model.init()
    drawer, errors = CommandGenerator(model, COMMANDS), 0
    for _ in range(1500):
        words = freeze(drawn(drawer, rng, current))
        command = tuple(map(model.bytes_of, words))
        reply = reply_of(words, to_resp2(execute(state, command, TIME_MS, rng).reply))
        errors += "('error'," in repr(reply)
        after = model.step(current, "write", (words, reply), True)
        assert after is not INCONSISTENT, (words, reply)
        assert model.step(current, "write", (words, ("other", reply)), True) is INCONSISTENT
        unknown = model.step(current, "write", (words, None), False)
        assert after in (unknown.states if isinstance(unknown, AnyOf) else (unknown,))
        current = after
    assert errors < 300


def test_a_random_choice_is_inferred_from_the_reply_or_later_reads() -> None:
    model = CommandModel()
    state = model.step(model.init(), "write", (("SADD", "s", "a", "b", "c"), 3), True)
    assert model.step(state, "write", (("SPOP", "s"), "d"), True) is INCONSISTENT
    assert model.step(state, "write", (("SPOP", "s", "2"), ("a", "a")), True) is INCONSISTENT
    assert model.step(state, "read", (("SRANDMEMBER", "s", "-4"), ("a",) * 4), True) == state
    popped = model.step(state, "write", (("SPOP", "s"), "a"), True)
    assert model.step(popped, "read", (("SMEMBERS", "s"), ("b", "c")), True) == popped
    unknown = model.step(state, "write", (("SPOP", "s", "2"), None), False)
    assert len(unknown.states) == 3
    only_b = model.step(unknown, "read", (("SISMEMBER", "s", "b"), 1), True)
    assert model.step(only_b, "read", (("SMEMBERS", "s"), ("b",)), True) == only_b
    assert model.step(only_b, "read", (("SMEMBERS", "s"), ("a",)), True) is INCONSISTENT


def test_a_transaction_must_not_happen_if_its_key_was_touched() -> None:
    model = CommandModel()
    state = model.step(model.init(), "write", (("SET", "k", "a"), "OK"), True)
    expire, look, change = ("EXPIRE", "k", "100"), ("GET", "k"), ("APPEND", "k", "b")

    def after(first: Any, reply: Any) -> Any:
        return model.step(state, "watched", (("WATCH", "k", first, change), reply), True)

    assert after(expire, (1, (2,))) is INCONSISTENT
    assert after(expire, (1, None)) is not INCONSISTENT
    assert after(look, ("a", None)) == state  # an abort is allowed: another client may write k
    assert after(look, ("b", (2,))) is INCONSISTENT
    done = after(look, ("a", (2,)))
    assert model.step(done, "read", (look, "ab"), True) == done


def test_arguments_and_replies_of_any_bytes_fit_a_history_line() -> None:
    model = CommandModel()
    for word in (["\x00\xff\r\n", 100_000], ["\x80"], "é"):
        stored = model.bytes_of(word)
        state = model.step(model.init(), "write", (("SET", "k", freeze(word)), "OK"), True)
        seen = reply_of(("GET", "k"), stored.decode("latin-1"))
        assert len(seen) < 100
        assert model.step(state, "read", (("GET", "k"), seen), True) == state
        cut = reply_of(("GET", "k"), stored[:-1].decode("latin-1"))
        assert model.step(state, "read", (("GET", "k"), cut), True) is INCONSISTENT
        # An earlier release recorded long strings in full.
        whole = stored.decode("latin-1")
        assert model.step(state, "read", (("GET", "k"), whole), True) == state


def test_a_script_may_use_keys_that_it_does_not_name() -> None:
    model = CommandModel()
    state = model.step(model.init(), "write", (("SET", "a", "1"), "OK"), True)
    copy = "redis.call('SET', KEYS[1], redis.call('GET', ARGV[1])) return 1"
    after = model.step(state, "script", (("EVAL", copy, "1", "b", "a"), 1), True)
    assert model.step(after, "read", (("MGET", "a", "b"), ("1", "1")), True) == after


def history(*steps: tuple[int, str, list[str], Any]) -> History:
    """Return a history of sequential operations."""
    ops: list[Op] = []
    for process, f, words, reply in steps:
        for type, seen in (("invoke", None), ("ok", reply)):
            value = [0, [words, seen]]
            ops.append(Op(index=len(ops), time=len(ops) * 1000, type=type, process=process, f=f,
                          value=value))  # fmt: skip
    return History(ops)


def test_before_7_0_a_score_may_be_minus_zero() -> None:
    for version, seen, right in (((6, 2), "-0", True), ((6, 2), "0", True), ((7, 0), "-0", False)):
        model = CommandModel(Version("redis", version))
        state = model.step(model.init(), "write", (("ZADD", "z", "-0", "a"), 1), True)
        words = ("ZRANGE", "z", "0", "-1", "WITHSCORES")
        after = model.step(state, "read", (words, ("a", seen)), True)
        assert (after is not INCONSISTENT) is right


def test_replies_that_differ_between_patch_releases_are_left_out() -> None:
    """For a field without a TTL, Valkey 9.0.0 replies 2 and 9.0.3 replies 0."""
    words = ("HPEXPIREAT", "h", "1", "XX", "FIELDS", "1", "f")
    old, new = (CommandModel(Version("valkey", number)) for number in ((9, 0), (9, 1)))
    assert not old.understands(words, {"h"})
    assert old.understands(words[:3] + words[4:], {"h"})
    assert new.understands(words, {"h"})


@pytest.mark.parametrize(("server", "code"), [("redis 6.2", "NOGROUP"), ("redis 7.0", "ERR")])
def test_redis_6_reports_a_missing_group_before_an_extra_argument(server: str, code: str) -> None:
    model = CommandModel.of(server)
    state = model.step(model.init(), "write", (("XADD", "k", "1-1", "f", "v"), "1-1"), True)
    assert model.answer(state, ("XGROUP", "SETID", "k", "g", "0", "x"), ()) == (("error", code),)


@pytest.mark.parametrize(
    ("server", "command", "may_fail"),
    [
        ("redis 6.2", "SORT k STORE l", True),
        ("redis 7.0", "SORT_RO k", True),
        ("redis 7.0", "SORT k ALPHA", False),
        ("redis 7.0", "SORT absent STORE k", False),
        ("redis 7.0", "LLEN k", False),
        ("redis 8.8", "SORT k", False),
        ("valkey 9.1", "SORT k", False),
        ("memorydb_py", "SORT k", False),
    ],
)
def test_a_numeric_sort_may_fail_on_a_stale_errno(
    server: str, command: str, may_fail: bool
) -> None:
    model = CommandModel.of(server)
    state = model.step(model.init(), "write", (("RPUSH", "k", "1.5"), 1), True)
    after = model.step(state, "write", (tuple(command.split()), (("error", "ERR"),)), True)
    assert after == (state if may_fail else INCONSISTENT)


def test_a_new_expiry_time_may_equal_the_latest_previous_one() -> None:
    """Confusing the new expiry time with the old one would reject a correct reply.

    Valkey 9.1.2 sent this reply in the `commands` workload without faults (seed 4, 2026-12-21).
    """
    model = CommandModel(slack_ms=20)
    state = model.init()
    for words, reply, *times in (
        (("PSETEX", "k", "100000", "a"), "OK", 5000, 5010),  # expires by 105,030 ms
        (("PSETEX", "k", "100000", "b"), "OK", 5030, 5050),
        (("PEXPIRETIME", "k"), 105_045, 5060, 5070),
    ):
        state = model.step(state, "write", (words, reply, *times), True)
        assert state is not INCONSISTENT, words


def test_replies_that_no_order_explains_are_invalid() -> None:
    fine = history(
        (0, "write", ["ZADD", "a", "1", "x"], 1),
        (1, "read", ["ZRANGE", "a", "0", "-1", "WITHSCORES"], ["x", "1"]),
        (0, "write", ["LPUSH", "a", "1"], [["error", "WRONGTYPE"]]),
        (1, "read", ["SMEMBERS", "b"], []),
    )
    assert check(fine, CommandModel(), independent=True).valid is True
    lost = history(
        (0, "write", ["INCRBY", "a", "2"], "2"),
        (1, "write", ["INCRBY", "a", "2"], 2),
    )
    assert check(lost, CommandModel(), independent=True).valid is False
    wrong = history(
        (0, "write", ["INCRBY", "a", "2"], 2),
        (1, "write", ["APPEND", "a", "0"], 2),
        (2, "read", ["GET", "a"], "2"),
    )
    verdict = check(wrong, CommandModel(), independent=True)
    assert verdict.valid is False
    assert "APPEND" in verdict.why


def test_a_server_that_does_not_name_its_commands_is_refused_in_one_line(tmp_path: Path) -> None:
    spec = Spec(target="redis-model", environment="simulated", workload="commands", seed=1)
    with pytest.raises(UsageError, match="requires the server to support COMMAND"):
        execute_run(spec, plan_run(tmp_path, spec.directory_name))


@pytest.mark.parametrize(
    ("words", "reply", "fits"),
    [
        (("ASC",), ("a", "b", "far"), True),
        (("ASC",), ("b", "a", "far"), True),
        (("ASC",), ("a", "far", "b"), False),
        (("COUNT", "1", "ASC"), ("b",), True),
        (("COUNT", "1", "ASC"), ("far",), False),
        (("COUNT", "2"), ("a", "a"), False),
        (("COUNT", "1"), ("none",), False),
        (("WITHDIST", "ASC"), (("b", "0.0000"), ("a", "0.0000"), ("far", "166.2742")), True),
    ],
)
def test_a_geo_search_lists_equidistant_members_in_any_order(
    words: tuple[str, ...], reply: Any, fits: bool
) -> None:
    model = CommandModel()
    at = ("13.361389", "38.115556")
    added = ("GEOADD", "k", *at, "a", *at, "b", "15.087269", "37.502669", "far")
    state = model.step(model.init(), "write", (added, 3), True)
    search = ("GEOSEARCH", "k", "FROMLONLAT", *at, "BYRADIUS", "200", "km", *words)
    assert (model.step(state, "read", (search, reply), True) is not INCONSISTENT) == fits


def test_a_group_may_be_given_entries() -> None:
    """Otherwise a correct reply would count as unexplained and be excluded from the check."""
    words = ("XREADGROUP", "GROUP", "g", "bob", "STREAMS", "k", ">")
    assert CommandModel().is_possible_reply_kind(words, (("k", (("1-1", ("a", "1")),)),))


def test_group_state_that_a_restart_loses_is_not_compared() -> None:
    """Only the entries that XREADGROUP delivers are logged, so other group state can be lost."""
    words = ("XINFO", "GROUPS", "k")

    def reply(consumers: int, pending: int, last: str, read: int | None) -> Any:
        group = ["name", "g", "consumers", consumers, "pending", pending]
        return reply_of(words, [[*group, "last-delivered-id", last, "entries-read", read]])

    assert reply(2, 1, "1-3", 101) == reply(1, 1, "1-3", None)
    assert reply(2, 1, "1-3", 101) != reply(2, 0, "1-3", 101)
    assert reply(2, 1, "1-3", 101) != reply(2, 1, "1-2", 101)
    made = ("XGROUP", "CREATECONSUMER", "k", "g", "bob")
    assert reply_of(made, 0) == reply_of(made, 1) != reply_of(made, [["error", "NOGROUP"]])


def test_a_bitfield_of_which_everything_may_fail_is_not_sent() -> None:
    """If all operations fail, servers pad the string without propagating it (Redis issue 15599)."""
    model = CommandModel()
    for overflow, followed in (("WRAP", True), ("SAT", True), ("FAIL", False), ("fail", False)):
        words = ("BITFIELD", "k", "OVERFLOW", overflow, "SET", "u8", "8", "300")
        assert model.may_support(words, ["k"]) is followed
