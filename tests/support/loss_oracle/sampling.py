"""Samples the role, the replication source and the keys of each simulated server.

Redis logs every start, promotion, demotion and synchronization. After each turn in which a server
has logged anything or migrated a key, a connection that bypasses the simulated network queries that
server. Faults cannot block this connection, but its queries take virtual time: a seed's run with
samples differs from its run without.
"""

import re
from collections.abc import Generator
from functools import partial
from os import stat
from unittest import mock

import hiredis
import msgspec

from harness import pipeline
from harness.environments import simulated_servers
from harness.history.operations import Op
from harness.history.record import Plan
from harness.judging.checked_run import CheckedRun
from harness.results import Run
from harness.simulation.lockstep.protocol import Kind, Message, encode, pack_address
from harness.simulation.lockstep.server import SimulatedServer
from harness.simulation.sandbox import outside_sandbox
from harness.spec import Spec

SAMPLES_FILE = "oracle.json"
READS_WHEN_DOWN = "cluster-allow-reads-when-down"
PROBE_PORT = 9  # the client's port, as the server sees it
READS = {
    "set": ("SMEMBERS",),
    "list-append": ("LRANGE", 0, -1),
    "register": ("GET",),
    "counter": ("GET",),
}
# Valkey logs these lines for each of thousands of slots.
SLOT_LOG = re.compile(rb"[Ss]lot (range \[)?\d|Mismatch in topology")
REPLICATION_LOG = re.compile(
    r"onnecting to (MASTER|PRIMARY) (?P<ip>[\d.]+):"
    r"|sync: Finished with success|Successful partial resynchronization"
)

Script = Generator[list[tuple], list]  # yields pipelines, and receives their replies


class Sample(msgspec.Struct):
    """The state of a server at some time between `asked` and `answered`.

    Attributes:
        started: When the server's process was started.
        source: The node that a replica replicates, if its link is up.
        keys: For a primary, the numbers in each of its keys.
    """

    node: str
    started: int
    asked: int
    answered: int
    is_primary: bool
    source: str | None
    keys: dict[str, list[int]] | None = None


class Samples(msgspec.Struct):
    """The observations of a run, in time order. Times are in ns on the environment's clock.

    Attributes:
        origin: The time at which the history begins.
        exits: The process and the time of each exit.
    """

    origin: int = 0
    states: list[Sample] = []
    exits: list[tuple[str, int]] = []

    @classmethod
    def read(cls, run: Run) -> Samples:
        return msgspec.json.decode((run.path / SAMPLES_FILE).read_bytes(), type=cls)


def run_with_samples(spec: Spec, run: Run, plan: Plan | None = None) -> CheckedRun:
    """Execute and check a simulated run, and store the samples in its folder."""
    sampler = _Sampler(READS[spec.workload])
    with mock.patch.object(simulated_servers, "SimulatedServer", partial(_SampledServer, sampler)):
        pipeline.execute(spec, run, plan=plan, listeners=[sampler.note_origin])
    assert sampler.samples.states, "the servers refused the sampler's commands"
    sampler.samples.exits = [(each.process, each.time) for each in sampler.env.exits]
    (run.path / SAMPLES_FILE).write_bytes(msgspec.json.encode(sampler.samples))
    return pipeline.judge(run)


class _Sampler:
    env: simulated_servers.SimulatedServers

    def __init__(self, read: tuple) -> None:
        self.samples, self.read = Samples(), read

    def note_origin(self, event: object) -> None:
        if isinstance(event, Op) and event.index == 0:
            self.samples.origin = self.env.now() - event.time


