"""Clients that lose their session state fail with evidence of harm; their correct twins pass."""

import time

import pytest

from harness.plugins.applications.recording.continuity import tracker
from harness.spec import Spec
from tests.plugins.applications.checking.symptoms.program import BREAKS, QUEUED, Program
from tests.plugins.applications.checking.symptoms.scenario import (
    ONE,
)
from tests.support.application_results import results_of
from tests.support.exploration import random_for, seeds

NO_MULTI = b"-ERR EXEC without MULTI\r\n"


@pytest.fixture
def run(tmp_path):
    return Program(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(10, 200))
@pytest.mark.parametrize("bug", [None, "select", "watch", "multi", "prefix"])
def test_a_pool_fails_exactly_if_a_reconnection_harms_it(run, seed, bug):
    rng = random_for(seed)
    select = f"SELECT {rng.randint(1, 9)}"
    pool = [run.open(select) for _ in range(rng.randint(1, 4))]
    writer, cache = run.open(select), run.open()
    turns = rng.randint(6, 25)
    for turn in range(turns):
        slot, key = turn % len(pool), f"account:{rng.randrange(3)}"
        writes = f"SET {key} {turn}", f"SET audit:{turn} 1"
        mistake = bug if turn == turns - 1 else None
        if rng.random() < 0.2:
            run.interrupt(writer, rng.choice(BREAKS))
            writer = run.open(select)
        run.send(cache, f"SET page:{turn} 1")
        run.send(pool[slot], f"SET seen:{turn} 1", f"WATCH {key}", f"GET {key}")
        if mistake or rng.random() < 0.4 * bool(turn):
            run.send(pool[slot], "MULTI")
            run.send(pool[slot], writes[0], reply=QUEUED)
            run.interrupt(pool[slot], rng.choice(BREAKS))
            if mistake == "watch" or rng.random() < 0.5:
                run.commit(writer, f"INCR {key}")
            pool[slot] = run.open() if mistake == "select" else run.open(select)
            if mistake in (None, "select"):
                run.send(pool[slot], f"WATCH {key}", f"GET {key}")
        if mistake == "multi":
            run.send(pool[slot], writes[1])
            run.send(pool[slot], "EXEC", reply=NO_MULTI)
        else:
            run.commit(pool[slot], *writes[mistake == "prefix" :])
        run.send(pool[slot], f"SET seen:{turn} 2")
    assert run.result() == ("failed" if bug else "passed")


@pytest.mark.parametrize(
    ("writer", "again", "result"),
    [
        (["INCR k"], [], "failed"),
        ([], [], "possible"),
        (["SELECT 1", "INCR k"], [], "possible"),
        (["INCR k"], ["GET k"], "possible"),
        (["INCR k"], ["WATCH k", "GET k"], "passed"),
    ],
)
def test_a_lost_watch_needs_a_concurrent_update(run, writer, again, result):
    old = run.open("WATCH k")
    run.commit(old, "SET k 1")
    run.send(old, "WATCH k", "GET k")
    run.interrupt(old)
    run.open(*writer)
    run.commit(run.open(*again), "SET k 2")
    assert run.result() == result


@pytest.mark.parametrize(("later", "result"), [("SET k 3", "failed"), ("DEL k", "passed")])
def test_the_first_transaction_is_recognized_by_later_ones(run, later, result):
    run.interrupt(run.open("WATCH k"))
    run.open("INCR k")
    run.commit(run.open(), "SET k 2")
    run.commit(run.open("WATCH k"), later)
    assert run.result() == result


@pytest.mark.parametrize("how", BREAKS)
@pytest.mark.parametrize("strays", [1, 3])
@pytest.mark.parametrize(("stays", "result"), [(False, "possible"), (True, "failed")])
def test_a_client_that_alternates_databases_may_reconnect_slowly(run, how, strays, stays, result):
    run.interrupt(run.open("SELECT 1", "SET order:1 a"), how)
    for _ in range(strays):
        run.interrupt(run.open("SET order:2 b"), how)
        run.now += 3
    if stays:
        run.open("SET order:2 b")
        run.now += 3
    run.open("SELECT 1", "SET order:3 a")
    assert run.result() == result


def test_a_client_that_never_watches_is_no_successor(run):
    old = run.open("WATCH k")
    run.commit(old, "SET k 1")
    run.send(old, "WATCH k")
    run.interrupt(old)
    run.open("INCR k")
    for _ in range(4):
        run.commit(run.open(), "SET k 0")
    assert run.result() == "passed"


