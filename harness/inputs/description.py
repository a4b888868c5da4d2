"""The description of a cluster: the table `[database]` of a test file, as stored with a run.

`description_file` reads it, `placeholders` expands its templates, and `targets.custom` runs it.
"""

from collections.abc import Iterator
from typing import Final, Literal

import msgspec

# The targets that run a description, by its protocol.
CUSTOM_TARGETS: Final = {"": "custom", "redis": "custom-redis"}
# Each of these promises replaces linearizability for one workload; see `workloads.promises`.
WEAKER_PROMISES: Final = (
    "at-least-once-queue",
    "unordered-queue",
    "eventual-set",
    "eventual-counter",
)
# Each of these promises implies that replicas converge and return only written values.
REPLICA_PROMISES: Final = ("replica-convergence", "replica-prefixes")
PROMISES: Final = (*WEAKER_PROMISES, "consecutive-tokens", *REPLICA_PROMISES)
# Stands for the relay in `harness.environments.embedded`, whose path must not be stored with a run.
EMBEDDED_DRIVER: Final = "embedded-relay"
ACTIONS: Final = ("setup", "init", "join", "ready", "version", "leader", "member", "remove", "add")


class Step(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One administrative request about a node. Exactly one of the first four fields is set.

    Attributes:
        run: A program and its arguments.
        send: A Redis command and its arguments.
        driver: The name and arguments of a request to the driver program.
        get: The path of an HTTP GET request.
        port: The named port that receives a request.
        on: Whether the node itself or the leader executes the step; None for the action's default.
        match: A regular expression that the output must contain. Its named groups become
            placeholders for the following steps.
    """

    run: tuple[str, ...] = ()
    send: tuple[str, ...] = ()
    driver: tuple[str, ...] = ()
    get: str = ""
    port: str = "client"
    on: Literal["node", "leader"] | None = None
    match: str = ""

    @property
    def templates(self) -> tuple[str, ...]:
        """The texts that may contain placeholders."""
        return *self.run, *self.send, *self.driver, self.get, self.match


class Description(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How to operate a cluster. The fields are the keys in docs/reference/database-reference.md.

    Attributes:
        file: The test file, as the user named it.
        driver: The top-level key `driver` of that file, unless the database has a `protocol`.
        actions: The steps of each key in `ACTIONS` that the file sets.
    """

    file: str
    name: str
    driver: str | None = None
    protocol: Literal["", "redis"] = ""
    consistency: str = ""
    promises: tuple[str, ...] = ()
    clients: Literal["leader", "any"] = "leader"
    workloads: tuple[str, ...] = ()
    ports: tuple[str, ...] = ()
    start: tuple[str, ...] = ()
    embedded_processes: int = 0
    bootstrap_arguments: tuple[str, ...] = ()
    rejoin_arguments: tuple[str, ...] = ()
    peer: str = "{address}"
    peer_separator: str = ","
    files: dict[str, str] = {}
    data_dirs: tuple[str, ...] = ()
    ignore_files: tuple[str, ...] = ()
    variables: dict[str, str] = {}
    choices: dict[str, tuple[str, ...]] = {}
    processes: dict[str, tuple[str, ...]] = {}
    actions: dict[str, tuple[Step, ...]] = {}
    not_executed: tuple[str, ...] = ()
    crash_patterns: tuple[str, ...] = ()
    start_timeout_s: float = 30.0
    query_timeout_s: float = 5.0
    failover_time_s: float = 0.0
    min_lease_s: float = 0.0

    @property
    def target(self) -> str:
        """The name of the target that runs this description."""
        return CUSTOM_TARGETS[self.protocol]

    @property
    def steps(self) -> list[Step]:
        return [step for steps in self.actions.values() for step in steps]

    def process_templates(self) -> Iterator[tuple[tuple[str, ...], str]]:
        """Yield the key and text of each template that is expanded to start a process."""
        yield from ((("start",), text) for text in self.start)
        yield from ((("bootstrap-arguments",), text) for text in self.bootstrap_arguments)
        yield from ((("rejoin-arguments",), text) for text in self.rejoin_arguments)
        yield from ((("data-dirs",), text) for text in self.data_dirs)
        yield from ((("ignore-files",), text) for text in self.ignore_files)
        yield ("peer",), self.peer
        yield from ((("files", name), text) for name, text in self.files.items())
        yield from ((("variables", name), text) for name, text in self.variables.items())
        for name, argv in self.processes.items():
            yield from ((("processes", name), text) for text in argv)
