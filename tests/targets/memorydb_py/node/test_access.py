"""Tests ACL enforcement against a live Redis 7.0."""

import random
import shlex

import hiredis
import pytest

from targets.engine.command_table import server_command_table
from targets.engine.introspection.permissions import CATEGORIES, categories_of, key_flags
from targets.engine.table import find
from targets.engine.version import REFERENCE
from targets.memorydb_py.node.access.users import Users
from targets.memorydb_py.node.commands import COMMANDS
from tests.support.command_shapes import SHAPES, RandomCommands
from tests.support.exploration import amount
from tests.support.live_redis import Redis
from tests.support.memorydb.redis_baseline import NOT_IN_REDIS_7_0, port
from tests.targets.memorydb_py.shards import CLOSED, Shards

__all__ = ["port"]

TABLE = {**server_command_table(REFERENCE), **COMMANDS}
NON_CATEGORY_RULES = """
    +get -set +xgroup -xgroup|create +object|encoding -del allcommands nocommands
    ~* ~s* %R~* %W~* %R~l* %W~[hz]* %RW~*1 allkeys resetkeys &* &c* resetchannels
    (+@write|%W~*) (+@read|~s*) (+@all|%R~*|&*) clearselectors reset +nothing %X~a (+get
"""
RULES = [
    *(f"{sign}@{name}" for sign in "++-" for name in ("all", *CATEGORIES)),
    *NON_CATEGORY_RULES.split(),
]


def query_redis(redis, *arguments):
    reader = hiredis.Reader(replyError=hiredis.ReplyError)
    reader.feed(redis.call(*arguments))
    return reader.gets()


def random_commands(rng, count):
    shapes = RandomCommands(rng, lambda: 10**12)
    for _ in range(count):
        arguments = shapes.generate_command(rng.choice(sorted(SHAPES)))
        command = tuple(word if isinstance(word, bytes) else word.encode() for word in arguments)
        spec = find(TABLE, command)
        if spec.has_valid_arity(command) and (spec.keys_of(command) or not spec.movable):
            yield spec, command


@pytest.mark.real
def test_acl_categories_match_redis(port):
    redis, mismatches = Redis(port), {}
    for name, spec in TABLE.items():
        if name not in NOT_IN_REDIS_7_0:
            from_redis = [
                each[1:].decode() for each in query_redis(redis, "COMMAND", "INFO", name)[0][6]
            ]
            if from_redis != categories_of(spec):
                mismatches[name] = from_redis, categories_of(spec)
    redis.close()
    assert not mismatches


@pytest.mark.real
def test_key_flags_match_redis(port):
    redis, mismatches = Redis(port), {}
    for spec, command in random_commands(random.Random(1), 3000):
        from_redis = (
            query_redis(redis, "COMMAND", "GETKEYSANDFLAGS", *command) if len(command) > 1 else []
        )
        ours = [[key, [flag.encode() for flag in flags]] for key, flags in key_flags(spec, command)]
        if isinstance(from_redis, list) and sorted(from_redis) != sorted(ours):
            mismatches[spec.name] = command, from_redis, ours
    redis.close()
    assert not mismatches


@pytest.mark.real
def test_random_acl_rules_allow_the_same_commands_as_in_redis(port):
    redis, rng, users = Redis(port), random.Random(2), Users(TABLE)
    allowed = refused = 0
    rounds = amount(60)
    for _ in range(rounds):
        rules = [r.replace("|", " ") if r[0] == "(" else r for r in rng.choices(RULES, k=3)]
        rules = [rule.encode() for rule in rules]
        from_redis = query_redis(redis, "ACL", "SETUSER", "u", *rules)
        try:
            user, ours = users.set_user(b"u", rules), b"OK"
        except ValueError as e:
            assert f"ERR {e}" == str(from_redis), rules  # noqa: PT017
            continue
        assert ours == from_redis, rules
        # Round trip: parsing the user's ACL LIST line must yield the same permissions.
        user = Users(TABLE, file=user.acl_list_line())[b"u"]
        for spec, command in random_commands(rng, 20):
            is_allowed = query_redis(redis, "ACL", "DRYRUN", "u", *command) == b"OK"
            assert is_allowed == (user.find_denial(spec, command) is None), (
                user.acl_list_line(),
                command,
            )
            allowed, refused = allowed + is_allowed, refused + (not is_allowed)
    redis.close()
    assert min(allowed, refused) > rounds * 5 / 3


ACL_SESSION = """
    ACL SETUSER app on >pw ~{t}a* %R~{t}r &news +@all -del
    ACL SETUSER off off >pw
    AUTH off pw
    AUTH app wrong
    AUTH app pw
    ACL WHOAMI
    SET {t}a 1
    GET {t}r
    GET {t}b
    SET {t}r 1
    DEL {t}a
    PUBLISH other x
    PSUBSCRIBE n*
    EVAL "return redis.call('GET', '{t}b')" 0
    EVAL "return redis.call('DEL', '{t}a')" 0
    EVAL "return redis.call('PUBLISH', 'other', 'x')" 0
    EVAL "return {redis.acl_check_cmd('GET', '{t}r'), redis.acl_check_cmd('DEL', '{t}a')}" 0
    MULTI
    GET {t}b
    EXEC
    ACL DRYRUN app GET {t}b
    ACL DRYRUN app DEL {t}a
    ACL DRYRUN nobody GET a
    ACL DRYRUN app GET
    ACL CAT nothing
    ACL GENPASS 0
    ACL DELUSER default
    ACL GETUSER nobody
    ACL USERS
    RESET
    ACL WHOAMI
    ACL DELUSER app off nobody
"""


@pytest.mark.real
def test_acl_session_replies_match_redis(port):
    lines = [shlex.split(line) for line in ACL_SESSION.strip().split("\n")]
    redis = Redis(port)
    redis.call("ACL", "DELUSER", "u")
    from_redis = [(arguments, repr(query_redis(redis, *arguments))) for arguments in lines]
    redis.close()

    async def scenario(shards):
        client = await shards.to_primary()
        assert [
            (arguments, repr(await client.ask(tuple(arguments)))) for arguments in lines
        ] == from_redis

    Shards(1, nodes=1).run(scenario)


@pytest.mark.system
def test_changing_a_user_affects_its_open_connections_immediately():
    async def scenario(shards):
        primary = await shards.primary()
        operator = await shards.connect(primary, "ACL SETUSER u on nopass ~* &* +@all")
        queued, listener, other = [await shards.connect(primary, "AUTH u x") for _ in range(3)]
        await queued.asks("MULTI", "SET a 1")
        await listener.ask("SUBSCRIBE news")
        await operator.ask("ACL SETUSER u -set resetchannels")
        assert "NOPERM" in str(await queued.ask("EXEC"))
        assert str(await other.ask("SET a 1")).startswith("NOPERM")
        assert await listener.reply() == CLOSED
        assert await operator.asks("GET a", "ACL DELUSER u") == [None, 1]
        assert await other.reply() == CLOSED
        (refusal,) = await operator.ask("ACL LOG 1")
        assert refusal[2:10:2] == [b"reason", b"context", b"object", b"username"]
        assert refusal[3:10:2] == [b"command", b"toplevel", b"set", b"u"]

    Shards(2, nodes=1).run(scenario)
