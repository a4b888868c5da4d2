"""Builds the harness's Redis client for tests that choose an operation's commands."""

from collections.abc import Callable, Sequence
from typing import Any

from harness.history import Op
from harness.redis.client import Apply
from harness.redis.client.worker import RedisWorker
from harness.running.execution.worker import WorkerOptions
from harness.workloads.base import Workload


def redis_worker(
    database: Any,
    apply: Apply,
    *,
    keys_of: Callable[[Op], Sequence[str]] = lambda op: ["k"],
    timeout_s: float = 0.1,
    sticky: bool = False,
) -> RedisWorker:
    workload: Any = Workload()
    workload.apply, workload.reads = apply, frozenset({"read"})
    options = WorkerOptions(host="c1", timeout_s=timeout_s, keys_of=keys_of, sticky=sticky)
    return RedisWorker(database, workload, options)
