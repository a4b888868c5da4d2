"""Tests how the model interprets the Lua scripts that an application sends."""

import pytest

from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.models.script_interpretation import writable_keys
from harness.plugins.applications.models.static_analysis import analyse_script
from harness.redis.history.recorded_commands import RecordedCommand

MODEL = RecordedCommands.of("redis 7.0")
NOW = 1_800_000_000_000


def model_accepts(keyspace, f, arguments, reply):
    return keyspace.execute(f, RecordedCommand(tuple(arguments), reply, NOW, NOW + 1), True)


@pytest.mark.parametrize("code", ["ERR", "out", "WRONGTYPE"])
@pytest.mark.parametrize("text", ["return redis.error_reply('out of stock')", "return 1"])
def test_script_error_may_have_any_error_code(text, code):
    script = ("EVAL", text, "1", "k")
    keyspace = MODEL.keyspace()
    assert model_accepts(keyspace, "script", script, (("error", code),)) is ("error" in text)


KEYS = [f"session:{i}" for i in range(50)]
DELETE_EACH_SCRIPT = "for _, k in ipairs({}) do redis.call('del', k) end"


@pytest.mark.slow
@pytest.mark.parametrize(
    "text",
    [
        DELETE_EACH_SCRIPT.format("redis.call('keys', 'session:*')"),
        DELETE_EACH_SCRIPT.format("redis.call('scan', 0, 'match', 'session:*', 'count', 5)[2]"),
        DELETE_EACH_SCRIPT.format("redis.call('scan', ARGV[1])[2]"),
        "local at = '0' repeat local got = redis.call('scan', at) at = got[1] "
        + DELETE_EACH_SCRIPT.format("got[2]")
        + " until at == '0'",
        "redis.call('del', redis.call('randomkey'))",
        "redis.call('flushdb')",
        "redis.call('flushall', 'async')",
    ],
)
def test_a_script_may_delete_any_key_of_its_database(text):
    for deleted_key in KEYS:
        keyspace = MODEL.keyspace()
        for key in (*KEYS, "other"):
            assert model_accepts(keyspace, "write", ("SET", key, "1"), "OK")
        assert model_accepts(keyspace, "script", ("EVAL", text, "0", "17"), None)
        assert model_accepts(keyspace, "read", ("GET", deleted_key), None)


@pytest.mark.parametrize("call", ["call", "pcall"])
def test_a_read_only_script_cannot_write(call):
    text = f"if redis.call('exists', KEYS[1]) == 1 then return redis.{call}('del', KEYS[1]) end"
    keyspace = MODEL.keyspace()
    assert model_accepts(keyspace, "write", ("SET", "k", "1"), "OK")
    assert model_accepts(keyspace, "script", ("EVAL_RO", text, "1", "k"), (("error", "ERR"),))
    assert not model_accepts(keyspace, "read", ("GET", "k"), None)


def test_keys_flushed_by_a_script_can_be_restored():
    keyspace = MODEL.keyspace()
    assert model_accepts(keyspace, "write", ("SET", "k", "1"), "OK")
    assert model_accepts(keyspace, "script", ("EVAL", "redis.call('flushdb')", "0"), None)
    assert not model_accepts(keyspace, "read", ("GET", "k"), "1")
    keyspace.restore_keys(keyspace.used)
    assert model_accepts(keyspace, "read", ("GET", "k"), "1")


@pytest.mark.parametrize(
    ("server", "number", "argument"),
    [
        ("redis 7.0", "9.9", "9.9000000000000004"),
        ("redis 7.0", "1e17", "1e+17"),
        ("redis 8.8", "9.9", "9.9"),
        ("redis 8.8", "2^63", "9223372036854776000"),
        ("valkey 9.1", "1e-7", "1e-7"),
        ("valkey 9.1", "1e17", "100000000000000000"),
    ],
)
def test_lua_numbers_are_formatted_as_in_the_servers_version(server, number, argument):
    keyspace = RecordedCommands.of(server).keyspace()
    assert model_accepts(
        keyspace, "script", ("EVAL", f"redis.call('SET', 'k', {number})", "0"), None
    )
    assert model_accepts(keyspace, "read", ("GET", "k"), argument)
    assert not model_accepts(keyspace, "read", ("GET", "k"), "0")


def test_command_with_an_unknown_option_may_have_written():
    keyspace = MODEL.keyspace()
    text = "if redis.call('SET', KEYS[1], 'new', 'FUTURE') then return 1 end"
    assert model_accepts(keyspace, "script", ("EVAL", text, "1", "k"), 1)
    assert model_accepts(keyspace, "read", ("GET", "k"), "new")


# Lua expressions whose values the model cannot predict.
UNDETERMINED = [
    "redis.call('SMEMBERS', 's')[1]",
    "redis.call('HKEYS', 'h')[1]",
    "redis.call('HGETALL', 'h')[1]",
    "redis.call('SRANDMEMBER', 's')",
    "redis.call('TIME')[2] % 2",
    "redis.call('PTTL', 't')",
    "redis.call('XADD', 'x', '*', 'f', 'v')",
    "redis.call('GET', 'unknown')",
    "redis.pcall('INCR', 's').err",
    "select(2, pcall(error, 'x'))",
    "math.random(9)",
    "next({a = 1, b = 2})",
    "(function() for k in pairs({a = 1, b = 2}) do return k end end)()",
    "table.foreach({a = 1, b = 2}, function(k) return k end)",
    "cjson.encode({a = 1, b = 2})",
    "cmsgpack.pack({a = 1, b = 2})",
    "tostring({})",
]
DETERMINED = [
    "redis.call('SCARD', 's')",
    "redis.call('HGET', 'h', 'a')",
    "redis.call('SMEMBERS', 'absent')[1]",
    "next({a = 1})",
    "(function() for k in pairs({5, 6}) do return k end end)()",
    "cjson.encode({1, 2})",
]


