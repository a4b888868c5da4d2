"""Tests commands generated from COMMAND DOCS, and the checker's model of their replies.

The model executes the commands in the Python engine.
"""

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
from harness.plugins.fuzzers.commands.generator import LONG_TTLS, CommandGenerator
from harness.plugins.fuzzers.commands.values import KEYS_PER_KIND
from harness.plugins.fuzzers.generation.docs import CommandDoc, read_docs
from harness.redis.resp import to_resp2
from harness.redis.version import Version
from harness.results import plan_run
from harness.spec import Spec
from targets.engine.commands import COMMANDS as TABLE
from targets.engine.models.base import AnyOf
from targets.engine.models.sequential import TIME_MS, CommandModel, reply_of
from targets.engine.state import State
from targets.memorydb_py.node.commands import command as command_table
from tests.support.engine import execute
from tests.support.exploration import seeds

KEY_NAMES = [f"k{i}" for i in range(sum(KEYS_PER_KIND.values()))]


def decode_reply(reply: Any) -> Any:
    """Return a reply as a client that decodes responses receives it."""
    if isinstance(reply, bytes):
        return reply.decode()
    return [decode_reply(each) for each in reply] if isinstance(reply, list) else reply


def read_reference_command_docs() -> list[CommandDoc]:
    names = [name for name in TABLE if b"|" not in name]
    docs = decode_reply(to_resp2(command_table.command_docs_reply(TABLE, names)))
    info = decode_reply(to_resp2(command_table.command_info_reply(TABLE, names)))
    return read_docs(docs, info)


COMMANDS = read_reference_command_docs()


def test_command_docs_cover_every_command_that_accesses_keys() -> None:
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


def generate_command(generator: CommandGenerator, rng: random.Random, known: Any) -> list[Any]:
    reads = rng.random() < 0.4
    return generator.generate(
        rng, known, KEY_NAMES, reads=reads, time_ms=TIME_MS, times=LONG_TTLS
    ).words


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(1))
def test_the_model_agrees_with_the_engine(seed: int) -> None:
    """The model accepts the engine's reply to each command and no other."""
    model, rng = CommandModel(), random.Random(seed)
    state, current = State(sharded=True), model.init()
    generator, errors = CommandGenerator(model, COMMANDS, boundaries=True), 0
    for _ in range(1500):
        arguments = freeze(generate_command(generator, rng, current))
        command = tuple(map(model.bytes_of, arguments))
        reply = reply_of(arguments, to_resp2(execute(state, command, TIME_MS, rng).reply))
        errors += "('error'," in repr(reply)
        after = model.step(current, "write", (arguments, reply), True)
        assert after is not INCONSISTENT, (arguments, reply)
        assert model.step(current, "write", (arguments, ("other", reply)), True) is INCONSISTENT
        unknown = model.step(current, "write", (arguments, None), False)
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


def test_transaction_must_abort_if_its_watched_key_was_modified() -> None:
    model = CommandModel()
    state = model.step(model.init(), "write", (("SET", "k", "a"), "OK"), True)
    expire, read, change = ("EXPIRE", "k", "100"), ("GET", "k"), ("APPEND", "k", "b")

    def after(first: Any, reply: Any) -> Any:
        return model.step(state, "watched", (("WATCH", "k", first, change), reply), True)

    assert after(expire, (1, (2,))) is INCONSISTENT
    assert after(expire, (1, None)) is not INCONSISTENT
    assert after(read, ("a", None)) == state  # an abort is allowed: another client may write k
    assert after(read, ("b", (2,))) is INCONSISTENT
    done = after(read, ("a", (2,)))
    assert model.step(done, "read", (read, "ab"), True) == done


def test_a_set_with_a_past_expiry_time_must_abort_only_if_the_key_existed() -> None:
    model = CommandModel()
    args = ("WATCH", "k", ("SET", "k", "v", "PXAT", "1000"), ("APPEND", "k", "b"))
    present = model.step(model.init(), "write", (("SET", "k", "a"), "OK"), True)
    for reply in ((1,), None):
        assert model.step(model.init(), "watched", (args, ("OK", reply)), True) is not INCONSISTENT
    assert model.step(present, "watched", (args, ("OK", (1,))), True) is INCONSISTENT


def test_arguments_and_replies_of_any_bytes_fit_a_history_line() -> None:
    model = CommandModel()
    for word in (["\x00\xff\r\n", 100_000], ["\x80"], "é"):
        stored = model.bytes_of(word)
        state = model.step(model.init(), "write", (("SET", "k", freeze(word)), "OK"), True)
        seen = reply_of(("GET", "k"), stored.decode("latin-1"))
        assert len(seen) < 100
        assert model.step(state, "read", (("GET", "k"), seen), True) == state
        truncated = reply_of(("GET", "k"), stored[:-1].decode("latin-1"))
        assert model.step(state, "read", (("GET", "k"), truncated), True) is INCONSISTENT
        # An earlier release recorded long strings in full.
        whole = stored.decode("latin-1")
        assert model.step(state, "read", (("GET", "k"), whole), True) == state


