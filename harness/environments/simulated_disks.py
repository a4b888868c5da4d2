"""Gives real servers in a simulation the disks and disk faults that they have with --env local.

The files are real, and the same library keeps their journal. Only two things differ: a sync takes
virtual time, and the scripts that inject faults take none.
"""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from harness.environments.preload import control
from harness.environments.preload.disk_clock_faults import INTERCEPT_OPTION, Preloading
from harness.environments.protocol import ProcessSpec
from harness.environments.shell import SCRIPT_TIMEOUT_S, Shell, output_of
from harness.errors import EnvironmentFailed
from harness.simulation.sandbox import outside_sandbox


class BlockingShell:
    """Runs scripts on this machine, while the simulation stands still."""

    async def run(self, script: str) -> str:
        try:
            with outside_sandbox():
                ended = subprocess.run(  # noqa: ASYNC221
                    ["sh", "-s"],
                    input=script.encode(),
                    capture_output=True,
                    check=False,
                    timeout=SCRIPT_TIMEOUT_S,
                    start_new_session=True,  # so that Ctrl-C does not interrupt the script
                )
        except (OSError, subprocess.TimeoutExpired) as e:
            raise EnvironmentFailed(f"cannot run a script for a disk fault: {e}") from e
        return output_of("sh", ended.returncode, ended.stdout, ended.stderr)


class SimulatedDisks(Preloading):
    """A mixin for `SimulatedServers`.

    The journal is kept in every run, so that a seed's timing does not depend on its kinds of fault.

    Attributes:
        first_specs: How each process was first started.
    """

    options: Mapping[str, str] = {
        name: text for name, text in Preloading.options.items() if name != INTERCEPT_OPTION
    }
    first_specs: dict[str, ProcessSpec]

    def data_dir(self, process: str) -> str:
        """Return a name of the working directory that is the same in every run."""
        return "/proc/self/cwd"

    def data_dir_for_shell(self, process: str) -> str:
        return str(self.given.run_dir.absolute() / "data" / process)

    def shell_of(self, process: str) -> Shell:
        return BlockingShell()

    async def install_library(self) -> None:
        link = Path(self.machine(self.nodes[0]).library)
        link.parent.mkdir(parents=True, exist_ok=True)
        with contextlib.suppress(FileExistsError):
            os.symlink(control.library_path(), link)

    async def intercepted(self, spec: ProcessSpec, others: str = "") -> ProcessSpec:
        """Return `spec` with the library. Its paths are relative, and so the same in every run."""
        self.first_specs.setdefault(spec.name, spec)
        await self._declare_files(spec)
        variables = {"LD_PRELOAD": f"../{control.STATE_DIR}/{control.NAME}", control.DATA: "."}
        return replace(spec, env={**spec.env, **variables})

    async def check_preloaded(self) -> None:
        await self._sync_initial_files()

    async def wipe(self, process: str) -> None:
        shutil.rmtree(self.data_dir_for_shell(process), ignore_errors=True)