class _SampledServer(SimulatedServer):
    _has_migrated = False  # since the last sample

    def __init__(self, sampler: _Sampler, *arguments) -> None:
        super().__init__(*arguments)
        self._env = sampler.env = self._supervisor
        self._states, self._node = sampler.samples.states, self.process.name
        self._started = self._env.now()
        self._node_at = {self._env.control_address(each)[0]: each for each in self._env.nodes}
        self._log = self._env._log_path(self._node, self.process.machine.name)
        self._log_size = stat(self._log).st_size  # earlier processes wrote to the same file
        self._followed: str | None = None
        self._read = sampler.read

    def _exchange_messages(self) -> None:
        super()._exchange_messages()
        is_data_node = self._node in self._env.nodes  # and not a Sentinel
        if is_data_node and self._listeners and (self._read_log() or self._has_migrated):
            self._has_migrated = False
            _Probe(self, self._sample())

    def _post(self, message: bytes) -> None:
        self._has_migrated |= b"RESTORE-ASKING" in message or b"\nMIGRATE\r" in message
        super()._post(message)

    def _read_log(self) -> bool:
        """Return whether the log has news, and record each finished synchronization.

        A promotion may follow a synchronization in the same turn.
        """
        if stat(self._log).st_size == self._log_size:
            return False
        with outside_sandbox(), self._log.open("rb") as log:
            log.seek(self._log_size)
            text = log.read()
        self._log_size += len(text)
        for match in REPLICATION_LOG.finditer(text.decode(errors="replace")):
            if match["ip"]:
                self._followed = self._node_at[match["ip"]]
            else:
                now = self._env.now()
                sample = Sample(self._node, self._started, now, now, False, self._followed)
                self._states.append(sample)
        return not all(map(SLOT_LOG.search, text.splitlines()))

    def _write(self, call: Message) -> None:
        if isinstance(connection := self._connections[call.socket], _Probe):
            connection.receive(call.payload)
        else:
            super()._write(call)

    def _sample(self) -> Script:
        env, asked = self._env, self._env.now()
        (info,) = yield [("INFO", "replication", "persistence")]
        if not isinstance(info, bytes) or b"\nloading:1" in info:
            return  # the server is loading, and will log when it has finished
        fields = dict(re.findall(r"(\w+):(.*)\r", info.decode()))
        is_linked = fields.get("master_link_status") == "up"
        source = self._node_at[fields["master_host"]] if is_linked else None
        is_primary = fields["role"] == "master"
        sample = Sample(self._node, self._started, asked, env.now(), is_primary, source)
        self._states.append(sample)
        if is_primary:
            # Redis 8.8 loops forever in KEYS on a replica that sees a cycle of replicas.
            keys, setting = yield [("KEYS", "*"), ("CONFIG", "GET", READS_WHEN_DOWN)]
            if not isinstance(keys, list):
                return
            name, *arguments = self._read
            # The server executes a pipeline in one turn, so no client sees the changed setting.
            reads = [each for key in keys for each in (("ASKING",), (name, key, *arguments))]
            allow, restore = ("CONFIG", "SET", READS_WHEN_DOWN, "yes"), ("CONFIG", "SET", *setting)
            replies = yield [allow, *reads, restore]
            values = map(_numbers, replies[2:-1:2])
            sample.keys = dict(zip(map(bytes.decode, keys), values, strict=True))


def _numbers(reply: object) -> list[int]:
    """Return the numbers in a string or a collection, without their padding."""
    texts = (e for e in (reply if isinstance(reply, list) else [reply]) if isinstance(e, bytes))
    return sorted(int(match[0]) for each in texts if (match := re.match(rb"\d+", each)))


class _Probe:
    """A client connection that exists only for the server, and follows a script."""

    def __init__(self, server: _SampledServer, script: Script) -> None:
        self._post, self._script, self._reader = server._post, script, hiredis.Reader()
        server._accepted_count += 1
        self._number = -server._accepted_count
        server._connections[self._number] = self
        ip, port = server._env.control_address(server._node)
        ends = pack_address((ip, port)), pack_address((ip, PROBE_PORT))
        self._post(encode(Kind.ACCEPTED, self._number, *ends))
        self._send(next(script))

    def _send(self, commands: list[tuple]) -> None:
        self._expected, self._replies = len(commands), []
        data = b"".join(map(hiredis.pack_command, commands))
        self._post(encode(Kind.DATA, self._number, len(data)) + data)

    def receive(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            self._replies.append(reply)
        if len(self._replies) < self._expected:
            return
        try:
            self._send(self._script.send(self._replies))
        except StopIteration:
            self._post(encode(Kind.END_OF_STREAM, self._number))

    def _ignore(self, *arguments, **options) -> None:
        """Ignore a socket call that only concerns the network."""

    consume = note_unread_data = set_option = close = _ignore
