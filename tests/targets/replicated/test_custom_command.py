"""Tests servers started by a user-supplied command: template parsing and complete runs."""

import json
import os
import shlex
import shutil
from pathlib import Path

import pytest

from harness.errors import UsageError
from harness.results.listing import entries
from targets.replicated.command import CommandTemplate
from tests.environments.conftest import Refused, RunResult, harness
from tests.environments.conftest import refused as refused
from tests.support.exploration import soak

NODE = {"host": "::1", "port": "7000", "dir": "/data", "node": "n2"}
PRIMARY = {"primary": "::1:6000", "primary_host": "::1", "primary_port": "6000"}


def test_bracketed_arguments_apply_only_to_replicas() -> None:
    template = CommandTemplate(
        "sh --listen [{host}]:{port} [--follow {primary} --lag 'a b'] --dir {dir}"
    )
    sh = str(shutil.which("sh"))
    assert template.argv(NODE) == [sh, "--listen", "[::1]:7000", "--dir", "/data"]
    assert template.argv(NODE | PRIMARY) == [
        sh,
        "--listen",
        "[::1]:7000",
        "--follow",
        "::1:6000",
        "--lag",
        "a b",
        "--dir",
        "/data",
    ]
    assert template.replicates
    nested = CommandTemplate("sh {port} [--follow [{primary_host}]:{primary_port}]")
    assert nested.argv(NODE | PRIMARY)[2:] == ["--follow", "[::1]:6000"]
    assert not CommandTemplate("sh {port}").replicates


def test_substituted_values_are_not_split_and_other_braces_are_literal() -> None:
    template = CommandTemplate("""sh '{"port": {port}}' {node}""")
    assert template.argv(NODE | {"node": "a b"})[1:] == ['{"port": 7000}', "a b"]


def test_paths_are_relative_to_the_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "my.conf").touch()
    monkeypatch.chdir(tmp_path)
    assert CommandTemplate("sh my.conf other.conf {port}").argv(NODE)[1:] == [
        str(tmp_path / "my.conf"),
        "other.conf",
        "7000",
    ]


@pytest.mark.parametrize(
    ("text", "expected_error"),
    [
        ("sh {prt}", "{prt}; available placeholders: {host} {port} {dir} {node} {primary}"),
        ("sh {port} --follow {primary}", "{primary} applies only to replicas; put"),
        ("sh {port} [--follow {primary}", "{primary} applies only to replicas; put"),
        ("sh", "must contain {port}"),
        ("", "must start with a program"),
        ("sh '{port}", "No closing quotation"),
        ("/no/such/program {port}", "'/no/such/program' is neither a program on PATH"),
    ],
)
def test_invalid_command_template_is_refused(text: str, expected_error: str) -> None:
    with pytest.raises(UsageError) as error:
        CommandTemplate(text)
    assert expected_error in str(error.value)


# A wrapper around redis-server that acts as a custom database. It has its own options, and exits on
# an unknown option.
SERVER = """#!/bin/sh
while [ $# -gt 0 ]; do
    case $1 in
        --at) at=$2 ;;
        --copy-of) of=$2 ;;
        *) echo "mydb: what is $1?"; exit 3 ;;
    esac
    shift 2
done
set -- --bind "${at%:*}" --port "${at##*:}" --save "" --appendonly yes --appendfsync always \\
    --protected-mode no --repl-diskless-sync-delay 0 ${HARNESS_PASSWORD:+--requirepass} \\
    $HARNESS_PASSWORD ${HARNESS_PASSWORD:+--masterauth} $HARNESS_PASSWORD
[ -z "$of" ] || set -- "$@" --replicaof "${of%:*}" "${of##*:}"
exec SERVER "$@"
"""
# A failover of Redis can lose the latest writes, so the clients write only long before it.
FAULTS = [
    {"at_s": 1.5, "until_s": 1.7, "fault": "failover"},
    {"at_s": 2.2, "until_s": 2.5, "fault": "kill", "arguments": {"victim": "primary"}},
]
OPERATIONS = [
    {"at_s": 0, "client": 0, "f": "write", "value": [0, 1]},
    *({"at_s": step / 10, "client": 0, "f": "read", "value": [0, None]} for step in range(1, 30)),
]


def failover_and_kill(folder: Path) -> tuple[str, ...]:
    """Write the plan to a folder, and return the options of a run that follows it."""
    file = folder / "plan.json"
    file.write_text(json.dumps({"format": 2, "plan": FAULTS, "operations": OPERATIONS}))
    return "--plan", str(file), "--seed", "1", "--time-limit", "3.5"


