"""Runs administrative programs in containers, see `CanExecute`."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness.environments.commands import Output, start_error, timeout_error
from harness.environments.docker.engine import CALL_TIMEOUT_S, in_thread
from harness.environments.process_tree import ProcessTree
from harness.environments.processes import kill_and_wait
from harness.environments.protocol import CommandResult, ProcessSpec
from harness.environments.shielded import shielded
from harness.errors import EnvironmentFailed

KILL_RETRY_S = 0.2


class RunningCommands:
    """The programs that run next to one container's server.

    If a container is paused while a program starts in it, Docker 20.10 stops replying to requests
    for that container, including the request to resume it. So faults stop the programs first.

    Attributes:
        lock: Held from checking that the container runs until `add`.
    """

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self._tasks: set[asyncio.Task[CommandResult]] = set()

    def add(self, program: Coroutine[Any, Any, CommandResult]) -> asyncio.Task[CommandResult]:
        task = asyncio.create_task(program)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def result_of(
        self, task: asyncio.Task[CommandResult], spec: ProcessSpec
    ) -> CommandResult:
        """Wait for a program. Raises `EnvironmentFailed`."""
        try:
            await asyncio.wait([task])
        finally:
            await _cancel(task)
        if task.cancelled():
            raise EnvironmentFailed(f"{spec.name} was paused or killed while {spec.argv[0]} ran")
        return task.result()

    @contextlib.asynccontextmanager
    async def excluded(self) -> AsyncIterator[None]:
        """Kill the programs, and delay new programs until the block ends."""
        async with self.lock:
            await asyncio.gather(*map(_cancel, self._tasks))
            yield


async def _cancel(task: asyncio.Task[Any]) -> None:
    if not task.cancelling():  # a second cancellation would interrupt the task's cleanup
        task.cancel()
    await asyncio.wait([task])


async def execute_in_running(
    container: Any, spec: ProcessSpec, variables: list[str], timeout_s: float
) -> CommandResult:
    """Run a program next to a container's server. Raises `EnvironmentFailed`."""
    api = container.client.api
    created = await in_thread(
        api.exec_create, container.id, [*map(str, spec.argv)], environment=variables
    )

    async def kill() -> None:
        # Docker cannot kill such a program, but the program runs on this machine as this user, and
        # leads a session. Its pid is 0 until it has started.
        if pid := (await in_thread(api.exec_inspect, created))["Pid"]:
            await kill_and_wait(ProcessTree(pid))

    output = await _collect(
        lambda: api.exec_start(created, stream=True, demux=True), kill, spec, timeout_s
    )
    state = await in_thread(api.exec_inspect, created)
    if not state["Pid"] or state["ExitCode"] is None:
        raise start_error(spec, output.result(0).stdout.strip() or "the container has stopped")
    return output.result(state["ExitCode"])


async def execute_as_container(
    container: Any, spec: ProcessSpec, timeout_s: float
) -> CommandResult:
    """Run a container that was created for `spec`, and remove it. Raises `EnvironmentFailed`."""

    def start() -> Any:
        stream = container.attach(stream=True, demux=True)
        try:
            container.start()
        except OSError as e:  # includes the SDK's `APIError`
            stream.close()
            raise start_error(spec, getattr(e, "explanation", e)) from e
        return stream

    async def kill() -> None:
        await in_thread(container.kill)

    try:
        output = await _collect(start, kill, spec, timeout_s)
        exit = await in_thread(container.wait, timeout=CALL_TIMEOUT_S)
        return output.result(exit["StatusCode"])
    finally:
        await in_thread(container.remove, force=True, v=True)


async def _collect(
    start: Callable[[], Any],
    kill: Callable[[], Awaitable[None]],
    spec: ProcessSpec,
    timeout_s: float,
) -> Output:
    """Read the output stream that `start` returns until its end, and kill whatever remains."""
    from docker.errors import DockerException

    output = Output()

    def read() -> None:
        try:
            with contextlib.closing(start()) as stream:
                for stdout, stderr in stream:
                    output.add(1 if stdout else 2, stdout or stderr)
        except (DockerException, OSError) as e:
            raise start_error(spec, e) from e

    async def stop() -> None:
        # The first attempt may come before the program has started.
        deadline = time.monotonic() + CALL_TIMEOUT_S
        while time.monotonic() < deadline:
            with contextlib.suppress(EnvironmentFailed):
                await kill()
            await asyncio.wait([reading], timeout=KILL_RETRY_S)
            if reading.done():
                reading.exception()  # asyncio logs an exception that was never retrieved
                return

    # Slow programs must not occupy the default executor, whose threads are needed to kill them.
    thread = ThreadPoolExecutor(max_workers=1)
    reading = asyncio.get_running_loop().run_in_executor(thread, read)
    thread.shutdown(wait=False)
    try:
        finished, _ = await asyncio.wait([reading], timeout=timeout_s)
    finally:
        await shielded(stop())
    if not finished:
        raise timeout_error(spec, timeout_s, output.result(0))
    reading.result()
    return output
