"""`harness init --config` writes a comparison of a redis.conf with the usual remedies."""

import itertools
import re
import tomllib
from pathlib import Path

import pytest

from harness.cli import run_command
from harness.results import Run
from harness.topology import slot_of
from harness.workloads.set import ELEMENTS_PER_KEY, READS_PERCENT
from harness.workloads.values import Values
from tests.conftest import require_server_binary
from tests.repository.pages import ROOT
from tests.support.command_lines import resolve_command_line
from tests.support.exploration import soak
from tests.support.runs.real import DURABLE

README = ROOT / "README.md"
FSYNC, MIN_REPLICAS = "appendfsync always", "min-replicas-to-write 1"
VARIANTS = ("as it is", FSYNC, MIN_REPLICAS, "WAIT 1", "WAIT 2", "all remedies", "MemoryDB")
FAULTS = ("partition-primary", "partition", "kill", "restart", "power-all")
SINGLE_VARIANTS, SINGLE_FAULTS = (
    ("as it is", "appendonly yes", FSYNC),
    ("kill", "terminate", "power", "power"),
)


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
    single = [(each["variant"], each["nemesis"]) for each in specs if each.get("nodes") == 1]
    assert sorted(single) == sorted(itertools.product(SINGLE_VARIANTS, SINGLE_FAULTS))
    specs = [each for each in specs if each.get("nodes") != 1]
    cells = [(each["variant"], each["nemesis"]) for each in specs]
    assert sorted(cells) == sorted(itertools.product(VARIANTS, FAULTS))
    schedules = {(e["nemesis"] == "power-all", e["hold_s"], e["rest_s"], e["seed"]) for e in specs}
    assert schedules == {(False, 18, 4, 1), (True, 1, 7, 1)}
    assert {each["variant"] for each in specs if not each.get("config")} == {"MemoryDB"}
    synced = {e["variant"] for e in specs if e.get("options", {}).items() >= DURABLE.items()}
    assert synced == {FSYNC, "all remedies"}


@pytest.mark.slow
def test_a_single_server_has_only_its_own_scenarios_and_remedies():
    Path("redis.conf").write_text("appendonly yes\nmaxmemory 1gb\nmaxmemory-policy allkeys-lru")
    init("--nodes", "1")
    specs = resolve_command_line(["matrix", "test.toml"])["specs"]
    assert {each["nodes"] for each in specs} == {1}
    assert {(each["variant"], each["nemesis"]) for each in specs} == {
        *itertools.product(("as it is", FSYNC), SINGLE_FAULTS),
        *itertools.product(("as it is", "noeviction"), ["config-set"]),
    }


@pytest.mark.slow
@pytest.mark.parametrize("name", ["redis.conf", "compose.yml"])
def test_a_cluster_has_the_same_scenarios_and_variants(name):
    plain = init()
    Path("redis.conf").write_text("cluster-enabled yes")
    Path("compose.yml").write_text(
        "services: {a: {image: redis, command: redis-server --cluster-enabled yes}}"
    )
    assert run_command(["init", "cluster.toml", "--config", name]) == 0
    test = tomllib.loads(Path("cluster.toml").read_text())
    assert (test["target"], test["nodes"]) == ("cluster", 9)
    assert list(test["variants"]) == list(plain["variants"])
    for own, other in zip(test["matrix"]["nemesis"], plain["matrix"]["nemesis"], strict=True):
        assert (own["name"], own["nemesis"]) == (other["name"], other["nemesis"])
        assert "target" not in own
    assert int(test["hold"][:-1]) > 1.5 * 15  # the default of cluster-node-timeout


def test_the_clients_of_a_cluster_keep_writing_to_every_shard():
    Path("redis.conf").write_text("cluster-enabled yes")
    one_run = ["run", "test.toml", "--variant=as it is", "--nemesis=none"]
    spec = init() and resolve_command_line(one_run)["specs"][0]
    elements = Values(size=spec["value_size"]).cap_collection_size(ELEMENTS_PER_KEY)
    keys_per_s = spec["rate"] * (100 - READS_PERCENT) / 100 / elements
    shards = [slot_of(f"h:s{key}") * 3 // 16384 for key in range(int(40 * keys_per_s))]
    period = int(3 * keys_per_s)
    assert all(len(set(shards[at : at + period])) == 3 for at in range(len(shards) - period))


@pytest.mark.slow
def test_a_single_node_of_a_cluster_owns_all_slots():
    Path("redis.conf").write_text("cluster-enabled yes")
    init("--nodes", "1")
    specs = resolve_command_line(["matrix", "test.toml"])["specs"]
    assert {(e["target"], e["nodes"], e["options"]["shards"]) for e in specs} == {
        ("cluster", 1, "1")
    }


@pytest.mark.slow
def test_single_servers_omit_what_needs_replicas(capsys):
    Path("redis.conf").write_text("min-replicas-to-write 1")
    Path("sentinel.conf").write_text("sentinel monitor m 127.0.0.1 1 2")
    init("--sentinel-config", "sentinel.conf")
    assert "redis.conf:1: a single server with min-replicas-to-write" in capsys.readouterr().out
    for spec in resolve_command_line(["matrix", "test.toml", "--variant", "as it is"])["specs"]:
        is_single = spec.get("nodes") == 1
        assert bool(spec.get("sentinel_config")) != is_single
        assert spec.get("options", {}) == ({"min-replicas-to-write": "0"} if is_single else {})


def test_a_selection_that_every_scenario_skips_is_refused(capsys):
    init()
    assert run_command(["matrix", "test.toml", "--variant", "WAIT 1", "--nemesis", "power"]) == 254
    assert "skips the selected variants" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("name", "line", "binary"),
    [
        ("Valkey.conf", "hz 5", "valkey-server"),
        ("redis.conf", "primaryuser copy", "valkey-server"),
        ("redis.conf", "dir /var/lib/valkey", "valkey-server"),
        ("redis.conf", "hz 5", None),
    ],
)
def test_a_valkey_file_gets_valkey(name, line, binary):
    Path(name).write_text(line)
    assert run_command(["init", "--config", name]) == 0
    assert tomllib.loads(Path("test.toml").read_text()).get("binary") == binary


