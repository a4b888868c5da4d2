"""A client's connection, with the state that CLIENT, HELLO and SUBSCRIBE set."""

import asyncio
from dataclasses import dataclass
from typing import Any

from harness.redis.resp import Error, Push, Simple, encode
from targets.memorydb_py.node.access.users import User
from targets.servers.session import Server, Session

MAX_POSITIONS = 4096  # beyond this, a client is not polling INFO positions


@dataclass
class TrackingState:
    """The CLIENT TRACKING state of a connection.

    Attributes:
        redirect: The client that receives the invalidations instead, or 0.
        prefixes: The BCAST prefixes.
        mode: "optin", "optout" or empty.
        turned: Whether CLIENT CACHING applies to the current command or transaction.
        turns_next: Whether CLIENT CACHING applies to the next one.
        broken: Whether the redirect client has disconnected.
        owed: Invalidations deferred until the current command's reply; None between commands.
    """

    redirect: int = 0
    prefixes: tuple[bytes, ...] = ()
    mode: str = ""
    noloop: bool = False
    turned: bool = False
    turns_next: bool = False
    broken: bool = False
    owed: list[list[bytes] | None] | None = None

    @property
    def tracks_current_reads(self) -> bool:
        """Whether the keys that the client is reading must be tracked."""
        # OPTIN tracks only after CLIENT CACHING, and OPTOUT only without it. BCAST tracks no keys.
        return not self.prefixes and self.turned == (self.mode == "optin")


class Connection(Session):
    """A client connection to a node.

    Attributes:
        replies_wanted: The CLIENT REPLY mode: "on", "off" or "skip".
        subscriptions: (kind, name) pairs; see `channels`.
        last_command: The name of the last command.
        active_ns: When that command arrived, by `Host.spent_ns`.
        positions: The name of each command since the last INFO, with the log offsets before and
            after it. None if they are not recorded.
    """

    __slots__ = (
        "active_ns",
        "has_waited",
        "last_command",
        "library",
        "name",
        "positions",
        "readonly",
        "replies_wanted",
        "since",
        "subscriptions",
        "tracking",
        "user",
    )

    def __init__(self, server: Server[Any], number: int, user: User, *, trusted: bool) -> None:
        super().__init__(server, number, trusted=trusted)
        self.name = b""
        self.user = user
        self.tracking: TrackingState | None = None
        self.active_ns = 0
        self.library: dict[bytes, bytes] = {}
        self.readonly = False
        self.replies_wanted = "on"
        self.subscriptions: dict[tuple[bytes, bytes], None] = {}
        self.since = asyncio.get_running_loop().time()
        self.last_command = "NULL"
        self.positions: list[tuple[str, int, int]] | None = None
        self.has_waited = False  # whether a backlog in the log already delayed the current command

    @property
    def trusted(self) -> bool:
        """Whether the client has authenticated or needs no password."""
        return self._requests.trusted

    @trusted.setter
    def trusted(self, trusted: bool) -> None:
        self._requests.trusted = trusted

    @property
    def can_use_fast_path(self) -> bool:
        """Whether the connection is in no special mode, so that it can use the fast paths."""
        return (
            self.queued is None
            and self._requests.trusted
            and self.replies_wanted == "on"
            and not self.subscriptions
            and self.tracking is None
            and self.user.allows_all
        )

    def record_position(self, offset: int, *, wrote: bool = False) -> None:
        """Record the log offset just after the current command, for INFO positions."""
        if self.positions is not None and len(self.positions) < MAX_POSITIONS:
            self.positions.append((self.last_command, offset - wrote, offset))
        else:
            self.positions = None

    def address(self, end: str = "peername") -> str:
        """Return the client's `host:port`, or the node's if `end` is `sockname`."""
        host, port, *_ = self.transport.get_extra_info(end) or ("?", 0)
        return f"{host}:{port}"

    def last_activity(self) -> tuple[int, str]:
        """Return the arrival time and the name of the last command."""
        # GETs that the native fast path serves do not update `active_ns`.
        get_ns = 0 if self.front is None else self.front.last_get_ns()
        return max((self.active_ns, self.last_command), (get_ns, "GET"))

    def client_list_line(self, now_ns: int, flags: str = "", executing: int = 0) -> str:
        """Return this connection's line in CLIENT LIST.

        `flags` adds flags that the connection cannot derive itself, and `executing` adds the bytes
        of the running command to `qbuf`. Redis buffers that a node lacks are reported as 0.
        """
        tracking, queued = self.tracking, self.queued or ()
        is_set = {
            "P": bool(self.subscriptions),
            "x": self.queued is not None,
            "t": tracking is not None,
            "B": bool(tracking and tracking.prefixes),
            "d": self.touched,
            "r": self.readonly,
        }
        flags += "".join(flag for flag in is_set if is_set[flag])
        active_ns, command = self.last_activity()
        kinds = [kind for kind, _ in self.subscriptions]
        own = self.transport.get_extra_info("socket")
        queued_bytes = sum(len(word) for command in queued for word in command)
        texts = self.name, self.user.name, *(self.library.get(n, b"") for n in (b"name", b"ver"))
        name, user, library, version = (text.decode(errors="backslashreplace") for text in texts)
        return (
            f"id={self.number} addr={self.address()} laddr={self.address('sockname')} "
            f"fd={-1 if own is None else own.fileno()} name={name} "
            f"age={int(asyncio.get_running_loop().time() - self.since)} "
            f"idle={(now_ns - active_ns) // 10**9} flags={flags or 'N'} db=0 "
            f"sub={kinds.count(b'')} psub={kinds.count(b'p')} ssub={kinds.count(b's')} "
            f"multi={-1 if self.queued is None else len(queued)} "
            f"qbuf={self.unexecuted_bytes + executing} qbuf-free=0 argv-mem=0 "
            f"multi-mem={queued_bytes} rbs=0 rbp=0 obl=0 oll={self.parked} "
            f"omem={self.unsent_bytes} "
            f"tot-mem={self.unexecuted_bytes + queued_bytes + self.unsent_bytes} events=r "
            f"cmd={command.lower()} user={user} "
            f"redir={-1 if tracking is None else tracking.redirect} resp={self.protocol} "
            f"lib-name={library} lib-ver={version} parked={self.parked}"
        )

    @property
    def in_subscriber_mode(self) -> bool:
        """Whether only pub/sub commands are allowed, as for a subscribed RESP2 client.

        In RESP2, a client cannot distinguish replies from messages.
        """
        return bool(self.subscriptions) and self.protocol == 2

    def reply(self, reply: Any, position: int = 0) -> None:
        if self.replies_wanted == "on" and self.diverted is None and not isinstance(reply, Error):
            self.send(encode(reply, self.protocol), position)
        elif self.replies_wanted == "on" or self.diverted is not None:
            super().reply(reply, position)
        else:
            if isinstance(reply, Error):
                self._server.statistics.error(reply)
            if self.replies_wanted == "skip":
                self.replies_wanted = "on"

    def push(self, message: Push | Simple) -> None:
        """Send an out-of-band message, queued behind the earlier replies on this connection."""
        if not self.closing:
            self.send(encode(message, self.protocol))
