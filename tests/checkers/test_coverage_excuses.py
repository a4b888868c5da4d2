"""The conditions under which a run without violations has tested too little to pass."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from harness.environments.protocol import TrafficCounts
from harness.history.events import Alarm, Doubt, ReplicasCompared, SlotsSeen
from harness.history.operations import DRIVER_FAILED, DRIVER_TIMED_OUT
from harness.history.record import DiscoveredServers
from harness.history.schema.reasons import Reason
from harness.plugins.applications.history.application import ApplicationEnded
from harness.plugins.applications.running.phase import no_writes_reason
from harness.topology import Shard
from tests.support.health_runs import FINAL_MS, HealthRun, primaries, roles, stalled, table
from tests.support.judged_runs import UNKNOWN, VALID

TOO_FEW, INEFFECTIVE = Reason.TOO_FEW_OPERATIONS, Reason.INEFFECTIVE_FAULTS
UNTESTED = Reason.INSUFFICIENT_EVIDENCE
SLOW = ("slow", 1000, 2000)
USELESS = ("slow", 3000, 4000, {"effective": False})
SKIPPED = ("slow", 5000, None, {"skipped": "no node is running"})
PAUSE = ("pause", 7000, 8000)


def assert_coverage(run, *reasons):
    assert run.assert_result("coverage", UNKNOWN if reasons else VALID).reasons == reasons


REQUIREMENTS = table(
    the_minimum=({}, []),
    one_write_fewer=({"adds": 19}, [TOO_FEW]),
    a_final_read_does_not_count=({"reads": 4}, [TOO_FEW]),
    a_stored_minimum=({"adds": 19, "asked": {"minimum": {"add": 19}}}, []),
    require_ok=({"require_ok": 26}, []),
    require_ok_is_missed=({"require_ok": 27}, [TOO_FEW]),
    require_fault=({"faults": [SLOW, USELESS], "require_faults": {"slow": 1}}, []),
    require_fault_is_missed=(
        {"faults": [SLOW, USELESS], "require_faults": {"slow": 2}},
        [INEFFECTIVE],
    ),
    require_another_fault=({"faults": [SLOW], "require_faults": {"pause": 1}}, [INEFFECTIVE]),
    no_effect=({"faults": [USELESS, PAUSE]}, [INEFFECTIVE]),
    never_healed=({"faults": [("slow", 1000, None)]}, [INEFFECTIVE]),
    a_chosen_kind_was_skipped=({"faults": [SKIPPED, PAUSE]}, [INEFFECTIVE]),
    a_random_kind_was_skipped=({"faults": [SKIPPED, PAUSE], "nemesis": "all"}, []),
    every_random_kind_was_skipped=({"faults": [SKIPPED], "nemesis": "all"}, [INEFFECTIVE]),
    a_random_kind_was_also_useless=(
        {"faults": [USELESS, SKIPPED, PAUSE], "nemesis": "all"},
        [INEFFECTIVE],
    ),
    a_doubt=({"events": [Doubt(what="the plan was cut short")]}, [Reason.UNEXPECTED_EVENT]),
    an_overload_alone=({"events": [stalled((1000, 50_000))]}, []),
    stalled_for_a_quarter=(
        {"adds": 19, "events": [stalled((1000, 16_000))]},
        [Reason.OVERLOAD, TOO_FEW],
    ),
    stalled_for_less=({"adds": 19, "events": [stalled((1000, 15_999))]}, [TOO_FEW]),
)


@pytest.mark.parametrize(("options", "reasons"), **REQUIREMENTS)
def test_requirements(options, reasons):
    assert_coverage(HealthRun(**options).finish(), *reasons)


def test_a_random_kind_is_not_excused_if_an_injection_failed():
    run = HealthRun(faults=[SLOW, SKIPPED, PAUSE], nemesis="all").finish()
    run.fail_injection("slow")
    assert_coverage(run, INEFFECTIVE)


def test_a_random_kind_is_not_excused_if_it_was_never_attempted():
    run = HealthRun(faults=[PAUSE], nemesis="all").finish()
    run.record = replace(run.record, faults=["pause", "slow"])
    assert_coverage(run, INEFFECTIVE)


LAST_READS = table(
    a_success=({}, []),
    a_failure=({"error": "no primary"}, [TOO_FEW]),
    a_demoted_primary=({"role": "replica"}, [TOO_FEW]),
    a_driver_that_hung=({"error": DRIVER_TIMED_OUT}, [Reason.CLIENT_ERROR, TOO_FEW]),
)


@pytest.mark.parametrize(("outcome", "reasons"), **LAST_READS)
def test_only_successes_on_the_primary_count(outcome, reasons):
    run = HealthRun(reads=4)
    run.read(1000, **outcome)
    assert_coverage(run.finish(), *reasons)


@pytest.mark.parametrize(
    ("error", "reasons"),
    [
        (f"{DRIVER_FAILED}: it exited", [Reason.CLIENT_ERROR]),
        (f"connect: {DRIVER_FAILED}: it exited", [Reason.CLIENT_ERROR]),
        (f"the server quoted a {DRIVER_FAILED}", []),
        (DRIVER_TIMED_OUT, []),
    ],
)
def test_one_failure_of_a_driver_is_enough(error, reasons):
    run = HealthRun()
    run.read(1000, error=error)
    assert_coverage(run.finish(), *reasons)


FINAL_READS = table(
    a_success=([{}], True),
    a_retry=([{"type": "fail"}, {}], True),
    a_failure=([{"type": "fail"}], False),
    a_timeout=([{"type": "info"}], False),
    a_demoted_primary=([{"role": "replica"}], False),
)


@pytest.mark.parametrize(("outcomes", "is_read"), **FINAL_READS)
def test_every_key_needs_a_final_read(outcomes, is_read):
    run = HealthRun().finish()
    for number, outcome in enumerate(outcomes, 1):
        reply = None if "type" in outcome else [1, []]
        run.operation(FINAL_MS + 10 * number, "read", [1, None], reply, **outcome)
    results = run.judge()
    assert results.exit_code == (VALID if is_read else UNKNOWN)
    assert results.claims["coverage"].reasons == (() if is_read else (Reason.NO_FINAL_READS,))


ALARMS = table(
    noticed_damage=({"node": "n1", "effect": {"noticed": True}}, True, []),
    failed_calls=({"process": "n1", "effect": {"failed_calls": 1}}, True, []),
    no_failed_call=({"node": "n1", "effect": {"failed_calls": 0}}, True, [Reason.SERVER_ERROR]),
    another_node=({"node": "n2", "effect": {"noticed": True}}, True, [Reason.SERVER_ERROR]),
    another_alarm=({"node": "n1", "effect": {"noticed": True}}, False, [Reason.SERVER_ERROR]),
)


@pytest.mark.parametrize(("did", "damage", "reasons"), **ALARMS)
def test_only_a_damaged_process_may_log_corrupt_data(did, damage, reasons):
    alarm = Alarm(process="n1", what="logged 'bad checksum'", damage=damage)
    results = HealthRun(faults=[("damage", 1000, 2000, did)], events=[alarm]).finish().judge()
    assert results.exit_code == (UNKNOWN if reasons else VALID)
    assert results.claims["coverage"].reasons == tuple(reasons)


REQUEST = ("fo", 1000, 2000, {"requested": True, "command": "true"})
REQUESTED = {"faults": [REQUEST], "fault_commands": {"fo": "request=true"}}


@pytest.mark.parametrize(("planned", "reasons"), [(1, []), (2, [INEFFECTIVE])])
def test_every_requested_failover_must_occur(planned, reasons):
    run = HealthRun(**REQUESTED).finish()
    run.record = replace(run.record, plan=[SimpleNamespace(fault="fo")] * planned)
    assert_coverage(run, *reasons)


SHARDS = table(
    the_busy_shard=(REQUESTED, {"s1": "n1", "s2": "n2"}, "s1", []),
    an_idle_shard=(REQUESTED, {"s1": "n1", "s2": "n2"}, "s2", [INEFFECTIVE]),
    the_only_shard=(REQUESTED, {"s2": "n2"}, "s2", []),
    another_fault=({"faults": [SLOW]}, {"s1": "n1", "s2": "n2"}, "s2", []),
)


@pytest.mark.parametrize(("options", "first", "moved", "reasons"), **SHARDS)
def test_a_requested_failover_must_replace_a_primary_with_clients(options, first, moved, reasons):
    changes = [*((0, shard, node) for shard, node in first.items()), (1500 * 10**6, moved, "n3")]
    run = HealthRun(**options, events=[replace(primaries(), changes=changes)])
    assert_coverage(run.finish(), *reasons)


def test_an_unidentified_node_may_have_been_the_replaced_primary():
    changes = [(0, "s1", "n1"), (0, "s2", "n2"), (1500 * 10**6, "s2", "n3")]
    run = HealthRun(**REQUESTED, events=[replace(primaries(), changes=changes)])
    run.write(500, node=None)
    assert_coverage(run.finish())


def compared(**fields):
    return ReplicasCompared(**{"keys": 1, "held": 1, "primary": "n1", "replicas": ["n2"], **fields})


LISTED_NODES = table(
    unseen=([], False),
    compared=([compared()], True),
    compared_without_keys=([compared(keys=0, held=0)], False),
    the_comparison_failed=([compared(error="refused")], False),
    reported_a_role=([roles((0, "n2", "replica"))], True),
    reported_no_role=([roles((0, "n2", None))], False),
    reported_slots=([SlotsSeen(owners={"n2": "0-16383=s1"})], True),
    reported_no_slots=([SlotsSeen(owners={"n2": None})], False),
)


@pytest.mark.parametrize(("events", "is_tested"), **LISTED_NODES)
def test_a_listed_node_must_have_replied(events, is_tested):
    addresses = {"n1": "one:6379", "n2": "two:6379"}
    run = HealthRun(events=events, addresses=",".join(addresses.values())).finish()
    environment = replace(run.record.environment, addresses=addresses)
    run.record = replace(run.record, nodes=list(addresses), environment=environment)
    results = run.judge()
    assert results.exit_code == (VALID if is_tested else UNKNOWN)
    assert results.claims["coverage"].reasons == (() if is_tested else (UNTESTED,))


AT_RISK = table(
    a_recent_write=({"faults": [("kill", 10_000, 11_000, {"node": "n1"})]}, 9900, []),
    only_old_writes=({"faults": [("kill", 10_000, 11_000, {"node": "n1"})]}, 5000, [UNTESTED]),
    a_provider_may_drain_writes=(REQUESTED, 5000, []),
)


@pytest.mark.parametrize(("options", "written", "reasons"), **AT_RISK)
def test_max_loss_needs_a_write_at_risk(options, written, reasons):
    run = HealthRun(max_loss_s=1, events=[primaries((10_500, "n2"))], **options)
    run.write(written)
    assert_coverage(run.finish(), *reasons)


def isolate(nodes, others):
    return {"grudge": dict.fromkeys(nodes, others) | dict.fromkeys(others, nodes)}


# s1 has data from the start, s2 from the write that ends at `written`, and s3 never.
ON_N2 = {"node": "n2"}
EMPTY_SHARDS = table(
    written_during_a_pause=([("pause", 1000, 2000, ON_N2)], 2000, True),
    written_after_a_pause=([("pause", 1000, 2000, ON_N2)], 2001, False),
    written_before_a_restart=([("kill", 1000, 2000, ON_N2)], 1000, True),
    written_during_a_restart=([("kill", 1000, 2000, ON_N2)], 1001, False),
    a_replica_of_a_shard_with_data=([("pause", 1000, 2000, {"node": "n4"})], 9000, True),
    one_of_the_victims_has_data=([("pause", 1000, 2000, {"nodes": ["n1", "n2"]})], 9000, True),
    no_victim_is_named=([("pause", 1000, 2000, {})], 9000, True),
    another_kind_reached_data=(
        [("pause", 1000, 2000, ON_N2), ("slow", 3000, 4000, {"node": "n1"})],
        9000,
        True,
    ),
    only_a_useless_fault_reached_data=(
        [("pause", 1000, 2000, ON_N2), ("pause", 3000, 4000, {"node": "n1", "effective": False})],
        9000,
        False,
    ),
    after_a_migration=(
        [("pause", 500, 600, {"source": "n1", "effective": False}), ("pause", 1000, 2000, ON_N2)],
        9000,
        True,
    ),
    before_a_migration=(
        [("pause", 1000, 2000, ON_N2), ("pause", 2001, 2100, {"source": "n1", "effective": False})],
        9000,
        False,
    ),
    a_minority_is_isolated=(
        [("partition", 1000, 2000, isolate(["n2"], ["n1", "n3"]))],
        9000,
        False,
    ),
    its_bus_is_isolated=(
        [("partition", 1000, 2000, isolate(["n2/bus"], ["n1/bus", "n3/bus"]))],
        9000,
        False,
    ),
    a_majority_is_isolated=([("partition", 1000, 2000, isolate(["n2", "n3"], ["n1"]))], 9000, True),
)


def sharded(run, shards):
    found = [
        Shard(name=f"s{i}", nodes=nodes, primary=nodes[0]) for i, nodes in enumerate(shards, 1)
    ]
    run.record = replace(run.record, found=DiscoveredServers(shards=found))
    return run.finish()


@pytest.mark.parametrize(("faults", "written", "is_tested"), **EMPTY_SHARDS)
def test_a_fault_must_reach_a_shard_with_data(faults, written, is_tested):
    run = HealthRun(faults=faults)
    run.write(written - 1, node="n2")
    assert_coverage(sharded(run, [["n1", "n4"], ["n2"], ["n3"]]), *[UNTESTED] * (not is_tested))


LAYOUTS = table(
    two_shards=([["n1"], ["n2"]], ON_N2, False),
    data_on_an_unknown_node=([["n2"], ["n3"]], ON_N2, True),
    half_of_the_shards_are_isolated=([["n1"], ["n2"]], {"grudge": {"n1": ["n2"]}}, True),
)


@pytest.mark.parametrize(("shards", "did", "is_tested"), **LAYOUTS)
def test_a_shard_is_empty_only_if_the_data_is_known_to_be_elsewhere(shards, did, is_tested):
    run = HealthRun(faults=[("partition", 1000, 2000, did)])
    assert_coverage(sharded(run, shards), *[UNTESTED] * (not is_tested))


@pytest.mark.parametrize("has_written", [False, True])
def test_a_longer_run_is_suggested_only_if_the_application_wrote(has_written):
    doubts = [] if has_written else [Doubt(what=no_writes_reason(TrafficCounts(commands=9)))]
    run = HealthRun(events=[ApplicationEnded(), *doubts])
    run.record = replace(run.record, faults=["pause"])
    why = run.finish().assert_result("coverage", UNKNOWN).why
    assert ("keep it running longer" in why) is has_written
    assert ("faults begin after the application's first write" in why) is not has_written
