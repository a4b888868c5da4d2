"""The check `stalled`: which consumers are proven to have stalled, and which merely stopped."""

import io

import pytest

from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.activity.items import Account
from harness.plugins.applications.recording.monitor import Monitor
from harness.redis.resp import Simple, encode
from tests.plugins.applications.checking.symptoms.scenario import (
    JOB,
    NULL,
    ONE,
    READONLY,
    Scenario,
    every,
    final_read,
    ns,
    outcome,
)

NONE = b"*-1\r\n"
QUEUES = [
    ("RPUSH q job", "LPOP q"),
    ("LPUSH q job", "BRPOP other q 1"),
    ("LPUSH q job", "BLMOVE q busy RIGHT LEFT 1"),
    ("LPUSH q job", "RPOPLPUSH q busy"),
    ("LPUSH q job", "LMPOP 2 other q LEFT"),
    ("ZADD q 1 job", "BZMPOP 1 1 q MIN"),
    ("ZADD q 1 job", "BZPOPMIN q 1"),
    ("XADD q * a b", "XREADGROUP GROUP streams me BLOCK 9 STREAMS other q > >"),
    ("XADD q * a b", "XREAD STREAMS q $"),
]


def interrupted(folder, push="RPUSH q job", pop="LPOP q", *, last=2.0, first_push=0.05):
    """A consumer pops until `last`. The primary is down from 2 s to 3 s, and a producer goes on."""
    run = Scenario(folder)
    consumer, producer = run.connect(0), run.connect(0)
    run.calls(every(0.1, 0.01, last), consumer, pop, NULL)
    produce(run, every(0.1, first_push, 2), producer, push)
    run.fault("kill", 2, 3, drops=(consumer, producer))
    produce(run, every(0.1, 3.05, 8), run.connect(3), push)
    return run


def produce(run, times, connection, push):
    for time in times:
        entry = f"{ns(time)}-0"
        reply = encode(entry.encode()) if push.startswith("XADD") else ONE
        run.call(time, connection, push.replace("1 job", f"1 {entry}"), reply)


@pytest.mark.parametrize(("push", "pop"), QUEUES)
def test_a_consumer_that_a_fault_ended_has_stalled(tmp_path, push, pop):
    verdict = interrupted(tmp_path, push, pop).verdicts(8)["stalled"]
    assert outcome(verdict) == "failed"
    assert verdict.why.startswith("the consumer of q")
    assert "work waited for 5.0 s" in verdict.why
    assert f"{pop.split()[0]} worked until the kill fault at 2.0 s and never again" in verdict.why
    assert verdict.evidence["guide"] == "docs/reference/client-failures.md#stalled-consumer"


@pytest.mark.parametrize(
    ("last", "deleted", "ending"),
    [
        (2.0, None, "the partition fault at 2.0 s and never again"),
        (6.0, None, "5.9 s, after the partition fault at 2.0 s, and never again"),
        (2.0, 18.0, "the partition fault at 2.0 s and not again before the items were removed at"),
    ],
)
def test_the_sentence_names_the_time_in_which_nothing_was_consumed(tmp_path, last, deleted, ending):
    run = Scenario(tmp_path)
    consumer, producer = run.connect(0), run.connect(0)
    run.calls(every(0.1, 0.01, last), consumer, "LPOP q", NULL)
    run.fault("partition", 2, 7)
    run.close(last + 0.005, consumer, by=frames.BY_SERVER)
    produce(run, every(0.1, 7.05, 17), producer, "RPUSH q job")
    if deleted:
        run.call(deleted, producer, "DEL q", ONE)
        run.calls(every(0.1, 18.5, 20), run.connect(18.4), "LPOP q", NULL)
    assert f"LPOP worked until {ending}" in run.verdicts(20)["stalled"].why


@pytest.mark.parametrize(("push", "pop"), QUEUES)
def test_a_consumer_that_comes_back_passes(tmp_path, push, pop):
    run = interrupted(tmp_path, push, pop)
    run.calls(every(0.1, 5, 8), run.connect(5), pop, NULL)
    assert outcome(run.verdicts(8)["stalled"]) == "passed"


