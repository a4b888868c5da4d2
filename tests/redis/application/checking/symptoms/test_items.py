"""The ledger of items agrees with a simulated queue on what was lost, duplicated and left."""

from __future__ import annotations

import gc
import io
import random
from collections import Counter

import pytest

from harness.redis.application.recording import frames
from harness.redis.application.recording.activity import ledger
from harness.redis.application.recording.activity.items import Clocks, Item
from harness.redis.application.recording.activity.postings import Postings
from harness.redis.application.recording.activity.queues import Call
from harness.redis.application.recording.monitor import Monitor
from harness.redis.application.recording.reply_matching import Exchange
from harness.redis.resp import encode
from tests.redis.application.checking.symptoms.scenario import (
    JOB,
    NULL,
    ONE,
    Scenario,
    every,
    final_read,
    outcome,
)
from tests.support.exploration import seeds

ENTRY = [b"1-0", [b"a", b"b"]]


def drop_reply(run, time, command, reply):
    """Send a command on a new connection, which breaks before the reply is delivered."""
    connection = run.connect(time)
    run.call(time, connection, command, None)
    if reply is not None:
        run.frame(time + 0.001, frames.REPLY, connection, reply)
    run.close(time + 0.002, connection, by=frames.BY_SERVER)


class Simulation:
    """A queue whose replies are dropped at random, and which records the truth about its items."""

    def __init__(self, folder, rng, kind):
        self.run, self.rng, self.kind = Scenario(folder), rng, kind
        self.queue, self.received, self.dropped = [], Counter(), Counter()
        self.producer, self.consumer = self.run.connect(0), self.run.connect(0)

    def add(self, time, number):
        payload = b"%d-0" % (number % 2 if self.kind == "equal" else number)
        command, reply = {
            "zset": (f"ZADD q 1 {payload.decode()}", ONE),
            "stream": ("XADD q * a b", encode(payload)),
        }.get(self.kind, (f"RPUSH q {payload.decode()}", ONE))
        if self.kind == "list" and 2.1 < time < 6 and self.rng.random() < 0.1:
            drop_reply(self.run, time - 0.005, command, self.rng.choice([reply, None]))
            self.queue.append(payload)
        # The acknowledgement may be recorded after the reply that delivers the item.
        self.run.call(time, self.producer, command, reply, takes=self.rng.choice([0.001, 0.03]))
        self.queue.append(payload)

    def take(self, time, *, drops):
        payload = self.queue.pop(0)
        command, reply = {
            "zset": ("BZPOPMIN q 1", [b"q", payload, b"1"]),
            "stream": ("XREADGROUP GROUP g c NOACK STREAMS q >", [[b"q", [[payload, ENTRY[1]]]]]),
        }.get(self.kind) or self.rng.choice(
            [
                ("LPOP q", payload),
                ("BLPOP p q 1", [b"q", payload]),
                ("LMPOP 1 q LEFT", [b"q", [payload]]),
            ]
        )
        (self.dropped if drops else self.received)[payload] += 1
        if drops:
            drop_reply(self.run, time, command, encode(reply))
        elif self.rng.random() < 0.3:
            self.run.call(time, self.consumer, "MULTI")
            for at, each in enumerate(("INCR n", command, "INCR n"), 1):
                self.run.call(time + at / 500, self.consumer, each, b"+QUEUED\r\n")
            self.run.call(time + 0.008, self.consumer, "EXEC", encode([1, reply, 2]))
        else:
            self.run.call(time, self.consumer, command, encode(reply))

    def final_read(self):
        if self.kind == "stream":
            ids = [*self.received, *self.dropped, *self.queue]
            return final_read({"XRANGE q - +": [[each, ENTRY[1]] for each in ids]})
        return final_read({("ZRANGE" if self.kind == "zset" else "LRANGE") + " q 0 -1": self.queue})


