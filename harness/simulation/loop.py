"""An asyncio event loop on virtual time: the same seed gives the same order of events everywhere.

Time is an integer number of nanoseconds. Everything that starts outside a process (a message
arrives, a timer fires, a disk operation completes) is an event on one heap. Events are processed
one at a time, each with all the callbacks that it makes ready: so the order does not depend on
how many loop steps a version of asyncio needs for the same operation. Simultaneous events of
different processes and disks are ordered pseudo-randomly by the seed. `Events` implements this in
C++ (harness/native/simulation/events.hpp); this module adds the rest of asyncio's loop interface.

A call that would reach the real machine raises `SimulationEscape`, which names the call.

Modelled on FoundationDB's Flow, turmoil, madsim, and the Python packages simloop and simloom.
"""

import asyncio
import contextlib
import gc
import os
import socket
import sys
import threading
import traceback
import zlib
from asyncio import Handle
from collections.abc import Callable
from contextvars import Context
from functools import partial
from typing import Any, ClassVar, Final, NoReturn, Protocol

from harness.errors import EnvironmentFailed
from harness.native._core import START_NS, Clock, Events, create_future
from harness.simulation.process import PROCESS, Process

GC_GROWTH_FACTOR: Final = 2  # collect garbage before a run if memory has grown by this factor
FULL_GC_EVERY: Final = 16  # only every nth collection is a full one, because those are slow
_ASYNCIO = os.path.dirname(asyncio.__file__)
MAX_CLOSE_ATTEMPTS: Final = 100  # for one coroutine, which may ignore GeneratorExit forever


class SimulationEscape(RuntimeError):
    """Simulated code tried to use the real machine; the message names the call."""


class Deadlock(EnvironmentFailed):
    """No event is pending, and the run has not ended."""


class Livelock(EnvironmentFailed):
    """Virtual time does not advance, or advances without any event that reaches the harness."""


class Connector(Protocol):
    """The network interface that the loop uses."""

    async def connect(
        self, factory: Callable[[], asyncio.BaseProtocol], host: str, port: int
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]: ...

    def listen(
        self, factory: Callable[[], asyncio.BaseProtocol], port: int
    ) -> asyncio.AbstractServer: ...

    def resolve(self, host: str) -> str: ...


class SimulatedTask(asyncio.Task[Any]):
    """A task whose hash depends on its coroutine's name and its time of creation.

    asyncio keeps tasks in sets (TaskGroup, wait, as_completed) and iterates over them, by default
    in the order of their addresses. A serial number would not be reproducible: versions of Python
    create different numbers of tasks and futures for the same operation. Tasks created in the same
    instant by the same function have equal hashes, and keep their order of insertion.
    """

    def __init__(
        self,
        coro: Any,
        *,
        loop: SimulatedLoop,
        number: int,
        context: Context | None = None,
        **kwargs: Any,
    ) -> None:
        self.number = number
        self.process = PROCESS.get() if context is None else context.get(PROCESS)
        self._hash = loop.events.now ^ zlib.crc32(getattr(coro, "__qualname__", "").encode())
        super().__init__(coro, loop=loop, context=context, **kwargs)

    def __hash__(self) -> int:
        return self._hash


class SimulatedFuture(asyncio.Future[Any]):
    """A future whose hash is its time of creation."""

    __slots__ = ("_hash",)
    _hash: int

    def __hash__(self) -> int:
        return self._hash


# The futures of these functions never enter a set, so their hash cannot affect a run. They are
# plain futures, which asyncio's tasks await much faster than instances of a subclass.
_PRIVATE_FUTURE_OWNERS: Final = tuple(
    function.__code__
    for function in (
        asyncio.sleep,
        asyncio.StreamReader._wait_for_data,  # type: ignore[attr-defined]
        asyncio.Event.wait,
        asyncio.Queue.get,
    )
)


