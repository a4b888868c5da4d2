"""The process in which a `Database` runs. It reads a request a line, and answers each by a line.

    {"id": 1, "do": "make", "with": {"spec": {…}, "folder": …, "password": null}}
    {"id": 1, "ok": null}     or     {"id": 1, "error": ["UsageError", "…"]}

Requests are served at the same time: clients ask who leads while a failover goes on. When the input
ends, in whatever way the tests ended, everything that was started is stopped.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Any

import msgspec

from harness import errors
from harness.environments.protocol import ServesApplications
from harness.errors import HarnessError, UsageError
from harness.host import Address
from harness.inputs.code import place, said
from harness.nemesis.protocol import Injected, Skipped
from harness.running.assembly import assemble
from harness.spec import Spec
from harness.streams import stream
from harness.testing.fault_syntax import asked

STOP_S = 60.0
LONGEST = 1 << 24  # bytes of a request


class Served:
    """A target that runs until `stop`. Its methods are what a `Database` asks for."""

    def __init__(self, spec: Spec, folder: Path, password: str | None) -> None:
        parts = assemble(spec, folder, password=password)
        if parts.env.simulated:
            raise UsageError(
                "a database for your own tests needs real servers; the simulated environment is "
                "not supported"
            )
        self._folder, self._seed = folder, spec.seed
        self._env, self._target, self._system = parts.env, parts.target, parts.system
        if isinstance(self._env, ServesApplications):
            self._env.admit(None)
        self._faults: list[Injected] = []
        self._drawn = 0

    async def start(self) -> Sequence[str]:
        """Start the target; return the names of its nodes."""
        self._folder.mkdir(parents=True, exist_ok=True)
        await self._env.open()
        await self._target.start()
        return self._env.nodes

    async def stop(self) -> None:
        try:
            async with asyncio.timeout(STOP_S):
                try:
                    await self._target.close()
                finally:
                    await self._env.close()
        finally:
            shutil.rmtree(self._folder / "data", ignore_errors=True)

    async def primary(self, shard: str) -> str | None:
        found = self._target.topology().shard_named(shard)
        return None if found is None else found.primary

    async def address(self, node: str) -> Address:
        if node not in self._env.processes:
            raise UsageError(f"unknown node {node!r}; available: {', '.join(self._env.processes)}")
        if isinstance(self._env, ServesApplications):
            return self._env.public_address(node)
        return self._env.address(node, seen_from=self._env.client_hosts[0])

    async def inject(self, name: str, arguments: dict[str, Any]) -> tuple[int, dict[str, Any]]:
        """Inject a fault; return its number, and what was done."""
        self._drawn += 1
        rng = stream(self._seed, f"own/{self._drawn}")
        try:
            kind, given = asked(name, arguments, rng, self._system)
            injected = await kind.inject(self._system, given)
        except Skipped as e:
            raise UsageError(f"cannot inject the fault {name!r} now: {e}") from e
        self._faults.append(injected)
        return len(self._faults) - 1, injected.did

    async def heal(self, number: int) -> Mapping[str, Any]:
        """Heal a fault; return its measured effect."""
        effect = await self._faults[number].heal()
        return effect.measured

    async def settle(self) -> None:
        await self._target.settle(STOP_S)


async def serve(output: IO[str]) -> None:
    """Answer the requests from standard input until it ends."""
    reader = asyncio.StreamReader(limit=LONGEST)
    protocol = asyncio.StreamReaderProtocol(reader)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    served: Served | None = None
    running: set[asyncio.Task[None]] = set()

    async def answer(request: Mapping[str, Any]) -> None:
        nonlocal served
        try:
            if served is None:
                served = _made(**request["with"])
                done = None
            else:
                done = await getattr(served, request["do"])(**request["with"])
            told = {"id": request["id"], "ok": done}
        except Exception as e:
            told = {"id": request["id"], "error": in_words(e)}
        output.write(json.dumps(told) + "\n")
        output.flush()

    while line := await reader.readline():
        task = asyncio.create_task(answer(json.loads(line)))
        running.add(task)
        task.add_done_callback(running.discard)
    for task in running:
        task.cancel()
    if served is not None:
        await served.stop()


def _made(spec: Mapping[str, Any], folder: str, password: str | None) -> Served:
    return Served(msgspec.convert(spec, Spec), Path(folder), password)


def in_words(error: Exception) -> tuple[str, str]:
    """Return the name of one of our exceptions, and the message."""
    if isinstance(error, HarnessError):
        known = next(kind for kind in type(error).__mro__ if hasattr(errors, kind.__name__))
        return known.__name__, str(error)
    return HarnessError.__name__, place(error) or said(error)


def main() -> None:
    # Ctrl-C reaches the whole terminal group: the end of the input alone counts.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    with os.fdopen(os.dup(1), "w", encoding="utf-8") as output:
        os.dup2(2, 1)  # what a target of the user's prints is no answer
        asyncio.run(serve(output))


if __name__ == "__main__":
    main()