@pytest.mark.parametrize("kind", ["list", "equal", "zset", "stream"])
@pytest.mark.parametrize("seed", seeds(10))
def test_the_ledger_agrees_with_a_simulated_queue(tmp_path, kind, seed):
    rng = random.Random(seed)
    world, drop_rate = Simulation(tmp_path, rng, kind), rng.choice([0, 0.2])
    quits, restarts = rng.random() < 0.4, rng.random() < 0.5
    world.run.fault("command", 2, 6)
    for number, time in enumerate(every(0.1, 0.1, 20)):
        if number == 80:
            world.run.fault("restart" if restarts else "reset", time - 0.02, drops=[world.consumer])
            world.consumer = world.run.connect(time)
            if restarts:
                world.queue.clear()
        world.add(time, number)
        if not (quits and number >= 80) and (number % 2 or rng.random() < 0.9):
            world.take(time + 0.01, drops=2 < time < 6 and rng.random() < drop_rate)
    verdicts = world.run.verdicts(20, last=world.final_read())
    lost = world.dropped.total() if kind == "equal" else len(world.dropped.keys() - world.received)
    duplicates = 0 if kind == "equal" else world.received.total() - len(world.received)
    assert (verdicts["lost-items"].valid, verdicts["lost-items"].evidence["lost"]) == (
        not lost,
        lost,
    )
    assert verdicts["duplicate-deliveries"].evidence["duplicates"] == duplicates
    assert outcome(verdicts["stalled"]) == ("failed" if quits else "passed")
    assert verdicts["stalled"].evidence["waiting"] == len(world.queue)


def one_job(folder):
    run = Scenario(folder)
    run.calls([0.1, 0.5], run.connect(0), "LPOP q", NULL)
    run.call(1, run.connect(0), "RPUSH q job", ONE)
    run.fault("reset", 2)
    return run


@pytest.mark.parametrize(
    ("pop", "later", "expected"),
    [
        ("LPOP q", [], "failed"),
        ("LPOP q", [("FLUSHDB", b"OK")], "failed"),
        ("LPOP q", [("RPUSH q job", 1), ("LPOP q", b"job")], "passed"),
        ("LPOP q", [("LPOP q", b"job")], "passed"),  # a failover has undone the first pop
        ("LPOP q", [("SMEMBERS outbox", [b"job"])], "possible"),
        ("RPOPLPUSH q busy", [], "possible"),
        ("RPOPLPUSH q busy", [("LRANGE busy 0 -1", [b"job"])], "passed"),
        ("RPOPLPUSH q busy", [("LREM busy 1 job", 1)], "passed"),
        ("RPOPLPUSH q busy", [("RPOPLPUSH busy q", b"job"), ("LPOP q", b"job")], "passed"),
    ],
)
def test_an_item_is_lost_unless_it_is_read_again(tmp_path, pop, later, expected):
    run = one_job(tmp_path)
    drop_reply(run, 2, pop, JOB)
    for time, (command, reply) in enumerate(later, 3):
        run.call(time, run.connect(time), command, encode(reply))
    verdicts = run.verdicts(9)
    assert outcome(verdicts["lost-items"]) == expected
    assert outcome(verdicts["duplicate-deliveries"]) == "passed"


def test_a_pop_only_acknowledges_an_item_that_was_read(tmp_path):
    run = one_job(tmp_path)
    run.call(1.5, run.connect(1), "LINDEX q 0", JOB)
    drop_reply(run, 2, "LPOP q", JOB)
    assert outcome(run.verdicts(9)["lost-items"]) == "passed"


@pytest.mark.parametrize(
    ("fault", "left", "expected"),
    [("slow", [], "failed"), ("slow", [b"job"], "passed"), ("kill", [], "passed")],
)
def test_a_pop_without_a_recorded_reply_explains_a_missing_item(tmp_path, fault, left, expected):
    run = one_job(tmp_path)
    drop_reply(run, 2, "LPOP q", None)
    run.fault(fault, 5, 6)
    verdicts = run.verdicts(9, last=final_read({"LRANGE q 0 -1": left}))
    assert outcome(verdicts["lost-items"]) == expected


@pytest.mark.parametrize(
    ("then", "expected"), [('"INCR" "n"', "failed"), ('"HSET" "busy" "job" "1"', "possible")]
)
def test_a_script_loses_the_item_in_its_reply(tmp_path, then, expected):
    run = one_job(tmp_path)
    worker = run.connect(1.9)
    run.frame(1.9, frames.PORT, worker, b"7")
    run.call(2, worker, "EVALSHA take 0", None)
    run.frame(2.001, frames.REPLY, worker, JOB)
    run.close(2.002, worker, by=frames.BY_SERVER)
    lines = '127.0.0.1:7] "EVALSHA" "take" "0"', 'lua] "LPOP" "q"', f"lua] {then}"
    output = "\r\n" + "".join(f"+2.000500 [0 {line}\r\n" for line in lines)
    output += '+3.000000 [0 127.0.0.1:8] "PING"\r\n'
    run.monitor = lambda: Monitor({"n1": io.BytesIO(output.encode())}, 0)
    assert outcome(run.verdicts(9)["lost-items"]) == expected