class SimulatedLoop(asyncio.BaseEventLoop):
    """The event loop of one simulation, on virtual time; see the module for event order."""

    # allocated memory blocks after the last garbage collection before a run
    _blocks_after_gc: ClassVar[int] = 0

    def __init__(self, seed: str, clock: Clock) -> None:
        """Create a loop whose virtual time has not advanced yet.

        Args:
            clock: The clock of the harness itself, as opposed to those of the simulated machines.
        """
        super().__init__()
        self.clock = clock
        self.events = events = Events(self, PROCESS, clock)
        # These run on every task step. Binding the C++ methods directly avoids a Python frame.
        self.time = events.time  # type: ignore[method-assign]
        self.call_soon = events.call_soon  # type: ignore[method-assign, assignment]
        self.call_later = events.call_later  # type: ignore[method-assign, assignment]
        self.call_at = events.call_at  # type: ignore[method-assign, assignment]
        self.create_private_future: Callable[[], asyncio.Future[Any]] = partial(
            asyncio.Future, loop=self
        )
        self.create_future = partial(  # type: ignore[method-assign]
            create_future, _PRIVATE_FUTURE_OWNERS, self.create_private_future, self._hashed_future
        )
        # `bool()` returns False. Debug mode must stay off, because it reads the clock.
        self.get_debug = bool  # type: ignore[method-assign]  # False, as debugging reads the clock
        self.network: Connector | None = None
        self.on_error: Callable[[Process, str], None] = lambda process, text: None
        self.on_system_exit: Callable[[Process, SystemExit], None] = lambda process, error: None
        self.on_second: Callable[[], None] = lambda: None
        self._salt = zlib.crc32(seed.encode())
        self._task_count = self._gc_count = 0
        self._generators: dict[int, Process | None] = {}
        self._owner = threading.get_ident()
        self._torn_down = False

    def __del__(self) -> None:
        """Suppress asyncio's warning of an unclosed loop: it owns nothing of the real machine."""

    @property
    def now_ns(self) -> int:
        """The virtual time in nanoseconds, without the clock error of any machine."""
        return self.events.now

    # --- called by name from `Events` in C++

    def _order_of(self, lane: str) -> int:
        """Return the seeded tie-breaker that orders simultaneous events of different lanes.

        A lane is a source of events, such as a process or a disk.
        """
        return (zlib.crc32(lane.encode(), self._salt) << 20) | 1

    def _collect(self) -> None:
        """Collect the garbage of the last simulated second, and periodically all generations."""
        self.on_second()
        self._gc_count += 1
        gc.collect(0 if self._gc_count % FULL_GC_EVERY else 2)

    def _starve(self) -> NoReturn:
        """Raise `Deadlock`. Called when all tasks wait and no event is pending."""
        raise Deadlock(
            "the simulation is deadlocked: all tasks are waiting and no event is "
            f"pending{self.tasks_by_process()}"
        )

    def _fall_silent(self) -> NoReturn:
        """Raise `Livelock`. Called when the harness gets no event for a simulated hour."""
        raise Livelock(
            "the simulation is stuck: the harness received no event for one hour of simulated "
            f"time{self.tasks_by_process()}"
        )

    def _stand_still(self) -> NoReturn:
        """Raise `Livelock`. Called when callbacks keep running but virtual time stands still."""
        raise Livelock(
            "the simulation is in a livelock: a million steps ran at "
            f"{(self.now_ns - START_NS) / 1e9:.9f} s without simulated time "
            f"advancing{self.tasks_by_process()}"
        )

    def _raised(self, process: Process | None, error: BaseException, call: Any) -> None:
        """Handle an exception from a callback.

        asyncio re-raises SystemExit. Here it terminates only the simulated process that raised it.
        """
        if process is not None and isinstance(error, SystemExit):
            self.on_system_exit(process, error)
        elif isinstance(error, SystemExit | KeyboardInterrupt):
            raise error
        else:
            message = f"Exception in callback {getattr(call, '__qualname__', type(call).__name__)}"
            self.call_exception_handler(
                {"message": message, "exception": error, "process": process}
            )

    # --- running

    def _run_once(self) -> None:
        """Process events until `stop` is called; called by `run_forever`."""
        self.events.run()

    def stop(self) -> None:
        super().stop()
        self.events.stop()

    def run_forever(self) -> None:
        """Run the loop, collecting garbage only at fixed virtual times so that runs reproduce."""
        enabled = gc.isenabled()
        if sys.getallocatedblocks() > GC_GROWTH_FACTOR * SimulatedLoop._blocks_after_gc:
            gc.collect()  # scans the whole heap, which is too slow to do before every run
            SimulatedLoop._blocks_after_gc = sys.getallocatedblocks()
        gc.freeze()
        gc.disable()
        try:
            super().run_forever()
        finally:
            gc.unfreeze()
            if enabled:
                gc.enable()

    def tear_down(self) -> None:
        """Close all coroutines after the run; from here on the loop ignores calls and timers."""
        self._torn_down = True
        left = sorted(asyncio.all_tasks(self), key=_task_number)
        for task in left:
            task._log_destroy_pending = False  # type: ignore[attr-defined]
            # Unregister the task now. Otherwise `all_tasks` would inspect it at each kill in every
            # later run, until it is garbage-collected.
            asyncio._unregister_task(task)
            coroutine = task.get_coro()
            process = getattr(task, "process", None)
            context = Context() if process is None else process.context
            # A `finally` block that awaits suspends the coroutine again. The garbage collector
            # would run the remaining blocks at any later time, and print their errors.
            assert coroutine is not None  # only a task that has finished eagerly has none
            for _ in range(MAX_CLOSE_ATTEMPTS):
                # the task's `finally` blocks may fail after the simulation has ended
                with contextlib.suppress(BaseException):
                    context.run(coroutine.close)
                    break
        self.events.end()

    # --- the interface that asyncio uses

    def call_soon_threadsafe(  # type: ignore[override]
        self, callback: Any, *args: Any, context: Context | None = None
    ) -> Handle:
        self._write_to_self()
        return self.call_soon(callback, *args, context=context)

    def _write_to_self(self) -> None:
        if threading.get_ident() != self._owner:
            raise SimulationEscape("call_soon_threadsafe from another thread")

    def _process_events(self, event_list: object) -> None:
        return None

    def _asyncgen_firstiter_hook(self, agen: Any) -> None:
        self._generators[id(agen)] = PROCESS.get()
        super()._asyncgen_firstiter_hook(agen)  # type: ignore[misc]

    def _asyncgen_finalizer_hook(self, agen: Any) -> None:
        """Close an unreferenced asynchronous generator in the process that iterated over it."""
        process = self._generators.pop(id(agen), None)
        if self._torn_down:
            return
        if process is None:
            super()._asyncgen_finalizer_hook(agen)  # type: ignore[misc]
        elif process.state == "dead":
            process.holds.append(agen)
        else:
            self.create_task(agen.aclose(), context=process.context)

    def _hashed_future(self) -> SimulatedFuture:
        future = SimulatedFuture(loop=self)
        future._hash = self.events.now
        return future

    def create_task(
        self, coro: Any, *, name: Any = None, context: Context | None = None, **kwargs: Any
    ) -> SimulatedTask:
        """Create a task. Default names are numbered per loop, since asyncio's counter is global."""
        self._task_count += 1
        return SimulatedTask(
            coro,
            loop=self,
            number=self._task_count,
            name=name or f"task-{self._task_count}",
            context=context,
            **kwargs,
        )

    async def create_connection(
        self, protocol_factory: Any, host: Any = None, port: Any = None, **kwargs: Any
    ) -> tuple[Any, Any]:
        _reject_tls_and_sockets("create_connection", kwargs)
        assert self.network is not None
        return await self.network.connect(protocol_factory, host, port)

    async def create_server(  # type: ignore[override]
        self, protocol_factory: Any, host: Any = None, port: Any = None, **kwargs: Any
    ) -> asyncio.AbstractServer:
        _reject_tls_and_sockets("create_server", kwargs)
        assert self.network is not None
        return self.network.listen(protocol_factory, port)

    async def getaddrinfo(self, host: Any, port: Any, **kwargs: Any) -> list[Any]:
        assert self.network is not None
        address = (self.network.resolve(host), port)
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", address)]

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Any, *args: Any
    ) -> NoReturn:
        raise SimulationEscape(f"loop.run_in_executor (a thread) for {func!r}")

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Write a simulated process's unhandled error to that process's log.

        Errors of the harness itself are reported as asyncio does.
        """
        if self._torn_down:
            return
        process = _process_of(context)
        if process is None:
            super().default_exception_handler(context)
            return
        error = context.get("exception")
        text = str(context.get("message", "unhandled error"))
        if error is not None:
            text += "\n" + "".join(traceback.format_exception(error)).rstrip()
        self.on_error(process, text)

    def tasks_by_process(self) -> str:
        """Return a suffix for an error message that lists where each process's tasks wait."""
        lines: dict[str, list[str]] = {}
        for task in sorted(asyncio.all_tasks(self), key=_task_number):
            process = getattr(task, "process", None)
            owner = "harness" if process is None else f"{process!r} ({process.state})"
            lines.setdefault(owner, []).append(_describe_wait(task))
        parts = [f"{owner}: {', '.join(tasks)}" for owner, tasks in lines.items()]
        return "; waiting tasks: " + "; ".join(parts) if parts else ""


