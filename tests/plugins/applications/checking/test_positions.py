"""Compares the measured losses with the ground truth of simulated servers.

The servers execute random commands of concurrent clients, fail over, restart and act as stale
primaries. The recording has the probes that the proxy would send.
"""

import random

import pytest

from harness.checkers.verdict import UNKNOWN
from harness.plugins.applications.recording import frames
from tests.plugins.applications.recording.recording_builder import bulk
from tests.support.application.shard import Shard
from tests.support.exploration import SEED, amount


def random_command(rng, number):
    key = rng.randrange(3)
    return rng.choice(
        [
            f"SET order:{number} paid",
            f"SET s{key} v{number}",
            f"RPUSH l{key} e{number}",
            f"SADD z{key} e{number}",
            f"HSET h{key} f{number} 1",
            f"INCRBY c{key} {number + 1}",
            f"SADD z{key} same",
            f"GET s{key}",
            f"LRANGE l{key} 0 -1",
            f"GET c{key}",
            f"SMEMBERS z{key}",
        ]
    )


def random_run(folder, seed, *, restarts, has_backlog=True, has_aof=False):
    rng, shard = random.Random(seed), Shard(folder, has_backlog=has_backlog)
    shard.primary.aof_rewrites = 0 if has_aof else None
    numbers, stale = iter(range(10**6)), None
    shard.send("SET start 1")
    shard.send("GET start")
    for term in range(rng.randrange(2, 5)):
        if term:
            is_restart = rng.random() < restarts
            old = shard.replace_primary(rng.choice([0, 0, 1, 5, 20, 1000]), restart=is_restart)
            stale = None if is_restart or rng.random() < 0.5 else old
        for _ in range(rng.randrange(1, 15)):
            concurrent = rng.randrange(1, 4) if has_backlog else 1
            shard.send(*(random_command(rng, next(numbers)) for _ in range(concurrent)), rng=rng)
            if stale is not None and rng.random() < 0.3:
                shard.send(f"SET order:{next(numbers)} late", primary=stale)
    return shard


def seeds(count, nightly=None):
    return range(SEED or 0, (SEED or 0) + amount(count, nightly or 20 * count))


@pytest.mark.parametrize("seed", seeds(8))
def test_offsets_identify_exactly_the_lost_writes(tmp_path, seed):
    shard = random_run(tmp_path, seed, restarts=0)
    found = shard.check()
    assert sorted(shard.reported("lost") + shard.reported("superseded")) == sorted(shard.lost)
    assert all(line.startswith(("SET s", "SADD")) for line in shard.reported("superseded"))
    assert found["kept-writes"].valid is (not shard.reported("lost"))
    assert found["linearizable"].valid is found["judged-keys"].valid is True


def test_a_counter_that_is_lost_twice_and_recreated_has_not_expired(tmp_path):
    shard = Shard(tmp_path)
    for increments in "12", "34":
        for increment in increments:
            shard.send(f"INCRBY k {increment}")
        shard.replace_primary(lost=2)
    shard.send("INCRBY k 5")
    shard.check()
    assert shard.reported("lost") == [f"INCRBY k {increment}" for increment in "1234"]


@pytest.mark.slow
@pytest.mark.parametrize("has_aof", [True, False])
@pytest.mark.parametrize("has_backlog", [True, False])
# In seed 4832, the last reads of a restarted primary miss a write that no cut decides.
@pytest.mark.parametrize("seed", sorted({*seeds(8, nightly=400), 4832}))
def test_restarts_give_no_wrong_verdict(tmp_path, seed, has_backlog, has_aof):
    shard = random_run(
        tmp_path, seed, restarts=0.6 if has_backlog else 1, has_backlog=has_backlog, has_aof=has_aof
    )
    found = shard.check()
    assert found["linearizable"].valid is not False
    if not shard.lost:
        assert shard.verdict is True
    # The same SADD can be lost in one epoch, and retained in another.
    assert set(shard.reported("lost")) <= {*shard.lost, *(f"SADD z{n} same" for n in range(3))}
    if any(not line.startswith(("SET s", "SADD")) for line in shard.lost):
        assert shard.verdict is not True


@pytest.fixture
def shard(tmp_path):
    """A shard with one write that survives, and that was read."""
    found = Shard(tmp_path)
    found.send("SET kept 1")
    found.send("GET kept")
    return found


