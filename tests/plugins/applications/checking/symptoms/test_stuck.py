"""The check `stuck`: which repeated failures are the client's fault."""

import hashlib

import pytest

from harness.plugins.applications.proxy import REOPENED
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.activity import errors
from tests.plugins.applications.checking.symptoms.scenario import (
    NOSCRIPT,
    ONE,
    READONLY,
    Scenario,
    every,
    outcome,
)

SHA = hashlib.sha1(b"return(1)").hexdigest()
MOVED = b"-MOVED 1 127.0.0.1:2\r\n"
ERRORS = [
    ("SET a 1", READONLY, "READONLY"),
    ("EVAL x 0", b"-ERR Error running script: @user_script:1: -READONLY You can't\r\n", "READONLY"),
    ("GET a", MOVED, "MOVED"),
    (f"EVALSHA {SHA} 0", NOSCRIPT, "NOSCRIPT"),
    ("GET a", b"!16\r\nNOAUTH required.\r\n", "NOAUTH"),
]
DELETED_OBJECT_ERRORS = [
    ("FCALL f 0", b"-ERR Function not found\r\n"),
    ("XREADGROUP GROUP g c STREAMS s >", b"-NOGROUP No such key\r\n"),
]


def after_failover(folder, command="SET a 1"):
    """Return a run in which n2 replaces n1 at 2 s, and a connection to n1 on which calls worked."""
    run = Scenario(folder)
    connection = run.connect(0)
    run.calls(every(0.1, 0.1, 2), connection, command, ONE)
    run.fault("endpoint-move", 2)
    run.promote(2, "n2")
    return run, connection


@pytest.mark.parametrize(("command", "error"), DELETED_OBJECT_ERRORS)
def test_an_object_that_may_have_been_deleted_on_purpose_is_a_warning(tmp_path, command, error):
    run, connection = after_failover(tmp_path, command)
    run.calls(every(0.1, 2.1, 8), connection, command, error)
    assert outcome(run.verdicts(8)["stuck"]) == "possible"


@pytest.mark.parametrize(("command", "error", "code"), ERRORS)
@pytest.mark.parametrize(("until", "expected"), [(4.5, "passed"), (8, "failed")])
def test_an_error_may_continue_only_briefly(tmp_path, command, error, code, until, expected):
    run, connection = after_failover(tmp_path, command)
    run.calls(every(0.1, 2.1, until), connection, command, error)
    verdict = run.verdicts(8)["stuck"]
    assert outcome(verdict) == expected
    assert verdict.why.startswith(f"the client was stuck on {code} for 5.8 s") is (until == 8)


@pytest.mark.parametrize("error", [b"-LOADING wait\r\n", b"-WRONGTYPE no\r\n", b"-ERR own\r\n"])
def test_errors_of_the_server_or_of_the_data_are_not_the_clients(tmp_path, error):
    run, connection = after_failover(tmp_path)
    run.calls(every(0.1, 2.1, 8), connection, "SET a 1", error)
    assert outcome(run.verdicts(8)["stuck"]) == "passed"


def test_injected_errors_are_not_the_clients(tmp_path):
    run, connection = after_failover(tmp_path)
    for time in every(0.1, 2.1, 8):
        run.frame(time, frames.INJECTED, connection, frames.INJECTED_ERROR)
        run.call(time, connection, "SET a 1", READONLY)
    assert outcome(run.verdicts(8)["stuck"]) == "passed"


def test_errors_before_a_new_primary_exists_do_not_count(tmp_path):
    run = Scenario(tmp_path)
    connection = run.connect(0)
    run.call(0.1, connection, "SET a 1")
    run.fault("failover", 1)
    run.role(1, "n1", "replica")
    run.calls(every(0.1, 1.1, 8), connection, "SET a 1", READONLY)
    run.promote(7, "n2")
    assert outcome(run.verdicts(8)["stuck"]) == "passed"


