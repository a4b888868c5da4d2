"""The account of items balances, and gives each item the outcome that it really had."""

import io
import random
import zlib
from collections import Counter

import pytest

from harness.history.schema.reasons import Reason
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.activity import accounts, ledger
from harness.plugins.applications.recording.activity.items import Account
from harness.plugins.applications.recording.monitor import Monitor
from harness.redis.resp import encode
from harness.spec import Spec
from tests.plugins.applications.checking.failover_recording import NEW, OLD
from tests.plugins.applications.checking.symptoms.queue_program import COMMANDS, Program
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

EMPTY = final_read({"LRANGE q 0 -1": []})
ENTRIES = encode([[b"q", [ENTRY]]])
READ_G, NOACK_G, READ_H = map("XREADGROUP GROUP {} STREAMS q >".format, ["g c", "g c NOACK", "h c"])


@pytest.mark.slow
@pytest.mark.parametrize("kind", COMMANDS)
@pytest.mark.parametrize("seed", seeds(8))
def test_each_job_has_its_true_outcome(tmp_path, kind, seed):
    rng = random.Random(seed)
    program = Program(tmp_path / "traffic.bin", rng, kind)
    for number in range(100, rng.randrange(101, 130)):
        program.step(number, OLD, is_kept=True)
    program.run.partition()
    replicated = list(program.queue)
    for number in range(200, rng.randrange(200, 215)):
        program.step(number, OLD, is_kept=False)
    program.run.promote()
    program.queue = replicated
    for number in range(300, rng.randrange(301, 330)):
        program.step(number, NEW, is_kept=True)
    evidence, truth = program.account().evidence(), program.truth
    assert +Counter(evidence["items"]) == Counter(truth.values(), added=len(truth))
    assert {each["crc32"]: each["outcome"] for each in evidence["unreceived"]} == {
        zlib.crc32(job.encode()): result for job, result in truth.items() if "lost" in result
    }


@pytest.mark.parametrize(
    ("kind", "is_replicated", "later", "expected"),
    [
        ("list", False, "LREM q 1 9-0", "removed"),
        ("list", True, "LREM q 1 9-0", "lost_in_delivery"),
        ("list", False, "DEL q", "undetermined"),
        ("list", False, "LTRIM q 1 0", "undetermined"),
        ("list", True, "DEL q", "lost_in_delivery"),
        ("zset", False, "ZREM q 9-0", "removed"),
        ("zset", True, "ZREM q 9-0", "lost_in_delivery"),
        ("stream", False, "PING", "waiting"),
        ("stream", True, "PING", "lost_in_delivery"),
        ("stream", True, "XGROUP DELCONSUMER q g c", "lost_in_delivery"),
        ("stream", True, "XGROUP CREATE q idle 0", "lost_in_delivery"),
    ],
)
def test_a_failover_can_undo_a_lost_delivery(tmp_path, kind, is_replicated, later, expected):
    program = Program(tmp_path / "traffic.bin", None, kind)
    run = program.run
    run.send(program.add.format("9-0"))
    if not is_replicated:
        run.partition()
    run.send(program.take, delivered=False)
    run.tape.close(OLD)
    run.promote()
    run.send(later, NEW)
    assert +Counter(program.account().evidence()["items"]) == {"added": 1, expected: 1}


@pytest.mark.parametrize(
    ("later", "expected"), [("PING", "waiting"), ("XGROUP SETID q g $", "lost_in_delivery")]
)
def test_a_group_that_a_failover_moves_back_has_skipped_nothing(tmp_path, later, expected):
    program = Program(tmp_path / "traffic.bin", None, "stream")
    run = program.run
    run.send("XADD q 9-0 a b")
    run.send("XADD q 10-0 a b")
    run.partition()
    run.open(9, "n1")
    run.tape.request(program.take, 9)
    run.execute(program.take, 9)
    run.tape.close(9)
    run.send(program.take)
    run.promote()
    run.send(later, NEW)
    totals = program.account().evidence()["items"]
    assert +Counter(totals) == {"added": 2, "received": 1, expected: 1}