def _task_number(task: asyncio.Task[Any]) -> int:
    return task.number if isinstance(task, SimulatedTask) else 0


def _process_of(context: dict[str, Any]) -> Process | None:
    for name in ("task", "future"):
        process = getattr(context.get(name), "process", None)
        if process is not None:
            return process  # type: ignore[no-any-return]
    return context["process"] if "process" in context else PROCESS.get()


def _describe_wait(task: asyncio.Task[Any]) -> str:
    """Return `name at file:line` for the innermost frame that is not asyncio's own."""
    coroutine: Any = task.get_coro()
    where = ""
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        file = frame.f_code.co_filename
        if not where or os.path.dirname(file) != _ASYNCIO:
            where = f" at {os.path.basename(file)}:{frame.f_lineno}"
        coroutine = coroutine.cr_await
    return task.get_name() + where


def _reject_tls_and_sockets(call: str, kwargs: dict[str, Any]) -> None:
    """Raise `SimulationEscape` for TLS or for a socket that is passed in."""
    for name in ("ssl", "sock"):
        if kwargs.get(name):
            raise SimulationEscape(f"loop.{call} with {name}=")


def _escaping_method(name: str) -> Any:
    """Return a method that raises `SimulationEscape`, to replace the loop method `name`."""

    def refuse(self: Any, *args: Any, **kwargs: Any) -> NoReturn:
        raise SimulationEscape(f"loop.{name}")

    return refuse


for _name in (
    "add_reader",
    "add_writer",
    "remove_reader",
    "remove_writer",
    "sock_recv",
    "sock_recv_into",
    "sock_recvfrom",
    "sock_sendall",
    "sock_sendto",
    "sock_sendfile",
    "sock_connect",
    "sock_accept",
    "sendfile",
    "start_tls",
    "connect_accepted_socket",
    "create_datagram_endpoint",
    "create_unix_connection",
    "create_unix_server",
    "connect_read_pipe",
    "connect_write_pipe",
    "subprocess_exec",
    "subprocess_shell",
    "add_signal_handler",
    "remove_signal_handler",
    "set_default_executor",
    "getnameinfo",
):
    setattr(SimulatedLoop, _name, _escaping_method(_name))