@pytest.mark.parametrize(("end", "expected"), [(15, "passed"), (25, "failed")])
def test_a_pause_before_a_failed_attempt_shows_how_long_a_consumer_sleeps(tmp_path, end, expected):
    run = Scenario(tmp_path)
    consumer = run.connect(0)
    run.calls(every(0.1, 0.1, 1), consumer, "LPOP q", NULL)
    run.call(7, consumer, "LPOP q", READONLY)
    run.calls(every(0.1, 7.1, 8), consumer, "LPOP q", NULL)
    run.fault("kill", 8, 9, drops=[consumer])
    produce(run, every(0.1, 9.05, end), run.connect(9), "RPUSH q job")
    assert outcome(run.verdicts(end)["stalled"]) == expected


def test_a_consumer_that_had_stopped_before_the_fault_passes(tmp_path):
    assert outcome(interrupted(tmp_path, last=0.4).verdicts(8)["stalled"]) == "passed"


def test_a_consumer_that_was_idle_until_the_fault_can_stall(tmp_path):
    assert outcome(interrupted(tmp_path, first_push=2).verdicts(8)["stalled"]) == "failed"


def test_time_during_a_fault_that_is_still_active_does_not_count(tmp_path):
    run = interrupted(tmp_path)
    run.fault("partition-client", 4)
    assert outcome(run.verdicts(8)["stalled"]) == "passed"


@pytest.mark.parametrize("command", ["DEL other q", "FLUSHDB", "FLUSHALL"])
@pytest.mark.parametrize(("time", "is_stall"), [(4, True), (5.5, False), (7.5, True)])
def test_a_deletion_ends_the_wait_of_earlier_items_only(tmp_path, command, time, is_stall):
    run = interrupted(tmp_path)
    run.call(time, run.connect(time), command)
    assert (outcome(run.verdicts(8)["stalled"]) == "failed") is is_stall


@pytest.mark.parametrize(
    ("replies", "waiting"),
    [({"TYPE q": Simple(b"none")}, 0), ({"LRANGE q 0 -1": [b"job"] * 50}, 50)],
)
def test_the_final_read_shows_whether_work_is_left(tmp_path, replies, waiting):
    run = interrupted(tmp_path)
    verdict = run.verdicts(8, last=final_read(replies))["stalled"]
    assert (verdict.valid, verdict.evidence["waiting"]) == (not waiting, waiting)
    assert verdict.evidence["oldest_waiting_s"] == pytest.approx(4.949 if waiting else 0)
    assert run.activity(last=final_read(replies)).until < ns(8)


def test_a_group_that_stops_while_another_group_reads_gets_a_warning(tmp_path):
    run = interrupted(tmp_path, "XADD q * a b", "XREADGROUP GROUP mail me STREAMS q >")
    run.calls(every(0.1, 3, 9), run.connect(3), "XREADGROUP GROUP bill me STREAMS q >", NONE)
    assert run.verdicts(9)["stalled"].why.startswith("possible: the group mail stopped reading q")


@pytest.mark.parametrize(
    ("delay", "removes", "expected"),
    [(0, True, "failed"), (60, True, "passed"), (0, False, "passed")],
)
def test_a_scheduler_must_remove_the_members_that_are_due(tmp_path, delay, removes, expected):
    run = Scenario(tmp_path)
    consumer, producer = run.connect(0), run.connect(0)
    for time in every(0.1, 0.1, 9):
        run.call(time, producer, f"ZADD q {time + delay * (time > 2)} {time}", ONE)
        if time <= 2:
            run.call(time + 0.01, consumer, f"ZRANGEBYSCORE q 0 {time}", encode([b"%r" % time]))
            run.calls([time + 0.02] * removes, consumer, f"ZREM q {time}", ONE)
    run.fault("reset", 2.05, drops=[consumer])
    assert outcome(run.verdicts(9)["stalled"]) == expected


@pytest.mark.parametrize(
    ("resumed", "end", "expected"), [(9, 9.1, "failed"), (9, 20, "possible"), (15, 20, "failed")]
)
def test_a_stall_that_ended_counts_by_its_duration(tmp_path, resumed, end, expected):
    run = interrupted(tmp_path)
    run.call(resumed, run.connect(resumed), "LPOP q 99", encode([b"job"] * 51))
    assert outcome(run.verdicts(end)["stalled"]) == expected


