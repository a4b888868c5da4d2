"""Tests the checks of an application on simulated servers that evict keys."""

import random
from itertools import product

import pytest

from harness.history.events import Evicted, EvictionPeriod
from harness.plugins.applications.checking.evictions.periods import Matching
from harness.plugins.applications.checking.streaming import StreamingVerifier
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording.evictions import EvictionLog
from tests.plugins.applications.recording.recording_builder import MS
from tests.support.application.shard import Shard
from tests.support.exploration import seeds
from tests.support.verdicts import violation_ids


class Cache(Shard):
    """A shard with a memory limit."""

    def __init__(self, folder, policy="allkeys-lru", **options):
        super().__init__(folder, **options)
        self.primary.aof_rewrites = 0
        self.log, self.policy, self.evicted = EvictionLog(), policy, 0
        self.sample()

    def sample(self):
        info = f"\nrun_id:{self.primary.run_id}\r\nevicted_keys:{self.evicted}\r"
        info += f"\nmaxmemory:1\r\nmaxmemory_policy:{self.policy}\r"
        self.log.observe(self.primary.node, info, self.tape.time + MS, self.tape.time + MS)
        self.tape.time += 2 * MS

    def play(self, script):
        """Run commands and events. `drop` removes keys without counting an eviction."""
        for line in script.split("; "):
            match line.split():
                case ["evict" | "drop" as how, *keys]:
                    count = int(self.primary.execute(f"DEL {' '.join(keys)}")[1:])
                    self.evicted += count * (how == "evict")
                case ["secretly", *command]:
                    self.primary.execute(" ".join(command))
                case ["restart" | "failover" as how, lost]:
                    self.replace_primary(int(lost), restart=how == "restart")
                    self.evicted = 0
                    self.sample()
                case ["sample"]:
                    self.sample()
                case _:
                    self.send(line)
        return self

    def events(self):
        end = self.tape.time
        self.sample()
        return [*super().events(), *self.log.events(end, (), int)]


class UnsampledCache(Cache):
    """A cache without positions, of which only a total of evictions is known."""

    def __init__(self, folder, policy):
        super().__init__(folder, policy, refusal=b"-NOPERM no INFO\r\n")

    def events(self):
        return [*Shard.events(self), Evicted(node=self.primary.node, keys=1, policy=self.policy)]


def cache(folder, script, policy="allkeys-lru", kind=Cache):
    return kind(folder, policy).play(f"SET other 0; GET other; {script}")


@pytest.mark.parametrize(
    ("script", "evicted"),
    [
        ("SET a 1; SET a 2; evict a", ["SET a 2"]),
        ("SET a 1; evict a; GET a; SET a 2; evict a", ["SET a 1", "SET a 2"]),
        ("SET a 1; evict a; SET a 2", []),
        ("INCR a; evict a; INCRBY a 5", ["INCR a"]),
        ("RPUSH a 1; LPOP a; RPUSH a 2; evict a", ["RPUSH a 2"]),
        ("SET a 1; SET b 1; SET c 1; evict a c; MGET a b c", ["SET a 1", "SET c 1"]),
        ("SET a 1; SET b 1; SET c 1; evict a b; DEL a b c", ["SET a 1", "SET b 1"]),
        ("SET a 1; SET b 1; evict b; EXISTS a b; GET a", ["SET b 1"]),
        ("SADD a 1; SADD b 1; evict b; SINTER a b", ["SADD b 1"]),
        ("SET a 1; evict a; GET a; sample; DEL x; failover 1; DBSIZE", ["SET a 1"]),
        ("SET a 1; evict a; DBSIZE; KEYS *", ["SET a 1"]),
        ("SADD a 1; evict a; sample; SADD a 2", ["SADD a 1", "SADD a 2"]),
        ("SADD a 1; evict a; SADD a 2; sample; SMEMBERS a; failover 0", ["SADD a 1", "SADD a 2"]),
        ("SET a 1; evict a; sample; restart 0", ["SET a 1"]),
        ("SET a 1; failover 0; GET other; evict a; sample; failover 0", ["SET a 1"]),
        ("SET a 1; evict a; GET a; sample; DEL x; failover 1; GET a", ["SET a 1"]),
    ],
)
def test_counted_evictions_explain_missing_keys(tmp_path, script, evicted):
    shard = cache(tmp_path, script)
    found = shard.check()
    assert shard.verdict is True, found
    assert shard.reported("evicted") == evicted


