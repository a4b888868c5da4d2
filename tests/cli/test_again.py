"""`again` has the user's own arguments, resolves to the same run, and shows no secret."""

import shlex
from pathlib import Path

import click
import msgspec
import pytest

from harness.cli import run
from harness.cli.again import typed_command
from tests.support.command_lines import LaunchIntercepted

FILE = 'target = "redis-model"\nenv = "simulated"\nworkload = "set"\nrate = 50\nnemesis = "kill"\n'
SECRET = "canary-1f1c93cb"


@pytest.fixture
def resolve(tmp_path, monkeypatch):
    """A function that returns the spec and the `again` command of a command line."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("HARNESS_PASSWORD", raising=False)
    Path("kv.toml").write_text(FILE)

    def intercept(spec, *_, **__):
        raise LaunchIntercepted(spec, typed_command(click.get_current_context(), spec))

    def resolve(line):
        with pytest.raises(LaunchIntercepted) as reached:
            run.command.main(shlex.split(line)[2:], standalone_mode=False)
        return reached.value.args

    monkeypatch.setattr(run, "_execute_run", intercept)
    return resolve


@pytest.mark.parametrize(
    ("typed", "repeated"),
    [
        ("kv.toml", "kv.toml"),
        ("kv.toml --nemesis=partition --junit j.xml --quiet -v", "kv.toml --nemesis partition"),
        ("--nemesis none kv.toml --results other", "kv.toml --nemesis none"),
        ("kv.toml --nemesis all", None),
        ("kv.toml --allow-unknown", None),
        ("kv.toml --storm --option appendonly=yes --option appendfsync=always", None),
        ("--target redis-model --env simulated --variant 'a b'", None),
        ("--target redis-model --env simulated --runs 3", "--target redis-model --env simulated"),
    ],
)
def test_the_command_repeats_the_run_with_its_random_seed(resolve, typed, repeated):
    spec, again = resolve(f"harness run {typed}")
    assert again == f"harness run {repeated or typed} --seed {spec.seed}"
    assert resolve(again) == (spec, again)


def test_a_series_in_the_file_is_not_repeated(resolve):
    Path("kv.toml").write_text(f"{FILE}runs = 5\nseed = 3\n")
    assert resolve("harness run kv.toml")[1] == "harness run kv.toml --seed 3 --runs 1"


def test_a_login_is_left_out_and_consent_is_not_repeated(resolve):
    address = "127.0.0.1:1"
    for login in f"--nodes redis://ann:{SECRET}@{address}", f"--nodes {address} --user ann":
        spec, again = resolve(f"harness run {login} --password {SECRET} --disposable --seed 1")
        assert again == f"harness run --nodes {address} --user ann --seed 1"
        assert resolve(again)[0] == msgspec.structs.replace(spec, disposable=False)


def test_a_secret_among_the_options_needs_the_stored_command(resolve):
    typed = f"--application true --application-variable API_TOKEN={SECRET}"
    spec, again = resolve(f"harness run {typed}")
    assert again == ""
    assert SECRET not in spec.command()
