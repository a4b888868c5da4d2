"""The ledger of items agrees with a simulated queue on what was lost, duplicated and left."""

import gc
import io
import random
from collections import Counter

import pytest

from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.activity import accounts, ledger
from harness.plugins.applications.recording.activity.items import Clocks, Item
from harness.plugins.applications.recording.activity.postings import Postings
from harness.plugins.applications.recording.activity.queues import Call
from harness.plugins.applications.recording.monitor import Monitor
from harness.plugins.applications.recording.reply_matching import Exchange
from harness.redis.resp import encode
from tests.plugins.applications.checking.symptoms.scenario import (
    ENTRY,
    JOB,
    NULL,
    ONE,
    Scenario,
    drop_reply,
    every,
    final_read,
    one_job,
    outcome,
)
from tests.support.exploration import seeds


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


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["list", "equal", "zset", "stream"])
@pytest.mark.parametrize("seed", seeds(4, 50))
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
                world.run.discarded = time, "lost"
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
    [("slow", [], "failed"), ("slow", [b"job"], "passed"), ("kill", [], "failed")],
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
    monkeypatch.setattr(accounts, "SWEEP_COMMANDS", 100)
    monkeypatch.setattr(accounts, "MAX_UNCONSUMED_ITEMS", 100)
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
    monkeypatch.setattr(accounts, "SWEEP_COMMANDS", 1)
    monkeypatch.setattr(accounts, "MAX_UNCONSUMED_ITEMS", 1)
    run = Scenario(tmp_path)
    run.call(1, run.connect(0), "RPUSH q job other", ONE)
    run.fault("reset", 2)
    run.call(3, run.connect(3), command, JOB)
    assert outcome(run.verdicts(9)["lost-items"]) == expected


@pytest.mark.parametrize(("key", "expected"), [("q", "unknown"), ("other", "passed")])
def test_a_forgotten_key_is_a_blind_spot_once_it_is_consumed(tmp_path, monkeypatch, key, expected):
    monkeypatch.setattr(accounts, "SWEEP_COMMANDS", 1)
    monkeypatch.setattr(accounts, "MAX_UNCONSUMED_KEYS", 1)
    run = Scenario(tmp_path)
    for time, name in enumerate("qabcd"):
        run.call(time, run.connect(0), f"RPUSH {name} job", ONE)
    run.call(5, run.connect(0), f"LPOP {key}", JOB)
    run.fault("reset", 6)
    verdicts = run.verdicts(9)
    assert outcome(verdicts["lost-items"]) == outcome(verdicts["stalled"]) == expected


def seventh_job_is_lost(folder, payload="#", *, is_recorded=True, peeks=False):
    """A worker on connection 1 receives six jobs. In `payload`, # stands for the job's number."""
    run = Scenario(folder)
    worker = run.connect(0)
    for number in range(1, 8):
        time, job = number / 5, payload.replace("#", str(number))
        run.call(time, worker, f"RPUSH q {job}", ONE)
        if number < 7:
            run.calls([time + 0.01] * peeks, worker, "LINDEX q 0", encode(job.encode()))
            run.call(time + 0.02, worker, "LPOP q", encode(job.encode()))
    run.fault("reset", 2)
    drop_reply(run, 2, "LPOP q", encode(job.encode()) if is_recorded else None)
    return run


@pytest.mark.parametrize("is_recorded", [True, False])
@pytest.mark.parametrize(
    ("payload", "command", "reply", "expected"),
    [
        ("#", "BLPOP retries q 1", [b"retries", b"7"], "possible"),
        ("#", "BLPOP retries q 1", [b"retries", b"17"], "failed"),
        ("#", "HGETALL pending", [b"7", b"mail"], "possible"),
        ("#", "HGETALL stats", [b"done", b"7"], "failed"),
        ("#", "GET done", b"7", "failed"),
        ("#", "SSCAN pending 0", [b"7", []], "failed"),
        ("#", "ZRANGE top 0 0 WITHSCORES", [b"ann", b"7"], "failed"),
        ("job:#", "SCAN 0", [b"0", [b"job:7"]], "possible"),
        ("job:#", "SCAN 0", [b"7", [b"job:70", b"user:7"]], "failed"),
        ("job-#", "GET backup", b'{"retry": "job-7"}', "possible"),
        ("{id:#,to:mailer,at:#.5}", "LPOP q", b"{id:7,to:mailer,at:9.5}", "possible"),
        ("{id:#,to:mailer,at:#.5}", "LPOP q", b"{id:8,to:mailer,at:7}", "failed"),
        ("refresh", "GET mode", b"refresh", "failed"),
    ],
)
def test_a_loss_is_only_possible_if_a_later_reply_identifies_the_item(
    tmp_path, payload, command, reply, expected, is_recorded
):
    run = seventh_job_is_lost(tmp_path, payload, is_recorded=is_recorded)
    run.call(2.995, 1, command, NULL)  # the reader usually skips a command that recurs so soon
    run.call(3, 1, command, encode(reply))
    verdicts = run.verdicts(9, last=final_read({"LRANGE q 0 -1": []}))
    assert outcome(verdicts["lost-items"]) == expected


