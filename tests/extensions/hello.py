"""A workload that reads and writes one register."""

import harness
from harness.generators import Repeat, mix


class Hello(harness.Workload):
    """Checks that reads and writes are linearizable."""

    name = "hello"
    reads = frozenset({"read"})  # these operations never write, so any error means `fail`
    always_writes = frozenset({"write"})  # their successes end a write outage
    minimum = {"read": 20, "write": 20}  # with fewer successes, the verdict is unknown

    def generator(self) -> harness.Generator:
        reads = Repeat(lambda rng: ("read", [0, None]))  # (op.f, op.value)
        writes = Repeat(lambda rng: ("write", [0, rng.getrandbits(40)]))
        return mix(reads, writes)

    def keys_of(self, op: harness.Op) -> list[str]:
        return [f"{self.options.prefix}hello"]  # the keys select the shard

    async def apply(self, connection: harness.RedisConnection, op: harness.Op) -> harness.Op:
        (key,) = self.keys_of(op)
        if op.f == "write":
            await connection.call("SET", key, op.value[1])
            return op.completed("ok")
        reply, role = await harness.with_role(connection, "GET", key)
        return op.completed("ok", value=[0, None if reply is None else int(reply)], role=role)

    def claims(self) -> dict[str, harness.Checker]:
        model = harness.load("harness.models", "register")()
        return {"linearizable": harness.Linearizable(model)}
