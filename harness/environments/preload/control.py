"""Locates the LD_PRELOAD library for disk and clock faults, and sends commands to it."""

import shlex
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, NamedTuple

from harness.environments.shell import Shell
from harness.errors import USE_LINUX, EnvironmentFailed, UsageError
from harness.native import _core

NAME: Final = "libharness-preload.so"
SUPERVISOR: Final = "harness-supervisor"
STATE_DIR: Final = ".harness"  # the LD_PRELOAD library's subdirectory in each data directory
DATA, CLOCK = "HARNESS_DATA", "HARNESS_CLOCK"
INTERRUPTIONS: Final = "HARNESS_INTERRUPTIONS"  # see supervisor_signals.c


def library_path() -> Path:
    """Return the path of the LD_PRELOAD library. Raises `UsageError` if it is missing."""
    path = Path(_core.__file__).with_name(NAME)
    if not path.is_file():
        raise UsageError(
            "disk and clock faults on real servers require 64-bit Linux, and this installation has "
            f"no {NAME}; use --env simulated with --target redis-model or --target memorydb, or "
            f"{USE_LINUX}"
        )
    return path


def supervisor_path() -> Path:
    """Return the path of the seccomp supervisor. Raises `UsageError` if it is missing."""
    path = library_path().with_name(SUPERVISOR)
    if not path.is_file():
        raise UsageError(
            "disk faults for static and Go binaries require Linux on x86-64 or ARM64, and this "
            f"installation has no {SUPERVISOR}; choose other faults"
        )
    return path


class Counters(NamedTuple):
    """The LD_PRELOAD library's counters for a data directory.

    Attributes:
        failed_in_shortage: The number of opens, directory syncs, forks and pipes that failed.
        unrecorded: The number of file operations that could not be written to the library's
            journal.
        unwatched: 1 if the kernel refused to report the server's direct system calls.
        wall_ns: How far the wall clock is ahead.
        monotonic_ns: How far the monotonic clock is ahead.
    """

    syncs: int
    failed_syncs: int
    failed_writes: int
    failed_reads: int
    failed_in_shortage: int
    listens: int
    unrecorded: int
    unwatched: int
    wall_ns: int
    monotonic_ns: int


@dataclass(frozen=True, kw_only=True)
class DiskClockController:
    """Controls the disk and the clocks of one process, through the preloaded library.

    Attributes:
        shell: Runs scripts on the process's host.
        library: The path of the library.
        data: The data directory.
        clock: The clock file shared with other processes; None if the process has its own.
        sees_all_files: False if `shell` reaches only the data directory of the process.
    """

    shell: Shell
    library: str
    data: str
    clock: str | None = None
    sees_all_files: bool = True

    @property
    def supervisor(self) -> str:
        """The path to which the seccomp supervisor is copied."""
        return f"{self.library.rpartition('/')[0]}/{SUPERVISOR}"

    @property
    def interruptions(self) -> str:
        """The supervisor's list of interrupting signals, which outlives the data directory."""
        return f"{self.library.rpartition('/')[0]}/interruptions-{self.data.rpartition('/')[2]}"

    async def interrupting_signals(self) -> list[int]:
        """Return the signals that may have made a suspended call fail with EINTR."""
        path = shlex.quote(self.interruptions)
        listed = await self.shell.run(f"[ ! -e {path} ] || cat {path}\n")
        return sorted(set(map(int, listed.split())))

    def for_clocks_only(self) -> DiskClockController:
        """Return a controller whose library leaves the process's files to the supervisor.

        The library always tracks a directory, so it gets an unused one.
        """
        return replace(self, data=f"{self.data}/{STATE_DIR}/clocks-only")

    async def probe_supervisor(self) -> None:
        """Raise `EnvironmentFailed` unless the supervisor can run a program on the host."""
        path = shlex.quote(self.supervisor)
        await self.shell.run(
            f'scratch={path}.probe.$$\nmkdir -p "$scratch"\n{path} "$scratch" sh -c : </dev/null\n'
            'code=$?\nrm -rf "$scratch"\nexit $code\n'
        )

    def variables(self) -> dict[str, str]:
        """Return the environment variables that configure the LD_PRELOAD library for this
        process."""
        return {DATA: self.data} | ({} if self.clock is None else {CLOCK: self.clock})

    def script(self, order: str, value: int = 0) -> str:
        """Return a script that sends a command to the LD_PRELOAD library, see start.c.

        The library's path is relative, because the loader splits LD_PRELOAD at spaces and colons.
        """
        variables = {**self.variables(), "HARNESS_ORDER": f"{order} {value}"}
        assignments = " ".join(f"{name}={shlex.quote(text)}" for name, text in variables.items())
        folder, _, name = self.library.rpartition("/")
        return (
            f"mkdir -p {shlex.quote(self.data)} && cd {shlex.quote(folder)} && "
            f"{assignments} LD_PRELOAD=./{name} sh -c : 2>&1 || true\n"
        )

    async def send_command(self, order: str = "tell", value: int = 0) -> Counters:
        """Send a command to the LD_PRELOAD library, and return its counters.

        The default command, `tell`, changes nothing. Raises `EnvironmentFailed`.
        """
        output = (await self.shell.run(self.script(order, value))).strip()
        first, *numbers = output.rpartition("\n")[2].split() or [""]
        if first != "harness":
            reason = output.partition("\n")[0][:200] or "sh is statically linked"
            raise EnvironmentFailed(
                f"cannot preload the fault injection library {self.library} into sh: {reason}"
            )
        return Counters(*map(int, numbers))
