"""The interface of an environment, the place where the processes of a run live.

`Environment` is the part that all environments implement. Optional capabilities are protocols of
their own, such as `CanKill`: a fault declares the one that it needs, and gets an environment of
that type. Methods that may touch another machine are asynchronous.

An environment is a class that takes `EnvironmentOptions`, registered by an entry point in the
group `harness.environments`, or given as `module:Class`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from os import PathLike
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple, Protocol, runtime_checkable

from harness.environments.nodes import CLIENT
from harness.errors import UsageError
from harness.history.record import EnvironmentInfo
from harness.host import Address, Host
from harness.inputs.credentials import Credentials
from harness.inputs.placement import Place, given
from harness.spec import World

# A grudge maps a process to the processes whose packets it drops.
Grudge = Mapping[str, frozenset[str]]
Main = Callable[[Host], Coroutine[Any, Any, None]]


@dataclass(frozen=True, kw_only=True)
class EnvironmentOptions:
    """The arguments of an environment, which raises `UsageError` for those that it can't use.

    `nodes`: the number of nodes. `run_dir`: the run's folder on this machine, in which logs are
    collected. `addresses`: host:port,… of servers that already run. `first_port`: the port of the
    first node; the others follow. `faults`: whether the run has any. `place`: the options that
    environments declare as an `Option`. `world`: the parameters of a simulated world.
    `trace`: the file for its trace. `credentials`: those of the servers, where they already run.
    `only_listed`: nothing will be opened, and this machine is not looked at: only what is possible
    is to be listed. `own`: the options that the class itself declares, in a mapping `options` from
    name to help.
    """

    nodes: int
    run_dir: Path
    seed: int = 0
    addresses: str | None = None
    first_port: int | None = None
    faults: bool = False
    place: Place = field(default_factory=Place)
    world: World | None = None
    trace: Path | None = None
    credentials: Credentials = field(default_factory=Credentials)
    only_listed: bool = False
    own: Mapping[str, str] = field(default_factory=dict)

    def refuse_addresses(self, name: str) -> None:
        """Raise `UsageError` if addresses are given: for environments that start their nodes."""
        if self.addresses is not None:
            raise UsageError(
                f"--nodes {self.addresses}: --env {name} starts its own nodes and does not accept "
                "addresses; pass a number of nodes, or omit --env"
            )

    def refuse_place(self, name: str, *takes: str) -> None:
        """Raise `UsageError` for options of a place that are not declared for an environment.
        `takes`: the flags of others that it takes."""
        for option in given(self.place):
            if name not in option.environments and option.flag not in takes:
                raise UsageError(f"{option.flag} cannot be used with --env {name}")


@dataclass(frozen=True, kw_only=True)
class ProcessSpec:
    """A process of the target. `node`: the node on whose host it runs, or the name of its own host.

    `argv`: the command to run as a real process, in the process' data directory, with `env` added
    to the environment variables. `files`: contents by name, written to that directory before, for
    its owner alone. `main`: the coroutine function to run in a simulation.
    """

    name: str
    node: str
    argv: Sequence[str] = ()
    main: Main | None = None
    env: Mapping[str, str] = field(default_factory=dict)
    files: Mapping[str, bytes] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Raise TypeError here, where a target makes it, not where the process is started."""
        for word in (*self.argv, *self.env.values()):
            if not isinstance(word, str | PathLike):
                raise TypeError(
                    "the arguments and environment variables of a process must be strings, not "
                    f"{word!r}"
                )


@dataclass(frozen=True, kw_only=True)
class Exit:
    """The end of a process. `code`: its exit code, negative for a signal. `time`: nanoseconds since
    the start of the run. `expected`: whether the harness ended it. `code_known`: False if `code`
    means nothing, as for a daemon that is no child of the harness. `log_lines`: the number of lines
    in its log at the exit, including those of earlier starts; None if that is not known."""

    process: str
    code: int
    time: int
    expected: bool
    code_known: bool = True
    log_lines: int | None = None


@runtime_checkable
class Environment(Protocol):
    """The place where the nodes of a run live.

    `simulated`: whether time, network and disks are simulated and processes are coroutines that
    take a `Host`. `processes`: the host of each declared process, nodes first; a node's host has
    its name. `client_hosts`: the hosts from which clients connect. `exits`: the processes that
    ended.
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
        """Return the address at which the harness itself reaches a process, free of link faults."""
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
        """Return the output of the target's processes by name, where it is available; it is also
        in `logs/` of the run's folder. None for output that is lost."""
        ...

    async def helpers_ended(self) -> list[str]:
        """Return the processes of the harness, not of the target, that ended unexpectedly."""
        ...

    async def close(self) -> None:
        """Stop everything; safe to call at any point, more than once."""
        ...

    def describe(self) -> EnvironmentInfo:
        """Return the description of the environment that is kept with the results."""
        ...


