"""Records an application on replicated servers whose failover loses writes, and checks it."""

import random

from msgspec.structs import replace

from harness.history import events
from harness.history.events import NodeRole, Primaries, RolesSeen
from harness.history.operations import NEMESIS, History, Op
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.loss_policy import matching_patterns
from harness.plugins.applications.checking.streaming import StreamingVerifier
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.operations import no_final_read
from harness.plugins.applications.workload import Application
from harness.redis.client import parse_concern
from harness.redis.resp import encode
from harness.spec import Spec
from harness.workloads.base import WorkloadOptions
from targets.engine.commands import commands_of
from targets.engine.execution import Call
from targets.engine.protocol import Context
from targets.engine.state import State
from targets.engine.version import REFERENCE
from tests.plugins.applications.recording.recording_builder import Tape, model_with_json_module
from tests.support.application.probed_tape import ProbedTape

SECOND = 10**9
OLD, OTHER_OLD, NEW = 1, 2, 3  # two connections to the primary n1, and one to its successor n2


class Failover:
    """The traffic of n1, which replicates to n2 until `partition` is called.

    If `measured`, the recording has position probes.
    """

    def __init__(self, path, *, measured):
        self.tape = ProbedTape(path, measured=measured)
        self.changes = [(0, "s1", "n1")]
        self.roles = []
        self.faults = []  # the times at which faults were injected
        self._states = {node: State(sharded=True, version=REFERENCE) for node in ("n1", "n2")}
        self._nodes = {}
        self._fork = None  # the last offset that n2 received before the partition
        self._keys = {}
        self._reader = NEW
        self.open(OLD, "n1")
        self.open(OTHER_OLD, "n1")
        self.sleep(2)

    def open(self, connection, node):
        self._nodes[connection] = node
        self.tape.open(connection, node)

    def sleep(self, seconds):
        self.tape.time += int(seconds * SECOND)

    def partition(self):
        if self._fork is None:
            self._fork = self.tape.offset("n1")

    def promote(self):
        self.partition()
        self.sleep(0.01)
        self.changes.append((self.tape.time, "s1", "n2"))
        self.tape.promote("n2", self._fork)
        self.sleep(0.01)
        self.open(NEW, "n2")

    def fail_over_again(self):
        """Replace n2 by n3, which has all of its writes. The final read then goes to n3."""
        self._states["n3"] = self._states["n2"]
        self.changes.append((self.tape.time + 1, "s1", "n3"))
        self.tape.promote("n3", self.tape.offset("n2"))
        self._reader = NEW + 1
        self.open(self._reader, "n3")

    def restart(self):
        """Restart n1 with only the writes before the partition. `NEW` then leads to n1."""
        self.roles += [NodeRole(since=0, node="n1", role="primary")]
        self.roles += [NodeRole(since=self.tape.time + 1, node="n1", role=None)]
        self.sleep(20)
        self.roles += [NodeRole(since=self.tape.time, node="n1", role="primary")]
        self._states["n1"] = self._states["n2"]
        self.tape.restart("n1")
        self.sleep(2)
        self.open(NEW, "n1")

    def execute(self, line, connection=OLD):
        """Execute a command without recording it, and return the encoded reply."""
        args, node = tuple(line.encode().split()), self._nodes[connection]
        if args[0] == b"SET":
            self._keys[args[1].decode()] = None
        for each in ("n2", "n1") if node == "n1" and self._fork is None else (node,):
            context = Context(self.tape.time // 10**6, random.Random(0))
            call = Call(self._states[each], commands_of(REFERENCE), context)
            reply = call.run(args)
        if call.writes or args[0] == b"FLUSHALL":
            self.tape.advance(node)
        return encode(reply)

    def send(self, line, connection=OLD, *, delivered=True):
        self.tape.request(line, connection)
        self.tape.reply(self.execute(line, connection), connection, delivered=delivered)

    def transaction(self, *lines, connection=OLD):
        self.tape.exchange("MULTI", connection=connection)
        for line in lines:
            self.tape.exchange(line, b"+QUEUED\r\n", connection)
        self.tape.request("EXEC", connection)
        replies = [
            b":0\r\n" if line.startswith("WAIT") else self.execute(line, connection)
            for line in lines
        ]
        self.tape.reply(b"*%d\r\n" % len(lines) + b"".join(replies), connection)

    def wait(self, reached, requested=2, connection=OLD):
        self.tape.exchange(f"WAIT {requested} 100", b":%d\r\n" % reached, connection)

    def start(self):
        """Write a key that survives, confirm it, and stop the replication."""
        self.send("SET order:0 paid")
        self.wait(2)
        self.partition()

    def _final_read(self, _written, connection):
        final = Tape(self.tape.path.with_suffix(".final"), step=self.tape.step)
        final.time = self.tape.time
        final.open(connection, self._nodes[self._reader])
        for key in reversed(self._keys):
            final.exchange(f"GET {key}", self.execute(f"GET {key}", self._reader), connection)
        self.tape.time = final.time
        return frames.read_batches(final.path)

    def check(self, *, fenced=False, streamed=False, final_read=False, **options):
        """Read the keys of all SETs on the new primary; return the verdicts under some options.

        If `final_read`, the harness sends these reads instead of the application.
        """
        self.sleep(2)
        for key in () if final_read else self._keys:
            self.send(f"GET {key}", self._reader)
        program = {} if "driver" in options else {"application": "app"}
        spec, model = Spec(**program, **options), model_with_json_module()
        recording = self.tape.recording(
            model,
            primaries=self.changes,
            commands=10**7,
            last=self._final_read if final_read else no_final_read,
            concern=None if fenced else parse_concern(spec.write_concern),
            check=StreamingVerifier(model, 0) if streamed else None,
        )
        patterns = matching_patterns(spec, model, [key for _, key in recording.verified_keys])
        seen = replace(recording.seen, empty=True, verified_patterns=patterns)
        ops = list(recording.operations)
        for event in seen, Primaries(changes=self.changes), RolesSeen(changes=self.roles):
            ops += events.operations(event, None, 0, self.tape.time + 1)
        for time in self.faults:
            ops += [Op(0, time, kind, NEMESIS, "start-slow") for kind in ("invoke", "info")]
        for index, op in enumerate(ops):
            op.index = index
        record = RunRecord(
            spec=spec,
            command="",
            target=TargetInfo(target="redis", version="redis 7.0.15"),
            environment=EnvironmentInfo(environment="local"),
        )
        self.recorded = Recorded(History(ops), record, fenced=fenced)
        workload = Application(WorkloadOptions(nodes=("n1",), concurrency=1, server="redis 7.0.15"))
        checks = workload.claims_of_database()
        return {name: checker.check(self.recorded) for name, checker in checks.items()}