@pytest.mark.parametrize(
    ("add", "take", "reply", "remove"),
    [
        (["RPUSH q job", "RPUSH q job"], "LPOP q", JOB, "LREM q 0 job"),
        (["ZADD q 1 job 2 other"], "ZPOPMIN q", encode([b"job", b"1"]), "ZREM q job other"),
    ],
)
def test_the_removal_of_another_item_hides_no_loss(tmp_path, add, take, reply, remove):
    run = Scenario(tmp_path)
    for time, command in enumerate(add, 1):
        run.call(time, run.connect(time), command, ONE)
    drop_reply(run, 3, take, reply)
    run.call(4, run.connect(4), remove, ONE)
    totals = run.verdicts(9)["lost-items"].evidence["items"]
    assert +Counter(totals) == {"added": 2, "removed": 1, "lost_in_delivery": 1}


@pytest.mark.parametrize("undone", ["LREM q 1 9-0", "LPOP q"])
def test_a_failover_that_restores_another_copy_hides_no_loss(tmp_path, undone):
    program = Program(tmp_path / "traffic.bin", None, "list")
    run = program.run
    run.send("RPUSH q 9-0 9-0")
    run.open(9, "n1")
    run.send(program.take, 9, delivered=False)
    run.tape.close(9)
    run.partition()
    run.send(undone)
    run.promote()
    run.send("LREM q 1 9-0", NEW)
    assert program.account().evidence()["items"]["lost_in_delivery"] == 1


@pytest.mark.parametrize("is_closed", [False, True])
@pytest.mark.parametrize(
    ("kind", "is_replicated", "unanswered", "removal", "expected"),
    [
        ("list", True, "RPUSH q 9-0", "LREM q 1 9-0", "undetermined"),
        ("list", False, "RPUSH q other", "LREM q 1 9-0", "removed"),
        ("list", True, "RPUSH q 9-0", "LREM q 0 9-0", "undetermined"),
        ("list", False, "RPUSH q 9-0", "LREM q 0 9-0", "removed"),
        ("zset", True, "ZADD q NX 1 9-0", "ZREM q 9-0", "undetermined"),
        ("zset", False, "ZADD q NX 1 other", "ZREM q 9-0", "removed"),
        ("zset", False, "ZADD q XX 5 9-0", "ZREM q 9-0", "removed"),
    ],
)
def test_the_removal_of_an_unanswered_addition_hides_no_loss(
    tmp_path, kind, is_replicated, unanswered, removal, expected, is_closed
):
    program = Program(tmp_path / "traffic.bin", None, kind)
    run = program.run
    run.send(program.add.format("9-0"))
    if not is_replicated:
        run.partition()
    run.send(program.take, delivered=False)
    run.tape.close(OLD)
    run.promote()
    run.open(9, "n2")
    run.tape.request(unanswered, 9)
    run.execute(unanswered, 9)
    if is_closed:
        run.tape.close(9)
    run.send(removal, NEW)
    run.open(10, "n2")
    run.tape.request(program.add.format("9-0"), 10)  # too late to explain the removal's reply
    run.tape.close(10)
    account = program.account()
    assert +Counter(account.evidence()["items"]) == {"added": 1, expected: 1}


@pytest.mark.parametrize(
    ("pushed", "later", "expected"),
    [
        ("job", "LLEN q", "unknown"),
        ("job", "EVALSHA abc 1 q", "possible"),  # the script may recover the item
        ("other", "LLEN q", "passed"),
    ],
)
def test_a_pop_that_may_have_been_undone_is_reported(tmp_path, pushed, later, expected):
    run = one_job(tmp_path)
    drop_reply(run, 2, "LPOP q", JOB)
    run.promote(3, "n2")
    run.call(4, run.connect(4, "n2"), f"RPUSH q {pushed}", None)
    run.call(4.5, run.connect(4.5, "n2"), later, ONE)
    run.call(5, run.connect(5, "n2"), "LREM q 1 job", ONE)
    assert outcome(run.verdicts(9, last=EMPTY)["lost-items"]) == expected


