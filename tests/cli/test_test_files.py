"""A test file means the same as the flags that it stands for, and its errors name their line."""

import codecs
import json
import re
import shlex
from pathlib import Path

import click
import pytest
import yaml

from harness.cli import run_command
from harness.cli.init import STARTER, WORKFLOW_PATH
from harness.cli.run import command as run
from harness.results import Run
from tests.extensions.low_memory import LowMemory
from tests.support.command_lines import resolve_command_line
from tests.support.exploration import random_for, seeds


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for variable in ("GITHUB_STEP_SUMMARY", "HARNESS_PASSWORD"):
        monkeypatch.delenv(variable, raising=False)


def resolve(command, text=None):
    if text is not None:
        Path("t.toml").write_text(text)
    return resolve_command_line(shlex.split(command))


def spec_of(command, text=None):
    (spec,) = resolve(command, text)["specs"]
    return spec


def random_test(rng):
    """Return the lines of a test file, and flags with the same meaning in other spellings."""
    lines, tables, flags = [], [], []

    def add(key, in_file, on_command_line=None, chance=0.5):
        if rng.random() >= chance:
            return False
        spelled = key.replace("-", "_") if rng.random() < 0.2 else key
        lines.append(f"{spelled} = {json.dumps(in_file)}{rng.choice(['', '  # why'])}")
        value = in_file if on_command_line is None else on_command_line
        flags.extend([f"--{key}"] if in_file is True else [f"--{key}", str(value)])
        return True

    def add_duration(key):
        s = rng.randint(1, 9) * 60
        spellings = [
            s,
            float(s),
            f"{s}s",
            f"{s} s",
            f"{s // 60}m",
            f"{s // 60} minutes",
            f"{s * 1000}ms",
            f"{s // 60 - 1}m60s",
            f"{s}S",
        ]
        add(key, rng.choice(spellings), s)

    def add_table(key, values):
        if values:
            tables.extend([f"[{key}]", *(f"{n} = {json.dumps(v)}" for n, v in values.items())])
        for name, value in values.items():
            flags.extend([f"--{key}", f"{name}={'yes' if value is True else value}"])

    add("seed", rng.randrange(-5, 10**9), chance=1)
    add("target", rng.choice(["memorydb", "redis-model", "redis"]))
    if add("application", "python 'my app.py' --x=\"1\" ü", chance=0.2):
        add_table("application-variable", {"CACHE_URL": "{url}?a=b"})
    else:
        add("workload", rng.choice(["register", "set", "bank"]))
    if rng.random() < 0.3:
        add("nodes", ["db1:6379", "db2"], "db1:6379,db2", chance=1)
    else:
        add("nodes", rng.randint(1, 7))
        add("env", "local")
    add("concurrency", rng.choice([3, "2n", 50]))
    add("rate", rng.choice([2000, "2k", 2e3, "2_000"]), 2000)
    add("value-size", rng.choice([2048, "2KiB", "2 kib", "2.048kB"]), 2048)
    add("write-concern", rng.choice(["wait=1", "waitaof=1,0"]))
    add("clients", "following")
    add("require-ok", rng.randrange(1000))
    add("user", "-ann")
    for key in ("time-limit", "interval", "rest", "timeout", "max-p99", "max-recovery"):
        add_duration(key)
    for key in ("beyond-tolerance", "tls", "keep-values"):
        add(key, True)
    add_table(
        "option",
        dict(rng.sample([("appendonly", True), ("save", ""), ("hz", 5)], rng.randint(0, 3))),
    )
    add_table("require-fault", rng.choice([{}, {"kill": 2}]))
    faults = {
        "kill": ({"victim": "replica 2"}, "kill:victim=replica 2"),
        "slow": ({"delay_ms": 50, "way": "in"}, "slow:delay_ms=50,way=in"),
        "pause-lease": ({"pauses_ms": [10, 20]}, "pause-lease:pauses_ms=[10,20]"),
        "clock-freeze": ({"corrected": True}, "clock-freeze:corrected=true"),
        "partition": ({}, "partition"),
    }
    chosen = rng.sample(sorted(faults), rng.randint(0, 3))
    if chosen:
        flags += ["--nemesis", ",".join(faults[name][1] for name in chosen)]
        if rng.random() < 0.7:  # otherwise the tables select the faults
            lines.append(f"nemesis = {json.dumps(rng.choice([chosen, ', '.join(chosen)]))}")
        for name in chosen:
            values = faults[name][0].items()
            tables += [f"[faults.{name}]", *(f"{k} = {json.dumps(v)}" for k, v in values)]
    rng.shuffle(lines)
    return lines + tables, flags


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2, 20))
def test_a_random_file_resolves_to_the_same_specification_as_its_flags(seed):
    rng = random_for(seed)
    for _ in range(15):
        lines, flags = random_test(rng)
        text = rng.choice(["\n", "\r\n"]).join(lines).replace("\\u00fc", "ü")
        encoding = rng.choice(["utf-8", "utf-8-sig", "utf-16"])
        Path("t.toml").write_bytes(text.encode(encoding))
        expected = resolve_command_line(["run", *flags])
        assert resolve("run t.toml") == expected, text
        assert resolve("matrix t.toml")["specs"] == expected["specs"], text
        assert resolve("hunt t.toml") == resolve_command_line(["hunt", *flags]), text


