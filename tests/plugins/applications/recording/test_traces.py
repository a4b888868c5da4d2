"""Scripts and functions, from recorded traffic and MONITOR output to verdicts.

A trace is the list of commands that a script executed, as MONITOR shows them.
"""

import json
import random

import pytest

from harness.history import events
from harness.history.files import encode as encode_op
from harness.history.operations import History
from harness.plugins.applications.checking.operations import by_database
from harness.plugins.applications.checking.replay import Replay
from harness.plugins.applications.checking.unnamed_keys import mark_unbounded_scripts
from harness.plugins.applications.history.script_events import decoded_call, strip_call_numbers
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording.compaction import remove_long_values
from tests.support.application.recordings import check_recording
from tests.support.application.traced_server import Server
from tests.support.exploration import amount

LIBRARY = """#!lua name=shop
local step = %d
redis.register_function('order', function(keys)
  return redis.call('INCRBY', keys[1] .. ':count', step)
end)"""
STATEFUL_LIBRARY = """#!lua name=counting
local calls = 0
redis.register_function('next', function(keys)
  calls = calls + redis.call('EXISTS', keys[1]) + 1
  return redis.call('SET', keys[1], calls)
end)"""
TIME_KEY_SCRIPT = (
    "redis.call('SET', 'at:' .. redis.call('TIME')[2], ARGV[1]) return redis.call('INCR', 'n')"
)
DOUBLING_SCRIPT = "redis.call('SET', KEYS[1], 2 * (redis.call('GET', KEYS[1]) or 1))"


@pytest.mark.parametrize("lost", [None, b"n", b"at:"])
def test_a_trace_allows_checking_writes_that_depend_on_the_time_command(tmp_path, lost):
    server = Server(tmp_path)
    server("EVAL", TIME_KEY_SCRIPT, 0, "v")
    keys = list(server.state)
    for key in keys if lost else ():
        if key.startswith(lost):
            server.state.drop(key)
    server.read_all(keys)
    assert (False in server.verdicts()) if lost else server.verdicts() == {True}


@pytest.mark.parametrize("lost", [False, True])
@pytest.mark.parametrize("durable", [False, True])
@pytest.mark.parametrize("in_transaction", [False, True])
def test_an_unanswered_script_affects_only_the_keys_of_its_trace(
    tmp_path, in_transaction, durable, lost
):
    server, call = Server(tmp_path), ("EVAL", TIME_KEY_SCRIPT, 0, "v")
    server("EVAL", TIME_KEY_SCRIPT, 0, "first")
    server.execute_without_reply(
        *[("MULTI",), call, ("EXEC",)] if in_transaction else [call], durable=durable
    )
    keys = list(server.state)
    if lost:
        server.state.drop(b"plain")
    server.read_all(keys)
    assert (False in server.verdicts()) if lost else server.verdicts() == {True}


@pytest.mark.parametrize("error", ["BUSY try later", "NOPERM not yours", "ERR unknown command"])
def test_a_script_that_wrote_was_not_refused_whatever_its_error(tmp_path, error):
    server = Server(tmp_path)
    server("EVAL", "redis.call('INCR', KEYS[1]) return {err = ARGV[1]}", 1, "plain", error)
    server("GET", "plain")
    assert server.verdicts() == {True}


@pytest.mark.parametrize(
    ("denied", "observed"),
    [
        ("redis.call('INCR', KEYS[1])", False),
        ("redis.call('INCR', KEYS[1])", True),
        ("redis.pcall('INCR', KEYS[1])", True),
        ("pcall(function() redis.call('INCR', KEYS[1]) end)", True),
    ],
)
def test_the_server_may_refuse_a_command_of_a_script(tmp_path, denied, observed):
    server, append = Server(tmp_path, observed=observed), "redis.call('APPEND', KEYS[1], v)"
    server.denied = [b"INCR"]
    server("EVAL", f"local v = redis.call('GET', KEYS[1]) {append} {denied} {append}", 1, "plain")
    server("GET", "plain")
    assert server.verdicts() == {True} if observed else False not in server.verdicts()


@pytest.mark.parametrize("lost", [False, True])
def test_an_unanswered_untraced_script_matters_only_if_needed_to_explain_a_reply(tmp_path, lost):
    server = Server(tmp_path, observed=False)
    server.execute_without_reply(("EVAL", TIME_KEY_SCRIPT, 0, "v"), durable=False)
    server("SET", "later", "1")
    if lost:
        server.state.drop(b"later")
    server.read_all([b"plain", b"later"])
    found = check_recording(server.tape)
    assert bool(found["judged-keys"].evidence["unchecked"]) is lost
    assert False not in {verdict.valid for verdict in found.values()}


def test_the_final_read_includes_keys_written_in_traces(tmp_path):
    server, final_read_keys = Server(tmp_path), []
    server("EVAL", TIME_KEY_SCRIPT, 1, "unused", "v")
    server.tape.recording(
        monitor=server.monitor, last=lambda keys, _: final_read_keys.extend(keys) or ()
    )
    assert {key for _, key in final_read_keys} == set(server.state)


@pytest.mark.parametrize("observed", [False, True])
def test_a_loss_is_noticed_although_a_script_overwrites_the_key(tmp_path, observed):
    server = Server(tmp_path, observed=observed)
    server("EVAL", DOUBLING_SCRIPT, 1, "k")
    server.state.drop(b"k")
    server("EVAL", DOUBLING_SCRIPT, 1, "k")
    server("GET", "k")
    assert False in server.verdicts()


