"""Tests that a lost write is reported as lost or unchecked, whatever scripts do with its key."""

from __future__ import annotations

import random

import pytest

from harness.checkers.verdict import UNKNOWN
from harness.redis.application.checking import hidden_losses
from harness.redis.application.checking.write_coverage import UNCHECKED_READ
from tests.support.application.failover import (
    CONSUMER_GROUP_SETUP,
    check_failover,
    eval_command,
    overall_validity,
)
from tests.support.application.recordings import check_recording
from tests.support.application.traced_server import Server
from tests.support.exploration import seeds

# Each of these pairs is (setup commands, writes that the failover may lose).
STRING_WRITES = [("SET", "k", 1)], [("INCR", "k")]
LIST_WRITES = [("RPUSH", "k", "a")], [("RPUSH", "k", "b")]
HASH_WRITES = [("HSET", "k", "f", 1, "g", 1)], [("HINCRBY", "k", "f", 1)]
# In each case, the later commands read the key and then destroy the evidence of a loss.
LOSS_HIDING_CASES = [
    (STRING_WRITES, [eval_command("T; $('SET', 'k', $('GET', 'k') + 1)")]),
    (STRING_WRITES, [eval_command("local v = $('GET', 'k') T; $('SET', 'k', v + 1)")]),
    (STRING_WRITES, [eval_command("T; $('SET', 'j', $('GET', 'k')) $('DEL', 'k')")]),
    (STRING_WRITES, [eval_command("T; $('RENAME', 'k', 'j') $('SETEX', 'j', 900, $('GET', 'j'))")]),
    (STRING_WRITES, [eval_command("T; return $('GET', 'k')"), ("SET", "k", 9)]),
    (STRING_WRITES, [("EXISTS", "k"), eval_command("T; $('SET', 'k', $('INCR', 'k'))")]),
    (LIST_WRITES, [eval_command("T; local v = $('LLEN', 'k') $('DEL', 'k') $('RPUSH', 'k', v)")]),
    (LIST_WRITES, [eval_command("T; return $('LPOP', 'k', 5)")]),
    (HASH_WRITES, [eval_command("T; $('HSET', 'k', 'f', $('HGET', 'k', 'f') + 1)")]),
    (([("SET", "k", 1)], [("DEL", "k")]), [eval_command("T; return $('GETDEL', 'k')")]),
]


@pytest.mark.slow
@pytest.mark.parametrize("observed", [False, True])
@pytest.mark.parametrize(("writes", "later"), LOSS_HIDING_CASES)
def test_a_partial_script_cannot_hide_a_loss(tmp_path, writes, later, observed):
    found = check_failover(tmp_path, *writes, later, lost=True, observed=observed)
    assert overall_validity(found) == UNKNOWN
    assert not observed or UNCHECKED_READ in found["judged-keys"].why


@pytest.mark.slow
@pytest.mark.parametrize(
    ("writes", "later", "shows_loss"),
    [
        (STRING_WRITES, [eval_command("T; $('SET', 'k', now)")], False),
        (STRING_WRITES, [eval_command("T; $('DEL', 'k')")], False),
        (HASH_WRITES, [eval_command("T; $('HSET', 'k', 'f', $('HGET', 'k', 'g'))")], False),
        (HASH_WRITES, [eval_command("T; $('HSET', 'k', 'g', $('HGET', 'k', 'f'))")], True),
        (STRING_WRITES, [eval_command("T; return $('INCR', 'k')")], True),
        (STRING_WRITES, [("GET", "k"), eval_command("T; $('SET', 'k', $('GET', 'k') + 1)")], True),
        (
            STRING_WRITES,
            [eval_command("T; $('SET', 'j', $('GET', 'k')) $('RENAME', 'k', 'j')")],
            True,
        ),
        (LIST_WRITES, [eval_command("$('SET', 'j', $('RPOP', 'k')) T; $('DEL', 'k')")], True),
    ],
)
def test_a_write_is_checked_if_its_loss_is_visible_or_it_is_overwritten_unread(
    tmp_path, writes, later, shows_loss
):
    assert overall_validity(check_failover(tmp_path / "kept", *writes, later, lost=False)) is True
    assert (
        overall_validity(check_failover(tmp_path / "lost", *writes, later, lost=True))
        is not shows_loss
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("writes", "later"),
    [
        *LOSS_HIDING_CASES,
        (
            STRING_WRITES,
            [eval_command("local t = $('TIME') $('SET', 'k', $('GET', 'k') .. ' ' .. t[2])")],
        ),
        (
            STRING_WRITES,
            [eval_command("local t = $('TIME') return {t[1] * 1e6 + t[2], $('GETDEL', 'k')}")],
        ),
        (HASH_WRITES, [eval_command("return cjson.encode($('HGETALL', 'k'))"), ("DEL", "k")]),
        (
            STRING_WRITES,
            [eval_command("T; return redis.error_reply('E' .. $('GETDEL', 'k') .. ' text')")],
        ),
        (STRING_WRITES, [eval_command("redis.pcall('LLEN', 'k') return $('GETDEL', 'k')")]),
    ],
)
def test_a_script_that_can_be_reproduced_without_the_loss_hides_nothing(tmp_path, writes, later):
    assert overall_validity(check_failover(tmp_path / "kept", *writes, later, lost=False)) is True
    assert overall_validity(check_failover(tmp_path / "lost", *writes, later, lost=True)) == UNKNOWN


