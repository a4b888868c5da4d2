"""The processes of a run: how the harness starts them, or attaches to running ones.

`Deployment` and `AttachedDeployment` have the same interface, so callers need not distinguish them.
"""

import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path, PurePath

from harness.environments.protocol import (
    CanAdopt,
    CanStart,
    ProcessSpec,
    Remote,
    ServesApplications,
)
from harness.environments.zones import placement_of, spread_hosts
from harness.errors import EnvironmentFailed, UsageError
from harness.host import Address, Host
from harness.inputs.search_path import python_command
from harness.redis.cluster_nodes import parse_cluster_nodes
from harness.redis.info import parse_info_fields
from targets.control import ControlPath
from targets.memorydb_py.configuration import Configuration
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.processes import PASSWORD_ENV_VAR, SECRET_ENV_VAR, Parts
from targets.memorydb_py.slots.ownership import format_slot_ranges
from targets.memorydb_py.snapshots.object_store import (
    DirectoryObjectStore,
    DiskObjectStore,
    ObjectStore,
    RemoteObjectStore,
    ShardObjectStore,
    serve_objects,
)
from targets.memorydb_py.snapshots.snapshotter import SnapshotSettings
from targets.memorydb_py.thresholds import DEFINITIONS
from targets.memorydb_py.topology import TopologyMonitor

# Each process is specified twice: by the coroutine that a simulation runs, and by the command line
# of `__main__` for a real process. The two stand side by side so that differences are visible.

SNAPSHOTTER = "snapshotter"
OBJECTS = "objects"
SERVER_MODULE = "targets.memorydb_py"
# These modules import the code of every role, so that a forked process has little left to import.
SERVER_IMPORTS = (
    "targets.memorydb_py.arguments",
    "targets.memorydb_py.node.commands",
    "targets.memorydb_py.snapshots.snapshotter",
    "targets.engine.python",
    "targets.bugs",
    "uvloop",
)


