"""Plans a run whose only fault is `partition`, so that every seed tests the same kinds of failure.

With independent random shapes, some seeds hardly ever partition the primary. Shapes are therefore
sampled without replacement, and stratified by the leader that they isolate.
"""

import itertools
import random
from collections.abc import Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from harness.history.record import Plan, PlannedFault
from harness.nemesis.partition import SHAPES, Partition, applicable_shapes, random_partition
from harness.nemesis.protocol import Arguments, DrawContext, Fault
from harness.nemesis.system import System
from harness.random_streams import stream
from harness.running.building.timing import TAKEOVER_RACE_ODDS, jittered, takeover_race_ms
from harness.running.resolution.client_kind import client_kind
from harness.spec import Spec

# How long a partition outlasts the takeover time if it must cause a failover. This allows for
# connection timeouts, an election in the transaction log, and a busy machine.
FAILOVER_MARGIN_MS = 1400


def stratify_partitions(
    plan: Plan, spec: Spec, system: System[Any, Any], faults: Sequence[Fault]
) -> Plan:
    """Replace a series of random partitions with a stratified one. Return other plans unchanged."""
    is_series = [type(fault) for fault in faults] == [Partition] and len(plan.faults) > 1
    if not is_series or spec.storm or spec.fault_parameters.get(Partition.name):
        return plan
    if not client_kind(spec).is_continuous:  # such clients need time to recover
        return plan
    context = DrawContext(rng=stream(spec.seed, "faults/shapes"), together=faults)
    partitions = _stratified_partitions(context, system)
    features = system.target.features
    fails_over_fast = features.lease_ms and features.takeover_ms <= spec.fault_interval_s * 1000
    if fails_over_fast and spec.interval_s is None and spec.hold_s is None:
        planned = _short_cycles(spec, features.takeover_ms, partitions)
    else:
        planned = (replace(fault, arguments=next(partitions)) for fault in plan.faults)
    return replace(plan, faults=tuple(planned))


def _stratified_partitions(context: DrawContext, system: System[Any, Any]) -> Iterator[Arguments]:
    """Yield partitions, of which every second isolates a primary, starting with the first.

    The partitions in between alternately isolate the log's leader, and have any other shape.
    """
    # An example shows that a shape is possible, and stands in if a later search is unlucky.
    examples = {
        kind: example
        for kind in applicable_shapes(context, system)
        if (example := random_partition([kind], context, system))
    }
    primary = [kind for kind in examples if SHAPES[kind].isolates_primary]
    log_leader = [kind for kind in examples if SHAPES[kind].isolates_log_leader]
    others = [kind for kind in examples if kind not in (*primary, *log_leader)]
    between = _alternate(_shuffled(log_leader, context.rng), _shuffled(others, context.rng))
    for kind in _alternate(_shuffled(primary, context.rng), between):
        yield random_partition([kind], context, system) or examples[kind]


def _short_cycles(
    spec: Spec, takeover_ms: int, partitions: Iterator[Arguments]
) -> Iterator[PlannedFault]:
    """Schedule partitions in quick succession. Only those that must cause a failover last long."""
    rng = stream(spec.seed, "faults/timing")
    limit_ms, interval_ms = round(spec.time_limit_s * 1000), round(spec.fault_interval_s * 1000)
    rest_ms = interval_ms // 2 if spec.rest_s is None else round(spec.rest_s * 1000)
    races = _shuffled([True] + [False] * (TAKEOVER_RACE_ODDS - 1), rng)
    until = 0
    while (at := until + jittered(rest_ms, rng)) + interval_ms // 2 <= limit_ms:
        arguments = next(partitions)
        shape = SHAPES[arguments["kind"]]
        if not shape.isolates_primary:
            until = at + jittered(interval_ms * 2 // 3, rng)
        # An election in the log delays the takeover by an unknown time, so healing cannot race it.
        elif not shape.isolates_log_leader and next(races):
            until = at + takeover_race_ms(takeover_ms, rng)
        else:
            until = at + takeover_ms + FAILOVER_MARGIN_MS
        yield PlannedFault(
            at_s=at / 1000,
            fault=Partition.name,
            arguments=arguments,
            until_s=min(until, limit_ms) / 1000,
        )


def _shuffled[T](items: Sequence[T], rng: random.Random) -> Iterator[T]:
    """Yield one random permutation of the items after another."""
    while items:
        yield from rng.sample(items, len(items))


def _alternate(*series: Iterator[str]) -> Iterator[str]:
    """Yield from each series in turn, skipping those that are empty."""
    return filter(None, itertools.chain.from_iterable(itertools.zip_longest(*series)))
