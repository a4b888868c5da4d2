"""The saved output of CONFIG GET gives servers the settings of the server that wrote it."""

import contextlib
import json
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest

from harness.cli.configuration_test import configuration_test
from harness.db import TargetOptions
from harness.environments.ports import PortReservations
from harness.errors import UsageError
from harness.history.schema.config_findings import Effect, Kind
from targets.replicated.config import review, review_replaced
from targets.replicated.config.config_get import read_output
from targets.replicated.config.directives import replacement_reason
from targets.replicated.config.server import ServerConfig
from targets.replicated.vanilla import Redis
from tests.conftest import require_server_binary
from tests.support.daemon import Daemon
from tests.support.external_servers import send_command

PASSWORD = 's3cret "é\\ $'
SETTINGS = {
    "appendonly": "yes",
    "appendfsync": "always",
    "save": "900 1 60 5",
    "no-appendfsync-on-rewrite": "no",
    "aof-load-truncated": "yes",
    "aof-use-rdb-preamble": "yes",
    "auto-aof-rewrite-percentage": "100",
    "auto-aof-rewrite-min-size": "67108864",
    "stop-writes-on-bgsave-error": "yes",
    "min-slaves-to-write": "0",
    "min-replicas-to-write": "0",
    "min-replicas-max-lag": "10",
    "replica-read-only": "yes",
    "replica-serve-stale-data": "yes",
    "replica-priority": "100",
    "repl-timeout": "60",
    "repl-ping-replica-period": "10",
    "repl-backlog-size": "1048576",
    "repl-diskless-sync": "yes",
    "repl-diskless-sync-delay": "5",
    "client-output-buffer-limit": "normal 0 0 0 slave 9 8 7",
    "maxmemory": "0",
    "maxmemory-policy": "noeviction",
    "requirepass": PASSWORD,
    "masterauth": PASSWORD,
    "masteruser": "",
    "replicaof": "",
    "slaveof": "",
    "bind": "* -::*",
    "port": "6379",
    "tls-port": "0",
    "tls-auth-clients": "yes",
    "aclfile": "",
    "cluster-enabled": "no",
    "cluster-node-timeout": "15000",
    "cluster-require-full-coverage": "yes",
    "cluster-replica-validity-factor": "10",
    "cluster-replica-no-failover": "no",
    "logfile": "",
}
WARNING = "Warning: Using a password with '-a' or '-u' option may not be safe.\n"
Format = Callable[[Mapping[str, str]], str]


def quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False).replace("é", r"\xc3\xa9")


def piped(settings: Mapping[str, str]) -> str:
    return "".join(f"{name}\n{value}\n" for name, value in settings.items())


def piped_map(settings: Mapping[str, str]) -> str:
    return "".join(f"{name} {value}\n" for name, value in settings.items())


def shown(settings: Mapping[str, str]) -> str:
    texts = (text for pair in settings.items() for text in pair)
    return "".join(f"{n:3}) {quoted(text)}\n" for n, text in enumerate(texts, 1))


def shown_map(settings: Mapping[str, str]) -> str:
    pairs = enumerate(settings.items(), 1)
    return "".join(f"{n:3}# {quoted(name)} => {quoted(value)}\n" for n, (name, value) in pairs)


FORMATS = [piped, piped_map, shown, shown_map]


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def read(text: str) -> ServerConfig:
    Path("settings.txt").write_bytes(text.encode())
    return Redis.read_config(TargetOptions(config="settings.txt"))


def omissions(config: ServerConfig) -> list[tuple[Effect, str]]:
    return [(f.effect, f.text) for f in config.findings if f.kind == Kind.UNSUPPORTED_SETTING]


@pytest.mark.parametrize("format_", FORMATS)
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize(
    "frame",
    [
        "{}",
        WARNING + "{}\n\n",
        "me@db:~$ docker exec db redis-cli config get '*'\n{}me@db:~$ ",
        "127.0.0.1:6379> auth s3cret\nOK\n127.0.0.1:6379> CONFIG GET *\n{}127.0.0.1:6379> \n",
    ],
)
def test_each_format_gives_the_listed_values(format_: Format, newline: str, frame: str) -> None:
    text = frame.format(format_(SETTINGS)).replace("\n", newline)
    found = read_output("f", text.encode()) or []
    assert {each.name: each.arguments[0] for each in found} == SETTINGS


