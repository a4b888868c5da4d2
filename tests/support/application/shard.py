"""Simulated primaries that fail over and restart, recorded with the proxy's probes."""

import random
from dataclasses import dataclass, field

from msgspec.structs import replace

from harness.checkers.verdict import worst
from harness.history import events
from harness.history.events import Primaries
from harness.history.operations import History
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.recorded import Recorded
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.positions import EpochLog
from harness.redis.resp import encode
from harness.spec import Spec
from targets.engine.commands import COMMANDS
from targets.engine.execution import Call
from targets.engine.protocol import Context
from targets.engine.state import State
from tests.plugins.applications.recording.recording_builder import MS, Tape, bulk
from tests.support.application.histories import application

READS = {
    b"string": "GET {}",
    b"list": "LRANGE {} 0 -1",
    b"set": "SMEMBERS {}",
    b"hash": "HGETALL {}",
}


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
    aof_rewrites: int | None = None  # None without an AOF
    expired: int = 0  # deletions that the process has appended by itself
    saves: int | None = None  # None if INFO does not count snapshots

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
            "# Replication",
            "role:master",
            f"master_replid:{self.replid}",
            f"master_replid2:{replid2}",
            f"master_repl_offset:{len(self.log) * self.has_backlog}",
            f"second_repl_offset:{fork + 1}",
            f"repl_backlog_active:{self.has_backlog:d}",
        ]
        if self.aof_rewrites is not None:
            lines += ["aof_enabled:1", f"aof_rewrites:{self.aof_rewrites}", "aof_base_size:89"]
            lines += [f"aof_current_size:{89 + 2 * len(self.log) + 3 * self.expired}"]
            lines += ["aof_buffer_length:0", "aof_rewrite_in_progress:0"]
        if self.saves is not None:
            lines += ["aof_enabled:0", f"rdb_saves:{self.saves}", "rdb_bgsave_in_progress:0"]
        if full:
            lines += [f"expired_keys:{self.expired}", "evicted_keys:0"]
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
        self.other_primaries = []  # the final primaries of other shards
        self.asked = None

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
        self.primary.aof_rewrites = old.aof_rewrites
        self.tape.time += 500 * MS
        self.changes.append((self.tape.time, "s1", node))
        return old

    @property
    def lost(self):
        missing = list(self.acknowledged)
        for line in self.primary.log:
            missing.remove(line)
        return missing

    def events(self):
        return [Primaries(changes=self.changes)]

    def epoch_log(self):
        return EpochLog({f"n{number + 1}": "s1" for number in range(self._epochs + 1)})

    def check(self, *, verifier=None, settings=(), **options):
        """Read all keys, and return the verdict of each check."""
        self.tape.time += 3000 * MS
        epochs = self.epoch_log()
        for each in [self.primary, *self.other_primaries] if self._refusal is None else ():
            epochs.mark_final(epochs.observe(each.node, each.info(full=True), self.tape.time))
        for key in list(self._keys):
            if (kind := self.send(f"TYPE {key}")[1:-2]) in READS:
                self.send(READS[kind].format(key))
                self.send(f"PTTL {key}")
        recording = self.tape.recording(
            primaries=self.changes, epochs=epochs, check=verifier, commands=10**6
        )
        ops = list(recording.operations)
        for event in replace(recording.seen, empty=True), *self.events():
            ops += events.operations(event, None, 0, self.tape.time + 1)
        for index, op in enumerate(ops):
            op.index = index
        record = RunRecord(
            spec=Spec(application="app", **options),
            command="",
            target=TargetInfo(target="redis", version="redis 7.0.15", settings=list(settings)),
            environment=EnvironmentInfo(environment="local"),
            asked=self.asked,
        )
        recorded, workload = Recorded(History(ops), record), application()
        found = {name: c.check(recorded) for name, c in workload.claims_of_database().items()}
        self.analysis = workload.analyzer.of(recorded)
        self.verdict = worst(each.valid for each in found.values())
        return found

    def reported(self, outcome):
        return sorted(" ".join(op.value.args) for op in self.analysis.account.writes(outcome))
