"""Runs an administrative program on this machine, see `CanExecute`."""

import asyncio
import contextlib
import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from harness.environments.commands import Output, require_command_line, start_error, timeout_error
from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.process_tree import ProcessTree, new_marker, prepare_child
from harness.environments.processes import kill_and_wait, variables_of, write_files
from harness.environments.protocol import CommandResult, ProcessSpec
from harness.environments.shielded import shielded
from harness.errors import EnvironmentFailed

DRAIN_TIMEOUT_S = 5.0  # a descendant that the harness cannot kill may keep the pipes open


class LocalCommand(asyncio.SubprocessProtocol):
    """One execution of a program.

    The program is registered with the fault proxy under the name of its node. The proxy therefore
    accepts its connections as the node's, and kills its descendants if the harness is killed.

    Args:
        folder: The working directory.
        prefix: A command that wraps the program, such as nsenter.
    """

    def __init__(
        self, spec: ProcessSpec, folder: str, prefix: Sequence[str], proxy: ProxyControl
    ) -> None:
        self._spec = spec
        self._folder = folder
        self._prefix = prefix
        self._proxy = proxy
        self._output = Output()
        self._exited, self._drained = asyncio.Event(), asyncio.Event()
        self._started: tuple[asyncio.SubprocessTransport, ProcessTree] | None = None
        self._code: int | None = None

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        self._output.add(fd, data)

    def process_exited(self) -> None:
        self._exited.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self._drained.set()

    async def run(self, timeout_s: float) -> CommandResult:
        """Run the program, and kill its remaining descendants. Raises `EnvironmentFailed`."""
        try:
            await shielded(self._start())
            async with asyncio.timeout(timeout_s):
                await self._exited.wait()
        except TimeoutError:
            raise timeout_error(self._spec, timeout_s, self._output.result(0)) from None
        finally:
            await shielded(self._stop())
        assert self._code is not None
        return self._output.result(self._code)

    async def _start(self) -> None:
        spec, marker = self._spec, new_marker()
        require_command_line(spec)
        write_files(Path(self._folder), spec)
        variables = variables_of(spec)
        # A wrapper would report a missing program as an ordinary exit code.
        name = str(spec.argv[0])
        path = os.path.join(self._folder, name) if "/" in name else name
        if shutil.which(path, path=variables.get("PATH")) is None:
            raise start_error(spec, "no such executable file")
        async with self._proxy.starting():
            try:
                transport, _ = await asyncio.get_running_loop().subprocess_exec(
                    lambda: self,
                    *self._prefix,
                    *spec.argv,
                    stdin=subprocess.DEVNULL,
                    cwd=self._folder,
                    env=variables,
                    start_new_session=True,
                    preexec_fn=prepare_child(os.getpid(), marker),
                )
            except OSError as e:
                raise start_error(spec, e.strerror) from e
            self._started = transport, ProcessTree(transport.get_pid(), marker)
            await self._proxy.guard(spec.name, transport.get_pid(), guard=True, marker=marker)

    async def _stop(self) -> None:
        if self._started is None:
            return
        transport, tree = self._started
        await kill_and_wait(tree)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._drained.wait(), DRAIN_TIMEOUT_S)
        self._code = transport.get_returncode()
        transport.close()
        with contextlib.suppress(EnvironmentFailed):  # the environment is already closed
            await self._proxy.guard(self._spec.name, tree.leader, guard=False)
