"""The axes and variants of a matrix: which runs they describe, and how those runs are named."""

import json
import shlex
from pathlib import Path
from unittest import mock
from xml.etree import ElementTree as ET

import pytest

from harness import Spec, UsageError
from harness.campaigns.matrix import Matrix, read_state
from harness.cli import matrix, run_command
from harness.cli.matrix_names import named_tests
from harness.judging.baseline import KnownFailure
from harness.running.building.assembly import assemble
from tests.support.command_lines import resolve_command_line
from tests.support.exploration import random_for, seeds

VARIANTS = """
option = {appendonly = "yes", hz = 20}
[variants.plain]
[variants."WAIT 2"]
write-concern = "wait=2"
option.hz = 30
unset = ["option.appendonly"]
[variants.other]
target = "memorydb"
option = false
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for variable in ("GITHUB_STEP_SUMMARY", "HARNESS_PASSWORD"):
        monkeypatch.delenv(variable, raising=False)


def fields(command, text, *names):
    """Return the named fields of each run's specification."""
    Path("t.toml").write_text(text)
    specs = resolve_command_line(shlex.split(command))["specs"]
    return [tuple(spec[name] for name in names) for spec in specs]


def state_of(arguments):
    with mock.patch.object(matrix, "_run_remaining_cells", side_effect=UsageError("")) as start:
        run_command(["matrix", *shlex.split(arguments)])
    return start.call_args.args[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "table", "labels"),
    [
        ("--rate 1 --rate=2 --keys 5", "rate = [1, 2]\nkeys = 5", ["rate=1", "rate=2"]),
        ("--nodes 3 --nodes 5", "nodes = [3, 5]", ["nodes=3", "nodes=5"]),
        ("--nodes db1 --nodes db2", "nodes = ['db1', 'db2']", [None]),
        ("--rate 1 --rate 1", "rate = [1, 1]", [None]),
        ("-- --rate 1 --rate 2", "rate = [2]", [None]),
        ("--workload set --workload bank", "workload = ['set', 'bank']", [None, None]),
        (
            "--option hz=1 --option hz=2 --option appendonly=no --option appendonly=yes",
            "option = {hz = [1, 2], appendonly = [false, true]}",
            [f"appendonly={a} hz={hz}" for hz in (1, 2) for a in ("no", "yes")],
        ),
        (None, "beyond-tolerance = [false, true]", ["default", "beyond-tolerance=true"]),
        (
            None,
            "gate = [['crashes'], ['crashes', 'linearizable']]",
            ["gate=crashes", "gate=crashes,linearizable"],
        ),
    ],
)
def test_an_axis_labels_its_tests(flags, table, labels):
    assert fields("matrix t.toml", f"[matrix]\n{table}", "variant") == [(e,) for e in labels]
    if flags:
        expected = resolve_command_line(["matrix", "t.toml"])
        assert resolve_command_line(["matrix", *flags.split()]) == expected


@pytest.mark.slow
def test_variants_inherit_override_and_unset_options(capsys):
    names = ("variant", "target", "write_concern", "options")
    expected = [
        ("plain", "redis", "none", {"appendonly": "yes", "hz": "20"}),
        ("WAIT 2", "redis", "wait=2", {"hz": "30"}),
        ("other", "memorydb", "none", {}),
    ]
    assert fields("matrix t.toml", VARIANTS, *names) == expected
    for command in ("run", "matrix"):
        assert fields(f"{command} t.toml --variant 'WAIT 2'", VARIANTS, *names) == [expected[1]]
    assert not capsys.readouterr().err
    labels = fields("matrix t.toml --option hz=1 --option hz=2", VARIANTS, "variant")
    assert labels == [("plain hz=1",), ("plain hz=2",), ("WAIT 2",), ("other",)]
    assert "t.toml:4: the variant 'WAIT 2' overrides your option.hz" in capsys.readouterr().err


def test_a_scenario_has_a_name_and_its_own_options(capsys):
    text = "[matrix]\nnemesis = ['slow', {name = 'crash', nemesis = 'kill', rate = 7}]\n"
    text += "[faults.slow]\ndelay_ms = 5"
    expected = [("slow", 500, None), ("kill", 7, None)]
    assert fields("matrix t.toml", text, "nemesis", "rate", "variant") == expected
    assert not capsys.readouterr().err
    assert fields("matrix t.toml --nemesis crash", text, "nemesis", "rate") == [("kill", 7)]
    assert state_of("t.toml").scenarios == {"kill": "crash"}


@pytest.mark.slow
def test_variants_share_the_schedule_of_the_longest_configured_timeout():
    Path("ci").mkdir()
    for name, lag_s in (("a", 20), ("b", 40)):
        Path(f"ci/{name}.conf").write_text(f"min-replicas-to-write 1\nmin-replicas-max-lag {lag_s}")
    Path("ci/t.toml").write_text("nemesis = 'kill'\n[matrix]\nconfig = ['a.conf', 'b.conf']")
    (longest,) = fields("run --nemesis kill --config ci/b.conf", "", "hold_s", "time_limit_s")
    assert longest[0] > 40
    assert fields("matrix ci/t.toml", "", "variant", "config", "hold_s", "time_limit_s") == [
        (f"config={name}.conf", f"ci/{name}.conf", *longest) for name in "ab"
    ]


@pytest.mark.slow
@pytest.mark.parametrize("nemesis", ["partition", "partition-primary,kill"])
def test_variants_with_different_targets_share_their_schedule(nemesis, tmp_path):
    text = "env = 'simulated'\nvariants = {a.target = 'redis-model', b.target = 'memorydb'}"
    names = ("target", "environment", "nemesis", "hold_s", "seed")
    first, second = (
        [(each.fault, each.at_s, each.until_s) for each in assemble(spec, tmp_path).plan.faults]
        for values in fields(f"matrix t.toml --nemesis {nemesis}", text, *names)
        for spec in [Spec(**dict(zip(names, values, strict=True)))]
    )
    assert first == second != []


