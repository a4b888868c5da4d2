"""Performs abstract operations through a user's program (--driver), in any language.

Each worker has its own process and sends it one request at a time. One process for all workers
would need less memory, but it would have to be concurrent, and its crash would make every operation
in flight indeterminate.
"""

import asyncio
import contextlib
import itertools
import os
import shlex
import signal
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from harness.client import Client, ClientOptions, ConnectFailed
from harness.db import Database
from harness.environments import embedded
from harness.environments.protocol import Environment, ServesApplications
from harness.errors import EnvironmentFailed, UsageError
from harness.history.operations import DRIVER_FAILED, DRIVER_TIMED_OUT, Op
from harness.host import Address
from harness.inputs.description import EMBEDDED_DRIVER
from harness.running.execution.driver_protocol import DRIVER_EXITED, DriverPipes, DriverReply
from harness.running.execution.user_program import UserProgram
from harness.running.execution.worker import BACKOFF_S, Worker, WorkerOptions
from harness.workloads.base import Workload

FLAG: Final = "--driver"
LOG: Final = "logs/driver.log"
START_TIMEOUT_S: Final = 15.0  # from the start of the program to its first reply
# The program gets a shorter timeout than the worker, so that only a hang leaves no reply.
PROGRAM_TIMEOUT_SHARE: Final = 0.8
LATE_REPLY_S: Final = 1.0  # a program that has not replied this long after a timeout is restarted
RESTART_DELAY_S: Final = 0.2  # keeps a program that always crashes from starving the servers
MAX_ERROR_CHARS: Final = 300


class DriverFailed(Exception):
    """The program exited or violated the protocol."""


class DriverProcess:
    """One instance of the program, which is restarted after a failure.

    Attributes:
        client: The client whose connection the program currently has.
        has_replied: Whether the program has sent any reply during this run.
    """

    def __init__(self, command: str, folder: Path, env: Environment, password: str | None) -> None:
        """Prepare to run `command` for the run in `folder`. Raises `UsageError`."""

        async def guard(pid: int, guard: bool) -> None:
            if isinstance(env, ServesApplications):
                await env.guard_group(pid, guard=guard)

        variables = {**os.environ, **({"HARNESS_PASSWORD": password} if password else {})}
        self._log = folder / LOG
        command = shlex.join(embedded.COMMAND) if command == EMBEDDED_DRIVER else command
        self._program = UserProgram(command, self._log, variables, guard, FLAG, password)
        self._stack = contextlib.AsyncExitStack()
        self._running: tuple[asyncio.subprocess.Process, DriverPipes] | None = None
        self._reply: asyncio.Future[DriverReply] | None = None
        self._numbers = itertools.count(1)
        self.client: Client | None = None
        self.has_replied = False

    async def ensure_idle(self) -> bool:
        """Start or restart the program, unless it awaits a request. Return whether it is new.

        Raises `DriverFailed` if the program failed on a request that had already timed out.
        """
        if self._running is not None:
            if self._reply is not None:
                await asyncio.wait([self._reply], timeout=LATE_REPLY_S)
            if self._is_idle():
                return False
            is_unreported = self._reply is not None and self._reply.cancelled()
            why = self._running[1].error
            await self.stop()
            await asyncio.sleep(RESTART_DELAY_S)
            if is_unreported:
                raise DriverFailed(f"after a timeout, {why}")
        # Entered first, so that the output is read until the program has exited.
        listening = self._stack.enter_context(contextlib.ExitStack())
        process = await self._stack.enter_async_context(self._program.started(talks=True))
        pipes = DriverPipes(process, self._program.log)
        listening.callback(asyncio.create_task(_read_output(process, pipes)).cancel)
        self._running = process, pipes
        return True

    def _is_idle(self) -> bool:
        assert self._running is not None
        return self._running[1].error is None and (self._reply is None or self._reply.done())

    async def call(self, request: Mapping[str, Any]) -> DriverReply:
        """Send a request and return its reply. Raises `DriverFailed`."""
        assert self._running is not None
        (process, pipes), number = self._running, next(self._numbers)
        self._reply = pipes.send(number, {"id": number, **request})
        await asyncio.wait([self._reply])  # a timeout must leave the request pending
        if self._reply.cancelled():
            why = pipes.error or DRIVER_EXITED
            if why == DRIVER_EXITED:
                why += f" with code {await process.wait()}"
            self._reply = None
            raise DriverFailed(why)
        reply = self._reply.result()
        if reply.type not in ("ok", "fail", "info") and (reply.type or reply.error is None):
            raise DriverFailed('the driver program must reply with a "type" of ok, fail or info')
        if reply.type == "ok" and reply.error is not None:
            raise DriverFailed('the driver program replied with the type ok and an "error"')
        self.has_replied = True
        return reply

    async def request(self, address: Address, options: ClientOptions, f: str, value: Any) -> Any:
        """Send a request outside the workload; see `harness.db.AdminDriver`."""
        client = self.client
        try:
            if client is None or (client.address, client.options) != (address, options):
                await (client := DriverClient(address, options, self)).open()
            self.client = None  # unless the request succeeds, the next request reconnects
            reply = await self.call({"f": f, "value": value})
        except (ConnectFailed, DriverFailed) as e:
            raise EnvironmentFailed(f"{e}{self.quote_log()}") from e
        if reply.type != "ok":
            raise EnvironmentFailed(reply.error or f"the driver program replied {reply.type}")
        self.client = client
        return reply.value

    def quote_log(self) -> str:
        """Return the end of the program's log as a message suffix, or "" if it is empty."""
        lines = self._program.output_tail()
        return f"; {self._log} ends with: {' | '.join(lines)}" if lines else ""

    def describe_timeout(self, timeout_s: float) -> str:
        """Return the error for a request without a reply, and quote any other output."""
        other = self._running and self._running[1].other_output
        printed = f", and printed {other!r}, which is not a JSON object with an id" if other else ""
        return f"{DRIVER_TIMED_OUT} within {timeout_s:g} s{printed}"

    async def stop(self) -> None:
        """Stop the program. A program that has failed or hangs gets no time to exit."""
        if self._running is not None and not self._is_idle():
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._running[0].pid, signal.SIGKILL)
        self._running = self._reply = self.client = None
        await self._stack.aclose()


