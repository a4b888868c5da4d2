"""Every command honours each key of a test file, refuses the file, or has a reason to skip it."""

import functools
import json
import re
import shlex
from pathlib import Path

import click
import pytest
import yaml

from harness import UsageError
from harness.cli import cli, file_options, file_requests, run_command
from harness.cli.arguments import options_of, takes_names
from harness.cli.file_options import TABLES, CommandWithTestFile, command_to_run
from harness.cli.file_requests import HARMLESS
from harness.cli.init import WORKFLOW_PATH
from harness.cli.matrix_axes import COMBINATIONS
from harness.inputs.deployment_options import DECLARED_OPTIONS
from harness.plugins.applications.cli.file_rules import HARMLESS_FOR_UP
from tests.support.command_lines import resolve_command_line

GROUP = click.Context(cli)
READERS = {
    name: command
    for name in cli.list_commands(GROUP)
    if isinstance(command := cli.get_command(GROUP, name), CommandWithTestFile)
}
OPTIONS = {
    flag.removeprefix("--"): option
    for name in reversed(READERS)
    for flag, option in options_of(name).items()
    if flag.startswith("--")
}
PLACES = {
    "top": "{}",
    "matrix": "[matrix]\n{}",
    "scenario": "[[matrix.nemesis]]\nnemesis = 'none'\n{}",
    "variant": "[variants.a]\n{}",
}
SAMPLES = {
    "nemesis": "'kill'",
    "expect": "'invalid'",
    "clients": "'following'",
    "fault-command": "{f = {begin = 'a', heal = 'b', probe = 'c'}}",
    "faults": "{slow = {delay_ms = 5}}",
}
# A key in [matrix], a scenario or a variant describes a run of `harness matrix`. The other
# commands may skip the following keys there. A new key fails the test until it is classified.
HARMLESS_ALTERNATIVES = {
    "it selects another system to test": (
        "target nodes env env-option config sentinel-config option binary command bug port "
        "database without disposable user password-command acl-file sentinel-user tls tls-ca "
        "tls-cert tls-key key-prefix "
        + " ".join(each.flag.removeprefix("--") for each in DECLARED_OPTIONS)
    ).split(),
    "it selects other clients": ["driver", "write-concern"],
    "it defines or permits a fault, but injects none": [
        "fault-command", "fault-commands", "beyond-tolerance",
    ],
    "it can only excuse a failure": ["may-lose", "baseline", "allow-unknown"],
    "it is the title of a scenario": ["name"],
    "it affects only the stored files": ["keep-values", "results"],
    **HARMLESS,
    **HARMLESS_FOR_UP,
}  # fmt: skip
SKIPPED_BY_MATRIX = {("scenario", "name"), ("scenario", "fault-command")}
HARMLESS_WITHOUT_CLIENT = {"no application can fail": ["application-must-pass", "fail-on"]}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("2").write_text("[database]\nprotocol = 'redis'\nstart = 'x {port}'")  # for --database
    cached = functools.cache(options_of)
    for module in (file_options, file_requests):
        monkeypatch.setattr(module, "options_of", cached)


def sample(key):
    if key in SAMPLES:
        return SAMPLES[key]
    if OPTIONS[key].is_flag:
        return "true"
    if takes_names(OPTIONS[key]):
        return "{a = 2}"
    return json.dumps(getattr(OPTIONS[key].type, "choices", ["2"])[0])


def parse(name, *arguments):
    """Return the parameters that a command receives, or the message of its refusal."""
    try:
        context = READERS[name].make_context(name, list(arguments), parent=click.Context(cli))
    except UsageError as e:
        return str(e)
    return [each.params for each in context.meta.get(COMBINATIONS, [context])]


def suggestion(refusal):
    """Return the arguments of the command that a refusal names."""
    return shlex.split(re.search(r"use `harness (.*?)`", refusal)[1])


def reason_to_skip(name, place, key):
    reasons = HARMLESS | (HARMLESS_FOR_UP if name == "up" else HARMLESS_WITHOUT_CLIENT)
    if place != "top" and (name != "matrix" or (place, key) in SKIPPED_BY_MATRIX):
        reasons = HARMLESS_ALTERNATIVES
    return next((reason for reason, keys in reasons.items() if key in keys), None)


def test_the_commands_and_tables_are_all_covered():
    assert READERS.keys() == {*file_requests.COMMANDS, "up"}
    assert {*TABLES} == {*file_requests.COMMANDS, "faults", "variants"}
    assert {key for keys in HARMLESS_ALTERNATIVES.values() for key in keys} <= OPTIONS.keys()