@pytest.mark.slow
def test_every_flag_of_run_is_a_key():
    samples = {"--fault-command": "{f = {begin = 'a', heal = 'b', probe = 'c'}}"}
    Path("2").write_text("[database]")  # --database reads the file that it names
    group = click.Context(run)
    for option in run.params:
        flag = max(option.opts, key=lambda each: each.startswith("--"))
        if not isinstance(option, click.Option) or flag.endswith("-password"):
            continue
        if option.is_flag:
            value, arguments = "true", [flag]
        elif flag in samples:
            value, arguments = samples[flag], [flag, "f", "begin=a;heal=b;probe=c"]
        elif (option.metavar or "").startswith("NAME="):
            value, arguments = "{a = 2}", [flag, "a=2"]
        else:
            text = getattr(option.type, "choices", ["2"])[0]
            value, arguments = json.dumps(text), [flag, text]
        Path("t.toml").write_text(f"{flag[2:]} = {value}")
        # These keys of the file apply only to an application, or to a selected fault.
        needed = {"--for": ["--application", "true"], "--fault-command": ["--nemesis", "f"]}
        needed["--application-must-pass"] = needed["--fail-on"] = needed["--for"]
        others = needed.get(flag, [])
        arguments += others
        from_file = run.make_context("run", ["t.toml", *others], parent=group).params
        assert from_file == run.make_context("run", arguments, parent=group).params, flag


OVERRIDDEN = """
target = "memorydb"
seed = 1
nodes = ["db1", "db2"]
nemesis = ["slow", "mine"]
[option]
a = 1
b = 2
[faults.slow]
delay_ms = 5
[fault-command.mine]
begin = "true"
heal = "true"
probe = "true"
"""


def test_flags_override_the_file_and_unused_tables_are_reported(capsys):
    flags = "--seed 2 --target redis --nodes db3 --nemesis kill --option b=3"
    spec = spec_of(f"run {flags} t.toml", OVERRIDDEN)
    assert spec == spec_of(f"run {flags} --option a=1")
    assert capsys.readouterr().err.splitlines() == [
        "harness: t.toml:9: ignoring slow, because nemesis does not select this fault",
        "harness: t.toml:11: ignoring mine, because nemesis does not select this fault",
    ]


@pytest.mark.parametrize(
    ("text", "flags", "equivalent"),
    [
        ("workload = 'set'", "--application true", ""),
        ("application = 'true'\nfor = 5", "--workload set", ""),
        ("time-limit = 9", "--application true --for 5", ""),
        ("plan = 'p.json'", "--nemesis kill", ""),
        ("nemesis = 'kill'", "--plan p.json", ""),
        ("nemesis = 'all'", "--plan p.json", "--nemesis all"),
    ],
)
@pytest.mark.parametrize("command", ["run", "matrix"])
def test_a_flag_replaces_the_keys_that_contradict_it(command, text, flags, equivalent):
    separator = "--" if command == "matrix" and flags.startswith(("--app", "--plan")) else ""
    spec = spec_of(f"{command} t.toml --seed 1 {separator} {flags}", text)
    assert spec == spec_of(f"run --seed 1 {flags} {equivalent}")


