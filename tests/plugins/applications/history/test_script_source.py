"""A script counts as computing its commands unless its source shows all of them."""

import pytest

from harness.plugins.applications.history.script_source import may_compute_commands


@pytest.mark.parametrize(
    "source",
    [
        "redis.call(ARGV[1], KEYS[1])",
        "server.pcall('L' .. 'POP', KEYS[1])",
        r"redis.call('LP\79P', KEYS[1])",
        "redis . call(unpack(ARGV))",
        "redis['call'](ARGV[1])",
        "pcall(redis.call, ARGV[1])",
        "local r = redis r.call(ARGV[1])",
        "local run = redis.call run('GET', 'a') run(ARGV[1])",
        "local run = redis.call local other = run other(ARGV[1])",
        "local reply = redis.call(ARGV[1])",
        "_G['redis'].call(ARGV[1])",
        "loadstring(ARGV[1])()",
        "local dashes = '--' redis.call(ARGV[1])",
        "--[[ it's ]] redis.call(ARGV[1], 'a')",
    ],
)
def test_computed_commands(source):
    assert may_compute_commands(source)


@pytest.mark.parametrize(
    "source",
    [
        "return 1",
        "local reply = redis.call( 'JSON.SET', KEYS[1], server.pcall(\"TIME\")[1])",
        "local run = redis.call\nreturn run('GET', KEYS[1])",
        "-- redis.call(name)\nreturn redis.error_reply('the server is full')",
        "--[=[\nredis ]] server\n]=] redis.call( -- why\n'GET', 'redis')",
    ],
)
def test_quoted_commands(source):
    assert not may_compute_commands(source)