# The model can neither predict nor reproduce this script's effect, so its key becomes unknown.
UNPREDICTABLE_SCRIPT = "return redis.call('SPOP', KEYS[1]) .. math.random(1e9)"
MAKE_J_UNKNOWN = [("SADD", "j", 1, 2), ("EVAL", UNPREDICTABLE_SCRIPT, 1, "j")]


@pytest.mark.parametrize(
    ("ending", "expected"),
    [
        ("return r[1]", (True, True)),
        ("return r[2]", (True, UNKNOWN)),
        ("return r[3]", (True, True)),
        # If `j` were absent, this sum would be the same with and without the lost write.
        ("return r[2] + r[3]", (UNKNOWN, UNKNOWN)),
    ],
)
def test_a_script_is_reproduced_only_if_it_uses_no_unknown_result(tmp_path, ending, expected):
    call = eval_command(f"local r = {{$('TIME'), $('GETDEL', 'k'), $('SCARD', 'j')}} {ending}")
    for lost in (False, True):
        found = check_failover(
            tmp_path / str(lost),
            [*STRING_WRITES[0], *MAKE_J_UNKNOWN],
            STRING_WRITES[1],
            [call],
            lost=lost,
        )
        assert overall_validity(found) == expected[lost]


def test_an_exhausted_budget_leaves_writes_unchecked_except_for_counters(tmp_path, monkeypatch):
    monkeypatch.setattr(hidden_losses, "MAX_STEPS", 0)
    monkeypatch.setattr(hidden_losses, "STEPS_PER_OPERATION", 0)
    limiter = eval_command("T; $('EXPIRE', 'k', 900) return $('INCR', 'k')")
    assert (
        overall_validity(check_failover(tmp_path / "a", *STRING_WRITES, [limiter], lost=False))
        is True
    )
    assert (
        overall_validity(
            check_failover(
                tmp_path / "b", *STRING_WRITES, [eval_command("T; $('DEL', 'k')")], lost=False
            )
        )
        == UNKNOWN
    )


SCRIPT_STATEMENTS = [
    "v = v .. $('LLEN', K)", "v = v .. tostring($('LPOP', K))", "$('RPUSH', K, v)", "$('DEL', K)",
    "v = v .. table.concat($('LRANGE', K, 0, -1))", "$('LTRIM', K, 1, -1)", "T;",
    "$('RPOPLPUSH', K, 'j')", "v = v .. $('LREM', K, 0, 'b')",
]  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(25))
def test_a_loss_that_changes_a_reply_is_never_valid(tmp_path, seed):
    rng = random.Random(seed)
    later = []
    for _ in range(3):
        steps = rng.choices(SCRIPT_STATEMENTS, k=3)
        steps.insert(rng.randrange(2), "T;")
        key = rng.choice(["'k'", "'k'", "'j'"])
        body = " ".join(steps).replace("K,", f"{key},").replace("K)", f"{key})")
        later.append(eval_command(f"local v = '' {body} return v"))
    at_risk = [rng.choice([("RPUSH", "k", "b"), ("LPOP", "k"), ("LSET", "k", 0, "b")])]
    replies = []
    for commands in ([*LIST_WRITES[0], *at_risk], LIST_WRITES[0]):
        server = Server(tmp_path)
        replies.append([server.execute_unrecorded(*each)[0] for each in [*commands, *later]][-3:])
    assert (
        overall_validity(
            check_failover(tmp_path / "kept", LIST_WRITES[0], at_risk, later, lost=False)
        )
        is not False
    )
    if replies[0] != replies[1]:
        assert (
            overall_validity(
                check_failover(tmp_path / "lost", LIST_WRITES[0], at_risk, later, lost=True)
            )
            is not True
        )


