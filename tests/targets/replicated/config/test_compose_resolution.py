"""Generated projects resolve to the service that `docker compose config` prints."""

import json
import os
import random
import re
import subprocess
from pathlib import Path

import pytest

from harness.errors import UsageError
from targets.replicated.config.compose.project import DEFAULT_NAMES, OVERRIDE_NAMES, Project
from targets.replicated.config.compose.service import Service
from targets.replicated.config.compose.variables import without_unset
from tests.conftest import skip_unless_available
from tests.support.exploration import seeds

NAMES = ("VAR_A", "VAR_B", "VAR_C", "VAR_D")
OPERATORS = (":-", "-", ":+", "+")
# Mostly text that Compose accepts, because one refused line hides the rest of its project.
PUNCTUATION = (
    *"&;|<>#=:!*~%@,?[]/ \té",
    *(" #", "\t#", "2>", "$$", "$1", "$ ", "'a; b'", '"a& b"', "''", "`a b`", "$$(a b)"),
    *(rf"\{each}" for each in ("\\", " ", "n", "t", "q", "&", "'", '"', "$VAR_A", "0101", "07")),
)
UNBALANCED = (*"'\"`()\\", "${", "${1}")


def reference(rng, depth=0):
    name = rng.choice([*NAMES, *NAMES, "COMPOSE_PROJECT_NAME"])
    operand = reference(rng, depth + 1) if not depth and rng.random() < 0.3 else "other"
    return rng.choice(
        ["plain", f"${name}", f"${{{name}}}", f"${{{name}{rng.choice(OPERATORS)}{operand}}}"]
        + [f"$${name}"] * (not depth)
    )


def value(rng):
    """Return a reference to a variable, often amid punctuation."""
    parts = [reference(rng), *rng.choices([*PUNCTUATION, "a", "7"], k=rng.choice((0, 0, 1, 2, 4)))]
    parts += [rng.choice(UNBALANCED)] * (rng.random() < 0.01)
    rng.shuffle(parts)
    return "".join(parts)


def env_file(rng, is_raw=False):
    forms = (
        "{}={}",
        "{}='{}'",
        '{}="{} x"',
        "export {}={} # note",
        "{} = {}",
        "{}: {}",
        "{}=",
        "{}",
        "{}= # none",
        "{}={}\t# note",
        '{}="{}\nx" # note',
    )
    lines = []
    for name in rng.sample(NAMES, 3):
        form = rng.choice([each for each in forms if not is_raw or is_one_assignment(each)])
        text = value(rng)
        if (quote := form[3:4]) in ("'", '"') and rng.random() < 0.95:
            text = re.sub(rf"(?<!\\){quote}", rf"\\{quote}", text)
        lines.append(form.format(name, text))
    end = rng.choice(("\n", "\n", "\r\n"))
    return "".join(f"{line}{end}" for line in ("# comment", "", *lines))


def is_one_assignment(form):
    return form.startswith("{}=") and "\n" not in form


def command_text(rng):
    """Return a command as a YAML string: one line, or a block with backslashes and comments."""
    forms = ("{}", "{}", "x{}", '"{}"', "'{}'")
    lines = ["redis-server", *(f"--hz {rng.choice(forms).format(value(rng))}" for _ in range(2))]
    if rng.random() < 0.4:
        return json.dumps(" ".join(lines)) + rng.choice(("", " # note"))
    ends = ("", "", " \\", "\\", " # note", "\n")
    lines = [each + rng.choice(ends) for each in lines] + ["--save ''"]
    block = "".join(
        f"\n{' ' * rng.choice((6, 6, 8)) if at else ' ' * 6}{each}" for at, each in enumerate(lines)
    )
    return rng.choice(("|", ">", "|-", ">-", "|+", "> # note")) + block