@pytest.mark.slow
@pytest.mark.parametrize("place", PLACES)
def test_every_key_is_honoured_refused_or_harmless(place):
    Path("t.toml").write_text(PLACES[place].format(""))
    without_key = {name: parse(name, "t.toml") for name in READERS}
    assert all(isinstance(each, list) for each in without_key.values())
    dropped = []
    for key in [*OPTIONS, "faults"]:
        text = PLACES[place].format(f"{key} = {sample(key)}")
        Path("t.toml").write_text(text.replace("nemesis = 'none'\nnemesis", "nemesis"))
        outcomes = {name: parse(name, "t.toml") for name in READERS}
        if all(isinstance(each, str) and "would ignore" not in each for each in outcomes.values()):
            continue  # the key is not allowed in this place
        if isinstance(outcomes["matrix"], str) and place != "top":
            continue  # the key applies to the whole matrix, which reports that
        for name, outcome in outcomes.items():
            if isinstance(outcome, str) and "would ignore" in outcome:
                other, *arguments = suggestion(outcome)
                honoured = parse(other, *arguments)
                assert isinstance(honoured, list), (name, key, honoured)
                is_honoured = honoured != without_key[other]
                assert is_honoured or key in HARMLESS_WITHOUT_CLIENT["no application can fail"], key
            elif outcome == without_key[name] and not reason_to_skip(name, place, key):
                dropped.append((name, key))
    assert not dropped


FAULTS = "[matrix]\nnemesis = ['kill', 'pause']\n"
STRICT = "[variants.lax]\n[variants.strict]\nmax-p99 = '1s'\n"
SCENARIO = "[[matrix.nemesis]]\nnemesis = 'kill'\nmax-p99 = '1s'\n"
KILL, LIMIT = {"nemesis": "kill"}, {"max_p99_s": 1}


@pytest.mark.parametrize(
    ("command", "text", "other", "fields"),
    [
        ("run", FAULTS, "matrix", KILL),
        ("run", f"nemesis = 'none'\n{FAULTS}", "matrix", KILL),
        ("run --variant strict", FAULTS + STRICT, "matrix", KILL | LIMIT),
        ("run --nemesis kill", SCENARIO, "matrix", KILL | LIMIT),
        ("run", f"max-p99 = '9s'\n{STRICT}", "matrix", LIMIT),
        ("run", "[hunt]\nnemesis = 'kill'", "hunt", KILL),
        ("matrix", "[run]\nnemesis = 'kill'", "run", KILL),
        ("hunt", "gate = ['linearizable']", "run", {"gate": ["linearizable"]}),
        ("hunt", f"expect = 'invalid'\n{FAULTS}", "matrix", KILL | {"expect": "invalid"}),
        ("up", "nemesis = 'kill'", "run", KILL),
    ],
)
def test_a_refusal_names_a_command_that_honours_the_file(command, text, other, fields, capsys):
    Path("my test.toml").write_text(f"target = 'memorydb'\n{text}")
    refusal = parse(*command.split(), "my test.toml")
    assert suggestion(refusal) == [other, "my test.toml"]
    specs = resolve_command_line(suggestion(refusal))["specs"]
    assert any(fields.items() <= spec.items() for spec in specs)
    assert run_command([*command.split(), "my test.toml"]) == 254
    assert not Path("results").exists()


@pytest.mark.parametrize(
    ("command", "text", "fields"),
    [
        ("run --nemesis none", FAULTS, {"nemesis": "none"}),
        ("run", f"nemesis = 'kill'\n{FAULTS}", KILL),
        ("run --nemesis pause", SCENARIO, {"nemesis": "pause"}),
        ("run --max-p99 1", STRICT, LIMIT),
        ("run --variant strict", STRICT, LIMIT),
        ("run --variant lax", STRICT, {"max_p99_s": None}),
        ("hunt", f"variant = 'strict'\n{STRICT}unset = ['gate']", LIMIT),
        ("hunt", "expect = 'valid'\n[run]\ngate = ['crashes']", {"gate": []}),
        ("up", "max-p99 = 1\nrequire-ok = 5\n[run]\nnemesis = 'kill'", LIMIT | {"require_ok": 5}),
        ("up", "require-fault.kill = 2", {"require_faults": {"kill": 2}}),
    ],
)
def test_a_choice_among_the_alternatives_is_honoured(command, text, fields):
    Path("t.toml").write_text(text)
    (spec,) = resolve_command_line([*command.split(), "t.toml"])["specs"]
    assert fields.items() <= spec.items()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "command"),
    [("", "run"), ("--config redis.conf", "matrix"), ("--config redis.conf --nodes 1", "matrix")],
)
def test_the_workflow_and_the_action_honour_the_files_of_init(options, command):
    Path("redis.conf").write_text("appendonly yes")
    assert run_command(["init", *options.split()]) == 0
    assert run_command(["init", "--ci"]) == 0
    steps = yaml.safe_load(WORKFLOW_PATH.read_text())["jobs"]["consistency"]["steps"]
    (step,) = (each["run"] for each in steps if each.get("run", "").startswith("harness"))
    assert step.split()[1] == command_to_run(["test.toml"]) == command
    assert isinstance(parse(*step.split()[1:]), list)
    assert command_to_run(["test.toml", "--nemesis", "kill"]) == "run"
