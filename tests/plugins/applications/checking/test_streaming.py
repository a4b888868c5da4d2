"""Tests that the streaming check only makes checking cheaper, and never changes a verdict.

The streaming check verifies most keys of a large recording in one pass, without storing their
operations.
"""

import io
import random
import shlex
import sys
from contextlib import closing

import pytest

from harness import Spec, pipeline, plan_run
from harness.plugins.applications.checking import streaming
from harness.plugins.applications.checking.streaming import StreamingVerifier
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.monitor import Monitor
from harness.plugins.applications.running import traffic
from harness.redis.resp import encode
from targets.engine.commands import commands_of
from targets.engine.execution import Call
from targets.engine.protocol import Context
from targets.engine.state import State
from targets.engine.version import REFERENCE
from tests.plugins.applications.recording.recording_builder import Tape
from tests.support.application.recordings import check_recording
from tests.support.exploration import seeds, soak
from tests.support.external_servers import Servers, addresses, send_command

COMMANDS = [
    "SET s{k} {v}",
    "GET s{k}",
    "INCR n{k}",
    "RPUSH l{k} {v}",
    "LPOP l{k}",
    "HSET h{k} f{k} {v}",
    "SET t{k} {v} EX 9000",
    "GET t{k}",
    "MSET s{k} {v} m{k} {v}",
    "LMOVE l{k} l0 LEFT RIGHT",
    "SADD e{k} {v}",
    "INCR l{k}",
]
FINAL_READS = [
    "GET s{k}",
    "GET n{k}",
    "LRANGE l{k} 0 -1",
    "HGETALL h{k}",
    "GET t{k}",
    "GET m{k}",
    "SMEMBERS e{k}",
]
KEYS, CONNECTIONS = 4, (1, 2, 3)


class MonitoredServer:
    """Executes concurrent pipelines in random order, and records traffic and MONITOR output."""

    def __init__(self, path, rng):
        self.tape, self.rng, self.output = Tape(path), rng, io.BytesIO()
        self.state = State(sharded=True, version=REFERENCE)
        for number in CONNECTIONS:
            self.tape.open(number)
            self.tape.add(frames.PORT, number, b"%d" % number)

    def execute_pipelines(self, pipelines):
        """Execute one pipeline per connection, and send the replies in an independent random
        order."""
        for number, commands in pipelines.items():
            for command in commands:
                self.tape.request(command, number)
        order = self.rng.sample(list(pipelines), len(pipelines))
        replies = {n: [self._execute(n, command) for command in pipelines[n]] for n in order}
        for number in self.rng.sample(order, len(order)):
            for reply in replies[number]:
                self.tape.reply(reply, number)

    def _execute(self, number, command):
        self.tape.time += self.tape.step
        self.output.write(b'+%.6f [0 127.0.0.1:%d] "x"\r\n' % (self.tape.time / 1e9, number))
        context = Context(self.tape.time // 10**6, random.Random(0))
        call = Call(self.state, commands_of(REFERENCE), context)
        return encode(call.run(tuple(command.encode().split())))

    def run(self, rounds):
        for _ in range(rounds):
            self.execute_pipelines(
                {number: [self._command(), self._command()] for number in CONNECTIONS}
            )

    def _command(self):
        return self.rng.choice(COMMANDS).format(k=self.rng.randrange(KEYS), v=self.tape.time)

    def read_all(self):
        for k in range(KEYS):
            self.execute_pipelines({1: [read.format(k=k) for read in FINAL_READS]})

    def streaming_arguments(self, output=None):
        """Return the keyword arguments that make `Tape.recording` use the streaming check.

        Args:
            output: MONITOR output to use instead of this server's own.
        """
        files = {"n1": self.output if output is None else output}
        check = StreamingVerifier(RecordedCommands(), 0)
        return {"monitor": lambda: Monitor(files, 0), "check": check, "commands": 10**6}


@pytest.fixture
def server_for(tmp_path, monkeypatch):
    monkeypatch.setattr(streaming, "SORT_BATCH_SIZE", 8)
    return lambda seed: MonitoredServer(tmp_path / "traffic.bin", random.Random(seed))


def loss_and_linearizability_verdicts(tape, **options):
    claims = check_recording(tape, **options)
    return [claims[name].valid for name in ("kept-writes", "linearizable")]


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(4))
def test_the_monitor_order_verifies_every_operation(server_for, seed):
    server = server_for(seed)
    server.run(30)
    server.read_all()
    verified = server.tape.recording(**server.streaming_arguments()).seen.verified
    assert verified.commands == 30 * 6 + KEYS * len(FINAL_READS)
    assert sum(verified.omitted.values()) > verified.commands / 2
    assert loss_and_linearizability_verdicts(server.tape, **server.streaming_arguments()) == [
        True,
        True,
    ]


