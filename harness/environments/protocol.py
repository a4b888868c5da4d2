"""The interface of an environment, which runs the processes of the system under test.

`Environment` is the part that all environments implement. Each optional capability is a separate
protocol, such as `CanKill`: a fault declares the capability that it needs, and receives an
environment of that type. Methods that may touch another machine are asynchronous.

An environment is a class that takes `EnvironmentOptions`, registered by an entry point in the group
`harness.environments`, or passed as `module:Class`.
"""

from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from os import PathLike
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple, Protocol, runtime_checkable

from harness.environments.file_copies import DamagedFile
from harness.environments.nodes import CLIENT
from harness.errors import UsageError
from harness.history.event_types.observations import LongComputation
from harness.history.record import EnvironmentInfo
from harness.host import Address, Host
from harness.inputs.credentials import Credentials
from harness.inputs.deployment_options import Place, options_set_in
from harness.registry import Group
from harness.spec import SimulatorConfig

# A grudge maps a process to the processes whose packets it drops.
Grudge = Mapping[str, frozenset[str]]
Main = Callable[[Host], Coroutine[Any, Any, None]]


@dataclass(frozen=True, kw_only=True)
class EnvironmentOptions:
    """The constructor arguments of an environment.

    An environment raises `UsageError` for options that it does not support.

    Attributes:
        nodes: The number of nodes.
        run_dir: The run's local directory, in which logs are collected.
        addresses: The addresses of servers that are already running, as host:port,….
        first_port: The port of the first node; the other nodes use the following ports.
        faults: Whether the run injects any fault.
        place: The values of the options that say where nodes run, such as --hosts.
        world: The simulator's configuration.
        trace: The file for the simulator's trace.
        credentials: The credentials of servers that are already running.
        only_listed: The environment is created only to list its capabilities. It will not be
            opened, and must not inspect this machine.
        own: The values of `--env-option`. The environment's class declares these options in
            `options`, a mapping from name to help text.
        target_protocol: The target's `Database.protocol`, which decides how running servers are
            identified; None allows every protocol.
    """

    nodes: int
    run_dir: Path
    seed: int = 0
    addresses: str | None = None
    first_port: int | None = None
    faults: bool = False
    place: Place = field(default_factory=Place)
    world: SimulatorConfig | None = None
    trace: Path | None = None
    credentials: Credentials = field(default_factory=Credentials)
    only_listed: bool = False
    own: Mapping[str, str] = field(default_factory=dict)
    target_protocol: str | None = None

    def refuse_addresses(self, name: str) -> None:
        """Raise `UsageError` if addresses were passed; for environments that start their nodes."""
        if self.addresses is not None:
            raise UsageError(
                f"--nodes {self.addresses}: --env {name} starts its own nodes and does not accept "
                "addresses; pass a number of nodes, or omit --env"
            )

    def refuse_place(self, name: str, *takes: str) -> None:
        """Raise `UsageError` for options, such as --hosts, that an environment does not accept.

        Args:
            name: The environment's name.
            takes: Flags of other environments that this environment also accepts.
        """
        for option in options_set_in(self.place):
            if name not in option.environments and option.flag not in takes:
                raise UsageError(f"{option.flag} cannot be used with --env {name}")


@dataclass(frozen=True, kw_only=True)
class ProcessSpec:
    """Describes how to start one process of the target.

    Attributes:
        node: The node on whose host it runs, or the name of its own host.
        argv: The command line of a real process, which runs in its data directory.
        main: The coroutine function to run in the simulator.
        env: Additional environment variables.
        unset_prefixes: The process inherits no variable of the harness that starts with one of
            these prefixes.
        files: File contents by name, written to the data directory before the start and readable
            only by the owner.
        fork_after_imports: If `argv` comes from `python_command`, the modules that the environment
            may import once for several processes, which it then forks. Importing these modules must
            neither start a thread nor depend on the working directory.
        data_dirs: Further directories with the process's data, which power and disk faults affect.
        ignore_files: Glob patterns of files that hold no data, such as logs. Any other file that
            the process writes outside its data directories is a blind spot of a power loss.
    """

    name: str
    node: str
    argv: Sequence[str] = ()
    main: Main | None = None
    env: Mapping[str, str] = field(default_factory=dict)
    files: Mapping[str, bytes] = field(default_factory=dict)
    fork_after_imports: Sequence[str] = ()
    unset_prefixes: tuple[str, ...] = ()
    data_dirs: Sequence[str] = ()
    ignore_files: Sequence[str] = ()

    def __post_init__(self) -> None:
        """Check the types early, so that a TypeError's traceback shows the target's code."""
        for value in (*self.argv, *self.env.values()):
            if not isinstance(value, str | PathLike):
                raise TypeError(
                    "the arguments and environment variables of a process must be strings, not "
                    f"{value!r}"
                )


