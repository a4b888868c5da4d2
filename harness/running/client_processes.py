"""Clients in several processes, and one history.

Each process has its share of the clients and of the rate, a generator of its own, and keys of its
own, so that nothing passes between processes for an operation. It writes its operations to a file,
with the time of the machine's monotonic clock; the files are merged by that time when the clients
have ended. The harness keeps the faults, and tells the processes who the primaries are.

One generator for all was rejected: its process would limit the rate, however many others there are.
The processes are forks, as a target that runs can't be sent.
"""

from __future__ import annotations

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
from harness.generators import Context, Generator, Step, TimeLimit, rate, seconds
from harness.history.files import HistoryWriter
from harness.history.operations import Op
from harness.host import run_real
from harness.running.assembly import workload_for
from harness.running.clients import Clients
from harness.running.context import RunContext
from harness.running.interpreter import Interpreter
from harness.streams import stream
from harness.topology import Shard, Topology

KEYS_APART: Final = 10**7  # the numbers of the keys of two processes
LOOK_S: Final = 0.005  # between two looks at the topology
END_S: Final = 5.0  # for a process that is told to end


class OtherKeys(msgspec.Struct, frozen=True):
    """The operations of a generator, on keys whose numbers are higher by `offset`."""

    inner: Generator
    offset: int

    def next(self, ctx: Context, /) -> Step:
        step = self.inner.next(ctx)
        if step is None:
            return None
        answer, inner = step
        if isinstance(answer, Op):
            answer.value = [answer.value[0] + self.offset, answer.value[1]]
        return answer, OtherKeys(inner, self.offset)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        own = structs.replace(op, value=[op.value[0] - self.offset, op.value[1]])
        inner = self.inner.update(ctx, own)
        return self if inner is self.inner else OtherKeys(inner, self.offset)


@dataclass(frozen=True)
class _Child:
    """`talk`: carries topologies to it, and back what it says in the end."""

    pid: int
    talk: socket.socket
    file: Path


class _Last(msgspec.Struct):
    """What a process says in the end. `other_keys`: see `Workload`."""

    other_keys: list[str] = []
    error: str = ""


@contextlib.asynccontextmanager
async def clients_apart(run: RunContext) -> AsyncIterator[None]:
    """Have processes of clients work until the time limit. What is recorded meanwhile gets into the
    history with their operations, also if the run is interrupted. Raises `EnvironmentFailed`."""
    count = run.spec.client_processes or 1
    children: list[_Child] = []
    run.recorder.hold()
    try:
        children.extend(_fork(run, number, count) for number in range(count))
        talking = asyncio.gather(*(_attend(run, child) for child in children))
        try:
            yield
            await talking
        finally:
            talking.cancel()
            await asyncio.gather(talking, return_exceptions=True)
    finally:
        await asyncio.to_thread(_end, children)
        merged = heapq.merge(*(_read(child.file) for child in children), key=lambda op: op.time)
        run.recorder.release(_noted(run, merged))
        for child in children:
            child.file.unlink(missing_ok=True)


async def _attend(run: RunContext, child: _Child) -> None:
    """Tell a process of each new topology until it ends."""
    reader, writer = await asyncio.open_connection(sock=child.talk.dup())
    said, told = asyncio.ensure_future(reader.read()), None
    try:
        while not said.done():
            run.primaries.update()
            now = run.target.topology()
            if now != told:
                writer.write(msgspec.json.encode(now.shards) + b"\n")
                told = now
            await asyncio.wait([said], timeout=LOOK_S)
        last = msgspec.json.decode(said.result(), type=_Last)
    except (OSError, msgspec.DecodeError):
        last = _Last(error="the process was killed")
    finally:
        said.cancel()
        writer.close()
    if last.error:
        raise EnvironmentFailed(f"a client process failed: {last.error}")
    run.keys.update(dict.fromkeys(last.other_keys))


def _end(children: list[_Child]) -> None:
    for child in children:
        with contextlib.suppress(OSError):
            child.talk.shutdown(socket.SHUT_WR)
    for child in children:
        child.talk.settimeout(END_S)
        with child.talk, contextlib.suppress(OSError):
            _drain(child.talk)
        os.kill(child.pid, signal.SIGKILL)  # its file is complete, unless it hangs
        os.waitpid(child.pid, 0)


def _drain(talk: socket.socket) -> None:
    """Wait until the other end has nothing more to say."""
    while talk.recv(1 << 16):
        continue