@runtime_checkable
class PassesOnLogs(Environment, Protocol):
    """Passes on what processes log when they do. `on_log`: is called with the process and the text,
    before anything else happens."""

    on_log: Callable[[str, str], None]


@runtime_checkable
class LooksAtHosts(Protocol):
    """A class of environments that can say of hosts what a run would find there."""

    @staticmethod
    async def look_at(place: Place) -> Sequence[tuple[str, bool, str]]:
        """Return for each host its name, whether links can be cut there, and what it has or lacks,
        in words."""
        ...


@runtime_checkable
class CanStart(Environment, Protocol):
    """Starts the target's processes, unlike an environment of servers that already run."""

    def declare(self, process: str, host: str) -> None:
        """Announce a process that is not a node, on the host of a node or on a host of its own.
        Call it before `open`."""
        ...

    def data_dir(self, process: str) -> str:
        """Return the data directory of a process, on the machine where it runs."""
        ...

    async def start(self, spec: ProcessSpec) -> None:
        """Start a process; raises `EnvironmentFailed`."""
        ...


@runtime_checkable
class HasNamedPorts(CanStart, Protocol):
    """Gives each process several ports, such as `client` and `peer`. A fault on the link between
    two processes affects all ports."""

    def declare_ports(self, names: Sequence[str]) -> None:
        """Give every process these ports, in addition to `client`. Call it before `open`."""
        ...

    def address(self, process: str, *, seen_from: str, port: str = CLIENT) -> Address:
        """Return the address at which another process or a client host reaches a port."""
        ...

    def control_address(self, process: str, port: str = CLIENT) -> Address:
        """Return the address on which a process must listen, and which is free of link faults."""
        ...


@runtime_checkable
class CanAnnounce(CanStart, Protocol):
    """Supports servers that send their own address to their peers, who pass it on. Such an
    environment can also partition one named port alone, see `nodes.on_port`."""

    def announce(self) -> None:
        """Make `address` return the same address of a process for all processes, including itself.
        Raises `UsageError` if that is not possible. Call it before `open`."""
        ...


def prepare_ports(env: Environment, ports: Sequence[str], *, announce: bool = False) -> None:
    """Ask an environment for a database's named ports and, with `announce`, for one address for all
    peers. Servers that already run need neither. Raises `UsageError`."""
    if named := [port for port in ports if port != CLIENT]:
        if isinstance(env, HasNamedPorts):
            env.declare_ports(named)
        elif isinstance(env, CanStart):
            raise UsageError(
                f"--env {env.name} gives each node only one port, but the database also needs: "
                f"{', '.join(named)}"
            )
    if announce and isinstance(env, CanAnnounce):  # the others have one address for each process
        env.announce()


@runtime_checkable
class Remote(CanStart, Protocol):
    """Starts processes beyond the loopback interface: in namespaces or containers, on hosts. Others
    may reach their addresses, so targets set a password; programs and files are those there.
    `shared_files`: whether all processes, and the harness, see the same files."""

    shared_files: bool

    def program(self, kind: str, given: str | None) -> str:
        """Return the path of a server's program there. Raises `UsageError`.

        Args:
            kind: A name in the entry point group `harness.executables`, the name of any other
                program, or `python` for an interpreter that has this package.
            given: The path that the user passed.
        """
        ...

    def dials_from(self, process: str) -> tuple[int, int] | None:
        """Return the first and the last port from which a process is to open its connections, if it
        can, because others share its address; None: any."""
        ...


@runtime_checkable
class KnowsVersions(Protocol):
    """Has asked the servers' programs, which are not on this machine, for their versions."""

    def version_at(self, process: str) -> str:
        """Return the product and version, once the environment is open; empty if unknown."""
        ...


@runtime_checkable
class CanRevive(Environment, Protocol):
    """Starts servers again that it did not start at first, as they were."""

    async def revive(self, process: str) -> None:
        """Start a server that was killed; raises `EnvironmentFailed`."""
        ...


