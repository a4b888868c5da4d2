"""The check `resubscribed`: subscriptions that a fault ended, and the messages missed."""

import pytest

from harness.plugins.applications.recording import frames
from harness.redis.resp import encode
from tests.plugins.applications.checking.symptoms.scenario import ONE, Scenario, every, outcome

KINDS = [
    ("SUBSCRIBE news", "PUBLISH", "channel news"),
    ("PSUBSCRIBE n[a-f]w*", "PUBLISH", "pattern n[a-f]w*"),
    ("SSUBSCRIBE news", "SPUBLISH", "sharded channel news"),
]
MESSAGE = b"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$2\r\nhi\r\n"


def confirmation(command):
    name, channel = command.encode().split()
    count = b"UN" not in name
    return b"*3\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n:%d\r\n" % (
        len(name),
        name.lower(),
        len(channel),
        channel,
        count,
    )


def subscribe(run, time, command="SUBSCRIBE news", *, until):
    """Subscribe on a new connection, which receives messages until `until`."""
    connection = run.connect(time)
    run.call(time, connection, command, confirmation(command))
    for each in every(0.1, time + 0.055, until):
        run.push(each, connection, MESSAGE)
    return connection


def publishing(folder, command="PUBLISH news hi"):
    run = Scenario(folder)
    run.calls(every(0.1, 0.05, 9.05), run.connect(0), command, ONE)
    return run


@pytest.mark.parametrize(("command", "publish", "name"), KINDS)
def test_a_dropped_subscription_must_be_renewed(tmp_path, command, publish, name):
    run = publishing(tmp_path, f"{publish} news hi")
    run.fault("reset", 2, drops=[subscribe(run, 0, command, until=2)])
    verdict = run.verdicts(9)["resubscribed"]
    assert outcome(verdict) == "failed"
    assert f"the {name} was not renewed, and missed 70 messages" in verdict.why
    subscribe(run, 3, command, until=9)
    verdict = run.verdicts(9)["resubscribed"]
    assert (outcome(verdict), verdict.evidence["missed"]) == ("passed", 10)


@pytest.mark.parametrize("publish", ["PUBLISH other hi", "SPUBLISH news hi"])
def test_without_missed_messages_the_finding_is_only_possible(tmp_path, publish):
    run = publishing(tmp_path, publish)
    run.fault("reset", 2, drops=[subscribe(run, 0, until=0)])
    assert outcome(run.verdicts(9)["resubscribed"]) == "possible"


@pytest.mark.parametrize(("requested", "expected"), [(True, "passed"), (False, "failed")])
def test_a_slot_migration_unsubscribes_a_sharded_channel(tmp_path, requested, expected):
    run = publishing(tmp_path, "SPUBLISH news hi")
    connection = subscribe(run, 0, "SSUBSCRIBE news", until=2)
    run.fault("move-slots", 2, 3)
    if requested:
        run.call(2.4, connection, "SUNSUBSCRIBE news", None)
    run.push(2.5, connection, confirmation("SUNSUBSCRIBE news"))
    assert outcome(run.verdicts(9)["resubscribed"]) == expected


def test_a_client_may_close_its_subscription_on_purpose(tmp_path):
    run = publishing(tmp_path)
    run.fault("slow", 1, 3)
    run.close(2, subscribe(run, 0, until=2))
    assert outcome(run.verdicts(9)["resubscribed"]) == "possible"


@pytest.mark.parametrize(
    ("fault", "until", "expected"),
    [("half-open", 2, "failed"), ("half-open", 9, "passed"), ("partition", 2, "passed")],
)
def test_an_open_subscription_must_receive_its_messages(tmp_path, fault, until, expected):
    run = publishing(tmp_path)
    run.close(9, subscribe(run, 0, until=until))
    run.fault(fault, 2)
    run.promote(2.5, "n2")
    assert outcome(run.verdicts(9)["resubscribed"]) == expected


