"""Acquire and release locks that have a TTL and a fencing token.

A paused owner does not know that its lock has expired, and no lock server can notify it in time.
Each grant therefore carries an increasing token, which lets a storage service reject a stale owner
(Martin Kleppmann, How to do distributed locking, 2016). The workload checks the server's part:
which owner is granted the lock, and with which token.
"""

from collections.abc import Mapping
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from harness.checkers.datatypes.lock import FencingTokens, LinearizableLeases, MutualExclusion
from harness.checkers.datatypes.locked_resource import RetainedUpdates
from harness.checkers.verdict import Checker
from harness.db import Disturbance
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.history.values.keyed_values import acquisition_of, key_of, removal_of
from harness.workloads.base import WorkloadOptions, with_protocol_claims
from harness.workloads.keyed import KeyedWorkload, Results
from harness.workloads.lock_holders import PausingHolders
from harness.workloads.tunables import Tunable

LOCKS = 20
HOT_LOCK_WEIGHT = 10  # extra weight of lock 0, so that it is acquired as soon as it is free
MIN_LEASE_MS = 150
# The lease is at least this multiple of the maximum clock error.
LEASE_PER_CLOCK_ERROR = 5
RELEASES_PERCENT = 40
NO_OWNER = -1  # an owner that was never granted a lock


class AcquiresAndReleases(msgspec.Struct, frozen=True):
    """Generates acquires, each by a new owner, and releases.

    A quarter of the owners let their locks expire. The others release them in the order of the
    grants. If there is no lock to release, `NO_OWNER` tries to release one, which must have no
    effect.
    """

    count: int = 0
    held: tuple[tuple[int, int], ...] = ()  # the granted (lock, owner) pairs that will be released
    kept: frozenset[int] = frozenset()  # owners that will let their lock expire

    def next(self, ctx: Context, /) -> Step:
        randrange = ctx.rng.randrange
        if randrange(100) < RELEASES_PERCENT:
            lock = randrange(LOCKS)
            lock, owner = self.held[0] if self.held else (lock, NO_OWNER)
            return invocation(ctx, "release", [lock, owner]), replace(self, held=self.held[1:])
        lock, expires = (
            max(0, randrange(LOCKS + HOT_LOCK_WEIGHT) - HOT_LOCK_WEIGHT),
            randrange(4) == 0,
        )
        kept = self.kept | {self.count} if expires else self.kept
        op = invocation(ctx, "acquire", [lock, [self.count, None]])
        return op, replace(self, count=self.count + 1, kept=kept)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if op.type == "invoke" or op.f != "acquire":
            return self
        lock, (owner, token) = key_of(op), acquisition_of(op)
        if owner in self.kept:
            return replace(self, kept=self.kept - {owner})
        if op.type != "ok" or token is None:
            return self
        return replace(self, held=(*self.held, (lock, owner)))


class Lock(KeyedWorkload):
    """Checks that acquires, releases and expiries of locks are linearizable.

    A lock must be granted to one owner at a time, until it is released or its lease has ended. The
    fencing tokens of a lock must increase in the real-time order of its grants.

    With the option `resource`, owners also update a shared resource, and some pause for longer than
    their lease. Unless the resource is `fenced`, that loses updates on a correct database too.

    A client must request a lease of `lease_ms`: the largest of 150 ms, five times the database's
    clock error, and its minimum TTL. If the database declares a minimum TTL, leases may end late,
    but never early.
    """

    name = "lock"
    principal: Mapping[str, str] = {
        "exclusive": "Mutual exclusion",
        "fencing": "Order of fencing tokens",
        "linearizable": "Lock operations",
    }
    depends_on: frozenset[Disturbance] = frozenset({"wall-clock"})
    reads = frozenset({"read"})
    minimum: Mapping[str, int] = {"acquire": 20, "release": 5}
    independent_keys = any_key = True
    results: Results = {
        "acquire": (tuple[int, int | None], "[owner, the token, or None if the lock is taken]"),
        "release": (tuple[int, bool], "[owner, whether it held the lock]"),
        "read": (int, "the last token, which is 0 at first"),
    }
    blind = frozenset({"acquire", "release", "read"})
    # Hunts do not vary it: a resource reveals no bug of the database that `fencing` misses.
    tunables: Mapping[str, Tunable] = {
        "resource": Tunable(Literal["fenced", "unfenced"], "fenced or unfenced")
    }

    def __init__(self, options: WorkloadOptions | None = None) -> None:
        super().__init__(options)
        self._resource: str | None = self.tuned().get("resource")
        if self._resource:
            self.principal = {"resource": "Lost updates", **self.principal}

    @property
    def lease_ms(self) -> int:
        checkable_ms = LEASE_PER_CLOCK_ERROR * self.options.clock_error_ms
        return max(MIN_LEASE_MS, checkable_ms, self.options.target.min_lease_ms)

    @property
    def has_consecutive_tokens(self) -> bool:
        return "consecutive-tokens" in self.options.promises

    @property
    def parameters(self) -> Mapping[str, Any]:
        return {"lease_ms": self.lease_ms}

    def generator(self) -> Generator:
        return PausingHolders(self.lease_ms) if self._resource else AcquiresAndReleases()

    @with_protocol_claims
    def claims(self) -> dict[str, Checker]:
        may_end_late = self.options.target.min_lease_ms > 0
        updates = RetainedUpdates(self.lease_ms, checks_tokens=self._resource == "fenced")
        return {
            "fencing": FencingTokens(),
            "exclusive": MutualExclusion(self.lease_ms),
            "linearizable": LinearizableLeases(
                self.lease_ms, may_end_late=may_end_late, consecutive=self.has_consecutive_tokens
            ),
            **({"resource": updates} if self._resource else {}),
        }

    def keys_of(self, op: Op) -> list[str]:
        """Return the keys of the lock and of its fencing token."""
        name = f"{self.options.prefix}{{k{key_of(op)}}}"
        return [name, f"{name}token"]

    def wrote(self, op: Op) -> bool:
        if op.f == "acquire":
            return acquisition_of(op).token is not None
        return op.f == "release" and removal_of(op).removed