def service_text(rng, extends=None):
    words = ["redis-server", "--hz", f"x{value(rng)}", "--save", ""]
    variables = {name: rng.choice([value(rng), None, 5, ""]) for name in rng.sample(NAMES, 2)}
    target, source = rng.choice(("/data", "/etc/r.conf")), rng.choice(("./a", "../b", "data"))
    long = {"type": "bind", "source": "./c", "target": target, "read_only": rng.random() < 0.5}
    keys = {
        "image": [f"redis:7{reference(rng, 1)}"],
        "command": [words, " ".join(f"'{each}'" for each in words)],
        "entrypoint": [["sh", "-c"], "docker-entrypoint.sh"],
        "environment": [variables, [n if v is None else f"{n}={v}" for n, v in variables.items()]],
        "env_file": [
            "one.env",
            ["two.env", "one.env"],
            [{"path": "no.env", "required": False}],
            ["one.env", {"path": "raw.env", "format": "raw"}],
        ],
        "volumes": [[f"{source}:{target}"], [f"{source}:{target}:ro"], [long]],
        "tmpfs": ["/run", ["/tmp"]],
    }
    lines = [f"extends: {json.dumps(extends)}"] if extends else []
    for key in (key for key in keys if rng.random() < 0.6 or key == "image"):
        tag = rng.choice(["", "", "", "", "!override ", "!reset "]) if key != "image" else ""
        is_string = key in ("command", "entrypoint") and rng.random() < 0.6
        text = command_text(rng) if is_string else json.dumps(rng.choice(keys[key]))
        lines.append(f"{key}: {tag}{text}")
    return "".join(f"    {line}\n" for line in lines)


def write_project(rng, folder):
    (folder / "common").mkdir()
    for directory in folder, folder / "common":
        for name in "one.env", "two.env", "raw.env":
            (directory / name).write_text(env_file(rng, is_raw=name == "raw.env"))
    if rng.random() < 0.8:
        (folder / ".env").write_text(env_file(rng))
    (folder / "common/base.yml").write_text(f"services:\n  base:\n{service_text(rng)}")
    extends = rng.choice([None, "own", {"file": "common/base.yml", "service": "base"}])
    path = folder / rng.choice(DEFAULT_NAMES)
    name = rng.choice(("", "", "name: shop\n", "name: My.Shop${UNSET_VAR:-2}\n"))
    path.write_text(
        f"{name}x-shared: &shared\n    image: redis\n    working_dir: /w\nvolumes: {{data: {{}}}}\n"
        f"services:\n  own:\n{service_text(rng)}  "
        f"cache:\n    <<: *shared\n{service_text(rng, extends)}"
    )
    for name in rng.sample(OVERRIDE_NAMES, rng.randrange(3)):
        (folder / name).write_text(f"services:\n  cache:\n{service_text(rng)}")
    return path


def resolved_by_us(path):
    project = Project(str(path))
    services = {name: Service(project, name) for name in project.services}
    for each in services.values():  # Compose also refuses a project for its other services
        project.environment(each.keys)
        each.words_of("command")
        each.words_of("entrypoint")
    service = services["cache"]
    environment, missing = project.environment(service.keys)
    assert not missing
    return {
        "image": service.image,
        "working_dir": service.keys["working_dir"],
        "command": service.words_of("command"),
        "entrypoint": service.words_of("entrypoint"),
        "environment": {name: without_unset(value) for name, value in environment.items()},
        "volumes": {target: each[:3] for target, each in service.keys.get("volumes", {}).items()},
        "tmpfs": {*service.keys.get("tmpfs", ())},
    }


def resolved_by_compose(folder):
    command = [os.environ["COMPOSE"], "config", "--format", "json"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    if done.returncode:
        return None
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
@pytest.mark.parametrize("seed", seeds(10, nightly=500))
def test_the_service_is_the_one_that_compose_resolves(tmp_path, monkeypatch, seed):
    skip_unless_available("COMPOSE" in os.environ, "set COMPOSE to docker-compose")
    rng = random.Random(seed)
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none")  # `config` needs no daemon
    if rng.random() < 0.5:
        monkeypatch.setenv(rng.choice(NAMES), rng.choice(("", "inherited")))
    path = write_project(rng, Path(tmp_path))
    expected = resolved_by_compose(tmp_path)
    if expected is None:
        with pytest.raises(UsageError):
            resolved_by_us(path)
        return
    actual = resolved_by_us(path)
    for key in "command", "entrypoint":
        words = [without_unset(each) for each in actual[key]]
        # The harness keeps a word for an unset variable, and reports it. Compose has none.
        if words.count("") > actual[key].count(""):
            words, expected[key] = [*filter(None, words)], [*filter(None, expected[key])]
        actual[key] = words
    assert actual == expected
