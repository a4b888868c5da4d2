"""Sentinel and Cluster on real servers: short runs with the failovers that they perform."""

import shutil
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import pipeline
from harness.environments.ports import LOOPBACK
from harness.errors import UsageError
from harness.history import read_history
from harness.history.events import FaultBegan, FaultEnded, Primaries
from harness.history.record import Plan, PlannedFault
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.results import Run
from harness.spec import Spec
from harness.topology import SLOTS, slot_of
from tests.conftest import require_server_binary, skip_unless_available
from tests.support import external_servers
from tests.support.exploration import soak
from tests.support.external_servers import addresses, send_command
from tests.support.runs.real import DURABLE, in_environment, run_and_check
from tests.support.runs.sentinel import DOWN_AFTER, LONG_TIMEOUT
from tests.support.runs.sentinel import one_failover as one_failover

STALE_READS = {"element-stale-read", "observed-element-stale-read"}


def run_with_fault(
    folder: Path, fault: str, arguments: dict, until_s: float, **spec_fields
) -> tuple[Results, Recorded]:
    """Run with one fault, which begins after 1.5 s; return the results and the history."""
    planned = PlannedFault(at_s=1.5, fault=fault, arguments=arguments, until_s=until_s)
    spec_fields.setdefault("rate", 200)
    results, stored_run = run_and_check(
        folder, workload="set", plan=Plan(faults=(planned,)), **spec_fields
    )
    return results, Recorded(read_history(stored_run.history)[0])


def primary_sequence(recorded: Recorded, shard: str = "s1") -> list[str | None]:
    """Return the successive primaries of a shard."""
    changes = [change for e in recorded.events.of(Primaries) for change in e.what.changes]
    return [node for _, name, node in changes if name == shard]


@pytest.mark.simulated_servers
def test_sentinels_replace_a_killed_primary(nothing_left: Path) -> None:
    results, recorded = run_with_fault(
        nothing_left,
        "kill",
        {"victim": "primary"},
        6,
        target="sentinel",
        time_limit_s=7,
        environment="simulated",
        binary=str(require_server_binary("valkey-9.1")),
        options=DURABLE,
    )
    assert len(set(primary_sequence(recorded))) == 2
    assert results.claims["copies"].valid is True, results.claims["copies"].why
    assert results.claims["coverage"].valid is True, results.claims["coverage"].why
    found = results.claims["set"].evidence
    assert found["lost"] < found["acknowledged"] / 4, "only unreplicated writes may be lost"


@pytest.mark.simulated_servers
def test_sentinel_clients_keep_using_a_partitioned_primary(nothing_left: Path) -> None:
    """The old primary keeps acknowledging writes, which are lost when a Sentinel demotes it."""
    results, recorded = run_with_fault(
        nothing_left,
        "partition-primary",
        {
            "kind": "primary",
            "grudge": {
                "primary": ["replica 1", "replica 2"],
                "replica 1": ["primary"],
                "replica 2": ["primary"],
            },
        },
        6,
        target="sentinel",
        environment="simulated",
        time_limit_s=7,
        binary=str(require_server_binary("redis-7.0")),
    )
    assert primary_sequence(recorded)[0] == "n1"
    assert len(set(primary_sequence(recorded))) == 2
    assert results.claims["set"].valid is False
    nodes = {p.done.node for p in recorded.pairs if p.done is not None and p.done.type == "ok"}
    assert len(nodes) == 2


@pytest.mark.simulated_servers
def test_sentinel_fails_over_on_request(nothing_left: Path) -> None:
    results, recorded = run_with_fault(
        nothing_left,
        "failover",
        {"to": "replica 1"},
        3,
        target="sentinel",
        time_limit_s=4,
        environment="simulated",
        binary=str(require_server_binary("redis-7.0")),
    )
    assert len(set(primary_sequence(recorded))) == 2
    assert results.claims["coverage"].evidence["faults"]["failover"]["effective"] == 1