@runtime_checkable
class CanAdopt(CanRevive, Protocol):
    """Knows more running processes than the nodes, which a target may call its own."""

    def adopt(self, process: str) -> None:
        """Make a process one of the target's, by its name there. Raises `UsageError` if there is
        none. Call it before `open`."""
        ...


@runtime_checkable
class HasMonitors(CanAdopt, Protocol):
    """Has found auxiliary processes that monitor the nodes and start failovers.

    Attributes:
        monitors: The names by which a database may adopt these processes; empty if there are none.
    """

    monitors: Sequence[str]

    def known_as(self, process: str) -> Collection[str]:
        """Return the host names and addresses by which others may call a process."""
        ...


@runtime_checkable
class CanKill(Environment, Protocol):
    """Kills processes; it is also `CanStart`, or else `CanRevive`."""

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
        """SIGKILL a process and all its descendants. `drop_held`: also drop the bytes from it that
        links hold."""
        ...


@runtime_checkable
class CanWipe(CanKill, CanStart, Protocol):
    async def wipe(self, process: str) -> None:
        """Erase the data directory of a dead process."""
        ...


@runtime_checkable
class CanDamage(CanKill, CanStart, Protocol):
    async def damage(self, process: str, part: float) -> str | None:
        """Flip a bit in the largest file of a dead process, `part` (0 to 1) of the way through its
        first half, so that whole data follows. A negative `part` (-1 to 0) counts from the end of
        the data instead, see `newest_segment` and `damaged_bit`. Return the name of the file, None
        if the process has no data. Files that it has set aside as damaged do not count."""
        ...


TAIL_BYTES = 256  # one to three small records of a log


def newest_segment(name: str, names: Iterable[str]) -> str:
    """Return the last of the `names` that differ from `name` only in their trailing number."""
    stem = name.rstrip("0123456789")
    series = [other for other in names if other.rstrip("0123456789") == stem]
    return max(series, key=lambda other: (len(other), other), default=name)


def damaged_bit(size: int, part: float) -> tuple[int, int]:
    """Return the byte of a file of so many bytes, and the bit of it, that `CanDamage` flips."""
    if part < 0:
        place, bit = divmod(int(8 * (size + part * min(size, TAIL_BYTES))), 8)
        return place, 1 << bit
    place = int(size * part / 2)
    return place, 1 << place % 8


@runtime_checkable
class CanSlowDisks(Environment, Protocol):
    async def slow_disk(self, process: str, fsync_ms: int) -> int:
        """Make each sync of a process take as long, up to twice that; 0: its usual time. Return how
        many it has made so far."""
        ...


DiskCall = Literal["sync", "write", "read"]


@runtime_checkable
class CanFailDisks(Environment, Protocol):
    async def fail_disk(self, process: str, call: DiskCall, part: float | None) -> int:
        """Have the next sync of a process fail, or each write that needs room, or each read beyond
        `part` (0 to 1) of a file; with None no longer. Return how many have failed so far."""
        ...


@runtime_checkable
class Preloads(Environment, Protocol):
    """Has disks and clocks for faults only if its processes load a library first."""

    def preload(self) -> None:
        """Have them do so. Raises `UsageError`. Call it before `open`."""
        ...

    async def check_preloaded(self) -> None:
        """Raise `UsageError` if a node that serves does not use the library."""
        ...


@runtime_checkable
class CanWatchPoints(Environment, Protocol):
    async def next_point(
        self, is_chosen: Callable[[int], bool], named: str | None = None
    ) -> tuple[str, str]:
        """Return the process that next reaches a point (`harness.points`), and the point, before
        any time has passed. `is_chosen`: whether one counts, by how often the run has reached it
        before. `named`: the only one that does."""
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
    """The links between processes; the clients of one client host are treated as one process."""

    async def apply(self, grudge: Grudge) -> None:
        """Replace the current grudge: drop exactly the packets that the new one names (or hold
        them, where the environment simulates or proxies links)."""
        ...

    async def heal(self) -> None:
        """Remove the grudge and all shaping."""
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
        """Slow down the traffic from one process to another; without arguments, undo that."""
        ...

    async def reset(self, source: str, sink: str) -> int:
        """Reset the open connections that `source` opened to `sink`; return their number."""
        ...

    async def stats(self) -> dict[tuple[str, str], dict[str, int]]:
        """Return by directed pair, where known, the bytes passed, held_total (by cuts, which drop
        them where the kernel cuts a link), held_now, delayed and dropped, and the segments lost."""
        ...


@runtime_checkable
class SlowsClientsOnly(Protocol):
    """A network that can't slow down the links between nodes. `why_not_nodes`: the reason; None if
    it can after all."""

    why_not_nodes: str | None


