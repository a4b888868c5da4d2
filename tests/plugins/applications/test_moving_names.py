"""Tests names that move between servers, and servers that have several names."""

import asyncio
import random
from collections import Counter
from types import SimpleNamespace

import pytest

from harness.history.events import NodeRole, Primaries, RolesSeen
from harness.plugins.applications.proxy.redirections import AddressRewriter
from harness.plugins.applications.recording.evictions import EvictionLog
from harness.plugins.applications.recording.positions import EpochLog
from harness.plugins.applications.running.bypass import BypassProbe
from harness.redis.resp import encode
from tests.plugins.applications.recording.recording_builder import MS
from tests.support.application.shard import Primary, Shard
from tests.support.exploration import SEED, amount
from tests.support.verdicts import violation_ids


class Endpoint(Shard):
    """A shard whose primaries are all reached through the name n1."""

    def replace_primary(self, lost=0, noticed_after_ms=0):
        old = super().replace_primary(lost)
        self.primary.node = "n1"
        self.changes[-1] = self.tape.time + noticed_after_ms * MS, "s1", "n1"
        return old

    def events(self):
        return [Primaries(changes=self.changes, servers=[*map(str, range(len(self.changes)))])]


@pytest.mark.slow
@pytest.mark.parametrize("refusal", [None, b"-NOPERM\r\n"])
@pytest.mark.parametrize("seed", range(SEED or 0, (SEED or 0) + amount(6, 100)))
def test_failovers_behind_one_name_lose_exactly_the_unreplicated_writes(tmp_path, seed, refusal):
    rng, shard = random.Random(seed), Endpoint(tmp_path, refusal=refusal)
    for term in range(rng.randrange(2, 4)):
        if term:
            shard.replace_primary(rng.choice([0, 0, 1, 6]), rng.randrange(900))
        for number in range(15):
            shard.send(f"SET order:{term}:{number} paid")
            shard.send(f"GET order:{term}:{number}")
            shard.tape.time += 200 * MS
    found = shard.check()
    assert shard.reported("lost") == sorted(shard.lost)
    assert shard.verdict is (not shard.lost)
    assert found["linearizable"].valid is True


@pytest.mark.parametrize("kind", [Shard, Endpoint])
def test_an_old_connection_stays_with_the_old_primary(tmp_path, kind):
    shard = kind(tmp_path)
    shard.send("SET a 1")
    old = shard.replace_primary()
    shard.send("SET b 1")
    shard.send("SET c 1", primary=old)
    shard.send("GET c", primary=old)
    found = shard.check()
    assert shard.reported("lost") == ["SET c 1"]
    assert found["linearizable"].valid is True


@pytest.mark.parametrize("refusal", [None, b"-NOPERM\r\n"])
@pytest.mark.parametrize(("seconds", "valid"), [(8, True), (12, False)])
def test_the_loss_window_ends_at_a_failover_behind_one_name(tmp_path, seconds, valid, refusal):
    shard = Endpoint(tmp_path, refusal=refusal)
    for number in range(30):
        shard.tape.time += 500 * MS
        shard.send(f"SET order:{number} paid")
    shard.replace_primary(2 * seconds)
    shard.send("SET later 1")
    found = shard.check(max_loss_s=10)["kept-writes"]
    assert found.valid is valid
    assert valid or violation_ids(found) == {"application-write-lost"}
    assert valid or "n1 led to a new primary" in found.why


def test_a_new_primary_that_is_first_seen_through_the_reader_has_one_epoch(tmp_path):
    shard = Endpoint(tmp_path, refusal=b"-NOPERM\r\n")
    for member in "abc":
        shard.tape.time += 1000 * MS
        shard.send(f"SADD s {member}")
    shard.replace_primary(lost=2)
    time = shard.tape.time
    shard.send("SADD s d")
    shard.send("SCARD s")
    shard.changes[1:] = (time + 300 * MS, "s1", "n2"), (time + 900 * MS, "s1", "n1")
    shard.events = lambda: [
        Primaries(changes=shard.changes, servers=["1", "2", "2"]),
        RolesSeen(changes=[NodeRole(since=time, node="n2", role="primary")]),
    ]
    shard.check()
    assert shard.reported("lost") == ["SADD s b", "SADD s c"]


