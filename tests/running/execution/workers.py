"""Builds a worker with a given client, and lets it perform operations."""

from types import SimpleNamespace
from typing import Any

from harness import Client, Features, Op, TargetOptions, WorkloadOptions
from harness.registry import load
from harness.running.execution.worker import Worker, WorkerOptions
from harness.topology import Shard, Topology
from tests.simulation.worlds import world

NODES = ("n1", "n2", "n3")
READ, WRITE, CAS = ("read", [7, None]), ("write", [7, 1]), ("cas", [7, [1, 2]])


def make_worker(
    kind: type[Client],
    name: str = "register",
    *,
    primary: str | None = "n1",
    leaderless: bool = False,
    number: int = 0,
    **settings: Any,
) -> Worker:
    options = WorkloadOptions(nodes=NODES, concurrency=3)
    workload = load("harness.workloads", name)(options)
    database = SimpleNamespace(
        clients={name: kind},
        options=TargetOptions(),
        features=Features(),
        leaders_error="",
        env=SimpleNamespace(nodes=NODES, address=lambda node, seen_from: (node, 1)),
        topology=lambda: Topology((Shard(nodes=NODES, primary=primary),)),
    )
    return Worker(
        database,
        workload,
        WorkerOptions(
            host="c1",
            timeout_s=1.0,
            keys_of=workload.keys_of,
            number=number,
            leaderless=leaderless,
            **settings,
        ),
    )


def perform(worker: Worker, *calls: tuple[str, Any]) -> list[Op]:
    async def main() -> list[Op]:
        done = [await worker.invoke(Op(0, 0, "invoke", 0, f, value)) for f, value in calls]
        await worker.close()
        return done

    return world().run(main())