def test_a_consumer_that_polls_the_old_primary_has_stalled(tmp_path):
    run = Scenario(tmp_path)
    run.calls(every(0.1, 0, 9), run.connect(0), "LPOP q", NULL)
    run.fault("failover", 2)
    run.promote(2, "n2")
    run.calls(every(0.1, 2.05, 9), run.connect(2, "n2"), "RPUSH q job", ONE)
    assert outcome(run.verdicts(9)["stalled"]) == "failed"


@pytest.mark.parametrize(("end", "expected"), [(6, "possible"), (9, "failed")])
def test_a_pop_that_hangs_while_work_waits_has_stalled(tmp_path, end, expected):
    run = Scenario(tmp_path)
    consumer = run.connect(0)
    run.call(0.1, consumer, "BLPOP q 0", None)
    run.fault("half-open", 1)
    run.frame(1, frames.HALF_OPEN, consumer)
    run.calls(every(0.5, 2, end), run.connect(2), "RPUSH q job", ONE)
    run.close(end, consumer)
    assert outcome(run.verdicts(end)["stalled"]) == expected


def test_a_pop_that_waits_on_an_empty_queue_passes(tmp_path):
    run = Scenario(tmp_path)
    run.fault("slow", 1, 2)
    consumer = run.connect(0)
    run.call(0.1, consumer, "BLPOP q 0", None)
    run.close(20, consumer)
    assert {outcome(verdict) for verdict in run.verdicts(20).values()} == {"passed"}


def test_a_consumer_gets_twice_its_longest_pause(tmp_path):
    run = Scenario(tmp_path)
    consumer, producer = run.connect(0), run.connect(0)
    run.calls([0.1, 0.2, 4.1, 4.2], consumer, "LPOP q", JOB)
    run.calls(every(0.1, 0.05, 20), producer, "RPUSH q job", ONE)
    run.fault("reset", 4.3, drops=[consumer])
    assert outcome(run.verdicts(20)["stalled"]) == "failed"
    run.fault("pause", 11)
    assert outcome(run.verdicts(20)["stalled"]) == "passed"


def test_the_queues_of_scripts_are_found_through_monitor(tmp_path):
    run, lines = Scenario(tmp_path), []

    def script(times, since, name, command):
        connection = run.connect(since)
        run.frame(since, frames.PORT, connection, b"%d" % connection)
        for time in times:
            run.call(time, connection, f"EVALSHA {name} 0", ONE)
            quoted = " ".join(f'"{word}"' for word in command.split())
            call = f'+{time + 0.0002:.6f} [0 127.0.0.1:{connection}] "EVALSHA" "{name}" "0"\r\n'
            lines.append((time, f"{call}+{time + 0.0003:.6f} [0 lua] {quoted}\r\n"))
        return connection

    worker = script(every(0.1, 0.01, 2), 0, "take", "rpoplpush wait active")
    script(every(0.1, 0.05, 8), 0, "add", "LPUSH wait 1")
    run.fault("reset", 2, drops=[worker])
    output = "\r\n" + "".join(line for _, line in sorted(lines))
    run.monitor = lambda: Monitor({"n1": io.BytesIO(output.encode())}, 0)
    assert run.verdicts(8)["stalled"].why.startswith("the consumer of wait stalled")
    run.monitor = None
    verdict = run.verdicts(8)["stalled"]
    assert outcome(verdict) == "unknown"
    (warning,) = verdict.evidence["possible"]
    assert warning.startswith("possible: EVALSHA take stopped at 1.9 s")


def test_an_incomplete_recording_proves_nothing(tmp_path):
    run = interrupted(tmp_path)
    run.frame(4, frames.LOST, run.connect(3.5), b"not RESP")
    assert run.verdicts(8)["stalled"].valid == "unknown"


@pytest.mark.parametrize(
    ("pop", "expected"),
    [
        ("BLPOP q 0", "failed"),
        ("BLPOP q 1", "failed"),
        ("BLPOP q 30", "possible"),
        ("BLMPOP 30 1 q LEFT", "possible"),
        ("XREAD BLOCK 30000 STREAMS q $", "possible"),
    ],
)
def test_a_reply_into_a_dead_connection_hangs_once_its_timeout_has_passed(tmp_path, pop, expected):
    run = Scenario(tmp_path)
    consumer = run.connect(0)
    run.call(0.9, consumer, pop, None)
    run.fault("half-open", 1)
    run.frame(1, frames.HALF_OPEN, consumer)
    run.frame(3.01, frames.REPLY, consumer, NONE)
    run.calls(every(0.5, 3, 12), run.connect(2), "RPUSH q job", ONE)
    assert outcome(run.verdicts(12)["stalled"]) == expected