@pytest.mark.slow
@pytest.mark.parametrize("observed", [False, True])
@pytest.mark.parametrize("in_script", [False, True])
@pytest.mark.parametrize("lost", [False, True])
def test_a_lost_consumer_deletion_is_reported_as_lost_or_unchecked(
    tmp_path, lost, in_script, observed
):
    setup = [*CONSUMER_GROUP_SETUP, ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "k", ">")]
    delete = eval_command("$('XGROUP', 'DELCONSUMER', 'k', 'g', 'c')")
    if not in_script:
        delete = "XGROUP", "DELCONSUMER", "k", "g", "c"
    for name, acknowledged in [("pending", []), ("idle", [("XACK", "k", "g", "1-1")])]:
        commands = [*setup, *acknowledged], [delete], []
        found = check_failover(tmp_path / name, *commands, lost=lost, observed=observed)
        lost_writes = len(found["kept-writes"].evidence.get("lost_commands", []))
        assert lost_writes + found["judged-keys"].evidence["unchecked_at_risk"] == lost


@pytest.mark.slow
@pytest.mark.parametrize(
    "error",
    ["BUSY later", "READONLY no", "NOSCRIPT x", "LOADING", "MOVED 1 a", "ERR unknown command"],
)
@pytest.mark.parametrize("observed", [False, True])
@pytest.mark.parametrize("lost", [False, True])
def test_a_script_may_write_and_return_an_error_that_looks_like_a_refusal(
    tmp_path, error, observed, lost
):
    call = eval_command(f"$('INCR', 'k') return {{err = '{error}'}}")
    found = check_failover(tmp_path, STRING_WRITES[0], [call], [], lost=lost, observed=observed)
    assert overall_validity(found) == (not lost if observed else UNKNOWN)


def test_an_error_that_a_script_reads_from_the_data_leaves_its_write_unchecked(tmp_path):
    call = eval_command("$('INCR', 'k') return {err = $('GET', 'j')}")
    assert (
        overall_validity(check_failover(tmp_path, [("SET", "j", "BUSY x")], [call], [], lost=True))
        == UNKNOWN
    )


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_read_only_script_or_transaction_is_not_a_write_at_risk(tmp_path, in_transaction):
    server = Server(tmp_path)
    if in_transaction:
        for line, reply in [("MULTI", b"+OK"), ("GET k", b"+QUEUED"), ("EXEC", b"*1\r\n$-1")]:
            server.tape.exchange(line, reply + b"\r\n")
    else:
        server(*eval_command("T; return $('GET', 'k')"))
    evidence = check_recording(server.tape, monitor=server.monitor)["judged-keys"].evidence
    assert (evidence["acknowledged_writes"], evidence["unchecked"]) == (1, [])


KEY_WITH_TTL = [("SET", "k", 1, "EX", 900)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setup", "write", "changes_value"),
    [
        (KEY_WITH_TTL, ("EXPIRE", "k", 9000), False),
        (KEY_WITH_TTL, ("PERSIST", "k"), False),
        (KEY_WITH_TTL, ("SET", "k", 1), False),
        (KEY_WITH_TTL, ("SETEX", "k", 9000, 1), False),
        (KEY_WITH_TTL, eval_command("$('EXPIRE', 'k', 9000)"), False),
        (CONSUMER_GROUP_SETUP, ("XGROUP", "SETID", "k", "g", "$"), False),
        (KEY_WITH_TTL, ("SETEX", "k", 9000, 2), True),
    ],
)
def test_a_final_read_of_values_checks_no_ttl_or_group(tmp_path, setup, write, changes_value):
    found = check_failover(tmp_path / "values", setup, [write], [], lost=False, only_values=True)
    assert overall_validity(found) == (changes_value or UNKNOWN)
    assert (
        overall_validity(check_failover(tmp_path / "all", setup, [write], [], lost=False)) is True
    )
    assert (
        overall_validity(check_failover(tmp_path / "lost", setup, [write], [], lost=True)) is False
    )