async def _read_output(process: asyncio.subprocess.Process, pipes: DriverPipes) -> None:
    """Deliver replies, and then discard the rest: asyncio reports an exit only at end of file."""
    await pipes.listen()
    while process.stdout is not None and await process.stdout.read(1 << 16):
        pass


class DriverClient(Client):
    """The program's connection to one node. Opening another connection replaces it."""

    def __init__(self, address: Address, options: ClientOptions, process: DriverProcess) -> None:
        super().__init__(address, options)
        self._process = process

    async def open(self) -> None:
        options, process = self.options, self._process
        process.client = None
        settings = {
            "host": self.address[0],
            "port": self.address[1],
            "node": options.node,
            "workload": options.workload,
            "parameters": dict(options.parameters),
            "prefix": options.prefix,
            "timeout_ms": round(options.timeout_s * PROGRAM_TIMEOUT_SHARE * 1000),
            "options": dict(options.options),
            "user": options.credentials.username,
        }
        timeout_s = options.timeout_s
        try:
            timeout_s += START_TIMEOUT_S if await process.ensure_idle() else 0
            async with asyncio.timeout(timeout_s):
                reply = await process.call({"f": "open", "value": settings})
        except TimeoutError as e:
            raise ConnectFailed(process.describe_timeout(timeout_s)) from e
        except DriverFailed as e:
            raise ConnectFailed(f"{DRIVER_FAILED}: {e}") from e
        if reply.type != "ok":
            raise ConnectFailed(_one_line(reply.error or "the driver program could not connect"))
        process.client = self

    async def invoke(self, op: Op, /) -> Op:
        reply = await self._process.call({"f": op.f, "value": op.value})
        if reply.error is not None:
            raise _ErrorReply(reply)
        # An omitted value must not default to the invocation's: that would turn a client's mistake
        # into a read of a missing key, and thus into a false report of data loss.
        return replace(op.completed(reply.type), value=reply.value)

    async def close(self) -> None:
        if self._process.client is self:
            self._process.client = None


class _ErrorReply(Exception):
    """The program reported an error, so its connection must be opened again."""

    def __init__(self, reply: DriverReply) -> None:
        super().__init__(reply.error)
        self.type = reply.type


class DriverWorker(Worker):
    """A worker whose client is a user's program."""

    def __init__(
        self,
        new_process: Callable[[], DriverProcess],
        database: Database,
        workload: Workload,
        options: WorkerOptions,
    ) -> None:
        super().__init__(database, workload, options)
        self._process = new_process()

    async def connect(self) -> None:
        """Start the program. Raises `UsageError` if it does not implement the protocol."""
        try:
            await self._get_open_client(self._database.env.nodes[0], readonly=False)
        except ConnectFailed as e:
            if not self._process.has_replied:
                await self._process.stop()
                raise UsageError(
                    f"{FLAG}: {e}. It must reply to the request `open` with one line of JSON, and "
                    f"flush its output{self._process.quote_log()}"
                ) from e
        await super().connect()

    async def close(self) -> None:
        await super().close()
        await self._process.stop()

    def _new_client(self, node: str, readonly: bool) -> Client:
        address = self._database.env.address(node, seen_from=self._options.host)
        return DriverClient(address, self._client_options(node, readonly), self._process)

    def _is_open(self, client: Client) -> bool:
        return self._process.client is client

    def _client_name(self) -> str:
        return "the driver program"

    def _validate_completion(self, op: Op, done: Op) -> Op:
        try:
            return super()._validate_completion(op, done)
        except TypeError as e:
            return op.completed("info", error=self._describe_failure(e))

    def _describe_failure(self, error: Exception) -> str:
        return f"{DRIVER_FAILED}: {error} (its output is in {LOG})"

    async def _complete_after_error(
        self, op: Op, node: str, client: Client, error: Exception
    ) -> Op:
        definite = False
        if isinstance(error, _ErrorReply):
            text = _one_line(str(error))
            not_executed = op.f in self._workload.reads or self._database.is_definite(str(error))
            definite = error.type == "fail" if error.type else not_executed
        elif isinstance(error, TimeoutError):
            text = self._process.describe_timeout(self._options.timeout_s)
        else:
            text = self._describe_failure(error)
        self._forget_route(op, node)
        await self._disconnect(node)
        await asyncio.sleep(BACKOFF_S)
        return op.completed("fail" if definite else "info", error=text, node=node)


def _one_line(error: str) -> str:
    return " ".join(error.split())[:MAX_ERROR_CHARS]
