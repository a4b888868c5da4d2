"""Generates lock holders that sometimes pause for longer than their lease."""

from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.history.values.keyed_values import acquisition_of, key_of

LOCKS = 4  # few, so that another owner acquires an expired lock during the pause
GRANTS_PER_PAUSE = 8
LEASES_PER_PAUSE = 2.5  # leaves time for a database that revokes leases late


class Holder(NamedTuple):
    """An owner that was granted a lock, and will release it at the time `due`, in ns."""

    due: int
    lock: int
    owner: int


class PausingHolders(msgspec.Struct, frozen=True):
    """Generates acquires by new owners, and a release for each grant, at once or after a pause."""

    lease_ms: int
    owners: int = 0
    grants: int = 0
    holders: tuple[Holder, ...] = ()  # sorted

    def next(self, ctx: Context, /) -> Step:
        if self.holders and (holder := self.holders[0]).due <= ctx.time:
            release = invocation(ctx, "release", [holder.lock, holder.owner])
            return release, replace(self, holders=self.holders[1:])
        acquire = invocation(ctx, "acquire", [ctx.rng.randrange(LOCKS), [self.owners, None]])
        return acquire, replace(self, owners=self.owners + 1)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if op.type != "ok" or op.f != "acquire" or acquisition_of(op).token is None:
            return self
        pause_ms = 0 if self.grants % GRANTS_PER_PAUSE else LEASES_PER_PAUSE * self.lease_ms
        holder = Holder(ctx.time + round(pause_ms * 1e6), key_of(op), acquisition_of(op).owner)
        return replace(self, grants=self.grants + 1, holders=tuple(sorted((*self.holders, holder))))
