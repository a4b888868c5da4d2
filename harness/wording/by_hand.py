"""The interface through which faults and targets contribute to a script that reproduces a failure.

`report/script.py` joins their lines of Bash. The script runs in a private network namespace, in
which each process has its own address. A target's `setup` defines these names for the faults:

    $n1                   the address of the process n1
    $bus_port             the port of the cluster bus, if there is one
    n1/data               the folder of its data, without its log
    send n1 PING          sends commands to a node over one connection
    start n1              starts a process, or restarts it with its files
    signal STOP n1        sends a signal to a process and its children
    stop KILL n1          kills a process and its children, and waits until the process has exited
    stop TERM n1          sends another signal to the process alone, and waits likewise
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from harness.history.fault_timeline import FaultSpan


class FaultCommands(NamedTuple):
    """The lines of Bash that inject a fault, and those that heal it.

    Attributes:
        prepare, resume: The steps of a compound fault before and after its kill.
        mounts: The lines that mount file systems for the fault, before any process starts.
    """

    inject: Sequence[str]
    heal: Sequence[str] = ()
    prepare: Sequence[str] = ()
    resume: Sequence[str] = ()
    mounts: Sequence[str] = ()


class PlainServers(Protocol):
    """A run's servers, as a reader starts and drives them without the harness.

    A target class provides them in its own class method `plain_servers(record)`, which returns None
    for a run that it cannot describe. Methods return lines of Bash.

    Attributes:
        programs: The programs that the script needs.
        processes: The names of all processes.
        files: The lines of each configuration file, by its name.
        options: The names of the run's target options that the files and the script reproduce.
        routes_by_key: Whether a key's name decides which node serves it.
        log_patterns: For each kind of event of a story, a pattern for each log line that shows it.
    """

    programs: Sequence[str]
    processes: Sequence[str]
    files: Mapping[str, Sequence[str]]
    options: Sequence[str]
    routes_by_key: bool
    log_patterns: Mapping[str, Sequence[str]]

    def setup(self) -> list[str]:
        """Define the functions, start all processes, and wait until the topology is complete."""

    def send(
        self,
        node: str,
        labels: Sequence[str],
        how: str | None,
        *,
        to_replica: bool,
        padding: Callable[[int], int],
    ) -> str | None:
        """Send an operation's commands over one connection; None if a label is an abbreviation.

        Args:
            padding: Returns how many bytes followed a number in its stored value.
        """

    def reload(self, node: str) -> FaultCommands:
        """Make a node load its files, and show the result. `prepare` precedes the node's start."""

    def probe_writes(self) -> FaultCommands:
        """Start and stop a writer for each shard, which prints each outage."""

    def prefer(self, node: str) -> list[str]:
        """Make the next failover of a node's shard choose that node, if chance could decide."""

    def request_promotion(self, fault: FaultSpan, node: str) -> FaultCommands | None:
        """Request a failover as a fault did; None if the command is not known."""

    def await_role(self, node: str, *, primary: bool) -> list[str]:
        """Wait until a node is a primary, or a replica."""