def test_a_custom_fault_can_be_one_alternative_of_a_matrix():
    specs = resolve("matrix t.toml", OVERRIDDEN + "[matrix]\nnemesis = ['mine', 'slow']")["specs"]
    assert [list(spec["fault_commands"]) for spec in specs] == [["mine"], []]


def test_a_fault_that_a_flag_selects_keeps_its_parameters_from_the_file():
    spec = spec_of("run t.toml --nemesis slow:way=in", OVERRIDDEN)
    assert spec["fault_parameters"] == {"slow": {"delay_ms": "5", "way": "in"}}


def test_each_command_reads_the_shared_keys_and_its_own_table(capsys):
    text = """
    target = "memorydb"
    time-limit = 5
    junit = "j.xml"
    [faults.slow]
    delay_ms = 5
    [run]
    time-limit = 6
    [hunt]
    for = "2m"
    [matrix]
    nemesis = ["kill", "slow,pause"]
    runs = 2
    """
    assert spec_of("run t.toml", text)["time_limit_s"] == 6
    hunt = resolve("hunt t.toml")
    assert (hunt["for_s"], hunt["specs"][0]["time_limit_s"]) == (120, 5)
    assert "t.toml:4: ignoring junit, because `harness hunt` has no" in capsys.readouterr().err
    specs = resolve("matrix t.toml --seed 3 -- --time-limit 7")["specs"]
    slow = {"slow": {"delay_ms": "5"}}
    assert [(s["nemesis"], s["fault_parameters"], s["seed"], s["time_limit_s"]) for s in specs] == [
        ("kill", {}, 3, 7),
        ("kill", {}, 4, 7),
        ("slow,pause", slow, 3, 7),
        ("slow,pause", slow, 4, 7),
    ]


def test_a_released_matrix_file_can_be_passed_as_the_test_file():
    text = '[[matrix]]\ntargets = ["memorydb"]\nseeds = 2'
    assert resolve("matrix t.toml", text) == resolve("matrix --file t.toml")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("seed = 1\r\ntime-limt = 5", ":2: unknown key 'time-limt' (did you mean 'time-limit'?)"),
        ("duration = 5", "t.toml:1: unknown key 'duration' (did you mean 'time-limit'?)"),
        ('# sed\napplication = """\nsed = 1\n"""\nsed = 1\n# sed', "t.toml:5: unknown key 'sed'"),
        ("tls = true\n[hunt]\njunit = 'x'", "t.toml:3: unknown key 'junit'"),
        ("[options]\na = 1", "t.toml:1: unknown key 'options' (did you mean 'option'?)"),
        ("[fault.slow]\na = 1", "t.toml:1: unknown key 'fault' (did you mean 'faults'?)"),
        ("\ntime-limit = 'soon'", "t.toml:2: time-limit soon: expected a duration"),
        ("time-limit = 30s", "(at line 1, column 16); put text and durations in quotes"),
        ("keys = 1e999", "t.toml:1: keys inf: expected"),
        ("seed = 'x'", "t.toml:1: seed: 'x' is not a valid integer"),
        ("tls = 'no'", "t.toml:1: tls must be true or false"),
        ("seed = 2020-01-01", "t.toml:1: seed takes a string or a number"),
        ("target = ['a', 'b']", "target takes one value; list alternatives in the table [matrix]"),
        ("option = 'a=b'", "t.toml:1: option must be a table: write [option]"),
        ("runs = 1\ntest-count = 2", "t.toml:2: test-count repeats runs"),
        ("nemesis = 'kill'\n[faults.slwo]", "t.toml:2: unknown fault 'slwo' (did you mean 'slow'?"),
        ("[faults.slow]\ndelay = 5", ":2: unknown parameter 'delay' (did you mean 'delay_ms'?)"),
        ("[faults.slow]\nway = 'in'\ndelay-ms = 0", "t.toml:3: delay_ms must be an integer"),
        ("[tls]\nca = 'ca.pem'", "t.toml:1: tls takes a value, not a table"),
        ("workload = []", "t.toml:1: workload is empty"),
        ("faults = ['kill']", 't.toml:1: select faults with nemesis = ["kill", "slow"]'),
        ("[fault-command.f]\nbegin = 'a'\nheel = 'b'", "t.toml:3: unknown key 'heel'"),
        ("[option]\nhz = 1\ntime-limit = 5", "t.toml:3: time-limit is below the header [option]"),
        ("#" * 100_001, "t.toml: the content is larger than the limit of 100 kB"),
    ],
    ids=lambda text: text[:30],
)
def test_an_invalid_file_is_a_usage_error_that_names_the_line(text, message, capsys):
    Path("t.toml").write_text(text)
    assert run_command(["run", "t.toml"]) == 254
    assert message in " ".join(capsys.readouterr().err.split())
    assert not Path("results").exists()