@pytest.fixture
def mydb(tmp_path: Path, redis_server: Path) -> Path:
    program = tmp_path / "mydb"
    program.write_text(SERVER.replace("SERVER", shlex.quote(str(redis_server))))
    program.chmod(0o755)
    return program


def assert_recovered_from_both_faults(result: RunResult) -> None:
    assert result.code == 0, result.out + result.err
    assert min(result.effects("kill"), result.effects("failover")) >= 1
    checks = result.results["claims"]
    for name in "node-values", "replies", "copies", "crashes", "recovers":
        assert checks[name]["valid"] is True, result.out


@pytest.mark.real
@pytest.mark.parametrize("follows", ["[--copy-of {primary}]", soak("")])
def test_custom_database_is_killed_and_fails_over(mydb: Path, follows: str) -> None:
    command = f"./mydb --at {{host}}:{{port}} {follows}"
    result = harness(
        mydb.parent,
        "--command",
        command,
        *failover_and_kill(mydb.parent),
        "--password",
        "word",
    )
    assert_recovered_from_both_faults(result)
    title = result.out.splitlines()[0]
    assert title.startswith("valid  mydb register, faults failover,kill of ")
    assert "plan.json, seed 1, mydb " in title
    assert shlex.join(["--command", command]) in result.out
    assert result.folder is not None
    assert result.folder.parent.name == "mydb-register-plan"
    assert [each.target for each in entries(result.folder)] == ["mydb"]


@pytest.mark.real
def test_documented_custom_target_example_runs(mydb: Path) -> None:
    example = Path(__file__).parents[2] / "extensions" / "my_server.py"
    shutil.copy(example, mydb.parent / "mine.py")
    program = mydb.read_text().replace("--at)", "--listen)").replace("--copy-of)", "--follow)")
    mydb.write_text(program.replace("*) echo", "--data) ;;\n        *) echo"))
    path = {"PATH": f"{mydb.parent}{os.pathsep}{os.environ['PATH']}"}
    result = harness(
        mydb.parent,
        "--target",
        "mine:MyServer",
        *failover_and_kill(mydb.parent),
        env=path,
    )
    assert_recovered_from_both_faults(result)


@pytest.mark.real
def test_matrix_runs_a_custom_database(mydb: Path) -> None:
    result = harness(
        mydb.parent,
        "--seeds",
        "1",
        "--workload",
        "set",
        "--",
        "--time-limit",
        "1s",
        "--command",
        "./mydb --at {host}:{port}",
        command="matrix",
    )
    assert result.code == 0, result.out + result.err
    assert "mydb" in result.out


@pytest.mark.real
def test_command_without_persistence_is_reported(tmp_path: Path, redis_server: Path) -> None:
    command = f"{redis_server} --port {{port}} --save '' --repl-diskless-sync-delay 0"
    result = harness(tmp_path, "--command", command, "--nemesis", "kill", "--time-limit", "1s")
    assert "  warning   n1, n2, n3 run without persistence" in result.out, result.err


@pytest.mark.real
def test_last_output_of_an_exited_server_is_reported(mydb: Path) -> None:
    result = harness(mydb.parent, "--command", "./mydb --port {port}")
    assert (result.code, result.out) == (254, "")
    assert result.err == "harness: mydb did not start: n1 exited: mydb: what is --port?\n"


@pytest.mark.real
@pytest.mark.parametrize("follows", [soak(""), "[--replicaof {primary_host} {primary_port}]"])
def test_run_fails_fast_if_the_server_requires_a_password(
    follows: str, tmp_path: Path, redis_server: Path
) -> None:
    command = f"{redis_server} --port {{port}} --requirepass word {follows}"
    result = harness(tmp_path, "--command", command)
    assert (result.code, result.out) == (253, "")
    assert result.err.splitlines()[-1].startswith("harness: n1 rejected the login (")


@pytest.mark.real
@pytest.mark.parametrize(
    ("options", "expected_error"),
    [
        (("--target", "sentinel"), "cannot be used with target sentinel"),
        (("--env", "simulated"), "--env simulated, which starts only Redis and Valkey"),
        (("--nodes", "127.0.0.1:1"), "--env external, which does not start"),
        (("--option", "a=b"), "put the program and its options in --command"),
    ],
)
def test_options_incompatible_with_command_are_refused(
    options: tuple[str, ...], expected_error: str, mydb: Path, refused: Refused
) -> None:
    code, line = refused("--command", "./mydb --at {host}:{port}", *options)
    assert code == 254, line
    assert expected_error in line