def test_script_may_access_undeclared_keys() -> None:
    model = CommandModel()
    state = model.step(model.init(), "write", (("SET", "a", "1"), "OK"), True)
    copy = "redis.call('SET', KEYS[1], redis.call('GET', ARGV[1])) return 1"
    after = model.step(state, "script", (("EVAL", copy, "1", "b", "a"), 1), True)
    assert model.step(after, "read", (("MGET", "a", "b"), ("1", "1")), True) == after


def sequential_history(*steps: tuple[int, str, list[str], Any]) -> History:
    """Return a history of sequential operations."""
    ops: list[Op] = []
    for process, f, arguments, reply in steps:
        for type, seen in (("invoke", None), ("ok", reply)):
            value = [0, [arguments, seen]]
            ops.append(
                Op(
                    index=len(ops),
                    time=len(ops) * 1000,
                    type=type,
                    process=process,
                    f=f,
                    value=value,
                )
            )
    return History(ops)


@pytest.mark.parametrize(
    ("server", "score", "seen", "accepted"),
    [
        ("redis 6.2", "-0", "-0", True),
        ("redis 6.2", "-0", "0", True),
        ("redis 7.0", "-0", "-0", True),  # in a skiplist
        ("redis 7.0", "1", "1.0", False),
        ("redis 8.8", "900719925474099.25", "900719925474099.3", True),
        ("redis 8.8", "900719925474099.25", "900719925474099.4", False),
    ],
)
def test_a_score_may_have_several_texts(server: str, score: str, seen: str, accepted: bool) -> None:
    model = CommandModel.of(server)
    state = model.step(model.init(), "write", (("ZADD", "z", score, "a"), 1), True)
    after = model.step(state, "read", (("ZRANGE", "z", "0", "-1", "WITHSCORES"), ("a", seen)), True)
    assert (after is not INCONSISTENT) is accepted


def test_commands_whose_replies_differ_between_patch_releases_are_unsupported() -> None:
    """For a field without a TTL, Valkey 9.0.0 replies 2 and 9.0.3 replies 0."""
    arguments = ("HPEXPIREAT", "h", "1", "XX", "FIELDS", "1", "f")
    old, new = (CommandModel(Version("valkey", number)) for number in ((9, 0), (9, 1)))
    assert not old.can_check(arguments, {"h"})
    assert old.can_check(arguments[:3] + arguments[4:], {"h"})
    assert new.can_check(arguments, {"h"})


@pytest.mark.parametrize(("server", "code"), [("redis 6.2", "NOGROUP"), ("redis 7.0", "ERR")])
def test_redis_6_reports_a_missing_group_before_an_extra_argument(server: str, code: str) -> None:
    model = CommandModel.of(server)
    state = model.step(model.init(), "write", (("XADD", "k", "1-1", "f", "v"), "1-1"), True)
    assert model.expected_reply(state, ("XGROUP", "SETID", "k", "g", "0", "x"), ()) == (
        ("error", code),
    )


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


@pytest.mark.parametrize(
    ("server", "write", "read", "may_be_empty"),
    [
        ("redis 6.2", "XADD k MAXLEN 0 2-1 f v", "XREAD BLOCK 400 STREAMS k 1-1", True),
        ("redis 7.0", "XADD k MINID 3 2-1 f v", "XREAD BLOCK 400 STREAMS l k 0 1-1", True),
        ("redis 7.0", "XADD k 2-1 f v", "XREAD BLOCK 400 STREAMS k 1-1", False),
        ("redis 7.0", "XADD k MAXLEN 0 2-1 f v", "XREAD BLOCK 400 STREAMS k 2-1", False),
        ("redis 7.0", "XADD l MAXLEN 0 2-1 f v", "XREAD BLOCK 400 STREAMS k 1-1", False),
        ("redis 7.0", "XADD k MAXLEN 0 2-1 f v", "XREAD STREAMS k 1-1", False),
        ("redis 7.2", "XADD k MAXLEN 0 2-1 f v", "XREAD BLOCK 400 STREAMS k 1-1", False),
        ("valkey 9.1", "XADD k MAXLEN 0 2-1 f v", "XREAD BLOCK 400 STREAMS k 1-1", False),
        ("memorydb_py", "XADD k MAXLEN 0 2-1 f v", "XREAD BLOCK 400 STREAMS k 1-1", False),
    ],
)
def test_a_deleted_entry_wakes_a_stream_reader_only_before_redis_7_2(
    server: str, write: str, read: str, may_be_empty: bool
) -> None:
    model = CommandModel.of(server)
    state = model.step(model.init(), "write", (tuple(write.split()), "2-1"), True)
    after = model.step(state, "read", (tuple(read.split()), (("k", ()),)), True)
    assert after == (state if may_be_empty else INCONSISTENT)