@pytest.mark.parametrize(("is_retry", "expected"), [(True, "possible"), (False, "failed")])
def test_only_retries_may_repeat_an_identifier(tmp_path, is_retry, expected):
    run = seventh_job_is_lost(tmp_path, "id:#,try:1")
    for number in 1, 2, 3:
        time, job = number / 5 - 0.1, f"id:{number},try:0"
        run.call(time, run.connect(time), f"RPUSH q {job}", None if is_retry else ONE)
        run.call(time + 0.01, 1, "LPOP q", encode(job.encode()))
    run.call(3, 1, "LPOP q", encode(b"id:7,try:2"))
    assert outcome(run.verdicts(9)["lost-items"]) == expected


def test_a_reply_that_is_not_delivered_recovers_nothing(tmp_path):
    run = seventh_job_is_lost(tmp_path)
    drop_reply(run, 3, "SMEMBERS pending", encode([b"7"]))
    verdict = run.verdicts(9)["lost-items"]
    assert outcome(verdict) == "failed"
    assert "first at 2.0 s by LPOP on connection 2 to n1" in verdict.why


@pytest.mark.parametrize(("peeks", "expected"), [(False, "failed"), (True, "passed")])
def test_a_read_delivers_an_item_only_if_workers_read_before_they_pop(tmp_path, peeks, expected):
    run = seventh_job_is_lost(tmp_path, peeks=peeks)
    run.call(1.9, run.connect(1), "LINDEX q 0", encode(b"7"))
    assert outcome(run.verdicts(9)["lost-items"]) == expected


@pytest.mark.parametrize("is_recorded", [True, False])
@pytest.mark.parametrize(
    ("survival", "entry", "expected"),
    [
        ("kept", "lost_in_delivery", "failed"),
        ("lost", "lost_by_database", "passed"),
        ("undetermined", "undetermined", "unknown"),
    ],
)
def test_the_account_of_writes_decides_who_lost_an_item(
    tmp_path, survival, entry, expected, is_recorded
):
    run = seventh_job_is_lost(tmp_path, is_recorded=is_recorded)
    run.fault("power", 1, 5)
    run.discarded = 5, survival
    verdict = run.verdicts(9, last=final_read({"LRANGE q 0 -1": []}))["lost-items"]
    assert outcome(verdict) == expected
    assert +Counter(verdict.evidence["items"]) == {"added": 7, "received": 6, entry: 1}


@pytest.mark.parametrize("is_delivered", [True, False])
@pytest.mark.parametrize(
    ("add", "read", "remove", "taken"),
    [
        ("RPUSH q a# b#", "LRANGE q 0 9", "LTRIM q 10 -1", 2),
        ("RPUSH q a# b#", "LRANGE q -10 -1", "LTRIM q 0 -11", 2),
        ("RPUSH q a# b#", "LRANGE q 0 -1", "DEL q", 2),
        ("RPUSH q a# b#", "LRANGE q 0 -1", "LTRIM q 0 99", 0),
        ("ZADD q 1 a# 1 b#", "ZRANGEBYSCORE q 0 5", "ZREMRANGEBYSCORE q 0 5", 2),
        ("ZADD q 1 a# 1 b#", "ZRANGE q 0 -1", "ZREMRANGEBYSCORE q 0 0", 0),
    ],
)
def test_an_atomic_read_and_removal_is_a_pop(tmp_path, add, read, remove, taken, is_delivered):
    run = Scenario(tmp_path)
    worker = run.connect(0)
    for time in 1, 2, 3:
        run.call(time, worker, add.replace("#", str(time)), ONE)
        run.call(time + 0.1, worker, "MULTI")
        run.call(time + 0.2, worker, read, b"+QUEUED\r\n")
        run.call(time + 0.3, worker, remove, b"+QUEUED\r\n")
        run.call(time + 0.4, worker, "EXEC", None)
        run.frame(time + 0.41, frames.REPLY, worker, encode([[b"a%d" % time, b"b%d" % time], 1]))
        if time < 3 or is_delivered:
            run.frame(time + 0.41, frames.DELIVERED, worker)
    run.fault("reset", 3.41, drops=[worker])
    verdict, lost = run.verdicts(9)["lost-items"], 0 if is_delivered else taken
    assert (verdict.valid, verdict.evidence["lost"]) == (not lost, lost)


@pytest.mark.parametrize(("size", "expected"), [(0, "failed"), (3, "possible")])
def test_pops_that_never_empty_a_sorted_set_may_only_trim_it(tmp_path, size, expected):
    run = Scenario(tmp_path)
    client = run.connect(0)
    for time in range(8):
        run.call(time, client, f"ZADD q 1 {time}", ONE)
        reply = encode([b"%d" % (time - size), b"1"])
        run.calls([time + 0.1] * (size <= time < 7), client, "ZPOPMIN q", reply)
    run.fault("reset", 7)
    drop_reply(run, 7.1, "ZPOPMIN q", reply)
    assert outcome(run.verdicts(9)["lost-items"]) == expected


@pytest.mark.parametrize(("job", "expected"), [(39, "possible"), (40, "failed")])
def test_a_lost_retry_of_a_job_that_has_arrived_is_no_proof(tmp_path, job, expected):
    run = Scenario(tmp_path)
    client = run.connect(0)
    for number in range(40):
        payload = f"id={number},at={1000 + number}"
        run.call(0.1 + number / 20, client, f"RPUSH q {payload}", ONE)
        run.call(0.12 + number / 20, client, "LPOP q", encode(payload.encode()))
    run.fault("command", 3, 4)
    run.call(3.1, client, f"RPUSH q id={job},at=2000", ONE)
    drop_reply(run, 3.2, "LPOP q", encode(b"id=%d,at=2000" % job))
    assert outcome(run.verdicts(10)["lost-items"]) == expected
