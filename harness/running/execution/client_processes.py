"""Runs the clients in several processes (--client-processes), and merges their histories.

Each process has a share of the clients and of the rate, its own generator and its own keys, so an
operation needs no communication between processes. Each writes its operations to a file, with
timestamps from the machine's monotonic clock, and the files are merged by time at the end. The main
process injects the faults and sends the topology and the progress of the healing to the others.

A single shared generator would limit the rate, however many processes there are. The processes are
forked because a running target cannot be serialized.
"""

import asyncio
import contextlib
import gc
import heapq
import os
import signal
import socket
import traceback
import warnings
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, NoReturn

import msgspec
from msgspec import structs

from harness.errors import EnvironmentFailed
from harness.generators import Context, Generator, Step, rate, seconds
from harness.history.files import HistoryWriter
from harness.history.operations import Op
from harness.history.values.keyed_values import key_of, payload_of
from harness.host import run_real
from harness.inputs.refused_logins import Refusal
from harness.random_streams import stream
from harness.running.building.assembly import workload_for
from harness.running.context import RunContext
from harness.running.execution.client_bugs import ClientBug, ClientBugs
from harness.running.execution.clients import WorkerFactory
from harness.running.execution.compatibility import compatibility_of
from harness.running.execution.interpreter import Interpreter
from harness.running.execution.until_recovered import OpenOutages, UntilRecovered
from harness.running.healing import ConcurrentHealing, HealingState, PlannedDuration
from harness.topology import Shard, Topology

# Process n adds n times this offset to its key numbers, so that processes do not share keys.
KEY_OFFSET: Final = 10**7
TOPOLOGY_POLL_S: Final = 0.005
DRAIN_S: Final = 0.25  # clients that still run this long after the time limit wait for the healing
STOP_TIMEOUT_S: Final = 5.0  # the time that a process gets to stop before it is killed
MAX_REPORT_BYTES: Final = 1 << 30


class OffsetKeys(msgspec.Struct, frozen=True):
    """Wraps a generator, and adds `offset` to the key number of each operation."""

    inner: Generator
    offset: int

    def next(self, ctx: Context, /) -> Step:
        step = self.inner.next(ctx)
        if step is None:
            return None
        result, inner = step
        if isinstance(result, Op):
            result.value = [key_of(result) + self.offset, payload_of(result)]
        return result, OffsetKeys(inner, self.offset)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        own = structs.replace(op, value=[key_of(op) - self.offset, payload_of(op)])
        inner = self.inner.update(ctx, own)
        return self if inner is self.inner else OffsetKeys(inner, self.offset)


@dataclass(frozen=True)
class _ClientProcess:
    """The main process's handle on a client process.

    Attributes:
        channel: The socket that carries updates to the process, and its final report back.
        file: The file to which the process writes its operations.
    """

    pid: int
    channel: socket.socket
    file: Path


class _Renewal(msgspec.Struct, frozen=True):
    """The reply to a client process's `number`-th request for a new password.

    A request is a line with the stale password. Only the main process runs --password-command.
    """

    number: int = 0
    password: str = ""
    error: str = ""


class _Update(msgspec.Struct, frozen=True):
    """The message that the main process sends to a client process after each change."""

    shards: tuple[Shard, ...]
    healing: HealingState
    renewal: _Renewal


class _FinalReport(msgspec.Struct):
    """The message that a client process sends to the main process before it exits.

    Attributes:
        other_keys: The auxiliary keys that the process wrote, to be deleted after the run.
        error: Why the process failed; empty on success.
    """

    other_keys: list[str] = []
    refused_logins: list[Refusal] = []
    bugs: list[ClientBug] = []
    error: str = ""