def test_two_names_of_a_primary_share_an_epoch():
    log, info = EpochLog({"n1": "s1", "n2": "s1"}), Primary("", "p", "h").info(full=True)
    log.mark_final(log.observe("n2", info, 0))
    log.note_write(log.observe("n1", info, 1), "n1")
    assert [(e.names, e.is_final) for e in log.in_history_time(int)] == [(("n1", "n2"), True)]


@pytest.mark.parametrize(
    ("samples", "keys"),
    [
        pytest.param("n1:a:5 n2:a:5 n1:a:7 n2:a:8 n1:a:8", 3, id="two-names"),
        pytest.param("n2:a:5 n2:b:9 n2:a:5 n2:b:9", 0, id="rotating-reader"),
        pytest.param("n1:a:5 n2:b:9 n1:b:10", 1, id="promotion"),
    ],
)
def test_each_eviction_is_counted_once(samples, keys):
    log = EvictionLog()
    for time, (node, process, count) in enumerate(each.split(":") for each in samples.split()):
        info = f"\nrun_id:{process}\r\nuptime_in_seconds:900\r\nevicted_keys:{count}\r"
        log.observe(node, info, time, time)
    assert sum(event.keys for event in log.events(0, (), int)) == keys


class Connection:
    """A connection that stays with the server to which its name first led."""

    def __init__(self, server):
        self._server, self.is_open = server, False

    async def open(self):
        self.is_open = True

    async def close(self):
        self.is_open = False

    async def calls(self, *commands):
        if commands[0][0] == "COMMAND":
            return [[["set", 3, ["write"]]]]
        if commands[0][0] == "HELLO":
            return [["role", self._server.role.replace("slave", "replica")]]
        info = "run_id:{id}\r\ncmdstat_set:calls={sets}" + "\r\nrole:{role}" * bool(self._server.id)
        return [info.format_map(vars(self._server)), ""]


@pytest.mark.parametrize("ids", ["ab", ("", "")])
@pytest.mark.parametrize("foreign", [0, 3])
def test_only_foreign_writes_count_as_a_bypass_after_a_planned_failover(ids, foreign):
    old = SimpleNamespace(id=ids[0], role="master", sets=0)
    new = SimpleNamespace(id=ids[1], role="slave", sets=500)
    names = {"n1": old, "n2": new}

    async def run():
        probe = BypassProbe(names, lambda node: Connection(names[node]), None, "n1".__eq__)
        async with probe.watched():
            old.sets += 10
            await probe._poll()
            old.role, new.role, names["n1"] = "slave", "master", new
            await probe._poll()
            new.sets += 20 + foreign
            return await probe.seen(Counter({("n1", b"SET"): 30}), {}, ())

    assert asyncio.run(run()).written == ({"n1": {"set": foreign}} if foreign else {})


@pytest.mark.parametrize(
    ("reply", "expected"),
    [
        (b"id 10.0.0.9:6379@1122,db1 slave", b"id 127.0.0.1:7@1122,127.0.0.1 slave"),
        (b"id 10.0.0.9:6379@1122,db2 slave", b"id 10.0.0.9:6379@1122,db2 slave"),
        (
            [b"tls-port", 6379, b"ip", b"10.0.0.9", b"hostname", b"db1"],
            [b"tls-port", 7, b"ip", b"127.0.0.1", b"hostname", b"127.0.0.1"],
        ),
    ],
)
def test_a_replaced_node_stays_behind_the_proxy(reply, expected):
    rewriter = AddressRewriter()
    rewriter.add("n1", ["db1", "10.0.0.1"], 6379, ("127.0.0.1", 7))
    assert rewriter.renamed("n1", encode(reply)) == encode(expected)
