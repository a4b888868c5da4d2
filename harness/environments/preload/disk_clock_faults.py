"""Implements disk and clock faults for environments, by intercepting the servers' calls."""

import asyncio
import base64
import contextlib
import os
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import get_args

from harness.environments.file_copies import damaged_files
from harness.environments.preload import binaries, control, copying, declarations, inspection, power
from harness.environments.preload.audit import UNOBSERVED_SYNCS_REASON, FileStat
from harness.environments.preload.control import NAME, STATE_DIR, DiskClockController
from harness.environments.preload.journal import PageCache
from harness.environments.protocol import (
    CanStart,
    DiskCall,
    EnvironmentOptions,
    LostPower,
    ProcessSpec,
    ResourceCall,
    ZeroTail,
)
from harness.environments.shell import LocalShell, Shell
from harness.errors import EnvironmentFailed, UsageError
from harness.history.event_types.damaged_files import FileDamaged
from harness.history.event_types.observations import CallsInterrupted
from harness.history.file_damage import Damage, printable_name
from harness.random_streams import stream
from harness.results.disk_evidence import FileCopies

MILLION = 10**6
MAX_LISTED_FILES, MAX_PATH_CHARS = 3, 300  # so that they fit into a line of the history
FILE_SYSTEM_OPTION, FILE_SYSTEMS = "file-system", ("ext4", "xfs")
INTERCEPT_OPTION, UNSYNCED_OPTION = "intercept", "unsynced"
IGNORE_OPTION = "ignore-files"
_CHOICES = {
    FILE_SYSTEM_OPTION: FILE_SYSTEMS,
    INTERCEPT_OPTION: ("auto", "preload", "seccomp"),
    UNSYNCED_OPTION: ("random", "lost"),
}
NO_CLOCK_FAULTS = (
    "clock faults need the LD_PRELOAD library, which cannot be used with a static or Go binary, or "
    f"with --env-option {INTERCEPT_OPTION}=seccomp; choose other faults"
)
# In the order of `Shortage` in shortages.h.
RESOURCE_CALLS: tuple[ResourceCall, ...] = get_args(ResourceCall)
# The supervisor does not suspend these calls, because a signal could then make them fail with
# EINTR, which no shell expects.
LIBRARY_ONLY_CALLS = ("fork", "pipe")
NO_PROCESS_FAULTS = (
    "forks and pipes can fail only under the LD_PRELOAD library, which cannot be used with a "
    f"static or Go binary, or with --env-option {INTERCEPT_OPTION}=seccomp; use lacks=opens or "
    "lacks=directory-syncs"
)


class SupervisorUnsuitable(UsageError):
    """The supervisor was chosen by default, but cannot track a server that has started."""


