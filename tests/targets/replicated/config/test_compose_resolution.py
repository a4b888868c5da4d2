"""Generated projects resolve to the service that `docker compose config` prints."""

import json
import os
import random
import subprocess
from pathlib import Path

import pytest

from targets.replicated.config.compose.project import DEFAULT_NAMES, OVERRIDE_NAMES, Project
from targets.replicated.config.compose.service import Service
from targets.replicated.config.compose.variables import without_unset
from tests.conftest import skip_unless_available
from tests.support.exploration import seeds

NAMES = ("VAR_A", "VAR_B", "VAR_C", "VAR_D")
OPERATORS = (":-", "-", ":+", "+")


def reference(rng, depth=0):
    name = rng.choice(NAMES)
    operand = reference(rng, depth + 1) if not depth and rng.random() < 0.3 else "other"
    return rng.choice(
        ["plain", f"${name}", f"${{{name}}}", f"${{{name}{rng.choice(OPERATORS)}{operand}}}"]
        + [f"$${name}"] * (not depth)
    )


def env_file(rng):
    forms = (
        "{}={}",
        "{}='{}'",
        '{}="{} x"',
        "export {}={} # note",
        "{} = {}",
        "{}: {}",
        "{}=",
        "{}",
    )
    lines = (rng.choice(forms).format(name, reference(rng)) for name in rng.sample(NAMES, 3))
    return "# comment\n\n" + "".join(f"{line}\n" for line in lines)


def service_text(rng, extends=None):
    words = ["redis-server", "--hz", f"x{reference(rng)}", "--save", ""]
    variables = {name: rng.choice([reference(rng), None, 5, ""]) for name in rng.sample(NAMES, 2)}
    target, source = rng.choice(("/data", "/etc/r.conf")), rng.choice(("./a", "../b", "data"))
    long = {"type": "bind", "source": "./c", "target": target, "read_only": rng.random() < 0.5}
    keys = {
        "image": [f"redis:7{reference(rng, 1)}"],
        "command": [words, " ".join(f"'{each}'" for each in words)],
        "entrypoint": [["sh", "-c"], "docker-entrypoint.sh"],
        "environment": [variables, [n if v is None else f"{n}={v}" for n, v in variables.items()]],
        "env_file": ["one.env", ["two.env", "one.env"], [{"path": "no.env", "required": False}]],
        "volumes": [[f"{source}:{target}"], [f"{source}:{target}:ro"], [long]],
        "tmpfs": ["/run", ["/tmp"]],
    }
    lines = [f"extends: {json.dumps(extends)}"] if extends else []
    for key in (key for key in keys if rng.random() < 0.6 or key == "image"):
        tag = rng.choice(["", "", "", "", "!override ", "!reset "]) if key != "image" else ""
        lines.append(f"{key}: {tag}{json.dumps(rng.choice(keys[key]))}")
    return "".join(f"    {line}\n" for line in lines)


def write_project(rng, folder):
    (folder / "common").mkdir()
    for directory in folder, folder / "common":
        for name in "one.env", "two.env":
            (directory / name).write_text(env_file(rng))
    if rng.random() < 0.8:
        (folder / ".env").write_text(env_file(rng))
    (folder / "common/base.yml").write_text(f"services:\n  base:\n{service_text(rng)}")
    extends = rng.choice([None, "own", {"file": "common/base.yml", "service": "base"}])
    path = folder / rng.choice(DEFAULT_NAMES)
    path.write_text(
        f"x-shared: &shared\n    image: redis\n    working_dir: /w\nvolumes: {{data: {{}}}}\n"
        f"services:\n  own:\n{service_text(rng)}  "
        f"cache:\n    <<: *shared\n{service_text(rng, extends)}"
    )
    for name in rng.sample(OVERRIDE_NAMES, rng.randrange(3)):
        (folder / name).write_text(f"services:\n  cache:\n{service_text(rng)}")
    return path


def resolved_by_us(path):
    project = Project(str(path))
    service = Service(project, next(name for name in project.services if name == "cache"))
    environment, missing = project.environment(service.keys)
    assert not missing
    return {
        "image": service.image,
        "working_dir": service.keys["working_dir"],
        "command": [without_unset(each) for each in service.words_of("command")],
        "entrypoint": service.words_of("entrypoint"),
        "environment": {name: without_unset(value) for name, value in environment.items()},
        "volumes": {target: each[:3] for target, each in service.keys.get("volumes", {}).items()},
        "tmpfs": {*service.keys.get("tmpfs", ())},
    }


def resolved_by_compose(folder):
    command = [os.environ["COMPOSE"], "--project-name", "test", "config", "--format", "json"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    service = json.loads(done.stdout.replace("$$", "$"))["services"]["cache"]
    return {
        "image": service["image"],
        "working_dir": service["working_dir"],
        "command": service.get("command") or [],
        "entrypoint": service.get("entrypoint") or [],
        "environment": {n: v for n, v in service.get("environment", {}).items() if v is not None},
        "volumes": {
            each["target"]: (each["type"], each["source"], each.get("read_only", False))
            for each in service.get("volumes", ())
        },
        "tmpfs": {*service.get("tmpfs", ())},
    }


@pytest.mark.real
@pytest.mark.parametrize("seed", seeds(25, nightly=500))
def test_the_service_is_the_one_that_compose_resolves(tmp_path, monkeypatch, seed):
    skip_unless_available("COMPOSE" in os.environ, "set COMPOSE to docker-compose")
    rng = random.Random(seed)
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none")  # `config` needs no daemon
    if rng.random() < 0.5:
        monkeypatch.setenv(rng.choice(NAMES), rng.choice(("", "inherited")))
    path = write_project(rng, Path(tmp_path))
    assert resolved_by_us(path) == resolved_by_compose(tmp_path)