def test_an_idle_group_does_not_hide_the_entry_that_another_reader_skipped(tmp_path):
    program = Program(tmp_path / "traffic.bin", None, "stream")
    run = program.run
    run.send(program.take)
    run.send("XREAD STREAMS q $")
    run.send("XADD q 9-0 a b")
    run.send("XADD q 10-0 a b")
    run.send("XREAD STREAMS q 9-0")
    run.promote()
    totals = program.account().evidence()["items"]
    assert +Counter(totals) == {"added": 2, "received": 1, "lost_in_delivery": 1}


def scripts(run, calls):
    """Run traced scripts. A call is (time, commands, reply or None, whether it is delivered)."""
    output = "\r\n"
    for time, commands, reply, is_delivered in calls:
        number = run.connect(time)
        run.frame(time, frames.PORT, number, b"%d" % number)
        run.call(time, number, "EVALSHA take 0", reply if is_delivered else None)
        if reply and not is_delivered:
            run.frame(time + 0.001, frames.REPLY, number, reply)
        run.close(time + 0.002, number)
        for source, line in (
            (f"127.0.0.1:{number}", "EVALSHA take 0"),
            *(("lua", c) for c in commands),
        ):
            words = " ".join(f'"{word}"' for word in line.split())
            output += f"+{time + 0.0005:.6f} [0 {source}] {words}\r\n"
    output += '+50.000000 [0 127.0.0.1:9999] "PING"\r\n'
    run.monitor = lambda: Monitor({"n1": io.BytesIO(output.encode())}, 0)


def random_command(rng):
    job, (key, other) = rng.choice("abcd"), rng.choices("qr", k=2)
    payload, entries = job.encode(), [[job.encode(), []]]
    return rng.choice(
        [
            *[(f"RPUSH {key} {job}", 1), (f"ZADD z 1 {job}", 1), ("XADD s * a b", payload)] * 3,
            (f"LPOP {key}", payload),
            (f"LPOP {key}", None),
            (f"RPOPLPUSH {key} {other}", payload),
            (f"LRANGE {key} 0 9", [payload]),
            (f"LREM {key} 1 {job}", 1),
            (f"LTRIM {key} 0 1", 1),
            (f"LTRIM {key} 1 -1", 1),
            (f"DEL {rng.choice('qzs')}", 1),
            ("ZPOPMIN z", [payload, b"1"]),
            ("ZRANGEBYSCORE z 0 5", [payload]),
            (f"ZREM z {job}", 1),
            ("ZREMRANGEBYSCORE z 0 5", 1),
            ("XREADGROUP GROUP g c STREAMS s >", [[b"s", entries]]),
            (f"XACK s g {job}", 1),
            ("XREAD STREAMS s 0", [[b"s", entries]]),
            ("XRANGE s - +", entries),
            ("EVAL x 1 q", 1),
        ]
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(30))
def test_arbitrary_traffic_balances(tmp_path, monkeypatch, seed):
    rng, run, calls = random.Random(seed), Scenario(tmp_path), []
    monkeypatch.setattr(accounts, "SWEEP_COMMANDS", rng.choice([3, 1_000]))
    monkeypatch.setattr(ledger, "MAX_INCIDENTS", rng.choice([1, 1_000]))
    monkeypatch.setattr(ledger, "MAX_QUEUES", rng.choice([1, 1_000]))
    for time in every(0.1, 0.1, 15):
        (command, reply), choice = random_command(rng), rng.random()
        recorded = encode(reply) if rng.random() < 0.7 else None
        if choice < 0.2:
            calls.append((time, [random_command(rng)[0], command], recorded, rng.random() < 0.8))
        elif choice < 0.35:
            drop_reply(run, time, command, recorded)
        else:
            run.call(time, connection := run.connect(time), command, None)
            run.frame(
                time := time + rng.choice([0.01, 0.25]), frames.REPLY, connection, encode(reply)
            )
            run.frame(time + rng.choice([0, 0, 2]), frames.DELIVERED, connection)
    scripts(run, calls)
    run.fault("kill", 5, 6)
    run.discarded = rng.uniform(0, 9), rng.choice(["lost", "undetermined"])
    last = final_read({"LRANGE q 0 -1": [b"a"], "ZRANGE z 0 -1": [], "XRANGE s - +": [[b"a", []]]})
    for key, row in run.verdicts(20, last=last)["lost-items"].evidence["queues"].items():
        assert row.pop("added") == sum(row.values()), key
        assert min(row.values()) >= 0