@pytest.mark.parametrize(
    ("later", "outcome"),
    [
        ([], "lost"),
        (["SET k 2"], "superseded"),
        (["GET k", "SET k 2"], "lost"),
        (["FLUSHDB"], "lost"),
        (["SET k 2", "FLUSHDB"], "superseded"),
        (["DEL k"], "lost"),
        (["APPEND k 2", "SET k 3"], "lost"),
        (["JSON.SET k $ 1"], "lost"),
    ],
)
def test_only_a_write_that_ignores_the_old_value_supersedes_a_lost_write(shard, later, outcome):
    shard.send("SET k 1")
    shard.replace_primary(lost=1)
    for line in later:
        shard.send(line)
    shard.check()
    assert shard.reported(outcome) == ["SET k 1"]
    assert shard.verdict is (outcome == "superseded")


@pytest.mark.parametrize("lost", [0, 1])
def test_a_command_that_the_model_lacks_is_measured(shard, lost):
    shard.send("JSON.SET doc $ 1")
    shard.replace_primary(lost)
    found = shard.check()
    assert shard.verdict is (not lost)
    assert found["kept-writes"].evidence.get("confirmation") == ("measured" if lost else None)


@pytest.mark.parametrize("lost", [0, 2])
def test_a_lost_flush_excuses_no_lost_write(shard, lost):
    for line in ("DEL kept", "SET order paid", "FLUSHDB"):
        shard.send(line)
    shard.replace_primary(lost)
    shard.check()
    assert shard.reported("lost") == ["SET order paid"] * bool(lost)
    assert shard.verdict is (not lost)


def test_the_cached_count_of_a_hyperloglog_is_not_a_lost_write(shard):
    shard.send("PFADD visitors a")
    old = shard.replace_primary()
    shard.send("PFCOUNT visitors", primary=old)
    shard.check()
    assert shard.verdict is True


@pytest.mark.parametrize(
    ("line", "is_proven"),
    [
        ("LTRIM l 0 99", False),
        ("LINSERT l BEFORE x y", False),
        ("LPOP l", True),
        ("RPUSH l b", True),
    ],
)
def test_in_a_shared_interval_only_the_reply_shows_a_change_to_an_unknown_key(
    shard, line, is_proven
):
    shard.send("RPUSH l a")
    shard.send("JSON.SET l $ 1")
    old, tape = shard.replace_primary(), shard.tape
    for each in ("SET cache 1", line):
        tape.request(each, 1)
        tape.reply(old.execute(each), 1)
    tape.add(frames.POSITION, 1, old.info())
    shard.check()
    assert (line in shard.reported("lost")) is is_proven


@pytest.mark.parametrize("is_denied", [False, True])
def test_a_reader_without_positions_does_not_affect_the_writers(shard, is_denied):
    shard.tape.open(99, "n1")
    shard.tape.add(frames.POSITION, 99, b"-NOPERM info\r\n" if is_denied else shard.primary.info())
    shard.tape.request("GET kept", 99)
    shard.tape.reply(bulk(b"1"), 99)
    shard.send("JSON.SET doc $ 1")
    shard.replace_primary(lost=1)
    assert shard.check()["kept-writes"].valid is False


@pytest.mark.parametrize(
    ("case", "verdict"),
    [
        ("whole", True),
        ("unanswered", True),
        ("truncated", UNKNOWN),
        ("expiry", UNKNOWN),
        ("rewritten", UNKNOWN),
        ("unprobed", UNKNOWN),
    ],
)
def test_the_length_of_the_aof_shows_that_a_restart_lost_nothing(tmp_path, case, verdict):
    shard = Shard(tmp_path, has_backlog=False)
    shard.primary.aof_rewrites = int(case == "rewritten")
    for line in ("SET a 1", "GET a", "JSON.SET doc $ 1"):
        shard.send(line)
    if case in ("unanswered", "unprobed"):
        shard.tape.request("JSON.SET doc $ 2", 1)
        reply = shard.primary.execute("JSON.SET doc $ 2")
        if case == "unprobed":
            shard.tape.reply(reply, 1)
    shard.replace_primary(lost=case in ("truncated", "expiry", "unprobed"), restart=True)
    shard.primary.expired = int(case == "expiry")
    shard.send("SET b 1")
    shard.check()
    assert shard.verdict == verdict


def test_a_write_without_effect_is_not_lost(shard):
    shard.send("SADD z a")
    shard.send("SET cache 1")
    shard.send("SADD z a")
    shard.replace_primary(lost=1)
    shard.check(may_lose=("cache",))
    assert shard.reported("lost") == ["SET cache 1"]
    assert shard.verdict is True