def test_consumer_groups_need_no_read_if_the_key_ends_as_another_type(tmp_path):
    setup, write = [*CONSUMER_GROUP_SETUP, ("SET", "j", 1)], ("XGROUP", "SETID", "k", "g", "$")
    replace_stream = [eval_command("$('COPY', 'j', 'k', 'REPLACE')")]
    found = check_failover(
        tmp_path / "string", setup, [write], replace_stream, lost=False, only_values=True
    )
    assert overall_validity(found) is True
    keep_stream = [("TYPE", "k"), ("COPY", "j", "k")]
    found = check_failover(
        tmp_path / "stream", setup, [write], keep_stream, lost=True, only_values=True
    )
    assert overall_validity(found) == UNKNOWN


SET_WRITES = [("SADD", "k", 1, 2), ("SADD", "s", 3)], [("SADD", "k", 4)]
MAKE_K_UNKNOWN = "EVAL", UNPREDICTABLE_SCRIPT, 1, "k"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("store", "replaces"),
    [
        (("SUNIONSTORE", "k", "s"), True),
        (("SUNIONSTORE", "k", "j"), True),
        (("SORT", "s", "STORE", "k"), True),
        (("COPY", "s", "k", "REPLACE"), True),
        (("RENAME", "s", "k"), True),
        (("SUNIONSTORE", "k", "s", "k"), False),
        (("SUNIONSTORE", "k", "filler"), False),
        (("COPY", "s", "k"), False),
        (("COPY", "absent", "k", "REPLACE"), False),
        (("RENAME", "absent", "k"), False),
    ],
)
def test_a_stored_result_overwrites_its_destination_only_if_it_ignores_the_old_value(
    tmp_path, store, replaces
):
    setup = [*SET_WRITES[0], *MAKE_J_UNKNOWN]
    for lost in (False, True):
        later = [store, MAKE_K_UNKNOWN]
        found = check_failover(tmp_path / str(lost), setup, SET_WRITES[1], later, lost=lost)
        assert (overall_validity(found) is True) == replaces


@pytest.mark.parametrize(("source", "is_checked"), [("s", True), ("j", False)])
def test_a_stored_result_makes_an_unknown_destination_known(tmp_path, source, is_checked):
    setup = [*SET_WRITES[0], *MAKE_J_UNKNOWN, MAKE_K_UNKNOWN]
    at_risk = [("SUNIONSTORE", "k", source), ("SADD", "k", 5)]
    found = check_failover(tmp_path, setup, at_risk, [], lost=True)
    assert overall_validity(found) == (False if is_checked else UNKNOWN)


@pytest.mark.parametrize(("carried", "expected"), [("'other'", True), ("'k'", UNKNOWN)])
def test_a_loss_reaches_an_unknown_key_only_through_a_command_that_names_both(
    tmp_path, carried, expected
):
    setup = [*SET_WRITES[0], *MAKE_J_UNKNOWN]
    later = [
        eval_command(f"$('SUNIONSTORE', 'j', 'j', {carried}) $('DEL', 'k')"),
        eval_command("return $('SCARD', 'j')"),
    ]
    assert (
        overall_validity(check_failover(tmp_path, setup, SET_WRITES[1], later, lost=True))
        == expected
    )


@pytest.mark.parametrize("lost", [False, True])
def test_an_empty_result_deletes_its_destination_even_if_a_source_is_unknown(tmp_path, lost):
    at_risk = [("SINTERSTORE", "k", "j", "absent")]
    assert (
        overall_validity(
            check_failover(tmp_path, [*SET_WRITES[0], *MAKE_J_UNKNOWN], at_risk, [], lost=lost)
        )
        is not lost
    )


POP_J = eval_command("$('SPOP', 'j')")


