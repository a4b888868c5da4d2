"""The runs of the demo, with the outcome that each is expected to have."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

from harness.redis.demo.reference import NoLostRead
from harness.redis.demo.replicas import StaleReplica
from harness.redis.demo.script import Script
from harness.redis.demo.transcript import CLOSED
from harness.redis.demo.vanilla import LostRead
from harness.spec import Spec


class View(NamedTuple):
    """A panel of the page: two clients of a run, and a check of their operations.

    Attributes:
        title: `{}` stands for the name of the system.
        clients: The heading of each client's column.
        check: The id of the check whose verdict the panel shows.
        verdicts: The words for that check when it fails and when it passes.
        details: The ids of further checks and measurements, which the page lists.
        replies: The replies that the clients are expected to receive, in order of their commands.
        conclusion: Shown only if those replies and the expected verdict were recorded.
    """

    title: str
    clients: Mapping[str, str]
    replies: list[str]
    conclusion: str
    check: str = "linearizable"
    verdicts: tuple[str, str] = ("not linearizable", "linearizable")
    details: tuple[str, ...] = ()


class Side(NamedTuple):
    """A run. `name`: of its folder in the results directory."""

    name: str
    target: str
    script: type[Script]
    expect: Literal["valid", "invalid"]
    heading: str
    views: tuple[View, ...]
    clients: int = 2

    def spec(self, binary: str | None = None) -> Spec:
        return Spec(
            target=self.target,
            workload=f"{self.script.__module__}:{self.script.__name__}",
            concurrency=self.clients,
            binary=binary if self.target == "redis" else None,
            expect=self.expect,
        )


_FAILOVER: Final = "a failover during a write"
_AT_THE_PRIMARY: Final = {"A": "Client A writes", "B": "Client B reads"}
_WRITER: Final = {"A": "Client A, at the primary"}

SIDES: Final = (
    Side("demo-redis", "redis", LostRead, "invalid", _FAILOVER, (
        View("{}", _AT_THE_PRIMARY, ["OK", "2", "OK", "0", "2", "1"],
             "B read 2, and then the failover lost it."),
    )),
    Side("demo-memorydb", "memorydb", NoLostRead, "valid", _FAILOVER, (
        View("{}", _AT_THE_PRIMARY, ["OK", CLOSED, CLOSED, "1"],
             "B's read blocked, so B never saw the 2."),
    )),
    Side("demo-replicas", "memorydb", StaleReplica, "valid", "a replica falls behind", (
        View("{} primary", _WRITER | {"B": "Client B, at the primary"},
             ["1", "[1]", "2", "[1, 2]", "[1, 2]"], "Reads saw every acknowledged write."),
        View("{} replica", _WRITER | {"C": "Client C, at the replica"},
             ["1", "[1]", "2", "[1]", "[1, 2]"], "One read was stale, the next was current.",
             check="converged", verdicts=("did not converge", "converged"),
             details=("staleness", "sessions")),
    ), clients=4),
)  # fmt: skip