@pytest.mark.parametrize(
    "script",
    [
        "SET a 1; SET b 1; evict a; drop b",
        "SET a 1; SET b 1; SET c 1; evict a; drop b; DEL a b c",
        "SET a 1; evict a; GET a; SET a 2; drop a",
        "SADD a 1; SET b 1; evict b; drop a; SADD a 2",
        # The eviction, which a write conceals, lies outside the interval in which `b` vanished.
        "SET a 1; SET b 1; evict a; SET a 2; sample; GET b; drop b",
        "SET a 1; SET b 1; drop b; GET b; sample; evict a; SET a 2",
        "failover 0; SET a 1; drop a",
        "MSET a 1 b 1 c 1; evict a; drop b; DEL a b c",
        "SET a 1; evict a; SET a 2; sample; SET a 3; SET b 1; drop a; DEL a b",
        "SET a 1; SET b 1; evict a; drop b; DBSIZE; SET a 2; SET b 2",
        "restart 0; GET other; SET a 1; drop a; DBSIZE; SET a 2",
        # Evictions explain no stale value, missing element or measured loss.
        "SET a 1; SET b 1; SET b 2; evict a; SET a 2; secretly SET b 1",
        "SET a 1; SADD b 1; SADD b 2; evict a; SET a 2; secretly SREM b 2",
        "SET a 1; evict a; SET a 2; SET b 1; sample; failover 1",
        "SET a 1; evict a; GET a; SET a 2; sample; failover 2",
        "SET a 1; evict a; GET a; SET b 1; sample; failover 0; secretly SET a 1",
    ],
)
def test_evictions_excuse_nothing_else(tmp_path, script):
    shard = cache(tmp_path, script)
    found = shard.check()
    assert shard.verdict is False, found


@pytest.mark.parametrize(
    ("script", "valid"),
    [
        ("SET a 1 EX 999; evict a", True),
        ("SET a 1; evict a", False),
        ("SADD a 1; evict a; SADD a 2", False),
        ("SET a 1; drop a; restart 0", False),
    ],
)
def test_a_volatile_policy_evicts_only_keys_with_a_ttl(tmp_path, script, valid):
    shard = cache(tmp_path, script, "volatile-lru")
    found = shard.check()
    assert shard.verdict is valid, found


@pytest.mark.parametrize(
    ("options", "valid"),
    [({}, "unknown"), ({"may_lose": ("a",)}, True), ({"must_keep": ("a",)}, False)],
)
def test_a_key_that_vanishes_after_the_last_sample_is_undetermined(tmp_path, options, valid):
    shard = cache(tmp_path, "SET a 1; sample; evict a; restart 0")
    assert shard.check(**options)["kept-writes"].valid == valid == shard.verdict
    assert shard.reported("undetermined" if valid else "lost") == ["SET a 1"]


def test_an_evicted_key_of_must_keep_fails_with_its_cause(tmp_path):
    found = cache(tmp_path, "SET a 1; SET b 1; evict a b").check(must_keep=("a",))
    assert (found["kept-writes"].valid, found["linearizable"].valid) == (False, True)
    assert violation_ids(found["kept-writes"]) == {"application-write-lost"}
    assert "missing because of eviction" in found["kept-writes"].why
    assert "allkeys-lru evicted 1 key that --must-keep protects" in found["kept-writes"].why


def test_a_count_that_may_miss_a_key_of_must_keep_is_unknown(tmp_path):
    found = cache(tmp_path, "SET a 1; SET b 1; evict b; DEL a b").check(must_keep=("b",))
    assert found["kept-writes"].valid == "unknown"