@contextlib.asynccontextmanager
async def run_client_processes(run: RunContext) -> AsyncIterator[None]:
    """Run the client processes; see `UntilRecovered`. Raises `EnvironmentFailed`.

    Operations that the main process records during the block are merged with the operations of the
    client processes into the history, even if the run is interrupted.
    """
    healing = ConcurrentHealing(run, PlannedDuration(seconds(run.spec.time_limit_s)))
    count = run.spec.client_processes or 1
    children: list[_ClientProcess] = []
    run.recorder.hold()
    try:
        children.extend(_fork_client_process(run, number, count) for number in range(count))
        supervisors = asyncio.gather(*(_supervise(run, child, healing) for child in children))
        try:
            # The healing ends before the merge, which would stall its measurement of recovery.
            async with healing.running():
                yield
                healing.end_plan(run.faults_left)
                left_s = run.spec.time_limit_s + DRAIN_S - run.now() / 1e9
                await asyncio.wait([supervisors], timeout=max(0, left_s))
                if not supervisors.done():
                    healing.start()
                await supervisors
        finally:
            supervisors.cancel()
            await asyncio.gather(supervisors, return_exceptions=True)
    finally:
        await asyncio.to_thread(_stop_children, children)
        merged = heapq.merge(
            *(_read_operations(child.file) for child in children), key=lambda op: op.time
        )
        run.recorder.release(_track_keys(run, merged))
        for child in children:
            child.file.unlink(missing_ok=True)


async def _supervise(run: RunContext, child: _ClientProcess, healing: ConcurrentHealing) -> None:
    """Send each update to a client process, until its final report arrives."""
    reader, writer = await asyncio.open_connection(sock=child.channel.dup(), limit=MAX_REPORT_BYTES)
    command, renewal = run.credentials.command, _Renewal()

    async def receive_report() -> bytes:
        nonlocal renewal
        while (line := await reader.readline()).endswith(b"\n") and command:
            await command.renew(line[:-1].decode())
            renewal = _Renewal(renewal.number + 1, command.current(), command.error)
        return line

    received, sent = asyncio.ensure_future(receive_report()), None
    try:
        while not received.done():
            run.primaries.update()
            update = _Update(tuple(run.target.topology().shards), healing.state(), renewal)
            if update != sent:
                writer.write(msgspec.json.encode(update) + b"\n")
                sent = update
            await asyncio.wait([received], timeout=TOPOLOGY_POLL_S)
        report = msgspec.json.decode(received.result(), type=_FinalReport)
    except OSError, msgspec.DecodeError:
        report = _FinalReport(error="the process was killed")
    finally:
        received.cancel()
        writer.close()
    if report.error:
        raise EnvironmentFailed(f"a client process failed: {report.error}")
    run.keys.update(dict.fromkeys(report.other_keys))
    for bug in report.bugs:
        run.client_bugs.add(bug)
    if run.credentials.refusals:
        run.credentials.refusals.intervals.extend(report.refused_logins)


def _stop_children(children: list[_ClientProcess]) -> None:
    """Ask each client process to stop by closing its channel, then kill and reap it."""
    for child in children:
        with contextlib.suppress(OSError):
            child.channel.shutdown(socket.SHUT_WR)
    for child in children:
        child.channel.settimeout(STOP_TIMEOUT_S)
        with child.channel, contextlib.suppress(OSError):
            _drain(child.channel)
        # unless the process hangs, it has finished writing its file by now
        os.kill(child.pid, signal.SIGKILL)
        os.waitpid(child.pid, 0)


def _drain(channel: socket.socket) -> None:
    """Discard input until the other end shuts down."""
    while channel.recv(1 << 16):
        continue


def _read_operations(file: Path) -> Iterator[Op]:
    """Yield the operations in a process's file, ignoring an incomplete last line."""
    decode = msgspec.json.Decoder(Op).decode
    with contextlib.suppress(FileNotFoundError), file.open("rb") as lines:
        yield from (decode(line) for line in lines if line.endswith(b"\n"))