@pytest.mark.parametrize(
    ("environment", "binary", "fault", "arguments"),
    [
        in_environment("simulated", "valkey-9.1", "kill", {"victim": "primary of s3"}),
        in_environment("simulated", "redis-7.0", "failover", {"to": "replica 1 of s3"}),
        in_environment("local", "redis-7.0", "takeover", {"to": "replica 1 of s3"}),
    ],
)
def test_cluster_shard_fails_over(
    nothing_left: Path, environment: str, binary: str, fault: str, arguments: dict
) -> None:
    results, recorded = run_with_fault(
        nothing_left,
        fault,
        arguments,
        5,
        target="cluster",
        time_limit_s=5.5,
        environment=environment,
        binary=str(require_server_binary(binary)),
        options=DURABLE,
    )
    assert primary_sequence(recorded, "s3") == ["n3", "n6"]  # the shard of the first key
    assert primary_sequence(recorded, "s2") == ["n2"]
    for claim in ("coverage", "copies", "slots"):
        assert results.claims[claim].valid is True, results.claims[claim].why
    if fault == "failover":  # CLUSTER FAILOVER waits until the replica has caught up
        assert results.valid is True, results.why


# Tests that move slots back to their shard avoid Redis 7.0, in which a delayed gossip message can
# leave such a slot without an owner (redis 12564; see docs/plans/returning-slots.json).
@pytest.mark.parametrize(
    ("environment", "moves"),
    [in_environment("local", "classic"), in_environment("simulated", "atomic")],
)
def test_clients_follow_redirects_during_slot_migration(
    nothing_left: Path, environment: str, moves: str
) -> None:
    # At this rate the clients use one key throughout. The slots around that key migrate back and
    # forth.
    moved = {"slot": slot_of("h:s0"), "count": 100, "to": 0}
    results, recorded = run_with_fault(
        nothing_left,
        "move-slots",
        moved,
        5,
        target="cluster",
        time_limit_s=5.5,
        rate=60,
        environment=environment,
        binary=str(require_server_binary("valkey-9.1")),
        options={"moves": moves},
    )
    failed = {name for name, claim in results.claims.items() if claim.valid is not True}
    failed -= {"global-invariants"}  # none of its rules applies to a migration
    failed -= {"persistence"}  # the nodes have no AOF
    if moves == "atomic" and failed:
        # Valkey pauses only writes at the source. Until the source learns that the target owns the
        # slots, it serves reads that miss the first writes at the target.
        assert failed <= {"set", "linearizable"}, results.why
        assert results.claims["set"].evidence["violations_by_id"].keys() <= STALE_READS
    else:
        assert results.valid is True, results.why
    assert results.claims["set"].evidence["lost"] == 0
    assert results.claims["coverage"].evidence["faults"]["move-slots"]["effective"] == 1
    followed = {p.done.redirected for p in recorded.pairs if p.done is not None}
    assert followed & {"ASK", "MOVED"}  # the kind of redirect depends on the timing of the requests


@pytest.mark.simulated_servers
def test_node_creates_a_new_shard_and_rejoins_its_old_one(nothing_left: Path) -> None:
    """The node rejoins with a new id, and the temporary shard that it leaves keeps no slots."""
    results, recorded = run_with_fault(
        nothing_left,
        "membership",
        {"slot": 0, "count": 500, "to": 0, "replica": "replica 1 of s1", "founds": True},
        5,
        target="cluster",
        time_limit_s=5.5,
        environment="simulated",
        binary=str(require_server_binary("valkey-9.1")),
    )
    assert results.valid is True, results.why
    assert results.claims["slots"].valid is True, results.claims["slots"].why
    (began,), (ended,) = recorded.events.of(FaultBegan), recorded.events.of(FaultEnded)
    assert began.what.did["founded"] == "s4"
    assert ended.what.effect == {"node": "n4", "joined": "s1"}