@pytest.mark.parametrize(
    "text",
    [
        "password = 'hunter2'",
        "nodes = ['redis://:hunter2@db1']",
        "[hunt]\npassword = 'hunter2'",
        "[option]\nrequirepass = 'hunter2'",
        "application = 'app redis://u:hunter2@db1'",
        "[application-variable]\nDB_PASSWORD = 'hunter2'",
        "[[matrix]]\noptions = ['--password', 'hunter2']",
    ],
)
def test_a_password_in_the_file_is_refused_and_not_printed(text, capsys):
    Path("t.toml").write_bytes(codecs.BOM_UTF8 + text.encode())
    assert run_command(["run", "t.toml"]) == 254
    error = capsys.readouterr().err
    assert "HARNESS_PASSWORD" in error
    assert "hunter2" not in error


@pytest.mark.system
def test_the_starter_runs_and_so_does_its_workflow_step():
    assert run_command(["init", "my test.toml", "--ci"]) == 0
    steps = yaml.safe_load(WORKFLOW_PATH.read_text())["jobs"]["consistency"]["steps"]
    (step,) = (each["run"] for each in steps if each.get("run", "").startswith("harness"))
    short = ["--env", "simulated", "--time-limit", "3", "--seed", "1"]
    assert run_command([*shlex.split(step)[1:], *short]) == 0
    assert Run(Path("results/latest")).read_record().spec.nemesis == "partition"
    assert Path("harness.xml").exists()


def test_the_commented_keys_of_the_starter_are_valid():
    text = re.sub(r"(?m)^# (?!nodes|application)(\[|[\w-]+ = )", r"\1", STARTER)
    specs = resolve("matrix t.toml", text)["specs"]
    assert len(specs) == 2 * 2


def test_init_never_overwrites_a_file(capsys):
    Path("test.toml").write_text("seed = 1")
    assert run_command(["init"]) == 254
    assert "test.toml already exists" in capsys.readouterr().err
    assert run_command(["init", "--ci"]) == 0
    assert Path("test.toml").read_text() == "seed = 1"
    assert run_command(["init", "other.toml", "--ci"]) == 254
    assert not Path("other.toml").exists()


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("run --test-count 3", "run --runs 3"),
        ("matrix --seeds 3", "matrix --runs 3"),
        ("hunt --at-once 3", "hunt --jobs 3"),
        ("selftest --at-once 3", "selftest --jobs 3"),
        ("check t.toml --seconds 3", "check t.toml --time-limit 3"),
        ("bench --seconds 3", "bench --time-limit 3"),
    ],
)
def test_a_released_flag_is_a_hidden_alias(old, new, capsys):
    assert resolve(old, "") == resolve(new)
    assert run_command([old.split()[0], "--help"]) == 0
    help = capsys.readouterr().out
    assert new.split()[-2] in help
    assert old.split()[-2] not in help


def test_a_table_can_name_a_custom_fault_by_its_class_or_by_its_own_name():
    reference = "tests.extensions.low_memory:LowMemory"
    for name in (reference, LowMemory.name):
        spec = spec_of("run t.toml", f'nemesis = "{reference}"\n[faults."{name}"]\nkb = 5')
        assert spec["fault_parameters"] == {reference: {"kb": "5"}}
