"""`--config` reads the flags and the mounted file of a Compose file's Redis service."""

import json
import textwrap
from pathlib import Path

import pytest

from harness.db import TargetOptions
from harness.errors import UsageError
from harness.history.schema.config_findings import Effect, Kind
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
    config = service(line, image="redis/redis-stack-server" if "REDIS_ARGS" in line else "redis")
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


@pytest.mark.parametrize(
    ("image", "line", "applies"),
    [
        ("redis/redis-stack-server", "user: root", True),
        ("redis/redis-stack-server", "command: /entrypoint.sh", True),
        ("redis/redis-stack-server", "command: redis-server", False),
        ("valkey/valkey", "command: valkey-server", True),
        ("valkey/valkey", "entrypoint: docker-entrypoint.sh", True),
        ("valkey/valkey", "entrypoint: valkey-server", False),
        ("valkey/valkey", "command: sh -c valkey-server", False),
        ("valkey/valkey", "command: sh -c 'exec docker-entrypoint.sh valkey-server'", True),
    ],
)
def test_a_variable_with_flags_needs_the_start_script(image, line, applies) -> None:
    name = "VALKEY_EXTRA_FLAGS" if "valkey" in image else "REDIS_ARGS"
    config = service(line, f"environment: {{{name}: --hz 5}}", image=image)
    assert (config.value("hz") == "5") is applies


def test_redis_stack_reads_its_own_file() -> None:
    Path("app").mkdir()
    Path("app/r.conf").write_text("hz 5")
    config = service("volumes: [./r.conf:/redis-stack.conf]", image="redis/redis-stack")
    assert kept(config) == [("hz", "5")]


@pytest.mark.parametrize(
    "script",
    [
        'exec redis-server --hz "$HZ" --requirepass "$(cat "/run/secrets/a b")"',
        "set -e; mkdir -p /data/a\nsysctl -w a=1 >/dev/null 2>&1\nredis-server --hz ${NONE:-5}",
        'until redis-cli -h db ping | grep PONG; do sleep 1; done; redis-server ${HZ:+--hz "$HZ"}',
        "# redis-server --hz 1\necho 'redis-server; rm' && redis-server $FLAGS $NONE &\nwait",
        'exec gosu redis "$@"',
    ],
)
def test_a_mounted_script_leads_to_the_server(script: str) -> None:
    Path("app").mkdir()
    Path("app/start.sh").write_text(f"#!/bin/sh\n{script}\n")
    config = service(
        "entrypoint: /start.sh",
        "command: redis-server --hz 5",
        "environment: {HZ: 5, FLAGS: --hz 5}",
        "volumes: [./start.sh:/start.sh]",
    )
    assert kept(config) == [("hz", "5")]
    assert {each.effect for each in config.findings} == {Effect.REMARK}


def before_server(statement: str) -> str:
    return f"command: [sh, -c, {json.dumps(statement + chr(10) + 'redis-server')}]"