class ProcessSpecs:
    """Builds the `ProcessSpec` of each process from the current configuration.

    Attributes:
        settings: The settings of the nodes.
        simulated: In a simulation, the most recently started `Node` object, by node name.
    """

    def __init__(
        self,
        env: CanStart,
        parts: Parts,
        module: str,
        configuration: Configuration,
        *,
        azs: Sequence[str],
        shards: TopologyMonitor,
        logs: Collection[str],
        bug: Sequence[str],
    ) -> None:
        """Create the builder for one run.

        Args:
            module: The Python module that real processes run with `python -m`.
            logs: The names of the logs. The collection is read at each start, so a restarted
                process also serves the shards that were added since.
            bug: The command-line arguments that enable a deliberate bug, if any.
        """
        self.settings = configuration.settings
        self._env = env
        self._parts = parts
        self._users = configuration.users
        self._user_options = configuration.given
        self._snapshot_interval = configuration.snapshots
        self._throttled = configuration.throttled
        self._azs = azs
        self._shards = shards
        self._logs = logs
        self._python = env.program("python", None) if isinstance(env, Remote) else sys.executable
        self._module_and_bug = module, bug
        self._started_azs: dict[str, None] = {}
        self._addresses: dict[str, Address] = {}
        self.simulated: dict[str, Node] = {}

    def spec_for(self, process: str) -> ProcessSpec:
        """Return how to start a node, an AZ, the snapshotter or the object store."""
        spec = self._role_spec(process)
        # A user's own module might have to run before these imports.
        is_bundled = self._module_and_bug[0] == SERVER_MODULE
        return replace(spec, fork_after_imports=SERVER_IMPORTS) if is_bundled else spec

    def _role_spec(self, process: str) -> ProcessSpec:
        if process == SNAPSHOTTER:
            return self._snapshotter_spec()
        if process == OBJECTS:
            return self._object_store_spec()
        return self._az_spec(process) if process in self._azs else self._node_spec(process)

    def node_addresses(self) -> Mapping[str, Address]:
        """Return the addresses of the nodes as clients and other nodes know them.

        Nodes know each other by their first addresses. If a node's address for applications
        changes, the fault proxy rewrites it in replies.
        """
        env = self._env
        address_of = (
            env.public_address if isinstance(env, ServesApplications) else env.control_address
        )
        nodes = {node: self._addresses.setdefault(node, address_of(node)) for node in env.nodes}
        if self._env.simulated:
            return {node: (node, port) for node, (_, port) in nodes.items()}
        return nodes

    @property
    def snapshot_dir(self) -> PurePath:
        """The directory in which real processes store snapshots."""
        return PurePath(self._env.data_dir(SNAPSHOTTER)).parent / "snapshots"

    def _snapshotter_spec(self) -> ProcessSpec:
        node, objects = self._env.processes[SNAPSHOTTER], self._object_store_client(SNAPSHOTTER)
        nearest_azs, version = self._azs_nearest_first(node), self.settings.engine_version
        settings = SnapshotSettings(
            every=self._snapshot_interval,
            throttled=self._throttled,
            version=version,
            thresholds=self.settings.thresholds,
        )

        async def main(host: Host) -> None:
            assert objects is not None
            await self._parts.snapshotter(host, nearest_azs, list(self._logs), objects, settings)

        argv = self._common_argv("snapshotter", SNAPSHOTTER, nearest_azs) + self._shard_args()
        argv += ["--every", str(self._snapshot_interval), "--option", f"engine-version={version}"]
        argv += self._threshold_args()
        if self._throttled:
            argv.append("--throttle")
        env = self._secret_env()
        return ProcessSpec(name=SNAPSHOTTER, node=node, argv=argv, main=main, env=env)

    def _object_store_spec(self) -> ProcessSpec:
        node = self._env.processes[OBJECTS]

        async def main(host: Host) -> None:
            await serve_objects(host, DiskObjectStore(host.disk), self._parts.secret)

        argv = self._common_argv("objects", OBJECTS, [])
        argv += ["--snapshots", str(self.snapshot_dir)]
        return ProcessSpec(name=OBJECTS, node=node, argv=argv, main=main, env=self._secret_env())

    def _az_spec(self, name: str) -> ProcessSpec:
        """Return how to start an AZ. Only its first start passes `--create`.

        An AZ that lost its disk and restarted with `--create` would vote without the entries that
        it had acknowledged, and those entries could be lost.
        """
        create, logs = name not in self._started_azs, list(self._logs)
        self._started_azs.setdefault(name)

        async def main(host: Host) -> None:
            await self._parts.az(host, self._azs, logs, create=create)

        argv = self._common_argv("az", name, [name, *(az for az in self._azs if az != name)])
        argv += self._shard_args() + self._threshold_args()
        if create:
            argv.append("--create")
        node = self._env.processes[name]
        return ProcessSpec(name=name, node=node, argv=argv, main=main, env=self._secret_env())

    def _node_spec(self, name: str) -> ProcessSpec:
        nearest_azs, settings, objects = (
            self._azs_nearest_first(name),
            self.settings,
            self._object_store_client(name),
        )
        shard = self._shards.shard_of(name).as_shard()
        nodes = {n: at for n, at in self.node_addresses().items() if n in shard.nodes}
        slots = [(first, last, 0) for first, last in shard.slots]
        context = NodeContext(
            nodes=nodes,
            shard=shard.name,
            slots=slots,
            users=self._users,
            objects=None if objects is None else ShardObjectStore(objects, shard.name),
            # The harness must find deliberate bugs from outside, so with such a bug the server does
            # not check its own replies for uncommitted data.
            checks_replies=self._env.simulated and not self._module_and_bug[1],
        )

        async def main(host: Host) -> None:
            self.simulated[name] = self._parts.node(host, nearest_azs, settings, context)
            if self._parts.inspector is not None:
                self._parts.inspector.add_node(self.simulated[name])
            await self.simulated[name].run()

        argv = self._common_argv("node", name, nearest_azs)
        argv += ["--shard", shard.name, "--slots", format_slot_ranges(slots)]
        for node, (host, port) in nodes.items():
            argv += ["--node", f"{node}={host}:{port}"]
        for option, value in {
            **self._user_options,
            "engine-version": settings.engine_version,
        }.items():
            # The password goes into the environment, because every user can see a command line.
            if option != "requirepass":
                argv += ["--option", f"{option}={value}"]
        env = self._secret_env()
        if settings.requirepass or self._users:  # an inherited password would override the users'
            env[PASSWORD_ENV_VAR] = settings.requirepass
        files = {"users.acl": self._users} if self._users else {}
        if files:  # ACL LOAD would reread this copy, and report success without the user's edits
            argv += ["--acl-file", *files, "--no-acl-load"]
        return ProcessSpec(name=name, node=name, argv=argv, main=main, env=env, files=files)

    # --- helpers for all kinds of process

    def _azs_nearest_first(self, host: str) -> list[str]:
        """Return the AZs in order of preference, starting with the AZ that runs on `host`."""
        return sorted(self._azs, key=lambda az: (self._env.processes[az] != host, az))

    def _object_store_client(self, process: str) -> ObjectStore | None:
        """Return the object store as a simulated process sees it; None without snapshots."""
        if not self._snapshot_interval:
            return None
        address = partial(self._env.address, OBJECTS, seen_from=process)
        return RemoteObjectStore(address, self._parts.secret, self.settings.thresholds)

    def _secret_env(self) -> dict[str, str]:
        """Return the log's secret as an environment variable, because command lines are public."""
        return {SECRET_ENV_VAR: self._parts.secret.decode()}

    def _threshold_args(self) -> list[str]:
        """Return the thresholds that were set or derived, for a process other than a node."""
        argv = []
        for name, definition in DEFINITIONS.items():
            value = getattr(self.settings.thresholds, name.replace("-", "_"))
            if name in self._user_options or value != definition.default:
                argv += ["--option", f"{name}={value}"]
        return argv

    def _shard_args(self) -> list[str]:
        return [arg for shard in self._logs for arg in ("--shard", shard)]

    def _common_argv(self, role: str, name: str, azs: Sequence[str]) -> list[str]:
        """Return the arguments that every role takes: name, addresses and snapshot location."""
        env, (module, bug) = self._env, self._module_and_bug
        host, port = env.control_address(name)
        argv = [*python_command(module, role, "--name", name, python=self._python), *bug]
        argv += ["--listen", f"{host}:{port}"]
        if isinstance(env, Remote) and (dials := env.dials_from(name)):
            argv += ["--dial-from", "{}-{}".format(*dials)]
        for az in azs:
            host, port = env.control_address(az) if az == name else env.address(az, seen_from=name)
            argv += ["--az", f"{az}={host}:{port}"]
        if self._snapshot_interval and role in ("node", "snapshotter"):
            if OBJECTS in env.processes:
                host, port = env.address(OBJECTS, seen_from=name)
                argv += ["--objects", f"{host}:{port}"]
            else:
                argv += ["--snapshots", str(self.snapshot_dir)]
        return argv