def test_a_half_open_connection_that_resumes_keeps_its_subscription(tmp_path):
    run = publishing(tmp_path)
    connection = subscribe(run, 0, until=2)
    run.fault("half-open", 2, 3)
    run.frame(2, frames.HALF_OPEN, connection)
    for time in every(0.1, 3.055, 9):
        run.push(time, connection, MESSAGE)
    assert outcome(run.verdicts(9)["resubscribed"]) == "passed"


def test_a_subscriber_that_gives_up_after_retries_fails(tmp_path):
    run = publishing(tmp_path)
    run.fault("kill", 2, 3, drops=[subscribe(run, 0, until=2)])
    run.call(2.8, connection := run.connect(2.8), "SUBSCRIBE news", None)
    run.close(2.81, connection, by=frames.BY_SERVER)
    assert outcome(run.verdicts(9)["resubscribed"]) == "failed"


@pytest.mark.parametrize(("unsubscribes", "expected"), [(False, "failed"), (True, "passed")])
def test_a_connection_ends_when_its_first_side_closes(tmp_path, unsubscribes, expected):
    run = publishing(tmp_path)
    connection = subscribe(run, 0, until=2)
    run.fault("reset", 2)
    run.frame(2, frames.CLOSING, connection, frames.BY_SERVER)
    run.calls([2.1] * unsubscribes, connection, "UNSUBSCRIBE", None)
    run.close(9, connection, by=frames.BY_SERVER)
    assert outcome(run.verdicts(9)["resubscribed"]) == expected
    assert all(outage.until == outage.since for outage in run.activity().outages)


def test_any_subscription_may_receive_the_messages(tmp_path):
    run = publishing(tmp_path)
    run.fault("reset", 2, drops=[subscribe(run, 0, until=2)])
    subscribe(run, 3, "PSUBSCRIBE n*", until=9)
    verdict = run.verdicts(9)["resubscribed"]
    assert (outcome(verdict), verdict.evidence["missed"]) == ("passed", 10)


@pytest.mark.parametrize(
    ("renewed", "end", "expected"), [(9, 9.1, "failed"), (9, 20, "possible"), (15, 20, "failed")]
)
def test_a_gap_that_ended_counts_by_its_duration(tmp_path, renewed, end, expected):
    run = publishing(tmp_path)
    run.fault("reset", 2, drops=[subscribe(run, 0, until=2)])
    subscribe(run, renewed, until=end)
    assert outcome(run.verdicts(end)["resubscribed"]) == expected


def test_heartbeats_and_a_final_unsubscribe_do_not_hide_missed_messages(tmp_path):
    run = publishing(tmp_path)
    connection = subscribe(run, 0, until=2)
    run.fault("failover", 2)
    run.calls(every(0.5, 2, 9), connection, "PING", b"*2\r\n$4\r\npong\r\n$0\r\n\r\n")
    run.call(9, connection, "UNSUBSCRIBE news", confirmation("UNSUBSCRIBE news"))
    assert outcome(run.verdicts(9)["resubscribed"]) == "failed"


@pytest.mark.parametrize(
    ("read", "step", "expected"),
    [("LINDEX log -1", 1, "possible"), ("LINDEX log -1", 10, "failed"), ("GET turn", 1, "failed")],
)
def test_a_subscriber_may_fall_back_to_polling(tmp_path, read, step, expected):
    run = Scenario(tmp_path)
    client = run.connect(0)
    run.fault("reset", 2, drops=[subscribe(run, 0, until=2)])
    for number, time in enumerate(every(0.1, 0.05, 9)):
        run.call(time, client, f"PUBLISH news {number}", ONE)
        if number % step == 0:
            run.call(time + 0.01, client, read, encode(b"%d" % number))
    assert outcome(run.verdicts(9)["resubscribed"]) == expected


@pytest.mark.parametrize("until", [2, 9])
def test_a_subscriber_that_receives_only_pongs_has_received_no_message(tmp_path, until):
    run = publishing(tmp_path)
    run.calls(every(1, 1, 9), subscribe(run, 0, until=until), "PING", encode([b"pong", b""]))
    run.fault("failover", 2)
    why = run.verdicts(9)["resubscribed"].why
    assert ("its connection received no message after" in why) is (until == 2)
