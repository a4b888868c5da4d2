"""Runs a scenario through the pipeline in the simulator, with the real workers and nemesis."""

import asyncio
import contextlib
from dataclasses import dataclass, field, replace
from unittest.mock import patch

from msgspec import structs

from harness.client import Client
from harness.db import Database, Features, Probes
from harness.environments.protocol import ProcessSpec
from harness.generators import PENDING, Later, invocation, seconds
from harness.judging.selection import common_checkers
from harness.running.execution import record, starting
from harness.topology import Shard, Topology
from harness.workloads.register import Register
from harness.workloads.replica_reads import ReplicaReads
from harness.workloads.set import Set
from tests.measurements.cluster import Cluster
from tests.measurements.scenarios import NODES, Scenario
from tests.support.scripted_runs import fault, partition, simulate

# By worker. With `--clients stubborn`, the second writer stays on a replaced primary.
ROLES = ("write", "read", "write", "node-read")
ELEMENTS_PER_KEY = 40
MAX_BACKOFF_S = 4


@dataclass(frozen=True)
class Paced:
    """Generates the requests of steady, backing-off or idle clients."""

    scenario: Scenario
    write: str
    count: int = 0
    due: dict[int, int] = field(default_factory=dict)
    pause_s: dict[int, float] = field(default_factory=dict)

    def next(self, ctx, /):
        scenario, role = self.scenario, ROLES[ctx.worker]
        if ctx.worker == 2 and scenario.writers == 1:
            return PENDING, self
        offset = seconds(0.001 * (ctx.worker + 1))  # simultaneous requests would have no true order
        due = max(ctx.time, self.due.get(ctx.worker, offset))
        due = next((seconds(p.until) + offset for p in scenario.idle if p.has(due / 1e9)), due)
        if due > ctx.time:
            return Later(due), replace(self, due=self.due | {ctx.worker: due})
        due += seconds(scenario.interval * ctx.rng.uniform(0.8, 1))
        after = replace(self, due=self.due | {ctx.worker: due})
        key = self.count // ELEMENTS_PER_KEY
        if role == "write":
            op = invocation(ctx, self.write, [key, self.count])
            return op, replace(after, count=self.count + 1)
        if role == "node-read":
            return invocation(ctx, "read", [key, None], node=ctx.rng.choice(NODES)), after
        # A write in flight on another key must not count for a read's latency.
        return invocation(ctx, "read", [ctx.rng.choice((key, key, 0)), None]), after

    def update(self, ctx, op, /):
        if op.type == "invoke" or self.scenario.pacing != "backing-off":
            return self
        if op.type == "ok":
            return replace(self, pause_s=self.pause_s | {ctx.worker: 0})
        pause_s = min(MAX_BACKOFF_S, 2 * (self.pause_s.get(ctx.worker) or self.scenario.interval))
        due = self.due | {ctx.worker: ctx.time + seconds(pause_s)}
        return replace(self, due=due, pause_s=self.pause_s | {ctx.worker: pause_s})


class ScriptedClient(Client):
    async def invoke(self, op, /):
        cluster, node, (key, element) = Scripted.cluster, self.options.node, op.value
        kind = "write" if op.f != "read" else "node-read" if op.node else "read"
        result = await cluster.serve(kind, op.process, node, key, element)
        if self.options.workload == "register":
            latest = element if kind == "write" else next(reversed(result), None)
            return op.completed("ok", value=[key, latest])
        if kind == "write":
            return op.completed("ok", value=[key, [element, None]])
        elements = sorted(result) if self.options.workload == "set" else result
        done = op.completed("ok", value=[key, elements])
        is_replica = op.node and node != cluster.scenario.primary_at(cluster.now())
        done.role = "replica" if is_replica else "primary"
        return done

    def is_definite(self, error, /):
        return isinstance(error, ConnectionRefusedError)


class ScenarioClock(Probes):
    """Starts the scenario together with the clients."""

    @contextlib.asynccontextmanager
    async def watch_replicas(self, workload):
        cluster, clock = Scripted.cluster, self.run.env.now
        origin = clock()
        cluster.now = lambda: (clock() - origin) / 1e9
        yield
        cluster.stopped = cluster.now()

    async def lag(self):
        return Scripted.cluster.unreplicated_writes()

    # By default, these two send requests that reach the server's log but not the history.
    async def compare_replicas(self, *_):
        pass

    async def await_writes(self, *_):
        pass


async def send_heartbeats(host):
    """Give the nemesis a process to stop, and traffic to block."""
    await host.serve(asyncio.Protocol)
    peer = host.address(NODES[NODES.index(host.name) - 1])
    link = None
    while True:
        await asyncio.sleep(0.25)  # reconnects between two close faults
        with contextlib.suppress(OSError):
            if link is None or link.is_closing():
                link, _ = await asyncio.get_running_loop().create_connection(
                    asyncio.Protocol, *peer
                )
            link.write(b".")


class Scripted(Database):
    name = "scripted"
    clients = dict.fromkeys(("set", "replica-reads", "register"), ScriptedClient)
    features = Features(failover_ms=4000)
    cluster: Cluster = None

    def process(self, node):
        return ProcessSpec(name=node, node=node, main=send_heartbeats)

    async def ready(self, node):
        return not any(i.outage.has(self.cluster.now()) for i in self.cluster.scenario.incidents)

    def topology(self):
        primary = self.cluster.scenario.primary_at(self.cluster.now())
        return Topology((Shard(nodes=NODES, primary=primary),))

    def probes(self, run):
        return ScenarioClock(run)


def _planned(incident):
    if incident.fault == "partition":
        others = [node for node in NODES if node != incident.node]
        return partition("one", *incident.active, incident.node, others)
    return fault(incident.fault, *incident.active, victim=incident.node)


def run_scenario(scenario, folder):
    """Return the cluster with its log, and the checked run."""
    cluster = Cluster(scenario)
    is_split = any(each.kind == "split-brain" for each in scenario.incidents)
    with (
        patch.object(Scripted, "cluster", cluster),
        patch.object(Set, "generator", lambda _: Paced(scenario, "add")),
        patch.object(ReplicaReads, "generator", lambda _: Paced(scenario, "append")),
        patch.object(Register, "generator", lambda _: Paced(scenario, "write")),
        # Simulated runs omit `fails-over` only because its polling would change their traces.
        patch.object(record, "watches_failovers", lambda _: True),
        patch.object(starting, "watches_failovers", lambda _: True),
    ):
        return cluster, simulate(
            folder,
            *map(_planned, scenario.incidents),
            target=f"{__name__}:Scripted",
            workload=scenario.workload,
            seed=scenario.seed,
            time_limit_s=scenario.duration,
            timeout_s=scenario.timeout,
            max_recovery_s=10,
            concurrency=4 if scenario.workload == "replica-reads" else 3,
            clients="stubborn" if is_split else "following",
            rate=0,
        )


def availability_under(limit_s, run):
    """Return the check `availability` of a run, as if it had this --max-unavailable."""
    if limit_s is None and not run.record.spec.is_recorded:
        return run.results.claims["availability"]
    spec = structs.replace(run.record.spec, max_unavailable_s=limit_s)
    stored = structs.replace(run.record, spec=spec)
    checkers = common_checkers({}, run.workload, run.recorded, stored, run.results.tested)
    return checkers["availability"].check(run.recorded)


def text_of(run, label):
    """Return the text with which the outputs state a principal result or a measurement."""
    rows = [*run.results.principal, *run.results.measurements]
    return {each.label: each.text for each in rows}[label]
