"""--config names the kind of a file that it does not read, and follows Compose's env files."""

import pytest

from harness.db import TargetOptions
from harness.errors import UsageError
from targets.replicated.config.compose.project import Project
from targets.replicated.config.server import ServerConfig

MANIFEST = 'apiVersion: v1\nkind: ConfigMap\ndata:\n  start.sh: |\n    n="${HOST##*-}"\n'
GROUP = '{\n  "Parameters": [\n    {\n      "ParameterName": "appendonly"\n    }\n  ]\n}\n'
COMPOSE = (
    "services:\n  cache:\n    image: redis\n    command: redis-server --save ${A:-0} ${B:-0}\n"
)


@pytest.mark.parametrize(
    ("name", "text", "kind"),
    [
        ("chart.yaml", MANIFEST, "Kubernetes manifest"),
        ("chart.txt", f"---\r\n{MANIFEST}", "Kubernetes manifest"),
        ("map.json", '{\n  "apiVersion": "v1"\n}', "Kubernetes manifest"),
        ("values.yaml", "architecture: replication\n", "Helm chart"),
        ("group.json", GROUP, "parameter group"),
        ("group.json", "".join(GROUP.split()), "parameter group"),
        ("group.yaml", "Parameters:\n- ParameterName: appendonly\n", "parameter group"),
        ("main.tf", 'resource "aws_elasticache_parameter_group" "a" {\n}\n', "parameter group"),
        ("Dockerfile", "FROM redis:7\n", "Dockerfile"),
        ("compose.txt", COMPOSE, "is a Compose file"),
    ],
)
def test_another_kind_of_file_is_named(tmp_path, name, text, kind):
    (tmp_path / name).write_text(text)
    with pytest.raises(UsageError, match=kind):
        ServerConfig(TargetOptions(config=str(tmp_path / name)))


def test_a_file_may_mention_or_embed_another_kind(tmp_path):
    embedded = "".join(f"      {line}\n" for line in MANIFEST.splitlines()[:2])
    (tmp_path / "compose.yaml").write_text(f"{COMPOSE}configs:\n  a:\n    content: |\n{embedded}")
    (tmp_path / "redis.conf").write_text("# apiVersion: v1\n# FROM redis\nappendonly yes\n")
    assert Project(str(tmp_path / "compose.yaml")).services
    assert ServerConfig(TargetOptions(config=str(tmp_path / "redis.conf"))).kept


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, "1 1"),
        ({"COMPOSE_ENV_FILES": "a.env"}, "2 0"),
        ({"COMPOSE_ENV_FILES": "a.env,b.env"}, "3 2"),
        ({"COMPOSE_DISABLE_ENV_FILE": "true"}, "0 0"),
    ],
)
def test_variables_select_the_env_files(tmp_path, monkeypatch, variables, expected):
    monkeypatch.chdir(tmp_path)
    files = {"compose.yaml": COMPOSE, ".env": "A=1\nB=1", "a.env": "A=2", "b.env": "B=$A\nA=3"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    for name in "A", "B":  # the shell's variables override those of the files
        monkeypatch.delenv(name, raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert Project("compose.yaml").services["cache"]["command"].endswith(expected)
    monkeypatch.setenv("COMPOSE_ENV_FILES", "absent.env")
    with pytest.raises(UsageError, match="COMPOSE_ENV_FILES names absent"):
        Project("compose.yaml")