def test_unused_settings_cause_no_findings_and_the_copy_has_no_password() -> None:
    config = read(piped(SETTINGS))
    (remark,) = config.findings
    assert "renamed commands, ACL users, modules or Sentinel settings" in remark.text
    assert "no hidden settings" in remark.text
    assert not [*review.review_replication(config, None, {})]
    assert [each.name for each in config.replacements] == ["requirepass", "masterauth"]
    copy = config.effective_text()
    assert "s3cret" not in copy
    assert "save 900 1\nsave 60 5\n" in copy
    assert copy.count("-to-write") == 1
    assert config.has_password
    assert read(copy).effective_text() == copy


def test_chosen_addresses_are_reviewed() -> None:
    config = read(piped(SETTINGS | {"bind": "127.0.0.1 -::1", "port": "0"}))
    assert len([*review_replaced.review_reachability(config, has_peers=False)]) == 2


def test_a_replica_names_no_peer_and_its_invisible_users_are_not_doubted() -> None:
    peers = {"replicaof": "db 6379", "slaveof": "db 6379"}
    login = {"requirepass": "", "masteruser": "copier", "aclfile": "users.acl"}
    config = read(piped(SETTINGS | peers | login))
    assert "6379" not in config.effective_text()
    assert not [*review.review_replication(config, None, {})]


def test_a_cluster_node_needs_the_cluster_target() -> None:
    with pytest.raises(UsageError, match="is for a cluster"):
        read(piped(SETTINGS | {"cluster-enabled": "yes"}))


@pytest.mark.parametrize("format_", FORMATS)
def test_no_truncation_changes_a_setting_or_quotes_the_password(format_: Format) -> None:
    whole = format_(SETTINGS | {"logfile": "log", "hz": "100"}).encode()
    needed = whole.index(b"cluster-replica-no-failover") + len("cluster-replica-no-failover no")
    messages = set()
    for end in range(whole.index(b"no-appendfsync"), len(whole)):
        try:
            found = read_output("f", whole[:end])
        except UsageError as e:
            messages.add(str(e))
            continue
        if found is None:  # without an empty value, the remaining lines are a redis.conf
            assert format_ is piped_map
            continue
        assert end >= needed
        assert all(each.arguments == ("100",) for each in found if each.name == "hz")
    assert messages
    assert "s3cret" not in "".join(messages)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("NOAUTH Authentication required.\n\n", "error NOAUTH.*REDISCLI_AUTH"),
        (WARNING + "(error) ERR unknown command 's3cret'\r\n", "error ERR"),
        ("Could not connect to Redis at db:6379: Connection refused\n", "message of redis-cli"),
        (WARNING, "no settings"),
        (piped({"appendonly": "yes", "appendfsync": "no"}), "incomplete, because it lacks save"),
        (piped(SETTINGS).removesuffix("\n"), "truncated"),
        (piped(SETTINGS).replace("requirepass\n", ""), "expected the name"),
        (shown(SETTINGS).partition("\n")[2], "expected entry 1"),
        ("appendonly no\n" + shown(SETTINGS), "expected entry 1"),
        (piped(SETTINGS | {"min-slaves-to-write": "1"}), "another value"),
    ],
    ids=range(10),
)
def test_errors_and_damaged_output_are_refused(text: str, message: str) -> None:
    with pytest.raises(UsageError, match=message) as refusal:
        read(text)
    assert "s3cret" not in str(refusal.value)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "save\nbind\n",
        "# redis-cli CONFIG GET '*'\n#  1) \"save\"\nappendonly yes\n",
        '"appendonly" "yes"\n',
        "".join(f"{name} {quoted(value)}\n" for name, value in SETTINGS.items()),
    ],
    ids=range(5),
)
def test_an_ordinary_file_is_not_mistaken_for_the_output(text: str) -> None:
    assert not read(text).is_config_get


