"""Diagnostics locate the values of `.env` and of an `env_file`, and never quote them."""

import json
import random
from pathlib import Path

import pytest

from harness.db import TargetOptions
from harness.errors import EnvironmentFailed, UsageError
from targets.replicated.config.server import ServerConfig
from targets.replicated.sentinel import Sentinel

MARKER = "sekret"
VALUES = (
    "@", "a --@", "a --@ x", "a --@ 1", "a --@ 1 #", "a --@ $x", r"a\b --@ x", 'a" --@ "', "/@",
    "a --tls-@ 1", "a --include /@", "a --aclfile @", "--@ yes", "a\n@ x", "@.conf", "a; @ > @",
)  # fmt: skip
POSITIONS = (
    {"command": "redis-server --requirepass x${V} --appendonly yes"},
    {"command": 'redis-server --requirepass "${V}"'},
    {"command": "redis-server --requirepass${V}"},
    {"command": "redis-server ${V}"},
    {"command": "redis-server --include ${V}"},
    {"command": ["redis-server", "--hz ${V}"]},
    {"command": "redis-server --replicaof primary 6379 --masterauth x${V}"},
    {"command": "sh -c 'redis-server --requirepass x$$V'", "env_file": ".env"},
    {"image": "redis/redis-stack-server", "environment": {"REDIS_ARGS": "--dir x${V}"}},
    {"command": "redis-server /inline", "configs": ["inline"]},
    {"volumes": ["./a.conf:/${V}.conf"]},
    {"extends": {"file": "${V}", "service": "a"}},
    {"profiles": ["${V}"]},
)


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def project(value: str, **services: dict) -> TargetOptions:
    Path(".env").write_text(f"V='{value}'\n")
    document = {
        "services": {name: {"image": "redis:7", **keys} for name, keys in services.items()},
        "configs": {"inline": {"content": "requirepass ${V}"}},
    }
    Path("compose.yml").write_text(json.dumps(document))
    return TargetOptions(config="compose.yml")


def diagnostics(options: TargetOptions) -> str:
    try:
        config = ServerConfig(options)
        return str((Sentinel._findings(config, None, 3, []), config.replacements))
    except UsageError as e:
        return str(e)


@pytest.mark.parametrize("keys", POSITIONS)
def test_no_diagnostic_quotes_a_value(keys: dict) -> None:
    rng = random.Random(148)
    for value in *VALUES, *(" ".join(rng.sample(VALUES, 2)) for _ in range(6)):
        for others in {}, {"primary": {}}:
            options = project(value.replace("@", MARKER), **others, tested=keys)
            assert MARKER not in diagnostics(options).lower(), value


@pytest.mark.parametrize(
    ("value", "flags", "expected"),
    [
        ("--unusual x", "${V}", "the setting from .env:1 is unknown"),
        ("x", "--unusual ${V}", "unusual is unknown"),
        ("--appendonly maybe", "${V}", "(with text from .env:1): appendonly is unknown"),
        ("/absent", "--include ${V}", "no file matches the path from .env:1"),
        ("secret", "--include /absent --requirepass ${V}", "no file matches /absent"),
    ],
)
def test_a_diagnostic_names_the_line_or_public_text(value: str, flags: str, expected: str) -> None:
    assert expected in diagnostics(project(value, tested={"command": flags}))


@pytest.mark.parametrize("flags", ["${V}", f"--{MARKER} 1"])
def test_a_refusal_of_the_server_is_quoted_only_for_written_flags(flags: str) -> None:
    config = ServerConfig(project(f"--{MARKER} 1", tested={"command": flags}))
    with pytest.raises(UsageError) as error, config.locating_refusals():
        raise EnvironmentFailed(f">>> '{MARKER} 1' | Bad directive {MARKER}")
    assert (MARKER in str(error.value)) is (flags != "${V}")
