"""The processes of a run: those that the harness starts, or those that it finds running.

`Deployment` and `Attachment` answer the same questions, so that nobody else has to know which of
the two it is.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from harness.environments.protocol import CanAdopt, CanStart, ProcessSpec, Remote
from harness.errors import EnvironmentFailed, UsageError
from harness.host import Address
from targets.control import ControlPath, fields
from targets.memorydb_py.processes import SECRET
from targets.memorydb_py.snapshots.object_server import RemoteStore
from targets.memorydb_py.snapshots.objects import Directory, ObjectStore
from targets.memorydb_py.specs import OBJECTS, SNAPSHOTTER, Specs


def declare(env: CanStart, azs: Sequence[str], *, snapshots: bool) -> None:
    """Announce the processes that are no nodes. The AZs are on the nodes' hosts. The object store
    is a process where machines share no folder."""
    for i, az in enumerate(azs):
        env.declare(az, f"n{i + 1}")
    if snapshots:
        env.declare(SNAPSHOTTER, "n1")
        if env.simulated or (isinstance(env, Remote) and not env.shared_files):
            env.declare(OBJECTS, OBJECTS if env.simulated else "n1")


async def entries_of(control: ControlPath, node: str) -> int | None:
    try:
        said = fields(await control.ask(node, "INFO", "replication", timeout_s=1.0))
        return int(said["master_repl_offset"])
    except (EnvironmentFailed, KeyError, ValueError):
        return None


class Deployment:
    """Processes that the harness starts. `store`: the one with the object store, if there is one.
    `trims`: whether the logs are trimmed during the run."""

    def __init__(
        self,
        env: CanStart,
        control: ControlPath,
        specs: Specs,
        azs: Sequence[str],
        secret: bytes,
        spec_of: Callable[[str], ProcessSpec] | None = None,
    ) -> None:
        """`spec_of`: returns how to start a process, by default as `specs` describes it."""
        self._spec_of = spec_of or specs.of
        self.store = OBJECTS if OBJECTS in env.processes else None
        self.trims = SNAPSHOTTER in env.processes
        self._env = env
        self._control = control
        self._specs = specs
        self._azs = azs
        self._secret = secret

    async def begin(self) -> None:
        """Start every process, after those that it needs."""
        first = [] if self.store is None else [self.store]
        for process in (*first, *self._azs, *self.upgradable):
            await self.start(process)

    async def start(self, process: str) -> None:
        """Start a process that does not run."""
        await self._env.start(self._spec_of(process))

    def objects(self) -> ObjectStore | None:
        """Return the object store as the harness sees it, None without snapshots."""
        if self.store is not None:
            return RemoteStore(partial(self._env.control_address, self.store), self._secret)
        return Directory(Path(self._specs.folder)) if self.trims else None

    async def known_as(self, node: str, other: str) -> Address:
        """Return the address by which another node knows a node."""
        return self._specs.addresses()[node]

    async def entries(self, node: str) -> int | None:
        """Return how many entries of its shard's log a node has; None if it does not say."""
        if not self._env.simulated:
            return await entries_of(self._control, node)
        # A request would make another run of the same seed.
        found = self._specs.simulated.get(node)
        dead = await self._env.state(node) == "dead"
        return None if dead or found is None else found.shard.progress.n

    @property
    def upgradable(self) -> Sequence[str]:
        """The processes that have a version."""
        return [*self._env.nodes, *([SNAPSHOTTER] if self.trims else [])]

    def upgrade(self) -> str:
        """Have processes that are started from now on write entries that older ones do not know;
        return their version."""
        settings = self._specs.settings
        settings = replace(settings, engine_version=settings.engine_version + 1)
        self._specs.settings = settings
        return str(settings.engine_version)


class Attachment:
    """Processes that run already, with containers of the AZs' names. See `Deployment`."""

    store: str | None = None
    trims = True  # as far as is known
    upgradable: Sequence[str] = ()

    def __init__(
        self, env: CanAdopt, control: ControlPath, azs: Sequence[str], secret: bytes
    ) -> None:
        self._env = env
        self._control = control
        self._secret = secret
        for az in azs:
            env.adopt(az)

    async def begin(self) -> None:
        if not self._secret:
            raise UsageError(
                f"set the {SECRET} environment variable to the shared secret of the running "
                "transaction log"
            )

    async def start(self, process: str) -> None:
        await self._env.revive(process)

    def objects(self) -> ObjectStore | None:
        return None

    async def known_as(self, node: str, other: str) -> Address:
        own = str(await self._control.ask(node, "CLUSTER", "MYID"))
        for line in str(await self._control.ask(other, "CLUSTER", "NODES")).splitlines():
            name, at, *_ = line.split()
            if name == own:
                host, _, port = at.partition("@")[0].rpartition(":")
                return host, int(port)
        raise EnvironmentFailed(f"{other} does not list {node} in CLUSTER NODES")

    async def entries(self, node: str) -> int | None:
        return await entries_of(self._control, node)

    def upgrade(self) -> str:
        raise EnvironmentFailed("the harness can upgrade only processes that it has started")
