"""Tests ACL enforcement against a live Redis 7.0."""

from __future__ import annotations

import random
import shlex

import hiredis
import pytest

from targets.engine.introspection.permissions import CATEGORIES, categories_of, key_flags
from targets.engine.server_commands import served_by
from targets.engine.table import find
from targets.engine.version import REFERENCE
from targets.memorydb_py.node.access.users import Users
from targets.memorydb_py.node.commands import COMMANDS
from tests.support.command_shapes import SHAPES, RandomCommands
from tests.support.exploration import amount
from tests.support.live import Redis
from tests.targets.memorydb_py.node.test_commands_beside_redis import NOT_OF_REDIS, port
from tests.targets.memorydb_py.shards import CLOSED, Shards

__all__ = ["port"]

TABLE = {**served_by(REFERENCE), **COMMANDS}
OTHERS = """
    +get -set +xgroup -xgroup|create +object|encoding -del allcommands nocommands
    ~* ~s* %R~* %W~* %R~l* %W~[hz]* %RW~*1 allkeys resetkeys &* &c* resetchannels
    (+@write|%W~*) (+@read|~s*) (+@all|%R~*|&*) clearselectors reset +nothing %X~a (+get
"""
RULES = [*(f"{sign}@{name}" for sign in "++-" for name in ("all", *CATEGORIES)), *OTHERS.split()]


def query_redis(redis, *words):
    reader = hiredis.Reader(replyError=hiredis.ReplyError)
    reader.feed(redis.call(*words))
    return reader.gets()


def commands(rng, count):
    shapes = RandomCommands(rng, lambda: 10**12)
    for _ in range(count):
        words = shapes.draw_of(rng.choice(sorted(SHAPES)))
        command = tuple(word if isinstance(word, bytes) else word.encode() for word in words)
        spec = find(TABLE, command)
        if spec.fits(command) and (spec.keys_of(command) or not spec.movable):
            yield spec, command


@pytest.mark.real
def test_categories_are_those_of_redis(port):
    redis, wrong = Redis(port), {}
    for name, spec in TABLE.items():
        if name not in NOT_OF_REDIS:
            theirs = [
                each[1:].decode() for each in query_redis(redis, "COMMAND", "INFO", name)[0][6]
            ]
            if theirs != categories_of(spec):
                wrong[name] = theirs, categories_of(spec)
    redis.close()
    assert not wrong


@pytest.mark.real
def test_what_commands_do_to_their_keys_is_as_in_redis(port):
    redis, wrong = Redis(port), {}
    for spec, command in commands(random.Random(1), 3000):
        theirs = (
            query_redis(redis, "COMMAND", "GETKEYSANDFLAGS", *command) if len(command) > 1 else []
        )
        ours = [[key, [flag.encode() for flag in flags]] for key, flags in key_flags(spec, command)]
        if isinstance(theirs, list) and sorted(theirs) != sorted(ours):
            wrong[spec.name] = command, theirs, ours
    redis.close()
    assert not wrong


@pytest.mark.real
def test_random_rules_allow_what_they_allow_in_redis(port):
    redis, rng, users = Redis(port), random.Random(2), Users(TABLE)
    allowed = refused = 0
    rounds = amount(60)
    for _ in range(rounds):
        rules = [r.replace("|", " ") if r[0] == "(" else r for r in rng.choices(RULES, k=3)]
        rules = [rule.encode() for rule in rules]
        theirs = query_redis(redis, "ACL", "SETUSER", "u", *rules)
        try:
            user, ours = users.change(b"u", rules), b"OK"
        except ValueError as e:
            assert f"ERR {e}" == str(theirs), rules  # noqa: PT017
            continue
        assert ours == theirs, rules
        # Round trip: parsing the user's ACL LIST line must yield the same permissions.
        user = Users(TABLE, file=user.line())[b"u"]
        for spec, command in commands(rng, 20):
            may = query_redis(redis, "ACL", "DRYRUN", "u", *command) == b"OK"
            assert may == (user.denial(spec, command) is None), (user.line(), command)
            allowed, refused = allowed + may, refused + (not may)
    redis.close()
    assert min(allowed, refused) > rounds * 5 / 3


DIALOGUE = """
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
    lines = [shlex.split(line) for line in DIALOGUE.strip().split("\n")]
    redis = Redis(port)
    redis.call("ACL", "DELUSER", "u")
    theirs = [(words, repr(query_redis(redis, *words))) for words in lines]
    redis.close()

    async def scenario(shards):
        talk = await shards.to_primary()
        assert [(words, repr(await talk.ask(tuple(words)))) for words in lines] == theirs

    Shards(1, nodes=1).run(scenario)


def test_a_change_of_a_user_holds_for_its_connections_at_once():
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