def _read(file: Path) -> Iterator[Op]:
    decode = msgspec.json.Decoder(Op).decode
    with contextlib.suppress(FileNotFoundError), file.open("rb") as lines:
        yield from (decode(line) for line in lines if line.endswith(b"\n"))


def _noted(run: RunContext, operations: Iterator[Op]) -> Iterator[Op]:
    """Yield operations, and note their keys and processes for the final reads."""
    used, reads, clients = run.workload.used, run.workload.reads, run.spec.concurrency
    for op in operations:
        if op.type == "invoke":
            if op.f not in reads:
                used.setdefault(op.value[0])
                run.keys_of(op)
            assert isinstance(op.process, int)
            if op.process >= run.next_process:
                run.next_process = (op.process // clients + 1) * clients
        yield op


# --- in a process of clients


def _fork(run: RunContext, number: int, count: int) -> _Child:
    file = run.folder.path / f"clients-{number + 1}.jsonl"
    ours, its = socket.socketpair()
    with warnings.catch_warnings():  # other threads only wait, for processes or sockets
        warnings.simplefilter("ignore", DeprecationWarning)
        pid = os.fork()
    if pid == 0:
        _be_child(run, number, count, its, file)
    its.close()
    return _Child(pid, ours, file)


def _be_child(
    run: RunContext, number: int, count: int, talk: socket.socket, file: Path
) -> NoReturn:
    last = _Last()
    try:
        signal.set_wakeup_fd(-1)
        for each in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # the harness ends it
            signal.signal(each, signal.SIG_IGN)
        gc.freeze()
        _let_go(but=talk.fileno())
        run_real(_work(run, number, count, talk.dup(), file, last))
    except BaseException:
        last.error = traceback.format_exc().strip().rpartition("\n")[2][:200]
    finally:
        with contextlib.suppress(OSError):
            talk.setblocking(True)
            talk.sendall(msgspec.json.encode(last))
            # To end while topologies come would reset the connection, as a killed process does.
            talk.shutdown(socket.SHUT_WR)
            _drain(talk)
        os._exit(0)


def _let_go(but: int) -> None:
    """Give up the harness' descriptors: its guard waits for the end of a pipe. Their numbers stay
    taken, as objects that own them are still there."""
    nothing = os.open(os.devnull, os.O_RDWR)
    for descriptor in map(int, os.listdir("/dev/fd")):
        if descriptor not in (but, nothing, 2):
            os.dup2(nothing, descriptor)


async def _work(
    run: RunContext, number: int, count: int, talk: socket.socket, file: Path, last: _Last
) -> None:
    spec, everyone = run.spec, run.spec.concurrency
    first, end = everyone * number // count, everyone * (number + 1) // count
    own = structs.replace(spec, concurrency=end - first, client_processes=None)
    reader, closing = await asyncio.open_connection(sock=talk, limit=1 << 24)
    told = [_topology(await reader.readline())]
    run.target.topology = lambda: told[0]  # type: ignore[method-assign]
    workload = workload_for(run.parts, own, run.folder.path)
    clients = Clients(replace(run.parts, workload=workload), workload.keys_of)
    writer = HistoryWriter(file)

    def record(op: Op) -> None:
        assert isinstance(op.process, int)
        turn, worker = divmod(op.process, own.concurrency)
        writer.append(structs.replace(op, process=turn * everyone + first + worker))

    async def listen() -> None:
        while line := await reader.readline():
            told[0] = _topology(line)

    operations = OtherKeys(workload.generator(), number * KEYS_APART)
    operations_in_time = TimeLimit(
        rate(spec.rate * own.concurrency / everyone, operations),
        seconds(spec.time_limit_s) - run.now(),
    )
    interpreter = Interpreter(
        operations_in_time, own.concurrency, lambda worker: clients.of(first + worker), run.nemesis,
        record=record, now=run.now, stream=lambda name: stream(spec.seed, f"{number}/{name}"),
    )  # fmt: skip
    tasks = [asyncio.create_task(interpreter.run()), asyncio.create_task(listen())]
    try:
        for done in (await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED))[0]:
            done.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        closing.close()
        writer.close()
    last.other_keys = list(workload.other_keys())


def _topology(line: bytes) -> Topology:
    return Topology(msgspec.json.decode(line, type=tuple[Shard, ...]))
