"""Compares the account of writes with the ground truth of simulated servers."""

import random

import pytest

from harness.checkers.verdict import UNKNOWN
from harness.history.record import Setting
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.streaming import StreamingVerifier
from harness.plugins.applications.checking.write_fates import WriteFates
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording import frames
from tests.support.application.shard import Shard
from tests.support.exploration import seeds

# Each write is unique and changes data, so the final primary's log shows whether it survived.
WRITES = [
    "SET order:{n} paid",
    "SET s{k} v{n}",
    "RPUSH l{k} e{n}",
    "SADD z{k} e{n}",
    "HSET h{k} f{n} 1",
    "INCRBY c{k} {n}",
]
READS = ["GET s{k}", "LRANGE l{k} 0 -1", "GET c{k}"]


def totals(found):
    return {name: count for name, count in found["kept-writes"].evidence["writes"].items() if count}


def random_run(folder, rng, *, restarts, commands):
    shard, numbers, stale = Shard(folder), iter(range(1, 10**6)), None
    shard.primary.aof_rewrites = rng.choice([0, None])
    for term in range(rng.randrange(1, 5)):
        if term:
            is_restart = restarts and rng.random() < 0.6
            old = shard.replace_primary(rng.choice([0, 0, 1, 5, 1000]), restart=is_restart)
            stale = None if is_restart else old
        for _ in range(rng.randrange(1, 10)):
            lines = rng.choices(commands, k=rng.randrange(1, 4))
            shard.send(*(c.format(n=next(numbers), k=rng.randrange(2)) for c in lines), rng=rng)
            if stale is not None and rng.random() < 0.2:
                shard.send(f"SET order:{next(numbers)} late", primary=stale)
    return shard


@pytest.mark.slow
@pytest.mark.parametrize("is_sampled", [False, True])
@pytest.mark.parametrize("restarts", [False, True])
# In seed 4764, another order of two concurrent SETs explains the loss of the later SET.
@pytest.mark.parametrize("seed", sorted({*seeds(6, nightly=60), 4764}))
def test_the_account_balances_and_matches_the_servers(tmp_path, seed, restarts, is_sampled):
    commands = [*WRITES, *READS, *["JSON.SET doc:{n} $ 1"] * (seed % 3 == 0 and not is_sampled)]
    shard = random_run(tmp_path, random.Random(seed), restarts=restarts, commands=commands)
    verifier = StreamingVerifier(RecordedCommands(), 0) if is_sampled else None
    found = shard.check(verifier=verifier)
    counts, lost, account = totals(found), set(shard.lost), shard.analysis.account
    assert counts.pop("acknowledged", 0) == sum(counts.values()) == len(shard.acknowledged)
    assert set(shard.reported("lost")) <= lost
    assert all(line.startswith("SET s") for line in shard.reported("superseded"))
    # Only an overwritten value can be discarded without a trace, and only at an unmeasured fork.
    unnoticed = lost - {*shard.reported("lost"), *shard.reported("undetermined")}
    assert all(line.startswith("SET s") for line in unnoticed)
    assert lost.isdisjoint(shard.reported("kept"))
    if not restarts:
        assert "undetermined" not in counts
        assert is_sampled or counts.get("kept", 0) == len(shard.primary.log)
    if counts.keys() & {"lost", "undetermined"}:
        assert found["kept-writes"].valid is not True
    for op in account.writes("kept", "superseded", "undetermined", "lost"):
        truth = "lost" if " ".join(op.value.args) in lost else "kept"
        for key in op.keys:
            assert account.survival(key, op.completion_time) in (truth, "undetermined")


@pytest.fixture
def shard(tmp_path):
    found = Shard(tmp_path)
    found.send("SET a 1")
    found.send("GET a")
    return found


def test_each_discarded_write_has_its_own_fate(shard):
    for line in "SET b 1", "SET c 1 PX 100", "SET d 1":
        shard.send(line)
    shard.replace_primary(lost=3)
    shard.send("SET b 2")
    found = shard.check()
    assert totals(found) == {"acknowledged": 5, "kept": 2, "superseded": 1, "expired": 1, "lost": 1}
    assert found["kept-writes"].evidence["superseded_writes"] == 2


@pytest.mark.parametrize("seed", seeds(6))
def test_a_false_offset_confirms_no_write(tmp_path, seed):
    rng, shard = random.Random(seed), Shard(tmp_path)
    overwritten = [f"SET s{n} old" for n in range(rng.randrange(1, 4))]
    kept = [f"SET order:{n} paid" for n in range(rng.randrange(1, 4))]
    for line in *kept, *overwritten, "SET last 1":
        shard.send(line)
    lost = rng.randint(2, len(overwritten) + 1)
    shard.replace_primary(lost, misreported=lost)
    for line in overwritten:
        kept.append(line.replace("old", "new"))
        shard.send(kept[-1])
    assert shard.check()["kept-writes"].valid is False
    assert shard.reported("lost") == ["SET last 1"]
    assert sorted(shard.reported("kept")) == sorted(kept)


