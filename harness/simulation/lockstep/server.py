"""Presents a real server process to the simulator as an asyncio program.

Each of the program's callbacks gives the process one turn, and performs the socket calls that it
returns. Pauses, kills, clocks and the network therefore work as they do for a Python model.
"""

import asyncio
from collections.abc import Callable
from typing import Final, Protocol

from harness.native._core import NANOS, Callback
from harness.simulation.lockstep.connection import Connection
from harness.simulation.lockstep.process import Escaped, LockstepProcess
from harness.simulation.lockstep.protocol import (
    NEVER,
    Kind,
    Message,
    encode,
    pack_ip,
    unpack_address,
)
from harness.simulation.process import Machine, Process
from harness.simulation.transport import Transport
from harness.simulation.world import World

# Servers that start in the same instant, with the same pid, seed their own generators alike. Their
# timers then stay in step, and Sentinels split their votes far more often than real ones do.
START_DELAY_NS: Final = range(1_000_000, 20_000_000)
PIDS: Final = range(1000, 30_000)


class Supervisor(Protocol):
    """What a simulated server needs from its environment."""

    def cpu_for_next_turn(self) -> int: ...

    def send(self, transport: Transport, data: bytes) -> None:
        """Write a server's data to one of its connections."""
        ...

    def note_computation(self, process: str, duration_ns: int) -> None:
        """Take note that a process has been charged for computing without any wait."""
        ...

    def abort(self, process: str, reason: str) -> None:
        """End the run with an error, because a process cannot be simulated any further."""
        ...


class SimulatedServer:
    """Starts one life of a server on a machine of the simulation.

    Attributes:
        has_exited: Whether the real process has exited by itself.
    """

    def __init__(
        self,
        name: str,
        machine: Machine,
        real: LockstepProcess,
        world: World,
        supervisor: Supervisor,
    ) -> None:
        self.real = real
        self.has_exited = False
        self._world = world
        self._events = world.loop.events
        self._supervisor = supervisor
        self._connections: dict[int, Connection] = {}
        self._listeners: dict[int, asyncio.AbstractServer] = {}
        self._accepted_count = 0
        self._deadline_ns = NEVER
        self._awaits_wall_clock = False
        self._timer: asyncio.TimerHandle | None = None
        self._is_turn_queued = True  # by `_main`
        self._handlers: dict[int, Callable[[Message], None]] = {
            Kind.DATA: self._write,
            Kind.LISTEN: self._listen,
            Kind.CONNECT: self._connect,
            Kind.CONSUMED: self._consume,
            Kind.UNREAD: self._note_unread_data,
            Kind.KEEPALIVE: self._set_option,
            Kind.CLOSE: self._close,
        }
        self.process: Process = world.start(name, machine, self._main)
        seed, pid = self.process.rng.getrandbits(63), self.process.rng.choice(PIDS)
        self._inbox = [encode(Kind.START, 0, seed, pack_ip(machine.ip), pid)]

    async def _main(self, host: object) -> None:
        await asyncio.sleep(self.process.rng.choice(START_DELAY_NS) / NANOS)
        self._take_turn()
        await self._world.loop.create_future()

    def shorten_reads(self) -> None:
        """Let half of the server's socket reads end at a random byte, from its next turn on."""
        self._inbox.append(encode(Kind.SHORTEN_READS))

    def send_signal(self, number: int) -> None:
        self._post(encode(Kind.SIGNAL, 0, number))

    def notice_clock_jump(self) -> None:
        """Give the server a turn if a jump of the wall clock has moved one of its deadlines."""
        if self._awaits_wall_clock:
            self._queue_turn()

    def _post(self, message: bytes) -> None:
        self._inbox.append(message)
        self._queue_turn()

    def _queue_turn(self) -> None:
        """Take a turn after the events that already wait for this process's CPU."""
        if not self._is_turn_queued:
            self._is_turn_queued = True
            self._events.deliver(self.process, Callback(self._take_turn, (), self.process.context))

    def _on_deadline(self) -> None:
        self._deadline_ns = NEVER
        self._queue_turn()

    def _take_turn(self) -> None:
        # The loop would only log an exception, and the server would seem to hang.
        try:
            self._exchange_messages()
        except Escaped as e:
            self._supervisor.abort(self.process.name, str(e))
        except Exception as e:
            self._supervisor.abort(self.process.name, f"caused an error in the simulator: {e!r}")

    def _exchange_messages(self) -> None:
        clock, now = self.process.machine.clock, self._events.now
        cpu = self._supervisor.cpu_for_next_turn()
        self._inbox.append(encode(Kind.RUN, 0, clock.count(now), clock.wall(now), cpu))
        *calls, last = self.real.take_turn(b"".join(self._inbox))
        self._inbox, self._is_turn_queued = [], False
        if last.kind == Kind.WAIT:
            deadline_ns, charged_ns, computing_ns = last.values
            # The charge comes first, because data leaves only when the process's CPU is free.
            self._events.charge(self.process, charged_ns, 1)
            self._supervisor.note_computation(self.process.name, computing_ns)
            self._awaits_wall_clock = bool(last.socket)
            self._wake_at(deadline_ns)
        for call in calls:
            self._handlers[call.kind](call)
        if last.kind == Kind.EXIT:
            code = self.real.exit_code()
            self.has_exited = True
            raise SystemExit(code)

    def _wake_at(self, deadline_ns: int) -> None:
        """Move the timer to a deadline. An outdated timer would cost an empty turn."""
        if deadline_ns == self._deadline_ns:
            return
        if self._timer is not None:
            self._timer.cancel()
        self._deadline_ns = deadline_ns
        if deadline_ns != NEVER:
            self._timer = self._world.loop.call_at(deadline_ns / NANOS, self._on_deadline)

    # --- the server's socket calls

    def _connection(self, number: int) -> Connection:
        if number not in self._connections:
            self._connections[number] = Connection(number, self._post)
        return self._connections[number]

    def _accept(self) -> Connection:
        self._accepted_count += 1
        return self._connection(-self._accepted_count)

    def _listen(self, call: Message) -> None:
        _, port = unpack_address(call.values[0])
        self._listeners[call.socket] = self._world.network.listen(self._accept, port)

    def _connect(self, call: Message) -> None:
        _, peer, _ = call.values
        self._connection(call.socket).connect(unpack_address(peer))

    def _write(self, call: Message) -> None:
        transport = self._connections[call.socket].transport
        assert transport is not None, "a socket sends only after it has connected"
        self._supervisor.send(transport, call.payload)

    def _consume(self, call: Message) -> None:
        self._connection(call.socket).consume(call.values[0])

    def _note_unread_data(self, call: Message) -> None:
        self._connection(call.socket).note_unread_data(has_unread_data=bool(call.values[0]))

    def _set_option(self, call: Message) -> None:
        self._connection(call.socket).set_option(*call.values)

    def _close(self, call: Message) -> None:
        if listener := self._listeners.pop(call.socket, None):
            listener.close()
        if connection := self._connections.pop(call.socket, None):
            connection.close(has_unread_data=bool(call.values[0]))