class Preloading:
    """A mixin that gives an environment disk and clock faults.

    The LD_PRELOAD library that injects them, and a file with each host's clock state, are stored
    next to the data directories. Nothing is loaded unless `preload` was called. A process that
    would bypass the library runs under the seccomp supervisor instead, and has only disk faults.

    Any program may make some system calls directly, which only the supervisor is sure to see. With
    `prefers_supervisor`, it therefore handles the disks of all processes, and the library only
    their clocks.

    Attributes:
        prefers_supervisor: Whether `intercept=auto` uses the supervisor on every host that supports
            it. Set it before `open`.
        calls_libc: Whether the servers are known to make all file operations through the C library.
    """

    options: Mapping[str, str] = {
        FILE_SYSTEM_OPTION: "File system that power-loss faults imitate. A file that replaced "
        "another file without fsync keeps its data on ext4, but may be empty on xfs. Only on ext4 "
        "can an unsynced append leave zeros. [default: ext4]",
        INTERCEPT_OPTION: "How disk faults reach a server: preload, seccomp, or auto, which uses "
        "seccomp wherever it works, except for Redis, Valkey, MemoryDB and PostgreSQL. "
        "[default: auto]",
        UNSYNCED_OPTION: "Which unsynced changes a power loss discards: a random part (random), "
        "or all since the cluster first became ready (lost). [default: random]",
        IGNORE_OPTION: "Comma-separated glob patterns of files that hold no data, such as logs, "
        "so that a power loss need not reach them.",
    }
    nodes: tuple[str, ...]
    processes: dict[str, str]
    given: EnvironmentOptions
    prefers_supervisor = False
    calls_libc = True
    _preloads = False
    _needs_clocks = False
    _supervised: frozenset[str] = frozenset()  # the processes that run under the supervisor
    _supervised_by_preference: frozenset[str] = frozenset()  # those that could use the library
    _power_losses = 0
    # By process: the patterns of files that may change untracked, and the further data directories.
    _ignored_files: Mapping[str, Sequence[str]] = {}
    _data_dirs: Mapping[str, Sequence[str]] = {}
    # By process: the files in further data directories that it created during the run, by inode.
    _created_files: Mapping[str, frozenset[int]] = {}

    def data_dir(self, process: str) -> str:
        raise NotImplementedError

    def data_dir_for_shell(self, process: str) -> str:
        """Return the path under which `shell_of` finds the data directory of a process."""
        return self.data_dir(process)

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
        raise NotImplementedError

    async def state(self, process: str) -> str:
        raise NotImplementedError

    def shell_of(self, process: str) -> Shell:
        """Return a shell on the host of a process, running as the same user."""
        return LocalShell()

    def machine(self, process: str) -> DiskClockController:
        """Return the controller that injects disk and clock faults into a process."""
        data = self.data_dir_for_shell(process)
        shared_dir = f"{os.path.dirname(data)}/{STATE_DIR}"
        clock = f"{shared_dir}/clocks-{self.processes[process]}"
        return DiskClockController(
            shell=self.shell_of(process), library=f"{shared_dir}/{NAME}", data=data, clock=clock
        )

    def _require_controller(self, process: str) -> DiskClockController:
        if not self._preloads:
            raise EnvironmentFailed(
                "the servers were started without the library that injects disk and clock faults; "
                "only `harness run` loads the library, if its --nemesis lists such a fault"
            )
        return self.machine(process)

    def _processes_on(self, hosts: Sequence[str]) -> list[str]:
        return [process for process, host in self.processes.items() if host in hosts]

    # --- loading the library

    def preload(self) -> None:
        control.library_path()
        for option, choices in _CHOICES.items():
            if self.given.own.get(option, choices[0]) not in choices:
                raise UsageError(
                    f"--env-option {option}={self.given.own[option]}: "
                    f"expected {' or '.join(choices)}"
                )
        self._preloads = True

    def require_clocks(self) -> None:
        """Declare that the run has clock faults, so that it refuses to start without them."""
        self._needs_clocks = True

    def _interceptor(self) -> str:
        return self.given.own.get(INTERCEPT_OPTION, "auto")

    def supervises(self, program: str, search_path: str | None = None) -> bool:
        """Return whether a program of this machine needs the supervisor, and has no library."""
        if self._interceptor() == "auto":
            return binaries.local_program_bypasses_libc(program, search_path)
        return self._interceptor() == "seccomp"

    @property
    def has_supervised_processes(self) -> bool:
        return bool(self._supervised)

    async def install_library(self) -> None:
        """Copy the LD_PRELOAD library to every host. Call this at the end of `open`."""
        if not self._preloads:
            return
        for process in {host: process for process, host in self.processes.items()}.values():
            machine = self.machine(process)
            await _upload(control.library_path(), machine.shell, machine.library)
            # fails early if the library cannot be loaded on the host
            await machine.send_command()
            await self._prepare_clocks(machine)

    async def _prepare_clocks(self, machine: DiskClockController) -> None:
        """Make a host's waits follow its clocks from now on, if the run has clock faults."""
        if self._needs_clocks:
            await machine.send_command("jump", 0)

    async def intercepted(self, spec: ProcessSpec, others: str = "") -> ProcessSpec:
        """Return `spec` with the library or the supervisor, if the run has disk or clock faults.

        `others` is the inherited value of LD_PRELOAD. Raises `UsageError`.
        """
        await self._declare_files(spec)
        if not (self._preloads and spec.argv):
            return self.preloaded(spec, others)
        machine = self.machine(spec.name)
        if await self._needs_supervisor(spec):
            if self._needs_clocks:
                raise UsageError(f"{spec.name} runs {spec.argv[0]}: {NO_CLOCK_FAULTS}")
            if spec.name not in self._supervised:
                await _upload(control.supervisor_path(), machine.shell, machine.supervisor)
        elif spec.name in self._supervised_by_preference or await self._try_supervisor(machine):
            self._supervised_by_preference |= {spec.name}
            if self._needs_clocks:
                clocks = machine.for_clocks_only()
                await clocks.send_command()  # creates the directory, which `wipe` removes
                spec = self._with_library(spec, clocks, others)
        else:
            return self.preloaded(spec, others)
        self._supervised |= {spec.name}
        argv = [machine.supervisor, machine.data, *spec.argv]
        variables = {**spec.env, control.INTERRUPTIONS: machine.interruptions}
        return replace(spec, argv=argv, env=variables)

    async def interrupted_calls(self) -> list[CallsInterrupted]:
        """Return an event for each process whose calls the supervisor may have made fail."""
        events = []
        for process in sorted(self._supervised):
            # A host that has become unreachable must not cost the run its history.
            with contextlib.suppress(EnvironmentFailed):
                if signals := await self.machine(process).interrupting_signals():
                    events.append(CallsInterrupted(process=process, signals=signals))
        return events

    async def _try_supervisor(self, machine: DiskClockController) -> bool:
        """Install the supervisor on a host if it is preferred, and return whether it runs there."""
        if not self.prefers_supervisor or self._interceptor() != "auto":
            return False
        try:
            source = control.supervisor_path()
            # A supervisor that was built without libc.a would itself load the library.
            if self._needs_clocks and not binaries.local_program_bypasses_libc(str(source)):
                return False
            await _upload(source, machine.shell, machine.supervisor)
            await machine.probe_supervisor()
        except UsageError, EnvironmentFailed:  # another architecture, or a kernel before 5.7
            return False
        return True

    def ignored_files(self, process: str) -> list[str]:
        """Return the patterns of a process's files that hold no data."""
        given = filter(None, self.given.own.get(IGNORE_OPTION, "").split(","))
        return [*given, *self._ignored_files.get(process, ())]

    async def _declare_files(self, spec: ProcessSpec) -> None:
        patterns = {*self._ignored_files.get(spec.name, ()), *spec.ignore_files}
        patterns.update(f"./{name}" for name in spec.files)  # the harness writes these itself
        self._ignored_files = {**self._ignored_files, spec.name: sorted(patterns)}
        if spec.data_dirs and self._preloads:
            machine = self.machine(spec.name)
            is_local = isinstance(machine.shell, LocalShell)
            neighbours = set(self.processes if is_local else self._processes_on([spec.node]))
            taken = (p for each in neighbours - {spec.name} for p in self._data_dirs.get(each, ()))
            tracked = await declarations.track_directories(machine, spec.data_dirs, taken)
            self._data_dirs = {**self._data_dirs, spec.name: tracked}

    async def _needs_supervisor(self, spec: ProcessSpec) -> bool:
        program, shell = os.fspath(spec.argv[0]), self.shell_of(spec.name)
        if self._interceptor() == "auto" and not isinstance(shell, LocalShell):
            return await binaries.remote_program_bypasses_libc(program, shell)
        return self.supervises(program, spec.env.get("PATH"))

    def preloaded(self, spec: ProcessSpec, others: str = "") -> ProcessSpec:
        """Return `spec` with the fault injection library added to LD_PRELOAD.

        `others` is the inherited value of LD_PRELOAD.
        """
        return self._with_library(spec, self.machine(spec.name), others) if self._preloads else spec

    def _with_library(
        self, spec: ProcessSpec, machine: DiskClockController, others: str
    ) -> ProcessSpec:
        path = machine.library
        if {" ", ":"} & set(path):  # the loader splits LD_PRELOAD at these characters
            path = os.path.relpath(path, self.data_dir_for_shell(spec.name))
        loaded = f"{path} {spec.env.get('LD_PRELOAD', others)}".strip()
        return replace(spec, env={**spec.env, **machine.variables(), "LD_PRELOAD": loaded})

    async def _sync_initial_files(self) -> None:
        if self._preloads and self.given.own.get(UNSYNCED_OPTION) == "lost":
            # A server that never syncs would otherwise lose its initial configuration too, and
            # could not restart to show which writes it has lost.
            for process in self.processes:
                await self.machine(process).send_command("flush")

    async def check_preloaded(self) -> None:
        for process in sorted(self._supervised_by_preference):
            await self._check_preferred_supervisor(process)
        await self._sync_initial_files()
        for process in self.nodes if self._preloads else ():
            # The library and the supervisor count calls of `listen`, so the count is at least one
            # for a running server whose calls they intercept.
            if (await self.machine(process).send_command()).listens:
                continue
            if process in self._supervised:
                raise UsageError(
                    f"disk faults cannot reach {process}: its server is a 32-bit program, or is "
                    "not a descendant of the start command; start a 64-bit server directly"
                )
            raise UsageError(
                f"{process} does not use the library that injects disk and clock faults: its "
                "binary is statically linked, makes direct system calls (as Go programs do), "
                "or is started without LD_PRELOAD; for disk faults, let the harness start it with "
                f"--env-option {INTERCEPT_OPTION}=seccomp, or choose other faults"
            )

    async def _check_preferred_supervisor(self, process: str) -> None:
        """Raise `SupervisorUnsuitable` if the library may track a started process better.

        For example, the supervisor counts every io_uring as a bypass, whereas the library sees
        that the ring of Node.js only batches `epoll_ctl`.
        """
        machine = self.machine(process)
        if await machine.shell.run(inspection.bypasses_script(machine.data)):
            raise SupervisorUnsuitable(
                f"the seccomp supervisor cannot track {process}; pass --env-option "
                f"{INTERCEPT_OPTION}=preload"
            )
        needs_library = self._needs_clocks and process in self.nodes
        if needs_library and not (await machine.for_clocks_only().send_command()).listens:
            raise UsageError(f"{process} does not use the C library: {NO_CLOCK_FAULTS}")

    # --- disks

    async def slow_disk(self, process: str, fsync_ms: int) -> int:
        return (await self._require_controller(process).send_command("slow", fsync_ms)).syncs

    async def fail_disk(self, process: str, call: DiskCall, part: float | None) -> int:
        if call in RESOURCE_CALLS:
            return await self._set_shortage(process, call, is_active=part is not None)
        # 0 turns the fault off, so the fraction is sent in millionths plus one.
        value = 0 if part is None else 1 + round(part * MILLION)
        counters = await self._require_controller(process).send_command(call, value)
        return {"sync": counters.failed_syncs, "write": counters.failed_writes}.get(
            call, counters.failed_reads
        )

    async def _set_shortage(self, process: str, call: DiskCall, *, is_active: bool) -> int:
        if is_active and call in LIBRARY_ONLY_CALLS and process in self._supervised:
            raise EnvironmentFailed(f"{process}: {NO_PROCESS_FAULTS}")
        kinds = (None, *RESOURCE_CALLS)
        seed = stream(self.given.seed, f"shortage/{process}").getrandbits(32)
        value = seed * len(kinds) + kinds.index(call) if is_active else 0
        counters = await self._require_controller(process).send_command("shortage", value)
        return counters.failed_in_shortage

    async def power_off(self, nodes: Sequence[str]) -> LostPower:
        machines = {
            process: self._require_controller(process) for process in self._processes_on(nodes)
        }
        alive = [process for process in machines if await self.state(process) != "dead"]
        await asyncio.gather(*(self.kill(process, drop_held=True) for process in alive))
        self._power_losses += 1
        done = await asyncio.gather(*(self._discard_unsynced(*each) for each in machines.items()))
        losses = [loss for loss, _ in done]
        files = [
            file
            for process, (loss, copies) in zip(machines, done, strict=True)
            for file in damaged_files(process, loss.damage, copies)
        ]
        untracked = sorted({path for each in losses for path in each.untracked})
        by_process = dict(zip(machines, losses, strict=True)).items()
        zero_tails = [
            ZeroTail(process, printable_name(name), count)
            for process, loss in by_process
            for name, count in sorted(loss.zero_tails.items())[:MAX_LISTED_FILES]
        ]
        return LostPower(
            sum(each.bytes for each in losses),
            sum(each.names for each in losses),
            tuple(f"{process}: {why}" for process, loss in by_process for why in loss.bypassed),
            tuple(path[-MAX_PATH_CHARS:] for path in untracked[:MAX_LISTED_FILES]),
            tuple(zero_tails),
            tuple(files),
        )

    async def _discard_unsynced(
        self, process: str, machine: DiskClockController
    ) -> tuple[power.Loss, list[FileCopies]]:
        counters = await machine.send_command("stores")
        if counters.unrecorded:
            raise EnvironmentFailed(
                f"cannot track which data {process} has synced to disk, because "
                f"{machine.data}/{STATE_DIR} is not writable"
            )
        script = inspection.inspect_script(machine.data, self._data_dirs.get(process, ()))
        listed = await machine.shell.run(script)
        cache, files = inspection.parse_inspection(
            listed, is_ext4=self.given.own.get(FILE_SYSTEM_OPTION) != "xfs"
        )
        # The server wrote but was never seen to sync, so it may sync with direct system calls.
        if counters.unwatched and not counters.syncs and cache.audit.has_writes:
            cache.audit.found.append(UNOBSERVED_SYNCS_REASON)
        is_fallback = self._interceptor() == "auto" and process not in self._supervised
        cache.audit.suspects_overwrites = is_fallback and not self.calls_libc
        rng = stream(self.given.seed, f"disk/{process}/{self._power_losses}")
        loses_all = self.given.own.get(UNSYNCED_OPTION) == "lost"
        patterns = self.ignored_files(process)
        if process in self._supervised_by_preference:  # it sees the library open the clocks' file
            patterns.append(f"../{STATE_DIR}/clocks-*")
        ignored = await declarations.resolve_ignored(machine, patterns)
        loss = power.plan_power_loss(
            machine.data, cache, files, None if loses_all else rng, ignored
        )
        copyable = self._copyable(process, loss.damage, cache, files)
        copies = await copying.run_with_copies(machine, loss.script, copyable)
        untracked = await declarations.undeclared_files(machine, cache.opened_outside, ignored)
        return loss._replace(untracked=untracked), copies

    def _copyable(
        self,
        process: str,
        damage: Sequence[Damage],
        cache: PageCache,
        files: Mapping[str, FileStat],
    ) -> list[Damage]:
        """Return the damaged files that can hold only data of this run.

        The harness never empties a further data directory, so it may hold earlier data. Names in
        such a directory are absolute.
        """
        if not isinstance(self, CanStart):
            return []
        created = self._created_files.get(process, frozenset()).union(cache.usage.created)
        if process in self._data_dirs:
            self._created_files = {**self._created_files, process: created}

        def is_new(name: str, event: FileDamaged) -> bool:
            is_replaced = event.undone is not None and event.size_after is not None
            return not is_replaced and name in files and files[name].inode in created

        return [each for each in damage if not os.path.isabs(each.name) or is_new(*each[:2])]

    # --- clocks

    def _clock_controller(self, node: str) -> DiskClockController:
        return self._require_controller(self._processes_on([self.processes.get(node, node)])[0])

    async def _change_clock(self, node: str, command: str, value: int) -> None:
        with_library = self._supervised_by_preference if self._needs_clocks else frozenset()
        on_host = self._processes_on([self.processes.get(node, node)])
        if (self._supervised - with_library).intersection(on_host):
            raise EnvironmentFailed(f"{node}: {NO_CLOCK_FAULTS}")
        await self._clock_controller(node).send_command(command, value)

    async def drift_clock(self, node: str, ppm: int) -> None:
        await self._change_clock(node, "drift", ppm)

    async def jump_clock(self, node: str, ns: int) -> None:
        await self._change_clock(node, "jump", ns)

    async def clock_error(self, node: str) -> tuple[int, int]:
        counters = await self._clock_controller(node).send_command()
        return counters.wall_ns, counters.monotonic_ns


async def _upload(source: Path, shell: Shell, destination: str) -> None:
    """Copy an executable to a host. The rename is atomic, because hosts may share the folder."""
    content = base64.encodebytes(await asyncio.to_thread(source.read_bytes)).decode()
    path = shlex.quote(destination)
    await shell.run(
        f'set -e\nmkdir -p "$(dirname {path})"\n'
        f"base64 -d > {path}.$$ <<'BASE64'\n{content}BASE64\n"
        f"chmod +x {path}.$$\nmv -f {path}.$$ {path}\n"
    )
