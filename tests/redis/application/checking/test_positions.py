"""Compares the measured losses with the ground truth of simulated servers.

The servers execute random commands of concurrent clients, fail over, restart and act as stale
primaries. The recording has the probes that the proxy would send.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field

import pytest
from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, worst
from harness.history import events
from harness.history.events import Primaries
from harness.history.operations import History
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.recorded import Recorded
from harness.redis.application.recording import frames
from harness.redis.application.recording.positions import EpochLog
from harness.redis.resp import encode
from harness.spec import Spec
from targets.engine.commands import COMMANDS
from targets.engine.execution import Call
from targets.engine.protocol import Context
from targets.engine.state import State
from tests.redis.application.recording.recording_builder import MS, Tape, bulk
from tests.support.application.histories import application
from tests.support.exploration import SEED, amount

READS = {
    b"string": "GET {}", b"list": "LRANGE {} 0 -1", b"set": "SMEMBERS {}", b"hash": "HGETALL {}"
}  # fmt: skip


@dataclass
class Primary:
    """One epoch of a simulated server. `log` has the commands that changed its data."""

    node: str
    run_id: str
    replid: str
    log: list[str] = field(default_factory=list)
    parent: tuple[str, int] | None = None
    has_backlog: bool = True
    state: State = field(default_factory=State)

    def __post_init__(self):
        inherited, self.log = self.log, []
        for line in inherited:
            self.execute(line)

    def execute(self, line):
        if line.startswith("JSON.SET"):  # a command that the model lacks
            self.log.append(line)
            return b"+OK\r\n"
        call = Call(self.state, COMMANDS, Context(0, random.Random(0)))
        reply = call.run(tuple(line.encode().split()))
        self.log += [line] * bool(call.writes)
        return encode(reply)

    def info(self, *, full=False):
        replid2, fork = self.parent or ("0" * 40, -2)
        lines = [
            "# Replication", "role:master", f"master_replid:{self.replid}",
            f"master_replid2:{replid2}", f"master_repl_offset:{len(self.log) * self.has_backlog}",
            f"second_repl_offset:{fork + 1}", f"repl_backlog_active:{self.has_backlog:d}",
        ]  # fmt: skip
        if full:
            lines += [f"run_id:{self.run_id}", "loading:0", "# Keyspace"]
            lines += [f"rdb_changes_since_last_save:{len(self.log)}"]
        return bulk("\r\n".join([*lines, ""]).encode())


class Shard:
    """Records an application on a series of primaries."""

    def __init__(self, folder, *, has_backlog=True, refusal=None):
        self.tape, self._refusal = Tape(folder / "traffic.bin"), refusal
        self.primary = Primary("n1", "p0", "h0", has_backlog=has_backlog)
        self.changes, self.acknowledged = [(0, "s1", "n1")], []
        self._connections, self._epochs, self._keys = {}, 0, {}

    def _connection(self, primary, client):
        if (primary.replid, client) not in self._connections:
            number = self._connections[primary.replid, client] = len(self._connections) + 1
            self.tape.open(number, primary.node)
            self.tape.add(frames.POSITION, number, self._refusal or primary.info(full=True))
        return self._connections[primary.replid, client]

    def send(self, *lines, primary=None, rng=None):
        """Execute concurrent commands in the given order. With `rng`, the replies are shuffled."""
        primary, replies = primary or self.primary, []
        numbers = [self._connection(primary, client) for client in range(len(lines))]
        for number, line in zip(numbers, lines, strict=True):
            self.tape.request(line, number)
            self._keys.update(dict.fromkeys(line.split()[1:2]))
        for number, line in zip(numbers, lines, strict=True):
            length, before, reply = len(primary.log), primary.info(), primary.execute(line)
            self.acknowledged += primary.log[length:]
            is_read = line.split()[0] in ("GET", "TYPE", "LRANGE", "SMEMBERS", "HGETALL", "PTTL")
            probes = () if is_read or self._refusal else (before, primary.info())
            replies.append((number, reply, probes))
        for number, reply, probes in rng.sample(replies, len(replies)) if rng else replies:
            for probe in probes[:1]:
                self.tape.add(frames.POSITION, number, probe)
            self.tape.reply(reply, number)
            for probe in probes[1:]:
                self.tape.add(frames.POSITION, number, probe)
        return replies[0][1]

    def abandon(self, line):
        """Send a blocking command, and close the connection without a reply."""
        number = self._connection(self.primary, len(self._connections) + 10)
        self.tape.request(line, number)
        self.tape.add(frames.SERVER_CLOSED, number)
        self.tape.close(number)

    def replace_primary(self, lost=0, *, restart=False, misreported=0):
        """Continue without the last `lost` writes, on another node or after a restart."""
        old, self._epochs = self.primary, self._epochs + 1
        kept = old.log[: max(0, len(old.log) - lost)]
        node = old.node if restart else f"n{self._epochs + 1}"
        parent = None if restart else (old.replid, len(kept) + misreported)
        name = self._epochs
        self.primary = Primary(node, f"p{name}", f"h{name}", kept, parent, old.has_backlog)
        self.tape.time += 500 * MS
        self.changes.append((self.tape.time, "s1", node))
        return old

    @property
    def lost(self):
        missing = list(self.acknowledged)
        for line in self.primary.log:
            missing.remove(line)
        return missing

    def check(self, **options):
        """Read all keys, and return the verdict of each check."""
        self.tape.time += 3000 * MS
        epochs = EpochLog({f"n{number + 1}": "s1" for number in range(self._epochs + 1)})
        if self._refusal is None:
            info = self.primary.info(full=True)
            epochs.mark_final(epochs.observe(self.primary.node, info, self.tape.time))
        for key in list(self._keys):
            if (kind := self.send(f"TYPE {key}")[1:-2]) in READS:
                self.send(READS[kind].format(key))
                self.send(f"PTTL {key}")
        recording = self.tape.recording(primaries=self.changes, epochs=epochs)
        ops = list(recording.operations)
        for event in replace(recording.seen, empty=True), Primaries(changes=self.changes):
            ops += events.operations(event, None, 0, self.tape.time + 1)
        for index, op in enumerate(ops):
            op.index = index
        record = RunRecord(
            spec=Spec(application="app", **options), command="",
            target=TargetInfo(target="redis", version="redis 7.0.15"),
            environment=EnvironmentInfo(environment="local"),
        )  # fmt: skip
        recorded, workload = Recorded(History(ops), record), application()
        found = {name: c.check(recorded) for name, c in workload.claims_of_database().items()}
        self.analysis = workload.analyzer.of(recorded)
        self.verdict = worst(each.valid for each in found.values())
        return found

    def reported(self, outcome):
        return sorted(" ".join(op.value.args) for op in getattr(self.analysis.outcomes, outcome))


def random_command(rng, number):
    key = rng.randrange(3)
    return rng.choice(
        [f"SET order:{number} paid", f"SET s{key} v{number}", f"RPUSH l{key} e{number}",
         f"SADD z{key} e{number}", f"HSET h{key} f{number} 1", f"INCRBY c{key} {number + 1}",
         f"SADD z{key} same", f"GET s{key}", f"LRANGE l{key} 0 -1", f"GET c{key}",
         f"SMEMBERS z{key}"]
    )  # fmt: skip


def random_run(folder, seed, *, restarts, has_backlog=True):
    rng, shard = random.Random(seed), Shard(folder, has_backlog=has_backlog)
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


def seeds(count):
    return range(SEED or 0, (SEED or 0) + amount(count, 20 * count))


@pytest.mark.parametrize("seed", seeds(8))
def test_offsets_identify_exactly_the_lost_writes(tmp_path, seed):
    shard = random_run(tmp_path, seed, restarts=0)
    found = shard.check()
    assert sorted(shard.reported("lost") + shard.reported("superseded")) == sorted(shard.lost)
    assert all(line.startswith(("SET s", "SADD")) for line in shard.reported("superseded"))
    assert found["kept-writes"].valid is (not shard.reported("lost"))
    assert found["linearizable"].valid is found["judged-keys"].valid is True


@pytest.mark.slow
@pytest.mark.parametrize("has_backlog", [True, False])
@pytest.mark.parametrize("seed", seeds(20))
def test_restarts_give_no_wrong_verdict(tmp_path, seed, has_backlog):
    shard = random_run(tmp_path, seed, restarts=0.6 if has_backlog else 1, has_backlog=has_backlog)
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
        ([], "lost"), (["SET k 2"], "superseded"), (["GET k", "SET k 2"], "lost"),
        (["FLUSHDB"], "lost"), (["SET k 2", "FLUSHDB"], "superseded"), (["DEL k"], "lost"),
        (["APPEND k 2", "SET k 3"], "lost"), (["JSON.SET k $ 1"], "lost"),
    ],
)  # fmt: skip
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
    [("LTRIM l 0 99", False), ("LINSERT l BEFORE x y", False), ("LPOP l", True),
     ("RPUSH l b", True)],
)  # fmt: skip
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
    assert shard.verdict is False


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
