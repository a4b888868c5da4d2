"""Starts a private primary and replica with the program and the options of a run's nodes.

No fault reaches these servers, so their behaviour can be replayed. They may also crash or reload
their data without disturbing the run.
"""

import asyncio
import contextlib
import re
import shlex
from collections.abc import Container, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import Any, Final, NamedTuple

from harness.environments.local import LocalEnvironment
from harness.environments.ports import LOOPBACK, PortReservations
from harness.environments.processes import ProcessManager, tail, was_killed
from harness.environments.protocol import Exit, ProcessSpec
from harness.errors import EnvironmentFailed
from harness.history.record import SET_BY_HARNESS
from harness.history.server_logs.crash_reports import find_crashes
from harness.inputs.credentials import Credentials
from harness.inputs.secret_rule import is_secret_name
from harness.plugins.fuzzers.differential.connection import Interrupted, Pipeline
from harness.plugins.fuzzers.differential.node import Node
from harness.redis.database import RedisDatabase
from harness.running.context import RunContext

PRIMARY, REPLICA, PEER = "scratch-primary", "scratch-replica", "scratch-peer"
TWIN: Final = "scratch-twin"  # the run's binary, configured like the peer: without a replica or AOF
TIMEOUT_S: Final = 10.0
POLL_S: Final = 0.01
EXIT_WAIT_S: Final = 0.3
FATAL_SIGNAL: Final = r"got signal: ((Segm|Abort|Bus|Illegal|Float)[\w ]*\w)"  # as Kvrocks logs it
_REJECTED_DATA: Final = re.compile(r"Internal error in RDB.*|Bad file format.*")
_FAILED_ALLOCATION: Final = re.compile(r"Out Of Memory allocating \d+ bytes")
# No generated value needs a gigabyte, so only a smaller allocation fails because of the machine.
_OUT_OF_RESOURCES: Final = re.compile(
    r"No space left|quota exceeded|already in use|Too many open|Memory allocating \d{1,9} bytes"
)
# The arguments of a --command that affect no reply to a data command.
_PROCESS_SETTINGS: Final = ("bind", "daemonize", "enable-debug-command", "logfile", "pidfile")
# Applied with CONFIG SET, as far as the server knows them. They make trials fast, and rule out
# legitimate evictions, disconnections and refused writes.
SETTINGS: Final = {
    "save": "",
    "appendfsync": "no",
    "auto-aof-rewrite-percentage": "0",
    "aof-use-rdb-preamble": "yes",
    "maxmemory": "0",
    "min-replicas-to-write": "0",
    "repl-diskless-sync": "no",
    "repl-diskless-sync-delay": "0",
    "dual-channel-replication-enabled": "no",
    "repl-backlog-size": "16mb",
    "repl-timeout": "3600",
    "repl-ping-replica-period": "600",
    "client-output-buffer-limit": "replica 0 0 0 pubsub 0 0 0 normal 0 0 0",
    "sanitize-dump-payload": "yes",
    "crash-memcheck-enabled": "no",
    "loglevel": "warning",
}
# The primary notices the end of a rewrite only at its next tick.
SETTINGS_BY_ROLE: Final = {
    PRIMARY: {"hz": "200", "appendonly": "yes"},
    REPLICA: {"appendonly": "no"},
    PEER: {"appendonly": "no"},
    TWIN: {"appendonly": "no"},
}


class Crash(NamedTuple):
    """The stable cause of a server's failure, and the line of its log that reports the failure."""

    cause: str
    quote: str


def why_no_scratch_servers(run: RunContext) -> str | None:
    """Return why a run's server cannot be started a second time, or None if it can."""
    program = run.spec.program
    if not isinstance(run.env, LocalEnvironment):
        return "scratch servers need --env local"
    if program and ("{node}" in program or ("{dir}" not in program and "/" in _arguments(program))):
        return "scratch servers need a --command that names its files by {dir}, without {node}"
    return None


def _arguments(program: str) -> str:
    return program.strip().partition(" ")[2]


