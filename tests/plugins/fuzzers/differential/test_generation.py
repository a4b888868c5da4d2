"""Tests that generated commands are safe, reproducible and mostly valid."""

import random
import socket
from collections import Counter

import hiredis
import pytest

from harness.plugins.fuzzers.differential.generation import Grammar, Round, Scope, inner_commands
from harness.plugins.fuzzers.differential.generation.calls import Calls
from harness.plugins.fuzzers.differential.generation.old_payloads import old_payload
from harness.plugins.fuzzers.generation.scripts import SCRIPTS, script_arguments
from targets.engine.models.sequential import CommandModel
from tests.support.exploration import random_for, seeds, soak
from tests.support.live_redis import redis_server

NOW_MS = 1_800_000_000_000
OWNED, FOREIGN = Scope(b"{h}", owned=True, databases=3), Scope(b"{h}", databases=3)
TRANSACTIONS = {b"MULTI", b"EXEC", b"DISCARD", b"UNWATCH"}
KEY = ["name", "key", "type", "key"]


def text(name, *fields):
    return ["name", name, "type", "string", *fields]


def grammar_with(*commands):
    """Return the engine's grammar, extended by commands (name, group, flags, arguments)."""
    docs, info = map(list, CommandModel().command_docs())
    for name in ("multi", "exec", "discard", "watch", "unwatch", "select", "move", "swapdb"):
        info.append([name, -1, []])
    for name, group, flags, arguments in commands:
        docs += name, ["group", group, "arguments", arguments]
        info.append([name, -1, flags])
    return Grammar(docs, info)


def generated(grammar, scope, rounds):
    """Yield each round with each of its commands, including the commands within scripts."""
    for seed in rounds:
        round_ = Round(grammar, random.Random(seed), scope)
        steps = round_.setup(NOW_MS) + round_.steps(80, NOW_MS)
        others = *round_.reads(3, NOW_MS), round_.blocked(NOW_MS)
        for step in *steps, filter(None, others):
            for command in step:
                for each in dict.fromkeys([command, *inner_commands(command)]):
                    yield round_, each


@pytest.mark.slow
def test_a_seed_determines_the_commands():
    first, again, other = (
        [command for _, command in generated(grammar_with(), OWNED, rounds)]
        for rounds in (range(10), range(10), range(10, 20))
    )
    assert first == again != other


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(5))
def test_documentation_cannot_introduce_a_host_a_path_or_an_administrative_command(seed):
    rng = random.Random(seed)
    unsafe = [
        ("replicaof", "server", ["write"], [text("value")]),
        ("bad.admin", "module", ["write", "admin"], [KEY]),
        ("bad.tofile", "module", ["write"], [KEY, text("value")]),
        ("bad.keyless", "module", ["write"], [[*KEY, "flags", ["optional"]]]),
    ]
    options = []
    for i in range(30):
        group = rng.choice(("module", "search", "generic", "string"))
        names = ["host", "Port", "file_name", "dir", "backup-path", "url", "ip"]
        argument = text(rng.choice(names + ["target"] * 4 * (group in ("module", "search"))))
        for _ in range(rng.randrange(3)):
            kind = rng.choice(("block", "oneof"))
            argument = ["name", "part", "type", kind, "arguments", [text("value"), argument]]
        unsafe.append((f"bad.{i}", group, ["write"], [KEY, argument]))
        options.append([*argument, "token", "UNSAFE", "flags", ["optional"]])
    safe = ("good.add", "module", ["write"], [KEY, text("item"), *options])
    grammar = grammar_with(safe, *unsafe)
    names = {name.upper() for name, *_ in unsafe}
    commands = [command for _, command in generated(grammar, OWNED, seeds(100))]
    assert names <= set(grammar.omitted)
    assert names.isdisjoint(command[0].decode() for command in commands)
    assert {len(command) for command in commands if command[0] == b"GOOD.ADD"} == {3}


@pytest.mark.slow
def test_a_foreign_server_gets_only_transactions_and_commands_on_the_rounds_keys():
    grammar = grammar_with(("good.add", "module", ["write"], [KEY]))
    for round_, command in generated(grammar, FOREIGN, seeds(300)):
        assert command[0] in TRANSACTIONS or set(command) & set(round_.keys), command
        assert command[0] not in (b"MOVE", b"COMMAND", b"FCALL", b"PUBLISH", b"GOOD.ADD")
        assert b"DB" not in command
        assert not round_.settings


@pytest.mark.slow
def test_a_truncated_sort_gets_no_other_destination(monkeypatch):
    def drop_destination(self, call, first, keys):
        if b"STORE" in call:
            del call[call.index(b"STORE") + 1 :]

    monkeypatch.setattr(Calls, "_corrupt", drop_destination)
    grammar, truncated = grammar_with(), 0
    sort = next(each for each in grammar.keyed if each.words == ("SORT",))
    for seed in seeds(40):
        round_ = Round(grammar, random.Random(seed), FOREIGN)
        for call in (round_._calls.generate(sort) for _ in range(200)):
            destination = call[call.index(b"STORE") + 1 :][:1] if b"STORE" in call else ()
            assert set(destination) <= set(round_.keys), call
            truncated += call[-1] == b"STORE" and call.count(b"GET") > 1
    assert truncated


@pytest.mark.slow
def test_excluded_commands_and_options_are_never_generated():
    excluded = frozenset({"SADD", "DEL", "XGROUP CREATE", "XADD NOMKSTREAM", "MULTI", "SELECT"})

    def found(scope):
        commands = [command for _, command in generated(grammar_with(), scope, seeds(200))]
        words = {form: set(form.encode().split()) for form in excluded}
        return {form for form in excluded if any(map(words[form].issubset, commands))}

    assert found(OWNED) == excluded
    assert not found(Scope(b"{h}", owned=True, databases=3, excluded=excluded))


