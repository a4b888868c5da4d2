"""A run that requests a failover writes to every shard, and leaves time for TLS handshakes."""

import random

import pytest

from harness.generators import Context, Generator
from harness.history.operations import Op
from harness.running.execution.every_shard import EveryShard
from harness.spec import Spec
from harness.topology import SLOTS, Shard, Topology
from harness.wording import remedies
from harness.workloads.base import Workload, WorkloadOptions
from harness.workloads.replica_reads import ReplicaReads
from harness.workloads.set import Set


def generate(kind: type[Workload], shards: int, prefix: str = "h:") -> list[tuple[Op, str]]:
    """Return operations, each with the name of its shard."""
    ranges = [(SLOTS * i // shards, SLOTS * (i + 1) // shards - 1) for i in range(shards)]
    topology = Topology([Shard(name=str(r), slots=[r], nodes=["n1"], primary="n1") for r in ranges])
    workload = kind(WorkloadOptions(nodes=("n1",), concurrency=1, prefix=prefix))
    generator: Generator = EveryShard(workload.generator(), topology, workload.keys_of)
    ctx = Context(
        time=0, worker=0, process=0, rng=random.Random(1), free=1, workers=1, concurrency=1
    )
    generated = []
    for _ in range(2000):
        op, generator = generator.next(ctx)
        generated.append((op, topology.of_keys(workload.keys_of(op)).name))
    return generated


@pytest.mark.parametrize("kind", [Set, ReplicaReads])
@pytest.mark.parametrize("shards", [2, 3, 7])
def test_no_shard_waits_long_for_a_write(kind: type[Workload], shards: int) -> None:
    written = [shard for op, shard in generate(kind, shards) if op.f in ("add", "append")]
    window = 2 * shards
    assert {len(set(written[i : i + window])) for i in range(len(written) - window)} == {shards}


def test_membership_tests_use_the_key_of_their_element() -> None:
    key_of_element: dict[int, int] = {}
    for op, _ in generate(Set, 3):
        key, element = op.value
        assert element is None or key_of_element.setdefault(element, key) == key


def test_a_hash_tag_in_the_prefix_leaves_one_shard() -> None:
    assert len({shard for _, shard in generate(Set, 3, "{tag}")}) == 1


def test_only_a_request_over_tls_raises_the_default_timeout() -> None:
    request = {"fault_commands": {"f": "request=true"}, "nemesis": "f"}
    specs = Spec(tls=True, **request), Spec(tls=True), Spec(**request)
    assert [spec.min_default_timeout_s for spec in specs] == [5, 0, 0]


def test_a_long_requested_outage_needs_a_longer_run() -> None:
    spec = Spec(fault_commands={"f": "request=true"}, nemesis="f")
    assert remedies.fewer_faults(spec) == "increase --time-limit"
