"""Reads and writes of one register: a workload in one file."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import harness
from harness.generators import Repeat, mix


class Hello:
    """Checks that reads and writes are linearizable."""

    name = "hello"
    depends_on: frozenset[str] = frozenset()  # no assumptions beyond those of the target
    reads = frozenset({"read"})  # kinds of operation that can't write
    forms: Mapping[str, str] = {}  # none is a script or a transaction
    minimum = {"read": 20, "write": 20}  # with fewer successes, the verdict is unknown

    def __init__(self, options: harness.WorkloadOptions) -> None:
        self.key = f"{options.prefix}hello"

    def generator(self) -> harness.Generator:
        reads = Repeat(lambda rng: ("read", [0, None]))
        writes = Repeat(lambda rng: ("write", [0, rng.getrandbits(40)]))
        return mix(reads, writes)

    def final(self) -> harness.Generator | None:
        return None  # no reads after the faults

    def keys_of(self, op: harness.Op) -> Sequence[str]:
        return [self.key]  # routes the operation to the shard of this key

    async def apply(self, connection: harness.RedisConnection, op: harness.Op) -> harness.Op:
        if op.f == "write":
            await connection.call("SET", self.key, op.value[1])
            return op.completed("ok")
        reply, role = await harness.with_role(connection, "GET", self.key)
        value = None if reply is None else int(reply)
        return op.completed("ok", value=[0, value], role=role)

    def claims(self) -> Mapping[str, harness.Checker]:
        model = harness.load("harness.models", "register")()
        return {"linearizable": harness.Linearizable(model)}