def test_an_imbalance_makes_the_checks_unknown(tmp_path, monkeypatch):
    monkeypatch.setattr(Account, "discard", lambda account, item: item.waiting.clear())
    run = one_job(tmp_path)
    run.call(3, run.connect(3), "DEL q", ONE)
    verdicts = run.verdicts(9)
    for name in "lost-items", "stalled", "duplicate-deliveries":
        assert outcome(verdicts[name]) == "unknown"
        assert verdicts[name].reasons == (Reason.INSUFFICIENT_EVIDENCE,)
        assert "accounted for 0 of 1 items of q" in verdicts[name].why


@pytest.mark.parametrize(
    ("may_lose", "must_keep", "expected"),
    [("q", "r", "passed"), ("r", "s", "failed"), ("*", "q", "failed")],
)
def test_the_loss_policy_applies_to_items(tmp_path, may_lose, must_keep, expected):
    run = one_job(tmp_path)
    drop_reply(run, 2, "LPOP q", JOB)
    spec = Spec(application="app", may_lose=(may_lose,), must_keep=(must_keep,))
    verdict = run.verdicts(9, spec)["lost-items"]
    assert (outcome(verdict), verdict.evidence["items"]["lost_in_delivery"]) == (expected, 1)


@pytest.mark.parametrize(
    ("later", "expected"),
    [(["LPOP q", "FLUSHDB"], "failed"), (["EXPIRE q 1"], "unknown"), (["FLUSHDB"], "unknown")],
)
def test_a_removal_hides_no_item_that_was_already_missing(tmp_path, later, expected):
    run = one_job(tmp_path)
    drop_reply(run, 2, "LPOP q", None)
    for time, command in enumerate(later, 3):
        run.call(time, run.connect(time), command, NULL if "POP" in command else ONE)
    assert outcome(run.verdicts(9, last=EMPTY)["lost-items"]) == expected


@pytest.mark.parametrize(
    ("command", "reply", "expected"),
    [
        ("EVAL return(redis.call('LPOP',KEYS[1])) 1 r", JOB, "unknown"),
        ("EVAL return(redis.call('LPOP',KEYS[1])) 1 r", None, "unknown"),
        ("EVAL return(redis.call('LPOP',KEYS[1])) 1 r", NULL, "passed"),
        ("EVAL return(redis.call(ARGV[1],KEYS[1])) 1 r LPOP", JOB, "unknown"),
        ("EVAL redis.call('zrem','r',redis.call('zrange','r',0,0)[1]) 0", None, "unknown"),
        ("EVAL return(redis.call('INCR',KEYS[1])) 1 r", None, "passed"),
        ("FCALL take 1 r", JOB, "unknown"),
    ],
)
def test_a_lost_reply_of_an_untraced_script_is_a_blind_spot(tmp_path, command, reply, expected):
    run = one_job(tmp_path)
    run.call(2, run.connect(2), command, JOB)
    assert outcome(run.verdicts(9)["lost-items"]) == "passed"
    drop_reply(run, 2.1, command, reply)
    assert outcome(run.verdicts(9)["lost-items"]) == expected