@pytest.mark.simulated_servers
@pytest.mark.parametrize(("line", "is_offered"), [("hz 5", True), ("io-threads 4", False)])
def test_the_simulated_table_is_offered_only_if_it_can_run(line, is_offered, capsys):
    require_server_binary("redis-7.0")
    Path("redis.conf").write_text(line)
    assert "env" not in init()
    assert ("harness matrix test.toml --env simulated" in capsys.readouterr().out) == is_offered


@pytest.mark.simulated_servers
def test_the_table_states_each_finding_once_and_begins_with_its_answer(capsys):
    lines = ["maxmemory 1gb", "maxmemory-policy allkeys-lru", 'rename-command SLAVEOF ""']
    Path("redis.conf").write_text("\n".join([*lines, "protected-mode no"]))
    init()
    assert capsys.readouterr().out.count("redis.conf:3") == 1
    selection = ["--variant=as it is", "--variant=noeviction", "--nemesis=full memory"]
    selection += [
        "--nemesis=crash of the primary",
        "--env=simulated",
        "--time-limit=12",
        "--hold=5",
    ]
    assert run_command(["matrix", "test.toml", *selection]) == 2
    grid, _, rest = capsys.readouterr().out.partition("Conclusion\n")
    conclusion, _, table = rest.partition("\n\n")
    assert grid.startswith("redis.conf lost acknowledged writes in 1 of 2 scenarios.")
    assert re.findall(r"^as it is +(.*)", grid, re.MULTILINE) == ["evicted", "unknown"]
    assert " evicted " in table
    assert table.count("(repaired)") == 1
    assert "assumed a round trip" in table
    (page,) = Path("results").glob("matrix/2*/index.html")
    for text in table, page.read_text():
        assert text.count("disables SLAVEOF") == text.count("allkeys-lru evicts") == 1
    conclusion = " ".join(conclusion.split())
    assert 'lost none is "noeviction"' in conclusion
    assert "no failover is possible with these files because of redis.conf:3" in conclusion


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
        ("--config cluster.conf --sentinel-config redis.conf", "is for a cluster"),
        ("--sentinel-config redis.conf", "pass --config"),
        ("--nodes 1", "pass --config"),
        ("--config redis.conf --nodes 1 --sentinel-config redis.conf", "has no Sentinels"),
        ("--config redis.conf --ci", "remove --ci"),
    ],
)
def test_bad_input_writes_nothing(arguments, message, capsys):
    Path("large.conf").write_text("min-replicas-to-write 3")
    Path("cluster.conf").write_text("cluster-enabled yes")
    Path("bad.conf").write_text('\nloglevel "notice\n')
    assert run_command(["init", *arguments.split()]) == 254
    assert message in capsys.readouterr().err
    assert not Path("test.toml").exists()


def test_a_single_run_needs_a_choice_among_the_faults_of_the_matrix(capsys):
    init()
    one_run = ["run", "test.toml", "--variant", "MemoryDB"]
    assert run_command(one_run) == 254
    assert "`harness matrix test.toml`" in " ".join(capsys.readouterr().err.split())
    assert resolve_command_line([*one_run, "--nemesis", "kill"])["specs"][0]["nemesis"] == "kill"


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
    "restart": {FSYNC},
    "power-all": {FSYNC},
}


@pytest.mark.soak
@pytest.mark.simulated_servers
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("faults", "variants"),
    [(["partition"], ["WAIT 1", "WAIT 2", "MemoryDB"]), soak(FAULTS, VARIANTS)],
    ids=["sample", "whole"],
)
def test_the_table_shows_which_remedy_prevents_which_loss(faults, variants, capsys):
    require_server_binary("redis-7.0")
    columns = [each["nemesis"] for each in init()["matrix"]["nemesis"] if "nodes" not in each]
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
    if variants == VARIANTS:
        (grid,) = re.findall(r"```text\n(On 3 nodes\n.*?)```", README.read_text(), re.DOTALL)
        assert f"\n{grid}\n" in capsys.readouterr().out


CLUSTER_SAMPLE = [
    *("--nemesis=instant restart of the primary", "--variant=as it is", f"--variant={FSYNC}"),
    *("--rest=2", "--hold=1", "--time-limit=5"),
]


@pytest.mark.simulated_servers
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("options", "advice"),
    [
        soak(CLUSTER_SAMPLE, [FSYNC]),
        *(soak([f"--seed={seed}"], [FSYNC, "all remedies"]) for seed in (1, 2, 3)),
    ],
    ids=["sample", "seed 1", "seed 2", "seed 3"],
)
def test_the_advice_for_a_cluster_does_not_depend_on_the_seed(options, advice, capsys):
    require_server_binary("redis-7.0")
    Path("redis.conf").write_text("cluster-enabled yes\ncluster-node-timeout 5000")
    init()
    assert run_command(["matrix", "test.toml", "--env=simulated", *options]) == 1
    output = " ".join(capsys.readouterr().out.split())
    # The advice excludes the partial write if that has damaged nodes.conf, as Redis 7.0 allows.
    assert re.findall('The smallest change that lost none.*? is "(.*?)"', output) == advice
    assert "not tested" not in output.partition("Conclusion")[0]
