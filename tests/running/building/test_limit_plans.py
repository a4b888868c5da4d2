"""The default schedule lets a run exceed its limits, but holds only survivable faults."""

from itertools import pairwise

import pytest

from harness.cli.run import command, read_durations, read_faults, read_login, read_workload
from harness.running.building.assembly import assemble
from harness.spec import Spec
from tests.support.exploration import seeds


def plan(folder, target="sentinel", time_limit_s=75, **options):
    options["workload"] = "set"
    spec = Spec(target=target, environment="local", time_limit_s=time_limit_s, **options)
    return assemble(spec, folder).plan.faults


def long_faults(faults, limit_s=10):
    return [each for each in faults if each.until_s - each.at_s > limit_s]


def subject(planned):
    return planned.arguments.get("victim") or planned.arguments["kind"]


@pytest.mark.parametrize(
    ("target", "nodes", "nemesis", "held"),
    [
        ("sentinel", None, "kill", ["primary"]),
        ("sentinel", None, "pause", ["primary"]),
        ("sentinel", None, "power", ["primary"]),
        ("sentinel", None, "partition-primary,kill", ["primary", "primary"]),
        ("sentinel", None, "power-all", []),
        ("sentinel", None, "partition-client", []),
        ("sentinel", None, "full-disk", []),
        ("cluster", None, "kill", ["primary"]),
        ("cluster", 3, "kill", []),  # no shard has a replica
        ("memorydb", None, "kill", ["primary"]),
        ("memorydb", None, "partition-log", ["log"]),
        ("redis", 3, "kill", ["replica"]),
        ("redis", 3, "partition-primary", []),
        ("redis", 1, "kill", []),
    ],
)
@pytest.mark.slow
def test_only_a_fault_that_the_topology_should_survive_outlasts_the_limit(
    tmp_path, target, nodes, nemesis, held
):
    for seed in seeds(1, nightly=10):
        faults = plan(
            tmp_path, target, nodes=nodes, nemesis=nemesis, max_unavailable_s=10, seed=seed
        )
        long = long_faults(faults)
        assert [subject(each).split()[0] for each in long] == held
        assert len(faults) > len(long)
        for each in long:  # it acts alone
            others = (other for other in faults if other is not each)
            assert all(o.until_s <= each.at_s or each.until_s <= o.at_s for o in others)


def test_settings_do_not_decide_which_faults_are_held(tmp_path):
    faults = plan(tmp_path, nemesis="kill", max_unavailable_s=10, options={"replica-priority": "0"})
    assert list(map(subject, long_faults(faults))) == ["primary"]


@pytest.mark.parametrize(("concern", "count"), [("wait=1", 1), ("wait=2", 0)])
def test_no_node_is_kept_from_clients_that_wait_for_it(tmp_path, concern, count):
    faults = plan(tmp_path, nemesis="kill", max_unavailable_s=10, write_concern=concern)
    assert len(long_faults(faults)) == count


def test_the_hold_of_a_configuration_file_is_a_default_too(tmp_path):
    config = tmp_path / "sentinel.conf"
    config.write_text(
        "sentinel monitor m 127.0.0.1 6379 2\nsentinel down-after-milliseconds m 2000\n"
    )
    faults = plan(tmp_path, nemesis="kill", max_unavailable_s=10, sentinel_config=str(config))
    assert faults[:1] == tuple(long_faults(faults))
    assert faults[1:]
    assert all(each.until_s - each.at_s > 6.99 for each in faults[1:])


def test_every_rest_outlasts_the_loss_limit(tmp_path):
    for seed in seeds(5):
        faults = plan(tmp_path, "redis", nodes=1, nemesis="kill", max_loss_s=5, seed=seed)
        rests = [faults[0].at_s, *(b.at_s - a.until_s for a, b in pairwise(faults))]
        assert len(rests) > 2
        assert min(rests) > 5


@pytest.mark.parametrize(
    "options", [{"hold_s": 3}, {"interval_s": 1}, {"storm": True}, {"time_limit_s": 12}]
)
def test_explicit_durations_win(tmp_path, options):
    limited = plan(tmp_path, nemesis="kill", max_unavailable_s=10, **options)
    assert limited == plan(tmp_path, nemesis="kill", **options)


def test_a_forced_failover_waits_until_the_partition_outlasts_the_loss_limit(tmp_path):
    cut, failover, *_ = plan(tmp_path, "redis", nemesis="partition,failover", max_loss_s=10)
    assert (subject(cut), failover.fault) == ("primary", "failover")
    assert cut.at_s + 10 < failover.at_s < cut.until_s


@pytest.mark.parametrize("named", [{"gate": ("loss",)}, {"max_loss_s": 1}])
def test_a_named_check_gets_a_fault_on_the_primary(tmp_path, named):
    for seed in seeds(4):
        faults = plan(tmp_path, "redis", 5, nemesis="restart", seed=seed, **named)
        assert "primary" in map(subject, faults)


def test_an_explicit_rest_wins_but_leaves_the_long_fault(tmp_path):
    faults = plan(tmp_path, nemesis="kill", max_loss_s=10, rest_s=1)
    assert (faults[0].at_s, faults[0].until_s) == (1, 16)
    assert faults[1].at_s < 17.5


@pytest.mark.parametrize(
    "options",
    [
        {"nemesis": "kill,power-all", "time_limit_s": 20},
        {"nemesis": "kill", "time_limit_s": 20, "require_faults": {"kill": 3}},
    ],
)
def test_a_long_fault_displaces_no_requested_fault(tmp_path, options):
    assert plan(tmp_path, max_unavailable_s=10, **options) == plan(tmp_path, **options)


@pytest.mark.parametrize(
    ("arguments", "time_limit_s"),
    [
        ("--nemesis kill --max-unavailable 10s", 45),
        ("--nemesis kill,partition --max-unavailable 10s", 72),
        ("--nemesis kill --max-unavailable 1h", 300),
        ("--nemesis kill --max-unavailable 10s --time-limit 30", 30),
        ("--nemesis kill --max-unavailable 10s --hold 3", 30),
        ("--nemesis kill --max-unavailable 10s --interval 1", 30),
        ("--nemesis kill --max-unavailable 10s --nodes 1", 30),
        ("--nemesis power-all --max-unavailable 10s", 30),
        ("--max-unavailable 10s --nemesis none", 30),
        ("--nemesis kill --max-loss 20s --nodes 1", 122),
        ("--nemesis kill --max-loss 20s --application true", 600),
    ],
)
def test_the_default_time_limit_makes_room(arguments, time_limit_s):
    with command.make_context("run", arguments.split()) as context:
        for read in (read_login, read_faults, read_workload, read_durations):
            read(context.params)
    assert context.params["time_limit_s"] == time_limit_s