@pytest.mark.parametrize(("is_traced", "expected"), [(True, "failed"), (False, "unknown")])
def test_an_unanswered_script_explains_a_missing_item(tmp_path, is_traced, expected):
    run = one_job(tmp_path)
    run.call(0.6, run.connect(0), "LPOP q", encode(b"other"))
    calls = [(0.7, ["LPOP q"], NULL, True), (3, ["LPOP q"], NULL, True)]
    if is_traced:
        calls.insert(1, (2, ["LPOP q"], None, False))
    else:
        drop_reply(run, 2, "EVALSHA take 0", None)
    scripts(run, calls)
    assert outcome(run.verdicts(9, last=EMPTY)["lost-items"]) == expected


@pytest.mark.parametrize("reply", [JOB, None])
def test_a_script_whose_traces_end_is_a_blind_spot(tmp_path, reply):
    run = one_job(tmp_path)
    scripts(run, [(0.7, ["LPOP q"], NULL, True)])
    drop_reply(run, 2, "EVALSHA take 1 q", reply)
    run.call(3, run.connect(3), "EVALSHA take 1 q", NULL)
    assert outcome(run.verdicts(9, last=EMPTY)["lost-items"]) == "unknown"


def test_a_script_may_return_an_item_before_its_addition_is_answered(tmp_path):
    run = Scenario(tmp_path)
    run.call(1, run.connect(1), "RPUSH q job", ONE, takes=0.2)
    scripts(run, [(1.1, ["LPOP q"], JOB, True)])
    totals = run.verdicts(9, last=EMPTY)["lost-items"].evidence["items"]
    assert +Counter(totals) == {"added": 1, "received": 1}


@pytest.mark.parametrize("reply", [encode([[b"q", [ENTRY]]]), None])
@pytest.mark.parametrize(
    ("other", "end", "max_recovery_s", "expected"),
    [
        ("XPENDING q g", 9, None, "failed"),
        ("XPENDING q g", 4, None, "possible"),
        ("XPENDING q g", 9, 60, "unknown"),
        ("XAUTOCLAIM q g c 60000 0", 9, None, "possible"),
    ],
)
def test_a_pending_entry_that_nobody_claims_is_lost(
    tmp_path, reply, other, end, max_recovery_s, expected
):
    run, read = Scenario(tmp_path), "XREADGROUP GROUP g c STREAMS q >"
    run.call(0.5, client := run.connect(0), read, NULL)
    run.call(1, client, "XADD q * a b", encode(ENTRY[0]))
    run.fault("reset", 2)
    drop_reply(run, 2, read, reply)
    run.call(3, client, other, encode([b"0-0", [], []]))
    last = final_read({"XRANGE q - +": [ENTRY], "XPENDING q g - + 2": [[ENTRY[0], b"c", 1, 1]]})
    spec = Spec(application="app", max_recovery_s=max_recovery_s)
    verdict = run.verdicts(end, spec, last=last)["lost-items"]
    assert outcome(verdict) == expected
    assert +Counter(verdict.evidence["items"]) == {"added": 1, "lost_in_delivery": 1}


@pytest.mark.parametrize(
    ("survival", "expected"), [("kept", "failed"), ("lost", "passed"), ("undetermined", "unknown")]
)
def test_items_wait_across_a_restart_if_the_database_kept_them(tmp_path, survival, expected):
    run = Scenario(tmp_path)
    run.calls(every(0.1, 0.1, 2), consumer := run.connect(0), "LPOP q", NULL)
    run.fault("reset", 2, drops=[consumer])
    run.calls(every(0.5, 2.1, 10), run.connect(2), "RPUSH q job", ONE)
    run.fault("kill", 10, 11)
    run.call(11.5, run.connect(11), "DEL q", ONE)
    run.discarded = 10, survival
    assert outcome(run.verdicts(12, last=EMPTY)["stalled"]) == expected


