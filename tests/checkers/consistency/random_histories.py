"""Generates small histories from replicas that lag, lose or merge writes, or reply incorrectly."""

import random
from typing import Any, Final

from harness.history import History, Op

KEYS: Final = ("register 1", "register 2", "list 1", "list 2")
SERVERS: Final = 3


class Replicas:
    """Simulated servers, each with its own log of writes.

    Attributes:
        merging: If true, every server accepts writes and receives the writes of the other servers
            in any order. Otherwise only the first server accepts writes, and the others copy its
            log.
        sorting: Whether versions of a key are ordered by creation instead of by arrival.
    """

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.merging = rng.random() < 0.5
        self.sorting = rng.random() < 0.5
        self.logs: list[list[tuple[str, int]]] = [[] for _ in range(SERVERS)]

    def read(self, server: int, key: str) -> Any:
        versions = [version for written, version in self.logs[server] if written == key]
        return (versions if key.startswith("list") else versions[-1]) if versions else None

    def do(self, server: int, f: str, key: str, value: Any) -> Any:
        """Execute an operation on a server, and return the value of its completion."""
        if f == "read":
            return self.read(server, key)
        if f == "cas":
            old, value = value
            seen = self.read(server, key)
            if seen == old:
                self.logs[server].append((key, value))
            return [old, value, seen]
        self.logs[server].append((key, value))
        return [value, None] if f == "append" and self.rng.random() < 0.5 else value

    def replicate(self) -> None:
        """Copy some of the missing writes from one server to another."""
        source, target = self.rng.sample(range(SERVERS), 2)
        if not self.merging:
            source, target = 0, target or source
        log = self.logs[target]
        missing = [write for write in self.logs[source] if write not in log]
        if self.merging:
            self.rng.shuffle(missing)
        log += missing[: self.rng.randint(0, len(missing))]
        if self.sorting:
            log.sort(key=lambda write: write[1])

    def fail_over(self) -> None:
        """Replace the primary's log with that of a random replica, which may lose writes.

        The other replicas may still have the lost writes.
        """
        self.logs[0] = [*self.logs[self.rng.randrange(1, SERVERS)]]


class Clients:
    """Simulated clients that produce a random history.

    A client normally uses its own server, but writes to the first server unless all servers accept
    writes.

    Attributes:
        roaming: The probability that an operation goes to a random server instead.
        wrong_read_probability: The probability that a read returns a random result.
        unknown: The probability that an operation has an unknown outcome.
        late: Operations with an unknown outcome that may still take effect.
        open: The completion of each process's pending operation, which is not yet recorded.
    """

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.replicas = Replicas(rng)
        self.keys = rng.sample(KEYS, rng.choice((1, 1, 2)))
        self.versions = dict.fromkeys(self.keys, 0)
        self.processes = rng.randint(2, 3)
        self.roaming = rng.choice((0, 0, 0.3, 1))
        self.wrong_read_probability = rng.choice((0, 0, 0, 0.3))
        self.unknown = rng.choice((0, 0, 0.1, 0.3))
        self.late: list[tuple[int, str, str, Any]] = []
        self.open: dict[int, Op] = {}
        self.history = History()

    def run(self, operations: int) -> History:
        for _ in range(operations):
            self._invoke_operation(self.rng.randrange(self.processes))
            for process in [p for p in self.open if self.rng.random() < 0.5]:
                self._record(self.open.pop(process))
            for _ in range(self.rng.randint(0, 3)):
                self.replicas.replicate()
            if self.rng.random() < 0.08:
                self.replicas.fail_over()
            if self.late and self.rng.random() < 0.4:
                self.replicas.do(*self.late.pop())
        for process, op in list(self.open.items()):
            if op.type != "info" or self.rng.random() < 0.5:
                self._record(self.open.pop(process))
        return self.history

    def _invoke_operation(self, process: int) -> None:
        if process in self.open:
            self._record(self.open.pop(process))
        key = self.rng.choice(self.keys)
        f, value = self._choose_operation(key)
        server = process if self.replicas.merging or f == "read" else 0
        if self.rng.random() < self.roaming and (self.replicas.merging or f == "read"):
            server = self.rng.randrange(SERVERS)
        invoked = Op(0, 0, "invoke", process, f, [key, value])
        self._record(invoked)
        chance = self.rng.random()
        if chance < self.unknown:
            self.open[process] = invoked.completed("info")
            self.late += [(server, f, key, value)] * self.rng.randint(0, 1)
        elif chance > 0.97:
            self.open[process] = invoked.completed("fail")
        else:
            result = self.replicas.do(server, f, key, value)
            if f == "read" and self.rng.random() < self.wrong_read_probability:
                result = self._random_read_result(key)
            self.open[process] = invoked.completed("ok", value=[key, result])

    def _choose_operation(self, key: str) -> tuple[str, Any]:
        if self.rng.random() < 0.5:
            return "read", None
        self.versions[key] += 1
        version = self.versions[key]
        if key.startswith("list"):
            return "append", version
        if self.rng.random() < 0.6:
            return "write", version
        old = self.replicas.read(self.rng.randrange(SERVERS), key)
        return "cas", [old, version]

    def _random_read_result(self, key: str) -> Any:
        versions = range(1, self.versions[key] + 2)
        if key.startswith("list"):
            return self.rng.sample(versions, self.rng.randint(1, min(3, len(versions))))
        return self.rng.choice((None, *versions))

    def _record(self, op: Op) -> None:
        op.index = op.time = len(self.history)
        self.history.append(op)


def generate(seed: int) -> History:
    """Return a history of two or three processes with three to seven operations on [key, value]."""
    rng = random.Random(seed)
    return Clients(rng).run(rng.choice((3, 4, 5, 6, 6, 7, 7, 7)))
