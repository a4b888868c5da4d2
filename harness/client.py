"""The client interface: how the abstract operations of a workload reach a database."""

import reprlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from harness.history.operations import Op
from harness.host import Address
from harness.inputs.credentials import Credentials


@dataclass(frozen=True, kw_only=True)
class ClientOptions:
    """The settings of one client.

    Attributes:
        node: The name of the node that the client connects to.
        timeout_s: The time after which the harness cancels `open` or `invoke`.
        prefix: A prefix for keys, unique to the run if the database may hold other data.
        credentials: The user name, password and TLS files from the command line.
        options: The values of --option.
        readonly: Whether the workload chose the node, to read from it in any role.
        workload: The name of the workload.
        parameters: The workload's settings that a client needs, such as `lease_ms`, as JSON data.
    """

    node: str
    timeout_s: float = 1.0
    prefix: str = "h:"
    credentials: Credentials = field(default_factory=Credentials)
    options: Mapping[str, str] = field(default_factory=dict)
    readonly: bool = False
    workload: str = ""
    parameters: Mapping[str, Any] = field(default_factory=dict)


class Client:
    """One worker's connection to one node. Only `invoke` is required.

    The harness handles routing and timeouts. After an exception it closes the client and creates
    a new one, so a client never has to reconnect.
    """

    def __init__(self, address: Address, options: ClientOptions) -> None:
        self.address = address
        self.options = options

    async def open(self) -> None:
        """Connect. If this raises, the operation was not sent and is recorded as `fail`."""

    async def invoke(self, op: Op, /) -> Op:
        """Perform an operation and return `op.completed(...)`, or raise.

        Never retry: a write that is applied twice looks like a bug of the database.
        """
        raise NotImplementedError(f"{type(self).__name__} does not implement invoke()")

    async def close(self) -> None:
        """Release the connection. Also called after `open` has failed."""

    def is_definite(self, error: Exception, /) -> bool:
        """Return whether an exception from `invoke` proves that the operation had no effect.

        If so, a write is recorded as `fail`, otherwise as `info`. When in doubt, return False: a
        wrong `fail` causes a false positive as soon as the value is read. Timeouts are never
        definite.
        """
        return False


class WriteConcern(Protocol):
    """The acknowledgements required for each write, from --write-concern."""

    @property
    def replicas(self) -> int:
        """The number of replicas that must have the write."""

    @property
    def local(self) -> int | None:
        """1 if the primary's disk must have the write, else 0; None if memory is enough."""

    @property
    def least_timeout_s(self) -> float:
        """The shortest client timeout that lets the server confirm a write."""

    @property
    def sufficient_timeout_s(self) -> float:
        """The client timeout that also suffices for a server that syncs only periodically."""

    async def require_server_support(self, connection: Any, /) -> None:
        """Raise `UsageError` if the server does not support this write concern."""


class ConnectFailed(Exception):
    """Routing or connecting failed, so the operation was not sent.

    Attributes:
        wrong_reply: Whether the server's reply to the handshake was malformed.
    """

    wrong_reply = False


class WrongReply(Exception):
    """A reply that no correct server sends, such as one of the wrong type. It is a violation."""

    def __init__(self, command: str, reply: Any, expected: str) -> None:
        super().__init__(f"{command} answered {reprlib.repr(reply)}, expected {expected}")
