"""`harness init --config` writes a comparison of a redis.conf with the usual remedies."""

import itertools
import tomllib
from pathlib import Path

import pytest

from harness.cli import run_command
from harness.results import Run
from tests.conftest import require_server_binary
from tests.stored.command_lines import resolve_command_line
from tests.support.exploration import soak
from tests.support.runs.real import DURABLE

FSYNC, MIN_REPLICAS = "appendfsync always", "min-replicas-to-write 1"
VARIANTS = ("as it is", FSYNC, MIN_REPLICAS, "WAIT 1", "WAIT 2", "all remedies", "MemoryDB")
FAULTS = ("partition-primary", "partition", "kill", "power-all")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    Path("redis.conf").write_text("appendonly no\n")


def init(*arguments):
    assert run_command(["init", "--config", "redis.conf", *arguments]) == 0
    return tomllib.loads(Path("test.toml").read_text())


@pytest.mark.slow
def test_each_variant_meets_each_fault_on_the_same_schedule(capsys):
    init()
    assert "next  harness matrix test.toml" in capsys.readouterr().out
    specs = resolve_command_line(["matrix", "test.toml", "--seed", "1"])["specs"]
    cells = [(each["variant"], each["nemesis"]) for each in specs]
    assert sorted(cells) == sorted(itertools.product(VARIANTS, FAULTS))
    assert {(each["hold_s"], each["rest_s"], each["seed"]) for each in specs} == {(18, 4, 1)}
    assert {each["variant"] for each in specs if not each.get("config")} == {"MemoryDB"}
    synced = {e["variant"] for e in specs if e.get("options", {}).items() >= DURABLE.items()}
    assert synced == {FSYNC, "all remedies"}


@pytest.mark.parametrize(
    ("line", "remedy"),
    [
        ("MIN-SLAVES-TO-WRITE 2", {"min-replicas-to-write": 2}),
        ("min-replicas-max-lag 3", {"min-replicas-to-write": 1}),
        ("min-replicas-max-lag 0", {"min-replicas-to-write": 1, "min-replicas-max-lag": 10}),
    ],
)
def test_the_remedy_takes_effect_and_keeps_stricter_settings(line, remedy):
    Path("redis.conf").write_text(line)
    variants = init()["variants"]
    assert variants[f"min-replicas-to-write {remedy['min-replicas-to-write']}"]["option"] == remedy
    assert variants["all remedies"]["option"].items() > remedy.items()


@pytest.mark.parametrize(("lag_s", "down_after_s"), [(40, 5), (5, 40)])
def test_the_fault_outlasts_the_configured_timeouts(lag_s, down_after_s):
    Path("redis.conf").write_text(f"min-replicas-max-lag {lag_s}")
    Path("sentinel.conf").write_text(
        f"sentinel monitor m 127.0.0.1 1 2\nsentinel down-after-milliseconds m {down_after_s}000"
    )
    test = init("--sentinel-config", "sentinel.conf")
    assert test["sentinel-config"] == "sentinel.conf"
    assert 42 < int(test["hold"][:-1]) < int(test["time-limit"][:-1]) - 16


@pytest.mark.parametrize("name", ["redis.conf", 'a "b" \\ $files \U0001f600.conf'])
@pytest.mark.parametrize("parent", [".", "new/folder", "link"])
def test_the_configuration_is_found_from_the_test_file(name, parent):
    Path(name).touch()
    Path("a/b").mkdir(parents=True)
    Path("link").symlink_to("a/b")
    assert run_command(["init", f"{parent}/t.toml", "--config", name]) == 0
    test = tomllib.loads(Path(parent, "t.toml").read_text(encoding="utf-8"))
    assert Path(parent, test["config"]).samefile(name)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--config missing.conf", "missing.conf"),
        ("--config bad.conf", "bad.conf:2"),
        ("--config redis.conf --sentinel-config bad.conf", "bad.conf:2"),
        ("--config large.conf", "large.conf:1: the comparison has 2 replicas"),
        ("--sentinel-config redis.conf", "pass --config"),
        ("--config redis.conf --ci", "remove --ci"),
    ],
)
def test_bad_input_writes_nothing(arguments, message, capsys):
    Path("large.conf").write_text("min-replicas-to-write 3")
    Path("bad.conf").write_text('\nloglevel "notice\n')
    assert run_command(["init", *arguments.split()]) == 254
    assert message in capsys.readouterr().err
    assert not Path("test.toml").exists()


@pytest.mark.parametrize("faults", [[], ["--nemesis", "kill"]])
def test_a_single_run_warns_that_it_lacks_the_faults_of_the_matrix(faults, capsys):
    init()
    resolve_command_line(["run", "test.toml", "--variant", "MemoryDB", *faults])
    assert ("only `harness matrix` injects" in capsys.readouterr().err) == (not faults)


@pytest.mark.system
def test_a_run_with_held_faults_can_be_minimized():
    run = "run --target redis-model --env simulated --workload set --rate 30 --seed 1"
    faults = "--nemesis partition-primary,failover --hold 6 --time-limit 12"
    assert run_command(f"{run} {faults}".split()) == 1
    assert run_command(["shrink", "results/latest"]) == 0


# A crash is omitted, because it loses a write only if replication happens to lag.
REMEDIES = {
    "partition-primary": {"WAIT 1", "WAIT 2"},
    "partition": {"WAIT 2"},
    "power-all": {FSYNC},
}


@pytest.mark.simulated_servers
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("faults", "variants"),
    [(["partition"], ["WAIT 1", "WAIT 2"]), soak(FAULTS, VARIANTS)],
    ids=["sample", "whole"],
)
def test_the_table_shows_which_remedy_prevents_which_loss(faults, variants):
    require_server_binary("redis-7.0")
    columns = [each["nemesis"] for each in init()["matrix"]["nemesis"]]
    options = [f"--nemesis={each}" for each in columns if each.partition(":")[0] in faults]
    options += [f"--variant={name}" for name in variants]
    assert run_command(["matrix", "test.toml", "--env", "simulated", "--seed", "1", *options]) == 1
    durable = {}
    for run in map(Run, {path.parent.resolve() for path in Path("results").rglob("results.json")}):
        spec = run.read_record().spec
        durable[spec.nemesis, spec.variant] = run.read_results().claims["loss"].valid
    assert durable.keys() == set(itertools.product(faults, variants))
    for fault, name in itertools.product(REMEDIES.keys() & faults, variants):
        expected = name in {*REMEDIES[fault], "all remedies", "MemoryDB"}
        assert durable[fault, name] is expected, (fault, name)