def test_a_script_that_falls_back_to_eval_passes(tmp_path):
    run, connection = after_failover(tmp_path, f"EVALSHA {SHA} 0")
    run.calls(every(0.1, 2.1, 8), connection, f"EVALSHA {SHA} 0", NOSCRIPT)
    run.calls(every(0.1, 2.11, 8), connection, "EVAL return(1) 0", ONE)
    assert outcome(run.verdicts(8)["stuck"]) == "passed"


@pytest.mark.parametrize(("follows", "expected"), [(True, "passed"), (False, "failed")])
def test_only_a_success_on_the_same_key_ends_a_redirection(tmp_path, follows, expected):
    run, connection = after_failover(tmp_path)
    other_shard = run.connect(2, "n4")
    for number, time in enumerate(every(0.1, 2.1, 8)):
        run.call(time, connection, f"SET k{number} 1", MOVED)
        run.call(time + 0.003, other_shard, "SET other 1")
        if follows:
            run.call(time + 0.006, other_shard, f"SET k{number} 1")
    assert outcome(run.verdicts(8)["stuck"]) == expected


def test_one_stuck_connection_is_found_among_working_connections(tmp_path):
    run, connection = after_failover(tmp_path)
    run.calls(every(0.1, 2.1, 8), connection, "SET a 1", READONLY)
    run.calls(every(0.1, 2.15, 8), run.connect(2.1, "n2"), "SET a 1")
    verdict = run.verdicts(8)["stuck"]
    assert outcome(verdict) == "failed"
    assert "59 times on one connection to n1" in verdict.why


def test_a_pool_that_discards_each_old_connection_is_not_proven_stuck(tmp_path):
    run, _ = after_failover(tmp_path)
    for time in every(1, 2.1, 8):
        pooled = run.connect(0)
        run.call(time, pooled, "SET a 1", READONLY)
        run.close(time + 0.01, pooled)
    assert outcome(run.verdicts(8)["stuck"]) == "possible"


@pytest.mark.parametrize(("node", "since"), [("n3", 0.5), ("n3", 3), ("n1", 3)])
def test_deliberate_writes_to_a_replica_do_not_fail(tmp_path, node, since):
    run, _ = after_failover(tmp_path)
    run.calls(every(0.1, 2.15, 9), run.connect(2.1, "n2"), "SET a 1")
    run.calls(every(0.1, since, 9), run.connect(since, node), "SET a 1", READONLY)
    assert outcome(run.verdicts(9)["stuck"]) == "passed"


@pytest.mark.parametrize(
    ("new_primary", "expected"), [(None, "failed"), ("idle", "possible"), ("used", "passed")]
)
def test_connecting_to_a_dead_primary_fails_unless_the_new_one_is_used(
    tmp_path, new_primary, expected
):
    run = Scenario(tmp_path)
    connection = run.connect(0)
    run.call(0.1, connection, "SET a 1")
    run.fault("kill", 1, drops=[connection])
    run.promote(3, "n2")
    run.refuse(every(0.2, 1.1, 9))
    if new_primary is not None:
        run.calls([3.3] * (new_primary == "used"), run.connect(3.2, "n2"), "SET a 1")
    assert outcome(run.verdicts(9)["stuck"]) == expected


@pytest.mark.parametrize(("retries", "expected"), [(False, "failed"), (True, "passed")])
def test_a_command_may_not_hang_until_the_end(tmp_path, retries, expected):
    run = Scenario(tmp_path)
    connection = run.connect(0)
    run.call(1, connection, "GET a", None)
    run.fault("half-open", 1, 2)
    run.calls([4] * retries, run.connect(3), "GET a", ONE)
    run.close(9, connection)
    assert outcome(run.verdicts(9)["stuck"]) == expected


