"""The clients of a run: one for each worker, made anew when it has crashed."""

from __future__ import annotations

import asyncio

from harness.redis.client import Apply, DatabaseClient, KeysOf, WriteConcern, concerned
from harness.redis.client.connect_limit import AT_ONCE, Turns
from harness.redis.client.write_concern import LEAST_TIMEOUT_S
from harness.running.assembly import Parts
from harness.streams import stream
from harness.workloads.base import Patient

TIMEOUTS_S = (0.25, 0.4, 0.7, 1.0, 1.5, 2.5, 5.0)


class Clients:
    """Makes the clients of a run. `keys_of`: returns the keys of an operation."""

    def __init__(self, parts: Parts, concern: WriteConcern | None, keys_of: KeysOf) -> None:
        self._spec, self._env, self._target = parts.spec, parts.env, parts.target
        self._workload, self._concern, self._keys_of = parts.workload, concern, keys_of
        self._turns = Turns()
        self._connected: dict[int, DatabaseClient] = {}  # those that have not begun, by worker

    async def connect(self) -> None:
        """Connect the clients before their time begins: many need seconds for that."""
        count = self._spec.concurrency
        for first in range(0, count, AT_ONCE):
            some = range(first, min(first + AT_ONCE, count))
            self._connected |= {worker: self.of(worker) for worker in some}
            await asyncio.gather(*(self._connected[worker].connect() for worker in some))

    async def close(self) -> None:
        """Close those that have not begun; whoever drives the others closes them."""
        for client in self._connected.values():
            await client.close()

    def of(self, worker: int) -> DatabaseClient:
        """Return the client of a worker, connected if that has been done."""
        if worker in self._connected:
            return self._connected.pop(worker)
        workload, hosts = self._workload, self._env.client_hosts
        apply: Apply = workload.apply
        if self._concern is not None:
            apply = concerned(apply, self._concern, workload.reads)
        return DatabaseClient(
            self._target,
            hosts[worker % len(hosts)],
            apply,
            keys_of=self._keys_of,
            reads=workload.reads,
            forms=workload.forms,
            timeout_s=self._timeout_s(worker),
            stays=self._stubborn and worker % 4 > 1,
            turns=self._turns,
        )

    @property
    def _stubborn(self) -> bool:
        """Whether half of the clients stay with a primary until it fails. A target that promises
        that a superseded primary refuses them must bear it."""
        asked = self._spec.clients
        return asked == "stubborn" or (asked is None and "fenced" in self._target.promises)

    def _timeout_s(self, worker: int) -> float:
        """Return the time-out of a worker's operations: the one that is given, or one that the seed
        draws. If all clients gave up at the same moment, none would hear what comes after it."""
        spec, workload = self._spec, self._workload
        if spec.timeout_s is not None:
            return spec.timeout_s
        drawn = stream(spec.seed, f"timeout/{worker}").choice(TIMEOUTS_S)
        least = workload.least_timeout_s if isinstance(workload, Patient) else 0.0
        if self._concern is not None:
            least += LEAST_TIMEOUT_S
        return max(least, drawn)