@pytest.mark.parametrize("later", ["SET a 2", "EXISTS a b; GET b; GET a"])
def test_a_wrong_guess_of_the_evicted_key_is_no_violation(tmp_path, later):
    shard = cache(tmp_path, f"SET a 1; SET b 1; evict b; EXISTS a b; {later}")
    found = shard.check()
    assert shard.verdict is True, found


def test_a_server_that_counted_no_eviction_excuses_no_key(tmp_path):
    shard = cache(tmp_path, "SADD b 1; RENAME b a; drop a; restart 0; SADD a 2")
    assert shard.check()["kept-writes"].valid == "unknown"


@pytest.mark.parametrize(
    ("script", "policy", "undetermined"),
    [
        ("SET a 1; evict a; SET a 2", "allkeys-lru", ["SET a 1"]),
        ("SET a 1; GET a; evict a; FLUSHALL", "allkeys-lru", ["SET a 1"]),
        ("SET a 1 PX 900; evict a", "volatile-lru", ["SET a 1 PX 900"]),
        ("SADD a 1; evict a; SADD a 2; DEL a", "allkeys-lru", ["SADD a 1", "SADD a 2"]),
        (
            "SET a 1; evict b; GET b; sample; evict a; restart 0; SET a 2",
            "allkeys-lru",
            ["SET a 1"],
        ),
        # Another key accounts for the eviction, or the key was seen or was not evictable.
        ("SET a 1; evict b; SET a 2", "allkeys-lru", []),
        ("SET a 1; evict b; SET b 2", "allkeys-lru", []),
        ("SET a 1; evict b; SET b 2; sample; MGET a b; SET a 2", "allkeys-lru", []),
        ("SET a 1; evict b; SET b 2; DEL a b", "allkeys-lru", []),
        ("SET a 1; evict b; SET b 2; GETSET a 2", "allkeys-lru", []),
        ("SADD a 1; evict b; SET b 2; SADD a 2; SMEMBERS a; DEL a", "allkeys-lru", []),
        ("SET a 1; evict b; SET b 2; SET a 2", "volatile-lru", []),
        ("SET a 1; restart 0; SET a 2", "allkeys-lru", []),
    ],
)
def test_must_keep_is_unknown_if_an_eviction_could_go_unnoticed(
    tmp_path, script, policy, undetermined
):
    shard = cache(tmp_path, f"SET b 1 EX 999; {script}", policy)
    found = shard.check(must_keep=("a",))["kept-writes"]
    assert shard.reported("undetermined") == undetermined
    assert found.valid == ("unknown" if undetermined else True), found
    assert ("raise maxmemory" in found.why) == bool(undetermined)


def test_a_sampled_history_retains_the_keys_of_must_keep(tmp_path):
    shard = cache(tmp_path, "SET a 1; sample")
    assert not shard.log.has_evicted()
    assert shard.play("evict a; SET a 2; sample").log.has_evicted()
    shard.check(verifier=StreamingVerifier(RecordedCommands(), 0, ["a"]), must_keep=("a",))
    assert (shard.verdict, shard.analysis.verified.writes) == ("unknown", 1)


@pytest.mark.parametrize(("how", "valid"), [("evict", True), ("drop", "unknown")])
@pytest.mark.parametrize(
    "script",
    [
        "evict a; {} b; EXISTS a b c",
        "evict a; {} c; EXISTS a b; EXISTS c d",
        "evict a; GET a; SET a 2; {} a; EXISTS a b",
        "evict a; EXISTS a b; MSET a 2 b 2; {} b; EXISTS a b",
    ],
)
def test_a_reply_that_identifies_no_key_uses_up_evictions(tmp_path, script, how, valid):
    shard = cache(tmp_path, f"MSET a 1 b 1 c 1 d 1; {script.format(how)}; MSET a 3 b 3 c 3 d 3")
    found = shard.check()
    assert shard.verdict == valid, found


@pytest.mark.parametrize(("how", "valid"), [("evict", True), ("drop", "unknown")])
def test_a_deletion_after_concurrent_writes_uses_up_evictions(tmp_path, how, valid):
    shard = cache(tmp_path, "SET b 1; SET c 1")
    shard.send("SET a 1", "SET a 2")
    found = shard.play(f"evict a; {how} b; DEL a b c").check()
    assert shard.verdict == valid, found


