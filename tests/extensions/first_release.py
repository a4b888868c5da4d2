"""A workload and a target that use the API as the first release documented it.

The workload records its keys in `keys`, and its checker takes a history. The target subclasses
`Operated`. Both must keep working.
"""

from __future__ import annotations

from typing import Any

import msgspec

from harness.checkers.verdict import Checker, Verdict
from harness.clients import RedisConnection, with_role
from harness.environments.base import ProcessSpec
from harness.generators import PENDING, Context, Generator, Reserve, Step, invocation
from harness.history import History, Op
from harness.host import Host
from harness.models.register import Register
from harness.workloads.base import Demoted, Linearizable, WorkloadOptions, final_reads
from harness.workloads.register import number
from targets.operated import Operated
from targets.redis_model.server import Settings, serve


class Writes(msgspec.Struct, frozen=True):
    """Generates writes of 1, 2, 3, … to key 0."""

    last: int = 0

    def next(self, ctx: Context, /) -> Step:
        op = invocation(ctx, "write", [0, self.last + 1])
        return (PENDING, self) if op is PENDING else (op, Writes(self.last + 1))

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Reads(msgspec.Struct, frozen=True):
    """Generates reads of key 0."""

    def next(self, ctx: Context, /) -> Step:
        return invocation(ctx, "read", [0, None]), self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Growing:
    """Checks that the numbers that each process reads never decrease."""

    def check(self, history: History, /) -> Verdict:
        last: dict[Any, int] = {}
        for pair in history.pairs():
            if pair.invoke.f == "read" and pair.type == "ok":
                seen = pair.value[1] or 0
                if seen < last.get(pair.invoke.process, 0):
                    return Verdict(valid=False, why=f"{seen} after {last[pair.invoke.process]}")
                last[pair.invoke.process] = seen
        return Verdict(valid=True, why=f"{len(last)} processes read growing numbers")


class Numbers:
    """A workload in which one client writes increasing numbers and all other clients read."""

    name = "numbers"
    reads = frozenset({"read"})
    forms: dict[str, Any] = {}
    minimum = {"read": 20, "write": 10}

    def __init__(self, options: WorkloadOptions) -> None:
        self._key = f"{options.prefix}number"
        self.keys: dict[str, None] = {}

    def generator(self) -> Generator:
        return Reserve((1,), (Writes(),), Reads())

    def final(self) -> Generator | None:
        return final_reads([0])

    def claims(self) -> dict[str, Checker]:
        return {
            "linearizable": Linearizable(Register(), of_reads=True),
            "growing": Growing(),  # type: ignore[dict-item]
            "demoted": Demoted(),
        }

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        self.keys.setdefault(self._key)
        if op.f == "read":
            reply, role = await with_role(connection, "GET", self._key)
            return op.completed("ok", value=[0, number(reply)], role=role)
        await connection.call("SET", self._key, op.value[1])
        return op.completed("ok")


class Model(Operated):
    """A user-defined target that runs the simulated Redis model."""

    name = "own-model"
    version = "1"

    def spec(self, node: str) -> ProcessSpec:
        primary = self._announced if self._announced != node else None
        settings = Settings.parse({"repl-ping-replica-period": "1"})

        async def main(host: Host) -> None:
            await serve(host, settings, primary)

        return ProcessSpec(name=node, node=node, main=main)

    def describe(self) -> dict[str, Any]:  # type: ignore[override]
        return {"target": self.name, "version": self.version, "binary": None, "options": {}}