@pytest.mark.parametrize(
    ("deleted", "expected", "totals"),
    [(1.5, "passed", {"removed": 3}), (3, "unknown", {"removed": 2, "undetermined": 1})],
)
def test_an_unanswered_pop_may_have_taken_one_deleted_item(
    tmp_path, monkeypatch, deleted, expected, totals
):
    monkeypatch.setattr(accounts, "SWEEP_COMMANDS", 1)
    run = one_job(tmp_path)
    run.call(1.1, client := run.connect(1), "RPUSH q second third", encode(3))
    drop_reply(run, 2, "LPOP q", None)
    run.call(deleted, client, "DEL q", ONE)
    run.calls(every(0.1, 4, 5), client, "LPOP q", NULL)
    verdict = run.verdicts(9, last=EMPTY)["lost-items"]
    assert outcome(verdict) == expected
    assert +Counter(verdict.evidence["items"]) == {"added": 3, **totals}


def test_a_teardown_hides_no_item_in_the_destination_of_a_move(tmp_path):
    run = one_job(tmp_path)
    drop_reply(run, 2, "RPOPLPUSH q busy", JOB)
    run.call(8, run.connect(8), "FLUSHDB")
    assert outcome(run.verdicts(9, last=EMPTY)["lost-items"]) == "possible"


@pytest.mark.parametrize("is_answered", [True, False])
@pytest.mark.parametrize("other_reads_at", [1.2, 2.5])
@pytest.mark.parametrize(("rereads", "expected"), [(False, "failed"), (True, "passed")])
def test_one_group_hides_no_entry_that_another_has_lost(
    tmp_path, monkeypatch, is_answered, other_reads_at, rereads, expected
):
    monkeypatch.setattr(accounts, "SWEEP_COMMANDS", 1)
    run, read = Scenario(tmp_path), "XREADGROUP GROUP {} c STREAMS q {}".format
    entries = encode([[b"q", [ENTRY]]])
    run.call(0.5, client := run.connect(0), read("g", ">"), NULL)
    run.call(1, client, "XADD q * a b", encode(ENTRY[0]))
    run.call(other_reads_at, client, read("other", ">"), entries)
    run.call(other_reads_at + 0.1, client, "XACK q other 1-0", ONE)
    run.fault("reset", 2)
    drop_reply(run, 2, read("g", ">"), entries if is_answered else None)
    run.calls(every(0.1, 3, 4), client, "XAUTOCLAIM q other c 9 0", encode([b"0-0", [], []]))
    if rereads:
        run.call(5, client, read("g", "0"), entries)
    last = final_read({"XRANGE q - +": [ENTRY], "XPENDING q g - + 2": [[ENTRY[0], b"c", 1, 1]]})
    verdict = run.verdicts(9, last=last)["lost-items"]
    assert (outcome(verdict), verdict.evidence["items"]["received"]) == (expected, rereads)


def test_a_pending_entry_is_attributed_to_a_read_of_its_own_group(tmp_path):
    run, read = Scenario(tmp_path), "XREADGROUP GROUP {} c STREAMS q {}".format
    run.call(0.5, client := run.connect(0), read("g", ">"), NULL)
    run.call(1, client, "XADD q * a b", encode(ENTRY[0]))
    run.fault("reset", 2)
    drop_reply(run, 2, read("other", ">"), None)
    run.call(3, client, read("g", "0"), encode([[b"q", []]]))
    run.fault("reset", 4)
    drop_reply(run, 4, read("g", ">"), None)
    last = final_read({"XRANGE q - +": [ENTRY], "XPENDING q g - + 2": [[ENTRY[0], b"c", 1, 1]]})
    assert outcome(run.verdicts(12, last=last)["lost-items"]) == "failed"


def shared_entry(folder, monkeypatch, *calls):
    """Return a run with one entry for the groups g and h. A call is (time, command, reply)."""
    monkeypatch.setattr(accounts, "SWEEP_COMMANDS", 1)
    run = Scenario(folder)
    run.call(0.1, client := run.connect(0), "XGROUP CREATE q g $ MKSTREAM")
    run.call(0.5, client, READ_H, NULL)
    run.call(1, client, "XADD q * a b", encode(ENTRY[0]))
    run.calls(every(0.05, 1.5, 1.9), client, "LPOP r", NULL)  # settled items are forgotten
    run.fault("reset", 2)
    for time, command, reply in calls:
        run.call(time, client, command, reply)
    return run