@pytest.mark.parametrize(
    ("earlier_delay", "end", "expected"),
    [(0.1, 25, "possible"), (0.1, 27, "failed"), (8, 27, "possible")],
)
def test_a_consumer_may_sleep_before_it_retries(tmp_path, earlier_delay, end, expected):
    run = Scenario(tmp_path)
    first, second = run.connect(0), run.connect(2 + earlier_delay)
    run.calls(every(0.1, 0.01, 2), first, "LPOP q", NULL)
    run.fault("reset", 2, drops=[first])
    run.calls(every(0.1, 2 + earlier_delay, 20), second, "LPOP q", NULL)
    run.fault("reset", 20, drops=[second])
    run.calls(every(0.1, 0.05, end), run.connect(0), "RPUSH q job", ONE)
    assert outcome(run.verdicts(end + 2)["stalled"]) == expected


def test_a_consumer_that_gives_up_after_retries_has_stalled(tmp_path):
    run = interrupted(tmp_path)
    for time in every(0.2, 2.1, 2.9):
        run.call(time, connection := run.connect(time), "LPOP q", None)
        run.close(time + 0.001, connection, by=frames.BY_SERVER)
    assert outcome(run.verdicts(8)["stalled"]) == "failed"


def test_a_monitor_that_reads_the_oldest_item_does_not_hide_a_stall(tmp_path):
    run = interrupted(tmp_path)
    run.calls(every(0.5, 3.1, 8), run.connect(3), "LINDEX q 0", JOB)
    assert outcome(run.verdicts(8)["stalled"]) == "failed"


def test_a_consumer_may_continue_in_batches(tmp_path):
    run = interrupted(tmp_path)
    worker = run.connect(3)
    run.calls(every(0.5, 3.5, 8), worker, "LRANGE q 0 99", encode([b"job"] * 5))
    run.calls(every(0.5, 3.51, 8), worker, "LTRIM q 100 -1")
    assert outcome(run.verdicts(8)["stalled"]) == "passed"


@pytest.mark.parametrize("dies", [True, False])
@pytest.mark.parametrize(
    ("consume", "other", "times"),
    [
        (["ZPOPMIN q"], "ZRANGE q 0 0", every(1, 2.55, 12)),
        (["ZRANGEBYSCORE q 0 5", "ZREM q {}"], "ZRANGE q 0 0", every(1, 2.55, 12)),
        (["ZPOPMIN q"], "ZREVRANGE q 0 0", [2.15]),
        (["ZPOPMIN q"], "DEL q", [2.08]),
    ],
)
def test_another_client_does_not_hide_a_dead_worker(tmp_path, consume, other, times, dies):
    run = Scenario(tmp_path)
    producer, first, second = run.connect(0), run.connect(0), run.connect(2.06)
    run.fault("reset", 2.05, drops=[first])
    for job, time in enumerate(every(0.1, 0.1, 12), 1):
        run.call(time, producer, f"ZADD q 1 {job}", ONE)
        for at, command in enumerate([] if dies and job > 20 else consume, 1):
            reply = encode([b"%d" % job]) if at == 1 else ONE
            run.call(time + at / 100, second if job > 20 else first, command.format(job), reply)
    run.calls(times, producer, other, encode(0 if other == "DEL q" else [b"21"] * dies))
    assert outcome(run.verdicts(12)["stalled"]) == ("failed" if dies else "passed")


@pytest.mark.parametrize("pops", [1, 40])
def test_a_pipeline_of_pops_measures_the_backlog_once(tmp_path, monkeypatch, pops):
    measure, times = Account._wait, []
    monkeypatch.setattr(Account, "_wait", lambda q, time: times.append(time) or measure(q, time))
    run = interrupted(tmp_path)
    worker = run.connect(9)
    for _ in range(pops):
        run.call(9, worker, "LPOP q", None)
        run.frame(9.1, frames.REPLY, worker, JOB)
    run.frame(9.2, frames.DELIVERED, worker)
    verdict = run.verdicts(10)["stalled"]
    assert outcome(verdict) == "failed"
    assert "(51 items)" in verdict.why
    assert times.count(ns(9)) == 1
