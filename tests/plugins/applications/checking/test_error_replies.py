"""Tests that refused writes make a run unknown, and that routine errors do not."""

import shlex
import sys

import pytest

from harness import pipeline
from harness.cli import run_command
from harness.history import events
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.error_replies import ErrorReplies
from harness.plugins.applications.checking.streaming import StreamingVerifier
from harness.plugins.applications.history.application import ApplicationEnded
from harness.results import Run
from harness.verdicts import UNKNOWN
from tests.plugins.applications.checking.symptoms.scenario import (
    NOSCRIPT,
    NULL,
    OK,
    ONE,
    READONLY,
    SERVER,
    Scenario,
    every,
    ns,
)

CROSSSLOT = b"-CROSSSLOT Keys in request don't hash to the same slot\r\n"
MOVED = b"-MOVED 1 127.0.0.1:7002\r\n"
END_S = 20


@pytest.fixture
def run(tmp_path):
    return Scenario(tmp_path)


def check(run, faults=(), **options):
    """Check a scenario. `faults` has (name, since, until, arguments) for each fault."""
    recording = run.recording(**options)
    timed = [
        (END_S, what) for what in (ApplicationEnded(code=0), recording.seen, recording.activity)
    ]
    for number, (name, since, until, did) in enumerate(faults):
        timed.append((since, events.FaultBegan(fault=name, number=number, did=did)))
        timed.append((until, events.FaultEnded(fault=name, number=number)))
    ops = list(recording.operations)
    for time, what in sorted(timed, key=lambda each: each[0]):
        ops += events.operations(what, None, 0, ns(time))
    for index, op in enumerate(ops):
        op.index = index
    return ErrorReplies().check(Recorded(History(ops)))


@pytest.mark.parametrize(("reply", "valid"), [(CROSSSLOT, UNKNOWN), (OK, True)])
def test_a_command_that_is_always_refused_is_not_hidden_by_heartbeats(run, reply, valid):
    client = run.connect(0)
    run.calls(every(0.2, 0.01, END_S), client, "SET heartbeat 1")
    run.calls(every(1, 0.1, END_S), client, "MSET job 1 queue 1", reply)
    verdict = check(run, [("kill", 1, 19, {})])
    assert verdict.valid == valid
    assert ("CROSSSLOT (20 to MSET)" in verdict.why) is (valid == UNKNOWN)


@pytest.mark.parametrize("code", ["OOM", "NOREPLICAS", "MISCONF", "NOPERM", "CROSSSLOT"])
@pytest.mark.parametrize(("refused", "valid"), [(19, UNKNOWN), (2, True)])
def test_writes_that_cannot_be_queued_are_refusals(run, code, refused, valid):
    client = run.connect(0)
    for number, time in enumerate(every(1, 0.1, END_S)):
        replies = b"+QUEUED\r\n", b"*2\r\n" + OK + OK
        if number < refused:
            replies = f"-{code} refused\r\n".encode(), b"-EXECABORT Transaction discarded\r\n"
        run.call(time, client, "MULTI")
        run.calls([time + 0.01, time + 0.02], client, "SET k 1", replies[0])
        run.call(time + 0.03, client, "EXEC", replies[1])
    verdict = check(run)
    assert verdict.valid == valid
    assert verdict.evidence["refused_writes"] == refused


@pytest.mark.parametrize(("accepted", "valid"), [(1, UNKNOWN), (30, True)])
def test_invalid_arguments_matter_if_most_writes_have_them(run, accepted, valid):
    client = run.connect(0)
    run.calls([0.01 * (n + 1) for n in range(accepted)], client, "SET k 1")
    run.calls(every(1, 1, END_S), client, "SETEX k 0 1", b"-ERR invalid expire time\r\n")
    assert check(run).valid == valid


@pytest.mark.parametrize(
    ("line", "queued", "executed", "valid"),
    [
        ("SETEX k 0 1", b"+QUEUED\r\n", b"*1\r\n-ERR invalid expire time\r\n", UNKNOWN),
        ("HSET h f", b"-ERR wrong number of arguments\r\n", b"-EXECABORT discarded\r\n", UNKNOWN),
        ("SETEX k 9 1", b"+QUEUED\r\n", b"*1\r\n" + OK, True),
    ],
)
def test_invalid_arguments_also_matter_in_transactions(run, line, queued, executed, valid):
    client = run.connect(0)
    run.call(0.1, client, "SET k 1")
    for time in every(1, 1, END_S):
        run.call(time, client, "MULTI")
        run.call(time + 0.01, client, line, queued)
        run.call(time + 0.02, client, "EXEC", executed)
    assert check(run).valid == valid