@pytest.mark.real
def test_primary_partitioned_on_the_cluster_bus_is_replaced_without_data_loss(
    nothing_left: Path,
) -> None:
    """Only the cluster bus is partitioned. Replication continues, so no write is lost."""
    others = ["primary of s2", "primary of s3", "replica 1 of s1"]
    grudge = {"primary of s1": others, **{o: ["primary of s1"] for o in others}}
    results, recorded = run_with_fault(
        nothing_left,
        "partition-bus",
        {"kind": "bus", "grudge": grudge},
        9,
        target="cluster",
        time_limit_s=9.5,
        binary=str(require_server_binary("redis-7.0")),
    )
    assert primary_sequence(recorded) == ["n1", "n4"]
    # The workload reaches s1 with its fourth key, which a slow machine may not begin in time.
    failed = [
        claim.why for claim in results.claims.values() if claim.judged and claim.valid is not True
    ]
    assert all("held none of the run's data" in why for why in failed), results.why
    (ended,) = recorded.events.of(FaultEnded)
    assert set(ended.what.effect["by_link"]) >= {"n1/bus>n4/bus", "n4/bus>n1/bus"}


@pytest.mark.real
def test_cluster_target_requires_redis_7(nothing_left: Path) -> None:
    with pytest.raises(UsageError, match=r"requires Redis 7\.0 or later"):
        run_and_check(
            nothing_left,
            target="cluster",
            time_limit_s=1,
            binary=str(require_server_binary("redis-6.2")),
        )