@runtime_checkable
class CanCutClients(Environment, Protocol):
    """Cuts and slows down the links between clients and servers alone."""

    @property
    def client_network(self) -> Network: ...


@runtime_checkable
class CanPartition(Environment, Protocol):
    """Cuts and slows down links, each direction of each pair separately."""

    @property
    def network(self) -> Network: ...


@runtime_checkable
class CanLose(CanPartition, Protocol):
    async def lose(self, source: str, sink: str, share: float) -> None:
        """Lose a share (0 to 1) of the segments from one process to another; TCP retransmits."""
        ...


@runtime_checkable
class CanGarble(CanPartition, Protocol):
    async def garble(self, source: str, sink: str, share: float) -> None:
        """Repeat or reorder a share (0 to 1) of the packets from one process to another."""
        ...


@runtime_checkable
class Silences(Protocol):
    """A network that can cut single connections."""

    async def silence(self, pairs: Sequence[tuple[str, str]], *, silent: bool) -> None:
        """Cut the connections that each source has opened to its sink by now, without a word to
        either end, and no later ones; or heal that. Their bytes count as held."""
        ...


class Heard(NamedTuple):
    """What other programs have said so far. `writes`: the commands among them that may write."""

    connections: int = 0
    commands: int = 0
    writes: int = 0


PRIMARY: Final = "primary"  # stands for a process where there is one address for all


@runtime_checkable
class ServesApplications(Environment, Protocol):
    """An environment whose servers other programs reach, too. `trusted`: a folder with what these
    need to trust the addresses, see `fault_proxy.certificates`; None without TLS."""

    trusted: Path | None

    def admit(self, record: Path | None, *, tls: bool = False) -> None:
        """Admit other programs. `record`: the file for what they say to the servers, see
        `recording.frames`. `tls`: they have to use TLS. Call it before `open`."""
        ...

    def public_address(self, process: str) -> Address:
        """Return the address at which other programs reach a process."""
        ...

    async def follow(self, primary: str) -> None:
        """Have the public address of `PRIMARY` lead to a process from now on."""
        ...

    async def heard(self) -> Heard:
        """Return what was recorded so far."""
        ...

    async def origins(self) -> Collection[str]:
        """Return the addresses from which links have reached the servers, as host:port."""
        ...

    async def end_recording(self) -> None:
        """Write everything that was recorded until now to the file, and record no more."""
        ...

    async def guard_group(self, pid: int, *, guard: bool) -> None:
        """Have the process group of an application killed when the harness ends, or no longer."""
        ...


@runtime_checkable
class ReachesOthers(ServesApplications, Protocol):
    """Leads applications to servers beside the nodes, too."""

    def reach(self, process: str, address: Address) -> None:
        """Let applications reach a server, such as a failover monitor, that is not a process of the
        run. Call it before `open`."""
        ...


class Undo(Protocol):
    """Commands of this machine that are run when the harness ends in whatever way."""

    async def register(self, key: str, argv: Sequence[str]) -> None: ...

    async def withdraw(self, key: str) -> None: ...


@runtime_checkable
class Guarded(Environment, Protocol):
    """Has what undoes faults where the harness is killed before it heals them."""

    @property
    def guard(self) -> Undo: ...


@runtime_checkable
class CanDisconnect(Environment, Protocol):
    """Takes nodes off their network altogether, the control path included."""

    async def disconnect(self, process: str) -> None: ...

    async def reconnect(self, process: str) -> None: ...

    async def connected(self, process: str) -> bool: ...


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


class LostPower(NamedTuple):
    """What disks have lost: bytes of files, and changes of names. `bypassed`: why unsynced writes
    of some processes were not undone, as it is not known what those processes have synced."""

    bytes: int
    names: int
    bypassed: tuple[str, ...] = ()


@runtime_checkable
class CanCutPower(Environment, Protocol):
    async def power_off(self, nodes: Sequence[str]) -> LostPower | None:
        """Cut the power of nodes at the same time; writes that were not synced may be lost. Return
        what was, if that is counted. To start a process powers its node on again."""
        ...


@runtime_checkable
class CanReplay(Environment, Protocol):
    """The same seed gives the same run, which the hash of a trace verifies."""

    def note(self, text: str) -> None:
        """Add a line to the trace."""
        ...

    def trace_digest(self) -> tuple[str, int]:
        """Return the hash of the trace and its number of lines."""
        ...
