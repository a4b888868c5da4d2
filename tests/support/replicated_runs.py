"""Hand-made runs of a primary with two replicas, and a summary of what decided their exit code."""

from types import SimpleNamespace
from unittest.mock import patch

from msgspec.structs import replace

from harness.history.events import Difference, NodeRole, Primaries, ReplicasCompared, RolesSeen
from harness.history.record import DiscoveredServers
from harness.running.resolution.resolving import workload_of
from harness.topology import Shard
from tests.support import judged_runs
from tests.support.history_builders import MS
from tests.support.judged_runs import ELEMENTS, END_MS, set_run
from tests.support.short_runs import ShortRun

NODES = ["n1", "n2", "n3"]
THREE_SHARDS = [NODES, ["n4", "n5"], ["n6", "n7"]]


def decided(results):
    """Return the exit code, followed by the sorted ids of the checks that have that code."""
    code = results.exit_code
    return (code, *sorted(name for name, each in results.exit_codes().items() if 0 < each == code))


def change(run, part=None, **fields):
    """Change fields of a run's test.json, or of a part of it such as `asked`."""
    if part is not None:
        fields = {part: replace(getattr(run.record, part), **fields)}
    run.record = replace(run.record, **fields)


def replicated_run(final=ELEMENTS, primaries=((0, "n1"),), **options):
    """Return a `set_run` on `NODES`, whose clients are routed to `primaries`, each (ms, node)."""
    run = set_run(final, **options)
    found = DiscoveredServers(shards=[Shard(nodes=NODES, primary="n1")])
    change(run, nodes=NODES, found=found)
    if primaries:
        changes = [(round(at * MS), "s1", node) for at, node in primaries]
        run.event(END_MS - 1, Primaries(changes=changes))
    return run


def recorded_on_shards(steps, shards=(NODES,), **options):
    """Return the unchecked history of a `ShortRun` on the shards s1, s2 and so on."""
    found = [Shard(name=f"s{n}", nodes=each, primary=each[0]) for n, each in enumerate(shards, 1)]
    run = ShortRun("set", steps, **options)
    nodes = [node for each in shards for node in each]
    change(run, nodes=nodes, found=DiscoveredServers(shards=found))
    return run.recorded()


def read(run, at, replied, key=0, elements=ELEMENTS, **fields):
    """Add a read to which the node `replied` replies. Without `node`, it is for the primary."""
    run.operation(at, "read", [key, None], [key, elements], **fields)
    run._operations[-1].node = replied


def report_roles(run, *roles):
    """Add the replies to role queries, each (ms, node, role)."""
    changes = [NodeRole(since=round(at * MS), node=node, role=role) for at, node, role in roles]
    run.event(END_MS - 1, RolesSeen(changes=changes))


def compare_replicas(run, differing=None):
    """Add a comparison of n1 with its replicas, in which the node `differing` lacks a key."""
    lack = Difference(key="0", primary="n1", node=differing, at_primary="1", at_node="nothing")
    differences = [lack] if differing else []
    compared = ReplicasCompared(
        keys=1,
        held=1,
        primary="n1",
        replicas=NODES[1:],
        looks=1,
        differences=differences,
        count=len(differences),
    )
    run.event(END_MS - 2, compared)


def returning(verdict, **attributes):
    """Return a user's checker with a fixed result."""
    return SimpleNamespace(check=lambda recorded: verdict, **attributes)


def judge_with(run, checkers):
    """Return the results of a run whose workload has further checkers, by id."""

    def extended_workload(record):
        workload = workload_of(record)
        claims = workload.claims() | checkers
        workload.claims = lambda: claims
        return workload

    with patch.object(judged_runs, "workload_of", extended_workload):
        return run.judge()