def unanswered_rename(server):
    server.execute_without_reply(("RENAME", "k", "j"), durable=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    "later",
    [
        [("RENAME", "k", "j"), POP_J],
        [("RENAME", "k", "s"), ("RENAME", "s", "j"), POP_J],
        [unanswered_rename, ("EXISTS", "j"), POP_J],
        [("COPY", "k", "j"), ("SET", "k", 1), POP_J],
        [eval_command("$('SUNIONSTORE', 'j', 'k') $('DEL', 'k')"), POP_J],
    ],
)
def test_a_write_is_unchecked_if_its_data_moves_to_an_unchecked_key(tmp_path, later):
    assert (
        overall_validity(check_failover(tmp_path / "lost", *SET_WRITES, later, lost=True))
        == UNKNOWN
    )
    assert (
        overall_validity(check_failover(tmp_path / "kept", *SET_WRITES, later, lost=False)) is True
    )


@pytest.mark.parametrize(
    "later",
    [
        [("COPY", "k", "j")],
        [("SMEMBERS", "k"), ("RENAME", "k", "j")],
        [("DEL", "k"), ("SADD", "k", 1, 2), ("RENAME", "k", "j")],
        [("DEL", "k", "j")],
    ],
)
def test_a_write_that_is_read_or_overwritten_in_its_own_key_stays_checked(tmp_path, later):
    assert (
        overall_validity(
            check_failover(tmp_path, *SET_WRITES, [*later, *MAKE_J_UNKNOWN], lost=False)
        )
        is True
    )


def test_a_deleted_consumer_is_unchecked_after_its_stream_is_renamed(tmp_path):
    create, delete = (("XGROUP", f"{verb}CONSUMER", "k", "g", "c") for verb in ("CREATE", "DEL"))
    found = check_failover(
        tmp_path, [*CONSUMER_GROUP_SETUP, create], [delete], [("RENAME", "k", "j")], lost=True
    )
    assert overall_validity(found) == UNKNOWN


def test_sort_moves_the_data_of_the_keys_that_its_patterns_match(tmp_path):
    setup = [("SET", "w1", 1), ("RPUSH", "k", 1)]
    later = [("SORT", "k", "GET", "w*", "STORE", "j"), ("DEL", "w1")]
    assert (
        overall_validity(check_failover(tmp_path, setup, [("INCR", "w1")], later, lost=True))
        == UNKNOWN
    )


def test_a_key_that_receives_existing_data_is_unchecked(tmp_path):
    setup = [
        ("DEL", "filler", "k"),
        *[("INCR", "filler")] * 9,
        ("RPUSH", "j", "x"),
        *LIST_WRITES[0],
    ]
    found = check_failover(
        tmp_path, setup, LIST_WRITES[1], [("RPOPLPUSH", "j", "k")], lost=True, empty=False
    )
    assert overall_validity(found) == UNKNOWN
    assert found["judged-keys"].evidence["unchecked_at_risk"] == 1


@pytest.mark.parametrize(("old", "new"), [(2**60, 2**60 + 1), ("1.1", "1.10"), ("007", "7")])
def test_a_trace_distinguishes_values_that_round_to_the_same_double(tmp_path, old, new):
    move = eval_command("$('SET', 'j', $('GETDEL', 'k'))")
    commands = [("SET", "k", old)], [("SET", "k", new)], [move]
    assert overall_validity(check_failover(tmp_path / "kept", *commands, lost=False)) is True
    assert overall_validity(check_failover(tmp_path / "lost", *commands, lost=True)) == UNKNOWN


@pytest.mark.parametrize(
    ("write", "increment"),
    [
        (("SET", "k", 0), ("INCR", "k")),
        (("SET", "k", ""), ("APPEND", "k", "a")),
        (("HSET", "k", "f", 0), ("HINCRBY", "k", "f", 1)),
        (("ZADD", "k", 0, "m"), ("ZINCRBY", "k", 1, "m")),
    ],
)
def test_an_increment_removes_the_evidence_of_a_lost_zero(tmp_path, write, increment):
    commands = [], [write], [eval_command("T; $('SET', 'j', $('EXISTS', 'k'))"), increment]
    assert overall_validity(check_failover(tmp_path / "kept", *commands, lost=False)) is True
    assert overall_validity(check_failover(tmp_path / "lost", *commands, lost=True)) == UNKNOWN