@pytest.mark.parametrize(
    ("line", "name", "effect"),
    [
        (before_server("echo 'appendfsync no s3cret' >>/r.conf"), "/r.conf", Effect.UNDECIDED),
        (before_server("cat >/r.conf <<E\nsave ''\ns3cret\nE"), "/r.conf", Effect.UNDECIDED),
        (before_server("rm -rf /data/*"), "`rm", Effect.UNDECIDED),
        (before_server("redis-cli -a s3cret config set hz 5"), "`redis-cli", Effect.REPAIR),
        (before_server("sed -i s/a/s3cret/ /r.conf"), "`sed", Effect.REPAIR),
        (before_server("PW=s3cret"), "`PW=", Effect.REPAIR),
        ("command: eatmydata redis-server", "starts the server", Effect.UNDECIDED),
        ("environment: {LD_PRELOAD: libeatmydata.so}", "LD_PRELOAD", Effect.UNDECIDED),
        ("post_start: [{command: redis-cli config set save ''}]", "post_start", Effect.UNDECIDED),
        ("healthcheck: {test: redis-cli flushall}", "healthcheck", Effect.UNDECIDED),
        ("volumes_from: [web]", "volumes_from", Effect.REPAIR),
        ("stop_signal: SIGKILL", "stop_signal", Effect.REPAIR),
        ("a_future_key: s3cret", "a_future_key", Effect.REPAIR),
        ("build: .", "Dockerfile", Effect.REPAIR),
        ("mem_limit: 1g", "mem_limit", Effect.REMARK),
        ("env_file: absent.env", "absent.env", Effect.REMARK),
        ("volumes: [./r.conf:/etc/r.conf]", "/etc/r.conf", Effect.REMARK),
        ("environment: {REDIS_PASSWORD: s3cret}", "REDIS_PASSWORD", Effect.REMARK),
        ("command: redis-server ${NO_SUCH_FLAGS}", "NO_SUCH_FLAGS", Effect.REMARK),
    ],
)
def test_a_part_that_is_not_applied_is_named(line: str, name: str, effect: Effect) -> None:
    findings = service(line).findings
    assert [each.effect for each in findings if name in each.text] == [effect]
    assert "s3cret" not in str(findings)


def test_other_files_and_services_that_change_the_server_are_named() -> None:
    Path("app").mkdir()
    Path("app/compose.prod.yml").write_text("services: {cache: {command: --hz 5}}")
    Path("app/compose.ports.yml").write_text("services: {cache: {ports: [6379]}}")
    findings = read("""
        include: [other.yml]
        services:
          cache: {image: someone/redis}
          tune: {image: redis, command: redis-cli -h cache config set appendonly no}
    """).findings
    text = "\n".join(map(str, findings))
    assert all(each in text for each in ("compose.prod.yml", "`include`", "tune", "start script"))
    assert "compose.ports.yml" not in text


def test_ordinary_keys_give_no_finding() -> None:
    lines = ("ports: [6379]", "restart: always", "volumes: [data:/data]", "environment: [TZ=UTC]")
    (finding,) = service(*lines, "healthcheck: {test: redis-cli ping}", "command: --hz 5").findings
    assert finding.kind == Kind.ASSUMPTION


def test_a_file_within_the_compose_file_is_read() -> None:
    config = read("""
        services:
          cache: {image: redis, command: /r.conf, configs: [{source: own, target: /r.conf}]}
        configs:
          own: {content: hz 5}
    """)
    assert kept(config) == [("hz", "5")]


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
        ("extends: cache", "redis", "extends itself"),
        ("extends: {file: absent.yml, service: a}", "redis", "cannot read app/absent.yml"),
        ("command: sh -c ./start", "redis", "does not show how cache starts"),
        ("command: sh -c 'A=no; redis-server --appendonly $$A'", "redis", "variable"),
        ("user: root", "postgres", "has no Compose service"),
        ("x: " + "[" * 5000, "redis", "not valid YAML"),
        ("x: " + "y" * 2**18, "redis", "exceeds 256 KiB"),
    ],
    ids=range(13),
)
def test_a_refusal_says_what_to_do_without_quoting(line: str, image: str, reason: str) -> None:
    with pytest.raises(UsageError, match=reason) as refusal:
        service(line, image=image)
    assert "s3cret" not in str(refusal.value)


def with_env_file(content: str, *lines: str) -> ServerConfig:
    Path("app").mkdir(exist_ok=True)
    Path("app/.env").write_text(f"# comment\n{content}\n")
    return service(*lines)


@pytest.mark.parametrize("operator", "&;|<>")
@pytest.mark.parametrize("quote", ["", '"'])
def test_an_unquoted_operator_cuts_off_the_flags(operator: str, quote: str) -> None:
    command = f"command: redis-server --hz 5 --requirepass {quote}$PW{quote} --appendonly yes"
    config = with_env_file(f"PW=s3c{operator}r3t", command)
    cuts = [each.text for each in config.findings if each.kind == Kind.CUT_COMMAND]
    if quote:
        assert (kept(config), cuts) == ([("hz", "5"), ("appendonly", "yes")], [])
    else:
        assert kept(config) == [("hz", "5")]
        assert ["app/.env:2" in each and "1 flag" in each for each in cuts] == [True]