def declare_auxiliary_processes(env: CanStart, azs: Sequence[str], *, snapshots: bool) -> None:
    """Declare the AZs, the snapshotter and the object store to the environment.

    The AZs run on the nodes' hosts. The object store is a separate process only if the machines
    share no directory. With availability zones, each zone has one AZ, and the snapshotter and the
    object store are regional.
    """
    for az, host in spread_hosts(env, {az: f"n{i + 1}" for i, az in enumerate(azs)}).items():
        env.declare(az, host)
    if snapshots:
        env.declare(SNAPSHOTTER, SNAPSHOTTER if placement_of(env) else "n1")
        if env.simulated or (isinstance(env, Remote) and not env.shared_files):
            env.declare(OBJECTS, OBJECTS if env.simulated else "n1")


def describe_auxiliary_processes(processes: Iterable[str], azs: Sequence[str]) -> dict[str, str]:
    """Return what each of the processes does that is not a node, for readers of a report."""
    purposes = dict.fromkeys(azs, "a replica of the transaction log, one per availability zone")
    purposes[SNAPSHOTTER] = "takes snapshots, so that the log can be trimmed"
    purposes[OBJECTS] = "the object store, which holds the snapshots"
    return {name: purposes[name] for name in processes if name in purposes}


async def query_log_position(control: ControlPath, node: str) -> int | None:
    """Return a node's log position from INFO replication, or None if the query fails."""
    try:
        info = parse_info_fields(await control.ask(node, "INFO", "replication", timeout_s=1.0))
        return int(info["master_repl_offset"])
    except EnvironmentFailed, KeyError, ValueError:
        return None


