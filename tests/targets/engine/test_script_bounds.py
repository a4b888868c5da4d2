"""Scripts that exceed the time or memory limits fail without affecting the server."""

import random
import sys
import time
from typing import Any

import pytest

from harness.redis.resp import Error
from harness.redis.version import Version
from targets.engine.command_table import server_command_table
from targets.engine.lua.interpreter import (
    MAX_MEMORY_BYTES,
    MAX_SOURCE_BYTES,
    discard_idle_interpreter,
)
from targets.engine.lua.scripts import MAX_SECONDS, MAX_UNITS
from targets.engine.protocol import Context
from targets.engine.python import PythonEngine
from targets.engine.version import REFERENCE
from tests.support.exploration import EXPLORING

LIMIT_ERROR_MESSAGES = (
    "ran for too long",
    "not enough memory",
    "too big",
    "elements",
    "stack overflow",
    "at most",
)
EXPENSIVE_SCRIPTS = {
    "rep": "for i=1,1e6 do local s = string.rep('x', 2^26) end return 1",
    "rep, kept": "local t={} for i=1,1e6 do t[i]=string.rep('x', 2^20)..i end return 1",
    "rep, method": "while true do local s = ('x'):rep(2^24) end",
    "find": "return string.find(string.rep('a', 3000), string.rep('a*', 30)..'b')",
    "find, options": "return string.find(string.rep('a', 40), string.rep('a?', 40)..'b')",
    "find, from every place": "return string.find(string.rep('a', 2000000), '.-b')",
    "match": "return string.match(string.rep('a', 300000), '(.-)(.-)(.-)(.-)b')",
    "gmatch": "for w in string.gmatch(string.rep('a', 2000), '(a*)(a*)(a*)(a*)b') do end return 1",
    "gsub": "return (string.gsub(string.rep('a', 2000), 'a*a*a*a*a*b', 'x'))",
    "gsub, growth": "local s='x' for i=1,60 do s = string.gsub(s, 'x', 'xxxxxxxxxx') end return #s",
    "gsub, replacement": "return #string.gsub(string.rep('x', 1e5), 'x', string.rep('y', 1e5))",
    "cjson.decode": "return #cjson.decode('['..string.rep('1,', 3e6)..'1]')",
    "cjson.decode, nested": "return cjson.decode(string.rep('[', 5e6))",
    "cjson.encode": "local t={} for i=1,1e6 do t[i]=i end return #cjson.encode(t)",
    "cjson.encode, shared": "local t={1} for i=1,40 do t={t,t} end return #cjson.encode(t)",
    "cmsgpack.unpack": "return #{cmsgpack.unpack(string.rep(string.char(1), 4e6))}",
    "cmsgpack.pack, shared": "local t={1} for i=1,15 do t={t,t,t,t} end return #cmsgpack.pack(t)",
    "struct.size": "return struct.size(string.rep('c1', 2e7))",
    "struct.pack": "return #struct.pack(string.rep('x', 3e7))",
    "concat": "local t={} for i=1,1000 do t[i]=string.rep('x', 2^18) end return #table.concat(t)",
    "insert": "local t={} while true do table.insert(t, 1, 'x') end",
    "format": "local s='x' for i=1,60 do s=string.format('%s%s', s, s) end return #s",
    "..": "local s='x' for i=1,60 do s=s..s end return #s",
    "recursion": "local function f(n) return 1 + f(n+1) end return f(1)",
    "pcall": "while true do pcall(function() while true do end end) end",
    "sort": "local t={} for i=1,1e5 do t[i]=i%1000 end for i=1,1000 do table.sort(t) end return 1",
    "bit": "for i=1,1e9 do bit.band(i, 255) end return 1",
    "redis.call": "while true do redis.call('GET','x') end",
    "sha1hex": "local s=string.rep('x',2^26) for i=1,1e6 do redis.sha1hex(s) end return 1",
    "reply": "local t={} for i=1,4e6 do t[i]='x' end return t",
    "reply, repeated": "local s=string.rep('x',2^20) local t={} for i=1,5e3 do t[i]=s end return t",
    "source": "local t = {} " + "t[1]=1 " * (MAX_SOURCE_BYTES // 7),
    "gfind": "return string.gfind(string.rep('a', 20000), '.-.-.-.-b')()",
    "find, class": "return string.find(('a'):rep(1e7), '[' .. ('z'):rep(2e6) .. ']')",
    "find, plain": "local a = ('a'):rep(4e6) return string.find(a, a:sub(1, 2e6)..'b', 1, true)",
    "find, letters": "local a=string.rep('a', 4e6) return string.find(a, a:sub(1, 2e6)..'b')",
    "find, star": "local a=string.rep('a', 4e6) return string.find(a, a:sub(1, 2e6)..'b*')",
    "gsub, empty": "return #string.gsub(('a '):rep(4e5), '(%f[%w])', ('%1'):rep(4e5))",
    "foreach": """
        local T = {} for i=1,60 do T[{}] = table.foreach end
        for _=1,8 do
          local n = {}
          for i=1,60 do
            local c = {} for k, v in pairs(T) do c[k] = v end
            n[c] = table.foreach
          end
          T = n
        end
        table.foreach(T, table.foreach)""",
    "cjson.encode, escapes": "return #cjson.encode(string.rep(string.char(1), 3e7))",
    "rep, nan": "string.rep('a', 0/0) for i=1,1e9 do local x = i end return 1",
    "loadstring": "return loadstring('while true do pcall(function() while 1 do end end) end')()",
    "xpcall": "while 1 do xpcall(function() while 1 do end end, function() while 1 do end end) end",
    "map, shared": "local t={map={}} for i=1,40 do t={map={a=t, b=t}} end return t",
    "byte": "return #{string.byte(string.rep('x', 1e8), 1, -1)}",
    "upper": "local s=string.rep('x',2^25) for i=1,1e6 do s:upper() end return 1",
}
# These scripts reach their expensive step immediately, so a tenth of the work and time limits is an
# equally good test. The nightly run uses the full limits.
IMMEDIATELY_EXPENSIVE = {
    "find", "find, options", "match", "gmatch", "gsub", "gsub, replacement", "gfind", "pcall",
    "xpcall", "loadstring", "bit", "redis.call", "rep, nan", "map, shared", "foreach",
    "cjson.encode, shared", "cmsgpack.pack, shared",
}  # fmt: skip
MALFORMED_DATA_ERRORS = {
    r"return cmsgpack.unpack('\129\203\127\248\0\0\0\0\0\0\1')": "Bad data format in input",
    "return struct.unpack('>'..('bc0'):rep(21000), string.char(254)..('x'):rep(3e5))": "too short",
}


def eval_script(engine: PythonEngine, script: str, *args: str) -> Any:
    """Return the reply of EVAL."""
    command = (b"EVAL", script.encode(), b"0", *(a.encode() for a in args))
    return engine.execute(command, Context(1000, random.Random(1))).reply


@pytest.fixture(scope="module")
def engine() -> PythonEngine:
    return PythonEngine(clock=time.process_time_ns)


@pytest.mark.slow
@pytest.mark.parametrize("name", EXPENSIVE_SCRIPTS)
def test_a_script_stops_within_its_limits(
    engine: PythonEngine, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    divisor = 10 if name in IMMEDIATELY_EXPENSIVE and not EXPLORING else 1
    monkeypatch.setattr("targets.engine.lua.scripts.MAX_UNITS", MAX_UNITS // divisor)
    monkeypatch.setattr("targets.engine.lua.scripts.MAX_SECONDS", MAX_SECONDS / divisor)
    began = time.process_time()
    reply = eval_script(engine, EXPENSIVE_SCRIPTS[name])
    assert isinstance(reply, Error), reply
    assert any(text in str(reply) for text in LIMIT_ERROR_MESSAGES), reply
    # Some scripts stop at a size limit, which this test does not reduce, so allow the full time
    # limit. The time is meaningless while `make coverage` traces each line.
    assert sys.gettrace() or time.process_time() - began < MAX_SECONDS + 1
    monkeypatch.undo()
    # The failed script's garbage must not count against the next script's memory limit.
    assert eval_script(engine, "local t={} for i=1,1e5 do t[i]={i} end return #t") == 100_000


def test_a_script_also_has_a_time_limit() -> None:
    now = iter(range(0, 10**18, 10**8))  # each clock read advances the time by 0.1 s
    engine = PythonEngine(clock=lambda: next(now))
    assert "too long" in str(eval_script(engine, "for i=1,1e5 do local s = i..'' end return 1"))
    assert "too long" in str(
        eval_script(engine, "for i=1,100 do redis.call('GET', 'x') end return 1")
    )
    assert eval_script(engine, "return 1") == 1


@pytest.mark.slow
def test_memory_is_bounded_only_while_a_script_runs(engine: PythonEngine) -> None:
    """Outside a script, Lua cannot raise an error, so hitting the limit would abort the process."""
    big = "x" * (MAX_MEMORY_BYTES // 2 + 1)
    assert eval_script(engine, "return #ARGV[1]", big) == len(big)
    # The script may return an error, but must not abort the process.
    eval_script(engine, "return #ARGV", big, big)
    assert eval_script(engine, "return 1") == 1


@pytest.mark.parametrize(
    "script",
    [
        "return {string.gsub(text, '%d+(%a-)c', '<%1>')}",
        "return {string.gsub(text, '^a.-c', '%0%0')}",
        "return {string.gsub(text, '(a)(.-)c', {a='x'})}",
        "return {string.gsub(text, 'a.-c', function(m) return #m end, 7)}",
        "return {string.gsub(text, '()x*', '%1.')}",
        "return {string.find(text, '(%d+).-z')}",
        "return {string.find(text, 'b.-c', 9)}",
        "return {string.match(text, '^(.-)%s*$')}",
        "local n = {} for a, b in string.gmatch(text, '(%d)(.-)c') do n[#n+1] = a..b end return n",
        "local n = {} for a in string.gmatch(text, '%a*-') do n[#n+1] = a end return n",
        "return {pcall(string.match, text, '(a')}",
        "return {pcall(string.gsub, text, 'a.-c', '%3')}",
        "return {pcall(string.rep)}",
        "return {pcall(string.find, {}, 'x')}",
    ],
)
def test_patterns_match_long_strings_like_short_ones(
    engine: PythonEngine, script: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Long strings use the pattern matcher written in Lua."""
    short = "local text = '12ab 3bc-' .. string.rep('ab1c-', 3) "
    expected = eval_script(engine, short + script)
    assert not isinstance(expected, Error)
    discard_idle_interpreter()
    monkeypatch.setattr("targets.engine.lua.interpreter.MAX_PATTERN_STEPS", 0)
    try:
        assert eval_script(PythonEngine(), short + script) == expected
    finally:
        discard_idle_interpreter()


@pytest.mark.parametrize("script", MALFORMED_DATA_ERRORS)
def test_malformed_data_is_an_error_that_a_script_can_catch(
    engine: PythonEngine, script: str
) -> None:
    reply = eval_script(engine, script)
    assert isinstance(reply, Error)
    assert MALFORMED_DATA_ERRORS[script] in str(reply)
    body = script.removeprefix("return ")
    assert eval_script(engine, f"return tostring(pcall(function() return {body} end))") == b"false"


def test_replaced_lua_library_functions_behave_normally(engine: PythonEngine) -> None:
    script = """
        local n, words = 0, {}
        table.foreach({a=1, b=2}, function(k, v) n = n + v end)
        table.foreachi({4, 5}, function(i, v) n = n + i * v end)
        for w in string.gfind('a b', '%a') do words[#words + 1] = w end
        local far = string.rep('x', 1e5) .. 'needle'
        return {n, words, table.foreach({7}, function(k, v) return v end), string.rep('', 1e9),
          string.find(far, far:sub(-3000), 1, true), string.find('a+b', '+', 1, true),
          cjson.encode('a/"' .. string.char(1, 127)), string.find('aab', 'ab')}"""
    text = rb'"a\/\"\u0001\u007f"'
    assert eval_script(engine, script) == [17, [b"a", b"b"], 7, b"", 97007, 2, text, 2, 3]


def test_changes_to_lua_libraries_do_not_outlive_a_script(engine: PythonEngine) -> None:
    for change in ("string.sub = nil", "rawset(math, 'more', 1)", "setmetatable(redis, {})"):
        assert "readonly" in str(eval_script(engine, change))
    assert eval_script(engine, "table.insert(math, 1) table.insert(_G, 1) return #math") == 1
    redis_6_engine = PythonEngine(version=Version("redis", (6, 2)))
    assert eval_script(redis_6_engine, "math.more = 1 return math.more") == 1
    inspect_libraries = "return {string.sub('abc', 2), math.more == nil, #math, #_G}"
    assert eval_script(engine, inspect_libraries) == [b"bc", 1, 0, 0]
    assert eval_script(engine, "return redis.call('PING')") == b"PONG"
    assert "readonly" in str(eval_script(engine, "string = 5"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "why"),
    [
        ("while true do end", "timeout"),
        ("local s='x' for i=1,18 do s=s..s end for i=1,1e5 do local t=s..i end", "timeout"),
        ("local s,t='x',{} for i=1,20 do s=s..s end for i=1,40 do t[i]=s..i end", "memory"),
    ],
)
def test_function_load_has_stricter_limits_on_a_primary_than_on_a_replica(body, why):
    code = f"#!lua name=big\n{body} redis.register_function('f', function() end)".encode()
    load, began = (b"FUNCTION", b"LOAD", code), time.process_time()
    served = PythonEngine(commands=server_command_table(REFERENCE), clock=time.process_time_ns)
    assert why in str(served.execute(load, Context(1000, random.Random(1))).reply)
    assert time.process_time() - began < 1
    if why == "memory":
        assert served.apply([load]).reply is None


def test_the_state_of_functions_is_private_to_their_engine(engine):
    code = (
        b"#!lua name=n\nlocal n = 0 redis.register_function('f', function() n = n + 1 return n end)"
    )
    context = Context(1000, random.Random(1))
    engines = [PythonEngine(commands=server_command_table(REFERENCE)) for _ in range(2)]
    for each in engines:
        each.apply([(b"FUNCTION", b"LOAD", code)])
    for count in (1, 2):
        assert [each.execute((b"FCALL", b"f", b"0"), context).reply for each in engines] == [
            count
        ] * 2
        eval_script(engine, "local t={} for i=1,50 do t[i]=string.rep('x', 2^20)..i end")


@pytest.mark.slow
def test_garbage_collection_never_redirects_the_commands_of_a_script() -> None:
    """Arguments of random sizes make Lua collect garbage at many different moments."""
    library = (
        b"#!lua name=l\n"
        b"redis.register_function('f', function() math.random() return redis.call('INCR', 'n') end)"
    )
    for seed in range(150):
        rng, engine = random.Random(seed), PythonEngine(commands=server_command_table(REFERENCE))
        context = Context(1, rng)
        for count in range(1, 31):
            if count == 1 or rng.random() < 0.3:
                engine.execute((b"FUNCTION", b"LOAD", b"REPLACE", library), context)
            garbage = [rng.randbytes(300) for _ in range(rng.randrange(60))]
            assert engine.execute((b"FCALL", b"f", b"0", *garbage), context).reply == count, seed