def test_a_command_that_sometimes_succeeds_may_poll(run):
    client = run.connect(0)
    run.call(0.1, client, "RENAME inbox batch")
    run.calls(every(1, 1, END_S), client, "RENAME inbox batch", b"-ERR no such key\r\n")
    assert check(run).valid is True


def test_polls_and_flushes_do_not_count_as_accepted_writes(run):
    client = run.connect(0)
    run.calls(every(0.1, 0.01, 5), client, "LPOP jobs", NULL)
    for number in range(5):
        run.call(6 + number, client, f"MSET a{number} 1 b{number} 1", CROSSSLOT)
    run.call(12, client, "FLUSHDB")
    assert check(run).valid == UNKNOWN
    assert "refused 5 of 5 writes" in check(run).why


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_client_that_is_stuck_on_moved(run, in_transaction):
    client = run.connect(0)
    run.calls(every(0.1, 0.01, 2), client, "SET k 1")
    for time in every(0.1, 2.5, END_S):
        if in_transaction:
            run.call(time - 0.01, client, "MULTI")
            run.call(time + 0.01, client, "EXEC", b"-EXECABORT Transaction discarded\r\n")
        run.call(time, client, "SET k 1", MOVED)
    verdict = check(run, [("failover", 2, 3, {})])
    assert verdict.valid == UNKNOWN
    assert "MOVED (175 to SET)" in verdict.why


@pytest.mark.slow
@pytest.mark.parametrize("is_sampled", [False, True])
@pytest.mark.parametrize("follows", [False, True])
def test_redirections_are_routine_if_the_client_follows_them(run, follows, is_sampled):
    first, second = run.connect(0), run.connect(0, "n4")
    for number, time in enumerate(every(0.05, 0.01, END_S)):
        run.call(time, first, f"SET k{number} 1", MOVED if number % 4 else OK)
        if follows and number % 4:
            run.call(time + 0.01, first, f"SET k{number} 1", MOVED)
            run.call(time + 0.02, second, f"SET k{number} 1")
    options = {"check": StreamingVerifier(SERVER, 0), "commands": 20_000} if is_sampled else {}
    verdict = check(run, **options)
    assert verdict.valid == (follows or UNKNOWN)
    assert "MOVED" in verdict.why


def test_noscript_and_intended_errors_are_only_listed(run):
    client = run.connect(0)
    run.calls(every(0.1, 0.01, 5), client, f"EVALSHA {'a' * 40} 0", NOSCRIPT)
    run.calls(every(0.1, 5, 9), client, "XGROUP CREATE s g $", b"-BUSYGROUP exists\r\n")
    run.call(10, client, "EVAL return(1) 1 k", ONE)
    verdict = check(run)
    assert verdict.valid is True
    assert "NOSCRIPT (50 to EVALSHA) and BUSYGROUP (40 to XGROUP)" in verdict.why


@pytest.mark.parametrize(
    ("faults", "valid"),
    [
        ([("kill", 2, 9, {})], True),
        ([("command", 2, END_S, {"action": "error", "error": "READONLY"})], True),
        ([], UNKNOWN),
    ],
)
def test_fast_retries_are_excused_only_by_a_fault(run, faults, valid):
    client = run.connect(0)
    run.calls([1, 11, 19], client, "SET k 1")
    run.calls(every(0.05, 2.1, 10), client, "SET k 1", READONLY)
    assert check(run, faults).valid == valid


PROGRAM = """
import os, sys, redis
client = redis.Redis.from_url(os.environ["REDIS_URL"])
client.set("started", 1)
assert client.get("started")
try:
    client.lpush("started", 1)
except redis.ResponseError:
    pass
for number in range(50):
    try:
        job, queue = f"{sys.argv[1]}job:{number}", f"{sys.argv[1]}queue"
        client.pipeline().hset(job, "state", "queued").rpush(queue, number).execute()
    except redis.RedisError:
        pass
"""


@pytest.mark.soak
@pytest.mark.real
@pytest.mark.parametrize(
    ("prefix", "valid", "error"), [("rq:", UNKNOWN, "CROSSSLOT"), ("{rq}:", True, "WRONGTYPE")]
)
def test_the_terminal_and_the_report_name_the_errors(tmp_path, capsys, prefix, valid, error):
    program = shlex.join([sys.executable, "-c", PROGRAM, prefix])
    options = "--target", "memorydb", "--nodes", "1"
    run_command(["run", *options, "--results", str(tmp_path), "--application", program])
    folder = Run(tmp_path / "latest")
    results = pipeline.load_checked_run(folder).results
    assert results.valid == valid, results.why
    assert f"{error} (" in capsys.readouterr().out
    assert f"{error} (" in folder.report.read_text()
