"""Tests that no loss goes unnoticed, whatever scripts and later commands do with its key.

Positions decide each case. Without them, a case is unknown if the replies cannot decide it.
"""

import random

import pytest

from harness.checkers.verdict import UNKNOWN
from harness.plugins.applications.checking.write_coverage import NO_EVIDENCE
from tests.support.application.failover import (
    CONSUMER_GROUP_SETUP,
    check_failover,
    eval_command,
    overall_validity,
)
from tests.support.application.probed_tape import WITH_AND_WITHOUT_POSITIONS
from tests.support.application.recordings import check_recording
from tests.support.application.traced_server import Server
from tests.support.exploration import seeds

pytestmark = WITH_AND_WITHOUT_POSITIONS

# The overall verdicts of a scenario if the failover retains its writes, and if it loses them.
DECIDED = True, False
SUPERSEDED = True, True
UNDECIDED = UNKNOWN, UNKNOWN


@pytest.fixture
def check(tmp_path_factory, measured):
    def check(*commands, **options):
        folder = tmp_path_factory.mktemp("failover")
        return check_failover(folder, *commands, measured=measured, **options)

    return check


@pytest.fixture
def expect(check, measured):
    """Return a function that asserts the verdicts of a scenario.

    `fallback` has the verdicts without positions, if they differ.
    """

    def expect(verdicts, *commands, fallback=None, **options):
        found = (overall_validity(check(*commands, lost=lost, **options)) for lost in (False, True))
        assert tuple(found) == (verdicts if measured else fallback or verdicts)

    return expect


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
def test_a_partial_script_cannot_hide_a_loss(expect, writes, later, observed):
    expect(DECIDED, *writes, later, observed=observed, fallback=UNDECIDED)


def test_an_undetermined_write_is_reported_with_the_reason(check, measured):
    writes, later = LOSS_HIDING_CASES[0]
    found = check(*writes, later, lost=True)
    assert found["kept-writes"].evidence["undetermined_writes"] == (not measured)
    assert (NO_EVIDENCE in found["judged-keys"].why) == (not measured)


@pytest.mark.slow
@pytest.mark.parametrize("body", ["T; $('SET', 'k', now)", "T; $('DEL', 'k')"])
def test_a_script_that_overwrites_a_key_unread_supersedes_the_loss(check, measured, body):
    for lost in (False, True):
        valid = overall_validity(check(*STRING_WRITES, [eval_command(body)], lost=lost))
        assert valid is True or (valid == UNKNOWN and not measured)


@pytest.mark.slow
def test_a_partial_script_that_replaces_one_field_does_not_supersede_the_key(expect):
    """Lost writes are followed by key, not by field."""
    later = [eval_command("T; $('HSET', 'k', 'f', $('HGET', 'k', 'g'))")]
    expect(DECIDED, *HASH_WRITES, later, fallback=UNDECIDED)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("writes", "later"),
    [
        (HASH_WRITES, [eval_command("T; $('HSET', 'k', 'g', $('HGET', 'k', 'f'))")]),
        (STRING_WRITES, [eval_command("T; return $('INCR', 'k')")]),
        (STRING_WRITES, [eval_command("T; $('EXPIRE', 'k', 900) return $('INCR', 'k')")]),
        (STRING_WRITES, [("GET", "k"), eval_command("T; $('SET', 'k', $('GET', 'k') + 1)")]),
        (STRING_WRITES, [eval_command("T; $('SET', 'j', $('GET', 'k')) $('RENAME', 'k', 'j')")]),
        (LIST_WRITES, [eval_command("$('SET', 'j', $('RPOP', 'k')) T; $('DEL', 'k')")]),
    ],
)
def test_a_loss_that_stays_visible_needs_no_positions(expect, writes, later):
    expect(DECIDED, *writes, later)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("writes", "later"),
    [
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
def test_a_script_whose_result_is_unpredictable_cannot_hide_a_loss(expect, writes, later):
    expect(DECIDED, *writes, later, fallback=UNDECIDED)


# The model cannot predict this script's effect, so its key becomes unknown.
UNPREDICTABLE_SCRIPT = "return redis.call('SPOP', KEYS[1]) .. math.random(1e9)"
MAKE_J_UNKNOWN = [("SADD", "j", 1, 2), ("EVAL", UNPREDICTABLE_SCRIPT, 1, "j")]


@pytest.mark.slow
@pytest.mark.parametrize("result", ["r[1]", "r[2]", "r[3]", "r[2] + r[3]"])
def test_a_script_that_also_reads_an_unknown_key_cannot_hide_a_loss(expect, result):
    body = f"local r = {{$('TIME'), $('GETDEL', 'k'), $('SCARD', 'j')}} return {result}"
    setup = [*STRING_WRITES[0], *MAKE_J_UNKNOWN]
    expect(DECIDED, setup, STRING_WRITES[1], [eval_command(body)], fallback=UNDECIDED)


SCRIPT_STATEMENTS = [
    "v = v .. $('LLEN', K)",
    "v = v .. tostring($('LPOP', K))",
    "$('RPUSH', K, v)",
    "$('DEL', K)",
    "v = v .. table.concat($('LRANGE', K, 0, -1))",
    "$('LTRIM', K, 1, -1)",
    "T;",
    "$('RPOPLPUSH', K, 'j')",
    "v = v .. $('LREM', K, 0, 'b')",
]


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(10, 125))
def test_a_loss_that_changes_a_reply_is_never_valid(tmp_path, check, measured, seed):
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
    for lost in (False, True) if replies[0] != replies[1] else (False,):
        valid = overall_validity(check(LIST_WRITES[0], at_risk, later, lost=lost))
        assert valid is (not lost) or (valid == UNKNOWN and not measured)


