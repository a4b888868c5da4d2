"""A client that loses CLIENT TRACKING gets a warning; its correct twin passes."""

import pytest

from harness.plugins.applications.history.session_continuity import SessionContinuity
from tests.plugins.applications.checking.symptoms.program import BREAKS, Program
from tests.support.application.judged_runs import ClientRun

ON = "CLIENT TRACKING ON"
SUBSCRIBED = b"*3\r\n$9\r\nsubscribe\r\n$20\r\n__redis__:invalidate\r\n:1\r\n"


@pytest.fixture
def run(tmp_path):
    return Program(tmp_path)


def listen(run, client_id, *commands):
    listener = run.open()
    run.send(listener, "CLIENT ID", reply=b":%d\r\n" % client_id)
    run.send(listener, *commands)
    run.send(listener, "SUBSCRIBE __redis__:invalidate", reply=SUBSCRIBED)
    return listener


@pytest.mark.parametrize("how", BREAKS)
@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        (["GET price:2"], "possible"),
        (["SET order 1"], "possible"),  # the cache answers every read
        ([ON, "GET price:2"], "passed"),
        (["GET price:2", ON], "passed"),
        (["PING"], "passed"),
    ],
)
def test_a_successor_must_turn_tracking_on(run, how, commands, expected):
    run.interrupt(run.open(ON, "GET price:1"), how)
    run.open(*commands)
    assert run.result() == expected


def test_the_warning_names_tracking_and_the_innocent_explanation(run):
    run.interrupt(run.open(ON, "GET price"))
    run.open("GET price")
    why = run.verdicts(run.now + 1)["session-state"].why
    assert "read price without CLIENT TRACKING" in why
    assert "unless it stopped caching" in why


def test_a_refused_command_restores_nothing(run):
    run.interrupt(run.open(ON, "GET price"))
    new = run.open()
    run.send(new, f"{ON} REDIRECT 7", reply=b"-ERR The client ID does not exist\r\n")
    run.send(new, "GET price")
    assert run.result() == "possible"


@pytest.mark.parametrize("off", ["CLIENT TRACKING OFF", "RESET"])
def test_tracking_that_was_turned_off_is_not_lost(run, off):
    run.interrupt(run.open(ON, "GET price", off))
    run.open("GET price")
    assert run.result() == "passed"


@pytest.mark.parametrize(("restored", "expected"), [(1, "possible"), (2, "passed")])
def test_each_connection_of_a_pool_needs_tracking(run, restored, expected):
    pool = [run.open(ON), run.open(ON)]
    for connection in pool:
        run.send(connection, "GET price")
    run.fault("reset", run.tick(), drops=pool)
    for number in range(3):  # the last one verifies the results, and never had tracking
        run.open(*[ON] * (number < restored), "GET price")
    assert run.result() == expected


def test_a_reader_that_never_had_tracking_is_no_successor(run):
    pool = [run.open(ON), run.open(ON), run.open()]
    for connection in pool:
        run.send(connection, "GET price")
    run.fault("reset", run.tick(), drops=pool)
    run.open("GET price")
    run.open(ON, "GET price")  # the pool has shrunk
    assert run.result() == "passed"


@pytest.mark.parametrize("restores", [False, True])
def test_a_broadcast_listener_needs_more_than_its_subscription(run, restores):
    run.open("GET price")
    run.interrupt(listen(run, 7, f"{ON} REDIRECT 7 BCAST"))
    listen(run, 8, *[f"{ON} REDIRECT 8 BCAST"] * restores)
    assert run.result() == ("passed" if restores else "possible")


@pytest.mark.parametrize("how", BREAKS)
@pytest.mark.parametrize("lost", ["user:", "price:"])
@pytest.mark.parametrize("restored", [None, "other:", "same", "all"])
def test_each_broadcast_prefix_needs_tracking(run, how, lost, restored):
    caches = {p: run.open(f"{ON} BCAST PREFIX {p}", f"GET {p}1") for p in ("user:", "price:")}
    for connection in caches.values():
        run.interrupt(connection, how)
    (kept,) = caches.keys() - {lost}
    run.open(f"{ON} BCAST PREFIX {kept}", f"GET {kept}1")
    option = {"other:": " PREFIX other:", "same": f" PREFIX {lost}", "all": ""}.get(restored)
    run.open(*[f"{ON} BCAST{option}"] * bool(restored), f"GET {lost}1")
    run.open("GET result")
    assert run.result() == ("passed" if restored in ("same", "all") else "possible")


@pytest.mark.parametrize("restores", [False, True])
def test_a_redirection_must_follow_the_listener(run, restores):
    listener = listen(run, 7)
    data = run.open(f"{ON} REDIRECT 7", "GET price")
    run.interrupt(listener)
    listen(run, 8)
    run.send(data, *[f"{ON} REDIRECT 8"] * restores)
    run.now += 2
    run.send(data, "SET price 2")
    assert run.result() == ("passed" if restores else "possible")


@pytest.mark.parametrize("follows_tracking", [False, True])
def test_a_pass_names_only_the_examined_state(follows_tracking):
    run = ClientRun()
    run.event(61_900, SessionContinuity(follows_tracking=follows_tracking))
    check = run.judge().claims["session-state"]
    for text in check.why, check.brief:
        assert "WATCH" in text
        assert ("TRACKING" in text) == follows_tracking