@pytest.mark.parametrize(
    ("script", "options", "valid"),
    [
        ("SET a 1; SET b 1; evict a b", {}, "unknown"),
        ("SET a 1; SET b 1; evict a b", {"may_lose": ("*",)}, True),
        ("SET a 1; evict a; GET a; SET a 2; failover 0", {}, "unknown"),
        ("SET a 1; evict a; SET a 2", {}, True),
        ("SET a 1; evict a; SET a 2", {"must_keep": ("a",)}, "unknown"),
        ("SET a 1; SET a 2; secretly SET a 1", {}, False),
    ],
)
def test_a_total_of_evictions_explains_only_missing_keys(tmp_path, script, options, valid):
    shard = cache(tmp_path, script, kind=UnsampledCache)
    found = shard.check(**options)
    assert shard.verdict == valid, found


COMMANDS = (
    "SET s{k} {n}",
    "SET s{k} {n}",
    "GET s{k}",
    "GET s{k}",
    "DEL s{k}",
    "SETNX s{k} {n}",
    "MGET s0 s1 s2",
    "DEL s0 s1",
    "INCR c{k}",
    "RPUSH l{k} {n}",
    "LPOP l{k}",
    "SADD t{k} {n}",
    "SMEMBERS t{k}",
    "HSET h{k} f{n} 1",
    "HGET h{k} f{m}",
)


def random_cache(folder, seed, faults, kind=Cache):
    rng, shard = random.Random(seed), cache(folder, "sample", kind=kind)
    for n in range(60):
        commands = rng.choices(COMMANDS, k=rng.randint(1, 4))
        shard.send(*(c.format(k=rng.randrange(3), n=n, m=n // 2) for c in commands), rng=rng)
        shard.play(rng.choice([f"evict {rng.choice('ssclth')}{rng.randrange(3)}", "sample"]))
        if faults and n % 20 == 10:
            shard.play(rng.choice(faults))
    return shard


@pytest.mark.slow
@pytest.mark.parametrize("seed", [*seeds(3), 85])  # 85 has an MGET that races with a write
@pytest.mark.parametrize(
    ("faults", "may_lose"),
    [
        ([], ()),
        (["sample; restart 0", "sample; failover 0"], ()),
        (["restart 0", "failover 0", "failover 4"], ("*",)),
    ],
)
def test_a_correct_cache_is_valid(tmp_path, seed, faults, may_lose):
    shard = random_cache(tmp_path, seed, faults)
    found = shard.check(may_lose=may_lose)
    assert shard.verdict is True, found
    assert may_lose or not shard.reported("lost")
    assert shard.analysis.account.imbalance() is None


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2))
def test_a_correct_cache_without_positions_is_never_invalid(tmp_path, seed):
    shard = random_cache(tmp_path, seed, ["restart 0", "failover 0"], UnsampledCache)
    found = shard.check()
    assert shard.verdict == "unknown", found


@pytest.mark.parametrize("seed", seeds(20))
def test_the_matching_excuses_as_many_keys_as_any_assignment(seed):
    rng = random.Random(seed)
    counts = [rng.randrange(3) for _ in range(4)]
    keys = [tuple(rng.sample(range(4), rng.randint(1, 3))) for _ in range(5)]
    matching = Matching([EvictionPeriod(0, 0, count, "") for count in counts])
    assert sum(map(matching.add, keys)) == max(
        sum(min(count, chosen.count(period)) for period, count in enumerate(counts))
        for chosen in product(*keys)
    )


def test_an_evicted_write_names_its_evidence(tmp_path):
    verdict = cache(tmp_path, "SET a 1; evict a; GET a").check()["kept-writes"]
    (write,) = verdict.evidence["excused"]
    assert (write["command"], write["outcome"]) == ("SET a 1", "evicted")
    named = {"key": "a", "command": "GET a", "policy": "allkeys-lru", "evictions": 1}
    assert named.items() <= write["witness"].items()