@pytest.mark.slow
@pytest.mark.parametrize("observed", [False, True])
@pytest.mark.parametrize("in_script", [False, True])
@pytest.mark.parametrize("lost", [False, True])
def test_a_lost_consumer_deletion_is_reported_as_lost_or_unchecked(
    check, measured, lost, in_script, observed
):
    setup = [*CONSUMER_GROUP_SETUP, ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "k", ">")]
    delete = eval_command("$('XGROUP', 'DELCONSUMER', 'k', 'g', 'c')")
    if not in_script:
        delete = "XGROUP", "DELCONSUMER", "k", "g", "c"
    for acknowledged in [], [("XACK", "k", "g", "1-1")]:
        found = check([*setup, *acknowledged], [delete], [], lost=lost, observed=observed)
        lost_writes = len(found["kept-writes"].evidence.get("lost_commands", []))
        assert lost_writes + found["judged-keys"].evidence["unchecked_at_risk"] == lost
        assert lost_writes == lost or (acknowledged and not measured)


@pytest.mark.slow
@pytest.mark.parametrize(
    "error",
    ["BUSY later", "READONLY no", "NOSCRIPT x", "LOADING", "MOVED 1 a", "ERR unknown command"],
)
@pytest.mark.parametrize("observed", [False, True])
def test_a_script_may_write_and_return_an_error_that_looks_like_a_refusal(expect, error, observed):
    call = eval_command(f"$('INCR', 'k') return {{err = '{error}'}}")
    verdicts, fallback = (DECIDED, DECIDED) if observed else ((True, UNKNOWN), UNDECIDED)
    expect(verdicts, STRING_WRITES[0], [call], [], observed=observed, fallback=fallback)


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_read_only_script_or_transaction_is_not_a_write_at_risk(
    tmp_path, measured, in_transaction
):
    server = Server(tmp_path, measured=measured)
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
def test_a_final_read_of_values_checks_no_ttl_or_group(expect, setup, write, changes_value):
    expect(DECIDED, setup, [write], [])
    fallback = DECIDED if changes_value else UNDECIDED
    expect(DECIDED, setup, [write], [], only_values=True, fallback=fallback)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("later", "verdicts", "fallback"),
    [
        ([("COPY", "j", "k", "REPLACE")], SUPERSEDED, SUPERSEDED),
        ([eval_command("$('COPY', 'j', 'k', 'REPLACE')")], SUPERSEDED, UNDECIDED),
        ([("TYPE", "k"), ("COPY", "j", "k")], DECIDED, UNDECIDED),
    ],
)
def test_an_unread_consumer_group_is_superseded_if_its_key_is_replaced(
    expect, later, verdicts, fallback
):
    setup, write = [*CONSUMER_GROUP_SETUP, ("SET", "j", 1)], ("XGROUP", "SETID", "k", "g", "$")
    expect(verdicts, setup, [write], later, only_values=True, fallback=fallback)


SET_WRITES = [("SADD", "k", 1, 2), ("SADD", "s", 3)], [("SADD", "k", 4)]
MAKE_K_UNKNOWN = "EVAL", UNPREDICTABLE_SCRIPT, 1, "k"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("store", "verdicts", "fallback"),
    [
        (("SUNIONSTORE", "k", "s"), SUPERSEDED, SUPERSEDED),
        (("SUNIONSTORE", "k", "j"), SUPERSEDED, SUPERSEDED),
        (("SORT", "s", "STORE", "k"), SUPERSEDED, SUPERSEDED),
        (("COPY", "s", "k", "REPLACE"), SUPERSEDED, SUPERSEDED),
        (("RENAME", "s", "k"), SUPERSEDED, SUPERSEDED),
        (("SUNIONSTORE", "k", "s", "k"), DECIDED, DECIDED),
        (("SUNIONSTORE", "k", "filler"), DECIDED, UNDECIDED),
        (("COPY", "s", "k"), DECIDED, UNDECIDED),
        (("COPY", "absent", "k", "REPLACE"), DECIDED, UNDECIDED),
        (("RENAME", "absent", "k"), DECIDED, UNDECIDED),
    ],
)
def test_a_stored_result_overwrites_its_destination_only_if_it_ignores_the_old_value(
    expect, store, verdicts, fallback
):
    setup = [*SET_WRITES[0], *MAKE_J_UNKNOWN]
    expect(verdicts, setup, SET_WRITES[1], [store, MAKE_K_UNKNOWN], fallback=fallback)


