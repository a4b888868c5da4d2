"""The `Target` interface of earlier releases, its optional protocols, and an adapter.

The adapter turns a `Target` class into a `Database`, the current interface.
"""

from __future__ import annotations

import functools
from collections.abc import Sequence
from typing import Any, Protocol, runtime_checkable

from harness.compat.forwarding import forwarded_members
from harness.db import Disturbance
from harness.history.record import TargetInfo
from harness.redis.client import RedisConnection
from harness.redis.database import RedisDatabase
from harness.topology import Topology

# These members are computed from the target's other members. They are never forwarded to a wrapped
# target, because that would ignore the overrides of the wrapping class.
_DERIVED = ("client_discovery", "features", "leaderless", "probes", "protocol")


class _Defaults(RedisDatabase):
    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        """Do nothing: an old `Target` that calls `super().__init__()` expects `object`'s."""


@functools.cache
def adapted(target: Any) -> type:
    """Adapt a class with the old `Target` interface to `RedisDatabase`.

    The result derives its features from the old attributes, and has defaults for the optional
    methods.
    """
    if issubclass(target, RedisDatabase):
        return target  # type: ignore[no-any-return]
    # test.json and the code hash identify a target by its module and name.
    members = {name: getattr(target, name) for name in ("__module__", "__qualname__", "__doc__")}
    if getattr(target, "by_command", None) not in (None, target):
        members["by_command"] = adapted(target.by_command)
    members |= forwarded_members(target, _Defaults, skip=_DERIVED)
    return type(target.__name__, (target, _Defaults), members)


@runtime_checkable
class Target(Protocol):
    """The interface of a Redis-like database in the releases before `harness.Database`."""

    name: str
    promises: frozenset[str]
    depends_on: frozenset[Disturbance]
    alarms: Sequence[str]
    damage: Sequence[str]
    clock_error_ms: int

    async def start(self) -> None: ...
    async def restart(self, node: str) -> None: ...
    async def settle(self, timeout_s: float) -> None: ...
    def topology(self) -> Topology: ...
    def tolerates(self, out: set[str], cut: set[tuple[str, str]]) -> bool: ...
    def links(self, topology: Topology) -> set[tuple[str, str]]: ...
    async def close(self) -> None: ...
    def describe(self) -> TargetInfo: ...
    def open_to(
        self, node: str, client_host: str, *, readonly: bool = False
    ) -> RedisConnection: ...


def _capability(name: str, *members: str, base: Any = Target) -> Any:
    """Create a protocol for which `isinstance` tests that an object has all of `members`."""
    bases = (Protocol,) if base is None else (base, Protocol)
    body = {"__annotations__": dict.fromkeys(members, Any), "__module__": __name__}
    return runtime_checkable(type(Target)(name, bases, body))  # type: ignore[misc]


Discovers = _capability("Discovers", "nodes_behind", base=None)
Evicts = _capability("Evicts", "evicted")
FailsOver = _capability("FailsOver", "failover_ms")
HasAudit = _capability("HasAudit", "audit")
HasBugs = _capability("HasBugs", "bugs", "hunting", "bug_hits")
HasInvariants = _capability("HasInvariants", "broken_invariant")
HasLease = _capability("HasLease", "lease_ms", "takeover_ms")
HasRepairs = _capability("HasRepairs", "repairs")
HasSnapshots = _capability("HasSnapshots", "store")
LeavesToSentinels = _capability("LeavesToSentinels", "by_sentinels", base=None)
MakesPromises = _capability("MakesPromises", "promise_under")
MarksPoints = _capability("MarksPoints", "marks_points")
MarksTakeovers = _capability("MarksTakeovers", "takeover_point")
Readmits = _capability("Readmits", "readmitted", base=None)
ReconnectsSlowly = _capability("ReconnectsSlowly", "relinks_ms")
ReportsDoubts = _capability("ReportsDoubts", "doubts")
StartedByCommand = _capability("StartedByCommand", "by_command", base=None)
SuggestsOptions = _capability("SuggestsOptions", "remedies")
TellsLag = _capability("TellsLag", "lag_unit", "lag")
TellsRoles = _capability("TellsRoles", "roles")
TellsSettings = _capability("TellsSettings", "found_settings")
Volatile = _capability("Volatile", "volatile")
WaitsToFailOver = _capability("WaitsToFailOver", "sooner")
WatchedBySentinels = _capability("WatchedBySentinels", "sentinels", "watched_as")