def _settings_in(program: str) -> dict[str, str]:
    """Return the `--name value` arguments of a --command, except for addresses, paths and logins.

    A configuration file is a setting that CONFIG SET refuses, and so is listed as `include`.
    """
    settings: dict[str, list[str]] = {}
    values: list[str] = []
    for argument in shlex.split(re.sub(r"(?<!\S)\[.*\](?!\S)", "", program))[1:]:
        if argument.startswith("--"):
            name, _, value = argument[2:].partition("=")
            values = settings[name] = [value] if value else []
        elif argument.endswith(".conf"):
            settings["include"] = [argument]
        else:
            values.append(argument)
    return {
        name: text
        for name, values in settings.items()
        if "{" not in (text := " ".join(values))
        if name not in _PROCESS_SETTINGS and not is_secret_name(name)
    }


class PeerNotStarted(Interrupted):
    """The second binary did not start, or did not become ready."""


class ScratchServers:
    """Local processes. Create this object before a fault can change the run's primary.

    Attributes:
        replica: None if the server does not accept REPLICAOF.
        second_binary: The binary that the run compares its own binary with, if any.
        refused_settings: The names of the user's settings that the second binary did not accept.
    """

    def __init__(self, run: RunContext, peer: Path | None = None) -> None:
        assert isinstance(run.env, LocalEnvironment)
        self._run, self._env = run, run.env
        self._exits: list[Exit] = []
        self._processes = ProcessManager(run.folder.path, self._exits, run.now)
        self._ports = PortReservations()
        self._specs: dict[str, ProcessSpec] = {}
        self._log_starts: dict[str, int] = {}
        self._harmless_logs: dict[str, str] = {}  # saves searching an unchanged log again
        target: Any = run.target
        self._original: str = target.topology().primaries[0]
        self._original_spec: ProcessSpec = target.spec(self._original)
        self._nodes = [self._clone(PRIMARY), self._clone(REPLICA)]
        self.primary = self._nodes[0]
        self.replica: Node | None = self._nodes[1]
        self.replica.log_tail = self._replica_log_tail
        self.second_binary = peer
        self.refused_settings: set[str] = set()
        self._pairs: dict[int, tuple[Node, Node]] = {}
        self._started_pairs: set[int] = set()
        # Whether the second binary accepts the command line of the first; None until it is tried.
        self._clones_peer: bool | None = None
        self._peer_options: Sequence[str] = ("--enable-debug-command", "local")

    async def pair(self, number: int) -> tuple[Node, Node]:
        """Return an instance of the run's binary and of the second binary, started on first use."""
        if number not in self._pairs:
            self._pairs[number] = self._clone(TWIN, f"-{number}"), self._peer(f"{PEER}-{number}")
        twin, peer = self._pairs[number]
        if number not in self._started_pairs:
            await self._start_empty(twin)
            try:
                await self._start_empty(peer, *self._peer_options)
            except Interrupted:
                if len(self._pairs) > 1 or self._processes.state(peer.name) != "dead":
                    raise
                self._peer_options = ()  # before Redis 7.0, DEBUG needs no option
                await self._start_empty(peer)
            if self._clones_peer is None and self._may_lack_settings():
                peer = await self._restart_as_clone(peer)
                self._pairs[number] = twin, peer
            if not number:
                for node in (twin, peer):  # a blocking command ends at the next tick
                    await node.admin.call("CONFIG", "SET", "hz", "500")
            self._started_pairs.add(number)
        return twin, peer

    def _may_lack_settings(self) -> bool:
        """Return whether CONFIG SET may not have made the second binary's settings equal."""
        return bool(self.refused_settings) or self._run.spec.program is not None

    async def _restart_as_clone(self, peer: Node) -> Node:
        """Restart the second binary with the command line of the first, if it accepts that."""
        peer.close()
        await self._processes.kill(peer.name)
        plain = self._specs[peer.name], self._peer_options
        self._clones_peer, self._peer_options = True, ()
        clone = self._peer(peer.name)
        try:
            await self._start_empty(clone)
        except Interrupted:
            clone.close()
            if self._processes.state(peer.name) != "dead":
                await self._processes.kill(peer.name)
            self._clones_peer, (self._specs[peer.name], self._peer_options) = False, plain
            await self._start_empty(peer, *self._peer_options)
            return peer
        self.refused_settings.clear()
        return clone

    def _peer(self, name: str) -> Node:
        """Return a second binary. At first it lacks the run's options, which it may not know."""
        if self._clones_peer:
            node = self._clone(PEER, name.removeprefix(PEER))
            argv = [str(self.second_binary), *self._specs[name].argv[1:]]
            self._specs[name] = replace(self._specs[name], argv=argv)
            return node
        port, folder = self._ports.take(), self._processes.data_dir(name)
        argv = [str(self.second_binary), "--bind", LOOPBACK, "--port", str(port), "--dir", folder]
        self._specs[name] = ProcessSpec(name=name, node=PEER, argv=argv)
        return Node(name, Pipeline((LOOPBACK, port), Credentials(), TIMEOUT_S))

    def _user_settings(self) -> dict[str, str]:
        """Return the settings from --option, --config or --command, except those of a login."""
        assert isinstance(self._run.target, RedisDatabase)
        return _settings_in(self._run.spec.program or "") | {
            each.name: each.value
            for each in self._run.target.configured_settings()
            if each.origin != SET_BY_HARNESS and not is_secret_name(each.name)
        }

    async def _replica_log_tail(self, lines: int) -> str:
        return self._processes.tail(REPLICA, lines)

    def _clone(self, role: str, suffix: str = "") -> Node:
        target: Any = self._run.target
        name, node, spec = role + suffix, self._original, self._original_spec
        folder, port = self._env.data_dir(node), self._ports.take()
        own_folder, old_port = self._processes.data_dir(name), self._env.control_address(node)[1]
        argv = [spec.argv[0]] + [
            own_folder.join(re.sub(rf"\b{old_port}\b", str(port), p) for p in each.split(folder))
            for each in spec.argv[1:]
        ]
        if "--cluster-enabled" in argv:
            argv += ["--cluster-enabled", "no"]
        named = [path for path in Path(folder).iterdir() if str(path) in spec.argv]
        files = {path.name: path.read_bytes() for path in named if path.is_file()} | {**spec.files}
        if PRIMARY in self._specs:  # a failover may since have rewritten the node's files
            files = {**self._specs[PRIMARY].files}
        self._specs[name] = replace(spec, name=name, node=role, argv=argv, files=files)
        credentials = target.options.credentials
        return Node(
            name, Pipeline((LOOPBACK, port), credentials, TIMEOUT_S, target.missing_commands)
        )

    async def restart(self) -> None:
        """Start empty servers in place of the current servers. Raises `Interrupted`."""
        await self.stop()
        self._log_starts.clear()
        for node in self._nodes:
            await self._start_empty(node)

    async def _start_empty(self, node: Node, *options: str) -> None:
        self._processes.wipe(node.name)
        await self._start(node, *options)

    async def restart_replica(self) -> None:
        """Restart the replica from its RDB file, unless its command line is the user's own."""
        if self.replica is None or self._run.spec.program is not None:
            return
        await self.replica.admin.call("SAVE")
        self.replica.close()
        await self._processes.kill(REPLICA)
        primary = map(str, self.primary.admin.address)
        await self._start(self.replica, "--appendonly", "no", "--replicaof", *primary)

    async def _start(self, node: Node, *options: str) -> None:
        name, spec = node.name, self._specs[node.name]
        self._exits[:] = [each for each in self._exits if each.process != name]
        log_start = len(self._log(name)) if name in self._processes else 0
        try:
            await self._processes.start(replace(spec, argv=[*spec.argv, *options]))
        except EnvironmentFailed as e:
            raise (PeerNotStarted if spec.node == PEER else Interrupted)(str(e)) from e
        self._log_starts[name] = log_start
        await self._await_ready(node)
        settings = SETTINGS | SETTINGS_BY_ROLE[spec.node]
        # Otherwise, their effects would count as differences of the binaries.
        if spec.node == PEER and not self._clones_peer:
            await self._apply_user_settings(node, overridden=settings)
        await node.admin.calls(*(("CONFIG", "SET", *each) for each in settings.items()))

    async def _apply_user_settings(self, node: Node, overridden: Container[str]) -> None:
        for name, value in self._user_settings().items():
            if name not in overridden:
                reply = await node.admin.call("CONFIG", "SET", name, value)
                if isinstance(reply, Exception):
                    self.refused_settings.add(name)

    async def replicate(self) -> None:
        """Connect the replica to the primary."""
        if self.replica is not None:
            reply = await self.replica.admin.call("REPLICAOF", *self.primary.admin.address)
            if isinstance(reply, Exception):
                self.replica = None

    async def _await_ready(self, node: Node) -> None:
        for _ in range(round(TIMEOUT_S / POLL_S)):
            with contextlib.suppress(Interrupted):
                if not isinstance(await node.admin.call("TYPE", "absent"), Exception):
                    return
            if self._processes.state(node.name) == "dead":
                break
            await asyncio.sleep(POLL_S)
        failure = PeerNotStarted if self._specs[node.name].node == PEER else Interrupted
        raise failure(f"{node.name} did not start: {self._processes.tail(node.name, 2)}")

    def has_exited(self) -> bool:
        return any(self._processes.state(name) == "dead" for name in self._log_starts)

    async def crash(self) -> Crash | None:
        """Return the crash that explains an interruption, if there is one."""
        for _ in range(round(EXIT_WAIT_S / POLL_S)):
            if not self.has_exited() and not self.logged_crash():
                await asyncio.sleep(POLL_S)
        await self._processes.logs()  # waits until exits are recorded
        return self.logged_crash()

    def logged_crash(self) -> Crash | None:
        """Return a crash that is evident now. Its stack trace may delay the exit for seconds."""
        features = self._run.target.features
        for name, start in self._log_starts.items():
            code = next((each.code for each in self._exits if each.process == name), None)
            if code is not None and was_killed(code):
                continue  # by the kernel, for lack of memory
            if code is None and name not in (PRIMARY, REPLICA, f"{TWIN}-0", f"{PEER}-0"):
                continue  # further instances only repeat commands, and reading all logs is slow
            log = self._log(name)[start:]
            if code is None and log == self._harmless_logs.get(name):
                continue
            crashes = find_crashes(
                name,
                log.split("\n"),
                code=code,
                exited=code is not None,
                restarted=True,
                damage=features.damage,
                patterns=features.crash_patterns,
            )
            if crashes:
                # The stack trace may be incomplete, so its frames would vary between replays.
                signal = re.search(FATAL_SIGNAL, log)
                cause = f"signal {signal[1]}" if signal else crashes[-1].cause
                origin = "in the second binary: " if name.startswith(PEER) else ""
                return Crash(origin + cause, origin + (crashes[-1].quote or cause))
            if code and not _OUT_OF_RESOURCES.search(log):
                # A server exits without a crash report if it rejects its own file.
                rejected = _REJECTED_DATA.search(log)
                cause = "data rejected" if rejected else f"exit code {code}"
                reason = rejected or _FAILED_ALLOCATION.search(log)
                return Crash(cause, (reason[0] if reason else tail(log, 2))[:300] or cause)
            self._harmless_logs[name] = log
        return None

    def _log(self, name: str) -> str:
        return self._processes.log(name) or ""

    async def stop(self) -> None:
        self._started_pairs.clear()
        for node in chain(self._nodes, *self._pairs.values()):
            node.close()
        await self._processes.stop_all()

    async def close(self) -> None:
        await self.stop()
        self._ports.close()