@pytest.mark.parametrize("seed", seeds(4))
def test_a_wrong_or_missing_monitor_order_causes_no_violation(server_for, seed):
    server = server_for(seed)
    server.run(10)
    server.read_all()
    swapped = server.output.getvalue().replace(b":1]", b":x]").replace(b":2]", b":1]")
    for output in (swapped.replace(b":x]", b":2]"), b""):
        assert False not in loss_and_linearizability_verdicts(
            server.tape, **server.streaming_arguments(io.BytesIO(output))
        )


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3, 40))
def test_a_lost_key_is_detected_with_and_without_streaming(server_for, seed):
    server = server_for(seed)
    server.run(10)
    server.state.drop(server.rng.choice(sorted(server.state.values)))
    server.read_all()
    assert False in loss_and_linearizability_verdicts(server.tape)
    assert False in loss_and_linearizability_verdicts(server.tape, **server.streaming_arguments())
    assert server.tape.recording(**server.streaming_arguments()).seen.verified.commands > 0


def test_a_write_whose_loss_would_be_invisible_is_not_verified(server_for):
    server = server_for(0)
    server.run(3)
    server.execute_pipelines(
        {1: ["XGROUP CREATE jobs g $ MKSTREAM", "XGROUP DELCONSUMER jobs g worker"]}
    )
    verified = server.tape.recording(**server.streaming_arguments()).verified_keys
    assert verified
    assert (0, b"jobs") not in verified


@pytest.mark.parametrize(
    "command", ["FLUSHALL", "KEYS *", "DBSIZE", "MOVE s0 1", "EVAL return 0", "JSON.SET s0 . 1"]
)
def test_a_command_that_may_involve_any_key_keeps_the_whole_history(server_for, command):
    server = server_for(0)
    server.run(3)
    server.tape.exchange(command, b"*0\r\n" if command == "KEYS *" else b":1\r\n")
    recording = server.tape.recording(**server.streaming_arguments())
    assert recording.seen.verified is None
    assert list(recording.operations) == list(server.tape.recording().operations)


def test_an_unanswered_write_keeps_all_operations_on_its_key(server_for):
    server = server_for(0)
    for _ in range(20):
        server.execute_pipelines({1: ["INCR a", "INCR b"]})
    server.tape.request("INCR a", 2)
    server.tape.close(2)
    operations = list(server.tape.recording(**server.streaming_arguments()).operations)
    keys = [op.value[0] for op in operations if op.type == "invoke"]
    assert keys.count("a") == 21
    assert keys.count("b") < 20


PROGRAM = """
import os, redis
r = redis.Redis.from_url(os.environ["REDIS_URL"])
for n in range(300):
    r.incr(f"plain:{n % 3}")
r.eval("redis.call('SET', 'at', redis.call('TIME')[2])", 0)
"""


@pytest.mark.real
@pytest.mark.parametrize("target", ["redis", soak("memorydb")])
def test_writes_to_a_real_server_are_verified_while_streaming(tmp_path, monkeypatch, target):
    """The application ends with a Lua script, whose commands MONITOR must show.

    Otherwise the one-pass (streaming) check cannot verify the writes.
    """
    monkeypatch.setattr(traffic, "MIN_STREAMED_COMMANDS", 100)
    spec = Spec(
        target=target,
        nodes=1,
        nemesis="none",
        application=shlex.join([sys.executable, "-c", PROGRAM]),
    )
    folder = plan_run(tmp_path, "observed")
    assert pipeline.run(spec, folder).valid is not False
    (seen,) = pipeline.load_checked_run(folder).recorded.events.of(TrafficSeen)
    assert (seen.what.verified.writes, seen.what.verified.keys) == (300, 3)


@pytest.mark.real
def test_existing_servers_are_never_sampled(tmp_path, monkeypatch, redis_server):
    """A name may move between them, and a sample could omit the writes to the old primary."""
    monkeypatch.setattr(traffic, "MIN_STREAMED_COMMANDS", 100)
    folder = plan_run(tmp_path, "existing")
    with closing(Servers(tmp_path, redis_server)) as servers:
        port = servers.ports.take()
        servers.start(port)
        servers.wait(lambda port: send_command(port, "PING"), port, "the server does not answer")
        program = shlex.join([sys.executable, "-c", PROGRAM])
        spec = Spec(environment="external", addresses=addresses([port]), application=program)
        pipeline.run(spec, folder)
    (seen,) = pipeline.load_checked_run(folder).recorded.events.of(TrafficSeen)
    assert seen.what.commands > 300
    assert seen.what.verified is None