@pytest.mark.parametrize("value", UNDETERMINED + DETERMINED)
def test_unpredictable_value_makes_only_the_writable_keys_unknown(value):
    keyspace = MODEL.keyspace([b"unknown"])
    assert model_accepts(keyspace, "write", ("SADD", "s", "a", "b"), 2)
    assert model_accepts(keyspace, "write", ("HSET", "h", "a", "1", "b", "2"), 2)
    assert model_accepts(keyspace, "write", ("SET", "t", "1", "EX", "100"), "OK")
    text = f"local v = {value} if v == 'never' then redis.call('SET', KEYS[1], v) end"
    assert model_accepts(keyspace, "script", ("EVAL", text, "2", "k", "t"), None)
    assert not model_accepts(keyspace, "read", ("GET", "t"), "2"), (
        "the script cannot write this key"
    )
    assert model_accepts(keyspace, "read", ("GET", "k"), "never") is (value in UNDETERMINED)


@pytest.mark.parametrize(
    ("text", "keys"),
    [
        ("return redis.call('GET', ARGV[1])", ""),
        ("redis.call('SET', KEYS[2], f(1, 2)) redis.call('del', 'c')", "bc"),
        ("local x, y = KEYS[1], KEYS[2] redis.call('INCR', y)", "b"),
        ("local call = redis.call call('MSET', KEYS[1], 1, 'c', ARGV[1])", "ac"),
        ("for i = 1, #KEYS do redis.call('INCR', KEYS[i]) end", "ab"),
        ("redis.call('DEL', unpack(KEYS))", "ab"),
        ("-- redis.call('DEL', x)\nreturn [[redis.call('DEL', x)]]", ""),
        ("redis.call('DEL', unpack(ARGV))", None),
        ("redis.call('MSET', KEYS[1], unpack(ARGV))", None),
        ("redis.call('SET', KEYS[1] .. ':n', 1)", None),
        ("local x = KEYS[1] .. ':n' redis.call('INCR', x)", None),
        ("local x = KEYS[1] x = 'c' redis.call('INCR', x)", None),
        ("local x = KEYS[1] f(function(x) redis.call('INCR', x) end)", None),
        ("local x = KEYS[1] f(function() x, y = 1, 2 end) redis.call('INCR', x)", None),
        ("local x = KEYS[1] for _, x in ipairs(ARGV) do redis.call('INCR', x) end", None),
        ("KEYS[1] = 'c' redis.call('INCR', KEYS[1])", None),
        ("table.insert(KEYS, 1, 'c') redis.call('INCR', KEYS[1])", None),
        ("redis.call(ARGV[1], KEYS[1])", None),
        ("pcall(redis.call, 'DEL', 'c')", None),
        ("local r = redis r.call('DEL', 'c')", None),
        ("loadstring(ARGV[1])()", None),
        ("redis.call('JSON.SET', KEYS[1], 1)", None),
    ],
)
def test_the_source_limits_the_keys_that_a_script_may_write(text, keys):
    found = writable_keys(analyse_script(text.encode()), 0, MODEL.keyspace().commands, [b"a", b"b"])
    assert found == (None if keys is None else {key.encode() for key in keys})


@pytest.mark.parametrize(
    ("text", "discarded"),
    [
        ("redis.call('SADD', KEYS[1], 1)\nreturn redis.call('GET', KEYS[1])", [True, False]),
        ("local rcall = redis.call if a then rcall('DEL', 'x') end rcall('del', 'y')", [True] * 2),
        ("redis.call('SET', 'x', redis.call('GET', 'y'))", [False, True]),
        ("if redis.call('SET', 'x', 2) then return 1 end", [False]),
        ("local n = -- a note\nredis.call('INCR', 'x') return n", [False]),
        ("local n = 1 + 2 *\nredis.call('INCR', 'x') return n", [False]),
        ("local yes = a and\nredis.call('INCR', 'x') return n", [False]),
        ("return {1; redis.call('INCR', 'x')}", [False]),
        ("redis.call('GET', 'x'):gsub('.', f)", [False]),
        ("return pcall(function() redis.call('INCR', 'x') end)", [False]),
    ],
)
def test_a_reply_is_discarded_only_if_the_call_is_a_statement(text, discarded):
    assert [site.discarded for site in analyse_script(text.encode()).sites] == discarded


@pytest.mark.parametrize(
    ("rest", "unused"),
    [
        ("return 1", [True, True]),
        ("return r[1]", [False, True]),
        ("return type(r[#r])", [True, False]),
        ("return {r[2], r[1]}", [False, False]),
        ("return r", [False, False]),
        ("local i = 1 return r[i]", [False, False]),
        ("return r[#r - 1]", [False, False]),
        ("r[2] = nil return r[#r]", [False, False]),
        ("redis.setresp(3) return r[#r]", [False, False]),
        ("return pcall(f)", [False, False]),
        (".. other", [False, False]),
    ],
)
def test_a_reply_in_a_table_is_unused_only_if_no_index_can_reach_it(rest, unused):
    text = "local r = {redis.call('GET', 'a'), redis.pcall('GET', 'b')} " + rest
    assert [site.unused for site in analyse_script(text.encode()).sites] == unused