@pytest.mark.parametrize(("source", "is_known"), [("s", True), ("j", False)])
def test_a_stored_result_makes_an_unknown_destination_known(check, measured, source, is_known):
    setup = [*SET_WRITES[0], *MAKE_J_UNKNOWN, MAKE_K_UNKNOWN]
    found = check(setup, [("SUNIONSTORE", "k", source), ("SADD", "k", 5)], [], lost=True)
    assert overall_validity(found) == (False if is_known or measured else UNKNOWN)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("carried", "verdicts", "fallback"),
    [("'other'", SUPERSEDED, SUPERSEDED), ("'k'", DECIDED, UNDECIDED)],
)
def test_a_loss_reaches_an_unknown_key_only_through_a_command_that_names_both(
    expect, carried, verdicts, fallback
):
    later = [
        eval_command(f"$('SUNIONSTORE', 'j', 'j', {carried}) $('DEL', 'k')"),
        eval_command("return $('SCARD', 'j')"),
    ]
    expect(verdicts, [*SET_WRITES[0], *MAKE_J_UNKNOWN], SET_WRITES[1], later, fallback=fallback)


def test_an_empty_result_deletes_its_destination_even_if_a_source_is_unknown(check, measured):
    commands = [*SET_WRITES[0], *MAKE_J_UNKNOWN], [("SINTERSTORE", "k", "j", "absent")], []
    assert overall_validity(check(*commands, lost=False)) is True
    valid = overall_validity(check(*commands, lost=True))
    assert valid is False or (valid == UNKNOWN and not measured)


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
def test_a_loss_is_followed_when_its_data_moves_to_an_unchecked_key(expect, later):
    expect(DECIDED, *SET_WRITES, later, fallback=UNDECIDED)


@pytest.mark.slow
@pytest.mark.parametrize(
    "later",
    [
        [("COPY", "k", "j")],
        [("SMEMBERS", "k"), ("RENAME", "k", "j")],
        [("DEL", "k"), ("SADD", "k", 1, 2), ("RENAME", "k", "j")],
        [("DEL", "k", "j")],
    ],
)
def test_a_write_that_is_read_or_overwritten_in_its_own_key_stays_checked(check, later):
    assert overall_validity(check(*SET_WRITES, [*later, *MAKE_J_UNKNOWN], lost=False)) is True


def test_a_deleted_consumer_is_unchecked_after_its_stream_is_renamed(check, measured):
    create, delete = (("XGROUP", f"{verb}CONSUMER", "k", "g", "c") for verb in ("CREATE", "DEL"))
    found = check([*CONSUMER_GROUP_SETUP, create], [delete], [("RENAME", "k", "j")], lost=True)
    assert overall_validity(found) == (False if measured else UNKNOWN)


def test_sort_moves_the_data_of_the_keys_that_its_patterns_match(check, measured):
    setup = [("SET", "w1", 1), ("RPUSH", "k", 1)]
    later = [("SORT", "k", "GET", "w*", "STORE", "j"), ("DEL", "w1")]
    found = check(setup, [("INCR", "w1")], later, lost=True)
    assert overall_validity(found) == (False if measured else UNKNOWN)


def test_a_key_that_receives_existing_data_is_unchecked(check, measured):
    setup = [("DEL", "filler", "k"), *[("INCR", "filler")] * 9, ("RPUSH", "j", "x")]
    later = [("RPOPLPUSH", "j", "k")]
    found = check([*setup, *LIST_WRITES[0]], LIST_WRITES[1], later, lost=True, empty=False)
    assert overall_validity(found) == (False if measured else UNKNOWN)
    assert found["judged-keys"].evidence["unchecked_at_risk"] == (not measured)


@pytest.mark.slow
@pytest.mark.parametrize(("old", "new"), [(2**60, 2**60 + 1), ("1.1", "1.10"), ("007", "7")])
def test_a_trace_distinguishes_values_that_round_to_the_same_double(expect, old, new):
    move = eval_command("$('SET', 'j', $('GETDEL', 'k'))")
    expect(DECIDED, [("SET", "k", old)], [("SET", "k", new)], [move], fallback=(True, UNKNOWN))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("write", "increment"),
    [
        (("SET", "k", 0), ("INCR", "k")),
        (("SET", "k", ""), ("APPEND", "k", "a")),
        (("HSET", "k", "f", 0), ("HINCRBY", "k", "f", 1)),
        (("ZADD", "k", 0, "m"), ("ZINCRBY", "k", 1, "m")),
    ],
)
def test_an_increment_removes_the_evidence_of_a_lost_zero(expect, write, increment):
    later = [eval_command("T; $('SET', 'j', $('EXISTS', 'k'))"), increment]
    expect(DECIDED, [], [write], later, fallback=UNDECIDED)