@dataclass(frozen=True, kw_only=True)
class Exit:
    """Records when and how a process exited.

    Attributes:
        code: The exit code, negative for a signal.
        time: Nanoseconds since the start of the run.
        expected: Whether the harness killed the process, or asked it to shut down.
        code_known: False if `code` is meaningless, as for a daemon that is not a child of the
            harness.
        log_lines: The number of lines in the process's log at the exit, including the lines of
            earlier starts; None if unknown.
    """

    process: str
    code: int
    time: int
    expected: bool
    code_known: bool = True
    log_lines: int | None = None


@runtime_checkable
class Environment(Protocol):
    """Runs the nodes under test, and provides their addresses, states and logs.

    An environment may also have the attribute `destination`: one line without secrets that names
    the resolved engine, cluster or hosts. It is printed before the first fault, and may be read
    before `open`.

    Attributes:
        simulated: Whether time is virtual, and the network is simulated. See also `runs_models`.
        processes: The host of each declared process, nodes first. A node's host has the node's
            name.
        client_hosts: The hosts from which clients connect.
        exits: The process exits so far.
    """

    name: str
    simulated: bool
    nodes: tuple[str, ...]
    processes: dict[str, str]
    client_hosts: tuple[str, ...]
    exits: list[Exit]

    def now(self) -> int:
        """Return the nanoseconds since the start of the run."""
        ...

    def run(self, main: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine to its end, on the event loop of this environment."""
        ...

    def address(self, process: str, *, seen_from: str) -> Address:
        """Return the address at which another process or a client host reaches a process."""
        ...

    def control_address(self, process: str) -> Address:
        """Return the address for the harness's admin connections, which link faults do not
        affect."""
        ...

    async def open(self) -> None:
        """Prepare the environment, before any process is started."""
        ...

    async def state(self, process: str) -> str:
        """Return the process' state: `running`, `paused` or `dead`."""
        ...

    async def log_tail(self, process: str, lines: int = 2) -> str:
        """Return the last lines that a process printed, for an error message."""
        ...

    async def logs(self) -> Mapping[str, str | None]:
        """Return the available logs of the target's processes by name; None for a lost log.

        The logs are also stored in `logs/` in the run's directory.
        """
        ...

    async def helpers_ended(self) -> list[str]:
        """Return the harness's own processes, such as the fault proxy, that exited unexpectedly."""
        ...

    async def close(self) -> None:
        """Stop everything; safe to call at any point, more than once."""
        ...

    def describe(self) -> EnvironmentInfo:
        """Return the description of the environment that is stored with the results."""
        ...


def runs_models(env: Environment | EnvironmentClass) -> bool:
    """Return whether the servers are Python models: coroutines that take a `Host`.

    A run with models omits some waits and probes, because the seeds of stored runs and of
    regression tests depend on every message. A simulated real server gets all of them.
    """
    return getattr(env, "runs_models", env.simulated)


@runtime_checkable
class SimulatesBinaries(Environment, Protocol):
    """A simulation whose processes are real programs.

    Attributes:
        long_computations: The periods in which a program was charged much virtual time.
    """

    long_computations: list[LongComputation]

    def admit_binary(self, binary: Path, version: str) -> None:
        """Record a binary that the run may start. Raises `UsageError` if it cannot be simulated."""
        ...


@runtime_checkable
class StreamsLogs(Environment, Protocol):
    """Streams the logs of processes.

    Attributes:
        on_log: Called synchronously with the process and the text, whenever a process logs.
    """

    on_log: Callable[[str, str], None]


@runtime_checkable
class CanInspectHosts(Protocol):
    """An environment class that can check its hosts before a run."""

    @staticmethod
    async def look_at(place: Place) -> Sequence[tuple[str, bool, str]]:
        """Return for each host its name, whether it supports partitions, and a description."""
        ...


@runtime_checkable
class CanStart(Environment, Protocol):
    """An environment that starts the target's processes, rather than using running servers."""

    def declare(self, process: str, host: str) -> None:
        """Declare a process other than a node, such as a Sentinel. Call this before `open`.

        Args:
            host: The node whose host the process shares, or the name of a separate host.
        """
        ...

    def data_dir(self, process: str) -> str:
        """Return the data directory of a process, on the machine where it runs."""
        ...

    async def start(self, spec: ProcessSpec) -> None:
        """Start a process; raises `EnvironmentFailed`."""
        ...


@runtime_checkable
class HasNamedPorts(CanStart, Protocol):
    """An environment that gives each process several ports, such as `client` and `peer`.

    A fault on the link between two processes affects all ports.
    """

    def declare_ports(self, names: Sequence[str]) -> None:
        """Give every process these ports, in addition to `client`. Call it before `open`."""
        ...

    def address(self, process: str, *, seen_from: str, port: str = CLIENT) -> Address:
        """Return the address at which another process or a client host reaches a port."""
        ...

    def control_address(self, process: str, port: str = CLIENT) -> Address:
        """Return the address on which a process must listen. Link faults do not affect it."""
        ...


MAX_OUTPUT_BYTES: Final = 1 << 20  # for each of a command's stdout and stderr


class CommandResult(NamedTuple):
    """The exit code and output of a command that `CanExecute.execute` ran."""

    code: int
    stdout: str
    stderr: str


@runtime_checkable
class CanExecute(CanStart, Protocol):
    """An environment that runs administrative programs, such as initdb, where a node runs."""

    async def execute(self, spec: ProcessSpec, *, timeout_s: float) -> CommandResult:
        """Run `spec.argv` to completion, on the host and in the data directory of `spec.name`.

        That process need not be running. The program reaches every process at the address that
        `spec.name` uses, and faults on that process may block or kill it. No argument is
        interpreted by a shell. The result has the last MiB of each output stream.

        Disk and clock faults do not apply to the program. Files that it writes before the process
        first starts, or after a wipe, count as synced.

        Raises `EnvironmentFailed` if the program cannot be started or times out. The program and
        its descendants are killed when the call ends for any reason.
        """
        ...


@runtime_checkable
class CanAnnounce(CanStart, Protocol):
    """An environment for servers that announce their own address to their peers.

    Peers pass the address on, so it must be valid for all of them. Such an environment can also
    partition a single named port, see `nodes.link_end_name`.
    """

    def announce(self) -> None:
        """Give each process one address that all processes use, including the process itself.

        `address` then returns it. Raises `UsageError` if this is not possible. Call this before
        `open`.
        """
        ...


def prepare_ports(env: Environment, ports: Sequence[str], *, announce: bool = False) -> None:
    """Request a database's named ports from an environment. Raises `UsageError`.

    Servers that are already running need no preparation.

    Args:
        announce: Also request one address for each process that all its peers share.
    """
    if named := [port for port in ports if port != CLIENT]:
        if isinstance(env, HasNamedPorts):
            env.declare_ports(named)
        elif isinstance(env, CanStart):
            raise UsageError(
                f"--env {env.name} gives each node only one port, but the database also needs: "
                f"{', '.join(named)}"
            )
    # Environments without `CanAnnounce` have only one address for each process anyway.
    if announce and isinstance(env, CanAnnounce):
        env.announce()


@runtime_checkable
class Remote(CanStart, Protocol):
    """An environment that starts processes in namespaces, in containers or on other hosts.

    These processes are not on the loopback interface, so third parties may be able to reach them,
    and targets set a password. Paths of programs and files refer to the machine on which the
    process runs.

    Attributes:
        shared_files: Whether all processes and the harness see the same file system.
    """

    shared_files: bool

    def program(self, kind: str, given: str | None) -> str:
        """Return a program's path on the machines that run the nodes. Raises `UsageError`.

        Args:
            kind: A name in the entry point group `harness.executables`, the name of any other
                program, or `python` for an interpreter that has this package.
            given: The path that the user passed.
        """
        ...

    def dials_from(self, process: str) -> tuple[int, int] | None:
        """Return the first and last source port for a process's connections; None for any.

        A process that can choose its source ports should use this range, because it shares its IP
        address with other processes.
        """
        ...


@runtime_checkable
class KnowsVersions(Protocol):
    """Reports the versions of server programs that are on other machines."""

    def version_at(self, process: str) -> str:
        """Return the product and version, once the environment is open; empty if unknown."""
        ...


@runtime_checkable
class CanRevive(Environment, Protocol):
    """Restarts servers that the harness did not start, with their original configuration."""

    async def revive(self, process: str) -> None:
        """Start a server that was killed; raises `EnvironmentFailed`."""
        ...


@runtime_checkable
class CanAdopt(CanRevive, Protocol):
    """An environment that can add running processes, such as Sentinels, to the target."""

    def adopt(self, process: str) -> None:
        """Add a running process to the target. Call it before `open`.

        Raises `UsageError` if no process has this name.
        """
        ...


@runtime_checkable
class HasMonitors(CanAdopt, Protocol):
    """An environment that has discovered failover monitors, such as Sentinels.

    Attributes:
        monitors: The names of these processes, for `CanAdopt.adopt`; empty if there are none.
    """

    monitors: Sequence[str]

    def known_as(self, process: str) -> Collection[str]:
        """Return the current host names and IP addresses of a process."""
        ...


@runtime_checkable
class ForwardsPorts(Protocol):
    """An environment whose `control_address` may be a tunnel that only this machine can use."""

    def peer_address(self, process: str) -> Address:
        """Return the current IP address and client port of a process, as its peers see them."""
        ...


def peer_address(env: Environment, process: str) -> Address:
    """Return the current address at which the other servers reach a running server."""
    if isinstance(env, ForwardsPorts):
        return env.peer_address(process)
    return env.control_address(process)


def node_at(env: HasMonitors, address: Address) -> str | None:
    """Return the node that currently has an address which a server reported.

    Returns None for a former address, and for a name that several nodes share.
    """
    host, port = address
    named = [node for node in env.nodes if host.removesuffix(".") in env.known_as(node)]
    nodes = [node for node in named if peer_address(env, node)[1] == port]
    return nodes[0] if len(nodes) == 1 else None


@runtime_checkable
class CanKill(Environment, Protocol):
    """An environment that can kill processes. `CanStart` or `CanRevive` restarts them."""

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
        """SIGKILL a process and its descendants.

        Args:
            drop_held: Also discard the bytes that the process sent and a partition is holding back.
        """
        ...


@runtime_checkable
class CanTerminate(CanKill, Protocol):
    """An environment that can ask processes to shut down."""

    async def terminate(self, process: str) -> None:
        """Send SIGTERM to a process, but not to its descendants, and return at once.

        An exit with code 0 or by that signal then counts as expected. Call `kill` afterwards, even
        if the process has exited.
        """
        ...


@runtime_checkable
class CanExpectExit(CanKill, Protocol):
    """An environment whose processes can be stopped by a command of their own protocol."""

    def expect_exit(self, process: str, *, expected: bool) -> None:
        """Set whether an exit with code 0 is expected. Call `kill` after such an exit."""
        ...


@runtime_checkable
class CanChangeAddress(CanKill, Protocol):
    """An environment that can give a dead process a new address.

    Attributes:
        proxies_peers: Whether the address can also change for the target's other processes.
    """

    proxies_peers: bool

    def client_address(self, process: str) -> Address:
        """Return the address of a process for applications, or else for the first client host."""
        ...

    async def change_address(self, process: str, *, for_peers: bool) -> None:
        """Give a dead process new addresses. Its old addresses refuse connections from now on.

        Args:
            for_peers: Also change the addresses that other processes use; needs `proxies_peers`.
        """
        ...


@runtime_checkable
class CanWipe(CanKill, CanStart, Protocol):
    async def wipe(self, process: str) -> None:
        """Erase the data directory of a dead process."""
        ...


@runtime_checkable
class CanCorruptFiles(CanKill, CanStart, Protocol):
    async def damage(self, process: str, part: float) -> str | None:
        """Flip one bit in the largest file of a dead process, and return the file's name.

        `part` (0 to 1) is the position within the file's first half, so that intact data follows. A
        negative `part` (-1 to 0) counts from the end of the data instead, see `newest_segment` and
        `damaged_bit`. Files that the process has set aside as damaged are ignored. Returns None if
        the process has no data.
        """
        ...


# Corruption at the end of a file hits its last `TAIL_BYTES`, which hold one to three small log
# records.
TAIL_BYTES = 256


def newest_segment(name: str, names: Iterable[str]) -> str:
    """Return the highest-numbered file of the series to which `name` belongs.

    A series consists of the `names` that differ only in a trailing number, such as `log9` and
    `log10`.
    """
    stem = name.rstrip("0123456789")
    series = [other for other in names if other.rstrip("0123456789") == stem]
    return max(series, key=lambda other: (len(other), other), default=name)


def damaged_bit(size: int, part: float) -> tuple[int, int]:
    """Return the byte offset and bit mask to flip in a file; see `CanCorruptFiles.damage`."""
    if part < 0:
        offset, bit = divmod(int(8 * (size + part * min(size, TAIL_BYTES))), 8)
        return offset, 1 << bit
    offset = int(size * part / 2)
    return offset, 1 << offset % 8


@runtime_checkable
class CanSlowDisks(Environment, Protocol):
    async def slow_disk(self, process: str, fsync_ms: int) -> int:
        """Make each sync of a process take `fsync_ms` to twice that; 0 restores the normal time.

        Returns the number of syncs so far.
        """
        ...


# The calls that fail when a resource other than disk space is exhausted.
ResourceCall = Literal["open", "directory-sync", "fork", "pipe"]
DiskCall = Literal["sync", "write", "read", ResourceCall]


@runtime_checkable
class CanFailDisks(Environment, Protocol):
    async def fail_disk(self, process: str, call: DiskCall, part: float | None) -> int:
        """Inject disk errors, or stop with `part=None`. Return the number of failed calls so far.

        Depending on `call`, the next sync fails, or every write that needs space, or every read
        beyond the fraction `part` (0 to 1) of a file. Only an environment that preloads the library
        receives a `ResourceCall`, and then half of those calls fail.
        """
        ...


@runtime_checkable
class Preloads(Environment, Protocol):
    """An environment whose disk and clock faults need an LD_PRELOAD library in its processes."""

    def preload(self) -> None:
        """Load the LD_PRELOAD library into all processes.

        Raises `UsageError`. Call it before `open`.
        """
        ...

    async def check_preloaded(self) -> None:
        """Raise `UsageError` if a running node has not loaded the LD_PRELOAD library."""
        ...


@runtime_checkable
class CanWatchFailpoints(Environment, Protocol):
    async def next_point(
        self,
        is_chosen: Callable[[int], bool],
        named: str | Callable[[str], bool] | None = None,
        *,
        holds: bool = False,
    ) -> tuple[str, str]:
        """Wait until a process reaches a failpoint, and return the names of both.

        Failpoints are defined with `harness.points`. No simulated time passes between the failpoint
        and the return.

        Args:
            is_chosen: Decides whether a hit counts, given how often the run reached the failpoint
                before.
            named: If set, only this failpoint counts, or those whose names satisfy this predicate.
            holds: Block the links from the process to its peers at the failpoint, until a grudge is
                next applied. Otherwise the process can send messages before this call returns.
        """
        ...


@runtime_checkable
class CanCallInProcess(CanWatchFailpoints, Protocol):
    async def call_in(self, process: str, function: Callable[[], None]) -> None:
        """Call a function as the next step of a process.

        A paused process calls it after resuming, unless this call was cancelled meanwhile. An
        exception belongs to the process. The call never returns if the process dies first.
        """
        ...

    def expect_exit(self, process: str) -> None:
        """Do not report it as unexpected if the running process exits with code 0."""
        ...


@runtime_checkable
class CanPause(Environment, Protocol):
    async def pause(self, process: str) -> None:
        """SIGSTOP a process and all its descendants."""
        ...

    async def resume(self, process: str) -> None:
        """SIGCONT a process and all its descendants."""
        ...


class Network(Protocol):
    """Injects faults into the links between processes.

    All clients on one client host count as one process.
    """

    async def apply(self, grudge: Grudge) -> None:
        """Partition the network as `grudge` specifies, replacing the current partition.

        The packets are dropped, or held back if the environment simulates or proxies its links.
        """
        ...

    async def heal(self) -> None:
        """Heal all partitions, and remove all delays and bandwidth limits."""
        ...

    async def shape(
        self,
        source: str,
        sink: str,
        *,
        delay_s: float = 0.0,
        jitter_s: float = 0.0,
        bytes_per_s: float = 0.0,
    ) -> None:
        """Delay or throttle the traffic from `source` to `sink`. The defaults restore it."""
        ...

    async def reset(self, source: str, sink: str) -> int:
        """Reset the open connections that `source` opened to `sink`; return their number."""
        ...

    async def stats(self) -> dict[tuple[str, str], dict[str, int]]:
        """Return the available counters for each directed pair of processes.

        The counters `passed`, `held_total`, `held_now`, `delayed` and `dropped` count bytes, and
        `lost` counts segments. Where firewall rules block a link, `held_total` counts the bytes
        that it dropped.
        """
        ...


@runtime_checkable
class SlowsClientsOnly(Protocol):
    """A network that may be unable to delay the links between nodes.

    Attributes:
        why_not_nodes: The reason; None if it can delay them.
    """

    why_not_nodes: str | None


@runtime_checkable
class CanCutClients(Environment, Protocol):
    """An environment that can partition and delay only the links from clients to servers."""

    @property
    def client_network(self) -> Network: ...


@runtime_checkable
class CanPartition(Environment, Protocol):
    """An environment that can block and delay each direction of each link separately."""

    @property
    def network(self) -> Network: ...


@runtime_checkable
class CanDropPackets(CanPartition, Protocol):
    async def lose(self, source: str, sink: str, share: float) -> None:
        """Drop a fraction (0 to 1) of the segments from `source` to `sink`; TCP retransmits."""
        ...


@runtime_checkable
class CanReorderPackets(CanPartition, Protocol):
    async def garble(self, source: str, sink: str, share: float) -> None:
        """Duplicate or reorder a share (0 to 1) of the packets from one process to another."""
        ...


@runtime_checkable
class CanBlackholeConnections(Protocol):
    """A network that can blackhole individual connections."""

    async def silence(self, pairs: Sequence[tuple[str, str]], *, silent: bool) -> None:
        """Blackhole the existing connections from each source to its sink, or heal them.

        Neither end is notified, and new connections work normally. `Network.stats` counts the
        blocked bytes as held.
        """
        ...


@runtime_checkable
class CanCloseAtByte(Protocol):
    """A network that can close a connection at an exact position in its byte stream."""

    async def close_after(self, limits: Sequence[tuple[str, str, int]]) -> int:
        """Close one connection for each (server, client, count), after `count` further bytes.

        Only the bytes that the server sends from its client port count. A limit replaces the
        pair's previous limit, and 0 removes it. Returns how many of the previous limits were
        reached.
        """
        ...


class TrafficCounts(NamedTuple):
    """Counts of recorded application traffic. `writes` counts the commands that may write."""

    connections: int = 0
    commands: int = 0
    writes: int = 0


PRIMARY: Final = "primary"  # a pseudo process name whose address follows the current primary


@runtime_checkable
class ServesApplications(Environment, Protocol):
    """An environment whose servers accept connections from applications under test."""

    @property
    def trusted(self) -> Path | None:
        """The directory with the CA files that applications must trust; None without TLS."""
        ...

    def public_address(self, process: str) -> Address:
        """Return the address at which applications reach a process."""
        ...

    async def follow(self, primary: str) -> None:
        """Route the applications' address for the current primary to the process `primary`."""
        ...

    async def heard(self) -> TrafficCounts:
        """Return the counts of the traffic recorded so far."""
        ...

    async def origins(self) -> Collection[str]:
        """Return the source addresses of the proxy's connections to the servers, as host:port."""
        ...

    async def end_recording(self) -> None:
        """Stop recording, and flush the file."""
        ...

    async def guard_group(self, pid: int, *, guard: bool) -> None:
        """Register an application's process group to be killed at exit, or unregister it."""
        ...


@runtime_checkable
class CanMoveEndpoint(ServesApplications, Protocol):
    """An environment that can move the address `PRIMARY` without closing open connections.

    Attributes:
        given: The options with which the environment was created.
        admits: Whether applications may connect.
    """

    given: EnvironmentOptions
    admits: bool

    @property
    def followed(self) -> str | None:
        """The argument of the last call of `follow`; None before the first call."""
        ...

    def keeping_connections(self) -> AbstractAsyncContextManager[None]:
        """Return a context in which `follow` does not reset connections to the former primary."""
        ...


@runtime_checkable
class ProxiesOtherServers(ServesApplications, Protocol):
    """An environment that also proxies applications to servers other than the nodes."""

    def reach(self, process: str, address: Address) -> None:
        """Let applications reach a server that the run does not manage, such as a Sentinel.

        Call this before `open`.
        """
        ...


class CleanupRegistry(Protocol):
    """A registry of local cleanup commands that run when the harness exits for any reason."""

    async def register(self, key: str, argv: Sequence[str]) -> None: ...

    async def withdraw(self, key: str) -> None: ...


@runtime_checkable
class Guarded(Environment, Protocol):
    """An environment with a cleanup process, which undoes faults if the harness is killed."""

    @property
    def guard(self) -> CleanupRegistry: ...


@runtime_checkable
class CanDisconnect(Environment, Protocol):
    """Disconnects nodes from their network entirely, including the harness's own connections."""

    async def disconnect(self, process: str) -> None: ...

    async def reconnect(self, process: str) -> None: ...

    async def connected(self, process: str) -> bool: ...


# The drift of a frozen clock. It is not -1,000,000, because a simulated clock must keep advancing.
FROZEN_PPM: Final = -999_999


@runtime_checkable
class CanSkewClocks(Environment, Protocol):
    async def drift_clock(self, node: str, ppm: int) -> None:
        """Make a node's clocks run fast by `ppm` parts per million; negative: slow; 0: exact."""
        ...

    async def jump_clock(self, node: str, ns: int) -> None:
        """Move a node's wall clock by `ns`, forward or back."""
        ...

    async def clock_error(self, node: str) -> tuple[int, int]:
        """Return by how many nanoseconds a node's wall clock and its monotonic clock are ahead of
        true time."""
        ...


class ZeroTail(NamedTuple):
    """A file that a power loss left with zeros in place of its last appends."""

    node: str
    file: str
    bytes: int


class LostPower(NamedTuple):
    """The data that disks lost in a power loss.

    Attributes:
        bytes: The number of bytes of file content; None if the environment does not count it.
        names: The number of directory changes; likewise.
        untracked_files: Files outside the data directories that were written, and survive.
        bypassed: Why the unsynced writes of some processes were not undone: it is unknown what
            those processes had synced.
        zero_tails: The files that end with zeros.
        files: What happened to each file.
    """

    bytes: int | None = None
    names: int | None = None
    bypassed: tuple[str, ...] = ()
    untracked_files: tuple[str, ...] = ()
    zero_tails: tuple[ZeroTail, ...] = ()
    files: tuple[DamagedFile, ...] = ()


@runtime_checkable
class CanCutPower(Environment, Protocol):
    async def power_off(self, nodes: Sequence[str]) -> LostPower | None:
        """Cut the power of nodes simultaneously; unsynced writes may be lost.

        Returns what was lost, if the environment knows it. Starting a process powers its node on.
        """
        ...


@runtime_checkable
class CanReplay(Environment, Protocol):
    """A deterministic environment: the same seed gives the same run and trace hash."""

    def note(self, text: str) -> None:
        """Add a line to the simulator's trace, whose hash verifies a replay."""
        ...

    def trace_digest(self) -> tuple[str, int]:
        """Return the hash of the trace and its number of lines."""
        ...


class EnvironmentClass(Protocol):
    """The class of an environment."""

    simulated: bool

    def __call__(self, options: EnvironmentOptions, /) -> Environment: ...


ENVIRONMENTS = Group[EnvironmentClass]("harness.environments")


def variant_for(environment: EnvironmentClass, *, runs_binary: bool) -> EnvironmentClass:
    """Return the class that implements an environment for a kind of target.

    A user's subclass does not inherit the variant, which would silently replace it.
    """
    has_variant = runs_binary and "for_binaries" in vars(environment)
    return environment.for_binaries() if has_variant else environment  # type: ignore[attr-defined]
