"""The harness's side of the fault proxy: starts the process, sends commands, and stops it."""

import asyncio
import json
import subprocess
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from harness.environments.nodes import CLIENT
from harness.environments.protocol import Grudge
from harness.errors import EnvironmentFailed
from harness.host import Address
from harness.inputs.search_path import python_command


class ProxyControl:
    """Starts the fault proxy's process, and implements `Network` by sending it commands.

    Attributes:
        module: The module that `open` runs as the proxy's process.
    """

    def __init__(self, log: Path, seed: int) -> None:
        self.module = "harness.environments.fault_proxy.server"
        self._log = log
        self._seed = seed
        self._process: asyncio.subprocess.Process | None = None
        self._pending: dict[int, asyncio.Future[Any]] = {}
        self._reader: asyncio.Task[None] | None = None
        self._last_id = 0
        self._shaped: set[tuple[str, str]] = set()
        self.ended = False  # set when the proxy closes its stdout

    async def open(self) -> None:
        with self._log.open("wb") as log:
            self._process = await asyncio.create_subprocess_exec(
                *python_command(self.module, str(self._seed)),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                start_new_session=True,  # the proxy must outlive the harness to kill the nodes
                limit=1 << 20,
            )
        self._reader = asyncio.create_task(self._read_replies())

    @property
    def pid(self) -> int:
        """The id of the proxy's process."""
        assert self._process is not None
        return self._process.pid

    async def _read_replies(self) -> None:
        assert self._process is not None
        assert self._process.stdout is not None
        while line := await self._process.stdout.readline():
            reply = json.loads(line)
            future = self._pending.pop(reply["id"], None)
            if future is None or future.done():
                continue
            if "error" in reply:
                future.set_exception(
                    EnvironmentFailed(f"the fault proxy reported an error: {reply['error']}")
                )
            else:
                future.set_result(reply["ok"])
        for future in self._pending.values():
            if not future.done():
                future.set_exception(EnvironmentFailed(f"the fault proxy exited; see {self._log}"))
        self._pending.clear()
        self.ended = True

    async def send_command(self, do: str, **args: Any) -> Any:
        """Send a command to the proxy, and return its result. Raises `EnvironmentFailed`."""
        process = self._process
        if process is None or process.stdin is None or process.returncode is not None:
            raise EnvironmentFailed(f"the fault proxy is not running; see {self._log}")
        self._last_id += 1
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._pending[self._last_id] = future
        request = json.dumps({"id": self._last_id, "do": do, "args": args})
        try:
            process.stdin.write(request.encode() + b"\n")
            async with asyncio.timeout(30):
                return await future
        except (TimeoutError, OSError) as e:
            raise EnvironmentFailed(f"the fault proxy did not respond; see {self._log}") from e

    def post(self, do: str) -> None:
        """Send a command without waiting for its reply. Do nothing if the proxy is not running."""
        if self._process is not None and self._process.stdin is not None:
            request = json.dumps({"id": 0, "do": do, "args": {}})
            with suppress(OSError):
                self._process.stdin.write(request.encode() + b"\n")

    async def link(self, source: str, sink: str, to: Address, port_name: str = CLIENT) -> int:
        """Open a proxy port that forwards from `source` to `sink` at `to`; return its number."""
        destination = {"host": to[0], "port": to[1], "port_name": port_name}
        return int(await self.send_command("link", source=source, sink=sink, **destination))

    async def open_shared_port(
        self, sources: Sequence[str], sink: str, to: Address, port_name: str = CLIENT
    ) -> int:
        """Open one proxy port through which all `sources` reach `sink`; return its number.

        Args:
            sources: Processes that are registered with `guard`, so that the proxy can identify
                them.
            to: The address on which `sink` listens.
        """
        destination = {"host": to[0], "port": to[1], "port_name": port_name}
        return int(await self.send_command("common", sources=sources, sink=sink, **destination))

    @asynccontextmanager
    async def starting(self) -> AsyncIterator[None]:
        """Make the proxy hold unidentified connections while a process is being started.

        A new process may connect before it is registered with `guard`, and would not be
        identified.
        """
        await self.send_command("starting", begins=True)
        try:
            yield
        finally:
            await self.send_command("starting", begins=False)

    async def guard(
        self, process: str, pid: int, *, guard: bool, marker: int | None = None
    ) -> None:
        """Register a process group to be killed when the harness exits, or unregister it.

        With `marker`, the RLIMIT_LOCKS value that tags a `ProcessTree`, all descendants are killed
        too.
        """
        await self.send_command("guard", process=process, pid=pid, guard=guard, marker=marker)

    async def refuse(self, sink: str, *, refuse: bool) -> None:
        """Refuse new connections to a process that is dead, or accept them again."""
        await self.send_command("refuse", sink=sink, refuse=refuse)

    async def handle_killed(self, process: str, *, drop_held: bool) -> None:
        """Refuse new connections to a killed process, and discard the bytes that died with it.

        Args:
            drop_held: Also discard the bytes that the process sent and a partition is holding back.
        """
        await self.refuse(process, refuse=True)
        await self.send_command("killed", source=process, drop_held=drop_held)

    async def update_address(self, sink: str, to: Address) -> None:
        """Forward new connections for `sink` to the address `to`, as after a restart."""
        await self.send_command("lead", sink=sink, host=to[0], port=to[1])

    async def move(self, sink: str, numbers: Sequence[int]) -> dict[int, int]:
        """Replace ports that lead to a dead process, and return the new number of each.

        The old ports refuse connections from now on.
        """
        new = await self.send_command("move", sink=sink, numbers=numbers)
        return dict(zip(numbers, new, strict=True))

    async def apply(self, grudge: Grudge) -> None:
        flows = [(source, sink) for sink in sorted(grudge) for source in sorted(grudge[sink])]
        await self.send_command("cut", flows=flows)

    async def heal(self) -> None:
        await self.send_command("cut", flows=[])
        for source, sink in sorted(self._shaped):
            await self.send_command("shape", source=source, sink=sink)
        self._shaped.clear()

    async def shape(
        self,
        source: str,
        sink: str,
        *,
        delay_s: float = 0.0,
        jitter_s: float = 0.0,
        bytes_per_s: float = 0.0,
    ) -> None:
        self._shaped.add((source, sink))
        await self.send_command(
            "shape",
            source=source,
            sink=sink,
            delay_s=delay_s,
            jitter_s=jitter_s,
            bytes_per_s=bytes_per_s,
        )

    async def reset(self, source: str, sink: str) -> int:
        return int(await self.send_command("reset", source=source, sink=sink))

    async def close_after(self, limits: Sequence[tuple[str, str, int]]) -> int:
        return int(await self.send_command("close_after", limits=limits))

    async def silence(self, pairs: Sequence[tuple[str, str]], *, silent: bool) -> None:
        await self.send_command("silence", pairs=pairs, silent=silent)

    async def stats(self) -> dict[tuple[str, str], dict[str, int]]:
        return {(a, b): s for a, b, s in await self.send_command("stats")}

    async def close(self) -> None:
        if self._process is not None and self._process.stdin is not None:
            self._process.stdin.close()
            try:
                async with asyncio.timeout(5):
                    await self._process.wait()
            except TimeoutError:
                self._process.kill()
                await self._process.wait()
        if self._reader is not None:
            self._reader.cancel()
            await asyncio.gather(self._reader, return_exceptions=True)
        self._process = None
