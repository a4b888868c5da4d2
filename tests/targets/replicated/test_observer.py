"""The observer turns polls and logs into events that fit into a history."""

import itertools

import pytest
from msgspec import json

from harness.history.event_types.global_invariants import VoteSeen
from harness.history.events import operations
from targets.replicated.observer import ReplicationObserver, directives_that_log_votes

MS = 10**6


def replica(offset, history="a" * 40):
    fields = {"slave_repl_offset": str(offset), "slave_priority": "100", "master_replid": history}
    return {"role": "slave", **fields}


PROMOTED = {"role": "master", "master_replid": "b" * 40, "master_replid2": "a" * 40}
PROMOTED |= {"second_repl_offset": "101"}


def events_of(observer, logs=None):
    return list(observer.events(logs or {}, lambda time: time))


def test_a_promotion_records_for_how_long_another_replica_was_ahead():
    now = 0
    observer = ReplicationObserver(lambda: now)
    for now, offset in ((0, 90), (250 * MS, 200), (500 * MS, 200)):
        observer.saw_replication({"n1": {}, "n2": replica(90), "n3": replica(offset)}, now)
    now = 750 * MS
    observer.saw_replication({"n1": {}, "n2": PROMOTED, "n3": replica(200)}, now)
    (seen,) = [each for event in events_of(observer) for each in event.promotions]
    assert (seen.promoted.node, seen.promoted.offset) == ("n2", 100)
    assert [(each.node, each.ahead_ms) for each in seen.others] == [("n3", 500)]


@pytest.mark.parametrize(
    ("backlog", "offsets", "expected"),
    [
        ("1", (60, 100, 101), ("n1", 1)),
        ("1", (101, 120, 140), (None, 0)),
        ("0", (60, 60, 60), (None, 0)),  # the offset does not advance without a backlog
    ],
)
def test_a_promotion_records_until_when_the_replica_had_every_write(backlog, offsets, expected):
    observer = ReplicationObserver(lambda: 9)
    for asked_at, offset in enumerate(offsets):
        primary = {"role": "master", "master_replid": "a" * 40, "repl_backlog_active": backlog}
        primary["master_repl_offset"] = str(offset)
        observer.saw_replication({"n1": primary, "n2": replica(50)}, asked_at)
    observer.saw_replication({"n1": {}, "n2": PROMOTED}, 3)
    (seen,) = [each for event in events_of(observer) for each in event.promotions]
    assert (seen.followed, seen.complete_until) == expected


def test_a_reply_that_overlaps_an_earlier_one_is_ignored():
    observer = ReplicationObserver(itertools.count(10, 10).__next__)
    for primary, epoch, asked_at in ("n2", 7, 5), ("n1", 1, 6), ("n2", 7, 15), ("n1", 8, 25):
        observer.saw_configuration("n3", "slot 0", primary, epoch, asked_at)
    seen = [each for event in events_of(observer) for each in event.configurations]
    assert [(each.epoch, each.since) for each in seen] == [(7, 5), (8, 15)]


def test_votes_come_from_the_logs_of_each_release_and_format():
    name = "c" * 40
    logs = {
        "n1": f"1:M # Failover auth granted to {name} for epoch 7\n",
        "n2": f"1:M * Failover auth granted to {name} (db 2) for epoch 8\n",
        "s1": f"1:X # +vote-for-leader {name} 9\n",
        "s2": f'pid=1 level=warning message="+vote-for-leader {name} 10"\n',
        "v1": f'{{"pid":1,"message":"Failover auth granted to {name} () for epoch 11"}}\n',
        "v2": f"1:M * Failover auth denied to {name} (): already voted for epoch 11\n",
    }
    seen = [v for event in events_of(ReplicationObserver(int), logs) for v in event.votes]
    expected = zip(logs, (7, 8, 9, 10, 11), strict=False)
    assert seen == [VoteSeen(voter=each, candidate="c" * 8, epoch=n) for each, n in expected]


@pytest.mark.parametrize("level", [None, "debug", "verbose", "notice", "WARNING", "nothing"])
def test_only_a_log_level_that_hides_votes_is_overridden(level):
    assert bool(directives_that_log_votes(level)) == (level in ("WARNING", "nothing"))


def test_a_large_cluster_fits_into_the_lines_of_a_history():
    observer, nodes = ReplicationObserver(lambda: 10**13), [f"node-{n}" for n in range(100)]
    observer.saw_replication({node: replica(10**12) for node in nodes}, 0)
    observer.saw_replication({nodes[0]: PROMOTED}, 0)
    for node in nodes:
        observer.saw_configuration(node, "slot 16383", "d" * 40, 10**6, 10**13)
    logs = dict.fromkeys(nodes, f"+vote-for-leader {'c' * 40} 9\n")
    for event in events_of(observer, logs):
        assert all(len(json.encode(op)) < 4096 for op in operations(event, None, 0, 0))
