"""The options for an application's result and loss policy, in each of their spellings."""

import shlex
from pathlib import Path

import pytest

from harness.cli import run_command
from harness.cli.init import STARTER
from harness.errors import HarnessError, UsageError
from harness.plugins.applications.background.options import spec_from_options
from harness.plugins.applications.cli import up
from harness.spec import Spec
from tests.support.command_lines import resolve_command_line

FLAGS = (
    "--application-must-pass --may-lose 'cache:*' --may-lose '-a b' --must-keep 'o:*' --max-loss 0"
)
FIELDS = {
    "application_must_pass": True,
    "may_lose": ("cache:*", "-a b"),
    "must_keep": ("o:*",),
    "max_loss_s": 0,
}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def spec_of(command):
    (spec,) = resolve_command_line(shlex.split(command.removeprefix("harness ")))["specs"]
    return spec


def test_flags_test_files_markers_and_the_repeat_command_agree():
    spec = Spec(application="app", seed=1, **FIELDS)
    Path("t.toml").write_text(
        'application = "app"\napplication-must-pass = true\nmay-lose = ["cache:*", "-a b"]\n'
        'must-keep = "o:*"\nmax-loss = 0'
    )
    from_flags = spec_of(f"run --seed 1 --application app {FLAGS}")
    assert from_flags["application_must_pass"] is True
    assert list(from_flags["may_lose"]) == ["cache:*", "-a b"]
    assert spec_of("run t.toml --seed 1") == from_flags
    assert spec_of(f"{spec.command()} --time-limit 600") == from_flags
    assert spec_of("run t.toml --seed 1 --workload set") == spec_of(
        "run --seed 1 --workload set --max-loss 0"
    )
    assert (
        spec_from_options({"application": "app", "seed": 1, **FIELDS, "must_keep": "o:*"})[0]
        == spec
    )


def test_up_passes_its_options_to_the_database_even_if_a_threshold_is_zero(monkeypatch):
    started = []

    def start(state_file, spec, *others):
        started.append(spec)
        raise HarnessError("not started")

    monkeypatch.setattr(up, "start", start)
    limits = "--write-concern wait=1 --max-unavailable 5s --max-degraded 20m"
    run_command(shlex.split(f"up {FLAGS} {limits} --fault-command provider request=true"))
    spec = Spec(
        workload="application",
        write_concern="wait=1",
        max_unavailable_s=5,
        max_degraded_s=1200,
        fault_commands={"provider": "request=true"},
        **FIELDS,
    )
    run_command(shlex.split(spec.command())[1:])
    assert started == [spec, spec]


def test_starter_file_requires_an_application_to_pass_once_it_has_one(capsys):
    Path("t.toml").write_text(STARTER)
    assert not spec_of("run t.toml").get("application_must_pass")
    assert spec_of("run t.toml --application app")["application_must_pass"]
    assert "ignoring" not in capsys.readouterr().err


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"application_must_pass": True}, "requires --application or --driver"),
        ({"must_keep": ("a",)}, "require --application or --driver"),
        ({"max_loss_s": 1}, "requires --workload set, --application or --driver"),
        ({"application": "app", "may_lose": ("",)}, "one is empty"),
        ({"application": "app", "may_lose": ("a",), "must_keep": ("a",)}, "list a: remove one"),
    ],
)
def test_options_that_cannot_take_effect_are_refused(fields, message):
    with pytest.raises(UsageError, match=message):
        Spec(**fields)