@pytest.mark.real
@pytest.mark.parametrize(
    ("target", "options", "message"),
    [
        ("cluster", {"shards": "7"}, "shards=7: expected a number from 1 to 6"),
        ("cluster", {"moves": "slow"}, "moves=slow: choose from: classic, atomic, abandoned"),
        ("sentinel", {"quorum": "4"}, "quorum cannot exceed the number of Sentinels .3."),
        ("sentinel", {"quorum": "x"}, "quorum=x: expected a whole number"),
    ],
)
def test_wrong_options_are_refused(
    nothing_left: Path, target: str, options: dict, message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        run_and_check(nothing_left, target=target, time_limit_s=1, options=options)


# --- External deployments


@pytest.mark.real
def test_failover_of_external_sentinels_is_followed(nothing_left: Path) -> None:
    with external_servers.sentinels(nothing_left, require_server_binary("redis-7.0")) as ports:
        for port in ports:
            send_command(port, "SENTINEL", "SET", "own", DOWN_AFTER, LONG_TIMEOUT[DOWN_AFTER])
        results, recorded = run_with_fault(
            nothing_left,
            "server-failover",
            {"to": "replica 1"},
            4,
            target="sentinel",
            time_limit_s=5,
            environment="external",
            addresses=addresses(ports),
        )
    assert len(set(primary_sequence(recorded))) == 2
    for claim in ("coverage", "copies", "recovers"):
        assert results.claims[claim].valid is True, results.claims[claim].why


def run_whose_first_set_is_in(shard_index: int, folder: Path) -> Run:
    """Choose the shard of the first key, among three. Keys contain the name of the run's folder."""
    names = (f"run{number}" for number in range(100))
    return Run(
        folder / next(n for n in names if slot_of(f"harness:{n}:s0") * 3 // SLOTS == shard_index)
    )


@pytest.mark.real
def test_failover_of_an_external_cluster_is_followed(nothing_left: Path) -> None:
    """One node address is enough, and the run leaves no data in the cluster."""
    # The clients use their first key until after the failover, and are redirected only if that key
    # is in the shard that fails over.
    planned_run = run_whose_first_set_is_in(0, nothing_left)
    failover = PlannedFault(
        at_s=1.5, fault="server-failover", arguments={"to": "replica 1 of s1"}, until_s=4
    )
    with external_servers.cluster(nothing_left, require_server_binary("redis-7.0")) as ports:
        spec = Spec(
            target="cluster",
            workload="set",
            environment="external",
            rate=100,
            time_limit_s=5,
            addresses=addresses(ports[4:5]),
        )
        pipeline.execute(spec, planned_run, plan=Plan(faults=(failover,)))
        results = pipeline.judge(planned_run).results
        recorded = Recorded(read_history(planned_run.history)[0])
        assert [send_command(port, "DBSIZE") for port in ports] == [0] * 6
    assert results.valid is True, results.why
    assert len(primary_sequence(recorded)) == 2
    # The old primary replies with MOVED or, until gossip names the slots' owner, with CLUSTERDOWN.
    # Either reply must lead the clients to the new primary.
    adds = [p for p in recorded.pairs if p.type == "ok" and p.invoke.f == "add"]
    nodes = [p.done.node for p in adds if p.invoke.value[0] == 0]
    assert nodes[0] != nodes[-1]


def wait_until(condition: Callable[[], object], failure: str) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, failure
        time.sleep(0.02)


@pytest.mark.real
def test_replica_of_an_external_cluster_may_change_its_shard(nothing_left: Path) -> None:
    """Redis moves replicas to primaries that have none. Here the moved replica is then promoted."""
    # The shard that the replica leaves has no other replica, so its keys cannot be compared.
    planned_run = run_whose_first_set_is_in(1, nothing_left)
    with external_servers.cluster(nothing_left, require_server_binary("redis-7.0")) as ports:
        other, mover = ports[1], ports[3]

        def change() -> None:
            wait_until(
                lambda: any(send_command(p, "DBSIZE") for p in ports), "no client has written"
            )
            send_command(mover, "CLUSTER", "REPLICATE", send_command(other, "CLUSTER", "MYID"))
            following = ["slave", LOOPBACK, other, "connected"]
            wait_until(
                lambda: send_command(mover, "ROLE")[:4] == following, "the replica does not follow"
            )
            announced = f"slave {send_command(other, 'CLUSTER', 'MYID')}"
            for port in ports[:3]:  # a primary votes only for a replica that it knows in that shard
                wait_until(
                    lambda port=port: send_command(port, "CLUSTER", "NODES").count(announced) == 2,
                    "a primary does not know of the change",
                )
            send_command(mover, "CLUSTER", "FAILOVER")

        with ThreadPoolExecutor() as pool:
            changed = pool.submit(change)
            spec = Spec(
                workload="set",
                target="cluster",
                time_limit_s=5,
                rate=100,
                seed=1,
                environment="external",
                addresses=addresses(ports[4:5]),
            )
            pipeline.execute(spec, planned_run)
            changed.result()
    results = pipeline.judge(planned_run).results
    assert results.valid is True, results.why
    for claim in ("copies", "slots"):
        assert results.claims[claim].valid is True, results.claims[claim].why


@pytest.mark.real
def test_unsupported_topology_error_names_a_suitable_target(nothing_left: Path) -> None:
    spec_fields = {"environment": "external", "time_limit_s": 1}
    with external_servers.cluster(nothing_left, require_server_binary("redis-7.0")) as ports:
        node_addresses = addresses(ports)
        with pytest.raises(UsageError, match="is a cluster node; use --target cluster"):
            run_and_check(nothing_left, target="redis", addresses=node_addresses, **spec_fields)
        with pytest.raises(UsageError, match="is not a Sentinel"):
            run_and_check(nothing_left, target="sentinel", addresses=node_addresses, **spec_fields)


# --- Servers whose failovers the harness performs


@pytest.mark.simulated_servers
@pytest.mark.parametrize(
    "binary",
    ["redis-7.0", *(pytest.param(s, marks=pytest.mark.soak) for s in ("redis-6.2", "valkey-9.1"))],
)
def test_planned_failover_loses_no_writes(nothing_left: Path, binary: str) -> None:
    results, recorded = run_with_fault(
        nothing_left,
        "server-failover",
        {"to": "replica 2"},
        3,
        time_limit_s=4,
        environment="simulated",
        binary=str(require_server_binary(binary)),
    )
    assert results.valid is True, results.why
    assert primary_sequence(recorded) == ["n1", "n3"]
    (began,) = recorded.events.of(FaultBegan)
    assert len(began.what.did["continues"]) == 40, "expected the previous replication id"


@pytest.mark.simulated_servers
def test_servers_that_the_harness_starts_accept_debug(nothing_left: Path) -> None:
    """Redis 7.0 and later need an option to enable DEBUG, which older versions lack."""
    results, _ = run_with_fault(
        nothing_left,
        "debug-sleep",
        {"victim": "n2", "ms": 600},
        2.5,
        time_limit_s=3,
        environment="simulated",
        binary=f"n1={require_server_binary('redis-6.2')},n2={require_server_binary('redis-7.0')},n3={require_server_binary('redis-7.0')}",
    )
    assert results.claims["coverage"].valid is True, results.claims["coverage"].why


@pytest.mark.real
def test_servers_are_upgraded_one_by_one(nothing_left: Path) -> None:
    old, new = str(require_server_binary("redis-6.2")), str(require_server_binary("redis-7.0"))
    results, recorded = run_with_fault(
        nothing_left,
        "upgrade",
        {"between_ms": 100},
        3,
        time_limit_s=4,
        overtime_s=60,
        binary=f"n1={old},n2={new},n3={old}",
        options={"upgrade-to": new},
    )
    assert results.valid is True, results.why
    (ended,) = recorded.events.of(FaultEnded)
    assert ended.what.effect == {"version": "Redis 7.0.15"}
    assert primary_sequence(recorded) == ["n1", "n2"], (
        "the primary must fail over before it is stopped"
    )


@pytest.mark.real
@pytest.mark.parametrize("given", ["n9=/x", "n1=", "n1=/x,/y"])
def test_binaries_of_unknown_nodes_are_refused(nothing_left: Path, given: str) -> None:
    with pytest.raises(UsageError, match=r"--binary .*: expected a path, .* n1=PATH,n2=PATH"):
        run_and_check(nothing_left, binary=given, time_limit_s=1)


@pytest.mark.simulated_servers
def test_a_coordinated_failover_loses_nothing(nothing_left: Path) -> None:
    results, recorded = run_with_fault(
        nothing_left,
        "failover",
        {},
        4,
        target="sentinel",
        time_limit_s=6,
        environment="simulated",
        binary=str(require_server_binary("valkey-9.1")),
        options={"failover": "coordinated"},
    )
    assert len(set(primary_sequence(recorded))) == 2
    assert results.claims["set"].valid is True, results.why


@pytest.mark.real
@pytest.mark.parametrize("balancer", [soak("role"), "sentinels"])
def test_clients_follow_a_failover_through_haproxy(
    nothing_left: Path, balancer: str, one_failover: dict
) -> None:
    skip_unless_available(shutil.which("haproxy") is not None, "haproxy is missing")
    results, recorded = run_with_fault(
        nothing_left,
        "kill",
        {"victim": "primary"},
        3,
        target="sentinel",
        time_limit_s=3,
        rate=50,
        overtime_s=60,
        options={**one_failover, "balancer": balancer},
    )
    assert results.claims["coverage"].valid is True, results.claims["coverage"].why
    served = [p.done.node for p in recorded.pairs if p.type == "ok"]
    old, *_, new = primary_sequence(recorded)
    assert (served[0], served[-1]) == (old, new)
    assert old != new


@pytest.mark.real
def test_clients_cannot_bypass_haproxy(nothing_left: Path) -> None:
    skip_unless_available(shutil.which("haproxy") is not None, "haproxy is missing")
    _, recorded = run_with_fault(
        nothing_left,
        "kill",
        {"victim": "balancer"},
        3,
        target="sentinel",
        time_limit_s=3,
        rate=50,
        options={"balancer": "role"},
    )
    ((began, healed),) = recorded.events.faults()
    during_outage = [p for p in recorded.pairs if began.ended < p.invoke.time < healed.time - 10**8]
    assert during_outage
    assert "ok" not in {p.type for p in during_outage}