@pytest.mark.slow
@pytest.mark.parametrize("reply", [ENTRIES, None], ids=["answered", "unanswered"])
@pytest.mark.parametrize("read", [READ_G, NOACK_G], ids=["pending", "noack"])
@pytest.mark.parametrize(
    ("calls", "expected"),
    [
        ([], "failed"),
        ([(1.2, READ_H, ENTRIES)], "failed"),
        ([(3, READ_H, ENTRIES), (4, "XACK q h 1-0", ONE)], "failed"),
        ([(1.2, "XREAD STREAMS q 0", ENTRIES)], "failed"),
        ([(3, "XREAD STREAMS q 0", ENTRIES)], "possible"),
        ([(3, READ_H, ENTRIES), (4, "XRANGE q - +", encode([ENTRY]))], "possible"),
        ([(3, "XGROUP SETID q h 0", ONE), (4, READ_H, ENTRIES)], "possible"),
        ([(3, "XRANGE q - +", encode([ENTRY]))], "passed"),
        ([(1.2, READ_H, ENTRIES), (3, "XGROUP SETID q g 0", ONE), (4, READ_G, ENTRIES)], "passed"),
    ],
)
def test_each_group_must_receive_an_entry(tmp_path, monkeypatch, reply, read, calls, expected):
    run = shared_entry(tmp_path, monkeypatch, *calls, (5, read, NULL))
    drop_reply(run, 2, read, reply)
    pending = [[ENTRY[0], b"c", 1, 1]] * (read == READ_G)
    last = final_read({"XRANGE q - +": [ENTRY], "XPENDING q g - + 2": pending})
    verdict = run.verdicts(9, last=last)["lost-items"]
    result = "received" if expected == "passed" else "lost_in_delivery"
    assert outcome(verdict) == expected
    assert +Counter(verdict.evidence["items"]) == {"added": 1, result: 1}


@pytest.mark.parametrize(
    ("calls", "stored"),
    [
        ([], [ENTRY]),
        ([(3, NOACK_G, ENTRIES), (5, NOACK_G, NULL)], [ENTRY]),
        ([(3, "XGROUP SETID q g $", ONE), (5, NOACK_G, NULL)], [ENTRY]),
        ([(1.3, "XTRIM q MAXLEN 0", ONE), (5, NOACK_G, NULL)], []),
    ],
)
def test_an_unanswered_read_need_not_have_taken_an_entry(tmp_path, monkeypatch, calls, stored):
    run = shared_entry(tmp_path, monkeypatch, (1.2, READ_H, ENTRIES), *calls)
    drop_reply(run, 2, NOACK_G, None)
    last = final_read({"XRANGE q - +": stored})
    assert outcome(run.verdicts(9, last=last)["lost-items"]) == "passed"


@pytest.mark.parametrize(
    ("read", "command", "expected"),
    [
        (NOACK_G, "DEL q", "failed"),
        (READ_G, "DEL q", "possible"),
        (READ_G, "XACK q g 1-0", "passed"),
    ],
)
def test_a_teardown_hides_no_loss_of_a_group(tmp_path, monkeypatch, read, command, expected):
    run = shared_entry(tmp_path, monkeypatch, (3, READ_H, ENTRIES), (8, command, ONE))
    drop_reply(run, 2, read, ENTRIES)
    last = final_read({"XRANGE q - +": []})
    assert outcome(run.verdicts(9, last=last)["lost-items"]) == expected


def test_a_recoverable_loss_hides_no_loss_of_another_group(tmp_path, monkeypatch):
    run = shared_entry(tmp_path, monkeypatch)
    drop_reply(run, 2, NOACK_G, ENTRIES)
    drop_reply(run, 2.01, READ_H, ENTRIES)
    assert outcome(run.verdicts(9)["lost-items"]) == "failed"