@pytest.mark.parametrize(
    ("before", "after", "result"),
    [
        ([], [["SET k 1"]], "failed"),
        ([], [["SELECT 1", "SET k 1"]], "failed"),
        ([], [["SET k 1", "SELECT 3", "SET k 1", "SET k 2"]], "failed"),
        ([], [["SELECT 4", "SET k 1"]], "passed"),
        ([], [["SET other 1"]], "passed"),
        (["SET k 1"], [["SET k 1"]], "passed"),
        ([], [["SELECT 3", "SET k 1"], ["SET k 1"]], "possible"),
        ([], [["SET k 1"], ["SELECT 3", "SET k 1"]], "possible"),
    ],
)
def test_several_databases(run, before, after, result):
    run.open(*before)
    run.interrupt(run.open("SELECT 1", "SELECT 3", "SET k 1"))
    for commands in after:
        run.open(*commands)
    assert run.result() == result


@pytest.mark.parametrize(
    ("resent", "result"), [("2", "failed"), ("12", "possible"), ("", "possible")]
)
def test_exec_without_multi_fails_if_only_a_part_ran(run, resent, result):
    old = run.open("MULTI")
    run.send(old, "INCR account:1", reply=QUEUED)
    run.interrupt(old)
    run.send(run.open(*(f"INCR account:{n}" for n in resent)), "EXEC", reply=NO_MULTI)
    assert run.result() == result


def test_an_orderly_close_has_no_successor(run):
    old = run.open("SELECT 3", "SET k 1")
    run.fault("slow", run.tick(), 1)
    run.close(run.tick(), old)
    run.open("SET k 1")
    assert run.result() == "passed"


def test_state_beyond_the_limit_is_a_blind_spot(run, monkeypatch):
    monkeypatch.setattr(tracker, "MAX_ENTRIES", 1)
    run.interrupt(run.open("SELECT 3", "SET j 1", "SET k 1"))
    run.open("SET k 1")
    assert (run.result(), run.result("stuck")) == ("unknown", "passed")


@pytest.mark.parametrize("how", BREAKS)
@pytest.mark.parametrize(
    ("handshake", "result"), [([], "unknown"), (["SELECT 1"], "unknown"), (["SELECT 3"], "passed")]
)
def test_a_connection_whose_keys_are_all_beyond_the_limit(run, monkeypatch, how, handshake, result):
    monkeypatch.setattr(tracker, "MAX_ENTRIES", 1)
    run.open("SET j 1")
    run.interrupt(run.open("SELECT 1", "SELECT 3", "SET k 1"), how)
    run.open(*handshake, "SET k 1")
    assert run.result() == result


@pytest.mark.parametrize(("watch", "result"), [(["WATCH k"], "unknown"), ([], "passed")])
def test_a_broken_watch_beyond_the_limit_is_a_blind_spot(run, monkeypatch, watch, result):
    monkeypatch.setattr(tracker, "MAX_ENTRIES", 1)
    run.open("WATCH j")
    run.interrupt(run.open(*watch, "GET k"))
    run.open("INCR k")
    run.commit(run.open(), "SET k 2")
    assert run.result() == result


@pytest.mark.parametrize(("handshake", "result"), [([], "unknown"), (["SELECT 3"], "passed")])
def test_the_successor_of_a_forgotten_connection(run, monkeypatch, handshake, result):
    monkeypatch.setattr(tracker, "MAX_BROKEN", 1)
    run.interrupt(run.open("SELECT 3", "SET k 1"))
    run.now += 1
    run.interrupt(run.open("SELECT 3", "SET j 1"))
    run.open(*handshake, "SET k 1")
    assert run.result() == result


@pytest.mark.parametrize(("renewed", "result"), [("a", "possible"), ("ba", "passed")])
def test_a_partial_renewal_of_subscriptions_is_a_warning(run, renewed, result):
    old = run.open()
    run.subscribe(old, "ab")
    run.interrupt(old)
    run.subscribe(run.open(), renewed)
    assert run.result() == result