@pytest.mark.parametrize(
    ("lost", "misreported", "verdict"), [(0, 0, True), (2, 2, False), (0, -2, UNKNOWN)]
)
def test_the_model_notices_wrong_offsets(shard, lost, misreported, verdict):
    """A replica that silently lacks writes is invalid, and an unfounded loss is not reported."""
    shard.send("RPUSH q a")
    shard.send("RPUSH q b")
    shard.replace_primary(lost, misreported=misreported)
    found = shard.check()
    assert shard.verdict == verdict
    assert shard.reported("lost") == sorted(shard.lost)
    assert ("offsets disagree" in found["kept-writes"].why) is (verdict == UNKNOWN)


@pytest.mark.parametrize(("lost", "verdict"), [(0, True), (1, False), (2, False), (3, False)])
def test_all_keys_share_the_cut_of_a_restart(shard, lost, verdict):
    """Only the other keys show whether the write that the model lacks has survived."""
    for line in ("SET a 1", "JSON.SET doc $ 1", "SET b 1"):
        shard.send(line)
    shard.replace_primary(lost, restart=True)
    shard.check()
    assert shard.verdict is verdict
    assert shard.reported("undetermined") == ["JSON.SET doc $ 1"] * (lost in (1, 2))
    assert len(shard.reported("lost")) == [0, 1, 1, 3][lost]


@pytest.mark.parametrize(("lost", "verdict"), [(0, UNKNOWN), (1, UNKNOWN), (2, False)])
def test_a_flush_after_a_restart_hides_the_cut_unless_the_node_began_empty(shard, lost, verdict):
    shard.send("SET order paid")
    shard.replace_primary(lost, restart=True)
    shard.send("FLUSHDB")
    shard.check()
    assert shard.verdict == verdict


@pytest.mark.parametrize("restart", [False, True])
def test_an_abandoned_pop_does_not_explain_a_later_loss(shard, restart):
    shard.abandon("BRPOP jobs 1")
    shard.send("LPUSH jobs a")
    shard.replace_primary(lost=1, restart=restart)
    assert shard.check()["kept-writes"].valid is False


@pytest.mark.parametrize(("line", "valid"), [("GET kept", False), ("GET other", True)])
def test_a_stale_primary_must_not_serve_overwritten_values(shard, line, valid):
    old = shard.replace_primary()
    shard.send("SET kept 2")
    shard.send(line, primary=old)
    assert shard.check()["linearizable"].valid is valid


@pytest.mark.parametrize(
    ("line", "lost", "verdict"),
    [("SET k 1", 0, True), ("SET k 1", 1, False), ("JSON.SET doc $ 1", 0, UNKNOWN)],
)
def test_without_positions_the_verdict_names_the_permission(tmp_path, line, lost, verdict):
    shard = Shard(tmp_path, refusal=b"-NOPERM this user has no permissions to run 'info'\r\n")
    for each in ("SET a 1", "SET b 1", "GET a", line):
        shard.send(each)
    shard.replace_primary(lost)
    assert "grant the user +info" in shard.check()["judged-keys"].why
    assert shard.verdict == verdict


def test_a_flushall_does_not_show_that_a_node_began_empty(shard):
    """With save points, FLUSHALL resets the count of changes in INFO."""
    shard.send("SET order paid")
    shard.replace_primary(restart=True)
    shard.send("GET order")
    shard.send("FLUSHALL")
    shard.primary.log.clear()
    shard.check()
    assert not any(
        each.began_empty and each.process == "p1" for each in shard.analysis.lineage.epochs
    )
    assert shard.reported("lost") == []


def test_a_measured_loss_stays_proven_after_a_restart_of_the_new_primary(shard):
    shard.send("JSON.SET doc $ 1")
    shard.replace_primary(lost=1)
    shard.send("SET x 1")
    shard.replace_primary(restart=True)
    assert shard.check()["kept-writes"].valid is False


def test_losses_that_no_single_cut_explains_leave_durability_unknown(shard):
    for members in "ab", "cd":
        for member in members:
            shard.send(f"SADD z {member}")
        shard.replace_primary(lost=1, restart=True)
    assert shard.check()["kept-writes"].valid == UNKNOWN
    assert shard.verdict == UNKNOWN


@pytest.mark.parametrize("restart", [False, True])
def test_a_read_of_a_tolerated_loss_before_the_next_fork_is_not_stale(shard, restart):
    shard.send("SET k 1")
    shard.send("SET k 2")
    shard.replace_primary(lost=1, restart=True)
    shard.send("SET x 1")
    shard.send("GET k")  # follows the last probe of its epoch
    shard.replace_primary(restart=restart)
    shard.send("SET k 3")
    shard.check(may_lose=("k",))
    assert shard.verdict is not False
