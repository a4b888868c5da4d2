"""A generated fault on a role hits a shard in use; a named or a stored shard stays."""

import random
import re

import pytest
from msgspec.structs import replace

import harness
from harness import pipeline
from harness.generators import NANOS, Context
from harness.history.record import Plan, PlannedFault
from harness.nemesis import shard_roles
from harness.running.building.assembly import assemble
from harness.running.execution.aiming import Traffic
from harness.spec import Spec
from harness.workloads.set import ELEMENTS_PER_KEY, SetOps

SPEC = Spec(
    target="memorydb",
    environment="simulated",
    workload="set",
    nodes=3,
    options={"shards": "3", "snapshots": "10"},
    rate=40,
    time_limit_s=2,
    rest_s=1,
    hold_s=0.5,
    interval_s=0.3,
    seed=1,
)


@pytest.fixture(scope="module")
def parts(tmp_path_factory):
    return assemble(SPEC, tmp_path_factory.mktemp("parts"))


def shard_of_key(parts, key):
    return parts.target.topology().of_keys([f"{parts.workload.options.prefix}s{key}"]).name


def simulate(folder, nemesis, plan=None):
    run = harness.Run(folder)
    results = pipeline.run(replace(SPEC, nemesis=nemesis), run, plan=plan)
    return results, run


@pytest.mark.system
def test_an_open_shard_is_aimed_stored_and_replayed(parts, tmp_path):
    busy = shard_of_key(parts, 0)
    assert busy != "s1", "a bare role would hit anyway"
    results, run = simulate(tmp_path / "first", "kill:victim=primary")
    record = run.read_record()
    assert record.plan[0].arguments["victim"] == f"primary of {busy}"
    assert results.tested.missed_shards == []
    _, again = simulate(tmp_path / "again", "kill:victim=primary", record.whole_plan)
    assert again.history.read_bytes() == run.history.read_bytes()
    # The restarted node's log names the same recovery as the results.
    (restore,) = results.tested.restores
    log = (run.path / "logs" / restore.node / f"{restore.node}.log").read_text()
    assert re.search(rf"applied the log up to \d+\.{restore.snapshot + restore.replayed}\n", log)


@pytest.mark.system
def test_a_replica_is_aimed_too(parts, tmp_path):
    run = harness.Run(tmp_path / "run")
    pipeline.run(replace(SPEC, nemesis="slow:victim=replica", nodes=6), run)
    victim = run.read_record().plan[0].arguments["victim"]
    assert victim == f"replica 1 of {shard_of_key(parts, 0)}"


@pytest.mark.system
@pytest.mark.parametrize("is_stored", [False, True])
def test_a_named_or_stored_shard_is_taken_literally(is_stored, tmp_path):
    kill = PlannedFault(fault="kill", at_s=1, until_s=1.5, arguments={"victim": "primary"})
    plan = Plan(faults=(kill,)) if is_stored else None
    nemesis = "kill" if is_stored else "kill:victim=primary of s1"
    results, _ = simulate(tmp_path / "run", nemesis, plan)
    assert results.tested.missed_shards == ["s1"]


@pytest.mark.parametrize(("left", "is_next"), [(100, False), (2, True)])
def test_a_key_that_is_almost_full_yields_to_the_next_key(parts, left, is_next):
    key = next(k for k in range(9) if shard_of_key(parts, k) != shard_of_key(parts, k + 1))
    traffic, rng = Traffic(parts.workload, random.Random(1)), random.Random(2)
    generator = SetOps(0, count=(key + 1) * ELEMENTS_PER_KEY - left - 50)
    ctx = Context(NANOS, 0, 0, rng, 1, 1, 1)
    for _ in range(50):
        op, generator = generator.next(ctx)
        traffic.observe(op, generator, ctx)
    busy = traffic.busy_shards(parts.target.topology(), NANOS)
    assert busy == [shard_of_key(parts, key + is_next)]


ISOLATED = {"primary of s2": ["primary of s1", "replica 1 of s2"]}


@pytest.mark.parametrize(
    ("planned", "shard", "exchanged"),
    [
        ({"victim": "primary"}, "s1", {"victim": "primary of s2"}),
        ({"victim": "zone"}, "s1", {"victim": "zone of s2"}),
        ({"victim": "primary of s3"}, "s3", {"victim": "primary of s3"}),
        ({"victim": "replica 1 of s2"}, None, {"victim": "replica 1 of s1"}),
        ({"victim": "helper 1"}, None, {"victim": "helper 1"}),
        ({"to": "replica 1 of s2"}, "s2", {"to": "replica 1 of s1"}),
        ({"to": 1}, None, {"to": 1}),
        (
            {"grudge": ISOLATED},
            "s2",
            {"grudge": {"primary of s1": ["primary of s2", "replica 1 of s1"]}},
        ),
    ],
)
def test_two_shards_trade_places_in_every_role(planned, shard, exchanged):
    assert shard_roles.shard_of_primary(planned, "s1") == shard
    assert shard_roles.renamed(planned, {"s1": "s2", "s2": "s1"}, "s1") == exchanged