@pytest.mark.parametrize(
    ("value", "command"),
    [
        ("7$s3cret", "[redis-server, --requirepass, $PW]"),
        ('"7${s3cret}"', "redis-server --requirepass $PW"),
        ("7${s3cret", "redis-server --requirepass $PW"),
        ("7&--s3cret", "redis-server --requirepass $PW"),
        (r"'7\\$(s3cret)'", "redis-server --requirepass $PW"),
        ("7(s3cret", "redis-server --requirepass $PW"),
        ("7 --s3cret", "redis-server --requirepass $PW"),
        ("'7$s3cret'", "sh -c 'redis-server --requirepass $PW'"),
        ("7;s3cret=1", "sh -c 'redis-server --requirepass $PW'"),
        ("7;ls>s3cret", "sh -c 'redis-server --requirepass $PW'"),
        ("7$s3cret", "sh -c 'redis-server --requirepass $$PW'"),
        ("7 --s3cret", "sh -c 'redis-server --requirepass $$PW'"),
        ("s3cret", "sh -c 'ls >$$PW; redis-server'"),
    ],
)
def test_a_diagnostic_names_the_line_of_a_value_and_never_quotes_it(value, command) -> None:
    try:
        config = with_env_file(f"PW={value}", f"command: {command}", "env_file: .env")
        output = "\n".join(map(str, config.findings))
    except UsageError as e:
        output = str(e)
    assert "app/.env:2" in output
    assert "s3cret" not in output


@pytest.mark.parametrize("style", "|>")
def test_a_backslash_continues_no_line_of_a_block(style: str) -> None:
    lines = (f"command: {style}", "  redis-server --requirepass x{}", "  --hz 5")
    assert kept(service(*(each.format("") for each in lines))) == [("hz", "5")]
    with pytest.raises(UsageError, match="backslash continues no line"):
        service(*(each.format(" \\") for each in lines))


@pytest.mark.parametrize(
    "command",
    [
        "sh -c 'redis-server --maxmemory $${SIZE}mb'",
        """sh -c 'redis-server --maxmemory "$$SIZE"mb'""",
        r'sh -c "redis-server --requirepass x \$$MORE"',
    ],
)
def test_the_shell_expands_a_variable_beside_other_text(command: str) -> None:
    config = service(f"command: {command}", "environment: {SIZE: 64, MORE: --maxmemory 64mb}")
    assert kept(config) == [("maxmemory", "64mb")]


@pytest.mark.parametrize("form", ["{{k{0}: *a{1}}}", "[*a{1}]"])
def test_aliases_cannot_expand_without_bound(form: str) -> None:
    def project(levels: int) -> str:
        text = "x-0: &a0 value\n"
        for level in range(1, levels + 1):
            aliases = ", ".join(form.format(at, level - 1)[1:-1] for at in range(40))
            text += f"x-{level}: &a{level} {form[0]}{aliases}{form[-1]}\n"
        return f"{text}services: {{cache: {{image: redis, command: --hz 5, labels: *a{levels}}}}}"

    assert kept(read(project(2))) == [("hz", "5")]
    with pytest.raises(UsageError, match=r"compose.yml:\d+: aliases, .* beyond 8 MiB"):
        read(project(5))


def test_a_long_chain_of_extends_is_no_cycle() -> None:
    chain = "services:\n" + "".join(f"  s{at}: {{extends: s{at + 1}}}\n" for at in range(200))
    assert kept(read(chain + "  s200: {image: redis, command: --hz 5}")) == [("hz", "5")]
    with pytest.raises(UsageError, match="extends itself"):
        read(chain + "  s200: {extends: s100}")