@pytest.mark.parametrize("cached", [False, True])
def test_a_traced_pfcount_may_cache_its_result_in_the_hyperloglog(tmp_path, cached):
    server = Server(tmp_path)
    server("PFADD", "visitors", "a", "b")
    before = server.state.values[b"visitors"]
    server("EVAL", "return redis.call('PFCOUNT', KEYS[1])", 1, "visitors")
    assert server.state.values[b"visitors"] != before
    if not cached:
        server.state.put(b"visitors", before)
    server("GET", "visitors")
    assert False not in server.verdicts()


def test_a_trace_shows_which_listed_keys_a_script_deleted(tmp_path):
    server = Server(tmp_path)
    server("EVAL", "for _, k in ipairs(redis.call('KEYS', 'p*')) do redis.call('DEL', k) end", 0)
    server.execute_unrecorded("SET", "plain", "1")
    server("GET", "plain")
    assert False in server.verdicts()


@pytest.mark.parametrize("observed", [False, True])
@pytest.mark.parametrize("lost", [False, True])
def test_a_function_runs_the_code_that_was_loaded_last(tmp_path, observed, lost):
    server = Server(tmp_path, observed=observed)
    for step in (1, 10):
        server("FUNCTION", "LOAD", "REPLACE", LIBRARY % step)
        server("FCALL", "order", 1, "orders")
    if lost:
        server.execute_unrecorded("SET", "orders:count", 1)
    server("GET", "orders:count")
    server("FUNCTION", "LIST", "WITHCODE")
    assert (False in server.verdicts()) if lost else server.verdicts() == {True}


@pytest.mark.parametrize("observed", [False, True])
@pytest.mark.parametrize("recorded", [False, True])
def test_unseen_and_stateful_functions_cause_no_false_positive(tmp_path, observed, recorded):
    server = Server(tmp_path, observed=observed)
    (server if recorded else server.execute_unrecorded)("FUNCTION", "LOAD", STATEFUL_LIBRARY)
    server.execute_unrecorded("FUNCTION", "LOAD", LIBRARY % 1)
    for _ in range(3):
        server("FCALL", "next", 1, "k")
        server("GET", "k")
    server("FCALL", "order", 1, "orders")
    server("GET", "orders:count")
    server("FUNCTION", "LIST", "WITHCODE")
    assert server.verdicts() == ({True} if observed else {True, "unknown"})


@pytest.mark.parametrize("lost", [False, True])
@pytest.mark.parametrize(
    "change", [("LOAD", "REPLACE", LIBRARY % 2), ("DELETE", "shop"), ("FLUSH",)]
)
def test_a_lost_change_of_the_libraries_is_reported(tmp_path, change, lost):
    server = Server(tmp_path)
    server("FUNCTION", "LOAD", LIBRARY % 1)
    server("FUNCTION", *change)
    server("FLUSHALL")
    if lost:
        server.execute_unrecorded("FUNCTION", "LOAD", "REPLACE", LIBRARY % 1)
    server("FUNCTION", "LIST", "WITHCODE")
    assert check_recording(server.tape)["kept-writes"].valid is not lost


def test_removing_long_values_from_traces_keeps_the_changed_keys(tmp_path):
    server, path = Server(tmp_path), tmp_path / "history.jsonl"
    server("EVAL", TIME_KEY_SCRIPT, 0, "secret" * 50)
    recording = server.tape.recording(monitor=server.monitor)
    ops = [*recording.operations, *events.operations(recording.seen, None, 0, server.tape.time)]
    path.write_bytes(b"".join(encode_op(op) + b"\n" for op in ops))
    remove_long_values(path, RecordedCommands())
    assert "secret" * 10 not in path.read_text()
    *_, script, _, seen = map(json.loads, path.read_text().splitlines())
    arguments, changed = script["value"][1][:2]
    assert {key.encode() for key in changed} == set(server.state) - {b"plain"}
    assert decoded_call(seen["value"]["scripts"]["#0"]).shortened == [1]
    assert strip_call_numbers(arguments)[1] + "#0" == arguments[1]


LUA_EXPRESSIONS = [
    "redis.call('SMEMBERS', 's')[1]",
    "redis.call('TIME')[2]",
    "math.random(3)",
    "ARGV[1]",
    "redis.call('GET', KEYS[1])",
    "redis.call('SPOP', 's')",
    "redis.call('LPOP', 'l')",
    "redis.call('LLEN', 'l') / 3",
    "#redis.call('KEYS', '*')",
    "next({a = 1, b = 2})",
]
LUA_WRITES = [
    "redis.call('SET', KEYS[1], v)",
    "redis.call('SET', 'k' .. v, 1)",
    "redis.call('SADD', 's', v)",
    "redis.call('RPUSH', 'l', v)",
    "if v == '1' then redis.call('DEL', KEYS[1], 'l') end",
]


@pytest.mark.slow
@pytest.mark.parametrize("observed", [False, True])
@pytest.mark.parametrize("seed", range(amount(10)))
def test_random_scripts_never_contradict_the_model(tmp_path, seed, observed):
    rng, server = random.Random(seed), Server(tmp_path, observed=observed)
    for _ in range(8):
        steps = (
            f"v = tostring({rng.choice(LUA_EXPRESSIONS)}) {rng.choice(LUA_WRITES)}"
            for _ in range(2)
        )
        server("EVAL", f"local v {' '.join(steps)} return v", 1, rng.choice("ab"), rng.randrange(3))
        server.read_all(rng.sample(["a", "b", "l", "s", *server.state], 3))
    recording, model = server.tape.recording(monitor=server.monitor), RecordedCommands()
    model.learn(recording.seen.scripts)
    history = History()
    for op in recording.operations:
        op.index = len(history)
        history.append(op)
    operations = by_database(history.pairs(), model)["0"]
    mark_unbounded_scripts(operations, model, ())
    replay = Replay(model, model.keyspace())
    replay.run(operations)
    assert not replay.unexplained