def test_a_new_expiry_time_may_equal_the_latest_previous_one() -> None:
    """Confusing the new expiry time with the old one would reject a correct reply.

    Valkey 9.1.2 sent this reply in the `commands` workload without faults (seed 4, 2026-12-21).
    """
    model = CommandModel(slack_ms=20)
    state = model.init()
    for arguments, reply, *times in (
        (("PSETEX", "k", "100000", "a"), "OK", 5000, 5010),  # expires by 105,030 ms
        (("PSETEX", "k", "100000", "b"), "OK", 5030, 5050),
        (("PEXPIRETIME", "k"), 105_045, 5060, 5070),
    ):
        state = model.step(state, "write", (arguments, reply, *times), True)
        assert state is not INCONSISTENT, arguments


def test_replies_that_no_order_explains_are_invalid() -> None:
    fine = sequential_history(
        (0, "write", ["ZADD", "a", "1", "x"], 1),
        (1, "read", ["ZRANGE", "a", "0", "-1", "WITHSCORES"], ["x", "1"]),
        (0, "write", ["LPUSH", "a", "1"], [["error", "WRONGTYPE"]]),
        (1, "read", ["SMEMBERS", "b"], []),
    )
    assert check(fine, CommandModel(), independent=True).valid is True
    lost = sequential_history(
        (0, "write", ["INCRBY", "a", "2"], "2"),
        (1, "write", ["INCRBY", "a", "2"], 2),
    )
    assert check(lost, CommandModel(), independent=True).valid is False
    wrong = sequential_history(
        (0, "write", ["INCRBY", "a", "2"], 2),
        (1, "write", ["APPEND", "a", "0"], 2),
        (2, "read", ["GET", "a"], "2"),
    )
    verdict = check(wrong, CommandModel(), independent=True)
    assert verdict.valid is False
    assert "APPEND" in verdict.why


@pytest.mark.system
def test_server_without_command_support_causes_a_usage_error(tmp_path: Path) -> None:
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


def test_stream_entries_are_a_possible_reply_to_xreadgroup() -> None:
    """Otherwise a correct reply would count as unexplained and be excluded from the check."""
    arguments = ("XREADGROUP", "GROUP", "g", "bob", "STREAMS", "k", ">")
    assert CommandModel().is_possible_reply_kind(arguments, (("k", (("1-1", ("a", "1")),)),))


def test_group_state_that_a_restart_loses_is_not_compared() -> None:
    """Only XREADGROUP's deliveries are logged, so other consumer group state can be lost."""
    arguments = ("XINFO", "GROUPS", "k")

    def reply(consumers: int, pending: int, last: str, read: int | None) -> Any:
        group = ["name", "g", "consumers", consumers, "pending", pending]
        return reply_of(arguments, [[*group, "last-delivered-id", last, "entries-read", read]])

    assert reply(2, 1, "1-3", 101) == reply(1, 1, "1-3", None)
    assert reply(2, 1, "1-3", 101) != reply(2, 0, "1-3", 101)
    assert reply(2, 1, "1-3", 101) != reply(2, 1, "1-2", 101)
    create_consumer = ("XGROUP", "CREATECONSUMER", "k", "g", "bob")
    assert (
        reply_of(create_consumer, 0)
        == reply_of(create_consumer, 1)
        != reply_of(create_consumer, [["error", "NOGROUP"]])
    )


def test_bitfield_with_overflow_fail_is_not_generated() -> None:
    """If all operations fail, servers pad the string without propagating it (Redis issue 15599)."""
    model = CommandModel()
    for overflow, supported in (("WRAP", True), ("SAT", True), ("FAIL", False), ("fail", False)):
        arguments = ("BITFIELD", "k", "OVERFLOW", overflow, "SET", "u8", "8", "300")
        assert model.may_support(arguments, ["k"]) is supported


def test_a_dry_run_does_not_depend_on_earlier_dry_runs() -> None:
    """Otherwise a seed generates other commands in a reused process, and a replay differs."""
    model = CommandModel(Version.parse("Redis 8.8.0"))
    # The member "0" looks like the reply for an absent key, so the random choice decides.
    state = model.followed(model.init(), "write", (("SADD", "k", "0", "a"), 2))
    assert len({model.dry_run(state, ["SRANDMEMBER", "k"], 0) for _ in range(30)}) == 1
