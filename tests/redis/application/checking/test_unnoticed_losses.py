"""Tests that a lost write is reported as lost or unchecked, whatever scripts do with its key."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, worst
from harness.history import events
from harness.history.events import Primaries
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.redis.application.checking import hidden_losses
from harness.redis.application.checking.write_coverage import UNCHECKED_READ
from harness.redis.application.recording import frames
from targets.engine.frozen_state import copied
from targets.engine.models.recorded import RecordedCommands
from tests.redis.application.checking.test_checks import application
from tests.redis.application.recording.conversation import MS
from tests.redis.application.recording.test_judged import checked
from tests.redis.application.recording.test_traces import Server
from tests.support.exploration import seeds

READS = {
    b"string": ("GET",), b"list": ("LRANGE", 0, -1), b"set": ("SMEMBERS",), b"hash": ("HGETALL",),
    b"stream": ("XRANGE", "-", "+"), b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
}  # fmt: skip


def run(
    folder, setup, at_risk, later, *, lost, observed=True, only_values=False, empty=True,
    version="redis 7.0.15",
):  # fmt: skip
    """Run commands around a failover from n1 to n2, and return the verdict of each property.

    Args:
        setup: Commands that run long before the failover, and are never lost.
        at_risk: Commands that run just before the failover. A function in place of a command is
            called with the server.
        later: Commands or functions that run after the failover, before the final reads.
        lost: Whether the failover loses the effects of `at_risk`.
        observed: Whether MONITOR traces the commands that scripts execute.
        only_values: Whether the final reads omit TTLs and consumer groups.
        empty: Whether the database is known to have been empty at the start.
    """
    folder.mkdir(exist_ok=True)
    server = Server(folder, observed=observed)
    for command in [*[("INCR", "filler")] * 12, *setup]:
        server(*command)
    server.tape.time += 5000 * MS
    values = {key: copied(value) for key, value in server.state.values.items()}
    expires = dict(server.state.expires)
    for step in at_risk:
        step(server) if callable(step) else server(*step)
    keys = {b"k", b"j", *server.state}
    if lost:
        server.state.clear()
        for key, value in values.items():
            server.state.put(key, value)
        server.state.expires.update(expires)
    failover = server.tape.time = server.tape.time + 10 * MS
    for step in later:
        step(server) if callable(step) else server(*step)
    for key in sorted({*keys, *values, *server.state}):
        if (kind := server("TYPE", key)) in READS:
            server(READS[kind][0], key, *READS[kind][1:])
            if not only_values:
                server("PTTL", key)
            if not only_values and kind == b"stream":
                server("XINFO", "GROUPS", key)
                server("XINFO", "CONSUMERS", key, "g")
    server.tape.add(frames.CLOSED, 1, frames.BY_APPLICATION)
    recording = server.tape.recording(RecordedCommands.of(version), monitor=server.monitor)
    history = History()
    primaries = Primaries(changes=[(0, "s1", "n1"), (failover, "s1", "n2")])
    operations = [
        replace(op, node="n2") if op.time > failover and op.node else op
        for op in recording.operations
    ]
    for event in (replace(recording.seen, empty=empty), primaries):
        operations += events.operations(event, None, 0, server.tape.time + 1)
    for op in operations:
        op.index = len(history)
        history.append(op)
    recorded = Recorded(history)
    return {
        name: each.check(recorded)
        for name, each in application(version).claims_of_database().items()
    }


def verdict(found):
    return worst(each.valid for each in found.values())


def script(body):
    """Return an EVAL of a Lua body on the keys `k` and `j`.

    In the body, `$` stands for `redis.call`. `T;` stands for a call of TIME, whose result the model
    cannot predict.
    """
    code = body.replace("T;", "local now = $('TIME')[1]").replace("$", "redis.call")
    return "EVAL", code.replace("'k'", "KEYS[1]").replace("'j'", "KEYS[2]"), 2, "k", "j"


# Each of these pairs is (setup commands, write at risk).
STRING = [("SET", "k", 1)], [("INCR", "k")]
LIST = [("RPUSH", "k", "a")], [("RPUSH", "k", "b")]
HASH = [("HSET", "k", "f", 1, "g", 1)], [("HINCRBY", "k", "f", 1)]
GROUP = [("XADD", "k", "1-1", "f", "v"), ("XGROUP", "CREATE", "k", "g", 0)]
# In each case, the later commands read the key and then destroy the evidence of a loss.
HIDING = [
    (STRING, [script("T; $('SET', 'k', $('GET', 'k') + 1)")]),
    (STRING, [script("local v = $('GET', 'k') T; $('SET', 'k', v + 1)")]),
    (STRING, [script("T; $('SET', 'j', $('GET', 'k')) $('DEL', 'k')")]),
    (STRING, [script("T; $('RENAME', 'k', 'j') $('SETEX', 'j', 900, $('GET', 'j'))")]),
    (STRING, [script("T; return $('GET', 'k')"), ("SET", "k", 9)]),
    (STRING, [("EXISTS", "k"), script("T; $('SET', 'k', $('INCR', 'k'))")]),
    (LIST, [script("T; local v = $('LLEN', 'k') $('DEL', 'k') $('RPUSH', 'k', v)")]),
    (LIST, [script("T; return $('LPOP', 'k', 5)")]),
    (HASH, [script("T; $('HSET', 'k', 'f', $('HGET', 'k', 'f') + 1)")]),
    (([("SET", "k", 1)], [("DEL", "k")]), [script("T; return $('GETDEL', 'k')")]),
]


@pytest.mark.parametrize("observed", [False, True])
@pytest.mark.parametrize(("writes", "later"), HIDING)
def test_a_partial_script_cannot_hide_a_loss(tmp_path, writes, later, observed):
    found = run(tmp_path, *writes, later, lost=True, observed=observed)
    assert verdict(found) == UNKNOWN
    assert not observed or UNCHECKED_READ in found["judged-keys"].why


@pytest.mark.parametrize(
    ("writes", "later", "shows_loss"),
    [
        (STRING, [script("T; $('SET', 'k', now)")], False),
        (STRING, [script("T; $('DEL', 'k')")], False),
        (HASH, [script("T; $('HSET', 'k', 'f', $('HGET', 'k', 'g'))")], False),
        (HASH, [script("T; $('HSET', 'k', 'g', $('HGET', 'k', 'f'))")], True),
        (STRING, [script("T; return $('INCR', 'k')")], True),
        (STRING, [("GET", "k"), script("T; $('SET', 'k', $('GET', 'k') + 1)")], True),
        (STRING, [script("T; $('SET', 'j', $('GET', 'k')) $('RENAME', 'k', 'j')")], True),
        (LIST, [script("$('SET', 'j', $('RPOP', 'k')) T; $('DEL', 'k')")], True),
    ],
)
def test_a_write_is_checked_if_its_loss_shows_or_nothing_reads_it(
    tmp_path, writes, later, shows_loss
):
    assert verdict(run(tmp_path / "kept", *writes, later, lost=False)) is True
    assert verdict(run(tmp_path / "lost", *writes, later, lost=True)) is not shows_loss


@pytest.mark.parametrize(
    ("writes", "later"),
    [
        *HIDING,
        (STRING, [script("local t = $('TIME') $('SET', 'k', $('GET', 'k') .. ' ' .. t[2])")]),
        (STRING, [script("local t = $('TIME') return {t[1] * 1e6 + t[2], $('GETDEL', 'k')}")]),
        (HASH, [script("return cjson.encode($('HGETALL', 'k'))"), ("DEL", "k")]),
        (STRING, [script("T; return redis.error_reply('E' .. $('GETDEL', 'k') .. ' text')")]),
        (STRING, [script("redis.pcall('LLEN', 'k') return $('GETDEL', 'k')")]),
    ],
)
def test_a_script_that_can_be_reproduced_without_the_loss_hides_nothing(tmp_path, writes, later):
    assert verdict(run(tmp_path / "kept", *writes, later, lost=False)) is True
    assert verdict(run(tmp_path / "lost", *writes, later, lost=True)) == UNKNOWN


# The model can neither predict nor reproduce this script's effect, so its key becomes unknown.
OBSCURE = "return redis.call('SPOP', KEYS[1]) .. math.random(1e9)"
UNKNOWN_J = [("SADD", "j", 1, 2), ("EVAL", OBSCURE, 1, "j")]


@pytest.mark.parametrize(
    ("ending", "expected"),
    [
        ("return r[1]", (True, True)),
        ("return r[2]", (True, UNKNOWN)),
        ("return r[3]", (True, True)),
        # With the loss, this sum equals the sum without the loss if `j` were absent.
        ("return r[2] + r[3]", (UNKNOWN, UNKNOWN)),
    ],
)
def test_a_script_is_reproduced_only_if_it_uses_no_unknown_result(tmp_path, ending, expected):
    call = script(f"local r = {{$('TIME'), $('GETDEL', 'k'), $('SCARD', 'j')}} {ending}")
    for lost in (False, True):
        found = run(tmp_path / str(lost), [*STRING[0], *UNKNOWN_J], STRING[1], [call], lost=lost)
        assert verdict(found) == expected[lost]


def test_losses_beyond_the_budget_count_as_hidden_but_counters_need_none(tmp_path, monkeypatch):
    monkeypatch.setattr(hidden_losses, "MAX_STEPS", 0)
    monkeypatch.setattr(hidden_losses, "STEPS_PER_OPERATION", 0)
    limiter = script("T; $('EXPIRE', 'k', 900) return $('INCR', 'k')")
    assert verdict(run(tmp_path / "a", *STRING, [limiter], lost=False)) is True
    assert (
        verdict(run(tmp_path / "b", *STRING, [script("T; $('DEL', 'k')")], lost=False)) == UNKNOWN
    )


STEPS = [
    "v = v .. $('LLEN', K)", "v = v .. tostring($('LPOP', K))", "$('RPUSH', K, v)", "$('DEL', K)",
    "v = v .. table.concat($('LRANGE', K, 0, -1))", "$('LTRIM', K, 1, -1)", "T;",
    "$('RPOPLPUSH', K, 'j')", "v = v .. $('LREM', K, 0, 'b')",
]  # fmt: skip


@pytest.mark.parametrize("seed", seeds(25))
def test_a_loss_that_changes_a_reply_is_never_valid(tmp_path, seed):
    rng = random.Random(seed)
    later = []
    for _ in range(3):
        steps = rng.choices(STEPS, k=3)
        steps.insert(rng.randrange(2), "T;")
        key = rng.choice(["'k'", "'k'", "'j'"])
        body = " ".join(steps).replace("K,", f"{key},").replace("K)", f"{key})")
        later.append(script(f"local v = '' {body} return v"))
    at_risk = [rng.choice([("RPUSH", "k", "b"), ("LPOP", "k"), ("LSET", "k", 0, "b")])]
    replies = []
    for commands in ([*LIST[0], *at_risk], LIST[0]):
        server = Server(tmp_path)
        replies.append([server.unrecorded(*each)[0] for each in [*commands, *later]][-3:])
    assert verdict(run(tmp_path / "kept", LIST[0], at_risk, later, lost=False)) is not False
    if replies[0] != replies[1]:
        assert verdict(run(tmp_path / "lost", LIST[0], at_risk, later, lost=True)) is not True


@pytest.mark.parametrize("observed", [False, True])
@pytest.mark.parametrize("in_script", [False, True])
@pytest.mark.parametrize("lost", [False, True])
def test_a_consumer_that_came_back_is_either_lost_or_unchecked(tmp_path, lost, in_script, observed):
    setup = [*GROUP, ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "k", ">")]
    delete = script("$('XGROUP', 'DELCONSUMER', 'k', 'g', 'c')")
    if not in_script:
        delete = "XGROUP", "DELCONSUMER", "k", "g", "c"
    for name, acknowledged in [("pending", []), ("idle", [("XACK", "k", "g", "1-1")])]:
        commands = [*setup, *acknowledged], [delete], []
        found = run(tmp_path / name, *commands, lost=lost, observed=observed)
        lost_writes = len(found["kept-writes"].evidence.get("lost_commands", []))
        assert lost_writes + found["judged-keys"].evidence["unchecked_at_risk"] == lost


@pytest.mark.parametrize(
    "error",
    ["BUSY later", "READONLY no", "NOSCRIPT x", "LOADING", "MOVED 1 a", "ERR unknown command"],
)
@pytest.mark.parametrize("observed", [False, True])
@pytest.mark.parametrize("lost", [False, True])
def test_a_script_may_write_and_return_an_error_that_looks_like_a_refusal(
    tmp_path, error, observed, lost
):
    call = script(f"$('INCR', 'k') return {{err = '{error}'}}")
    found = run(tmp_path, STRING[0], [call], [], lost=lost, observed=observed)
    assert verdict(found) == (not lost if observed else UNKNOWN)


def test_an_error_that_a_script_reads_from_the_data_leaves_its_write_unchecked(tmp_path):
    call = script("$('INCR', 'k') return {err = $('GET', 'j')}")
    assert verdict(run(tmp_path, [("SET", "j", "BUSY x")], [call], [], lost=True)) == UNKNOWN


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_script_or_transaction_that_only_reads_is_no_write_at_risk(tmp_path, in_transaction):
    server = Server(tmp_path)
    if in_transaction:
        for line, reply in [("MULTI", b"+OK"), ("GET k", b"+QUEUED"), ("EXEC", b"*1\r\n$-1")]:
            server.tape.say(line, reply + b"\r\n")
    else:
        server(*script("T; return $('GET', 'k')"))
    evidence = checked(server.tape, monitor=server.monitor)["judged-keys"].evidence
    assert (evidence["acknowledged_writes"], evidence["unchecked"]) == (1, [])


LEASE = [("SET", "k", 1, "EX", 900)]


@pytest.mark.parametrize(
    ("setup", "write", "changes_value"),
    [
        (LEASE, ("EXPIRE", "k", 9000), False),
        (LEASE, ("PERSIST", "k"), False),
        (LEASE, ("SET", "k", 1), False),
        (LEASE, ("SETEX", "k", 9000, 1), False),
        (LEASE, script("$('EXPIRE', 'k', 9000)"), False),
        (GROUP, ("XGROUP", "SETID", "k", "g", "$"), False),
        (LEASE, ("SETEX", "k", 9000, 2), True),
    ],
)
def test_a_final_read_of_values_checks_no_ttl_or_group(tmp_path, setup, write, changes_value):
    found = run(tmp_path / "values", setup, [write], [], lost=False, only_values=True)
    assert verdict(found) == (changes_value or UNKNOWN)
    assert verdict(run(tmp_path / "all", setup, [write], [], lost=False)) is True
    assert verdict(run(tmp_path / "lost", setup, [write], [], lost=True)) is False


def test_consumer_groups_need_no_read_if_the_key_ends_as_another_type(tmp_path):
    setup, write = [*GROUP, ("SET", "j", 1)], ("XGROUP", "SETID", "k", "g", "$")
    replace_stream = [script("$('COPY', 'j', 'k', 'REPLACE')")]
    found = run(tmp_path / "string", setup, [write], replace_stream, lost=False, only_values=True)
    assert verdict(found) is True
    stays = [("TYPE", "k"), ("COPY", "j", "k")]
    found = run(tmp_path / "stream", setup, [write], stays, lost=True, only_values=True)
    assert verdict(found) == UNKNOWN


SET = [("SADD", "k", 1, 2), ("SADD", "s", 3)], [("SADD", "k", 4)]
HIDE_K = "EVAL", OBSCURE, 1, "k"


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
    setup = [*SET[0], *UNKNOWN_J]
    for lost in (False, True):
        later = [store, HIDE_K]
        found = run(tmp_path / str(lost), setup, SET[1], later, lost=lost)
        assert (verdict(found) is True) == replaces


@pytest.mark.parametrize(("source", "is_checked"), [("s", True), ("j", False)])
def test_a_stored_result_makes_an_unknown_destination_known(tmp_path, source, is_checked):
    setup = [*SET[0], *UNKNOWN_J, HIDE_K]
    at_risk = [("SUNIONSTORE", "k", source), ("SADD", "k", 5)]
    found = run(tmp_path, setup, at_risk, [], lost=True)
    assert verdict(found) == (False if is_checked else UNKNOWN)


@pytest.mark.parametrize(("carried", "expected"), [("'other'", True), ("'k'", UNKNOWN)])
def test_a_loss_reaches_an_unknown_key_only_through_a_command_that_names_both(
    tmp_path, carried, expected
):
    setup = [*SET[0], *UNKNOWN_J]
    later = [
        script(f"$('SUNIONSTORE', 'j', 'j', {carried}) $('DEL', 'k')"),
        script("return $('SCARD', 'j')"),
    ]
    assert verdict(run(tmp_path, setup, SET[1], later, lost=True)) == expected


@pytest.mark.parametrize("lost", [False, True])
def test_an_empty_result_deletes_its_destination_even_if_a_source_is_unknown(tmp_path, lost):
    at_risk = [("SINTERSTORE", "k", "j", "absent")]
    assert verdict(run(tmp_path, [*SET[0], *UNKNOWN_J], at_risk, [], lost=lost)) is not lost


POP_J = script("$('SPOP', 'j')")


def unanswered_rename(server):
    server.unanswered(("RENAME", "k", "j"), durable=True)


@pytest.mark.parametrize(
    "later",
    [
        [("RENAME", "k", "j"), POP_J],
        [("RENAME", "k", "s"), ("RENAME", "s", "j"), POP_J],
        [unanswered_rename, ("EXISTS", "j"), POP_J],
        [("COPY", "k", "j"), ("SET", "k", 1), POP_J],
        [script("$('SUNIONSTORE', 'j', 'k') $('DEL', 'k')"), POP_J],
    ],
)
def test_a_write_is_unchecked_if_its_data_moves_to_an_unchecked_key(tmp_path, later):
    assert verdict(run(tmp_path / "lost", *SET, later, lost=True)) == UNKNOWN
    assert verdict(run(tmp_path / "kept", *SET, later, lost=False)) is True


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
    assert verdict(run(tmp_path, *SET, [*later, *UNKNOWN_J], lost=False)) is True


def test_a_deleted_consumer_is_unchecked_after_its_stream_is_renamed(tmp_path):
    create, delete = (("XGROUP", f"{verb}CONSUMER", "k", "g", "c") for verb in ("CREATE", "DEL"))
    found = run(tmp_path, [*GROUP, create], [delete], [("RENAME", "k", "j")], lost=True)
    assert verdict(found) == UNKNOWN


def test_sort_moves_the_data_of_the_keys_that_its_patterns_match(tmp_path):
    setup = [("SET", "w1", 1), ("RPUSH", "k", 1)]
    later = [("SORT", "k", "GET", "w*", "STORE", "j"), ("DEL", "w1")]
    assert verdict(run(tmp_path, setup, [("INCR", "w1")], later, lost=True)) == UNKNOWN


def test_a_key_that_receives_existing_data_is_unchecked(tmp_path):
    setup = [("DEL", "filler", "k"), *[("INCR", "filler")] * 9, ("RPUSH", "j", "x"), *LIST[0]]
    found = run(tmp_path, setup, LIST[1], [("RPOPLPUSH", "j", "k")], lost=True, empty=False)
    assert verdict(found) == UNKNOWN
    assert found["judged-keys"].evidence["unchecked_at_risk"] == 1


@pytest.mark.parametrize(("old", "new"), [(2**60, 2**60 + 1), ("1.1", "1.10"), ("007", "7")])
def test_a_trace_distinguishes_values_that_round_to_the_same_double(tmp_path, old, new):
    move = script("$('SET', 'j', $('GETDEL', 'k'))")
    commands = [("SET", "k", old)], [("SET", "k", new)], [move]
    assert verdict(run(tmp_path / "kept", *commands, lost=False)) is True
    assert verdict(run(tmp_path / "lost", *commands, lost=True)) == UNKNOWN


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
    commands = [], [write], [script("T; $('SET', 'j', $('EXISTS', 'k'))"), increment]
    assert verdict(run(tmp_path / "kept", *commands, lost=False)) is True
    assert verdict(run(tmp_path / "lost", *commands, lost=True)) == UNKNOWN