@pytest.mark.slow
def test_steps_close_their_transactions_and_track_the_database():
    grammar = grammar_with()
    for seed in seeds(200):
        round_, database = Round(grammar, random.Random(seed), OWNED), 0
        for step in round_.steps(80, NOW_MS):
            is_open = False
            for name, *arguments in step:
                if name in (b"MULTI", b"EXEC", b"DISCARD", b"WATCH"):
                    assert is_open == (name in (b"EXEC", b"DISCARD")), step
                    is_open = name == b"MULTI"
                database = int(arguments[0]) if name == b"SELECT" else database
            assert not is_open
        assert round_.database == database


def test_a_server_without_documentation_gets_the_engines_syntax_for_its_own_commands():
    info = [["xgroup", -2, ["write"]], ["set", -3, ["write"]], ["cas", -4, ["write"]]]
    grammar = Grammar(Exception("unknown subcommand"), info)
    sent = {command[0] for _, command in generated(grammar, OWNED, range(20))}
    assert sent == {b"SET", b"XGROUP"}
    assert grammar.omitted == ["CAS"]


def test_a_script_call_unwraps_to_its_commands():
    commands = [(b"SET", b"k", b"2"), (b"DBSIZE",)]
    call = (b"EVAL", SCRIPTS[0], *script_arguments(commands, [b"j", b"k"]))
    assert call[2:4] == (b"1", b"k")
    assert inner_commands(call) == commands
    assert inner_commands(call[:-1]) == [call[:-1]]


# --- on real servers


def connect(port):
    return socket.create_connection(("127.0.0.1", port), timeout=60)


def calls(connection, *commands, **options):
    connection.sendall(b"".join(map(hiredis.pack_command, commands)))
    reader, replies = hiredis.Reader(**options), []
    while len(replies) < len(commands):
        if (reply := reader.gets()) is not False:
            replies.append(reply)
        else:
            data = connection.recv(1 << 16)
            assert data, f"the server crashed in {commands[len(replies) :]}"
            reader.feed(data)
    return replies


def executed(port, scope, rounds, user="default"):
    """Run rounds as an ACL user. Return the grammar, and each command with its reply."""
    results = []
    with connect(port) as admin, connect(port) as client:
        grammar = Grammar(*calls(admin, ("COMMAND", "DOCS"), ("COMMAND",), encoding="utf-8"))
        assert calls(client, ("AUTH", user, "any")) == [b"OK"]
        for seed in rounds:
            round_ = Round(grammar, random.Random(seed), scope)
            calls(admin, ("FLUSHALL",), *(("CONFIG", "SET", *s) for s in round_.settings.items()))
            now_ms = int(calls(admin, ("TIME",))[0][0]) * 1000
            for batch in range(3):
                steps = round_.steps(40, now_ms) if batch else round_.setup(now_ms)
                commands = [command for step in steps for command in step]
                for result in zip(commands, calls(client, *commands), strict=True):
                    round_.observe(*result)
                    results.append(result)
            if round_.database:
                calls(client, ("SELECT", "0"))
    return grammar, results


@pytest.mark.soak
@pytest.mark.real
@pytest.mark.parametrize("version", ["valkey-9.1", soak("redis-7.0")])
def test_every_frequent_command_and_option_succeeds(version, tmp_path):
    options = "--hz", "500", "--maxmemory-policy", "allkeys-lfu"
    with redis_server(tmp_path, *options, version=version) as port:
        grammar, results = executed(port, OWNED, range(600))
    sent, succeeded = Counter(), Counter()
    for (name, *arguments), reply in results:
        if reply != b"QUEUED":
            wraps = name.startswith((b"EVAL", b"FCALL", b"COMMAND"))
            forms = {(name, each) for each in arguments if each.isupper() and not wraps}
            sent.update({name, *forms})
            succeeded.update(() if isinstance(reply, Exception) else {name, *forms})
    never = {form for form, count in sent.items() if count >= 30 and not succeeded[form]}
    assert never <= {(b"OBJECT", b"IDLETIME")}  # which the LFU policy disables
    assert all(succeeded[each.words[0].encode()] for each in grammar.keyed if each.writes)
    assert succeeded.total() > 0.75 * sent.total()
    assert "MIGRATE" in grammar.omitted


@pytest.mark.real
def test_the_servers_acl_confirms_that_even_invalid_calls_stay_within_the_prefix(tmp_path):
    rules = "on nopass ~{h}* resetchannels +@all -@dangerous -@connection +sort +sort_ro +restore"
    with redis_server(tmp_path, "--hz", "500") as port, connect(port) as admin:
        calls(admin, ("ACL", "SETUSER", "limited", *rules.split()))
        _, results = executed(port, FOREIGN, seeds(300), "limited")
        assert len(results) > 20_000
        assert calls(admin, ("ACL", "LOG")) == [[]]


@pytest.mark.real
def test_old_payloads_pass_validation_and_restore_their_members(tmp_path):
    rng = random_for("old payloads")
    reads = {
        "list": ("LRANGE", "k", "0", "-1"),
        "hash": ("HKEYS", "k"),
        "sorted-set": ("ZRANGE", "k", "0", "-1"),
    }
    options = "--sanitize-dump-payload", "yes"
    with redis_server(tmp_path, *options) as port, connect(port) as redis:
        for kind in list(reads) * 30:
            members = rng.sample([b"", b"7", b"-1", b"a\0", b"\xff", b"x" * 63], rng.randint(1, 6))
            restore = "RESTORE", "k", "0", old_payload(rng, kind, members), "REPLACE"
            assert calls(redis, restore, reads[kind]) == [b"OK", members]
