"""`DatabaseClient` and related types, which `harness.clients` had before `Worker`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from harness.history.operations import Op
from harness.redis.client import Apply, Form, RedisConnection
from harness.redis.client.worker import RedisWorker
from harness.running.execution.worker import ConnectLimit, WorkerOptions
from harness.topology import Topology
from harness.workloads.base import Workload

KeysOf = Callable[[Op], Sequence[str]]


class Router(Protocol):
    """The methods of a target with which clients discover its topology and open connections."""

    def topology(self) -> Topology: ...
    def open_to(
        self, node: str, client_host: str, *, readonly: bool = False
    ) -> RedisConnection: ...


class DatabaseClient(RedisWorker):
    """A `RedisWorker` that takes a workload's methods and attributes as separate arguments."""

    def __init__(
        self,
        router: Router,
        host: str,
        apply: Apply,
        *,
        keys_of: KeysOf,
        reads: frozenset[str],
        forms: Mapping[str, Form],
        timeout_s: float,
        stays: bool = False,
        turns: ConnectLimit | None = None,
    ) -> None:
        workload = Workload()
        vars(workload).update(apply=apply, reads=reads, forms=forms)
        limit = turns or ConnectLimit()
        options = WorkerOptions(
            host=host, timeout_s=timeout_s, keys_of=keys_of, sticky=stays, limit=limit
        )
        super().__init__(router, workload, options)
