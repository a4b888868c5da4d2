"""A checker for unique ticket numbers, and a workload that uses it."""

from collections import Counter

import harness
from harness.generators import Repeat


class Unique:
    def check(self, recorded: harness.Recorded) -> harness.Verdict:
        counts = Counter(pair.value for pair in recorded.pairs if pair.type == "ok")
        duplicates = [ticket for ticket, count in counts.items() if count > 1]
        return harness.Verdict(
            valid=not duplicates,
            why=f"{len(duplicates)} of {len(counts)} tickets were issued more than once",
            evidence={"duplicates": duplicates[:10]},
        )


class Tickets(harness.Workload):
    """Takes ticket numbers with INCR."""

    name = "tickets"
    always_writes = frozenset({"take"})
    minimum = {"take": 20}

    def generator(self) -> harness.Generator:
        return Repeat(lambda rng: ("take", None))

    def keys_of(self, op: harness.Op) -> list[str]:
        return [f"{self.options.prefix}tickets"]

    async def apply(self, connection: harness.RedisConnection, op: harness.Op) -> harness.Op:
        return op.completed("ok", value=await connection.call("INCR", *self.keys_of(op)))

    def claims(self) -> dict[str, harness.Checker]:
        return {"unique": Unique()}