class Deployment:
    """The processes of a run that the harness starts.

    Attributes:
        store: The name of the object store process, or None.
        trims: Whether the logs are trimmed during the run.
    """

    def __init__(
        self,
        env: CanStart,
        control: ControlPath,
        specs: ProcessSpecs,
        azs: Sequence[str],
        secret: bytes,
        spec_of: Callable[[str], ProcessSpec] | None = None,
    ) -> None:
        """Create the deployment.

        Args:
            spec_of: Returns how to start a process. The default asks `specs`.
        """
        self._spec_of = spec_of or specs.spec_for
        self.store = OBJECTS if OBJECTS in env.processes else None
        self.trims = SNAPSHOTTER in env.processes
        self._env = env
        self._control = control
        self._specs = specs
        self._azs = azs
        self._secret = secret

    async def begin(self) -> None:
        """Start all processes in dependency order."""
        first = [] if self.store is None else [self.store]
        for process in (*first, *self._azs, *self.upgradable):
            await self.start(process)

    async def start(self, process: str) -> None:
        """Start or restart one process."""
        await self._env.start(self._spec_of(process))

    def objects(self) -> ObjectStore | None:
        """Return the object store as the harness sees it, None without snapshots."""
        if self.store is not None:
            return RemoteObjectStore(partial(self._env.control_address, self.store), self._secret)
        return DirectoryObjectStore(Path(self._specs.snapshot_dir)) if self.trims else None

    async def known_as(self, node: str, other: str) -> Address:
        """Return the address under which the node `other` knows `node`."""
        return self._specs.node_addresses()[node]

    async def entries(self, node: str) -> int | None:
        """Return a node's log position, or None if it is unavailable."""
        if not self._env.simulated:
            return await query_log_position(self._control, node)
        # Read it directly: a request would change the simulated run of this seed.
        found = self._specs.simulated.get(node)
        dead = await self._env.state(node) == "dead"
        return None if dead or found is None else found.shard.progress.n

    @property
    def upgradable(self) -> Sequence[str]:
        """The processes that have an engine version: the nodes and the snapshotter."""
        return [*self._env.nodes, *([SNAPSHOTTER] if self.trims else [])]

    def upgrade(self) -> str:
        """Raise the engine version of processes started from now on; return the new version."""
        settings = self._specs.settings
        settings = replace(settings, engine_version=settings.engine_version + 1)
        self._specs.settings = settings
        return str(settings.engine_version)


class AttachedDeployment:
    """The counterpart of `Deployment` for processes that were running before the run.

    Each AZ must run in a container that has the AZ's name.
    """

    store: str | None = None
    trims = True  # Assume that the logs are trimmed, because the snapshot settings are unknown.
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
                f"set the {SECRET_ENV_VAR} environment variable "
                "to the shared secret of the running transaction log"
            )

    async def start(self, process: str) -> None:
        await self._env.revive(process)

    def objects(self) -> ObjectStore | None:
        return None

    async def known_as(self, node: str, other: str) -> Address:
        """Return the address of `node` in the CLUSTER NODES reply of the node `other`."""
        node_id = str(await self._control.ask(node, "CLUSTER", "MYID"))
        for member in parse_cluster_nodes(str(await self._control.ask(other, "CLUSTER", "NODES"))):
            if member.id == node_id:
                return member.address
        raise EnvironmentFailed(f"{other} does not list {node} in CLUSTER NODES")

    async def entries(self, node: str) -> int | None:
        return await query_log_position(self._control, node)

    def upgrade(self) -> str:
        raise EnvironmentFailed("the harness can upgrade only processes that it has started")