@pytest.mark.parametrize(("limit", "result"), [(1, "passed"), (4, "passed"), (99, "possible")])
def test_connections_that_accumulate_are_a_warning(run, limit, result):
    pool = [run.open("SET k 1")]
    for _ in range(6):
        run.now += 2
        run.fault("pause", run.now, run.now + 0.2)
        pool.append(run.open("SET k 1"))
        if len(pool) > limit:
            run.close(run.tick(), pool.pop(0))
    assert run.result("connection-leak") == result
    run.close(run.tick(), *pool)  # the program exits just after the last fault
    assert run.result("connection-leak") == result
    run.now += 9  # instead, it runs on after its pool has closed the idle connections
    assert run.result("connection-leak") == "passed"
    run.close(run.tick(), run.open("SET k 1"))
    assert run.result("connection-leak") == "passed"


@pytest.mark.parametrize(
    ("faults", "fail_on", "code"),
    [(2, "connection-leak", 2), (3, "connection-leak", 0), (2, "stuck", 0)],
)
def test_forbidding_leaks_needs_enough_faults(run, faults, fail_on, code):
    run.open("SET k 1")
    for start in (*range(1, faults + 1), 11):  # the last fault follows the application's exit
        run.fault("pause", start, start + 0.2)
    spec = Spec(application="app", fail_on=(fail_on,))
    assert results_of(spec, True, **run.verdicts(10)).exit_code == code


@pytest.mark.parametrize(
    ("read", "writer", "field", "result"),
    [
        ("HGET h total", "HSET h total 5", "total", "failed"),
        ("HGET h total", "DEL h", "total", "failed"),
        ("HGET h alice", "HINCRBY h alice 1", "alice", "failed"),
        ("HMGET h total limit", "HSET h limit 0", "total", "failed"),
        ("HGETALL h", "HSET h limit 0", "total", "failed"),
        ("HGET h total", "HSET h newest 5", "total", "possible"),
        ("HGET h total", "HSET h total 5", "error", "possible"),
        ("HGETALL h", "HSET h error 5", "error", "possible"),
    ],
)
def test_a_lost_watch_distinguishes_the_fields_of_a_hash(run, read, writer, field, result):
    old = run.open("WATCH h")
    run.commit(old, "HSET h total 1")
    run.send(old, "WATCH h", read)
    run.interrupt(old)
    run.open(writer, *["HSET h heartbeat 1"] * 20)
    run.commit(run.open(), f"HSET h {field} 2")
    assert run.result() == result


@pytest.mark.parametrize(("field", "result"), [("total", "failed"), ("error", "possible")])
def test_a_partial_transaction_has_the_fields_of_the_whole(run, field, result):
    old = run.open()
    run.commit(old, "SET k 1", "HSET h total 1")
    run.send(old, "MULTI")
    run.send(old, "SET k 2", reply=QUEUED)
    run.interrupt(old)
    run.commit(run.open(), f"HSET h {field} 2")
    assert run.result() == result


@pytest.mark.parametrize(("reply", "result"), [(ONE, "failed"), (b":0\r\n", "possible")])
def test_removing_nothing_is_no_concurrent_update(run, reply, result):
    old = run.open("WATCH k")
    run.commit(old, "SET k 1")
    run.send(old, "WATCH k")
    run.interrupt(old)
    run.send(run.open(), "DEL k", reply=reply)
    run.commit(run.open(), "SET k 2")
    assert run.result() == result


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("clean_up", ["DEL k", "EXPIRE k 1", "HDEL k f"])
@pytest.mark.parametrize(
    ("after", "result"),
    [
        (["SET k 1"], "failed"),
        (["DEL k", "SET k 1"], "failed"),
        (["DEL k"], "passed"),
        (["SELECT 3", "SET k 1"], "passed"),
    ],
)
def test_a_clean_up_hides_no_wrong_database(run, in_transaction, clean_up, after, result):
    old = run.open("SELECT 3", "SET k 1")
    if in_transaction:
        run.commit(run.open(), clean_up)
    else:
        run.send(run.open(), clean_up, reply=b":0\r\n")
    run.send(old, "SET k 2")  # the clean-up ran alongside this connection, so it is no successor
    run.interrupt(old)
    run.open(*after)
    assert run.result() == result


@pytest.mark.parametrize("have_ended", [False, True])
def test_the_cost_of_a_subscription_is_independent_of_other_connections(have_ended):
    def cpu_time(connections):
        tracked, start = tracker.ContinuityTracker(), time.thread_time()
        for number in range(connections):
            state = tracked.opened(number, 0)
            tracked.subscribed(state, b"%d" % number, is_pattern=False)
            if have_ended:
                tracked.ended(state, 1)
        return time.thread_time() - start

    assert min(cpu_time(5_000) for _ in range(3)) < 10 * sum(cpu_time(10) for _ in range(500))