@pytest.mark.parametrize(
    ("claims", "expected"),
    [(0, ("possible", "passed")), (1, ("passed", "passed")), (2, ("passed", "possible"))],
)
def test_a_pending_entry_must_be_claimed_once(tmp_path, claims, expected):
    run = Scenario(tmp_path)
    run.call(1, run.connect(0), "XADD q * a b", encode(ENTRY[0]))
    run.fault("reset", 2)
    drop_reply(run, 2, "XREADGROUP GROUP g c STREAMS q >", encode([[b"q", [ENTRY]]]))
    run.calls(
        [3, 4][:claims], run.connect(3), "XAUTOCLAIM q g c 0 0", encode([b"0-0", [ENTRY], []])
    )
    verdicts = run.verdicts(9)
    assert (outcome(verdicts["lost-items"]), outcome(verdicts["duplicate-deliveries"])) == expected


@pytest.mark.parametrize(("reply", "expected"), [(None, "possible"), ([[b"q", [ENTRY]]], "passed")])
def test_a_reader_that_resumes_at_the_end_skips_entries(tmp_path, reply, expected):
    run = Scenario(tmp_path)
    run.call(1, reader := run.connect(0), "XREAD STREAMS q $", NULL)
    run.fault("reset", 2, drops=[reader])
    run.call(2.1, run.connect(0), "XADD q * a b", encode(ENTRY[0]))
    run.call(3, run.connect(3), f"XREAD STREAMS q {0 if reply else '$'}", encode(reply))
    verdicts = run.verdicts(9, last=final_read({"XRANGE q - +": [ENTRY]}))
    assert outcome(verdicts["lost-items"]) == expected


@pytest.mark.parametrize(
    ("commands", "queues"),
    [
        (("RPUSH q job", "LRANGE q 0 9", "LTRIM q 10 -1"), 1),
        (("RPUSH q job", "LRANGE q 0 9", "DEL q"), 1),
        (("LPUSH q job", "LRANGE q 0 9", "LTRIM q 0 99"), 0),
        (("ZADD q 1 job", "ZREVRANGE q 0 9", "ZPOPMIN q"), 0),
    ],
)
def test_audit_lists_and_leaderboards_are_not_queues(tmp_path, commands, queues):
    run = Scenario(tmp_path)
    for time, command in enumerate(commands):
        run.call(time, run.connect(time), command, encode([b"job"]) if "RANGE" in command else ONE)
    assert run.activity().items.queues == queues


@pytest.mark.slow
def test_memory_grows_only_with_the_items_in_flight(monkeypatch):
    monkeypatch.setattr(ledger, "SWEEP_COMMANDS", 100)
    monkeypatch.setattr(ledger, "MAX_UNCONSUMED_ITEMS", 100)
    gc.collect()
    others = sum(type(each) is Item for each in gc.get_objects())
    postings = Postings(ledger.Ledger(Clocks(int, 0)))
    for time in range(1, 5_000):
        job, call = b"%d" % time, Call(1, "n1", 0, time, time)
        for words in (b"RPUSH", b"q", job), (b"RPUSH", b"audit", job), (b"LPOP", b"q"):
            reply = encode(job) if words[0] == b"LPOP" else ONE
            postings.exchange(Exchange(words[0], words, time, 0, time, reply, time), call)
        postings.delivered(time)
    assert 100 <= sum(type(each) is Item for each in gc.get_objects()) - others < 300


@pytest.mark.parametrize(("command", "expected"), [("LPOP q", "unknown"), ("LINDEX q 0", "passed")])
def test_forgotten_items_of_a_queue_are_a_blind_spot(tmp_path, monkeypatch, command, expected):
    monkeypatch.setattr(ledger, "SWEEP_COMMANDS", 1)
    monkeypatch.setattr(ledger, "MAX_UNCONSUMED_ITEMS", 1)
    run = Scenario(tmp_path)
    run.call(1, run.connect(0), "RPUSH q job other", ONE)
    run.fault("reset", 2)
    run.call(3, run.connect(3), command, JOB)
    assert outcome(run.verdicts(9)["lost-items"]) == expected
