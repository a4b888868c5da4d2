"""Each test shows the wrong or unknown verdict that one special case of `checking/` prevents."""

import pytest

from harness.checkers.verdict import UNKNOWN
from harness.history.events import FaultBegan, FaultEnded
from harness.history.record import ResolvedSpec
from harness.plugins.applications.checking.diagnosis import MAX_OPS_AFTER_LOSS
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.positions import EpochLog
from tests.plugins.applications.recording.recording_builder import bulk
from tests.support.application.failover import check_failover
from tests.support.application.shard import Primary, Shard
from tests.support.application.timed_commands import NO_FAILOVER, check_commands

UNMODELLED = "JSON.SET doc $ 1"


@pytest.fixture
def shard(tmp_path):
    found = Shard(tmp_path)
    found.send("SET a 1")
    found.send("GET a")
    return found


def test_a_new_replication_id_in_the_same_process_loses_nothing(shard):
    shard.send(UNMODELLED)
    old = shard.replace_primary(restart=True)
    shard.primary.run_id = old.run_id
    shard.check()
    assert shard.verdict is True


def test_a_primary_of_unknown_descent_may_have_a_write_that_its_predecessor_lacked(shard):
    shard.send(UNMODELLED)
    first = shard.replace_primary(lost=1)
    shard.send("GET a")
    shard.replace_primary()
    shard.primary = Primary("n3", "p2", "h2", first.log)
    assert shard.check()["kept-writes"].valid == UNKNOWN


def test_a_write_that_would_create_its_key_is_lost_even_without_offsets(tmp_path):
    shard = Shard(tmp_path, has_backlog=False)
    for line in "SET a 1", UNMODELLED, "HMSET doc f 1":
        shard.send(line)
    shard.replace_primary(lost=3, restart=True)
    shard.check()
    assert "HMSET doc f 1" in shard.reported("lost")


def test_a_lost_value_is_not_superseded_after_it_was_copied_to_another_database(tmp_path):
    later = [("COPY", "k", "copy", "DB", 1), ("SET", "k", 3)]
    found = check_failover(
        tmp_path, [("SET", "k", 1)], [("SET", "k", 2)], later, lost=True, measured=True
    )
    assert found["kept-writes"].valid is False


def test_a_read_that_spans_the_fork_needs_no_search_of_a_busy_key(shard):
    for number in range(MAX_OPS_AFTER_LOSS):
        shard.send(f"SET a {number}")
    shard.tape.open(99, "n1")
    shard.tape.request("SET a kept", 1)
    shard.tape.request("GET a", 99)
    reply = shard.primary.execute("GET a")
    shard.tape.reply(shard.primary.execute("SET a kept"), 1)
    shard.tape.add(frames.POSITION, 1, shard.primary.info())
    shard.send("SET a lost")
    shard.tape.reply(reply, 99)
    shard.send("SET b lost")
    shard.replace_primary(lost=2)
    found = shard.check()
    assert (found["kept-writes"].valid, found["linearizable"].valid) == (False, True)


def begin_transaction(shard, line):
    shard.tape.open(99, "n1")
    shard.tape.add(frames.POSITION, 99, shard.primary.info(full=True))
    shard.tape.exchange("MULTI", b"+OK\r\n", 99)
    shard.tape.exchange(line, b"+QUEUED\r\n", 99)
    shard.tape.request("EXEC", 99)


def end_transaction(shard, reply):
    shard.tape.reply(b"*1\r\n" + reply, 99)
    shard.tape.add(frames.POSITION, 99, shard.primary.info())


def test_a_pop_that_blocked_across_the_fork_is_assumed_to_follow_it(shard):
    shard.tape.open(99, "n1")
    shard.tape.add(frames.POSITION, 99, shard.primary.info(full=True))
    shard.tape.request("BLPOP jobs 0", 99)
    shard.send("SET b 1")
    shard.send("RPUSH jobs job")
    shard.primary.execute("LPOP jobs")
    shard.tape.reply(b"*2\r\n" + bulk(b"jobs") + bulk(b"job"), 99)
    shard.tape.add(frames.POSITION, 99, shard.primary.info())
    shard.replace_primary(lost=2)
    shard.check()
    assert shard.verdict is True


@pytest.mark.parametrize("loses_cache", [False, True])
def test_a_loss_that_rests_on_that_assumption_needs_a_proof(shard, loses_cache):
    begin_transaction(shard, "SET a 2")
    reply = shard.primary.execute("SET a 2")
    shard.send("SET a 3")
    if loses_cache:
        shard.send("SET cache 1")
    else:
        shard.primary.log.append("PING")  # the primary's heartbeat advances the offset too
    end_transaction(shard, reply)
    shard.replace_primary(lost=1)
    assert shard.check(may_lose=["cache"])["kept-writes"].valid is not False


def test_a_restart_that_only_the_nemesis_knows_of_loses_writes_and_no_reply_is_wrong():
    sent = [(100, "INCR n", 1), (200, "INCR n", 2), (300, "INCR n", 3), (12_000, "GET n", None)]
    kill = (9000, FaultBegan(fault="kill", did={"node": "n1"})), (11_000, FaultEnded(fault="kill"))
    found = check_commands(sent, *kill, NO_FAILOVER)
    assert (found["kept-writes"].valid, found["linearizable"].valid) == (False, True)


class TwoShards(Shard):
    """The node n1 is one shard, and the later primaries are another."""

    def epoch_log(self):
        return EpochLog({"n1": "s1", "n2": "s2", "n3": "s2"})

    def events(self):
        return [*super().events(), FaultBegan(fault="move-slots", did={})]


@pytest.mark.parametrize("moves_back", [False, True])
def test_the_source_of_a_migration_does_not_show_what_the_destination_retained(
    tmp_path, moves_back
):
    cluster = TwoShards(tmp_path)
    for line in "SET a 1", "GET a", UNMODELLED:
        cluster.send(line)
    source = cluster.replace_primary()
    cluster.primary.parent = None
    cluster.send("SET other 1")
    cluster.replace_primary()
    cluster.other_primaries = [source]
    if moves_back:  # no command shows that the slot was ever on the other shard
        cluster.primary, cluster.other_primaries = source, [cluster.primary]
        cluster.primary.execute("SET other 1")
        cluster.asked = ResolvedSpec(harms={"move-slots": ["slots"]})
    assert cluster.check()["kept-writes"].valid == UNKNOWN
