"""`--config` reads the flags and the mounted file of a Compose file's Redis service."""

from __future__ import annotations

import json
import textwrap
from pathlib import Path

import pytest

from harness.db import TargetOptions
from harness.errors import UsageError
from harness.history.config_findings import Effect, Kind
from targets.replicated.config.server import ServerConfig


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def read(text: str) -> ServerConfig:
    Path("app").mkdir(exist_ok=True)
    Path("app/compose.yml").write_text(textwrap.dedent(text))
    return ServerConfig(TargetOptions(config="app/compose.yml"))


def service(*lines: str, image: str = "redis:7-alpine") -> ServerConfig:
    fields = "".join(f"    {line}\n" for line in (f"image: {image}", *lines))
    return read(f"services:\n  web:\n    build: .\n  cache:\n{fields}")


def kept(config: ServerConfig) -> list[tuple[str, ...]]:
    return [(each.name, *each.arguments) for each in config.kept]


@pytest.mark.parametrize(
    "line",
    [
        'command: redis-server --save "" --appendonly yes --requirepass s3cret',
        "command: --save --appendonly ${AOF:-yes} --requirepass ${PASSWORD:?set a password}",
        'command: [redis-server, --save, "", --appendonly, yes, --requirepass, --s3cret]',
        'command: ["--save", "--appendonly yes", "--requirepass s3cret"]',
        "command: sh -c 'exec redis-server --save --appendonly yes --requirepass $$P 2>&1 && true'",
        "entrypoint: "
        + json.dumps(
            ["/bin/sh", "-ec", "ls\nredis-server --save \\\n--appendonly yes --requirepass x"]
        ),
        "environment: {REDIS_ARGS: --save --appendonly yes --requirepass s3cret}",
        "environment: [TZ=UTC, REDIS_ARGS=--save --appendonly yes --requirepass s3cret]",
    ],
)
def test_each_way_to_pass_flags_is_read(line: str) -> None:
    config = service(line, image="redis/redis-stack-server:latest")
    assert kept(config) == [("save", ""), ("appendonly", "yes")]
    assert config.settings["appendonly"].origin == "app/compose.yml:6"
    assert config.has_password
    assert "s3cret" not in str(config.findings)


@pytest.mark.parametrize(
    "volume",
    [
        "./conf/r.conf:/etc/redis/r.conf:ro",
        "./conf:/etc/redis/",
        r".\conf\r.conf:/etc/redis/r.conf",
        "{type: bind, source: conf, target: /etc/redis}",
    ],
)
def test_flags_override_the_mounted_file(volume: str) -> None:
    Path("app/conf").mkdir(parents=True)
    Path("app/conf/r.conf").write_text("hz 5\nappendonly no")
    config = service("command: /etc/redis/r.conf --appendonly yes", f"volumes: [{volume}]")
    assert config.settings["hz"].origin == "app/conf/r.conf:1"
    assert config.value("appendonly") == "yes"


def test_an_include_is_read_from_the_volumes_and_never_from_this_machine(tmp_path: Path) -> None:
    Path("app").mkdir()
    Path("app/more.conf").write_text("hz 5")
    Path("own.conf").write_text("hz 6")
    command = f"command: --include /etc/more.conf --include {tmp_path}/own.conf"
    config = service(command, "volumes: [./more.conf:/etc/more.conf]")
    assert kept(config) == [("hz", "5")]
    assert config.findings[-1].kind == Kind.MISSING_FILE


def test_flags_in_a_variable_that_the_image_ignores_do_not_apply() -> None:
    config = service("environment: {REDIS_ARGS: --appendonly yes}")
    assert not config.kept
    assert any("does not read REDIS_ARGS" in each.text for each in config.findings)


@pytest.mark.parametrize("line", ["tmpfs: /data", "volumes: [{type: tmpfs, target: /data/}]"])
def test_a_disk_in_place_of_a_tmpfs_is_a_repair(line: str) -> None:
    assert (Kind.MEMORY_DISK, Effect.REPAIR) in [(e.kind, e.effect) for e in service(line).findings]


def test_the_first_primary_is_chosen_and_named() -> None:
    config = read("""
        x-base: &base {image: "docker.io/valkey/valkey:9"}
        services:
          web: {build: ., command: [sh, -c, "echo it's up"]}
          metrics: {image: oliver006/redis_exporter}
          replica: {<<: *base, command: valkey-server --replicaof main 6379}
          sentinel: {<<: *base, command: valkey-sentinel /s.conf}
          main: {<<: [*base], command: valkey-server --hz 5}
          cache: {image: redis}
    """)
    assert kept(config) == [("hz", "5")]
    assert config.is_for_valkey
    (finding,) = config.findings
    assert "service main" in finding.text
    assert finding.text.endswith("but not cache")


@pytest.mark.parametrize(
    ("line", "image", "reason"),
    [
        ("command: redis-server /etc/redis.conf", "redis", ":6: the server reads a file that no"),
        ("command: redis-server --requirepass 's3cret", "redis", ":6: .* unbalanced quotes"),
        ("command: [s3cret", "redis", "not valid YAML"),
        ("command: sh -c 'redis-server || redis-server --hz 1'", "redis", "in several ways"),
        ("command: --maxmemory-policy ${POLICY}", "redis", ":6: .*variable"),
        ("user: root", "bitnami/redis:7", "generates its configuration"),
        ("user: root", "postgres", "has no Compose service"),
        ("x: " + "[" * 5000, "redis", "not valid YAML"),
        ("x: " + "y" * 2**18, "redis", "exceeds 256 KiB"),
    ],
    ids=range(9),
)
def test_a_refusal_says_what_to_do_without_quoting(line: str, image: str, reason: str) -> None:
    with pytest.raises(UsageError, match=reason) as refusal:
        service(line, image=image)
    assert "s3cret" not in str(refusal.value)