@pytest.mark.parametrize("seed", seeds(3))
def test_names_are_distinct_independent_of_order_and_free_of_passwords(seed):
    rng = random_for(seed)
    axes = [
        ["--timeout=1", "--option=timeout=1"],
        ["--binary=/a/x", "--binary=/a/b/x", "--binary=x"],
        [f"--application-variable=DB_PASSWORD=hunter{n}" for n in (1, 2)],
        ["--application-variable=API_TOKEN=hunter3", "--option=user=ann on >hunter4"],
        ["--application-variable=REDISCLI_AUTH=hunter5", "--option=rename-command=KEYS hunter6"],
        ["--option=save=", "--option=save=1 1", "--option=save=1_1", "--option=save=1\n1"],
    ]
    tests = sorted({tuple(rng.choice(a) for a in axes if rng.random() < 0.7) for _ in range(30)})

    def names(tests):
        named = named_tests([Matrix(options=tuple(rng.sample(t, len(t)))) for t in tests])
        return dict(zip(tests, (next(each.cells()).name for each in named), strict=True))

    found = names(tests)
    assert found == names(rng.sample(tests, len(tests)))
    assert len(set(found.values())) == len(tests)
    assert "hunter" not in " ".join(found.values())


def test_faults_whose_names_are_abbreviated_alike_stay_distinct():
    named = named_tests([Matrix(nemeses=("command:key=a*", "command:key=a?"))])
    assert len({next(each.cells()).name for each in named}) == 2


@pytest.mark.parametrize("login", ["--password hunter2", "--nodes rediss://ann:hunter2@db1"])
def test_a_password_is_not_stored_and_is_needed_to_resume(login, monkeypatch):
    state = state_of(login)
    state.write(Path())
    assert "hunter2" in " ".join(state.cells[0].arguments)
    assert "hunter2" not in Path("matrix.json").read_text()
    with pytest.raises(UsageError, match="set HARNESS_PASSWORD"):
        read_state(Path())
    monkeypatch.setenv("HARNESS_PASSWORD", "hunter2")
    before, after = (["run", *each.cells[0].arguments] for each in (state, read_state(Path())))
    assert resolve_command_line(before) == resolve_command_line(after)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "text", "message"),
    [
        ("", "variants = ['a']", "t.toml:1: write each variant as a table"),
        ("", "[variant.a]", "did you mean [variants.NAME]?"),
        ("", "[variants.' ']", "one line of printable text"),
        ("", "[variants.a]\nrat = 1", "t.toml:2: unknown key 'rat' (did you mean 'rate'?)"),
        ("", "[variants.a]\nseed = 1", "t.toml:2: seed applies to the whole matrix"),
        ("", "[variants.a]\nunset = ['confg']", "t.toml:2: cannot unset 'confg'"),
        ("", "[variants.a]\n[variants.b]\nwrite-concern = 'wait=9'", "the variant 'b' of redis: "),
        ("", "[variants.a]\n[variants.b]\nconfig = 'no.conf'", "no.conf"),
        ("", "[matrix]\nrate = [1, 'fast']", "t.toml:2: rate fast: expected"),
        ("", "[matrix]\nrate = []", "t.toml:2: rate is empty"),
        ("", "[matrix]\nnemesis = [{name = 'a'}]", "t.toml:2: expected faults, or a table"),
        ("", "rate = 1\n[matrix]\nnemesis = [\n{nemesis = 'kill', rate = 'x'}]", "t.toml:3: rate"),
        ("", f"[matrix]\nrate = {[*range(40)]}\nkeys = {[*range(40)]}", "1,600 combinations"),
        ("--variant b", "[variants.a]", "has no variant 'b'; choose from: 'a'"),
        ("--option requirepass=x", "", "requirepass"),
        ("--rate", "", "requires an argument"),
        ("--rate 1 -- --rate 2", "", "rate is set both before and after --"),
    ],
    ids=lambda text: text[:30],
)
def test_bad_input_is_refused_before_any_run(flags, text, message, capsys):
    Path("t.toml").write_text(text)
    assert run_command(["matrix", "t.toml", *flags.split()]) == 254
    assert message in capsys.readouterr().err
    assert not Path("results").exists()


def test_a_baseline_entry_can_be_limited_to_a_variant():
    known = KnownFailure(claim="set", variant="[old] *")
    specs = [Spec(variant="[old] AOF"), Spec(variant="o AOF"), Spec(), None]
    assert [known.applies_to(spec) for spec in specs] == [True, False, False, False]
    assert all(map(KnownFailure(claim="set").applies_to, specs))


@pytest.mark.soak
@pytest.mark.system
def test_variants_stay_distinct_when_resumed_and_compared(capsys):
    options = "--target redis-model --env simulated --workload set --time-limit 1"
    assert run_command(f"matrix {options} --rate 300 --rate 200".split()) == 0
    (folder,) = Path("results/matrix").iterdir()
    names = [f"redis-model-set-none-rate={rate}" for rate in (300, 200)]
    (folder / names[1] / "latest/results.json").unlink()
    capsys.readouterr()
    assert run_command(["matrix", "--resume", "--junit", "j.xml", "--json"]) == 0
    assert [json.loads(line)["test"] for line in capsys.readouterr().out.splitlines()] == names
    assert [suite.get("name") for suite in ET.parse("j.xml").getroot()] == names
    assert run_command(["compare", str(folder), str(folder / names[0])]) == 1
    assert f"{names[1]}: only in" in capsys.readouterr().out