def _track_keys(run: RunContext, operations: Iterator[Op]) -> Iterator[Op]:
    """Yield the operations, and remember their keys and process numbers for the final reads."""
    used, reads, clients = run.workload.used, run.workload.reads, run.spec.concurrency
    for op in operations:
        if op.type == "invoke":
            if op.f not in reads:
                used.setdefault(key_of(op))
                run.keys_of(op)
            assert isinstance(op.process, int)
            if op.process >= run.next_process:
                run.next_process = (op.process // clients + 1) * clients
        yield op


# --- in a client process


def _fork_client_process(run: RunContext, number: int, count: int) -> _ClientProcess:
    file = run.folder.path / f"clients-{number + 1}.jsonl"
    parent_end, child_end = socket.socketpair()
    # Python warns about forking while other threads exist. Those threads only wait for processes or
    # sockets.
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        pid = os.fork()
    if pid == 0:
        _child_main(run, number, count, child_end, file)
    child_end.close()
    return _ClientProcess(pid, parent_end, file)


def _child_main(
    run: RunContext, number: int, count: int, channel: socket.socket, file: Path
) -> NoReturn:
    report = _FinalReport()
    try:
        signal.set_wakeup_fd(-1)
        # Ignore signals to the process group: the main process stops its children itself.
        for each in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(each, signal.SIG_IGN)
        gc.freeze()
        _release_descriptors(keep=channel.fileno())
        run_real(_run_clients(run, number, count, channel.dup(), file, report))
    except BaseException:
        report.error = traceback.format_exc().strip().rpartition("\n")[2][:200]
    finally:
        with contextlib.suppress(Exception):  # a forked process must never return to its caller
            channel.setblocking(True)
            channel.sendall(msgspec.json.encode(report))
            # Wait until the main process stops sending updates. Exiting earlier would reset the
            # connection, and the main process would conclude that this process was killed.
            channel.shutdown(socket.SHUT_WR)
            _drain(channel)
        os._exit(0)


def _release_descriptors(keep: int) -> None:
    """Release the inherited file descriptors, except stderr and `keep`.

    The cleanup process waits for its pipe to close, so a client process must not hold that pipe
    open. The descriptors are redirected to /dev/null instead of closed, because Python objects
    still refer to their numbers.
    """
    devnull = os.open(os.devnull, os.O_RDWR)
    for descriptor in map(int, os.listdir("/dev/fd")):
        if descriptor not in (keep, devnull, 2):
            os.dup2(devnull, descriptor)


async def _run_clients(
    run: RunContext,
    number: int,
    count: int,
    channel: socket.socket,
    file: Path,
    report: _FinalReport,
) -> None:
    """Run this process's share of the clients, until they finish or until `channel` closes."""
    spec, total_clients = run.spec, run.spec.concurrency
    first, end = total_clients * number // count, total_clients * (number + 1) // count
    local_spec = structs.replace(spec, concurrency=end - first, client_processes=None)
    reader, channel_writer = await asyncio.open_connection(sock=channel, limit=1 << 24)
    topology, healing, renewal = _decode_update(await reader.readline())
    if command := run.credentials.command:
        command.delegate(lambda: channel_writer.write(f"{command.passwords[-1]}\n".encode()))
    run.target.topology = lambda: topology  # type: ignore[method-assign]
    workload = workload_for(run.parts, local_spec, run.folder.path)
    if (servers := compatibility_of(run)) is not None:
        servers.adapt(workload)
    bugs = ClientBugs()
    clients = WorkerFactory(replace(run.parts, workload=workload), workload.keys_of, bugs)
    writer = HistoryWriter(file)

    def record(op: Op) -> None:
        assert isinstance(op.process, int)
        # Map the local process number to one that is unique across all client processes.
        generation, worker = divmod(op.process, local_spec.concurrency)
        writer.append(structs.replace(op, process=generation * total_clients + first + worker))

    async def listen() -> None:
        nonlocal topology, healing, renewal
        while line := await reader.readline():
            topology, healing, latest = _decode_update(line)
            if command and latest != renewal:
                renewal = latest
                command.complete(renewal.password, renewal.error)

    operations = OffsetKeys(workload.generator(), number * KEY_OFFSET)
    operations_in_time = UntilRecovered(
        rate(spec.rate * local_spec.concurrency / total_clients, operations),
        OpenOutages(workload, lambda: topology),
        PlannedDuration(seconds(spec.time_limit_s)),
        lambda: healing,
    )
    interpreter = Interpreter(
        operations_in_time,
        local_spec.concurrency,
        lambda worker: clients.of(first + worker),
        run.nemesis,
        record=record,
        now=run.now,
        stream=lambda name: stream(spec.seed, f"{number}/{name}"),
    )
    tasks = [asyncio.create_task(interpreter.run()), asyncio.create_task(listen())]
    try:
        for done in (await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED))[0]:
            done.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        channel_writer.close()
        writer.close()
    report.other_keys = list(workload.other_keys())
    report.bugs = list(bugs.found.values())
    if run.credentials.refusals:
        report.refused_logins = run.credentials.refusals.intervals


def _decode_update(line: bytes) -> tuple[Topology, HealingState, _Renewal]:
    update = msgspec.json.decode(line, type=_Update)
    return Topology(update.shards), update.healing, update.renewal
