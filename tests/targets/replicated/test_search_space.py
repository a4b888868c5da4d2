"""The scenarios and options of hunts are possible on the versions for which they are declared."""

import shlex
from pathlib import Path

import pytest

from harness import Spec
from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.hunt.space import SearchSpace
from harness.hunting import hunt_config_of
from harness.redis.binaries import version_of
from harness.running.building.assembly import assemble
from tests.support.external_servers import Servers, send_command

TARGETS = ("redis", "sentinel", "cluster")
HARNESS_OPTIONS = {"acl", "chained", "moves", "failover", "user"}


def options_of(target: str, version: str) -> set[tuple[str, str]]:
    hunting = hunt_config_of(target, server=version)
    groups = [hunting, *hunting.trials, *hunting.variants]
    single = {(name, value) for name, values in hunting.domains.items() for value in values}
    return single | {option for group in groups for option in group.options.items()}


@pytest.mark.parametrize("target", TARGETS)
def test_options_depend_on_the_server_and_not_on_the_target(target: str) -> None:
    dual_channel = "dual-channel-replication-enabled", "yes"
    assert dual_channel in options_of(target, "Valkey 8.0.1")
    for version in "Valkey 7.2.5", "Redis 8.2.0", "unknown version":
        assert dual_channel not in options_of(target, version)


@pytest.mark.real
@pytest.mark.parametrize("target", TARGETS)
def test_every_scenario_can_be_planned(target: str, redis_server: Path, tmp_path: Path) -> None:
    for scenario in hunt_config_of(target, server=version_of(redis_server)).trials:
        for workload in scenario.workloads:
            spec = Spec(
                target=target,
                binary=str(redis_server),
                workload=workload,
                concurrency=30,
                nemesis=scenario.nemesis,
                options=dict(scenario.options),
                **scenario.settings,
            )
            assert {*assemble(spec, tmp_path).plan.kinds} == {*spec.nemesis.split(",")} - {"none"}


@pytest.mark.real
def test_the_server_accepts_every_directive(any_server: Path, tmp_path: Path) -> None:
    options = {each for target in TARGETS for each in options_of(target, version_of(any_server))}
    argv = []
    for name, value in sorted(options):
        argv += [] if name in HARNESS_OPTIONS else [f"--{name}", *shlex.split(value)]
    servers = Servers(tmp_path, any_server)
    try:
        servers.start(port := servers.ports.take(), *argv)
        assert send_command(port, "CONFIG GET", "hz") == {"hz": "100"}
    finally:
        servers.close()


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("unsupported", [(), ("workload=differential", "fault=restart")])
def test_a_hunt_of_a_command_opens_with_the_supported_command_fuzzers(nodes, unsupported) -> None:
    fixed = {"program": "true {port}", "environment": "local", "nodes": nodes}
    generator = SpecGenerator("redis", 1, fixed, unsupported)
    specs = [generator.next() for _ in range(12)]
    first = "commands" if unsupported else "differential"
    assert (specs[0].workload, specs[0].nemesis) == (first, "none")
    assert not {choice for spec in specs for choice in generator.choices_in(spec)} & {*unsupported}


@pytest.mark.soak
@pytest.mark.real
@pytest.mark.parametrize(
    "fixed",
    [
        {"write_concern": "wait=2"},
        {"workload": "set", "max_loss_s": 0.0},
        {"workload": "application", "application": "true"},
    ],
    ids=str,
)
def test_random_options_do_not_defeat_the_users_requirements(fixed, redis_server: Path) -> None:
    space = SearchSpace("redis", {"environment": "local", "binary": str(redis_server), **fixed}, ())
    for scenario in space.scenarios:
        fields = {"workload": "set", "nemesis": scenario.nemesis, "options": scenario.options}
        options = space.build_spec(fields).options
        assert (options["appendonly"], options["appendfsync"]) == ("yes", "always")
        assert "write_concern" not in fixed or "chained" not in options


@pytest.mark.real
@pytest.mark.parametrize("chained", ["yes", "no"])
def test_a_hunt_waits_only_for_direct_replicas(chained: str, redis_server: Path) -> None:
    fixed = {"environment": "local", "binary": str(redis_server), "options": {"chained": chained}}
    concerns = [s.settings.get("write_concern") for s in SearchSpace("redis", fixed, ()).scenarios]
    assert ("wait=2" in concerns) == (chained == "no")


@pytest.mark.real
def test_a_hunt_tests_the_users_configuration(redis_server: Path, tmp_path: Path) -> None:
    (file := tmp_path / "redis.conf").write_text("appendonly no\nmin-replicas-to-write 1\n")
    fixed = {"environment": "local", "binary": str(redis_server), "config": str(file)}
    space = SearchSpace("redis", fixed, ())
    assert not {"appendfsync=no", "fault=config-set"} & {*space.choices()}
    for scenario in space.scenarios:
        fields = {"workload": "set", "nemesis": scenario.nemesis, "options": scenario.options}
        spec = space.build_spec(fields)
        assert not spec.options.keys() & {"appendonly", "appendfsync", "save", "repl-timeout"}
        assert spec.nemesis == "none" or (spec.hold_s, spec.time_limit_s) == (13, 28)