def test_a_second_false_offset_does_not_undo_the_proof_of_a_loss(shard):
    shard.send("SET x 1")
    shard.send("SET a 2")
    shard.replace_primary(2, misreported=2)
    shard.send("GET a")
    shard.send("INCR y")
    shard.replace_primary(1, misreported=1)
    shard.send("SET a 3")
    assert shard.check(may_lose=["x", "y"])["kept-writes"].valid is False
    assert "SET a 2" in shard.reported("lost")


@pytest.mark.parametrize(("misreported", "valid"), [(0, True), (1, UNKNOWN)])
def test_a_tolerated_loss_can_leave_an_earlier_write_undetermined(shard, misreported, valid):
    shard.send("JSON.SET doc $ 1")
    shard.send("SET cache 1")
    shard.replace_primary(1, misreported=misreported)
    shard.send("GET cache")
    assert shard.check(may_lose=["cache"])["kept-writes"].valid == valid


def test_a_loss_at_a_later_fork_confirms_no_write_at_an_earlier_fork(shard):
    for lines in ["SET s old", "SET first 1"], ["SET s new", "SET s newest", "SET last 1"]:
        for line in lines:
            shard.send(line)
        shard.replace_primary(2, misreported=2)
    assert shard.check()["kept-writes"].valid is False
    assert sorted(shard.reported("lost")) == ["SET first 1", "SET last 1", "SET s newest"]
    assert sorted(shard.reported("kept")) == ["SET a 1", "SET s new"]


def test_a_dropped_entry_makes_the_check_unknown(shard, monkeypatch):
    monkeypatch.setattr(WriteFates, "enter_into", lambda self, account: None)
    shard.send("SET b 1")
    shard.replace_primary(lost=1)
    shard.send("SET b 2")
    verdict = shard.check()["kept-writes"]
    assert (verdict.valid, verdict.reasons) == (UNKNOWN, (Reason.HARNESS_PROBLEM,))
    assert "0 of 3 acknowledged writes" in verdict.why


def test_a_lost_write_that_the_verdict_omits_makes_the_check_unknown(shard, monkeypatch):
    analysis = "harness.plugins.applications.checking.analysis"
    monkeypatch.setattr(f"{analysis}.merge_duplicate_losses", lambda lost, account: [])
    shard.send("SET b 1")
    shard.replace_primary(lost=1)
    verdict = shard.check()["kept-writes"]
    assert (verdict.valid, verdict.reasons) == (UNKNOWN, (Reason.HARNESS_PROBLEM,))


@pytest.mark.parametrize(("may_lose", "valid"), [((), UNKNOWN), (("b",), True)])
def test_an_undetermined_write_matters_unless_it_may_be_lost(shard, may_lose, valid):
    shard.send("SET b 1")
    shard.replace_primary(restart=True)
    shard.send("GET a")
    shard.send("FLUSHDB")
    found = shard.check(may_lose=may_lose)
    assert shard.reported("undetermined") == ["SET b 1"]
    assert found["kept-writes"].valid == found["judged-keys"].valid == valid


@pytest.mark.parametrize("is_sampled", [False, True])
def test_only_delivered_replies_to_writes_are_acknowledgements(shard, is_sampled):
    shard.send("LPUSH a wrong-type")
    shard.tape.exchange("BRPOP jobs 1", b"*-1\r\n")
    for line, reply in ("MULTI", b"+OK"), ("GET b", b"+QUEUED"), ("EXEC", b"*1\r\n$-1"):
        shard.tape.exchange(line, reply + b"\r\n")
    shard.tape.open(99)
    shard.tape.request("SET c 1", 99)
    shard.tape.add(frames.REPLY, 99, b"+OK\r\n")
    verifier = StreamingVerifier(RecordedCommands(), 0) if is_sampled else None
    assert totals(shard.check(verifier=verifier)) == {"acknowledged": 1, "kept": 1}
    assert bool(shard.analysis.verified.writes) is is_sampled


@pytest.mark.parametrize(
    ("lines", "save", "verdict"),
    [
        (["FLUSHDB"], "3600 1", True),
        (["FLUSHALL", "RPUSH q job", "LPOP q"], "3600 1", True),
        (["FLUSHDB", "SET lock 1 PX 100"], "3600 1", True),
        (["DEL a"], "3600 1", True),
        (["FLUSHDB", "JSON.SET doc $ 1"], "3600 1", UNKNOWN),
        (["FLUSHDB", "SET b 1"], "3600 1", False),
        (["FLUSHDB"], "", False),
    ],
)
def test_an_empty_restart_is_a_loss_only_after_data_or_without_persistence(
    shard, lines, save, verdict
):
    for line in lines:
        shard.send(line)
    shard.replace_primary(lost=1000, restart=True)
    shard.send("SET c 1")
    shard.check(settings=[Setting("save", save), Setting("appendonly", "no")])
    assert shard.verdict == verdict
