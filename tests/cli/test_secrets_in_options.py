"""A secret in any option, table or variable reaches no file and no output.

The options come from the command's declaration and the fields from the types, so that a new one is
tested as soon as it exists.
"""

import itertools
import json
import shutil

import click
import msgspec
import pytest
from msgspec import inspect

from harness.campaigns.matrix import Matrix, MatrixState, read_state
from harness.cli import run_command
from harness.cli.arguments import load_command
from harness.errors import UsageError
from harness.inputs.description import Description
from harness.inputs.stored_secrets import SecretHider, exporting, with_secrets
from harness.spec import Spec
from harness.verdicts import CRASH
from tests.conftest import ROOT
from tests.support.secrets import CANARY, files_with_a_secret, harness

TEXT_OPTIONS = [
    each
    for each in load_command("run").params
    if isinstance(each, click.Option) and not each.is_flag
]
# No option can reach another machine in the simulator.
SIMULATED = {"--env": "simulated", "--target": "redis-model", "--nodes": "1", "--time-limit": "0.2"}
DESCRIPTION = Description(file="test.toml", name="store", start=("store",))


def texts_in(kind, text):
    """Yield a value of a type for each place in it that takes text, with `text` in that place."""
    match kind:
        case inspect.StrType():
            yield text
        case inspect.UnionType():
            for each in kind.types:
                yield from texts_in(each, text)
        case inspect.VarTupleType():
            yield from ((each,) for each in texts_in(kind.item_type, text))
        case inspect.DictType():
            yield from ({"name": each} for each in texts_in(kind.value_type, text))
        case inspect.StructType():
            base = DESCRIPTION if kind.cls is Description else kind.cls()
            for field in kind.fields:
                for each in texts_in(field.type, text):
                    yield msgspec.structs.replace(base, **{field.name: each})
        case inspect.IntType() | inspect.FloatType() | inspect.BoolType():
            pass
        case inspect.NoneType() | inspect.LiteralType():
            pass
        case _:
            raise AssertionError(f"teach this test to put a text into {kind}")


@pytest.mark.parametrize("field", inspect.type_info(Spec).fields, ids=lambda field: field.name)
def test_every_text_of_a_spec_is_hidden_and_restored(field):
    for value in texts_in(field.type, f"x --token {CANARY}{field.name}"):
        hider = SecretHider()
        hidden = hider.hide({field.name: value})
        assert CANARY not in repr(hidden)
        with exporting(hider.secrets):
            assert with_secrets(hidden) == {field.name: value}


@pytest.mark.parametrize(
    "fields",
    [
        {"start": ("store", "--password", f"{CANARY} with a space")},
        {"start": ("sh", "-c", f"API_TOKEN={CANARY} store --port 1")},
        {"processes": {"auth": ("redis-cli", "-a", CANARY)}},
        {"files": {"store.yml": f"port: {{port}}\nadmin_password: '{CANARY}'\n"}},
        {"files": {"store.ini": f"[store]\r\nsecret = {CANARY}\r\n"}},
        {"files": {"redis.conf": f"port {{port}}\nuser alice on >{CANARY} ~*\n"}},
        {"choices": {"password": (CANARY, f"{CANARY}2")}},
    ],
)
def test_a_secret_is_found_by_its_position_in_a_description(fields):
    spec, hider = Spec(database=msgspec.structs.replace(DESCRIPTION, **fields)), SecretHider()
    hidden = spec.without_secrets(hider)
    assert CANARY not in repr(hidden)
    assert all(each.startswith(CANARY) for each in hider.secrets.values())
    with exporting(hider.secrets):
        assert hidden.with_secrets() == spec


def test_a_secret_of_one_option_is_hidden_in_all_others():
    spec = Spec(application=f"app {CANARY}", application_variables={"API_TOKEN": CANARY})
    assert CANARY not in spec.command()


@pytest.mark.parametrize("password", ["postgres", "register", "simulated", "127.0.0.1"])
def test_a_password_that_is_also_a_name_changes_no_other_option(password, monkeypatch):
    monkeypatch.setenv("HARNESS_SECRET_PASSWORD", password)
    spec = Spec(target="postgres", env="simulated", options={"password": password})
    hidden = spec.without_secrets()
    assert hidden.options == {"password": "${HARNESS_SECRET_PASSWORD}"}
    assert msgspec.structs.replace(hidden, options=spec.options) == spec


@pytest.mark.system
@pytest.mark.parametrize("option", TEXT_OPTIONS, ids=lambda option: option.opts[-1])
def test_every_option_of_a_run(option, tmp_path, monkeypatch, capsys):
    """Most options refuse these values. Then the error must not show the secret either."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("API_TOKEN", f"{CANARY}Known")
    flag = option.opts[-1]
    recognized = f"false --token {CANARY}Argument"
    for text in f"{CANARY}Known", recognized, f"password={CANARY}Setting", f"name={recognized}":
        options = SIMULATED | {"--junit": "junit.xml"}
        words = itertools.chain(*(each for each in options.items() if each[0] != flag))
        values = ["name", text][-option.nargs :]
        assert run_command(["run", *words, flag, *values]) != CRASH
        assert CANARY not in "".join(capsys.readouterr())
        assert files_with_a_secret(tmp_path) == []
        assert list(tmp_path.glob(f"results/*{CANARY}*")) == []


@pytest.mark.parametrize("option", TEXT_OPTIONS, ids=lambda option: option.opts[-1])
def test_every_option_of_a_stored_matrix(option, tmp_path):
    if option.opts[-1] in ("--nodes", "--password", "--sentinel-password"):
        text = {"--nodes": f"redis://:{CANARY}@127.0.0.1:1"}.get(option.opts[-1], CANARY)
    else:
        text = f"name=x --token {CANARY}"
    options = (option.opts[-1], *["name", text][-option.nargs :])
    matrix = Matrix(targets=("redis",), nemeses=(f"slow:token={CANARY}2",), options=options)
    MatrixState(matrices=[matrix], runs=[None] * matrix.seeds).write(tmp_path)
    assert files_with_a_secret(tmp_path) == []
    with pytest.raises(UsageError, match="set HARNESS_"):
        read_state(tmp_path)


@pytest.mark.system
def test_a_described_database_with_a_secret_in_each_table(tmp_path):
    inputs, outputs = tmp_path / "inputs", tmp_path / "outputs"
    shutil.copytree(ROOT / "tests/calibration/store", inputs / "store")
    outputs.mkdir()
    server = "exec python3 -S -m store.server Node {node} {listen} {dir} {others}"
    start = ["sh", "-c", f'echo "$@" $DB_SECRET; cat store.ini; {server}', "sh"]
    description = (ROOT / "tests/calibration/store.toml").read_text()
    description = description.replace("driver.py", f"driver.py --token {CANARY}Driver")
    description = description.replace("start = ", "# start = ")
    description += f"""
start = {json.dumps([*start, "--api-key", f"{CANARY}Start"])}
variables.DB_SECRET = "{CANARY}Variable"
files."store.ini" = "[store]\\npassword = {CANARY}File\\n"
setup = "echo --client-secret {CANARY}Step"
"""
    (inputs / "test.toml").write_text(description)
    options = ["--workload", "set", "--time-limit", "1", "--overtime", "30", "--junit", "junit.xml"]
    done = harness(outputs, "run", inputs / "test.toml", *options)
    assert done.returncode == 0, done.stdout + done.stderr
    assert (outputs / "results/latest/logs/n1/n1.log").read_text().count("(redacted") == 3
    assert harness(outputs, "check", "results/latest").returncode == 0
    assert files_with_a_secret(outputs) == []