def test_an_error_that_outlasts_a_short_run_is_possible(tmp_path):
    run, connection = after_failover(tmp_path)
    run.calls(every(0.1, 2.1, 4), connection, "SET a 1", READONLY)
    assert "run the application for longer" in run.verdicts(4)["stuck"].evidence["possible"][0]


@pytest.mark.parametrize(
    ("writes", "reopened", "expected"),
    [([], [], "unknown"), ([8], [], "unknown"), ([4], [], "passed"), ([], [3], "passed")],
)
def test_unobserved_refusals_matter_if_they_could_prove_a_failure(
    tmp_path, writes, reopened, expected
):
    run, _ = after_failover(tmp_path)
    run.frame(2, frames.UNOBSERVED, frames.NO_CONNECTION, b"n1")
    for time in reopened:
        run.frame(time, frames.UNOBSERVED, frames.NO_CONNECTION, f"n1{REOPENED}".encode())
    run.calls(writes, run.connect(4, "n2"), "SET a 1")
    assert outcome(run.verdicts(9)["stuck"]) == expected


@pytest.mark.parametrize(("writes", "expected"), [([], "unknown"), ([8], "passed")])
def test_silence_on_a_half_open_connection_may_be_a_hang(tmp_path, writes, expected):
    run = Scenario(tmp_path)
    run.call(0.5, connection := run.connect(0), "SET a 1")
    run.fault("half-open", 1, 2)
    run.frame(1, frames.HALF_OPEN, connection)
    run.calls(writes, run.connect(7), "SET a 1")
    assert outcome(run.verdicts(9)["stuck"]) == expected


@pytest.mark.parametrize(("until", "expected"), [(9, "unknown"), (3, "passed")])
def test_the_size_limit_matters_only_for_long_streaks(tmp_path, monkeypatch, until, expected):
    monkeypatch.setattr(errors, "MAX_STREAKS", 0)
    run, connection = after_failover(tmp_path)
    run.calls(every(0.1, 2.1, until), connection, "SET a 1", READONLY)
    verdicts = run.verdicts(9)
    assert (outcome(verdicts["stuck"]), verdicts["resubscribed"].valid) == (expected, True)


@pytest.mark.parametrize(("stalled_s", "expected"), [(2, "unknown"), (0.2, "failed")])
def test_stalls_excuse_only_as_much_time_as_they_took(tmp_path, stalled_s, expected):
    run, connection = after_failover(tmp_path)
    run.calls(every(0.1, 2.1, 6.5), connection, "SET a 1", READONLY)
    run.stall(3, 3 + stalled_s)
    assert outcome(run.verdicts(9)["stuck"]) == expected


def test_an_error_that_begins_between_faults_is_only_possible(tmp_path):
    run, connection = after_failover(tmp_path, f"EVALSHA {SHA} 0")
    run.calls(every(0.1, 2.1, 5), connection, f"EVALSHA {SHA} 0", ONE)
    run.calls(every(0.1, 5.1, 10), connection, f"EVALSHA {SHA} 0", NOSCRIPT)
    assert outcome(run.verdicts(10)["stuck"]) == "possible"


def test_errors_at_startup_do_not_excuse_a_later_streak(tmp_path):
    run, connection = after_failover(tmp_path, f"EVALSHA {SHA} 0")
    for worker in range(3):
        run.call(0.01 + worker / 100, run.connect(0), f"EVALSHA {SHA} 0", NOSCRIPT)
    run.calls(every(0.1, 2.1, 9), connection, f"EVALSHA {SHA} 0", NOSCRIPT)
    assert outcome(run.verdicts(9)["stuck"]) == "failed"


def test_a_command_that_a_working_application_abandoned_is_only_possible(tmp_path):
    run = Scenario(tmp_path)
    run.call(1, run.connect(0), "EXPIRE a 1", None)
    run.fault("half-open", 1, 2)
    run.calls(every(0.1, 2, 15), run.connect(2), "SET a 1")
    assert outcome(run.verdicts(15)["stuck"]) == "possible"
