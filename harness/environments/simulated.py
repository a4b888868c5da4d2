"""Runs the nodes in a deterministic simulation with virtual time, reproducible from the seed.

This module runs targets that are Python models. `simulated_servers` runs real server binaries.
"""

import asyncio
import contextlib
import inspect
from collections import Counter
from collections.abc import Callable, Coroutine, Sequence
from typing import IO, Any

from harness.environments.file_copies import choose_windows, damaged_files, file_copies
from harness.environments.nodes import CLIENT, port_number
from harness.environments.protocol import (
    DiskCall,
    EnvironmentClass,
    EnvironmentOptions,
    Exit,
    LostPower,
    ProcessSpec,
    damaged_bit,
    newest_segment,
)
from harness.environments.simulated_machines import SimulatedMachines
from harness.errors import UsageError
from harness.host import Address
from harness.points import subscribe_to_marks
from harness.simulation.disk import FSYNC_NS
from harness.simulation.failpoints import NameFilter, WatchedPoints
from harness.simulation.link import OPERATOR
from harness.simulation.process import Process
from harness.simulation.queued_work import pause_when_busy

MS = 1_000_000  # in nanoseconds


class SimulatedEnvironment(SimulatedMachines):
    """Runs nodes as coroutines on simulated machines, with simulated faults."""

    def __init__(self, options: EnvironmentOptions) -> None:
        super().__init__(options)
        self.on_log: Callable[[str, str], None] = lambda process, text: None
        self._logs: dict[str, IO[str]] = {}
        self._log_lines: Counter[str] = Counter()
        self._points = WatchedPoints()
        self._exiting: set[Process] = set()  # the processes that were asked to exit
        self.world.on_exit = self._record_exit
        self.world.on_log = self._write_log

    @staticmethod
    def for_binaries() -> EnvironmentClass:
        """Return the class that replaces this one for a target that runs a real binary."""
        from harness.environments.simulated_servers import SimulatedServers  # slow to import

        return SimulatedServers

    def run(self, main: Coroutine[Any, Any, None]) -> None:
        try:
            with subscribe_to_marks(self._points.reached):
                self.world.run(main)
        finally:
            self._close_logs()  # `main` may have been abandoned before closing them

    def address(self, process: str, *, seen_from: str, port: str = CLIENT) -> Address:
        is_harness = seen_from in self.client_hosts or seen_from == OPERATOR
        host = f"{process}@{seen_from}" if is_harness else process
        return host, port_number(self._port_names, port)

    def control_address(self, process: str, port: str = CLIENT) -> Address:
        return f"{process}@{OPERATOR}", port_number(self._port_names, port)

    def data_dir(self, process: str) -> str:
        return f"/{process}"

    async def wipe(self, process: str) -> None:
        self.world.disk(process).wipe()

    async def damage(self, process: str, part: float) -> str | None:
        disk = self.world.disk(process)
        found = disk.largest()
        if found is None:
            return None
        name, size = found
        if part < 0:
            sizes = disk.durable_sizes()
            name = newest_segment(name, sizes)
            if name not in sizes:
                return None
            size = sizes[name]
        disk.flip(name, *damaged_bit(size, part))
        return name

    async def slow_disk(self, process: str, fsync_ms: int) -> int:
        disk = self.world.disk(process)
        disk.fsync_ns = (fsync_ms * MS, 2 * fsync_ms * MS) if fsync_ms else FSYNC_NS
        return disk.fsyncs

    async def fail_disk(self, process: str, call: DiskCall, part: float | None) -> int:
        disk = self.world.disk(process)
        self.world.note(f"disk {process} fails {call} {part}")
        if call == "sync":
            disk.failing_fsyncs = int(part is not None)
        elif call == "write":
            disk.is_full = part is not None
        else:
            disk.readable = part
        return disk.failed[call]

    async def start(self, spec: ProcessSpec) -> None:
        if spec.main is None:
            raise UsageError(
                f"{spec.name} is an external program, so it cannot run in the simulator"
            )
        if not callable(spec.main) or not inspect.iscoroutinefunction(
            getattr(spec.main, "func", spec.main)
        ):
            raise UsageError(f"{spec.name}: `main` must be an async function that takes a Host")
        if spec.name not in self._logs:
            path = self._log_path(spec.name, spec.node)
            path.parent.mkdir(parents=True, exist_ok=True)
            self._logs[spec.name] = path.open("a", buffering=1, encoding="utf-8")
        machine = self.world.machines[spec.node]
        self._processes[spec.name] = self.world.start(spec.name, machine, spec.main)

    def _record_exit(self, process: Process, code: int, expected: bool) -> None:
        name, lines = process.name, self._log_lines[process.name]
        expected = expected or (code == 0 and process in self._exiting)
        self.exits.append(
            Exit(process=name, code=code, time=self.now(), expected=expected, log_lines=lines)
        )

    def _write_log(self, process: Process, text: str) -> None:
        self._logs[process.name].write(f"{self.now() / 1e9:.9f} {process!r} {text}\n")
        self._log_lines[process.name] += text.count("\n") + 1
        self.on_log(process.name, text)

    async def pause_when_busy(self, process: str, seed: int, wait_s: float) -> str | None:
        return await pause_when_busy(self.world, self._processes[process], seed, wait_s)

    async def log_tail(self, process: str, lines: int = 2) -> str:
        printed = [line for line in self._read_log(process).strip().splitlines() if line.strip()]
        return " | ".join(printed[-lines:])

    def _close_logs(self) -> None:
        for log in self._logs.values():
            with contextlib.suppress(OSError):
                log.close()

    async def close(self) -> None:
        self._close_logs()
        self.world.on_log = lambda process, text: None
        self.world.on_exit = lambda process, code, expected: None

    async def power_off(self, nodes: Sequence[str]) -> LostPower:
        files = []
        for node in nodes:
            for process, cut in self.world.power_off(self.world.machines[node]).items():
                copies = [
                    file_copies(name, window, *cut.contents(name, window.with_margin))
                    for name, window in choose_windows(cut.damage).items()
                ]
                files += damaged_files(process, cut.damage, copies)
        return LostPower(files=tuple(files))

    # --- failpoints

    async def next_point(
        self, is_chosen: Callable[[int], bool], named: NameFilter = None, *, holds: bool = False
    ) -> tuple[str, str]:
        return await self._points.next(is_chosen, named, self._hold_messages if holds else None)

    def _hold_messages(self, process: str) -> None:
        self.world.network.extend_cut((process, peer) for peer in self.processes)

    # --- acting inside processes

    async def call_in(self, process: str, function: Callable[[], None]) -> None:
        loop = asyncio.get_running_loop()
        called: asyncio.Future[None] = loop.create_future()

        def call() -> None:
            if not called.cancelled():
                called.set_result(None)  # the caller continues only after this step
                function()

        loop.call_soon(call, context=self._processes[process].context)
        await called

    def expect_exit(self, process: str) -> None:
        self._exiting.add(self._processes[process])
