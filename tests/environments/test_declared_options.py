"""Command-line options that environments declare, including those of installed packages."""

import itertools
import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from harness.cli.run import command as run_options
from harness.inputs.deployment_options import DECLARED_OPTIONS, Place, environment_of
from harness.results import Run
from harness.running.building.assembly import assemble
from harness.spec import Spec

ROOT = Path(__file__).resolve().parents[2]
ENTRY_POINTS_TXT = """
[harness.environments]
racks = tests.extensions.racks:Racks
[harness.options]
racks = tests.extensions.racks_options:OPTIONS
"""


@pytest.fixture
def installed(tmp_path: Path) -> Path:
    """A folder for PYTHONPATH that holds an installed package with the environment `racks`."""
    info = tmp_path / "racks-1.0.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: racks\nVersion: 1.0\n")
    (info / "entry_points.txt").write_text(ENTRY_POINTS_TXT)
    return tmp_path


def harness(installed: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    path = os.pathsep.join((str(installed), str(ROOT)))
    return subprocess.run(
        [sys.executable, "-m", "harness", *arguments],
        env={**os.environ, "PYTHONPATH": path},
        capture_output=True,
        text=True,
        check=False,
        cwd=installed,
    )


@pytest.mark.real
def test_an_installed_environment_can_add_its_own_options(installed: Path) -> None:
    arguments = ("--target", "redis-model", "--workload", "set", "--time-limit", "1", "--seed", "1")
    result = harness(installed, "run", *arguments, "--racks", "a, b,c,d")
    assert result.returncode == 0, result.stderr
    stored = json.loads((installed / "results" / "latest" / "test.json").read_text())
    assert stored["spec"]["place"] == {"racks": "a,b,c,d"}
    assert stored["environment"]["addresses"] == {"n1": "a", "n2": "b", "n3": "c", "n4": "d"}
    again = shlex.split(stored["command"])
    assert again[again.index("--env") :] == ["--env", "racks", "--racks", "a,b,c,d"]
    # The run can still be read where the package is not installed.
    assert Run(installed / "results" / "latest").read_record().command == stored["command"]
    result = harness(installed, "run", "--racks", "a,b", "--nodes", "5")
    assert (result.returncode, result.stderr) == (
        254,
        "harness: --racks already sets the number of nodes, one per rack: remove --nodes\n",
    )
    result = harness(installed, "run", "--racks", "a,b", "--env", "local")
    assert result.stderr == "harness: --racks cannot be used with --env local\n"


@pytest.mark.system
def test_an_installed_environment_is_listed_with_its_options(installed: Path) -> None:
    lines = harness(installed, "list").stdout.splitlines()
    assert any(
        line.startswith("  racks ") and "--racks" in line.rpartition("(")[2] for line in lines
    )
    assert any(line.startswith("  redis-model ") and "racks" in line for line in lines)


@pytest.mark.slow
def test_parsing_the_command_line_does_not_import_the_environments() -> None:
    code = "import sys, harness.cli.run; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    loaded = set(done.stdout.split())
    assert "harness.environments.ssh.options" in loaded
    assert not loaded & {
        "docker",
        "paramiko",
        "harness.environments.ssh.managed",
        "harness.environments.docker.managed",
    }


@pytest.mark.system
def test_top_level_help_does_not_import_the_spec_module() -> None:
    """`Spec` needs all option declarations, and so would load every package's entry points."""
    code = "import sys, harness.cli as c; c.run_command(['--help']); print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert "harness.cli.commands" in done.stdout.split()
    assert not {"harness.inputs.deployment_options", "harness.spec", "harness.history"} & {
        *done.stdout.split()
    }


def test_the_command_line_has_the_declared_options() -> None:
    assert len(DECLARED_OPTIONS) >= 8
    taken = {option.opts[0]: option for option in run_options.params}
    for option in DECLARED_OPTIONS:
        assert taken[option.flag].name == option.name


INVALID_DECLARATIONS = {
    "tests.extensions.racks_options:OPTIONS": "--racks is already used by racks",
    "made('given')": "given is already used by Place",
    "made('no-field')": "'no-field' is not a valid option name",
    "made('zone', flag='zone')": "'zone' is not a valid flag: it must start with --",
    "made('zone', kind='number')": "--zone: 'number' is not one of text, names, switch",
    "made('zone'), made('zone')": "--zone is already used by another option",
    "tests.extensions.racks_options:NONE": "has no attribute 'NONE'",
    "tests.extensions.racks_options:__doc__": "'str' object has no attribute 'name'",
    "tests.extensions.racks:OPTIONS": "cannot load the option 'wrong8': ",
}


@pytest.mark.system
def test_invalid_option_declarations_are_ignored_with_a_warning(installed: Path) -> None:
    factory_source = "made = lambda name, **its: Option(name=name, help='', environments=(), **its)"
    with (installed / "racks-1.0.dist-info" / "entry_points.txt").open("a") as file:
        for i, declared in enumerate(INVALID_DECLARATIONS):
            text = (
                "from harness.inputs.env_options import Option\n"
                f"{factory_source}\nOPTIONS = [{declared}]\n"
            )
            if ":" not in declared:
                (installed / f"wrong{i}.py").write_text(text)
            file.write(f"wrong{i} = {declared if ':' in declared else f'wrong{i}:OPTIONS'}\n")
    result = harness(installed, "run", "--help")
    assert "--racks" in result.stdout
    for i, (line, why) in enumerate(
        zip(result.stderr.splitlines(), INVALID_DECLARATIONS.values(), strict=True)
    ):
        assert line.startswith(f"warning: ignoring the options of wrong{i}: ")
        assert why in line


def test_environment_choice_prefers_containers_and_running_servers() -> None:
    """Tries every combination of the deployment options."""
    values = {
        "image": "i",
        "compose_project": "p",
        "labels": ("a=b",),
        "hosts": "h",
        "service": "s",
        "upload": True,
    }
    for count in range(len(values) + 1):
        for names in itertools.combinations(values, count):
            place = Place(**{name: values[name] for name in names})
            runs = bool({"compose_project", "labels"} & {*names})
            docker = "docker-attached" if runs else "docker"
            ssh = "ssh-service" if "service" in names else "ssh"
            usual = ssh if "hosts" in names else "local"
            assert environment_of("docker", place, None) == docker
            assert environment_of("ssh", place, None) == ssh
            assert environment_of("netns", place, None) == "netns"
            expected = docker if runs or "image" in names else usual
            assert environment_of(None, place, None) == expected


def test_container_options_are_accepted_by_a_simulated_run(tmp_path: Path) -> None:
    place = Place(image="i", labels=("a=b",), identity="key")
    parts = assemble(Spec(target="redis-model", environment="simulated", place=place), tmp_path)
    assert parts.env.nodes == ("n1", "n2", "n3")


def test_options_stored_by_earlier_releases_are_decoded_and_reproduced() -> None:
    stored = (
        b'{"environment":"ssh","place":{"hosts":"root@a,b:22","identity":"key","known_hosts":"known",'
        b'"upload":true}}'
    )
    spec = msgspec.json.decode(stored, type=Spec)
    place = Place(hosts="root@a, b:22", identity="key", known_hosts="known", upload=True)
    assert spec == Spec(place=place)
    assert msgspec.json.decode(msgspec.json.encode(spec), type=Spec) == spec
    assert spec.command().endswith(
        "--env ssh --hosts root@a,b:22 --identity key --known-hosts known --upload"
    )
    stored = b'{"place":{"image":"i","compose_project":"p","labels":["a=b"],"service":"s"}}'
    place = msgspec.json.decode(stored, type=Spec).place
    assert place == Place(image="i", compose_project="p", labels=("a=b",), service="s")
