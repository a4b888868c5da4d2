"""A command that the server refused has no effect on a recording, whatever its arguments."""

import contextlib
import json
import shlex
import sys

import pytest

from harness import pipeline
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.recording.refusals import refusal_of
from harness.plugins.applications.recording.scripts import ScriptRegistry
from harness.redis.command_table import COMMANDS, NEVER_QUEUED, SCRIPTS
from harness.results import plan_run
from harness.spec import Spec
from tests.plugins.applications.recording import malformed_commands
from tests.support.live_redis import redis_server

WRITE = "redis.call('SET',KEYS[1],1)"
NOT_A_NUMBER = "ERR value is not an integer or out of range"
HUGE = "9" * 30
ARGUMENTS = (
    "",
    "{t}a",
    "{t}a x",
    "{t}a {t}b x x",
    "{t}a 9 {t}b",
    "{t}a " + HUGE + " {t}b",
    "-1 {t}a x",
    "{t}list 1",
    "{t}text 1 1",
)
STATEFUL = NEVER_QUEUED | {"HELLO", "MIGRATE"}
OTHERS = (
    "MIGRATE",
    "WATCH",
    "WAIT x x",
    f"SELECT {HUGE}",
    f"SWAPDB 0 {HUGE}",
    "MOVE {t}text 99",
    "COPY {t}text {t}a DB " + HUGE,
)


@pytest.mark.parametrize(
    ("command", "error", "is_refused"),
    [
        ("EVAL", "ERR wrong number of arguments for 'eval' command", True),
        (f"EVAL {WRITE} x k", NOT_A_NUMBER, True),
        (f"EVAL {WRITE} 2 k", "ERR Number of keys can't be greater than number of args", True),
        ("EVAL ( 1 k", "ERR Error compiling script (new function)", True),
        ("EVALSHA abc 1 k", "NOSCRIPT No matching script.", True),
        ("FCALL f 1 k", "ERR Function not found", True),
        ("ZUNIONSTORE d x k", NOT_A_NUMBER, True),
        ("MODULE.SET k", "ERR wrong number of arguments for 'module.set' command", True),
        (f"EVAL {WRITE};return(redis.pcall('INCRBY','k','x')) 1 k", NOT_A_NUMBER, False),
        (f"EVAL {WRITE};return(redis.pcall('SET','k',1,2)) 1 k", "ERR syntax error", False),
        (f"EVAL {WRITE};return{{err='NOSCRIPT'}} 1 k", "NOSCRIPT", False),
        ("MIGRATE host 1 k 0 1", "ERR Target instance replied with error: BUSYKEY", False),
        ("MODULE.SET k v", "ERR out of space", False),
        ("ZUNIONSTORE d 1 k", "TIMEOUT the backend did not reply", False),
    ],
)
def test_only_some_errors_prove_a_refusal(command, error, is_refused):
    args, reply = tuple(command.encode().split()), f"-{error}\r\n".encode()
    assert refusal_of(args, reply, None, ScriptRegistry()) == (error if is_refused else None)


def candidates():
    """Yield forms of every command. Those that a server may accept are harmless."""
    for name, facts in COMMANDS.items():
        words = name.split("|")
        if "container" in facts.flags:
            yield from ([name], [name, "nosuch", "{t}a"])
        elif facts.keys and "pubsub" not in facts.flags and name not in ("MIGRATE", "WATCH"):
            yield from ([*words, *rest.split()] for rest in ARGUMENTS)
        elif not facts.flags & {"admin", "pubsub"} and name not in STATEFUL:
            yield [*words, "x", "x", "x"]
    yield from map(str.split, OTHERS)
    yield from ([name, "(", "1", "{t}a"] for name in sorted(SCRIPTS))


def refused_by(port):
    """Return the candidates that a server refuses. In a transaction, no command blocks."""
    with contextlib.closing(malformed_commands.Connection("127.0.0.1", port)) as connection:
        setup = ["FLUSHALL"], *malformed_commands.SETUP, ["MULTI"]
        return [
            form
            for form in candidates()
            if connection.send(*setup, form, ["EXEC"])[-1].startswith((b"-", b"*1\r\n-"))
        ]


@pytest.mark.real
@pytest.mark.slow
@pytest.mark.soak
def test_malformed_forms_of_all_commands_leave_a_run_valid(tmp_path):
    with redis_server(tmp_path) as port:
        forms = refused_by(port)
    assert len(forms) > 1000
    (file := tmp_path / "forms.json").write_text(json.dumps(forms))
    program = shlex.join([sys.executable, malformed_commands.__file__, str(file)])
    spec = Spec(target="redis", nodes=1, seed=1, application=program)
    run = plan_run(tmp_path, spec.directory_name)
    results = pipeline.run(spec, run)
    results.assert_passed()
    (seen,) = pipeline.load_checked_run(run).recorded.events.of(TrafficSeen)
    assert seen.what.unknown == {}
    assert results.claims["kept-writes"].evidence["written_keys"] == 3
    assert results.claims["judged-keys"].evidence["unchecked_writes"] == 0