@pytest.mark.parametrize(
    ("name", "value", "effect"),
    [
        ("search-on-timeout", "return", Effect.REMARK),
        ("json.max-path-limit", "128", Effect.REMARK),
        ("include", "1", Effect.REMARK),
        ("storage-provider", "flash /s3cret", Effect.UNDECIDED),
    ],
)
def test_unknown_text_reaches_no_server(name: str, value: str, effect: Effect) -> None:
    config = read(piped(SETTINGS | {name: value}))
    ((found, text),) = omissions(config)
    assert (found, name in text, "s3cret" in text) == (effect, True, False)
    assert name not in config.effective_text()


@pytest.mark.real
@pytest.mark.parametrize(
    ("setting", "effect"),
    [
        ({"dual-channel-replication-enabled": "no"}, Effect.REMARK),
        ({"dual-channel-replication-enabled": "yes"}, Effect.UNDECIDED),
        ({"rdb-version-check": "strict"}, Effect.REMARK),
        ({"rdb-version-check": "relaxed"}, Effect.UNDECIDED),
        ({"cluster-manual-failover-timeout": "9"}, Effect.REMARK),  # outside a cluster
        ({"repl-diskless-load": "flush-before-load"}, Effect.UNDECIDED),
        ({"repl-timeout": "0"}, Effect.UNDECIDED),
    ],
)
def test_refused_settings_share_one_finding(setting: dict[str, str], effect: Effect) -> None:
    config = read(piped(SETTINGS | {"lookahead": "16"} | setting))
    config.omit_unsupported(require_server_binary("redis-7.0"), "Redis 7.0")
    ((found, text),) = omissions(config)
    assert found == effect
    assert all(name in text and config.value(name) is None for name in ("lookahead", *setting))
    assert config.value("appendfsync") == "always"


def settings_of(binary: Path, text: str) -> dict[str, str]:
    """Return the settings of a server that starts from a file."""
    Path("started.conf").write_text(text)
    with contextlib.ExitStack() as stack:
        port = stack.enter_context(contextlib.closing(PortReservations())).take()
        flags = ["--bind", "127.0.0.1", "--port", str(port)]
        server = Daemon([binary, Path("started.conf").resolve(), *flags], cwd=Path.cwd())
        stack.callback(server.stop)
        server.until(lambda: send_command(port, "PING"), "it is not ready")
        return send_command(port, "CONFIG GET", "*")


@pytest.mark.real
def test_the_output_gives_the_same_servers_and_test_as_the_file(any_server: Path) -> None:
    text = (
        "appendonly yes\nsave 900 1\nsave 60 5\nmin-slaves-to-write 1\nmin-slaves-max-lag 25\n"
        "client-output-buffer-limit replica 1g 64mb 6\nnotify-keyspace-events KEA\n"
    )
    original = settings_of(any_server, text)
    config = read(piped(original))
    config.omit_unsupported(any_server, "this server")
    assert not omissions(config)
    assert config.is_for_valkey == ("primaryauth" in original)
    again = settings_of(any_server, config.effective_text())
    assert not [n for n in original if again[n] != original[n] and not replacement_reason(n)]

    # A Valkey directive makes `init` choose the same server for the file.
    Path("file.txt").write_text(text + 'primaryauth ""\n' * config.is_for_valkey)
    of_file, of_output = (
        configuration_test(Path(), f"{name}.txt", None, 3) for name in ("file", "settings")
    )
    assert of_output.text == of_file.text.replace("file.txt", "settings.txt")
    assert of_output.can_simulate == of_file.can_simulate


@pytest.mark.parametrize("text", [b'"hz","10","save",""', b'["hz","10"]', b'{"hz":"10"}'])
def test_csv_and_json_are_refused_with_the_command(text: bytes) -> None:
    with pytest.raises(UsageError, match=r"CONFIG GET '\*'.*without --csv or --json"):
        read_output("settings.txt", text)
    assert read_output("redis.conf", b'"hz" "10"') is None
